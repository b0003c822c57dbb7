//! Sends a message to a room: directly, as its home, or through its home.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tickwire_faults::mutated;
use tickwire_pubsub::{Broadcast, NodeId, OriginId, RequestError, Stamp, Topic, requests::CallError};

use super::{
    MaybeReady, Now, PublishError, RoomMessage, RoomMutation, Rooms, Sender,
    cluster::{Cluster, home_in},
    message::{StampedMessage, is_stamped_by},
    store::Room,
    wire::{self, PublishToRoom, Published},
};

/// How long the home of a room may take to answer. A client waits for it.
pub(super) const HOME_TIMEOUT: Duration = Duration::from_secs(2);

/// A message that this node has ordered and sent.
pub(super) struct SentMessage {
    pub(super) room: Arc<Room>,
    pub(super) stamp: Stamp,
    /// The nodes to which it was sent.
    pub(super) followers: Vec<NodeId>,
}

impl Rooms {
    /// Sends a message to everyone in the room except its sender, and adds it to the history.
    pub fn publish(
        self: &Arc<Self>,
        history: usize,
        topic: &Topic,
        message: RoomMessage,
        from: Option<OriginId>,
        now: Now,
    ) -> MaybeReady<Result<(), PublishError>> {
        if let Err(busy) = self.admit() {
            return MaybeReady::Ready(Err(busy));
        }
        let Some(cluster) = &self.cluster else {
            self.publish_alone(history, topic, message, from, now);
            return MaybeReady::Ready(Ok(()));
        };
        if history == 0 {
            if cluster.is_joining() && !mutated(RoomMutation::AcceptedWhileJoining) {
                return MaybeReady::Ready(Err(PublishError::Busy));
            }
            self.pubsub.broadcast(&[Arc::new(message.into_broadcast(topic, from, now.instant))]);
            return MaybeReady::Ready(Ok(()));
        }
        let view = cluster.peers.view();
        let home = home_in(&view, topic);
        let request = PublishToRoom { topic: topic.clone(), message, from, history };
        let is_linked = || view.member(home).is_some_and(|home| home.linked);
        if *home != self.local && is_linked() {
            return self.forward(cluster, home, request);
        }
        // Two nodes that order the same room cause errors for its members.
        if *home != self.local && !mutated(RoomMutation::OrderedDespiteLivingHome) {
            return MaybeReady::Ready(Err(PublishError::Busy));
        }
        let sent = self.order(cluster, home, &self.local, request, now);
        if sent.followers.is_empty() {
            return MaybeReady::Ready(Ok(()));
        }
        MaybeReady::Waiting(Box::pin(self.confirm(cluster, sent)))
    }

    pub(super) fn admit(&self) -> Result<(), PublishError> {
        self.pubsub.admit()?;
        let is_leaving = self.cluster.as_ref().is_some_and(|cluster| cluster.is_leaving.load(Ordering::Relaxed));
        if is_leaving { Err(PublishError::Busy) } else { Ok(()) }
    }

    fn publish_alone(&self, history: usize, topic: &Topic, message: RoomMessage, from: Option<OriginId>, now: Now) {
        let Some(room) = self.store.get_or_create(history, topic, now.instant) else {
            return self.pubsub.broadcast(&[Arc::new(message.into_broadcast(topic, from, now.instant))]);
        };
        // The room stays locked until the message is sent, so that clients receive messages in the order of the history.
        let mut state = room.state.lock();
        state.history.entries_max = history;
        let last = state.history.last;
        let stamp = self.next_stamp(is_stamped_by(&self.local, last).then_some(last), now);
        let stamped = StampedMessage { message, stamp, sender: Sender::UNKNOWN, ts: now.unix_us };
        self.store.append(&mut state.history, &stamped, now.instant);
        self.pubsub.broadcast(&[Arc::new(stamped.message.into_broadcast(topic, from, now.instant).stamped(stamp))]);
    }

    /// The position after `last`, or the first one of a new epoch.
    fn next_stamp(&self, last: Option<Stamp>, now: Now) -> Stamp {
        match last {
            Some(last) => Stamp { epoch: last.epoch, seq: last.seq + 1 },
            None => Stamp { epoch: self.epochs.open(now.unix_us.unsigned_abs()), seq: 1 },
        }
    }

