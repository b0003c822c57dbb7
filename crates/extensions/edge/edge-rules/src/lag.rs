//! Measures at a site how far its values are behind those of the core. The two clocks need not agree.

use std::time::{Duration, Instant};

use tickwire_faults::mutated;

use crate::{EdgeMutation, notice::Mark, sender::MARK_INTERVAL};

/// Values that may be further behind are stale, until they are half as far behind.
const LAG_MAX: Duration = Duration::from_secs(8);

/// A shorter `market.stale_after` lowers that limit, at most to this. A narrow link that keeps up can be half as far behind.
const LAG_MAX_LOWEST: Duration = Duration::from_secs(5);

/// Two clocks drift apart by less than one part in this many.
const DRIFT: u32 = 5_000;

/// The monotonic clock at the other end of a line, as a message would show it that has waited nowhere.
#[derive(Debug, Default)]
pub struct PeerClock(Option<(Duration, Instant)>);

impl PeerClock {
    /// A message with this reading has arrived.
    pub fn note(&mut self, reading: Duration, now: Instant) {
        if self.read(now) <= Some(reading) {
            self.0 = Some((reading, now));
        }
    }

    /// `None` before the first message.
    #[must_use]
    pub fn read(&self, now: Instant) -> Option<Duration> {
        let (reading, at) = self.0?;
        let passed = now.saturating_duration_since(at);
        Some(reading.saturating_add(passed.saturating_sub(passed / DRIFT)))
    }
}

/// The delay of one link.
#[derive(Debug, Default)]
pub struct Lag {
    clock: PeerClock,
    /// With the time that it has waited on the line.
    last: Option<(Mark, Duration)>,
    shortest_round_trip: Option<Duration>,
    /// The time from the dial to the first mark.
    opening: Option<Duration>,
    stale_after: Option<Duration>,
    is_late: bool,
}

impl Lag {
    /// For a node with this `market.stale_after`.
    #[must_use]
    pub fn new(stale_after: Duration) -> Self {
        Self { stale_after: Some(stale_after), ..Self::default() }
    }

    /// A mark has arrived this long after the dial. Only the first one counts.
    pub fn note_opening(&mut self, took: Duration) {
        self.opening.get_or_insert(took);
    }

    /// A mark has arrived.
    pub fn note(&mut self, mark: Mark, now: Instant) {
        self.clock.note(mark.sent, now);
        self.last = Some((mark, self.since(mark, now)));
    }

    /// A round trip was measured.
    pub fn note_round_trip(&mut self, measured: Duration) {
        self.shortest_round_trip = Some(self.shortest_round_trip.map_or(measured, |known| known.min(measured)));
    }

    /// A core of version 0.4.0 sends none.
    #[must_use]
    pub fn has_marks(&self) -> bool {
        self.last.is_some()
    }

    fn since(&self, mark: Mark, now: Instant) -> Duration {
        self.clock.read(now).unwrap_or_default().saturating_sub(mark.sent)
    }

    /// How long frames that arrive now were on their way.
    #[must_use]
    pub fn delay(&self, now: Instant) -> Duration {
        let last = self.last.filter(|_| !mutated(EdgeMutation::LineDelayIgnored));
        let waited = last.map(|(mark, waited)| waited.max(self.since(mark, now).saturating_sub(MARK_INTERVAL)));
        waited.unwrap_or_default().saturating_add(self.shortest_round_trip.unwrap_or_default() / 2)
    }

    /// Decides whether the values of this link are too far behind to count as live. The core sends a mark with each heartbeat.
    pub fn is_late(&mut self, heartbeat: Duration, now: Instant) -> bool {
        let Some((mark, waited)) = self.last.filter(|_| !mutated(EdgeMutation::LateValueLive)) else { return false };
        let lag = waited.max(self.since(mark, now).saturating_sub(heartbeat)).saturating_add(mark.behind);
        let limit = self.stale_after.map_or(LAG_MAX, |limit| limit.clamp(LAG_MAX_LOWEST, LAG_MAX));
        self.is_late = lag > if self.is_late { limit / 2 } else { limit };
        // Marks do not show a delay that the link has had from its start.
        self.is_late || self.shortest_round_trip.or(self.opening) > Some(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn link_that_is_late_from_its_start_is_live_only_after_a_short_round_trip() {
        let now = Instant::now();
        let mut lag = Lag::new(5 * SECOND);
        lag.note_opening(9 * SECOND);
        lag.note(Mark { sent: Duration::ZERO, behind: Duration::ZERO }, now);
        assert!(lag.is_late(SECOND, now));
        lag.note_round_trip(9 * SECOND);
        assert!(lag.is_late(SECOND, now));
        lag.note_round_trip(SECOND);
        assert!(!lag.is_late(SECOND, now));
    }
}
