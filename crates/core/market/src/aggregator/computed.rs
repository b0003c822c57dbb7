//! Applies computed quotes. Their symbol is live only while all inputs are.

use std::time::Duration;

use tickwire_quotes::unstable::recency_of;

use super::{Aggregator, Applied, Slot, SymbolState};
use crate::{
    Moment, Quote, State,
    computed::{ComputedKind, ComputedTerms, InputAge},
    publication::Publications,
};

/// Two nodes can measure the age of one input with this difference.
const AGE_ERROR_MAX: Duration = Duration::from_secs(1);

impl SymbolState {
    /// When the oldest input of a computed value was accepted, if the inputs make the value stale. A trading halt has the same effect.
    pub(super) fn stale_inputs_us(&self, now: Moment, stale_after: Duration) -> Option<i64> {
        if self.marks.halt().is_some() {
            return Some(self.accepted.unix_us);
        }
        let InputAge { age, is_stale } = self.marks.input_age()?;
        (is_stale || now.since(self.accepted) + age >= stale_after).then(|| self.accepted.before(age).unix_us)
    }

    /// The age that clients get. It includes the delay of a late value. A computed value that is stale has the age of its oldest input.
    pub(super) fn age(&self, now: Moment) -> Duration {
        let inputs =
            self.marks.input_age().filter(|_| self.status.state == State::Stale || self.marks.recency().is_some());
        now.since(self.accepted) + inputs.map_or(Duration::ZERO, |inputs| inputs.age)
    }

    fn follow_inputs(&mut self, now: Moment, stale_after: Duration, out: &mut Publications<'_>) {
        match self.stale_inputs_us(now, stale_after) {
            // Some readers take each update for live, so the status follows it again.
            Some(since_us) => self.set_state(State::Stale, since_us, out),
            None if self.status.state == State::Stale => self.set_state(State::Ok, now.unix_us, out),
            None => {}
        }
    }
}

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
        terms.inputs.age += recency_of(quote).delay;
        let stale_after = self.config.stale_after;
        let state = &mut self.symbols[slot as usize];
        let Some(mark) = quote.mark().filter(|mark| !state.marks.covers(mark)) else { return Applied::Duplicate };
        let is_first_of_node = state.marks.iter().all(|known| known.publisher != mark.publisher);
        state.marks.note(mark);
        let value = state.value.with(quote);
        let is_update = match terms.kind {
            ComputedKind::Status => false,
            ComputedKind::Repeat => {
                value != state.value || terms.inputs.age + AGE_ERROR_MAX < now.since(state.accepted)
            }
            ComputedKind::Update => true,
        };
        if !is_update {
            self.revise_inputs(slot, terms.inputs, now, out);
            return Applied::Duplicate;
        }
        // The inputs have changed while no node computed the symbol, so the bars get a gap.
        state.resumes |= is_first_of_node && state.marks.input_age().is_some();
        state.marks.set_input_age(Some(terms.inputs));
        state.sides_us = None;
        if state.status.state == State::Ok && (terms.inputs.is_stale || terms.inputs.age >= stale_after) {
            state.set_state(State::Stale, now.before(terms.inputs.age).unix_us, out);
        }
        self.stamp(slot, value, None, now, out);
        let state = &mut self.symbols[slot as usize];
        state.follow_inputs(now, stale_after, out);
        if state.withheld.is_some() {
            self.note_withheld_quote(slot, quote, now, out);
        }
        if terms.has_bar { Applied::Stamped(Slot(slot)) } else { Applied::StampedWithoutBar(Slot(slot)) }
    }

    /// Changes the freshness of a value that stays.
    fn revise_inputs(&mut self, slot: u32, inputs: InputAge, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        if !state.value.is_known {
            return;
        }
        let age = inputs.age.saturating_sub(now.since(state.accepted));
        state.marks.set_input_age(Some(InputAge { age, ..inputs }));
        state.follow_inputs(now, self.config.stale_after, out);
        state.mark_unsaved(&mut self.unsaved);
        if self.directory.is_some() {
            state.mark_replica_due(&mut self.replicas_due);
        }
    }
}
