use std::ops::RangeInclusive;

use proptest::prelude::*;
use tickwire_bars::{AnyBar, Bar};

use super::{from_bars::DailyBars, wire::EncodedSummary, *};

/// A price at noon of a day of January 1970.
fn mid(date: i64, price: &str) -> Addition {
    let day = (date - 1) * DAY_US;
    let ts = day + DAY_US / 2;
    Addition { day, ts, accepted_us: ts, price: price.parse().unwrap(), is_newest: true, is_timed: true, trade: None }
}

fn traded(date: i64, price: &str) -> Addition {
    let trade = Some(TradePart { size: "10".parse().unwrap(), sets_price: true, is_closing: false });
    Addition { trade, ..mid(date, price) }
}

fn later(addition: Addition, seconds: i64) -> Addition {
    let ts = addition.ts + seconds * 1_000_000;
    Addition { ts, accepted_us: ts, ..addition }
}

fn summary_of(additions: &[Addition]) -> Summary {
    let mut summary = Summary::default();
    additions.iter().for_each(|new| add(&mut summary, new));
    summary
}

fn add(summary: &mut Summary, new: &Addition) {
    summary.add(if new.trade.is_some() { BarPrice::Trade } else { BarPrice::Mid }, new, None);
}

fn state(summary: &mut Summary, at: Addition, assignments: &str) -> Result<(), i64> {
    let fields = NamedFields::from_assignments(assignments.split(' ')).unwrap();
    summary.state(
        &fields,
        super::StatementDays { own: at.day, next: None },
        StatedAt { ts: Some(at.ts), accepted_us: at.accepted_us },
        &[],
    )
}

/// The date, the series and the change of the newest day, with `?` if it is marked.
fn shown(summary: &Summary, splits: &str) -> String {
    let days = summary.days(&splits.parse().unwrap(), None);
    let day = days.newest().unwrap();
    let change = day.since_previous_close().map_or("none".to_owned(), |prices| prices.change());
    format!("{} {} {change}{}", day.date(), day.price().name(), if day.daily.bar.gap { "?" } else { "" })
}

/// Open, high, low, close and volume.
fn figures(summary: &Summary) -> String {
    let day = *summary.days(&"".parse().unwrap(), None).newest().unwrap();
    let Bar { open, high, low, close, .. } = day.daily.bar;
    format!("{open} {high} {low} {close} {}", day.volume.map(|volume| volume.to_string()).unwrap_or_default())
}

impl Remembered for Vec<Addition> {
    fn count(&self) -> u64 {
        self.len() as u64
    }

    fn priced_in(&mut self, time: RangeInclusive<i64>) -> Vec<Addition> {
        self.iter().filter(|trade| time.contains(&trade.ts)).copied().collect()
    }
}

#[test]
fn previous_close_is_adjusted_only_for_splits_between_the_two_days() {
    let summary = summary_of(&[traded(2, "100"), traded(5, "26")]);
    assert_eq!(shown(&summary, "1970-01-05 4:1"), "1970-01-05 trade 1");
    assert_eq!(shown(&summary, "1970-01-02 4:1; 1970-01-06 2:1"), "1970-01-05 trade -74");
    assert_eq!(shown(&summary_of(&[traded(5, "26")]), ""), "1970-01-05 trade none");
}

#[test]
fn trades_have_priority_over_mid_prices() {
    for (additions, expected) in [
        (&[traded(1, "10"), mid(2, "20"), traded(3, "11"), mid(3, "30")][..], "1970-01-03 trade 1"),
        (&[traded(1, "10"), mid(1, "20"), mid(2, "12")], "1970-01-02 mid 2"),
        (&[traded(1, "10"), mid(2, "20"), mid(3, "23")], "1970-01-03 mid 3"),
        (&[mid(1, "10"), traded(2, "14")], "1970-01-02 trade 4"),
    ] {
        assert_eq!(shown(&summary_of(additions), ""), expected);
    }
}

#[test]
fn day_of_trades_without_prices_repeats_the_previous_close() {
    let mut odd_lot = traded(2, "99");
    odd_lot.trade.iter_mut().for_each(|trade| trade.sets_price = false);
    assert_eq!(shown(&summary_of(&[traded(1, "100"), odd_lot]), "1970-01-02 4:1"), "1970-01-02 trade 0");
    assert_eq!(shown(&summary_of(&[traded(1, "10"), odd_lot, traded(3, "12")]), ""), "1970-01-03 trade 2");
}

#[test]
fn long_pause_and_missing_close_mark_the_change() {
    assert_eq!(shown(&summary_of(&[mid(1, "10"), mid(30, "11")]), ""), "1970-01-30 mid 1?");

    for (seconds, expected) in [(-1, "1970-01-02 trade 1"), (1, "1970-01-02 trade 1?")] {
        let mut summary = summary_of(&[traded(1, "10")]);
        let refused = later(traded(1, "0"), seconds);
        summary.note_missing(BarPrice::Trade, refused.day, refused.ts, refused.ts);
        assert_eq!(shown(&summary, ""), "1970-01-01 trade none?");
        add(&mut summary, &traded(2, "11"));
        assert_eq!(shown(&summary, ""), expected);
    }
}

