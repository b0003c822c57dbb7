//! Applies the recency of records, and notices. Both change the status and the age of a value, but never the value.

use std::time::Duration;

use smol_str::format_smolstr;
use tickwire_faults::mutated;
use tickwire_quotes::unstable::{Notice, Recency, notice_of, recency_of};

use super::{Aggregator, Applied, SymbolState};
use crate::{
    Moment, Quote, Sides, State,
    publication::Publications,
    recency::{RecencyMutation, ValueRecency},
};

/// The last status of a former owner has reached all nodes after this many sweeps, or its link has ended.
pub(super) const SWEEPS_AFTER_HANDOVER: u8 = 6;

/// The parts of a value that a record replaces.
#[derive(Debug, Clone, Copy)]
pub(super) struct Parts {
    pub(super) has_sides: bool,
    pub(super) has_last: bool,
}

impl SymbolState {
    /// Whether a record changes the recency of the value.
    #[inline]
    pub(super) fn needs_recency_of(&self, record: &Quote) -> bool {
        self.marks.input_age().is_some() || recency_of(record) != Recency::default()
    }

    /// Takes the recency of a record whose update follows.
    #[cold]
    pub(super) fn take_recency(
        &mut self,
        record: &Quote,
        parts: Parts,
        now: Moment,
        stale_after: Duration,
        out: &mut Publications<'_>,
    ) {
        let Recency { delay, is_stale } = recency_of(record);
        let before = self.marks.recency().unwrap_or_default();
        let keeps_late_sides = before.has_late_sides && !parts.has_sides && self.value.sides != Sides::default();
        self.marks.set_recency(ValueRecency {
            delay: if keeps_late_sides { delay.max(before.delay + now.since(self.accepted)) } else { delay },
            has_late_sides: keeps_late_sides || (parts.has_sides && !delay.is_zero()),
            has_failed_source: is_stale,
            has_refused_sides: before.has_refused_sides && !parts.has_sides,
            has_refused_last: before.has_refused_last && !parts.has_last,
        });
        // A trade is stamped at the end of its batch, but its delay counts from now.
        self.sides_us.get_or_insert(self.accepted.unix_us);
        self.accepted = now;
        self.announce_late_update(now, stale_after, out);
    }

    /// Publishes the status `stale` before an update that is not live.
    pub(super) fn announce_late_update(&mut self, now: Moment, stale_after: Duration, out: &mut Publications<'_>) {
        if let Some(since_us) = self.stale_inputs_us(now, stale_after).filter(|_| self.status.state == State::Ok) {
            self.set_state(State::Stale, since_us, out);
        }
    }

    /// Notices change the status without a new stamp, so other nodes cannot order the statuses of two owners. The new one has the last word.
    pub(super) fn repeat_status_after_handover(&mut self, out: &mut Publications<'_>) {
        let Some(left) = self.sweeps_until_repeat.checked_sub(1) else { return };
        self.sweeps_until_repeat = left;
        let had_notices = self.marks.recency_revision() > 0 || self.marks.trading.is_some();
        if left == 0 && had_notices && !mutated(RecencyMutation::StatusNotRepeated) {
            self.publish_status(out);
        }
    }

    /// Restarts the age of bid and ask, unless the confirmation is older than they are. Returns whether it has.
    fn confirm(&mut self, Recency { delay, is_stale }: Recency, recency: &mut ValueRecency, now: Moment) -> bool {
        let known_us = self.accepted.before(recency.delay).unix_us.min(self.sides_us.unwrap_or(i64::MAX));
        if !delay.is_zero() && now.before(delay).unix_us < known_us {
            recency.has_failed_source |= is_stale;
            return false;
        }
        *recency = ValueRecency { delay, has_late_sides: !delay.is_zero(), has_failed_source: is_stale, ..*recency };
        self.accepted = now;
        self.sides_us = None;
        self.quote_ts = None;
        true
    }

