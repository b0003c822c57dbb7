//! Fetches the messages that were published while a node was unreachable, both for this node itself and for sessions
//! that it has taken over from a lost node.
//!
//! Such a session first gets everything that the other nodes have kept since the loss. After that, it only needs the
//! messages that were still in flight to the lost node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::{
    Answer, Cluster, Request, WireMessage,
    missed::{KEPT_MS, Kept},
};
use crate::{
    Broker, BrokerMutation,
    clients::{ClientSession, FormerNode, SessionState},
    routing::GroupChoice,
    wait::{Pending, done},
};

/// How long messages may be on their way to a lost node. The others notice within seconds that it is gone.
const FOLLOWED_MS: u64 = 60_000;

/// Lost nodes whose sessions this one continues.
#[derive(Debug, Default)]
pub(super) struct FormerNodes(Mutex<BTreeMap<NodeId, Former>>);

#[derive(Debug, Default)]
struct Former {
    until: u64,
    batches: Vec<Batch>,
    /// The last message that each other node has sent.
    positions: BTreeMap<NodeId, u64>,
}

/// Sessions that need everything that the other nodes have kept.
#[derive(Debug, Default)]
struct Batch {
    /// By their numbers.
    sessions: BTreeMap<u64, Arc<ClientSession>>,
    /// Sessions that come later need another batch.
    is_closed: bool,
    /// Whether all nodes have sent their messages.
    is_complete: bool,
    /// The nodes that have sent them.
    asked: BTreeSet<NodeId>,
}

impl Broker {
    /// The session was on a node that is lost. Other nodes have messages for it.
    pub(crate) fn follow_former_node(&self, session: &Arc<ClientSession>, state: &mut SessionState, node: &NodeId) {
        let Some(cluster) = self.cluster.as_ref().filter(|_| state.is_held() || state.departure().is_some()) else {
            return;
        };
        // A session can return to the very node that the others had lost. That node fetches its missed messages once
        // for all sessions, and the others then forget them, so a second reader would take them away from the first.
        if node == self.peers.local() && !mutated(BrokerMutation::OwnAbsenceFollowed) {
            return;
        }
        let mut nodes = cluster.former_nodes.0.lock();
        let former = nodes.entry(node.clone()).or_default();
        former.until = self.now() + FOLLOWED_MS;
        if former.batches.last().is_none_or(|batch| batch.is_closed) {
            former.batches.push(Batch::default());
        }
        if let Some(batch) = former.batches.last_mut() {
            batch.sessions.insert(session.number, Arc::clone(session));
        }
        drop(nodes);
        state.former_nodes.retain(|known| known.node != *node);
        state.former_nodes.push(FormerNode { node: node.clone(), has_all: false });
        state.has_copies = true;
        self.schedule(session, state);
        self.save_session(session, state, &mut Pending::default());
        self.upkeep.wake();
    }

    /// Gets the messages for all sessions that were on lost nodes.
    pub(crate) async fn catch_up_for_former_nodes(self: &Arc<Self>, cluster: &Cluster) {
        let lost = self.close_batches(cluster);
        if lost.is_empty() {
            return;
        }
        let mut nodes = cluster.directory.nodes();
        // Once the other nodes know the subscriptions, they send new messages here directly.
        done(self.confirmation()).await;
        let is_complete = !nodes.is_empty() && !self.is_incomplete();
        nodes.push(self.peers.local().clone());
        for former in lost {
            let others: Vec<_> = nodes.iter().filter(|node| **node != former).collect();
            for node in &others {
                self.catch_up_from(cluster, node, &former).await;
            }
            if is_complete {
                self.note_complete(cluster, &former, &others);
            }
        }
    }

    /// Forgets the nodes that were lost long ago. Returns the others.
    fn close_batches(&self, cluster: &Cluster) -> Vec<NodeId> {
        // A node that cannot be reached now may have messages too.
        let patience = if self.is_incomplete() { KEPT_MS } else { 0 };
        let now = self.now();
        let mut nodes = cluster.former_nodes.0.lock();
        let is_old = |_: &NodeId, former: &mut Former| {
            former.until + patience <= now && former.batches.iter().all(|batch| batch.is_closed)
        };
        let old: Vec<_> = nodes.extract_if(.., is_old).collect();
        nodes.values_mut().flat_map(|former| &mut former.batches).for_each(|batch| batch.is_closed = true);
        let lost = nodes.keys().cloned().collect();
        drop(nodes);
        for (node, former) in old {
            for session in former.batches.into_iter().flat_map(|batch| batch.sessions.into_values()) {
                session.state.lock().former_nodes.retain(|known| known.node != node);
            }
        }
        lost
    }

