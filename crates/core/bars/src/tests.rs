//! The bar builder against a model that keeps every quote, and the workers when they crash, fall behind and stop.

mod saved;
mod sessions;
mod trades;

use std::time::{Duration, Instant};

use proptest::prelude::*;
use prost::Message as _;
use tickwire_faults::{Unit, arm, silence_panics};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{EpochClock, NodeId, Stamp};
use tickwire_quotes::{Decimal, Symbol, TapUpdate, UpdateTap};
use tickwire_timing::{Backoff, Moment};

use super::{
    builder::{Applied, Bounds},
    shortage::Shortage,
    wire::encode_symbol,
    *,
};

type BarBuilder = builder::BarBuilder<Bar>;
type SymbolBars = symbol::SymbolBars<Bar>;

const SECOND: i64 = 1_000_000;
const BOUNDS: Bounds = Bounds { bars: [1_000; Interval::ALL.len()], symbols: 3, is_saved: false };

pub(crate) fn symbol(name: &str) -> Symbol {
    name.parse().unwrap()
}

fn decimal(text: &str) -> Decimal {
    text.parse().unwrap()
}

fn all(builder: &mut BarBuilder, interval: Interval) -> Vec<Bar> {
    builder.bars(&symbol("X"), interval, i64::MIN, i64::MAX, usize::MAX)
}

/// Start, open, high, low, close, count and revision as text.
fn shown(bar: &Bar) -> String {
    let Bar { start, open, high, low, close, count, revision, gap } = bar;
    format!("{start} {open} {high} {low} {close} ×{count} r{revision}{}", if *gap { " gap" } else { "" })
}

fn builder_with(prices: &[(i64, &str)]) -> BarBuilder {
    let mut builder = BarBuilder::new(BOUNDS);
    for (ts, price) in prices {
        builder.apply(&symbol("X"), *ts, decimal(price));
    }
    builder
}

#[test]
fn bars_follow_event_time() {
    let mut builder = builder_with(&[(10, "1.5"), (20, "1.7"), (30, "1.4"), (SECOND + 1, "2"), (61 * SECOND, "3.00")]);
    let seconds: Vec<_> = all(&mut builder, Interval::Second).iter().map(shown).collect();
    assert_eq!(seconds, ["0 1.5 1.7 1.4 1.4 ×3 r0", "1000000 2 2 2 2 ×1 r0", "61000000 3.00 3.00 3.00 3.00 ×1 r0"]);
    let minutes: Vec<_> = all(&mut builder, Interval::Minute).iter().map(shown).collect();
    assert_eq!(minutes, ["0 1.5 2 1.4 2 ×4 r0", "60000000 3.00 3.00 3.00 3.00 ×1 r0"]);
}

#[test]
fn late_price_revises_only_the_bar_before_the_open_one() {
    let mut builder = builder_with(&[(SECOND / 2, "5"), (SECOND + 5, "6"), (2 * SECOND, "7")]);
    let late = |builder: &mut BarBuilder, ts, price| builder.apply(&symbol("X"), ts, decimal(price));
    late(&mut builder, SECOND + 1, "9");
    late(&mut builder, SECOND + 9, "4");
    late(&mut builder, 3, "100");
    let seconds: Vec<_> = all(&mut builder, Interval::Second).iter().map(shown).collect();
    assert_eq!(seconds, ["0 5 5 5 5 ×1 r0", "1000000 9 9 4 4 ×3 r2", "2000000 7 7 7 7 ×1 r0"]);
    // The minute is still open. So there the price of the third microsecond becomes the open, and this is not a revision.
    let minutes: Vec<_> = all(&mut builder, Interval::Minute).iter().map(shown).collect();
    assert_eq!(minutes, ["0 100 100 4 7 ×6 r0"]);
    assert_eq!(builder.day(&symbol("X")).map(|day| (day.high, day.low)), Some((decimal("100"), decimal("4"))));
    late(&mut builder, 3 * 86_400 * SECOND, "1");
    assert_eq!(late(&mut builder, SECOND, "1"), Applied::Late);
}

#[test]
fn late_price_creates_a_missing_bar() {
    let mut builder = builder_with(&[(5 * SECOND, "5"), (9 * SECOND, "9")]);
    builder.apply(&symbol("X"), 8 * SECOND, decimal("8"));
    let seconds: Vec<_> = all(&mut builder, Interval::Second).iter().map(shown).collect();
    assert_eq!(seconds, ["5000000 5 5 5 5 ×1 r0", "8000000 8 8 8 8 ×1 r1", "9000000 9 9 9 9 ×1 r0"]);
}

