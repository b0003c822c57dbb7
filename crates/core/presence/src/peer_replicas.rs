//! The replicas of other nodes' entries, and when they expire. Pure.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{MemberState, NodeId, View};
use tokio::time::Instant;

use crate::{
    Entry,
    replica::{Changes, Gap, Replica, Slice, SyncCursor},
};

/// How long the entries of a live node are kept without a link to it. Without a link, this node would not notice when one of them ends.
const UNLINKED_MAX: Duration = Duration::from_secs(5);

/// The time after which an unanswered request is repeated.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The maximum number of entries that expire in one round. Removing a hundred thousand at once would delay other work.
const EXPIRED_MAX: usize = 2_000;

/// The replica of each other node.
#[derive(Debug)]
pub(crate) struct PeerReplicas {
    nodes: BTreeMap<NodeId, Peer>,
    /// How long the entries of a node are kept after its goodbye.
    grace: Duration,
}

#[derive(Debug, Default)]
struct Peer {
    replica: Replica,
    /// The time when its link broke. `None` while it is linked.
    unlinked_at: Option<Instant>,
    /// Whether it was draining when it was last seen.
    is_leaving: bool,
    /// The time of an unanswered request for missing changes.
    requested_at: Option<Instant>,
    /// Whether it has sent a complete state since the first link.
    is_synced: bool,
}

/// The result of merging a slice.
#[derive(Debug)]
pub(crate) struct MergeResult {
    pub(crate) changes: Changes,
    /// Set if changes are missing. They must be requested from this cursor.
    pub(crate) request_from: Option<SyncCursor>,
}

impl PeerReplicas {
    pub(crate) fn new(grace: Duration) -> Self {
        Self { nodes: BTreeMap::new(), grace }
    }

    /// A node is linked. Returns the cursor from which to request its changes.
    pub(crate) fn linked(&mut self, node: &NodeId, now: Instant) -> SyncCursor {
        let peer = self.nodes.entry(node.clone()).or_default();
        (peer.unlinked_at, peer.requested_at) = (None, Some(now));
        peer.replica.cursor()
    }

    /// The link to a node is broken.
    pub(crate) fn unlinked(&mut self, node: &NodeId, now: Instant) {
        if let Some(peer) = self.nodes.get_mut(node) {
            peer.unlinked_at = Some(now);
        }
    }

    /// Merges a slice of a node's entries.
    pub(crate) fn merge(&mut self, node: &NodeId, slice: &Slice, now: Instant) -> MergeResult {
        let Some(peer) = self.nodes.get_mut(node) else {
            return MergeResult { changes: Changes::default(), request_from: None };
        };
        let (changes, is_complete) = match peer.replica.merge(slice) {
            Ok(changes) => (changes, peer.replica.matches_digest(slice)),
            Err(Gap) => (Changes::default(), false),
        };
        let is_requested = peer.requested_at.is_some_and(|requested_at| now.duration_since(requested_at) < ANSWER_MAX);
        if is_complete {
            peer.requested_at = None;
            peer.is_synced |= slice.digest.is_some();
        } else if !is_requested {
            peer.requested_at = Some(now);
        }
        MergeResult { changes, request_from: (!is_complete && !is_requested).then(|| peer.replica.cursor()) }
    }

    /// Whether all linked nodes have sent their complete state.
    pub(crate) fn are_synced(&self) -> bool {
        self.nodes.values().all(|peer| peer.is_synced || peer.unlinked_at.is_some())
    }

    /// The linked nodes that have not answered a request in time, with the cursors for the next attempt.
    pub(crate) fn unanswered(&mut self, now: Instant) -> Vec<(NodeId, SyncCursor)> {
        let is_late =
            |peer: &Peer| peer.requested_at.is_some_and(|requested_at| now.duration_since(requested_at) >= ANSWER_MAX);
        let late = self.nodes.iter_mut().filter(|(_, peer)| peer.unlinked_at.is_none() && is_late(peer));
        let requests = late.map(|(node, peer)| {
            peer.requested_at = Some(now);
            (node.clone(), peer.replica.cursor())
        });
        requests.collect()
    }

    /// Removes the entries of nodes that are gone, and returns them. One call removes a limited number.
    ///
    /// If a node returns in between, its remaining entries are kept, and it sends its complete state again. A linked node never expires, whatever
    /// other nodes report.
    #[must_use]
    pub(crate) fn expire_nodes(&mut self, view: &View, now: Instant) -> Vec<Arc<Entry>> {
        let (grace, mut expired) = (self.grace, Vec::new());
        self.nodes.retain(|node, peer| {
            let member = view.member(node);
            peer.is_leaving |= member.is_some_and(|member| member.state == MemberState::Draining);
            let Some(since) = peer.unlinked_at else { return true };
            let keep_for = match member {
                Some(_) => UNLINKED_MAX,
                None if mutated(Mutation::PresenceGhosts) => Duration::MAX,
                None if peer.is_leaving => grace,
                None => Duration::ZERO,
            };
            if now.duration_since(since) < keep_for {
                return true;
            }
            expired.extend(peer.replica.remove_first(EXPIRED_MAX.saturating_sub(expired.len())));
            !peer.replica.is_empty()
        });
        expired
    }
}
