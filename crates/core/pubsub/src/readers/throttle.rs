//! Limits a reader to one update of a topic per interval, and sends the updates of all its topics at the same [ticks](Cadence).

use tokio::time::Instant;

use crate::cadence::{Cadence, TickTime};

/// The ticks of one reader.
pub(super) struct UpdateThrottle {
    cadence: Cadence,
    /// The earliest time of the next update, by the reader's slot for the topic.
    not_before: Vec<TickTime>,
    /// The end of the last interval. After it, an update does not wait for a tick.
    idle_from: TickTime,
    /// The time of the latest read.
    now: TickTime,
    /// The planned time of that read, if it may send updates.
    tick: Option<TickTime>,
    /// The time at which the reader returns for the updates that wait.
    next_tick: Option<TickTime>,
}

impl UpdateThrottle {
    pub(super) fn new(cadence: Cadence) -> Self {
        let now = TickTime::default();
        Self { cadence, not_before: Vec::new(), idle_from: now, now, tick: None, next_tick: None }
    }

    pub(super) fn add_slot(&mut self) {
        self.not_before.push(TickTime::default());
    }

    /// Begins a read, which must try to send every update that waits.
    pub(super) fn begin_read(&mut self, now: TickTime) {
        self.now = now;
        self.tick = match self.next_tick.take() {
            Some(tick) => (tick <= now).then_some(tick),
            None => (self.idle_from <= now).then_some(now),
        };
    }

    /// Records that an update is sent now. `false`: it must wait for a later tick.
    pub(super) fn try_send(&mut self, slot: u32) -> bool {
        let not_before = &mut self.not_before[slot as usize];
        if let Some(tick) = self.tick.filter(|_| *not_before <= self.now) {
            *not_before = self.cadence.next_due(tick.max(*not_before)..self.now);
            self.idle_from = self.idle_from.max(*not_before);
            return true;
        }
        let due = self.due(slot);
        self.next_tick = Some(self.next_tick.map_or(due, |tick| tick.min(due)));
        false
    }

    /// The time at which the reader must read again.
    pub(super) fn next_tick(&self, origin: Instant) -> Option<Instant> {
        self.next_tick.map(|tick| tick.instant(origin.into_std()).into())
    }

    /// Whether the reader returns in time for a new update without being woken.
    pub(super) fn returns_for(&self, slot: u32) -> bool {
        self.next_tick.is_some_and(|tick| tick <= self.due(slot))
    }

    fn due(&self, slot: u32) -> TickTime {
        self.cadence.tick_from(self.now).max(self.not_before[slot as usize])
    }
}
