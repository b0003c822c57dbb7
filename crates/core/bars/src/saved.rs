//! Bars that outlive the process, in rows that a store can replace one by one.
//!
//! Each symbol has a row with its newest bars, which is saved about once a second. These rows lie together in the store, so saving many of them is
//! cheap. Once a minute, the complete bars are copied to rows that stay, for example one for the minutes of an hour and one for the seconds of a minute.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use bytes::Bytes;
use tickwire_quotes::Symbol;
use tickwire_timing::Moment;

use super::{
    Bar, BarPrice, Bars, Interval, SeriesBar, TradeBar,
    acquiring::RowOrigin,
    archive::{ARCHIVES, kept_row_keys},
    closing::ClosingTrade,
    fold_wire::encode_head_fold,
    packed::typed,
    resting::Transfer,
    row_wire::{RowDecoder, RowEncoder, decode_closing, decode_row},
    series::Series,
    symbol::{PerInterval, SymbolBars},
};
use crate::Head;

const SECOND_US: i64 = Interval::Second.micros();

/// The shortest time between two saves of the newest bars of a symbol.
const SAVE_INTERVAL_US: i64 = SECOND_US;

/// How long the store has to remove a row before the row is saved again.
const REMOVAL_US: i64 = 5 * SECOND_US;

/// How long after its end a bar counts as complete. Its last quotes can still be on their way.
const LATE_QUOTES_US: i64 = SECOND_US;

/// A shorter row costs as much memory and time as this many bars.
const ROW_BARS_MIN: usize = 8;

/// A row of saved bars.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedBars {
    /// Identifies the row. It begins with one of [`key_prefixes`].
    pub key: String,
    /// The position of its content. Of two versions of a row, the one with the higher position is newer.
    pub position: (u64, u64),
    /// The bars. `None`: the row has to be removed, whatever its position is.
    pub value: Option<Bytes>,
}

/// The beginnings of the keys of all rows of a symbol. No other symbol has keys that begin with them.
#[must_use]
pub fn key_prefixes(symbol: &Symbol) -> [String; 2] {
    // Symbols contain no spaces, but all other characters that are usual in keys.
    [newest_key(symbol), format!("{symbol} ")]
}

fn newest_key(symbol: &Symbol) -> String {
    [" ", symbol.as_str(), " "].concat()
}

/// Bars of each length.
pub(super) type RowBars<B = Bar> = PerInterval<Vec<B>>;

/// Rows of bars that have to be saved. Each is encoded while its bars are in the processor's cache, which costs less than keeping a copy of them.
#[derive(Debug, Default)]
pub struct UnsavedBars {
    rows: Vec<SavedBars>,
    /// The keys of those rows whose stored versions may have further bars.
    pub(super) unread: Vec<String>,
    /// The rows with the newest bars of trades.
    heads: Vec<(Symbol, Head)>,
    /// The work that the rows have taken, in bars.
    bars: usize,
    encoder: Box<RowEncoder>,
}

impl UnsavedBars {
    /// Returns the encoded rows.
    #[must_use]
    pub fn encode(self) -> Vec<SavedBars> {
        self.rows
    }

    /// The heads among the rows.
    pub fn heads(&self) -> &[(Symbol, Head)] {
        &self.heads
    }

    /// Takes the heads, which other nodes get once these rows are saved.
    pub fn take_heads(&mut self) -> Vec<(Symbol, Head)> {
        std::mem::take(&mut self.heads)
    }

    fn push<B: SeriesBar>(&mut self, key: String, position: (u64, u64), bars: &RowBars<B>, value: Bytes) {
        self.bars += bars.iter().map(Vec::len).sum::<usize>().max(ROW_BARS_MIN);
        self.rows.push(SavedBars { key, position, value: Some(value) });
    }

