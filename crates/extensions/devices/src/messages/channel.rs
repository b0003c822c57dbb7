//! The Phoenix channel for the kind `topic`, whose messages are shared with MQTT and CoAP clients. Unlike a room, such
//! a topic has no named events and no history, but it can have a retained message.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_access::gate;
use tickwire_auth::Principal;
use tickwire_broker::{Message, Published, Qos, Refusal as MessageRefusal, UserDelivery};
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Refusal, Status, channel::reason_payload,
    json::canonical,
};
use tickwire_pubsub::{Broadcast, Payload, Topic};

use super::{
    devices::Devices,
    permissions::{TopicRules, is_name, topic_of},
    users::{is_to_user, with_sender},
};

/// The event of these messages for Phoenix clients.
const EVENT: &str = "message";

/// The event that sends a message to another user.
const SEND: &str = "send";

/// A channel of the kind `topic`.
#[derive(Debug)]
pub(crate) struct MessagesKind {
    pub(crate) devices: Arc<Devices>,
}

impl Kind for MessagesKind {
    fn join(&self, request: JoinRequest) -> Joining {
        if !is_name(&request.topic) {
            return Refusal::reason("unauthorized").into();
        }
        let joined = Joined::new(MessagesChannel { devices: Arc::clone(&self.devices) });
        let joined = match self.devices.broker.retained_on(&topic_of(&request.topic)) {
            Some(message) => joined.push(EVENT, to_payload(&message.payload)),
            None => joined,
        };
        if !is_to_user(&request.topic) {
            return joined.into();
        }
        let topic = topic_of(&request.topic);
        let broker = Arc::clone(&self.devices.broker);
        Joining::later(async move {
            let kept = broker.take_kept_on(&topic).await;
            Ok(kept.iter().fold(joined, |joined, message| joined.push(EVENT, to_payload(&message.payload))))
        })
    }
}

/// Converts a message for the clients without a broker session, such as Phoenix channels and HTTP streams.
pub(super) fn to_broadcast(topic: Topic, message: &Message) -> Arc<Broadcast> {
    Arc::new(Broadcast::lossless(topic, EVENT.into(), to_payload(&message.payload), Instant::now()))
}

/// JSON stays JSON. Other bytes are a binary message.
pub(crate) fn to_payload(bytes: &Bytes) -> Payload {
    canonical(bytes).map_or_else(|_| Payload::Binary(bytes.clone()), Payload::Json)
}

/// A message to another user.
#[derive(Deserialize)]
struct ToUser<'a> {
    to: Box<str>,
    #[serde(borrow)]
    payload: &'a RawValue,
}

/// A message on its way to a user, or why it is refused.
type Sending = Result<BoxFuture<'static, Result<UserDelivery, MessageRefusal>>, &'static str>;

/// Sends a message on the topic of a user.
fn send_to_user(devices: &Arc<Devices>, sender: Option<&Arc<Principal>>, name: &str, payload: &[u8]) -> Sending {
    let sender =
        sender.filter(|sender| TopicRules(&devices.settings()).may_send(sender, name).is_ok()).ok_or("unauthorized")?;
    let payload = with_sender(payload, sender).ok_or("invalid payload")?;
    let message = Message::new(topic_of(name).into(), payload, Bytes::new(), Qos::AtLeastOnce, false);
    Ok(Box::pin(devices.broker.send_to_user(message)))
}

/// Handles the event `send`. It exists because a Phoenix client can only push to topics that it has joined, and may not
/// join another user's topic.
fn send_to_another(devices: &Arc<Devices>, sender: Option<&Arc<Principal>>, payload: &[u8]) -> Sending {
    let message: ToUser<'_> = serde_json::from_slice(payload).map_err(|_| "invalid payload")?;
    if message.to.is_empty() {
        return Err("invalid payload");
    }
    send_to_user(devices, sender, &format!("user:{}", message.to), message.payload.get().as_bytes())
}

fn answer_to_sender(sent: Result<UserDelivery, MessageRefusal>) -> (Status, Payload) {
    match sent {
        Ok(UserDelivery::Delivered) => (Status::Ok, Payload::empty()),
        Ok(UserDelivery::Kept) => (Status::Ok, Payload::Json(Bytes::from_static(br#"{"kept":true}"#))),
        Ok(UserDelivery::Offline) => (Status::Error, reason_payload("offline")),
        Err(MessageRefusal::NoRoom | MessageRefusal::NodeFull) => (Status::Error, reason_payload("queue_full")),
        Err(_) => (Status::Error, reason_payload("busy")),
    }
}

struct MessagesChannel {
    devices: Arc<Devices>,
}

impl Channel for MessagesChannel {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        let owner = gate::owner(context.socket()).map(|owner| owner.principal());
        let (Payload::Json(bytes) | Payload::Binary(bytes)) = payload;
        if is_to_user(context.topic()) {
            let sending = match event {
                EVENT => send_to_user(&self.devices, owner.as_ref(), context.topic(), bytes),
                SEND => send_to_another(&self.devices, owner.as_ref(), bytes),
                _ => Err("unhandled event"),
            };
            match sending {
                Ok(sending) => context.defer(async move { answer_to_sender(sending.await) }),
                Err(reason) => context.reply(Status::Error, reason_payload(reason)),
            }
            return Flow::Continue;
        }
        let settings = self.devices.settings();
        let may_send =
            owner.as_ref().is_some_and(|owner| TopicRules(&settings).may_send(owner, context.topic()).is_ok());
        let (status, answer) = match (event, may_send) {
            (EVENT, true) => {
                let topic = topic_of(context.topic()).into();
                let message = Message::new(topic, bytes.clone(), Bytes::new(), Qos::AtLeastOnce, false);
                let answer = |published: Result<usize, MessageRefusal>| match published {
                    Ok(_) => (Status::Ok, Payload::empty()),
                    Err(_) => (Status::Error, reason_payload("busy")),
                };
                match self.devices.broker.publish(message) {
                    Published::Now(published) => answer(published),
                    Published::Later(sending) => {
                        context.defer(async move { answer(sending.await) });
                        return Flow::Continue;
                    }
                }
            }
            (EVENT, false) => (Status::Error, reason_payload("unauthorized")),
            _ => (Status::Error, reason_payload("unhandled event")),
        };
        context.reply(status, answer);
        Flow::Continue
    }
}
