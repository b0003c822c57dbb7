//! Bars before and after a restart.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::*;

const MINUTE: i64 = 60 * SECOND;

/// The rows of a store.
type Rows = BTreeMap<String, ((u64, u64), Bytes)>;

/// A node that saves its bars five times a second.
struct Node {
    bars: Bars,
    _workers: BarsWorkers,
    rows: Rows,
    now: i64,
}

impl Node {
    /// A node that begins with these rows.
    fn start(rows: &Rows) -> Self {
        let (bars, workers) = Bars::start(&BarsConfig { is_saved: true, ..quick() }).unwrap();
        let node = Self { bars, _workers: workers, rows: rows.clone(), now: 0 };
        node.restore(rows);
        node.bars.set_restored();
        node
    }

    /// Reads only the rows that the memory keeps.
    fn restore(&self, rows: &Rows) {
        for (key, (_, value)) in rows.iter().take_while(|(key, _)| key.starts_with(' ')) {
            let kept = self.bars.kept_rows(key, value.clone());
            let kept = kept.into_iter().flat_map(|keys| rows.range(keys)).chain([(key, &rows[key])]);
            let restored = self.bars.restore(kept.map(|(key, (_, value))| (key.clone(), value.clone())));
            assert_eq!(restored.unreadable, 0);
        }
    }

    /// The bars of a range of time in the rows that stay.
    fn stored(&self, interval: Interval, time: std::ops::Range<i64>) -> CompactBars {
        let rows = self.rows.range(row_keys(&symbol("X"), interval, time.clone()));
        let (bars, unreadable) = CompactBars::from_rows(interval, rows.map(|(_, (_, value))| value.clone()));
        assert_eq!(unreadable, 0);
        CompactBars::unite(vec![bars], time, usize::MAX)
    }

    /// Lets the clock run to this time. Saves on the way.
    fn run_to(&mut self, time: i64) {
        while self.now < time {
            self.now = time.min(self.now + SECOND / 5);
            self.save(false);
        }
    }

    fn save(&mut self, is_last: bool) {
        for SavedBars { key, position, value } in self.bars.take_unsaved(self.now, is_last).encode() {
            let is_own = key_prefixes(&symbol("X")).iter().any(|prefix| key.starts_with(prefix));
            assert!(is_own, "{key}");
            let Some(value) = value else {
                self.rows.remove(&key);
                continue;
            };
            // As in a store, the higher position wins.
            if self.rows.get(&key).is_none_or(|(known, _)| *known < position) {
                self.rows.insert(key, (position, value));
            }
        }
    }

    /// Applies a price at its time.
    fn apply(&mut self, ts: i64, price: &str) {
        self.run_to(ts);
        self.apply_late(ts, price);
    }

    fn apply_late(&self, ts: i64, price: &str) {
        self.bars
            .for_each_builder(|builder| assert_ne!(builder.apply(&symbol("X"), ts, decimal(price)), Applied::Late));
    }

    /// The symbol comes from another node or from an earlier epoch.
    fn resume(&self) {
        self.bars.for_each_builder(|builder| builder.resume(&symbol("X")));
    }

    fn bars_of(&self, interval: Interval) -> Vec<Bar> {
        let query = BarsQuery { interval, from: None, to: None, limit: usize::MAX };
        self.bars.query(&symbol("X"), query).bars
    }

    fn shown(&self, interval: Interval) -> Vec<String> {
        self.bars_of(interval).iter().map(shown).collect()
    }

    fn minutes(&self) -> Vec<String> {
        self.shown(Interval::Minute)
    }
}

#[test]
fn only_open_bars_suffer_from_a_crash() {
    let mut node = Node::start(&Rows::new());
    for minute in 0..130 {
        node.apply(minute * MINUTE, "1");
        node.apply(minute * MINUTE + 30 * SECOND, "3");
    }
    node.run_to(130 * MINUTE - 10 * SECOND);
    let before = node.minutes();
    let after = Node::start(&node.rows);
    assert_eq!(after.minutes()[..129], before[..129]);
    assert_eq!(after.minutes()[129], format!("{} gap", before[129]));
    let (seconds, before) = (after.shown(Interval::Second), node.shown(Interval::Second));
    assert_eq!(seconds[seconds.len() - 10..], before[before.len() - 10..], "the last second was over");
}

#[test]
fn minute_is_complete_as_soon_as_it_is_over() {
    let mut node = Node::start(&Rows::new());
    node.apply(5 * SECOND, "1");
    node.run_to(MINUTE + 2 * SECOND);
    assert_eq!(Node::start(&node.rows).minutes(), ["0 1 1 1 1 ×1 r0"]);
}

