//! The protobuf messages that this crate exchanges with other nodes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::{
    Message as _,
    encoding::{self, DecodeContext, WireType},
};
use tickwire_proto::mesh::v1 as pb;

use crate::{
    Broadcast, Class, Epoch, NodeId, Payload, Role, Stamp, Topic, TraceContext,
    batch::{self, UPDATE, UpdateBatch},
    interest::InterestChange,
};

/// Field numbers of `Broadcast`.
const TOPIC: u32 = 1;
const EVENT: u32 = 2;
const PAYLOAD: u32 = 3;
const BINARY: u32 = 4;
const CLASS: u32 = 5;
const STAMP: u32 = 6;
pub(crate) const RESIDENCE_US: u32 = 7;
const MORE: u32 = 8;
const PASS_TO: u32 = 9;
const TRACE: u32 = 10;
pub(crate) const UPDATES: u32 = 11;

/// The most bytes of an encoded broadcast without its topic, event and payload.
const AROUND_BROADCAST: usize = 128;

/// The most bytes of a buffer that encoded broadcasts share. One of them in the queue of a slow peer keeps the whole buffer.
const SHARED_BYTES_MAX: usize = 4_096;

/// The reason why a peer's message is invalid.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The bytes are not a protobuf message of the expected type.
    #[error("malformed message from another node: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// A required field is missing, or a value is out of range.
    #[error("invalid message from another node: field `{0}` is missing or out of range")]
    Field(&'static str),
}

/// Encodes a stamp.
#[must_use]
pub fn stamp_to_wire(stamp: Stamp) -> pb::Stamp {
    pb::Stamp { epoch: Some(epoch_to_wire(stamp.epoch)), seq: stamp.seq }
}

/// Encodes an epoch.
#[must_use]
pub fn epoch_to_wire(Epoch { clock, incarnation, node }: Epoch) -> pb::Epoch {
    pb::Epoch { clock, incarnation, node }
}

/// Decodes an epoch.
#[must_use]
pub fn epoch_from_wire(epoch: &pb::Epoch) -> Epoch {
    Epoch { clock: epoch.clock, incarnation: epoch.incarnation, node: epoch.node }
}

/// Decodes a stamp.
///
/// # Errors
/// If it has no epoch.
pub fn stamp_from_wire(stamp: &pb::Stamp) -> Result<Stamp, WireError> {
    let epoch = stamp.epoch.as_ref().ok_or(WireError::Field("stamp.epoch"))?;
    Ok(Stamp { epoch: epoch_from_wire(epoch), seq: stamp.seq })
}

/// Encodes the broadcasts of a batch one behind the other, so that several of them need one allocation.
pub(crate) struct BroadcastEncoder {
    buffer: BytesMut,
    /// The most broadcasts that will follow.
    left: usize,
    /// The time of sending.
    now: Instant,
}

impl BroadcastEncoder {
    pub(crate) fn new(broadcasts: usize, now: Instant) -> Self {
        Self { buffer: BytesMut::new(), left: broadcasts, now }
    }

    /// Writes the same bytes as the generated code, which would need a copy of each field.
    pub(crate) fn encode(&mut self, message: &Broadcast) -> Bytes {
        let fields =
            [(TOPIC, message.topic.as_bytes()), (EVENT, message.event.as_bytes()), (PAYLOAD, message.payload.bytes())];
        let needed = AROUND_BROADCAST + fields.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
        if self.buffer.capacity() < needed {
            self.buffer = BytesMut::with_capacity(needed.saturating_mul(self.left).min(SHARED_BYTES_MAX).max(needed));
        }
        self.left = self.left.saturating_sub(1);
        let out = &mut self.buffer;
        fields.into_iter().for_each(|(field, bytes)| write_bytes(out, field, bytes));
        write_number(out, BINARY, matches!(message.payload, Payload::Binary(_)).into());
        write_number(out, CLASS, class_to_wire(message.class) as u64);
        if let Some(stamp) = message.stamp {
            encoding::message::encode(STAMP, &stamp_to_wire(stamp), out);
        }
        write_number(out, RESIDENCE_US, residence_us(message.accepted_at, self.now));
        write_number(out, MORE, u64::from(message.covers - 1));
        if let Some(cause) = &message.trace {
            write_bytes(out, TRACE, &cause.to_bytes());
        }
        out.split().freeze()
    }
}

/// Encodes a single broadcast. `now` is the time of sending.
pub(crate) fn encode_broadcast(message: &Broadcast, now: Instant) -> Bytes {
    BroadcastEncoder::new(1, now).encode(message)
}

