//! Checks an import, and finds out what it changes in each interval.

use std::ops::Range;

use tickwire_calendar::{MarketHours, Period};
use tickwire_faults::mutated;

use super::{
    grid::{Grid, round_down},
    longer::{changes, corrected, has_content, merged, rebuilt},
    series::{Entry, ImportedSeries},
};
use crate::{AnyBar, Bar, ImportMutation, Interval, TradeBar, TradeTotals};

/// More than lies between a session and its trading day, also with holidays between them.
const DAY_MARGIN_US: i64 = 16 * Interval::Day.micros();

/// Bars of one series for the past of a symbol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BarImport {
    /// Their length.
    pub interval: Interval,
    /// The bars, oldest first.
    pub bars: Vec<AnyBar>,
    /// The time in which no other bars stay. `None`: existing bars win.
    pub replaced: Option<Range<i64>>,
    /// The parts of that time whose bars stay, such as the weekends between daily files. They are sorted, and do not overlap.
    pub kept: Vec<Range<i64>>,
}

/// What became of the bars in the interval of an import.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ImportCounts {
    /// Bars at times that had none.
    pub added: u64,
    /// Bars that took the place of a different one.
    pub replaced: u64,
    /// Earlier bars that the import does not have.
    pub removed: u64,
    /// Bars that changed nothing.
    pub skipped: u64,
    /// Days whose close has followed their shorter bars.
    pub changed_closes: u64,
}

impl std::ops::AddAssign for ImportCounts {
    fn add_assign(&mut self, other: Self) {
        self.added += other.added;
        self.replaced += other.replaced;
        self.removed += other.removed;
        self.skipped += other.skipped;
        self.changed_closes += other.changed_closes;
    }
}

/// What a symbol has in one interval around the time of an import.
#[derive(Debug)]
pub struct ImportLevel {
    /// The live bars, oldest first.
    pub live: Vec<AnyBar>,
    /// The imported ones.
    pub imported: ImportedSeries,
}

impl ImportLevel {
    /// The version for the changed rows of these levels. It is at least the time of the owner's clock.
    #[must_use]
    pub fn next_version(levels: &[Self], clock: u64) -> u64 {
        let known = levels.iter().filter(|_| !mutated(ImportMutation::VersionFromClock));
        known.map(|level| level.imported.version() + 1).fold(clock, u64::max)
    }

    /// The bars that readers see, newest first.
    fn shown(&self, time: Range<i64>) -> impl Iterator<Item = AnyBar> {
        self.imported.over(newest_first(&self.live, &time), time)
    }

    /// All of them, oldest first.
    fn all_shown(&self) -> Vec<AnyBar> {
        let mut bars: Vec<_> = self.shown(i64::MIN..i64::MAX).collect();
        bars.reverse();
        bars
    }
}

impl BarImport {
    /// The index of the first bar that cannot be imported, and the reason.
    #[must_use]
    pub fn first_invalid(&self, hours: Option<&MarketHours>, now_us: i64) -> Option<(usize, String)> {
        let interval = self.interval;
        let reason = |start: i64| {
            if round_down(start, interval) != start {
                Some(format!("bars of {interval} begin at multiples of {interval} in UTC; import a shorter interval"))
            } else if Grid(hours).end_of(interval, start) > now_us {
                Some("it is not finished yet; remove it, or check its time zone".to_owned())
            } else {
                let is_outside = self.replaced.is_some() && !self.replaces(start);
                is_outside.then(|| "it lies outside of the replaced range".to_owned())
            }
        };
        self.bars.iter().enumerate().find_map(|(index, any)| Some((index, reason(any.bar.start)?)))
    }

