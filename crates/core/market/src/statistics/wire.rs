//! Statistics in messages between nodes, as protobuf.

use bytes::Bytes;
use prost::Message as _;
use tickwire_bars::{Activity, SeriesAnswer, TradeBar, decode_series_answer, encode_series_answer};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::wire::WireError;
use tickwire_quotes::{decimal_from_wire, decimal_to_wire};

use super::Statistics;
use crate::Decimal;

/// Encodes statistics for another node. Without statistics, the result is empty.
#[must_use]
pub fn encode_statistics(statistics: Option<&Statistics>) -> Bytes {
    encode_active_statistics(statistics, None)
}

/// The same with the activity of the symbol.
#[must_use]
pub fn encode_active_statistics(statistics: Option<&Statistics>, activity: Option<Activity>) -> Bytes {
    let Some(Statistics { open, high, low, close, updates, gap }) = statistics.copied() else { return Bytes::new() };
    let [open, high, low, close] = [open, high, low, close].map(|price| Some(decimal_to_wire(price)));
    let activity = activity.map(|Activity { quotes, spread, volatility }| pb::Activity { quotes, spread, volatility });
    pb::Statistics { open, high, low, close, updates, gap, activity }.encode_to_vec().into()
}

/// Decodes statistics.
///
/// # Errors
/// If the message is malformed.
pub fn decode_statistics(bytes: Bytes) -> Result<Option<Statistics>, WireError> {
    Ok(decode_active_statistics(bytes)?.0)
}

/// The same with the activity of the symbol.
///
/// # Errors
/// If the message is malformed.
pub fn decode_active_statistics(bytes: Bytes) -> Result<(Option<Statistics>, Option<Activity>), WireError> {
    if bytes.is_empty() {
        return Ok((None, None));
    }
    let pb::Statistics { open, high, low, close, updates, gap, activity } = pb::Statistics::decode(bytes)?;
    let (open, high, low, close) = (price(open)?, price(high)?, price(low)?, price(close)?);
    let activity = activity.map(|pb::Activity { quotes, spread, volatility }| Activity { quotes, spread, volatility });
    Ok((Some(Statistics { open, high, low, close, updates, gap }), activity))
}

/// Encodes the trades of 24 hours for another node. Without trades, the result is empty.
#[must_use]
pub fn encode_traded(traded: Option<&TradeBar>) -> Bytes {
    traded.map(|traded| encode_series_answer(&SeriesAnswer::of(vec![*traded]))).unwrap_or_default()
}

/// Decodes the trades of 24 hours.
///
/// # Errors
/// If the message is malformed.
pub fn decode_traded(bytes: Bytes) -> Result<Option<TradeBar>, WireError> {
    let first = decode_series_answer(bytes)?.bars().next();
    Ok(first.and_then(|any| Some(TradeBar { bar: any.bar, totals: any.totals? })))
}

fn price(price: Option<pb::Decimal>) -> Result<Decimal, WireError> {
    price.as_ref().and_then(decimal_from_wire).ok_or(WireError::Field("statistics.price"))
}
