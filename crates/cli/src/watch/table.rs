//! The content of the live table, independent of the terminal.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tickwire_client::{Change, Event, Fault, FeedState, Quote};
use tickwire_quotes::Decimal;

use super::TopicEvent;

/// How long a changed price is highlighted.
pub(super) const FLASH: Duration = Duration::from_millis(300);

/// The half-life of the average update rate, in seconds.
const RATE_HALF_LIFE: f64 = 2.0;

/// A smaller `ts` is the counter of a publisher, and not a time.
const FIRST_TIME_US: u64 = 100_000_000;

/// The direction of a price change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Up,
    Down,
}

/// A price and its last change.
#[derive(Debug, Clone, Default)]
pub(super) struct Price {
    pub(super) text: String,
    value: Option<Decimal>,
    last_change: Option<(Direction, Instant)>,
}

impl Price {
    fn set(&mut self, text: Option<&str>, now: Instant) {
        let value = text.and_then(|text| Decimal::parse_signed(text.as_bytes()).ok());
        if let (Some(old), Some(new)) = (self.value, value)
            && old != new
        {
            self.last_change = Some((if new > old { Direction::Up } else { Direction::Down }, now));
        }
        self.value = value;
        text.unwrap_or_default().clone_into(&mut self.text);
    }

    /// The direction of the last change, while it is highlighted.
    pub(super) fn flash(&self, now: Instant) -> Option<Direction> {
        self.last_change.filter(|(_, at)| now.duration_since(*at) < FLASH).map(|(direction, _)| direction)
    }
}

/// One topic.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) bid: Price,
    pub(super) ask: Price,
    pub(super) last: Price,
    pub(super) spread: String,
    /// The volume of the last 24 hours.
    pub(super) volume: String,
    /// The last event, for topics other than tickers.
    pub(super) last_event: String,
    pub(super) lost: u64,
    feed: Option<FeedState>,
    interrupted: bool,
    simulated: bool,
    updated_at: Option<Instant>,
    /// How old the value was when it arrived.
    age_on_arrival: Duration,
    rate: f64,
    rate_at: Option<Instant>,
}

impl Row {
    pub(super) fn new(topic: &str) -> Self {
        Self { name: topic.strip_prefix("ticker:").unwrap_or(topic).to_owned(), ..Self::default() }
    }

    /// Applies a message. Returns whether it contained data.
    pub(super) fn apply(&mut self, seen: TopicEvent, now: Instant) -> bool {
        match seen {
            TopicEvent::Ticker(change) => return self.apply_change(change, now),
            TopicEvent::Statistics(payload) => {
                let statistics: serde_json::Value = serde_json::from_slice(payload.bytes()).unwrap_or_default();
                self.volume = statistics["traded"]["volume"].as_str().map(show_volume).unwrap_or_default();
                return false;
            }
            TopicEvent::Joined(_) | TopicEvent::Channel(Event::Rejoined(_)) => self.interrupted = false,
            TopicEvent::Channel(Event::Message { event, payload }) => {
                self.count_updates(1, now);
                self.last_event = format!("{event} {}", String::from_utf8_lossy(payload.bytes()));
            }
            TopicEvent::Channel(Event::Interrupted(_) | Event::Ended) => {
                self.interrupted = true;
                return false;
            }
        }
        true
    }

    fn apply_change(&mut self, change: Change, now: Instant) -> bool {
        match change {
            Change::Snapshot(snapshot) => {
                self.interrupted = false;
                self.feed = snapshot.status.map(|feed| feed.state);
                if let Some(quote) = &snapshot.quote {
                    self.set_quote(quote, now);
                    self.age_on_arrival = self.age_on_arrival.max(snapshot.age().unwrap_or_default());
                }
            }
            Change::Resumed { status, .. } => {
                self.interrupted = false;
                self.feed = status.map(|feed| feed.state).or(self.feed);
                return false;
            }
            Change::Update { update, fault } => {
                if let Some(Fault::Lost { updates }) = fault {
                    self.lost += updates;
                }
                self.set_quote(&update.quote, now);
                self.count_updates(update.n, now);
            }
            Change::Status(feed) => self.feed = Some(feed.state),
            Change::Interrupted(_) => {
                self.interrupted = true;
                return false;
            }
            Change::Other { .. } | Change::Malformed(_) => return false,
        }
        true
    }

