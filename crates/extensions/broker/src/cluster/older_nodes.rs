//! Sessions that move between this node and one of version 0.3.0.
//!
//! Such a node takes a session in the answer to its request, and asks a second time for the messages that have arrived since. It accepts no forwarded
//! messages, and knows no barrier. So messages can be lost or repeated while clients move, as between two nodes of that version.

use std::{sync::Arc, time::Duration};

use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::{
    Answer, Cluster, Request,
    links::{ANSWER_TIMEOUT, RETRY},
    requests::Claim,
};
use crate::{
    Broker, BrokerMutation, Session,
    broker::millis,
    clients::{ClientSession, DepartureStage, FormerNode, Phase, Rank, SessionCopy, SessionState},
    wait::Pending,
};

/// How long messages may still arrive at the former node.
pub(super) const LATE_MESSAGES: Duration = Duration::from_secs(5);

/// How long a session is kept after another node has taken it. That node asks for later messages in time.
const TAKEN_KEPT_MS: u64 = 10_000;

/// How long sessions wait for the messages that their nodes have missed, before they move.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// The order of copies in version 0.3.0. A connection counts more than its time.
fn older_order(rank: Rank, node: &NodeId) -> (bool, i64, u64) {
    (rank.is_connected, rank.connected_us, node.fingerprint())
}

impl Broker {
    /// Answers a node that takes a session, for the first or the second time.
    pub(super) async fn answer_take(self: Arc<Self>, to: NodeId, take: Claim) -> Answer {
        let Some(session) = self.session(&take.id) else { return Answer::Session(None) };
        loop {
            {
                let mut state = session.state.lock();
                if state.departure().is_some() {
                    drop(state);
                    return self.give_late_messages(&session, &to, take.has_taken);
                }
                let is_better = || older_order(state.rank(), self.peers.local()) > older_order(take.rank, &to);
                if !take.is_connecting && (state.opening_us.is_some() || state.is_held() && is_better()) {
                    return Answer::Newer;
                }
                if !state.is_held() || state.opening_us.is_some() {
                    return Answer::Session(None);
                }
                if !take.is_connecting {
                    state.will = None;
                }
                if self.is_ready(&state, false) {
                    return Answer::Session(Some(self.leave_to_older(&session, &mut state, &to)));
                }
            }
            self.silence(&session, false).await;
        }
    }

    /// Returns the copy for the other node.
    fn leave_to_older(&self, session: &Arc<ClientSession>, state: &mut SessionState, to: &NodeId) -> Box<SessionCopy> {
        drop(self.leave_rows(session, state));
        let copy = self.take_copy(session, state);
        let leaving = Box::new(copy.clone().leaving(self.now()));
        state.ends_at = self.now() + TAKEN_KEPT_MS;
        self.leave_to(session, state, to, DepartureStage::Taken(Box::new(copy)));
        leaving
    }

    fn give_late_messages(self: &Arc<Self>, session: &Arc<ClientSession>, to: &NodeId, has_taken: bool) -> Answer {
        let (mut tree, mut state) = self.lock_with_tree(session);
        let Some(departure) = state.departure() else { return Answer::Session(None) };
        let DepartureStage::Taken(taken) = &departure.stage else { return Answer::Session(None) };
        let mut late = self.copy_of(session, &state);
        if has_taken || departure.to != *to && self.peers.view().is_alive(&departure.to) {
            // The client may have unsubscribed since the first request.
            late.subscriptions.clear();
        } else {
            // The first answer may be lost.
            let mut messages = Session::restore(late.messages);
            messages.merge(taken.messages.clone());
            late.messages = messages.save();
        }
        self.end(&mut tree, session, &mut state);
        Answer::Session(Some(Box::new(late.leaving(self.now()))))
    }

    /// Continues a session that a lost node has taken. Returns whether there was one.
    pub(crate) fn take_back_from_lost_node(self: &Arc<Self>, session: &Arc<ClientSession>) -> bool {
        let is_lost =
            session.state.lock().departure().is_some_and(|departure| !self.peers.view().is_alive(&departure.to));
        if is_lost {
            self.take_back(session);
        }
        is_lost
    }

    /// Continues a session that another node has taken, if there is one.
    pub(super) fn take_back(self: &Arc<Self>, session: &Arc<ClientSession>) {
        let taken = match session.state.lock().departure().map(|departure| &departure.stage) {
            Some(DepartureStage::Taken(taken)) => SessionCopy::clone(taken),
            _ => return,
        };
        self.merge_or_drop(SessionCopy { is_restored: true, will: None, ..taken }, &mut Pending::default());
    }

