//! Finds the bars of a symbol, and touches little memory for a quote and none for a symbol without quotes.

use tickwire_pubsub::unstable::DenseMap;

use super::{
    Bar, BarPrice, SeriesBar, TradeBar,
    activity::{QuotePrices, SecondSpreads},
    builder::Applied,
    saved::Saving,
    symbol::SymbolBars,
    timed::TimedBar,
    trade_input::{BarTrade, TradeRole},
};
use crate::Symbol;

/// The bars of many symbols.
///
/// The bars of a symbol take kilobytes, and are rarely in the cache of the processor when its next quote arrives. So the table has only the open second
/// and the time of the next save. Everything else is behind a pointer.
#[derive(Debug)]
pub(super) struct SymbolTable<B: SeriesBar = Bar> {
    entries: DenseMap<Symbol, SymbolEntry<B>>,
    /// No entry has an earlier [`save_at`](SymbolEntry::save_at).
    save_at: i64,
    /// The result of [`memory`](Self::memory). `None` if it may have changed.
    memory: Option<usize>,
}

#[derive(Debug)]
struct SymbolEntry<B: SeriesBar> {
    /// The open second, which is missing in `bars` while it is here. The bars already count as changed, so further prices need not touch them.
    second: Option<TimedBar<B>>,
    /// The spreads of that second, which are missing in `bars` too.
    spreads: Option<SecondSpreads>,
    /// There is nothing to save before this time.
    save_at: i64,
    bars: Box<SymbolBars<B>>,
}

impl SymbolTable {
    /// Adds a quote. `None` if the symbol is not in the table.
    #[inline]
    pub(super) fn apply(&mut self, symbol: &Symbol, ts: i64, prices: QuotePrices) -> Option<Applied> {
        let to_second = |second: &mut TimedBar, spreads: &mut Option<SecondSpreads>| {
            second.add(ts, prices.mid);
            if let Some((spreads, spread_bp)) = spreads.as_mut().zip(prices.spread_bp) {
                spreads.add(ts, spread_bp);
            }
        };
        self.apply_with(symbol, Some(ts), to_second, |bars| bars.apply_quote(ts, prices))
    }
}

impl SymbolTable<TradeBar> {
    /// Adds or removes a trade. `None` if the symbol is not in the table.
    #[inline]
    pub(super) fn apply_trade(&mut self, symbol: &Symbol, trade: &BarTrade) -> Option<Applied> {
        let ts = (trade.role != TradeRole::Removed).then_some(trade.ts);
        self.apply_with(symbol, ts, |second, _| second.add_trade(trade), |bars| bars.apply_trade(trade))
    }
}

impl<B: SeriesBar> Default for SymbolTable<B> {
    fn default() -> Self {
        Self { entries: DenseMap::default(), save_at: 0, memory: None }
    }
}

impl<B: SeriesBar> SymbolTable<B> {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn contains(&self, symbol: &Symbol) -> bool {
        self.entries.contains_key(symbol)
    }

    pub(super) fn saving(&self, symbol: &Symbol) -> Option<&Saving> {
        self.entries.get(symbol).map(|entry| &entry.bars.saving)
    }

    /// Adds to the open second if `ts` lies in it, and else to the bars. `None` if the symbol is not in the table.
    #[inline]
    fn apply_with(
        &mut self,
        symbol: &Symbol,
        ts: Option<i64>,
        to_second: impl FnOnce(&mut TimedBar<B>, &mut Option<SecondSpreads>),
        to_bars: impl FnOnce(&mut SymbolBars<B>) -> Applied,
    ) -> Option<Applied> {
        let entry = self.entries.get_mut(symbol)?;
        if let Some(second) = &mut entry.second
            && ts.is_some_and(|ts| second.is_second_of(ts))
        {
            to_second(second, &mut entry.spreads);
            return Some(Applied::Added);
        }
        let applied = entry.apply_to_bars(to_bars);
        self.save_at = self.save_at.min(entry.save_at);
        self.memory = None;
        Some(applied)
    }

    pub(super) fn get_mut(&mut self, symbol: &Symbol) -> Option<&mut SymbolBars<B>> {
        self.note_change();
        self.entries.get_mut(symbol).map(SymbolEntry::bars_mut)
    }

    pub(super) fn get_or_insert_with(
        &mut self,
        symbol: &Symbol,
        new: impl FnOnce() -> SymbolBars<B>,
    ) -> &mut SymbolBars<B> {
        self.note_change();
        let entry = || SymbolEntry { second: None, spreads: None, save_at: i64::MIN, bars: Box::new(new()) };
        self.entries.entry(symbol.clone()).or_insert_with(entry).bars_mut()
    }

    pub(super) fn remove(&mut self, symbol: &Symbol) -> Option<SymbolBars<B>> {
        self.note_change();
        let mut entry = self.entries.swap_remove(symbol)?;
        entry.return_second();
        Some(*entry.bars)
    }

    pub(super) fn for_each(&mut self, visit: impl FnMut(&mut SymbolBars<B>)) {
        self.note_change();
        self.entries.values_mut().map(SymbolEntry::bars_mut).for_each(visit);
    }

    /// Visits the symbols that may have something to save at this time.
    pub(super) fn for_each_due(&mut self, now: i64, mut visit: impl FnMut(&Symbol, &mut SymbolBars<B>)) {
        if now < self.save_at {
            return;
        }
        let mut earliest = i64::MAX;
        for (symbol, entry) in &mut self.entries {
            if entry.save_at <= now {
                visit(symbol, entry.bars_mut());
                entry.save_at = entry.bars.saving.due_at();
            }
            earliest = earliest.min(entry.save_at);
        }
        self.save_at = earliest;
        self.memory = None;
    }

