//! The clock of a track: when its recorded quotes and trades are due, and which times they get.

use std::time::Duration;

/// The pause between two passes of a repeated track. It also prevents a busy loop for a file with a single line.
const PASS_GAP: Duration = Duration::from_secs(1);
/// The longest pause between two files, so that the playback does not wait for a night or a missing day.
const FILE_GAP_MAX: Duration = Duration::from_secs(1);
/// The longest pause within a file that is played. Exchanges close for at most eleven days, so a longer pause is an error in the data, such as
/// one wrong date, or rows of two days that are mixed.
const PAUSE_MAX: Duration = Duration::from_secs(14 * 24 * 3600);
/// The length to which a longer pause is shortened.
pub(super) const PAUSE_SHORTENED: Duration = Duration::from_secs(1);
/// The largest difference between the delays of two trades. A larger one means that a clock is wrong.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Converts recorded times to offsets from the start of the playback.
///
/// The first tick of a pass has the offset zero in both times. This removes the difference between the clocks of the venue and the
/// recorder, and keeps all intervals within a recording exact. Offsets never decrease, not even between files and passes.
///
/// Trades do not move the event time of quotes. They are often older than the quote before them, and spot quotes have only the recorder's clock.
#[derive(Debug, Default)]
pub(super) struct TrackClock {
    /// The offset of the newest tick, and the start of the next pass.
    at: Duration,
    /// The event time of the newest quote.
    event: Duration,
    /// The receive time of the newest tick in this pass.
    received_ns: Option<i64>,
    /// The venue's time of the newest quote in this pass.
    venue_ns: Option<i64>,
    /// The time that was played since the newest quote, and the time that was left out.
    waited: Duration,
    left_out: Duration,
    /// The receive time minus the venue's time, for the first trade of this pass.
    trade_delay_ns: Option<i64>,
    /// Whether this pass has had a book record.
    has_books: bool,
    /// Whether the next tick is the first of another file.
    crosses_file: bool,
    /// The receive time from which the recording last went back by more than [`PAUSE_MAX`].
    went_back_from: Option<i64>,
    /// The recorded length of the newest pause, if it was shortened.
    pub(super) shortened: Option<Duration>,
}

impl TrackClock {
    pub(super) fn cross_file(&mut self) {
        self.crosses_file = true;
    }

    pub(super) fn begin_pass(&mut self) {
        let at = self.at + PASS_GAP;
        // The venue's clock may have run faster than the receiver's. Both offsets start from the same moment again, unless the event time
        // would decrease.
        let event = at.max(self.event + Duration::from_micros(1));
        *self = Self { at, event, ..Self::default() };
    }

    /// The offset and the event time of the next quote.
    pub(super) fn advance(&mut self, received_ns: i64, venue_ns: i64) -> (Duration, Duration) {
        self.receive(received_ns);
        let waited = std::mem::take(&mut self.waited);
        let left_out = std::mem::take(&mut self.left_out);
        let event =
            self.venue_ns.replace(venue_ns).map(|previous| between(previous, venue_ns).saturating_sub(left_out));
        // The clock of the venue can be wrong alone.
        self.event += event.filter(|event| *event <= PAUSE_MAX).unwrap_or(waited);
        (self.at, self.event)
    }

    /// The offset and the event time of the next trade.
    pub(super) fn advance_to_trade(&mut self, received_ns: i64, venue_ns: i64) -> (Duration, Duration) {
        let delay_ns = self.receive(received_ns).saturating_sub(venue_ns);
        let is_near = |first_ns: &i64| Duration::from_nanos(first_ns.abs_diff(delay_ns)) <= DELAY_MAX;
        let first_ns = *self.trade_delay_ns.insert(self.trade_delay_ns.filter(is_near).unwrap_or(delay_ns));
        (self.at, (self.at + between(delay_ns, first_ns)).saturating_sub(between(first_ns, delay_ns)))
    }

    /// Advances to the next book record. Like a trade, it does not move the event time of quotes.
    pub(super) fn advance_to_book(&mut self, received_ns: i64) {
        self.has_books = true;
        self.receive(received_ns);
    }

    /// The offset of the newest tick, and the event time of the newest quote.
    pub(super) fn position(&self) -> (Duration, Duration) {
        (self.at, self.event)
    }

    /// Advances the offset. Returns the receive time that belongs to it.
    fn receive(&mut self, recorded_ns: i64) -> i64 {
        let previous_ns = self.received_ns.unwrap_or(recorded_ns);
        // With only the venue's times, quotes and trades overtake each other all the time. Each step back and forth would delay the rest.
        let is_mixed = self.has_books || self.trade_delay_ns.is_some();
        let is_overtaken = is_mixed && between(recorded_ns, previous_ns) <= DELAY_MAX;
        let received_ns = if is_overtaken { recorded_ns.max(previous_ns) } else { recorded_ns };
        self.received_ns = Some(received_ns);
        let recorded = between(previous_ns, received_ns);
        let waited = if std::mem::take(&mut self.crosses_file) {
            recorded.min(FILE_GAP_MAX)
        } else if recorded > PAUSE_MAX {
            self.shortened = Some(recorded);
            // If the rows of two days are mixed, each change to the later day continues where that day was left.
            let left = self.went_back_from.map_or(PAUSE_SHORTENED, |left_ns| between(left_ns, received_ns));
            left.min(PAUSE_SHORTENED)
        } else {
            recorded
        };
        if between(received_ns, previous_ns) > PAUSE_MAX {
            self.went_back_from = Some(previous_ns);
        }
        self.at += waited;
        self.waited += waited;
        self.left_out += recorded - waited;
        received_ns
    }
}

