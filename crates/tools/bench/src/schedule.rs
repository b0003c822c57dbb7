//! The schedule of the quotes. Each quote has a time when it is due, and contains this time as its `ts`.
//!
//! If the server or the bench is slow, quotes become late, but none is left out or gets a new time. Latency counts from the time when a
//! quote was due, so the figures include all delays. Otherwise they would suffer from coordinated omission.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::adapter::DueQuote;

/// The schedule of one publisher, without I/O.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// The time of the first quote, in microseconds since 1970.
    pub start_us: i64,
    /// Quotes per second, for all symbols together.
    pub rate: u64,
    /// How many quotes are due at the same time, at least 1.
    pub together: u64,
    /// The symbols that get the quotes in turn.
    pub symbols: Symbols,
    /// The total number of quotes.
    pub total: u64,
}

/// The symbols of one publisher. Each symbol has only one publisher, so that its quotes stay in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Symbols {
    pub(crate) count: u64,
    first: u64,
    step: u64,
}

impl Symbols {
    /// Divides the symbols among publishers. Each publisher gets at least one.
    pub fn split(symbols: u64, publishers: u64) -> Vec<Self> {
        let step = publishers.clamp(1, symbols.max(1));
        (0..step).map(|first| Self { count: (symbols - first).div_ceil(step), first, step }).collect()
    }

    /// The symbol of a quote.
    pub fn of(&self, number: u64) -> usize {
        usize::try_from(self.first + number % self.count.max(1) * self.step).unwrap_or_default()
    }
}

impl Schedule {
    /// The time when a quote is due, in microseconds from the start.
    pub fn due(&self, number: u64) -> u64 {
        let first = number - number % self.together;
        u64::try_from(u128::from(first) * 1_000_000 / u128::from(self.rate.max(1))).unwrap_or(u64::MAX)
    }

    /// The time when a quote is due, in microseconds since 1970.
    pub(crate) fn ts(&self, number: u64) -> i64 {
        self.start_us.saturating_add(i64::try_from(self.due(number)).unwrap_or(i64::MAX))
    }

    /// The quote with this number.
    pub(crate) fn quote(&self, number: u64) -> DueQuote {
        DueQuote {
            symbol: self.symbols.of(number),
            seq: number / self.symbols.count.max(1) + 1,
            due_us: self.ts(number),
            is_trade: false,
        }
    }

    /// The number of quotes that are due after `elapsed` at an even rate. The publisher completes a full batch.
    pub fn due_by(&self, elapsed: Duration) -> u64 {
        let micros = elapsed.as_micros();
        let due = micros * u128::from(self.rate) / 1_000_000 + 1;
        u64::try_from(due).unwrap_or(u64::MAX).min(self.total)
    }

    /// The total number of quotes for a symbol, given its index among the symbols of this publisher.
    pub(crate) fn quotes_of(&self, place: u64) -> u64 {
        let count = self.symbols.count.max(1);
        self.total / count + u64::from(place < self.total % count)
    }

    /// The microseconds between two quotes of a symbol.
    pub(crate) fn interval_us(&self) -> u64 {
        self.symbols.count * 1_000_000 / self.rate.max(1)
    }
}

/// The current time, in microseconds since 1970.
pub fn unix_us() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_are_due_at_a_constant_rate() {
        let symbols = Symbols::split(500, 1)[0];
        let schedule = Schedule { start_us: 1_000_000, rate: 100_000, together: 1, symbols, total: 1_000_000 };
        assert_eq!(schedule.due(100_000), 1_000_000);
        assert_eq!(schedule.ts(1), 1_000_010);
        assert_eq!(schedule.interval_us(), 5_000);
        let uneven = Schedule { total: 1_003, ..schedule };
        assert_eq!([uneven.quotes_of(2), uneven.quotes_of(3)], [3, 2]);
        assert_eq!((0..500).map(|place| uneven.quotes_of(place)).sum::<u64>(), 1_003);
        for micros in [0, 9, 10, 999, 1000, 12_345_678] {
            let due = schedule.due_by(Duration::from_micros(micros));
            assert!(schedule.due(due - 1) <= micros, "{micros}");
            assert!(due == schedule.total || schedule.due(due) > micros, "{micros}");
        }
    }

    #[test]
    fn quotes_of_a_full_batch_are_due_together() {
        let symbols = Symbols::split(500, 1)[0];
        let schedule = Schedule { start_us: 0, rate: 20_000, together: 100, symbols, total: 250 };
        assert_eq!([0, 99, 100, 249].map(|number| schedule.due(number)), [0, 0, 5_000, 10_000]);
    }

    #[test]
    fn each_symbol_has_one_publisher() {
        for (symbols, publishers) in [(1, 1), (500, 1), (500, 3), (2, 9)] {
            let mut dealt: Vec<usize> = Symbols::split(symbols, publishers)
                .iter()
                .flat_map(|share| (0..share.count).map(|number| share.of(number)))
                .collect();
            dealt.sort_unstable();
            assert_eq!(dealt, (0..usize::try_from(symbols).unwrap()).collect::<Vec<_>>());
        }
    }
}
