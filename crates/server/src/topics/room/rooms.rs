//! Publishes messages to rooms, and lets clients join them.
//!
//! A room with a history has a home: the node that would own a symbol with the name of the room. The home gives each message its position.
//! Every other node with a client in the room subscribes to the messages of the home and keeps a copy of the history, so that only the first
//! join on a node has to ask the home. Without a cluster, every node is the home of all its rooms.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use tickwire_market::{Answer, Moment};
use tickwire_pubsub::{
    Broadcast, Busy, EpochClock, NodeId, OriginId, Payload, PubSub, RequestError, Stamp, Topic,
    requests::{CallError, PeerClient},
};

use super::{
    cluster::ClusterRooms,
    guard::RoomGuard,
    history::{Entry, History, join_reply},
    limit::HistoryLimit,
    message::{Origin, PublishError, RoomMessage},
    relay::{self, is_stamped_by},
    saved::SavedIn,
    store::{Room, RoomStore, StampedMessage},
    wire::{PublishToRoom, RoomPublished, encode_room_message},
};
use crate::config::RoomBounds;

/// How long the home of a room may take to answer. A client waits for it.
pub(super) const HOME_TIMEOUT: Duration = Duration::from_secs(2);

/// The rooms of a node. Only rooms with a history need state here: pubsub knows the subscribers of all rooms.
#[derive(Debug)]
pub(crate) struct Rooms {
    pub(super) local: NodeId,
    pub(super) pubsub: PubSub,
    pub(super) epochs: EpochClock,
    pub(super) store: RoomStore,
    /// `None` on a single node.
    pub(super) cluster: Option<ClusterRooms>,
}

/// What a client gets when it joins a room.
#[derive(Debug)]
pub(super) struct JoinedRoom {
    /// The reply with the recent messages.
    pub(super) reply: Payload,
    /// The position of the newest message in the reply. Older messages must not be sent to the client again.
    pub(super) floor: Option<Stamp>,
    /// Must be kept until the client leaves. `None` if the room has no history.
    pub(super) guard: Option<RoomGuard>,
}

impl Rooms {
    /// The rooms of a single node.
    pub(crate) fn new(pubsub: PubSub, node: &NodeId, bounds: RoomBounds) -> Self {
        let epochs = EpochClock::new(node);
        Self { local: node.clone(), pubsub, epochs, store: RoomStore::new(bounds), cluster: None }
    }

    /// Has the histories saved. [`take_unsaved`](Self::take_unsaved) must be called regularly.
    pub(crate) fn saved_in(mut self, saved_in: SavedIn) -> Self {
        self.store.saved_in = saved_in;
        self
    }

    /// Connects the rooms with those of other nodes. [`listen`](Self::listen) must run.
    pub(crate) fn with_cluster(mut self, peers: PeerClient) -> Self {
        self.cluster = Some(ClusterRooms::new(&self.local, &self.pubsub, peers));
        self
    }

    /// Sends a message to everyone in the room except its sender, and adds it to the history.
    pub(crate) fn publish(
        self: &Arc<Self>,
        history: usize,
        topic: &Topic,
        message: RoomMessage,
        from: Option<OriginId>,
        now: Moment,
    ) -> Answer<Result<(), PublishError>> {
        if let Err(busy) = self.pubsub.admit() {
            return Answer::Ready(Err(busy.into()));
        }
        let origin = from.map(|sender| Origin { node: self.local.clone(), sender });
        let cluster = self.cluster.as_ref().filter(|_| history > 0);
        let remote = cluster.and_then(|cluster| Some((&cluster.peers, cluster.peers.preferred_owner(topic)?)));
        let Some((peers, home)) = remote else {
            self.stamp_and_send(history, topic, message, origin.as_ref(), now);
            return Answer::Ready(Ok(()));
        };
        let request = PublishToRoom { topic: topic.clone(), message: message.clone(), from, history };
        let answer = peers.ask(&home, &request, HOME_TIMEOUT);
        let (rooms, topic) = (Arc::clone(self), topic.clone());
        Answer::Waiting(Box::pin(async move {
            match answer.await {
                Ok(RoomPublished { busy: false }) => Ok(()),
                Ok(RoomPublished { busy: true }) => Err(PublishError::Busy),
                Err(CallError::Request(RequestError::Timeout)) => Err(PublishError::Timeout),
                // The home is gone, and may have sent the message before. A repeated message is better than a lost one.
                Err(_) => {
                    rooms.stamp_and_send(history, &topic, message, origin.as_ref(), Moment::now());
                    Ok(())
                }
            }
        }))
    }

    /// Publishes a message that another node has forwarded to this node, the home of the room.
    ///
    /// # Errors
    /// If the node is at capacity. Nothing is sent then.
    pub(crate) fn publish_as_home(
        &self,
        history: usize,
        topic: &Topic,
        message: RoomMessage,
        origin: Option<&Origin>,
    ) -> Result<(), Busy> {
        self.pubsub.admit()?;
        self.stamp_and_send(history, topic, message, origin, Moment::now());
        Ok(())
    }

