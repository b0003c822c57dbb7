//! Changes any bar of a series. Only bars of trades need this: a quote is too late for all but the newest bars.

use std::ops::Range;

use tickwire_quotes::Decimal;

use super::Series;
use crate::{
    Bar, SeriesBar,
    timed::TimedBar,
    trade_input::{BarTrade, TradeRole},
};

impl<B: SeriesBar> Series<B> {
    /// Whether the bar at `start` can change. Its row in the store, which begins at `row`, is then written again and needs all of its bars.
    pub(crate) fn can_change(&self, start: i64, row: i64) -> bool {
        !self.is_shortened && self.restored.len() + self.older.len() + self.newest.len() < self.bars_max
            || self.oldest().is_some_and(|oldest| oldest <= row)
            || self.newest_start().is_some_and(|newest| newest <= start)
    }

    /// The bars of this node that start in a range of time.
    pub(crate) fn timed_in(&self, time: Range<i64>) -> impl Iterator<Item = TimedBar<B>> {
        let positions = self.older.before(time.start)..self.older.before(time.end);
        let older = self.older.range(positions).map(TimedBar::untimed);
        older.chain(self.newest.iter().copied().filter(move |timed| time.contains(&timed.bar.start)))
    }

    pub(crate) fn timed_at(&self, start: i64) -> Option<TimedBar<B>> {
        self.timed_in(start..start.saturating_add(1)).next()
    }

    /// The store may have rows before this time that were not loaded, even if the folder of a former owner has brought older bars.
    pub(crate) fn unloaded_before(&self) -> Option<i64> {
        let loaded = self.length.saturating_mul(self.bars_max.try_into().unwrap_or(i64::MAX));
        Some(self.restored.newest()?.saturating_sub(loaded))
    }

    /// The prices of the bars that start in a range of time, with their restored parts.
    pub(crate) fn prices_in(&self, time: Range<i64>) -> impl Iterator<Item = TimedBar> {
        let end = self.restored.before(time.end.min(self.oldest_start().unwrap_or(i64::MAX)));
        let restored = self.restored.range::<B>(self.restored.before(time.start).min(end)..end);
        let complete = self.completion();
        let own = self.timed_in(time).map(move |own| TimedBar { bar: *complete(own.whole()).bar(), ..own.prices() });
        restored.map(|bar| TimedBar::untimed(*bar.bar())).chain(own)
    }

    pub(crate) fn prices_at(&self, start: i64) -> Option<TimedBar> {
        self.prices_in(start..start.saturating_add(1)).next()
    }

    pub(crate) fn restored_at(&self, start: i64) -> Option<B> {
        self.restored.get::<B>(self.restored.before(start)).filter(|bar| bar.start() == start)
    }

    /// Sets the close of a bar, if the bar can have a trade at this price.
    pub(crate) fn set_close(&mut self, start: i64, close: Decimal) {
        let is_due = |TimedBar { bar, .. }: TimedBar| bar.close != close && (bar.low..=bar.high).contains(&close);
        if self.oldest() > Some(start) || !self.prices_at(start).is_some_and(is_due) {
            return;
        }
        if let Some(part) = self.timed_at(start) {
            // The trade that has changed the close has marked the row for the store.
            self.put(TimedBar { bar: Bar { close, ..part.bar }, ..part }, i64::MAX);
        }
    }

    /// The bar at `start` with or without a trade. `None` if it cannot have had the trade.
    pub(crate) fn changed(&self, start: i64, trade: &BarTrade) -> Option<TimedBar<B>> {
        let known = self.timed_at(start);
        let mut timed = match (trade.role, known) {
            (TradeRole::Removed, _) => known?.without(trade)?,
            (_, Some(known)) => known.with_late(trade),
            (_, None) => TimedBar::of_trade(start, trade, None),
        };
        let is_revised = match trade.role {
            TradeRole::New => self.newest_start().is_some_and(|newest| newest > start),
            TradeRole::Replacement => false,
            TradeRole::Removed => true,
        };
        timed.bar.revision = timed.bar.revision.saturating_add(is_revised.into());
        Some(self.flat_if_unpriced(timed))
    }

    /// A bar without prices has the close before.
    fn flat_if_unpriced(&self, mut timed: TimedBar<B>) -> TimedBar<B> {
        let start = timed.bar.start;
        if timed.bar.count == 0
            && let Some(before) = self.newest_first().find(|bar| bar.start() < start)
        {
            let close = before.bar().close;
            timed.bar = Bar { open: close, high: close, low: close, close, ..timed.bar };
        }
        timed
    }

    /// Like [`put`](Self::put), for a restored bar.
    pub(crate) fn put_restored(&mut self, bar: B, row: i64) {
        self.overflow.keep_from(row);
        self.restored.put(bar.any());
    }

    /// Replaces a bar or inserts it. `row` is the start of its row in the store.
    pub(crate) fn put(&mut self, timed: TimedBar<B>, row: i64) {
        let start = timed.bar.start;
        self.overflow.keep_from(row);
        match self.newest.binary_search_by_key(&start, |known| known.bar.start) {
            Ok(position) => self.newest[position] = timed,
            Err(position) if position == self.newest.len() => self.begin(&timed),
            Err(0) if !self.older.is_empty() => self.older.put(timed.whole().any()),
            Err(position) => self.newest.insert(position, timed),
        }
        self.bound();
    }
}
