//! A ticker or a room for a client that no worker serves. Its messages do not go through the broker, and the updates of a ticker are merged until they
//! are taken.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use tickwire_broker::Filter;
use tickwire_pubsub::Delivery;

use crate::{
    auth::Principal,
    reading::streams::{ReadableTopic, StreamEnd, StreamRegistry, StreamSubscription, SubscribeError, TopicSnapshot},
    topics::messages::{content, marked, name_of, with_n},
};

/// One ticker or room. It has its own stream, because a stream cannot end one of several topics.
#[derive(Debug)]
pub(crate) struct FollowedTopic {
    stream: Box<StreamSubscription>,
    /// The payloads that were taken from the stream. A ticker begins with its newest value.
    pub(crate) payloads: VecDeque<Bytes>,
}

impl FollowedTopic {
    /// Finds the topic that a filter names.
    pub(crate) fn find(
        streams: &Arc<StreamRegistry>,
        principal: &Principal,
        filter: &Filter,
    ) -> Result<ReadableTopic, SubscribeError> {
        let name = name_of(filter.levels()).unwrap_or_default();
        streams.readable_topics(principal, std::iter::once(&*name))?.pop().ok_or(SubscribeError::NoTopic)
    }

    /// Subscribes a stream without topics.
    pub(crate) async fn open(stream: StreamSubscription, topic: ReadableTopic) -> Result<Self, SubscribeError> {
        let mut stream = Box::new(stream);
        let mut payloads = VecDeque::new();
        if let Some(TopicSnapshot::Ticker(snapshot)) = stream.add(&topic, None).await? {
            payloads.extend(snapshot.quote.map(|quote| marked(quote, snapshot.status)));
        }
        Ok(Self { stream, payloads })
    }

    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, StreamEnd>> {
        loop {
            if let Some(payload) = self.payloads.pop_front() {
                return Poll::Ready(Ok(payload));
            }
            let mut deliveries = Vec::new();
            std::task::ready!(self.stream.poll_next(context, &mut deliveries))?;
            let payload = |Delivery { message, n }| Some(with_n(content(&message)?, n));
            self.payloads.extend(deliveries.into_iter().filter_map(payload));
        }
    }
}
