//! Measures the delay of records without assuming that the venue's clock agrees with ours.
//!
//! The *offset* of a record is its time of arrival minus the venue's time. The smallest offset is taken for the difference between the
//! clocks, and the rest is delay. Our side uses the monotonic clock, so a correction of the system time does not look like a delay.

use std::{collections::HashMap, time::Duration};

use tickwire_quotes::{Quote, Symbol, UsualOffset};
use tokio::time::Instant;

use super::DELAY_MIN;

/// Our clock is slowed by one part in this many, so that the drift between two clocks never adds up to a delay.
const DRIFT_DIVISOR: u32 = 10_000;
/// A venue whose clock was ahead has corrected it if all its times have agreed with ours for this long.
const CORRECTED_AFTER: Duration = Duration::from_secs(30);

/// The clock of a venue, for all connections of a feed. All offsets are in microseconds.
#[derive(Debug)]
pub(crate) struct VenueClock {
    started: Instant,
    offset_max: i64,
    /// The offset of a record whose time equals our system time.
    zero: i64,
    symbols: HashMap<Symbol, SymbolOffsets>,
    /// The symbol with the smallest offset.
    leader: Option<(Symbol, i64)>,
    /// The smallest offset that counts for all symbols. A time in our future must be seen in two of them.
    shared: Option<i64>,
    agrees_since: Option<Instant>,
}

#[derive(Debug)]
struct SymbolOffsets {
    usual: UsualOffset,
    was_plausible: bool,
}

impl VenueClock {
    /// The default for the largest steady offset that is taken for a wrong clock.
    pub(crate) const OFFSET_MAX: Duration = Duration::from_secs(90);

    pub(crate) fn new(offset_max: Duration, started: Instant) -> Self {
        Self {
            started,
            offset_max: micros(offset_max),
            zero: 0,
            symbols: HashMap::new(),
            leader: None,
            shared: None,
            agrees_since: None,
        }
    }

    /// Call this before measuring the records that have just arrived.
    pub(crate) fn set_system_time(&mut self, unix_us: i64, now: Instant) {
        self.zero = self.offset(unix_us, now);
    }

    /// The delay of a record with the venue's time `ts`.
    pub(super) fn delay(&mut self, symbol: &Symbol, ts: i64, now: Instant) -> Duration {
        let offset = self.offset(ts, now);
        self.follow_correction(offset, now);
        let now_us = micros(now - self.started);
        let first = SymbolOffsets { usual: UsualOffset::new(offset, self.zero, now_us), was_plausible: false };
        let own = self.symbols.entry(symbol.clone()).or_insert(first);
        let is_plausible = self.zero - offset <= self.offset_max;
        own.was_plausible |= is_plausible;
        if is_plausible || !own.was_plausible {
            own.usual.note(offset, now_us);
        }
        let own = own.usual.get();
        let smallest = offset.min(own).min(self.share(symbol, own));
        duration(offset - if self.is_too_large(smallest) { self.zero } else { smallest })
    }

    /// Forgets the offsets of a clock that is no longer ahead. A real delay is unlikely to equal the former lead exactly.
    fn follow_correction(&mut self, offset: i64, now: Instant) {
        let tolerance = micros(DELAY_MIN);
        let was_ahead = self.leader.as_ref().is_some_and(|(_, smallest)| *smallest < self.zero - tolerance);
        let agrees = was_ahead && (offset - self.zero).abs() < tolerance;
        self.agrees_since = agrees.then(|| self.agrees_since.unwrap_or(now));
        if self.agrees_since.is_some_and(|since| now >= since + CORRECTED_AFTER) {
            self.symbols.clear();
            self.leader = None;
            self.shared = None;
        }
    }

    /// The delay that even the most punctual records have had.
    pub(super) fn steady_delay(&self) -> Duration {
        duration(self.shared.filter(|smallest| self.is_too_large(*smallest)).map_or(0, |smallest| smallest - self.zero))
    }

    /// Whether a wrong clock cannot explain a steady offset.
    fn is_too_large(&self, offset: i64) -> bool {
        offset - self.zero > self.offset_max
    }

    /// Takes the smallest offset of a symbol, and returns the one that counts for all.
    fn share(&mut self, symbol: &Symbol, own: i64) -> i64 {
        let other = self.leader.as_ref().filter(|(leader, _)| leader != symbol).map_or(i64::MAX, |(_, offset)| *offset);
        if self.leader.as_ref().is_none_or(|(_, offset)| own < *offset) {
            self.leader = Some((symbol.clone(), own));
        }
        let supported = own.max(other.min(self.zero));
        *self.shared.insert(self.shared.unwrap_or(supported).min(supported))
    }

    fn offset(&self, ts: i64, now: Instant) -> i64 {
        let elapsed = now - self.started;
        micros(elapsed.saturating_sub(elapsed / DRIFT_DIVISOR)) - ts.clamp(0, Quote::TS_MAX)
    }
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

fn duration(micros: i64) -> Duration {
    Duration::from_micros(micros.try_into().unwrap_or(0))
}
