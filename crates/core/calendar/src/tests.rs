//! Excerpts of real calendars, and rules that hold for all of them.

use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use proptest::{prelude::*, test_runner::RngSeed};
use tickwire_quotes::Interval;

use super::{hours::midnight_utc, *};

/// Entries of LEAN's market hours database with some of their dates.
const LEAN: &str = r#"{"entries": {
  "Equity-usa-[*]": {
    "dataTimeZone": "America/New_York", "exchangeTimeZone": "America/New_York",
    "sunday": [], "saturday": [],
    "monday": [{"start": "04:00:00", "end": "09:30:00", "state": "premarket"}, {"start": "09:30:00", "end": "16:00:00", "state": "market"},
      {"start": "16:00:00", "end": "20:00:00", "state": "postmarket"}],
    "tuesday": [{"start": "09:30:00", "end": "16:00:00", "state": "market"}],
    "wednesday": [{"start": "09:30:00", "end": "16:00:00", "state": "market"}],
    "thursday": [{"start": "09:30:00", "end": "16:00:00", "state": "market"}],
    "friday": [{"start": "09:30:00", "end": "16:00:00", "state": "market"}],
    "holidays": ["7/3/2026", "11/26/2026", "12/25/2026"], "earlyCloses": {"11/27/2026": "13:00:00", "12/24/2026": "13:00:00"}
  },
  "Forex-oanda-[*]": {
    "dataTimeZone": "UTC", "exchangeTimeZone": "America/New_York",
    "sunday": [{"start": "17:03:00", "end": "1.00:00:00", "state": "market"}],
    "monday": [{"start": "00:00:00", "end": "16:58:00", "state": "market"}, {"start": "17:03:00", "end": "1.00:00:00", "state": "market"}],
    "tuesday": [{"start": "00:00:00", "end": "16:58:00", "state": "market"}, {"start": "17:03:00", "end": "1.00:00:00", "state": "market"}],
    "wednesday": [{"start": "00:00:00", "end": "16:58:00", "state": "market"}, {"start": "17:03:00", "end": "1.00:00:00", "state": "market"}],
    "thursday": [{"start": "00:00:00", "end": "16:58:00", "state": "market"}, {"start": "17:03:00", "end": "1.00:00:00", "state": "market"}],
    "friday": [{"start": "00:00:00", "end": "16:58:00", "state": "market"}], "saturday": [],
    "holidays": [], "earlyCloses": {"12/24/2025": "17:00:00"}, "lateOpens": {"12/25/2025": "17:05:00"}
  },
  "Forex-fxcm-[*]": {
    "exchangeTimeZone": "America/New_York",
    "sunday": [{"start": "17:00:00", "end": "1.00:00:00", "state": "market"}],
    "monday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}],
    "tuesday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}],
    "wednesday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}],
    "thursday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}],
    "friday": [{"start": "00:00:00", "end": "17:00:00", "state": "market"}], "saturday": [], "holidays": []
  },
  "Future-cme-[*]": {
    "exchangeTimeZone": "America/Chicago", "monday": [{"start": "08:30:00", "end": "16:00:00", "state": "market"}],
    "holidays": ["1/20/2025", "4/18/2025"], "earlyCloses": {"7/3/2025": "12:15:00"}
  },
  "Future-cme-ES": {
    "exchangeTimeZone": "America/New_York",
    "sunday": [{"start": "18:00:00", "end": "1.00:00:00", "state": "premarket"}],
    "monday": [{"start": "00:00:00", "end": "09:30:00", "state": "premarket"}, {"start": "09:30:00", "end": "17:00:00", "state": "market"},
      {"start": "18:00:00", "end": "1.00:00:00", "state": "postmarket"}],
    "tuesday": [{"start": "00:00:00", "end": "17:00:00", "state": "market"}, {"start": "18:00:00", "end": "1.00:00:00", "state": "postmarket"}],
    "wednesday": [{"start": "00:00:00", "end": "17:00:00", "state": "market"}, {"start": "18:00:00", "end": "1.00:00:00", "state": "postmarket"}],
    "thursday": [{"start": "00:00:00", "end": "17:00:00", "state": "market"}, {"start": "18:00:00", "end": "1.00:00:00", "state": "postmarket"}],
    "friday": [{"start": "00:00:00", "end": "17:00:00", "state": "market"}],
    "holidays": ["12/25/2026"], "earlyCloses": {"1/20/2025": "13:00:00"}, "lateOpens": {"1/20/2025": "18:00:00"}, "bankHolidays": ["1/20/2025"]
  },
  "Future-hkfe-[*]": {
    "exchangeTimeZone": "Asia/Hong_Kong", "sunday": [],
    "monday": [{"start": "09:15:00", "end": "12:00:00", "state": "market"}, {"start": "13:00:00", "end": "16:30:00", "state": "market"},
      {"start": "17:15:00", "end": "1.00:00:00", "state": "postmarket"}],
    "friday": [{"start": "00:00:00", "end": "03:00:00", "state": "premarket"}, {"start": "09:15:00", "end": "12:00:00", "state": "market"},
      {"start": "13:00:00", "end": "16:30:00", "state": "market"}, {"start": "17:15:00", "end": "1.00:00:00", "state": "postmarket"}],
    "saturday": [{"start": "00:00:00", "end": "03:00:00", "state": "premarket"}], "holidays": []
  },
  "Crypto-kraken-[*]": {
    "exchangeTimeZone": "UTC",
    "sunday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}], "monday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}],
    "tuesday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}], "wednesday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}],
    "thursday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}], "friday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}],
    "saturday": [{"start": "00:00:00", "end": "1.00:00:00", "state": "market"}], "holidays": []
  }
}}"#;

