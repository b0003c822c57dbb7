//! Notices that the publisher of a symbol has fallen behind its own usual delay.
//!
//! The owner measures this, and not the node that got the record, because a publisher often sends its backlog to
//! another node than its earlier records. Nothing of it travels between nodes: the time, the acceptance and the delay
//! of a value tell a new owner what was usual.

use std::time::Duration;

use tickwire_quotes::{DELAY_MIN, Recency, RecordKind, RecordOrigin, UsualOffset};

use super::{Aggregator, Applied, Slot, SymbolState};
use crate::{MarketConfig, Moment, OutOfOrder, Quote, Rejection, publication::Publications};

const DELAY_MIN_US: i64 = DELAY_MIN.as_secs().cast_signed() * 1_000_000;

/// Records that are usually older than this are a replay or a back-fill, which can have any pace. Vendors delay their
/// data by up to half an hour.
const HISTORICAL_US: i64 = 3_600_000_000;

/// A delay that stays the same for this long becomes the usual one, as after a change to a delayed vendor.
const STEADY_FOR_US: i64 = 3_600_000_000;

/// The quotes and the trades of a symbol can come from different publishers, so each has its own usual delay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Series {
    Quotes,
    Trades,
}

/// How late the records of a symbol usually are. A series is `None` until it has had a record with a time.
#[derive(Debug, Default)]
pub(super) struct Punctuality {
    quotes: Option<UsualDelay>,
    /// Many symbols have no trades.
    trades: Option<Box<UsualDelay>>,
}

#[derive(Debug)]
struct UsualDelay {
    offset: UsualOffset,
    /// The first of the late records that have all had about the same offset.
    steady_since: Option<Box<Arrival>>,
}

#[derive(Debug, Clone, Copy)]
struct Arrival {
    at_us: i64,
    offset: i64,
}

impl Arrival {
    /// A clock that is ahead counts as exact, so that its correction does not look like a delay.
    #[inline]
    fn new(ts: i64, at_us: i64) -> Self {
        Self { at_us, offset: at_us.saturating_sub(ts).max(0) }
    }
}

impl Punctuality {
    #[inline(always)]
    fn of(&mut self, series: Series) -> Option<&mut UsualDelay> {
        match series {
            Series::Quotes => self.quotes.as_mut(),
            Series::Trades => self.trades.as_deref_mut(),
        }
    }

    fn restart(&mut self, series: Series, offset: i64, now: Moment) {
        let usual = UsualDelay::new(offset, now.unix_us);
        match series {
            Series::Quotes => self.quotes = Some(usual),
            Series::Trades => self.trades = Some(Box::new(usual)),
        }
    }
}

impl UsualDelay {
    fn new(offset: i64, now_us: i64) -> Self {
        Self { offset: UsualOffset::new(offset, 0, now_us), steady_since: None }
    }

    /// Takes a record, and returns whether it is not late.
    #[inline(always)]
    fn note(&mut self, Arrival { at_us, offset }: Arrival) -> bool {
        self.offset.note(offset, at_us);
        let usual = self.offset.get();

        let is_punctual = offset - usual < DELAY_MIN_US || usual > HISTORICAL_US;
        if is_punctual {
            self.steady_since = None;
        }
        is_punctual
    }

    /// The delay of a late record. Offsets that differ by less than `tolerance` count as the same.
    fn delay_of(&mut self, arrival: Arrival, tolerance: Duration) -> Duration {
        let is_same = |first: &Arrival| duration((first.offset - arrival.offset).abs()) < tolerance;
        match self.steady_since.as_deref().copied().filter(is_same) {
            Some(first) if arrival.at_us - first.at_us >= STEADY_FOR_US => {
                *self = Self::new(arrival.offset, arrival.at_us);
            }
            Some(_) => {}
            None => self.steady_since = Some(Box::new(arrival)),
        }
        duration(arrival.offset - self.offset.get())
    }
}

impl SymbolState {
    /// The delay of a record that is late, or the first of its series at this owner.
    #[cold]
    fn measure(&mut self, series: Series, record: &Quote, ts: i64, now: Moment, config: &MarketConfig) -> Duration {
        let arrival = Arrival::new(ts, now.unix_us);
        let accepted = self.liveness.accepted();
        let known_delay = self.liveness.recency().delay;
        let known_delay_us = i64::try_from(known_delay.as_micros()).unwrap_or(i64::MAX);
        let shown_ts = match series {
            Series::Quotes => self.value.ts,
            Series::Trades => self.value.last_ts(),
        };

        if shown_ts.is_some_and(|shown| ts < shown) {
            if series == Series::Trades {
                return Duration::ZERO;
            }
            if arrival.offset > HISTORICAL_US && config.out_of_order == OutOfOrder::Accept {
                // A replay replaces the value, from which the next record learns the usual delay again.
                self.punctuality.quotes = None;
                return Duration::ZERO;
            }
        }

        let has_clock_changed = (now.at(accepted.instant).unix_us - accepted.unix_us).abs() >= DELAY_MIN_US;
        if has_clock_changed {
            self.punctuality.restart(series, arrival.offset.saturating_sub(known_delay_us), now);
        } else if self.punctuality.of(series).is_none() {
            // A later record of the other series can only make this offset too large, which the next records correct.
            let of_value = shown_ts.map(|ts| Arrival::new(ts, accepted.unix_us).offset.saturating_sub(known_delay_us));
            self.punctuality.restart(series, of_value.unwrap_or(arrival.offset), now);
        }

        let usual = self.punctuality.of(series).expect("the series has been started");
        if usual.note(arrival) {
            return Duration::ZERO;
        }
        // A poller repeats a price that still holds together with its time.
        if series == Series::Quotes && self.value.with(record) == self.value {
            return known_delay;
        }
        usual.delay_of(arrival, config.stale_after)
    }
}

impl Aggregator {
    /// How far a record is behind the usual delay of its symbol, if that is more than the record says itself.
    #[inline(always)]
    pub(super) fn measure_delay(&mut self, slot: u32, record: &Quote, now: Moment) -> Option<Duration> {
        self.measured_delay = Duration::ZERO;
        let ts = record.ts()?;
        let series = match (record.kind(), record.origin()) {
            // A backlog in a message broker and the delay of a copy have their own rules.
            (_, RecordOrigin::Partition | RecordOrigin::Copy) => return None,
            (RecordKind::Quote, _) => Series::Quotes,
            (RecordKind::Trade(terms), _) if terms.is_plain() => Series::Trades,
            _ => return None,
        };

        let state = &mut self.symbols[slot as usize];
        if state.punctuality.of(series).is_some_and(|usual| usual.note(Arrival::new(ts, now.unix_us))) {
            return None;
        }
        let delay = state.measure(series, record, ts, now, &self.config);
        (delay > record.recency().delay).then_some(delay)
    }

    /// Applies a record as if a feed had reported this delay for it.
    #[cold]
    pub(super) fn apply_late(
        &mut self,
        slot: u32,
        record: &Quote,
        delay: Duration,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        let mut late = record.clone();
        late.set_recency(Recency { delay, ..record.recency() });

        let applied = self.apply_to(Some(Slot(slot)), &late, now, out);
        self.measured_delay = delay;
        applied
    }
}

fn duration(micros: i64) -> Duration {
    Duration::from_micros(micros.try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests;
