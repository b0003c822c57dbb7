//! Applies notices. They change the status and the age of a value, but never the value.

use tickwire_faults::mutated;
use tickwire_quotes::Notice;

use super::{Aggregator, Applied, SymbolState, liveness::Parts};
use crate::{Moment, Quote, Sides, dedupe::IdOutcome, publication::Publications, recency::RecencyMutation};

impl SymbolState {
    /// Those parts of a refused record with this time that would have replaced a part of the value.
    fn outdated_by(&self, refused: Parts, ts: Option<i64>, now: Moment) -> Parts {
        let is_newer = |current: i64| ts.is_none_or(|ts| ts >= current.min(now.unix_us));
        let last_us = self.value.last_ts().unwrap_or_else(|| self.event_us());
        Parts {
            has_sides: refused.has_sides && self.value.sides != Sides::default() && is_newer(self.event_us()),
            has_last: refused.has_last && self.value.last.is_some() && is_newer(last_us),
        }
    }
}

impl Aggregator {
    #[cold]
    pub(super) fn apply_notice(
        &mut self,
        slot: u32,
        record: &Quote,
        notice: Notice,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Applied {
        let is_repeated = self.is_repeated_notice(slot, record);
        self.remember_id(slot, record, IdOutcome::Refused, now);

        if let Notice::Refused { has_sides, has_last } = notice
            && !is_repeated
        {
            self.note_refused_price(slot, Parts { has_sides, has_last }, record.ts(), now);
        }

        let context = self.status_context(now);
        let state = &mut self.symbols[slot as usize];
        let before = state.liveness.recency();
        let mut is_renewed = false;
        match notice {
            Notice::BookRefused => state.book.iter_mut().for_each(|book| book.note_refusal(record)),
            _ if is_repeated || !state.value.is_known => {}
            Notice::Confirmed { bid, ask } if (bid, ask) == (state.value.sides.bid, state.value.sides.ask) => {
                is_renewed = state.liveness.confirm(record.recency(), now);
            }
            Notice::Stale if record.ts().is_none() || record.ts() >= state.value.ts.max(state.value.last_ts()) => {
                state.liveness.note_failed_source();
            }
            Notice::Refused { has_sides, has_last } => {
                state.liveness.note_refused(state.outdated_by(Parts { has_sides, has_last }, record.ts(), now));
            }
            Notice::Confirmed { .. } | Notice::Stale => {}
        }

        let after = state.liveness.recency();
        let is_new_refusal = matches!(notice, Notice::Refused { .. }) && !is_repeated;
        self.has_applied_notice = after != before || is_renewed || is_new_refusal;
        if after == before && !is_renewed {
            return Applied::Noted;
        }

        // A confirmation is not worth a write. Without it, the saved value only looks older.
        if !is_renewed || (after.has_failed_source && !before.has_failed_source) {
            state.mark_changed(&mut self.changes);
        }
        if self.directory.is_some() && !mutated(RecencyMutation::NoticeNotReplicated) {
            state.mark_replica_due(&mut self.replicas_due);
        }
        state.swept.visit_next(&mut self.changes.unswept);
        state.revise_status(&context, out);
        Applied::Noted
    }

    /// Whether the record behind a notice was refused or accepted before.
    fn is_repeated_notice(&self, slot: u32, record: &Quote) -> bool {
        let serial = self.symbols[slot as usize].publishers.serial;
        record.id().is_some_and(|id| self.ids.contains(serial, id, IdOutcome::Refused))
            || self.has_accepted_id(slot, record)
            || self.has_accepted_number(slot, record)
    }
}

#[cfg(test)]
mod tests;
