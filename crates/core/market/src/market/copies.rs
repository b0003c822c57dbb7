//! What the market offers the tick logs that feed its [delayed copies](crate::delays), and the readers of their bars.

use std::time::Duration;

use tickwire_quotes::BatchParts;

use super::{Market, Submitter};
use crate::{
    Answer, Batch, IngestReport, Rejected, Rejection, Symbol, Tick,
    delays::{Delays, closed_bars::Progress},
    ownership::wire::micros,
};

/// The most checkpoints of one call. With ten calls a second, a whole market takes some seconds.
const CHECKPOINTS_MAX: usize = 2_048;

impl Market {
    /// Reserves the names of copies. Call it before the first quote.
    pub fn set_delays(&self, delays: &Delays) {
        if !delays.is_empty() {
            let delays = self.0.delays.get_or_init(|| delays.clone());
            self.0.shards.iter().for_each(|shard| shard.lock().set_delays(delays));
        }
    }

    /// Whether a symbol of this market is a delayed copy.
    #[must_use]
    pub fn is_copy(&self, symbol: &Symbol) -> bool {
        self.0.delays.get().is_some_and(|delays| delays.is_copy(symbol))
    }

    /// Like [`Market::offer`], for the records of copies.
    pub fn offer_copies(&self, batch: Batch) -> Answer<IngestReport> {
        self.offer_as(batch.never_resent(), Submitter::TickLog).map(IngestReport::with_uncommitted)
    }

    /// Whether the symbol of a tick was removed after the tick was accepted.
    #[must_use]
    pub fn was_removed_after(&self, tick: &Tick) -> bool {
        self.0.removals.removed_us(&tick.symbol).is_some_and(|removed_us| tick.accepted_us <= removed_us)
    }

    /// The original of a copy, and its delay.
    #[must_use]
    pub fn original_of(&self, copy: &Symbol) -> Option<(Symbol, Duration)> {
        let delays = self.0.delays.get()?;
        let original = delays.original_of(copy)?;
        Some((Symbol::new(original).ok()?, delays.of_original(original)?))
    }

    /// The time by which data with a delay becomes due. It does not follow a jump of the clock until the delay is over.
    #[must_use]
    pub fn release_time(&self, delay: Duration) -> i64 {
        let mut release_clock = self.0.release_clock.lock();
        // A thread that is interrupted between its two clocks reads a time that is too early.
        let first = self.0.publisher.clock.now();
        let second = self.0.publisher.clock.now();
        let is_second_early = second.unix_us < first.after(second.since(first)).unix_us;
        release_clock.now_us(if is_second_early { first } else { second }, delay)
    }

    /// The time that copies with a delay show now.
    #[must_use]
    pub fn shown_time(&self, delay: Duration) -> i64 {
        self.release_time(delay).saturating_sub_unsigned(micros(delay))
    }

    /// For a symbol of this node. `None` if another node owns it, or its state may still arrive.
    #[must_use]
    pub fn progress(&self, symbol: &Symbol, delay: Duration) -> Option<Progress> {
        let shown_us = self.shown_time(delay);
        self.shard(symbol).lock().progress(symbol, shown_us)
    }

    /// Has checkpoints logged for those of these copies whose originals this node owns.
    pub fn request_checkpoints(&self, copies: &[Symbol]) {
        for (original, _) in copies.iter().filter_map(|copy| self.original_of(copy)) {
            self.shard(&original).lock().request_checkpoint(&original);
        }
    }

    /// The same for all originals of this node.
    pub fn request_all_checkpoints(&self) {
        self.0.shards.iter().for_each(|shard| shard.lock().request_all_checkpoints());
    }

    /// The copies of this node that have come to need a checkpoint since the last call.
    #[must_use]
    pub fn take_disturbed_copies(&self) -> Vec<Symbol> {
        self.0.shards.iter().flat_map(|shard| shard.lock().take_disturbed_copies()).collect()
    }

    /// Writes some of the due checkpoints to the tick log.
    pub fn log_checkpoints(&self) {
        let Some(recorder) = self.recorder() else { return };
        for shard in &self.0.shards {
            // Under the lock, no later tick can reach the log first.
            let mut shard = shard.lock();
            let count = CHECKPOINTS_MAX.div_ceil(self.0.shards.len());
            let ticks = shard.take_checkpoints(count, self.0.publisher.clock.now());
            if !ticks.is_empty() {
                recorder.record(ticks);
            }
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
