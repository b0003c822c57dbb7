//! Decides when a version is paused, and when it is rolled back.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::{HashMap, HashSet};
use tickwire_timing::Backoff;

use crate::{FailureKind, Hook};

/// How long an *overrun* counts, which is a call that exceeded a limit.
const WINDOW: Duration = Duration::from_secs(10);

/// After this many overruns, the version is paused for their user, symbol or device.
const OVERRUNS_OF_SUBJECT: usize = 3;

/// If this many subjects have an overrun, the version is paused for everyone.
const SUBJECTS_TO_PAUSE: usize = 5;

/// The pauses double from one second to a minute.
const PAUSES: Backoff = Backoff { first: Duration::from_millis(500), cap: Duration::from_mins(1) };

/// After this time without a pause, the next one is short again.
const FORGIVEN_AFTER: Duration = Duration::from_mins(2);

/// A version is rolled back if calls for this many subjects have failed, and the failures exceed 1 % of the calls.
const SUBJECTS_TO_ROLL_BACK: usize = 10;

/// The fewest failures that roll a version back.
const FAILURES_TO_ROLL_BACK: u64 = 10;

/// The pauses of one version on one thread.
#[derive(Debug, Default)]
pub struct Pauses {
    all: Option<Pause>,
    subjects: HashMap<Arc<str>, Pause>,
    overruns: VecDeque<(Instant, Arc<str>, FailureKind)>,
}

#[derive(Debug, Clone, Copy)]
struct Pause {
    until: Instant,
    /// The number of pauses before this one.
    earlier: u32,
}

impl Pause {
    fn after(last: Option<Self>, now: Instant) -> Self {
        let earlier = last.filter(|last| last.is_remembered(now)).map_or(0, |last| last.earlier.saturating_add(1));
        Self { until: now + PAUSES.delay_at(earlier, 1.0), earlier }
    }

    fn is_remembered(self, now: Instant) -> bool {
        now < self.until + FORGIVEN_AFTER
    }
}

impl Pauses {
    /// Whether the whole version pauses.
    #[must_use]
    pub fn are_for_all(&self, now: Instant) -> bool {
        self.all.is_some_and(|pause| now < pause.until)
    }

    /// Whether the calls of a user, symbol or device must not run.
    #[must_use]
    pub fn include(&self, subject: &str, now: Instant) -> bool {
        self.are_for_all(now) || self.subjects.get(subject).is_some_and(|pause| now < pause.until)
    }

    /// Counts a call that has exceeded a limit. Returns the length of the pause, if the whole version begins one.
    pub fn overrun(&mut self, subject: &Arc<str>, kind: FailureKind, now: Instant) -> Option<Duration> {
        self.overruns.retain(|(at, ..)| now < *at + WINDOW);
        self.overruns.push_back((now, Arc::clone(subject), kind));
        self.subjects.retain(|_, pause| pause.is_remembered(now));
        let last = self.subjects.get(subject).copied();
        let of_subject = self.overruns.iter().filter(|(_, other, _)| other == subject).count();
        if last.is_some() || of_subject >= OVERRUNS_OF_SUBJECT {
            self.subjects.insert(Arc::clone(subject), Pause::after(last, now));
        }
        let of_script = self.overruns.iter().filter(|(.., kind)| *kind != FailureKind::Input);
        let subjects = of_script.map(|(_, subject, _)| subject).collect::<HashSet<_>>().len();
        if subjects < SUBJECTS_TO_PAUSE {
            return None;
        }
        self.overruns.clear();
        let pause = *self.all.insert(Pause::after(self.all, now));
        Some(pause.until - now)
    }
}

/// The failures of one hook of a new version on one node. Each hook has its own count, because the calls of a busy
/// hook would hide another one that always fails.
#[derive(Debug)]
pub struct FailureCount {
    hook: Hook,
    /// The number of calls before the counting began.
    calls_before: u64,
    failures: u64,
    subjects: HashSet<Arc<str>>,
    /// Each of these failures counts as another subject.
    without_subject: usize,
}

