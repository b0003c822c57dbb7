//! The sessions of the markets, and the end of the newest bar of a symbol.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use serde::Deserialize;
use tickwire_bars::Interval;
use tickwire_calendar::{Calendar, MarketHours, Period};
use tickwire_market::{Answer, Delays, Instrument, SessionState, Symbol, end_of_bar};

use super::Quotes;

/// How long a bar stays open after its end, for prices that are on their way.
const SETTLE_US: i64 = 1_000_000;

/// The state of each market. Thousands of symbols share it, so it is computed once for each period.
#[derive(Debug)]
pub struct Sessions {
    calendar: Option<Arc<Calendar>>,
    delays: Delays,
    /// By the address of the calendar's entry, and the delay.
    known: Mutex<HashMap<(usize, i64), KnownSession>>,
}

#[derive(Debug, Clone)]
struct KnownSession {
    period: Period,
    state: SessionState,
    newest_day: i64,
}

impl Sessions {
    pub fn new(calendar: Option<Arc<Calendar>>, delays: Delays) -> Self {
        Self { calendar, delays, known: Mutex::default() }
    }

    /// The time that a symbol shows now. A delayed copy is behind the clock, so its market also opens and closes later.
    pub fn time_of(&self, symbol: &Symbol, now_us: i64) -> i64 {
        now_us - self.delays.of_copy(symbol).as_secs().cast_signed() * 1_000_000
    }

    /// `None` if the symbol has no trading hours.
    pub fn state(&self, symbol: &Symbol, now_us: i64) -> Option<SessionState> {
        self.at(symbol, now_us).map(|known| known.state)
    }

    /// Replaces a state that is absent or outdated, as it can be at an edge node during an outage.
    pub fn renew(&self, state: &mut Option<SessionState>, symbol: &Symbol, now_us: i64) {
        let is_valid = |state: &SessionState| state.next_us.is_none_or(|next| now_us - SETTLE_US < next);
        *state = state.take().filter(is_valid).or_else(|| self.state(symbol, now_us));
    }

    /// The newest trading day that has begun.
    pub(crate) fn current_day(&self, symbol: &Symbol, now_us: i64) -> i64 {
        self.at(symbol, now_us).map_or(Period::utc_day(self.time_of(symbol, now_us)).start, |known| known.newest_day)
    }

    /// The same at an event time.
    pub(super) fn day_at(&self, symbol: &Symbol, time: i64) -> i64 {
        self.hours(symbol).map_or(Period::utc_day(time).start, |hours| hours.newest_day(time))
    }

    /// Whether the symbol is a contract whose last day is over.
    pub fn has_expired(&self, symbol: &Symbol, instrument: Option<&Instrument>, now_us: i64) -> bool {
        let expiry = instrument.and_then(Instrument::expiry);
        expiry.is_some_and(|expiry| expiry.is_over(self.time_of(symbol, now_us), || self.hours(symbol)))
    }

    pub(super) fn hours(&self, symbol: &Symbol) -> Option<&MarketHours> {
        self.calendar.as_ref()?.hours(symbol).map(Arc::as_ref)
    }

    fn at(&self, symbol: &Symbol, now_us: i64) -> Option<KnownSession> {
        let hours = self.hours(symbol)?;
        let time = self.time_of(symbol, now_us);
        let delay_us = now_us - time;
        let compute = || {
            let mut state = SessionState::at(hours, time);
            state.next_us = state.next_us.map(|next| next + delay_us);
            KnownSession { period: hours.period_at(time), state, newest_day: hours.newest_day(time) }
        };
        let mut all = self.known.lock();
        let known = all.entry((std::ptr::from_ref(hours).addr(), delay_us)).or_insert_with(compute);
        if !known.period.contains(time) {
            *known = compute();
        }
        Some(known.clone())
    }
}

impl Quotes {
    /// The number of owned symbols that expect no prices, because their market is closed or they are halted.
    pub fn closed_symbols(&self, now_us: i64) -> usize {
        let halted = self.market.halted_symbols();
        if self.sessions.calendar.is_none() {
            return halted.len();
        }
        let is_closed = |symbol: &&Symbol| self.sessions.state(symbol, now_us).is_some_and(|state| !state.is_open);
        self.market.owned_symbols().iter().filter(is_closed).count()
            + halted.iter().filter(|symbol| !is_closed(symbol)).count()
    }

    /// Whether the time or the session of a bar is over, for a symbol that this node owns.
    pub(crate) fn is_bar_over(&self, symbol: &Symbol, interval: Interval, start: i64, now_us: i64) -> bool {
        let end = end_of_bar(start, interval, self.sessions.hours(symbol)).saturating_add(SETTLE_US);
        end <= self.sessions.time_of(symbol, now_us) && self.feed_time(symbol).is_none_or(|time| end <= time)
    }

    /// The time that the feed of a symbol has reached: the time of its latest value, plus its age. Recordings and
    /// delayed feeds are behind the clock.
    fn feed_time(&self, symbol: &Symbol) -> Option<i64> {
        #[derive(Deserialize)]
        struct Times {
            ts: Option<i64>,
            last_ts: Option<i64>,
        }
        let Answer::Ready(Ok(latest)) = self.market.latest(symbol) else { return None };
        let Times { ts, last_ts } = serde_json::from_slice(&latest.quote).ok()?;
        ts.max(last_ts)?.checked_add(latest.age.as_micros().try_into().ok()?)
    }
}
