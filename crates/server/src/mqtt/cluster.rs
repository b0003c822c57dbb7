//! The way of a message to the subscribers of all nodes, and the answers to other nodes.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join_all, ready},
};
use smallvec::{SmallVec, smallvec};
use tickwire_mqtt::{Message, Qos, Reason};
use tickwire_pubsub::{NodeId, Topic, requests::Handlers};

use super::{
    directory::Directory,
    hub::Hub,
    metrics::dropped,
    saver::Saved,
    session::ClientSession,
    user_messages::is_user_topic,
    wire::{MqttAnswer, MqttRequest, WireMessage},
};

/// How long another node may take for a message. The publisher waits for it.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a message is sent to the same node again.
const RETRY: Duration = Duration::from_millis(50);
/// How long sessions wait for the messages that their nodes have missed, before they move.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How many retained messages are read at once.
const PAGE: usize = 500;

/// The number of subscribers that have a message, now or later.
pub(crate) type Published = Result<Result<usize, Reason>, BoxFuture<'static, Result<usize, Reason>>>;

impl Hub {
    /// Takes the requests and messages of other nodes, and follows the links to them.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let hub = Arc::clone(self);
        handlers.serve(move |from, request: MqttRequest| hub.answer(from, request));
        let hub = Arc::clone(self);
        // Nobody waits for the result of a message with QoS 0.
        handlers.receive(move |_, message: WireMessage| drop(hub.receive(message)));
        let hub = Arc::clone(self);
        handlers.on_linked(move |node| hub.linked(node));
        let hub = Arc::clone(self);
        handlers.on_unlinked(move |node| hub.unlinked(node));
    }

    /// Publishes a message to the subscribers of all nodes. Returns how many there are. The outer error: the result follows later. `channel` is the topic for
    /// Phoenix clients, if the caller knows it.
    pub(crate) fn publish_everywhere(
        self: &Arc<Self>,
        message: Message,
        from: Option<&Arc<ClientSession>>,
        channel: Option<&Topic>,
    ) -> Published {
        let published_us = self.publication_time(&message);
        let message = Arc::new(message.published_at(published_us));
        let mut saved = self.all_saved(message.qos);
        let here = match self.publish_here(&message, from, true, &mut saved) {
            // Another node has the sessions by now.
            Err(Reason::ServerShuttingDown) => Ok(0),
            here => here,
        };
        // A user may have room on another node.
        let is_to_user = is_user_topic(&message.topic);
        let mut results: SmallVec<[_; 4]> = smallvec![here];
        if here.is_err() && !is_to_user {
            return Ok(here);
        }
        results.push(Ok(self.send_to_channels(&message, channel)));
        let saved = saved.finish();
        let Some(directory) = &self.directory else { return when_saved(sum(&results, is_to_user), saved) };
        // The sender of a message to a user wants to know whether anybody has it.
        if message.qos == Qos::AtMostOnce && !is_to_user {
            let notice = WireMessage::new(&message, self.now());
            let nodes = directory.nodes_for(&message);
            let sent = nodes.iter().filter(|node| directory.peers.notify(node, &notice).is_ok()).count();
            dropped("node_busy", nodes.len() - sent);
            results.push(Ok(sent));
            return Ok(sum(&results, is_to_user));
        }
        let nodes = self.nodes_for_lasting(directory, &message, is_to_user);
        if nodes.is_empty() {
            return when_saved(sum(&results, is_to_user), saved);
        }
        // The requests are queued now, so that messages keep their order.
        let sent: Vec<_> = nodes.into_iter().map(|node| self.send(node, &message)).collect();
        Err(async move {
            results.extend(join_all(sent).await);
            if let Some(saved) = saved {
                let _ = saved.await;
            }
            sum(&results, is_to_user)
        }
        .boxed())
    }

    /// The nodes that may have subscribers of a message that must not be lost. It is kept for nodes that are away, except for messages to users: their senders
    /// learn that the user is not there.
    fn nodes_for_lasting(&self, directory: &Directory, message: &Arc<Message>, is_to_user: bool) -> Vec<NodeId> {
        let version = self.missed.version();
        let mut nodes = directory.nodes_for(message);
        if !is_to_user {
            self.missed.add(message);
            if self.missed.version() != version {
                // A node has left or returned in this moment.
                let now = directory.nodes_for(message);
                nodes.extend(now.into_iter().filter(|node| !nodes.contains(node)).collect::<Vec<_>>());
            }
        }
        nodes
    }

    /// Sends a message to another node until that node has it. If the node cannot be reached, it gets the message later.
    fn send(self: &Arc<Self>, node: NodeId, message: &Arc<Message>) -> BoxFuture<'static, Result<usize, Reason>> {
        let Some(directory) = &self.directory else { return ready(Ok(0)).boxed() };
        let number = if message.qos == Qos::ExactlyOnce { fastrand::u64(1..) } else { 0 };
        let request = MqttRequest::Publish(WireMessage::numbered(message, self.now(), number));
        let peers = directory.peers.clone();
        let mut asked = peers.ask(&node, &request, PUBLISH_TIMEOUT);
        let (hub, message) = (Arc::clone(self), Arc::clone(message));
        async move {
            let deadline = tokio::time::Instant::now() + PUBLISH_TIMEOUT;
            loop {
                match asked.await {
                    Ok(MqttAnswer::Receivers(count)) => return Ok(usize::try_from(count).unwrap_or(1)),
                    Ok(MqttAnswer::Refused(reason)) => return Err(reason),
                    Ok(MqttAnswer::Leaving) => hub.missed.left(&node, hub.now()),
                    _ => {}
                }
                if hub.missed.add_for(&node, &message, number) {
                    return Ok(1);
                }
                if tokio::time::Instant::now() >= deadline {
                    dropped("node_unreachable", 1);
                    return Err(Reason::ImplementationSpecific);
                }
                tokio::time::sleep(RETRY).await;
                asked = peers.ask(&node, &request, PUBLISH_TIMEOUT);
            }
        }
        .boxed()
    }

    /// Answers a request of another node. Changes are made before this returns.
    fn answer(self: &Arc<Self>, from: &NodeId, request: MqttRequest) -> BoxFuture<'static, MqttAnswer> {
        let answer = match request {
            MqttRequest::Command { device, payload, wants_reply, deadline } => {
                let hub = Arc::clone(self);
                return async move {
                    MqttAnswer::Command(hub.command_here(&device, payload, wants_reply, deadline).await)
                }
                .boxed();
            }
            MqttRequest::Publish(message) => return self.receive(message),
            MqttRequest::Devices => MqttAnswer::Devices(self.own_devices()),
            MqttRequest::Symbols { known } => MqttAnswer::Symbols(self.own_symbols(known)),
            MqttRequest::Take(take) => self.hand_over(from, &take),
            MqttRequest::Announce { is_first, added, removed } => {
                if let Some(directory) = &self.directory {
                    directory.learn(from, is_first, added, &removed);
                }
                MqttAnswer::Confirmed
            }
            MqttRequest::Keep(kept) => {
                self.keep(*kept, from);
                MqttAnswer::Confirmed
            }
            MqttRequest::KeepForUser { user, message, messages_max } => {
                let Some(message) = message.into_message(self.now()) else {
                    return ready(MqttAnswer::Receivers(0)).boxed();
                };
                match self.keep_here(&user, Arc::new(message), messages_max) {
                    Ok(Some(saved)) => return saved.map(|_| MqttAnswer::Receivers(1)).boxed(),
                    Ok(None) => MqttAnswer::Receivers(1),
                    Err(reason) => MqttAnswer::Refused(reason),
                }
            }
            MqttRequest::Missed { node, kept, after } => {
                let (messages, last) = self.missed.page(&node, kept, after, node == *from, self.now());
                MqttAnswer::Missed { messages, last }
            }
            MqttRequest::Retained { after } => {
                let now = self.now();
                let page = self.retained.read().page(&after, PAGE);
                MqttAnswer::Retained(page.iter().map(|message| WireMessage::new(message, now)).collect())
            }
        };
        ready(answer).boxed()
    }

    /// Takes a message of another node.
    fn receive(&self, message: WireMessage) -> BoxFuture<'static, MqttAnswer> {
        let now = self.now();
        if !self.is_first_arrival(message.0.number, now) {
            return ready(MqttAnswer::Receivers(1)).boxed();
        }
        let Some(message) = message.into_message(now) else { return ready(MqttAnswer::Receivers(0)).boxed() };
        let mut saved = self.all_saved(message.qos);
        let answer = match self.publish_here(&Arc::new(message), None, false, &mut saved) {
            Ok(count) => MqttAnswer::Receivers(count as u64),
            Err(Reason::ServerShuttingDown) => MqttAnswer::Leaving,
            Err(reason) => MqttAnswer::Refused(reason),
        };
        match saved.finish() {
            Some(saved) => saved.map(|_| answer).boxed(),
            None => ready(answer).boxed(),
        }
    }

    /// Whether a message with this number arrives for the first time.
    pub(super) fn is_first_arrival(&self, number: u64, now: u64) -> bool {
        number == 0 || self.arrivals.lock().is_first(number, now, self.missed.is_any_away())
    }

    /// This node gives its sessions to others. It refuses all messages from now on.
    pub(super) fn begin_to_leave(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
        // Messages that were on their way have arrived when this lock is free.
        drop(self.subscribers.write());
    }

    /// A node was linked. Each of the two may have messages and sessions that the other one does not know.
    fn linked(self: &Arc<Self>, node: &NodeId) {
        let Some(directory) = &self.directory else { return };
        let announced = directory.announce_all(node);
        self.catching_up.fetch_add(1, Ordering::Relaxed);
        let (hub, node) = (Arc::clone(self), node.clone());
        self.parts.tasks.spawn("mqtt link", async move {
            // The other node must know the subscriptions of this one before it stops to keep messages for it.
            announced.await;
            hub.read_retained(&node).await;
            hub.catch_up(&node).await;
            hub.catching_up.fetch_sub(1, Ordering::Relaxed);
            hub.upkeep_is_due.notify_one();
            // Sessions move with everything that their nodes have missed.
            let until = tokio::time::Instant::now() + CATCH_UP_TIMEOUT;
            while hub.is_catching_up(&node) && tokio::time::Instant::now() < until {
                tokio::time::sleep(RETRY).await;
            }
            hub.settle_with(&node).await;
        });
    }

    /// Whether this node or another one has not got all messages that it has missed.
    fn is_catching_up(&self, other: &NodeId) -> bool {
        let is_linked = self.view().is_none_or(|view| view.members().iter().all(|member| member.linked));
        !is_linked || self.catching_up.load(Ordering::Relaxed) > 0 || self.missed.is_away(other)
    }

    /// A node cannot be reached any more. Call this while its subscriptions are known.
    fn unlinked(&self, node: &NodeId) {
        let Some(directory) = &self.directory else { return };
        if self.nodes().contains(node) {
            self.missed.left(node, self.now());
            self.lost_node();
        }
        directory.forget(node);
    }

    async fn read_retained(&self, node: &NodeId) {
        let mut after = String::new();
        loop {
            let request = MqttRequest::Retained { after: after.clone() };
            let Ok(MqttAnswer::Retained(messages)) = self.ask_patiently(node, &request).await else { return };
            let Some(last) = messages.last() else { return };
            after.clone_from(&last.0.topic);
            let now = self.now();
            for message in messages.into_iter().filter_map(|message| message.into_message(now)) {
                self.add_retained(Arc::new(message));
            }
        }
    }
}

/// Adds up the subscribers of all nodes. A message to a user has arrived if any connection or session of the user has it.
fn sum(results: &[Result<usize, Reason>], is_to_user: bool) -> Result<usize, Reason> {
    let receivers = results.iter().flatten().sum();
    match results.iter().find_map(|result| result.err()) {
        Some(reason) if !is_to_user || receivers == 0 => Err(reason),
        _ => Ok(receivers),
    }
}

fn when_saved(result: Result<usize, Reason>, saved: Option<Saved>) -> Published {
    match saved {
        Some(saved) if result.is_ok() => Err(saved.map(move |_| result).boxed()),
        _ => Ok(result),
    }
}