    /// Adds an archived row with some complete bars of the interval with this index.
    fn push_archived<B: SeriesBar>(&mut self, symbol: &Symbol, index: usize, complete: Vec<B>) {
        let Some(last) = complete.last() else { return };
        let changes = complete.iter().map(|bar| bar.changes() + u64::from(bar.bar().revision)).sum();
        let position = (last.start().unsigned_abs(), changes);
        let key = ARCHIVES[index].key(symbol, ARCHIVES[index].row_of(last.start()));

        let mut bars = RowBars::<B>::default();
        bars[index] = complete;
        let value = self.encoder.encode(&bars, &[], &[]);
        self.unread.push(key.clone());
        self.push(key, position, &bars, value);
    }

    pub(super) fn rows(&self) -> usize {
        self.rows.len()
    }

    /// Moves the rows of some symbols into a batch of their own. Only the last head of each stays.
    #[must_use]
    pub fn split_off(&mut self, symbols: &BTreeSet<Symbol>) -> Self {
        let is_held = |key: &str| read_key(key).is_some_and(|(symbol, _)| symbols.contains(&symbol));
        let heads: BTreeMap<_, _> = self.heads.extract_if(.., |(symbol, _)| symbols.contains(symbol)).collect();
        let unread: BTreeSet<_> = self.unread.extract_if(.., |key| is_held(key)).collect();

        let mut rows: Vec<_> = self.rows.extract_if(.., |row| is_held(&row.key)).collect();
        rows.retain(|row| match read_key(&row.key) {
            Some((symbol, true)) if row.value.is_some() => {
                heads.get(&symbol).map(|head| &head.row) == row.value.as_ref()
            }
            _ => true,
        });
        Self { rows, unread: unread.into_iter().collect(), heads: heads.into_iter().collect(), ..Self::default() }
    }

    /// Adds later rows.
    pub fn append(&mut self, others: &mut Self) {
        self.rows.append(&mut others.rows);
        self.unread.append(&mut others.unread);
        self.heads.append(&mut others.heads);
    }

    /// Removes the bars of a symbol.
    pub fn forget(&mut self, symbol: &Symbol) {
        self.heads.retain(|(other, _)| other != symbol);
        let prefixes = key_prefixes(symbol);
        self.rows.retain(|row| !prefixes.iter().any(|prefix| row.key.starts_with(prefix)));
    }
}

/// What is already saved of the bars of a symbol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Saving {
    /// Whether earlier saved bars are here, if there are any. Until then, the first bars lack their saved parts.
    pub(super) is_restored: bool,
    /// Whether this node has written the stored row with the newest bars, so that the next one loses none of them.
    pub(super) knows_newest_row: bool,
    pub(super) is_changed: bool,
    /// When the newest bars may be saved again.
    next: i64,
    /// When a bar that was open at the last save is complete. Until it is saved again, it has a gap after a crash.
    complete_at: Option<i64>,
    /// The bars before this time are in rows that stay.
    pub(super) archived: PerInterval<Option<i64>>,
    /// The bars before these times were returned by the last call, so they are in the store at the next one.
    returned: Option<PerInterval<i64>>,
    /// The saved row with the newest bars has a later position than these bars, because a clock was wrong.
    pub(super) is_behind: bool,
    /// An archived bar has changed, and its row is not written again yet.
    is_revised: bool,
    /// A call had no budget left for these bars. They come first in the next calls.
    pub(super) is_postponed: bool,
    /// Archiving has been paused, and has not caught up yet.
    pub(super) has_backlog: bool,
}

impl Saving {
    /// For bars that continue a head which begins at these times.
    pub(super) fn after(archived: PerInterval<Option<i64>>) -> Self {
        Self { archived, ..Self::default() }
    }

    /// For bars that begin with the first trade. Until they are archived, each head has all of them, because no replay
    /// goes back behind a head.
    pub(super) fn begin(&mut self) {
        self.archived.fill(Some(i64::MIN));
    }

