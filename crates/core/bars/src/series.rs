//! The bars of one symbol and one length. Pure and exact.

mod backlog;
mod changes;
mod folding;
mod overlap;
mod rebuilding;

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    ops::Range,
};

pub(super) use self::overlap::Overlap;
use super::{
    Bar, BarPrice, SeriesBar,
    compact::reserve_one,
    overflow::Overflow,
    packed::PackedBars,
    resting::Transfer,
    timed::{Edges, TimedBar},
    unite::{unite_same, unite_saved},
};

/// The most bars with known times of open and close: the bars that can still change, and some more in case an earlier part arrives later.
const TIMED_BARS_MAX: usize = 7;

/// Late quotes can change the bar before the open one.
const CHANGING_BARS: usize = 2;

/// Bars of one symbol and one length, ordered by start. The last bar is open.
#[derive(Debug)]
pub(super) struct Series<B: SeriesBar = Bar> {
    length: i64,
    bars_max: usize,
    /// Whether old bars have left the memory.
    is_shortened: bool,
    /// The bars before `newest`.
    older: PackedBars,
    /// The newest bars, at least the last two. Only these bars can still change.
    newest: VecDeque<TimedBar<B>>,
    /// Whether earlier prices are on another node and have not arrived from there.
    pub(super) missing_history: bool,
    /// The start of the bar with the first price.
    first: i64,
    gap_before_next: bool,
    /// Whether this node has seen the first bar from its start, because the market was closed before.
    pub(super) begins_whole: bool,
    /// Bars from a store. Only those before the others count, since they can be older versions of bars that other nodes send.
    restored: PackedBars,
    /// Only for trades: no store has further bars from this time on.
    pub(super) known_from: i64,
    /// The same time without the bars that stores have added.
    pub(super) built_from: i64,
    pub(super) overflow: Overflow,
}

/// All fields of a series that another node needs.
#[derive(Debug)]
pub(super) struct SeriesParts<B> {
    pub(super) bars: Vec<B>,
    /// The edges of the newest bars, at least of the last two.
    pub(super) edges: Vec<Edges>,
    pub(super) missing_history: bool,
    pub(super) first: i64,
    pub(super) gap_before_next: bool,
    pub(super) restored: Vec<B>,
}

impl<B: SeriesBar> Series<B> {
    pub(super) fn new(length: i64, bars_max: usize, is_saved: bool) -> Self {
        Self {
            length,
            bars_max: bars_max.max(CHANGING_BARS),
            is_shortened: false,
            older: PackedBars::default(),
            newest: VecDeque::new(),
            missing_history: false,
            first: 0,
            gap_before_next: false,
            begins_whole: false,
            restored: PackedBars::default(),
            known_from: i64::MIN,
            built_from: i64::MIN,
            overflow: Overflow::new(length, is_saved),
        }
    }

    pub(super) fn length(&self) -> i64 {
        self.length
    }

    /// The start of the interval at this time.
    pub(super) fn start_of(&self, time: i64) -> i64 {
        time.div_euclid(self.length).saturating_mul(self.length)
    }

    /// Removes the bars that start after a time. More quotes before it may be missing.
    pub(super) fn remove_after(&mut self, time: i64) {
        let kept = self.timed_bars().filter(|timed| timed.bar.start <= time).collect();
        self.restored.truncate(self.restored.before(time.saturating_add(1)));
        self.overflow.remove_after(time);
        self.set_bars(kept);
        self.gap_before_next = true;
    }

    /// Whether the series has no bar of this node or of the previous owner.
    pub(super) fn is_empty(&self) -> bool {
        self.newest.is_empty()
    }

    /// The start of the open bar.
    pub(super) fn newest_start(&self) -> Option<i64> {
        self.newest.back().map(|timed| timed.bar.start)
    }

    /// The start of the newest bar, also if it was restored.
    pub(super) fn newest_known(&self) -> Option<i64> {
        self.newest_start().or_else(|| self.restored.newest())
    }

