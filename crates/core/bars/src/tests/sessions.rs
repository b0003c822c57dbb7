//! Bars of symbols that are not always traded.

use std::{collections::BTreeMap, sync::Arc};

use tickwire_calendar::Calendar;
use tickwire_quotes::parse_ts;

use super::*;

/// Currencies, with a break of an hour, and a holiday.
const FX: &str =
    r#"{"entries": {"X": {"timeZone": "America/New_York", "weekdays": "18:00-17:00", "holidays": ["2030-12-25"]}}}"#;

fn calendar() -> Arc<Calendar> {
    Arc::new(Calendar::parse(FX, false).unwrap())
}

fn time(text: &str) -> i64 {
    parse_ts(text.as_bytes()).unwrap()
}

/// Days as `2030-03-08 ×2`, with `gap` if there is one.
fn days(bars: &[Bar]) -> Vec<String> {
    let day = |bar: &Bar| {
        let date = jiff::Timestamp::from_microsecond(bar.start).unwrap().strftime("%F").to_string();
        format!("{date} ×{}{}", bar.count, if bar.gap { " gap" } else { "" })
    };
    bars.iter().map(day).collect()
}

#[test]
fn day_covers_the_trading_day_of_the_market() {
    let mut builder = BarBuilder::new(BOUNDS).with_calendar(Some(calendar()), 0);
    let mut apply = |at: &str, price: &str| builder.apply(&symbol("X"), time(at), decimal(price));
    for (at, price, expected) in [
        // Friday, and the weekend on which summer time begins.
        ("2030-03-08T21:59:59Z", "1", Applied::Added),
        ("2030-03-08T22:00:00Z", "9", Applied::OutsideSessions),
        ("2030-03-09T12:00:00Z", "9", Applied::OutsideSessions),
        ("2030-03-10T21:59:59Z", "9", Applied::OutsideSessions),
        ("2030-03-10T22:00:00Z", "2", Applied::Added),
        ("2030-03-11T20:59:59Z", "4", Applied::Added),
        ("2030-03-11T21:30:00Z", "9", Applied::OutsideSessions),
        ("2030-03-11T22:00:00Z", "5", Applied::Added),
        // A late quote of the day before.
        ("2030-03-11T20:59:59Z", "3", Applied::ToLongBars),
        ("2030-03-11T22:00:01Z", "6", Applied::Added),
        ("2030-03-08T21:59:59Z", "7", Applied::Late),
    ] {
        assert_eq!(apply(at, price), expected, "{at}");
    }
    let bars = all(&mut builder, Interval::Day);
    assert_eq!(days(&bars), ["2030-03-08 ×1", "2030-03-11 ×3", "2030-03-12 ×2"]);
    let prices = |bar: &Bar| [bar.open, bar.high, bar.low, bar.close].map(|price| price.to_string()).join(" ");
    assert_eq!(bars.iter().map(prices).collect::<Vec<_>>(), ["1 1 1 1", "2 4 2 3", "5 6 5 6"]);
    assert_eq!(bars[1].revision, 1);
    assert_eq!(all(&mut builder, Interval::Hour).len(), 4);
}

/// Each price is in the bar of the trading day that the calendar has for its time.
#[test]
fn days_have_the_prices_of_their_sessions() {
    let (calendar, mut rng) = (calendar(), fastrand::Rng::with_seed(7));
    let hours = Arc::clone(calendar.hours(&symbol("X")).unwrap());
    let mut builder = BarBuilder::new(BOUNDS).with_calendar(Some(calendar), 0);
    let mut expected = BTreeMap::<i64, u64>::new();
    let mut at = time("2030-10-20T00:00:00Z");
    while at < time("2031-01-05T00:00:00Z") {
        let day = hours.period_at(at).trading_day;
        let applied = builder.apply(&symbol("X"), at, decimal("1"));
        assert_eq!(applied == Applied::Added, day.is_some());
        if let Some(day) = day {
            *expected.entry(day).or_default() += 1;
        }
        at += rng.i64(1..3_600 * SECOND);
    }
    let bars = all(&mut builder, Interval::Day);
    assert_eq!(bars.iter().map(|bar| (bar.start, bar.count)).collect::<Vec<_>>(), Vec::from_iter(expected));
    assert!(bars.len() > 50 && bars.iter().all(|bar| bar.start != time("2030-12-25T00:00:00Z")));
}

