//! Measures how late the packets of a link arrive, and decides when it is too late for prices. Pure: time is an argument.
//!
//! Each packet has the age of the link at its sender. The delay counts from the smallest difference to the own age, so the clocks need not agree. A
//! path that is late from the start carries no link, because the handshake times out.

use std::time::Duration;

use tickwire_faults::mutated;
use tickwire_proto::mesh::v1::Packet;
use tokio::time::Instant;

use crate::start_wait::TICK;

/// With a longer delay, forwarded quotes and joins time out by default.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// If packets travel faster, their messages have waited for a busy sender and not for the network.
const TRANSIT_MIN: Duration = Duration::from_millis(100);

/// A late link ends when this node has waited for its packets so much longer than it was busy. A node that is behind itself does not wait.
const IDLE_MAX: Duration = Duration::from_millis(500);

tickwire_faults::mutations! {
    /// A deliberate bug in how a node treats a late link. The tests on a simulated network must find each of them.
    LinkMutation:

    /// A link stays however late its packets are.
    LateLinkStays,
    /// The owner of a symbol does not learn how long forwarded quotes were on their way.
    LinkDelayUntold,
    /// Overload excuses any delay.
    OverdueLinkStays,
}

/// Whether a packet is too late to be delivered, whatever the cause. A new link begins with the newest prices.
///
/// A price can cross two links, to its owner and from there to its clients, and also waits at both ends. A stall that
/// the heartbeats tolerate ends no link.
pub(crate) fn is_overdue(delay: Duration, stale_after: Duration) -> bool {
    delay > Lag::MAX && delay > stale_after / 5 * 2 && !mutated(LinkMutation::OverdueLinkStays)
}

/// How far a node has lately been behind its own timers. So much of a delay is due to overload, against which a new link would not help.
#[derive(Debug)]
pub(crate) struct Lag {
    last_tick: Instant,
    sum: Duration,
}

impl Lag {
    /// Beyond this, clients must learn that their prices are not live, whatever the cause.
    const MAX: Duration = Duration::from_secs(3);

    pub(crate) const fn new(now: Instant) -> Self {
        Self { last_tick: now, sum: Duration::ZERO }
    }

    /// Call this every [`TICK`]. The lag fades while the calls are on time.
    pub(crate) fn tick(&mut self, now: Instant) {
        *self = Self { last_tick: now, sum: self.at(now).saturating_sub(TICK / 2) };
    }

    pub(crate) fn at(&self, now: Instant) -> Duration {
        (self.sum + now.saturating_duration_since(self.last_tick + TICK)).min(Self::MAX)
    }
}

/// The delay of one stream. All times are microseconds since the start of the link.
#[derive(Debug, Default)]
pub(crate) struct DelayDetector {
    /// The own clock minus the peer's, for a packet that has waited nowhere.
    offset_us: Option<i128>,
    late: Option<LatePeriod>,
}

#[derive(Debug)]
struct LatePeriod {
    /// How much longer this node has waited than it was busy, until `counted_us`.
    idle: Duration,
    counted_us: u64,
    is_waiting: bool,
}

impl DelayDetector {
    /// A packet has arrived. Returns the delay of its messages.
    pub(crate) fn heard(&mut self, packet: &Packet, now_us: u64, own_lag: Duration) -> Duration {
        if packet.sent_us == 0 {
            return Duration::ZERO;
        }
        let transit = self.transit(packet, now_us);
        let delay = transit + Duration::from_millis(packet.waited_ms);
        let lag = own_lag.max(Duration::from_millis(packet.lag_ms).min(Lag::MAX));
        if delay > DELAY_MAX + lag && transit >= TRANSIT_MIN {
            let late =
                self.late.get_or_insert(LatePeriod { idle: Duration::ZERO, counted_us: now_us, is_waiting: false });
            late.count(now_us);
            late.is_waiting = false;
        } else {
            self.late = None;
        }
        delay
    }

    fn transit(&mut self, packet: &Packet, now_us: u64) -> Duration {
        let seen_us = i128::from(now_us) - i128::from(packet.sent_us);
        let mut transit_us = self.offset_us.map_or(0, |offset_us| u64::try_from(seen_us - offset_us).unwrap_or(0));
        if packet.pong > 0 {
            // One way cannot take longer than the round trip. The rest is the drift of the clocks.
            transit_us = transit_us.min(now_us.saturating_sub(packet.pong));
        }
        self.offset_us = Some(seen_us - i128::from(transit_us));
        Duration::from_micros(transit_us)
    }