/// The time between two recorded moments. Zero if the recorded clock went back.
fn between(from_ns: i64, to_ns: i64) -> Duration {
    Duration::from_nanos(u64::try_from(to_ns.saturating_sub(from_ns)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(value: u64) -> Duration {
        Duration::from_millis(value)
    }

    fn feed(clock: &mut TrackClock, received_ms: i64, venue_ms: i64) -> (Duration, Duration) {
        clock.advance(received_ms * 1_000_000, venue_ms * 1_000_000)
    }

    #[test]
    fn times_of_a_pass_start_at_zero_and_keep_their_distances() {
        let mut clock = TrackClock::default();
        assert_eq!(feed(&mut clock, 10_000, 11_200), (ms(0), ms(0)), "the difference of the clocks is removed");
        assert_eq!(feed(&mut clock, 10_040, 11_205), (ms(40), ms(5)));
        assert_eq!(feed(&mut clock, 10_030, 11_205), (ms(40), ms(5)), "offsets do not decrease if a clock goes back");
    }

    fn trade(clock: &mut TrackClock, received_ms: i64, venue_ms: i64) -> (Duration, Duration) {
        clock.advance_to_trade(received_ms * 1_000_000, venue_ms * 1_000_000)
    }

    #[test]
    fn trades_and_quotes_keep_their_own_distances() {
        let mut clock = TrackClock::default();
        assert_eq!(trade(&mut clock, 10_000, 11_200), (ms(0), ms(0)));
        assert_eq!(feed(&mut clock, 10_020, 10_020), (ms(20), ms(20)), "a spot quote has the recorder's time");
        assert_eq!(trade(&mut clock, 10_050, 11_210), (ms(50), ms(10)));
        assert_eq!(feed(&mut clock, 10_060, 10_060), (ms(60), ms(60)));
        assert_eq!(trade(&mut clock, 10_070, 11_275), (ms(70), ms(75)));
        assert_eq!(trade(&mut clock, 10_080, 900_000), (ms(80), ms(80)), "the venue's clock is wrong");
    }

    #[test]
    fn quotes_and_trades_that_overtake_each_other_do_not_delay_the_playback() {
        let mut clock = TrackClock::default();
        for step in 0..100 {
            trade(&mut clock, step * 10 + 8, step * 10);
            feed(&mut clock, step * 10 + 1, step * 10 + 1);
        }
        assert_eq!(trade(&mut clock, 1_008, 1_000), (ms(1_000), ms(1_000)));
    }

    #[test]
    fn time_rises_across_passes_and_files() {
        let mut clock = TrackClock::default();
        feed(&mut clock, 0, 0);
        feed(&mut clock, 100, 5_000);
        clock.begin_pass();
        let (at, event) = feed(&mut clock, 0, 0);
        assert_eq!(at, ms(1_100));
        assert!(event > ms(5_000) && event < ms(5_001), "{event:?}");
        clock.cross_file();
        assert_eq!(
            feed(&mut clock, 3_600_000, 3_600_000).0,
            ms(2_100),
            "a pause of one hour between two files becomes one second"
        );
        clock.begin_pass();
        assert_eq!(feed(&mut clock, 0, 0).0, ms(3_100));
    }

    #[test]
    fn pauses_of_markets_are_exact_and_impossible_ones_become_a_second() {
        const DAY: i64 = 86_400_000;
        let mut clock = TrackClock::default();
        feed(&mut clock, 0, 0);
        let holidays = ms(11 * 86_400_000);
        assert_eq!(feed(&mut clock, 11 * DAY, 11 * DAY), (holidays, holidays));
        assert_eq!(clock.shortened, None);
        let later = holidays + ms(1_000);
        assert_eq!(feed(&mut clock, 40 * DAY, 40 * DAY), (later, later));
        assert_eq!(clock.shortened.take(), Some(ms(29 * 86_400_000)));
        assert_eq!(feed(&mut clock, 11 * DAY + 5, 11 * DAY + 5), (later, later), "the wrong date was only in one row");
        assert_eq!(feed(&mut clock, 11 * DAY + 15, 11 * DAY + 15), (later + ms(10), later + ms(10)));
        let mixed = later + ms(30);
        assert_eq!(feed(&mut clock, 40 * DAY + 20, 40 * DAY + 20), (mixed, mixed), "mixed days keep their pace");
        assert_eq!(
            feed(&mut clock, 40 * DAY + 30, 400 * DAY),
            (mixed + ms(10), mixed + ms(10)),
            "only the venue is wrong"
        );
    }
}
