//! Applies computed quotes. Their symbol is live only while all inputs are.

use std::time::Duration;

use tickwire_quotes::{ComputedKind, ComputedTerms, InputAge};

use super::{Aggregator, Applied, Slot};
use crate::{Moment, Quote, publication::Publications};

/// Two nodes can measure the age of one input with this difference.
const AGE_ERROR_MAX: Duration = Duration::from_secs(1);

impl Aggregator {
    /// The quote is never out of order: its time is from its inputs, and a new formula can have older ones.
    #[inline(never)]
    pub(super) fn apply_computed(
        &mut self,
        slot: u32,
        quote: &Quote,
        mut terms: ComputedTerms,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Applied {
        terms.inputs.age += quote.recency().delay;
        let state = &mut self.symbols[slot as usize];
        let Some(mark) = quote.mark().filter(|mark| !state.publishers.marks.covers(mark)) else {
            return Applied::Duplicate;
        };

        let value = state.value.with(quote);
        let is_update = match terms.kind {
            ComputedKind::Status => false,
            ComputedKind::Repeat => {
                value != state.value || terms.inputs.age + AGE_ERROR_MAX < now.since(state.liveness.accepted())
            }
            ComputedKind::Update => true,
        };
        if !is_update {
            state.publishers.marks.note(mark, quote.origin());
            self.revise_inputs(slot, terms.inputs, now, out);
            return Applied::Duplicate;
        }

        // The inputs have changed while no node computed the symbol, so the bars get a gap.
        let is_first_of_node = !state.publishers.marks.knows(&mark.publisher);
        if is_first_of_node && state.liveness.caveats().input_age().is_some() {
            state.ownership.resumes = true;
            state.day.summary.note_interruption(now.unix_us);
        }

        state.liveness.accept_computed(terms.inputs, now);
        let last_before = state.value.last.map(|last| last.price);
        self.stamp(slot, &value, Some(quote), now, out);
        if !terms.has_bar {
            return Applied::StampedWithoutBar(Slot(slot));
        }

        self.add_quote_to_day(slot, quote, last_before, now);
        Applied::Stamped(Slot(slot))
    }

    /// Changes the freshness of a value that stays.
    fn revise_inputs(&mut self, slot: u32, inputs: InputAge, now: Moment, out: &mut Publications<'_>) {
        let context = self.status_context(now);
        let state = &mut self.symbols[slot as usize];
        if !state.value.is_known {
            return;
        }

        state.liveness.revise_inputs(inputs, now);
        // The time since which the value is stale can change too, as with an update.
        if state.liveness.after_update(state.verdict(&context)) {
            state.publish_status(out);
        }

        state.mark_changed(&mut self.changes);
        if self.directory.is_some() {
            state.mark_replica_due(&mut self.replicas_due);
        }
    }
}