#[test]
fn arrival_order_decides_open_and_close_at_equal_times() {
    let mut builder = builder_with(&[(7, "1"), (7, "2"), (7, "3")]);
    assert_eq!(shown(&all(&mut builder, Interval::Second)[0]), "0 1 3 1 3 ×3 r0");
}

#[test]
fn day_range_restarts_at_midnight_utc() {
    let day = 86_400 * SECOND;
    let mut builder = builder_with(&[(day - 2, "50"), (day - 1, "90"), (day + 1, "60")]);
    let high = |builder: &mut BarBuilder| builder.day(&symbol("X")).map(|range| (range.start, range.high.to_string()));
    assert_eq!(high(&mut builder), Some((day, "60".into())));
    builder.apply(&symbol("X"), day - 1, decimal("99"));
    assert_eq!(high(&mut builder), Some((day, "60".into())), "a late price of yesterday does not change today's high");
}

#[test]
fn bars_and_symbols_are_limited() {
    let mut builder = BarBuilder::new(Bounds { bars: [10, 10, 2, 2, 2, 2, 2], symbols: 2, is_saved: false });
    for second in 0..1_000 {
        assert_eq!(builder.apply(&symbol("X"), second * SECOND, decimal("1")), Applied::Added);
    }
    let kept = all(&mut builder, Interval::Second);
    assert_eq!((kept.len(), kept[0].start), (10, 990 * SECOND));
    assert_eq!(all(&mut builder, Interval::Minute).len(), 2);
    assert_eq!(builder.apply(&symbol("Y"), 0, decimal("1")), Applied::Added);
    assert_eq!(builder.apply(&symbol("Z"), 0, decimal("1")), Applied::TooManySymbols);
}

#[test]
fn bars_keep_their_size_while_the_memory_is_exhausted() {
    let mut builder = BarBuilder::new(Bounds { symbols: 1_000, ..BOUNDS });
    let limit = |builder: &mut BarBuilder, shortage| {
        builder.limit_memory(shortage::BarsMemory { reserved: 0, shortage }, 0);
    };
    for number in 0..100 {
        builder.rest_silent(number * 10 * SECOND);
        builder.apply(&symbol(&format!("S{number}")), 0, decimal("1"));
    }
    builder.rest_silent(2_000 * SECOND);
    limit(&mut builder, Shortage::Exhausted);
    let bytes = builder.memory();
    assert_eq!(builder.apply(&symbol("X"), 0, decimal("1")), Applied::TooManySymbols);

    (1..500).for_each(|second| _ = builder.apply(&symbol("S99"), second * SECOND, decimal(&second.to_string())));
    limit(&mut builder, Shortage::Exhausted);
    assert!(builder.memory() <= bytes + bytes / 32, "{} bytes after {bytes}", builder.memory());
    assert!(!builder.has(&symbol("S0")) && builder.has(&symbol("S98")) && builder.refused_symbols() > 1);

    limit(&mut builder, Shortage::None);
    assert_eq!(builder.apply(&symbol("X"), SECOND, decimal("2")), Applied::Added);
    assert_eq!(all(&mut builder, Interval::Day).iter().map(shown).collect::<Vec<_>>(), ["0 2 2 2 2 ×1 r0 gap"]);
}

#[test]
fn bars_shrink_with_a_growing_shortage_and_at_last_without_the_store() {
    let mut builder = BarBuilder::new(Bounds { symbols: 1_000, is_saved: true, ..BOUNDS });
    for number in 100..200 {
        builder.apply(&symbol(&format!("S{number}")), 0, decimal("1"));
    }
    let reserved = builder.memory();
    let symbols_after = |builder: &mut BarBuilder, shortage| {
        builder.limit_memory(shortage::BarsMemory { reserved, shortage }, 0);
        100 - builder.refused_symbols()
    };

    let growing = [Shortage::Exhausted, Shortage::Severe, Shortage::Exhausted];
    assert_eq!(growing.map(|shortage| symbols_after(&mut builder, shortage)), [100, 75, 75]);
    assert!(!builder.has_room(), "a relief lets no symbol return");

    builder.set_archive_paused(true);
    assert_eq!(symbols_after(&mut builder, Shortage::Critical), 25);

    let lost = (100..200).map(|number| symbol(&format!("S{number}"))).filter(|it| !builder.has(it));
    let lost: Vec<_> = lost.collect();
    symbols_after(&mut builder, Shortage::None);
    for symbol in lost {
        builder.apply(&symbol, SECOND, decimal("2"));
        assert!(builder.bars(&symbol, Interval::Day, i64::MIN, i64::MAX, 1)[0].gap, "{symbol}");
    }
}

