//! Opens topics at the core, and publishes their messages to the readers of this edge node.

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

/// A topic type whose topics the core opens.
#[derive(Debug)]
pub struct RelayedTopicType {
    pub topic_type: Arc<dyn TopicType>,
    pub site: Arc<EdgeNode>,
}

/// One reader. The last one leaves the topic at the core.
#[derive(Debug)]
struct ReaderGuard {
    site: Arc<EdgeNode>,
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
        let (id, key) = self.site.relayed.lock().add_reader(permit.topic(), &self.topic_type, new_interrupt());
        let guard = ReaderGuard { site: Arc::clone(&self.site), id, key };
        let name = permit.name().clone();
        let limit = params.limit.map(|limit| limit as u64);
        let answer = self.site.ask(&OpenTopic { id, name: at_core, form, limit, since: params.since }, OPEN_TIMEOUT);
        Answer::Waiting(Box::pin(async move {
            let FirstValue { first, floor } = first_value(&name, answer.await)?;
            let floor = floor.map(|floor| local_stamp(id, floor));
            if let Some(view) = first.as_ref().filter(|_| has_views) {
                let mut topics = guard.site.relayed.lock();
                topics.topic(id).ok_or_else(|| no_answer(&name))?;
                topics.note_value(id, floor, view);
            }
            Ok(Opened { first, floor, status: None, hold: Some(Box::new(guard)) })
        }))
    }

    fn updates(&self) -> Updates {
        self.topic_type.updates()
    }

    fn to_protobuf(&self, name: &str, event: Option<&str>, json: &Bytes) -> Option<GrpcMessage> {
        self.topic_type.to_protobuf(name, event, json)
    }

    fn to_grpc_response(&self, name: &str, event: Option<&str>, json: &Bytes) -> Option<Bytes> {
        self.topic_type.to_grpc_response(name, event, json)
    }
}

fn no_answer(name: &Topic) -> ReadError {
    ReadError::unavailable(name, "owner_unreachable", "the core cluster does not respond")
}

fn first_value(name: &Topic, answer: Result<Result<FirstValue, String>, CallError>) -> Result<FirstValue, ReadError> {
    let code = match answer {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(code)) => code,
        // The core has version 0.4.0.
        Err(CallError::NotUnderstood) => return Err(ReadError::NotAtEdge { topic: name.to_string() }),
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
    /// Returns the messages for the readers.
    pub(crate) fn receive_relayed(&self, messages: TopicMessages) -> Vec<Arc<Broadcast>> {
        let id = messages.id();
        let mut topics = self.relayed.lock();
        let Some(topic) = topics.topic(id).filter(|_| !messages.has_ended()) else {
            drop(topics);
            // A full link may have dropped an earlier request to leave.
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

    /// The active link has ended.
    pub(crate) fn interrupt_relayed(&self) {
        let ids = self.relayed.lock().ids_where(|_| true);
        ids.into_iter().for_each(|id| self.end_relayed(id));
    }

    /// Ends the views while the active link is too far behind. Otherwise it lets the readers of ended views open them again.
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
        if self.site.relayed.lock().remove_reader(self.id, self.key) {
            self.site.tell(&LeaveTopic(self.id));
        }
    }
}