const fn class_to_wire(class: Class) -> pb::Class {
    match class {
        Class::Lossless => pb::Class::Lossless,
        Class::Latest(Role::Update) => pb::Class::Update,
        Class::Latest(Role::Snapshot) => pb::Class::Snapshot,
        Class::Latest(Role::Status) => pb::Class::Status,
    }
}

fn write_bytes(out: &mut BytesMut, field: u32, bytes: &[u8]) {
    if !bytes.is_empty() {
        encoding::encode_key(field, WireType::LengthDelimited, out);
        encoding::encode_varint(bytes.len() as u64, out);
        out.put_slice(bytes);
    }
}

fn write_number(out: &mut BytesMut, field: u32, number: u64) {
    if number != 0 {
        encoding::uint64::encode(field, &number, out);
    }
}

pub(crate) fn residence_us(accepted_at: Instant, now: Instant) -> u64 {
    u64::try_from(now.saturating_duration_since(accepted_at).as_micros()).unwrap_or(u64::MAX)
}

/// The field with the nodes to which the receiver passes a broadcast on. A publisher appends it to the encoded broadcast.
pub(crate) fn encode_pass_to(nodes: &[NodeId]) -> Bytes {
    let fingerprints: Vec<_> = nodes.iter().map(NodeId::fingerprint).collect();
    let mut encoded = Vec::new();
    encoding::fixed64::encode_packed(PASS_TO, &fingerprints, &mut encoded);
    encoded.into()
}

/// A broadcast of another publisher that this node passes on.
pub(crate) struct RelayedBroadcast {
    pub(crate) message: Arc<Broadcast>,
    /// The fingerprints of the nodes that should get it.
    pub(crate) pass_to: Vec<u64>,
    /// The message without this list.
    encoded: Bytes,
}

impl RelayedBroadcast {
    /// The same bytes with a new residence time, which includes the time on this node. In protobuf, the last value of a field is valid.
    pub(crate) fn encode(&self, now: Instant) -> Bytes {
        let mut encoded = Vec::with_capacity(self.encoded.len() + 11);
        encoded.extend_from_slice(&self.encoded);
        encoding::uint64::encode(RESIDENCE_US, &residence_us(self.message.accepted_at, now), &mut encoded);
        encoded.into()
    }
}

/// A decoded broadcast whose topic is not resolved yet. It borrows its texts, because the generated code would count a reference for each.
pub(crate) struct ReceivedBroadcast<'a> {
    encoded: &'a Bytes,
    topic: &'a [u8],
    event: &'a [u8],
    payload: &'a [u8],
    trace: &'a [u8],
    updates: &'a [u8],
    binary: bool,
    class: i32,
    stamp: Option<pb::Stamp>,
    residence_us: u64,
    more: u32,
    /// The position of the field `pass_to`, which is the last one.
    pass_to_at: Option<usize>,
}

impl<'a> ReceivedBroadcast<'a> {
    pub(crate) fn decode(encoded: &'a Bytes) -> Result<Self, WireError> {
        let mut read = Self {
            encoded,
            topic: &[],
            event: &[],
            payload: &[],
            trace: &[],
            updates: &[],
            binary: false,
            class: 0,
            stamp: None,
            residence_us: 0,
            more: 0,
            pass_to_at: None,
        };
        let rest = &mut &encoded[..];
        while !rest.is_empty() {
            if read.pass_to_at.is_some() {
                return Err(WireError::Field("pass_to"));
            }
            let field_at = encoded.len() - rest.len();
            let (field, kind) = encoding::decode_key(rest)?;
            let context = DecodeContext::default();
            match field {
                TOPIC => read.topic = read_bytes(kind, rest)?,
                EVENT => read.event = read_bytes(kind, rest)?,
                PAYLOAD => read.payload = read_bytes(kind, rest)?,
                TRACE => read.trace = read_bytes(kind, rest)?,
                UPDATES => read.updates = read_bytes(kind, rest)?,
                BINARY => encoding::bool::merge(kind, &mut read.binary, rest, context)?,
                CLASS => encoding::int32::merge(kind, &mut read.class, rest, context)?,
                STAMP => encoding::message::merge(kind, read.stamp.get_or_insert_default(), rest, context)?,
                RESIDENCE_US => encoding::uint64::merge(kind, &mut read.residence_us, rest, context)?,
                MORE => encoding::uint32::merge(kind, &mut read.more, rest, context)?,
                _ => {
                    encoding::skip_field(kind, field, rest, context)?;
                    read.pass_to_at = (field == PASS_TO).then_some(field_at);
                }
            }
        }
        Ok(read)
    }