#[test]
fn quotes_after_a_restart_continue_the_saved_bars_with_a_gap() {
    let mut node = Node::start(&Rows::new());
    node.apply(MINUTE, "4");
    node.apply(2 * MINUTE, "5");
    node.apply(2 * MINUTE + SECOND, "6");
    node.save(true);
    let mut next = Node::start(&node.rows);
    next.resume();
    next.apply(2 * MINUTE + 40 * SECOND, "2");
    next.apply(3 * MINUTE, "3");
    let minutes = ["60000000 4 4 4 4 ×1 r0", "120000000 5 6 2 2 ×3 r0 gap", "180000000 3 3 3 3 ×1 r0"];
    assert_eq!(next.minutes(), minutes);
    let day =
        next.bars.query(&symbol("X"), BarsQuery { interval: Interval::Minute, from: None, to: None, limit: 0 }).day;
    assert_eq!(day.map(|day| (day.high, day.low, day.gap)), Some((decimal("6"), decimal("2"), true)));
    next.save(true);
    assert_eq!(Node::start(&next.rows).minutes()[..2], minutes[..2], "the merged bars are saved");
}

#[test]
fn bars_that_are_restored_again_or_late_do_not_count_twice() {
    let mut node = Node::start(&Rows::new());
    for minute in 0..70 {
        node.apply(minute * MINUTE, "1");
        node.apply(minute * MINUTE + SECOND, "2");
    }
    node.run_to(70 * MINUTE);
    let after = Node::start(&node.rows);
    let once = after.minutes();
    after.restore(&node.rows);
    assert_eq!(after.minutes(), once);
    node.restore(&node.rows);
    assert_eq!(node.minutes().len(), 70);
    assert_eq!(node.minutes()[1], "60000000 1 2 1 2 ×2 r0", "newer bars stay");
    // The store answers when the node already has quotes, here of a later minute and of the same one.
    let late = Node::start(&Rows::new());
    late.apply_late(75 * MINUTE, "9");
    late.restore(&node.rows);
    assert_eq!(late.minutes()[70..], ["4500000000 9 9 9 9 ×1 r0 gap"]);
    let mut late = Node::start(&Rows::new());
    late.apply(69 * MINUTE + 30 * SECOND, "9");
    late.apply(70 * MINUTE, "8");
    late.restore(&node.rows);
    assert_eq!(late.minutes()[..69], once[..69]);
    assert_eq!(late.minutes()[69..], ["4140000000 1 9 1 9 ×3 r0 gap", "4200000000 8 8 8 8 ×1 r0"]);
}

/// A node that has taken a symbol over, and has saved a quote in each of its first ten seconds.
fn heir_with_ten_quotes() -> Node {
    let mut node = Node::start(&Rows::new());
    node.resume();
    (0..10).for_each(|second| node.apply(second * SECOND, "1"));
    node.save(true);
    node
}

#[test]
fn saved_part_counts_once_when_its_owner_returns_after_a_long_partition() {
    let first = heir_with_ten_quotes();
    let mut next = Node::start(&first.rows);
    next.resume();
    (20..420).for_each(|second| next.apply(second * SECOND, "2"));

    next.bars.merge_state(&symbol("X"), first.bars.remove_state(&symbol("X")).unwrap());
    assert_eq!(next.bars_of(Interval::Day)[0].count, 410);
}

#[test]
fn bars_that_are_taken_back_after_their_return_count_once() {
    let name = symbol("X");
    let sent = heir_with_ten_quotes().bars.with_builder(&name, |builder| builder.remove(&name)).unwrap();
    let node = heir_with_ten_quotes();

    node.bars.with_builder(&name, |builder| builder.take_back(&name, sent));
    assert_eq!(node.bars_of(Interval::Day)[0].count, 10);
}

#[test]
fn continued_bar_is_not_added_to_its_own_saved_copy() {
    let hand_over =
        |from: &Node, to: &Node| to.bars.merge_state(&symbol("X"), from.bars.remove_state(&symbol("X")).unwrap());
    let counts = |node: &Node| [Interval::Hour, Interval::Day].map(|interval| node.bars_of(interval)[0].count);

    // The first seconds leave the memory in the longest run.
    for (before, after) in [(10, 1), (10, 10), (0, 10), (10, 400)] {
        let mut first = Node::start(&Rows::new());
        (0..before).for_each(|second| first.apply(second * SECOND, "1"));
        first.save(true);
        let mut next = Node::start(&first.rows);
        next.resume();
        (20..20 + after).for_each(|second| next.apply(second * SECOND, "2"));
        next.save(true);
        next.apply_late(500 * SECOND, "3");
        let expected = [(before + after + 1).unsigned_abs(); 2];

        next.restore(&next.rows);
        assert_eq!(counts(&next), expected, "the owner reads the copy");
        hand_over(&Node::start(&next.rows), &next);
        assert_eq!(counts(&next), expected, "another node sends the copy");
        let restarted = Node::start(&next.rows);
        hand_over(&next, &restarted);
        assert_eq!(counts(&restarted), expected, "the symbol moves to the copy");
    }
}