    pub(super) fn changed(&mut self) {
        self.is_changed = true;
    }

    /// The bar of the interval with this index has changed, however old it is.
    pub(super) fn revised(&mut self, index: usize, start: i64) {
        self.is_changed = true;
        if let Some(archived) = self.archived[index].as_mut().filter(|archived| start < **archived) {
            *archived = start;
            self.is_revised = true;
        }
        if let Some(returned) = &mut self.returned {
            returned[index] = returned[index].min(ARCHIVES[index].start_of(start));
        }
    }

    /// The next save is the last one. Another row may then replace its newest row before that is stored, so it must
    /// archive all complete bars.
    pub(super) fn leave(&mut self) {
        self.is_changed = true;
        self.is_revised = true;
    }

    /// The store may have none of these bars.
    pub(super) fn not_saved(&mut self) {
        (self.is_changed, self.archived, self.returned) = (true, Default::default(), None);
        self.knows_newest_row = false;
    }

    /// The newest bars were removed, because a clock was wrong.
    pub(super) fn went_back(&mut self) {
        self.not_saved();
        (self.is_behind, self.next) = (true, i64::MIN);
    }

    /// Before this time, [`SymbolBars::take_unsaved`] has nothing to do unless the node stops.
    pub(super) fn due_at(&self) -> i64 {
        if self.returned.is_some() { i64::MIN } else { self.rows_due_at() }
    }

    /// Before this time, it has no rows. It may still free bars that have waited for the store.
    pub(super) fn rows_due_at(&self) -> i64 {
        if self.is_changed { self.next } else { self.complete_at.map_or(i64::MAX, |at| at.max(self.next)) }
    }

    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        let Self {
            is_restored,
            knows_newest_row,
            is_changed,
            next,
            complete_at,
            archived,
            returned,
            is_behind,
            is_revised,
            is_postponed,
            has_backlog,
        } = self;
        io.flags([is_restored, knows_newest_row, is_changed, is_behind, is_revised, is_postponed, has_backlog]);
        io.time(next);
        io.optional_time(complete_at);
        archived.iter_mut().for_each(|time| io.optional_time(time));
        io.option(returned, PerInterval::default(), |io, times| times.iter_mut().for_each(|time| io.time(time)));
    }

    fn is_due(&self, now: i64) -> bool {
        now >= self.next && (self.is_changed || self.complete_at.is_some_and(|at| now >= at))
    }
}

/// How much one call may save, so that the work is spread evenly over time.
#[derive(Debug)]
pub(super) struct Budget {
    bars: usize,
    archives: usize,
    /// The store has no room for further rows, so complete bars wait in memory.
    pub(super) is_archive_paused: bool,
    /// See [`StoresRead`](super::acquiring::StoresRead).
    pub(super) is_store_absent: bool,
    /// Without one, only heads are needed.
    pub(super) has_store: bool,
}

impl Budget {
    /// The budget for one of about five calls in a second. Most symbols need fewer than 100 bars in this time, and one new archived row in a minute.
    pub(super) fn new(symbols: usize) -> Self {
        Self {
            bars: 4_096 + 24 * symbols,
            archives: 16 + symbols / 64,
            is_archive_paused: false,
            is_store_absent: false,
            has_store: true,
        }
    }

    pub(super) const UNLIMITED: Self = Self {
        bars: usize::MAX,
        archives: usize::MAX,
        is_archive_paused: false,
        is_store_absent: false,
        has_store: true,
    };

    pub(super) fn is_left(&self) -> bool {
        self.bars > 0 && self.archives > 0
    }
}

