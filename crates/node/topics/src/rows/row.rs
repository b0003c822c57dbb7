//! The content of a row, and how an owner writes it.

use std::fmt::{Display, Write as _};

use bytes::Bytes;
use tickwire_market::{NamedFields, SessionState, Symbol, TradingDay};
use tickwire_pubsub::Stamp;

use crate::quotes::Quotes;

/// How soon a row with a provisional `gap` flag is built again. The flag can end without a change of the symbol.
const DOUBT_US: i64 = 1_000_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The JSON of the newest update. Empty if the symbol has had none.
    pub quote: Bytes,
    pub stamp: Stamp,
    /// The columns of the day as a flat JSON object.
    pub day: Bytes,
    /// The same for the declared fields. Empty if none has a value.
    pub fields: Bytes,
}

impl Quotes {
    /// The row of a symbol, and the time at which it expires. `None` if this node cannot answer for it now.
    pub(super) fn own_row(&self, symbol: &Symbol, now_us: i64) -> Option<(Row, Option<i64>)> {
        let own = self.own_summary(symbol).filter(|own| !own.summary.is_pending)?;
        let session = self.sessions.state(symbol, now_us);

        let summary = own.summary;
        let row = Row {
            quote: summary.quote.unwrap_or_default(),
            stamp: summary.stamp,
            day: day_json(summary.days.newest(), session.as_ref()),
            fields: fields_json(&summary.fields),
        };
        let session_ends_us = session.and_then(|session| session.next_us);
        Some((row, own.is_doubtful.then_some(now_us + DOUBT_US).or(session_ends_us)))
    }
}

/// A flat JSON object whose names and values need no escapes.
struct Object(String);

impl Object {
    fn new() -> Self {
        Self(String::with_capacity(256))
    }

    fn raw(&mut self, name: &str, value: impl Display) {
        let separator = if self.0.is_empty() { '{' } else { ',' };
        // A string takes any text.
        let _ = write!(self.0, r#"{separator}"{name}":{value}"#);
    }

    fn text(&mut self, name: &str, value: Option<impl Display>) {
        value.into_iter().for_each(|value| self.raw(name, format_args!(r#""{value}""#)));
    }

    /// Empty without members.
    fn finish(mut self) -> Bytes {
        if !self.0.is_empty() {
            self.0.push('}');
        }
        Bytes::copy_from_slice(self.0.as_bytes())
    }
}

fn day_json(day: Option<&TradingDay>, session: Option<&SessionState>) -> Bytes {
    let mut json = Object::new();
    if let Some(day) = day {
        let bar = &day.daily.bar;
        json.text("date", Some(day.date()));
        for (name, price) in [("open", bar.open), ("high", bar.high), ("low", bar.low), ("close", bar.close)] {
            json.text(name, Some(price));
        }
        json.text("volume", day.volume);

        let prices = day.since_previous_close();
        json.text("previous_close", day.previous_close);
        json.text("previous_date", day.previous_date());
        json.text("change", prices.map(|prices| prices.change()));
        json.text("change_percent", prices.and_then(|prices| prices.known_change_percent()));
        if bar.gap {
            json.raw("gap", true);
        }
    }

    if let Some(session) = session {
        json.raw("market_open", session.is_open);
    }
    json.finish()
}

fn fields_json(fields: &NamedFields) -> Bytes {
    if fields.is_empty() {
        return Bytes::new();
    }

    let mut json = Object::new();
    fields.iter().for_each(|(name, value)| json.text(name, value));
    json.finish()
}
