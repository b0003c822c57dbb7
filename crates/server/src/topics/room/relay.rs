//! How the other nodes receive the messages of a room from its home.
//!
//! The home publishes each message on an internal topic that clients cannot join. Every node with a client in the room subscribes to this topic. It
//! publishes the message to its own clients, except to the sender.

use std::{fmt, sync::Arc};

use tickwire_pubsub::{Broadcast, NodeId, Sink, Stamp, Topic};
use tokio::sync::mpsc;

use crate::{metrics, topic_names::INTERNAL_PREFIX};

/// Maximum number of relayed messages that wait to be delivered on this node.
pub(super) const QUEUE_MAX: usize = 8_192;

/// The internal topic that relays the messages of a room. `None` if it would be longer than a topic may be.
pub(super) fn topic_for(room: &Topic) -> Option<Topic> {
    Topic::new(&format!("{INTERNAL_PREFIX}{room}")).ok()
}

/// The room whose messages an internal topic relays.
pub(super) fn room_of(topic: &Topic) -> Option<Topic> {
    Topic::new(topic.strip_prefix(INTERNAL_PREFIX)?).ok()
}

/// Queues relayed messages, because a [`Sink`] must not publish.
pub(super) struct Relay {
    local: NodeId,
    queue: mpsc::Sender<Arc<Broadcast>>,
    on_loss: Box<dyn Fn() + Send + Sync>,
}

impl Relay {
    /// `on_loss` is called when the queue is full and a message is lost.
    pub(super) fn new(
        local: &NodeId,
        on_loss: impl Fn() + Send + Sync + 'static,
    ) -> (Self, mpsc::Receiver<Arc<Broadcast>>) {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        (Self { local: local.clone(), queue, on_loss: Box::new(on_loss) }, receiver)
    }
}

/// Whether this node has given a message its position.
pub(super) fn is_stamped_by(node: &NodeId, Stamp { epoch, .. }: Stamp) -> bool {
    (epoch.node, epoch.incarnation) == (node.fingerprint(), node.incarnation)
}

impl Sink for Relay {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        // This node is the home of these messages, and has sent them to its own clients already.
        for message in batch.iter().filter(|message| !is_stamped_by(&self.local, message.stamp.unwrap_or_default())) {
            if self.queue.try_send(Arc::clone(message)).is_err() {
                tickwire_pubsub::metrics::dropped(metrics::ROOM_RELAY, 1);
                (self.on_loss)();
            }
        }
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Relay").field("local", &self.local).finish_non_exhaustive()
    }
}
