//! Decides when a stream of a link needs a heartbeat, and when the silence of a peer means that it hangs. Pure: time is an argument.
//!
//! A heartbeat is any packet. It is only sent if no other packet was, so a node with many idle peers has little to do. The urgent stream is never
//! silent for long. The bulk stream rests while it is idle: a peer that hangs is noticed by the urgent stream.

use std::time::Duration;

use tickwire_proto::mesh::v1::Packet;
use tokio::time::Instant;

/// The longest time without a packet, unless the stream rests.
const INTERVAL: Duration = Duration::from_secs(1);

/// The longest time without a packet while the stream rests. Firewalls forget connections that are silent for minutes.
const REST: Duration = Duration::from_secs(10);

/// How often the round trip is measured.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Heartbeats are due only at multiples of this time, so that those of many links are sent together. The node then wakes up less often.
const SLOT: Duration = Duration::from_millis(250);

/// Sends the heartbeats of one stream.
#[derive(Debug)]
pub(crate) struct HeartbeatSchedule {
    /// The beginning of the first slot. All links of a node have the same one.
    start: Instant,
    last_packet: Instant,
    /// `None` if the round trip is not measured on this stream.
    next_ping: Option<Instant>,
    can_rest: bool,
    /// No message was sent since the last heartbeat.
    is_idle: bool,
    interval: Duration,
}

impl HeartbeatSchedule {
    /// The stream for all lanes except the one for bulk data.
    pub(crate) fn urgent(start: Instant, now: Instant) -> Self {
        Self { start, last_packet: now, next_ping: Some(now), can_rest: false, is_idle: false, interval: INTERVAL }
    }

    /// The stream for bulk data.
    pub(crate) fn bulk(start: Instant, now: Instant) -> Self {
        Self { start, last_packet: now, next_ping: None, can_rest: true, is_idle: false, interval: INTERVAL }
    }

    /// When the next heartbeat is due, if nothing else is sent before.
    pub(crate) fn next(&self) -> Instant {
        let latest = self.last_packet + self.interval;
        let slots = latest.duration_since(self.start).as_millis() / SLOT.as_millis();
        let next = self.start + SLOT * u32::try_from(slots).unwrap_or(u32::MAX);
        self.next_ping.map_or(next, |ping| ping.min(next))
    }

    /// A packet with messages was sent.
    pub(crate) fn sent(&mut self, now: Instant) {
        (self.last_packet, self.interval, self.is_idle) = (now, INTERVAL, false);
    }

    /// The heartbeat, if it is due. `clock` comes back from the peer and gives the round trip.
    pub(crate) fn heartbeat(&mut self, now: Instant, clock: u64) -> Option<Packet> {
        if now < self.next() {
            return None;
        }
        let mut packet = Packet::default();
        if self.next_ping.is_some_and(|due| due <= now) {
            (packet.ping, self.next_ping) = (clock, Some(now + PING_INTERVAL));
        }
        if self.can_rest && self.is_idle {
            self.interval = REST;
            packet.rest_ms = u32::try_from(REST.as_millis()).unwrap_or(u32::MAX);
        }
        (self.last_packet, self.is_idle) = (now, true);
        Some(packet)
    }
}

/// A wait for a packet counts as silence only if it took about as long as planned. Otherwise this process is busy itself, and packets may wait in
/// the socket.
const LATENESS_MAX: Duration = Duration::from_millis(100);

/// A peer is silent after this many waits without a packet.
const SILENT_WAITS: u32 = 2;

/// After this many waits without a packet, a peer counts as silent even if this process was busy all the time.
const WAITS_MAX: u32 = 8;

/// Decides when the peer of a stream hangs or is cut off: after 2.5 s without a packet, unless the stream rests.
#[derive(Debug)]
pub(crate) struct SilenceDetector {
    interval: Duration,
    /// Waits without a packet in which this process was on time.
    silent: u32,
    /// All waits without a packet.
    waits: u32,
}

impl Default for SilenceDetector {
    fn default() -> Self {
        Self { interval: INTERVAL, silent: 0, waits: 0 }
    }
}

impl SilenceDetector {
    /// A packet has arrived.
    pub(crate) fn heard(&mut self, packet: &Packet) {
        let interval = if packet.rest_ms == 0 { INTERVAL } else { Duration::from_millis(packet.rest_ms.into()) };
        *self = Self { interval, silent: 0, waits: 0 };
    }

