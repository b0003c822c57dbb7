//! Moves a session to the node of its newest connection.
//!
//! 1. That node claims the session from each node that has its key.
//! 2. A holder closes its connection and publishes the will. Only then does it copy the session, and give it to the
//!    claiming node.
//! 3. The new holder confirms when it has saved the session, and all nodes know its subscriptions. Without a
//!    confirmation, the copy comes back.
//!
//! Two nodes can have the same session, for example after a partition. They claim it from each other, and the copy with
//! the lower rank moves.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream};
use tickwire_faults::mutated;
use tickwire_pubsub::{NodeId, RequestError, requests::CallError};
use tickwire_timing::Backoff;

use super::{
    Answer, Request,
    links::{ANSWER_TIMEOUT, RETRY},
    requests::Claim,
};
use crate::{
    Broker, BrokerMutation, ConnectRefusal, Refusal, Session,
    broker::millis,
    clients::{ClientSession, Departure, DepartureStage, Phase, SessionCopy, SessionState, WillDoubt},
    wait::{Pending, done},
};

/// How many sessions are compared with copies on another node at once.
const AT_ONCE: usize = 64;

/// The backoff for claiming a session that is moving between two other nodes. The first pause is 1 ms.
const PAUSES: Backoff = Backoff { first: Duration::from_micros(500), cap: Duration::from_millis(100) };

/// What a node has learned while it gathered the copies of a session.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Gathered {
    /// A former holder answers for the session until all nodes know that it is here.
    pub(crate) has_forwarder: bool,
    /// The newest connection of a session that has ended on another node, or has left it.
    pub(crate) ended_us: i64,
    /// The store may have a copy, but has not answered in time.
    pub(crate) is_unread: bool,
}

/// The responses to one round of claims.
#[derive(Debug, Default)]
struct ClaimRound {
    /// The session is on its way, or another client is connecting to it.
    is_busy: bool,
    /// The nodes that have had the session, each with the time of its last connection there.
    traces: Vec<(NodeId, i64)>,
}

/// The result of a comparison with the copies on other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Settled {
    /// No node that has answered holds another copy.
    Alone,
    /// A client connects to another node, or that node gives its copy away. It compares the copies after that.
    Undecided,
    /// Another node has a better copy, or a newer connection.
    Outdone,
}

impl Broker {
    /// Brings the copies of a session to this node, for a client that connects since `since_us`. If it wants a clean
    /// session, they end instead.
    pub(crate) async fn gather(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        since_us: i64,
        is_clean: bool,
    ) -> Result<Gathered, ConnectRefusal> {
        let claim = Claim::of_connecting(session.id.clone(), since_us, is_clean);
        let deadline = self.now() + millis(ANSWER_TIMEOUT);
        let mut gathered = Gathered::default();
        let mut silent = Vec::new();
        let mut last_traces = None;
        let mut pauses = 0;
        loop {
            let mut nodes = self.other_holders(session);
            let receiver = session.state.lock().unconfirmed_receiver().cloned();
            nodes.extend(receiver.clone().filter(|receiver| !nodes.contains(receiver)));
            nodes.retain(|node| !silent.contains(node));
            let round = self.claim_from_all(&claim, &nodes, &mut gathered, &mut silent).await?;
            let has_original = session.state.lock().is_original();
            if has_original || is_clean && !round.traces.is_empty() && !round.is_busy {
                break;
            }
            let is_empty = !round.is_busy && receiver.is_none();
            // The session may have moved between two nodes' responses, so that neither had it. It counts as absent only
            // if two rounds in a row find the same traces.
            if is_empty && (nodes.is_empty() || last_traces.as_ref() == Some(&round.traces)) {
                break;
            }
            // A silent node can use up the deadline, but an empty round still gets a second one to confirm it.
            if self.now() >= deadline && (!is_empty || last_traces.is_some()) {
                return Err(ConnectRefusal::Unavailable);
            }
            last_traces = is_empty.then_some(round.traces);
            if !is_empty {
                self.pause_claims(&mut pauses).await;
            }
        }
        self.continue_forwarder(session);
        gathered.is_unread = !self.find_in_store(session, &silent).await;
        Ok(gathered)
    }

