//! The imported bars of one interval, in the rows of the store.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Range, RangeInclusive},
};

use bytes::Bytes;
use tickwire_faults::mutated;
use tickwire_pubsub::wire::WireError;

use super::wire::{decode_row, encode_row};
use crate::{AcceptedPeriod, AnyBar, ImportMutation, Interval, packed::PackedBars};

/// The number of intervals in a row. It is a part of the stored format.
const ROW_BARS: i64 = 256;

/// A row of imported bars as a store has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportedRow {
    /// Rows are numbered in the order of time.
    pub number: i64,
    /// The version of its import, and the changes of live bars that it has followed. Of two copies, the one with the higher position counts.
    pub position: (u64, u64),
    /// The bars.
    pub value: Bytes,
}

#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) version: u64,
    pub(super) is_unsaved: bool,
    pub(super) bars: PackedBars,
    /// The starts without a bar, even if `bars` or the live series has one.
    pub(super) removed: BTreeSet<i64>,
    /// The starts of the bars that are built from shorter ones, with the changes that the live bar had then.
    pub(super) built: BTreeMap<i64, u64>,
}

impl Row {
    fn position(&self) -> (u64, u64) {
        (self.version, self.built.values().copied().fold(0, u64::saturating_add))
    }

    fn encode(&self, number: i64, interval: Interval) -> ImportedRow {
        ImportedRow { number, position: self.position(), value: encode_row(self, interval) }
    }

    pub(super) fn bars_in(&self, time: Range<i64>) -> impl DoubleEndedIterator<Item = AnyBar> {
        let bars = (self.bars.before(time.start)..self.bars.before(time.end)).filter_map(|it| self.bars.get_any(it));
        bars.filter(|any| !self.removed.contains(&any.bar.start))
    }
}

/// What an import has left at one start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    /// `None`: the bar is removed.
    pub(super) bar: Option<AnyBar>,
    /// For a bar that is built from shorter ones: the changes that the live bar had then.
    pub(super) built: Option<u64>,
}

/// Rows of one series and interval of a symbol.
#[derive(Debug)]
pub struct ImportedSeries {
    pub(super) interval: Interval,
    rows: BTreeMap<i64, Row>,
}

impl ImportedSeries {
    /// A series without rows.
    #[must_use]
    pub fn new(interval: Interval) -> Self {
        Self { interval, rows: BTreeMap::new() }
    }

    /// The numbers of the rows that can have bars of this time.
    #[must_use]
    pub fn rows_in(interval: Interval, time: &Range<i64>) -> RangeInclusive<i64> {
        row_of(interval, time.start)..=row_of(interval, time.end.saturating_sub(1).max(time.start))
    }

    /// The number of full rows that a range with so many bars can touch.
    #[must_use]
    pub fn rows_for(bars: usize) -> usize {
        bars / usize::try_from(ROW_BARS).unwrap_or(1) + 2
    }

