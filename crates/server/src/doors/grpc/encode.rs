//! Encodes messages for clients.

use std::marker::PhantomData;

use super::{derived, state, trades};
use bytes::{BufMut as _, Bytes};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use tickwire_market::{TRADES_EVENT, decode::update_from_json};
use tickwire_proto::v1::{self as pb, subscribe_response};
use tickwire_pubsub::{Broadcast, Class, Delivery, FrameSlot, Role, Topic};
use tonic::{
    Status,
    codec::{BufferSettings, EncodeBuf, Encoder},
};

/// A message for a client.
pub(super) trait Answer: Send + 'static {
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
pub(super) struct AnswerEncoder<E>(PhantomData<fn(E)>);

impl<E> AnswerEncoder<E> {
    pub(super) fn new() -> Self {
        Self(PhantomData)
    }
}

impl<E: Answer> Encoder for AnswerEncoder<E> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, answer: E, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        answer.write(into);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        /// Each call keeps a buffer of this size, and a subscription can last for days.
        const BUFFER: usize = 1024;
        /// Messages that are ready at the same time are sent in frames of about this size, about fifty messages. Each call keeps up to twice
        /// this much memory, also while it is idle.
        const FRAME: usize = 4 * 1024;
        BufferSettings::new(BUFFER, FRAME)
    }
}

/// A `SubscribeResponse`, encoded once for all subscriptions.
#[derive(Debug)]
pub(super) enum EncodedResponse {
    /// A complete response.
    Complete(Bytes),
    /// An `Update` without its field `n`, which differs between subscriptions.
    Update {
        topic: Topic,
        body: Bytes,
        /// The number of merged updates.
        n: u64,
    },
}

impl EncodedResponse {
    /// Encodes a delivery. `None` for room messages, which this API does not have.
    pub(super) fn of(delivery: &Delivery) -> Option<Self> {
        let message = &delivery.message;
        if derived::is_event(&message.event) {
            let build = || Some(derived::event(message)?.encode_to_vec().into());
            return message.frame(FrameSlot::Grpc.index(), build).cloned().map(Self::Complete);
        }
        if message.merges.is_some() {
            let convert = if &*message.event == TRADES_EVENT { trades::message } else { state::event };
            let encode = |payload: &[u8]| Some(convert(&message.topic, payload)?.encode_to_vec().into());
            return match message.merged_payload(delivery.n) {
                Some(merged) => encode(merged.bytes()).map(Self::Complete),
                None => {
                    let build = || encode(message.payload.bytes());
                    message.frame(FrameSlot::Grpc.index(), build).cloned().map(Self::Complete)
                }
            };
        }
        let Class::Latest(role) = message.class else { return None };
        let frame = message.frame(FrameSlot::Grpc.index(), || build(role, message))?.clone();
        Some(match role {
            Role::Update => Self::Update { topic: message.topic.clone(), body: frame, n: delivery.n },
            Role::Snapshot | Role::Status => Self::Complete(frame),
        })
    }
}

impl From<pb::SubscribeResponse> for EncodedResponse {
    fn from(message: pb::SubscribeResponse) -> Self {
        Self::Complete(message.encode_to_vec().into())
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

/// The bytes of an `Update`, or of the complete response for other messages.
fn build(role: Role, broadcast: &Broadcast) -> Option<Bytes> {
    let payload = broadcast.payload.bytes();
    let message = match role {
        Role::Update => {
            let update = pb::Update { n: 0, ..update_from_json(payload).ok()? };
            return Some(update.encode_to_vec().into());
        }
        Role::Snapshot => {
            let snapshot: SnapshotJson = serde_json::from_slice(payload).ok()?;
            subscribe_response::Message::Snapshot(snapshot.into_proto())
        }
        Role::Status => {
            let status: StatusJson = serde_json::from_slice(payload).ok()?;
            subscribe_response::Message::Status(pb::Status { state: status.state, since_us: status.since_us })
        }
    };
    let response = pb::SubscribeResponse { topic: broadcast.topic.to_string(), message: Some(message) };
    Some(response.encode_to_vec().into())
}

/// The payload of a status.
#[derive(serde::Deserialize)]
pub(super) struct StatusJson {
    pub(super) state: String,
    pub(super) since_us: i64,
}

/// The payload of a snapshot.
#[derive(serde::Deserialize)]
pub(super) struct SnapshotJson {
    quote: Option<Box<serde_json::value::RawValue>>,
    epoch: String,
    seq: u64,
    pub(super) status: String,
}

impl SnapshotJson {
    fn into_proto(self) -> pb::Snapshot {
        let quote = self.quote.and_then(|quote| update_from_json(&quote.get().as_bytes().to_vec().into()).ok());
        pb::Snapshot { quote, epoch: self.epoch, seq: self.seq, state: self.status }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tickwire_pubsub::{Epoch, Payload, Stamp};
    use tonic::codec::Codec as _;

    use super::*;
    use crate::doors::grpc::codec::Codec;

    /// Decodes a delivery as a client does.
    fn read(delivery: &Delivery) -> pb::SubscribeResponse {
        let message = EncodedResponse::of(delivery).unwrap();
        let mut codec = Codec::<EncodedResponse, pb::SubscribeRequest>::new(0);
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
        Delivery { message: Broadcast::latest(topic, "update".into(), payload, role, stamp, Instant::now()).into(), n }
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
    fn status_is_encoded_and_room_message_is_not() {
        let status = read(&delivery(Role::Status, r#"{"state":"stale","since_us":5}"#, 1));
        let expected = pb::Status { state: "stale".to_owned(), since_us: 5 };
        assert_eq!(status.message, Some(subscribe_response::Message::Status(expected)));
        let topic = Topic::new("room:a").unwrap();
        let message = Broadcast::lossless(topic, "x".into(), Payload::empty(), Instant::now()).into();
        assert!(EncodedResponse::of(&Delivery { message, n: 1 }).is_none());
    }
}