    pub(super) fn newest_restored(&self) -> Option<i64> {
        self.restored.newest()
    }

    /// Brings what a save reads into the processor's cache.
    #[inline]
    pub(super) fn load(&self) {
        std::hint::black_box((self.older.is_empty(), self.restored.is_empty(), self.overflow.bars().is_empty()));
        for timed in self.newest.iter().rev().take(CHANGING_BARS) {
            std::hint::black_box(*timed);
        }
    }

    /// The start of the oldest bar that was not restored.
    pub(super) fn oldest_start(&self) -> Option<i64> {
        self.older.oldest().or_else(|| self.newest.front().map(|timed| timed.bar.start))
    }

    /// The start of the oldest bar.
    fn oldest(&self) -> Option<i64> {
        self.restored.oldest().into_iter().chain(self.oldest_start()).min()
    }

    /// The start of the oldest bar, also if it only waits for the store.
    pub(super) fn oldest_known(&self) -> Option<i64> {
        self.overflow.bars().oldest().into_iter().chain(self.oldest()).min()
    }

    /// The memory has all bars from this time on. A node that starts loads the bars of as many intervals as it has room for.
    pub(super) fn kept_from(&self) -> i64 {
        let span = self.length.saturating_mul(i64::try_from(self.bars_max - 1).unwrap_or(i64::MAX));
        let loaded = self.newest_known().filter(|_| !self.is_shortened).map(|newest| newest.saturating_sub(span));
        self.oldest_known().into_iter().chain(loaded).min().unwrap_or(i64::MIN)
    }

    /// All bars, also those that only wait for the store.
    pub(super) fn known_newest_first(&self) -> impl Iterator<Item = B> {
        let oldest = self.oldest().unwrap_or(i64::MAX);
        let waiting = self.overflow.bars().iter_as().rev().skip_while(move |bar: &B| bar.start() >= oldest);
        self.newest_first().chain(waiting)
    }

    /// Those of them that start in a time.
    pub(super) fn known_in(&self, Range { start, end }: Range<i64>) -> impl Iterator<Item = B> {
        self.known_newest_first().skip_while(move |bar| bar.start() >= end).take_while(move |bar| bar.start() >= start)
    }

    /// All bars, also the restored ones. A bar has a gap if its earlier part is missing, or if quotes can be missing between it and the restored ones.
    pub(super) fn newest_first(&self) -> impl Iterator<Item = B> {
        let earlier = self.restored.before(self.oldest_start().unwrap_or(i64::MAX));
        let own = self.newest.iter().rev().map(|timed| timed.whole()).chain(self.older.iter_as().rev());
        own.map(self.completion()).chain(self.restored.range(0..earlier).rev())
    }

    /// The bars that start at this time or later and the one before them, oldest first.
    pub(super) fn since(&self, from: i64) -> Vec<B> {
        let before =
            self.newest.iter().rposition(|timed| timed.bar.start < from).or(self.older.is_empty().then_some(0));
        // Each changed symbol asks for this every second, and mostly no packed or restored bar has a part in the answer.
        let is_whole = |first: &usize| {
            let oldest = self.newest.get(*first).map(|timed| timed.bar.start);
            let has_no_past = self.restored.is_empty() && !self.missing_history;
            has_no_past || (*first > 0 && oldest > Some(self.first))
        };
        if let Some(first) = before.filter(is_whole) {
            return self.newest.range(first..).map(|timed| timed.whole()).collect();
        }
        let mut is_last = false;
        let wanted = |bar: &B| !std::mem::replace(&mut is_last, bar.start() < from);
        let mut bars: Vec<_> = self.newest_first().take_while(wanted).collect();
        bars.reverse();
        bars
    }

    /// The start of the newest bar before a time, also if it was restored.
    pub(super) fn newest_before(&self, time: i64) -> Option<i64> {
        let timed = self.newest.iter().map(|timed| timed.bar.start).rfind(|start| *start < time);
        timed.or_else(|| self.older.newest_before(time)).or_else(|| self.restored.newest_before(time))
    }

