//! A column `volume`, which can have the size of each trade or the running total of a day.

use std::collections::HashMap;

use smol_str::SmolStr;

use super::{RowTime, TableRecord, TableRow};
use crate::{Decimal, Field, Rejection, Symbol};

/// The most symbols whose volumes are kept: as many as a node has by default.
const SYMBOLS_MAX: usize = 100_000;
/// The sizes of trades hardly rise this often for each fall. A total falls once a day.
const RISES_MIN: u32 = 8;
/// After this many changes, the volumes are taken for sizes.
const CHANGES_MAX: u32 = 100;
/// Above this volume, a few small steps up are enough to show a total.
const LARGE_VOLUME: f64 = 10_000.0;
/// After this pause between two rows, a new day begins.
const NIGHT_NS: i64 = 12 * 3_600 * 1_000_000_000;

pub(super) const RISING: &str = "the volume rises from row to row, like the running total of a day; add volume=total to --columns to count \
     its steps, or volume=size if it is the size of each trade";

/// The value of the setting `volume`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VolumeKind {
    Size,
    Total,
}

/// The newest volume of each symbol.
#[derive(Debug, Clone, Default)]
pub(super) struct Volumes {
    /// With the number of nights before it.
    newest: HashMap<Option<SmolStr>, (u64, Decimal)>,
    nights: u64,
    time_ns: Option<i64>,
}

impl Volumes {
    /// The volume before this row, or its own if it is the first of its symbol. `None` if there is no room.
    fn before(&mut self, row: &TableRow, volume: Decimal) -> Option<&mut Decimal> {
        let is_symbol = row.symbol.as_ref().is_none_or(|symbol| symbol.len() <= Symbol::MAX_BYTES);
        let has_room = self.newest.len() < SYMBOLS_MAX || self.newest.contains_key(&row.symbol);
        let known =
            (is_symbol && has_room).then(|| self.newest.entry(row.symbol.clone()).or_insert((self.nights, volume)))?;
        if known.0 < self.nights {
            *known = (self.nights, Decimal::ZERO);
        }
        Some(&mut known.1)
    }

    /// Notes the time of the next row. After a night, all totals begin at zero.
    pub(super) fn pass_time(&mut self, time: Option<RowTime>) {
        let Some(time) = time.map(RowTime::nanoseconds) else { return };
        self.nights +=
            u64::from(self.time_ns.replace(time).is_some_and(|before| time.saturating_sub(before) >= NIGHT_NS));
    }

    /// Replaces a running total by its step. A row without a step is no trade.
    pub(super) fn take_step(&mut self, record: &mut TableRecord) -> Result<(), Rejection> {
        let step = record.row.number(Field::LastSize).map(|total| self.step(&record.row, total)).transpose()?;
        let step = step.filter(|step| !step.is_zero());
        record.row.numbers[Field::LastSize as usize] = step;
        record.trade.take_if(|_| step.is_none());
        Ok(())
    }

    fn step(&mut self, row: &TableRow, total: Decimal) -> Result<Decimal, Rejection> {
        let before = self.before(row, total).ok_or_else(|| {
            Rejection::malformed(format!(
                "a table with running volumes can have {SYMBOLS_MAX} symbols of {} bytes",
                Symbol::MAX_BYTES
            ))
        })?;
        let is_new_day = 2.0 * total.to_f64() < before.to_f64();
        if total < *before && !is_new_day {
            return Err(Rejection::malformed(format!(
                "the running volume falls from {before} to {total}; sort the rows by time"
            )));
        }
        let before = std::mem::replace(before, total);
        Ok(if is_new_day { total } else { total.distance(before) })
    }
}

/// Watches volumes that are read as sizes.
#[derive(Debug, Clone, Default)]
pub(super) struct VolumeTrend {
    volumes: Volumes,
    rises: u32,
    small_rises: u32,
    falls: u32,
}

impl VolumeTrend {
    pub(super) fn watch(&mut self, row: &TableRow) {
        let Some(volume) = row.number(Field::LastSize).filter(|_| self.rises + self.falls < CHANGES_MAX) else {
            return;
        };
        let Some(before) = self.volumes.before(row, volume).map(|before| std::mem::replace(before, volume)) else {
            return;
        };
        let is_small = before.to_f64() >= LARGE_VOLUME && volume.to_f64() < 1.05 * before.to_f64();
        self.rises += u32::from(volume > before);
        self.small_rises += u32::from(volume > before && is_small);
        self.falls += u32::from(volume < before);
    }

    pub(super) const fn is_total(&self) -> bool {
        self.rises >= RISES_MIN * (self.falls + 1) || (self.falls == 0 && self.small_rises > 1)
    }
}