    /// Waits before the next claim. `pauses` counts the calls.
    async fn pause_claims(&self, pauses: &mut u32) {
        self.host.sleep(PAUSES.delay_at(*pauses, 1.0)).await;
        *pauses += 1;
    }

    /// Nodes that do not answer are added to `silent`.
    async fn claim_from_all(
        &self,
        claim: &Claim,
        nodes: &[NodeId],
        gathered: &mut Gathered,
        silent: &mut Vec<NodeId>,
    ) -> Result<ClaimRound, ConnectRefusal> {
        let mut round = ClaimRound::default();
        let mut is_outdone = false;
        let answers = join_all(nodes.iter().map(|node| self.claim_from(node, claim.clone()))).await;
        for (node, answer) in nodes.iter().zip(answers) {
            match answer {
                // The copy was sent before this response, in the same lane. If this node had no room for it, it has
                // gone back.
                Ok(Answer::Confirmed) => {
                    gathered.has_forwarder = true;
                    round.is_busy = true;
                }
                Ok(Answer::ConnectedAt(connected_us)) => {
                    gathered.ended_us = gathered.ended_us.max(connected_us);
                    round.traces.push((node.clone(), connected_us));
                }
                Ok(Answer::Newer) => is_outdone = true,
                Ok(Answer::Busy) | Err(CallError::Request(RequestError::Full)) => round.is_busy = true,
                Ok(_) => {}
                Err(_) => silent.push(node.clone()),
            }
        }
        if is_outdone { Err(ConnectRefusal::Unavailable) } else { Ok(round) }
    }

    fn claim_from(&self, node: &NodeId, claim: Claim) -> impl Future<Output = Result<Answer, CallError>> + use<> {
        self.peers.ask(node, &Request::Claim(claim), ANSWER_TIMEOUT)
    }

    /// Answers a claim: gives the session to the claiming node, unless this node has the better copy.
    pub(super) async fn answer_claim(self: Arc<Self>, to: NodeId, claim: Claim) -> Answer {
        let Some(session) = self.session(&claim.id) else { return Answer::NoSession };
        let mut was_held = false;
        let mut early_copy = None;
        loop {
            {
                let mut state = session.state.lock();
                if let Some(answer) = self.reason_to_stay(&state, &to, &claim, was_held) {
                    drop(state);
                    if matches!(answer, Answer::Newer) && !claim.is_connecting {
                        self.settle_soon(&session);
                    }
                    return answer;
                }
                was_held = true;
                if !claim.is_connecting {
                    // The newer connection was accepted long ago, so it is too late for this one's will.
                    state.will = None;
                }
                if mutated(BrokerMutation::SnapshotBeforeClose) {
                    early_copy.get_or_insert_with(|| state.messages.save());
                }
                if self.is_ready(&state, claim.is_clean) {
                    if let Some(early) = early_copy {
                        self.counted(&mut state, |state| state.messages = Session::restore(early));
                    }
                    self.spawn("mqtt session", self.depart(&session, &mut state, &to));
                    return Answer::Confirmed;
                }
            }
            self.silence(&session, claim.is_clean).await;
        }
    }