    pub(crate) fn topic(&self) -> Result<&'a str, WireError> {
        std::str::from_utf8(self.topic).map_err(|_| WireError::Field("topic"))
    }

    /// Whether the message is a batch of updates, which has no topic of its own.
    pub(crate) fn is_batch(&self) -> bool {
        !self.updates.is_empty()
    }

    /// `now` is the time of arrival.
    pub(crate) fn to_batch(&self, now: Instant) -> Result<UpdateBatch, WireError> {
        batch::wire::decode(self.encoded.slice_ref(self.updates), self.accepted_at(now))
    }

    fn accepted_at(&self, arrived: Instant) -> Instant {
        arrived.checked_sub(Duration::from_micros(self.residence_us)).unwrap_or(arrived)
    }

    /// The message for other nodes, if it has to be passed on. `now` is the time of arrival.
    pub(crate) fn to_relayed(&self, now: Instant) -> Result<Option<RelayedBroadcast>, WireError> {
        let Some(at) = self.pass_to_at else { return Ok(None) };
        Ok(Some(RelayedBroadcast {
            message: Arc::new(self.to_broadcast(topic_from_wire(self.topic)?, now)?),
            pass_to: pb::Broadcast::decode(&self.encoded[at..])?.pass_to,
            encoded: self.encoded.slice(..at),
        }))
    }

    /// Converts the message to a broadcast of `topic`. `now` is the time of arrival.
    pub(crate) fn to_broadcast(&self, topic: Topic, now: Instant) -> Result<Broadcast, WireError> {
        let event = event_from_wire(self.event)?;
        let payload = self.encoded.slice_ref(self.payload);
        let payload = if self.binary { Payload::Binary(payload) } else { Payload::Json(payload) };
        let stamp = self.stamp.as_ref().map(stamp_from_wire).transpose()?;
        let accepted_at = self.accepted_at(now);
        let role = match pb::Class::try_from(self.class) {
            Ok(pb::Class::Lossless) => {
                let message = Broadcast::lossless(topic, event, payload, accepted_at);
                return Ok(match stamp {
                    Some(stamp) => message.stamped(stamp),
                    None => message,
                });
            }
            Ok(pb::Class::Update) => Role::Update,
            Ok(pb::Class::Snapshot) => Role::Snapshot,
            Ok(pb::Class::Status) => Role::Status,
            Ok(pb::Class::Unspecified) | Err(_) => return Err(WireError::Field("class")),
        };
        let stamp = stamp.ok_or(WireError::Field("stamp"))?;
        let mut message = Broadcast::latest(topic, event, payload, role, stamp, accepted_at);
        message.covers = self.more.saturating_add(1);
        message.trace = TraceContext::from_bytes(self.trace).map(Box::new);
        Ok(message)
    }
}

fn read_bytes<'a>(kind: WireType, rest: &mut &'a [u8]) -> Result<&'a [u8], WireError> {
    encoding::check_wire_type(WireType::LengthDelimited, kind)?;
    let length = usize::try_from(encoding::decode_varint(rest)?).ok();
    length.and_then(|length| rest.split_off(..length)).ok_or(WireError::Field("length"))
}

/// Decodes a broadcast if it has to be passed on.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn decode_relayed(bytes: &Bytes, now: Instant) -> Result<Option<RelayedBroadcast>, WireError> {
    ReceivedBroadcast::decode(bytes)?.to_relayed(now)
}

/// Decodes a broadcast whose topic may have no subscribers.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn decode_broadcast(bytes: &Bytes, now: Instant) -> Result<Broadcast, WireError> {
    let received = ReceivedBroadcast::decode(bytes)?;
    let topic = topic_from_wire(received.topic()?.as_bytes())?;
    received.to_broadcast(topic, now)
}

/// Nearly every message is an update, so its event name is shared.
fn event_from_wire(bytes: &[u8]) -> Result<Arc<str>, WireError> {
    if bytes == UPDATE.as_bytes() {
        return Ok(Arc::clone(&UPDATE));
    }
    std::str::from_utf8(bytes).map(Arc::from).map_err(|_| WireError::Field("event"))
}

/// On the wire, generation 1 means that the change replaces all earlier interest, and 0 that it adds to it.
pub(crate) fn encode_interest(InterestChange { reset, add, remove, unreachable }: &InterestChange) -> Bytes {
    let bytes = |topics: &[Topic]| topics.iter().map(|topic| Bytes::copy_from_slice(topic.as_bytes())).collect();
    let (add, remove) = (bytes(add), bytes(remove));
    let encoded = pb::Interest { generation: u64::from(*reset), add, remove, unreachable: unreachable.clone() };
    encoded.encode_to_vec().into()
}

