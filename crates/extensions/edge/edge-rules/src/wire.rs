//! Converts the messages between an edge node and the core cluster to protobuf and back.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_market::Symbol;
use tickwire_proto::mesh::v1::{self as pb, from_core::Body as CoreBody, from_site::Body as EdgeBody};
use tickwire_pubsub::{
    Pattern, Stamp, Topic,
    wire::{stamp_from_wire, stamp_to_wire},
};

use crate::{
    Batch, Call, Channel, Confirmation, CoreHeartbeat, EdgeHeartbeat, Follow, FromCore, FromEdge, Hello, Malformed,
    Mark, QueuedMessage, Rules, SendLimits, SymbolChanges, last_release,
};

/// A message of an edge node in protobuf.
pub type EdgePacket = pb::FromSite;

/// A message of the core cluster in protobuf, or a part of one.
pub type CorePacket = pb::FromCore;

/// The largest message of the core cluster. A state has up to 48 MiB.
pub const MESSAGE_BYTES_MAX: usize = 128 << 20;

const EDGE_MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Large messages travel in parts, because each part shows that the link is alive. At 64 kbit/s, one takes two seconds.
const PART_BYTES: usize = 16 << 10;

/// The capability of edge nodes that take commands.
const DEVICES: &str = "devices";

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn unless_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn parse_patterns(texts: &[String]) -> Option<Vec<Pattern>> {
    texts.iter().map(|text| text.parse().ok()).collect()
}

fn call_to_wire(Call { number, is_for_trades, body }: Call) -> pb::EdgeCall {
    pb::EdgeCall { number, trades: is_for_trades, body }
}

fn call_from_wire(pb::EdgeCall { number, trades, body }: pb::EdgeCall) -> Call {
    Call { number, is_for_trades: trades, body }
}

impl FromEdge {
    /// The message for the link.
    #[must_use]
    pub fn into_packet(self) -> EdgePacket {
        let body = match self {
            Self::Hello(Hello { node, release, has_devices, interval }) => {
                let capabilities = has_devices.then_some(DEVICES).into_iter().chain([last_release::SIGNED_PRICES]);
                let capabilities = capabilities.map(str::to_owned).collect();
                EdgeBody::Hello(pb::SiteHello { node, release, capabilities, interval_us: micros(interval) })
            }
            Self::Heartbeat(EdgeHeartbeat { sent, round_trip, clock_ahead_us, sockets, queued }) => {
                let sent_us = micros(sent).max(1);
                let round_trip_us = micros(round_trip);
                EdgeBody::Heartbeat(pb::SiteHeartbeat { sent_us, round_trip_us, clock_ahead_us, sockets, queued })
            }
            Self::Interest(follow, leave) => {
                let to_wire = |Follow { id, topic, have }| {
                    let have = (have != Stamp::default()).then(|| stamp_to_wire(have));
                    pb::site_interest::Follow { id, topic, have }
                };
                EdgeBody::Interest(pb::SiteInterest { follow: follow.into_iter().map(to_wire).collect(), leave })
            }
            Self::Call(call) => EdgeBody::Call(call_to_wire(call)),
            Self::Answer(call) => EdgeBody::Answer(call_to_wire(call)),
            Self::Messages(Batch { queue, first, messages }) => {
                EdgeBody::Messages(pb::SiteMessages { queue, first, messages })
            }
            Self::Terms(heartbeat) => EdgeBody::Terms(pb::SiteTerms { heartbeat_ms: micros(heartbeat) / 1_000 }),
            Self::Received(bytes) => EdgeBody::Received(bytes),
        };
        EdgePacket { body: Some(body) }
    }

