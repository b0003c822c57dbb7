//! The messages about rooms between nodes, and the value of a saved message.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1::{self as pb, server_room_news as news};
use tickwire_pubsub::{
    Broadcast, DroppedTopics, Lane, NodeId, OriginId, Payload, Stamp, Topic,
    requests::{Request, write_message},
    wire::{epoch_from_wire, epoch_to_wire, stamp_from_wire, stamp_to_wire},
};

use super::{
    RoomEntry, RoomMessage, Sender,
    message::StampedMessage,
    positions::{Positions, Range},
};

/// Has the home of a room order and send a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PublishToRoom {
    pub(super) topic: Topic,
    pub(super) message: RoomMessage,
    pub(super) from: Option<OriginId>,
    pub(super) history: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Published {
    /// With its position and time.
    Sent(Stamp, i64),
    /// It was sent, but no other node is known to have it.
    Unconfirmed,
    Busy,
}

/// Reads the history of a room: the complete one from its home, or the part that a node has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReadRoom {
    pub(super) topic: Topic,
    pub(super) history: usize,
    pub(super) of_home: bool,
    /// The messages that the asking node has seen.
    pub(super) known: Positions,
}

/// What a node has of a room.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RoomCopy {
    /// The payloads are slices of the answer.
    pub(super) entries: Vec<RoomEntry>,
    pub(super) known: Positions,
    /// Complete if the node is the home, and has all that the asking node has seen.
    pub(super) coverage: Coverage,
}

/// Whether a node has the messages that another one has named.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Coverage {
    Complete,
    #[default]
    Incomplete,
    /// The node has no members in the room.
    Unwanted,
}

/// Lets a node find out whether its members have missed messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RoomNews {
    /// The node should have these messages by now.
    Sent { topic: Topic, known: Positions },
    /// Broadcasts for the node were dropped.
    Dropped(DroppedTopics),
    /// The asking node has sent its last message.
    Leaving,
}

impl Request for PublishToRoom {
    type Answer = Published;
    const NUMBER: u32 = 7;
    const ANSWER_NUMBER: u32 = 7;

    /// The answer uses this lane too, so it follows the relayed message.
    fn lane(&self) -> Lane {
        Lane::Publish
    }

    fn encode(&self, body: &mut BytesMut) {
        let request = pb::ServerRoomPublish {
            topic: self.topic.as_str().to_owned(),
            event: self.message.event.to_string(),
            payload: self.message.payload.bytes().clone(),
            binary: matches!(self.message.payload, Payload::Binary(_)),
            origin: self.from.map_or(0, |from| from.0),
            has_origin: self.from.is_some(),
            history: u32::try_from(self.history).unwrap_or(u32::MAX),
        };
        write_message(&request, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let request = pb::ServerRoomPublish::decode(body).ok()?;
        Some(Self {
            topic: Topic::new(&request.topic).ok()?,
            message: RoomMessage { event: request.event.into(), payload: payload(request.payload, request.binary) },
            from: request.has_origin.then_some(OriginId(request.origin)),
            history: request.history as usize,
        })
    }

    fn encode_answer(answer: &Published, body: &mut BytesMut) {
        let mut published = pb::ServerRoomPublished::default();
        match *answer {
            Published::Sent(stamp, ts) => {
                published.order = Some(stamp_to_wire(stamp));
                published.ts = ts;
            }
            Published::Unconfirmed => published.unconfirmed = true,
            Published::Busy => published.busy = true,
        }
        write_message(&published, body);
    }

    fn decode_answer(body: Bytes) -> Option<Published> {
        Some(match pb::ServerRoomPublished::decode(body).ok()? {
            pb::ServerRoomPublished { busy: true, .. } => Published::Busy,
            pb::ServerRoomPublished { unconfirmed: true, .. } => Published::Unconfirmed,
            pb::ServerRoomPublished { order, ts, .. } => Published::Sent(stamp_from_wire(&order?).ok()?, ts),
        })
    }
}

impl Request for ReadRoom {
    type Answer = RoomCopy;
    const NUMBER: u32 = 8;
    const ANSWER_NUMBER: u32 = 8;

