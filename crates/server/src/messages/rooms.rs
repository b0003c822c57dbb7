//! Messages of devices in rooms.

use bytes::Bytes;
use tickwire_broker::{Published, Refusal};
use tickwire_market::{Answer, Moment};
use tickwire_pubsub::{OriginId, Topic};

use super::{Hub, channel::to_payload};
use crate::{
    live::RoomRule,
    topics::room::{PublishError, RoomMessage},
};

/// The event that a device names in its message, or else the first event that the room broadcasts. `None` if the room has no such event.
pub(crate) fn room_event<'a>(rule: &'a RoomRule, named: Option<&str>) -> Option<&'a str> {
    rule.broadcast.iter().map(String::as_str).find(|allowed| named.is_none_or(|named| named == *allowed))
}

impl Hub {
    /// Sends a message of a device that may send in the room.
    pub(crate) fn send_in_room(
        &self,
        rule: &RoomRule,
        room: &Topic,
        event: &str,
        payload: &Bytes,
        from: Option<OriginId>,
    ) -> Published {
        let message = RoomMessage { event: event.into(), payload: to_payload(payload) };
        // The room may accept it later.
        let sent = |sent: Result<(), PublishError>| sent.map(|()| 1).map_err(|_| Refusal::NodeFull);
        match self.parts.rooms.publish(rule.history, room, message, from, Moment::now()) {
            Answer::Ready(answer) => Published::Now(sent(answer)),
            Answer::Waiting(answer) => Published::Later(Box::pin(async move { sent(answer.await) })),
        }
    }
}