fn lean() -> Calendar {
    Calendar::parse(LEAN, false).unwrap()
}

fn hours(calendar: &Calendar, symbol: &str) -> Arc<MarketHours> {
    Arc::clone(calendar.hours(&Symbol::new(symbol).unwrap()).unwrap())
}

/// Microseconds of a time in UTC such as `2026-03-06T14:30`.
fn utc(text: &str) -> i64 {
    TimeZone::UTC.to_timestamp(text.parse::<DateTime>().unwrap()).unwrap().as_microsecond()
}

fn shown(time: i64) -> String {
    Timestamp::from_microsecond(time).unwrap().strftime("%Y-%m-%dT%H:%M").to_string()
}

/// The trading day at a time, or `closed`.
fn day_at(hours: &MarketHours, time: &str) -> String {
    let period = hours.period_at(utc(time));
    assert!(period.contains(utc(time)), "{time} {period:?}");
    period.trading_day.map_or("closed".to_owned(), |day| shown(day)[..10].to_owned())
}

#[test]
fn times_belong_to_the_trading_day_of_the_market() {
    let calendar = lean();
    let cases: &[(&str, &[(&str, &str)])] = &[
        (
            "Equity-usa-AAPL",
            &[
                // New York changes to summer time on 8 March and back on 1 November.
                ("2026-03-06T14:29", "closed"),
                ("2026-03-06T14:30", "2026-03-06"),
                ("2026-03-06T20:59", "2026-03-06"),
                ("2026-03-06T21:00", "closed"),
                ("2026-03-09T13:29", "closed"),
                ("2026-03-09T13:30", "2026-03-09"),
                ("2026-03-09T20:00", "closed"),
                ("2026-10-30T13:30", "2026-10-30"),
                ("2026-11-02T13:30", "closed"),
                ("2026-11-02T14:30", "2026-11-02"),
                ("2026-03-08T16:00", "closed"),
                ("2026-11-26T16:00", "closed"),
                ("2026-11-27T17:59", "2026-11-27"),
                ("2026-11-27T18:00", "closed"),
                ("2028-02-29T15:00", "2028-02-29"),
            ],
        ),
        (
            "Forex-oanda-EURUSD",
            &[
                ("2014-05-08T12:00", "2014-05-08"),
                ("2014-05-08T20:57", "2014-05-08"),
                ("2014-05-08T20:58", "closed"),
                ("2014-05-08T21:03", "2014-05-09"),
                ("2014-05-09T20:58", "closed"),
                ("2014-05-11T21:02", "closed"),
                ("2014-05-11T21:03", "2014-05-12"),
                ("2025-12-24T21:00", "2025-12-24"),
                ("2025-12-25T12:00", "closed"),
                ("2025-12-25T22:05", "2025-12-26"),
            ],
        ),
        (
            "Forex-fxcm-EURUSD",
            &[
                ("2026-03-06T21:59", "2026-03-06"),
                ("2026-03-06T22:00", "closed"),
                ("2026-03-08T21:00", "2026-03-09"),
                ("2026-03-09T20:59", "2026-03-09"),
                ("2026-03-09T21:00", "2026-03-10"),
            ],
        ),
        (
            "Future-cme-ES",
            &[
                ("2026-12-20T23:00", "2026-12-21"),
                ("2026-12-21T22:00", "closed"),
                ("2026-12-21T23:00", "2026-12-22"),
                // The evening before a holiday belongs to the next trading day.
                ("2026-12-24T23:00", "2026-12-28"),
                ("2026-12-25T16:00", "closed"),
                // A bank holiday with a short session, and a holiday of the whole market.
                ("2025-01-20T15:00", "2025-01-21"),
                ("2025-01-20T19:00", "closed"),
                ("2025-01-20T23:00", "2025-01-21"),
                ("2025-04-18T15:00", "closed"),
                // The early close of the market is in the time of Chicago.
                ("2025-07-03T17:14", "2025-07-03"),
                ("2025-07-03T17:15", "closed"),
            ],
        ),
        (
            "Future-hkfe-HSI",
            &[
                ("2026-12-18T02:00", "2026-12-18"),
                ("2026-12-18T04:30", "closed"),
                ("2026-12-18T10:00", "2026-12-21"),
                ("2026-12-18T18:59", "2026-12-21"),
                ("2026-12-18T19:00", "closed"),
                ("2026-12-21T02:00", "2026-12-21"),
            ],
        ),
        ("Crypto-kraken-XBT", &[("2026-12-25T23:59", "2026-12-25"), ("2026-12-26T00:00", "2026-12-26")]),
    ];
    for (symbol, times) in cases {
        let hours = hours(&calendar, symbol);
        for (time, expected) in *times {
            assert_eq!(day_at(&hours, time), *expected, "{symbol} at {time}");
        }
    }
}