#[test]
fn evicted_symbol_is_saved_first_and_read_again_when_it_returns() {
    let mut builder = BarBuilder::new(Bounds { is_saved: true, ..BOUNDS });
    let memory = |shortage| shortage::BarsMemory { reserved: 0, shortage };
    let read_again = std::cell::Cell::new(0);
    let save = |builder: &mut BarBuilder| {
        let count = |_: &Symbol| read_again.update(|count| count + 1);
        let stores = acquiring::StoresRead { is_read: &|_| false, read_again: &count, is_store_absent: false };
        let mut unsaved = UnsavedBars::default();
        builder.take_unsaved_if(0, false, stores, &mut unsaved);
        unsaved.encode()
    };

    builder.apply(&symbol("X"), 0, decimal("1"));
    builder.apply(&symbol("Y"), 0, decimal("1"));
    builder.limit_memory(memory(Shortage::Exhausted), 0);
    (1..2_000).for_each(|step| _ = builder.apply(&symbol("Y"), step * 999 * SECOND, decimal(&step.to_string())));
    for is_paused in [true, false] {
        builder.set_archive_paused(is_paused);
        builder.limit_memory(memory(Shortage::Exhausted), 0);
        assert_eq!(builder.has(&symbol("X")), is_paused);
    }
    let newest_row = save(&mut builder).remove(0).value.unwrap();

    builder.limit_memory(memory(Shortage::None), 0);
    assert!(builder.is_refused(&symbol("X")) && !builder.has_room_for_all());
    builder.apply(&symbol("X"), 90 * SECOND, decimal("2"));
    save(&mut builder);
    assert_eq!(read_again.get(), 1);

    let mut saved = super::saved::SavedSymbolBars::default();
    saved.add(true, &row_wire::decode_row(newest_row).unwrap());
    builder.restore(&symbol("X"), saved);
    assert_eq!(all(&mut builder, Interval::Day).iter().map(shown).collect::<Vec<_>>(), ["0 1 2 1 2 ×2 r0 gap"]);
}

#[test]
fn mark_of_a_lost_backlog_outlasts_the_memory_of_the_next_owner() {
    let bounds = Bounds { bars: [10; 7], symbols: 1, is_saved: true };
    let [mut full, mut next] = [0..30, 30..33].map(|seconds| {
        let mut builder = BarBuilder::new(bounds);
        builder.set_restored();
        builder.resume(&symbol("X"));
        seconds
            .for_each(|second| assert_eq!(builder.apply(&symbol("X"), second * SECOND, decimal("1")), Applied::Added));
        builder
    });
    full.set_archive_paused(true);
    let sent = wire::encode_symbol(&mut full.hand_over(&symbol("X"), 0).unwrap());
    next.merge_earlier(&symbol("X"), wire::decode_symbol(sent, &bounds).unwrap());
    let shown: Vec<_> = all(&mut next, Interval::Second).iter().map(|bar| (bar.start / SECOND, bar.gap)).collect();
    assert_eq!(shown, Vec::from_iter((20..33).map(|second| (second, second == 20))));
}

#[test]
fn symbol_with_all_its_bars_needs_less_than_180_kib() {
    let bounds = Bounds { bars: BarsConfig::default().bars, symbols: 1, is_saved: false };
    let mut bars = SymbolBars::new(&bounds, None);
    let quarter_hours = (0..200 * 96).map(|index| index * 900);
    let end = 200 * 86_400;
    let seconds = quarter_hours.chain((end..end + 86_400).step_by(60)).chain(end + 86_400..end + 90_000);
    let prices = activity::QuotePrices::new(decimal("1.0825"), decimal("1.0826"));
    seconds.for_each(|second| assert_eq!(bars.apply_quote(second * SECOND, prices), Applied::Added));
    let lengths = bars.series().each_ref().map(|series| series.newest_first().count());
    assert_eq!(lengths, bounds.bars);
    assert!(bars.memory() < 180 << 10, "{} bytes", bars.memory());
}

