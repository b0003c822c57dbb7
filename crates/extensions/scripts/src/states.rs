//! Copies of shared states for scripts to read. Their threads have a low priority, so they must not hold the lock of a
//! state's topic, which sockets need too.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use tickwire_logic::{Position, StateReader, TURNS_STATE};
use tickwire_pubsub::{Stamp, Topic};
use tickwire_shared::{
    replication::SubmitError,
    settings::StateConfig,
    state::{ChangeProblem, StateGuard, States, read_change},
};
use tickwire_state::{Accepted, Change, ChangeId, Fold as _, Key, Limits, Record, Refusal};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::runner::VersionStates;

/// The beginning of the internal states that hold the tickets and the receipts of scripts.
pub(crate) const INTERNAL_STATE_PREFIX: &str = "\u{1}\u{1}logic:";

/// How long a write waits until the local copy shows it. After that, a call that still reads the old record gets a
/// conflict.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The pause before a change is sent again if the state's leader has not answered.
const RETRY: Duration = Duration::from_millis(50);

/// How long the receipts of a script stay when no node uses them.
const RECEIPTS_KEEP: Duration = Duration::from_secs(60);

/// The copies that scripts of this node use.
#[derive(Debug)]
pub(super) struct StateCopies {
    states: Arc<States>,
    open: Mutex<HashMap<Topic, Weak<StateCopy>>>,
}

/// The records of one state. A task keeps them up to date until this is dropped.
#[derive(Debug)]
pub(super) struct StateCopy {
    content: Arc<Followed>,
    _following: DropGuard,
}

#[derive(Debug)]
struct Followed {
    guard: StateGuard,
    records: RwLock<CopiedRecords>,
    /// The position of `records`.
    position: watch::Sender<Stamp>,
}

#[derive(Debug, Default)]
struct CopiedRecords {
    by_key: HashMap<Key, Arc<Record>>,
    epoch: Option<Arc<str>>,
    changed_at: Option<Instant>,
}

impl StateCopies {
    pub(super) fn new(states: Arc<States>) -> Self {
        Self { states, open: Mutex::default() }
    }

    /// Whether this is an edge node.
    pub(super) fn are_read_only(&self) -> bool {
        self.states.is_mirror()
    }

    /// A state that is open already.
    pub(super) fn find(&self, topic: &Topic) -> Option<Arc<StateCopy>> {
        self.open.lock().get(topic).and_then(Weak::upgrade)
    }

    /// Opens a state, and waits until this node has its content. `None` if the node has too many states.
    pub(super) async fn open(&self, topic: &Topic) -> Option<Arc<StateCopy>> {
        if let Some(copy) = self.find(topic) {
            return Some(copy);
        }

        let guard = self.states.enter(topic)?;
        self.states.ready(guard.topic()).wait().await;
        let mut changes = guard.positions();
        let content = Arc::new(Followed { guard, records: RwLock::default(), position: watch::Sender::default() });
        content.catch_up().await;

        let ended = CancellationToken::new();
        let copy = Arc::new(StateCopy { content: Arc::clone(&content), _following: ended.clone().drop_guard() });
        self.states.spawn(async move {
            while let Some(Ok(())) = ended.run_until_cancelled(changes.changed()).await {
                content.catch_up().await;
            }
        });

        let mut open = self.open.lock();
        // Tasks that opened the state concurrently must share one copy, so that they see each other's changes.
        if let Some(earlier) = open.get(topic).and_then(Weak::upgrade) {
            return Some(earlier);
        }
        open.retain(|_, copy| copy.strong_count() > 0);
        open.insert(topic.clone(), Arc::downgrade(&copy));
        Some(copy)
    }
}

