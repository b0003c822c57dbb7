//! The directory of the MQTT clients of all nodes.
//!
//! Every node announces keys, and the others remember them. One key stands for all subscriptions that begin with the same two levels, one for those with a
//! wildcard there, and one for each session. So a message goes only to nodes that may have a subscriber, and a client's session is found at once. A key has
//! eight bytes, because a fleet has a million devices and each of them is known to all nodes.

use std::{fmt, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared, join_all},
};
use hashbrown::{HashMap, HashSet};
use parking_lot::{Mutex, RwLock};
use ring::digest::{Context, SHA256};
use tickwire_mqtt::{Filter, Message};
use tickwire_pubsub::{
    Broadcast, NodeId, PubSub, RequestError, Sink, Subscription, Topic, View,
    requests::{CallError, PeerClient},
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{
    hub::Hub,
    session::SessionId,
    wire::{MqttAnswer, MqttRequest},
};

/// How long a client waits for its session, and for the other nodes to learn of its subscriptions.
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long changes are gathered before the other nodes learn of them.
const GATHER_TIME: Duration = Duration::from_millis(2);
/// The pause before a node is asked again.
const RETRY: Duration = Duration::from_millis(200);
/// How many keys one message has.
const KEYS_PER_MESSAGE: usize = 50_000;

/// Stands for something that nodes can have. If two things had the same key, a node would only get messages that it does not need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct DirectoryKey(u64);

/// The directory of MQTT clients in the cluster.
pub(super) struct Directory {
    pubsub: PubSub,
    pub(super) peers: PeerClient,
    /// Tells the other nodes that this one has MQTT.
    _subscription: Subscription,
    own: Mutex<Own>,
    /// The keys of the other nodes.
    others: RwLock<HashMap<NodeId, HashSet<u64>>>,
    changed: Notify,
    /// The next confirmation, which has not begun.
    next_confirmation: Mutex<Option<Shared<BoxFuture<'static, ()>>>>,
}

/// The keys of this node.
#[derive(Debug, Default)]
struct Own {
    /// How many subscriptions need each key.
    keys: HashMap<u64, u32>,
    /// Keys that have changed since the other nodes were told.
    changed: HashSet<u64>,
    /// Changes that the other nodes have not confirmed yet.
    on_their_way: HashSet<u64>,
    /// The linked nodes. They were told everything when they were linked.
    told: HashSet<NodeId>,
}

/// Receives nothing, because nothing is published on the topic of the nodes.
#[derive(Debug)]
struct Nobody;

impl Sink for Nobody {
    fn deliver(&self, _: &[Arc<Broadcast>]) {}
}

/// Keeps a key announced.
pub(super) struct Followed {
    hub: Arc<Hub>,
    key: DirectoryKey,
}

impl Drop for Followed {
    fn drop(&mut self) {
        if let Some(directory) = &self.hub.directory {
            directory.unfollow(self.key);
        }
    }
}

impl fmt::Debug for Followed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Followed").field(&self.key).finish()
    }
}

impl DirectoryKey {
    /// `kind` separates different things with the same name.
    pub(super) fn new(kind: u8, name: &[&str]) -> Self {
        let mut context = Context::new(&SHA256);
        context.update(&[kind]);
        for part in name {
            context.update(part.as_bytes());
            context.update(&[0]);
        }
        Self(context.finish().as_ref().iter().take(8).fold(0, |key, byte| key << 8 | u64::from(*byte)))
    }

    /// Nodes with this session have it.
    pub(super) fn session(id: &SessionId) -> Self {
        Self::new(b's', &[&id.owner, &id.client_id])
    }

    /// For subscriptions that select topics with these first levels.
    fn interest(topic: &str) -> Self {
        let mut levels = topic.splitn(3, '/');
        let (first, second) = (levels.next().unwrap_or_default(), levels.next());
        match second {
            Some(second) => Self::new(b't', &[first, second]),
            None => Self::new(b't', &[first]),
        }
    }

    /// For subscriptions with a wildcard in the first two levels.
    fn wildcard() -> Self {
        Self::new(b'w', &[])
    }

    /// For a subscription.
    fn filter(filter: &Filter) -> Self {
        let mut levels = filter.levels().splitn(3, '/').take(2);
        // `a/#` also selects `a`.
        let is_open = levels.any(|level| matches!(level, "+" | "#"));
        if is_open { Self::wildcard() } else { Self::interest(filter.levels()) }
    }
}

/// All nodes with MQTT follow this topic.
fn nodes_topic() -> Topic {
    Topic::new("\u{1}mqtt").expect("the topic is short")
}

impl Directory {
    pub(super) fn new(pubsub: &PubSub, peers: PeerClient) -> Self {
        let sink = pubsub.attach(Arc::new(Nobody));
        Self {
            pubsub: pubsub.clone(),
            peers,
            _subscription: pubsub.subscribe(&nodes_topic(), sink),
            own: Mutex::default(),
            others: RwLock::default(),
            changed: Notify::new(),
            next_confirmation: Mutex::default(),
        }
    }

