//! The effects that a call requests. None of them is applied before the call has returned.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use serde_json::value::RawValue;
use tickwire_pubsub::Payload;

use crate::json;

/// The effects of one call.
#[derive(Debug, Default)]
pub struct Effects {
    /// One change for each state. They are applied first, because a conflict makes the call run again.
    pub changes: Vec<StateChange>,
    /// All other effects, in their order.
    pub others: Vec<Effect>,
    /// The size of all arguments.
    pub bytes: usize,
}

/// An effect that is not the change of a state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "docs/hooks.md describes the arguments")]
pub enum Effect {
    /// JSON for all connections of a user.
    Send { user: String, payload: Bytes },
    /// JSON for all clients on a topic.
    Broadcast { topic: String, event: String, payload: Bytes },
    /// Bytes for a device.
    Command { device: String, payload: Bytes },
    /// A line in the log of the node.
    Log(String),
}

/// The operations of one call on one state.
#[derive(Debug)]
pub struct StateChange {
    /// The name after `state:`.
    pub state: Arc<str>,
    pub(crate) operations: BTreeMap<String, Operation>,
    /// The change applies only if these records are unchanged since these positions. A draft sets them.
    pub(crate) conditions: BTreeMap<String, u64>,
    pub(crate) epoch: Option<Arc<str>>,
}

pub(crate) type Fields = BTreeMap<String, Box<RawValue>>;

#[derive(Debug, Clone)]
pub(crate) enum Operation {
    Put(Box<RawValue>),
    /// Fields with `null` are removed.
    Patch(Fields),
    Drop,
}

impl Effects {
    /// The number of effects. Each changed record is one.
    #[must_use]
    pub fn len(&self) -> usize {
        self.others.len() + self.changes.iter().map(StateChange::records).sum::<usize>()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.others.is_empty()
    }

    /// Adds an operation, and combines it with any earlier one on the same record.
    pub(crate) fn change(&mut self, state: &str, key: String, operation: Operation) {
        let index = self.changes.iter().position(|change| *change.state == *state).unwrap_or_else(|| {
            let operations = BTreeMap::new();
            self.changes.push(StateChange {
                state: state.into(),
                operations,
                conditions: BTreeMap::new(),
                epoch: None,
            });
            self.changes.len() - 1
        });
        let operations = &mut self.changes[index].operations;
        let joined = match (operations.remove(&key), operation) {
            (Some(Operation::Patch(mut earlier)), Operation::Patch(fields)) => {
                earlier.extend(fields);
                Operation::Patch(earlier)
            }
            (Some(Operation::Put(record)), Operation::Patch(fields)) => {
                Operation::Put(patched(record.get().as_bytes(), fields))
            }
            (Some(Operation::Drop), Operation::Patch(fields)) => Operation::Put(patched(b"{}", fields)),
            (_, operation) => operation,
        };
        operations.insert(key, joined);
    }

    /// Appends a list with an object for each effect: `{"send": ["ann", {…}]}`.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let text = |text: &str| Payload::Binary(Bytes::copy_from_slice(text.as_bytes()));
        let mut effects = Vec::new();
        for StateChange { state, operations, .. } in &self.changes {
            effects.extend(operations.iter().map(|(key, operation)| match operation {
                Operation::Put(record) => ("state.put", vec![text(state), text(key), json::payload_of(record)]),
                Operation::Patch(fields) => {
                    ("state.patch", vec![text(state), text(key), json::payload_of(&raw(fields))])
                }
                Operation::Drop => ("state.drop", vec![text(state), text(key)]),
            }));
        }
        effects.extend(self.others.iter().map(|effect| {
            let arguments = match effect {
                Effect::Send { user, payload } => vec![text(user), Payload::Json(payload.clone())],
                Effect::Broadcast { topic, event, payload } => {
                    vec![text(topic), text(event), Payload::Json(payload.clone())]
                }
                Effect::Command { device, payload } => match serde_json::from_slice::<&RawValue>(payload) {
                    Ok(json) if json.get().starts_with(['{', '[']) => vec![text(device), json::payload_of(json)],
                    _ => vec![text(device), Payload::Binary(payload.clone())],
                },
                Effect::Log(line) => vec![text(line)],
            };
            (effect.name(), arguments)
        }));
        json::write_list(out, effects, |out, (name, arguments)| {
            out.extend_from_slice(format!("{{\"{name}\":").as_bytes());
            json::write_list(out, &arguments, json::write_payload);
            out.push(b'}');
        });
    }
}

impl Effect {
    /// The name in scripts.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Send { .. } => "send",
            Self::Broadcast { .. } => "broadcast",
            Self::Command { .. } => "command",
            Self::Log(_) => "log",
        }
    }
}

impl StateChange {
    /// The number of records that it changes.
    #[must_use]
    fn records(&self) -> usize {
        self.operations.len()
    }

    /// The change as `PATCH /v1/state` takes it.
    #[must_use]
    pub(crate) fn to_json(&self) -> Bytes {
        #[derive(Default, serde::Serialize)]
        struct Change<'a> {
            put: BTreeMap<&'a str, &'a RawValue>,
            patch: BTreeMap<&'a str, &'a Fields>,
            drop: Vec<&'a str>,
            #[serde(rename = "if")]
            conditions: Option<&'a BTreeMap<String, u64>>,
            epoch: Option<&'a str>,
        }
        let mut change =
            Change { conditions: Some(&self.conditions), epoch: self.epoch.as_deref(), ..Change::default() };
        for (key, operation) in &self.operations {
            match operation {
                Operation::Put(record) => change.put.extend([(key.as_str(), &**record)]),
                Operation::Patch(fields) => change.patch.extend([(key.as_str(), fields)]),
                Operation::Drop => change.drop.push(key),
            }
        }
        let mut out = Vec::new();
        json::write(&mut out, &change);
        out.into()
    }
}

/// A record after a patch. One that is not an object is replaced, as in a state.
pub(crate) fn patched(record: &[u8], patch: Fields) -> Box<RawValue> {
    let mut fields: Fields = serde_json::from_slice(record).unwrap_or_default();
    for (name, value) in patch {
        match value.get() {
            "null" => fields.remove(&name),
            _ => fields.insert(name, value),
        };
    }
    raw(&fields)
}

fn raw(fields: &Fields) -> Box<RawValue> {
    serde_json::value::to_raw_value(fields).expect("the fields are JSON")
}