    /// Gives a message from a client of the node `origin` its position, adds it to the history, and sends it to the whole cluster.
    pub(super) fn order(
        &self,
        cluster: &Cluster,
        home: &NodeId,
        origin: &NodeId,
        PublishToRoom { topic, message, from, history: entries_max }: PublishToRoom,
        now: Now,
    ) -> SentMessage {
        let room = self.store.replica(entries_max, &topic, now.instant);
        let mut state = room.state.lock();
        let (history, replica) = state.parts();
        history.entries_max = entries_max;
        replica.set_home(home);
        replica.is_responsible |= *home == self.local;
        // Another home may have opened a later epoch in the meantime. A new message in the old one would come before all of its messages.
        let period = if mutated(RoomMutation::EpochContinued) { 0 } else { cluster.period(now.instant) };
        let last = replica.seen.newest();
        let stamp = self.next_stamp((replica.last_stamped == Some((last, period))).then_some(last), now);
        replica.last_stamped = Some((stamp, period));
        let stamped = StampedMessage { message, stamp, sender: Sender::new(origin, from), ts: now.unix_us };
        self.store.append(history, &stamped, now.instant);
        let followers = cluster.followers(replica);
        if let Some(relay_topic) = replica.relay_topic.as_ref().filter(|_| !followers.is_empty()) {
            let envelope = wire::encode_relayed(&stamped, origin, from);
            let event = Arc::clone(&stamped.message.event);
            let relayed = Broadcast::lossless(relay_topic.clone(), event, envelope, now.instant);
            self.pubsub.broadcast(&[Arc::new(relayed.stamped(stamp))]);
        }
        let message = stamped.into_broadcast(&topic, &self.local, now.instant);
        if replica.relay_topic.is_some() {
            replica.receive(stamp, message, true, &cluster.outlet);
        } else {
            replica.seen.insert(stamp);
            replica.delivered = stamp;
            self.pubsub.broadcast(&[Arc::new(message)]);
        }
        if replica.has_news || replica.holds_messages() {
            cluster.compare_now(&room, replica);
        }
        drop(state);
        SentMessage { room, stamp, followers }
    }

    fn forward(
        self: &Arc<Self>,
        cluster: &Cluster,
        home: &NodeId,
        request: PublishToRoom,
    ) -> MaybeReady<Result<(), PublishError>> {
        let answer = cluster.peers.ask(home, &request, HOME_TIMEOUT);
        let rooms = Arc::clone(self);
        MaybeReady::Waiting(Box::pin(async move { rooms.forwarded(request, answer.await) }))
    }

    fn forwarded(&self, request: PublishToRoom, answer: Result<Published, CallError>) -> Result<(), PublishError> {
        let cluster = self.in_cluster();
        match answer {
            Ok(Published::Sent(stamp, ts)) if !mutated(RoomMutation::ForwardedMessageNotKept) => {
                self.keep_forwarded(cluster, request, stamp, ts);
                Ok(())
            }
            Ok(Published::Sent(..)) => Ok(()),
            Err(CallError::Request(RequestError::Full)) if mutated(RoomMutation::OrderedDespiteFullLane) => {
                let view = cluster.peers.view();
                self.order(cluster, home_in(&view, &request.topic), &self.local, request, self.host.now());
                Ok(())
            }
            Ok(Published::Busy) | Err(CallError::Request(RequestError::Full)) => Err(PublishError::Busy),
            Ok(Published::Unconfirmed) | Err(_) => Err(PublishError::Timeout),
        }
    }

    /// This node is the second one that has the message. Its relayed copy has arrived before the answer, unless it was dropped.
    fn keep_forwarded(&self, cluster: &Cluster, request: PublishToRoom, stamp: Stamp, ts: i64) {
        let Some(room) = self.store.get(&request.topic) else { return };
        let has_it = || room.state.lock().parts().1.seen.contains(stamp);
        if has_it() {
            return;
        }
        self.deliver_relayed(cluster);
        let sender = Sender::new(&self.local, request.from);
        let now = self.host.now().instant;
        self.receive(cluster, &room, StampedMessage { message: request.message, stamp, sender, ts }, now, now);
    }
}
