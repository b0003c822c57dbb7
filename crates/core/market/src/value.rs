//! The current value of a symbol and its JSON.

use std::{num::NonZeroI64, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, de::IgnoredAny};
use tickwire_pubsub::{EpochTag, json::append_members};
use tickwire_quotes::{PriceRange, write_integer};

use crate::{Decimal, LastTrade, Quote, Sides, Source, Symbol};

/// Enough for the JSON of nearly every update.
const UPDATE_BYTES: usize = 256;

/// The current value. Each part comes from the latest quote that had it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Value {
    pub(crate) sides: Sides,
    pub(crate) last: Option<LastTrade>,
    /// The time of the trade that has set `last`. `None` if a quote has set it.
    pub(crate) last_ts: Option<NonZeroI64>,
    /// The publisher's time of the latest quote, if it had one.
    pub(crate) ts: Option<i64>,
    /// The source of the latest quote.
    pub(crate) source: Option<Source>,
    /// Whether there was a quote. Once there was one, the value never disappears, even if it says that there are no orders.
    pub(crate) is_known: bool,
}

impl Value {
    /// Whether this is the other value with a saved part beside it: a bid and an ask, or a later trade.
    pub(crate) fn completes(&self, other: &Self) -> bool {
        let is_same_price = other.last.is_some() && (other.last, other.last_ts) == (self.last, self.last_ts);
        let adds_sides = is_same_price && other.sides == Sides::default() && self.sides != Sides::default();
        let adds_trade = (self.sides, self.ts) == (other.sides, other.ts) && self.last_ts > other.last_ts;
        (adds_sides && other.ts <= self.ts) || adds_trade
    }

    /// The value after a quote.
    pub(crate) fn with(&self, quote: &Quote) -> Self {
        Self {
            sides: quote.sides().copied().unwrap_or(self.sides),
            last: quote.last().copied().or(self.last),
            last_ts: if quote.last().is_some() { None } else { self.last_ts },
            ts: quote.ts(),
            source: quote.source(),
            is_known: true,
        }
    }

    pub(crate) fn last_ts(&self) -> Option<i64> {
        self.last_ts.map(NonZeroI64::get)
    }

    /// When bid and ask were probably accepted, if the last trade is later and was accepted at this time.
    pub(crate) fn sides_us(&self, accepted_us: i64) -> Option<i64> {
        let lead = self.last_ts()?.checked_sub(self.ts?)?;
        (lead > 0).then(|| accepted_us.saturating_sub(lead))
    }

    /// Sets the last trade with its time. Bid and ask keep their time, and their source if they have one.
    pub(crate) fn set_last(&mut self, last: Option<(LastTrade, i64)>, source: Option<Source>) {
        self.last = last.map(|(trade, _)| trade);
        self.last_ts = last.and_then(|(_, ts)| NonZeroI64::new(ts));
        self.source = source.or(self.source.filter(|_| self.sides != Sides::default()));
        self.is_known = true;
    }

    /// This value with the last trade of another one, if that trade is later.
    pub(crate) fn with_later_trade(self, other: &Self) -> Self {
        let is_later = self.last_ts.is_some() && other.last_ts > self.last_ts;
        if is_later { Self { last: other.last, last_ts: other.last_ts, ..self } } else { self }
    }

    /// Parses the value in a payload of `update` or `snapshot`. Only an update has a symbol, and every update has a value. Also returns
    /// the age that the value had when the payload was written.
    pub(crate) fn from_json(payload: &[u8]) -> Option<(Self, Duration)> {
        let shown: PayloadFields = serde_json::from_slice(payload).ok()?;
        let age = Duration::from_micros(shown.age_us.unwrap_or_default());
        let PayloadFields { symbol, bid, ask, bid_size, ask_size, last, last_size, last_ts, ts, source, .. } =
            match shown.quote {
                Some(quote) => *quote,
                None => shown,
            };
        let number = |text: Option<String>| text.and_then(|text| text.parse().ok());
        let price = |text: Option<String>| PriceRange::Signed.parse(text?.as_bytes()).ok();
        let sides = Sides { bid: price(bid), ask: price(ask), bid_size: number(bid_size), ask_size: number(ask_size) };
        let last = price(last).map(|price| LastTrade { price, size: number(last_size) });
        let source = source.as_deref().and_then(Source::named);
        symbol.map(|_| (Self { sides, last, last_ts, ts, source, is_known: true }, age))
    }

    fn is_crossed(&self) -> bool {
        matches!((self.sides.bid, self.sides.ask), (Some(bid), Some(ask)) if bid > ask)
    }

    /// Appends the payload of `update` without `n`. Missing values are left out.
    pub(crate) fn write_json(&self, out: &mut Vec<u8>, symbol: &Symbol, seq: u64, tag: &EpochTag) {
        // Symbols and epoch tags have no characters that JSON must escape.
        out.extend_from_slice(b"{\"symbol\":\"");
        out.extend_from_slice(symbol.as_str().as_bytes());
        out.push(b'"');
        let Sides { bid, ask, bid_size, ask_size } = self.sides;
        write_decimal(out, b",\"bid\":\"", bid);
        write_decimal(out, b",\"ask\":\"", ask);
        write_decimal(out, b",\"bid_size\":\"", bid_size);
        write_decimal(out, b",\"ask_size\":\"", ask_size);
        if let Some(LastTrade { price, size }) = self.last {
            write_decimal(out, b",\"last\":\"", Some(price));
            write_decimal(out, b",\"last_size\":\"", size);
            if let Some(ts) = self.last_ts() {
                out.extend_from_slice(b",\"last_ts\":");
                write_integer(out, ts.unsigned_abs());
            }
        }
        if let Some(ts) = self.ts {
            out.extend_from_slice(b",\"ts\":");
            write_integer(out, ts.unsigned_abs());
        }
        if self.is_crossed() {
            out.extend_from_slice(b",\"crossed\":true");
        }
        if let Some(source) = self.source {
            out.extend_from_slice(b",\"source\":\"");
            out.extend_from_slice(source.as_str().as_bytes());
            out.push(b'"');
        }
        out.extend_from_slice(b",\"epoch\":\"");
        out.extend_from_slice(tag.bytes());
        out.extend_from_slice(b"\",\"seq\":");
        write_integer(out, seq);
        out.push(b'}');
    }