#[test]
fn query_returns_the_newest_bars_of_a_range_oldest_first() {
    let prices: Vec<_> = (0..20).map(|second| (second * SECOND, "1")).collect();
    let mut builder = builder_with(&prices);
    let mut starts = |from: i64, to: i64, limit| -> Vec<i64> {
        let bars = builder.bars(&symbol("X"), Interval::Second, from * SECOND, to * SECOND, limit);
        bars.iter().map(|bar| bar.start / SECOND).collect()
    };
    assert_eq!(starts(5, 9, 100), [5, 6, 7, 8]);
    assert_eq!(starts(5, 9, 2), [7, 8]);
    assert_eq!(starts(18, 99, 100), [18, 19]);
    assert!(starts(9, 5, 100).is_empty() && starts(0, 20, 0).is_empty());
}

#[test]
fn gap_marks_the_open_and_the_next_bar() {
    let mut builder = builder_with(&[(0, "1"), (SECOND, "1")]);
    builder.mark_gap();
    for second in 2..4 {
        builder.apply(&symbol("X"), second * SECOND, decimal("1"));
    }
    let gaps: Vec<_> = all(&mut builder, Interval::Second).iter().map(|bar| bar.gap).collect();
    assert_eq!(gaps, [false, true, true, false]);
    assert!(builder.day(&symbol("X")).is_some_and(|day| day.gap));
}

/// The model: every accepted price with its interval, and whether a later interval had begun.
fn model(prices: &[(i64, u128)], length: i64) -> Vec<Bar> {
    let mut newest = i64::MIN;
    let mut taken: Vec<(i64, i64, Decimal, bool)> = Vec::new();
    for &(ts, mantissa) in prices {
        let start = ts - ts.rem_euclid(length);
        if newest != i64::MIN && start < newest - length {
            continue;
        }
        taken.push((start, ts, Decimal::from_parts(mantissa, 2).unwrap(), start < newest));
        newest = newest.max(start);
    }
    let mut starts: Vec<_> = taken.iter().map(|price| price.0).collect();
    starts.sort_unstable();
    starts.dedup();
    let bar = |start: i64| {
        let mut own: Vec<_> = taken.iter().filter(|price| price.0 == start).collect();
        let prices = || taken.iter().filter(|price| price.0 == start).map(|price| price.2);
        let revision = own.iter().filter(|price| price.3).count();
        // A stable sort keeps the order of arrival for equal times.
        own.sort_by_key(|price| price.1);
        Bar {
            start,
            open: own[0].2,
            high: prices().max().unwrap(),
            low: prices().min().unwrap(),
            close: own[own.len() - 1].2,
            count: own.len() as u64,
            revision: u32::try_from(revision).unwrap(),
            gap: false,
        }
    };
    starts.into_iter().map(bar).collect()
}

proptest! {
    #[test]
    fn bars_equal_a_model_that_keeps_every_price(
        steps in proptest::collection::vec((-150_i64..250, 1_u128..500), 1..300),
        unit in prop::sample::select(vec![10_000_i64, 1_000_000, 10_000_000, 3_600_000_000]),
    ) {
        let mut now = 1_700_000_000 * SECOND;
        let prices: Vec<_> = steps.iter().map(|&(step, price)| { now += step * unit / 100; (now, price) }).collect();
        let mut builder = BarBuilder::new(BOUNDS);
        for &(ts, mantissa) in &prices {
            builder.apply(&symbol("X"), ts, Decimal::from_parts(mantissa, 2).unwrap());
        }
        for interval in Interval::ALL {
            prop_assert_eq!(all(&mut builder, interval), model(&prices, interval.micros()));
        }
    }
}

/// The bars of a part of a series. `resumes` means that another node had the symbol before.
fn part(prices: &[(i64, u128)], resumes: bool) -> BarBuilder {
    let mut builder = BarBuilder::new(BOUNDS);
    if resumes {
        builder.resume(&symbol("X"));
    }
    for &(ts, mantissa) in prices {
        builder.apply(&symbol("X"), ts, Decimal::from_parts(mantissa, 2).unwrap());
    }
    builder
}

