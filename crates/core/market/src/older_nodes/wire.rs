//! Messages of the market as older nodes can read them.

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1::{MarketMessage, market_message::Body};

use super::is_extended;

/// A message without its claims, replicas and removals of symbols with `^`, `=` or `&`.
pub(super) fn without_extended_symbols(message: Bytes) -> Bytes {
    let Ok(mut decoded) = MarketMessage::decode(message.clone()) else { return message };
    match &mut decoded.body {
        Some(Body::Claims(claims)) => claims.claims.retain(|claim| !is_extended(&claim.symbol)),
        Some(Body::Copies(replicas)) => replicas.copies.retain(|replica| !is_extended(&replica.symbol)),
        Some(Body::Forgotten(forgotten)) => forgotten.symbols.retain(|removal| !is_extended(&removal.symbol)),
        Some(Body::Moving(_)) | None => return message,
    }
    decoded.encode_to_vec().into()
}
