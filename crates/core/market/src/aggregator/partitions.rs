//! Applies quotes from the partitions of message brokers. A repeated one must not be shown, and an old one must not look live.

use std::time::Duration;

use tickwire_faults::mutated;

use super::{Aggregator, Applied, SymbolState};
use crate::{
    Moment, PartitionMutation, PublisherMark, Quote, Rejection, Sides, State, Symbol, partitions::is_of_partition,
    publication::Publications,
};

/// How long after the acceptance of a value a quote that is not later counts as a repetition. Later, `market.out_of_order` decides, so that one wrong time
/// does not keep a partition out for ever.
const REPEATED_WITHIN: Duration = Duration::from_secs(60);

impl SymbolState {
    /// Whether the value is from a partition, and too old to be live.
    #[inline(never)]
    pub(super) fn is_backlog(&self, now: Moment, stale_after: Duration) -> bool {
        let has_untimed_sides = self.value.ts.is_none() && self.value.sides != Sides::default();
        let is_from_partition = self.has_partition_trades || self.marks.iter().any(is_of_partition);
        is_from_partition && !has_untimed_sides && is_old(self.value.ts.max(self.value.last_ts()), now, stale_after)
    }

    /// Whether clients may have seen a quote before the value. Without a mark, only the times can tell.
    fn may_precede_value(&self, quote: &Quote, now: Moment) -> bool {
        let Some((seen, current)) = quote.ts().zip(self.value.ts) else { return false };
        // With the mark of another partition, the value is not from this one.
        let may_be_its_own = !self.marks.iter().any(is_of_partition) && !mutated(PartitionMutation::EqualTimeShown);
        now.since(self.accepted) < REPEATED_WITHIN && (seen < current || (seen == current && may_be_its_own))
    }

    /// Whether a quote was made after the value had arrived. Then it is new whatever its offset is: a broker can lose records and use their offsets again.
    fn is_older_than(&self, quote: &Quote) -> bool {
        quote.ts() > self.value.ts.max(Some(self.accepted.unix_us))
    }

    /// The reader offers the quote again when the other nodes have reported their values. Only then can it be compared with the newest one.
    fn check_revealed(&self) -> Result<(), Rejection> {
        let is_withheld = self.withheld.is_some() && !mutated(PartitionMutation::StampedWhileWithheld);
        if is_withheld { Err(Rejection::Busy) } else { Ok(()) }
    }
}

impl Aggregator {
    /// Applies a quote whose id is not known.
    #[inline(never)]
    pub(super) fn apply_from_partition(
        &mut self,
        slot: u32,
        quote: &Quote,
        mark: &PublisherMark,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        let state = &mut self.symbols[slot as usize];
        if state.marks.covers(mark) && !state.is_older_than(quote) {
            return Ok(Applied::Duplicate);
        }
        state.check_revealed()?;
        let is_known = state.marks.iter().any(|known| known.publisher == mark.publisher);
        if !is_known && state.may_precede_value(quote, now) {
            if state.value.with(quote) == state.value {
                // This quote has made the value, so all later ones are new.
                state.marks.note(mark);
            }
            return Ok(Applied::Duplicate);
        }
        let latest = state.marks.iter().rfind(|known| is_of_partition(known));
        let alternates = is_known && latest.is_some_and(|latest| latest.publisher != mark.publisher);
        if alternates && !std::mem::replace(&mut state.is_interleaved, true) {
            self.interleaved.push(state.symbol.clone());
        }
        let stale_after = self.config.stale_after;
        // A quote that is older than the value is usually rejected, and says nothing about the value.
        let is_backlog =
            quote.ts() >= state.value.ts && is_old(quote.ts().max(state.value.last_ts()), now, stale_after);
        if is_backlog && state.status.state == State::Ok {
            state.set_state(State::Stale, now.unix_us, out);
        }
        self.apply_new(slot, quote, now, out)
    }

    /// Checks a trade from a partition before it is booked.
    #[inline(never)]
    pub(super) fn admit_partition_trade(&mut self, slot: u32) -> Result<(), Rejection> {
        let state = &mut self.symbols[slot as usize];
        state.has_partition_trades = true;
        state.check_revealed()
    }

    /// The symbols that were found in two partitions since the last call. Each one is reported once while this node owns it.
    pub(crate) fn take_interleaved(&mut self) -> Vec<Symbol> {
        std::mem::take(&mut self.interleaved)
    }
}

fn is_old(ts: Option<i64>, now: Moment, stale_after: Duration) -> bool {
    ts.is_some_and(|ts| ts <= now.before(stale_after).unix_us)
}

#[cfg(test)]
mod tests;