    /// The same lane as the interest of the asking node. The home knows that interest before it answers, so no later message is missed.
    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        let request = pb::ServerRoomRead {
            topic: self.topic.as_str().to_owned(),
            history: u32::try_from(self.history).unwrap_or(u32::MAX),
            of_home: self.of_home,
            known: positions_to_wire(&self.known),
        };
        write_message(&request, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerRoomRead { topic, history, of_home, known } = pb::ServerRoomRead::decode(body).ok()?;
        let topic = Topic::new(&topic).ok()?;
        Some(Self { topic, history: history as usize, of_home, known: positions_from_wire(&known)? })
    }

    fn encode_answer(copy: &RoomCopy, body: &mut BytesMut) {
        let answer = pb::ServerRoomHistory {
            entries: copy.entries.iter().map(entry_to_wire).collect(),
            known: positions_to_wire(&copy.known),
            coverage: coverage_to_wire(copy.coverage).into(),
        };
        write_message(&answer, body);
    }

    fn decode_answer(body: Bytes) -> Option<RoomCopy> {
        let answer = pb::ServerRoomHistory::decode(body).ok()?;
        Some(RoomCopy {
            known: positions_from_wire(&answer.known)?,
            coverage: coverage_from_wire(answer.coverage()),
            entries: answer.entries.into_iter().map(entry_from_wire).collect::<Option<_>>()?,
        })
    }
}

impl Request for RoomNews {
    type Answer = Coverage;
    const NUMBER: u32 = 17;
    const ANSWER_NUMBER: u32 = 16;

    fn lane(&self) -> Lane {
        match self {
            // These follow the messages that they speak about.
            Self::Sent { .. } | Self::Leaving => Lane::Publish,
            // The other lane may stay full.
            Self::Dropped(_) => Lane::Control,
        }
    }

