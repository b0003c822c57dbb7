//! Steps over the intervals in which a market is open.

use super::{MarketHours, Period, hours::DAY_US};

/// Finds the interval before another one, without those in which the market is closed.
#[derive(Debug)]
pub struct IntervalSteps<'a> {
    /// `None`: the market is always open.
    hours: Option<&'a MarketHours>,
    length: i64,
    period: Period,
}

impl<'a> IntervalSteps<'a> {
    /// Steps over intervals of this length in microseconds.
    #[must_use]
    pub fn new(hours: Option<&'a MarketHours>, length: i64) -> Self {
        Self { hours, length, period: Period { start: 0, end: 0, trading_day: None } }
    }

    /// The start of the last interval before `start` in which the market was open, or any time before `oldest` if there is none after that.
    pub fn before(&mut self, start: i64, oldest: i64) -> i64 {
        let Some(hours) = self.hours else { return start.saturating_sub(self.length) };
        if self.length >= DAY_US {
            let mut day = start.saturating_sub(self.length);
            while day > oldest && !hours.is_trading_day(day) {
                day -= self.length;
            }
            return day;
        }
        let mut time = start.saturating_sub(1);
        while time > oldest {
            if !self.period.contains(time) {
                self.period = hours.period_at(time);
            }
            if self.period.trading_day.is_some() {
                break;
            }
            time = self.period.start.min(time).saturating_sub(1);
        }
        time.div_euclid(self.length).saturating_mul(self.length)
    }
}
