//! Builds bars from mid prices or trades in event time. Pure and exact.

mod reading;
mod room;
mod starting;

use std::{collections::VecDeque, sync::Arc};

use hashbrown::{HashMap, HashSet};
use tickwire_calendar::Calendar;
use tickwire_quotes::Symbol;

use self::{room::Room, starting::Loading};
use super::{
    Bar, BarPrice, BarPrices, Interval, SeriesBar, TradeBar,
    acquiring::{RowOrigin, StoresRead},
    activity::QuotePrices,
    imported::RecentImports,
    metrics as names,
    resting::{Loss, RestingBars},
    saved::{Budget, SavedSymbolBars, UnsavedBars},
    symbol::{PerInterval, SymbolBars, SymbolHours},
    table::{PASSING_MAX, SymbolTable},
    trade_input::{BarTrade, RememberedPrices},
};
use crate::{Activity, DueSymbols, HistoryShare};

/// The most rows of moved symbols that wait for the store, which are about 50 MB. More are dropped and counted.
const LEFT_BEHIND_MAX: usize = 10_000;

/// The bars that stay in memory when it is short: a row of the store and some more, and all that statistics need.
const BARS_MIN: PerInterval<usize> = [70, 130, 130, usize::MAX, 100, 100, 110];

/// The most bars of each interval for a symbol, and the most symbols.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) bars: PerInterval<usize>,
    pub(super) symbols: usize,
    /// Whether there is a store.
    pub(super) is_saved: bool,
}

/// The result for one price.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Applied {
    /// The price was added to at least one bar. A late price may be too late for its second but not for its minute.
    Added,
    /// The price was added, but it is too late for the short bars, or their clock was ahead.
    ToLongBars,
    /// The trade was added or removed, and some of its bars must be built again.
    ToStaleBars,
    /// The price is too late for every bar.
    Late,
    /// The market is closed at the time of the price.
    OutsideSessions,
    /// There is no room for the bars of a further symbol.
    TooManySymbols,
    /// The settings leave this series out for the symbol.
    NotBuilt,
}

/// The bars of many symbols.
#[derive(Debug)]
pub(super) struct BarBuilder<B: SeriesBar = Bar> {
    bounds: Bounds,
    prices: BarPrices,
    calendar: Option<Arc<Calendar>>,
    /// Since when no quote can have been lost with a node.
    since: i64,
    symbols: SymbolTable<B>,
    imports: HashMap<Symbol, Box<RecentImports>>,
    /// Whether the saved bars of all symbols are already here.
    is_restored: bool,
    /// Unsaved bars of symbols that have moved to other nodes.
    left_behind: UnsavedBars,
    /// The symbols whose saving was postponed, in this order. Otherwise the first symbols of the table could take the whole budget for ever.
    postponed: VecDeque<Symbol>,
    is_archive_paused: bool,
    room: Room,
    /// The symbols whose prices have found no room. The market's limit of symbols bounds them.
    refused: HashSet<Symbol>,
    /// Those that have found room since the last save, and need their saved bars.
    readmitted: HashSet<Symbol>,
    /// The symbols whose imported bars have found no room.
    refused_imports: HashSet<Symbol>,
    /// Learns of the symbols whose bars have changed by anything but a record.
    pub(super) revisions: Arc<DueSymbols>,
    /// What the next start of each symbol can use. Only bars of trades have starts.
    loading: HashMap<Symbol, Loading>,
    pub(super) due_starts: Arc<DueSymbols>,
}

impl BarBuilder {
    /// Adds a quote. `ts` is the event time in microseconds.
    #[inline]
    pub(super) fn apply_quote(&mut self, symbol: &Symbol, ts: i64, prices: QuotePrices) -> Applied {
        let applied = self.symbols.apply(symbol, ts, prices);
        applied.unwrap_or_else(|| self.apply_first(symbol, |symbols| symbols.apply(symbol, ts, prices)))
    }

    /// Adds a quote whose bid is also its ask.
    #[cfg(test)]
    pub(super) fn apply(&mut self, symbol: &Symbol, ts: i64, mid: tickwire_quotes::Decimal) -> Applied {
        self.apply_quote(symbol, ts, QuotePrices::new(mid, mid))
    }