    /// The response to a claim if the session stays here. `None` if it must be handed over.
    fn reason_to_stay(&self, state: &SessionState, to: &NodeId, claim: &Claim, was_held: bool) -> Option<Answer> {
        let own = self.peers.local().fingerprint();
        if let Some(since_us) = state.opening_us {
            // Clients are connecting at both nodes. The later one wins, so that the nodes do not wait for each other.
            let is_later = (since_us, own) > (claim.rank.connected_us, to.fingerprint());
            return Some(if claim.is_connecting && is_later && !state.is_original() {
                Answer::Newer
            } else {
                Answer::Busy
            });
        }
        match &state.phase {
            Phase::Held if !claim.is_connecting && (state.rank(), own) > (claim.rank, to.fingerprint()) => {
                Some(Answer::Newer)
            }
            Phase::Held => None,
            Phase::Left(_) if state.unconfirmed_receiver().is_some() => Some(Answer::Busy),
            Phase::Left(_)
                if claim.is_connecting && !claim.is_clean && !mutated(BrokerMutation::MovingSessionMissed) =>
            {
                Some(Answer::ConnectedAt(state.lineage.connected_us))
            }
            Phase::Ended if was_held => Some(Answer::ConnectedAt(state.lineage.connected_us)),
            Phase::Empty | Phase::Left(_) | Phase::Ended => Some(Answer::NoSession),
        }
    }

    /// Gives a session without a connection to another node. The request is queued now, so that forwarded messages
    /// follow it. The future must run: it takes the session back if the other node does not confirm.
    pub(super) fn depart(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        to: &NodeId,
    ) -> impl Future<Output = ()> + use<> {
        let flight = self.cluster.as_ref().map(|cluster| cluster.flights.begin());
        let unsaved = self.leave_rows(session, state);
        let mut copy = self.take_copy(session, state);
        let number = self.next_number();
        state.enter(Phase::Left(Box::new(Departure { to: to.clone(), number, stage: DepartureStage::Sent })));
        self.update_group_role(state);
        self.schedule(session, state);
        let asked = self.peers.ask(to, &Request::Give(Box::new(copy.clone().leaving(self.now()))), ANSWER_TIMEOUT);
        let broker = Arc::clone(self);
        let session = Arc::clone(session);
        async move {
            // Publishers that waited for the store now wait for the other node.
            let _held = (flight, unsaved);
            if mutated(BrokerMutation::KeyWithdrawnEarly) {
                broker.end_forwarder(&session, number);
            }
            match asked.await {
                Ok(Answer::Confirmed) => return broker.confirm_departure(&session, number, &copy),
                Err(error) if error.may_have_arrived() => {
                    copy.is_restored = true;
                    copy.is_unread = broker.has_shared_store();
                    copy.will.iter_mut().for_each(|will| will.doubt = WillDoubt::Unchecked);
                }
                _ => {}
            }
            let mut pending = Pending::new(true);
            broker.merge_or_drop(copy, &mut pending);
            done(pending.finish()).await;
        }
    }

    fn confirm_departure(&self, session: &Arc<ClientSession>, number: u64, given: &SessionCopy) {
        let mut state = session.state.lock();
        // A session that has come back and left again needs its rows until that departure is confirmed.
        if state.unconfirmed_receiver().is_none() || state.departure().is_some_and(|later| later.number == number) {
            self.forget_given_rows(session, &mut state, given);
        }
        if let Phase::Left(departure) = &mut state.phase
            && departure.number == number
            && let Some(cluster) = &self.cluster
        {
            departure.stage = DepartureStage::Confirmed;
            state.changed();
            cluster.forwarders.lock().insert(session.number, Arc::clone(session));
            cluster.barrier.wake();
        }
    }

    /// Takes a session that another node gives to this one.
    pub(super) fn accept_given(self: &Arc<Self>, copy: SessionCopy) -> impl Future<Output = Answer> + use<> {
        let mut pending = Pending::new(true);
        let merged = match self.is_leaving.load(Ordering::Relaxed) {
            true => Err(Refusal::Leaving),
            false if !self.may_hold(&copy.id) => Err(Refusal::NoRoom),
            false => self.merge(Box::new(copy.arrived(self.now())), &mut pending).map_err(|_| Refusal::NoRoom),
        };
        let announced = merged.as_ref().ok().and_then(|session| {
            self.settle_soon(session);
            self.confirmation()
        });
        async move {
            done(announced).await;
            done(pending.finish()).await;
            merged.map_or_else(Answer::Refused, |_| Answer::Confirmed)
        }
    }