#[test]
fn late_first_quotes_leave_the_restored_bars_as_they_are() {
    let mut node = Node::start(&Rows::new());
    for minute in 0..70 {
        node.apply(minute * MINUTE, "1");
    }
    node.run_to(70 * MINUTE);
    let mut after = Node::start(&node.rows);
    let before = after.minutes();
    after.apply_late(10 * MINUTE, "9");
    after.apply(71 * MINUTE, "2");
    assert_eq!(after.minutes()[..70], before);
    assert_eq!(after.minutes()[70..], ["4260000000 2 2 2 2 ×1 r0 gap"]);
    // The store answers after the late quote.
    let late = Node::start(&Rows::new());
    late.apply_late(10 * MINUTE, "9");
    late.restore(&node.rows);
    assert_eq!(late.minutes()[..10], before[..10]);
    assert_eq!(late.minutes()[11..], before[11..]);
    // The store answers after a late quote and a current one.
    let mut both = Node::start(&Rows::new());
    both.apply_late(10 * MINUTE, "9");
    both.apply(71 * MINUTE, "2");
    both.restore(&node.rows);
    assert_eq!(both.minutes()[11..70], before[11..]);
    assert_eq!(both.minutes()[70..], ["4260000000 2 2 2 2 ×1 r0 gap"]);
    // The second hour has the prices of both.
    assert!(both.shown(Interval::Hour)[1].starts_with("3600000000 1 2 1 2 ×10"), "{:?}", both.shown(Interval::Hour));
}

/// A node returns with rows from before the symbol moved to another node.
#[test]
fn old_rows_of_another_node_change_nothing() {
    let mut old = Node::start(&Rows::new());
    old.apply(0, "1");
    old.apply(MINUTE, "2");
    old.run_to(MINUTE + 10 * SECOND);
    let moved = old.bars.remove_state(&symbol("X")).unwrap();
    let mut owner = Node::start(&Rows::new());
    owner.resume();
    owner.apply(MINUTE + 20 * SECOND, "3");
    owner.bars.merge_state(&symbol("X"), moved);
    let whole = ["0 1 1 1 1 ×1 r0", "60000000 2 3 2 3 ×2 r0"];
    assert_eq!(owner.minutes(), whole);
    let returned = Node::start(&old.rows);
    owner.bars.merge_state(&symbol("X"), returned.bars.remove_state(&symbol("X")).unwrap());
    assert_eq!(owner.minutes(), whole);
    // The same if the symbol moves back to that node.
    let returned = Node::start(&old.rows);
    returned.resume();
    returned.apply_late(MINUTE + 30 * SECOND, "4");
    returned.bars.merge_state(&symbol("X"), owner.bars.remove_state(&symbol("X")).unwrap());
    assert_eq!(returned.minutes(), [whole[0], "60000000 2 4 2 4 ×3 r0"]);
}

/// The owner crashed, and another node continued without its bars.
#[test]
fn bars_of_a_crashed_owner_return_with_its_disk() {
    let mut dead = Node::start(&Rows::new());
    dead.apply(0, "1");
    dead.apply(MINUTE, "2");
    dead.run_to(MINUTE + 10 * SECOND);
    let mut owner = Node::start(&Rows::new());
    owner.resume();
    owner.apply(MINUTE + 20 * SECOND, "3");
    owner.apply(2 * MINUTE, "4");
    assert_eq!(owner.minutes()[0], "60000000 3 3 3 3 ×1 r0 gap");
    let returned = Node::start(&dead.rows);
    owner.bars.merge_state(&symbol("X"), returned.bars.remove_state(&symbol("X")).unwrap());
    let minutes = ["0 1 1 1 1 ×1 r0", "60000000 2 3 2 3 ×2 r0 gap", "120000000 4 4 4 4 ×1 r0"];
    assert_eq!(owner.minutes(), minutes);
    // Their next owner saves them in its own folder.
    owner.run_to(2 * MINUTE + 5 * SECOND);
    assert_eq!(Node::start(&owner.rows).minutes()[..2], minutes[..2]);
}

