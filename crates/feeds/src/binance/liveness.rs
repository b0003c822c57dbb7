//! Decides when a quiet connection is dead, and when a connection is replaced.

use std::time::Duration;

use tokio::time::Instant;

/// After this many times the limit of silence without a quote, the connection is replaced although the venue still answers. The venue may
/// have lost the subscription.
const QUIET_MAX: u32 = 10;

/// An action that is due on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// Nothing yet.
    Nothing,
    /// Ask the venue for a sign of life.
    Ping,
    /// Open another connection and close this one after it.
    Renew,
    /// The connection is dead.
    Close,
}

/// The signs of life of a connection. In a quiet market these are only pings and their answers.
#[derive(Debug)]
pub(super) struct Liveness {
    silence: Duration,
    last_sign: Instant,
    pinged: bool,
    renew_at: Instant,
    last_quote: Instant,
}

impl Liveness {
    pub(super) fn new(silence: Duration, renew_after: Duration, now: Instant) -> Self {
        Self { silence, last_sign: now, pinged: false, renew_at: now + renew_after, last_quote: now }
    }

    /// Notes a quote.
    pub(super) fn note_quote(&mut self, now: Instant) {
        self.last_quote = now;
        self.note_sign(now);
    }

    /// Notes a ping of the venue, or its answer to a ping.
    pub(super) fn note_sign(&mut self, now: Instant) {
        self.last_sign = now;
        self.pinged = false;
    }

    /// Notes that a ping was sent.
    pub(super) fn note_ping(&mut self) {
        self.pinged = true;
    }

    /// Replaces the connection at this time, at the latest.
    pub(super) fn renew_by(&mut self, at: Instant) {
        self.renew_at = self.renew_at.min(at);
    }

    /// Tries again to replace the connection at this time, but not before.
    pub(super) fn postpone_renewal(&mut self, at: Instant) {
        self.renew_at = at;
        self.last_quote = at;
    }

    /// When to look at [`due`](Self::due) again.
    pub(super) fn next_check(&self) -> Instant {
        let sign = self.last_sign + if self.pinged { self.silence } else { self.silence / 2 };
        sign.min(self.renew_at).min(self.last_quote + self.silence * QUIET_MAX)
    }

    /// The most urgent action at this time.
    pub(super) fn due(&self, now: Instant) -> Due {
        if now >= self.last_sign + self.silence {
            Due::Close
        } else if now >= self.renew_at || now >= self.last_quote + self.silence * QUIET_MAX {
            Due::Renew
        } else if !self.pinged && now >= self.last_sign + self.silence / 2 {
            Due::Ping
        } else {
            Due::Nothing
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(30);

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn quiet_connection_lives_as_long_as_the_venue_answers() {
        let start = Instant::now();
        let mut liveness = Liveness::new(SILENCE, secs(100_000), start);
        assert_eq!(liveness.due(start + secs(14)), Due::Nothing);
        for round in 1..=19 {
            let at = start + secs(round * 15);
            assert_eq!((liveness.next_check(), liveness.due(at)), (at, Due::Ping));
            liveness.note_ping();
            assert_eq!(liveness.due(at), Due::Nothing, "one ping is enough");
            liveness.note_sign(at);
        }
        assert_eq!(liveness.due(start + secs(300)), Due::Renew, "the subscription may be lost");
    }

    #[test]
    fn connection_without_an_answer_is_dead() {
        let start = Instant::now();
        let mut liveness = Liveness::new(SILENCE, secs(100_000), start);
        liveness.note_quote(start + secs(5));
        liveness.note_ping();
        assert_eq!(liveness.next_check(), start + secs(35));
        assert_eq!(liveness.due(start + secs(35)), Due::Close);
    }

    #[test]
    fn old_connection_is_replaced() {
        let start = Instant::now();
        let mut liveness = Liveness::new(SILENCE, secs(100), start);
        liveness.note_quote(start + secs(99));
        assert_eq!((liveness.due(start + secs(99)), liveness.due(start + secs(100))), (Due::Nothing, Due::Renew));
        liveness.postpone_renewal(start + secs(110));
        assert_eq!(liveness.due(start + secs(109)), Due::Nothing);
        liveness.renew_by(start + secs(105));
        assert_eq!(liveness.due(start + secs(105)), Due::Renew);
    }
}
