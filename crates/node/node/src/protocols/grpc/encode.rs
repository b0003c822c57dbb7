//! Encodes messages for clients.

use std::{marker::PhantomData, sync::Arc};

use bytes::{BufMut as _, Bytes};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use tickwire_market::{Halt, decode::update_from_json};
use tickwire_proto::{v1 as pb, v1::subscribe_response};
use tickwire_pubsub::{Broadcast, Class, Delivery, FrameSlot, Payload, Role, Topic};
use tickwire_topics::reading::{ReadPermit, TopicType, is_quote, progress::Advance};
use tonic::{
    Status,
    codec::{BufferSettings, EncodeBuf, Encoder},
};

/// A message for a client.
pub trait Answer: Send + 'static {
    /// Appends the encoded message.
    fn write(self, into: &mut EncodeBuf<'_>);
}

impl<M: Message + 'static> Answer for M {
    fn write(self, into: &mut EncodeBuf<'_>) {
        self.encode_raw(into);
    }
}

/// Encodes `E`.
#[derive(Debug)]
pub(crate) struct ResponseEncoder<E>(PhantomData<fn(E)>);

impl<E> ResponseEncoder<E> {
    pub(super) fn new() -> Self {
        Self(PhantomData)
    }
}

impl<E: Answer> Encoder for ResponseEncoder<E> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, answer: E, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        answer.write(into);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        /// Each call keeps a buffer of this size, and a subscription can last for days.
        const BUFFER: usize = 1024;
        /// Messages that are ready at the same time are sent in frames of about this size, about fifty messages. Each
        /// call keeps up to twice this much memory, also while it is idle.
        const FRAME: usize = 4 * 1024;
        BufferSettings::new(BUFFER, FRAME)
    }
}

/// A `SubscribeResponse`, encoded once for all subscriptions.
#[derive(Debug)]
pub enum EncodedResponse {
    /// A complete response.
    Complete(Bytes),
    /// An `Update` without its field `n`, which differs between subscriptions.
    Update {
        topic: Topic,
        body: Bytes,
        /// The number of conflated updates.
        n: u64,
    },
}

impl EncodedResponse {
    /// Encodes a delivery. `None` if a quote cannot be read.
    pub(super) fn of<'f>(
        Delivery { message, n }: &Delivery,
        topic_type: impl Fn() -> &'f dyn TopicType,
    ) -> Option<Self> {
        let shared = FrameSlot::Grpc.index();
        if is_quote(message) {
            let build =
                || Some(pb::Update { n: 0, ..update_from_json(message.payload.bytes()).ok()? }.encode_to_vec().into());
            return Some(Self::Update {
                topic: message.topic.clone(),
                body: message.frame(shared, build)?.clone(),
                n: *n,
            });
        }
        let build = |payload: &Payload| {
            if let Some(status) = status_in(message) {
                return status.encode(&message.topic);
            }
            let typed = topic_type().to_protobuf(&message.topic, Some(&message.event), payload.bytes());
            encode(&message.topic, typed.unwrap_or_else(|| event(&message.event, payload, *n)))
        };
        Some(Self::Complete(match n {
            1 => message.frame(shared, || Some(build(&message.payload)))?.clone(),
            _ => build(message.merged_payload(*n).as_ref().unwrap_or(&message.payload)),
        }))
    }

    pub(super) fn clock(advance: Advance) -> Self {
        let message = Some(subscribe_response::Message::ClockMs(advance.ms));
        Self::Complete(pb::SubscribeResponse { topic: String::new(), message }.encode_to_vec().into())
    }

    /// Encodes the first value of a topic.
    pub(super) fn first(permit: &ReadPermit, json: Bytes) -> Self {
        let typed = permit.topic_type().to_protobuf(permit.name(), None, &json);
        Self::Complete(encode(permit.name(), typed.unwrap_or_else(|| event("snapshot", &Payload::Json(json), 1))))
    }
}

impl Answer for EncodedResponse {
    fn write(self, into: &mut EncodeBuf<'_>) {
        const TOPIC: u32 = 1;
        const UPDATE: u32 = 3;
        const N: u32 = 11;
        /// The maximum length of keys and lengths.
        const FRAMING_MAX: usize = 40;
        match self {
            Self::Complete(message) => into.put_slice(&message),
            Self::Update { topic, body, n } => {
                into.reserve(topic.len() + body.len() + FRAMING_MAX);
                encode_key(TOPIC, WireType::LengthDelimited, into);
                encode_varint(topic.len() as u64, into);
                into.put_slice(topic.as_bytes());
                encode_key(UPDATE, WireType::LengthDelimited, into);
                // The key of `n` has one byte, because its field number is below 16.
                encode_varint((body.len() + 1 + encoded_len_varint(n)) as u64, into);
                into.put_slice(&body);
                encode_key(N, WireType::Varint, into);
                encode_varint(n, into);
            }
        }
    }
}

