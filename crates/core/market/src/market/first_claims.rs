//! Keeps a node that has just become ready from opening a symbol that a peer opens at the same time. docs/design/ownership.md has the rule.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::Instant,
};

use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::{MemberState, NodeId, View};

use super::Market;
use crate::{
    OwnerMutation, Symbol,
    ownership::{ClaimMessage, Owner, wire::encode_ready_seen},
    shard::Shard,
};

/// The wait of a new node until all peers have seen that it is ready.
#[derive(Debug)]
pub(super) struct ReadyWait {
    /// Every batch checks this first, without a lock.
    has_ended: AtomicBool,
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    ready_since: Option<Instant>,
    seen_by: BTreeSet<NodeId>,
}

impl ReadyWait {
    pub(super) fn new(view: &View) -> Self {
        Self { has_ended: AtomicBool::new(!is_joining(view)), progress: Mutex::default() }
    }

    pub(super) fn seen_by(&self, peer: &NodeId) {
        if !self.has_ended.load(Ordering::Acquire) {
            self.progress.lock().seen_by.insert(peer.clone());
        }
    }
}

fn is_joining(view: &View) -> bool {
    view.member(view.local()).is_some_and(|member| member.state == MemberState::Joining)
}

impl Market {
    /// Whether a quote may open a symbol on this node.
    pub(super) fn may_open(&self) -> bool {
        self.0.ready_wait.has_ended.load(Ordering::Acquire) || self.check_ready_wait()
    }

    /// Ends the wait if all peers have answered, or its time is over. Returns whether it did.
    #[cold]
    pub(super) fn check_ready_wait(&self) -> bool {
        let (view, now) = (self.0.members.view(), self.0.publisher.clock.now().instant);
        if is_joining(&view) {
            return false;
        }
        let Progress { ready_since, seen_by } = &mut *self.0.ready_wait.progress.lock();
        let is_seen = view.members().iter().all(|it| it.node == *view.local() || seen_by.contains(&it.node));
        // A peer may never answer. The waiting quotes need the rest of their time to reach an owner.
        let is_over = now >= *ready_since.get_or_insert(now) + self.0.config.owner_timeout / 2;
        let has_ended = is_seen || is_over || mutated(OwnerMutation::OpenedBeforePeersKnow);
        self.0.ready_wait.has_ended.fetch_or(has_ended, Ordering::Release);
        has_ended
    }

    /// Whether the next quote of a symbol would open it on this node.
    pub(super) fn would_open(&self, symbol: &Symbol) -> bool {
        let shard = self.shard(symbol).lock();
        shard.stamp_of(symbol).is_none() && shard.owner(symbol) == Owner::This
    }

    /// Tells a peer that this node opens none of its symbols any more, after those `claims` that concern it. The shards must have the view already.
    pub(super) fn confirm_ready(&self, peer: &NodeId, view: &View, mut claims: Vec<ClaimMessage>) {
        for shard in self.0.shards.iter().map(Shard::lock) {
            // Without the claims of dead owners, the peer would take their symbols for new ones.
            claims.extend(shard.without_owner(view).iter().filter_map(|symbol| shard.last_claim(symbol)));
        }
        claims.retain(|claim| view.preferred_owner(claim.symbol.as_str()) == Some(peer));
        self.send_claims(peer, &claims);
        self.0.publisher.send_claims(peer, encode_ready_seen());
    }
}
