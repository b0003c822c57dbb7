//! The messages of rooms between nodes and in the store, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;

use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane, NodeId, OriginId, Payload, Stamp, Topic,
    requests::{Request, write_message},
    wire::{stamp_from_wire, stamp_to_wire},
};

use super::{
    history::Entry,
    message::{Origin, RoomMessage},
};

/// Publishes a message in a room whose home the node is.
#[derive(Debug)]
pub(crate) struct PublishToRoom {
    pub(super) topic: Topic,
    pub(super) message: RoomMessage,
    pub(super) from: Option<OriginId>,
    pub(super) history: usize,
}

/// The answer of the home.
#[derive(Debug)]
pub(crate) struct RoomPublished {
    /// The home is at capacity and has sent nothing.
    pub(super) busy: bool,
}

/// Reads the history of a room: the complete one from its home (`of_home`), or the part that the node has.
#[derive(Debug)]
pub(crate) struct ReadRoom {
    pub(super) topic: Topic,
    pub(super) history: usize,
    pub(super) of_home: bool,
}

impl Request for PublishToRoom {
    type Answer = RoomPublished;
    const NUMBER: u32 = 7;
    const ANSWER_NUMBER: u32 = 7;

    /// Messages from clients use a lane that reports loss.
    fn lane(&self) -> Lane {
        Lane::Ingest
    }

    fn encode(&self, body: &mut BytesMut) {
        let Self { topic, message, from, history } = self;
        let request = pb::ServerRoomPublish {
            topic: topic.as_str().to_owned(),
            event: message.event.to_string(),
            payload: message.payload.bytes().clone(),
            binary: matches!(message.payload, Payload::Binary(_)),
            origin: from.map_or(0, |from| from.0),
            has_origin: from.is_some(),
            history: u32::try_from(*history).unwrap_or(u32::MAX),
        };
        write_message(&request, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let message = pb::ServerRoomPublish::decode(body).ok()?;
        Some(Self {
            topic: Topic::new(&message.topic).ok()?,
            from: message.has_origin.then_some(OriginId(message.origin)),
            history: message.history as usize,
            message: RoomMessage { event: message.event.into(), payload: payload(message.payload, message.binary) },
        })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        write_message(&pb::ServerRoomPublished { busy: answer.busy, ..Default::default() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        Some(RoomPublished { busy: pb::ServerRoomPublished::decode(body).ok()?.busy })
    }
}

impl Request for ReadRoom {
    type Answer = Vec<Entry>;
    const NUMBER: u32 = 8;
    const ANSWER_NUMBER: u32 = 8;

    /// The lane of the interest of the asking node: the home knows of that interest before it answers, so no later message is missed.
    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        let history = u32::try_from(self.history).unwrap_or(u32::MAX);
        write_message(
            &pb::ServerRoomRead {
                topic: self.topic.as_str().to_owned(),
                history,
                of_home: self.of_home,
                ..Default::default()
            },
            body,
        );
    }

    fn decode(body: Bytes) -> Option<Self> {
        let read = pb::ServerRoomRead::decode(body).ok()?;
        Some(Self { topic: Topic::new(&read.topic).ok()?, history: read.history as usize, of_home: read.of_home })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        write_message(
            &pb::ServerRoomHistory { entries: answer.iter().map(entry_to_wire).collect(), ..Default::default() },
            body,
        );
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        pb::ServerRoomHistory::decode(body).ok()?.entries.into_iter().map(entry_from_wire).collect()
    }
}

/// The parts of a room message that its topic, event and stamp do not hold.
pub(super) fn encode_room_message(payload: &Payload, ts: i64, origin: Option<&Origin>) -> Bytes {
    let message = pb::ServerRoomMessage {
        payload: payload.bytes().clone(),
        binary: matches!(payload, Payload::Binary(_)),
        ts,
        origin_node: origin.map(|origin| origin.node.name.to_string()).unwrap_or_default(),
        origin_incarnation: origin.map_or(0, |origin| origin.node.incarnation),
        origin: origin.map_or(0, |origin| origin.sender.0),
    };
    message.encode_to_vec().into()
}

/// The payload, the time in Unix microseconds, and the sender.
pub(super) fn decode_room_message(bytes: Bytes) -> Option<(Payload, i64, Option<Origin>)> {
    let message = pb::ServerRoomMessage::decode(bytes).ok()?;
    let node = || NodeId::new(&message.origin_node, message.origin_incarnation);
    let origin = (!message.origin_node.is_empty()).then(|| Origin { node: node(), sender: OriginId(message.origin) });
    Some((payload(message.payload, message.binary), message.ts, origin))
}

/// A message of a room without its position, for the store.
pub(crate) fn encode_room_entry(entry: &Entry) -> Bytes {
    pb::ServerRoomEntry { order: None, ..entry_to_wire(entry) }.encode_to_vec().into()
}

pub(crate) fn decode_room_entry(stamp: Stamp, bytes: &[u8]) -> Option<Entry> {
    let entry = pb::ServerRoomEntry::decode(bytes).ok()?;
    entry_from_wire(pb::ServerRoomEntry { order: Some(stamp_to_wire(stamp)), ..entry })
}

fn payload(bytes: Bytes, binary: bool) -> Payload {
    if binary { Payload::Binary(bytes) } else { Payload::Json(bytes) }
}

fn entry_to_wire(entry: &Entry) -> pb::ServerRoomEntry {
    let order = Some(stamp_to_wire(entry.stamp));
    pb::ServerRoomEntry {
        order,
        event: entry.event.to_string(),
        payload: entry.payload.clone(),
        ts: entry.ts,
        ..Default::default()
    }
}

fn entry_from_wire(entry: pb::ServerRoomEntry) -> Option<Entry> {
    let order = stamp_from_wire(&entry.order?).ok()?;
    Some(Entry { stamp: order, event: entry.event.into(), payload: entry.payload, ts: entry.ts })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_room_message_gets_its_position_back() {
        let stamp = Stamp { seq: 5, ..Stamp::default() };
        let entry = Entry { stamp, event: "a".into(), payload: Bytes::from_static(b"1"), ts: -1 };
        assert_eq!(decode_room_entry(stamp, &encode_room_entry(&entry)), Some(entry));
        assert_eq!(decode_room_entry(stamp, b"\xff\xff"), None);
    }
}
