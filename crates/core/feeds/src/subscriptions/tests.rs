//! The rules of subscriptions, second by second.

use tickwire_quotes::{BookFields, Decimal, Level, Notice, QuoteFields, Recency, TradeTerms, TradingStatus};

use super::*;
use crate::books::Numbering;

const START_US: i64 = 1_700_000_000_000_000;
const STEP: Duration = Duration::from_millis(250);

/// A connection with the symbols `A` and `B`.
struct Venue {
    subscriptions: Subscriptions,
    clock: VenueClock,
    books: FeedBooks,
    now: Instant,
    unix_us: i64,
    /// How far the times of the next records are behind our clock.
    behind_s: i64,
    notices: Vec<Notice>,
    faults: Vec<&'static str>,
    retries: Vec<(String, Channel, State)>,
}

fn price(number: u32) -> Decimal {
    number.to_string().parse().unwrap()
}

impl Venue {
    fn new() -> Self {
        Self::with(&[Channel::Quotes, Channel::Trades, Channel::Book])
    }

    fn with(channels: &[Channel]) -> Self {
        let now = Instant::now();
        let wanted = ["A", "B"].map(|name| (format!("{name}/USD"), name.parse().unwrap(), channels.to_vec()));
        let tolerances =
            Tolerances { silence: Duration::from_secs(30), mute_after: Duration::from_secs(300), has_deltas: true };
        Self {
            subscriptions: Subscriptions::new(wanted.into(), tolerances, now),
            clock: VenueClock::new(VenueClock::OFFSET_MAX, now),
            books: FeedBooks::new("test", Numbering::Own),
            now,
            unix_us: START_US,
            behind_s: 0,
            notices: Vec::new(),
            faults: Vec::new(),
            retries: Vec::new(),
        }
    }

    fn fields(&self, symbol: &str) -> QuoteFields {
        QuoteFields { ts: Some(self.unix_us - self.behind_s * 1_000_000), ..QuoteFields::new(symbol.parse().unwrap()) }
    }

    fn observe(&mut self, observation: &Observation, records: &mut [Quote]) {
        self.clock.set_system_time(self.unix_us, self.now);
        self.subscriptions.observe(observation, records, &mut self.clock, self.now);
    }

    fn send(&mut self, mut quote: Quote) -> Recency {
        self.observe(
            &Observation::Price { index: 0, ts: quote.ts(), origin: Origin::Ticker },
            std::slice::from_mut(&mut quote),
        );
        quote.recency()
    }

    fn quote(&mut self, symbol: &str, bid: u32) -> Recency {
        self.send(
            Quote::new(QuoteFields { bid: Some(price(bid)), ask: Some(price(bid + 1)), ..self.fields(symbol) })
                .unwrap(),
        )
    }

    fn trade(&mut self, last: u32) -> Recency {
        let fields = QuoteFields { last: Some(price(last)), ..self.fields("A") };
        self.send(Quote::new_trade(fields, None, TradeTerms::default()).unwrap())
    }

    fn book(&mut self, bid: u32) {
        let [bids, asks] = [bid, bid + 1].map(|number| vec![Level { price: price(number), size: price(1) }]);
        let fields = self.fields("A");
        let observation = Observation::Book { symbol: fields.symbol.clone(), ts: fields.ts };
        self.books
            .apply(fields, BookFields { bids, asks, ..BookFields::default() }, self.unix_us, &mut Vec::new())
            .unwrap();
        self.observe(&observation, &mut []);
    }

    /// Calls `each` four times a second with the number of the step. Returns its last result.
    fn run<T>(&mut self, seconds: u32, mut each: impl FnMut(&mut Self, u32) -> T) -> T {
        let mut last = None;
        for step in 0..4 * seconds {
            self.now += STEP;
            self.unix_us += i64::from(STEP.subsec_micros());
            last = Some(each(self, step));
            let findings = self.subscriptions.poll(Some(&mut self.books), false, &|_| true, self.now);
            self.notices.extend(findings.notices.iter().filter_map(Quote::notice).cloned());
            self.faults.extend(findings.faults.iter().map(|(.., reason)| reason));
            if let Some((name, retry)) = self.subscriptions.next_retry(&|_| true, self.now) {
                let name = name.to_owned();
                self.subscriptions.note_retry(&name, retry, false, self.now);
                self.retries.push((name, retry.channel, retry.state));
            }
        }
        last.unwrap()
    }

    /// The delay in whole seconds after quotes that are this far behind our clock.
    fn delay_at(&mut self, symbol: &str, behind_s: i64) -> u64 {
        self.behind_s = behind_s;
        (self.run(2, |venue, _| venue.quote(symbol, 100)).delay + STEP).as_secs()
    }

