//! `GET /v1/calendar/{symbol}`: lets `tickwire import` judge rows by the same calendar as the node.

use std::{iter::successors, sync::Arc};

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use serde::Deserialize;
use serde_json::json;
use tickwire_bars::Interval;
use tickwire_calendar::MarketHours;
use tickwire_market::{BarCalendar, Moment, PriceRange};

use super::{PathText, Writer, quotes::json_response, symbol};
use crate::{Node, protocols::problem::HttpProblem};

/// The number of days in a response.
const DAYS: i64 = 100;

/// About 300 years in microseconds, which keeps all dates in range.
const FROM_MAX: i64 = 10_000_000_000_000_000;

#[derive(Debug, Deserialize)]
pub(super) struct CalendarParams {
    from: Option<i64>,
}

pub(super) async fn read(
    State(state): State<Arc<Node>>,
    writer: Writer,
    PathText(text): PathText,
    params: Result<Query<CalendarParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    writer.principal.may_administer()?;
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let symbol = symbol(text.trim_end_matches('/'))?;
    let from = params.from.unwrap_or_else(|| Moment::now().unix_us).clamp(-FROM_MAX, FROM_MAX);
    let settings = state.settings.load();
    let sessions = settings.config.bars.hours(&symbol).map(|hours| sessions(&hours, from));
    let listed = settings.instruments.get(&symbol).is_some();
    Ok(json_response(json!({"listed": listed, "sessions": sessions}).to_string()))
}

/// The start, the end and the trading day of each session.
fn sessions(hours: &MarketHours, from: i64) -> Vec<[i64; 3]> {
    let to = from + DAYS * Interval::Day.micros();
    let periods = successors(Some(hours.period_at(from)), |period| {
        Some(hours.period_at(period.end)).filter(|next| period.end < next.end && next.start < to)
    });
    periods.filter_map(|period| Some([period.start, period.end, period.trading_day?])).collect()
}

/// The calendar for the table in a request.
pub(super) struct SymbolCalendar<'a> {
    pub(super) hours: Option<&'a MarketHours>,
    pub(super) now: i64,
    pub(super) range: PriceRange,
}

impl BarCalendar for SymbolCalendar<'_> {
    fn now(&self) -> i64 {
        self.now
    }

    fn trading_day(&self, _: Option<&[u8]>, time: i64) -> Option<i64> {
        self.hours?.period_at(time).trading_day
    }

    fn end_of_day(&self, _: Option<&[u8]>, day: i64) -> Option<i64> {
        self.hours.filter(|hours| hours.is_trading_day(day)).map(|hours| hours.end_of_day(day))
    }

    fn price_range(&self, _: Option<&[u8]>) -> PriceRange {
        self.range
    }
}
