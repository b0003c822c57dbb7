//! The interface to other nodes: [`Peers`] sends to them, and [`Inbound`] receives from them.

use std::{fmt::Debug, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::{NodeId, View};

/// An ordered stream of messages to one peer. A lane never waits for the lanes after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// Interest, claims and snapshots. They must not overtake each other.
    Control,
    /// Presence changes.
    Presence,
    /// Quotes for their owner, and symbols that move to another owner. They are acknowledged, and never dropped without an error.
    Ingest,
    /// Broadcasts for the peer's subscribers.
    Publish,
    /// Replicas and anti-entropy.
    Bulk,
}

impl Lane {
    /// All lanes, the most urgent one first.
    pub const ALL: [Self; 5] = [Self::Control, Self::Presence, Self::Ingest, Self::Publish, Self::Bulk];

    /// The name of the lane as a metric label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Presence => "presence",
            Self::Ingest => "ingest",
            Self::Publish => "publish",
            Self::Bulk => "bulk",
        }
    }
}

/// A component of a node. It exchanges messages only with the same component on other nodes, in its own format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Part {
    /// Interest and broadcasts.
    PubSub,
    /// Owners, quotes and snapshots.
    Market,
    /// The clients on each topic.
    Presence,
    /// Requests of the server: long-polling sessions, disconnects and rooms.
    Server,
}

/// The reason why a message was not queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// There is no link to that node.
    #[error("there is no link to the node")]
    Unknown,
    /// The lane to that node is full.
    #[error("the queue for the node is full")]
    Full,
}

/// The reason why a request got no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// There is no link to that node, or it broke before the answer arrived. The node may have handled the request.
    #[error("the node cannot be reached")]
    Unreachable,
    /// The lane to that node is full. The request was not sent.
    #[error("the queue for the node is full")]
    Full,
    /// No answer arrived before the deadline. The node may have handled the request, or may still do so.
    #[error("the node did not answer before the deadline")]
    Timeout,
}

/// Sends messages and requests to other nodes.
///
/// While a link lasts, messages and requests of one lane to one node arrive once and in the order of the calls. If the link breaks, those that were
/// on their way may or may not have arrived.
pub trait Peers: Send + Sync + Debug {
    /// The nodes with a working link.
    fn nodes(&self) -> Vec<NodeId>;

    /// Whether there is a working link to a node.
    fn is_linked(&self, node: &NodeId) -> bool {
        self.nodes().contains(node)
    }

    /// Whether there will never be another node.
    fn never_has_peers(&self) -> bool {
        false
    }

    /// Queues a message and returns at once.
    ///
    /// # Errors
    /// If there is no link to the node, or the lane is full. The message is then dropped, and the caller counts it.
    fn send(&self, to: &NodeId, lane: Lane, part: Part, message: Bytes) -> Result<(), SendError>;

    /// Whether the link to a node carries several updates in one message. Otherwise they are sent one by one.
    fn carries_batches(&self, node: &NodeId) -> bool {
        let _ = node;
        false
    }

    /// Queues such a batch in [`Lane::Publish`]. It takes as much room as its updates would take one by one.
    ///
    /// # Errors
    /// As for [`Peers::send`].
    fn send_batch(&self, to: &NodeId, message: Bytes, updates: usize) -> Result<(), SendError> {
        let _ = updates;
        self.send(to, Lane::Publish, Part::PubSub, message)
    }

    /// Queues a request at once, in the order of the calls. The future resolves to the answer. Dropping the future discards the answer, not the
    /// request.
    fn request(
        &self,
        to: &NodeId,
        lane: Lane,
        part: Part,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>>;

    /// The zone of a linked node that passes broadcasts on to other nodes. `None` if the node is not ready.
    fn relay_zone(&self, node: &NodeId) -> Option<Arc<str>> {
        let _ = node;
        None
    }

    /// A number that differs between nodes. A publisher chooses its relays by it. Otherwise, all publishers would burden the same nodes.
    fn relay_seed(&self) -> u64 {
        0
    }

    /// Whether a node runs the last release, and so lacks the requests that were added since.
    fn is_last_release(&self, node: &NodeId) -> bool {
        let _ = node;
        false
    }

    /// How much longer than usual the messages of a node are on their way now.
    fn delay_from(&self, node: &NodeId) -> Duration {
        let _ = node;
        Duration::ZERO
    }

    /// Breaks the link to a node soon and reconnects. Call it if a message that must not be lost did not fit into a lane: the complete state is sent
    /// again on the new link.
    fn relink(&self, peer: &NodeId);
}

/// A message from a peer after which nothing can be trusted, so the link is broken and made again.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ProtocolViolation(pub String);

/// Receives the events of a node's links. The calls for one peer and lane are made one after the other, in order. They must not block.
pub trait Inbound: Send + Sync {
    /// A link to a peer is up, in both directions. Called before any message of this link.
    fn linked(&self, peer: &NodeId);

    /// The link is broken. Called after all messages of this link.
    fn unlinked(&self, peer: &NodeId);

    /// Takes messages in order.
    ///
    /// # Errors
    /// If the link must be broken. The server never asks for that: it skips messages that it cannot decode.
    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation>;

    /// Handles a request. It must take effect before this returns, or at least in the order of the calls. The future only delivers the answer.
    fn request(&self, from: &NodeId, lane: Lane, part: Part, request: Bytes) -> BoxFuture<'static, Bytes>;

    /// The set of live nodes has changed, or the state of a member.
    fn view_changed(&self, view: &Arc<View>);

    /// This node did not run for a while, for example because its virtual machine was paused. Other nodes may have declared it dead.
    fn resumed(&self, paused_for: Duration) {
        let _ = paused_for;
    }

    /// The age from which a price is not live. A link ends before it delivers one that is so late.
    fn stale_after(&self) -> Duration {
        Duration::MAX
    }
}