    fn retries_of(&self, channel: Channel, state: State) -> usize {
        self.retries.iter().filter(|retry| **retry == ("A/USD".to_owned(), channel, state)).count()
    }
}

#[test]
fn delay_is_measured_against_the_smallest_offset_also_after_a_reconnect() {
    for skew in [-300, -60, 0, 60] {
        let mut venue = Venue::new();
        assert_eq!(venue.delay_at("A", skew), 0, "{skew}");
        assert_eq!(venue.delay_at("A", skew + 20), 20, "{skew}");
        venue.subscriptions.disconnect();
        assert_eq!(venue.delay_at("A", skew + 20), 20, "{skew}");
        assert_eq!(venue.delay_at("A", skew), 0, "{skew}");
    }
}

#[test]
fn steady_offset_is_a_delay_only_above_the_limit_and_causes_no_reconnect() {
    for (behind_s, delay) in [(89, 0), (120, 120)] {
        let mut venue = Venue::new();
        assert_eq!([(); 5].map(|()| venue.delay_at("A", behind_s)), [delay; 5]);
        assert_eq!(venue.subscriptions.take_late_reconnect(venue.now), None);
    }
}

#[test]
fn connection_that_falls_far_behind_is_replaced() {
    let mut venue = Venue::new();
    venue.delay_at("A", 0);
    venue.run(40, |_, _| ());
    let reconnects = [(); 4].map(|()| {
        venue.delay_at("A", 40);
        venue.subscriptions.take_late_reconnect(venue.now).is_some()
    });
    assert_eq!(reconnects, [false, false, true, false]);
}

#[test]
fn times_in_the_future_make_no_other_record_late() {
    let mut venue = Venue::new();
    venue.delay_at("A", 0);
    venue.behind_s = -50;
    venue.quote("A", 100);
    assert_eq!(venue.delay_at("A", 0), 0, "a single one");
    venue.delay_at("A", -3_600);
    assert_eq!(venue.delay_at("A", 0), 0, "a wrong time zone for a while");
    venue.delay_at("B", -50);
    assert_eq!(venue.delay_at("A", 0), 0, "all of another symbol");
}

#[test]
fn corrected_system_time_and_drift_are_no_delay() {
    let mut venue = Venue::new();
    venue.delay_at("A", -60);
    venue.unix_us += 60_000_000;
    assert_eq!(venue.delay_at("A", 0), 0);
    venue.now += Duration::from_secs(86_400);
    venue.unix_us += 86_400_000_000;
    assert_eq!(venue.delay_at("A", 5), 0);
}

#[test]
fn late_trades_delay_the_ticker_but_an_old_snapshot_of_trades_does_not() {
    let mut venue = Venue::new();
    venue.delay_at("A", 0);
    for (behind_s, delay) in [(600, 0), (20, 20), (0, 0), (600, 0)] {
        venue.behind_s = behind_s;
        venue.trade(100);
        assert_eq!([venue.delay_at("A", 0), venue.delay_at("B", 0)], [delay, 0]);
    }
}

#[test]
fn quote_without_a_time_has_the_delay_of_its_connection() {
    let mut venue = Venue::new();
    let untimed = Quote::new(QuoteFields { ts: None, bid: Some(price(1)), ..venue.fields("B") }).unwrap();
    venue.delay_at("A", 0);
    venue.run(20, |_, _| ());
    assert_eq!(venue.send(untimed.clone()).delay, Duration::ZERO, "a quiet market");
    venue.subscriptions.note_stall(Duration::from_secs(20), venue.now);
    assert_eq!(venue.send(untimed.clone()).delay.as_secs(), 20);
    venue.subscriptions.disconnect();
    assert_eq!(venue.send(untimed.clone()).delay.as_secs(), 20);
    venue.delay_at("A", 0);
    assert_eq!(venue.send(untimed).delay, Duration::ZERO);
}

#[test]
fn resting_price_is_confirmed_only_while_another_channel_agrees() {
    let confirmed = Notice::Confirmed { bid: Some(price(100)), ask: Some(price(101)) };
    let mut venue = Venue::new();
    venue.quote("A", 100);
    venue.run(4, |venue, _| venue.trade(101));
    assert_eq!(venue.notices.iter().filter(|notice| **notice == confirmed).count(), 4);
    venue.trade(105);
    venue.run(2, |venue, _| venue.trade(101));
    assert_eq!(venue.notices.len(), 4, "a trade has gone through the ask");
    venue.run(3, |venue, _| venue.book(100));
    venue.run(20, |_, _| ());
    assert_eq!(venue.notices.iter().filter(|notice| **notice == confirmed).count(), 8);
    assert_eq!(venue.faults, [""; 0]);
}

