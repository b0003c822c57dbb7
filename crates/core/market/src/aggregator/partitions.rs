//! Applies quotes from the partitions of message brokers. A repeated one must not be shown, even by a new owner.

use std::time::Duration;

use tickwire_faults::mutated;
use tickwire_quotes::RecordOrigin;

use super::{Aggregator, Applied, SymbolState};
use crate::{Moment, PartitionMutation, Quote, Rejection, Symbol, publication::Publications};

/// How long after the acceptance of a value a quote that is not later counts as a repetition. Later, `market.out_of_order` decides, so that one wrong time
/// does not keep a partition out for ever.
const REPEATED_WITHIN: Duration = Duration::from_secs(60);

impl SymbolState {
    /// Whether clients may have seen a quote before the value. Without a mark, only the times can tell.
    fn may_precede_value(&self, quote: &Quote, now: Moment) -> bool {
        let Some((seen, current)) = quote.ts().zip(self.value.ts) else { return false };
        // With the mark of another partition, the value is not from this one.
        let may_be_its_own = self.publishers.marks.latest_of(RecordOrigin::Partition).is_none()
            && !mutated(PartitionMutation::EqualTimeShown);
        now.since(self.liveness.accepted()) < REPEATED_WITHIN && (seen < current || (seen == current && may_be_its_own))
    }

    /// Whether a quote was made after the value had arrived. Then it is new whatever its offset is: a broker can lose records and use their offsets again.
    fn is_older_than(&self, quote: &Quote) -> bool {
        quote.ts() > self.value.ts.max(Some(self.liveness.accepted().unix_us))
    }

    /// The reader offers the quote again when the other nodes have reported their values. Only then can it be compared with the newest one.
    fn check_revealed(&self) -> Result<(), Rejection> {
        let is_withheld = self.ownership.withheld.is_some() && !mutated(PartitionMutation::StampedWhileWithheld);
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
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        let state = &mut self.symbols[slot as usize];
        let mark = quote.mark().expect("the mark of such a quote names its partition");
        if state.publishers.marks.covers(mark) && !state.is_older_than(quote) {
            return Ok(Applied::Duplicate);
        }
        state.check_revealed()?;

        let is_known = state.publishers.marks.knows(&mark.publisher);
        if !is_known && state.may_precede_value(quote, now) {
            if state.value.with(quote) == state.value {
                // This quote has made the value, so all later ones are new.
                state.publishers.marks.note(mark, RecordOrigin::Partition);
                state.swept.visit_next(&mut self.changes.unswept);
            }
            return Ok(Applied::Duplicate);
        }

        let alternates = is_known && state.publishers.marks.latest_of(RecordOrigin::Partition) != Some(&mark.publisher);
        if alternates && !std::mem::replace(&mut state.publishers.is_interleaved, true) {
            self.interleaved.push(state.symbol.clone());
        }

        self.apply_new(slot, quote, now, out)
    }

    /// Checks a trade from a partition before it is booked.
    #[inline(never)]
    pub(super) fn admit_partition_trade(&mut self, slot: u32) -> Result<(), Rejection> {
        let state = &mut self.symbols[slot as usize];
        state.publishers.has_partition_trades = true;
        state.swept.visit_next(&mut self.changes.unswept);
        state.check_revealed()
    }

    /// The symbols that were found in two partitions since the last call. Each one is reported once while this node owns it.
    pub(crate) fn take_interleaved(&mut self) -> Vec<Symbol> {
        std::mem::take(&mut self.interleaved)
    }
}

#[cfg(test)]
mod tests;
