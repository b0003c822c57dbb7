//! Lets HTTP streams and gRPC read topics of the kind `topic`. Devices get these messages from the broker instead.

use std::sync::{Arc, OnceLock, Weak};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use tickwire_broker::Broker;
use tickwire_market::Answer;
use tickwire_pubsub::{Broadcast, Payload, Topic};
use tickwire_topics::reading::{Form, OpenRequest, Opened, Opening, ReadError, TopicType};

use super::{
    channel::{to_broadcast, to_payload},
    is_to_user,
    permissions::is_name,
    topic_of,
};

/// The broker needs the catalog of topic types to check subscriptions, so it is built later than this value.
#[derive(Debug, Default)]
pub struct MessagesTopicType(OnceLock<Weak<Broker>>);

impl MessagesTopicType {
    pub fn read_from(&self, broker: &Arc<Broker>) {
        self.0.get_or_init(|| Arc::downgrade(broker));
    }

    fn retained(&self, name: &str) -> Option<Bytes> {
        let broker = self.0.get()?.upgrade()?;
        let message = broker.retained_on(&topic_of(name)).filter(|message| !message.is_expired(broker.after(0)))?;
        Some(match to_payload(&message.payload) {
            Payload::Json(json) => [b"{\"retained\":", &*json, b"}"].concat().into(),
            Payload::Binary(bytes) => format!("{{\"retained_base64\":\"{}\"}}", STANDARD.encode(bytes)).into(),
        })
    }
}

impl TopicType for MessagesTopicType {
    fn open(&self, OpenRequest { permit, form, .. }: OpenRequest<'_>) -> Opening {
        let name = permit.name();
        let first = match form {
            // `device/7` would map to the same MQTT topic as `device:7`, but escape the check of its owner.
            Form::Reply if !is_name(name) => {
                let cause = "write the first slash as a colon, as in plant:7/temperature";
                return Answer::Ready(Err(ReadError::invalid_name(name, "unmatched_topic", cause)));
            }
            Form::Reply => self.retained(name),
            _ => None,
        };
        Answer::Ready(Ok(Opened { first, ..Opened::default() }))
    }

    fn take_queued(&self, name: &Topic) -> Answer<Vec<Arc<Broadcast>>> {
        if !is_name(name) || !is_to_user(name) {
            return Answer::Ready(Vec::new());
        }
        let Some(broker) = self.0.get().and_then(Weak::upgrade) else { return Answer::Ready(Vec::new()) };

        let name = name.clone();
        Answer::Waiting(Box::pin(async move {
            let kept = broker.take_kept_on(&topic_of(&name)).await;
            kept.iter().map(|message| to_broadcast(name.clone(), message)).collect()
        }))
    }
}
