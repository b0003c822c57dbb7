//! Notices that this node did not run for a while, for example because its virtual machine was paused. Pure: time is an argument.

use std::time::{Duration, Instant};

/// A longer gap between two checks means that this node was paused. A busy machine delays a timer by less.
const GAP_MAX: Duration = Duration::from_secs(2);

/// Compares the times at which it is called.
#[derive(Debug, Default)]
pub struct PauseDetector(Option<Instant>);

impl PauseDetector {
    /// Notes that this node is running. Returns how long it was paused since the last call, or `None` if it was not.
    pub fn check(&mut self, now: Instant) -> Option<Duration> {
        let gap = self.paused_for(now);
        self.0 = Some(now);
        gap
    }

    /// How long this node was paused since the last [`check`](Self::check). `None` if it was not.
    #[must_use]
    pub fn paused_for(&self, now: Instant) -> Option<Duration> {
        let gap = now.saturating_duration_since(self.0?);
        (gap > GAP_MAX).then_some(gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_long_gap_is_reported_once() {
        let (mut detector, start) = (PauseDetector::default(), Instant::now());
        let times = [0, 100, 300, 2_300, 4_301, 4_400].map(|time| start + Duration::from_millis(time));
        let found = times.map(|now| detector.check(now));
        assert_eq!(found, [None, None, None, None, Some(Duration::from_millis(2_001)), None]);
    }
}
