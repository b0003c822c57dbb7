//! Calls that change states. They wait until the thread of their script has added them to a draft, and a task has written it.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tickwire_logic::{Answer, Draft, Effects, Hook, Read, Receipt, Record, StateReader};
use tokio::sync::oneshot;

use super::{Job, Running, Verdict, Version};

/// A draft takes no further calls beyond this size.
const BYTES_MAX: usize = 1 << 20;

/// Nor after this time, because other nodes may wait for their turns.
const TIME_MAX: Duration = Duration::from_millis(100);

/// The changes of one call reach all copies within this time, also during a failover.
const SETTLING: Duration = Duration::from_secs(15);

/// A call with the result of its last run.
pub struct Attempt {
    pub(crate) job: Box<Job>,
    /// `None` if the node has no version for the call.
    pub version: Option<Arc<Version>>,
    pub(crate) verdict: Verdict,
    pub(crate) effects: Effects,
    pub(super) reads: Vec<Read>,
}

impl Attempt {
    /// Replaces the result by one without effects, which holds whatever the states have.
    pub fn cancel(&mut self, verdict: Verdict) {
        self.verdict = verdict;
        self.effects = Effects::default();
        self.reads.clear();
    }

    /// A failed `leave` or `timer` has its receipt too, or it would run for ever.
    pub fn receipt(&self) -> Option<&Receipt> {
        let is_refused = self.job.call.hook() == Hook::Join && !matches!(self.verdict, Ok(Answer::Accept(_)));
        self.job.receipt.as_ref().filter(|_| !is_refused)
    }

    pub(super) fn needs_batch(&self, began_at: Instant) -> bool {
        !self.effects.changes.is_empty() || self.receipt().is_some() || self.may_have_torn_read(began_at)
    }

    /// Whether the call may have seen one half of another call. A copy can change during a call, and two copies do not change together.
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
pub struct Batch {
    pub(crate) draft: Draft,
    /// The draft has the states of these versions.
    pub(crate) running: Arc<Running>,
    /// The calls that are not in the draft, oldest first.
    pub waiting: VecDeque<Attempt>,
    pub added: Vec<Attempt>,
    pub(crate) calls_max: usize,
}

/// A batch on the thread of its script.
pub(super) struct OpenBatch {
    pub(super) batch: Batch,
    done: oneshot::Sender<Batch>,
    began_at: Option<Instant>,
    /// So many added calls have let the next call of their key into the batch.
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

    /// Adds a call, unless another node has made it.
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

    /// Gives the batch back to its task, unless the node ends.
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

/// The states as one copy of a script reads them.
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
