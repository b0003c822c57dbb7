//! A draft collects the state changes of several calls before they are written. Each call sees the changes of the
//! earlier ones.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};
use tickwire_faults::mutated;

use super::{CommitError, CommitMutation, StateHost, Write};
use crate::{
    Effects, StateChange, StateReader,
    effects::{Operation, patched},
};

/// A record as a call has seen it.
#[derive(Debug)]
pub struct Read {
    /// The topic of its state.
    pub topic: String,
    key: String,
    /// A hash of the value, because many waiting calls can have read the same large record.
    hash: u64,
}

impl Read {
    /// `json` is `None` for a record that does not exist.
    #[must_use]
    pub fn new(topic: String, key: &str, json: Option<&[u8]>) -> Self {
        Self { topic, key: key.to_owned(), hash: hash_of(json) }
    }
}

fn hash_of(json: Option<&[u8]>) -> u64 {
    let mut hasher = DefaultHasher::new();
    json.hash(&mut hasher);
    hasher.finish()
}

/// The position of a node's copy of a state.
#[derive(Debug, Clone, Default)]
pub struct Position {
    /// The tag of the epoch.
    pub epoch: Option<Arc<str>>,
    /// The number of the newest change.
    pub seq: u64,
}

/// Unwritten changes on top of a node's copies of the states. States are identified by their topics.
pub struct Draft {
    copies: Arc<dyn StateReader>,
    positions: BTreeMap<String, Position>,
    /// The records that were read, as the copies had them.
    originals: BTreeMap<String, BTreeMap<String, Option<Bytes>>>,
    effects: Effects,
}

impl Draft {
    /// An empty draft. Its changes apply only if the records that it reads are unchanged since these positions.
    #[must_use]
    pub fn new(copies: Arc<dyn StateReader>, positions: BTreeMap<String, Position>) -> Self {
        Self { copies, positions, originals: BTreeMap::new(), effects: Effects::default() }
    }

    /// The size of the records that were read and written.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.effects.bytes
    }

    /// A record with the changes so far.
    pub fn read(&mut self, topic: &str, key: &str) -> Option<Bytes> {
        let original = self.original(topic, key);
        let change = self.effects.changes.iter().find(|change| *change.state == *topic);
        match change.and_then(|change| change.operations.get(key)) {
            Some(operation) => result_of(operation, original.as_deref()).map(Bytes::from),
            None => original,
        }
    }

    fn original(&mut self, topic: &str, key: &str) -> Option<Bytes> {
        let known = self.originals.entry(topic.to_owned()).or_default().entry(key.to_owned());
        let read = || self.copies.read(topic, key).json.inspect(|json| self.effects.bytes += json.len());
        known.or_insert_with(read).clone()
    }

    /// Whether a call would read the same values now. Then it need not run again.
    pub fn confirms(&mut self, reads: &[Read]) -> bool {
        reads.iter().all(|read| {
            hash_of(self.read(&read.topic, &read.key).as_deref()) == read.hash
                || mutated(CommitMutation::OldReadAccepted)
        })
    }

    /// Adds the changes of a call.
    pub fn add(&mut self, effects: &Effects) {
        self.effects.bytes += effects.bytes;
        for change in &effects.changes {
            let topic = format!("state:{}", change.state);
            for (key, operation) in &change.operations {
                self.effects.change(&topic, key.clone(), operation.clone());
            }
        }
    }

    /// Replaces or removes a record.
    pub fn set(&mut self, topic: &str, key: &str, record: Option<Box<RawValue>>) {
        self.effects.change(topic, key.to_owned(), record.map_or(Operation::Drop, Operation::Put));
    }

    /// One step for each changed state. States that were read come first, because a conflict in the first step needs no
    /// undo.
    #[must_use]
    pub fn into_steps(mut self) -> Vec<Step> {
        let mut changes = std::mem::take(&mut self.effects.changes);
        changes.sort_by_key(|change| !self.originals.contains_key(&*change.state));
        let needs_undo = changes.len() > 1;
        changes.into_iter().filter_map(|change| self.step(change, needs_undo)).collect()
    }

    fn step(&mut self, mut change: StateChange, needs_undo: bool) -> Option<Step> {
        let topic = change.state.to_string();
        let mut records = Vec::new();
        for (key, operation) in change.operations.iter().filter(|_| needs_undo) {
            let before = self.original(&topic, key);
            let after = result_of(operation, before.as_deref());
            records.push(ChangedRecord { key: key.clone(), before: before.as_deref().map(text_of), after });
        }
        // A leader does not remember the id of a change that does nothing, so a retry of it could fail.
        if needs_undo && records.iter().all(|record| record.before.is_none() && record.after.is_none()) {
            return None;
        }
        let Position { epoch, seq } = self.positions.remove(&topic).unwrap_or_default();
        let read = self.originals.remove(&topic).unwrap_or_default();
        change.conditions = read.into_keys().map(|key| (key, seq)).collect();
        change.epoch = epoch;
        Some(Step { topic, json: text_of(&change.to_json()), records })
    }
}

impl fmt::Debug for Draft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.effects.fmt(f)
    }
}

fn result_of(operation: &Operation, before: Option<&[u8]>) -> Option<String> {
    match operation {
        Operation::Put(record) => Some(record.get().to_owned()),
        Operation::Patch(fields) => Some(patched(before.unwrap_or_default(), fields.clone()).get().to_owned()),
        Operation::Drop => None,
    }
}

fn text_of(json: &[u8]) -> String {
    String::from_utf8_lossy(json).into_owned()
}

/// The change of one state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The topic of the state.
    pub topic: String,
    /// The change as `PATCH /v1/state` takes it.
    pub json: String,
    /// The values for undoing this step. Empty if the draft changes only this state.
    pub(super) records: Vec<ChangedRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChangedRecord {
    key: String,
    before: Option<String>,
    after: Option<String>,
}

impl Step {
    /// Writes the only step of a draft. That needs no turn.
    ///
    /// # Errors
    /// If the change is not confirmed.
    pub async fn commit(&self, host: &mut impl StateHost) -> Result<(), CommitError> {
        let since_us = host.now_us();
        Write { topic: &self.topic, json: &self.json, id: None }.send(host, since_us).await.map(drop)
    }

    /// Whether the copies show the values of this step. They are compared as JSON, because a state sorts the fields.
    pub(super) fn is_shown(&self, copies: &impl StateReader) -> bool {
        let value = |json: &[u8]| serde_json::from_slice::<Value>(json).ok();
        self.records.iter().all(|ChangedRecord { key, after, .. }| {
            copies.read(&self.topic, key).json.as_deref().map(value) == after.as_ref().map(|it| value(it.as_bytes()))
        })
    }
}

/// The change that restores records, unless they have changed after `seq`.
pub(super) fn undo_json(records: &[ChangedRecord], seq: u64) -> String {
    let operation = |record: &ChangedRecord| {
        let before = record.before.clone().and_then(|json| RawValue::from_string(json).ok());
        (record.key.clone(), before.map_or(Operation::Drop, Operation::Put))
    };
    let operations = records.iter().map(operation).collect();
    let conditions = records.iter().map(|record| (record.key.clone(), seq)).collect();
    text_of(&StateChange { state: Arc::default(), operations, conditions, epoch: None }.to_json())
}
