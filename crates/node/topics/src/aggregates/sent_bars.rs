//! The newest bars of a topic as its subscribers know them. Pure.

use tickwire_bars::{AnyBar, BarPrice, Interval};
use tickwire_history::charts::LastImport;

/// How many bars are kept. A client that joins reads older bars from their owner, which takes less time than this many
/// bars of a second.
const KEPT: usize = 16;

/// The newest bars that were sent, oldest first.
#[derive(Debug)]
pub(super) struct SentBars {
    interval: Interval,
    price: BarPrice,
    bars: Vec<SentBar>,
    /// Older bars that corrections or late trades have changed. Their owner returns them for some seconds.
    revised: Vec<AnyBar>,
    /// The last bar of the last read, if its time was over.
    ended: Option<AnyBar>,
    /// The version of the last import that subscribers know.
    pub(super) import: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SentBar {
    bar: AnyBar,
    /// Whether subscribers do not know yet that the bar is complete.
    is_open: bool,
}

impl SentBar {
    fn start(&self) -> i64 {
        self.bar.bar.start
    }
}

/// A bar that subscribers do not know yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BarChange {
    /// The open bar has changed.
    Open(AnyBar),
    /// A bar is complete, or a late quote or a trade has changed a complete bar.
    Complete(AnyBar),
    /// An import has changed bars that start in this time.
    History { from: i64, to: i64 },
}

impl SentBars {
    /// Begins with the bars that the first subscriber gets.
    pub(super) fn new(interval: Interval, price: BarPrice, bars: &[AnyBar]) -> Self {
        let newest = &bars[bars.len().saturating_sub(KEPT)..];
        let sent =
            newest.iter().zip((0..newest.len()).rev()).map(|(bar, later)| SentBar { bar: *bar, is_open: later == 0 });
        Self { interval, price, bars: sent.collect(), revised: Vec::new(), ended: None, import: 0 }
    }

    pub(super) fn interval(&self) -> Interval {
        self.interval
    }

    pub(super) fn price(&self) -> BarPrice {
        self.price
    }

    /// The start of the oldest bar that can still change. Late quotes can change the bar before the open one, or create
    /// it.
    pub(super) fn changes_from(&self) -> Option<i64> {
        let newest = self.bars.last()?.start().saturating_sub(self.interval.micros());
        let before = self.bars.iter().rev().nth(1).map(|sent| sent.start());
        let open = self.bars.iter().find(|sent| sent.is_open).map(|sent| sent.start());
        [before, open].into_iter().flatten().chain([newest]).min()
    }

    /// Like [`update`](Self::update). After an import, subscribers get its time instead of its bars, except for the
    /// newest one.
    pub(super) fn update_with(&mut self, import: Option<&LastImport>, read: &[AnyBar]) -> Vec<BarChange> {
        let Some(import) = import.filter(|import| import.version > self.import) else { return self.update(read) };
        self.import = import.version;
        let time = import.starts(self.interval);
        let read_from = self.changes_from().unwrap_or(i64::MIN);
        self.bars.retain(|sent| sent.start() >= read_from && read.iter().any(|any| any.bar.start == sent.start()));
        let is_pushed = |change: &BarChange| match change {
            BarChange::Complete(any) => !time.contains(&any.bar.start) || Some(any) == read.last(),
            _ => true,
        };
        let changes = self.update(read).into_iter().filter(is_pushed);
        [BarChange::History { from: time.start, to: time.end }].into_iter().chain(changes).collect()
    }

