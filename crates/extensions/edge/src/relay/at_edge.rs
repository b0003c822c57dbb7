//! The side of the edge node: opens topics in the core cluster, and publishes their messages to the local readers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_access::{settings::Precedence, topic_names::INTERNAL_PREFIX};
use tickwire_market::Answer;
use tickwire_pubsub::{Broadcast, Pattern, Topic, requests::CallError};
use tickwire_runtime::telemetry;
use tickwire_topics::reading::{
    GrpcMessage, OpenRequest, Opened, Opening, ReadError, ReadParams, Subject, TopicType, Updates,
};

use super::{
    topics::{EndNotice, local_stamp},
    wire::{FirstValue, LeaveTopic, OpenTopic, TopicMessages},
};
use crate::EdgeNode;

const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// A topic type whose topics the edge node reads from the core cluster.
#[derive(Debug)]
struct RelayedTopicType {
    topic_type: Arc<dyn TopicType>,
    edge: Arc<EdgeNode>,
}

/// One reader. The last one leaves the topic in the core cluster.
#[derive(Debug)]
struct ReaderGuard {
    edge: Arc<EdgeNode>,
    id: u64,
    key: usize,
}

impl TopicType for RelayedTopicType {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        self.topic_type.patterns()
    }

    fn resolve(&self, name: &str) -> Result<Subject, ReadError> {
        self.topic_type.resolve(name)
    }

    fn read_params(&self, json: &[u8]) -> Result<ReadParams, String> {
        self.topic_type.read_params(json)
    }

    fn open(&self, OpenRequest { permit, form, params, new_interrupt, .. }: OpenRequest<'_>) -> Opening {
        let at_core = match self.name_at_core(permit.name()) {
            Ok(name) => name,
            Err(error) => return Answer::Ready(Err(error)),
        };
        let has_views = self.updates() == Updates::Views;
        let (id, key) = self.edge.relayed.lock().add_reader(permit.topic(), &self.topic_type, new_interrupt());
        let guard = ReaderGuard { edge: Arc::clone(&self.edge), id, key };
        let name = permit.name().clone();
        let limit = params.limit.map(|limit| limit as u64);
        let answer = self.edge.ask(&OpenTopic { id, name: at_core, form, limit, since: params.since }, OPEN_TIMEOUT);
        Answer::Waiting(Box::pin(async move {
            let FirstValue { first, position } = first_value(&name, answer.await)?;
            let position = position.map(|position| local_stamp(id, position));
            if let Some(view) = first.as_ref().filter(|_| has_views) {
                let mut topics = guard.edge.relayed.lock();
                topics.topic(id).ok_or_else(|| no_answer(&name))?;
                topics.note_value(id, position, view);
            }
            Ok(Opened { first, position, status: None, lease: Some(Box::new(guard)) })
        }))
    }

    fn updates(&self) -> Updates {
        self.topic_type.updates()
    }

    fn to_protobuf(&self, name: &str, event: Option<&str>, json: &Bytes) -> Option<GrpcMessage> {
        self.topic_type.to_protobuf(name, event, json)
    }
}

fn no_answer(name: &Topic) -> ReadError {
    ReadError::unavailable(name, "owner_unreachable", "the core cluster does not respond")
}

fn first_value(name: &Topic, answer: Result<Result<FirstValue, String>, CallError>) -> Result<FirstValue, ReadError> {
    let code = match answer {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(code)) => code,
        Err(_) => return Err(no_answer(name)),
    };
    let cause = format!("the core cluster responds with {code:?}");
    telemetry::refused("refused_by_core", "the core cluster does not send a topic", &format_args!("{name:?}: {cause}"));
    Err(match &*code {
        "forbidden" => ReadError::forbidden(name),
        "unmatched_topic" => ReadError::unmatched(name),
        ReadError::UNKNOWN_SYMBOL => ReadError::unknown_symbol(name, cause),
        _ => ReadError::unavailable(name, "busy", cause),
    })
}

impl RelayedTopicType {
    /// The name for [`OpenTopic`].
    fn name_at_core(&self, name: &Topic) -> Result<Topic, ReadError> {
        if self.topic_type.patterns().is_empty() {
            return Ok(name.clone());
        }
        Topic::new(&format!("{INTERNAL_PREFIX}{name}")).map_err(|_| ReadError::unmatched(name))
    }
}

impl EdgeNode {
    /// Makes a topic type read its topics from the core cluster, unless the edge node keeps copies of them.
    pub fn relay(self: &Arc<Self>, topic_type: Arc<dyn TopicType>) -> Arc<dyn TopicType> {
        if topic_type.opens_at_edge_nodes() {
            return topic_type;
        }
        Arc::new(RelayedTopicType { topic_type, edge: Arc::clone(self) })
    }

    /// Returns the messages for the readers.
    pub(crate) fn receive_relayed(&self, messages: TopicMessages) -> Vec<Arc<Broadcast>> {
        let id = messages.id();
        let mut topics = self.relayed.lock();
        let Some(topic) = topics.topic(id).filter(|_| !messages.has_ended()) else {
            drop(topics);
            // An earlier request to leave the topic may have been dropped because the link was full.
            self.end_relayed(id);
            return Vec::new();
        };
        let stamped = |mut message: Broadcast| {
            message.stamp = message.stamp.map(|stamp| local_stamp(id, stamp));
            topics.note_value(id, message.stamp, message.payload.bytes());
            Arc::new(message)
        };
        messages.into_broadcasts(&topic).map(stamped).collect()
    }

    /// Ends all relayed topics, because the active link has ended.
    pub(crate) fn interrupt_relayed(&self) {
        let ids = self.relayed.lock().ids_where(|_| true);
        ids.into_iter().for_each(|id| self.end_relayed(id));
    }

    /// While the active link is too far behind, this ends the topics with views, such as order books. Afterwards, it
    /// lets their readers open them again.
    pub(crate) fn check_relayed(&self, is_late: bool) {
        if is_late {
            let ids = self.relayed.lock().ids_where(|topic_type| topic_type.updates() == Updates::Views);
            ids.into_iter().for_each(|id| self.end_relayed(id));
        } else {
            let readers = self.relayed.lock().take_stale_readers(Instant::now());
            readers.iter().for_each(|interrupt| interrupt());
        }
    }

    fn end_relayed(&self, id: u64) {
        let notice = self.relayed.lock().end(id, Instant::now());
        match notice {
            EndNotice::Stale(view) => self.pubsub.dispatch(&[view]),
            EndNotice::Interrupt(readers) => readers.iter().for_each(|interrupt| interrupt()),
        }
        self.tell(&LeaveTopic(id));
    }
}

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        if self.edge.relayed.lock().remove_reader(self.id, self.key) {
            self.edge.tell(&LeaveTopic(self.id));
        }
    }
}
