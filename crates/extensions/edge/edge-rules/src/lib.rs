//! The rules and messages between edge nodes and the core.
//!
//! This crate is internal. It has no sockets, no runtime and no clock: `server` and the simulator give it events and the time.
//!
//! A node of the core has an [`Outbox`] for each link, which merges updates and writes them as [`Frame`]s. The edge node reads these into its
//! [`Mirror`], from which it serves its clients. [`Uplinks`] decides which link carries the updates. A [`Receipt`] lets the core publish each message
//! of a site once.

mod frame;
mod lag;
mod message;
mod mirror;
mod mutation;
mod notice;
mod outbox;
mod patch;
mod receipt;
mod sender;
mod unstable;
pub use self::unstable::*;
mod uplinks;
mod wire;

pub use frame::{Frame, FrameCodec, Malformed};
pub use message::{
    Batch, Call, Confirmation, CoreHeartbeat, Follow, FromCore, FromSite, Hello, QueuedMessage, SiteHeartbeat,
    SymbolChanges,
};
pub use mirror::{Lookup, Mirror, Swept};
pub use mutation::EdgeMutation;
pub use outbox::{Outbox, Overflow};
pub use receipt::{Receipt, Step};
#[doc(inline)]
pub use tickwire_pubsub::Channel;
#[doc(inline)]
pub use tickwire_pubsub::Rules;
pub use uplinks::{Action, HEARTBEAT_INTERVAL, SILENCE_MAX, Uplinks};
pub use wire::{CorePacket, MESSAGE_BYTES_MAX, Parts, SitePacket};
