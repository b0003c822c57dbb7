//! A receipt is a record that is written atomically with the state changes of a call, and shows that the call was made.
//! So another node can take over `leave` and `timer` after a crash, and each call still applies only once.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;
use tickwire_faults::mutated;

use super::{CommitMutation, Draft, TIMER_KEY};

/// The change that a call makes in the internal state of its script.
#[derive(Debug, Clone)]
pub enum Receipt {
    /// An accepted `join` adds the record of its member under this key.
    Join(Arc<str>, Box<RawValue>),
    /// `leave` removes it.
    Leave(Arc<str>),
    /// `timer` replaces the record of its last time.
    Timer {
        /// The record from which the time of the call was computed.
        before: Option<Bytes>,
        /// The record with the time of the call.
        after: Box<RawValue>,
    },
}

impl Receipt {
    /// Whether no node has made the call yet.
    pub fn is_due(&self, draft: &mut Draft, topic: &str) -> bool {
        match self {
            _ if mutated(CommitMutation::ReceiptIgnored) => true,
            Self::Join(..) => true,
            Self::Leave(key) => draft.read(topic, key).is_some(),
            Self::Timer { before, .. } => draft.read(topic, TIMER_KEY) == *before,
        }
    }

    /// Notes that the call was made.
    pub fn add_to(&self, draft: &mut Draft, topic: &str) {
        match self {
            Self::Join(key, member) => draft.set(topic, key, Some(member.clone())),
            Self::Leave(key) => draft.set(topic, key, None),
            Self::Timer { after, .. } => draft.set(topic, TIMER_KEY, Some(after.clone())),
        }
    }
}
