//! Decides when a quiet connection is dead, and when a connection is replaced.

use std::time::Duration;

use tokio::time::Instant;

/// Books are stale after this time without a sign of life. The venue is pinged after half of it.
const BOOK_SILENCE: Duration = Duration::from_secs(4);

/// The times of a [`Policy`](super::Policy) that decide about life.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    pub(super) silence: Duration,
    pub(super) mute_after: Duration,
    pub(super) renew_after: Duration,
    pub(super) ping_every: Option<Duration>,
}

/// An action that is due on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// Nothing yet.
    Nothing,
    /// Ask the venue for a sign of life.
    Ping,
    /// The connection is old, and must be replaced.
    Renew,
    /// The venue answers, but sends no quotes.
    Mute,
    /// The connection is dead.
    Close,
}

/// The signs of life of a connection. In a quiet market these are only pings and their answers.
#[derive(Debug)]
pub(super) struct Liveness {
    times: Times,
    last_sign: Instant,
    last_ping: Instant,
    /// When the first unanswered ping was sent.
    pinged: Option<Instant>,
    was_market_closed: bool,
    renew_at: Instant,
    last_quote: Instant,
    /// When the venue last sent a book record.
    last_book: Option<Instant>,
}

impl Liveness {
    pub(super) fn new(times: Times, now: Instant) -> Self {
        Self {
            times,
            last_sign: now,
            last_ping: now,
            pinged: None,
            was_market_closed: false,
            renew_at: now + times.renew_after,
            last_quote: now,
            last_book: None,
        }
    }

    /// Notes a quote.
    pub(super) fn note_quote(&mut self, now: Instant) {
        self.note_open_market(now);
        self.note_sign(now);
    }

    /// Notes a snapshot or a delta.
    pub(super) fn note_book(&mut self, now: Instant) {
        self.last_book = Some(now);
        self.note_quote(now);
    }

    /// Whether unchanged books are still right. Answers to pings prove this only for a while, because a subscription can get lost.
    pub(super) fn confirms_books(&self, now: Instant) -> bool {
        self.is_responsive(now) && self.last_book.is_some_and(|last| now < last + self.times.silence)
    }

    /// Whether the venue has sent anything in the last seconds.
    pub(super) fn is_responsive(&self, now: Instant) -> bool {
        now < self.last_sign + BOOK_SILENCE
    }

    /// The length of the current silence, if even a ping has stayed unanswered. A quiet market does not explain that.
    pub(super) fn stall(&self, now: Instant) -> Option<Duration> {
        self.pinged.filter(|at| now >= *at + BOOK_SILENCE / 2).map(|_| now - self.last_sign)
    }

    /// Continues with a connection that has overlapped this one.
    pub(super) fn renew(&mut self, now: Instant) {
        *self = Self { last_book: self.last_book, ..Self::new(self.times, now) };
    }

    /// Notes a ping of the venue, or its answer to a ping.
    pub(super) fn note_sign(&mut self, now: Instant) {
        self.last_sign = now;
        self.pinged = None;
    }

    /// Notes that a ping was sent.
    pub(super) fn note_ping(&mut self, now: Instant) {
        self.pinged.get_or_insert(now);
        self.last_ping = now;
    }

    /// Notes that no quote was expected until now.
    pub(super) fn note_closed_market(&mut self, now: Instant) {
        self.last_quote = now;
        self.was_market_closed = true;
    }

    /// Notes that quotes are expected from now on.
    pub(super) fn note_open_market(&mut self, now: Instant) {
        self.last_quote = now;
        self.was_market_closed = false;
    }

    pub(super) fn was_market_closed(&self) -> bool {
        self.was_market_closed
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
        let end = (self.last_sign + self.times.silence).min(self.renew_at).min(self.last_quote + self.times.mute_after);
        self.next_ping().map_or(end, |ping| ping.min(end))
    }

    /// The most urgent action at this time.
    pub(super) fn due(&self, now: Instant) -> Due {
        if now >= self.last_sign + self.times.silence {
            Due::Close
        } else if now >= self.renew_at {
            Due::Renew
        } else if now >= self.last_quote + self.times.mute_after {
            Due::Mute
        } else if self.next_ping().is_some_and(|ping| now >= ping) {
            Due::Ping
        } else {
            Due::Nothing
        }
    }

    fn next_ping(&self) -> Option<Instant> {
        let has_books = self.confirms_books(self.last_sign);
        let silence = if has_books { self.times.silence.min(BOOK_SILENCE) } else { self.times.silence };
        let probe = self.pinged.is_none().then(|| self.last_sign + silence / 2);
        probe.into_iter().chain(self.times.ping_every.map(|every| self.last_ping + every)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(renew_after: Duration) -> Times {
        Times { silence: secs(30), mute_after: secs(300), renew_after, ping_every: None }
    }

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn quiet_connection_lives_as_long_as_the_venue_answers() {
        let start = Instant::now();
        let mut liveness = Liveness::new(times(secs(100_000)), start);
        assert_eq!(liveness.due(start + secs(14)), Due::Nothing);
        for round in 1..=19 {
            let at = start + secs(round * 15);
            assert_eq!((liveness.next_check(), liveness.due(at)), (at, Due::Ping));
            liveness.note_ping(at);
            assert_eq!(liveness.due(at), Due::Nothing, "one ping is enough");
            liveness.note_sign(at);
        }
        assert_eq!(liveness.due(start + secs(300)), Due::Mute, "the subscription may be lost");
    }

    #[test]
    fn connection_without_an_answer_is_dead() {
        let start = Instant::now();
        let mut liveness = Liveness::new(times(secs(100_000)), start);
        liveness.note_quote(start + secs(5));
        liveness.note_ping(start + secs(20));
        assert_eq!(liveness.next_check(), start + secs(35));
        assert_eq!(liveness.due(start + secs(35)), Due::Close);
    }

    #[test]
    fn old_connection_is_replaced() {
        let start = Instant::now();
        let mut liveness = Liveness::new(times(secs(100)), start);
        liveness.note_quote(start + secs(99));
        assert_eq!((liveness.due(start + secs(99)), liveness.due(start + secs(100))), (Due::Nothing, Due::Renew));
        liveness.postpone_renewal(start + secs(110));
        assert_eq!(liveness.due(start + secs(109)), Due::Nothing);
        liveness.renew_by(start + secs(105));
        assert_eq!(liveness.due(start + secs(105)), Due::Renew);
    }
}