#[test]
fn silent_channel_is_stale_and_requested_again_if_the_others_move() {
    for (silent, reason) in
        [(Channel::Quotes, "quotes_mute"), (Channel::Trades, "trades_mute"), (Channel::Book, "book_mute")]
    {
        let mut venue = Venue::new();
        let send = |venue: &mut Venue, bid, silent| {
            if silent != Some(Channel::Book) {
                venue.book(bid);
            }
            let quote = (silent != Some(Channel::Quotes)).then(|| venue.quote("A", bid));
            (silent != Some(Channel::Trades)).then(|| venue.trade(bid)).or(quote).unwrap()
        };
        venue.run(12, |venue, step| send(venue, 100 + step, None));
        let recency = venue.run(6, |venue, step| send(venue, 200 + step, Some(silent)));
        assert_eq!(venue.faults, [reason]);
        assert_eq!(recency.is_stale, silent != Channel::Book);
        assert_eq!(venue.retries_of(silent, State::Silent), 1, "{:?}", venue.retries);
        assert_eq!(venue.run(1, |venue, _| send(venue, 300, None)), Recency::default());
    }
}

#[test]
fn symbol_with_rare_trades_stays_live() {
    let mut venue = Venue::new();
    venue.run(3_600, |venue, step| {
        if step % 400 == 0 {
            venue.trade(100 + step);
        }
        assert_eq!(venue.quote("A", 100 + step), Recency::default());
    });
    assert_eq!(venue.retries_of(Channel::Trades, State::Confirmed), 0);
}

#[test]
fn busy_book_that_stops_is_requested_again_before_it_is_stale() {
    let mut venue = Venue::new();
    venue.run(12, |venue, _| venue.book(100));
    venue.run(6, |_, _| ());
    assert_eq!((venue.retries_of(Channel::Book, State::Confirmed), venue.faults.len()), (1, 0));
    venue.run(1, |_, _| ());
    assert_eq!(venue.faults, ["book_mute"]);
    assert!(venue.books.book(&"A".parse().unwrap()).is_some(), "the next delta revives it");
}

#[test]
fn book_without_records_is_frozen_if_its_quotes_have_moved_away() {
    let mut venue = Venue::new();
    venue.book(100);
    venue.run(20, |venue, _| venue.quote("A", 100));
    venue.run(4, |venue, _| venue.quote("A", 101));
    venue.book(101);
    venue.run(4, |venue, _| venue.quote("A", 102));
    assert_eq!(venue.faults, [""; 0]);
    venue.run(2, |_, _| ());
    assert_eq!(venue.faults, ["book_mute"]);
}

