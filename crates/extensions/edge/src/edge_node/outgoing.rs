//! Chooses the messages that the edge node forwards to the core cluster.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, ready};
use tickwire_access::permissions::TopicOwner;
use tickwire_broker::{CoreQueue, Message, Refusal};
use tickwire_config::edge::is_listed;
use tickwire_devices::messages::name_of;
use tickwire_edge_rules::{QueuedMessage, Rules, SendLimits};
use tickwire_market::Moment;
use tickwire_pubsub::Pattern;
use tickwire_runtime::{telemetry, telemetry::truncated};
use tokio::sync::watch;

use super::queue::DiskQueue;
use crate::{links::may_be_forwarded, metrics};

/// The core cluster takes messages of up to 4 MiB, and a batch can have others before this one.
const MESSAGE_BYTES_MAX: usize = 3 << 20;

#[derive(Debug)]
pub(super) struct Outgoing {
    /// `edge.send`
    pub(super) chosen: Option<Vec<Pattern>>,
    pub(super) rules: watch::Receiver<Option<Arc<Rules>>>,
    pub(super) limits: watch::Receiver<Option<SendLimits>>,
    pub(super) queue: Option<Arc<DiskQueue>>,
}

impl Outgoing {
    /// Whether a message with so many bytes in its topic, properties and payload can never reach the core cluster.
    fn is_too_large(&self, bytes: usize) -> bool {
        bytes > MESSAGE_BYTES_MAX || self.limits.borrow().as_ref().is_some_and(|limits| bytes > limits.message_bytes)
    }

    /// The list of the location's key that does not allow a topic, so that the core cluster would refuse it.
    fn excluding_list(&self, name: &str) -> Option<&'static str> {
        if self.rules.borrow().as_ref().is_some_and(|rules| !is_listed(&rules.publish, name)) {
            return Some("publish");
        }
        let TopicOwner::Device(device) = TopicOwner::of(name)? else { return None };
        (!is_listed(&self.limits.borrow().as_ref()?.devices, device)).then_some("devices")
    }
}

impl CoreQueue for Outgoing {
    fn wants(&self, message: &Message) -> Result<bool, Refusal> {
        let Some(name) = name_of(&message.topic).filter(|name| may_be_forwarded(name)) else { return Ok(false) };
        let is_chosen = match &self.chosen {
            Some(chosen) => is_listed(chosen, &name),
            None => is_listed(&self.rules.borrow().as_ref().ok_or(Refusal::NodeFull)?.publish, &name),
        };
        if !is_chosen {
            return Ok(false);
        }
        if let Some(list) = self.excluding_list(&name) {
            metrics::count_messages("refused", 1);
            let cause =
                format_args!("{:?} is outside of `{list}` of the edge location's key", truncated(&message.topic));
            telemetry::refused("forbidden", "a message for the core cluster is refused", &cause);
            return Err(Refusal::Guard);
        }
        let bytes = message.topic.len() + message.properties.len() + message.payload.len();
        let (refusal, cause) = match &self.queue {
            None => (Refusal::NoRoom, "the node has no edge.path"),
            Some(_) if self.is_too_large(bytes) => {
                (Refusal::NoRoom, "it exceeds 3 MiB or the core cluster's mqtt.packet_bytes")
            }
            Some(queue) if queue.is_full() => {
                (Refusal::NoRoom, "the queue has reached edge.queue_bytes, or fills the disk")
            }
            Some(queue) if queue.is_behind() => (Refusal::NodeFull, "the disk is full or too slow"),
            Some(_) => return Ok(true),
        };
        metrics::count_messages("refused", 1);
        telemetry::refused("edge_queue_full", "a message for the core cluster is refused", &cause);
        Err(refusal)
    }

    fn append(&self, message: &Message, expires_in: Option<Duration>) -> BoxFuture<'static, ()> {
        let Some(queue) = &self.queue else { return Box::pin(ready(())) };
        let queued = QueuedMessage {
            topic: message.topic.to_string(),
            payload: message.payload.clone(),
            properties: message.properties.clone(),
            qos: message.qos as u32,
            retain: message.retain,
            expires_us: expires_in.map(|left| Moment::now().after(left).unix_us),
            run: Some(queue.run),
            queued_us: Some(Moment::now().unix_us),
        };
        metrics::count_messages("queued", 1);
        queue.append(&queued.encode())
    }
}
