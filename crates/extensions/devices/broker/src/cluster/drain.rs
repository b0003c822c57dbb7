//! Hands the sessions of a draining node to other nodes. Clients that have already reconnected took theirs along.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream};
use tickwire_faults::mutated;
use tickwire_pubsub::{MemberState, NodeId};

use super::{Cluster, Request, links::ANSWER_TIMEOUT};
use crate::{Broker, BrokerMutation, DropReason, clients::ClientSession};

/// How many sessions are on their way at once.
const AT_ONCE: usize = 256;

/// How often the sessions are offered. Some are refused, come back, or are busy with their wills.
const ROUNDS: usize = 20;
const ROUND_PAUSE: Duration = Duration::from_millis(50);

impl Broker {
    /// Sends all sessions to the nodes that continue. Call it when the gateways have closed their connections. Returns
    /// how many could not be sent.
    pub async fn hand_over_sessions(self: &Arc<Self>) -> usize {
        // A session ends, and leaves the store, only when its will is published.
        while !self.sessions_where(|session| session.state.lock().is_publishing_will).is_empty() {
            self.host.sleep(ROUND_PAUSE).await;
        }
        let Some(cluster) = &self.cluster else { return 0 };
        self.count_missed_as_lost(cluster);
        if self.successors(cluster).is_empty() && self.saver.is_some() {
            // The sessions are in the store, and continue when the node starts again.
            return 0;
        }
        self.is_leaving.store(true, Ordering::Relaxed);
        for round in 0..ROUNDS {
            // The wills and the messages of the last clients have arrived after this.
            cluster.flights.barrier().await;
            let sessions = self.held_sessions();
            let successors = self.successors(cluster);
            if sessions.is_empty() || successors.is_empty() {
                break;
            }
            if round > 0 {
                self.host.sleep(ROUND_PAUSE).await;
            }
            let moves: Vec<_> = sessions.into_iter().zip(successors.into_iter().cycle().skip(round)).collect();
            stream::iter(moves)
                .for_each_concurrent(AT_ONCE, async |(session, to)| self.give_offline(&session, &to).await)
                .await;
        }
        let left = self.held_sessions().len();
        if left == 0 {
            self.say_goodbye(cluster).await;
        }
        left
    }

    /// Counts the messages that this node keeps for absent nodes as dropped, because they end with it. A node that has
    /// restarted and is linked again has already fetched its messages.
    fn count_missed_as_lost(&self, cluster: &Cluster) {
        let linked = cluster.directory.nodes();
        for (node, messages) in cluster.missed.waiting() {
            if linked.iter().all(|other| other.name != node.name) && !mutated(BrokerMutation::MissedEndUncounted) {
                self.dropped(DropReason::NodeUnreachable, messages, &node.name);
            }
        }
    }

    /// The number of sessions that this node still has.
    #[must_use]
    pub fn held_session_count(&self) -> usize {
        self.held_sessions().len()
    }

    fn held_sessions(&self) -> Vec<Arc<ClientSession>> {
        self.sessions_where(|session| session.state.lock().is_held())
    }

    /// The nodes that can take sessions.
    fn successors(&self, cluster: &Cluster) -> Vec<NodeId> {
        let view = self.peers.view();
        let mut nodes = cluster.directory.nodes();
        nodes.retain(|node| view.member(node).is_some_and(|member| member.state == MemberState::Ready));
        nodes
    }

    async fn give_offline(self: &Arc<Self>, session: &Arc<ClientSession>, to: &NodeId) {
        let giving = {
            let mut state = session.state.lock();
            if !state.is_held() || state.has_connection() || state.is_publishing_will || state.opening_us.is_some() {
                return;
            }
            self.depart(session, &mut state, to)
        };
        giving.await;
    }

    /// Tells the other nodes that no session is left here, so that they keep no messages for this node. Without it,
    /// they treat the node as lost, and the new holders fetch those messages.
    async fn say_goodbye(&self, cluster: &Cluster) {
        let nodes = cluster.directory.nodes();
        let needs_messages =
            |session: &ClientSession| session.state.lock().former_nodes.iter().any(|former| !former.has_all);
        if self.sessions_where(needs_messages).is_empty()
            && self.pass_barrier(cluster).await
            && self.held_sessions().is_empty()
        {
            let request = Request::Barrier { is_last: true };
            join_all(nodes.iter().map(|node| self.peers.ask(node, &request, ANSWER_TIMEOUT))).await;
        }
        // Wait for the messages that this node is still forwarding.
        cluster.flights.barrier().await;
    }
}