    /// Gets the messages that one node has for the sessions of a lost one.
    async fn catch_up_from(self: &Arc<Self>, cluster: &Cluster, node: &NodeId, former: &NodeId) {
        let is_new = |batch: &Batch| batch.is_closed && !batch.asked.contains(node);
        let (new, position) = {
            let nodes = cluster.former_nodes.0.lock();
            let Some(known) = nodes.get(former) else { return };
            let new = known.batches.iter().filter(|batch| is_new(batch)).flat_map(|batch| batch.sessions.keys());
            (new.copied().collect::<BTreeSet<_>>(), known.positions.get(node).copied().unwrap_or(0))
        };
        let is_follower =
            |session: &ClientSession| session.state.lock().former_nodes.iter().any(|known| known.node == *former);
        let is_earlier = |session: &ClientSession| !new.contains(&session.number) && is_follower(session);
        let read = self.read_missed(cluster, node, former, Kept::OnTheirWay, position, is_earlier);
        let Some(position) = read.await else { return };
        if let Some(known) = cluster.former_nodes.0.lock().get_mut(former) {
            known.positions.insert(node.clone(), position);
        }
        let is_meant = |session: &ClientSession| new.contains(&session.number) && is_follower(session);
        if !new.is_empty()
            && self.read_missed(cluster, node, former, Kept::All, 0, is_meant).await.is_some()
            && let Some(known) = cluster.former_nodes.0.lock().get_mut(former)
        {
            // Only this task closes batches, so `is_new` still selects the same ones.
            for batch in known.batches.iter_mut().filter(|batch| is_new(batch)) {
                batch.asked.insert(node.clone());
            }
        }
    }

    /// Notes which sessions have got everything from all nodes.
    fn note_complete(&self, cluster: &Cluster, former: &NodeId, others: &[&NodeId]) {
        let mut complete = BTreeMap::new();
        if let Some(known) = cluster.former_nodes.0.lock().get_mut(former) {
            for batch in known.batches.iter_mut().filter(|batch| !batch.is_complete) {
                batch.is_complete = others.iter().all(|node| batch.asked.contains(*node));
                match batch.is_complete {
                    true => complete.extend(batch.sessions.clone()),
                    // The session is also in a later batch, which is not complete yet.
                    false => complete.retain(|number, _| !batch.sessions.contains_key(number)),
                }
            }
        }
        for session in complete.into_values() {
            let mut state = session.state.lock();
            state.former_nodes.iter_mut().filter(|known| known.node == *former).for_each(|known| known.has_all = true);
            self.save_session(&session, &mut state, &mut Pending::default());
        }
    }

    /// Gets the messages that this node has missed, from one node. Returns whether it has all of them.
    pub(super) async fn catch_up(self: &Arc<Self>, cluster: &Cluster, from: &NodeId) -> bool {
        self.read_missed(cluster, from, self.peers.local(), Kept::All, 0, |_| true).await.is_some()
    }

    /// Reads the messages that a node has kept for a missing one, and gives them to the sessions that `is_meant`
    /// selects. Returns the position of the last message.
    async fn read_missed(
        self: &Arc<Self>,
        cluster: &Cluster,
        from: &NodeId,
        missing: &NodeId,
        kept: Kept,
        mut after: u64,
        is_meant: impl Fn(&ClientSession) -> bool,
    ) -> Option<u64> {
        loop {
            let is_local = from == self.peers.local();
            let (page, last) = if is_local {
                cluster.missed.page(missing, kept, after, false)
            } else {
                match self.ask_patiently(from, &Request::Missed { node: missing.clone(), kept, after }).await {
                    Ok(Answer::Missed { messages, last }) => {
                        (messages.into_iter().map(|message| message.arrived(self.now())).collect(), last)
                    }
                    _ => return None,
                }
            };
            if page.is_empty() {
                return Some(last);
            }
            after = last;
            let mut pending = Pending::new(true);
            for WireMessage { message, only_group, served } in page {
                let choice = only_group.map_or(GroupChoice::Except(&served), GroupChoice::Only);
                // The publisher was acknowledged long ago, so nobody needs the result.
                let _ = self.route(&message, None, choice, &mut pending, &is_meant);
            }
            // Wait until the messages are saved, because the other node may forget them at the next request.
            done(pending.finish()).await;
        }
    }
}
