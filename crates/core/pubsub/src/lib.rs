//! Publish/subscribe inside a node and between nodes.
//!
//! Start from [`PubSub`], the hub of a node, and [`Broadcast`], the message that it delivers to every subscribed [`Sink`]. A sink is either a worker
//! with thousands of sockets, or a [`ReaderHub`] with thousands of readers that each run in their own task. This crate and the crates on top of it
//! reach other nodes only through the traits [`Peers`] and [`Members`], so they contain no networking.
//!
//! The crate does not know the meaning of payloads, how sockets are written, or how nodes find each other.

mod announcements;
mod backlog;
mod batch;
mod broadcast;
mod cadence;
mod conflate;
mod crashes;
mod dense_map;
mod disconnects;
mod drops;
mod fanout;
#[cfg(feature = "testing")]
mod fixtures;
mod interest;
pub mod json;
mod kept_value;
mod members;
pub mod metrics;
mod node;
mod pattern;
mod peers;
mod publications;
mod readers;
mod recipients;
mod registry;
mod relay;
mod relay_tree;
mod reorder;
pub mod requests;
mod routes;
mod shard_batches;
mod stamp;
mod status;
pub mod testing;
mod ticks;
mod topic;
mod trace;
mod wakeups;
pub mod wire;

pub use batch::{BatchMutation, UpdateBatch};
pub use broadcast::{
    Broadcast, Class, FRAME_SLOTS, FrameSlot, MergedUpdates, OriginId, Payload, RARE_FRAME_SLOTS, Role,
};
pub use cadence::{Cadence, TickTime};
pub use conflate::{Cursor, Track};
pub use crashes::CrashBudget;
pub use dense_map::{DenseMap, places_of, preload};
pub use disconnects::{DISCONNECTS_KEPT, DisconnectLog, DisconnectMutation, PastDisconnect, RecentDisconnects};
pub use drops::{DroppedTopics, Drops};
#[cfg(feature = "testing")]
pub use fixtures::batch_of;
pub use interest::InterestTable;
pub use members::{Member, MemberState, Members, View};
pub use node::{LoneNode, NodeId};
pub use pattern::{BadPattern, Pattern, PatternError};
pub use peers::{Inbound, Lane, Part, Peers, ProtocolViolation, RequestError, SendError};
pub use publications::{Checkpoint, PublicationList};
pub use readers::{Delivery, ReaderEnd, ReaderHub, ReaderQueue, ReaderSubscription};
pub use recipients::{KeyedUpdate, Recipients, SubscriptionKey};
pub use registry::{BatchSink, Busy, Pressure, PubSub, Sink, SinkId, Subscription};
pub use shard_batches::ShardBatches;
pub use stamp::{Epoch, EpochClock, EpochTag, Stamp, mix};
pub use status::LastStatus;
pub use ticks::{align_ticks, ticks_every};
pub use topic::{Topic, TopicError};
pub use trace::{TraceContext, TracedDelivery, Tracer};
pub use wakeups::{HeldWakeups, wake_sink};
