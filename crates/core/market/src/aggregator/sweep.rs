//! What the passing of time changes: symbols become stale, and their old updates expire.
//!
//! A sweep visits the symbols that have changed lately, and those whose time has come. So a silent one costs nothing.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    time::{Duration, Instant},
};

use tickwire_quotes::RecordOrigin;

use super::Aggregator;
use crate::{Moment, publication::Publications};

/// For so long, a quote counts for the lag of the ingest.
const RECENT: Duration = Duration::from_secs(1);

/// If the two clocks differ by more between two sweeps, the system's clock was set, and the times of visits are wrong.
const CLOCK_STEP_US: u128 = 100_000;

/// The visits of a shard that are planned, and what the last sweep has found.
#[derive(Debug, Default)]
pub(super) struct Sweeps {
    /// Each with its slot. Those that a symbol does not name in its [`Swept::visit_at`] are outdated.
    planned: BinaryHeap<Reverse<(Instant, u32)>>,
    last: Option<Moment>,
    live: usize,
    lag_max: Option<Duration>,
}

/// What the sweeps know of a symbol.
#[derive(Debug, Default)]
pub(super) struct Swept {
    pub(super) slot: u32,
    /// Whether the next sweep visits it anyway.
    is_due: bool,
    counts_as_live: bool,
    visit_at: Option<Instant>,
}

impl Swept {
    pub(super) fn in_slot(slot: u32) -> Self {
        Self { slot, ..Self::default() }
    }

    /// Has the next sweep visit the symbol. `due` has the slots of such symbols.
    #[inline(always)]
    pub(super) fn visit_next(&mut self, due: &mut Vec<u32>) {
        if !self.is_due {
            self.is_due = true;
            due.push(self.slot);
        }
    }
}

impl Sweeps {
    /// Notes that a symbol has left the shard.
    pub(super) fn forget(&mut self, swept: &Swept) {
        self.live -= usize::from(swept.counts_as_live);
    }

    fn was_clock_set(&mut self, now: Moment) -> bool {
        self.last.replace(now).is_some_and(|last| {
            let passed_us = now.since(last).as_micros().cast_signed();
            (i128::from(now.unix_us) - i128::from(last.unix_us)).abs_diff(passed_us) > CLOCK_STEP_US
        })
    }
}

impl Aggregator {
    /// Marks silent symbols stale and removes expired updates and ids.
    pub(crate) fn sweep(&mut self, now: Moment, out: &mut Publications<'_>) {
        self.queue_planned_visits(now);

        let mut due = std::mem::take(&mut self.changes.unswept);
        due.sort_unstable();
        due.dedup();
        self.sweeps.lag_max = None;
        due.into_iter().for_each(|slot| self.visit(slot, now, out));

        self.ids.expire(now.instant);
        if let Some(directory) = &mut self.directory {
            directory.remove_unneeded_replicas(now.instant);
        }
        self.recovery.expire(now);
        self.sweep_trades(now);
    }

    pub(super) fn queue_planned_visits(&mut self, now: Moment) {
        if self.sweeps.was_clock_set(now) {
            self.symbols.iter_mut().for_each(|(_, state)| state.swept.visit_next(&mut self.changes.unswept));
        }

        while let Some(&Reverse((time, slot))) = self.sweeps.planned.peek()
            && time <= now.instant
        {
            self.sweeps.planned.pop();
            if let Some(state) = self.symbols.get_mut(slot as usize)
                && state.swept.visit_at.take_if(|planned| *planned == time).is_some()
            {
                state.swept.visit_next(&mut self.changes.unswept);
            }
        }
    }

    fn visit(&mut self, slot: u32, now: Moment, out: &mut Publications<'_>) {
        let context = self.status_context(now);
        let Some(state) = self.symbols.get_mut(slot as usize) else { return };
        state.swept.is_due = false;

        let ring_bytes = state.stream.ring().bytes();
        state.stream.expire_updates(now.instant, self.config.ring_age);
        self.ring_bytes -= ring_bytes - state.stream.ring().bytes();

        // Time alone makes no value live.
        if state.liveness.is_live() {
            state.revise_status(&context, out);
        }
        if state.liveness.count_sweep() {
            state.publish_status(out);
        }

        let is_live = state.liveness.is_live();
        let was_live = std::mem::replace(&mut state.swept.counts_as_live, is_live);
        self.sweeps.live = self.sweeps.live + usize::from(is_live) - usize::from(was_live);
        let is_recent = is_live && now.since(state.liveness.accepted()) <= RECENT;
        if is_recent && state.publishers.marks.latest_of(RecordOrigin::Copy).is_none() {
            self.sweeps.lag_max = self.sweeps.lag_max.max(state.liveness.lag());
        }

        if is_recent || state.liveness.counts_sweeps() {
            return state.swept.visit_next(&mut self.changes.unswept);
        }
        let stale_at = is_live.then(|| now.instant.checked_add(state.live_for(&context))).flatten();
        let next = stale_at.into_iter().chain(state.stream.ring().kept_until()).min();
        if let Some(next) = next.filter(|next| state.swept.visit_at.is_none_or(|planned| *next < planned)) {
            state.swept.visit_at = Some(next);
            self.sweeps.planned.push(Reverse((next, slot)));
        }
    }

    /// The number of live symbols at the last sweep.
    pub(crate) fn live_symbols(&self) -> usize {
        self.sweeps.live
    }

    /// How old the latest of their quotes from the second before it was at its acceptance. `None` if none has a time.
    pub(crate) fn lag_max(&self) -> Option<Duration> {
        self.sweeps.lag_max
    }
}
