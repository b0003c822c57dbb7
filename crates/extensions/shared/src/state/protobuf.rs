//! States as messages of `Subscribe`.

use std::{borrow::Cow, collections::HashMap};

use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_proto::{v1 as pb, v1::subscribe_response::Message};

/// The payload of a change, or the reply to a join.
#[derive(Deserialize)]
struct StateJson<'a> {
    #[serde(borrow)]
    state: Option<HashMap<Cow<'a, str>, &'a RawValue>>,
    #[serde(borrow, default)]
    put: HashMap<Cow<'a, str>, &'a RawValue>,
    #[serde(borrow, default)]
    patch: HashMap<Cow<'a, str>, HashMap<Cow<'a, str>, &'a RawValue>>,
    #[serde(default)]
    drop: Vec<String>,
    epoch: String,
    seq: u64,
    #[serde(default)]
    n: u64,
    #[serde(default)]
    reset: bool,
}

fn texts(values: HashMap<Cow<'_, str>, &RawValue>) -> HashMap<String, String> {
    values.into_iter().map(|(name, value)| (name.into_owned(), value.get().to_owned())).collect()
}

/// The first message of a state.
pub(super) fn snapshot(reply: &[u8]) -> Option<Message> {
    let StateJson { state, epoch, seq, .. } = serde_json::from_slice(reply).ok()?;
    let snapshot = pb::StateSnapshot { epoch, seq, records: texts(state.unwrap_or_default()) };
    Some(Message::State(snapshot))
}

/// A change of a state.
pub(super) fn event(payload: &[u8]) -> Option<Message> {
    let StateJson { put, patch, drop, epoch, seq, n, reset, .. } = serde_json::from_slice(payload).ok()?;
    let patch = patch.into_iter().map(|(key, fields)| (key.into_owned(), pb::StatePatch { fields: texts(fields) }));
    let change = pb::StateChange { epoch, seq, n, put: texts(put), patch: patch.collect(), drop, reset };
    Some(Message::StateChange(change))
}