#[test]
fn days_end_with_their_last_session() {
    let calendar = lean();
    for (symbol, day, end) in [
        ("Equity-usa-AAPL", "2026-12-23", "2026-12-23T21:00"),
        ("Equity-usa-AAPL", "2026-12-24", "2026-12-24T18:00"),
        ("Forex-oanda-EURUSD", "2026-07-01", "2026-07-01T20:58"),
        ("Forex-fxcm-EURUSD", "2026-07-01", "2026-07-01T21:00"),
        ("Crypto-kraken-XBT", "2026-07-01", "2026-07-02T00:00"),
    ] {
        let date = utc(&format!("{day}T00:00"));
        assert_eq!(shown(hours(&calendar, symbol).end_of_day(date)), end, "{symbol}");
    }
}

#[test]
fn symbols_find_the_hours_of_their_market() {
    let markets =
        [("EUR*", "Forex-oanda"), ("*", "Equity-usa"), ("ES", "Future-cme"), ("XBT*USD", "Crypto-kraken-[*]")];
    let markets = markets.map(|(symbols, market)| (symbols.to_owned(), market.to_owned()));
    let calendar = lean().with_markets(&markets).unwrap();
    for (symbol, same) in [
        ("EURUSD", "Forex-oanda-EURUSD"),
        ("AAPL", "Equity-usa-AAPL"),
        ("ES", "Future-cme-ES"),
        ("XBT/USD", "Crypto-kraken-XBT"),
        ("XBT/EUR", "Equity-usa-AAPL"),
    ] {
        assert_eq!(hours(&calendar, symbol), hours(&lean(), same), "{symbol}");
    }
    assert!(lean().hours(&Symbol::new("AAPL").unwrap()).is_none());
    let wrong = lean().with_markets(&[("A".to_owned(), "Equity-us".to_owned())]);
    assert_eq!(wrong, Err(UnknownMarket("Equity-us".to_owned())));
}

