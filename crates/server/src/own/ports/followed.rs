//! The tickers and rooms of a session. Their messages do not go through the broker, and the updates of tickers are merged for slow clients.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use tickwire_broker::Filter;
use tickwire_pubsub::Delivery;
use tickwire_workers::CloseReason;

use crate::{
    auth::Principal,
    messages::{content, name_of, with_n},
    own::Error,
    streams::{StreamEnd, StreamRegistry, StreamSubscription, SubscribeError, TopicSnapshot},
};

/// Each topic is polled whenever the session wakes, so their number is small.
const TOPICS_MAX: usize = 256;

/// The topics of a session, which take turns.
#[derive(Debug, Default)]
pub(super) struct FollowedTopics(VecDeque<FollowedTopic>);

/// One ticker or room. It has its own stream, because a stream cannot end one of several topics.
#[derive(Debug)]
pub(super) struct FollowedTopic {
    filter: Filter,
    stream: Box<StreamSubscription>,
    payloads: VecDeque<Bytes>,
}

impl FollowedTopic {
    /// Subscribes. A ticker begins with its newest value.
    pub(super) async fn open(
        streams: Arc<StreamRegistry>,
        principal: Arc<Principal>,
        filter: Filter,
    ) -> Result<Self, Error> {
        let refused = |error: SubscribeError| Error::reported(error.code(), error.to_string());
        let name = name_of(filter.levels()).unwrap_or_default();
        let topics = streams.readable_topics(&principal, std::iter::once(&*name)).map_err(refused)?;
        let stream = StreamSubscription::new(&streams, &principal, "app", None);
        let mut stream = Box::new(stream.map_err(|error| Error::new(error.code(), error.to_string()))?);
        let mut payloads = VecDeque::new();
        for topic in &topics {
            if let Some(TopicSnapshot::Ticker(snapshot)) = stream.add(topic, None).await.map_err(refused)? {
                payloads.extend(snapshot.quote);
            }
        }
        Ok(Self { filter, stream, payloads })
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, CloseReason>> {
        loop {
            if let Some(payload) = self.payloads.pop_front() {
                return Poll::Ready(Ok(payload));
            }
            let mut deliveries = Vec::new();
            std::task::ready!(self.stream.poll_next(context, &mut deliveries)).map_err(close_reason)?;
            let payload = |Delivery { message, n }| Some(with_n(content(&message)?, n));
            self.payloads.extend(deliveries.into_iter().filter_map(payload));
        }
    }
}

impl FollowedTopics {
    /// Checks that there is room for a topic.
    pub(super) fn check_room(&self, filter: &Filter) -> Result<(), Error> {
        if self.0.iter().filter(|known| known.filter != *filter).count() >= TOPICS_MAX {
            let detail = format!("a session can follow {TOPICS_MAX} tickers and rooms");
            return Err(Error::reported("too_many_topics", detail));
        }
        Ok(())
    }

    pub(super) fn insert(&mut self, topic: FollowedTopic) {
        self.remove(&topic.filter);
        self.0.push_back(topic);
    }

    pub(super) fn remove(&mut self, filter: &Filter) {
        self.0.retain(|known| known.filter != *filter);
    }

    /// The next message with its topic.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<(String, Bytes), CloseReason>> {
        for _ in 0..self.0.len() {
            self.0.rotate_right(1);
            let topic = &mut self.0[0];
            if let Poll::Ready(payload) = topic.poll_next(context) {
                return Poll::Ready(payload.map(|payload| (topic.filter.levels().to_owned(), payload)));
            }
        }
        Poll::Pending
    }
}

fn close_reason(end: StreamEnd) -> CloseReason {
    match end {
        StreamEnd::SlowConsumer => CloseReason::SlowConsumer,
        StreamEnd::TokenExpired => CloseReason::TokenExpired,
        StreamEnd::MaxConnectionAge => CloseReason::MaxConnectionAge,
        StreamEnd::Shutdown => CloseReason::Shutdown,
        StreamEnd::MessagesMissed | StreamEnd::Crashed => CloseReason::InternalError,
    }
}
