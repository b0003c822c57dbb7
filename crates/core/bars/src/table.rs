//! Finds the bars of a symbol, and touches little memory for a quote and none for a symbol without quotes.

mod resting_symbols;

use std::collections::VecDeque;

use tickwire_pubsub::DenseMap;
use tickwire_quotes::Symbol;

use self::resting_symbols::RestingSymbols;
use super::{
    Bar, Interval, SeriesBar, TradeBar,
    activity::{QuotePrices, SecondSpreads},
    builder::{Applied, Bounds},
    resting::{Loss, RestingBars},
    symbol::{PerInterval, SymbolBars},
    timed::TimedBar,
    trade_input::{BarTrade, TradeRole},
};
use crate::Position;

/// A symbol rests after a whole round without a price, unless it is busy.
const ROUND_US: i64 = 2 * Interval::Second.micros();

/// A symbol is busy if a price wakes it within so many rounds of the one before. It then rests only after as many.
const BUSY_ROUNDS: i64 = 30;

/// The most symbols that are awake without being busy. A reader of all symbols, or the first prices of a whole market,
/// wake no more than these at a time.
pub(super) const PASSING_MAX: usize = 512;

/// The most symbols that stay awake because they are busy, until a node knows its memory.
const BUSY_MAX: usize = 10_000;

/// The most resting symbols that one save wakes, so that it holds up no prices.
const SAVED_RESTING_MAX: usize = 2_000;

/// The bars of many symbols. Those of silent symbols [rest](super::resting).
///
/// The bars of a symbol that is awake take kilobytes, and are rarely in the cache of the processor when its next quote
/// arrives. So its entry has only the open second and the time of the next save. Everything else is behind a pointer.
#[derive(Debug)]
pub(super) struct SymbolTable<B: SeriesBar = Bar> {
    bounds: Bounds,
    awake: DenseMap<Symbol, SymbolEntry<B>>,
    resting: RestingSymbols,
    /// The symbols that have woken up last and are not busy, oldest first. Some may rest again already.
    passing: VecDeque<Symbol>,
    pub(super) busy_max: usize,
    round: i64,
    /// No entry has an earlier [`save_at`](SymbolEntry::save_at).
    save_at: i64,
    last_save_us: i64,
}

#[derive(Debug)]
struct SymbolEntry<B: SeriesBar> {
    /// The open second, which is missing in `bars` while it is here. The bars already count as changed, so further prices need not touch them.
    second: Option<TimedBar<B>>,
    /// The spreads of that second, which are missing in `bars` too.
    spreads: Option<SecondSpreads>,
    /// There is nothing to save before this time.
    save_at: i64,
    /// The last round in which a price has reached `bars`.
    priced_round: i64,
    cause: WakeCause,
    bars: Box<SymbolBars<B>>,
}

/// Why a symbol is awake, which decides when it rests.
#[derive(Debug, Clone, Copy)]
enum WakeCause {
    /// It is new, or has got a price after a long time.
    SinglePrice,
    Busy,
    /// Its reader will probably come again. So it rests only when other passing symbols need its place.
    Read,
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
    /// Moves the bars of a symbol to the position after a batch. Returns `false` if they are not at the one before it.
    #[inline]
    pub(super) fn advance(&mut self, symbol: &Symbol, before: Position, after: Position) -> bool {
        let Some(index) = self.awake.get_index_of(symbol).or_else(|| self.wake(symbol, true)) else { return false };
        let entry = &mut self.awake[index];
        if entry.bars.fold.position != before {
            return false;
        }

        entry.bars.fold.position = after;
        entry.priced_round = self.round;
        // Even a trade that reaches no bar needs a new head, or the ledger would have to keep it.
        if !entry.bars.saving.is_changed {
            entry.bars.saving.changed();
            entry.save_at = entry.bars.saving.due_at();
            self.save_at = self.save_at.min(entry.save_at);
        }
        true
    }

    /// Adds or removes a trade. `None` if the symbol is not in the table.
    #[inline]
    pub(super) fn apply_trade(&mut self, symbol: &Symbol, trade: &BarTrade) -> Option<Applied> {
        let ts = (trade.role != TradeRole::Removed).then_some(trade.ts);
        self.apply_with(symbol, ts, |second, _| second.add_trade(trade), |bars| bars.apply_trade(trade))
    }
}

