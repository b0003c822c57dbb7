//! Keeps the names of [delayed copies](crate::delays) to the tick logs.

use tickwire_quotes::internal::BatchParts;

use super::{Market, Submitter};
use crate::{Answer, Batch, IngestReport, Rejected, Rejection, Symbol, Tick, delays::Delays};

impl Market {
    /// Reserves the names of copies. Call it before the first quote.
    #[doc(hidden)]
    pub fn set_delays(&self, delays: &Delays) {
        if !delays.is_empty() {
            self.0.delays.get_or_init(|| delays.clone());
        }
    }

    /// Whether a symbol of this market is a delayed copy.
    #[doc(hidden)]
    #[must_use]
    pub fn is_copy(&self, symbol: &Symbol) -> bool {
        self.0.delays.get().is_some_and(|delays| delays.is_copy(symbol))
    }

    /// Like [`Market::offer`], for the records of copies.
    #[doc(hidden)]
    pub fn offer_copies(&self, batch: Batch) -> Answer<IngestReport> {
        self.offer_as(batch, Submitter::TickLog)
    }

    /// Whether the symbol of a tick was removed after the tick was accepted.
    #[doc(hidden)]
    #[must_use]
    pub fn was_removed_after(&self, tick: &Tick) -> bool {
        self.0.removals.removed_us(&tick.symbol).is_some_and(|removed_us| tick.accepted_us <= removed_us)
    }

    /// Writes the trading status of each own symbol that has one, and has a copy, to the tick log again.
    #[doc(hidden)]
    pub fn log_trading_states(&self) {
        let Some((recorder, delays)) = self.recorder().zip(self.0.delays.get()) else { return };
        for shard in &self.0.shards {
            // Under the lock, no later status can reach the log first.
            let shard = shard.lock();
            let ticks = shard.status_ticks(self.0.publisher.clock.now());
            recorder.record(ticks.filter(|tick| delays.copy_of(tick.symbol.as_str()).is_some()).collect());
        }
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
