//! Copies of shared states that the threads of scripts can read. These threads must not hold the lock of a topic, which sockets need.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use tickwire_logic::StateReader;
use tickwire_pubsub::{Stamp, Topic};
use tickwire_state::{Fold as _, Key, Record};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    config::StateConfig,
    topics::{
        shared::SubmitError,
        state::{ChangeProblem, StateGuard, States, read_change},
    },
};

/// How long a change waits until the copy shows it. A later call that reads the old record gets a conflict.
const CATCH_UP: Duration = Duration::from_secs(1);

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
}

impl StateCopies {
    pub(super) fn new(states: Arc<States>) -> Self {
        Self { states, open: Mutex::default() }
    }

    /// Waits until the node has a state. `None` if it has too many.
    pub(super) async fn open(&self, topic: &Topic) -> Option<Arc<StateCopy>> {
        if let Some(copy) = self.open.lock().get(topic).and_then(Weak::upgrade) {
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
            // A thread with a low priority may have been stopped while it reads. This thread has other tasks to run until then.
            if let Some(mut records) = self.records.try_write() {
                if is_complete {
                    *records =
                        CopiedRecords { by_key: HashMap::new(), epoch: Some(position.epoch.tag().as_str().into()) };
                }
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
        self.content.records.read().by_key.keys().map(Arc::clone).collect()
    }

    /// Reports each change of the copy.
    pub(super) fn changes(&self) -> watch::Receiver<Stamp> {
        self.content.position.subscribe()
    }

    /// Applies a change in the form of `PATCH /v1/state`, and waits until the copy shows it. `false` after a conflict: then the copy shows its cause.
    pub(super) async fn change(&self, json: &Bytes, rule: &StateConfig) -> Result<bool, ChangeProblem> {
        let (change, id) = read_change(json, rule, None)?;
        let guard = &self.content.guard;
        let (position, is_applied) = match guard.topics().submit(guard.topic(), change, id).wait().await {
            Ok(position) => (position, true),
            Err(SubmitError::Refused(tickwire_state::Refusal::Conflict { seq, .. }, position)) => {
                (Stamp { seq: seq.max(position.seq), ..position }, false)
            }
            Err(error) => return Err(error.into()),
        };
        let mut changes = self.changes();
        let _ = tokio::time::timeout(CATCH_UP, changes.wait_for(|copied| *copied >= position)).await;
        Ok(is_applied)
    }
}

/// The states that one version lists, by their names.
#[derive(Debug)]
pub(super) struct ListedStates(pub(super) HashMap<String, Arc<StateCopy>>);

impl StateReader for ListedStates {
    fn read(&self, state: &str, key: &str) -> tickwire_logic::Record {
        self.0.get(state).map(|copy| copy.read(key)).unwrap_or_default()
    }
}

/// The topic of a state that a script names.
pub(super) fn topic_of(state: &str) -> Topic {
    Topic::new(&format!("state:{state}")).expect("the manifest limits the length of the name")
}