    /// Gives a message its position, adds it to the history, and sends it to the whole cluster.
    fn stamp_and_send(
        &self,
        history: usize,
        topic: &Topic,
        message: RoomMessage,
        origin: Option<&Origin>,
        now: Moment,
    ) {
        let RoomMessage { event, payload } = message;
        let mut message = Broadcast::lossless(topic.clone(), Arc::clone(&event), payload.clone(), now.instant);
        if let Some(origin) = origin.filter(|origin| origin.node == self.local) {
            message = message.except(origin.sender);
        }
        let Some(room) = self.store.get_or_create(history, topic, now.instant) else {
            self.pubsub.broadcast(&[Arc::new(message)]);
            return;
        };
        // The history stays locked until the message is sent, so that clients receive messages in the order of the history.
        let mut known = room.history.lock();
        known.entries_max = history;
        let stamp = self.next_stamp(&known, now);
        let stamped = StampedMessage { stamp, event: &event, payload: &payload, ts: now.unix_us };
        self.store.append(&mut known, stamped, now.instant);
        let message = message.stamped(stamp);
        let relay_topic = self.cluster.as_ref().and_then(|_| relay::topic_for(topic));
        let Some(relay_topic) = relay_topic else {
            self.pubsub.broadcast(&[Arc::new(message)]);
            return;
        };
        let envelope = Payload::Binary(encode_room_message(&payload, now.unix_us, origin));
        let relayed = Broadcast::lossless(relay_topic, event, envelope, now.instant).stamped(stamp);
        self.pubsub.broadcast(&[Arc::new(relayed)]);
        self.pubsub.dispatch(&[Arc::new(message)]);
    }

    /// The position after the newest message. A node that replaces another home opens a new epoch.
    fn next_stamp(&self, history: &History, now: Moment) -> Stamp {
        if is_stamped_by(&self.local, history.last) {
            return Stamp { epoch: history.last.epoch, seq: history.last.seq + 1 };
        }
        Stamp { epoch: self.epochs.open(now.unix_us.unsigned_abs()), seq: 1 }
    }

    /// Lets a client join.
    pub(super) fn join(self: &Arc<Self>, history: usize, topic: &Topic, now: Instant) -> Answer<JoinedRoom> {
        let Some(guard) = self.subscribe(history, topic, now) else {
            let reply = if history == 0 { Payload::empty() } else { join_reply([].iter(), Some(HistoryLimit::Rooms)) };
            return Answer::Ready(JoinedRoom { reply, floor: None, guard: None });
        };
        let joined = move |rooms: &Self, guard: RoomGuard| {
            let known = guard.room.history.lock();
            let reply = join_reply(known.newest(history), rooms.store.limit_of(&known, history));
            // In a room without messages, there is nothing that could be sent twice.
            let floor = (known.last.seq > 0).then_some(known.last);
            drop(known);
            JoinedRoom { reply, floor, guard: Some(guard) }
        };
        match self.load_history(&guard.room, topic, history) {
            None => Answer::Ready(joined(self, guard)),
            Some(loading) => {
                let rooms = Arc::clone(self);
                Answer::Waiting(Box::pin(async move {
                    loading.await;
                    joined(&rooms, guard)
                }))
            }
        }
    }

    /// Subscribes this node to the messages of a room for as long as the guard exists. Returns `None` if the room has no history, or if there
    /// are too many rooms.
    pub(crate) fn subscribe(&self, history: usize, topic: &Topic, now: Instant) -> Option<RoomGuard> {
        let room = self.store.get_or_create(history, topic, now)?;
        if let Some(cluster) = &self.cluster {
            let mut listeners = room.listeners.lock();
            listeners.count += 1;
            if listeners.count == 1 {
                listeners.subscription =
                    relay::topic_for(topic).map(|topic| self.pubsub.subscribe(&topic, cluster.sink));
                // This node has received no messages until now, so its copy is incomplete. A home has all messages without a subscription.
                if cluster.peers.preferred_owner(topic).is_some() {
                    room.history.lock().complete_in = 0;
                }
            }
        }
        Some(RoomGuard { room })
    }

    /// The recent messages of a room, also if its home is another node.
    pub(crate) async fn recent(self: &Arc<Self>, history: usize, topic: &Topic) -> Vec<Entry> {
        let Some(guard) = self.subscribe(history, topic, Instant::now()) else { return Vec::new() };
        if let Some(loading) = self.load_history(&guard.room, topic, history) {
            loading.await;
        }
        guard.room.history.lock().newest(history).cloned().collect()
    }