    /// Starts to [`settle`](Self::settle) a session, unless it is certain that no other node has it.
    pub(crate) fn settle_soon(self: &Arc<Self>, session: &Arc<ClientSession>) {
        let announced = self.session_confirmation(session);
        if announced.is_some() || !self.other_holders(session).is_empty() {
            let broker = Arc::clone(self);
            let session = Arc::clone(session);
            self.spawn("mqtt session", async move {
                done(announced).await;
                broker.settle(&session).await;
            });
        }
    }

    /// Waits until a new connection is the only one of its session. If it were accepted earlier, the will of another
    /// one could follow.
    pub(crate) async fn settle_connection(self: &Arc<Self>, session: &Arc<ClientSession>) -> Settled {
        let deadline = self.now() + millis(ANSWER_TIMEOUT);
        let mut pauses = 0;
        loop {
            match self.settle(session).await {
                _ if mutated(BrokerMutation::RivalAccepted) => return Settled::Alone,
                Settled::Undecided if self.now() < deadline => self.pause_claims(&mut pauses).await,
                settled => return settled,
            }
        }
    }

    /// Merges the copies of a session on all linked nodes. A holder searches only after the others know of its own
    /// copy, so at least one of two holders finds the other.
    pub(crate) async fn settle(self: &Arc<Self>, session: &Arc<ClientSession>) -> Settled {
        let mut settled = Settled::Alone;
        let Some(cluster) = &self.cluster else { return settled };
        cluster.joined().await;
        done(self.session_confirmation(session)).await;
        let mut nodes = self.other_holders(session);
        while let Some(node) = nodes.last().filter(|_| !mutated(BrokerMutation::OlderConnectionStays)) {
            let Some(claim) = self.claim_of(session) else { return Settled::Outdone };
            let rank = claim.rank;
            match self.claim_from(node, claim).await {
                // That node has the better copy, and will claim this one.
                Ok(Answer::Newer) => {
                    let mut state = session.state.lock();
                    if state.rank() == rank {
                        state.will = None;
                    }
                    self.schedule(session, &mut state);
                    return Settled::Outdone;
                }
                Ok(Answer::Busy) => settled = Settled::Undecided,
                Err(CallError::Request(_)) if self.peers.reaches(node) => {
                    self.host.sleep(RETRY).await;
                    continue;
                }
                _ => {}
            }
            nodes.pop();
        }
        settled
    }

    /// `None` if this node need not claim the session: it does not hold it, will compare it later, or gives it away
    /// itself.
    fn claim_of(&self, session: &ClientSession) -> Option<Claim> {
        let state = session.state.lock();
        let has_claim = state.is_held() && state.opening_us.is_none() && !self.is_leaving.load(Ordering::Relaxed);
        has_claim.then(|| Claim::of_holder(session.id.clone(), state.rank()))
    }

    /// A node was linked. After a partition, a client can have a session on each side.
    pub(super) async fn settle_with(self: &Arc<Self>, node: &NodeId) {
        let on_both = self.sessions_where(|session| self.other_holders(session).contains(node));
        let settle = async |session: Arc<ClientSession>| {
            self.settle(&session).await;
        };
        stream::iter(on_both).for_each_concurrent(AT_ONCE, settle).await;
    }
}

impl SessionState {
    /// Whether the node holds the session, and no newer copy can exist while nodes are linked.
    fn is_original(&self) -> bool {
        self.is_held() && !self.is_restored
    }

    /// The node to which the session is on its way.
    pub(super) fn unconfirmed_receiver(&self) -> Option<&NodeId> {
        let departure = self.departure()?;
        matches!(departure.stage, DepartureStage::Sent).then_some(&departure.to)
    }
}