proptest! {
    /// The earlier part can arrive before the first price of the later part, between its prices or after them.
    #[test]
    fn merged_parts_of_a_series_equal_the_whole(
        steps in proptest::collection::vec((-150_i64..250, 1_u128..500), 1..60),
        in_order in any::<bool>(),
        cuts in (0_usize..60, 0_usize..60),
    ) {
        let mut now = 1_700_000_000 * SECOND;
        let step = |step: i64| if in_order { step.abs() } else { step };
        let prices: Vec<_> = steps.iter().map(|&(by, price)| { now += step(by) * SECOND / 100; (now, price) }).collect();
        // If prices are out of order, the earlier part must arrive within a few seconds.
        let moved = if in_order { cuts.0 } else { cuts.0.max(prices.len().saturating_sub(5)) }.min(prices.len());
        let arrived = (moved + cuts.1).min(prices.len());
        let earlier = part(&prices[..moved], false).remove(&symbol("X"));
        let mut builder = BarBuilder::new(BOUNDS);
        if arrived > moved {
            builder.resume(&symbol("X"));
        }
        let apply = |builder: &mut BarBuilder, prices: &[(i64, u128)]| for &(ts, mantissa) in prices {
            builder.apply(&symbol("X"), ts, Decimal::from_parts(mantissa, 2).unwrap());
        };
        apply(&mut builder, &prices[moved..arrived]);
        if arrived > moved {
            prop_assert!(all(&mut builder, Interval::Second)[0].gap, "bars have a gap until the earlier part arrives");
        }
        if let Some(mut earlier) = earlier {
            let earlier = wire::decode_symbol::<Bar>(encode_symbol(&mut earlier), &BOUNDS).unwrap();
            builder.merge_earlier(&symbol("X"), earlier);
            if arrived == moved {
                builder.resume(&symbol("X"));
            }
            apply(&mut builder, &prices[arrived..]);
            let mut whole = part(&prices, false);
            for interval in Interval::ALL {
                prop_assert_eq!(all(&mut builder, interval), all(&mut whole, interval));
            }
            prop_assert_eq!(builder.day(&symbol("X")), whole.day(&symbol("X")));
        }
    }
}

/// This happens when a symbol moves back and forth between two nodes faster than its bars.
#[test]
fn parts_that_arrive_out_of_order_lose_nothing() {
    let parts = [&[(0, 1), (SECOND, 2)][..], &[(2 * SECOND, 3)], &[(3 * SECOND, 4)]];
    for [first, second] in [[0, 1], [1, 0]] {
        let mut builder = part(parts[2], true);
        for earlier in [first, second] {
            builder.merge_earlier(&symbol("X"), part(parts[earlier], earlier > 0).remove(&symbol("X")).unwrap());
        }
        let closes: Vec<_> = all(&mut builder, Interval::Second).iter().map(|bar| bar.close.to_string()).collect();
        assert_eq!(closes, ["0.01", "0.02", "0.03", "0.04"]);
    }
}

#[test]
fn former_owner_keeps_its_bars_when_those_of_its_pause_arrive() {
    let mut builder = part(&[(0, 1), (SECOND, 2), (2 * SECOND, 3)], true);
    let mut in_pause = part(&[(5 * SECOND, 4), (6 * SECOND, 5)], true);
    builder.merge_earlier(&symbol("X"), in_pause.remove(&symbol("X")).unwrap());
    let closes: Vec<_> = all(&mut builder, Interval::Second).iter().map(|bar| bar.close.to_string()).collect();
    assert_eq!(closes, ["0.01", "0.02", "0.03", "0.04", "0.05"]);
}

#[test]
fn part_from_the_gap_of_another_node_is_not_late() {
    let mut builder = part(&[(2 * SECOND, 2), (3 * SECOND, 3)], true);
    let mut around = part(&[(0, 1)], false);
    around.resume(&symbol("X"));
    for (ts, price) in [(6 * SECOND, "0.04"), (7 * SECOND, "0.05")] {
        around.apply(&symbol("X"), ts, decimal(price));
    }
    builder.merge_earlier(&symbol("X"), around.remove(&symbol("X")).unwrap());
    let closes: Vec<_> = all(&mut builder, Interval::Second).iter().map(|bar| bar.close.to_string()).collect();
    assert_eq!(closes, ["0.01", "0.02", "0.03", "0.04", "0.05"]);
}