#[test]
fn hours_before_and_after_the_session_count_if_wanted() {
    let monday = "2026-12-21T13:00";
    assert_eq!(day_at(&hours(&lean(), "Equity-usa-AAPL"), monday), "closed");
    let extended = Calendar::parse(LEAN, true).unwrap();
    assert_eq!(day_at(&hours(&extended, "Equity-usa-AAPL"), monday), "2026-12-21");
}

#[test]
fn short_forms_mean_the_same_as_long_ones() {
    let fx = r#"{"entries": {"Forex-oanda-[*]": {"time_zone": "America/New_York", "weekdays": "17:03-16:58",
        "earlyCloses": {"2025-12-24": "17:00"}, "lateOpens": {"2025-12-25": "1705"}}}}"#;
    let written = Calendar::parse(fx, false).unwrap();
    assert_eq!(hours(&written, "Forex-oanda-EURUSD"), hours(&lean(), "Forex-oanda-EURUSD"));
    let stock = r#"{"entries": {"*": {"Time Zone": "america/new_york", "Weekdays": ["09:30 - 16:00"], "Monday": "09:30–12:00, 12:00–16:00",
        "holidays": ["2026/07/03", "26.11.2026", "2026-12-25"], "earlyCloses": {"2026-11-27": "13:00", "2026-12-24": "13:00:00"}}}}"#;
    assert_eq!(hours(&Calendar::parse(stock, false).unwrap(), "A"), hours(&lean(), "Equity-usa-A"));
}

