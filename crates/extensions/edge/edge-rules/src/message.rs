//! The messages between an edge node and the core. `edge.proto` has their bytes.

use std::time::Duration;

use bytes::Bytes;
use tickwire_market::Symbol;
use tickwire_pubsub::{Rules, Stamp, Topic};

/// A message of an edge node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromSite {
    /// The first message.
    Hello(Hello),
    /// Every second.
    Heartbeat(SiteHeartbeat),
    /// Topics to follow, and the numbers of topics to leave. The first one makes the link the active one.
    Interest(Vec<Follow>, Vec<u64>),
    /// A request to the core.
    Call(Call),
    /// The answer to a request of the core.
    Answer(Call),
    /// Messages from the queue.
    Messages(Batch),
}

/// A message of the core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromCore {
    /// Encoded [frames](crate::Frame).
    Frames(Bytes),
    /// The first message, and then every second.
    Heartbeat(CoreHeartbeat),
    /// When the link becomes active, and after each change.
    Rules(Rules),
    /// The symbols that the site may read.
    Symbols(SymbolChanges),
    /// An encoded update of a state.
    State(Topic, Bytes),
    /// The number of a topic that the core does not send, and a code.
    Refusal(u64, String),
    /// A request to the edge node.
    Call(Call),
    /// The answer to a request of the edge node.
    Answer(Call),
    /// The answer to a [`Batch`].
    Confirmation(Confirmation),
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

/// The state of an edge node, for the operators of the core.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SiteHeartbeat {
    /// Its monotonic time. The core returns it.
    pub sent: Duration,
    /// The round trip that it has measured.
    pub round_trip: Duration,
    /// How far its clock is ahead of the core's.
    pub clock_ahead_us: i64,
    /// Its open sockets.
    pub sockets: u64,
    /// The messages in its queue.
    pub queued: u64,
}

/// The state of a node of the core.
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
    /// Its clock.
    pub unix_us: i64,
}

/// A topic that an edge node needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Follow {
    /// The number of the topic in frames.
    pub id: u64,
    /// The topic. It is not checked yet.
    pub topic: String,
    /// The position of the node's copy of a state.
    pub have: Stamp,
}

/// A request or its answer, in the encoding of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The same in the request and its answer.
    pub number: u64,
    /// Whether it is for the market, which has the trades.
    pub is_for_trades: bool,
    /// Empty in the answer to a request that is unknown or refused.
    pub body: Bytes,
}

/// Messages of a site whose positions follow each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The random number of the queue.
    pub queue: u64,
    /// The position of the first message.
    pub first: u64,
    /// Each is an encoded [`QueuedMessage`].
    pub messages: Vec<Bytes>,
}

/// A message in the queue of a site.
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
}

/// The core has handled a batch.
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
    /// Whether the list begins again.
    pub is_reset: bool,
    /// The new symbols.
    pub added: Vec<Symbol>,
    /// The removed ones.
    pub removed: Vec<Symbol>,
}
