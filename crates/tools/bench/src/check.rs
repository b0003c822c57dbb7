//! Checks every delivery. Each topic of each socket has its own state.

use std::hash::Hasher as _;

use fnv::FnvHasher;
use serde::Serialize;

/// The state of one symbol on one socket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TopicState {
    /// A hash of the epoch. 0 before the reply to the join.
    epoch: u64,
    pub(crate) seq: u64,
    /// The `seq` in the reply to the first join.
    base: u64,
    pub(crate) joined: bool,
}

/// Counts of correct and incorrect deliveries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Checks {
    /// Updates that arrived.
    pub deliveries: u64,
    /// Updates that arrived without being merged (`n` = 1).
    pub unconflated: u64,
    /// The sum of all `n`: updates that arrived or were merged into others.
    pub covered: u64,
    /// Gaps that `n` does not explain.
    pub lost: u64,
    /// Updates that arrived twice in a row.
    pub repeated: u64,
    /// Updates that were older than the previous one.
    pub disordered: u64,
    /// Updates whose `n` is larger than the gap.
    pub overcounted: u64,
    /// Updates of an epoch that no join or snapshot announced.
    pub unannounced: u64,
}

impl Checks {
    /// Adds the counts of another thread.
    pub(crate) fn add(&mut self, other: &Self) {
        self.deliveries += other.deliveries;
        self.unconflated += other.unconflated;
        self.covered += other.covered;
        self.lost += other.lost;
        self.repeated += other.repeated;
        self.disordered += other.disordered;
        self.overcounted += other.overcounted;
        self.unannounced += other.unannounced;
    }

    /// Whether there were no errors.
    #[must_use]
    pub fn clean(&self) -> bool {
        let Self { lost, repeated, disordered, overcounted, unannounced, .. } = self;
        [lost, repeated, disordered, overcounted, unannounced] == [&0; 5]
    }
}

impl TopicState {
    /// Sets the position from the reply to a join or from a snapshot. Returns whether it was the first one.
    pub(crate) fn start(&mut self, epoch: &[u8], seq: u64) -> bool {
        let first = !self.joined;
        let base = if first { seq } else { self.base };
        *self = Self { epoch: digest(epoch), seq, base, joined: true };
        first
    }

    /// The number of updates from the join to the newest delivery.
    pub(crate) fn owed(&self) -> u64 {
        self.seq.saturating_sub(self.base)
    }

    /// Checks a delivery.
    #[inline]
    pub(crate) fn deliver(&mut self, epoch: &[u8], seq: u64, n: u64, checks: &mut Checks) {
        checks.deliveries += 1;
        checks.covered += n;
        checks.unconflated += u64::from(n == 1);
        let epoch = digest(epoch);
        if epoch != self.epoch {
            checks.unannounced += 1;
            *self = Self { epoch, seq, base: seq, joined: true };
            return;
        }
        let Some(step @ 1..) = seq.checked_sub(self.seq) else {
            *if seq == self.seq { &mut checks.repeated } else { &mut checks.disordered } += 1;
            return;
        };
        checks.lost += step.saturating_sub(n);
        checks.overcounted += u64::from(n > step);
        self.seq = seq;
    }
}

/// A hash (FNV-1a) that distinguishes the few epochs of a run.
#[inline]
fn digest(text: &[u8]) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(text);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The epoch, `seq` and `n`.
    type Delivery = (&'static [u8], u64, u64);

    /// The counts for deliveries after a join at `seq` 10 of epoch `a`.
    fn check(deliveries: &[Delivery]) -> Checks {
        let (mut topic, mut checks) = (TopicState::default(), Checks::default());
        topic.start(b"a", 10);
        for (epoch, seq, n) in deliveries {
            topic.deliver(epoch, *seq, *n, &mut checks);
        }
        checks
    }

    #[test]
    fn gaps_explained_by_n_are_no_errors() {
        let checks = check(&[(b"a", 11, 1), (b"a", 15, 4), (b"a", 16, 1)]);
        assert_eq!(checks, Checks { deliveries: 3, unconflated: 2, covered: 6, ..Checks::default() });
        assert!(checks.clean());
    }

    #[test]
    fn each_kind_of_error_is_counted() {
        let clean = Checks::default();
        let faults: [(&str, &[Delivery], Checks); 8] = [
            ("dropped", &[(b"a", 11, 1), (b"a", 13, 1)], Checks { lost: 1, ..clean }),
            ("repeated", &[(b"a", 11, 1), (b"a", 11, 1)], Checks { repeated: 1, ..clean }),
            ("swapped", &[(b"a", 12, 1), (b"a", 11, 1)], Checks { lost: 1, disordered: 1, ..clean }),
            ("n too small", &[(b"a", 15, 4)], Checks { lost: 1, ..clean }),
            ("n of nothing", &[(b"a", 11, 0)], Checks { lost: 1, ..clean }),
            ("n too large", &[(b"a", 12, 3)], Checks { overcounted: 1, ..clean }),
            ("an unknown epoch", &[(b"b", 11, 1)], Checks { unannounced: 1, ..clean }),
            ("an earlier epoch", &[(b"b", 1, 1), (b"a", 11, 1)], Checks { unannounced: 2, ..clean }),
        ];
        for (fault, deliveries, expected) in faults {
            let checks = check(deliveries);
            assert!(!checks.clean(), "{fault}");
            let errors = Checks { deliveries: 0, unconflated: 0, covered: 0, ..checks };
            assert_eq!(errors, expected, "{fault}");
        }
    }

    #[test]
    fn expected_updates_count_from_the_join() {
        let (mut topic, mut checks) = (TopicState::default(), Checks::default());
        topic.start(b"a", 10);
        topic.deliver(b"a", 14, 4, &mut checks);
        assert_eq!(topic.owed(), 4);
        assert!(checks.clean());
    }
}
