//! Estimates how many updates the limited joins of a topic receive, so that no delivery has to be counted. Pure.

use std::time::Duration;

use smallvec::SmallVec;

/// The most updates that a join receives in 1,000 seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RateLimit(u32);

impl RateLimit {
    /// Whole milliseconds leave about 2,000 different limits, whatever intervals the clients choose.
    pub(crate) fn of(interval: Duration) -> Self {
        Self(1_000_000 / u32::try_from(interval.as_millis()).unwrap_or(u32::MAX).max(1))
    }
}

/// The number of joins with each limit, sorted by the limit.
#[derive(Debug, Default)]
pub(crate) struct RateLimits(SmallVec<(RateLimit, u32), 2>);

impl RateLimits {
    pub(crate) fn add(&mut self, limit: RateLimit) {
        match self.find(limit) {
            Ok(index) => self.0[index].1 += 1,
            Err(index) => self.0.insert(index, (limit, 1)),
        }
    }

    pub(crate) fn remove(&mut self, limit: RateLimit) {
        let Ok(index) = self.find(limit) else { return };
        self.0[index].1 -= 1;
        if self.0[index].1 == 0 {
            self.0.remove(index);
        }
    }

    /// The updates per second to all joins together, if the published ones are evenly spaced.
    pub(crate) fn deliveries_per_second(&self, published_per_second: f64) -> f64 {
        let deliveries = |&(RateLimit(limit), joins): &(RateLimit, u32)| {
            published_per_second.min(f64::from(limit) / 1_000.0) * f64::from(joins)
        };
        self.0.iter().map(deliveries).sum()
    }

    fn find(&self, limit: RateLimit) -> Result<usize, usize> {
        self.0.binary_search_by_key(&limit, |(limit, _)| *limit)
    }
}