    /// Takes over the bars since [`changes_from`](Self::changes_from), and returns those that are new or different.
    pub(super) fn update(&mut self, read: &[AnyBar]) -> Vec<BarChange> {
        let kept_from = self.changes_from().min(self.bars.first().map(SentBar::start)).unwrap_or(i64::MIN);
        let (revised, read) = read.split_at(read.partition_point(|any| any.bar.start < kept_from));
        let new = revised.iter().filter(|bar| !self.revised.contains(bar));
        let mut changes: Vec<_> = new.copied().map(BarChange::Complete).collect();
        self.revised = revised.to_vec();
        for (place, bar) in read.iter().enumerate() {
            // The next owner of a symbol can lack the newest bars for a while.
            let can_be_open = self
                .bars
                .last()
                .is_none_or(|last| bar.bar.start > last.start() || (bar.bar.start == last.start() && last.is_open));
            let sent = SentBar { bar: *bar, is_open: place + 1 == read.len() && can_be_open };
            match self.bars.binary_search_by_key(&bar.bar.start, |known| known.start()) {
                Ok(index) if self.bars[index] == sent => continue,
                Ok(index) => self.bars[index] = sent,
                Err(index) => self.bars.insert(index, sent),
            }
            changes.push(if sent.is_open { BarChange::Open(*bar) } else { BarChange::Complete(*bar) });
        }
        self.bars.drain(..self.bars.len().saturating_sub(KEPT));
        changes
    }

    /// Takes the last bar of a read if its time is over. The bar is complete when two reads agree, because the owner
    /// adds prices to bars with a delay.
    pub(super) fn settle(&mut self, ended: Option<&AnyBar>) -> Option<BarChange> {
        let before = std::mem::replace(&mut self.ended, ended.copied());
        let bar = before.filter(|bar| ended == Some(bar))?;
        (self.bars.last() == Some(&SentBar { bar, is_open: true })).then(|| {
            self.complete();
            BarChange::Complete(bar)
        })
    }