    /// Whether the detector must be told when this node [begins to wait](Self::began_waiting).
    pub(crate) fn watches_for_wait(&self) -> bool {
        self.late.as_ref().is_some_and(|late| !late.is_waiting)
    }

    /// The other tasks of this node have had their turn, and still no packet is there.
    pub(crate) fn began_waiting(&mut self, now_us: u64) {
        if let Some(late) = &mut self.late {
            late.count(now_us);
            late.is_waiting = true;
        }
    }

    /// Whether the link must end.
    pub(crate) fn is_too_late(&mut self, now_us: u64) -> bool {
        let Some(late) = &mut self.late else { return false };
        late.count(now_us);
        late.idle >= IDLE_MAX && !mutated(LinkMutation::LateLinkStays)
    }
}

impl LatePeriod {
    fn count(&mut self, now_us: u64) {
        let passed = Duration::from_micros(now_us.saturating_sub(std::mem::replace(&mut self.counted_us, now_us)));
        self.idle = if self.is_waiting { self.idle + passed } else { self.idle.saturating_sub(passed) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a packet every 100 ms for a minute, with a clock that is a minute ahead. `way` gives its milliseconds in the queue and on the network,
    /// and the receiver is busy for `busy_ms` after each one. Returns the delay in milliseconds at which the link ends.
    fn final_delay(busy_ms: u64, way: impl Fn(u64) -> (u64, u64)) -> Option<u128> {
        let mut detector = DelayDetector::default();
        let mut free_ms = 0;
        (0..600).find_map(|number| {
            let (waited_ms, transit_ms) = way(number);
            let now_ms = free_ms.max(number * 100 + transit_ms);
            if now_ms > free_ms {
                detector.began_waiting(free_ms * 1_000);
            }
            free_ms = now_ms + busy_ms;
            let packet = Packet { sent_us: 60_000_000 + number * 100_000, waited_ms, ..Packet::default() };
            let delay = detector.heard(&packet, now_ms * 1_000, Duration::ZERO);
            detector.is_too_late(now_ms * 1_000).then_some(delay.as_millis())
        })
    }

    #[test]
    fn link_ends_when_its_delay_or_its_queue_keeps_growing() {
        assert_eq!(final_delay(1, |number| (0, number * 10)), Some(2_060));
        assert_eq!(final_delay(1, |number| (0, number * 100)), Some(2_400));
        assert_eq!(final_delay(1, |number| (number * 50, (number * 50).min(300))), Some(2_350));
    }

    #[test]
    fn distance_a_stall_and_an_overloaded_node_end_no_link() {
        assert_eq!(final_delay(1, |_| (0, 700)), None);
        assert_eq!(final_delay(1, |number| (0, if number == 50 { 2_400 } else { 0 })), None);
        assert_eq!(final_delay(200, |_| (0, 0)), None, "the receiver is overloaded");
        assert_eq!(final_delay(1, |number| (number * 50, 0)), None, "the sender is overloaded");
    }

    #[test]
    fn lag_of_either_node_excuses_as_much_delay() {
        let ends = |lag_ms, own_ms, delay_ms: u64| {
            let mut detector = DelayDetector::default();
            let packet = Packet { sent_us: 1, lag_ms, ..Packet::default() };
            for now_us in [0, delay_ms * 1_000] {
                detector.heard(&packet, now_us, Duration::from_millis(own_ms));
            }
            detector.began_waiting(delay_ms * 1_000);
            detector.is_too_late((delay_ms + 600) * 1_000)
        };
        assert!(!ends(1_500, 0, 3_000) && !ends(0, 1_500, 3_000));
        assert!(ends(0, 0, 3_000) && ends(1_500, 0, 4_000) && ends(60_000, 0, 6_000));
    }

    #[test]
    fn lag_counts_at_once_and_fades() {
        let start = Instant::now();
        let mut lag = Lag::new(start);
        assert_eq!(lag.at(start + TICK * 5), TICK * 4);
        (5..13).for_each(|ticks| lag.tick(start + TICK * ticks));
        assert_eq!(lag.at(start + TICK * 13), Duration::ZERO);
    }

    #[test]
    fn drifting_clock_and_older_peer_have_no_delay() {
        let mut detector = DelayDetector::default();
        for now_us in (1..100).map(|number| number * 5_000_000) {
            let packet = Packet { sent_us: now_us / 10 * 9, pong: now_us - 1_000, ..Packet::default() };
            assert!(detector.heard(&packet, now_us, Duration::ZERO) <= Duration::from_millis(1));
            assert_eq!(detector.heard(&Packet::default(), now_us, Duration::ZERO), Duration::ZERO);
        }
    }
}
