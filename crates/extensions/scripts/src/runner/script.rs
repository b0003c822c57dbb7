//! One script on this node, with the versions that run.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tickwire_logic::{Compiled, Hook, Manifest, Percentage, StateReader, VersionId};
use tokio::sync::{mpsc, watch};

use super::{Answered, Attempt, Stats, members::Members};
use crate::states::INTERNAL_STATE_PREFIX;

/// How many versions keep their statistics, including those that no longer run.
const STATS_MAX: usize = 20;

/// A script. It outlives its versions, and so do its queues.
pub(crate) struct Script {
    pub(crate) name: Arc<str>,
    running: ArcSwap<RunningVersions>,
    /// The revision of `running`, for tasks that wait for a change.
    pub(crate) revision: watch::Sender<i64>,
    /// The calls that have no result yet, for each thread.
    pub(super) waiting: [Waiting; 2],
    /// `logic.wait`
    pub(super) wait: Duration,
    /// The task that applies effects.
    pub(super) effects: mpsc::Sender<Answered>,
    /// The committer of each thread.
    pub(super) commits: [mpsc::Sender<Attempt>; 2],
    /// The topic of the script's internal state, which has its member list and the last time of its timer.
    pub(crate) receipts: String,
    /// Whether this node uses that state.
    pub(crate) has_receipts: AtomicBool,
    pub(crate) members: Members,
    /// The statistics of recent versions, the newest last.
    stats: Mutex<Vec<Arc<Stats>>>,
}

#[derive(Debug, Default)]
pub(super) struct Waiting {
    pub(super) calls: AtomicUsize,
    pub(super) bytes: AtomicUsize,
}

/// The versions that run. One that this node could not load is `None`, and its guards refuse.
#[derive(Debug, Default)]
pub(crate) struct RunningVersions {
    pub(crate) revision: i64,
    pub(crate) current: Option<Arc<Version>>,
    pub(crate) canary: Option<(Option<Arc<Version>>, Percentage)>,
    /// All versions that should run, with their percentages.
    pub(crate) percentages: Vec<(VersionId, Percentage)>,
}

/// A version that is ready for calls.
pub(crate) struct Version {
    pub(crate) compiled: Compiled,
    pub(crate) states: Arc<dyn VersionStates>,
    pub(crate) stats: Arc<Stats>,
}

/// The copies of the states that a version lists, by their topics.
pub(crate) trait VersionStates: StateReader {
    /// Whether one of them has changed in this time.
    fn changed_within(&self, time: Duration) -> bool;
}

impl Script {
    pub(crate) fn new(
        name: &str,
        wait: Duration,
        effects: mpsc::Sender<Answered>,
        commits: [mpsc::Sender<Attempt>; 2],
    ) -> Self {
        Self {
            name: name.into(),
            running: ArcSwap::default(),
            revision: watch::Sender::new(0),
            waiting: Default::default(),
            wait,
            effects,
            commits,
            receipts: format!("{INTERNAL_STATE_PREFIX}receipts:{name}"),
            has_receipts: AtomicBool::new(false),
            members: Members::default(),
            stats: Mutex::default(),
        }
    }

    pub(crate) fn running(&self) -> Arc<RunningVersions> {
        self.running.load_full()
    }

    pub(super) fn set_running(&self, running: RunningVersions) {
        let revision = running.revision;
        self.running.store(Arc::new(running));
        self.revision.send_replace(revision);
    }

    /// The version for a user, symbol or device.
    pub(crate) fn version_for(&self, subject: &str) -> Option<Arc<Version>> {
        self.running.load().version_for(&self.name, subject)
    }

    /// Moves the statistics of a version to the end of the list, and returns them. `given` replaces any that the
    /// version already has.
    pub(crate) fn stats_of(&self, id: &VersionId, given: Option<&Arc<Stats>>) -> Arc<Stats> {
        let running = self.running();
        let mut all = self.stats.lock();
        let known = all.iter().position(|stats| stats.id == *id).map(|index| all.remove(index));
        let stats = given.map(Arc::clone).or(known).unwrap_or_else(|| Arc::new(Stats::new(&self.name, id.clone())));
        let oldest = all.iter().position(|stats| running.percentage_of(&stats.id).is_none());
        if let Some(oldest) = oldest.filter(|_| all.len() >= STATS_MAX) {
            all.remove(oldest);
        }
        all.push(Arc::clone(&stats));
        stats
    }

    /// The statistics of the recent versions.
    pub(crate) fn all_stats(&self) -> Vec<Arc<Stats>> {
        self.stats.lock().clone()
    }

    /// The number of calls that have no result yet.
    pub(crate) fn waiting_calls(&self) -> usize {
        self.waiting.iter().map(|waiting| waiting.calls.load(std::sync::atomic::Ordering::Relaxed)).sum()
    }
}

impl RunningVersions {
    pub(super) fn version_for(&self, script: &str, subject: &str) -> Option<Arc<Version>> {
        match &self.canary {
            Some((canary, percentage)) if percentage.includes(script, subject) => canary.clone(),
            _ => self.current.clone(),
        }
    }

    /// The states that the loaded versions list.
    pub(crate) fn states(&self) -> impl Iterator<Item = &String> {
        self.versions().flat_map(|version| &version.manifest().states)
    }

    /// Whether a version should run, but this node could not load it.
    pub(crate) fn lacks(&self, id: &VersionId) -> bool {
        self.percentage_of(id).is_some() && self.versions().all(|version| version.stats.id != *id)
    }

    /// The versions that are loaded.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &Arc<Version>> {
        self.current.iter().chain(self.canary.iter().filter_map(|(canary, _)| canary.as_ref()))
    }

    /// Whether a loaded version has a hook.
    pub(crate) fn has(&self, hook: Hook) -> bool {
        self.versions().any(|version| version.manifest().has(hook))
    }

    /// The percentage of subjects that a version handles. `None` if it should not run.
    pub(crate) fn percentage_of(&self, id: &VersionId) -> Option<Percentage> {
        self.percentages.iter().find(|(running, _)| running == id).map(|(_, percentage)| *percentage)
    }
}

impl Version {
    pub(crate) fn may_change_states(&self) -> bool {
        self.compiled.may_change_states()
    }

    pub(crate) fn manifest(&self) -> &Manifest {
        self.compiled.manifest()
    }

    /// Whether it can be the guard of a `[[channel]]`.
    pub(crate) fn guards_topics(&self) -> bool {
        self.manifest().has(Hook::Join) || self.manifest().has(Hook::Message) || self.manifest().has(Hook::Leave)
    }
}

impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.compiled.fmt(f)
    }
}