    /// Adds a row, unless a newer copy is here.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn add(&mut self, ImportedRow { number, position, value }: ImportedRow) -> Result<(), WireError> {
        if self.rows.get(&number).is_none_or(|known| known.position() < position)
            || mutated(ImportMutation::LastCopyWins)
        {
            self.rows.insert(number, Row { version: position.0, ..decode_row(value, self.interval)? });
        }
        Ok(())
    }

    /// The time at which a row begins.
    #[must_use]
    pub fn start_of(interval: Interval, number: i64) -> i64 {
        number.saturating_mul(ROW_BARS * interval.micros())
    }

    /// The time at which the newest row ends.
    #[must_use]
    pub fn end(&self) -> Option<i64> {
        self.rows.keys().next_back().map(|newest| Self::start_of(self.interval, newest.saturating_add(1)))
    }

    /// The version of the last import into the row of a bar, if an import has set or removed that bar.
    pub(crate) fn version_at(&self, start: i64) -> Option<u64> {
        self.entry(start).and(self.rows.get(&row_of(self.interval, start))).map(|row| row.version)
    }

    /// The starts whose bars an import has removed.
    pub(crate) fn removed(&self) -> impl Iterator<Item = i64> {
        self.rows.values().flat_map(|row| row.removed.iter().copied())
    }

    /// The number of bars that start before a time.
    #[must_use]
    pub fn count_before(&self, time: i64) -> usize {
        self.rows.values().map(|row| row.bars.before(time)).sum()
    }

    /// The bars of a time that readers see. `live` has the live bars of this time. Both come with the newest first.
    pub fn over(&self, live: impl Iterator<Item = AnyBar>, time: Range<i64>) -> impl Iterator<Item = AnyBar> {
        let mut imported = self.bars_in(time).rev().peekable();
        let mut live = live.filter(|any| self.entry(any.bar.start).is_none()).peekable();
        std::iter::from_fn(move || {
            let next = imported.peek().map(|any| any.bar.start);
            live.next_if(|any| Some(any.bar.start) > next).or_else(|| imported.next())
        })
    }

    pub(super) fn bars_in(&self, time: Range<i64>) -> impl DoubleEndedIterator<Item = AnyBar> {
        self.rows.range(Self::rows_in(self.interval, &time)).flat_map(move |(_, row)| row.bars_in(time.clone()))
    }

    pub(super) fn entry(&self, start: i64) -> Option<Entry> {
        let row = self.rows.get(&row_of(self.interval, start))?;
        let bar = row.bars_in(start..start.saturating_add(1)).next();
        (bar.is_some() || row.removed.contains(&start)).then(|| Entry { bar, built: row.built.get(&start).copied() })
    }

    /// Whether a live bar has got trades after an import has removed it.
    pub(super) fn hides_later_trades(&self, AnyBar { bar, totals }: &AnyBar) -> bool {
        let row = self.rows.get(&row_of(self.interval, bar.start)).filter(|row| row.removed.contains(&bar.start));
        row.zip(*totals)
            .is_some_and(|(row, totals)| u64::try_from(totals.accepted.last).is_ok_and(|it| it > row.version))
    }

    /// The start of the newest bar that is built from shorter ones.
    pub(super) fn newest_built(&self) -> Option<i64> {
        self.rows.values().rev().find_map(|row| row.built.keys().next_back().copied())
    }

    pub(super) fn set(&mut self, start: i64, mut entry: Entry) {
        // Imported bars are never added to other versions of themselves.
        entry.bar.iter_mut().flat_map(|any| &mut any.totals).for_each(|it| it.accepted = AcceptedPeriod::UNKNOWN);
        if self.entry(start) == Some(entry) {
            return;
        }
        let row = self.rows.entry(row_of(self.interval, start)).or_default();
        row.is_unsaved = true;
        if let Some(bar) = entry.bar {
            row.bars.put(bar);
            row.removed.remove(&start);
        } else {
            row.removed.insert(start);
        }
        match entry.built {
            Some(changes) => row.built.insert(start, changes),
            None => row.built.remove(&start),
        };
    }

    /// The version of the last import.
    pub(super) fn version(&self) -> u64 {
        self.rows.values().map(|row| row.version).max().unwrap_or(0)
    }

    /// The rows that [`take_unsaved`](Self::take_unsaved) would leave out.
    pub fn unchanged(&self) -> impl Iterator<Item = ImportedRow> {
        self.rows.iter().filter(|(_, row)| !row.is_unsaved).map(|(number, row)| row.encode(*number, self.interval))
    }

    /// The rows that have changed since the last call. They get at least this version.
    pub fn take_unsaved(&mut self, version: u64) -> Vec<ImportedRow> {
        let mut unsaved = Vec::new();
        for (number, row) in self.rows.iter_mut().filter(|(_, row)| row.is_unsaved) {
            row.is_unsaved = false;
            row.version = row.version.max(version);
            unsaved.push(row.encode(*number, self.interval));
        }
        unsaved
    }

    /// The rows of a time that follow live bars. They can be newer than their stored copies.
    pub(super) fn following(&self, time: &Range<i64>) -> Vec<ImportedRow> {
        let rows = self.rows.range(Self::rows_in(self.interval, time));
        let rows = rows.filter(|(_, row)| row.is_unsaved || row.position().1 > 0);
        rows.map(|(number, row)| row.encode(*number, self.interval)).collect()
    }

    /// The allocated memory in bytes, approximately.
    pub(super) fn capacity_bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 24;
        let bytes = |row: &Row| row.bars.capacity_bytes() + (row.built.len() + row.removed.len()) * ENTRY_BYTES;
        self.rows.values().map(|row| size_of::<Row>() + bytes(row)).sum()
    }
}

fn row_of(interval: Interval, time: i64) -> i64 {
    time.div_euclid(ROW_BARS * interval.micros())
}