#[test]
fn complete_bars_stay_in_rows_when_the_memory_has_no_place_for_them() {
    let mut node = Node::start(&Rows::new());
    let mut whole = BarBuilder::new(Bounds { bars: [100_000; Interval::ALL.len()], symbols: 1, is_saved: false });
    let mut random = fastrand::Rng::with_seed(3);
    let mut ts = 0;
    // Two days, with restarts and with late quotes.
    for index in 0..6_000 {
        ts += random.i64(1..50 * SECOND);
        let price = format!("1.08{:03}", 250 + random.u32(0..40));
        let late = if random.u8(..9) == 0 { random.i64(0..SECOND) } else { 0 };
        node.now = ts;
        // Sometimes the memory drops bars before they are saved.
        if index % 1_000 > 700 {
            node.save(false);
        }
        node.apply_late(ts, &price);
        node.apply_late(ts - late, &price);
        for ts in [ts, ts - late] {
            whole.apply(&symbol("X"), ts, decimal(&price));
        }
        if index % 1_499 == 0 {
            node.save(true);
            node = Node { now: node.now, ..Node::start(&node.rows) };
        }
    }
    for interval in Interval::ALL {
        // The bars of the newest minute are in the row that is replaced.
        let open = node.bars_of(interval).last().unwrap().start / MINUTE * MINUTE;
        let expected = all(&mut whole, interval);
        let stored: Vec<_> = node.stored(interval, i64::MIN..open).iter().collect();
        let same = stored.iter().zip(&expected).filter(|(one, other)| one == other).count();
        let complete = expected.iter().filter(|bar| bar.start < open).count();
        // The open bar and the next one have a gap after a restart.
        assert!(
            stored.len() == complete && same + 2 * 5 >= complete,
            "{interval}: {same} and {} of {complete}",
            stored.len()
        );
        let range = open / 3..open / 2;
        let part = expected.iter().filter(|bar| range.contains(&bar.start)).count();
        assert_eq!(node.stored(interval, range).len(), part, "{interval}");
    }
}

#[test]
fn lost_rows_are_saved_again() {
    let mut node = Node::start(&Rows::new());
    (0..5).for_each(|minute| node.apply(minute * MINUTE, "1"));
    node.run_to(6 * MINUTE);
    let rows = std::mem::take(&mut node.rows);
    node.bars.save_again();
    node.run_to(7 * MINUTE);
    assert!(node.rows.keys().eq(rows.keys()), "{:?}", node.rows.keys());
    assert_eq!(Node::start(&node.rows).minutes(), node.minutes());
}

#[test]
fn unconfirmed_bars_return_to_the_rows_that_later_bars_replaced() {
    let mut node = Node::start(&Rows::new());
    (0..4).for_each(|minute| node.apply(minute * MINUTE, "1"));
    node.bars.remove_state(&symbol("X")).unwrap();
    node.resume();
    (4..7).for_each(|minute| node.apply(minute * MINUTE, "2"));
    node.run_to(7 * MINUTE);
    assert_eq!(node.stored(Interval::Minute, 0..4 * MINUTE).len(), 0);
    node.bars.state_sent(&symbol("X"), false);
    node.run_to(8 * MINUTE);
    assert_eq!(node.stored(Interval::Minute, 0..4 * MINUTE).len(), 4);
    assert_eq!(Node::start(&node.rows).minutes().len(), 7);
}

#[test]
fn unconfirmed_bars_that_did_arrive_count_once() {
    let [mut former, owner] = [(); 2].map(|()| Node::start(&Rows::new()));
    (0..4).for_each(|minute| former.apply(minute * MINUTE, "1"));
    let minutes = former.minutes();
    for is_taken in [false, true] {
        owner.bars.merge_state(&symbol("X"), former.bars.remove_state(&symbol("X")).unwrap());
        former.bars.state_sent(&symbol("X"), is_taken);
    }
    assert_eq!(owner.minutes(), minutes);
    assert!(!former.bars.has(&symbol("X")));
}

#[test]
fn rows_are_written_only_for_changed_bars() {
    let mut node = Node::start(&Rows::new());
    node.apply(0, "1");
    node.run_to(2 * MINUTE);
    assert!(node.bars.take_unsaved(3 * MINUTE, false).encode().is_empty());
    node.save(true);
    assert!(node.bars.take_unsaved(3 * MINUTE, true).encode().is_empty());
}