impl Followed {
    async fn catch_up(&self) {
        let known = *self.position.borrow();
        let (position, changed, is_complete) = self.guard.read(|state| {
            let position = state.log.position();
            let content = state.log.content();
            let changed = (position.epoch == known.epoch && position.seq >= known.seq)
                .then(|| content.since(known.seq))
                .flatten();
            let is_complete = changed.is_none();
            (position, changed.unwrap_or_else(|| content.everything()), is_complete)
        });

        loop {
            // A script's thread can be preempted while it holds the read lock. Blocking here would stall the other
            // tasks of this thread.
            if let Some(mut records) = self.records.try_write() {
                if is_complete {
                    *records = CopiedRecords {
                        by_key: HashMap::new(),
                        epoch: Some(position.epoch.tag().as_str().into()),
                        changed_at: None,
                    };
                }
                records.changed_at = Some(Instant::now());
                for (key, record) in changed.records {
                    if record.is_live() {
                        records.by_key.insert(key, record)
                    } else {
                        records.by_key.remove(&key)
                    };
                }
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.position.send_replace(position);
    }
}

impl StateCopy {
    pub(super) fn read(&self, key: &str) -> tickwire_logic::Record {
        let (record, epoch) = {
            let records = self.content.records.read();
            (records.by_key.get(key).map(Arc::clone), records.epoch.clone())
        };
        let Some(record) = record else { return tickwire_logic::Record::default() };
        tickwire_logic::Record { json: Some(record.to_json().into()), seq: record.seq, epoch }
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.keys_where(|_| true)
    }

    pub(super) fn keys_where(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Key> {
        self.content.records.read().by_key.keys().filter(|key| is_wanted(key)).map(Arc::clone).collect()
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.content.records.read().by_key.contains_key(key)
    }

    /// The size of the state, as its limits count it.
    pub(super) fn bytes(&self) -> usize {
        self.content.guard.read(|state| state.log.content().bytes())
    }

    /// Later reads see at least this position.
    pub(super) fn position(&self) -> Position {
        let Stamp { epoch, seq } = self.stamp();
        Position { epoch: Some(epoch.tag().as_str().into()), seq }
    }

    /// The stream position of the copy, which advances with each change.
    pub(super) fn stamp(&self) -> Stamp {
        *self.content.position.borrow()
    }

    /// Reports each change of the copy.
    pub(super) fn changes(&self) -> watch::Receiver<Stamp> {
        self.content.position.subscribe()
    }

    /// Applies a change in the form of `PATCH /v1/state`, and waits until the copy shows it. Returns `false` after a
    /// conflict, once the copy shows the conflicting change.
    pub(super) async fn change(&self, json: &Bytes, rule: &StateConfig) -> Result<bool, ChangeProblem> {
        let (change, id) = read_change(json, rule, None)?;
        match self.submit(change, id).await {
            Ok(_) => Ok(true),
            Err(SubmitError::Refused(Refusal::Conflict { .. }, _)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Like [`change`](Self::change), but retries until the leader answers. Returns the position of the change, or
    /// `None` after a conflict.
    pub(super) async fn write(&self, change: &Change, id: Option<ChangeId>) -> Result<Option<u64>, ChangeProblem> {
        let id = id.unwrap_or_else(|| ChangeId::of_node(fastrand::u128(..)));

        loop {
            match self.submit(change.clone(), Some(id)).await {
                Ok(position) => return Ok(Some(position.seq)),
                // The conflict may be with our own earlier attempt, which a former leader had applied.
                Err(error) if conflict_position(&error).is_some() => {
                    return Ok(self.content.guard.read(|state| state.log.position_of(id)));
                }
                Err(SubmitError::Busy | SubmitError::Timeout) => tokio::time::sleep(RETRY).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits until the copy has caught up with the state's leader.
    pub(super) async fn sync(&self) {
        let limits = Limits { record_bytes: 0, records: 0, bytes: 0 };
        let nothing = Change { operations: Vec::new(), conditions: Vec::new(), epoch: None, writer: None, limits };
        // A leader never refuses an empty change.
        let _ = self.write(&nothing, None).await;
    }

    /// Tries a change on the content of this node, without applying it. `false` after a conflict.
    pub(super) fn would_take(&self, change: &Change) -> Result<bool, ChangeProblem> {
        let (checked, position) = self.content.guard.read(|state| {
            let position = state.log.position();
            let accepted = Accepted { seq: position.seq + 1, at_us: 0, node: 0, now: Instant::now() };
            (state.log.content().check_change(change, accepted), position)
        });
        match checked {
            Ok(()) => Ok(true),
            Err(Refusal::Conflict { .. }) => Ok(false),
            Err(refusal) => Err(SubmitError::Refused(refusal, position).into()),
        }
    }

    /// Sends a change once, and waits until the copy shows it or the cause of its conflict.
    async fn submit(&self, change: Change, id: Option<ChangeId>) -> Result<Stamp, SubmitError<Refusal>> {
        let guard = &self.content.guard;
        let result = guard.topics().submit(guard.topic(), change, id).wait().await;
        let position = result.as_ref().copied().map_or_else(conflict_position, Some);
        if let Some(position) = position {
            let _ = tokio::time::timeout(CATCH_UP, self.changes().wait_for(|copied| *copied >= position)).await;
        }
        result
    }
}

/// The position at which a copy shows the cause of a conflict. `None` for other errors.
fn conflict_position(error: &SubmitError<Refusal>) -> Option<Stamp> {
    match *error {
        SubmitError::Refused(Refusal::Conflict { seq, .. }, position)
        | SubmitError::Unknown(Refusal::Conflict { seq, .. }, position) => {
            Some(Stamp { seq: seq.max(position.seq), ..position })
        }
        _ => None,
    }
}

/// Some states, by their topics.
#[derive(Debug, Clone, Default)]
pub(super) struct ListedStates(pub(super) HashMap<String, Arc<StateCopy>>);

impl VersionStates for ListedStates {
    fn changed_within(&self, time: Duration) -> bool {
        self.0.values().any(|copy| copy.content.records.read().changed_at.is_some_and(|at| at.elapsed() < time))
    }
}

impl StateReader for ListedStates {
    fn read(&self, topic: &str, key: &str) -> tickwire_logic::Record {
        self.0.get(topic).map(|copy| copy.read(key)).unwrap_or_default()
    }
}

/// How long an unused state is kept if it holds the receipts of a script. `None` for other states.
pub fn keep_of_receipts(topic: &str) -> Option<Duration> {
    (topic.starts_with(INTERNAL_STATE_PREFIX) && topic != TURNS_STATE).then_some(RECEIPTS_KEEP)
}

/// The topic of a state that a script names.
pub(super) fn topic_of(state: &str) -> Topic {
    Topic::new(&format!("state:{state}")).expect("the manifest limits the length of the name")
}
