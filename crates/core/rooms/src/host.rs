//! The interface between the rooms and the program that runs them.

use std::{fmt, time::Instant};

use futures_util::future::BoxFuture;
use tickwire_pubsub::Topic;

use super::RoomEntry;

/// The server, or a simulator. No method may block or call the rooms.
pub trait Host: Send + Sync + fmt::Debug {
    /// The current time.
    fn now(&self) -> Now;

    /// Counts and logs an event.
    fn report(&self, event: RoomEvent<'_>);

    /// Reads the messages of a room from a database that all nodes share. The future must end soon, without messages if necessary.
    fn read_saved(&self, room: &Topic) -> BoxFuture<'static, Vec<RoomEntry>>;
}

/// One moment on both clocks.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// Monotonic time.
    pub instant: Instant,
    /// Microseconds since the Unix epoch.
    pub unix_us: i64,
}

/// Something that operators should know.
#[derive(Debug, Clone, Copy)]
pub enum RoomEvent<'a> {
    /// The number of rooms with a history has changed to this one.
    Counted(usize),
    /// A history has lost messages because of a limit.
    Shortened {
        /// The room.
        room: &'a Topic,
        /// The limit.
        limit: HistoryLimit,
        /// The number of messages.
        messages: usize,
    },
    /// This many saved messages did not fit into the memory.
    NotRestored(usize),
    /// A message from another node did not fit into the queue. The room fetches it later.
    RelayFull,
    /// A message from another node on this internal topic cannot be decoded.
    RelayUnreadable(&'a Topic),
    /// Members must join again.
    Interrupted {
        /// The reason.
        cause: Interruption,
        /// The number of members.
        members: usize,
    },
}

/// A limit of [`RoomBounds`](super::RoomBounds) that can make a history shorter than its setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryLimit {
    /// The size of one history.
    RoomBytes,
    /// The size of all histories of the node.
    NodeBytes,
    /// The number of rooms with a history.
    Rooms,
}

/// Why members must join again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// A message has arrived whose position is before one that the members have got.
    Late,
    /// A message is missing, and no history has it in a form that can be delivered.
    Gap,
    /// Too many messages wait for a missing one.
    Backlog,
    /// The link to a node was down, so messages of rooms without a history may be missing.
    Link,
    /// Another node has dropped messages of a room without a history.
    Dropped,
}

impl Interruption {
    /// All causes.
    pub const ALL: [Self; 5] = [Self::Late, Self::Gap, Self::Backlog, Self::Link, Self::Dropped];

    /// The cause as a metric label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Late => "late",
            Self::Gap => "gap",
            Self::Backlog => "backlog",
            Self::Link => "link",
            Self::Dropped => "dropped",
        }
    }
}

/// A result that is available at once, or after other nodes have answered.
pub enum MaybeReady<T> {
    /// The result.
    Ready(T),
    /// Resolves to the result within a few seconds. Dropping it only discards the result.
    Waiting(BoxFuture<'static, T>),
}

impl<T> MaybeReady<T> {
    /// Waits for the result.
    pub async fn wait(self) -> T {
        match self {
            Self::Ready(result) => result,
            Self::Waiting(result) => result.await,
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for MaybeReady<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready(result) => f.debug_tuple("Ready").field(result).finish(),
            Self::Waiting(_) => f.write_str("Waiting"),
        }
    }
}