#[test]
fn malformed_bars_are_errors() {
    let mut bars = part(&[(0, 1), (SECOND, 2)], false).remove(&symbol("X")).unwrap();
    bars.saving = Default::default();
    let good = encode_symbol(&mut bars);
    assert_eq!(encode_symbol(&mut wire::decode_symbol::<Bar>(good.clone(), &BOUNDS).unwrap()), good);
    let with = |change: fn(&mut pb::SymbolBars)| {
        let mut message = pb::SymbolBars::decode(good.clone()).unwrap();
        change(&mut message);
        wire::decode_symbol::<Bar>(message.encode_to_vec().into(), &BOUNDS)
    };
    assert!(with(|bars| bars.seconds.as_mut().unwrap().bars.swap(0, 1)).is_err());
    assert!(with(|bars| bars.minutes.as_mut().unwrap().edges.clear()).is_err());
    assert!(with(|bars| bars.more[0].series.as_mut().unwrap().packed.as_mut().unwrap().counts.clear()).is_err());
}

/// A node of an earlier version has only seconds, minutes and days.
#[test]
fn bars_of_an_earlier_version_get_all_intervals() {
    let prices: Vec<_> = (0..600).map(|index| (index * 7 * SECOND, 100 + (index as u128 * 37) % 50)).collect();
    let mut whole = part(&prices, false);
    let mut message =
        pb::SymbolBars::decode(encode_symbol(&mut part(&prices[..500], false).remove(&symbol("X")).unwrap()));
    message.as_mut().unwrap().more.clear();
    let mut builder = part(&prices[500..], true);
    let earlier = wire::decode_symbol::<Bar>(message.unwrap().encode_to_vec().into(), &BOUNDS).unwrap();
    builder.merge_earlier(&symbol("X"), earlier);
    for interval in Interval::ALL {
        assert_eq!(all(&mut builder, interval), all(&mut whole, interval), "{interval}");
    }
}

#[test]
fn bars_answer_round_trips() {
    let mut builder = builder_with(&[(7, "1.50"), (SECOND, "2")]);
    let answer =
        BarsAnswer { bars: all(&mut builder, Interval::Second), day: builder.day(&symbol("X")), oldest: Some(0) };
    assert_eq!(decode_answer(encode_answer(&answer)).unwrap(), answer);
}

#[test]
fn intervals_parse_by_name() {
    assert_eq!("1m".parse(), Ok(Interval::Minute));
    assert_eq!(
        "2m".parse::<Interval>().unwrap_err().to_string(),
        "interval is \"2m\", expected 1s, 5s, 1m, 5m, 15m, 1h or 1d"
    );
}

fn stamp() -> Stamp {
    let clock = EpochClock::new(&NodeId { name: "test".into(), incarnation: 1 });
    Stamp { epoch: clock.open(1), seq: 1 }
}

/// An acceptance after the `ts` of every quote in these tests.
const LATER: i64 = 100 * SECOND;

fn update(name: &str, ts: Option<i64>, accepted_us: i64, bid: &str, ask: &str) -> TapUpdate {
    TapUpdate {
        symbol: symbol(name),
        stamp: stamp(),
        bid: Some(decimal(bid)),
        ask: Some(decimal(ask)),
        bid_size: None,
        ask_size: None,
        last: None,
        ts,
        source: None,
        accepted_us,
        resumes: false,
    }
}

fn quick() -> BarsConfig {
    let back_off = Backoff { first: Duration::from_millis(1), cap: Duration::from_millis(10) };
    BarsConfig { back_off, ..BarsConfig::default() }
}

fn seconds_of(bars: &Bars, name: &str) -> BarsAnswer {
    bars.query(&symbol(name), BarsQuery { interval: Interval::Second, from: None, to: None, limit: 1_000 })
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !holds() {
        assert!(Instant::now() < deadline, "not within two minutes: {what}");
        std::thread::yield_now();
    }
}

#[test]
fn updates_become_bars_on_one_and_several_threads() {
    for threads in [1, 3] {
        let (bars, _workers) = Bars::start(&BarsConfig { threads, ..quick() }).unwrap();
        let names: Vec<_> = (0..20).map(|index| format!("S{index}")).collect();
        let updates: Vec<_> = names.iter().map(|name| update(name, Some(SECOND), LATER, "1.1", "1.2")).collect();
        bars.offer(&updates);
        for name in &names {
            eventually("every symbol has its bar", || seconds_of(&bars, name).bars.len() == 1);
            assert_eq!(seconds_of(&bars, name).bars[0].open.to_string(), "1.15");
        }
    }
}