    /// The bars that start in a time, oldest first. Those that wait for the store are united with those in memory.
    pub(super) fn united_in(&self, time: Range<i64>) -> Vec<B> {
        let mut bars = self.since(time.start);
        if !self.overflow.bars().is_empty() {
            bars.splice(..0, self.overflow.bars().iter_as());
            unite_same(&mut bars);
        }
        bars.retain(|bar| time.contains(&bar.start()));
        bars
    }

    /// Gives a bar of this node its restored part and its gap.
    fn completion(&self) -> impl Fn(B) -> B {
        let oldest = self.oldest_start().unwrap_or(i64::MAX);
        let earlier = self.restored.before(oldest);
        let same = self.restored.get::<B>(earlier).filter(|bar| bar.start() == oldest);
        // If earlier own bars have left the memory, the saved version of this one shows that the store has them.
        let follows_restored = earlier > 0 && (oldest <= self.first || same.is_none());
        move |own: B| {
            let bar = *own.bar();
            let is_first = self.lacks_part_of(&own) || (follows_restored && bar.start == oldest);
            let own = own.with_bar(Bar { gap: bar.gap || (is_first && !self.begins_whole), ..bar });
            match &same {
                Some(restored) if bar.start == oldest => self.continue_restored(restored, own),
                _ => own,
            }
        }
    }

    /// The first bar of this node, if a part of it was restored.
    fn continue_restored(&self, restored: &B, own: B) -> B {
        if self.lacks_part_of(&own) && B::PRICE == BarPrice::Mid {
            // The restored quotes came before this node had the symbol.
            return restored.followed_by(own);
        }
        // The quotes that came from the last owner include the restored ones.
        let united = unite_saved(restored, &own);
        united.with_bar(Bar { gap: united.bar().gap || (own.bar().gap && self.lacks_part_of(&own)), ..*united.bar() })
    }

    /// Whether this is the first bar, and its earlier prices can only come from a store.
    fn lacks_part_of(&self, own: &B) -> bool {
        self.missing_history && own.start() <= self.first
    }

    /// Whether saved bars whose newest second starts at this time end before the first price of this series of seconds.
    pub(super) fn begins_after(&self, newest_second: Option<i64>) -> bool {
        self.oldest_start().is_some_and(|oldest| newest_second < Some(oldest.min(self.first)))
    }

    /// Adds bars from a store, in any order. Bars that are already there are not counted twice.
    pub(super) fn restore(&mut self, saved: Vec<B>) {
        if saved.is_empty() {
            return;
        }
        let mut all: Vec<_> = self.restored.iter_as().chain(saved).collect();
        unite_same(&mut all);
        if let Some(oldest) = self.oldest_start() {
            self.add_missing(all.split_off(all.partition_point(|bar| bar.start() <= oldest)));
        }
        // Quotes of this node continue the restored bars.
        self.missing_history |= self.is_empty();
        self.restored = self.useful_restored(&all).iter().map(|bar| bar.any()).collect();
    }

    /// Adds restored bars after the first one of this node, whose first quotes came late.
    fn add_missing(&mut self, restored: Vec<B>) {
        let mut all: BTreeMap<i64, TimedBar<B>> = self.timed_bars().map(|timed| (timed.bar.start, timed)).collect();
        let mut newest_added = None;
        for saved in restored {
            match all.entry(saved.start()) {
                // The previous owner still sends its part of the bar.
                Entry::Occupied(_) if self.missing_history => {}
                Entry::Occupied(mut own) => {
                    let own = own.get_mut();
                    (own.bar, own.totals) = unite_saved(&saved, &own.whole()).split();
                }
                Entry::Vacant(place) => {
                    newest_added = Some(saved.start());
                    place.insert(TimedBar::untimed(saved));
                }
            }
        }
        let Some(newest_added) = newest_added else { return self.set_bars(all.into_values().collect()) };
        // Quotes can be missing between the saved bars and the next one.
        match all.range_mut(newest_added.saturating_add(1)..).next() {
            Some((_, next)) => next.bar.gap = true,
            None => self.gap_before_next = true,
        }
        let excess = all.len().saturating_sub(self.bars_max);
        let mut oldest: PackedBars = all.values().take(excess).map(|timed| timed.whole().any()).collect();
        self.overflow.take_oldest(&mut oldest, excess);
        self.set_bars(all.into_values().skip(excess).collect());
    }

