//! The requests about relayed topics, in protobuf.

use std::time::Instant;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_market::Since;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Broadcast, Class, Delivery, Lane, Payload, Role, Stamp, Topic,
    requests::{Request, write_message},
    wire::{stamp_from_wire, stamp_to_wire},
};
use tickwire_topics::reading::Form;

/// The index of each form is its number in protobuf.
const FORMS: [Form; 5] = [Form::Reply, Form::Stream, Form::Observation, Form::Retained, Form::Value];

/// Asks the core cluster for the first value of a topic, and for its later messages.
#[derive(Debug)]
pub struct OpenTopic {
    pub(super) id: u64,
    /// With the internal prefix, it names a built-in topic even if a channel rule of the core cluster matches the name.
    pub(super) name: Topic,
    pub(super) form: Form,
    pub(super) limit: Option<u64>,
    pub(super) since: Option<Since>,
}

#[derive(Debug)]
pub struct FirstValue {
    pub(super) first: Option<Bytes>,
    /// The stream position up to which the first value contains the messages of the topic.
    pub(super) position: Option<Stamp>,
}

/// The edge node needs no more messages of the topic with this id.
#[derive(Debug)]
pub struct LeaveTopic(pub(super) u64);

/// The next messages of a topic.
#[derive(Debug)]
pub struct TopicMessages(pb::ServerTopicMessages);

impl TopicMessages {
    pub(super) fn new(id: u64) -> Self {
        Self(pb::ServerTopicMessages { id, messages: Vec::new(), ended: false })
    }

    pub(super) fn end(id: u64) -> Self {
        Self(pb::ServerTopicMessages { id, messages: Vec::new(), ended: true })
    }

    pub(super) fn id(&self) -> u64 {
        self.0.id
    }

    pub(super) fn has_ended(&self) -> bool {
        self.0.ended
    }

    /// Returns the size of the payload.
    pub(super) fn push(&mut self, Delivery { message, n }: &Delivery) -> usize {
        let payload = message.merged_payload(*n).unwrap_or_else(|| message.payload.clone());
        let (class, more) = match message.class {
            // Only the topic type at the core node knows how to conflate such messages.
            _ if message.merges.is_some() => (pb::Class::Lossless, 0),
            Class::Lossless => (pb::Class::Lossless, 0),
            Class::Latest(Role::Update) => (pb::Class::Update, n.saturating_sub(1)),
            Class::Latest(Role::Snapshot) => (pb::Class::Snapshot, 0),
            Class::Latest(Role::Status) => (pb::Class::Status, 0),
        };
        self.0.messages.push(pb::Broadcast {
            event: Bytes::copy_from_slice(message.event.as_bytes()),
            payload: payload.bytes().clone(),
            binary: matches!(payload, Payload::Binary(_)),
            class: class.into(),
            stamp: message.merged_until(*n).or(message.stamp).map(stamp_to_wire),
            more: more.try_into().unwrap_or(u32::MAX),
            ..pb::Broadcast::default()
        });
        payload.bytes().len()
    }

    pub(super) fn into_broadcasts(self, topic: &Topic) -> impl Iterator<Item = Broadcast> {
        let now = Instant::now();
        self.0.messages.into_iter().map(move |sent| {
            let payload = if sent.binary { Payload::Binary } else { Payload::Json }(sent.payload.clone());
            let mut message =
                Broadcast::lossless(topic.clone(), String::from_utf8_lossy(&sent.event).into(), payload, now);
            message.stamp = sent.stamp.and_then(|stamp| stamp_from_wire(&stamp).ok());
            message.covers = sent.more.saturating_add(1);
            message.class = match message.stamp.map(|_| sent.class()) {
                Some(pb::Class::Update) => Class::Latest(Role::Update),
                Some(pb::Class::Snapshot) => Class::Latest(Role::Snapshot),
                Some(pb::Class::Status) => Class::Latest(Role::Status),
                Some(pb::Class::Lossless | pb::Class::Unspecified) | None => Class::Lossless,
            };
            message
        })
    }
}

impl Request for OpenTopic {
    /// The error is a code.
    type Answer = Result<FirstValue, String>;
    const NUMBER: u32 = 28;
    const ANSWER_NUMBER: u32 = 27;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let request = pb::ServerOpenTopic {
            id: self.id,
            topic: self.name.to_string(),
            form: (0..).zip(FORMS).find(|(_, form)| *form == self.form).map_or(0, |(number, _)| number),
            limit: self.limit,
            since_epoch: self.since.as_ref().map_or("", Since::epoch).to_owned(),
            since_seq: self.since.as_ref().map_or(0, Since::seq),
        };
        write_message(&request, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerOpenTopic { id, topic, form, limit, since_epoch, since_seq } =
            pb::ServerOpenTopic::decode(body).ok()?;
        let since = Since::new(&since_epoch, since_seq).ok().filter(|_| !since_epoch.is_empty());
        Some(Self { id, name: Topic::new(&topic).ok()?, form: *FORMS.get(form as usize)?, limit, since })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let opened = match answer {
            Ok(FirstValue { first, position }) => pb::ServerTopicOpened {
                first: first.clone(),
                floor: position.map(stamp_to_wire),
                refusal: String::new(),
            },
            Err(code) => pb::ServerTopicOpened { first: None, floor: None, refusal: code.clone() },
        };
        write_message(&opened, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerTopicOpened { first, floor, refusal } = pb::ServerTopicOpened::decode(body).ok()?;
        let position = floor.as_ref().map(stamp_from_wire).transpose().ok()?;
        Some(if refusal.is_empty() { Ok(FirstValue { first, position }) } else { Err(refusal) })
    }
}

impl Request for LeaveTopic {
    type Answer = ();
    const NUMBER: u32 = 29;
    const ANSWER_NUMBER: u32 = 2;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerLeaveTopic { id: self.0 }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(Self(pb::ServerLeaveTopic::decode(body).ok()?.id))
    }

    fn encode_answer((): &(), _: &mut BytesMut) {}

    fn decode_answer(_: Bytes) -> Option<()> {
        Some(())
    }
}

impl Request for TopicMessages {
    type Answer = ();
    const NUMBER: u32 = 30;
    const ANSWER_NUMBER: u32 = 2;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&self.0, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(Self(pb::ServerTopicMessages::decode(body).ok()?))
    }

    fn encode_answer((): &(), _: &mut BytesMut) {}

    fn decode_answer(_: Bytes) -> Option<()> {
        Some(())
    }
}