impl<B: SeriesBar> SymbolTable<B> {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            awake: DenseMap::default(),
            resting: RestingSymbols::default(),
            passing: VecDeque::new(),
            busy_max: BUSY_MAX,
            round: 0,
            save_at: 0,
            last_save_us: i64::MIN,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.awake.len() + self.resting.len()
    }

    /// The number of symbols that a save must be ready for.
    pub(super) fn saved_len(&self) -> usize {
        self.awake.len() + self.resting.len().min(BUSY_MAX)
    }

    pub(super) fn contains(&self, symbol: &Symbol) -> bool {
        self.awake.contains_key(symbol) || self.resting.contains(symbol)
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
        let index = self.awake.get_index_of(symbol).or_else(|| self.wake(symbol, true))?;
        let entry = &mut self.awake[index];
        if let Some(second) = &mut entry.second
            && ts.is_some_and(|ts| second.is_second_of(ts))
        {
            to_second(second, &mut entry.spreads);
            return Some(Applied::Added);
        }

        let applied = entry.apply_to_bars(to_bars);
        entry.priced_round = self.round;
        self.save_at = self.save_at.min(entry.save_at);
        Some(applied)
    }

    pub(super) fn get_mut(&mut self, symbol: &Symbol) -> Option<&mut SymbolBars<B>> {
        let index = self.awake.get_index_of(symbol).or_else(|| self.wake(symbol, false))?;
        Some(self.bars_at(index))
    }

    pub(super) fn get_or_insert_with(
        &mut self,
        symbol: &Symbol,
        new: impl FnOnce() -> SymbolBars<B>,
    ) -> &mut SymbolBars<B> {
        let known = self.awake.get_index_of(symbol).or_else(|| self.wake(symbol, false));
        let index = known.unwrap_or_else(|| self.add_passing(symbol, SymbolEntry::new(new(), i64::MIN)));
        self.bars_at(index)
    }

    fn bars_at(&mut self, index: usize) -> &mut SymbolBars<B> {
        self.save_at = i64::MIN;
        self.awake[index].bars_mut()
    }

    pub(super) fn remove(&mut self, symbol: &Symbol) -> Option<SymbolBars<B>> {
        let mut entry = self.awake.swap_remove(symbol).or_else(|| self.take_resting(symbol))?;
        entry.return_second();
        Some(*entry.bars)
    }

    /// Returns the index of a symbol that was resting.
    #[cold]
    fn wake(&mut self, symbol: &Symbol, has_price: bool) -> Option<usize> {
        let entry = self.take_resting(symbol)?;
        if !has_price {
            return Some(self.add_passing(symbol, SymbolEntry { cause: WakeCause::Read, ..entry }));
        }

        if entry.is_priced_within(BUSY_ROUNDS, self.round) && self.awake.len() < self.busy_max {
            return Some(self.awake.insert_full(symbol.clone(), SymbolEntry { cause: WakeCause::Busy, ..entry }).0);
        }
        Some(self.add_passing(symbol, entry))
    }

    fn take_resting(&mut self, symbol: &Symbol) -> Option<SymbolEntry<B>> {
        let (bars, priced_round) = self.resting.remove(symbol)?;
        Some(SymbolEntry::new(bars.wake(&self.bounds), priced_round))
    }

    fn add_passing(&mut self, symbol: &Symbol, entry: SymbolEntry<B>) -> usize {
        if self.passing.len() >= PASSING_MAX
            && let Some((oldest, entry)) = self.passing.pop_front().and_then(|it| self.awake.swap_remove_entry(&it))
        {
            self.rest(oldest, entry, i64::MIN);
        }

        self.passing.push_back(symbol.clone());
        self.awake.insert_full(symbol.clone(), entry).0
    }

    /// Lets a symbol rest if it can. It is not saved before `not_before`.
    fn rest(&mut self, symbol: Symbol, mut entry: SymbolEntry<B>, not_before: i64) {
        if !entry.bars.can_rest() {
            self.save_at = self.save_at.min(entry.save_at);
            // It has lost its place among the passing symbols, so its silence must decide.
            self.awake.insert(symbol, SymbolEntry { cause: WakeCause::SinglePrice, ..entry });
            return;
        }

        entry.return_second();
        let save_at = entry.bars.saving.rows_due_at().max(not_before);
        self.resting.insert(symbol, RestingBars::of(*entry.bars), entry.priced_round, save_at);
    }

    /// Lets the symbols rest that have become silent. Call it often while prices arrive, with the time of the clock.
    pub(super) fn rest_silent(&mut self, now: i64) {
        let round = now.div_euclid(ROUND_US);
        if std::mem::replace(&mut self.round, round) == round {
            return;
        }

        for index in (0..self.awake.len()).rev() {
            let entry = &self.awake[index];
            if entry.is_silent(round)
                && entry.bars.can_rest()
                && let Some((symbol, entry)) = self.awake.swap_remove_index(index)
            {
                self.rest(symbol, entry, i64::MIN);
            }
        }
        self.passing.retain(|symbol| self.awake.contains_key(symbol));
    }

    /// Visits all symbols. That takes microseconds for each resting one.
    pub(super) fn for_each(&mut self, visit: impl FnMut(&mut SymbolBars<B>)) {
        self.for_each_if(|_| true, visit);
    }

    /// Visits the symbols that are awake, and those resting ones for which `needs_visit` says so.
    pub(super) fn for_each_if(
        &mut self,
        needs_visit: impl FnMut(&mut RestingBars) -> bool,
        mut visit: impl FnMut(&mut SymbolBars<B>),
    ) {
        let resting = self.resting.select(needs_visit);
        self.visit_awake(&mut visit);
        resting.into_iter().for_each(|symbol| self.visit_resting(symbol, i64::MIN, |_, bars| visit(bars)));
    }

    fn visit_awake(&mut self, visit: impl FnMut(&mut SymbolBars<B>)) {
        self.save_at = i64::MIN;
        self.awake.values_mut().map(SymbolEntry::bars_mut).for_each(visit);
    }

    fn visit_resting(&mut self, symbol: Symbol, not_before: i64, visit: impl FnOnce(&Symbol, &mut SymbolBars<B>)) {
        if let Some(mut entry) = self.take_resting(&symbol) {
            visit(&symbol, &mut entry.bars);
            self.rest(symbol, entry, not_before);
        }
    }

    /// Visits a symbol, which goes on resting if it does.
    pub(super) fn visit(&mut self, symbol: &Symbol, visit: impl FnOnce(&mut SymbolBars<B>)) {
        match self.awake.get_index_of(symbol) {
            Some(index) => visit(self.bars_at(index)),
            None => self.visit_resting(symbol.clone(), i64::MIN, |_, bars| visit(bars)),
        }
    }

    /// Keeps at most so many bars of each interval in memory. Returns the resting symbols with more, which the caller
    /// must shorten.
    pub(super) fn shorten_awake(&mut self, kept: &PerInterval<usize>) -> Vec<Symbol> {
        // This runs every second while memory is short, and the next save looks at each symbol that it has changed.
        for entry in self.awake.values_mut().filter(|entry| exceeds(entry.bars.lengths(), kept)) {
            entry.bars_mut().shorten(kept);
            self.save_at = i64::MIN;
        }
        self.resting.take_longer(kept)
    }

    /// Whether a symbol [has a backlog](SymbolBars::has_backlog). The search ends with the first one.
    pub(super) fn has_backlog(&mut self) -> bool {
        let mut is_found = false;
        self.visit_awake(|bars| is_found = is_found || bars.has_backlog());

        let mut resting = self.resting.select(|resting| resting.has_backlog).into_iter();
        while !is_found && let Some(symbol) = resting.next() {
            self.visit(&symbol, |bars| is_found = bars.has_backlog());
        }
        is_found
    }

    /// This wakes no symbol, which would hold up the prices of all others.
    pub(super) fn note_loss(&mut self, loss: Loss) {
        self.visit_awake(|bars| loss.apply_to(bars));
        self.resting.note_loss(loss, self.last_save_us);
    }

    /// Visits the symbols that may have something to save at this time. For the last save, it is `i64::MAX`.
    pub(super) fn for_each_due(&mut self, now: i64, mut visit: impl FnMut(&Symbol, &mut SymbolBars<B>)) {
        if self.save_at <= now {
            self.save_at = i64::MAX;
            for (symbol, entry) in &mut self.awake {
                if entry.save_at <= now {
                    visit(symbol, entry.bars_mut());
                    entry.save_at = entry.bars.saving.due_at();
                }
                self.save_at = self.save_at.min(entry.save_at);
            }
        }

        let (due, not_before) = if now == i64::MAX {
            (self.resting.select(|resting| resting.is_changed), i64::MIN)
        } else {
            self.last_save_us = now;
            // A symbol that is still due afterwards goes to the end of the queue.
            (self.resting.due_at(now).take(SAVED_RESTING_MAX).cloned().collect(), now)
        };
        due.into_iter().for_each(|symbol| self.visit_resting(symbol, not_before, &mut visit));
    }

    /// All symbols, beginning with the one that has had no price for the longest time.
    pub(super) fn by_silence(&self) -> Vec<Symbol> {
        let awake = self.awake.iter().map(|(symbol, entry)| (entry.priced_round, symbol));
        let mut all: Vec<_> = self.resting.priced_rounds().chain(awake).collect();
        all.sort_unstable();
        all.into_iter().map(|(_, symbol)| symbol.clone()).collect()
    }

    /// The memory of all bars in bytes.
    pub(super) fn memory(&self) -> usize {
        self.resting.memory() + self.awake.values().map(SymbolEntry::memory).sum::<usize>()
    }

    /// The part of it that one symbol takes.
    pub(super) fn memory_of(&self, symbol: &Symbol) -> usize {
        self.awake.get(symbol).map_or_else(|| self.resting.memory_of(symbol), SymbolEntry::memory)
    }
}