#[test]
fn refused_subscription_is_retried_with_growing_pauses() {
    let mut venue = Venue::new();
    venue.trade(100);
    assert_eq!(venue.subscriptions.disconnect().len(), 1);
    let mut answered = None;
    let recency = venue.run(100, |venue, step| {
        let recency = venue.quote("A", 200 + step);
        if answered.replace(venue.retries.len()) != Some(venue.retries.len()) {
            venue.observe(&Observation::Error(r#"{"error":"too fast","topic":"trade.a/usd"}"#.to_owned()), &mut []);
        }
        recency
    });
    assert!(recency.is_stale, "the quotes have left the last price");
    assert_eq!(venue.retries_of(Channel::Trades, State::Refused), 3);
    assert!(venue.retries.iter().all(|(name, channel, _)| name == "A/USD" && *channel != Channel::Quotes));
}

#[test]
fn venue_that_corrects_its_fast_clock_is_live_again() {
    let mut venue = Venue::new();
    venue.delay_at("A", -60);
    assert_eq!([(); 20].map(|()| venue.delay_at("A", -30)), [30; 20]);
    assert_eq!([(); 20].map(|()| venue.delay_at("A", 0))[14..16], [60, 0]);
}

#[test]
fn trades_that_stay_away_despite_retries_count_as_a_quiet_market() {
    let mut venue = Venue::new();
    venue.run(12, |venue, _| venue.trade(100));
    assert!(venue.run(60, |venue, step| venue.quote("A", 200 + step)).is_stale);
    assert!(!venue.run(10, |venue, step| venue.quote("A", 200 + step)).is_stale);
}

#[test]
fn ticker_waits_briefly_for_its_next_trade_after_an_outage() {
    let mut venue = Venue::new();
    venue.run(12, |venue, _| venue.trade(100));
    venue.subscriptions.disconnect();
    assert_eq!(
        [venue.quote("A", 100), venue.quote("B", 100), venue.trade(100)].map(|it| it.is_stale),
        [true, false, false]
    );
    venue.subscriptions.note_loss(venue.now, &mut []);
    assert_eq!([4, 2].map(|seconds| venue.run(seconds, |venue, _| venue.quote("A", 100)).is_stale), [true, false]);
}

#[test]
fn dropped_trade_keeps_its_ticker_stale_through_an_outage_even_if_trades_are_rare() {
    let mut venue = Venue::new();
    venue.trade(100);
    venue.subscriptions.note_loss(venue.now, &mut []);
    venue.run(30, |venue, _| {
        venue.quote("A", 100);
        venue.subscriptions.note_loss(venue.now, &mut []);
    });
    let after = [venue.quote("A", 100), venue.quote("B", 100), venue.trade(100)];
    assert_eq!(after.map(|it| it.is_stale), [true, false, false]);
}

#[test]
fn later_loss_does_not_renew_a_wait_for_a_rare_trade_that_is_over() {
    let mut venue = Venue::new();
    venue.trade(100);
    venue.subscriptions.note_loss(venue.now, &mut []);
    venue.run(10, |venue, _| venue.quote("A", 100));
    venue.subscriptions.note_loss(venue.now, &mut []);
    assert!(!venue.quote("A", 100).is_stale);
}

#[test]
fn rest_of_a_burst_is_stale_between_a_dropped_trade_and_the_next_one() {
    let mut venue = Venue::new();
    venue.trade(100);
    let quote = Quote::new(QuoteFields { bid: Some(price(100)), ..venue.fields("A") }).unwrap();
    let fields = QuoteFields { last: Some(price(100)), ..venue.fields("A") };
    let mut rest = [quote.clone(), Quote::new_trade(fields, None, TradeTerms::default()).unwrap(), quote];
    venue.subscriptions.note_loss(venue.now, &mut rest);
    assert_eq!(rest.map(|record| record.recency().is_stale), [true, false, false]);
    assert!(!venue.quote("A", 100).is_stale);
}

#[test]
fn ticker_follows_its_trades_on_another_connection() {
    let mut quotes = Venue::with(&[Channel::Quotes]);
    let mut trades = Venue::with(&[Channel::Trades]);
    let mut next_quote = |trades: &mut Venue, is_connected| {
        let mut shared = SeparateTrades::new();
        trades.subscriptions.share_trades(&mut shared, is_connected, trades.now);
        quotes.subscriptions.share_trades(&mut shared, true, quotes.now);
        quotes.quote("A", 200)
    };
    trades.run(12, |venue, _| venue.trade(100));
    assert_eq!(next_quote(&mut trades, true), Recency::default());
    assert!(next_quote(&mut trades, false).is_stale);
    trades.run(20, |_, _| ());
    assert!(next_quote(&mut trades, true).is_stale);
    trades.behind_s = 20;
    let late = trades.trade(100);
    assert_eq!((next_quote(&mut trades, true), (late.delay + STEP).as_secs()), (late, 20));
}

#[test]
fn quotes_without_a_time_are_late_if_they_keep_trailing_the_book() {
    let mut venue = Venue::new();
    let mut trail = |seconds, lead| {
        venue.run(seconds, |venue, step| {
            venue.book(100 + step + lead);
            let [bid, ask] = [100, 101].map(|first| Some(price(first + step)));
            venue.send(Quote::new(QuoteFields { ts: None, bid, ask, ..venue.fields("A") }).unwrap()).delay.as_secs()
        })
    };
    assert_eq!([trail(1, 0), trail(4, 50), trail(4, 50), trail(1, 0)], [0, 0, 8, 0]);
}

#[test]
fn quiet_book_justifies_no_reconnect_and_silent_ones_share_their_pauses() {
    let mut venue = Venue::with(&[Channel::Book]);
    venue.book(100);
    venue.run(400, |_, _| ());
    let later = venue.now + Duration::from_secs(100);
    let (_, retry) = venue.subscriptions.next_retry(&|_| false, later).unwrap();
    assert!(retry.is_repeated && !retry.justifies_reconnect());
    assert_eq!([(); 2].map(|()| venue.subscriptions.take_reconnect(retry, later)), [true, false]);
}

#[test]
fn frozen_snapshot_does_not_revive_a_book_that_its_quotes_have_left() {
    let mut venue = Venue::new();
    venue.book(100);
    venue.run(6, |venue, step| venue.quote("A", 100 + step));
    venue.behind_s = 6;
    venue.book(100);
    venue.run(1, |_, _| ());
    assert_eq!(venue.faults, ["book_mute"; 2]);
}

#[test]
fn silence_is_no_fault_during_a_trading_halt() {
    let mut venue = Venue::new();
    venue.run(12, |venue, _| venue.book(100));
    venue.send(Quote::new_status(venue.fields("A"), TradingStatus::Halted("LUDP".into())).unwrap());
    venue.run(400, |_, _| ());
    assert_eq!(venue.faults, [""; 0]);
    venue.send(Quote::new_status(venue.fields("A"), TradingStatus::Trading).unwrap());
    venue.run(10, |_, _| ());
    assert_eq!(venue.faults, ["book_mute"]);
}