    /// The memory of all bars in bytes.
    pub(super) fn memory(&mut self) -> usize {
        let entries = &self.entries;
        let bytes = |entry: &SymbolEntry<B>| size_of::<SymbolEntry<B>>() + entry.bars.memory();
        *self.memory.get_or_insert_with(|| entries.values().map(bytes).sum())
    }

    fn note_change(&mut self) {
        self.save_at = i64::MIN;
        self.memory = None;
    }
}

impl<B: SeriesBar> SymbolEntry<B> {
    /// Adds a price that does not belong to `second`.
    fn apply_to_bars(&mut self, apply: impl FnOnce(&mut SymbolBars<B>) -> Applied) -> Applied {
        self.return_second();
        let applied = apply(&mut self.bars);
        if applied != Applied::OutsideSessions {
            self.bars.saving.changed();
            let open = self.bars.open_second().as_ref().map(|second| second.bar.start);
            if B::PRICE == BarPrice::Mid || !open.is_some_and(|start| self.bars.waiting.needs_trades_at(start)) {
                self.second = self.bars.open_second().take();
                self.spreads = open.and_then(|start| self.bars.spreads.take_second(start));
            }
        }
        self.save_at = self.bars.saving.due_at();
        applied
    }

    /// The bars with all prices. The caller may change anything, so the next save looks at them.
    fn bars_mut(&mut self) -> &mut SymbolBars<B> {
        self.return_second();
        self.save_at = i64::MIN;
        &mut self.bars
    }

    fn return_second(&mut self) {
        if let Some(second) = self.second.take() {
            *self.bars.open_second() = Some(second);
            self.bars.spreads.seconds.extend(self.spreads.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Interval, UnsavedBars, builder::Bounds, saved::Budget};
    use super::*;
    use crate::Decimal;

    const SECOND: i64 = Interval::Second.micros();
    const BOUNDS: Bounds = Bounds { bars: [20; Interval::ALL.len()], symbols: 1, is_saved: true };

    fn table_with(symbol: &Symbol) -> SymbolTable {
        let mut table = SymbolTable::default();
        table.get_or_insert_with(symbol, || SymbolBars::new(&BOUNDS, None));
        table
    }

    /// Returns the rows, and how many symbols were visited.
    fn save(table: &mut SymbolTable, now: i64) -> (UnsavedBars, usize) {
        let mut unsaved = UnsavedBars::default();
        let mut budget = Budget::UNLIMITED;
        let mut visits = 0;
        table.for_each_due(now, |symbol, bars| {
            bars.take_unsaved(symbol, now, false, &mut budget, &mut unsaved);
            visits += 1;
        });
        (unsaved, visits)
    }

    #[test]
    fn table_saves_the_rows_of_bars_that_are_visited_every_time() {
        let symbol = Symbol::new("X").unwrap();
        let mut table = table_with(&symbol);
        let mut plain = SymbolBars::<Bar>::new(&BOUNDS, None);
        let mut random = fastrand::Rng::with_seed(5);
        let mut budget = Budget::UNLIMITED;
        let mut now = 86_000 * SECOND;
        for _ in 0..20_000 {
            now += if random.u8(..) == 0 { random.i64(0..400 * SECOND) } else { random.i64(0..SECOND / 5) };
            match random.u8(..100) {
                0 => {
                    table.for_each(SymbolBars::mark_gap);
                    plain.mark_gap();
                }
                1..5 => {
                    let newest = |bars: &mut SymbolBars| bars.series_of(Interval::Second).newest_first().next();
                    assert_eq!(newest(table.get_mut(&symbol).unwrap()), newest(&mut plain));
                }
                5..60 => {
                    let ts = if random.u8(..8) == 0 { now - random.i64(0..3 * SECOND) } else { now };
                    let mid = Decimal::from_parts(random.u128(1..500), 2).unwrap();
                    assert_eq!(table.apply(&symbol, ts, QuotePrices::new(mid, mid)), Some(plain.apply(ts, mid)));
                    plain.saving.changed();
                }
                _ => {
                    let mut expected = UnsavedBars::default();
                    plain.take_unsaved(&symbol, now, false, &mut budget, &mut expected);
                    assert_eq!(save(&mut table, now).0.encode(), expected.encode(), "at {now}");
                }
            }
        }
    }

    #[test]
    fn symbol_without_quotes_is_not_visited_until_a_bar_ends() {
        let symbol = Symbol::new("X").unwrap();
        let mut table = table_with(&symbol);
        table.apply(&symbol, 0, QuotePrices::new(Decimal::ZERO, Decimal::ZERO));
        let mut visits = |seconds: std::ops::Range<i64>| -> usize {
            seconds.map(|second| save(&mut table, second * SECOND).1).sum()
        };
        assert!(visits(0..10) > 0);
        assert_eq!(visits(10..61), 0);
        assert_eq!(visits(61..62), 1, "the minute is complete");
    }

    #[test]
    fn memory_grows_with_the_bars() {
        let symbol = Symbol::new("X").unwrap();
        let mut table = table_with(&symbol);
        let empty = table.memory();
        for second in 0..10 {
            table.apply(&symbol, second * SECOND, QuotePrices::new(Decimal::ZERO, Decimal::ZERO));
        }
        assert!(table.memory() > empty);
        table.remove(&symbol);
        assert_eq!(table.memory(), 0);
    }
}