    /// `None` for a part, and for a message of a later version.
    #[must_use]
    pub fn from_packet(packet: EdgePacket) -> Option<Self> {
        Some(match packet.body? {
            EdgeBody::Hello(pb::SiteHello { node, release, capabilities, interval_us }) => {
                let has_devices = capabilities.iter().any(|capability| capability == DEVICES);
                Self::Hello(Hello { node, release, has_devices, interval: Duration::from_micros(interval_us) })
            }
            EdgeBody::Heartbeat(pb::SiteHeartbeat { sent_us, round_trip_us, clock_ahead_us, sockets, queued }) => {
                let sent = Duration::from_micros(sent_us);
                let round_trip = Duration::from_micros(round_trip_us);
                Self::Heartbeat(EdgeHeartbeat { sent, round_trip, clock_ahead_us, sockets, queued })
            }
            EdgeBody::Interest(pb::SiteInterest { follow, leave }) => {
                let from_wire = |pb::site_interest::Follow { id, topic, have }| Follow {
                    id,
                    topic,
                    have: have.and_then(|have| stamp_from_wire(&have).ok()).unwrap_or_default(),
                };
                Self::Interest(follow.into_iter().map(from_wire).collect(), leave)
            }
            EdgeBody::Call(call) => Self::Call(call_from_wire(call)),
            EdgeBody::Answer(call) => Self::Answer(call_from_wire(call)),
            EdgeBody::Messages(pb::SiteMessages { queue, first, messages }) => {
                Self::Messages(Batch { queue, first, messages })
            }
            EdgeBody::Terms(terms) => Self::Terms(Duration::from_millis(terms.heartbeat_ms)),
            EdgeBody::Received(bytes) => Self::Received(bytes),
            EdgeBody::Part(_) => return None,
        })
    }
}

impl FromCore {
    /// The message for the link. A large one has several parts.
    #[must_use]
    pub fn into_packets(self) -> Vec<CorePacket> {
        if last_release::needs_single_packet(&self) {
            return vec![self.into_packet()];
        }
        split(self.into_packet(), |part| CorePacket { body: Some(CoreBody::Part(part)) })
    }

    /// Appends the message with its length, for a file.
    pub fn save(self, out: &mut Vec<u8>) {
        out.extend(self.into_packet().encode_length_delimited_to_vec());
    }

    /// Reads the messages of a file.
    ///
    /// # Errors
    /// If it is damaged.
    pub fn load(mut file: Bytes) -> Result<Vec<Self>, Malformed> {
        let mut messages = Vec::new();
        while !file.is_empty() {
            messages.extend(Self::from_packet(CorePacket::decode_length_delimited(&mut file).map_err(|_| Malformed)?)?);
        }
        Ok(messages)
    }

    fn into_packet(self) -> CorePacket {
        let names = |symbols: Vec<Symbol>| symbols.iter().map(ToString::to_string).collect();
        let body = match self {
            Self::Frames(frames) => CoreBody::Frames(frames),
            Self::Heartbeat(CoreHeartbeat { node, nodes, is_draining, echo, unix_us }) => {
                let (echo_us, held_us) = echo.map_or((0, 0), |(sent, held)| (micros(sent), micros(held)));
                let draining = is_draining;
                let capabilities = Vec::new();
                CoreBody::Heartbeat(pb::CoreHeartbeat {
                    node,
                    nodes,
                    draining,
                    echo_us,
                    held_us,
                    unix_us,
                    capabilities,
                })
            }
            Self::Rules(rules) => CoreBody::Rules(rules_to_wire(rules)),
            Self::Symbols(SymbolChanges { is_reset, added, removed }) => {
                CoreBody::Symbols(pb::CoreSymbols { reset: is_reset, added: names(added), removed: names(removed) })
            }
            Self::State(topic, update) => CoreBody::State(pb::CoreState { topic: topic.to_string(), update }),
            Self::Refusal(id, code) => CoreBody::Refusal(pb::CoreRefusal { id, code }),
            Self::Call(call) => CoreBody::Call(call_to_wire(call)),
            Self::Answer(call) => CoreBody::Answer(call_to_wire(call)),
            Self::Confirmation(Confirmation { next, refused, code, topic }) => {
                CoreBody::Receipt(pb::CoreReceipt { next, refused, code, topic })
            }
            Self::Mark(Mark { sent, behind }) => {
                CoreBody::Mark(pb::CoreMark { sent_ms: micros(sent) / 1_000, behind_ms: micros(behind) / 1_000 })
            }
            Self::Limits(SendLimits { devices, message_bytes }) => CoreBody::Limits(pb::CoreLimits {
                devices: devices.iter().map(ToString::to_string).collect(),
                message_bytes: message_bytes as u64,
            }),
        };
        CorePacket { body: Some(body) }
    }

