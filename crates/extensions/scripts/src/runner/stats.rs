//! The statistics of one version on this node, its throttled log lines, and the failure counts that trigger an
//! automatic rollback.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tickwire_logic::{FailureCount, Hook, VersionId};
use tickwire_market::Moment;
use tickwire_runtime::telemetry::Throttle;
use tickwire_timing::RateLimit;
use tokio::sync::mpsc;

use super::ThreadKind;

/// The upper bounds of the buckets for the time of calls, in microseconds.
pub(super) const BOUNDS_US: [u64; 12] = [2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 20_000];

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ok,
    /// The guard has refused on purpose, or a formula needs a bid or ask that an input lacks.
    Refused,
    Failed,
    /// It did not run, because the version is paused for everyone or for its subject.
    Paused,
    /// It was refused or dropped, because there was no room or time for it.
    Busy,
}

impl Outcome {
    pub(super) const ALL: [Self; 5] = [Self::Ok, Self::Refused, Self::Failed, Self::Paused, Self::Busy];

    pub(super) fn name(self) -> &'static str {
        ["ok", "refused", "failed", "paused", "busy"][self as usize]
    }
}

/// A request to roll back a failing version.
#[derive(Debug)]
pub(crate) struct Rollback {
    pub(crate) script: Arc<str>,
    pub(crate) id: VersionId,
    pub(crate) revision: i64,
    pub(crate) error: String,
}

#[derive(Debug)]
pub(crate) struct Stats {
    pub(crate) id: VersionId,
    script: Arc<str>,
    /// `NAME@VERSION`
    pub(crate) label: String,
    pub(super) calls: [[AtomicU64; Outcome::ALL.len()]; Hook::ALL.len()],
    /// The histogram of CPU times. The last bucket has no upper bound.
    pub(super) buckets: [AtomicU64; BOUNDS_US.len() + 1],
    pub(super) took_ns: AtomicU64,
    pub(crate) effects_applied: AtomicU64,
    pub(crate) effects_dropped: AtomicU64,
    pub(crate) conflicts: AtomicU64,
    pub(crate) late_inputs: AtomicU64,
    pub(crate) rollbacks: AtomicU64,
    memory: [AtomicUsize; 2],
    paused_until: Mutex<Option<Instant>>,
    last_error: Mutex<Option<String>>,
    watch: Mutex<Option<Watch>>,
    failures_logged: Throttle,
    effects_logged: Throttle,
    /// The state of the rate limit for the effect `log`.
    logged_until: Mutex<Instant>,
}

/// The period after a change of version in which failures can roll it back.
#[derive(Debug)]
struct Watch {
    revision: i64,
    until_us: i64,
    counts: [FailureCount; Hook::ALL.len()],
    rollbacks: mpsc::Sender<Rollback>,
}

impl Stats {
    pub(crate) fn new(script: &str, id: VersionId) -> Self {
        Self {
            label: format!("{script}@{id}"),
            script: script.into(),
            id,
            calls: Default::default(),
            buckets: Default::default(),
            took_ns: AtomicU64::new(0),
            effects_applied: AtomicU64::new(0),
            effects_dropped: AtomicU64::new(0),
            conflicts: AtomicU64::new(0),
            late_inputs: AtomicU64::new(0),
            rollbacks: AtomicU64::new(0),
            memory: Default::default(),
            paused_until: Mutex::default(),
            last_error: Mutex::default(),
            watch: Mutex::default(),
            failures_logged: Throttle::new(Duration::from_secs(1)),
            effects_logged: Throttle::new(Duration::from_secs(1)),
            logged_until: Mutex::new(Instant::now()),
        }
    }

    /// Counts failures for a rollback of this revision until `until_us`. With `None`, they are not counted.
    pub(crate) fn watch(&self, revision: i64, until_us: Option<i64>, rollbacks: &mpsc::Sender<Rollback>) {
        let mut watch = self.watch.lock();
        if watch.as_ref().is_none_or(|watch| watch.revision != revision) {
            let counts = Hook::ALL.map(|hook| FailureCount::new(hook, self.runs_of(hook)));
            *watch = until_us.map(|until_us| Watch { revision, until_us, counts, rollbacks: rollbacks.clone() });
        }
    }

    pub(crate) fn count(&self, hook: Hook, outcome: Outcome) {
        self.calls[hook as usize][outcome as usize].fetch_add(1, Relaxed);
    }

