//! How the other nodes receive the messages of a room from its home.
//!
//! The home publishes each message on an internal topic that clients cannot join. Every node with a client in the room subscribes to this topic. It
//! publishes the message to its own clients, except to the sender.

use std::{collections::BTreeSet, sync::Arc, time::Instant};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::{Broadcast, NodeId, Payload, Sink, Topic};

use super::{
    Host, RoomEvent, RoomMutation, Rooms,
    cluster::Cluster,
    message::{StampedMessage, is_stamped_by},
    positions::follows,
    store::Room,
    wire,
};

/// The first character of internal topics. Topics of clients cannot begin with it.
pub const INTERNAL_PREFIX: &str = "\u{1}";

/// The internal topic that relays the messages of a room. `None` if it would be longer than a topic may be.
pub(super) fn topic_for(room: &Topic) -> Option<Topic> {
    Topic::new(&format!("{INTERNAL_PREFIX}{room}")).ok()
}

/// The room whose messages an internal topic relays.
pub(super) fn room_of(topic: &Topic) -> Option<Topic> {
    Topic::new(topic.strip_prefix(INTERNAL_PREFIX)?).ok()
}

/// The approximate size of a waiting message.
pub(super) fn cost(message: &Broadcast) -> usize {
    size_of::<Broadcast>() + message.event.len() + message.payload.bytes().len()
}

/// Queues relayed messages, because a [`Sink`] must not publish. If the queue is full, the message is dropped and its room catches up later.
#[derive(Debug)]
pub(super) struct Relay {
    local: NodeId,
    host: Arc<dyn Host>,
    bytes_max: usize,
    queue: Mutex<RelayQueue>,
    /// Held while messages are taken and delivered, so that two threads cannot change their order.
    delivering: Mutex<()>,
    /// Wakes [`Rooms::run`].
    pub(super) waker: AtomicWaker,
}

#[derive(Debug, Default)]
struct RelayQueue {
    messages: Vec<Arc<Broadcast>>,
    bytes: usize,
    /// The subscribed topics that have lost a message.
    overflowed: BTreeSet<Topic>,
}

impl Relay {
    pub(super) fn new(local: NodeId, host: Arc<dyn Host>, bytes_max: usize) -> Self {
        Self { local, host, bytes_max, queue: Mutex::default(), delivering: Mutex::new(()), waker: AtomicWaker::new() }
    }
}

impl Sink for Relay {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        // This node has sent its own messages to its clients already.
        for message in batch.iter().filter(|message| !is_stamped_by(&self.local, message.stamp.unwrap_or_default())) {
            let mut queue = self.queue.lock();
            if queue.bytes < self.bytes_max {
                queue.bytes += cost(message);
                queue.messages.push(Arc::clone(message));
            } else {
                queue.overflowed.insert(message.topic.clone());
                self.host.report(RoomEvent::RelayFull);
            }
            drop(queue);
            self.waker.wake();
        }
    }
}

impl Rooms {
    /// Delivers the relayed messages that have arrived so far.
    pub(super) fn deliver_relayed(&self, cluster: &Cluster) {
        let _delivering = cluster.relay.delivering.lock();
        let RelayQueue { messages, mut overflowed, .. } = std::mem::take(&mut *cluster.relay.queue.lock());
        if messages.is_empty() && overflowed.is_empty() {
            return;
        }
        if mutated(RoomMutation::RelayOverflowIgnored) {
            overflowed.clear();
        }
        let now = self.host.now().instant;
        for relayed in messages {
            let Some(room) = self.relayed_room(&relayed.topic) else { continue };
            match wire::decode_relayed(&relayed) {
                Some(message) => self.receive(cluster, &room, message, relayed.accepted_at, now),
                None => {
                    self.host.report(RoomEvent::RelayUnreadable(&relayed.topic));
                    overflowed.insert(relayed.topic.clone());
                }
            }
        }
        overflowed.iter().for_each(|topic| self.relay_has_lost(cluster, topic));
    }

    /// Has a room catch up, because a message on its internal topic was lost.
    pub(super) fn relay_has_lost(&self, cluster: &Cluster, relay_topic: &Topic) {
        let Some(room) = self.relayed_room(relay_topic) else { return };
        let mut state = room.state.lock();
        let (_, replica) = state.parts();
        replica.is_stale = true;
        cluster.compare_soon(&room, replica);
    }

    fn relayed_room(&self, relay_topic: &Topic) -> Option<Arc<Room>> {
        self.store.get(&room_of(relay_topic)?)
    }

    /// Takes a message to which another node has given its position.
    pub(super) fn receive(
        &self,
        cluster: &Cluster,
        room: &Arc<Room>,
        mut message: StampedMessage,
        accepted_at: Instant,
        now: Instant,
    ) {
        let mut state = room.state.lock();
        let (history, replica) = state.parts();
        let stamp = message.stamp;
        if replica.seen.contains(stamp) || history.has(stamp) {
            return;
        }
        self.epochs.observe(stamp.epoch);
        self.store.append(history, &message, now);
        if !follows(replica.delivered, stamp) {
            // The message may be held back. As a slice, it would keep a whole packet of the link in memory.
            let (Payload::Json(bytes) | Payload::Binary(bytes)) = &mut message.message.payload;
            *bytes = Bytes::copy_from_slice(bytes);
        }
        replica.receive(stamp, message.into_broadcast(&room.topic, &self.local, accepted_at), false, &cluster.outlet);
        if replica.has_news || replica.holds_messages() || replica.is_live {
            cluster.compare_now(room, replica);
        }
    }
}
