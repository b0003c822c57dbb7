//! The prices of trades, for a part of the node that must see each of them without delay.

use bytes::Bytes;
use tickwire_pubsub::Topic;

use super::{internal_topic, wire::decode_run};
use crate::{LastTrade, Symbol, TradeAction};

/// The topic on which the owner of a symbol sends each batch of trades. Lost batches are not sent again.
#[must_use]
pub fn trade_batch_topic(symbol: &Symbol) -> Topic {
    internal_topic(symbol)
}

/// The number of records in such a batch, and the new trades that can set the last price, with their times.
#[must_use]
pub fn trade_batch_prices(payload: Bytes) -> (u64, Vec<(LastTrade, i64)>) {
    let records = decode_run(payload).map(|run| run.records).unwrap_or_default();
    let priced = records.iter().filter(|record| record.action == TradeAction::New && record.sets_last());
    let prices = priced.map(|record| (LastTrade { price: record.price, size: record.size }, record.ts));
    (records.len() as u64, prices.collect())
}
