//! What a node tells its market about its stores and its memory.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use super::{Market, Submitter};
use crate::{
    Answer, Batch, Symbol, UnsavedValues,
    acquired::AcquiredSymbols,
    aggregator::Aggregator,
    bars::{Bars, BarsQuery, Interval, SeriesAnswer, SeriesBar},
    batch::FullReport,
    history_share::HistoryShare,
};

/// Like [`Market::offer`], for records from outside. Also counts those that reach no bar.
#[inline]
pub fn offer_counted(market: &Market, batch: Batch) -> Answer<FullReport> {
    market.offer_as(batch, Submitter::Client)
}

/// Like [`Market::take_unsaved`], for a node that stops. The values have their remembered trades.
#[must_use]
pub fn take_final(market: &Market) -> UnsavedValues {
    market.take_final()
}

/// Says whether nodes that have not started yet may have newer values in their folders. In this time, saved values are not shown, and trades from
/// before it are refused for a later attempt.
pub fn await_folders(market: &Market, are_awaited: bool) {
    let start_us = are_awaited.then(|| market.0.publisher.clock.now().unix_us);
    market.0.shards.iter().for_each(|shard| shard.lock().set_unformed_before(start_us));
}

/// Says that new values may have replaced saved ones before these were loaded. Trades that had to wait for them are refused for good.
pub fn give_up_unloaded(market: &Market) {
    market.0.shards.iter().for_each(|shard| shard.lock().give_up_unloaded());
}

/// The symbols of lost owners, whose values must be [restored](Market::restore) from the shared store. The first call says that there is such a store.
#[must_use]
pub fn unread_symbols(market: &Market) -> Vec<Symbol> {
    market.0.shards.iter().flat_map(|shard| Vec::from_iter(shard.lock().unread_symbols().cloned())).collect()
}

/// Says that the value of such a symbol is restored, or that the store has none.
pub fn set_read(market: &Market, symbol: &Symbol) {
    market.shard(symbol).lock().set_read(symbol);
}

/// Sets the share of its updates and trades that the market keeps, and whether it refuses new symbols and books.
pub fn limit_memory(market: &Market, share: HistoryShare, is_full: bool) {
    market.0.budget.is_memory_full.store(is_full, Ordering::Relaxed);
    market.0.budget.books.set_node_full(is_full);
    market.0.shards.iter().for_each(|shard| shard.lock().keep_history(share));
}

/// Removes the oldest bars beyond a share from the memory. A store still gets them.
pub fn shorten_bars<B: SeriesBar>(bars: &Bars<B>, share: HistoryShare) {
    bars.shorten(share);
}

/// Says that the store has already applied the removal of a symbol, whose epoch has this clock.
pub fn set_removed(market: &Market, symbol: Symbol, clock: u64) {
    market.0.removals.note_saved(symbol, clock);
}

/// Says whether a symbol stays, however long it has no quote.
pub fn set_kept(market: &Market, symbol: &Symbol, is_kept: bool) {
    market.0.removals.set_kept(symbol, is_kept);
}

/// Whether it does.
#[must_use]
pub fn is_kept(market: &Market, symbol: &Symbol) -> bool {
    market.0.removals.is_kept(symbol)
}

/// Like [`Bars::read`], but only the day has imported bars.
#[must_use]
pub fn read_live_bars<B: SeriesBar>(bars: &Bars<B>, symbol: &Symbol, query: BarsQuery) -> SeriesAnswer {
    bars.read_live(symbol, query)
}

/// Whether the memory has bars of a symbol that were not imported.
#[must_use]
pub fn has_live_bars<B: SeriesBar>(bars: &Bars<B>, symbol: &Symbol) -> bool {
    bars.read_live(symbol, BarsQuery { interval: Interval::Day, from: None, to: None, limit: 0 })
        .prices
        .oldest
        .is_some()
}

/// Whether a node of the cluster owns a symbol, or an edge node has a value of it.
#[must_use]
pub fn is_known(market: &Market, symbol: &Symbol) -> bool {
    if let Some(upstream) = market.upstream() {
        return matches!(Market::latest_of(upstream, symbol), Answer::Ready(Ok(_)));
    }
    let shard = market.shard(symbol).lock();
    shard.stamp_of(symbol).is_some() || shard.last_claim(symbol).is_some()
}

/// Whether this node can answer for the bars and statistics of a symbol: no other node owns it, and the previous owner's bars are not on their way.
#[must_use]
pub fn has_derived_state(market: &Market, symbol: &Symbol) -> bool {
    market.owner_elsewhere(symbol).is_none() && !market.0.peer_state.derived_transfer.is_expected(symbol)
}

/// The symbols that come to this node.
#[must_use]
pub fn acquired_symbols(market: &Market) -> &AcquiredSymbols {
    &market.0.budget.acquired
}

/// The event time of a symbol's value. `None` unless this node owns the symbol.
#[must_use]
pub fn own_event_us(market: &Market, symbol: &Symbol) -> Option<i64> {
    market.shard(symbol).lock().event_us(symbol)
}

/// The symbols that these values remove only because they had no quotes for too long.
#[must_use]
pub fn expired_symbols(values: &UnsavedValues) -> BTreeSet<Symbol> {
    values.expired()
}

/// Sends the new trades to the replica nodes now, ahead of the next round.
pub fn replicate_trades(market: &Market) {
    market.send_replicas_from(Aggregator::take_replicas_with_trades);
}

/// When a command has removed a symbol with its bars, if that was in the last hour.
#[must_use]
pub fn deleted_us(market: &Market, symbol: &Symbol) -> Option<i64> {
    market.0.removals.deleted_us(symbol)
}

/// Says that the bars of a symbol had been saved up to a time before it expired. Earlier trades are refused.
pub fn refuse_trades_until(market: &Market, symbol: &Symbol, ts: i64) {
    market.shard(symbol).lock().refuse_trades_until(symbol, ts);
}

/// Whether a symbol whose last price has this time can have expired since.
#[must_use]
pub fn is_beyond_expiry(market: &Market, ts: i64) -> bool {
    let now = market.0.publisher.clock.now();
    market.0.config.forget_after.is_some_and(|after| ts <= now.before(after).unix_us)
}