#[test]
fn acceptance_time_replaces_a_missing_or_implausible_ts() {
    let (bars, _workers) = Bars::start(&quick()).unwrap();
    let mut one_sided = update("X", Some(SECOND), SECOND, "1", "1");
    one_sided.ask = None;
    let ahead = update("X", Some(6 * SECOND), 3 * SECOND, "3", "3");
    bars.offer(&[
        one_sided,
        update("X", None, 2 * SECOND, "2", "2"),
        ahead,
        update("X", Some(4 * SECOND), 3 * SECOND, "4", "4"),
    ]);
    eventually("three bars", || seconds_of(&bars, "X").bars.len() == 3);
    let starts: Vec<_> = seconds_of(&bars, "X").bars.iter().map(|bar| bar.start / SECOND).collect();
    assert_eq!(starts, [2, 3, 4]);
}

#[test]
fn bars_follow_a_clock_that_jumps_by_years_and_back() {
    let (bars, _workers) = Bars::start(&quick()).unwrap();
    let now = Moment::now().unix_us / SECOND * SECOND;
    let year = 366 * 86_400 * SECOND;
    // Quotes without a time get that of the server: now, in 70 years, in 1970, and now again.
    let accepted = [now - SECOND, now + 70 * year, SECOND, now];
    bars.offer(&accepted.map(|accepted| update("X", None, accepted, "1", "1")));
    let starts = || seconds_of(&bars, "X").bars.iter().map(|bar| bar.start).collect::<Vec<_>>();
    eventually("only the present is left", || starts() == [now - SECOND, now]);
}

#[test]
fn short_bars_continue_after_a_clock_was_ahead_by_hours() {
    let (bars, _workers) = Bars::start(&quick()).unwrap();
    let now = Moment::now().unix_us / SECOND * SECOND;
    let accepted = [now - 3 * SECOND, now + 3 * 3_600 * SECOND, now - 2 * SECOND, now - SECOND, now];
    bars.offer(&accepted.map(|accepted| update("X", None, accepted, "1", "1")));
    // If the future was on the next day, the bars in between are there too.
    eventually("the bar of the future is removed", || {
        let bars = seconds_of(&bars, "X").bars;
        bars.first().is_some_and(|bar| bar.start == now - 3 * SECOND) && bars.last().is_some_and(|bar| bar.start == now)
    });
}

#[test]
fn worker_panic_keeps_earlier_bars_and_marks_a_gap() {
    let (bars, _workers) = Bars::start(&quick()).unwrap();
    bars.offer(&[update("X", Some(SECOND), LATER, "1", "1"), update("X", Some(2 * SECOND), LATER, "1", "1")]);
    eventually("two bars", || seconds_of(&bars, "X").bars.len() == 2);
    let armed = arm(Unit::Bars, "BAD-ONCE", u64::MAX);
    bars.offer(&[update("BAD-ONCE", None, 0, "1", "1")]);
    eventually("the panic shows as a gap", || seconds_of(&bars, "X").bars.last().is_some_and(|bar| bar.gap));
    drop(armed);
    bars.offer(&[update("X", Some(3 * SECOND), LATER, "1", "1"), update("X", Some(4 * SECOND), LATER, "1", "1")]);
    eventually("bars continue", || seconds_of(&bars, "X").bars.len() == 4);
    let gaps: Vec<_> = seconds_of(&bars, "X").bars.iter().map(|bar| bar.gap).collect();
    assert_eq!(gaps, [false, true, true, false]);
}

#[test]
fn bars_stay_while_updates_of_a_moved_symbol_wait() {
    let hour = Duration::from_secs(3_600);
    let (bars, _workers) =
        Bars::start(&BarsConfig { back_off: Backoff { first: hour, cap: hour }, ..quick() }).unwrap();
    let armed = arm(Unit::Bars, "BAD-PAUSE", 1);
    bars.offer(&[update("X", Some(SECOND), LATER, "1", "1"), update("BAD-PAUSE", None, 0, "1", "1")]);
    eventually("the worker pauses", || armed.fired() == 1);
    bars.offer(&[update("X", Some(2 * SECOND), LATER, "1", "1")]);
    drop(bars.prepare_states(&[symbol("X")]));
    assert_eq!(bars.remove_state(&symbol("X")), None);
    assert!(bars.is_state_late(&symbol("X")));
}

