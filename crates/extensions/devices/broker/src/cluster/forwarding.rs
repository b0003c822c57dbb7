//! What a node does after it has handed a session over.
//!
//! Other nodes keep sending it the session's messages until they know the new holder. It forwards these, and
//! acknowledges each when the new holder has it. Then it asks all nodes for a *barrier*, to which each responds once
//! all messages that it has sent so far have arrived. After that, and once no node keeps missed messages for this one,
//! it forgets the session.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join, join_all, ready};
use smallvec::SmallVec;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::{Answer, Cluster, Request, WireMessage, links::ANSWER_TIMEOUT, requests::Forward};
use crate::{
    Broker, BrokerMutation, MessageId, Qos, Queued,
    clients::{ClientSession, DepartureStage, Phase, SessionState},
    routing::Sending,
    session::{Receipt, ReceiptStage},
    wait::{Pending, Released, done},
};

/// The shortest time between two barriers. The sessions that have left in this time share one.
const BARRIER_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a barrier that could not be used.
const BARRIER_RETRY: Duration = Duration::from_secs(1);

/// How often a message is forwarded at most. A session rarely moves twice within the time of a barrier.
const HOPS_MAX: u32 = 8;

/// The next step for messages that the new holder has not confirmed.
enum Detour {
    Ask(NodeId),
    /// This node has them, and saves them.
    Kept(Option<Released>),
    /// The session has ended.
    Nowhere,
}

impl Broker {
    /// Forwards one message to the holder of a session that has left.
    pub(crate) fn forward_messages(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        state: &SessionState,
        messages: SmallVec<Queued, 1>,
        pending: &mut Pending,
    ) {
        let messages: Vec<_> = messages.into_iter().filter(|queued| queued.qos > Qos::AtMostOnce).collect();
        if messages.is_empty() || mutated(BrokerMutation::LateMessageAcknowledged) {
            return;
        }
        let forwarding = self.forward(session, state, Forward { messages, ..forward_of(session, state) });
        let guard = pending.guard();
        self.spawn("mqtt forward", async move {
            forwarding.await;
            drop(guard);
        });
    }

    /// Tells the holder of a session that has left that a message of its client is published. The client may repeat it
    /// much later.
    pub(crate) fn forward_receipt(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        state: &SessionState,
        packet_id: u16,
        id: MessageId,
    ) {
        if state.is_forwarding() {
            let receipts = vec![(packet_id, Receipt { id: Some(id), stage: ReceiptStage::Published })];
            let forwarding = self.forward(session, state, Forward { receipts, ..forward_of(session, state) });
            self.spawn("mqtt forward", async move {
                forwarding.await;
            });
        }
    }

