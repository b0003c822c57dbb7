//! Passes messages from an edge location to the core cluster, and commands in the other direction.

use std::{
    fmt::Debug,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tickwire_faults::mutated;

use crate::{Broker, BrokerMutation, CommandOutcome, Message, Published, Qos, Refusal, routing::Origin};

/// The queue in which an edge node keeps messages for the core cluster.
pub trait CoreQueue: Send + Sync + Debug {
    /// Whether the message must go to the core cluster.
    ///
    /// # Errors
    /// If it must, but the queue is full. Local subscribers then do not get it either.
    fn wants(&self, message: &Message) -> Result<bool, Refusal>;

    /// Appends a message that expires after this time. The future resolves when it would survive a crash.
    fn append(&self, message: &Message, expires_in: Option<Duration>) -> BoxFuture<'static, ()>;
}

/// The devices that are connected to edge nodes.
pub trait EdgeDevices: Send + Sync + Debug {
    /// Like [`Broker::send_command`].
    fn command(
        self: Arc<Self>,
        device: String,
        payload: Bytes,
        wants_reply: bool,
        deadline: Duration,
    ) -> BoxFuture<'static, CommandOutcome>;

    /// Their names.
    fn list(self: Arc<Self>) -> BoxFuture<'static, Vec<String>>;
}

impl Broker {
    /// Makes this the broker of an edge node. Only the first call has an effect.
    pub fn set_core_queue(&self, queue: Arc<dyn CoreQueue>) {
        let _ = self.core_queue.set(queue);
    }

    /// Lets commands reach the devices at edge locations. Only the first call has an effect.
    pub fn set_edge_devices(&self, edge_devices: Weak<dyn EdgeDevices>) {
        let _ = self.edge_devices.set(edge_devices);
    }

    pub(crate) fn edge_devices(&self) -> Option<Arc<dyn EdgeDevices>> {
        self.edge_devices.get()?.upgrade()
    }

    /// Publishes a message at the edge location, and queues it for the core cluster. The core cluster counts as one
    /// receiver.
    pub(crate) fn publish_and_queue(
        &self,
        queue: &dyn CoreQueue,
        message: &Message,
        publish: impl FnOnce() -> Published,
    ) -> Published {
        match queue.wants(message) {
            Ok(true) => {}
            Ok(false) => return publish(),
            Err(refusal) => return Published::Now(Err(refusal)),
        }
        let published = publish();
        if matches!(published, Published::Now(Err(_))) {
            return published;
        }
        let expires_in = message.expires_at.map(|at| Duration::from_millis(at.saturating_sub(self.now())));
        let saved = queue.append(message, expires_in);
        match published {
            Published::Now(result) if message.qos == Qos::AtMostOnce => Published::Now(result.map(|count| count + 1)),
            published => Published::Later(Box::pin(async move {
                let receivers = published.result().await?;
                saved.await;
                Ok(receivers + 1)
            })),
        }
    }

    /// Publishes an [admitted](Self::admit_from_edge) message that expires after this time.
    pub fn publish_from_edge(
        self: &Arc<Self>,
        mut message: Message,
        expires_in: Option<Duration>,
        is_repeat: bool,
    ) -> Published {
        message.is_from_edge = true;
        let expires_at = expires_in.map(|left| self.now().saturating_add(crate::broker::millis(left)));
        self.publish_of_client(
            message.expiring(expires_at),
            Origin { is_repeat, is_awaited: true, ..Origin::default() },
        )
    }

    /// Gives a message from an edge location its id, from the time at which its device sent it. It loses its retain
    /// flag if the topic's retained message has changed since then.
    #[must_use]
    pub fn admit_from_edge(&self, mut message: Message, sent_us: i64) -> Message {
        if mutated(BrokerMutation::EdgeMessageIsNew) {
            let now_us = self.publication_time(&message);
            return message.published_at(now_us);
        }
        message.retain = message.retain && self.retained.read().changed_at(&message.topic) <= Some(sent_us);
        message.published_at(sent_us)
    }
}