    fn set_quote(&mut self, quote: &Quote, now: Instant) {
        self.bid.set(quote.bid.as_deref(), now);
        self.ask.set(quote.ask.as_deref(), now);
        self.last.set(quote.last.as_deref(), now);
        self.updated_at = Some(now);
        self.age_on_arrival = quote.ts.and_then(time_since).unwrap_or_default();
        self.simulated = quote.source.as_deref() == Some("simulated");
        self.spread = match (self.bid.value, self.ask.value) {
            (Some(bid), Some(ask)) => difference(ask, bid),
            _ => String::new(),
        };
    }

    /// Adds updates to the average rate. Updates that were merged into others count too.
    fn count_updates(&mut self, updates: u64, now: Instant) {
        self.rate = self.rate(now);
        self.rate_at = Some(now);
        self.updated_at = Some(now);
        self.rate += f64::from(u32::try_from(updates).unwrap_or(u32::MAX)) * std::f64::consts::LN_2 / RATE_HALF_LIFE;
    }

    /// Updates per second, averaged over the last seconds.
    pub(super) fn rate(&self, now: Instant) -> f64 {
        let idle = self.rate_at.map_or(0.0, |at| now.duration_since(at).as_secs_f64());
        self.rate * (-idle / RATE_HALF_LIFE).exp2()
    }

    /// The age of the value: the time since its `ts`, or since the server accepted it if that is longer.
    pub(super) fn age(&self, now: Instant) -> Option<Duration> {
        self.updated_at.map(|at| self.age_on_arrival.saturating_add(now.duration_since(at)))
    }

    /// Whether the value is current.
    pub(super) fn is_live(&self) -> bool {
        !self.interrupted && self.feed.is_none_or(|feed| feed == FeedState::Ok)
    }

    /// Whether there has never been a quote.
    fn is_empty(&self) -> bool {
        [&self.bid, &self.ask, &self.last].iter().all(|price| price.text.is_empty())
    }

    pub(super) fn state(&self) -> &'static str {
        match self.feed {
            _ if self.interrupted => "offline",
            Some(FeedState::Ok) | None if self.simulated => "simulated",
            Some(FeedState::Ok) => "live",
            // The symbol has never been published, so its name is probably wrong. Otherwise the stale value would be known.
            Some(FeedState::Stale) if self.is_empty() => "no quote",
            Some(feed) => feed.as_str(),
            None => "",
        }
    }
}

/// The time since the `ts` of a quote. `None` if it is a counter or lies ahead.
fn time_since(ts: i64) -> Option<Duration> {
    let micros = u64::try_from(ts).ok().filter(|micros| *micros >= FIRST_TIME_US)?;
    SystemTime::now().duration_since(UNIX_EPOCH).ok()?.checked_sub(Duration::from_micros(micros))
}

/// `a - b`, without rounding.
fn difference(a: Decimal, b: Decimal) -> String {
    format!("{}{}", if a < b { "-" } else { "" }, a.distance(b))
}

/// Shortens a volume to the first digits. Those before the point all stay, and a volume below one keeps every digit.
fn show_volume(volume: &str) -> String {
    const DIGITS: usize = 8;
    let (whole, fraction) = volume.split_once('.').unwrap_or((volume, ""));
    let places = if whole == "0" { fraction.len() } else { DIGITS.saturating_sub(whole.len()) };
    match fraction.get(..places).unwrap_or(fraction).trim_end_matches('0') {
        "" => whole.to_owned(),
        fraction => format!("{whole}.{fraction}"),
    }
}

