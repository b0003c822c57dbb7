//! Batches of calls that change states. The script's thread adds such calls to a draft, and they are answered once the
//! committer has written it.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tickwire_logic::{Answer, Draft, Effects, Hook, Read, Receipt, Record, StateReader};
use tokio::sync::oneshot;

use super::{CallResult, Job, RunningVersions, Version};

/// A draft takes no further calls beyond this size.
const BYTES_MAX: usize = 1 << 20;

/// A draft takes no further calls after this time, because other nodes may be waiting for their turn.
const TIME_MAX: Duration = Duration::from_millis(100);

/// The changes of one call reach all copies within this time, also during a failover.
const SETTLING: Duration = Duration::from_secs(15);

/// A call with the result of its last run.
pub(crate) struct Attempt {
    pub(crate) job: Box<Job>,
    /// `None` if the node has no version for the call.
    pub(crate) version: Option<Arc<Version>>,
    pub(crate) result: CallResult,
    pub(crate) effects: Effects,
    pub(super) reads: Vec<Read>,
}

impl Attempt {
    /// Replaces the result with one that has no effects, and depends on no record.
    pub(crate) fn cancel(&mut self, result: CallResult) {
        self.result = result;
        self.effects = Effects::default();
        self.reads.clear();
    }

    /// The receipt to write. A refused `join` has none. A failed `leave` or `timer` keeps its receipt, or it would be
    /// repeated forever.
    pub(crate) fn receipt(&self) -> Option<&Receipt> {
        let is_refused = self.job.call.hook() == Hook::Join && !matches!(self.result, Ok(Answer::Accept(_)));
        self.job.receipt.as_ref().filter(|_| !is_refused)
    }

    pub(super) fn needs_batch(&self, began_at: Instant) -> bool {
        !self.effects.changes.is_empty() || self.receipt().is_some() || self.may_have_torn_read(began_at)
    }

    /// Whether the call may have seen only part of another call's changes. The copy of a state can change during a
    /// call, and the copies of two states do not change at the same moment.
    fn may_have_torn_read(&self, began_at: Instant) -> bool {
        let matters = match self.job.call.hook() {
            Hook::Rights | Hook::Derive => false,
            hook => hook.is_guard() || !self.effects.is_empty(),
        };
        let Some(version) =
            self.version.as_ref().filter(|it| matters && it.may_change_states() && self.reads.len() > 1)
        else {
            return false;
        };
        let has_two_states = self.reads.windows(2).any(|pair| pair[0].topic != pair[1].topic);
        version.states.changed_within(if has_two_states { SETTLING } else { began_at.elapsed() })
    }
}

/// The calls for one draft.
pub(crate) struct Batch {
    pub(crate) draft: Draft,
    /// The versions for whose states the draft was opened.
    pub(crate) running: Arc<RunningVersions>,
    /// The calls that are not in the draft, oldest first.
    pub(crate) waiting: VecDeque<Attempt>,
    pub(crate) added: Vec<Attempt>,
    pub(crate) calls_max: usize,
}

/// A batch while the script's thread fills it.
pub(super) struct OpenBatch {
    pub(super) batch: Batch,
    done: oneshot::Sender<Batch>,
    began_at: Option<Instant>,
    /// How many of the added calls have been checked for a waiting call with the same key.
    pub(super) followed: usize,
}

impl OpenBatch {
    pub(super) fn new(batch: Batch, done: oneshot::Sender<Batch>) -> Self {
        Self { batch, done, began_at: None, followed: 0 }
    }

    pub(super) fn is_full(&self, now: Instant) -> bool {
        let Batch { draft, added, calls_max, .. } = &self.batch;
        added.len() >= *calls_max || draft.bytes() >= BYTES_MAX || self.began_at.is_some_and(|at| now >= at + TIME_MAX)
    }

    /// Adds a call. Its changes are left out if its receipt shows that another node has already made the call.
    pub(super) fn add(&mut self, mut attempt: Attempt, now: Instant) {
        let draft = &mut self.batch.draft;
        let topic = &attempt.job.script.receipts;
        let is_due = attempt.receipt().is_none_or(|receipt| receipt.is_due(draft, topic));
        if is_due {
            attempt.receipt().into_iter().for_each(|receipt| receipt.add_to(draft, topic));
            draft.add(&attempt.effects);
        }
        attempt.job.is_duplicate = !is_due;
        self.batch.added.push(attempt);
        self.began_at.get_or_insert(now);
    }

    /// Returns the batch to the committer, which is only gone if the node is stopping.
    pub(super) fn close(self) {
        let _ = self.done.send(self.batch);
    }
}

/// The reads of the running call.
#[derive(Default)]
pub(super) struct Reading {
    /// Set if the call runs in a batch.
    pub(super) open: Option<OpenBatch>,
    pub(super) reads: Vec<Read>,
}

/// Reads states for one instance of a script, and records each read so that conflicts can be detected.
pub(super) struct RecordingReader {
    pub(super) version: Arc<Version>,
    pub(super) reading: Arc<Mutex<Reading>>,
}

impl StateReader for RecordingReader {
    fn read(&self, state: &str, key: &str) -> Record {
        let topic = format!("state:{state}");
        let mut reading = self.reading.lock();
        let json = match &mut reading.open {
            Some(open) => open.batch.draft.read(&topic, key),
            None => self.version.states.read(&topic, key).json,
        };
        reading.reads.push(Read::new(topic, key, json.as_deref()));
        Record { json, ..Record::default() }
    }
}