    /// Forwards messages to the new holder. The first request is queued before this returns, to keep the order.
    /// Resolves to whether any node has the session.
    fn forward(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        state: &SessionState,
        forward: Forward,
    ) -> BoxFuture<'static, bool> {
        let (Some(cluster), Some(departure)) = (&self.cluster, state.departure()) else {
            return Box::pin(ready(false));
        };
        let bytes = forward.messages.iter().map(|queued| queued.message.len()).sum();
        let sending = Sending::new(self, cluster.flights.begin(), bytes);
        let request = Request::Forward(Box::new(forward.clone().leaving(self.now())));
        let mut asked = self.peers.ask(&departure.to, &request, ANSWER_TIMEOUT);
        let mut tried = vec![departure.to.clone()];
        let session = Arc::clone(session);
        Box::pin(async move {
            let sending = sending;
            let broker = &sending.broker;
            loop {
                let is_unknown_there = match asked.await {
                    Ok(Answer::Confirmed) => return true,
                    answer => matches!(answer, Ok(Answer::NoSession)),
                };
                departure_decided(&session).await;
                match broker.detour(&session, &forward, is_unknown_there, &tried) {
                    Detour::Ask(node) => {
                        asked = broker.peers.ask(&node, &request, ANSWER_TIMEOUT);
                        tried.push(node);
                    }
                    Detour::Kept(saved) => {
                        done(saved).await;
                        return true;
                    }
                    Detour::Nowhere => {
                        return !is_unknown_there
                            && tried.last().is_some_and(|node| broker.keep_for_lost(node, &forward));
                    }
                }
            }
        })
    }

    fn detour(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        forward: &Forward,
        is_unknown_there: bool,
        tried: &[NodeId],
    ) -> Detour {
        let mut state = session.state.lock();
        let was_forwarding = state.is_forwarding();
        // This node may have forgotten the session while the request was in flight.
        let has_left =
            matches!(state.phase, Phase::Empty | Phase::Ended) && !mutated(BrokerMutation::EndedForwarderGivesUp);
        if (was_forwarding || has_left) && is_unknown_there {
            // The session has moved again, or has ended.
            let receiver = state.departure().map(|departure| departure.to.clone());
            let mut nodes = receiver.into_iter().chain(self.other_holders(session));
            if let Some(node) = nodes.find(|node| !tried.contains(node)) {
                return Detour::Ask(node);
            }
            if self.cluster.as_ref().is_some_and(|cluster| self.has_missed_nothing(cluster)) {
                return Detour::Nowhere;
            }
        }
        if matches!(state.phase, Phase::Empty | Phase::Ended) || was_forwarding && forward.messages.is_empty() {
            return Detour::Nowhere;
        }
        if was_forwarding {
            self.hold_again(session, &mut state);
        }
        let saved = self.add_forwarded(session, &mut state, forward.clone());
        drop(state);
        if was_forwarding {
            self.settle_soon(session);
        }
        Detour::Kept(saved)
    }

    /// Keeps a forwarded message for a holder that was lost before it responded. That holder may have acknowledged the
    /// publisher's own copy as a duplicate, without having saved this one. Returns whether the message is kept.
    fn keep_for_lost(&self, node: &NodeId, forward: &Forward) -> bool {
        let (Some(cluster), Some(queued)) = (&self.cluster, forward.messages.first()) else { return false };
        let is_kept = !mutated(BrokerMutation::UnconfirmedForwardDropped)
            && cluster.missed.add_for(node, &WireMessage::new(&queued.message));
        self.count_lost_missed(cluster);
        is_kept
    }

    /// Takes messages that a former holder forwards.
    pub(super) fn accept_forwarded(self: &Arc<Self>, forward: Forward) -> BoxFuture<'static, Answer> {
        let unknown = || -> BoxFuture<'static, Answer> { Box::pin(ready(Answer::NoSession)) };
        let Some(session) = self.session(&forward.id).filter(|_| forward.hops < HOPS_MAX) else { return unknown() };
        let forward = Forward { hops: forward.hops + 1, ..forward.arrived(self.now()) };
        let mut state = session.state.lock();
        if matches!(state.phase, Phase::Empty | Phase::Ended) {
            return unknown();
        }
        if state.is_forwarding() {
            let forwarding = self.forward(&session, &state, forward);
            return Box::pin(async move { if forwarding.await { Answer::Confirmed } else { Answer::NoSession } });
        }
        let saved = self.add_forwarded(&session, &mut state, forward);
        Box::pin(async move {
            done(saved).await;
            Answer::Confirmed
        })
    }

    fn add_forwarded(
        &self,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        forward: Forward,
    ) -> Option<Released> {
        if forward.connected_us < state.lineage.clean_us {
            return None;
        }
        for (packet_id, published) in forward.receipts {
            if let Some(receipt) = state.messages.received.get_mut(&packet_id)
                && receipt.id == published.id
                && receipt.stage == ReceiptStage::Unconfirmed
            {
                *receipt = published;
            }
        }
        state.has_copies = true;
        self.schedule(session, state);
        // A session that has continued without its newest copy may not have its subscriptions yet.
        let lacks_subscriptions =
            state.lineage.gap_us > forward.connected_us && !mutated(BrokerMutation::LostSubscriptionRefuses);
        // Otherwise, the message needs a subscription: the client may have unsubscribed here, or lost a permission.
        let is_wanted = |queued: &Queued| {
            let topic = &*queued.message.topic;
            let mut subscriptions = state.subscriptions.iter();
            subscriptions.any(|known| known.subscribed.filter.matches(topic) && known.may_read(&*self.host, topic))
                || lacks_subscriptions && self.host.may_read(&state.credential, topic)
        };
        let messages = forward.messages.into_iter().filter(is_wanted).collect();
        let mut pending = Pending::new(true);
        self.enqueue(session, state, messages, &mut pending);
        pending.finish()
    }

    /// Continues a session that has left, with only its subscriptions, because its holder cannot be reached.
    pub(crate) fn hold_again(&self, session: &Arc<ClientSession>, state: &mut SessionState) {
        state.enter(Phase::Held);
        state.is_restored = true;
        state.has_copies = true;
        state.ends_at = self.after(state.expiry);
        self.skip_packet_ids(state);
        self.update_group_role(state);
        if self.has_shared_store() {
            self.read_later(session, state);
        }
        self.save_session(session, state, &mut Pending::default());
        self.schedule(session, state);
    }

    /// A client connects to a session that has left, and no other node has given it back.
    pub(super) fn continue_forwarder(self: &Arc<Self>, session: &Arc<ClientSession>) {
        let is_forwarding = session.state.lock().is_forwarding();
        if !is_forwarding {
            return;
        }
        let (mut tree, mut state) = self.lock_with_tree(session);
        if !state.is_forwarding() {
            return;
        }
        if self.cluster.as_ref().is_some_and(|cluster| self.has_missed_nothing(cluster))
            && state.former_nodes.is_empty()
        {
            // The session has ended at its new holder.
            self.end(&mut tree, session, &mut state);
        } else {
            self.hold_again(session, &mut state);
        }
    }

    /// Forgets the sessions that have left, as soon as no message for them can arrive here any more.
    pub(crate) async fn run_forwarders(self: &Arc<Self>, cluster: &Cluster) {
        loop {
            cluster.barrier.woken().await;
            while !self.end_forwarders(cluster).await {
                self.host.sleep(BARRIER_RETRY).await;
            }
            self.host.sleep(BARRIER_INTERVAL).await;
        }
    }

    /// Returns whether all could end.
    async fn end_forwarders(self: &Arc<Self>, cluster: &Cluster) -> bool {
        if mutated(BrokerMutation::NoteNeverEnds) || cluster.forwarders.lock().is_empty() {
            return true;
        }
        if !self.has_missed_nothing(cluster) {
            return false;
        }
        let waiting = std::mem::take(&mut *cluster.forwarders.lock());
        let confirmed = |session: &ClientSession| {
            let state = session.state.lock();
            let departure = state.departure().filter(|departure| matches!(departure.stage, DepartureStage::Confirmed));
            departure.map(|departure| (departure.number, state.former_nodes.is_empty()))
        };
        let waiting: Vec<_> =
            waiting.into_values().filter_map(|session| Some((confirmed(&session)?, session))).collect();
        let is_passed = waiting.iter().any(|((_, is_free), _)| *is_free) && self.pass_barrier(cluster).await;
        let mut has_all_ended = true;
        for ((number, is_free), session) in waiting {
            if is_passed && is_free {
                self.end_forwarder(&session, number);
            } else {
                has_all_ended = false;
                cluster.forwarders.lock().insert(session.number, session);
            }
        }
        has_all_ended
    }

    /// Waits for a barrier from all nodes. Returns whether all messages sent so far have arrived, and all nodes know
    /// each other's keys.
    pub(super) async fn pass_barrier(&self, cluster: &Cluster) -> bool {
        let losses = cluster.losses();
        let nodes = cluster.directory.nodes();
        let request = Request::Barrier { is_last: false };
        let asked = join_all(nodes.iter().map(|node| self.peers.ask(node, &request, ANSWER_TIMEOUT)));
        let (answers, ()) = join(asked, cluster.flights.barrier()).await;
        let is_confirmed = answers.iter().all(|answer| matches!(answer, Ok(Answer::Confirmed)));
        is_confirmed && self.has_missed_nothing(cluster) && cluster.losses() == losses
    }

    pub(super) fn answer_barrier(
        self: &Arc<Self>,
        from: &NodeId,
        is_last: bool,
    ) -> impl Future<Output = Answer> + use<> {
        let arrived = self.cluster.as_ref().map(|cluster| {
            if is_last {
                cluster.directory.forget(from);
            }
            cluster.flights.barrier()
        });
        let broker = Arc::clone(self);
        async move {
            if let Some(arrived) = arrived {
                arrived.await;
            }
            let is_heard = broker.cluster.as_ref().is_none_or(|cluster| broker.is_heard_by_all(cluster));
            if is_heard { Answer::Confirmed } else { Answer::Busy }
        }
    }

    /// Forgets a session, unless it has come back since this departure.
    pub(super) fn end_forwarder(self: &Arc<Self>, session: &Arc<ClientSession>, number: u64) {
        let (mut tree, mut state) = self.lock_with_tree(session);
        if state.departure().is_some_and(|departure| departure.number == number) {
            self.end(&mut tree, session, &mut state);
        }
    }
}

fn forward_of(session: &ClientSession, state: &SessionState) -> Forward {
    let connected_us = state.lineage.connected_us;
    Forward { id: session.id.clone(), connected_us, messages: Vec::new(), receipts: Vec::new(), hops: 0 }
}

/// Waits until a session that is on its way is confirmed, or has come back.
async fn departure_decided(session: &ClientSession) {
    loop {
        let change = {
            let mut state = session.state.lock();
            state.unconfirmed_receiver().is_some().then(|| state.next_change())
        };
        if change.is_none() {
            return;
        }
        done(change).await;
    }
}

impl SessionState {
    /// Whether the session has left, so that its messages are forwarded.
    pub(crate) fn is_forwarding(&self) -> bool {
        self.departure().is_some()
    }
}
