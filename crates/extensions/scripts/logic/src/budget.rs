//! Limits scripts to a share of a core.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// A party that has been idle may use its share of this time at once.
const CREDIT: Duration = Duration::from_secs(1);

/// The processor time that this thread has used. A busy machine does not add to it, so it ends no innocent call.
#[must_use]
pub fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The processor time of a thread or a script. Unlike a rate limit, it is charged after the work, whose cost is not known before.
#[derive(Debug, Clone, Copy, Default)]
pub struct Budget {
    /// `None` before the first work.
    used_until: Option<Instant>,
}

impl Budget {
    /// Charges work that has just ended. `share` is the part of a core that the party may use.
    pub fn charge(&mut self, took: Duration, share: f64, now: Instant) {
        let earliest = now.checked_sub(CREDIT).unwrap_or(now);
        self.used_until = Some(self.used_until.map_or(earliest, |until| until.max(earliest)) + took.div_f64(share));
    }

    /// Forgives the debt beyond this time.
    pub fn limit(&mut self, latest: Instant) {
        self.used_until = self.used_until.min(Some(latest));
    }

    /// The time from which the party may work again. An earlier one means that it has used less.
    #[must_use]
    pub fn free_at(self) -> Option<Instant> {
        self.used_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_party_gets_its_share_and_one_credit() {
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
