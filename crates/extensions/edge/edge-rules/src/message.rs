//! The messages between an edge node and the core cluster. `edge.proto` has their bytes.

use std::time::Duration;

use bytes::Bytes;
use tickwire_market::Symbol;
use tickwire_pubsub::{Pattern, Stamp, Topic};

use crate::Rules;

/// A message of an edge node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromEdge {
    /// The first message.
    Hello(Hello),
    /// Every second.
    Heartbeat(EdgeHeartbeat),
    /// Topics to follow, and the numbers of topics to leave. The first such message makes the link the active one.
    Interest(Vec<Follow>, Vec<u64>),
    /// A request to the core cluster.
    Call(Call),
    /// The response to a request of the core cluster.
    Answer(Call),
    /// Messages from the queue.
    Messages(Batch),
    /// Follows the hello: the interval at which both sides send heartbeats.
    Terms(Duration),
    /// The bytes of all frames that it has received on this link.
    Received(u64),
}

/// A message of the core cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromCore {
    /// Encoded [frames](crate::Frame).
    Frames(Bytes),
    /// The first message, and then every second.
    Heartbeat(CoreHeartbeat),
    /// When the link becomes active, and after each change.
    Rules(Rules),
    /// The symbols that the edge node may read.
    Symbols(SymbolChanges),
    /// An encoded update of a state.
    State(Topic, Bytes),
    /// The number of a topic that the core cluster does not send, and a code.
    Refusal(u64, String),
    /// A request to the edge node.
    Call(Call),
    /// The response to a request of the edge node.
    Answer(Call),
    /// The response to a [`Batch`].
    Confirmation(Confirmation),
    /// Precedes heartbeats and frames.
    Mark(Mark),
    /// Precedes the rules, and is repeated after each reload.
    Limits(SendLimits),
}

/// Lets an edge node work out how far behind the following messages are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// When it left the core node, counted from the start of the link.
    pub sent: Duration,
    /// How long updates had been waiting in the send queue by then.
    pub behind: Duration,
}

/// The core cluster refuses messages beyond these limits, so the edge node must not acknowledge them to its devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendLimits {
    /// The devices that the edge location may speak for.
    pub devices: Vec<Pattern>,
    /// The most bytes in the topic, the properties and the payload together.
    pub message_bytes: usize,
}

/// How an edge node introduces itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hello {
    /// Its name.
    pub node: String,
    /// Its version.
    pub release: String,
    /// Whether devices can connect to it.
    pub has_devices: bool,
    /// The shortest time between two updates of a symbol.
    pub interval: Duration,
}

/// The state of an edge node, for the operators of the core cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EdgeHeartbeat {
    /// The reading of its monotonic clock. The core node echoes it, which gives the round trip.
    pub sent: Duration,
    /// The round trip that it has measured.
    pub round_trip: Duration,
    /// How far its clock is ahead of the core cluster's.
    pub clock_ahead_us: i64,
    /// Its open sockets.
    pub sockets: u64,
    /// The messages in its queue.
    pub queued: u64,
}

/// The state of a core node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CoreHeartbeat {
    /// Its name.
    pub node: String,
    /// The number of nodes that it sees, itself included.
    pub nodes: u32,
    /// Whether it will stop soon.
    pub is_draining: bool,
    /// The time in the last heartbeat of the edge node, and how long ago that arrived.
    pub echo: Option<(Duration, Duration)>,
    /// Its time, in microseconds since the Unix epoch.
    pub unix_us: i64,
}

/// A topic that an edge node needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Follow {
    /// The number of the topic in frames.
    pub id: u64,
    /// The topic. It is not checked yet.
    pub topic: String,
    /// The stream position of the edge node's copy, if the topic is a shared state.
    pub have: Stamp,
}

/// A request or its response, encoded like those between the nodes of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The same in the request and its answer.
    pub number: u64,
    /// Whether it asks for trades, which the market serves itself.
    pub is_for_trades: bool,
    /// Empty in the response to a request that is unknown or refused.
    pub body: Bytes,
}

/// Consecutive messages from the queue of an edge node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The random id of the queue.
    pub queue: u64,
    /// The position of the first message.
    pub first: u64,
    /// Each is an encoded [`QueuedMessage`].
    pub messages: Vec<Bytes>,
}

/// A message in the queue of an edge node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedMessage {
    /// Its topic, with slashes.
    pub topic: String,
    /// Its content.
    pub payload: Bytes,
    /// Its properties of MQTT 5.
    pub properties: Bytes,
    /// Its level of QoS.
    pub qos: u32,
    /// Whether it is retained.
    pub retain: bool,
    /// When it expires, in microseconds since the Unix epoch.
    pub expires_us: Option<i64>,
    /// The random id of the edge node's run that queued it. `None` in a queue of 0.4.0.
    pub run: Option<u64>,
    /// When it was queued, by the clock of the edge node. `None` in a queue of 0.4.0.
    pub queued_us: Option<i64>,
}

/// The core cluster has handled a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Confirmation {
    /// The position after the batch.
    pub next: u64,
    /// How many of its messages were refused.
    pub refused: u64,
    /// The code of the last refusal.
    pub code: String,
    /// The topic of that message.
    pub topic: String,
}

/// Changes of a list of symbols.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SymbolChanges {
    /// Whether the receiver must clear its list first.
    pub is_reset: bool,
    /// The new symbols.
    pub added: Vec<Symbol>,
    /// The removed ones.
    pub removed: Vec<Symbol>,
}
