//! The topic type of bars, statistics and movers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_access::{settings::Precedence, topic_names::OF_COPIES};
use tickwire_market::Answer;
use tickwire_pubsub::{Pattern, Topic};
use tickwire_runtime::telemetry;

use super::{DerivedTopic, DerivedTopics, protobuf, subscriptions::DerivedError};
use crate::{
    reading::GrpcMessage,
    reading::{
        OpenRequest, Opened, Opening, ReadError, ReadParams, ReadPermit, Subject, TopicType, params::read_limit,
    },
};

/// The default and the maximum number of bars in a join reply.
const BARS: usize = 100;
const BARS_MAX: usize = 1_000;

/// How long a client waits for its snapshot while the symbol has no reachable owner.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct DerivedTopicType(pub Arc<DerivedTopics>);

/// One reader. The topic is kept up to date until the last one leaves.
#[derive(Debug)]
struct ReaderGuard {
    topics: Arc<DerivedTopics>,
    topic: Topic,
}

impl DerivedTopicType {
    fn join(&self, permit: &ReadPermit, limit: usize) -> Result<Opening, ReadError> {
        let name = permit.name().clone();
        let source = parse(&name)?;
        let refused = move |error: DerivedError| {
            telemetry::refused(error.code(), "join of a derived topic refused", &error);
            ReadError::unavailable(&name, error.code(), error)
        };
        let joined = self.0.subscriptions.lock().join(permit.topic(), &source, limit, Instant::now() + JOIN_TIMEOUT);
        let snapshot = joined.map_err(&refused)?;
        let guard = ReaderGuard { topics: Arc::clone(&self.0), topic: permit.topic().clone() };
        self.0.joined.notify_one();
        Ok(Answer::Waiting(Box::pin(async move {
            // The sender is only dropped after a panic of the task that reads.
            let snapshot = snapshot.await.unwrap_or(Err(DerivedError::OwnerUnreachable)).map_err(refused)?;
            Ok(Opened::new(snapshot.reply, snapshot.position, guard))
        })))
    }
}

impl TopicType for DerivedTopicType {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        DerivedTopic::patterns()
    }

    fn resolve(&self, name: &str) -> Result<Subject, ReadError> {
        let all = if name.ends_with(OF_COPIES) { Subject::AllCopies } else { Subject::AllSymbols };
        Ok(parse(name)?.symbol().cloned().map_or(all, Subject::Symbol))
    }

    fn read_params(&self, json: &[u8]) -> Result<ReadParams, String> {
        Ok(ReadParams { limit: read_limit(json, 1..=BARS_MAX)?, ..ReadParams::default() })
    }

    fn open(&self, request: OpenRequest<'_>) -> Opening {
        self.join(request.permit, request.params.limit.unwrap_or(BARS))
            .unwrap_or_else(|error| Answer::Ready(Err(error)))
    }

    fn opens_at_edge_nodes(&self) -> bool {
        true
    }

    fn to_protobuf(&self, name: &str, event: Option<&str>, json: &Bytes) -> Option<GrpcMessage> {
        protobuf::message(&parse(name).ok()?, event, json)
    }
}

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        self.topics.subscriptions.lock().leave(&self.topic);
    }
}

fn parse(name: &str) -> Result<DerivedTopic, ReadError> {
    let parsed = DerivedTopic::parse(name).ok_or_else(|| ReadError::unmatched(name))?;
    parsed.map_err(|cause| ReadError::invalid_name(name, cause.code(), cause))
}