fn encode(topic: &Topic, message: subscribe_response::Message) -> Bytes {
    pb::SubscribeResponse { topic: topic.to_string(), message: Some(message) }.encode_to_vec().into()
}

/// The message of a topic that has no protobuf type of its own.
fn event(name: &str, payload: &Payload, n: u64) -> subscribe_response::Message {
    let event = pb::Event { name: name.to_owned(), n, ..pb::Event::default() };
    subscribe_response::Message::Event(match payload {
        Payload::Json(json) => pb::Event { json: String::from_utf8_lossy(json).into_owned(), ..event },
        Payload::Binary(bytes) => pb::Event { binary: bytes.clone(), ..event },
    })
}

/// A status has the same form in all topic types.
fn status_in(message: &Broadcast) -> Option<StatusJson> {
    if message.class != Class::Latest(Role::Status) || &*message.event != "status" {
        return None;
    }
    serde_json::from_slice(message.payload.bytes()).ok()
}

/// The payload of a status.
#[derive(serde::Deserialize)]
pub(super) struct StatusJson {
    pub(super) state: String,
    pub(super) since_us: i64,
    pub(super) halt: Option<Arc<Halt>>,
}

impl StatusJson {
    /// The status as a `SubscribeResponse`.
    pub(super) fn encode(&self, topic: &Topic) -> Bytes {
        let halt = self.halt.as_deref().map(Into::into);
        let status = pb::Status { state: self.state.clone(), since_us: self.since_us, halt };
        encode(topic, subscribe_response::Message::Status(status))
    }
}

/// The payload of a snapshot.
#[derive(serde::Deserialize)]
pub(super) struct SnapshotJson {
    pub(super) status: String,
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tickwire_pubsub::{Epoch, Stamp};
    use tickwire_topics::reading::{OpenRequest, Opening};
    use tonic::codec::Codec as _;

    use super::*;
    use crate::protocols::grpc::codec::Codec;

    /// A topic type without gRPC messages of its own.
    #[derive(Debug)]
    struct PlainTopicType;

    impl TopicType for PlainTopicType {
        fn open(&self, _: OpenRequest<'_>) -> Opening {
            unreachable!("the tests open no topic")
        }
    }

    /// Decodes a delivery as a client does.
    fn read(delivery: &Delivery) -> pb::SubscribeResponse {
        let message = EncodedResponse::of(delivery, || unreachable!("quotes and statuses need no family")).unwrap();
        let mut codec = Codec::<EncodedResponse, tickwire_proto::v1::SubscribeRequest>::new(0.into());
        let body = futures_util::stream::iter([Ok(message)]);
        let body = tonic::codec::EncodeBody::new_server(codec.encoder(), body, None, Default::default(), None);
        let bytes = futures_util::FutureExt::now_or_never(http_body_util::BodyExt::collect(body)).unwrap().unwrap();
        // The frame header has five bytes.
        pb::SubscribeResponse::decode(&bytes.to_bytes()[5..]).unwrap()
    }

    fn delivery(role: Role, json: &str, n: u64) -> Delivery {
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 2, node: 3 }, seq: 7 };
        let (topic, payload) =
            (Topic::new("ticker:EURUSD").unwrap(), Payload::Json(Bytes::copy_from_slice(json.as_bytes())));
        let event = if role == Role::Status { "status" } else { "update" };
        Delivery { message: Broadcast::latest(topic, event.into(), payload, role, stamp, Instant::now()).into(), n }
    }

    #[test]
    fn shared_update_equals_one_that_was_encoded_alone() {
        let json = r#"{"symbol":"EURUSD","bid":"1.5","ask":"1.6","ts":1700000000000000,"epoch":"AAAAAAAAAAA","seq":7,"crossed":true,"source":"simulated"}"#;
        for n in [1, 127, 128, u64::MAX] {
            let update = delivery(Role::Update, json, n);
            let expected = pb::Update { n, ..update_from_json(update.message.payload.bytes()).unwrap() };
            let message = Some(subscribe_response::Message::Update(expected));
            assert_eq!(read(&update), pb::SubscribeResponse { topic: "ticker:EURUSD".to_owned(), message });
        }
    }

    #[test]
    fn status_has_its_type_and_other_messages_are_events() {
        let status = read(&delivery(Role::Status, r#"{"state":"stale","since_us":5}"#, 1));
        let expected = pb::Status { state: "stale".to_owned(), since_us: 5, ..Default::default() };
        assert_eq!(status.message, Some(subscribe_response::Message::Status(expected)));
        let topic = Topic::new("room:a").unwrap();
        let message = Broadcast::lossless(topic, "x".into(), Payload::empty(), Instant::now()).into();

        let Some(EncodedResponse::Complete(bytes)) =
            EncodedResponse::of(&Delivery { message, n: 1 }, || &PlainTopicType)
        else {
            panic!("no response")
        };
        let event = pb::EventResponse::decode(bytes).unwrap().event.unwrap();
        assert_eq!((&*event.name, &*event.json), ("x", "{}"));
    }
}
