//! Decides which bars are too old for the store.

use std::time::Duration;

use bytes::Bytes;

use super::{
    CompactBars, Interval, SeriesBar,
    fold_wire::head_fold_bytes,
    row_wire::{RowEncoder, decode_closing, decode_row},
    symbol::PerInterval,
};

const DAY_US: i64 = Interval::Day.micros();

/// How long the bars of each interval stay in the store. `None`: for ever.
pub type BarAges = PerInterval<Option<Duration>>;

impl CompactBars {
    /// The times before which the bars of each interval are too old. These are the daily bars of a symbol, and `end` is
    /// the end of its newest second.
    ///
    /// Only days with quotes count. So a wrong clock, of the server or of a publisher, cannot make all bars too old at once.
    #[must_use]
    pub fn expired_in_days(&self, end: i64, ages: &BarAges) -> PerInterval<Option<i64>> {
        ages.map(|age| before(self, end, i64::try_from(age?.as_micros()).ok()?))
    }
}

/// A row with newest bars, without those that end before these times. `None` if it has no such bars.
#[must_use]
pub fn without_expired<B: SeriesBar>(newest: Bytes, before: &PerInterval<Option<i64>>) -> Option<Bytes> {
    let mut kept = decode_row::<B>(newest.clone()).ok()?;
    let lengths = kept.each_ref().map(Vec::len);
    for ((bars, before), interval) in kept.iter_mut().zip(before).zip(Interval::ALL) {
        bars.retain(|bar| Some(bar.start().saturating_add(interval.micros())) > *before);
    }
    let encode = || RowEncoder::default().encode(&kept, &decode_closing(newest.clone()), &head_fold_bytes(newest));
    (kept.each_ref().map(Vec::len) != lengths).then(encode)
}

/// The time that is `age` before `end`, counted only in days that have a bar.
fn before(days: &CompactBars, end: i64, mut age: i64) -> Option<i64> {
    for day in days.iter().rev().map(|day| day.start) {
        let end = end.min(day.saturating_add(DAY_US));
        if age <= end.saturating_sub(day) {
            return Some(end - age);
        }
        age -= end.saturating_sub(day).max(0);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{super::Bar, *};

    const HOUR: i64 = Interval::Hour.micros();

    #[test]
    fn only_days_with_quotes_count() {
        let price = "1".parse().unwrap();
        let bar = |start| Bar {
            start,
            open: price,
            high: price,
            low: price,
            close: price,
            count: 1,
            revision: 0,
            gap: false,
        };
        let before = |days: &[i64], end: i64, age| {
            let days = days.iter().map(|day| bar(day * DAY_US)).collect();
            super::before(&days, end * HOUR, age * HOUR).map(|time| time / HOUR)
        };
        let noon = 20_000 * 24 + 12;
        assert_eq!(before(&[20_000], noon, 2), Some(noon - 2), "within the newest day");
        assert_eq!(before(&[19_999, 20_000], noon, 13), Some(noon - 13));
        assert_eq!(before(&[19_997, 20_000], noon, 13), Some(noon - 13 - 48), "two days without quotes");
        assert_eq!(before(&[19_999, 20_000], noon, 37), None, "all bars are younger");
        let in_2100 = 47_500 * 24 + 1;
        assert_eq!(before(&[19_999, 20_000, 47_500], in_2100, 24), Some(20_000 * 24 + 1));
        assert_eq!(before(&[0, 20_000], noon, 24), Some(12), "one quote of 1970");
        assert_eq!(before(&[], noon, 1), None);
    }
}
