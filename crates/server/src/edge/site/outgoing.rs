//! Chooses the messages of a site that go to the core.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, ready};
use tickwire_broker::{CoreQueue, Message, Refusal};
use tickwire_edge::{QueuedMessage, Rules};
use tickwire_market::Moment;
use tickwire_pubsub::Pattern;
use tokio::sync::watch;

use super::queue::DiskQueue;
use crate::{
    config::edge::is_listed,
    edge::{links::may_cross_line, metrics, wire::with_run},
    messages::name_of,
    telemetry,
};

/// The core takes messages of up to 4 MiB, and a batch can have others before this one.
const MESSAGE_BYTES_MAX: usize = 3 << 20;

#[derive(Debug)]
pub(super) struct Outgoing {
    /// `edge.send`
    pub(super) chosen: Option<Vec<Pattern>>,
    pub(super) rules: watch::Receiver<Option<Arc<Rules>>>,
    pub(super) queue: Option<Arc<DiskQueue>>,
}

impl CoreQueue for Outgoing {
    fn wants(&self, message: &Message) -> Result<bool, Refusal> {
        let Some(name) = name_of(&message.topic).filter(|name| may_cross_line(name)) else { return Ok(false) };
        let is_chosen = match &self.chosen {
            Some(chosen) => is_listed(chosen, &name),
            None => is_listed(&self.rules.borrow().as_ref().ok_or(Refusal::NodeFull)?.publish, &name),
        };
        let (refusal, cause) = match &self.queue {
            _ if !is_chosen => return Ok(false),
            None => (Refusal::NoRoom, "the node has no edge.path"),
            Some(_) if message.len() > MESSAGE_BYTES_MAX => (Refusal::NoRoom, "the message has more than 3 MiB"),
            Some(queue) if queue.is_full() => (Refusal::NoRoom, "the queue has reached edge.queue_bytes"),
            Some(queue) if queue.is_behind() => (Refusal::NodeFull, "the disk is full or too slow"),
            Some(_) => return Ok(true),
        };
        metrics::count_messages("refused", 1);
        telemetry::refused("edge_queue_full", "a message for the core is refused", &cause);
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
        };
        metrics::count_messages("queued", 1);
        queue.append(&with_run(queued.encode(), queue.run))
    }
}