    /// How long to wait for the next packet. The last wait is short: it only finds packets that have already arrived.
    pub(crate) fn wait(&self) -> Duration {
        if self.silent < SILENT_WAITS { self.interval * 6 / 5 } else { LATENESS_MAX }
    }

    /// A wait has ended without a packet. Returns whether the peer hangs.
    pub(crate) fn waited(&mut self, took: Duration) -> bool {
        let was_on_time = took <= self.wait() + LATENESS_MAX;
        self.silent += u32::from(was_on_time);
        self.waits += 1;
        self.silent > SILENT_WAITS || self.waits >= WAITS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of the heartbeats in seconds, with their pings and rests. Messages are sent at the times in `messages`.
    fn heartbeats(
        mut schedule: HeartbeatSchedule,
        start: Instant,
        messages: &[f32],
        until: f32,
    ) -> Vec<(f32, bool, bool)> {
        let (mut sent, mut messages) = (Vec::new(), messages.iter().copied().peekable());
        loop {
            let next = schedule.next();
            if let Some(message) = messages.next_if(|time| start + Duration::from_secs_f32(*time) < next) {
                schedule.sent(start + Duration::from_secs_f32(message));
                continue;
            }
            let time = next.duration_since(start).as_secs_f32();
            if time > until {
                return sent;
            }
            let packet = schedule.heartbeat(next, 7).unwrap();
            sent.push((time, packet.ping == 7, packet.rest_ms > 0));
        }
    }

    #[test]
    fn urgent_stream_is_never_silent_for_more_than_a_second() {
        let start = Instant::now();
        let idle = heartbeats(HeartbeatSchedule::urgent(start, start), start, &[], 6.0);
        let times = [(0.0, true), (1.0, false), (2.0, false), (3.0, false), (4.0, false), (5.0, true), (6.0, false)];
        assert_eq!(idle, times.map(|(time, ping)| (time, ping, false)));
        let busy = heartbeats(HeartbeatSchedule::urgent(start, start), start, &[0.5, 1.25, 2.0], 3.5);
        assert_eq!(busy, [(0.0, true, false), (3.0, false, false)], "messages replace heartbeats");
    }

    #[test]
    fn idle_bulk_stream_rests() {
        let start = Instant::now();
        let idle = heartbeats(HeartbeatSchedule::bulk(start, start), start, &[13.0], 26.0);
        let times = [(1.0, false), (2.0, true), (12.0, true), (14.0, false), (15.0, true), (25.0, true)];
        assert_eq!(idle, times.map(|(time, rests)| (time, false, rests)));
    }

    #[test]
    fn heartbeats_of_all_links_are_due_in_common_slots() {
        let start = Instant::now();
        let times = [10, 300, 740].map(|time| {
            let linked = start + Duration::from_millis(time);
            let mut schedule = HeartbeatSchedule::urgent(start, linked);
            assert!(schedule.heartbeat(linked, 7).is_some());
            schedule.next().duration_since(start).as_millis()
        });
        assert_eq!(times, [1_000, 1_250, 1_500]);
    }

    /// How long a detector waits for a packet that never comes, if each wait takes longer than planned by `late`.
    fn patience(mut detector: SilenceDetector, late: Duration) -> Duration {
        let mut waited = Duration::ZERO;
        loop {
            let took = detector.wait() + late;
            waited += took;
            if detector.waited(took) {
                return waited;
            }
        }
    }

    #[test]
    fn hung_peer_is_noticed_within_three_seconds_unless_this_process_is_late() {
        let [on_time, busy] = [90, 500].map(Duration::from_millis);
        assert_eq!(patience(SilenceDetector::default(), Duration::ZERO), Duration::from_millis(2_500));
        assert!(patience(SilenceDetector::default(), on_time) < Duration::from_secs(3));
        assert!(patience(SilenceDetector::default(), busy) > Duration::from_secs(10));
        let mut resting = SilenceDetector::default();
        resting.heard(&Packet { rest_ms: 10_000, ..Packet::default() });
        assert!(patience(resting, Duration::ZERO) > Duration::from_secs(20));
    }
}