    /// The activity of a symbol now. Its volatility begins at `day_from`.
    pub(super) fn activity(&mut self, symbol: &Symbol, now_us: i64, day_from: i64) -> Option<Activity> {
        Some(self.symbols.get_mut(symbol)?.activity(now_us, day_from))
    }
}

impl BarBuilder<TradeBar> {
    /// Adds or removes a trade.
    #[inline]
    pub(super) fn apply_trade(&mut self, symbol: &Symbol, trade: &BarTrade) -> Applied {
        let applied = self.symbols.apply_trade(symbol, trade);
        applied.unwrap_or_else(|| self.apply_first(symbol, |symbols| symbols.apply_trade(symbol, trade)))
    }

    /// Has the ledger check the bars of a time.
    pub(super) fn doubt(&mut self, symbol: &Symbol, ts: i64) {
        if let Some(bars) = self.symbols.get_mut(symbol) {
            bars.doubt_at(ts);
            self.due_starts.add(symbol);
        }
    }

    /// Builds the prices of the bars again that corrections and late trades have changed.
    pub(super) fn rebuild_prices(&mut self, symbol: &Symbol, remembered: &RememberedPrices) {
        if let Some(bars) = self.symbols.get_mut(symbol) {
            bars.rebuild_prices(remembered);
            if !bars.fold.stale.is_empty() {
                self.due_starts.add(symbol);
            }
        }
    }
}