    /// The payload of `update` in a buffer of its size.
    pub(crate) fn to_json(self, symbol: &Symbol, seq: u64, tag: &EpochTag) -> Bytes {
        let mut json = Vec::with_capacity(UPDATE_BYTES);
        self.write_json(&mut json, symbol, seq, tag);
        Bytes::copy_from_slice(&json)
    }
}

/// The payload of `update`, or of `snapshot` with an update inside, as clients get it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PayloadFields {
    quote: Option<Box<PayloadFields>>,
    age_us: Option<u64>,
    symbol: Option<IgnoredAny>,
    bid: Option<String>,
    ask: Option<String>,
    bid_size: Option<String>,
    ask_size: Option<String>,
    last: Option<String>,
    last_size: Option<String>,
    last_ts: Option<NonZeroI64>,
    ts: Option<i64>,
    source: Option<String>,
}

#[inline]
fn write_decimal<const N: usize>(out: &mut Vec<u8>, key_and_quote: &[u8; N], value: Option<Decimal>) {
    if let Some(value) = value {
        out.extend_from_slice(key_and_quote);
        value.write(out);
        out.push(b'"');
    }
}

/// Adds `n` to the payload of an update that replaces `n` updates. It is the last key, and absent if `n` is 1.
pub(crate) fn with_n(update: &Bytes, n: u64) -> Bytes {
    if n <= 1 {
        return update.clone();
    }
    let mut out = Vec::with_capacity(update.len() + 24);
    append_members(&mut out, update, |out| {
        out.extend_from_slice(b"\"n\":");
        write_integer(out, n);
    });
    out.into()
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::{Epoch, Stamp};

    use super::*;
    use crate::QuoteFields;

    fn quote(build: impl FnOnce(&mut QuoteFields)) -> Quote {
        let mut fields = QuoteFields::new(Symbol::new("EURUSD").unwrap());
        build(&mut fields);
        Quote::new(fields).unwrap()
    }

    fn json(value: Value) -> String {
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 2, node: 3 }, seq: 7 };
        let symbol = Symbol::new("EURUSD").unwrap();
        let text = value.to_json(&symbol, stamp.seq, &stamp.epoch.tag());
        assert_eq!(Value::from_json(&text), Some((value, Duration::ZERO)), "the JSON must decode to the same value");
        let parsed: serde_json::Value = serde_json::from_slice(&text).unwrap();
        assert_eq!(parsed["epoch"], stamp.epoch.tag().as_str());
        String::from_utf8_lossy(&text).replace(stamp.epoch.tag().as_str(), "E")
    }

    #[test]
    fn quote_replaces_whole_groups_and_keeps_absent_ones() {
        let first = quote(|fields| {
            fields.bid = Some("1.10".parse().unwrap());
            fields.ask = Some("1.12".parse().unwrap());
            fields.bid_size = Some("5".parse().unwrap());
            fields.ts = Some(9);
        });
        let value = Value::default().with(&first);
        assert_eq!(
            json(value),
            r#"{"symbol":"EURUSD","bid":"1.10","ask":"1.12","bid_size":"5","ts":9,"epoch":"E","seq":7}"#
        );
        let value = value.with(&quote(|fields| fields.last = Some("1.11".parse().unwrap())));
        assert_eq!(
            json(value),
            r#"{"symbol":"EURUSD","bid":"1.10","ask":"1.12","bid_size":"5","last":"1.11","epoch":"E","seq":7}"#
        );
        let value = value.with(&quote(|fields| {
            fields.bid = Some("1.13".parse().unwrap());
            fields.source = Some(Source::Simulated);
        }));
        assert_eq!(
            json(value),
            r#"{"symbol":"EURUSD","bid":"1.13","last":"1.11","source":"simulated","epoch":"E","seq":7}"#
        );
        let value = value.with(&quote(|fields| {
            fields.bid = Some("1.13".parse().unwrap());
            fields.ask = Some("1.12".parse().unwrap());
        }));
        assert_eq!(
            json(value),
            r#"{"symbol":"EURUSD","bid":"1.13","ask":"1.12","last":"1.11","crossed":true,"epoch":"E","seq":7}"#
        );
    }

    #[test]
    fn market_without_orders_has_a_value() {
        let empty = quote(|fields| (fields.bid_size, fields.ask_size) = (Some(Decimal::ZERO), Some(Decimal::ZERO)));
        let value = Value::default().with(&quote(|fields| fields.bid = Some("1.10".parse().unwrap()))).with(&empty);
        assert_eq!(json(value), r#"{"symbol":"EURUSD","epoch":"E","seq":7}"#);
        for payload in [r#"{"quote":null,"epoch":"E","seq":0}"#, r#"{"state":"stale","since_us":5}"#] {
            assert_eq!(Value::from_json(payload.as_bytes()), None, "{payload}");
        }
    }

    #[test]
    fn n_is_the_last_key_and_absent_if_1() {
        let update = Bytes::from_static(b"{\"seq\":7}");
        assert_eq!(with_n(&update, 1), update);
        assert_eq!(with_n(&update, 12), "{\"seq\":7,\"n\":12}");
    }
}