    pub(super) fn record(&self, took: Duration) {
        let bucket = BOUNDS_US.partition_point(|bound| Duration::from_micros(*bound) < took);
        self.buckets[bucket].fetch_add(1, Relaxed);
        self.took_ns.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(0), Relaxed);
    }

    pub(super) fn set_memory(&self, thread: ThreadKind, bytes: usize) {
        self.memory[thread as usize].store(bytes, Relaxed);
    }

    /// Counts and logs a failed call.
    pub(super) fn failed(&self, hook: Hook, subject: &Arc<str>, error: &str) {
        self.count(hook, Outcome::Failed);
        self.set_error(error);
        if let Some(held_back) = self.failures_logged.pass(Instant::now()) {
            let script = &self.label;
            tracing::warn!(
                script,
                hook = hook.name(),
                subject = &**subject,
                error,
                held_back,
                "a call of a script has failed"
            );
        }
    }

    pub(super) fn pauses_for(&self, length: Duration) {
        *self.paused_until.lock() = Some(Instant::now() + length);
        tracing::warn!(script = self.label, ?length, "a script pauses, because its calls exceed their limits");
    }

    /// Counts and logs effects that were not applied.
    pub(crate) fn dropped(&self, effects: usize, effect: &str, code: &str, cause: &str) {
        self.effects_dropped.fetch_add(effects as u64, Relaxed);
        self.set_error(&format!("{}: {effect}: {cause}", self.label));
        if let Some(held_back) = self.effects_logged.pass(Instant::now()) {
            tracing::warn!(script = self.label, effect, code, cause, held_back, "an effect of a script was dropped");
        }
    }

    /// Whether the rate limit allows another line from the effect `log`.
    pub(crate) fn may_log(&self, rate: RateLimit) -> bool {
        let mut used_until = self.logged_until.lock();
        rate.take(*used_until, Instant::now(), 1).map(|until| *used_until = until).is_ok()
    }

    /// Counts a failure towards an automatic rollback, and requests one if there are too many.
    pub(crate) fn count_against(&self, hook: Hook, subject: &Arc<str>) {
        let mut watch = self.watch.lock();
        watch.take_if(|watch| Moment::now().unix_us >= watch.until_us);
        let Some(Watch { revision, counts, rollbacks, .. }) = &mut *watch else { return };
        let count = &mut counts[hook as usize];
        if count.failed(subject, self.runs_of(hook)) {
            let error = self.last_error().unwrap_or_default();
            let rollback =
                Rollback { script: Arc::clone(&self.script), id: self.id.clone(), revision: *revision, error };
            // If it is lost, or the cluster cannot change the versions now, further failures ask again.
            let _ = rollbacks.try_send(rollback);
            *count = FailureCount::new(hook, self.runs_of(hook));
        }
    }

    pub(crate) fn set_error(&self, error: &str) {
        *self.last_error.lock() = Some(error.to_owned());
    }

    /// Shows and logs why a symbol is not computed. This does not count as a failure.
    pub(crate) fn set_notice(&self, reason: &str) {
        let is_new = self.last_error.lock().replace(reason.to_owned()).as_deref() != Some(reason);
        if is_new && let Some(held_back) = self.failures_logged.pass(Instant::now()) {
            tracing::warn!(script = self.label, reason, held_back, "a computed symbol waits for an input");
        }
    }

    /// Removes the last error if it is this one.
    pub(crate) fn clear_error(&self, error: &str) {
        self.last_error.lock().take_if(|last| last == error);
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }

    /// The number of calls with any outcome.
    pub(crate) fn calls(&self) -> u64 {
        Outcome::ALL.into_iter().map(|outcome| self.calls_with(outcome)).sum()
    }

    /// The number of calls of a hook, except those that were dropped because of overload.
    fn runs_of(&self, hook: Hook) -> u64 {
        let outcomes = Outcome::ALL.into_iter().filter(|outcome| *outcome != Outcome::Busy);
        outcomes.map(|outcome| self.calls[hook as usize][outcome as usize].load(Relaxed)).sum()
    }

    pub(crate) fn calls_with(&self, outcome: Outcome) -> u64 {
        self.calls.iter().map(|of_hook| of_hook[outcome as usize].load(Relaxed)).sum()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory.iter().map(|bytes| bytes.load(Relaxed)).sum()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// The upper bound of the bucket that contains the 99th percentile.
    pub(crate) fn p99(&self) -> Option<Duration> {
        let counts = self.buckets.each_ref().map(|bucket| bucket.load(Relaxed));
        let wanted = (counts.iter().sum::<u64>() * 99).div_ceil(100).max(1);
        let bucket = (0..counts.len()).find(|last| counts[..=*last].iter().sum::<u64>() >= wanted)?;
        Some(Duration::from_micros(BOUNDS_US[bucket.min(BOUNDS_US.len() - 1)]))
    }
}