    /// What may be wrong in bars that can be imported.
    pub fn doubts(&self, hours: Option<&MarketHours>) -> impl Iterator<Item = &'static str> {
        /// Trades that set no prices can move the average a little beyond low and high.
        const MARGIN: f64 = 1.1;
        let hours = hours.filter(|_| self.interval == Interval::Day);
        let has_closed_days =
            hours.is_some_and(|hours| self.bars.iter().any(|any| !hours.is_trading_day(any.bar.start)));
        let has_odd_turnover = self.bars.iter().any(|&AnyBar { bar, totals }| {
            let plausible = bar.low.to_f64() / MARGIN..=bar.high.to_f64() * MARGIN;
            totals
                .and_then(|totals| TradeBar { bar, totals }.vwap())
                .is_some_and(|vwap| !plausible.contains(&vwap.to_f64()))
        });
        let lowest = self.bars.iter().map(|any| any.bar.low).min();
        let doubts = [
            (
                lowest.is_some_and(tickwire_quotes::Decimal::is_zero),
                "some prices are 0, which market.signed makes a price; if the vendor means a missing one, empty these cells",
            ),
            (
                has_closed_days,
                "some dates are no trading days in the calendar; they are imported, and can become a previous close",
            ),
            (
                has_odd_turnover,
                "some turnovers give a VWAP far outside of low and high; correct them, or leave them empty",
            ),
        ];
        doubts.into_iter().filter_map(|(holds, doubt)| holds.then_some(doubt))
    }

    /// Ends the replaced time before the open bar. If that were removed, its further trades would be hidden.
    pub fn keep_unfinished(&mut self, hours: Option<&MarketHours>, now_us: i64) {
        let length = self.interval.micros();
        let present = round_down(now_us, self.interval);
        // A trading day can end on the date before or after its own in UTC.
        let open =
            (-1..2).map(|step| present + step * length).find(|it| Grid(hours).end_of(self.interval, *it) > now_us);
        if let Some(time) = &mut self.replaced {
            time.end = time.end.min(open.unwrap_or(present + 2 * length)).max(time.start);
        }
    }

    /// Leaves out all bars that were not finished at a time.
    pub fn end_at(&mut self, hours: Option<&MarketHours>, time_us: i64) {
        self.bars.retain(|any| Grid(hours).end_of(self.interval, any.bar.start) <= time_us);
        self.keep_unfinished(hours, time_us);
    }

    /// Removes the bars in which the market is closed, and returns their number. Days stay: a calendar knows less of the past than their table.
    pub fn remove_closed(&mut self, hours: Option<&MarketHours>) -> usize {
        let (interval, before) = (self.interval, self.bars.len());
        let mut session = None::<Period>;
        self.bars.retain(|&AnyBar { bar: Bar { start, .. }, .. }| {
            let time = start..start.saturating_add(interval.micros());
            session = session.filter(|it| it.contains(start)).or_else(|| Grid(hours).session_in(time));
            interval == Interval::Day || session.is_some()
        });
        before - self.bars.len()
    }

    /// Adds an empty bar with a gap for each of the sorted starts at which a finished bar belongs, and returns their number. It repeats the close
    /// before it, which for the first ones is that of `earlier`. It never takes the place of an existing bar.
    pub fn mark_skipped(
        &mut self,
        starts: &[i64],
        earlier: Option<AnyBar>,
        hours: Option<&MarketHours>,
        now_us: i64,
    ) -> usize {
        let interval = self.interval;
        let is_open = |start: i64| match interval {
            Interval::Day => hours.is_none_or(|hours| hours.is_trading_day(start)),
            _ => Grid(hours).session_in(start..start.saturating_add(interval.micros())).is_some(),
        };
        let is_due = |&start: &i64| {
            round_down(start, interval) == start && is_open(start) && Grid(hours).end_of(interval, start) <= now_us
        };
        let mark = |start: i64| {
            let next = self.bars.binary_search_by_key(&start, |any| any.bar.start).err()?;
            let before = self.bars[..next].last().copied().or(earlier).map(|any| (any.bar.close, any.totals));
            let (close, totals) = before.or_else(|| self.bars.first().map(|any| (any.bar.open, any.totals)))?;
            let bar = Bar { start, open: close, high: close, low: close, close, count: 0, revision: 0, gap: true };
            Some(AnyBar { bar, totals: totals.map(|_| TradeTotals::ZERO) })
        };
        let mut marks: Vec<_> = starts.iter().copied().filter(is_due).filter_map(mark).collect();
        marks.dedup();
        self.bars.extend(&marks);
        self.bars.sort_by_key(|any| any.bar.start);
        marks.len()
    }

    fn replaces(&self, start: i64) -> bool {
        let kept = self.kept.get(self.kept.partition_point(|kept| kept.end <= start));
        self.replaced.as_ref().is_some_and(|time| time.contains(&start)) && kept.is_none_or(|kept| start < kept.start)
    }

    /// The starts that the import can change in its own interval.
    #[must_use]
    pub fn time(&self) -> Range<i64> {
        let starts = self.bars.first().zip(self.bars.last()).map(|(first, last)| (first.bar.start, last.bar.start));
        let of_bars = starts.map(|(first, last)| first..last.saturating_add(self.interval.micros()));
        self.replaced.clone().or(of_bars).unwrap_or_default()
    }

    /// The intervals and times of the levels that [`apply`](Self::apply) needs, from the shortest interval on.
    #[must_use]
    pub fn levels(&self) -> Vec<(Interval, Range<i64>)> {
        let Range { start, end } = self.time();
        let level = |interval: &Interval| match Interval::ALL.get(interval.index() + 1) {
            None | Some(Interval::Day) => start.saturating_sub(DAY_MARGIN_US)..end.saturating_add(DAY_MARGIN_US),
            Some(longer) => round_down(start, *longer)..end.saturating_add(longer.micros()),
        };
        Interval::ALL[self.interval.index()..].iter().map(|interval| (*interval, level(interval))).collect()
    }

    /// Changes the imported bars of all levels.
    pub fn apply(&self, levels: &mut [ImportLevel], hours: Option<&MarketHours>) -> ImportCounts {
        let Some((mut shorter, longer)) = levels.split_first_mut() else { return ImportCounts::default() };
        let grid = Grid(hours);
        let mut before = shorter.all_shown();
        let mut counts = self.apply_own(&before, &mut shorter.imported);
        // Unchanged bars count too. So a repeat completes an import of which only some rows were saved.
        let all = newest_first(&before, &self.time()).chain(newest_first(&shorter.live, &self.time()));
        let removable = all.filter(|any| self.replaces(any.bar.start));
        let mut starts: Vec<_> = self.bars.iter().copied().chain(removable).map(|any| any.bar.start).collect();
        for level in longer {
            let interval = level.imported.interval;
            starts.retain(|start| shorter.imported.entry(*start).is_some());
            starts = starts.into_iter().filter_map(|start| grid.start_of(interval, start)).collect();
            starts.sort_unstable();
            starts.dedup();
            let shown = level.all_shown();
            for start in &starts {
                let parts = grid.parts_of(interval, *start);
                let length = shorter.imported.interval.micros();
                let edges = [parts.start, parts.end.saturating_sub(length)];
                let parts = Parts {
                    edges: edges.map(|edge| shorter.shown(edge..edge.saturating_add(length)).next().is_some()),
                    live: merged(newest_first(&shorter.live, &parts)),
                    before: merged(newest_first(&before, &parts)),
                    after: merged(shorter.shown(parts)),
                };
                self.apply_longer(level, *start, &parts);
                if interval == Interval::Day && self.replaced.is_some() {
                    let days = bar_at(&shown, *start).zip(level.imported.entry(*start).and_then(|entry| entry.bar));
                    // A later part of the same import can continue the day.
                    let is_changed = |(old, new): (AnyBar, AnyBar)| {
                        old.bar.close != new.bar.close && counts.replaced + counts.removed > 0
                    };
                    counts.changed_closes += u64::from(days.is_some_and(is_changed));
                }
            }
            (shorter, before) = (level, shown);
        }
        counts
    }

    fn apply_own(&self, before: &[AnyBar], imported: &mut ImportedSeries) -> ImportCounts {
        let mut counts = ImportCounts::default();
        for new in &self.bars {
            let known = bar_at(before, new.bar.start);
            match known.filter(has_content) {
                _ if new.is_gap_mark() && known.is_some() => continue,
                None if new.is_gap_mark() => {}
                Some(known) if self.replaced.is_none() || is_same(&known, new) => {
                    counts.skipped += 1;
                    continue;
                }
                Some(_) => counts.replaced += 1,
                None => counts.added += 1,
            }
            imported.set(new.bar.start, Entry { bar: Some(revision_of(known, *new)), built: None });
        }
        let replaced = self.replaced.iter().flat_map(|time| newest_first(before, time));
        for old in replaced.filter(|old| self.replaces(old.bar.start) && bar_at(&self.bars, old.bar.start).is_none()) {
            counts.removed += 1;
            imported.set(old.bar.start, Entry { bar: None, built: None });
        }
        counts
    }

    fn apply_longer(&self, level: &mut ImportLevel, start: i64, parts: &Parts) {
        let live = bar_at(&level.live, start);
        let entry = level.imported.entry(start);
        let shown = entry.map_or(live, |entry| entry.bar);
        let are_parts_expired = live.as_ref().is_some_and(has_content) && parts.live.is_none();
        let is_independent = are_parts_expired || entry.is_some_and(|entry| entry.built.is_none());
        let Some(own) = shown.filter(|own| is_independent && !own.is_gap_mark()) else {
            let mut bar = parts.after.map(|after| rebuilt(start, live, parts.live, after));
            // Only a repair ends a gap whose place is unknown.
            let keeps_gap = self.replaced.is_none() && has_gap(shown) && !has_gap(parts.before);
            bar.iter_mut().for_each(|any| any.bar.gap |= keeps_gap && parts.before.is_some());
            return level.imported.set(start, Entry { bar, built: Some(live.map_or(0, changes)) });
        };
        let after = parts.after.filter(|_| self.replaced.is_some() && parts.after != parts.before);
        if let Some(new) = after.map(|after| corrected(own, parts.before, after, parts.edges)).filter(|new| *new != own)
        {
            level.imported.set(start, Entry { bar: Some(revision_of(Some(own), new)), built: None });
        }
    }
}