#[test]
fn repeated_panics_clear_the_bars_and_the_worker_continues() {
    let (bars, _workers) = Bars::start(&quick()).unwrap();
    bars.offer(&[update("X", Some(SECOND), LATER, "1", "1")]);
    eventually("a bar", || seconds_of(&bars, "X").bars.len() == 1);
    let armed = arm(Unit::Bars, "BAD-TWICE", u64::MAX);
    eventually("the bars are removed", || {
        bars.offer(&[update("BAD-TWICE", None, 0, "1", "1")]);
        seconds_of(&bars, "X").bars.is_empty()
    });
    drop(armed);
    eventually("bars continue", || {
        bars.offer(&[update("X", Some(9 * SECOND), LATER, "1", "1")]);
        seconds_of(&bars, "X").bars.len() == 1
    });
    let answer = seconds_of(&bars, "X");
    assert!(
        answer.bars[0].gap && answer.day.is_some_and(|day| day.gap),
        "the removed bars may have had quotes of these intervals"
    );
}

#[test]
fn worker_runs_after_ten_thousand_panics() {
    silence_panics();
    let back_off = Backoff { first: Duration::ZERO, cap: Duration::ZERO };
    let (bars, _workers) = Bars::start(&BarsConfig { back_off, ..BarsConfig::default() }).unwrap();
    let armed = arm(Unit::Bars, "BAD-OFTEN", 10_000);
    eventually("ten thousand panics", || {
        bars.offer(&[update("BAD-OFTEN", None, 0, "1", "1")]);
        armed.fired() == 10_000
    });
    assert!(!bars.is_healthy());
    eventually("bars continue", || {
        bars.offer(&[update("X", Some(SECOND), LATER, "1", "1")]);
        !seconds_of(&bars, "X").bars.is_empty()
    });
}

#[test]
fn full_queue_refuses_updates_and_marks_a_gap() {
    let (bars, _workers) = Bars::start(&BarsConfig { queue: 100, ..quick() }).unwrap();
    let flood: Vec<_> = (0..101).map(|index| update("X", Some(SECOND + index), LATER, "1", "1")).collect();
    // The queue holds 100 updates. So at least one is refused, even if the worker is fast.
    bars.offer(&flood);
    eventually("the bar has a gap", || {
        seconds_of(&bars, "X").bars.last().is_some_and(|bar| bar.gap && bar.count == 100)
    });
    bars.offer(&[update("X", Some(9 * SECOND), LATER, "1", "1"), update("X", Some(10 * SECOND), LATER, "1", "1")]);
    eventually("bars continue", || {
        seconds_of(&bars, "X").bars.last().is_some_and(|bar| bar.start == 10 * SECOND && !bar.gap)
    });
}

/// The symbols are divided among the threads, and each thread has one queue. So the updates of a symbol stay in order.
#[test]
fn several_threads_keep_the_order_of_each_symbol() {
    let (bars, workers) = Bars::start(&BarsConfig { threads: 4, ..quick() }).unwrap();
    let names: Vec<_> = (0..50).map(|index| format!("S{index}")).collect();
    for round in 0..200_i64 {
        let price = (round + 1).to_string();
        let batch: Vec<_> =
            names.iter().map(|name| update(name, Some(SECOND + round), LATER, &price, &price)).collect();
        bars.offer(&batch);
    }
    drop(workers);
    for name in &names {
        let answer = seconds_of(&bars, name);
        let [bar] = &answer.bars[..] else { panic!("{name}: {answer:?}") };
        assert_eq!(shown(bar), "1000000 1 200 1 200 ×200 r0", "{name}");
    }
}

#[test]
fn shutdown_processes_queued_updates_and_ignores_later_ones() {
    let (bars, workers) = Bars::start(&quick()).unwrap();
    let updates: Vec<_> = (0..5_000).map(|index| update("X", Some(SECOND + index), LATER, "1", "1")).collect();
    bars.offer(&updates);
    drop(workers);
    assert_eq!(seconds_of(&bars, "X").bars[0].count, 5_000);
    bars.offer(&updates);
}