impl<B: SeriesBar> SymbolBars<B> {
    /// Adds the rows that should be saved now. `is_last` means that the node stops.
    pub(super) fn take_unsaved(
        &mut self,
        symbol: &Symbol,
        now: i64,
        is_last: bool,
        budget: &mut Budget,
        into: &mut UnsavedBars,
    ) {
        if let Some(returned) = self.saving.returned.take() {
            self.series().iter_mut().zip(returned).for_each(|(series, until)| series.overflow.set_saved(until));
        }
        if self.fold.is_provisional {
            self.saving.is_changed = false;
            return;
        }
        let is_due = self.saving.is_due(now)
            || (is_last && self.saving.is_changed)
            || (budget.is_left() && self.saving.is_postponed);
        if !is_due || budget.bars == 0 {
            self.saving.is_postponed |= is_due;
            return;
        }
        self.saving.is_postponed &= !budget.is_left();
        if std::mem::take(&mut self.saving.is_behind) {
            let [key, _] = key_prefixes(symbol);
            into.rows.push(SavedBars { key, position: (0, 0), value: None });
            self.saving.next = now + REMOVAL_US;
            self.saving.is_postponed = false;
            return;
        }
        self.load();
        let archived_seconds = self.saving.archived[0];
        if budget.is_store_absent && self.series()[0].is_first_unsaved(archived_seconds) {
            self.series().iter_mut().for_each(|series| series.revise_first_part(now - LATE_QUOTES_US));
        }
        let starts = self.series().each_ref().map(Series::newest_known);
        let Some(minute) = starts[Interval::Minute.index()] else {
            if B::PRICE == BarPrice::Trade {
                self.saving.is_changed = false;
                self.add_head(symbol, &RowBars::default(), into);
            }
            return;
        };
        // The bars before these times are complete.
        let complete = starts.map(|newest| newest.map_or(minute, |newest| newest.min(minute)));
        let rows = into.rows();
        let bars_before = into.bars;
        self.saving.has_backlog |= budget.is_archive_paused;
        self.add_newest_row(symbol, &complete, now, into);
        if !budget.has_store {
            return;
        }
        if !budget.is_archive_paused {
            self.add_patches(symbol, into);
        }
        // If the node stops, the newest row has everything else.
        let has_more = self.series().iter().any(|series| !series.overflow.bars().is_empty())
            || self.saving.archived.iter().all(Option::is_none)
            || self.saving.is_revised
            || self.saving.has_backlog;
        // The newest row still has these bars until it is saved again. So a crash between both loses nothing.
        if !budget.is_archive_paused && budget.archives > 0 && (!is_last || has_more) {
            self.archive(symbol, &complete, into);
            budget.archives -= usize::from(into.rows() > rows + 1);
        } else if !budget.is_archive_paused && !is_last {
            self.saving.is_postponed |= self.saving.archived != complete.map(Some);
        }
        budget.bars = budget.bars.saturating_sub(into.bars - bars_before);
    }

    /// Continues the saving of a former process. Its archived bars need not wait for the store when they leave the memory.
    pub(super) fn continue_saving(&mut self, saving: Saving) {
        for ((series, archive), archived) in self.series().iter_mut().zip(&ARCHIVES).zip(saving.archived) {
            if let Some(archived) = archived {
                series.overflow.set_saved(archive.start_of(archived.saturating_sub(1)));
            }
        }
        self.saving = saving;
    }

    /// Whether a pause of archiving has left bars that the newest row lacks too.
    pub(super) fn has_backlog(&mut self) -> bool {
        if !self.saving.has_backlog {
            return false;
        }
        let archived = self.saving.archived[0].unwrap_or(i64::MIN);
        let series = self.series();
        let minute = series[Interval::Minute.index()].newest_known().unwrap_or(i64::MIN);
        // That row has the seconds of the newest minute, and one more.
        series[0].known_in(archived..minute).nth(1).is_some()
    }

    /// Marks the loss of the bars that have left the memory and are not archived. Returns their number.
    pub(super) fn give_up_overflow(&mut self) -> usize {
        let archived = self.saving.archived;
        self.series().iter_mut().zip(archived).map(|(series, archived)| series.give_up_overflow(archived)).sum()
    }

