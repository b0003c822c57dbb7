//! Writes bars as JSON, as CSV, or as binary records.

use std::fmt::{self, Write as _};

use axum::{
    body::Body,
    http::{HeaderMap, header},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use jiff::Timestamp;
use serde_json::json;
use tickwire_bars::{AnyBar, Bar, BarPrice, BarRecords, CompactBars, Interval};
use tickwire_history::charts::BarHistory;
use tickwire_market::Symbol;
use tickwire_topics::{aggregates::payload, reading::with_delay};
use tokio::sync::SemaphorePermit;

use super::{
    super::{
        large_body::LargeBody,
        quotes::json_response,
        ranges::{NEXT, TextFormat, csv_response, page_members, prefers, set_header, wants_csv},
    },
    invalid,
};
use crate::protocols::{http::versions::DELAY, problem::HttpProblem};

/// The media type of binary responses.
const RECORDS: &str = "application/vnd.tickwire.bars";

/// The permit to send a large response. It is held until the client has the body.
type Permit = Option<SemaphorePermit<'static>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BarsFormat {
    Json,
    Csv,
    Records,
}

impl BarsFormat {
    pub(super) fn of(format: Option<TextFormat>, headers: &HeaderMap) -> Self {
        match format {
            None if prefers(headers, RECORDS) => Self::Records,
            _ if wants_csv(format, headers) => Self::Csv,
            _ => Self::Json,
        }
    }
}

/// The newest bars of a range.
#[derive(Debug)]
pub(super) struct BarsPage {
    pub(super) symbol: Symbol,
    pub(super) delay: Option<std::num::NonZeroU32>,
    pub(super) interval: Interval,
    pub(super) history: BarHistory,
    /// Whether the range has earlier bars.
    pub(super) has_more: bool,
}

impl BarsPage {
    pub(super) fn answer(self, format: BarsFormat, permit: Permit) -> Result<Response, HttpProblem> {
        let next = self.history.bars.iter().next().filter(|_| self.has_more).map(|first| first.start.to_string());
        let missing = self.history.missing.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        let mut response = match format {
            BarsFormat::Json => json_response(with_delay(self.json(next.as_deref()).into(), self.delay)),
            BarsFormat::Csv => {
                let table = Table { text: self.csv().map_err(|_| HttpProblem::internal())?, _permit: permit };
                csv_response(&format!("{}_{}", self.symbol, self.interval.name()), Bytes::from_owner(table))
            }
            BarsFormat::Records => records(self.history.bars, permit)?,
        };
        set_header(&mut response, NEXT, next.as_deref());
        set_header(&mut response, DELAY, self.delay.map(|delay| delay.to_string()).as_deref());
        set_header(&mut response, "x-tickwire-missing", Some(&missing));
        Ok(response)
    }

    fn json(&self, next: Option<&str>) -> String {
        let BarHistory { price, bars, day, missing, .. } = &self.history;
        let day = json!(day.map(
            |day| json!({"start": day.start, "high": day.high.to_string(), "low": day.low.to_string(), "gap": day.gap}),
        ));
        let symbol = json!(self.symbol.as_str());
        let interval = self.interval.name();
        let mut json = format!(r#"{{"symbol":{symbol},"interval":"{interval}","price":"{}","day":{day}"#, price.name());
        if !missing.is_empty() {
            json.push_str(&format!(r#","missing":{}"#, json!(missing)));
        }
        json.push_str(&format!(r#",{},"bars":"#, page_members(next)));
        payload::write_bars(&mut json, bars.iter_any());
        json.push('}');
        json
    }

    /// No cell contains text from a user, so none needs escaping.
    fn csv(&self) -> Result<String, fmt::Error> {
        let mut out = String::from(match self.history.price {
            BarPrice::Trade => "start,open,high,low,close,volume,turnover,trades,gap\n",
            BarPrice::Mid => "start,open,high,low,close,count,gap\n",
        });
        let layout = if self.interval == Interval::Day { "%F" } else { "%FT%TZ" };
        for AnyBar { bar, totals } in self.history.bars.iter_any() {
            let Bar { start, open, high, low, close, count, gap, .. } = bar;
            let start = Timestamp::from_microsecond(start).map_err(|_| fmt::Error)?;
            write!(out, "{},{open},{high},{low},{close},", start.strftime(layout))?;
            match totals {
                None => writeln!(out, "{count},{gap}"),
                Some(totals) => {
                    let turnover = totals.known_turnover().map(|sum| sum.to_string()).unwrap_or_default();
                    writeln!(out, "{},{turnover},{},{gap}", totals.volume, totals.trades)
                }
            }?;
        }
        Ok(out)
    }
}

struct Table {
    text: String,
    _permit: Permit,
}

impl AsRef<[u8]> for Table {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// The bars as records of fixed size.
fn records(bars: CompactBars, permit: Permit) -> Result<Response, HttpProblem> {
    let body = match permit {
        Some(permit) => BarRecords::new(bars).map(|rest| Body::new(LargeBody { rest, _permit: permit })),
        None => bars.to_records().map(Body::from),
    };
    let body = body.ok_or_else(|| {
        invalid("The prices have too many digits for the binary format; ask for application/json.".to_owned())
    })?;
    Ok(([(header::CONTENT_TYPE, RECORDS), (header::CACHE_CONTROL, "no-store")], body).into_response())
}