    /// Records that subscribers know the newest bar as complete.
    pub(super) fn complete(&mut self) {
        if let Some(newest) = self.bars.last_mut() {
            newest.is_open = false;
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.bars.last().is_some_and(|newest| !newest.is_open)
    }

    /// The newest bars for a client that joins. `read` has older bars; the newest ones are as they were sent, so that
    /// the next changes follow.
    pub(super) fn snapshot(&self, read: &[AnyBar], limit: usize) -> Vec<AnyBar> {
        let sent_from = self.bars.first().map_or(i64::MIN, |sent| sent.start());
        let older = read.iter().take_while(|bar| bar.bar.start < sent_from);
        let mut bars: Vec<_> = older.chain(self.bars.iter().map(|sent| &sent.bar)).copied().collect();
        bars.drain(..bars.len().saturating_sub(limit));
        bars
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use tickwire_bars::Bar;
    use tickwire_market::Decimal;

    use super::*;

    const SECOND: i64 = 1_000_000;

    fn bar(second: i64, count: u64) -> AnyBar {
        let price = Decimal::from_parts(count.into(), 0).unwrap();
        let start = second * SECOND;
        Bar { start, open: price, high: price, low: price, close: price, count, revision: 0, gap: false }.into()
    }

    #[test]
    fn next_bar_completes_the_open_one() {
        let mut sent = SentBars::new(Interval::Second, BarPrice::Mid, &[bar(1, 5), bar(2, 1)]);
        assert_eq!(sent.changes_from(), Some(SECOND));
        assert_eq!(sent.update(&[bar(1, 5), bar(2, 1)]), []);
        assert_eq!(sent.update(&[bar(1, 5), bar(2, 3)]), [BarChange::Open(bar(2, 3))]);
        assert_eq!(
            sent.update(&[bar(1, 5), bar(2, 3), bar(7, 1)]),
            [BarChange::Complete(bar(2, 3)), BarChange::Open(bar(7, 1))]
        );
        assert_eq!(sent.update(&[bar(2, 3), bar(6, 1), bar(7, 1)]), [BarChange::Complete(bar(6, 1))]);
    }

    #[test]
    fn bar_whose_time_is_over_is_completed_once_and_stays_complete() {
        let mut sent = SentBars::new(Interval::Second, BarPrice::Trade, &[bar(1, 1)]);
        assert_eq!(sent.settle(Some(&bar(1, 1))), None);
        assert_eq!(sent.update(&[bar(1, 2)]), [BarChange::Open(bar(1, 2))]);
        assert_eq!(sent.settle(Some(&bar(1, 2))), None, "it still changes");
        assert_eq!(sent.settle(Some(&bar(1, 2))), Some(BarChange::Complete(bar(1, 2))));
        assert_eq!(sent.settle(Some(&bar(1, 2))), None);
        assert_eq!(sent.update(&[bar(1, 3)]), [BarChange::Complete(bar(1, 3))]);
        assert_eq!(sent.update(&[bar(1, 3), bar(5, 1)]), [BarChange::Open(bar(5, 1))]);
    }

    /// The next owner of a symbol gets its earlier bars after its first quotes.
    #[test]
    fn bar_is_completed_as_soon_as_its_owner_has_it_again() {
        let mut sent = SentBars::new(Interval::Second, BarPrice::Mid, &[bar(1, 5), bar(2, 1)]);
        assert_eq!(sent.update(&[bar(9, 1)]), [BarChange::Open(bar(9, 1))]);
        assert_eq!(sent.changes_from(), Some(2 * SECOND));
        assert_eq!(sent.update(&[bar(2, 1), bar(9, 1)]), [BarChange::Complete(bar(2, 1))]);
        assert_eq!(sent.update(&[bar(2, 1), bar(9, 1)]), []);
    }

    #[test]
    fn owner_without_the_newest_bars_takes_nothing_back() {
        let mut sent = SentBars::new(Interval::Second, BarPrice::Mid, &[bar(1, 5), bar(2, 1)]);
        assert_eq!(sent.update(&[bar(1, 5)]), []);
        assert_eq!(sent.update(&[]), []);
        assert_eq!(sent.update(&[bar(1, 5), bar(2, 2)]), [BarChange::Open(bar(2, 2))]);
    }

    #[test]
    fn change_of_an_old_bar_is_sent_once() {
        let mut sent = SentBars::new(Interval::Second, BarPrice::Trade, &[bar(8, 5), bar(9, 1)]);
        assert_eq!(sent.update(&[bar(1, 2), bar(8, 5), bar(9, 1)]), [BarChange::Complete(bar(1, 2))]);
        assert_eq!(sent.update(&[bar(1, 2), bar(8, 5), bar(9, 1)]), []);
        assert_eq!(sent.update(&[bar(1, 3), bar(8, 5), bar(9, 1)]), [BarChange::Complete(bar(1, 3))]);
        let all = [bar(1, 3), bar(4, 1), bar(8, 5), bar(9, 1)];
        assert_eq!(sent.snapshot(&all, 9), all);
    }

    proptest! {
        /// A client that applies all changes to its snapshot has the bars of the owner, whenever it joined.
        #[test]
        fn snapshot_and_changes_give_all_bars(
            quotes in prop::collection::vec((0_i64..3, any::<bool>(), any::<bool>()), 1..200),
            limit in 1_usize..40,
        ) {
            let mut owner = BTreeMap::<i64, u64>::new();
            let mut sent: Option<SentBars> = None;
            let mut client: Option<BTreeMap<i64, AnyBar>> = None;
            let mut second = 0;
            for (step, is_late, is_read) in quotes {
                second += step;
                *owner.entry(if is_late { second - 1 } else { second }).or_default() += 1;
                let all: Vec<_> = owner.iter().map(|(second, count)| bar(*second, *count)).collect();
                if !is_read {
                    continue;
                }
                let Some(sent) = &mut sent else {
                    sent = Some(SentBars::new(Interval::Second, BarPrice::Mid, &all));
                    continue;
                };
                let Some(client) = &mut client else {
                    client = Some(sent.snapshot(&all, limit).iter().map(|bar| (bar.bar.start, *bar)).collect());
                    continue;
                };
                let from = sent.changes_from().unwrap_or(i64::MIN);
                let read: Vec<_> = all.iter().filter(|bar| bar.bar.start >= from).copied().collect();
                for change in sent.update(&read) {
                    let (BarChange::Open(bar) | BarChange::Complete(bar)) = change else { panic!("{change:?}") };
                    client.insert(bar.bar.start, bar);
                }
                let oldest = client.keys().next().copied().unwrap_or(i64::MAX);
                let expected: Vec<_> = all.into_iter().filter(|bar| bar.bar.start >= oldest).collect();
                prop_assert_eq!(client.values().copied().collect::<Vec<_>>(), expected);
            }
        }
    }
}