    /// Adds the bars that are not archived yet, with those that late prices can still change.
    fn add_newest_row(&mut self, symbol: &Symbol, complete: &PerInterval<i64>, now: i64, into: &mut UnsavedBars) {
        let Saving { archived, has_backlog, .. } = self.saving;
        let mut bars = RowBars::<B>::default();
        for (index, series) in self.series().iter().enumerate() {
            bars[index] = match has_backlog {
                true => series.after_backlog(archived[index], complete[index]),
                false => series.since(archived[index].unwrap_or(complete[index])),
            };
        }

        let is_changed = std::mem::take(&mut self.saving.is_changed);
        self.saving.next = now + SAVE_INTERVAL_US;
        self.saving.complete_at = None;
        let (complete, value) = match B::PRICE {
            BarPrice::Mid => (self.mark_open_bars(&mut bars, is_changed, now), into.encoder.encode(&bars, &[], &[])),
            BarPrice::Trade => (bars.len() as u64, self.add_head(symbol, &bars, into)),
        };

        let newest = bars[0].last().map_or(0, |bar| bar.start().unsigned_abs());
        // Every price counts for a day. Days before the last two no longer change.
        let prices: u64 = bars[Interval::Day.index()].iter().rev().take(2).map(|day| day.changes()).sum();
        into.push(newest_key(symbol), (newest, 8 * prices + complete), &bars, value);
        if !std::mem::replace(&mut self.saving.knows_newest_row, true) {
            into.unread.push(newest_key(symbol));
        }
    }

    /// Gives a gap to the saved versions of open bars, because a crash loses their later quotes. Returns how many of
    /// the newest bars are complete.
    fn mark_open_bars(&mut self, bars: &mut RowBars<B>, is_changed: bool, now: i64) -> u64 {
        let mut complete = 0;
        for (newest, interval) in bars.iter_mut().zip(Interval::ALL) {
            let Some(newest) = newest.last_mut() else { continue };
            let end = match interval {
                Interval::Day => self.end_of_day(newest.start()),
                _ => newest.start().saturating_add(interval.micros()),
            };
            let complete_at = end.saturating_add(LATE_QUOTES_US);
            // Recorded quotes can be much older than the clock. They are complete when no further one comes.
            if is_changed || complete_at > now {
                *newest = newest.with_bar(Bar { gap: true, ..*newest.bar() });
                let complete_at = complete_at.max(self.saving.next);
                self.saving.complete_at = Some(self.saving.complete_at.map_or(complete_at, |at| at.min(complete_at)));
            } else {
                complete += 1;
            }
        }
        complete
    }

    /// Encodes the newest bars of trades with their position. A crash loses nothing of them, so they need no gap.
    fn add_head(&mut self, symbol: &Symbol, bars: &RowBars<B>, into: &mut UnsavedBars) -> Bytes {
        let fold = encode_head_fold(self, bars);
        let row = into.encoder.encode(bars, self.closing.all(), &fold);
        into.heads.push((symbol.clone(), Head { position: self.fold.position, row: row.clone() }));
        row
    }

    /// Adds the changed bars that only the store has. Its rows are united with these.
    fn add_patches(&mut self, symbol: &Symbol, into: &mut UnsavedBars) {
        let mut rows = BTreeMap::<(usize, i64), BTreeMap<i64, B>>::new();
        for (interval, any) in std::mem::take(&mut self.fold.patches) {
            let row = ARCHIVES[interval.index()].row_of(any.bar.start);
            rows.entry((interval.index(), row)).or_default().insert(any.bar.start, typed(any));
        }
        for ((index, _), bars) in rows {
            into.push_archived(symbol, index, bars.into_values().collect());
        }
    }