#[test]
fn evening_before_a_holiday_is_no_wrong_clock() {
    let mut builder = BarBuilder::new(BOUNDS).with_calendar(Some(calendar()), 0);
    let evening = time("2030-12-24T23:30:00Z");
    for (at, count) in [(evening, 1), (evening + 8 * 86_400 * SECOND, 2)] {
        assert_eq!(builder.apply(&symbol("X"), at, decimal("1")), Applied::Added);
        assert_eq!(all(&mut builder, Interval::Day).len(), count);
    }
    assert!(!builder.remove_after(&symbol("X"), evening + 8 * 86_400 * SECOND));
    assert!(builder.remove_after(&symbol("X"), evening));
    assert_eq!(days(&all(&mut builder, Interval::Day)), ["2030-12-26 ×1"]);
}

#[test]
fn restart_leaves_a_gap_only_if_the_market_was_open() {
    let friday = "2020-03-06T15:00:00Z";
    for (started, monday, expected) in [
        ("2020-03-07T12:00:00Z", "2020-03-09T15:00:00Z", ["2020-03-06 ×1", "2020-03-09 ×1"]),
        ("2020-03-09T14:59:00Z", "2020-03-09T15:00:00Z", ["2020-03-06 ×1", "2020-03-09 ×1 gap"]),
        // The store has taken nothing for a week.
        ("2020-03-14T12:00:00Z", "2020-03-16T15:00:00Z", ["2020-03-06 ×1", "2020-03-16 ×1 gap"]),
    ] {
        let config = BarsConfig { is_saved: true, calendar: Some(calendar()), ..quick() };
        let start = || Bars::start(&config).unwrap();
        let apply = |bars: &Bars, at: &str| {
            bars.for_each_builder(|builder| {
                assert_eq!(builder.apply(&symbol("X"), time(at), decimal("1")), Applied::Added);
            });
        };
        let (bars, _workers) = start();
        bars.set_restored();
        apply(&bars, friday);
        let evening = time(friday) + 8 * 3_600 * SECOND;
        let mut rows = BTreeMap::new();
        for (now, is_last) in [(time(friday) + SECOND, false), (evening, false), (evening, true)] {
            let saved = bars.take_unsaved(now, is_last).encode().into_iter();
            rows.extend(saved.filter_map(|row| Some((row.key, row.value?))));
        }
        let (bars, _workers) = start();
        bars.for_each_builder(|builder| builder.set_since(time(started)));
        bars.restore(rows);
        bars.set_restored();
        apply(&bars, monday);
        let query = BarsQuery { interval: Interval::Day, from: None, to: None, limit: 10 };
        assert_eq!(days(&bars.query(&symbol("X"), query).bars), expected);
    }
}

#[test]
fn loss_of_a_node_leaves_a_gap_only_if_the_market_was_open() {
    for (lost, expected) in [("2020-03-07T12:00:00Z", "2020-03-09 ×1"), ("2020-03-09T14:59:00Z", "2020-03-09 ×1 gap")]
    {
        let (bars, _workers) = Bars::start(&BarsConfig { calendar: Some(calendar()), ..quick() }).unwrap();
        bars.for_each_builder(|builder| builder.set_since(time("2020-03-01T00:00:00Z")));
        tickwire_quotes::UpdateTap::node_lost(&bars, time(lost));
        bars.for_each_builder(|builder| {
            builder.resume(&symbol("X"));
            builder.apply(&symbol("X"), time("2020-03-09T15:00:00Z"), decimal("1"));
            assert_eq!(days(&all(builder, Interval::Day)), [expected]);
        });
    }
}
