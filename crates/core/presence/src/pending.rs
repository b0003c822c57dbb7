//! Changes that the subscribers on this node have not received yet. Pure.
//!
//! Changes of a topic that happen close together are sent as one `presence_diff`. Otherwise a thousand joins a second would be a thousand messages to
//! each client.

use std::sync::Arc;

use hashbrown::HashMap;
use tickwire_pubsub::{Payload, Topic};

use crate::{Entry, roster::write_keys};

/// The normal maximum of changes in one diff. Further changes are sent in later diffs, because the queue of a socket is limited.
const CHANGES_MAX: usize = 500;

/// The maximum number of diffs that may wait for a topic. Beyond that, diffs become longer. Otherwise clients that join and leave at full speed would
/// fill the memory.
const DIFFS_MAX: usize = 64;

/// A change of an entry.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Joined(Arc<Entry>),
    Left(Arc<Entry>),
}

impl Change {
    pub(crate) fn entry(&self) -> &Arc<Entry> {
        let (Self::Joined(entry) | Self::Left(entry)) = self;
        entry
    }
}

/// The changes of each topic in the order in which they happened.
#[derive(Debug, Default)]
pub(crate) struct PendingChanges(HashMap<Topic, Vec<Change>>);

impl PendingChanges {
    pub(crate) fn push(&mut self, change: Change) {
        self.0.entry(change.entry().topic.clone()).or_default().push(change);
    }

    /// Takes the next diff of each topic that has subscribers. Further changes stay for the next call.
    pub(crate) fn take_diffs(&mut self, is_wanted: impl Fn(&Topic) -> bool) -> Vec<(Topic, Payload)> {
        let mut diffs = Vec::with_capacity(self.0.len());
        self.0.retain(|topic, changes| {
            // Later subscribers find these changes in the roster. This is checked here and not in `push`, because a client that unsubscribes and
            // subscribes again in between needs both changes.
            if !is_wanted(topic) {
                return false;
            }
            let changes_max = CHANGES_MAX.max(changes.len() / DIFFS_MAX);
            let rest = changes.split_off(changes.len().min(changes_max));
            diffs.push((topic.clone(), diff(&std::mem::replace(changes, rest))));
            !changes.is_empty()
        });
        if self.0.is_empty() {
            // Frees the memory that many simultaneous joins have used.
            self.0 = HashMap::new();
        }
        diffs
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The payload of `presence_diff`. Clients apply joins before leaves, so an entry that joined and left may be in both.
fn diff(changes: &[Change]) -> Payload {
    let sorted = |pick: fn(&Change) -> Option<&Arc<Entry>>| {
        let mut entries: Vec<_> = changes.iter().filter_map(pick).collect();
        entries.sort_by_key(|entry| entry.sort_key());
        entries
    };
    let joined = sorted(|change| if let Change::Joined(entry) = change { Some(entry) } else { None });
    let mut left = sorted(|change| if let Change::Left(entry) = change { Some(entry) } else { None });
    // After a short disconnect, the same entries join again. They must not be reported as leaves.
    let id = |entry: &Entry| (entry.origin, entry.version);
    let is_present: HashMap<_, _> =
        changes.iter().map(|change| (id(change.entry()), matches!(change, Change::Joined(_)))).collect();
    left.retain(|entry| !is_present[&id(entry)]);
    let mut out = Vec::with_capacity(32 + changes.len() * 96);
    out.extend_from_slice(b"{\"joins\":");
    write_keys(&mut out, joined.into_iter());
    out.extend_from_slice(b",\"leaves\":");
    write_keys(&mut out, left.into_iter());
    out.push(b'}');
    Payload::Json(out.into())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;
    use tickwire_pubsub::NodeId;

    use super::*;
    use crate::entry::Origin;

    fn first_entry_of(node: &str, key: &str) -> Arc<Entry> {
        let topic = Topic::new("room:a").unwrap();
        let origin = Origin::of(&NodeId::new(node, 1));
        Arc::new(Entry { topic, key: key.into(), meta: "{}".into(), origin, version: 1, previous: 0 })
    }

    #[test]
    fn join_at_another_node_hides_no_leave() {
        let changes = [Change::Left(first_entry_of("a", "ann")), Change::Joined(first_entry_of("b", "bob"))];
        let diff: Value = serde_json::from_slice(diff(&changes).bytes()).unwrap();
        assert!(diff["leaves"]["ann"].is_object() && diff["joins"]["bob"].is_object(), "{diff}");
    }
}