    /// The parts of the value that a refused record with this time would have replaced.
    fn outdated_by(&self, ts: Option<i64>, now: Moment) -> Parts {
        let is_newer = |current: i64| ts.is_none_or(|ts| ts >= current.min(now.unix_us));
        Parts {
            has_sides: self.value.sides != Sides::default() && is_newer(self.event_us()),
            has_last: self.value.last.is_some() && is_newer(self.value.last_ts().unwrap_or_else(|| self.event_us())),
        }
    }
}

impl Aggregator {
    /// Applies a notice. It opens no symbol, and is never rejected.
    #[cold]
    pub(super) fn apply_notice(&mut self, record: &Quote, now: Moment, out: &mut Publications<'_>) -> Applied {
        let Some(&slot) = self.index.get(record.symbol()) else {
            return self.owner_of(record.symbol()).ok().flatten().map_or(Applied::Noted, Applied::Remote);
        };
        let is_repeated = self.is_repeated_notice(slot, record, now);
        let state = &mut self.symbols[slot as usize];
        let before = state.marks.recency().unwrap_or_default();
        let mut recency = before;
        let mut is_renewed = false;
        match notice_of(record).copied() {
            Some(Notice::BookRefused) => state.book.iter_mut().for_each(|book| book.note_refusal(record)),
            _ if is_repeated || !state.value.is_known => {}
            Some(Notice::Confirmed { bid, ask }) if (bid, ask) == (state.value.sides.bid, state.value.sides.ask) => {
                is_renewed = state.confirm(recency_of(record), &mut recency, now);
            }
            Some(Notice::Stale) => {
                let newest = state.value.ts.max(state.value.last_ts());
                recency.has_failed_source |= record.ts().is_none() || record.ts() >= newest;
            }
            Some(Notice::Refused { has_sides, has_last }) => {
                let outdated = state.outdated_by(record.ts(), now);
                recency.has_refused_sides |= has_sides && outdated.has_sides;
                recency.has_refused_last |= has_last && outdated.has_last;
            }
            Some(Notice::Confirmed { .. }) | None => {}
        }
        // A confirmation is not worth a write. Without it, the saved value only looks older.
        let has_failed_now = recency.has_failed_source && !before.has_failed_source;
        if has_failed_now || (recency != before && !is_renewed) {
            state.mark_unsaved(&mut self.unsaved);
        }
        if is_renewed || recency != before {
            self.revise_recency(slot, recency, now, out);
        }
        Applied::Noted
    }

    /// Whether a refused record was sent before. Its id stays free for a corrected record.
    fn is_repeated_notice(&mut self, slot: u32, record: &Quote, now: Moment) -> bool {
        let state = &self.symbols[slot as usize];
        let has_known_id = record.id().is_some_and(|id| {
            let refused = format_smolstr!("tickwire-refused/{id}");
            let is_known = self.ids.contains(state.serial, id) || self.ids.contains(state.serial, &refused);
            self.ids.insert(state.serial, &refused, now.instant);
            is_known
        });
        has_known_id || record.mark().is_some_and(|mark| state.marks.covers(mark))
    }

    /// Changes the recency of a value that stays.
    fn revise_recency(&mut self, slot: u32, recency: ValueRecency, now: Moment, out: &mut Publications<'_>) {
        let stale_after = self.config.stale_after;
        let state = &mut self.symbols[slot as usize];
        state.marks.set_recency(recency);
        if self.directory.is_some() && !mutated(RecencyMutation::NoticeNotReplicated) {
            state.mark_replica_due(&mut self.replicas_due);
        }
        match (state.status.state, state.old_part_us(now, stale_after)) {
            (State::Ok, Some(since_us)) => state.set_state(State::Stale, since_us, out),
            (State::Stale, None) if !state.is_backlog(now, stale_after) => state.set_state(State::Ok, now.unix_us, out),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