/// The merged shorter bars of a bar.
struct Parts {
    /// Whether the first and the last of them exist.
    edges: [bool; 2],
    live: Option<AnyBar>,
    /// As readers see them before the import, and after it.
    before: Option<AnyBar>,
    after: Option<AnyBar>,
}

pub(super) fn has_gap(bar: Option<AnyBar>) -> bool {
    bar.is_some_and(|any| any.bar.gap)
}

fn revision_of(known: Option<AnyBar>, new: AnyBar) -> AnyBar {
    let revision = known.map_or(0, |known| known.bar.revision.saturating_add(1));
    AnyBar { bar: Bar { revision, ..new.bar }, ..new }
}

/// Whether a bar already has all that a table says. Most tables lack the turnover and the number of trades.
fn is_same(known: &AnyBar, new: &AnyBar) -> bool {
    let has_sums = known.totals.zip(new.totals).is_none_or(|(known, new)| {
        known.volume == new.volume
            && (new.turnover.is_zero() || known.turnover == new.turnover)
            && (new.trades <= 1 || known.trades == new.trades)
    });
    has_sums && Bar { count: new.bar.count, revision: new.bar.revision, ..known.bar } == new.bar
}

fn bar_at(bars: &[AnyBar], start: i64) -> Option<AnyBar> {
    bars.binary_search_by_key(&start, |any| any.bar.start).ok().map(|index| bars[index])
}

fn newest_first<'a>(bars: &'a [AnyBar], time: &Range<i64>) -> impl Iterator<Item = AnyBar> + use<'a> {
    let before = |time: i64| bars.partition_point(|any| any.bar.start < time);
    bars.get(before(time.start)..before(time.end)).unwrap_or_default().iter().rev().copied()
}
