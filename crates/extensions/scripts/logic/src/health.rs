//! Decides when a version pauses, and when it is withdrawn. Pure.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::{HashMap, HashSet};
use tickwire_timing::Backoff;

use crate::{FailureKind, Hook};

/// How long a call that has exceeded a limit counts.
const WINDOW: Duration = Duration::from_secs(10);

/// After so many of them, their user, symbol or device pauses.
const OVERRUNS_OF_SUBJECT: usize = 3;

/// If so many users, symbols or devices have one, the whole version pauses.
const SUBJECTS_TO_PAUSE: usize = 5;

/// The pauses double from one second to a minute.
const PAUSES: Backoff = Backoff { first: Duration::from_millis(500), cap: Duration::from_mins(1) };

/// After this time without a pause, the next one is short again.
const FORGIVEN_AFTER: Duration = Duration::from_mins(2);

/// If calls of so many users, symbols or devices have failed, and they are more than a hundredth of all, the version is withdrawn.
const SUBJECTS_TO_WITHDRAW: usize = 10;

/// The fewest failures of one symbol that withdraw a version.
const FAILURES_TO_WITHDRAW: u64 = 10;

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

/// The failures of one version on one node since it was put into use.
#[derive(Debug, Default)]
pub struct FailureCount {
    /// The number of calls before that.
    calls_before: u64,
    failures: u64,
    subjects: HashSet<Arc<str>>,
    /// The timer has no subject, so each of its failures counts as one.
    of_timer: usize,
}

impl FailureCount {
    /// Begins to count. The version has had this many calls.
    #[must_use]
    pub fn new(calls: u64) -> Self {
        Self { calls_before: calls, ..Self::default() }
    }

    /// Counts a failure. `calls` includes it. Returns whether the version must be withdrawn.
    pub fn failed(&mut self, subject: &Arc<str>, calls: u64) -> bool {
        self.failures += 1;
        if subject.is_empty() {
            self.of_timer += 1;
        } else if self.subjects.len() < SUBJECTS_TO_WITHDRAW {
            self.subjects.insert(Arc::clone(subject));
        }
        self.subjects.len() + self.of_timer >= SUBJECTS_TO_WITHDRAW
            && self.failures * 100 > calls.saturating_sub(self.calls_before)
    }
}

/// The failures of one hook. Each has its own count, because the calls of a busy hook would hide another one that always fails.
#[derive(Debug)]
pub struct HookFailures {
    hook: Hook,
    count: FailureCount,
}

impl HookFailures {
    /// Begins to count. The hook has had this many calls.
    #[must_use]
    pub fn new(hook: Hook, calls: u64) -> Self {
        Self { hook, count: FailureCount::new(calls) }
    }

    /// Counts a failure. `calls` counts the calls of the hook, including this one. Returns whether the version must be withdrawn.
    pub fn failed(&mut self, subject: &Arc<str>, calls: u64) -> bool {
        let is_widespread = self.count.failed(subject, calls);
        let failures = self.count.failures;
        let calls = calls.saturating_sub(self.count.calls_before);
        // A script can have fewer than ten subjects. The more they can influence a call, the more calls must fail.
        let is_frequent = match self.hook {
            Hook::Derive | Hook::Timer => failures * 100 > calls,
            Hook::Quote => failures * 2 > calls,
            // One client or device must not be able to bring an old version back.
            Hook::Device | Hook::Rights | Hook::Join | Hook::Message | Hook::Leave => false,
        };
        is_widespread || (is_frequent && failures >= FAILURES_TO_WITHDRAW)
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
    fn one_subject_withdraws_by_the_share_of_its_hook() {
        let withdrawn_at = |hook, calls_per_failure: u64| {
            let mut count = HookFailures::new(hook, 500);
            (1..=200).find(|failures| count.failed(&user(1), 500 + failures * calls_per_failure))
        };
        for (hook, enough) in [(Hook::Derive, 99), (Hook::Quote, 1)] {
            assert_eq!((withdrawn_at(hook, enough), withdrawn_at(hook, enough + 1)), (Some(10), None), "{hook:?}");
        }
        assert_eq!([Hook::Message, Hook::Device].map(|hook| withdrawn_at(hook, 1)), [None; 2]);
    }

    #[test]
    fn withdrawal_needs_ten_users_and_more_than_one_percent() {
        let mut of_one = FailureCount::new(0);
        assert!(!(1..=100).any(|calls| of_one.failed(&user(1), calls)));
        let mut rare = FailureCount::new(500);
        assert!(!(1..=10).any(|number| rare.failed(&user(number), 1_500)));
        assert!(rare.failed(&user(1), 1_501));
    }
}