    /// Adds the session in an answer. It has only subscriptions and messages.
    pub(super) fn add_taken(self: &Arc<Self>, session: &Arc<ClientSession>, mut copy: SessionCopy) {
        let state = session.state.lock();
        if state.has_ended() {
            return;
        }
        copy.id = session.id.clone();
        copy.rights = self.host.save_rights(&state.credential);
        copy.expiry = self.limits.session_expiry_max;
        copy.expires_in_ms = 1_000 * u64::from(copy.expiry);
        // A node that has given the session to a third one answers without its subscriptions. They arrive with the copy of that node.
        copy.is_restored = copy.subscriptions.is_empty() && !mutated(BrokerMutation::RemainderTakenForSession);
        if state.opening_us.is_none() {
            rank_below(&mut copy, &state);
        }
        drop(state);
        // The session exists, so there is room for it.
        let _ = self.merge(Box::new(copy.arrived(self.now())), &mut Pending::default());
    }

    /// Asks again for the messages that arrive at a node after it has given this one a session.
    pub(super) fn take_late_messages(self: &Arc<Self>, session: &Arc<ClientSession>) {
        let broker = Arc::clone(self);
        let session = Arc::clone(session);
        self.spawn("mqtt session", async move {
            broker.host.sleep(LATE_MESSAGES).await;
            broker.settle_soon(&session);
        });
    }

    /// Gives a session to a node that has a better copy than one with this rank.
    pub(super) async fn yield_to_older(self: &Arc<Self>, session: &Arc<ClientSession>, to: &NodeId, rank: Rank) {
        loop {
            let keeping = {
                let mut state = session.state.lock();
                if !state.is_held() || state.opening_us.is_some() || state.lineage.connected_us != rank.connected_us {
                    return;
                }
                state.will = None;
                self.is_ready(&state, false).then(|| self.send_to_keep(session, &mut state, to))
            };
            match keeping {
                Some(keeping) => return keeping.await,
                None => self.silence(session, false).await,
            }
        }
    }

    /// Has a node keep a session without a connection. The future must run: it takes the session back if the other node does not confirm.
    pub(super) fn send_to_keep(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        to: &NodeId,
    ) -> impl Future<Output = ()> + use<> {
        let asked = self.peers.ask(to, &Request::Keep(self.leave_to_older(session, state, to)), ANSWER_TIMEOUT);
        let broker = Arc::clone(self);
        let session = Arc::clone(session);
        async move {
            if !matches!(asked.await, Ok(Answer::Confirmed)) {
                return broker.take_back(&session);
            }
            let mut state = session.state.lock();
            if let Phase::Left(departure) = &mut state.phase
                && let DepartureStage::Taken(taken) = &mut departure.stage
            {
                // The other node has these messages, so its next request must not get them again.
                let messages = std::mem::take(&mut taken.messages);
                let given = SessionCopy { messages, ..SessionCopy::clone(taken) };
                broker.forget_given_rows(&session, &mut state, &given);
            }
        }
    }

    /// Continues the session of a client that is offline. If its node stops, the others keep the messages that it refuses.
    pub(super) fn keep(self: &Arc<Self>, mut copy: SessionCopy, from: &NodeId) {
        copy.former_nodes.push(FormerNode { node: from.clone(), has_all: false });
        let session = self.session(&copy.id);
        match session.as_ref().map(|session| session.state.lock()) {
            Some(state) if state.has_connection() => rank_below(&mut copy, &state),
            Some(state) if state.lineage.connected_us > copy.lineage.connected_us => {}
            _ if mutated(BrokerMutation::GivenSessionReturns) => {}
            // The other node holds its copy until it reads the answer. If that copy won a comparison, the session would return to a node that stops.
            _ => copy.lineage.connected_us = copy.lineage.connected_us.saturating_add(1),
        }
        self.merge_or_drop(copy.arrived(self.now()), &mut Pending::default());
    }

    /// Waits until this node and another one have the messages that they have missed. Sessions then move with these messages.
    pub(super) async fn wait_for_catch_up(&self, cluster: &Cluster, other: &NodeId) {
        let until = self.now() + millis(CATCH_UP_TIMEOUT);
        let is_catching_up = || !self.is_linked_with_all() || cluster.is_catching_up() || cluster.missed.is_away(other);
        while is_catching_up() && self.now() < until {
            self.host.sleep(RETRY).await;
        }
    }
}

/// The other node has given up its copy by its own order, so the copy must not replace the session here.
fn rank_below(copy: &mut SessionCopy, state: &SessionState) {
    copy.lineage.connected_us = copy.lineage.connected_us.min(state.lineage.connected_us - 1).max(0);
}
