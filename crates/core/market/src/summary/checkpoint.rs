//! How a delayed copy takes the summary of its original.

use tickwire_bars::{BarPrice, DayRange};

use super::{
    Summary,
    series::{Day, Series},
};
use crate::Decimal;

/// What only originals and their copies keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DelayMark {
    /// When an original has last accepted a late trade, a correction or a cancellation.
    Revised(i64),
    /// When the last checkpoint of a copy was taken.
    Checkpoint(i64),
}

/// The times that belong to a checkpoint.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckpointTimes {
    pub(crate) taken_us: i64,
    pub(crate) now_us: i64,
}

/// What a series has counted: its day, its prices, its trades and its close.
type Counted = (i64, u64, Option<u64>, Option<Decimal>);

impl Summary {
    /// When a record or an import has last changed it.
    pub(crate) fn changed_us(&self) -> Option<i64> {
        let accepted = self.all_series().filter_map(|series| Some(series.current.as_ref()?.accepted_us));
        accepted.chain(self.stated_us()).chain(self.imported_us()).chain(self.revised_us()).max()
    }

    pub(crate) fn revised_us(&self) -> Option<i64> {
        if let Some(DelayMark::Revised(time)) = self.delay_mark { Some(time) } else { None }
    }

    pub(crate) fn set_revised(&mut self, time_us: Option<i64>) {
        self.delay_mark = time_us.map(DelayMark::Revised);
    }

    pub(crate) fn has_trades(&self) -> bool {
        self.traded.is_some()
    }

    /// Whether it is from a time without a delay, or from an owner that notes no revisions.
    pub(crate) fn has_unwatched_trades(&self) -> bool {
        self.has_trades() && self.delay_mark.is_none()
    }

    /// When a price of a series was last accepted.
    pub(crate) fn accepted_us_of(&self, series: BarPrice) -> Option<i64> {
        Some(self.day_of(series)?.accepted_us)
    }

    /// The event time of the newest price of a series. An imported day has none.
    pub(crate) fn newest_ts(&self, series: BarPrice) -> Option<i64> {
        Some(self.day_of(series)?.prices.as_ref()?.last_ts).filter(|ts| *ts > i64::MIN)
    }

    pub(crate) fn range_of(&self, series: BarPrice) -> Option<DayRange> {
        let day = self.day_of(series)?;
        let prices = day.prices.as_ref()?;
        Some(DayRange { start: day.start, high: prices.high, low: prices.low, gap: day.gap_us.is_some() })
    }

    /// Whether it belongs to a copy whose current day has come with a checkpoint.
    pub(super) fn follows_checkpoints(&self) -> bool {
        matches!(self.delay_mark, Some(DelayMark::Checkpoint(_)))
    }

    /// Whether the last checkpoint has a record that its original has accepted at this time.
    pub(crate) fn has_from_checkpoint(&self, original_us: i64) -> bool {
        matches!(self.delay_mark, Some(DelayMark::Checkpoint(taken_us)) if original_us <= taken_us)
    }

    /// Whether a series has other prices than in another summary.
    pub(crate) fn differs_from(&self, other: &Self, series: BarPrice) -> bool {
        let counted = |day: &Day| -> Counted {
            let count = day.prices.as_ref().map_or(0, |prices| prices.count);
            (day.start, count, day.totals.as_ref().map(|it| it.trades), day.prices.as_ref().map(|it| it.close))
        };
        self.day_of(series).map(counted) != other.day_of(series).map(counted)
    }

    /// Replaces all figures by those of the original.
    pub(crate) fn take_checkpoint(&mut self, mut original: Self, times: CheckpointTimes) {
        // Imports reach a copy at once, so the bars must give it those back that the checkpoint lacks.
        let lacks_import = self.imported_us() > Some(times.taken_us);

        let days = [(BarPrice::Mid, Some(&mut original.mid)), (BarPrice::Trade, original.traded.as_deref_mut())];
        for (price, series) in days {
            if let Some(day) = series.and_then(|series| series.current.as_mut()) {
                let own = self.day_of(price).filter(|own| own.start == day.start);
                day.supersede(own, times.now_us);
            }
        }

        *self = Self {
            version: self.version + 1,
            awaits_bars: self.awaits_bars || lacks_import,
            delay_mark: Some(DelayMark::Checkpoint(times.taken_us)),
            ..original
        };
    }

    fn day_of(&self, series: BarPrice) -> Option<&Day> {
        self.series(series)?.current.as_ref()
    }

    fn imported_us(&self) -> Option<i64> {
        let imports = |series: &Series| {
            [series.current.as_ref().map(|day| day.import), series.previous.map(|close| close.import)]
        };
        let newest = self.all_series().flat_map(imports).flatten().max()?;
        (newest > 0).then_some(newest.cast_signed())
    }
}

impl Day {
    /// Makes this a later version of the copy's day, so that no replica, saved value or bar of that is added to it.
    fn supersede(&mut self, own: Option<&Self>, now_us: i64) {
        self.accepted_us = now_us;
        if let Some(totals) = &mut self.totals {
            totals.accepted.last = now_us;
        }
        self.changes = self.changes.max(own.map_or(0, |own| own.changes + 1));
    }
}