impl FailureCount {
    /// Begins to count. The hook has had this many calls.
    #[must_use]
    pub fn new(hook: Hook, calls: u64) -> Self {
        Self { hook, calls_before: calls, failures: 0, subjects: HashSet::new(), without_subject: 0 }
    }

    /// Counts a failure, and returns whether the version must be rolled back. `calls` counts the calls of the hook,
    /// including this one.
    pub fn failed(&mut self, subject: &Arc<str>, calls: u64) -> bool {
        self.failures += 1;
        if subject.is_empty() {
            self.without_subject += 1;
        } else if self.subjects.len() < SUBJECTS_TO_ROLL_BACK {
            self.subjects.insert(Arc::clone(subject));
        }

        let calls = calls.saturating_sub(self.calls_before);
        let exceeds_one_percent = self.failures * 100 > calls;
        let is_widespread = self.subjects.len() + self.without_subject >= SUBJECTS_TO_ROLL_BACK && exceeds_one_percent;

        // A script can have fewer than ten subjects. The more a subject can influence a call, the more calls must fail.
        let is_frequent = match self.hook {
            Hook::Derive | Hook::Timer => exceeds_one_percent,
            Hook::Quote => self.failures * 2 > calls,
            // One client or device must not be able to bring an old version back.
            Hook::Device | Hook::Rights | Hook::Join | Hook::Message | Hook::Leave => false,
        };
        is_widespread || (is_frequent && self.failures >= FAILURES_TO_ROLL_BACK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(number: usize) -> Arc<str> {
        format!("user-{number}").into()
    }

    #[test]
    fn one_user_pauses_only_this_user() {
        let mut pauses = Pauses::default();
        let now = Instant::now();
        for overruns in 0..3 {
            assert!(!pauses.include(&user(1), now), "{overruns}");
            assert_eq!(pauses.overrun(&user(1), FailureKind::Time, now), None);
        }
        assert!(pauses.include(&user(1), now) && !pauses.include(&user(2), now));
        let later = now + Duration::from_secs(1);
        assert!(!pauses.include(&user(1), later));
        pauses.overrun(&user(1), FailureKind::Time, later);
        assert!(pauses.include(&user(1), later + Duration::from_millis(1_999)));
    }

    #[test]
    fn five_users_pause_the_version_for_a_growing_time() {
        let mut pauses = Pauses::default();
        let mut now = Instant::now();
        for seconds in [1, 2, 4] {
            let lengths: Vec<_> =
                (0..5).filter_map(|number| pauses.overrun(&user(number), FailureKind::Time, now)).collect();
            assert_eq!(lengths, [Duration::from_secs(seconds)]);
            assert!(pauses.include("anybody", now));
            now += lengths[0];
            assert!(!pauses.include("anybody", now));
        }
    }

    #[test]
    fn one_subject_causes_a_rollback_at_the_failure_rate_of_its_hook() {
        let rolled_back_at = |hook, calls_per_failure: u64| {
            let mut count = FailureCount::new(hook, 500);
            (1..=200).find(|failures| count.failed(&user(1), 500 + failures * calls_per_failure))
        };
        for (hook, enough) in [(Hook::Derive, 99), (Hook::Quote, 1)] {
            assert_eq!((rolled_back_at(hook, enough), rolled_back_at(hook, enough + 1)), (Some(10), None), "{hook:?}");
        }
        assert_eq!([Hook::Message, Hook::Device].map(|hook| rolled_back_at(hook, 1)), [None; 2]);
    }

    #[test]
    fn rollback_needs_ten_users_and_more_than_one_percent() {
        let mut of_one = FailureCount::new(Hook::Message, 0);
        assert!(!(1..=100).any(|calls| of_one.failed(&user(1), calls)));
        let mut rare = FailureCount::new(Hook::Message, 500);
        assert!(!(1..=10).any(|number| rare.failed(&user(number), 1_500)));
        assert!(rare.failed(&user(1), 1_501));
    }

    #[test]
    fn each_failure_without_a_subject_counts_as_another_one() {
        let mut count = FailureCount::new(Hook::Message, 0);
        assert_eq!((1..=20).find(|&calls| count.failed(&"".into(), calls)), Some(10));
    }
}