    /// Adds the rows that stay, as far as they have changed.
    fn archive(&mut self, symbol: &Symbol, complete: &PerInterval<i64>, into: &mut UnsavedBars) {
        let mut returned = [i64::MIN; ARCHIVES.len()];
        self.saving.is_revised = false;
        self.saving.has_backlog = false;
        for (index, archive) in ARCHIVES.iter().enumerate() {
            let archived = self.saving.archived[index].replace(complete[index]);
            if archived.is_some_and(|archived| archived >= complete[index]) {
                continue;
            }
            let series = &mut self.series()[index];
            // A late quote can have changed the bar before. The row of that bar needs all of its bars.
            let changed = archived.map(|archived| series.newest_before(archived).unwrap_or(archived));
            let from = changed.map_or(i64::MIN, |changed| archive.start_of(changed));
            let bars = series.united_in(from..complete[index]);
            let unsaved = series.since(complete[index]).first().map_or(complete[index], B::start);
            returned[index] = archive.start_of(unsaved);

            for complete in bars.chunk_by(|one, next| archive.row_of(one.start()) == archive.row_of(next.start())) {
                into.push_archived(symbol, index, complete.to_vec());
            }
        }
        self.saving.returned = returned.iter().any(|until| *until > i64::MIN).then_some(returned);
    }
}

/// The result of [`Bars::restore`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RestoredBars {
    /// The symbols that have bars now.
    pub symbols: Vec<Symbol>,
    /// The number of rows that could not be read.
    pub unreadable: usize,
}

impl<B: SeriesBar> Bars<B> {
    /// Returns the bars that should be saved now. Call it five to ten times a second; `now` is the time in microseconds since the Unix epoch. `is_last`
    /// means that the node stops: then the open bars are saved too.
    #[must_use]
    pub fn take_unsaved(&self, now: i64, is_last: bool) -> UnsavedBars {
        let mut unsaved = UnsavedBars::default();
        self.for_each_builder(|builder| builder.take_unsaved(now, is_last, &mut unsaved));
        unsaved
    }

    /// The keys of the rows that the memory keeps of a symbol beside the given row with its newest bars.
    #[must_use]
    pub fn kept_rows(&self, key: &str, value: Bytes) -> Vec<Range<String>> {
        let until = Moment::now().plausible_until();
        let newest = read_row::<B>(key, value).and_then(|(symbol, mut bars)| {
            remove_after(&mut bars, until, until);
            Some((symbol, bars.iter().filter_map(|bars| bars.last()).map(B::start).max()?))
        });
        newest.map_or(Vec::new(), |(symbol, newest)| kept_row_keys(&symbol, &self.kept_bars(), newest))
    }

    /// Adds saved rows. Newer bars stay as they are, and bars that are already here are not counted twice. Bars that were open when they were saved have
    /// a gap.
    pub fn restore(&self, saved: impl IntoIterator<Item = (String, Bytes)>) -> RestoredBars {
        self.restore_from(saved, RowOrigin::OwnStore)
    }

    pub(super) fn restore_from(
        &self,
        saved: impl IntoIterator<Item = (String, Bytes)>,
        origin: RowOrigin,
    ) -> RestoredBars {
        let (mut symbols, mut unreadable) = (BTreeMap::<Symbol, SavedSymbolBars<B>>::new(), 0);
        let until = Moment::now().plausible_until();
        let (mut decoder, mut bars) = (RowDecoder::default(), RowBars::default());
        let mut last_day: Option<(Symbol, i64)> = None;
        for (key, value) in saved {
            let row = read_key(&key).filter(|_| decoder.decode(value.clone(), &mut bars).is_ok());
            let Some((symbol, is_newest)) = row else {
                unreadable += 1;
                tracing::warn!(key, "saved bars are unreadable");
                continue;
            };

            // The rows of a symbol come together, and its day needs a lock.
            last_day.take_if(|(other, _)| *other != symbol);
            let (_, day) = last_day.get_or_insert_with(|| (symbol.clone(), self.newest_day_at(&symbol, until)));
            let is_behind = remove_after(&mut bars, until, *day);

            let saved = symbols.entry(symbol).or_default();
            saved.add(is_newest, &bars);
            if is_newest && B::PRICE == BarPrice::Trade {
                let changed_us =
                    bars[Interval::Day.index()].iter().filter_map(|day| day.totals()).map(|it| it.accepted.last).max();
                saved.closing.extend(decode_closing(value.clone()));
                saved.heads.push((value, changed_us.unwrap_or(i64::MIN)));
            }
            saved.saving.is_behind |= is_newest && is_behind;
        }

        let restored = symbols.into_iter().map(|(symbol, saved)| {
            self.restore_symbol(&symbol, SavedSymbolBars { origin, ..saved });
            symbol
        });
        RestoredBars { symbols: restored.collect(), unreadable }
    }
}

