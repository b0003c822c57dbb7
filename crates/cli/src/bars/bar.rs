//! A bar as a node sends it, merged with others, and written as CSV or JSON. No number passes through a float.

use std::fmt::{self, Write as _};

use serde::{Deserialize, Deserializer, de::Error as _};
use tickwire_quotes::{Amount, Decimal, TableBar};

use super::period::Period;
use crate::{import::Price, spreadsheet::symbol_cell};

#[derive(Clone, Copy, Deserialize)]
pub(super) struct Bar {
    pub(super) start: i64,
    #[serde(deserialize_with = "price")]
    open: Decimal,
    #[serde(deserialize_with = "price")]
    high: Decimal,
    #[serde(deserialize_with = "price")]
    low: Decimal,
    #[serde(deserialize_with = "price")]
    close: Decimal,
    /// 0 if the prices only repeat those of a neighbour.
    count: u64,
    #[serde(default, deserialize_with = "amount")]
    volume: Option<Amount>,
    #[serde(default, deserialize_with = "amount")]
    turnover: Option<Amount>,
    trades: Option<u64>,
    #[serde(default)]
    pub(super) gap: bool,
}

fn price<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Decimal, D::Error> {
    Decimal::parse_signed(<&str>::deserialize(deserializer)?.as_bytes()).map_err(D::Error::custom)
}

fn amount<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Amount>, D::Error> {
    let text = <&str>::deserialize(deserializer)?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));

    // The digits of both parts together may not fit into one integer.
    let part = |digits: &str, scale: usize| Amount::from_parts(digits.parse().ok()?, scale.try_into().ok()?);
    let fraction = if fraction.is_empty() { Some(Amount::ZERO) } else { part(fraction, fraction.len()) };
    let amount = part(whole, 0).zip(fraction).ok_or_else(|| D::Error::custom("expected an amount"))?;
    Ok(Some(amount.0 + amount.1))
}

impl Bar {
    /// Adds the bar that follows within the same period.
    pub(super) fn merged_with(self, later: Self) -> Self {
        let prices = match (self.count, later.count) {
            (_, 0) => self,
            (0, _) => later,
            _ => Self { high: self.high.max(later.high), low: self.low.min(later.low), close: later.close, ..self },
        };
        let sum = |one: Option<Amount>, other: Option<Amount>| Some(one? + other?);
        Self {
            start: self.start,
            count: self.count + later.count,
            volume: sum(self.volume, later.volume),
            turnover: sum(self.turnover, later.turnover),
            trades: self.trades.zip(later.trades).map(|(one, other)| one + other),
            gap: self.gap || later.gap,
            ..prices
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Layout {
    MidCsv,
    /// Also takes mid-price bars, which have no volume, and their number of quotes as `trades`.
    TradeCsv,
    Json,
}

impl Layout {
    pub(super) fn header(self) -> &'static str {
        match self {
            Self::MidCsv => "symbol,interval,start,open,high,low,close,count,gap\n",
            Self::TradeCsv => "symbol,interval,start,open,high,low,close,volume,turnover,trades,gap\n",
            Self::Json => "",
        }
    }
}

/// Writes the bars of one symbol, each as a line that names its series.
pub(super) struct LineWriter {
    layout: Layout,
    period: Period,
    prefix: String,
}

impl LineWriter {
    pub(super) fn new(layout: Layout, symbol: &str, period: Period, price: Price) -> Self {
        let prefix = match layout {
            Layout::MidCsv | Layout::TradeCsv => format!("{},{period},", symbol_cell(symbol)),
            Layout::Json => {
                let symbol = serde_json::json!(symbol);
                format!(r#"{{"symbol":{symbol},"interval":"{period}","price":"{}","#, price.name())
            }
        };
        Self { layout, period, prefix }
    }

    pub(super) fn write(&self, bar: &Bar, out: &mut String) -> fmt::Result {
        out.push_str(&self.prefix);
        match self.layout {
            Layout::Json => write_json(bar, out),
            Layout::MidCsv | Layout::TradeCsv => self.write_csv(bar, out),
        }
    }

    fn write_csv(&self, bar: &Bar, out: &mut String) -> fmt::Result {
        let Bar { start, open, high, low, close, count, volume, turnover, trades, gap } = *bar;
        write!(out, "{},{open},{high},{low},{close},", TableBar::show_time(start, self.period.source()))?;

        if matches!(self.layout, Layout::TradeCsv) {
            for amount in [volume, turnover] {
                amount.map_or(Ok(()), |amount| write!(out, "{amount}"))?;
                out.push(',');
            }
        }
        writeln!(out, "{},{gap}", trades.unwrap_or(count))
    }
}

fn write_json(bar: &Bar, out: &mut String) -> fmt::Result {
    let Bar { start, open, high, low, close, count, volume, turnover, trades, gap } = *bar;
    write!(out, r#""start":{start},"open":"{open}","high":"{high}","low":"{low}","close":"{close}","count":{count}"#)?;

    for (name, amount) in [("volume", volume), ("turnover", turnover)] {
        amount.map_or(Ok(()), |amount| write!(out, r#","{name}":"{amount}""#))?;
    }
    trades.map_or(Ok(()), |trades| write!(out, r#","trades":{trades}"#))?;
    writeln!(out, "{}}}", if gap { r#","gap":true"# } else { "" })
}
