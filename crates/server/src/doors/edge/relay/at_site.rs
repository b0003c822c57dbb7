//! Opens topics at the core, and publishes their messages to the readers of this edge node.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use hashbrown::HashMap;
use slab::Slab;
use tickwire_market::Answer;
use tickwire_pubsub::{Broadcast, Epoch, Pattern, Stamp, Topic, requests::CallError};

use super::wire::{FirstValue, LeaveTopic, OpenTopic, TopicMessages};
use crate::{
    access::live::Precedence,
    doors::edge::Site,
    reading::{Family, GrpcMessage, Interrupt, OpenRequest, Opened, Opening, ReadError, ReadParams, Subject, Updates},
    runtime::telemetry,
};

const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// A family whose topics the core opens.
#[derive(Debug)]
pub(crate) struct RelayedFamily {
    pub(crate) family: Arc<dyn Family>,
    pub(crate) site: Arc<Site>,
}

/// The topics that the active link relays.
#[derive(Default)]
pub(in crate::doors::edge) struct RelayedTopics {
    last_id: u64,
    ids: HashMap<Topic, u64>,
    by_id: HashMap<u64, Relayed>,
}

struct Relayed {
    topic: Topic,
    readers: Slab<Interrupt>,
}

/// One reader. The last one leaves the topic at the core.
#[derive(Debug)]
struct ReaderGuard {
    site: Arc<Site>,
    id: u64,
    key: usize,
}

impl Family for RelayedFamily {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        self.family.patterns()
    }

    fn resolve(&self, name: &str) -> Result<Subject, ReadError> {
        self.family.resolve(name)
    }

    fn read_params(&self, json: &[u8]) -> Result<ReadParams, String> {
        self.family.read_params(json)
    }

    fn open(&self, OpenRequest { permit, form, params, new_interrupt, .. }: OpenRequest<'_>) -> Opening {
        let (id, key) = self.site.relayed.lock().add_reader(permit.topic(), new_interrupt());
        let guard = ReaderGuard { site: Arc::clone(&self.site), id, key };
        let name = permit.name().clone();
        let limit = params.limit.map(|limit| limit as u64);
        let answer =
            self.site.ask(&OpenTopic { id, name: name.clone(), form, limit, since: params.since }, OPEN_TIMEOUT);
        Answer::Waiting(Box::pin(async move {
            let FirstValue { first, floor } = first_value(&name, answer.await)?;
            Ok(Opened {
                first,
                floor: floor.map(|floor| local_stamp(id, floor)),
                status: None,
                hold: Some(Box::new(guard)),
            })
        }))
    }

    fn updates(&self) -> Updates {
        self.family.updates()
    }

    fn to_protobuf(&self, name: &str, event: Option<&str>, json: &Bytes) -> Option<GrpcMessage> {
        self.family.to_protobuf(name, event, json)
    }
}

fn first_value(name: &Topic, answer: Result<Result<FirstValue, String>, CallError>) -> Result<FirstValue, ReadError> {
    let code = match answer {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(code)) => code,
        // The core has version 0.4.0.
        Err(CallError::NotUnderstood) => return Err(ReadError::NotAtEdge { topic: name.to_string() }),
        Err(_) => return Err(ReadError::unavailable(name, "owner_unreachable", "the core does not answer")),
    };
    let cause = format!("the core answers {code:?}");
    telemetry::refused("refused_by_core", "the core does not send a topic", &format_args!("{name:?}: {cause}"));
    Err(match &*code {
        "forbidden" => ReadError::forbidden(name),
        "unmatched_topic" => ReadError::unmatched(name),
        ReadError::UNKNOWN_SYMBOL => ReadError::unknown_symbol(name, cause),
        _ => ReadError::unavailable(name, "busy", cause),
    })
}

/// Each node of the core can have epochs of its own, but the stamps of a topic must never go back. A new link brings a higher id.
fn local_stamp(id: u64, Stamp { epoch, seq }: Stamp) -> Stamp {
    Stamp { epoch: Epoch { clock: id, incarnation: epoch.clock, node: epoch.incarnation }, seq }
}

impl RelayedTopics {
    /// Returns the id of the topic, and the key of the reader.
    fn add_reader(&mut self, topic: &Topic, interrupt: Interrupt) -> (u64, usize) {
        self.last_id += 1;
        let id = *self.ids.entry(topic.clone()).or_insert(self.last_id);
        let relayed = self.by_id.entry(id).or_insert_with(|| Relayed { topic: topic.clone(), readers: Slab::new() });
        (id, relayed.readers.insert(interrupt))
    }

    fn remove(&mut self, id: u64) -> Option<Relayed> {
        self.by_id.remove(&id).inspect(|relayed| _ = self.ids.remove(&relayed.topic))
    }
}

impl Relayed {
    fn interrupt(self) {
        self.readers.into_iter().for_each(|(_, interrupt)| interrupt());
    }
}

impl Site {
    /// Returns the messages for the readers.
    pub(in crate::doors::edge) fn receive_relayed(&self, messages: TopicMessages) -> Vec<Arc<Broadcast>> {
        let id = messages.id();
        let topic = self.relayed.lock().by_id.get(&id).map(|relayed| relayed.topic.clone());
        let Some(topic) = topic.filter(|_| !messages.has_ended()) else {
            let ended = self.relayed.lock().remove(id);
            ended.into_iter().for_each(Relayed::interrupt);
            // A full link may have dropped an earlier request to leave.
            self.tell(&LeaveTopic(id));
            return Vec::new();
        };
        let stamped = |mut message: Broadcast| {
            message.stamp = message.stamp.map(|stamp| local_stamp(id, stamp));
            Arc::new(message)
        };
        messages.into_broadcasts(&topic).map(stamped).collect()
    }

    /// The active link has ended.
    pub(in crate::doors::edge) fn interrupt_relayed(&self) {
        let mut relayed = self.relayed.lock();
        relayed.ids.clear();
        let ended = std::mem::take(&mut relayed.by_id);
        drop(relayed);
        ended.into_values().for_each(Relayed::interrupt);
    }
}

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        let mut topics = self.site.relayed.lock();
        let Some(relayed) = topics.by_id.get_mut(&self.id) else { return };
        drop(relayed.readers.remove(self.key));
        if relayed.readers.is_empty() {
            topics.remove(self.id);
            self.site.tell(&LeaveTopic(self.id));
        }
    }
}

impl fmt::Debug for RelayedTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.ids.keys()).finish()
    }
}