/// Saved bars of one symbol.
#[derive(Debug)]
pub(super) struct SavedSymbolBars<B> {
    pub(super) bars: RowBars<B>,
    pub(super) saving: Saving,
    pub(super) closing: Vec<ClosingTrade>,
    /// The rows with the newest bars of trades, each with the time of its last change.
    pub(super) heads: Vec<(Bytes, i64)>,
    pub(super) origin: RowOrigin,
}

impl<B> Default for SavedSymbolBars<B> {
    fn default() -> Self {
        Self {
            bars: RowBars::default(),
            saving: Saving::default(),
            closing: Vec::new(),
            heads: Vec::new(),
            origin: RowOrigin::OwnStore,
        }
    }
}

impl<B: SeriesBar> SavedSymbolBars<B> {
    pub(super) fn add(&mut self, is_newest: bool, row: &RowBars<B>) {
        if is_newest {
            // Its bars are not archived yet, or can have changed since.
            self.saving.archived = row.each_ref().map(|bars| bars.first().map(B::start));
        }
        self.bars.iter_mut().zip(row).for_each(|(bars, more)| bars.extend_from_slice(more));
    }
}

/// Removes the bars that start after a time, and the days after `day`. Returns whether there were any.
fn remove_after<B: SeriesBar>(row: &mut RowBars<B>, time: i64, day: i64) -> bool {
    let before: usize = row.iter().map(Vec::len).sum();
    for (bars, interval) in row.iter_mut().zip(Interval::ALL) {
        let last = if interval == Interval::Day { day } else { time };
        bars.retain(|bar| bar.start() <= last);
    }
    row.iter().map(Vec::len).sum::<usize>() < before
}

/// Whether a row of saved bars can be read.
#[must_use]
pub fn is_bar_row(key: &str, value: Bytes) -> bool {
    read_row::<Bar>(key, value).is_some()
}

/// The same for a row with bars of trades.
#[must_use]
pub fn is_trade_bar_row(key: &str, value: Bytes) -> bool {
    read_row::<TradeBar>(key, value).is_some()
}

/// The end of the last second with trades in the row with the newest bars of a symbol, in microseconds since the Unix epoch. `None` if the row is
/// unreadable.
#[must_use]
pub fn traded_until(newest_row: Bytes) -> Option<i64> {
    let [seconds, ..] = decode_row::<TradeBar>(newest_row).ok()?;
    Some(seconds.last()?.start().saturating_add(SECOND_US - 1))
}

/// The symbol of a row, and its bars.
fn read_row<B: SeriesBar>(key: &str, value: Bytes) -> Option<(Symbol, RowBars<B>)> {
    Some((read_key(key)?.0, decode_row(value).ok()?))
}

/// The symbol of a row, and whether the row has the newest bars.
fn read_key(key: &str) -> Option<(Symbol, bool)> {
    let (symbol, is_newest) = match key.strip_prefix(' ') {
        Some(rest) => (rest.strip_suffix(' ')?, true),
        None => (key.split_once(' ')?.0, false),
    };
    Some((Symbol::new(symbol).ok()?, is_newest))
}