    /// The size of all histories in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.store.bytes()
    }

    /// Answers another node with the recent messages of a room: those of the home (`of_home`), or this node's copy.
    pub(crate) fn read(
        self: &Arc<Self>,
        history: usize,
        topic: &Topic,
        of_home: bool,
    ) -> BoxFuture<'static, Vec<Entry>> {
        let newest = move |room: &Room| room.history.lock().newest(history).cloned().collect();
        // Only a node that considers itself the home asks others before it answers. Otherwise two nodes could ask each other forever.
        let is_home = of_home && self.cluster.as_ref().is_some_and(|it| it.peers.preferred_owner(topic).is_none());
        let room = match is_home {
            true => self.store.get_or_create(history, topic, Instant::now()),
            false => self.store.get(topic),
        };
        let Some(room) = room else { return Box::pin(std::future::ready(Vec::new())) };
        match self.load_history(&room, topic, history).filter(|_| is_home) {
            None => Box::pin(std::future::ready(newest(&room))),
            Some(loading) => Box::pin(async move {
                loading.await;
                newest(&room)
            }),
        }
    }

    /// Forgets empty rooms that have had no new message for the time that `keep` returns. Rooms without such a time have no rule any more, perhaps by
    /// mistake. Only the memory forgets them soon, and the store later.
    pub(crate) fn sweep(&self, now: Instant, keep: impl Fn(&Topic) -> Option<Duration>) {
        self.store.remove_idle(now, keep);
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::LoneNode;

    use super::*;

    const HISTORY: usize = 3;

    fn rooms(bytes_max: usize, room_bytes_max: usize) -> Arc<Rooms> {
        let bounds = RoomBounds { bytes_max, room_bytes_max, ..RoomBounds::default() };
        let id = NodeId::new("a", 1);
        Arc::new(Rooms::new(PubSub::new(Arc::new(LoneNode::new(id.clone()))), &id, bounds))
    }

    fn publish(rooms: &Arc<Rooms>, room: &str, event: &str, bytes: usize) {
        let payload = Payload::Json(format!("\"{}\"", "x".repeat(bytes)).into());
        let message = RoomMessage { event: event.into(), payload };
        let sent = rooms.publish(HISTORY, &Topic::new(room).unwrap(), message, None, Moment::now());
        assert!(matches!(sent, Answer::Ready(Ok(()))), "a single node has no other node to ask");
    }

    fn history(rooms: &Arc<Rooms>, room: &str) -> Vec<String> {
        let Answer::Ready(joined) = rooms.join(HISTORY, &Topic::new(room).unwrap(), Instant::now()) else {
            panic!("a single node has no other node to ask")
        };
        let reply: serde_json::Value = serde_json::from_slice(joined.reply.bytes()).unwrap();
        reply["history"].as_array().unwrap().iter().map(|entry| entry["event"].as_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn history_keeps_newest_messages_within_room_limits() {
        let rooms = rooms(1 << 20, 4096);
        for event in ["a", "b", "c", "d"] {
            publish(&rooms, "room:1", event, 10);
        }
        assert_eq!(history(&rooms, "room:1"), ["b", "c", "d"]);
        publish(&rooms, "room:1", "large", 4000);
        assert_eq!(history(&rooms, "room:1"), ["large"]);
        publish(&rooms, "room:1", "small", 10);
        assert_eq!(history(&rooms, "room:1"), ["small"]);
        // A history has no gaps, so a message that is too large to be kept also removes all messages before it.
        publish(&rooms, "room:1", "too large", 5000);
        assert_eq!(history(&rooms, "room:1"), [""; 0]);
    }

    #[test]
    fn history_that_another_node_has_shortened_names_the_limit() {
        let topic = Topic::new("room:1").unwrap();
        let home = rooms(1 << 20, 4096);
        for event in ["a", "b", "c"] {
            publish(&home, "room:1", event, 1500);
        }
        let entries: Vec<_> = home.store.get(&topic).unwrap().history.lock().newest(HISTORY).cloned().collect();
        let limit_of_copy = |room_bytes_max| {
            let copy = rooms(1 << 20, room_bytes_max);
            let room = copy.store.get_or_create(HISTORY, &topic, Instant::now()).unwrap();
            let mut history = room.history.lock();
            copy.store.merge(&mut history, entries.clone());
            copy.store.limit_of(&history, HISTORY)
        };
        assert_eq!(limit_of_copy(4096), Some(HistoryLimit::RoomBytes));
        assert_eq!(limit_of_copy(1 << 20), None);
    }

    #[test]
    fn history_accepts_new_messages_when_total_memory_is_full() {
        let rooms = rooms(4096, 4096);
        publish(&rooms, "room:large", "large", 3700);
        for event in ["a", "b", "c", "d"] {
            publish(&rooms, "room:small", event, 10);
        }
        let small = history(&rooms, "room:small");
        assert_eq!(small.last().map(String::as_str), Some("d"), "{small:?}");
        assert!(rooms.store.bytes() <= 4096);
    }
}
