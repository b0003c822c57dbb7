//! Messages of devices in rooms.

use std::{net::IpAddr, sync::Arc};

use bytes::Bytes;
use tickwire_access::{
    authorizer::{GuardRefusal, GuardedClient, UntypedMessage},
    settings::RoomRule,
};
use tickwire_auth::Principal;
use tickwire_broker::{Published, Refusal};
use tickwire_market::{Answer, Moment};
use tickwire_pubsub::{OriginId, Topic};
use tickwire_topics::room::{PublishError, RoomMessage, Rooms};
use tokio::sync::oneshot;

use super::{Devices, channel::to_payload};

/// The event that a device names in its message, or else the first event that the room broadcasts. `None` if the room
/// has no such event.
pub(crate) fn room_event<'a>(rule: &'a RoomRule, named: Option<&str>) -> Option<&'a str> {
    rule.broadcast.iter().map(String::as_str).find(|allowed| named.is_none_or(|named| named == *allowed))
}

/// The device that sends a message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoomSender<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) address: IpAddr,
    /// The subscriber that does not get the message.
    pub(crate) origin: Option<OriginId>,
}

impl Devices {
    /// Sends a message of a device that may send in the room, if the guard of the room accepts it.
    pub(crate) fn send_in_room(
        &self,
        rule: &RoomRule,
        room: &Topic,
        event: &str,
        payload: &Bytes,
        from: RoomSender<'_>,
    ) -> Published {
        let settings = self.settings();
        let message = RoomMessage { event: event.into(), payload: to_payload(payload) };
        let Some(guard) = settings.guard_of(room) else {
            return publish(&self.core.rooms, rule.history, room, message, from.origin);
        };
        let client = GuardedClient::new(from.principal, Some(from.address));
        let untyped = UntypedMessage { topic: room, event, bytes: payload, parsed: message.payload.clone() };
        let (sender, published) = oneshot::channel();
        let rooms = Arc::clone(&self.core.rooms);
        let history = rule.history;
        let room = room.clone();
        // The script's task publishes the message, because separate futures could reorder a client's messages.
        let decided = move |decision| {
            drop(sender.send(match decision {
                Ok(payload) => publish(&rooms, history, &room, RoomMessage { payload, ..message }, from.origin),
                Err(GuardRefusal::Unknown) => Published::Now(Err(Refusal::Unreachable)),
                Err(refusal) if refusal.is_temporary() => Published::Now(Err(Refusal::NodeFull)),
                Err(_) => Published::Now(Err(Refusal::Guard)),
            }));
        };
        settings.fixed.authorizer.check_message(guard, &client, untyped, Box::new(decided));
        Published::Later(Box::pin(async move { published.await.map_err(|_| Refusal::Leaving)?.result().await }))
    }
}

fn publish(rooms: &Rooms, history: usize, room: &Topic, message: RoomMessage, from: Option<OriginId>) -> Published {
    // Every error of a room is temporary.
    let sent = |sent: Result<(), PublishError>| sent.map(|()| 1).map_err(|_| Refusal::NodeFull);
    match rooms.publish(history, room, message, from, Moment::now()) {
        Answer::Ready(answer) => Published::Now(sent(answer)),
        Answer::Waiting(answer) => Published::Later(Box::pin(async move { sent(answer.await) })),
    }
}