impl<B: SeriesBar> BarBuilder<B> {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            prices: BarPrices::default(),
            calendar: None,
            since: i64::MIN,
            symbols: SymbolTable::new(bounds),
            imports: HashMap::new(),
            is_restored: false,
            left_behind: UnsavedBars::default(),
            postponed: VecDeque::new(),
            is_archive_paused: false,
            room: Room::default(),
            refused: HashSet::new(),
            readmitted: HashSet::new(),
            refused_imports: HashSet::new(),
            revisions: Arc::default(),
            loading: HashMap::new(),
            due_starts: Arc::default(),
        }
    }

    /// Records that quotes before this time may be lost. The first bars of a trading day that began earlier get a gap.
    pub(super) fn set_since(&mut self, since: i64) {
        self.since = since;
        if self.calendar.is_some() {
            let set_at_rest = |resting: &mut RestingBars| {
                resting.hours.iter_mut().for_each(|hours| hours.since = since);
                false
            };
            self.symbols.for_each_if(set_at_rest, |bars| bars.set_since(since));
        }
    }

    /// Sets the trading hours of the symbols, and since when this node has received quotes. Symbols without an entry are always traded.
    pub(super) fn with_calendar(self, calendar: Option<Arc<Calendar>>, since: i64) -> Self {
        Self { calendar, since, ..self }
    }

    /// Sets which symbols get this series.
    pub(super) fn with_prices(self, prices: BarPrices) -> Self {
        Self { prices, ..self }
    }

    fn is_built_for(&self, symbol: &Symbol) -> bool {
        self.prices.includes(symbol, B::PRICE)
    }

    /// Adds something to a symbol that has no bars yet.
    #[cold]
    fn apply_first(&mut self, symbol: &Symbol, apply: impl FnOnce(&mut SymbolTable<B>) -> Option<Applied>) -> Applied {
        if !self.is_built_for(symbol) {
            return Applied::NotBuilt;
        }
        if self.bars_of(symbol).is_none() {
            self.refuse(symbol);
        }
        apply(&mut self.symbols).unwrap_or(Applied::TooManySymbols)
    }

    /// Removes the bars of a symbol that start after a time, because they come from a clock that was wrong. Returns whether there were any.
    pub(super) fn remove_after(&mut self, symbol: &Symbol, time: i64) -> bool {
        let time = self.symbols.get_mut(symbol).map_or(time, |bars| bars.latest_start_at(time));
        let is_after = |bars: &&mut SymbolBars<B>| {
            bars.newest_day() > bars.newest_day_at(time) || bars.newest_second().is_some_and(|newest| newest > time)
        };
        let Some(bars) = self.symbols.get_mut(symbol).filter(is_after) else { return false };
        bars.remove_after(time);
        self.revisions.add(symbol);
        true
    }

    /// The newest day of a symbol that can have a bar at a time.
    pub(super) fn newest_day_at(&self, symbol: &Symbol, time: i64) -> i64 {
        hours_of(&self.calendar, self.since, symbol).map_or(time, |hours| hours.market.newest_day(time))
    }

    /// Removes all bars. The symbols stay, so that [`mark_gap`](Self::mark_gap) still reaches them.
    pub(super) fn clear(&mut self) {
        self.symbols.for_each(|bars| bars.clear(&self.bounds));
    }

    /// The memory of all bars in bytes.
    pub(super) fn memory(&self) -> usize {
        self.symbols.memory() + self.imports.values().map(|recent| recent.capacity_bytes()).sum::<usize>()
    }

    /// Removes the oldest bars beyond a share from the memory. Returns the resting symbols that still have more.
    #[must_use]
    pub(super) fn shorten_awake(&mut self, share: HistoryShare) -> Vec<Symbol> {
        self.symbols.shorten_awake(&self.kept_bars(share))
    }

    /// The same for some of these.
    pub(super) fn shorten(&mut self, symbols: &[Symbol], share: HistoryShare) {
        let kept = self.kept_bars(share);
        for symbol in symbols {
            self.symbols.visit(symbol, |bars| bars.shorten(&kept));
        }
    }

    fn kept_bars(&self, share: HistoryShare) -> PerInterval<usize> {
        std::array::from_fn(|index| share.between(BARS_MIN[index], self.bounds.bars[index]))
    }

    /// Lets silent symbols rest, unless there are so few that it is not worth the work.
    pub(super) fn rest_if_many(&mut self, now: i64) {
        if self.symbols.len() > PASSING_MAX {
            self.rest_silent(now);
        }
    }

    /// Lets silent symbols [rest](super::resting). `now` is the time of the clock.
    pub(super) fn rest_silent(&mut self, now: i64) {
        self.symbols.rest_silent(now);
    }

    /// Records that prices were lost now. The open bars and the next ones may lack some.
    pub(super) fn mark_gap(&mut self) {
        self.symbols.note_loss(Loss::Prices);
    }

    /// The same for one symbol, unless this is its very first price.
    pub(super) fn mark_gap_of(&mut self, symbol: &Symbol) {
        if let Some(bars) = self.symbols.get_mut(symbol)
            && !bars.series()[0].is_empty()
        {
            bars.mark_gap();
            self.revisions.add(symbol);
        }
    }

    /// Records that a price of this time was refused.
    pub(super) fn mark_refused(&mut self, symbol: &Symbol, ts: i64) {
        if let Some(bars) = self.symbols.get_mut(symbol) {
            bars.mark_refused(ts);
        }
    }

    /// Records that the next price of a symbol is the first since the symbol moved to this node.
    pub(super) fn resume(&mut self, symbol: &Symbol) {
        if let Some(bars) = self.symbols.get_mut(symbol) {
            bars.resume();
        } else if !self.is_full_for(symbol) && self.is_built_for(symbol) {
            let create = || SymbolBars::without_history(&self.bounds, hours_of(&self.calendar, self.since, symbol));
            self.symbols.get_or_insert_with(symbol, create);
            self.refused.remove(symbol);
        }
    }

    /// Removes the bars of a symbol, also those that only wait for the store.
    pub(super) fn remove(&mut self, symbol: &Symbol) -> Option<SymbolBars<B>> {
        self.left_behind.forget(symbol);
        self.loading.remove(symbol);
        self.refused.remove(symbol);
        self.symbols.remove(symbol)
    }

    /// Removes the bars of a symbol, which go to another node. This node saves them too, in case that one crashes.
    pub(super) fn hand_over(&mut self, symbol: &Symbol, now: i64) -> Option<SymbolBars<B>> {
        self.refused.remove(symbol);
        let mut bars = self.symbols.remove(symbol)?;
        if bars.fold.is_provisional {
            return Some(bars);
        }
        let waiting: usize = bars.series().iter().map(|series| series.overflow.bars().len()).sum();
        let is_restored = self.is_restored || bars.saving.is_restored;
        // Mere copies leave room for the bars that the next owner does not get.
        let keeps_copy = is_restored && self.bounds.is_saved && self.left_behind.rows() < LEFT_BEHIND_MAX / 2;

        if self.is_archive_paused || self.left_behind.rows() >= LEFT_BEHIND_MAX {
            metrics::counter!(names::UNSAVED).increment(bars.give_up_overflow() as u64);
        } else if waiting > 0 || !bars.fold.patches.is_empty() || (keeps_copy && bars.saving.is_changed) {
            self.leave_behind(symbol, &mut bars, now);
        }
        Some(bars)
    }

    /// Keeps the rows of bars that leave the memory for the next save.
    fn leave_behind(&mut self, symbol: &Symbol, bars: &mut SymbolBars<B>, now: i64) {
        let mut budget = Budget::UNLIMITED;
        bars.saving.leave();
        bars.take_unsaved(symbol, now, true, &mut budget, &mut self.left_behind);
    }

    /// Merges the earlier bars of another node.
    pub(super) fn merge_earlier(&mut self, symbol: &Symbol, mut earlier: SymbolBars<B>) {
        if let Some(later) = self.bars_of(symbol) {
            later.prepend(&mut earlier);
            later.note_revision(i64::MIN);
            self.revisions.add(symbol);
        } else if earlier.newest_second().is_some() {
            self.refuse(symbol);
        }
    }

    /// Takes back bars that were sent to another node. They may have arrived there, so they count like saved bars, which never count twice.
    pub(super) fn take_back(&mut self, symbol: &Symbol, mut sent: SymbolBars<B>) {
        let Some(bars) = self.bars_of(symbol) else { return };
        bars.add_copy(sent.series().each_ref().map(|series| series.newest_first().collect()));
        bars.merge_activity(&sent);
        bars.note_revision(i64::MIN);
        // The symbol may have returned already. Then rows without these bars may have replaced the earlier rows.
        bars.saving.not_saved();
        self.revisions.add(symbol);
    }

    /// Empty bars with the trading hours of a symbol, and with room for this many bars of each interval.
    pub(super) fn empty_past(&self, symbol: &Symbol, bars: usize) -> SymbolBars<B> {
        let bounds = Bounds { bars: [bars; Interval::ALL.len()], symbols: 1, is_saved: false };
        SymbolBars::new(&bounds, hours_of(&self.calendar, self.since, symbol))
    }

    /// The bars of a symbol, which are created if there is room for them.
    pub(super) fn bars_of(&mut self, symbol: &Symbol) -> Option<&mut SymbolBars<B>> {
        if self.is_full_for(symbol) || !self.is_built_for(symbol) {
            return None;
        }
        let create = || SymbolBars::new(&self.bounds, hours_of(&self.calendar, self.since, symbol));
        let bars = self.symbols.get_or_insert_with(symbol, create);
        // The next batch of trades finds out by its position what the bars lack.
        if self.refused.remove(symbol) && B::PRICE == BarPrice::Mid {
            if self.bounds.is_saved {
                bars.resume();
                self.readmitted.insert(symbol.clone());
            }
            bars.mark_gap();
        }
        Some(bars)
    }

    /// Adds saved bars of a symbol. Newer bars stay as they are.
    pub(super) fn restore(&mut self, symbol: &Symbol, saved: SavedSymbolBars<B>) {
        if B::PRICE == BarPrice::Trade {
            return self.keep_stored(symbol, saved);
        }
        let is_known = self.has(symbol);
        if self.is_full_for(symbol) && saved.bars.iter().any(|bars| !bars.is_empty()) {
            self.refuse(symbol);
        }
        let Some(bars) = self.bars_of(symbol) else { return };
        let has_bars = saved.bars.iter().any(|bars| !bars.is_empty());
        let is_own = saved.origin == RowOrigin::OwnStore;
        if is_own && !is_known {
            bars.continue_saving(saved.saving);
            bars.restore(saved.bars);
        } else {
            bars.saving.is_behind |= is_own && saved.saving.is_behind;
            bars.restore_further(saved.bars, saved.origin);
        }
        bars.mark_missing_days();
        bars.returns.note_earlier_bars();
        bars.note_revision(i64::MIN);
        if has_bars {
            self.revisions.add(symbol);
        }
    }

    /// Records that the saved bars of all symbols are here. From now on, bars can be saved.
    pub(super) fn set_restored(&mut self) {
        self.is_restored = true;
    }

    pub(super) fn has(&self, symbol: &Symbol) -> bool {
        self.symbols.contains(symbol)
    }

    /// The same for one symbol.
    pub(super) fn set_symbol_restored(&mut self, symbol: &Symbol) {
        // A symbol without bars gets an empty entry, so that it is not read again and again.
        if let Some(bars) = self.bars_of(symbol) {
            bars.saving.is_restored = true;
        }
    }

    pub(super) fn save_again(&mut self) {
        self.symbols.note_loss(Loss::RecentRows);
    }

    pub(super) fn mark_lost_past(&mut self) {
        self.symbols.note_loss(Loss::AnyRows);
    }

    pub(super) fn has_backlog(&mut self) -> bool {
        self.symbols.has_backlog()
    }

    pub(super) fn set_archive_paused(&mut self, is_paused: bool) {
        if std::mem::replace(&mut self.is_archive_paused, is_paused) && !is_paused {
            self.symbols.note_loss(Loss::PausedRows);
        }
    }

    /// Adds the bars that should be saved now.
    pub(super) fn take_unsaved(&mut self, now: i64, is_last: bool, into: &mut UnsavedBars) {
        let is_restored = self.is_restored;
        let stores = StoresRead { is_read: &|_| is_restored, read_again: &|_| {}, is_store_absent: false };
        self.take_unsaved_if(now, is_last, stores, into);
    }

    /// The same, if `stores` says whether the saved bars of a symbol are restored.
    pub(super) fn take_unsaved_if(&mut self, now: i64, is_last: bool, stores: StoresRead<'_>, into: &mut UnsavedBars) {
        into.append(&mut self.left_behind);
        self.readmitted.drain().for_each(|symbol| (stores.read_again)(&symbol));
        self.rest_if_many(now);

        let mut budget = if is_last { Budget::UNLIMITED } else { Budget::new(self.symbols.saved_len()) };
        self.forget_old_states();
        budget.is_archive_paused = self.is_archive_paused;
        budget.has_store = self.bounds.is_saved || B::PRICE == BarPrice::Mid;
        budget.is_store_absent = stores.is_store_absent && B::PRICE == BarPrice::Mid;
        // The second call for a symbol would take the rows of the first one for saved.
        let mut served = HashSet::new();
        while budget.is_left()
            && let Some(symbol) = self.postponed.pop_front()
        {
            if let Some(bars) = self.symbols.get_mut(&symbol).filter(|bars| bars.saving.is_postponed) {
                bars.take_unsaved(&symbol, now, is_last, &mut budget, into);
                served.insert(symbol);
            }
        }
        self.symbols.for_each_due(if is_last { i64::MAX } else { now }, |symbol, bars| {
            bars.saving.is_restored = bars.saving.is_restored || (stores.is_read)(symbol);
            if bars.saving.is_restored && !served.contains(symbol) {
                let was_postponed = bars.saving.is_postponed;
                bars.take_unsaved(symbol, now, is_last, &mut budget, into);
                self.postponed.extend((bars.saving.is_postponed && !was_postponed).then(|| symbol.clone()));
            }
        });
    }
}

fn hours_of(calendar: &Option<Arc<Calendar>>, since: i64, symbol: &Symbol) -> Option<SymbolHours> {
    Some(SymbolHours { market: Arc::clone(calendar.as_ref()?.hours(symbol)?), since })
}