    /// Returns whether the other nodes did not know it before.
    fn follow(&self, DirectoryKey(key): DirectoryKey) -> bool {
        let mut own = self.own.lock();
        let count = own.keys.entry(key).or_default();
        *count += 1;
        let is_first = *count == 1;
        if is_first {
            own.changed.insert(key);
            self.changed.notify_one();
        }
        is_first || own.changed.contains(&key) || own.on_their_way.contains(&key)
    }

    fn unfollow(&self, DirectoryKey(key): DirectoryKey) {
        let mut own = self.own.lock();
        let Some(count) = own.keys.get_mut(&key) else { return };
        *count -= 1;
        if *count == 0 {
            own.keys.remove(&key);
            own.changed.insert(key);
            self.changed.notify_one();
        }
    }

    /// The other nodes that have a key.
    pub(super) fn followers(&self, DirectoryKey(key): DirectoryKey) -> Vec<NodeId> {
        let others = self.others.read();
        others.iter().filter(|(_, keys)| keys.contains(&key)).map(|(node, _)| node.clone()).collect()
    }

    /// The other nodes with MQTT.
    fn nodes(&self) -> Vec<NodeId> {
        self.pubsub.followers(&nodes_topic())
    }

    /// The nodes that may have subscribers of a topic.
    pub(super) fn nodes_for(&self, message: &Message) -> Vec<NodeId> {
        // Each node keeps the retained messages.
        if message.retain { self.nodes() } else { self.subscribed(&message.topic) }
    }

    /// The nodes that may have a subscription to a topic.
    fn subscribed(&self, topic: &str) -> Vec<NodeId> {
        let others = self.others.read();
        if others.values().all(HashSet::is_empty) {
            return Vec::new();
        }
        let (DirectoryKey(interest), DirectoryKey(wildcard)) =
            (DirectoryKey::interest(topic), DirectoryKey::wildcard());
        let has = |keys: &HashSet<u64>| keys.contains(&interest) || keys.contains(&wildcard);
        others.iter().filter(|(_, keys)| has(keys)).map(|(node, _)| node.clone()).collect()
    }

    /// Tells the other nodes about changes. Resolves when they know it.
    async fn announce_changes(&self) {
        let (changed, asked) = {
            let mut own = self.own.lock();
            let changed = std::mem::take(&mut own.changed);
            own.on_their_way.extend(&changed);
            let (added, removed) = changed.iter().partition(|key| own.keys.contains_key(*key));
            let request = MqttRequest::Announce { is_first: false, added, removed };
            // The requests are queued while this is locked, so that the last one is right.
            let asked: Vec<_> = own.told.iter().map(|node| self.tell(node, request.clone())).collect();
            (changed, asked)
        };
        join_all(asked).await;
        let mut own = self.own.lock();
        own.on_their_way.retain(|key| !changed.contains(key));
        if own.on_their_way.is_empty() {
            own.on_their_way = HashSet::new();
        }
    }

    /// Announces something to one node. If its queue is full, it is linked again, and then gets everything.
    fn tell(&self, node: &NodeId, request: MqttRequest) -> BoxFuture<'static, ()> {
        let told = self.peers.ask(node, &request, SESSION_TIMEOUT);
        let (peers, node) = (self.peers.clone(), node.clone());
        async move {
            if let Err(CallError::Request(RequestError::Full)) = told.await {
                peers.links().relink(&node);
            }
        }
        .boxed()
    }

    /// Tells a node that was just linked everything. Resolves when it knows it.
    pub(super) fn announce_all(&self, node: &NodeId) -> BoxFuture<'static, ()> {
        let mut own = self.own.lock();
        own.told.insert(node.clone());
        let keys: Vec<_> = own.keys.keys().copied().collect();
        let mut pages: Vec<_> = keys.chunks(KEYS_PER_MESSAGE).map(<[_]>::to_vec).collect();
        if pages.is_empty() {
            pages.push(Vec::new());
        }
        let asked = pages.into_iter().enumerate().map(|(index, added)| {
            self.tell(node, MqttRequest::Announce { is_first: index == 0, added, removed: Vec::new() })
        });
        let asked: Vec<_> = asked.collect();
        drop(own);
        join_all(asked).map(drop).boxed()
    }

    /// Remembers the keys of another node.
    pub(super) fn learn(&self, node: &NodeId, is_first: bool, added: Vec<u64>, removed: &[u64]) {
        let mut others = self.others.write();
        let keys = others.entry_ref(node).or_default();
        if is_first {
            keys.clear();
        }
        for key in removed {
            keys.remove(key);
        }
        keys.extend(added);
        if keys.len() < keys.capacity() / 4 {
            keys.shrink_to(2 * keys.len());
        }
    }

    /// Forgets the keys of a node, because its link is broken.
    pub(super) fn forget(&self, node: &NodeId) {
        self.own.lock().told.remove(node);
        self.others.write().remove(node);
    }
}