/// An invalid topic is passed to `skip` and left out, so that the other topics of the message still get their messages.
pub(crate) fn decode_interest(bytes: &Bytes, skip: impl Fn(WireError)) -> Result<InterestChange, WireError> {
    let encoded = pb::Interest::decode(bytes.clone())?;
    let topics = |list: &[Bytes]| list.iter().filter_map(|text| topic_from_wire(text).map_err(&skip).ok()).collect();
    let add = topics(&encoded.add);
    let remove = topics(&encoded.remove);
    Ok(InterestChange { reset: encoded.generation != 0, add, remove, unreachable: encoded.unreachable })
}

fn topic_from_wire(bytes: &[u8]) -> Result<Topic, WireError> {
    let text = std::str::from_utf8(bytes).map_err(|_| WireError::Field("topic"))?;
    Topic::new(text).map_err(|_| WireError::Field("topic"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broadcast_round_trips() {
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 2, node: u64::MAX }, seq: 4 };
        let topic = Topic::new("ticker:EURUSD").unwrap();
        let payload = Payload::Json(Bytes::from_static(b"{\"bid\":\"1.10\"}"));
        let sent = Broadcast::latest(topic, "update".into(), payload, Role::Update, stamp, Instant::now());
        let bytes = encode_broadcast(&sent, Instant::now());
        assert_eq!(pb::Broadcast::decode(bytes.clone()).unwrap().encode_to_vec(), bytes);
        let got = decode_broadcast(&bytes, Instant::now()).unwrap();
        assert_eq!((&got.topic, &got.event, &got.payload), (&sent.topic, &sent.event, &sent.payload));
        assert_eq!((got.class, got.stamp), (sent.class, sent.stamp));
    }

    #[test]
    fn batch_has_the_bytes_of_the_generated_code() {
        let now = Instant::now();
        let stamp = Stamp { epoch: Epoch::LAST, seq: u64::MAX };
        let message = |size: usize| {
            let topic = Topic::new("t").unwrap();
            let payload = Payload::Binary(vec![7; size].into());
            let message = Broadcast::latest(topic, "e".into(), payload, Role::Snapshot, stamp, now);
            message.covering(u32::MAX - 1).traced(TraceContext::from_bytes(&[1; 24]))
        };
        let batch = [0, 1, 200, 3_000, 3_000, 70_000, 5].map(message);
        let mut encoder = BroadcastEncoder::new(batch.len(), now + Duration::from_millis(1));
        let encoded = batch.each_ref().map(|message| encoder.encode(message));
        for (sent, bytes) in batch.iter().zip(encoded) {
            let generated = pb::Broadcast::decode(bytes.clone()).unwrap();
            assert_eq!((&generated.payload, generated.residence_us), (sent.payload.bytes(), 1_000));
            assert_eq!(generated.encode_to_vec(), bytes);
            let got = decode_broadcast(&bytes, now).unwrap();
            assert_eq!((&got.payload, got.covers, got.stamp), (&sent.payload, sent.covers, sent.stamp));
            assert_eq!(got.trace.unwrap().to_bytes(), sent.trace.as_ref().unwrap().to_bytes());
            assert!(decode_broadcast(&bytes.slice(..bytes.len() - 1), now).is_err(), "the last field is cut");
        }
    }

    /// Nodes that pass messages on may be older than the publisher and the receiver, so they keep fields that they do not know.
    #[test]
    fn relayed_broadcast_keeps_its_bytes_and_counts_the_time_at_the_relay() {
        let (start, topic) = (Instant::now(), Topic::new("ticker:EURUSD").unwrap());
        let sent = Broadcast::latest(topic, "update".into(), Payload::empty(), Role::Update, Stamp::default(), start);
        let mut direct = encode_broadcast(&sent, start + Duration::from_millis(2)).to_vec();
        encoding::uint64::encode(100, &1, &mut direct);
        assert!(decode_relayed(&direct.clone().into(), start).unwrap().is_none());
        let followers = [NodeId::new("a", 1), NodeId::new("b", 1)];
        let to_relay = [&direct[..], &encode_pass_to(&followers)].concat().into();
        let arrived = start + Duration::from_secs(1);
        let relayed = decode_relayed(&to_relay, arrived).unwrap().unwrap();
        assert_eq!(relayed.pass_to, followers.map(|node| node.fingerprint()));
        let passed_on = relayed.encode(arrived + Duration::from_millis(3));
        assert!(passed_on.starts_with(&direct));
        let received = pb::Broadcast::decode(passed_on).unwrap();
        assert_eq!((received.residence_us, received.pass_to), (5_000, vec![]));
    }

    #[test]
    fn invalid_broadcast_is_rejected() {
        assert!(decode_broadcast(&Bytes::from_static(b"\xff\xff"), Instant::now()).is_err());
        assert!(matches!(decode_broadcast(&Bytes::new(), Instant::now()), Err(WireError::Field("class"))));
    }
}
