//! Limits scripts to a fraction of one CPU.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// After an idle period, the budget for this much time is available at once.
const CREDIT: Duration = Duration::from_secs(1);

/// The CPU time that this thread has used. Unlike the wall clock, it does not make calls fail when the machine is busy.
#[must_use]
pub fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The CPU time of a thread or a script. Unlike a rate limit, it is charged after the work, because the cost is not
/// known in advance.
#[derive(Debug, Clone, Copy, Default)]
pub struct Budget {
    /// `None` before the first work.
    used_until: Option<Instant>,
}

impl Budget {
    /// Charges work that has just ended. `fraction` is the part of one CPU that this budget allows.
    pub fn charge(&mut self, took: Duration, fraction: f64, now: Instant) {
        let earliest = now.checked_sub(CREDIT).unwrap_or(now);
        self.used_until = Some(self.used_until.map_or(earliest, |until| until.max(earliest)) + took.div_f64(fraction));
    }

    /// Caps the debt, so that work is allowed again at `latest` or earlier.
    pub fn limit(&mut self, latest: Instant) {
        self.used_until = self.used_until.min(Some(latest));
    }

    /// When work is allowed again. The earlier it is, the less of the budget has been used.
    #[must_use]
    pub fn free_at(self) -> Option<Instant> {
        self.used_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_script_gets_its_fraction_and_one_credit() {
        let start = Instant::now() + CREDIT;
        let call = Duration::from_millis(5);
        let mut budget = Budget::default();
        let mut now = start;
        let mut calls = 0;
        while now < start + Duration::from_secs(10) {
            now += call;
            calls += 1;
            budget.charge(call, 0.125, now);
            now = now.max(budget.free_at().unwrap());
        }
        assert!((274..=276).contains(&calls), "{calls}");
    }
}
