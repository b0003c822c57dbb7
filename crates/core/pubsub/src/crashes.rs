//! Limits for crashes of a unit.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tickwire_timing::Throttle;

/// Counts the crashes of one unit, or of several units of a kind. It limits the log lines about them, and reports when there were so many that the
/// node should take no new clients.
#[derive(Debug)]
pub struct CrashBudget {
    max: u32,
    counts: Mutex<Option<Counts>>,
    logged: Throttle,
}

#[derive(Debug, Clone, Copy)]
struct Counts {
    /// The time of the first crash in this window.
    window_start: Instant,
    crashes: u32,
}

/// Crashes are counted for this long. A unit that crashes less often recovers alone.
const WINDOW: Duration = Duration::from_secs(600);
const LOGGED_PER_SECOND: u32 = 10;

impl CrashBudget {
    /// A budget of `max` crashes within ten minutes.
    #[must_use]
    pub const fn new(max: u32) -> Self {
        Self { max, counts: Mutex::new(None), logged: Throttle::lines_per(LOGGED_PER_SECOND, Duration::from_secs(1)) }
    }

    /// Counts a crash. Returns whether to log it.
    pub fn crashed(&self, now: Instant) -> bool {
        let mut counts = self.counts.lock();
        let counts = counts.get_or_insert(Counts { window_start: now, crashes: 0 });
        if now.saturating_duration_since(counts.window_start) >= WINDOW {
            *counts = Counts { window_start: now, crashes: 0 };
        }
        counts.crashes = counts.crashes.saturating_add(1);
        self.logged.pass(now).is_some()
    }

    /// Whether there were more crashes than allowed. The count starts again ten minutes after the first crash.
    #[must_use]
    pub fn is_exhausted(&self, now: Instant) -> bool {
        let counts = self.counts.lock();
        counts.is_some_and(|counts| {
            counts.crashes > self.max && now.saturating_duration_since(counts.window_start) < WINDOW
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_is_exhausted_by_many_crashes_and_renewed_after_the_window() {
        let (budget, start) = (CrashBudget::new(20), Instant::now());
        let logged = (0..20).filter(|_| budget.crashed(start)).count();
        assert_eq!((logged, budget.is_exhausted(start)), (10, false));
        assert!(budget.crashed(start + Duration::from_secs(1)));
        assert!(budget.is_exhausted(start + WINDOW / 2));
        assert!(!budget.is_exhausted(start + WINDOW));
        budget.crashed(start + WINDOW);
        assert!(!budget.is_exhausted(start + WINDOW));
    }
}