#[test]
fn stated_figures_include_earlier_trades_and_are_continued_by_later_ones() {
    let first = traded(1, "10");
    let mut summary = summary_of(&[first]);
    state(&mut summary, later(first, 5), "day_open=9 day_high=12 day_low=8 day_volume=500").unwrap();
    add(&mut summary, &later(traded(1, "11"), 4));
    assert_eq!(figures(&summary), "9 12 8 11 500");

    add(&mut summary, &later(traded(1, "13"), 6));
    assert_eq!(state(&mut summary, first, "day_high=99"), Err(later(first, 5).ts));
    assert_eq!(figures(&summary), "9 13 8 13 510");
    add(&mut summary, &traded(2, "7"));
    assert_eq!(figures(&summary), "7 7 7 7 10");
}

#[test]
fn mid_prices_do_not_widen_the_stated_range_of_trades() {
    let mut summary = summary_of(&[mid(1, "100")]);
    state(&mut summary, mid(1, "100"), "day_high=101").unwrap();
    [later(mid(1, "120"), 1), later(traded(1, "100"), 2)].iter().for_each(|new| add(&mut summary, new));
    assert_eq!(figures(&summary), "100 101 100 100 10");
}

#[test]
fn restated_figures_end_the_mark_of_a_lost_owner() {
    let first = traded(1, "10");
    let mut summary = summary_of(&[first]);
    summary.note_lost_trades(true, None, first.ts);
    add(&mut summary, &later(first, 1));
    assert!(shown(&summary, "").ends_with('?'));
    state(&mut summary, later(first, 2), "day_open=9 day_high=12 day_low=8 day_volume=500").unwrap();
    assert_eq!(shown(&summary, ""), "1970-01-01 trade none");
}

#[test]
fn import_supplies_the_previous_close_and_leaves_the_live_day() {
    let close = "8".parse().unwrap();
    let bar =
        AnyBar::from(Bar { start: 0, open: close, high: close, low: close, close, count: 1, revision: 0, gap: false });
    let mut summary = summary_of(&[mid(2, "10")]);
    summary.take_bars(&DailyBars {
        mid: vec![tickwire_bars::DailyBar { start: 0, bar: Some(bar), import: 1 }],
        traded: vec![],
    });
    assert_eq!(shown(&summary, ""), "1970-01-02 mid 2");
}

#[test]
fn late_trades_find_their_place_in_a_day_that_its_bar_has_repaired() {
    let at = |seconds, price| Addition { is_newest: false, ..later(traded(1, price), seconds) };
    let mut summary = summary_of(&[at(10, "10"), at(20, "1"), at(30, "12")]);
    summary.remove(&at(20, "1"), &mut Vec::new());

    let repaired = summary_of(&[at(10, "10"), at(30, "12")]).days(&"".parse().unwrap(), None).traded.unwrap().daily;
    let traded = vec![tickwire_bars::DailyBar { start: 0, bar: Some(repaired), import: 0 }];
    summary.take_bars(&DailyBars { mid: vec![], traded });
    assert_eq!(figures(&summary), "10 12 10 12 20");

    add(&mut summary, &at(25, "11"));
    add(&mut summary, &at(5, "9"));
    assert_eq!(figures(&summary), "9 12 9 12 40");
}

#[test]
fn two_owners_that_continued_a_day_mark_it() {
    let common = traded(1, "10");
    let mut one = summary_of(&[common, later(traded(1, "15"), 1), later(traded(1, "14"), 2)]);
    one.merge(summary_of(&[common, later(traded(1, "5"), 3)]));
    assert!(figures(&one).starts_with("10 15 5 5") && shown(&one, "").ends_with('?'));
}

fn additions() -> impl Strategy<Value = Vec<Addition>> {
    prop::collection::vec((0..10_u8, 1..9_u8, any::<bool>()), 1..30).prop_map(|steps| {
        let mut date = 1;
        let addition = |(second, (roll, price, is_trade)): (i64, (u8, u8, bool))| {
            date += i64::from(roll == 0);
            later(if is_trade { traded } else { mid }(date, &price.to_string()), second)
        };
        (0..).zip(steps).map(addition).collect()
    })
}

proptest! {
    #[test]
    fn encoding_keeps_everything(additions in additions(), is_lost: bool) {
        let mut summary = summary_of(&additions);
        let last = additions[additions.len() - 1];
        state(&mut summary, last, "previous_close=1.50 day_volume=7 day_low= delta=-0.25 theta=").unwrap();
        summary.note_loss(is_lost, None, i64::MAX);

        let encoded = EncodedSummary::of(&summary);
        prop_assert_eq!(encoded.decode(), Some(summary));
    }

    #[test]
    fn earlier_replica_adds_nothing_in_either_order(additions in additions(), cut in 0..30_usize) {
        let whole = summary_of(&additions);
        let earlier = summary_of(&additions[..cut.min(additions.len())]);
        for (mut one, other) in [(whole.clone(), earlier.clone()), (earlier, whole.clone())] {
            one.merge(other);
            prop_assert_eq!((figures(&one), shown(&one, "")), (figures(&whole), shown(&whole, "")));
        }
    }

    #[test]
    fn cancelled_trade_leaves_no_trace(
        prices in prop::collection::vec(1..9_u8, 2..20),
        cancelled: prop::sample::Index,
    ) {
        let trades = (0..).zip(prices).map(|(n, price)| later(traded(1, &price.to_string()), 40 * n));
        let mut trades: Vec<_> = trades.collect();
        let mut summary = summary_of(&trades);
        let old = trades.remove(cancelled.index(trades.len()));
        summary.remove(&old, &mut trades);
        prop_assert_eq!((figures(&summary), summary.awaits_bars()), (figures(&summary_of(&trades)), false));
    }
}
