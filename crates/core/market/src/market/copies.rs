//! Keeps the names of [delayed copies](crate::delays) to the tick logs.

use tickwire_quotes::internal::BatchParts;

use super::{Market, Submitter};
use crate::{Answer, Batch, IngestReport, Rejected, Rejection, Symbol, Tick, delays::Delays};

/// Reserves the names of copies. Call it before the first quote.
pub fn set_delays(market: &Market, delays: &Delays) {
    if !delays.is_empty() {
        market.0.delays.get_or_init(|| delays.clone());
    }
}

/// Whether a symbol of this market is a delayed copy.
#[must_use]
pub fn is_copy(market: &Market, symbol: &Symbol) -> bool {
    market.0.delays.get().is_some_and(|delays| delays.is_copy(symbol))
}

/// Like [`Market::offer`], for the records of copies.
pub fn offer_copies(market: &Market, batch: Batch) -> Answer<IngestReport> {
    market.offer_as(batch, Submitter::TickLog)
}

/// Whether the symbol of a tick was removed after the tick was accepted.
#[must_use]
pub fn was_removed_after(market: &Market, tick: &Tick) -> bool {
    market.0.removals.removed_us(&tick.symbol).is_some_and(|removed_us| tick.accepted_us <= removed_us)
}

/// Writes the trading status of each own symbol that has one, and has a copy, to the tick log again.
pub fn log_trading_states(market: &Market) {
    let Some((recorder, delays)) = market.recorder().zip(market.0.delays.get()) else { return };
    for shard in &market.0.shards {
        // Under the lock, no later status can reach the log first.
        let shard = shard.lock();
        let ticks = shard.status_ticks(market.0.publisher.clock.now());
        recorder.record(ticks.filter(|tick| delays.copy_of(tick.symbol.as_str()).is_some()).collect());
    }
}

/// Anyone may read a copy, so no publisher must be able to put a live price there.
#[inline(never)]
pub(super) fn reject_copies(delays: &Delays, batch: &mut BatchParts) {
    let rejection = || Rejection::Remote {
        code: "reserved_symbol".to_owned(),
        message: "market.delay reserves the names that begin with DELAYED.; publish the original symbol".to_owned(),
        retryable: false,
    };
    let copies = batch.quotes.extract_if(.., |record| delays.is_copy(record.quote.symbol()));
    batch.rejected.extend(copies.map(|record| Rejected { index: record.index, rejection: rejection() }));
    batch.notices.retain(|notice| !delays.is_copy(notice.quote.symbol()));
}
