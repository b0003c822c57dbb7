//! Measures at an edge node how far its values are behind those of the core cluster. The two clocks need not agree.

use std::time::{Duration, Instant};

use tickwire_faults::mutated;

use crate::{EdgeMutation, Mark, sender::MARK_INTERVAL};

/// With more lag than this, all values are stale until the lag has fallen to half of it.
const LAG_MAX: Duration = Duration::from_secs(8);

/// A shorter `market.stale_after` lowers that limit, but not below this, because a slow link that keeps up can lag by
/// half as much.
const LAG_MAX_LOWEST: Duration = Duration::from_secs(5);

/// Two clocks drift apart by less than one part in this many.
const DRIFT: u32 = 5_000;

/// Estimates the monotonic clock at the other end of a link, from the message that was delayed least.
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
#[derive(Debug)]
pub struct Lag {
    clock: PeerClock,
    /// The last mark, and how long it was held up on the link.
    last: Option<(Mark, Duration)>,
    shortest_round_trip: Option<Duration>,
    /// The time from the connection attempt to the first mark.
    opening: Option<Duration>,
    /// The lag from which values are stale.
    limit: Duration,
    is_late: bool,
}

impl Lag {
    /// For a node with this `market.stale_after`.
    #[must_use]
    pub fn new(stale_after: Duration) -> Self {
        Self {
            clock: PeerClock::default(),
            last: None,
            shortest_round_trip: None,
            opening: None,
            limit: stale_after.clamp(LAG_MAX_LOWEST, LAG_MAX),
            is_late: false,
        }
    }

    /// Notes how long after the connection attempt a mark has arrived. Only the first call counts.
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

    fn since(&self, mark: Mark, now: Instant) -> Duration {
        self.clock.read(now).unwrap_or_default().saturating_sub(mark.sent)
    }

    /// How long the frames that arrive now have been in transit.
    #[must_use]
    pub fn delay(&self, now: Instant) -> Duration {
        let last = self.last.filter(|_| !mutated(EdgeMutation::LinkDelayIgnored));
        let waited = last.map(|(mark, waited)| waited.max(self.since(mark, now).saturating_sub(MARK_INTERVAL)));
        waited.unwrap_or_default().saturating_add(self.shortest_round_trip.unwrap_or_default() / 2)
    }

    /// Decides whether the values of this link are too far behind to count as live. The core cluster sends a mark with
    /// each heartbeat.
    pub fn is_late(&mut self, heartbeat: Duration, now: Instant) -> bool {
        let Some((mark, waited)) = self.last.filter(|_| !mutated(EdgeMutation::LateValueLive)) else { return false };
        let lag = waited.max(self.since(mark, now).saturating_sub(heartbeat)).saturating_add(mark.behind);
        let threshold = if self.is_late { self.limit / 2 } else { self.limit };
        self.is_late = lag > threshold;

        // Marks show only how the delay changes, so they miss a delay that the link has had from its start.
        self.is_late || self.shortest_round_trip.or(self.opening) > Some(self.limit)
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