impl Hub {
    /// Whether there are no other nodes.
    pub(super) fn is_alone(&self) -> bool {
        self.directory.is_none()
    }

    /// The other nodes with MQTT.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.directory.as_ref().map_or(Vec::new(), Directory::nodes)
    }

    pub(super) async fn ask(
        &self,
        node: &NodeId,
        request: MqttRequest,
        timeout: Duration,
    ) -> Result<MqttAnswer, CallError> {
        self.parts.peers.ask(node, &request, timeout).await
    }

    /// Asks a node until it has answered or cannot be reached any more.
    pub(super) async fn ask_patiently(&self, node: &NodeId, request: &MqttRequest) -> Result<MqttAnswer, CallError> {
        loop {
            match self.ask(node, request.clone(), SESSION_TIMEOUT).await {
                Err(CallError::Request(_)) if self.parts.peers.reaches(node) => tokio::time::sleep(RETRY).await,
                answer => return answer,
            }
        }
    }

    /// Announces a key, as long as the result is held.
    pub(super) fn follow(self: &Arc<Self>, key: DirectoryKey) -> Option<Followed> {
        self.directory.as_ref()?.follow(key);
        Some(Followed { hub: Arc::clone(self), key })
    }

    /// The other nodes that have a key.
    pub(super) fn followers(&self, key: DirectoryKey) -> Vec<NodeId> {
        self.directory.as_ref().map_or(Vec::new(), |directory| directory.followers(key))
    }

    /// The nodes of the cluster. `None` without one.
    pub(super) fn view(&self) -> Option<Arc<View>> {
        Some(self.directory.as_ref()?.peers.view())
    }

    /// The other nodes where a device may have subscribed to its commands.
    pub(super) fn nodes_of_device(&self, device: &str) -> Vec<NodeId> {
        self.directory.as_ref().map_or(Vec::new(), |directory| directory.subscribed(&format!("device/{device}")))
    }

    /// Whether a node of the cluster is missing, so that this one does not know everything.
    pub(super) fn is_incomplete(&self) -> bool {
        let Some(directory) = &self.directory else { return false };
        let view = directory.peers.view();
        let expected = self.live().config.cluster.expect.unwrap_or(0) as usize;
        view.members().len() < expected || view.members().iter().any(|member| !member.linked)
    }

    /// Tells the other nodes that this one has a subscription. Returns whether they did not know it before.
    pub(super) fn announce(&self, filter: &Filter) -> bool {
        self.directory.as_ref().is_some_and(|directory| directory.follow(DirectoryKey::filter(filter)))
    }

    /// The opposite of [`announce`](Self::announce).
    pub(super) fn withdraw(&self, filter: &Filter) {
        if let Some(directory) = &self.directory {
            directory.unfollow(DirectoryKey::filter(filter));
        }
    }

    /// Resolves when all nodes know the subscriptions and sessions of this one. Changes of the next moment are confirmed together.
    pub(super) fn confirmation(self: &Arc<Self>) -> Shared<BoxFuture<'static, ()>> {
        let Some(directory) = &self.directory else { return futures_util::future::ready(()).boxed().shared() };
        let mut next = directory.next_confirmation.lock();
        let hub = Arc::clone(self);
        let confirmation = next.get_or_insert_with(|| {
            async move {
                tokio::time::sleep(GATHER_TIME).await;
                let Some(directory) = &hub.directory else { return };
                *directory.next_confirmation.lock() = None;
                directory.announce_changes().await;
            }
            .boxed()
            .shared()
        });
        confirmation.clone()
    }

    /// Tells the other nodes of changes that nobody waits for, until cancelled.
    pub(super) async fn run_announcements(self: &Arc<Self>, cancel: &CancellationToken) {
        let Some(directory) = &self.directory else { return cancel.cancelled().await };
        while cancel.run_until_cancelled(directory.changed.notified()).await.is_some() {
            tokio::time::sleep(GATHER_TIME).await;
            if !directory.own.lock().changed.is_empty() {
                cancel.run_until_cancelled(directory.announce_changes()).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that has the key of a filter gets every message that the filter selects.
    #[test]
    fn directory_has_a_key_for_each_filter_and_message() {
        for (filter, message) in
            [("a/b/#", "a/b"), ("a/b/#", "a/b/c/d"), ("a/b", "a/b"), ("a", "a"), ("a/b/+/d", "a/b/c/d"), ("/a", "/a")]
        {
            let filter = Filter::new(filter).unwrap();
            assert!(filter.matches(message));
            assert_eq!(DirectoryKey::filter(&filter), DirectoryKey::interest(message), "{filter}");
        }
        for filter in ["#", "a/#", "a/+", "+/b/c", "$share/g/+/b"] {
            assert_eq!(DirectoryKey::filter(&Filter::new(filter).unwrap()), DirectoryKey::wildcard(), "{filter}");
        }
        assert_eq!(DirectoryKey::filter(&Filter::new("$share/g/a/b/c").unwrap()), DirectoryKey::interest("a/b/x"));
    }
}
