//! When the clients of a node get the next event of a state, and the replies that must follow it.

use std::time::{Duration, Instant};

use tickwire_faults::mutated;

use crate::mutation::StateMutation;

/// While replies wait, a longer tick is cut to this time. Phoenix clients give up after ten seconds.
const REPLY_TICK_MAX: Duration = Duration::from_secs(1);

/// The size of the replies that may wait for one event. With more, the event is sent at once.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The events and replies of one topic on one node.
///
/// A reply names a position, and its client may use that in the condition of its next change. So the client must have
/// all changes up to this position first. Otherwise it would overwrite records that it has never seen.
#[derive(Debug)]
pub struct EventSchedule<R> {
    /// The shortest time between two events.
    tick: Duration,
    /// The position that the events have reached.
    sent: u64,
    sent_at: Option<Instant>,
    /// The replies that follow the next event.
    waiting: Vec<R>,
    waiting_bytes: usize,
    /// Whether the next event does not wait for the tick.
    is_urgent: bool,
    /// The replies whose events are sent.
    ready: Vec<R>,
}

impl<R> Default for EventSchedule<R> {
    fn default() -> Self {
        Self {
            tick: Duration::ZERO,
            sent: 0,
            sent_at: None,
            waiting: Vec::new(),
            waiting_bytes: 0,
            is_urgent: false,
            ready: Vec::new(),
        }
    }
}

impl<R> EventSchedule<R> {
    /// The shortest time between two events.
    #[must_use]
    pub fn tick(&self) -> Duration {
        self.tick
    }

    /// Sets the shortest time between two events.
    pub fn set_tick(&mut self, tick: Duration) {
        self.tick = tick;
    }

    /// The size of the replies that wait for the next event.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Adds a reply of this size that names the position `seq`. Call [`next_event`](Self::next_event) afterwards.
    pub fn add_reply(&mut self, reply: R, seq: u64, bytes: usize) {
        if seq <= self.sent || mutated(StateMutation::ReplyBeforeEvent) {
            return self.ready.push(reply);
        }
        self.waiting.push(reply);
        self.waiting_bytes += size_of::<R>() + bytes;
        self.is_urgent |= self.waiting_bytes > REPLY_BYTES_MAX;
    }

    /// Lets the replies that wait now, and their event, leave before the end of the tick.
    pub fn hurry(&mut self) {
        self.is_urgent |= !self.waiting.is_empty();
    }

    /// Decides about the changes up to `seq`. `Some`: send an event now, with all changes after the returned position.
    ///
    /// # Errors
    /// If the event has to wait. Ask again at the returned time.
    pub fn next_event(&mut self, seq: u64, has_clients: bool, now: Instant) -> Result<Option<u64>, Instant> {
        let is_needed = has_clients && seq != self.sent;
        if is_needed {
            let tick = if self.waiting.is_empty() { self.tick } else { self.tick.min(REPLY_TICK_MAX) };
            // The first change after a pause is sent at once.
            if let Some(due) = self.sent_at.map(|at| at + tick).filter(|due| *due > now && !self.is_urgent) {
                return Err(due);
            }
            self.sent_at = Some(now);
        }
        self.ready.extend(std::mem::take(&mut self.waiting));
        self.waiting_bytes = 0;
        self.is_urgent = false;
        let before = std::mem::replace(&mut self.sent, seq);
        Ok(is_needed.then_some(before))
    }

    /// The replies to send now, after the event.
    #[must_use = "clients wait for the replies"]
    pub fn take_replies(&mut self) -> Vec<R> {
        std::mem::take(&mut self.ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A schedule that has just sent the first change.
    fn schedule(tick: Duration, start: Instant) -> EventSchedule<&'static str> {
        let mut schedule = EventSchedule::default();
        schedule.set_tick(tick);
        assert_eq!(schedule.next_event(1, true, start), Ok(Some(0)));
        schedule
    }

    #[test]
    fn reply_waits_for_the_event_with_its_position() {
        let start = Instant::now();
        let tick = Duration::from_millis(50);
        let mut schedule = schedule(tick, start);
        schedule.add_reply("second", 2, 0);
        schedule.add_reply("first", 1, 0);
        assert_eq!(schedule.next_event(2, true, start), Err(start + tick));
        assert_eq!(schedule.take_replies(), ["first"]);
        assert_eq!(schedule.next_event(3, true, start + tick), Ok(Some(1)));
        assert_eq!(schedule.take_replies(), ["second"]);
    }

    #[test]
    fn waiting_reply_cuts_a_long_tick() {
        let start = Instant::now();
        let tick = Duration::from_secs(60);
        let mut schedule = schedule(tick, start);
        schedule.hurry();
        assert_eq!(schedule.next_event(2, true, start), Err(start + tick));
        schedule.add_reply("reply", 2, 0);
        assert_eq!(schedule.next_event(2, true, start), Err(start + REPLY_TICK_MAX));
    }

    #[test]
    fn too_many_waiting_replies_end_one_tick() {
        let start = Instant::now();
        let mut schedule = schedule(REPLY_TICK_MAX, start);
        schedule.add_reply("large", 2, REPLY_BYTES_MAX);
        assert_eq!(schedule.next_event(2, true, start), Ok(Some(1)));
        schedule.add_reply("urgent", 3, 0);
        assert!(schedule.next_event(3, true, start).is_err());
        schedule.hurry();
        assert_eq!(schedule.next_event(3, true, start), Ok(Some(2)));
        assert_eq!((schedule.take_replies(), schedule.waiting_bytes()), (vec!["large", "urgent"], 0));
    }

    #[test]
    fn replies_leave_with_the_last_client() {
        let start = Instant::now();
        let mut schedule = schedule(REPLY_TICK_MAX, start);
        schedule.add_reply("reply", 2, 0);
        assert_eq!(schedule.next_event(2, false, start), Ok(None));
        assert_eq!(schedule.take_replies(), ["reply"]);
    }
}