#[test]
fn wrong_calendars_name_the_place_and_the_cause() {
    let entry = |fields: &str| {
        format!("{{\"entries\": {{\"A\": {{\n\"timeZone\": \"UTC\", \"weekdays\": \"8:00-9:00\",\n{fields}}}}}}}")
    };
    for (text, line, message) in [
        ("{".to_owned(), 1, "EOF while parsing"),
        (String::new(), 1, "the file has no calendar in JSON"),
        (r#"{"AAPL": {}}"#.to_owned(), 1, "the calendar has no entries"),
        (r#"{"entries": {"A": {"weekdays": "9:30-16:00"}}}"#.to_owned(), 1, r#""A" has no time zone"#),
        (r#"{"entries": {"A": {"timeZone": "UTC", "holidays": []}}}"#.to_owned(), 1, r#""A" has no hours"#),
        (entry(r#""timezone": "UTC""#), 3, r#""A" has the field "timezone" twice"#),
        (entry(r#""monday": "25:00-26:00""#), 3, r#""25:00-26:00" is not a session"#),
        (entry(r#""monday": "9:30""#), 3, r#""9:30" is not a session"#),
        (entry(r#""monday": "08:00-02:00""#), 3, "ends before it starts"),
        (entry(r#""monday": [{"start": "16:00", "end": "9:30"}]"#), 3, "ends before it starts"),
        (entry(r#""monday": [{"start": "9:30", "end": "16:00", "state": "open"}]"#), 3, "unknown variant `open`"),
        (entry(r#""holidays": ["25/12/2026"]"#), 3, r#""25/12/2026" is not a date, expected 2026-12-25 or 12/25/2026"#),
        (entry(r#""holidays": ["2/29/2026"]"#), 3, r#""2/29/2026" is not a date"#),
        (entry(r#""earlyCloses": {"12/24/2026": "1 pm"}"#), 3, r#""1 pm" is not a time of the day"#),
        (entry(r#""exchangeTimeZone": "New York""#), 3, r#""New York" is not a time zone"#),
    ] {
        let error = Calendar::parse(&text, false).unwrap_err();
        assert!(error.message.contains(message) && error.line == line, "{text}: {error:?}");
    }
    assert_eq!(Calendar::parse(&entry(r#""holydays": []"#), false).unwrap().unknown_fields(), ["holydays"]);
}

#[test]
fn sessions_are_described_by_weekday_and_date() {
    let calendar = lean();
    let sessions = |symbol: &str| {
        let text = |session: &Session| format!("{}-{}", session.start, session.end);
        hours(&calendar, symbol).weekly_sessions().map(|day| day.iter().map(text).collect::<Vec<_>>().join(" "))
    };
    let fx = "1020-1020";
    assert_eq!(sessions("Forex-oanda-EURUSD"), ["", fx, fx, fx, fx, fx, ""]);
    assert_eq!(sessions("Forex-fxcm-EURUSD"), ["", fx, fx, fx, fx, fx, ""]);
    assert_eq!(sessions("Future-hkfe-HSI")[1], "555-720 780-990");
    assert_eq!(sessions("Future-hkfe-HSI")[6], "1035-180");
    let stock = hours(&calendar, "Equity-usa-AAPL");
    let changes = stock.session_changes();
    let shown: Vec<_> = changes.iter().map(|change| (&*change.date, change.sessions.len())).collect();
    assert_eq!(shown, [("20260703", 0), ("20261126", 0), ("20261127", 1), ("20261224", 1), ("20261225", 0)]);
    assert_eq!(changes[2].sessions, [Session { start: 570, end: 780 }]);
    assert!(hours(&calendar, "Crypto-kraken-XBT").is_always_open() && !stock.is_always_open());
    assert!(stock.begins_with_intervals(15, 0) && !stock.begins_with_intervals(60, 0));
}

#[test]
fn steps_skip_the_time_in_which_a_market_is_closed() {
    let stock = hours(&lean(), "Equity-usa-AAPL");
    let steps = |interval: Interval, from: &str, count| {
        let mut steps = IntervalSteps::new(Some(&stock), interval.micros());
        let starts = std::iter::successors(Some(utc(from)), |start| Some(steps.before(*start, 0)));
        starts.skip(1).take(count).map(shown).collect::<Vec<_>>()
    };
    assert_eq!(
        steps(Interval::Minute, "2026-12-28T14:31", 3),
        ["2026-12-28T14:30", "2026-12-24T17:59", "2026-12-24T17:58"]
    );
    assert_eq!(steps(Interval::Hour, "2026-12-28T15:00", 2), ["2026-12-28T14:00", "2026-12-24T17:00"]);
    assert_eq!(steps(Interval::Day, "2026-12-28T00:00", 2), ["2026-12-24T00:00", "2026-12-23T00:00"]);
    let oldest = utc("2026-12-26T00:00");
    assert!(
        IntervalSteps::new(Some(&stock), Interval::Second.micros()).before(utc("2026-12-28T14:30"), oldest) <= oldest
    );
}

/// The real file, if there is one.
fn all_hours() -> Vec<Arc<MarketHours>> {
    let folder = std::env::var_os("TICKWIRE_DATA").map(std::path::PathBuf::from);
    let file = folder.map(|folder| folder.join("reference/lean-market-hours-database.json.gz"));
    let real = file.and_then(|file| std::fs::File::open(file).ok()).map(|file| {
        std::io::read_to_string(flate2::read::GzDecoder::new(file)).map(|text| Calendar::parse(&text, false).unwrap())
    });
    let calendar = real.map_or_else(lean, Result::unwrap);
    let patterns = calendar.patterns.into_iter().map(|(_, hours)| hours);
    calendar.entries.into_values().chain(patterns).collect()
}

#[test]
fn periods_divide_time_without_gaps() {
    let all = all_hours();
    let config = ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(19), ..ProptestConfig::default() };
    proptest!(config, |(index in 0..all.len(), time in utc("1998-01-01T00:00")..utc("2030-01-01T00:00"))| {
        let hours = &all[index];
        let period = hours.period_at(time);
        prop_assert!(period.contains(time));
        prop_assert_eq!(period, hours.period_at(period.start));
        prop_assert_eq!(period, hours.period_at(period.end - 1));
        let next = hours.period_at(period.end);
        prop_assert_eq!(next.start, period.end);
        if let Some(day) = period.trading_day {
            // The evening before a long weekend can belong to a day that is a week later.
            prop_assert!((day - time).abs() < 12 * Interval::Day.micros(), "{} {}", shown(time), shown(day));
            prop_assert!(period.end <= hours.end_of_day(day), "{} {}", shown(time), shown(day));
            prop_assert!(next.trading_day.is_none_or(|next| next >= day));
        }
    });
}

#[test]
fn dates_are_midnight_in_utc() {
    assert_eq!(midnight_utc("1970-01-02".parse().unwrap()), Interval::Day.micros());
}
