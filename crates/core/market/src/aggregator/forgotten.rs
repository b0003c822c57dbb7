//! Removes symbols that an operator has deleted, or that had no quote for too long.

use std::time::Duration;

use tickwire_pubsub::Epoch;

use super::{Aggregator, SymbolState, liveness::Liveness};
use crate::{Moment, Symbol, ownership::Forgotten, publication::Publications, value::Value};

impl SymbolState {
    fn is_covered_by(&self, forgotten: &Forgotten) -> bool {
        // Without an update in the current epoch, the value is from the one before.
        let has_other_state =
            self.book.is_some() || self.liveness.caveats().trading.is_some() || self.day.summary.stated_us().is_some();
        let was_never_quoted = has_other_state && !self.value.is_known;
        let stamp = if self.stream.stamp().seq == 0 && !was_never_quoted {
            self.ownership.inherited
        } else {
            self.stream.stamp()
        };
        forgotten.covers(stamp, self.liveness.accepted())
    }
}

impl Aggregator {
    /// Removes everything about a symbol that is older than its removal. Its clients get a snapshot without a quote, as if there had never been one.
    /// `next` is later than all known epochs. Returns whether there was something to remove.
    pub(crate) fn forget(
        &mut self,
        forgotten: &Forgotten,
        next: Epoch,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> bool {
        let had_replica = self.directory.as_mut().is_some_and(|directory| directory.forget(forgotten));
        let is_covered = self.state(&forgotten.symbol).is_some_and(|state| state.is_covered_by(forgotten));
        if is_covered || (had_replica && self.state(&forgotten.symbol).is_none()) {
            self.forget_trades(&forgotten.symbol);
        }
        if self.directory.is_none() {
            // Without a cluster, the next quote of the symbol continues the epoch of the shard. The removal must not cover that epoch.
            self.epoch = next;
            self.tag = next.tag();
            self.reopened = true;
        }
        let Some(&slot) = self.index.get(&forgotten.symbol).filter(|_| is_covered) else { return had_replica };
        let state = &mut self.symbols[slot as usize];
        state.value = Value::default();
        state.liveness = Liveness::unquoted(now, now.unix_us);
        state.ownership.withheld = None;
        self.continue_in(next, slot, now, out);
        self.remove(slot);
        true
    }

    /// Whether this shard has a value that is older than its removal.
    pub(crate) fn has_forgotten(&self, forgotten: &Forgotten) -> bool {
        let replica = self.directory.as_ref().and_then(|directory| directory.replica_of(&forgotten.symbol));
        replica.is_some_and(|replica| forgotten.covers(replica.stamp, replica.accepted))
            || self.state(&forgotten.symbol).is_some_and(|state| state.is_covered_by(forgotten))
    }

    /// The symbols of this shard that had no quote, no book record and no named field for this time.
    pub(crate) fn silent_for(&self, time: Duration, now: Moment) -> Vec<Symbol> {
        let silent = self.symbols.iter().filter(|(_, state)| {
            now.since(state.liveness.accepted()) >= time
                && state.halt().is_none()
                && state.book.as_ref().is_none_or(|book| book.silence(now) >= time)
                && state.day.summary.stated_us().is_none_or(|stated_us| {
                    Duration::from_micros((now.unix_us - stated_us).max(0).cast_unsigned()) >= time
                })
        });
        silent.map(|(_, state)| state.symbol.clone()).collect()
    }
}
