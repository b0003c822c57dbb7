//! The rows of complete bars, which stay in the store.

use std::ops::Range;

use tickwire_quotes::Symbol;

use super::{Interval, symbol::PerInterval};

const MINUTE_US: i64 = Interval::Minute.micros();
const DAY_US: i64 = Interval::Day.micros();

/// The rows of one length of bars. Their keys are in the order of time.
#[derive(Debug)]
pub(super) struct Archive {
    pub(super) name: &'static str,
    /// The time that one row covers.
    row_us: i64,
    /// The number of digits of a row's number.
    digits: usize,
}

/// In the order of [`Interval::ALL`]. A row is written again whenever one of its bars is complete, so it has only about a hundred of them.
pub(super) const ARCHIVES: PerInterval<Archive> = [
    Archive { name: "s", row_us: MINUTE_US, digits: 8 },
    Archive { name: "5s", row_us: 10 * MINUTE_US, digits: 8 },
    Archive { name: "m", row_us: 60 * MINUTE_US, digits: 6 },
    Archive { name: "5m", row_us: 6 * 60 * MINUTE_US, digits: 6 },
    Archive { name: "15m", row_us: DAY_US, digits: 6 },
    Archive { name: "1h", row_us: 4 * DAY_US, digits: 6 },
    Archive { name: "1d", row_us: 100 * DAY_US, digits: 6 },
];

impl Archive {
    pub(super) fn row_of(&self, time: i64) -> i64 {
        time.div_euclid(self.row_us)
    }

    /// The start of the row at this time.
    pub(super) fn start_of(&self, time: i64) -> i64 {
        self.row_of(time).saturating_mul(self.row_us)
    }

    pub(super) fn key(&self, symbol: &Symbol, row: i64) -> String {
        format!("{symbol} {} {row:0digits$}", self.name, digits = self.digits)
    }

    /// The keys of all rows from one number to another, without the last one.
    fn keys(&self, symbol: &Symbol, rows: Range<i64>) -> Range<String> {
        let key = |row: i64| match row {
            // A minus sign is less than all digits, and a colon is greater. The rows of times before 1970 are read together.
            i64::MIN..0 => format!("{symbol} {} -", self.name),
            _ if row < 10_i64.pow(u32::try_from(self.digits).unwrap_or(0)) => self.key(symbol, row),
            _ => format!("{symbol} {} :", self.name),
        };
        let end = if rows.end < 0 { self.key(symbol, 0) } else { key(rows.end) };
        key(rows.start)..end
    }
}

/// The keys of the rows that can have the bars of an interval in a range of time.
#[must_use]
pub fn row_keys(symbol: &Symbol, interval: Interval, time: Range<i64>) -> Range<String> {
    let archive = &ARCHIVES[interval.index()];
    archive.keys(symbol, archive.row_of(time.start)..archive.row_of(time.end.saturating_sub(1)).saturating_add(1))
}

/// How many bars a row has if no interval is without quotes.
#[must_use]
pub fn row_bars(interval: Interval) -> usize {
    usize::try_from(ARCHIVES[interval.index()].row_us / interval.micros()).unwrap_or(usize::MAX)
}

/// The start of the row that has the bars of this time.
#[must_use]
pub fn row_start(interval: Interval, time: i64) -> i64 {
    ARCHIVES[interval.index()].start_of(time)
}

/// The keys of the rows in which all bars of an interval end before this time.
#[must_use]
pub fn expired_row_keys(symbol: &Symbol, interval: Interval, time: i64) -> Range<String> {
    let archive = &ARCHIVES[interval.index()];
    archive.keys(symbol, i64::MIN..archive.row_of(time))
}

/// The keys of the rows that the memory keeps of a symbol whose newest bar starts at `newest`.
pub(super) fn kept_row_keys(symbol: &Symbol, bars: &PerInterval<usize>, newest: i64) -> Vec<Range<String>> {
    let keys = |interval: Interval| {
        let bars = i64::try_from(bars[interval.index()]).unwrap_or(i64::MAX);
        let from = newest.saturating_sub(interval.micros().saturating_mul(bars));
        row_keys(symbol, interval, from..i64::MAX)
    };
    Interval::ALL.into_iter().map(keys).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_the_order_of_time() {
        let symbol = Symbol::new("X").unwrap();
        let now = 1_790_000_000_000_000;
        for (interval, archive) in Interval::ALL.into_iter().zip(&ARCHIVES) {
            let key = |time: i64| archive.key(&symbol, archive.row_of(time));
            let keys = row_keys(&symbol, interval, now..now + 1);
            assert_eq!(keys.start, key(now));
            assert!(!keys.contains(&key(now - archive.row_us)) && !keys.contains(&key(now + archive.row_us)));
            let all = row_keys(&symbol, interval, i64::MIN..i64::MAX);
            assert!([-now, -1, 0, now, 2 * now].iter().all(|time| all.contains(&key(*time))), "{all:?}");
            let expired = expired_row_keys(&symbol, interval, now);
            assert!(expired.contains(&key(now - archive.row_us)) && !expired.contains(&key(now)));
            assert!(key(0) < key(now / 50) && key(now / 50) < key(now) && key(now) < key(now + archive.row_us));
        }
    }
}
