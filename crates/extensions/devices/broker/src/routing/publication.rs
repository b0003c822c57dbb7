//! Publishes a message on all nodes. Its publisher gets the result when every node with a subscriber has the message,
//! or when the message is kept for a node that is away.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::{BoxFuture, join_all};
use tickwire_faults::mutated;
use tickwire_pubsub::{NodeId, Topic};

use super::{GroupChoice, GroupKeys, Routed, users::is_user_topic};
use crate::{
    Broker, BrokerMutation, DropReason, GatewayMutation, Message, Qos,
    broker::millis,
    clients::ClientSession,
    cluster::{ANSWER_TIMEOUT, Answer, Cluster, DirectoryKey, Request, WireMessage},
    wait::{Flight, Pending, Released, done},
};

/// The pause before a message is sent to the same node again.
const RETRY: Duration = Duration::from_millis(50);

/// Why a message is not acknowledged. Some subscribers may have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A node has as many waiting messages as it may. It may soon take the message.
    #[error("too many messages wait on the node")]
    NodeFull,
    /// The queue of its user or the store of retained messages is full. Other messages are still taken.
    #[error("the topic or the user has no room")]
    NoRoom,
    /// A node with subscribers has not answered.
    #[error("another node does not answer")]
    Unreachable,
    /// The node stops.
    #[error("the node stops")]
    Leaving,
    /// The room's guard, or the key of the edge location, does not accept it.
    #[error("the room's guard or the edge location's key refuses the message")]
    Guard,
}

impl Refusal {
    /// The cause for the log, with the settings that can end it.
    #[must_use]
    pub fn with_settings(self) -> String {
        match self {
            Self::NodeFull => format!("{self}; see mqtt.queued_messages and mqtt.queued_bytes"),
            Self::NoRoom => format!(
                "{self}; see mqtt.session_messages, mqtt.session_bytes, mqtt.retained, mqtt.retained_bytes and offline_messages"
            ),
            Self::Unreachable | Self::Leaving | Self::Guard => self.to_string(),
        }
    }
}

/// The number of subscribers that have a message.
#[must_use]
pub enum Published {
    /// It is known at once.
    Now(Result<usize, Refusal>),
    /// It is known when this future has run.
    Later(BoxFuture<'static, Result<usize, Refusal>>),
}

impl Published {
    /// Waits for the result.
    ///
    /// # Errors
    /// If the message is refused.
    pub async fn result(self) -> Result<usize, Refusal> {
        match self {
            Self::Now(result) => result,
            Self::Later(sending) => sending.await,
        }
    }
}

impl fmt::Debug for Published {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(result) => result.fmt(f),
            Self::Later(_) => f.write_str("Later"),
        }
    }
}

/// How a message has reached the node that publishes it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Origin<'a> {
    /// The session of its publisher.
    pub(crate) from: Option<&'a Arc<ClientSession>>,
    /// Its topic for clients without sessions, if that is known.
    pub(crate) channel: Option<&'a Topic>,
    /// Whether it was published before. Clients without sessions then do not get it, because they cannot drop
    /// duplicates.
    pub(crate) is_repeat: bool,
    /// The result must mean that all nodes have it, also with QoS 0.
    pub(crate) is_awaited: bool,
}

/// A message on its way to other nodes. Barriers wait for it, and its memory is counted.
pub(crate) struct Sending {
    pub(crate) broker: Arc<Broker>,
    bytes: usize,
    _flight: Arc<Flight>,
}

