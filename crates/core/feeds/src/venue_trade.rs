//! Parser for the trades of Binance (`trade` and `aggTrade`), live or recorded, from raw and combined streams.

use std::borrow::Cow;

use memchr::memmem;
use serde::Deserialize;
use serde_json::value::RawValue;
use smol_str::{SmolStr, ToSmolStr as _};
use tickwire_quotes::{Decimal, Quote, QuoteFields, Rejection, TradeEffect, TradeSide, TradeTerms};

use crate::book_ticker::{MessageError, number, unix_ns, whole};

/// The two streams of trades. Each has the whole volume of an instrument, so only one of them may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TradeStream {
    /// `trade`
    Single,
    /// `aggTrade`: the trades of one order at one price are one message.
    Aggregated,
}

/// A trade, with the digits that the venue sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VenueTrade<'a> {
    /// The venue's name of the instrument, such as `BTCUSDT`.
    pub(super) instrument: Cow<'a, str>,
    pub(super) stream: TradeStream,
    /// The time of the trade in nanoseconds since the Unix epoch.
    pub(super) venue_ns: Option<i64>,
    pub(super) id: Option<SmolStr>,
    price: Option<Decimal>,
    size: Option<Decimal>,
    pub(super) terms: TradeTerms,
}

impl VenueTrade<'_> {
    pub(super) fn into_owned(self) -> VenueTrade<'static> {
        VenueTrade { instrument: Cow::Owned(self.instrument.into_owned()), ..self }
    }

    /// Validates the trade. `fields` has its symbol and its time.
    pub(super) fn record(self, fields: QuoteFields) -> Result<Quote, Rejection> {
        Quote::new_trade(QuoteFields { last: self.price, last_size: self.size, ..fields }, self.id, self.terms)
    }
}

#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    data: Option<Data<'a>>,
}

#[derive(Deserialize)]
struct Data<'a> {
    #[serde(borrow)]
    s: Cow<'a, str>,
    #[serde(borrow)]
    p: &'a RawValue,
    #[serde(borrow)]
    q: &'a RawValue,
    /// The id in `trade`.
    #[serde(borrow)]
    t: Option<&'a RawValue>,
    /// The id in `aggTrade`. In `trade`, it is the id of an order.
    #[serde(borrow)]
    a: Option<&'a RawValue>,
    #[serde(rename = "m")]
    is_buyer_maker: Option<bool>,
    #[serde(borrow, rename = "X")]
    order_type: Option<Cow<'a, str>>,
    #[serde(borrow, rename = "T")]
    trade_time: Option<&'a RawValue>,
    #[serde(borrow, rename = "E")]
    event_time: Option<&'a RawValue>,
}

/// The stream of a message according to its event type, if it is a trade.
pub(super) fn stream_of(message: &[u8]) -> Option<TradeStream> {
    const EVENT_TYPE: &[u8] = b"\"e\":";
    match message[memmem::find(message, EVENT_TYPE)? + EVENT_TYPE.len()..].trim_ascii_start() {
        name if name.starts_with(b"\"trade\"") => Some(TradeStream::Single),
        name if name.starts_with(b"\"aggTrade\"") => Some(TradeStream::Aggregated),
        _ => None,
    }
}

/// Parses one message. `None` for messages of other kinds.
pub(super) fn parse(message: &[u8]) -> Result<Option<VenueTrade<'_>>, MessageError> {
    let Some(stream) = stream_of(message) else { return Ok(None) };
    let data = match serde_json::from_slice::<Envelope<'_>>(message).map_err(MessageError::Trade)?.data {
        Some(data) => data,
        None => serde_json::from_slice(message).map_err(MessageError::Trade)?,
    };
    let price = number("p", data.p)?;
    let size = number("q", data.q)?;
    // Futures streams fill the gaps in their ids with such messages.
    if price.is_some_and(Decimal::is_zero) && size.is_some_and(Decimal::is_zero) {
        return Ok(None);
    }
    let id = if stream == TradeStream::Single { data.t } else { data.a };
    let side = data.is_buyer_maker.map(|is_sale| if is_sale { TradeSide::Sell } else { TradeSide::Buy });
    // These trades are settled outside the order book, and their prices can be far from it.
    let effect = matches!(data.order_type.as_deref(), Some("INSURANCE_FUND" | "ADL")).then_some(TradeEffect::Volume);
    let terms = TradeTerms { side, effect, ..TradeTerms::default() };
    Ok(Some(VenueTrade {
        instrument: data.s,
        stream,
        venue_ns: data.trade_time.or(data.event_time).and_then(whole).and_then(unix_ns),
        id: id.and_then(whole).map(|id| id.to_smolstr()),
        price,
        size,
        terms,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(message: &str) -> String {
        let trade = match parse(message.as_bytes()) {
            Ok(Some(trade)) => trade,
            Ok(None) => return "skipped".to_owned(),
            Err(error) => return error.to_string(),
        };
        let VenueTrade { stream, id, terms, .. } = &trade;
        let id = id.as_deref().unwrap_or("-");
        let [price, size] = [trade.price, trade.size].map(Option::unwrap);
        format!("{stream:?} {id} {price} {size} {:?} {:?} {:?}", terms.side, terms.effect, trade.venue_ns)
    }

    #[test]
    fn trades_of_both_streams_have_their_own_ids() {
        for (message, expected) in [
            (
                r#"{"stream":"x@trade","data":{"e":"trade","E":1723161257476,"T":1723161257465,"s":"X","t":7,"p":"1.10","q":"0.010","b":88,"a":50,"m":true}}"#,
                "Single 7 1.10 0.010 Some(Sell) None Some(1723161257465000000)",
            ),
            (
                r#"{"e": "aggTrade", "E": 1723161257476001, "a": "9", "s": "X", "p": 1.5, "q": 2, "f": 7, "l": 8, "m": false}"#,
                "Aggregated 9 1.5 2 Some(Buy) None Some(1723161257476001000)",
            ),
            (
                r#"{"e":"trade","s":"X","t":7,"p":"1","q":"2","X":"INSURANCE_FUND"}"#,
                "Single 7 1 2 None Some(Volume) None",
            ),
            (r#"{"e":"trade","s":"X","t":7,"p":"0","q":"0","X":"NA"}"#, "skipped"),
            (r#"{"e":"depthUpdate","s":"X"}"#, "skipped"),
            (r#"{"event":"trade","data":{"price":1}}"#, "skipped"),
            (r#"{"e":"trade","s":"X","a":7,"p":"1","q":"2"}"#, "Single - 1 2"),
            (r#"{"e":"trade","s":"X","t":7,"q":"2"}"#, "not a trade message: missing field `p`"),
            (r#"{"e":"trade","s":"X","t":7,"p":"1","q":"-2"}"#, "q is \"-2\""),
        ] {
            assert!(show(message).starts_with(expected), "{message}: {}", show(message));
        }
    }
}