    fn encode(&self, body: &mut BytesMut) {
        let news = match self {
            Self::Sent { topic, known } => {
                news::News::Sent(news::Sent { topic: topic.as_str().to_owned(), known: positions_to_wire(known) })
            }
            Self::Dropped(DroppedTopics::Listed(topics)) => {
                let topics = topics.iter().map(|topic| topic.as_str().to_owned()).collect();
                news::News::Dropped(news::Dropped { topics })
            }
            Self::Dropped(DroppedTopics::Any) => news::News::Dropped(news::Dropped::default()),
            Self::Leaving => news::News::Leaving(pb::ServerDone {}),
        };
        write_message(&pb::ServerRoomNews { news: Some(news) }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(match pb::ServerRoomNews::decode(body).ok()?.news? {
            news::News::Sent(sent) => {
                Self::Sent { topic: Topic::new(&sent.topic).ok()?, known: positions_from_wire(&sent.known)? }
            }
            news::News::Dropped(dropped) if dropped.topics.is_empty() => Self::Dropped(DroppedTopics::Any),
            news::News::Dropped(dropped) => {
                let topics = dropped.topics.iter().map(|topic| Topic::new(topic).ok()).collect::<Option<_>>()?;
                Self::Dropped(DroppedTopics::Listed(topics))
            }
            news::News::Leaving(_) => Self::Leaving,
        })
    }

    fn encode_answer(coverage: &Coverage, body: &mut BytesMut) {
        write_message(&pb::ServerRoomNoted { coverage: coverage_to_wire(*coverage).into() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Coverage> {
        Some(coverage_from_wire(pb::ServerRoomNoted::decode(body).ok()?.coverage()))
    }
}

/// The parts of a message that the topic, event and stamp of its broadcast do not hold. The sender is the channel `from` on the node `origin`.
pub(super) fn encode_relayed(stamped: &StampedMessage, origin: &NodeId, from: Option<OriginId>) -> Payload {
    let payload = &stamped.message.payload;
    let message = pb::ServerRoomMessage {
        payload: payload.bytes().clone(),
        binary: matches!(payload, Payload::Binary(_)),
        ts: stamped.ts,
        origin_node: from.map(|_| origin.name.to_string()).unwrap_or_default(),
        origin_incarnation: from.map_or(0, |_| origin.incarnation),
        origin: from.map_or(0, |from| from.0),
    };
    Payload::Binary(message.encode_to_vec().into())
}

pub(super) fn decode_relayed(relayed: &Broadcast) -> Option<StampedMessage> {
    let message = pb::ServerRoomMessage::decode(relayed.payload.bytes().clone()).ok()?;
    let from = (!message.origin_node.is_empty()).then_some(OriginId(message.origin));
    Some(StampedMessage {
        stamp: relayed.stamp?,
        sender: Sender::new(&NodeId::new(&message.origin_node, message.origin_incarnation), from),
        ts: message.ts,
        message: RoomMessage { event: Arc::clone(&relayed.event), payload: payload(message.payload, message.binary) },
    })
}

/// The value of a message in a store. The key of its row has the position.
#[must_use]
pub fn encode_saved_entry(entry: &RoomEntry) -> Bytes {
    pb::ServerRoomEntry { order: None, sender_node: 0, sender: 0, ..entry_to_wire(entry) }.encode_to_vec().into()
}

/// Reads a message of a store. Its payload is a copy.
#[must_use]
pub fn decode_saved_entry(stamp: Stamp, bytes: &[u8]) -> Option<RoomEntry> {
    let entry = pb::ServerRoomEntry::decode(bytes).ok()?;
    entry_from_wire(pb::ServerRoomEntry { order: Some(stamp_to_wire(stamp)), ..entry })
}

fn payload(bytes: Bytes, is_binary: bool) -> Payload {
    if is_binary { Payload::Binary(bytes) } else { Payload::Json(bytes) }
}

fn entry_to_wire(entry: &RoomEntry) -> pb::ServerRoomEntry {
    pb::ServerRoomEntry {
        order: Some(stamp_to_wire(entry.stamp)),
        event: entry.event.to_string(),
        payload: entry.payload.clone(),
        ts: entry.ts,
        sender_node: entry.sender.node,
        sender: entry.sender.channel,
    }
}

fn entry_from_wire(entry: pb::ServerRoomEntry) -> Option<RoomEntry> {
    Some(RoomEntry {
        stamp: stamp_from_wire(&entry.order?).ok()?,
        event: entry.event.into(),
        payload: entry.payload,
        ts: entry.ts,
        sender: Sender { node: entry.sender_node, channel: entry.sender },
    })
}

fn positions_to_wire(positions: &Positions) -> Vec<pb::ServerRoomRange> {
    let range = |&Range { epoch, first, last }| pb::ServerRoomRange { epoch: Some(epoch_to_wire(epoch)), first, last };
    positions.ranges().iter().map(range).collect()
}

fn positions_from_wire(ranges: &[pb::ServerRoomRange]) -> Option<Positions> {
    let range = |&pb::ServerRoomRange { epoch, first, last }| {
        (first <= last).then_some(Range { epoch: epoch_from_wire(&epoch?), first, last })
    };
    ranges.iter().map(range).collect()
}

fn coverage_to_wire(coverage: Coverage) -> pb::ServerRoomCoverage {
    match coverage {
        Coverage::Complete => pb::ServerRoomCoverage::Complete,
        Coverage::Incomplete => pb::ServerRoomCoverage::Incomplete,
        Coverage::Unwanted => pb::ServerRoomCoverage::Unwanted,
    }
}

fn coverage_from_wire(coverage: pb::ServerRoomCoverage) -> Coverage {
    match coverage {
        pb::ServerRoomCoverage::Complete => Coverage::Complete,
        pb::ServerRoomCoverage::Incomplete | pb::ServerRoomCoverage::Unspecified => Coverage::Incomplete,
        pb::ServerRoomCoverage::Unwanted => Coverage::Unwanted,
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use pb::{server_request::Body as Asked, server_response::Body as Answered};
    use tickwire_pubsub::{
        Epoch,
        requests::{decode_answer, encode_answer, encode_request},
    };

    use super::*;

    const STAMP: Stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 2, node: 3 }, seq: 4 };

    fn topic() -> Topic {
        Topic::new("room:a").unwrap()
    }

    fn known() -> Positions {
        [Range { epoch: STAMP.epoch, first: 2, last: 4 }].into_iter().collect()
    }

    fn entry() -> RoomEntry {
        let sender = Sender::new(&NodeId::new("a", 1), Some(OriginId(0)));
        RoomEntry { stamp: STAMP, event: "a".into(), payload: Bytes::from_static(b"1"), ts: -1, sender }
    }

    /// Checks that both survive their encoding, and returns them as the generated code reads them.
    fn round_trip<R>(request: &R, answer: &R::Answer) -> (Asked, Answered)
    where
        R: Request<Answer: PartialEq + Debug> + PartialEq + Debug,
    {
        let mut body = BytesMut::new();
        request.encode(&mut body);
        assert_eq!(R::decode(body.freeze()).as_ref(), Some(request));
        assert_eq!(decode_answer::<R>(encode_answer::<R>(answer)).as_ref(), Some(answer));
        let asked = pb::ServerRequest::decode(encode_request(request)).unwrap();
        let answered = pb::ServerResponse::decode(encode_answer::<R>(answer)).unwrap();
        (asked.body.unwrap(), answered.body.unwrap())
    }

    #[test]
    fn requests_and_answers_are_the_fields_of_the_proto_file() {
        let message = RoomMessage { event: "shout".into(), payload: Payload::Binary(Bytes::from_static(b"x")) };
        let publish = PublishToRoom { topic: topic(), message, from: Some(OriginId(0)), history: 3 };
        let sent = Published::Sent(STAMP, -1);
        for answer in [sent, Published::Unconfirmed, Published::Busy] {
            assert!(matches!(round_trip(&publish, &answer), (Asked::RoomPublish(_), Answered::RoomPublished(_))));
        }
        let read = ReadRoom { topic: topic(), history: 3, of_home: true, known: known() };
        let copy = RoomCopy { entries: vec![entry()], known: known(), coverage: Coverage::Complete };
        assert!(matches!(round_trip(&read, &copy), (Asked::RoomRead(_), Answered::RoomHistory(_))));
        for (news, coverage) in [
            (RoomNews::Sent { topic: topic(), known: known() }, Coverage::Unwanted),
            (RoomNews::Dropped(DroppedTopics::Listed([topic()].into())), Coverage::Complete),
            (RoomNews::Dropped(DroppedTopics::Any), Coverage::Incomplete),
            (RoomNews::Leaving, Coverage::Complete),
        ] {
            assert!(matches!(round_trip(&news, &coverage), (Asked::RoomNews(_), Answered::RoomNoted(_))));
        }
    }

    #[test]
    fn range_that_ends_before_its_start_is_refused() {
        let range = pb::ServerRoomRange { epoch: Some(epoch_to_wire(STAMP.epoch)), first: 9, last: 1 };
        assert_eq!(positions_from_wire(&[range]), None);
    }

    #[test]
    fn saved_message_has_only_event_payload_and_time() {
        let saved = encode_saved_entry(&entry());
        assert_eq!(saved, b"\x12\x01a\x1a\x011\x20\x01"[..]);
        assert_eq!(decode_saved_entry(STAMP, &saved), Some(RoomEntry { sender: Sender::UNKNOWN, ..entry() }));
        assert_eq!(decode_saved_entry(STAMP, b"\xff\xff"), None);
    }
}