/// Formats an age for people.
pub(super) fn show_age(age: Duration) -> String {
    match age.as_secs() {
        0 => format!("{} ms", age.as_millis() / 100 * 100),
        seconds @ 1..60 => format!("{seconds} s"),
        seconds @ 60..3600 => format!("{} min", seconds / 60),
        seconds @ 3600..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use tickwire_client::Follower;

    use super::*;

    fn apply(row: &mut Row, follower: &mut Follower, event: &str, json: &str, now: Instant) {
        let payload = tickwire_client::Payload::Json(bytes::Bytes::copy_from_slice(json.as_bytes()));
        let event = match event {
            "reply" => Event::Rejoined(payload),
            event => Event::Message { event: event.to_owned(), payload },
        };
        for change in follower.apply(event) {
            row.apply(TopicEvent::Ticker(change), now);
        }
    }

    #[test]
    fn spreads_are_exact() {
        for (ask, bid, spread) in [
            ("1.0843", "1.0842", "0.0001"),
            ("1.10", "1.1", "0.00"),
            ("1.1", "1.25", "-0.15"),
            ("61250", "61249", "1"),
            ("999999999999999999.000000000000000001", "1", "999999999999999998.000000000000000001"),
        ] {
            assert_eq!(difference(ask.parse().unwrap(), bid.parse().unwrap()), spread);
        }
    }

    #[test]
    fn volumes_keep_their_first_digits() {
        for (volume, shown) in
            [("1200", "1200"), ("41.50000000", "41.5"), ("123456.789", "123456.78"), ("0.000000001", "0.000000001")]
        {
            assert_eq!(show_volume(volume), shown);
        }
    }

    #[test]
    fn changed_price_is_highlighted_and_stale_price_is_marked() {
        let (mut row, mut follower, start) = (Row::new("ticker:EURUSD"), Follower::default(), Instant::now());
        apply(
            &mut row,
            &mut follower,
            "reply",
            r#"{"quote":{"bid":"1.1","ask":"1.2"},"epoch":"a","seq":1,"status":"ok"}"#,
            start,
        );
        assert_eq!((row.name.as_str(), row.spread.as_str(), row.state()), ("EURUSD", "0.1", "live"));
        assert_eq!(row.bid.flash(start), None);
        assert_eq!(
            (row.age(start + FLASH), row.rate(start)),
            (Some(FLASH), 0.0),
            "a snapshot has an age, but does not count as an update"
        );
        apply(&mut row, &mut follower, "update", r#"{"bid":"1.10","ask":"1.1","epoch":"a","seq":2}"#, start);
        assert_eq!((row.bid.flash(start), row.ask.flash(start)), (None, Some(Direction::Down)));
        assert_eq!(row.ask.flash(start + FLASH), None);
        apply(&mut row, &mut follower, "status", r#"{"state":"stale","since_us":1}"#, start);
        assert!(!row.is_live());
        assert_eq!(row.state(), "stale");
    }

    #[test]
    fn symbol_without_quotes_is_not_shown_as_stale() {
        let (mut row, mut follower, now) = (Row::new("ticker:EURUDS"), Follower::default(), Instant::now());
        apply(&mut row, &mut follower, "reply", r#"{"quote":null,"epoch":"a","seq":0,"status":"stale"}"#, now);
        assert_eq!((row.is_live(), row.state(), row.age(now)), (false, "no quote", None));
    }

    #[test]
    fn age_counts_from_the_quote_and_not_from_the_join() {
        const MINUTE_US: u128 = 60_000_000;
        let now_us = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros();
        let with_ts = |ts: u128| format!(r#"{{"bid":"1","ts":{ts}}}"#);
        for (quote, age, expected) in [
            (r#"{"bid":"1"}"#.to_owned(), r#","age_us":300000000"#, "5 min"),
            (with_ts(now_us - 150 * MINUTE_US), r#","age_us":1000"#, "2 h"),
            (with_ts(now_us - 5_000 * MINUTE_US), "", "3 d"),
            (with_ts(now_us + 150 * MINUTE_US), r#","age_us":7000000"#, "7 s"),
            (with_ts(17), r#","age_us":7000000"#, "7 s"),
        ] {
            let mut row = Row::new("ticker:A");
            let mut follower = Follower::default();
            let now = Instant::now();
            apply(&mut row, &mut follower, "reply", &format!(r#"{{"quote":{quote},"epoch":"a","seq":1{age}}}"#), now);
            assert_eq!(row.age(now).map(show_age).as_deref(), Some(expected), "{quote}");
            apply(&mut row, &mut follower, "update", r#"{"bid":"2","epoch":"a","seq":2}"#, now);
            assert_eq!(row.age(now), Some(Duration::ZERO));
        }
    }

    #[test]
    fn update_rate_rises_and_decays() {
        let (mut row, start) = (Row::new("room:a"), Instant::now());
        for millis in (0..20_000).step_by(100) {
            row.count_updates(1, start + Duration::from_millis(millis));
        }
        let end = start + Duration::from_secs(20);
        assert!((9.0..11.0).contains(&row.rate(end)), "{}", row.rate(end));
        assert!(row.rate(end + Duration::from_secs(20)) < 0.1);
    }
}
