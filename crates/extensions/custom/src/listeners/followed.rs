//! The topics that a session follows outside of the message broker, such as tickers and rooms.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use tickwire_auth::Principal;
use tickwire_broker::Filter;
use tickwire_devices::messages::FollowedTopic;
use tickwire_topics::reading::{
    ReadError, ReadPermit,
    streams::{StreamEnd, StreamRegistry, StreamSubscription},
};
use tickwire_workers::CloseReason;

use crate::Error;

/// Each topic is polled whenever the session wakes, so their number is small.
const TOPICS_MAX: usize = 256;

/// The topics of a session, which take turns.
#[derive(Debug, Default)]
pub(super) struct FollowedTopics(VecDeque<(Filter, FollowedTopic)>);

/// Subscribes to a topic.
pub(super) async fn follow(
    streams: Arc<StreamRegistry>,
    principal: Arc<Principal>,
    permit: ReadPermit,
) -> Result<FollowedTopic, Error> {
    let refused = |error: ReadError| Error::reported(error.code(), error.to_string());
    streams.catalog.check_symbol(&permit).map_err(refused)?;
    let stream = StreamSubscription::new(&streams, Some(&principal), "app", None);
    let stream = stream.map_err(|error| Error::new(error.code(), error.to_string()))?;
    FollowedTopic::open(stream, permit).await.map_err(refused)
}

impl FollowedTopics {
    /// Checks that the session may follow one more topic.
    pub(super) fn check_room(&self, filter: &Filter) -> Result<(), Error> {
        if self.0.iter().filter(|(known, _)| known != filter).count() >= TOPICS_MAX {
            let detail = format!("a session can follow {TOPICS_MAX} tickers and rooms");
            return Err(Error::reported("too_many_topics", detail));
        }
        Ok(())
    }

    pub(super) fn insert(&mut self, filter: Filter, topic: FollowedTopic) {
        self.remove(&filter);
        self.0.push_back((filter, topic));
    }

    pub(super) fn remove(&mut self, filter: &Filter) {
        self.0.retain(|(known, _)| known != filter);
    }

    /// The next message with its topic.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<(String, Bytes), CloseReason>> {
        for _ in 0..self.0.len() {
            self.0.rotate_right(1);
            let (filter, topic) = &mut self.0[0];
            if let Poll::Ready(payload) = topic.poll_next(context) {
                return Poll::Ready(payload.map(|payload| (filter.levels().to_owned(), payload)).map_err(close_reason));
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
        StreamEnd::Revoked(_) | StreamEnd::SessionLimit => CloseReason::Disconnected,
        StreamEnd::Shutdown => CloseReason::Shutdown,
        StreamEnd::MessagesMissed | StreamEnd::Crashed => CloseReason::InternalError,
    }
}
