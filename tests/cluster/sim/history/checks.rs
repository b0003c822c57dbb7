//! Compares disks and charts with what was published.

use std::collections::BTreeMap;

use tickwire_bars::{BarsQuery, CompactBars, Interval};
use tickwire_history::keys::{PRICES, series_of};
use tickwire_market::Symbol;

use super::{BarDisks, NodeBars, disk::Disk, node::Chart};

const INTERVALS: [Interval; 3] = [Interval::Minute, Interval::Hour, Interval::Day];

/// The number of prices in each bar, by its start.
type Counts = BTreeMap<i64, u64>;

/// A symbol, the name of a price, and an interval.
type SeriesName = (Symbol, &'static str, Interval);

#[derive(Default)]
pub(super) struct Checks {
    /// Every symbol has a quote and a trade at each of these times.
    pub(super) published: Vec<i64>,
    /// Whether a fault may have cost a part of a bar for good.
    pub(super) may_lack_parts: bool,
    /// What each disk had at the last look.
    pub(super) saved: BTreeMap<String, BTreeMap<SeriesName, Counts>>,
}

impl Checks {
    /// No bar leaves a disk, or shrinks there.
    pub(super) fn check_disks(&mut self, disks: &BarDisks) {
        for (name, disk) in disks.by_name.lock().iter() {
            let now = contents(disk);
            for (series, counts) in self.saved.get(name).into_iter().flatten() {
                let left =
                    counts.iter().find(|(start, count)| now.get(series).and_then(|it| it.get(start)) < Some(count));
                assert!(left.is_none(), "{series:?}: {left:?} has left the disk of {name}");
            }
            self.saved.insert(name.clone(), now);
        }
    }

    /// Checks whole charts, and short ones that the memory answers alone.
    pub(super) async fn check_charts(&self, owner: &NodeBars, symbol: &Symbol) {
        for (price, interval) in PRICES.into_iter().flat_map(|price| INTERVALS.map(|interval| (price, interval))) {
            for limit in [1_000, 3] {
                let query = BarsQuery { interval, from: Some(super::FIRST_DAY_US), to: None, limit };
                let chart = owner.chart(symbol, price, query).await;
                self.check_chart(&(symbol.clone(), price.name(), interval), &chart, limit);
            }
        }
    }

    fn check_chart(&self, series: &SeriesName, chart: &Chart, limit: usize) {
        let mut published = Counts::new();
        for time in &self.published {
            *published.entry(time - time % series.2.micros()).or_default() += 1;
        }
        let shown: BTreeMap<_, _> = chart.bars.iter().map(|bar| (bar.start, bar)).collect();
        for (start, bar) in &shown {
            let expected = published.get(start).copied().unwrap_or_default();
            assert!(bar.count <= expected, "{series:?} counts twice at {start}: {} of {expected}", bar.count);
        }
        if chart.names_missing_node {
            return;
        }

        let from = shown.keys().next().copied().filter(|_| shown.len() == limit).unwrap_or(i64::MIN);
        for (start, expected) in published.range(from..) {
            let count = shown.get(start).map_or(0, |bar| bar.count);
            let place = || format!("{series:?} has {count} of {expected} at {start} among {limit} bars");

            // The mark is on the bar or on the next one, which may be still to come.
            let next = shown.range(start + 1..).next().map(|(_, bar)| bar);
            let is_marked = shown.get(start).into_iter().chain(next).any(|bar| bar.gap);
            assert!(count == *expected || is_marked || (self.may_lack_parts && next.is_none()), "no mark: {}", place());

            if chart.has_all_stores {
                let saved = self.saved.values().filter_map(|disk| disk.get(series)?.get(start)).max();
                assert!(saved <= Some(&count), "a saved bar is hidden: {}", place());
                assert!(count == *expected || self.may_lack_parts, "saved parts do not add up: {}", place());
            }
        }
    }
}

/// The largest version of each bar.
fn contents(disk: &Disk) -> BTreeMap<SeriesName, Counts> {
    let mut contents = BTreeMap::<_, Counts>::new();
    for row in disk.rows.lock().values() {
        let (price, symbol) = series_of(&row.key).unwrap();
        for interval in INTERVALS {
            for bar in CompactBars::from_rows(interval, [row.value.clone()]).0.iter() {
                let count =
                    contents.entry((symbol.clone(), price.name(), interval)).or_default().entry(bar.start).or_default();
                *count = bar.count.max(*count);
            }
        }
    }
    contents
}