    fn from_packet(packet: CorePacket) -> Result<Option<Self>, Malformed> {
        // Invalid names are skipped, because a later release may allow more characters.
        let symbols = |names: Vec<String>| names.iter().filter_map(|name| Symbol::new(name).ok()).collect();
        let Some(body) = packet.body else { return Ok(None) };
        Ok(Some(match body {
            CoreBody::Frames(frames) => Self::Frames(frames),
            CoreBody::Heartbeat(pb::CoreHeartbeat { node, nodes, draining, echo_us, held_us, unix_us, .. }) => {
                let echo = (echo_us > 0).then(|| (Duration::from_micros(echo_us), Duration::from_micros(held_us)));
                Self::Heartbeat(CoreHeartbeat { node, nodes, is_draining: draining, echo, unix_us })
            }
            CoreBody::Rules(rules) => Self::Rules(rules_from_wire(rules).ok_or(Malformed)?),
            CoreBody::Symbols(pb::CoreSymbols { reset, added, removed }) => {
                Self::Symbols(SymbolChanges { is_reset: reset, added: symbols(added), removed: symbols(removed) })
            }
            CoreBody::State(state) => Self::State(Topic::new(&state.topic).map_err(|_| Malformed)?, state.update),
            CoreBody::Refusal(pb::CoreRefusal { id, code }) => Self::Refusal(id, code),
            CoreBody::Call(call) => Self::Call(call_from_wire(call)),
            CoreBody::Answer(call) => Self::Answer(call_from_wire(call)),
            CoreBody::Receipt(pb::CoreReceipt { next, refused, code, topic }) => {
                Self::Confirmation(Confirmation { next, refused, code, topic })
            }
            CoreBody::Mark(mark) => Self::Mark(Mark {
                sent: Duration::from_millis(mark.sent_ms),
                behind: Duration::from_millis(mark.behind_ms),
            }),
            CoreBody::Limits(limits) => {
                let Some(devices) = parse_patterns(&limits.devices) else { return Ok(None) };
                let message_bytes = limits.message_bytes.try_into().unwrap_or(usize::MAX);
                Self::Limits(SendLimits { devices, message_bytes })
            }
            CoreBody::Part(_) => return Err(Malformed),
        }))
    }
}

/// Joins the parts of large messages.
#[derive(Debug, Default)]
pub struct Parts(BytesMut);

impl Parts {
    /// `None` if the message is not complete yet, or is one of a later version.
    ///
    /// # Errors
    /// If the message is malformed or too large.
    pub fn read(&mut self, packet: CorePacket) -> Result<Option<FromCore>, Malformed> {
        let Some(CoreBody::Part(part)) = &packet.body else { return FromCore::from_packet(packet) };
        self.join(part, MESSAGE_BYTES_MAX)?.map_or(Ok(None), FromCore::from_packet)
    }

    /// The same for a packet of an edge node.
    ///
    /// # Errors
    /// If the message is malformed or has more than 4 MiB.
    pub fn read_from_edge(&mut self, packet: EdgePacket) -> Result<Option<FromEdge>, Malformed> {
        let Some(EdgeBody::Part(part)) = &packet.body else { return Ok(FromEdge::from_packet(packet)) };
        Ok(self.join(part, EDGE_MESSAGE_BYTES_MAX)?.and_then(FromEdge::from_packet))
    }

    fn join<P: prost::Message + Default>(&mut self, part: &pb::EdgePart, limit: usize) -> Result<Option<P>, Malformed> {
        if self.0.len() + part.bytes.len() > limit {
            return Err(Malformed);
        }
        self.0.extend_from_slice(&part.bytes);
        part.last.then(|| P::decode(std::mem::take(&mut self.0).freeze()).map_err(|_| Malformed)).transpose()
    }

    /// The parts of a packet of an edge node. A small one stays as it is.
    #[must_use]
    pub fn of_edge(packet: EdgePacket) -> Vec<EdgePacket> {
        split(packet, |part| EdgePacket { body: Some(EdgeBody::Part(part)) })
    }
}

fn split<P: prost::Message>(packet: P, wrap: impl Fn(pb::EdgePart) -> P) -> Vec<P> {
    if packet.encoded_len() <= PART_BYTES {
        return vec![packet];
    }
    let mut rest = Bytes::from(packet.encode_to_vec());
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let bytes = rest.split_to(rest.len().min(PART_BYTES));
        parts.push(wrap(pb::EdgePart { bytes, last: rest.is_empty() }));
    }
    parts
}

fn rules_to_wire(rules: Rules) -> pb::CoreRules {
    let texts = |patterns: &[Pattern]| patterns.iter().map(ToString::to_string).collect();
    let channel = |channel: Channel| pb::core_rules::Channel {
        pattern: channel.pattern.to_string(),
        kind: channel.kind,
        join: channel.join,
        write: channel.write,
        guard: channel.guard.unwrap_or_default(),
        tick_us: micros(channel.tick),
        offline_messages: channel.offline_messages as u64,
    };
    pb::CoreRules {
        channels: rules.channels.into_iter().map(channel).collect(),
        anonymous_read: rules.anonymous_read,
        anonymous_write: rules.anonymous_write,
        rights_script: rules.permissions_script.unwrap_or_default(),
        trade_topics: last_release::TRADE_TOPICS,
        allow: texts(&rules.allow),
        publish: texts(&rules.publish),
    }
}

