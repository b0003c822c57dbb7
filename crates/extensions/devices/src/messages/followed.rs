//! Follows a topic such as a ticker or a room for a client that no socket worker serves, as with CoAP. The messages
//! bypass the broker, and updates are conflated until the client takes them.

use std::{
    collections::VecDeque,
    task::{Context, Poll},
};

use bytes::Bytes;
use tickwire_pubsub::Delivery;
use tickwire_topics::reading::{
    Form, ReadError, ReadPermit,
    streams::{StreamEnd, StreamSubscription},
    wait_for,
};

use super::payload::merged_content;

/// Each topic has its own stream, because a stream cannot unsubscribe from just one of its topics.
#[derive(Debug)]
pub struct FollowedTopic {
    stream: Box<StreamSubscription>,
    /// The payloads that were taken from the stream, beginning with the first value.
    pub payloads: VecDeque<Bytes>,
}

impl FollowedTopic {
    /// Subscribes to the permit's topic. `stream` must not have a topic yet.
    pub async fn open(stream: StreamSubscription, permit: ReadPermit) -> Result<Self, ReadError> {
        let mut stream = Box::new(stream.for_device());
        let opened = wait_for(permit.name(), stream.add(&permit, Form::Observation, None)).await?;
        Ok(Self { stream, payloads: opened.first.into_iter().collect() })
    }

    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, StreamEnd>> {
        loop {
            if let Some(payload) = self.payloads.pop_front() {
                return Poll::Ready(Ok(payload));
            }
            let mut deliveries = Vec::new();
            std::task::ready!(self.stream.poll_next(context, &mut deliveries))?;
            let payload = |Delivery { message, n }| merged_content(&message, n);
            self.payloads.extend(deliveries.into_iter().filter_map(payload));
        }
    }
}
