//! The rules and messages between edge nodes and the core cluster.
//!
//! This crate has no sockets, no runtime and no clock. The crate `tickwire-edge` and the simulator give it events and
//! the time.
//!
//! - A core node has a [`FrameSender`] for each link. Updates wait in its [`SendQueue`], which conflates them while the
//!   link is busy, and leave as [`Frame`]s.
//! - The edge node reads the frames into its [`Mirror`], from which it serves its clients. [`Lag`] tells it when the
//!   link is too far behind.
//! - [`Uplinks`] decides when the edge node connects, and which of its links carries the updates.
//! - A [`Receipt`] lets the core cluster publish each queued message of an edge node once.

mod frame;
mod lag;
mod last_release;
mod message;
mod mirror;
mod mutation;
mod patch;
mod receipt;
mod rules;
mod send_queue;
mod sender;
mod uplinks;
mod wire;

pub use self::{
    frame::{Frame, FrameCodec, Malformed},
    lag::{Lag, PeerClock},
    message::{
        Batch, Call, Confirmation, CoreHeartbeat, EdgeHeartbeat, Follow, FromCore, FromEdge, Hello, Mark,
        QueuedMessage, SendLimits, SymbolChanges,
    },
    mirror::{Lookup, Mirror, Swept},
    mutation::EdgeMutation,
    receipt::{Receipt, Step, queue_of},
    rules::{Channel, Rules},
    send_queue::{Overflow, SendQueue},
    sender::{FrameSender, Next, ReceivedBytes},
    uplinks::{Action, HEARTBEAT_INTERVAL, HEARTBEAT_MAX, SILENCE_MAX, Uplinks, silence_max},
    wire::{CorePacket, EdgePacket, MESSAGE_BYTES_MAX, Parts},
};