/// Fails rather than skip a rule, because the next matching rule might allow more.
fn rules_from_wire(rules: pb::CoreRules) -> Option<Rules> {
    let channel = |channel: pb::core_rules::Channel| {
        Some(Channel {
            pattern: channel.pattern.parse().ok()?,
            kind: channel.kind,
            join: channel.join,
            write: channel.write,
            guard: unless_empty(channel.guard),
            tick: Duration::from_micros(channel.tick_us),
            offline_messages: channel.offline_messages.try_into().ok()?,
        })
    };
    Some(Rules {
        channels: rules.channels.into_iter().map(channel).collect::<Option<_>>()?,
        anonymous_read: rules.anonymous_read,
        anonymous_write: rules.anonymous_write,
        permissions_script: unless_empty(rules.rights_script),
        allow: parse_patterns(&rules.allow)?,
        publish: parse_patterns(&rules.publish)?,
    })
}

impl QueuedMessage {
    /// Its bytes, which are the same on disk and on the link.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let message = pb::SiteMessage {
            topic: self.topic,
            payload: self.payload,
            properties: self.properties,
            qos: self.qos,
            retain: self.retain,
            expires_us: self.expires_us.unwrap_or(0),
            run: self.run.unwrap_or(0),
            queued_us: self.queued_us.unwrap_or(0),
        };
        message.encode_to_vec()
    }

    /// `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: Bytes) -> Option<Self> {
        let message = pb::SiteMessage::decode(bytes).ok()?;
        Some(Self {
            topic: message.topic,
            payload: message.payload,
            properties: message.properties,
            qos: message.qos,
            retain: message.retain,
            expires_us: (message.expires_us != 0).then_some(message.expires_us),
            run: (message.run != 0).then_some(message.run),
            queued_us: (message.queued_us != 0).then_some(message.queued_us),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_message_arrives_in_parts() {
        let message = FromCore::State(Topic::new("state:a").unwrap(), vec![7; 3 * PART_BYTES].into());
        let mut parts = Parts::default();
        let read: Vec<_> = message.clone().into_packets().into_iter().map(|part| parts.read(part).unwrap()).collect();
        assert_eq!(read, [None, None, None, Some(message)]);
    }

    #[test]
    fn large_message_of_an_edge_node_arrives_in_parts_up_to_the_limit() {
        let batch = |bytes| FromEdge::Messages(Batch { queue: 1, first: 2, messages: vec![vec![7; bytes].into()] });
        let read = |message: FromEdge| {
            let mut parts = Parts::default();
            let read = Parts::of_edge(message.into_packet()).into_iter().map(|part| parts.read_from_edge(part));
            read.collect::<Result<Vec<_>, _>>()
        };
        assert_eq!(read(batch(PART_BYTES)), Ok(vec![None, Some(batch(PART_BYTES))]));
        assert_eq!(read(batch(EDGE_MESSAGE_BYTES_MAX)), Err(Malformed));
    }

    /// Later versions must read the files and queues of this one.
    #[test]
    fn saved_bytes_of_the_first_format_are_read() {
        let file = b"\x23\x1a\x21\x0a\x14\x0a\x02t*\x12\x06ticker\x1a\x06anyone\x10\x01\x32\x03ta*\x3a\x02p*";
        let [FromCore::Rules(rules)] = &FromCore::load(Bytes::from_static(file)).unwrap()[..] else { panic!() };
        assert_eq!((&*rules.channels[0].kind, &*rules.channels[0].join), ("ticker", "anyone"));
        assert!(rules.anonymous_read && rules.allow[0].matches("tax") && rules.publish[0].matches("p:1"));
        assert_eq!(FromCore::load(Bytes::from_static(&file[..20])), Err(Malformed));
        let message = QueuedMessage::decode(Bytes::from_static(b"\x0a\x03a/b\x12\x0221\x20\x01")).unwrap();
        assert_eq!((&*message.topic, &message.payload[..], message.qos), ("a/b", &b"21"[..], 1));
        assert_eq!((message.run, message.queued_us), (None, None));
    }
}