/// Whether an interval has more bars than are kept.
fn exceeds(lengths: PerInterval<usize>, kept: &PerInterval<usize>) -> bool {
    lengths.iter().zip(kept).any(|(length, kept)| length > kept)
}

impl<B: SeriesBar> SymbolEntry<B> {
    fn new(bars: SymbolBars<B>, priced_round: i64) -> Self {
        let cause = WakeCause::SinglePrice;
        Self { second: None, spreads: None, save_at: i64::MIN, priced_round, cause, bars: Box::new(bars) }
    }

    /// Whether its time to rest has come.
    fn is_silent(&self, round: i64) -> bool {
        match self.cause {
            WakeCause::SinglePrice => !self.is_priced_within(1, round),
            WakeCause::Busy => !self.is_priced_within(BUSY_ROUNDS, round),
            WakeCause::Read => false,
        }
    }

    /// Whether it has had a price in the current round, or in so many before it.
    fn is_priced_within(&self, rounds: i64, current: i64) -> bool {
        (current - rounds..=current).contains(&self.priced_round)
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.bars.memory()
    }

    /// Adds a price that does not belong to `second`.
    fn apply_to_bars(&mut self, apply: impl FnOnce(&mut SymbolBars<B>) -> Applied) -> Applied {
        self.return_second();
        let applied = apply(&mut self.bars);
        if applied != Applied::OutsideSessions {
            self.bars.saving.changed();
            let open = self.bars.open_second().as_ref().map(|second| second.bar.start);
            self.second = self.bars.open_second().take();
            self.spreads = open.and_then(|start| self.bars.spreads.take_second(start));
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
    use tickwire_quotes::Decimal;

    use super::{
        super::{UnsavedBars, saved::Budget},
        *,
    };

    const SECOND: i64 = Interval::Second.micros();
    const BOUNDS: Bounds = Bounds { bars: [20; Interval::ALL.len()], symbols: 1, is_saved: true };

    fn table_with(symbol: &Symbol) -> SymbolTable {
        let mut table = SymbolTable::new(BOUNDS);
        table.get_or_insert_with(symbol, || SymbolBars::new(&BOUNDS, None));
        table
    }

    fn rest_all(table: &mut SymbolTable) {
        table.passing.clear();
        for (symbol, entry) in std::mem::take(&mut table.awake) {
            table.rest(symbol, entry, i64::MIN);
        }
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
                    table.note_loss(Loss::Prices);
                    plain.mark_gap();
                }
                1..5 => {
                    let newest = |bars: &mut SymbolBars| bars.series_of(Interval::Second).newest_first().next();
                    assert_eq!(newest(table.get_mut(&symbol).unwrap()), newest(&mut plain));
                }
                5..8 => rest_all(&mut table),
                8..60 => {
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
    fn short_memory_causes_no_save_of_a_symbol_with_few_bars() {
        let symbol = Symbol::new("X").unwrap();
        let mut table = table_with(&symbol);
        table.apply(&symbol, 0, QuotePrices::new(Decimal::ZERO, Decimal::ZERO));
        (0..10).for_each(|second| drop(save(&mut table, second * SECOND)));

        assert_eq!(table.shorten_awake(&BOUNDS.bars), []);
        assert_eq!(save(&mut table, 10 * SECOND).1, 0);
    }

    #[test]
    fn resting_keeps_every_field_of_trade_bars() {
        let mut bars = SymbolBars::<TradeBar>::new(&Bounds { is_saved: false, ..BOUNDS }, None);
        let mut random = fastrand::Rng::with_seed(7);
        for step in 0..300 {
            let mut number = || Decimal::from_parts(random.u128(1..5_000), random.u8(..4)).unwrap();
            let trade = BarTrade {
                price: number(),
                size: number(),
                ts: step * 20 * SECOND - random.i64(0..30 * SECOND),
                accepted_us: step * 20 * SECOND,
                sets_prices: random.u8(..8) > 0,
                role: TradeRole::New,
            };
            bars.apply_trade(&trade);
            bars.saving.changed();
            let mut budget = Budget::UNLIMITED;
            let now = trade.accepted_us + i64::from(random.bool());
            bars.take_unsaved(&Symbol::new("X").unwrap(), now, false, &mut budget, &mut UnsavedBars::default());

            // The period is found again when it is needed.
            let fields = |bars: &SymbolBars<TradeBar>| {
                let text = format!("{bars:?}");
                let (before, rest) = text.split_once("period: Period {").unwrap();
                [before, rest.split_once('}').unwrap().1].concat()
            };
            let awake = fields(&bars);
            bars = RestingBars::of(bars).wake(&Bounds { is_saved: false, ..BOUNDS });
            assert_eq!(fields(&bars), awake);
        }
    }

    fn quote_all(table: &mut SymbolTable, symbols: &[Symbol], ts: i64) {
        table.rest_silent(ts);
        for symbol in symbols {
            if !table.contains(symbol) {
                table.get_or_insert_with(symbol, || SymbolBars::new(&BOUNDS, None));
            }
            table.apply(symbol, ts, QuotePrices::new(Decimal::ZERO, Decimal::ZERO));
        }
    }

    fn market(symbols: usize) -> Vec<Symbol> {
        (0..symbols).map(|number| Symbol::new(&format!("S{number}")).unwrap()).collect()
    }

    #[test]
    fn only_busy_symbols_stay_awake() {
        let symbols = market(2_000);
        let mut table = SymbolTable::new(BOUNDS);
        quote_all(&mut table, &symbols, 0);
        assert_eq!(table.awake.len(), PASSING_MAX);

        (1..6).for_each(|second| quote_all(&mut table, &symbols[..1_500], second * SECOND));
        assert_eq!(table.awake.len(), 1_500);

        table.rest_silent(40 * SECOND);
        assert!(table.awake.len() > 1_400, "a short pause leaves busy symbols awake");

        table.rest_silent(120 * SECOND);
        symbols.iter().for_each(|symbol| assert!(table.get_mut(symbol).is_some()));
        assert_eq!((table.awake.len(), table.len()), (PASSING_MAX, 2_000));

        table.rest_silent(240 * SECOND);
        assert_eq!(table.awake.len(), PASSING_MAX, "the next read of these wakes nothing");
    }

    #[test]
    fn busy_symbols_beyond_their_limit_rest_between_prices() {
        let symbols = market(2_000);
        let mut table = SymbolTable { busy_max: 1_000, ..SymbolTable::new(BOUNDS) };
        (0..5).for_each(|second| quote_all(&mut table, &symbols, second * SECOND));

        assert!(table.awake.len() <= 1_000 + PASSING_MAX, "{}", table.awake.len());
        for symbol in &symbols {
            assert_eq!(table.get_mut(symbol).unwrap().series_of(Interval::Second).len(), 5);
        }
    }

    #[test]
    fn resting_symbol_is_shortened() {
        let symbols = market(1);
        let mut table = SymbolTable::new(Bounds { is_saved: false, ..BOUNDS });
        table.get_or_insert_with(&symbols[0], || SymbolBars::new(&Bounds { is_saved: false, ..BOUNDS }, None));
        (0..20).for_each(|second| quote_all(&mut table, &symbols, second * SECOND));
        table.get_mut(&symbols[0]).unwrap().series();

        for kept in [15, 10] {
            rest_all(&mut table);
            let most = [kept; Interval::ALL.len()];
            assert_eq!(table.shorten_awake(&most), symbols);
            table.visit(&symbols[0], |bars| bars.shorten(&most));
            assert!(table.awake.is_empty());
            assert_eq!(table.get_mut(&symbols[0]).unwrap().lengths()[0], kept);
        }
    }

    #[test]
    fn saves_reach_each_resting_symbol_in_turn() {
        let mut table = SymbolTable::new(BOUNDS);
        quote_all(&mut table, &market(5_000), 0);
        table.rest_silent(60 * SECOND);

        let visits = [0, 1, 2, 3].map(|call| save(&mut table, call).1);
        assert_eq!(visits, [SAVED_RESTING_MAX, SAVED_RESTING_MAX, 1_000, 0]);
    }

    #[test]
    fn repeated_losses_keep_no_resting_symbol_from_its_save() {
        let mut table = SymbolTable::new(BOUNDS);
        quote_all(&mut table, &market(5_000), 0);
        table.rest_silent(60 * SECOND);

        let mut saved = std::collections::BTreeSet::new();
        for (now, loss) in [(1, Loss::AnyRows), (2, Loss::Prices), (3, Loss::Prices)] {
            table.note_loss(loss);
            let rows = save(&mut table, now).0.encode();
            saved.extend(rows.into_iter().map(|row| row.key).filter(|key| key.starts_with(' ')));
        }
        assert_eq!(saved.len(), 5_000);
    }

    #[test]
    fn resumed_archiving_saves_only_the_resting_symbols_with_a_backlog() {
        let symbols = market(3);
        let mut table = SymbolTable::new(BOUNDS);
        quote_all(&mut table, &symbols, 0);
        [0, 1, 2].into_iter().for_each(|day| _ = save(&mut table, day * Interval::Day.micros()));
        table.get_mut(&symbols[1]).unwrap().saving.has_backlog = true;
        rest_all(&mut table);

        table.note_loss(Loss::PausedRows);
        assert!(table.awake.is_empty());

        let (unsaved, visits) = save(&mut table, 3 * Interval::Day.micros());
        assert_eq!((visits, &*unsaved.encode()[0].key), (1, " S1 "));
    }

    #[test]
    fn read_symbol_rests_once_the_store_has_its_bars() {
        let symbols = market(1);
        let mut table = table_with(&symbols[0]);
        rest_all(&mut table);
        table.get_mut(&symbols[0]);
        (0..30).for_each(|row| quote_all(&mut table, &symbols, row * 100 * Interval::Day.micros()));
        rest_all(&mut table);
        assert_eq!(table.awake.len(), 1);

        (0..2).for_each(|now| _ = save(&mut table, now));
        table.rest_silent(i64::MAX);
        assert!(table.awake.is_empty());
    }

    #[test]
    fn resting_symbol_with_one_price_takes_600_bytes() {
        let mut table = SymbolTable::new(BOUNDS);
        let now = 1_800_000_000 * SECOND + 123_456;
        quote_all(&mut table, &market(1), now);
        save(&mut table, now);
        table.rest_silent(now + 60 * SECOND);
        assert!(table.memory() <= 600, "{} bytes", table.memory());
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