#[test]
fn nothing_is_saved_before_the_saved_bars_are_here() {
    let (bars, _workers) = Bars::start(&quick()).unwrap();
    bars.for_each_builder(|builder| assert_eq!(builder.apply(&symbol("X"), 0, decimal("1")), Applied::Added));
    assert!(bars.take_unsaved(MINUTE, true).encode().is_empty());
    bars.set_restored();
    assert_eq!(bars.take_unsaved(MINUTE, false).encode().len(), 1);
}

#[test]
fn unreadable_rows_are_counted() {
    let (bars, _workers) = Bars::start(&quick()).unwrap();
    let rows = [("X m 0".to_owned(), "no bars".into()), ("€ m 0".to_owned(), "".into())];
    assert_eq!(bars.restore(rows), RestoredBars { symbols: Vec::new(), unreadable: 2 });
}

const DAY: i64 = 86_400 * SECOND;

/// A day in 2024 and one in 2093.
const PRESENT: i64 = 20_000 * DAY;
const FUTURE: i64 = 45_000 * DAY;

/// A node whose clock was right for two minutes, and then ahead by many years.
fn node_ahead() -> Node {
    let mut node = Node { now: PRESENT, ..Node::start(&Rows::new()) };
    node.apply(PRESENT, "1");
    node.apply(PRESENT + MINUTE, "2");
    node.run_to(PRESENT + MINUTE + 30 * SECOND);
    node.now = FUTURE;
    node.apply(FUTURE, "8");
    node.apply(FUTURE + MINUTE, "9");
    node.run_to(FUTURE + 2 * MINUTE);
    node
}

#[test]
fn bars_continue_after_a_clock_was_ahead_by_years() {
    let mut node = node_ahead();
    node.now = PRESENT + 2 * MINUTE;
    node.bars.for_each_builder(|builder| {
        assert_eq!(builder.apply(&symbol("X"), PRESENT + 2 * MINUTE, decimal("3")), Applied::Late);
        assert!(builder.remove_after(&symbol("X"), PRESENT + DAY));
        assert!(!builder.remove_after(&symbol("X"), PRESENT + DAY), "nothing is left to remove");
    });
    node.apply(PRESENT + 2 * MINUTE, "3");
    node.apply(PRESENT + 3 * MINUTE, "4");
    node.run_to(PRESENT + 5 * MINUTE);
    let closes =
        |node: &Node| node.bars_of(Interval::Minute).iter().map(|bar| bar.close.to_string()).collect::<Vec<_>>();
    assert_eq!(closes(&node), ["1", "2", "3", "4"]);
    assert_eq!(closes(&Node::start(&node.rows)), ["1", "2", "3", "4"], "the newest bars are saved again");
}

#[test]
fn restart_leaves_out_bars_of_a_clock_that_was_ahead() {
    let mut node = Node { now: PRESENT + 2 * MINUTE, ..Node::start(&node_ahead().rows) };
    assert_eq!(node.bars_of(Interval::Minute).len(), 2);
    node.apply(PRESENT + 2 * MINUTE, "3");
    node.run_to(PRESENT + 3 * MINUTE);
    let day = Node::start(&node.rows).bars_of(Interval::Day);
    assert_eq!(day.iter().map(|day| (day.start, day.count)).collect::<Vec<_>>(), [(PRESENT, 3)]);
}

#[test]
fn all_symbols_of_a_fast_replay_reach_the_store_while_the_memory_is_short() {
    const MINUTES: i64 = 400;
    let minute_us = Interval::Minute.micros();
    let mut builder = BarBuilder::new(Bounds { bars: BarsConfig::default().bars, symbols: 40, is_saved: true });
    builder.set_restored();
    let symbols: Vec<_> = (0..40).map(|number| symbol(&format!("S{number}"))).collect();
    let mut rows = BTreeMap::new();
    for minute in 0..MINUTES {
        symbols.iter().for_each(|symbol| _ = builder.apply(symbol, minute * minute_us, decimal("1")));
        let mut unsaved = crate::UnsavedBars::default();
        builder.take_unsaved(minute * SECOND, false, &mut unsaved);
        assert_eq!(builder.shorten_awake(crate::HistoryShare::of_percent(0)), []);
        rows.extend(unsaved.encode().into_iter().filter_map(|row| Some((row.key, row.value?))));
    }
    for symbol in &symbols {
        assert_eq!(builder.oldest(symbol, Interval::Minute), Some((MINUTES - 130) * minute_us));
        let keys = crate::row_keys(symbol, Interval::Minute, 0..360 * minute_us);
        let (saved, _) = crate::CompactBars::from_rows(Interval::Minute, rows.range(keys).map(|(_, row)| row.clone()));
        assert_eq!(saved.iter().filter(|bar| !bar.gap).count(), 360, "{symbol}");
    }
}