impl Sending {
    pub(crate) fn new(broker: &Arc<Broker>, flight: Arc<Flight>, bytes: usize) -> Self {
        broker.sending_bytes.fetch_add(bytes, Ordering::Relaxed);
        Self { broker: Arc::clone(broker), bytes, _flight: flight }
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.broker.sending_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The responses of all nodes to one message.
#[derive(Debug, Default)]
struct Tally {
    receivers: usize,
    refusal: Option<Refusal>,
    /// How many nodes have refused the message because they or its user were full.
    full_nodes: usize,
    served: GroupKeys,
    /// Shared subscriptions, each with a node that has left it to the others.
    declined: Vec<(DirectoryKey, NodeId)>,
}

impl Tally {
    fn add(&mut self, node: &NodeId, answer: Result<Routed, Refusal>) {
        match answer {
            Ok(routed) => {
                self.receivers += routed.receivers;
                self.served.extend(routed.served);
                self.declined.extend(routed.declined.into_iter().map(|group| (group, node.clone())));
            }
            Err(refusal) => {
                self.refusal = self.refusal.or(Some(refusal));
                self.full_nodes += usize::from(matches!(refusal, Refusal::NoRoom | Refusal::NodeFull));
            }
        }
    }

    /// The result for the publisher. A message to a user has arrived if any connection or session of the user has it.
    fn conclude(self, broker: &Broker, message: &Message) -> Result<usize, Refusal> {
        let Some(refusal) = self.refusal else { return Ok(self.receivers) };
        if self.receivers == 0 || !is_user_topic(&message.topic) {
            return Err(refusal);
        }
        broker.count_copies_of_user(self.full_nodes, message);
        Ok(self.receivers)
    }
}

impl Broker {
    /// Publishes a message of a client without a session.
    pub fn publish(self: &Arc<Self>, message: Message) -> Published {
        let published_us = self.publication_time(&message);
        self.publish_of_client(message.published_at(published_us), Origin::default())
    }

    /// The time for a message that is published now, in microseconds since the Unix epoch. It is unique on this node,
    /// and later than the topic's retained message, even if the clock was set back.
    pub(crate) fn publication_time(&self, message: &Message) -> i64 {
        let changed_at = if message.retain { self.retained.read().changed_at(&message.topic) } else { None };
        let now = self.host.unix_us().max(changed_at.map_or(0, |before| before.saturating_add(1)));
        let after = |last: i64| now.max(last.saturating_add(1));
        let last = self.last_published_us.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(after(last)));
        after(last.unwrap_or(0))
    }

    /// Publishes a message to the subscribers of all nodes.
    pub(crate) fn publish_everywhere(self: &Arc<Self>, message: Arc<Message>, origin: Origin<'_>) -> Published {
        // A duplicate is queued too, because a crash may have kept its first attempt out of the queue.
        match self.core_queue.get() {
            None => self.publish_in_cluster(message, origin),
            Some(queue) => {
                self.publish_and_queue(&**queue, &message, || self.publish_in_cluster(Arc::clone(&message), origin))
            }
        }
    }

    fn publish_in_cluster(self: &Arc<Self>, message: Arc<Message>, origin: Origin<'_>) -> Published {
        // The sender of a message to a user wants to know whether anybody has it.
        let is_to_user = is_user_topic(&message.topic);
        let is_answered = message.qos > Qos::AtMostOnce || is_to_user || origin.is_awaited;
        // The flight begins before the nodes are chosen, so that a barrier covers every message routed by an older
        // directory.
        let flight = self.cluster.as_ref().filter(|_| is_answered).map(|cluster| cluster.flights.begin());
        let mut pending = Pending::new(message.qos > Qos::AtMostOnce || origin.is_awaited);
        let mut tally = Tally::default();
        match self.publish_here(&message, Some(origin), GroupChoice::Agreed, &mut pending) {
            // A user may have room on another node.
            Err(refusal) if !is_to_user || refusal == Refusal::NodeFull => return Published::Now(Err(refusal)),
            here => tally.add(self.peers.local(), here),
        }
        if !origin.is_repeat {
            tally.receivers += usize::from(self.host.broadcast(&message, origin.channel));
        }
        let pending = pending.finish();
        match (&self.cluster, flight) {
            (Some(cluster), Some(flight)) => self.send_to_all(cluster, flight, message, tally, pending),
            (Some(cluster), None) => Published::Now(Ok(tally.receivers + self.notify_all(cluster, &message))),
            (None, _) => when_done(tally.conclude(self, &message), pending),
        }
    }

    /// Publishes a message to the subscribers on this node. It has no origin if it comes from another node.
    fn publish_here(
        self: &Arc<Self>,
        message: &Arc<Message>,
        origin: Option<Origin<'_>>,
        choice: GroupChoice<'_>,
        pending: &mut Pending,
    ) -> Result<Routed, Refusal> {
        let is_full = self.queued_messages.load(Ordering::Relaxed) >= self.limits.queued_messages
            || self.queued_bytes.load(Ordering::Relaxed) >= self.limits.queued_bytes
            || origin.is_some() && self.sending_bytes.load(Ordering::Relaxed) >= self.limits.queued_bytes;
        if is_full {
            return Err(Refusal::NodeFull);
        }
        if message.retain && matches!(choice, GroupChoice::Agreed) {
            self.retain(message, origin.is_some(), pending)?;
        }
        self.route(message, origin.and_then(|origin| origin.from), choice, pending, |_| true)
    }

    /// Sends a message with QoS 0 to the nodes that may have subscribers. Returns to how many.
    fn notify_all(&self, cluster: &Cluster, message: &Arc<Message>) -> usize {
        let nodes = cluster.directory.nodes_for(message);
        if nodes.is_empty() {
            return 0;
        }
        let notice = WireMessage::new(message).leaving(self.now());
        let sent = nodes.iter().filter(|node| self.peers.notify(node, &notice).is_ok()).count();
        self.dropped(DropReason::NodeBusy, nodes.len() - sent, &message.topic);
        sent
    }

    fn send_to_all(
        self: &Arc<Self>,
        cluster: &Cluster,
        flight: Arc<Flight>,
        message: Arc<Message>,
        mut tally: Tally,
        pending: Option<Released>,
    ) -> Published {
        let is_to_user = is_user_topic(&message.topic);
        // The sender of a message to a user learns that the user is not there, so it is not kept for nodes that are
        // away.
        let (nodes, kept_at) = cluster.choose_nodes(&message, !is_to_user && message.qos > Qos::AtMostOnce);
        self.count_lost_missed(cluster);
        if nodes.is_empty() && tally.declined.is_empty() {
            cluster.missed.note_served(kept_at, &tally.served);
            return when_done(tally.conclude(self, &message), pending);
        }
        let sending = Sending::new(self, flight, message.len());
        // The requests are queued now, so that messages keep their order.
        let sent: Vec<_> = nodes.iter().map(|node| self.send(node.clone(), WireMessage::new(&message))).collect();
        Published::Later(Box::pin(async move {
            for (node, answer) in nodes.iter().zip(join_all(sent).await) {
                tally.add(node, answer);
            }
            if !tally.declined.is_empty() {
                Box::pin(sending.broker.serve_declined_groups(&message, &mut tally)).await;
            }
            if let Some(cluster) = &sending.broker.cluster {
                cluster.missed.note_served(kept_at, &tally.served);
            }
            done(pending).await;
            let result = tally.conclude(&sending.broker, &message);
            // Dropping it explicitly makes the future capture the whole guard, not only the fields that it uses.
            drop(sending);
            result
        }))
    }

    /// While members come and go, each node may leave a shared subscription to the others. One of them must then
    /// deliver.
    async fn serve_declined_groups(self: &Arc<Self>, message: &Arc<Message>, tally: &mut Tally) {
        for (group, node) in std::mem::take(&mut tally.declined) {
            if !tally.served.contains(&group) && !mutated(BrokerMutation::GroupUnserved) {
                let answer = self.offer_to_group(message, group, node.clone()).await;
                tally.add(&node, answer);
            }
        }
    }

    /// Has a node deliver a message to one member of a shared subscription.
    pub(super) async fn offer_to_group(
        self: &Arc<Self>,
        message: &Arc<Message>,
        group: DirectoryKey,
        node: NodeId,
    ) -> Result<Routed, Refusal> {
        if node != *self.peers.local() {
            return self.send(node, WireMessage { only_group: Some(group), ..WireMessage::new(message) }).await;
        }
        let mut pending = Pending::new(true);
        let routed = self.route(message, None, GroupChoice::Only(group), &mut pending, |_| true);
        done(pending.finish()).await;
        routed
    }

    /// Sends a message to another node until that node has it. If the node cannot be reached, it gets the message
    /// later.
    fn send(
        self: &Arc<Self>,
        node: NodeId,
        message: WireMessage,
    ) -> impl Future<Output = Result<Routed, Refusal>> + use<> {
        let now = self.now();
        let request = Request::Publish(message.clone().leaving(now));
        let timeout = if mutated(BrokerMutation::LinkedNodeGivenUp) { ANSWER_TIMEOUT / 2 } else { ANSWER_TIMEOUT };
        let mut asked = self.peers.ask(&node, &request, timeout);
        let broker = Arc::clone(self);
        async move {
            loop {
                let answer = asked.await;
                let Some(cluster) = &broker.cluster else { return Err(Refusal::Unreachable) };
                match answer {
                    Ok(Answer::Routed(routed)) => return Ok(routed),
                    Ok(Answer::Refused(Refusal::Leaving)) => cluster.missed.left(&node, broker.now()),
                    Ok(Answer::Refused(refusal)) => return Err(refusal),
                    _ => {}
                }
                if cluster.missed.add_for(&node, &message) {
                    broker.count_lost_missed(cluster);
                    return Ok(Routed::to(1));
                }
                if broker.now() >= now + millis(timeout) {
                    broker.dropped(DropReason::NodeUnreachable, 1, &node.name);
                    return Err(Refusal::Unreachable);
                }
                broker.host.sleep(RETRY).await;
                asked = broker.peers.ask(&node, &request, timeout);
            }
        }
    }

    pub(crate) fn count_lost_missed(&self, cluster: &Cluster) {
        self.dropped(DropReason::NodeUnreachable, cluster.missed.take_lost(), "nodes that are away");
    }

    /// Takes a message of another node. Returns the response, and the work that it must wait for.
    pub(crate) fn receive(
        self: &Arc<Self>,
        from: &NodeId,
        message: WireMessage,
        mut pending: Pending,
    ) -> (Answer, Option<Released>) {
        let now = self.now();
        let WireMessage { message, only_group, .. } = message.arrived(now);
        if !mutated(GatewayMutation::ReplyOnlyAtHolder) {
            // This lets a device reply through any node. The node that waits for the reply gets all messages on the
            // device's topics, because the device has subscribed to its commands there.
            self.devices.replied(&message);
        }
        let choice = only_group.map_or(GroupChoice::Agreed, GroupChoice::Only);
        let routed = self.publish_here(&message, None, choice, &mut pending);
        if let Some(cluster) = self.cluster.as_ref().filter(|_| message.retain) {
            cluster.recently_retained.add(from, &message.topic, now);
        }
        (routed.map_or_else(Answer::Refused, Answer::Routed), pending.finish())
    }
}

fn when_done(result: Result<usize, Refusal>, pending: Option<Released>) -> Published {
    match pending {
        Some(pending) if result.is_ok() => Published::Later(Box::pin(async move {
            done(Some(pending)).await;
            result
        })),
        _ => Published::Now(result),
    }
}