    /// The restored bars that are not replaced by later ones, as far as there is room for them.
    fn useful_restored<'a>(&self, all: &'a [B]) -> &'a [B] {
        let oldest = self.oldest_start().unwrap_or(i64::MAX);
        let useful = &all[..all.partition_point(|bar| bar.start() <= oldest)];
        let free = self.bars_max.saturating_sub(self.older.len() + self.newest.len());
        &useful[useful.len().saturating_sub(free)..]
    }

    /// Adds prices that arrived one after the other and belong to one interval.
    pub(super) fn apply(&mut self, prices: &TimedBar<B>) {
        let start = prices.bar.start;
        match self.newest.back_mut() {
            // The first prices after a restart can be late.
            None if self.restored.newest().is_some_and(|restored| start < restored) => {}
            Some(open) if start == open.bar.start => open.append(prices),
            Some(open) if start < open.bar.start => {
                if start == open.bar.start.saturating_sub(self.length) {
                    self.apply_late(prices);
                }
            }
            _ => self.begin(prices),
        }
    }

    fn begin(&mut self, prices: &TimedBar<B>) {
        if self.newest.is_empty() {
            self.first = prices.bar.start;
        }
        let gap = std::mem::take(&mut self.gap_before_next);
        reserve_one(&mut self.newest, TIMED_BARS_MAX + 1);
        self.newest.push_back(TimedBar { bar: Bar { gap, ..prices.bar }, ..*prices });
        self.bound();
    }

    /// Adds prices to the interval before the open bar. This interval has a bar only if it already had a price.
    fn apply_late(&mut self, prices: &TimedBar<B>) {
        let revision = u32::try_from(prices.bar.count).unwrap_or(u32::MAX);
        let late = TimedBar { bar: Bar { revision, ..prices.bar }, ..*prices };
        let open = self.newest.len() - 1;
        match open.checked_sub(1).map(|previous| &mut self.newest[previous]) {
            Some(previous) if previous.bar.start == late.bar.start => previous.append(&late),
            _ => {
                self.newest.insert(open, late);
                self.bound();
            }
        }
    }

    fn bound(&mut self) {
        if !self.restored.is_empty() {
            let oldest = self.oldest_start().unwrap_or(i64::MAX);
            self.restored.truncate(self.restored.before(oldest.saturating_add(1)));
        }
        while self.newest.len() > TIMED_BARS_MAX.min(self.bars_max) {
            let Some(complete) = self.newest.pop_front() else { break };
            self.older.push(complete.whole().any());
        }
        self.shorten(self.bars_max);
    }

    /// Removes the oldest bars beyond a number from the memory.
    pub(super) fn shorten(&mut self, kept: usize) {
        let own = self.older.len() + self.newest.len();
        if self.restored.len() + own <= kept {
            return;
        }
        let earlier = self.restored.before(self.oldest_start().unwrap_or(i64::MAX));
        let excess = (earlier + own).saturating_sub(kept);
        self.is_shortened |= excess > 0;
        let is_incomplete =
            !self.restored.is_empty() || self.missing_history && self.older.oldest() <= Some(self.first);
        if excess > earlier && is_incomplete {
            let first = self.older.get(0).map(self.completion());
            first.into_iter().for_each(|first| self.older.put(first.any()));
            self.restored.truncate(earlier);
        }
        self.overflow.take_oldest(&mut self.restored, excess.min(earlier));
        self.overflow.take_oldest(&mut self.older, excess.saturating_sub(earlier));
    }

    /// Marks the next bar.
    pub(super) fn mark_next(&mut self) {
        self.gap_before_next = true;
    }

    /// Marks the open bar and the next one. Returns whether one of them had no mark yet.
    pub(super) fn mark_gap(&mut self) -> bool {
        let is_open_marked = self.newest.back_mut().is_none_or(|open| std::mem::replace(&mut open.bar.gap, true));
        !std::mem::replace(&mut self.gap_before_next, true) || !is_open_marked
    }

    /// All bars of this node with their edges, where these are known.
    pub(super) fn timed_bars(&self) -> impl Iterator<Item = TimedBar<B>> {
        let older = self.older.iter_as().map(TimedBar::untimed);
        older.chain(self.newest.iter().copied())
    }

    /// Puts earlier bars from another node in front. The result is the same as if all prices had arrived here.
    pub(super) fn prepend(&mut self, earlier: &Self) {
        self.is_shortened |= earlier.oldest_start() > Some(earlier.first);
        self.prepend_bars(earlier);
        self.restore(earlier.restored.iter_as().collect());
        self.keep_mark_of(earlier);
    }

    /// Keeps those prepended bars for the store that the memory had no place for.
    pub(super) fn keep_for_store(&mut self, earlier: &Self) {
        let oldest = self.oldest().unwrap_or(i64::MAX);
        let left_out = earlier.timed_bars().map(|timed| timed.whole().any()).take_while(|any| any.bar.start < oldest);
        self.overflow.take_past(left_out.collect());
    }

    fn prepend_bars(&mut self, earlier: &Self) {
        let Some(newest) = earlier.newest_start() else {
            self.missing_history &= earlier.missing_history;
            return;
        };
        // A node that was paused can get its symbol back while it still has the first part, which may lack its own history since a crash.
        let has_first_part = earlier.missing_history && self.oldest_start() < earlier.oldest_start();
        // Otherwise there are older bars on this node, and it is unknown which prices would have been too late.
        let continues_earlier = self.is_empty() || self.missing_history && !has_first_part;
        if continues_earlier {
            (self.missing_history, self.first) = (earlier.missing_history, earlier.first);
        } else if B::PRICE == BarPrice::Mid {
            self.first = self.first.min(earlier.first);
        }
        self.begins_whole = false;
        // A trade is never too late.
        let has_late_quotes = continues_earlier && B::PRICE == BarPrice::Mid;
        let mut gap_before_next = earlier.gap_before_next;
        let mut all: BTreeMap<i64, TimedBar<B>> = earlier.timed_bars().map(|timed| (timed.bar.start, timed)).collect();
        for mut timed in self.timed_bars() {
            let TimedBar { bar, .. } = &mut timed;
            if bar.start > newest {
                bar.gap |= std::mem::take(&mut gap_before_next);
            } else if has_late_quotes && bar.start < newest && !has_gap_from(&all, bar.start) {
                if bar.start < newest.saturating_sub(self.length) {
                    continue;
                }
                bar.revision = u32::try_from(bar.count).unwrap_or(u32::MAX);
            }
            match all.entry(timed.bar.start) {
                Entry::Occupied(mut earlier) => earlier.get_mut().append(&timed),
                Entry::Vacant(place) => drop(place.insert(timed)),
            }
        }
        self.gap_before_next |= gap_before_next;
        self.set_bars(all.into_values().collect());
    }

    /// Replaces all bars except the restored ones.
    fn set_bars(&mut self, mut bars: Vec<TimedBar<B>>) {
        let known = bars.iter().rev().take(TIMED_BARS_MAX).take_while(|timed| timed.edges.is_some()).count();
        let newest = bars.split_off(bars.len() - known.max(CHANGING_BARS.min(bars.len())));
        let room = self.bars_max.saturating_sub(newest.len());
        self.older = bars[bars.len().saturating_sub(room)..].iter().map(|timed| timed.whole().any()).collect();
        self.newest = newest.into();
        self.bound();
    }

    /// Sets merged bars of a shorter length, and the state that belongs to them.
    pub(super) fn set_merged(&mut self, shorter: &Self, merged: Vec<TimedBar<B>>) {
        self.set_bars(merged);
        (self.missing_history, self.first) = (shorter.missing_history, self.start_of(shorter.first));
        self.gap_before_next = shorter.gap_before_next;
    }

    pub(super) fn parts(&self) -> SeriesParts<B> {
        SeriesParts {
            bars: self.timed_bars().map(TimedBar::whole).collect(),
            edges: self.newest.iter().map(|timed| timed.edges.unwrap_or_default()).collect(),
            missing_history: self.missing_history,
            first: self.first,
            gap_before_next: self.gap_before_next,
            restored: self.restored.iter_as().collect(),
        }
    }

    /// Sets the fields of an empty series. Returns `false` if they are invalid. Series from other nodes must be checked.
    pub(super) fn set_parts(&mut self, parts: SeriesParts<B>) -> bool {
        let is_valid = |bars: &[B]| {
            let is_in_order = bars.windows(2).all(|pair| pair[0].start() < pair[1].start());
            is_in_order && bars.iter().all(|bar| self.start_of(bar.start()) == bar.start())
        };
        let SeriesParts { bars, edges, missing_history, first, gap_before_next, restored } = parts;
        let has_edges = (bars.len().min(CHANGING_BARS)..=bars.len()).contains(&edges.len());
        if !has_edges || !is_valid(&bars) || !is_valid(&restored) {
            return false;
        }
        let edges = std::iter::repeat_n(None, bars.len() - edges.len())
            .chain(edges.into_iter().map(|edges| (edges != Edges::default()).then_some(edges)));
        self.set_bars(
            bars.into_iter().zip(edges).map(|(bar, edges)| TimedBar { edges, ..TimedBar::untimed(bar) }).collect(),
        );
        self.restored = self.useful_restored(&restored).iter().map(|bar| bar.any()).collect();
        (self.missing_history, self.first, self.gap_before_next) = (missing_history, first, gap_before_next);
        true
    }

    /// The number of bars in memory, without those that only wait for the store.
    pub(super) fn len(&self) -> usize {
        self.restored.before(self.oldest_start().unwrap_or(i64::MAX)) + self.older.len() + self.newest.len()
    }

    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        let Self {
            length: _,
            bars_max: _,
            is_shortened,
            older,
            newest,
            missing_history,
            first,
            gap_before_next,
            begins_whole,
            restored,
            known_from,
            built_from,
            overflow,
        } = self;
        io.flags([is_shortened, missing_history, gap_before_next, begins_whole]);
        if B::PRICE == BarPrice::Trade {
            io.time(known_from);
            io.time(built_from);
        }
        io.time(first);
        io.list(newest, TimedBar::blank(), Transfer::timed_bar);
        io.bars(older);
        io.bars(restored);
        overflow.transfer(io);
    }

    /// The allocated memory in bytes.
    pub(super) fn capacity_bytes(&self) -> usize {
        let compact = self.older.capacity_bytes() + self.restored.capacity_bytes() + self.overflow.capacity_bytes();
        compact + self.newest.capacity() * size_of::<TimedBar<B>>()
    }
}

/// Whether the first bar from this time on has a gap. Prices of that time are then not late, because they may fill the gap.
fn has_gap_from<B: SeriesBar>(bars: &BTreeMap<i64, TimedBar<B>>, time: i64) -> bool {
    bars.range(time..).next().is_some_and(|(_, timed)| timed.bar.gap)
}

#[test]
fn saved_copy_of_a_shortened_series_counts_once() {
    let length = super::Interval::Minute.micros();
    let mut series = Series::<Bar>::new(length, 100, false);
    series.missing_history = true;
    (0..20).for_each(|minute| {
        series.apply(&TimedBar::new(minute * length, minute * length, tickwire_quotes::Decimal::ZERO, ()))
    });
    let saved: Vec<_> = series.newest_first().collect();
    series.shorten(10);
    series.restore(saved.clone());
    assert_eq!(series.newest_first().collect::<Vec<_>>(), saved);
}
