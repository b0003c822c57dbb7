//! Presence: the clients on each topic, in the whole cluster.
//!
//! Start from [`Presence`]. [`Presence::track`] adds an entry for a key, usually a user, to a topic, and returns a [`PresenceGuard`]. The entry
//! exists as long as the guard. Every node knows the entries of all nodes. It sends the changes of a topic to its own subscribers
//! (`presence_diff`), and returns the current entries from memory ([`Presence::roster`]).
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
//! use std::sync::Arc;
//!
//! use tickwire_presence::{Presence, PresenceConfig};
//! use tickwire_pubsub::{LoneNode, NodeId, PubSub, Topic};
//!
//! let node = Arc::new(LoneNode::new(NodeId::new("a", 1)));
//! let presence = Presence::new(node.clone(), node.clone(), PubSub::new(node), PresenceConfig::default());
//! let lobby = Topic::new("lobby")?;
//! let anna = presence.track(&lobby, "user:123", &serde_json::json!({"device": "web"}))?;
//! assert_eq!(presence.count(&lobby).keys, 1);
//! drop(anna);
//! assert_eq!(presence.count(&lobby).keys, 0);
//! # Ok::<(), Box<dyn std::error::Error>>(()) })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Only the node of the guard creates and removes an entry. `journal` has the node's own entries, and `replica` has those of another node. Both are
//! pure. This crate does not depend on sockets or channels.

mod entry;
mod journal;
pub mod metrics;
mod occupancy;
mod peer_replicas;
mod pending;
mod replica;
mod roster;
mod session_limit;
mod tracker;
mod wire;

pub use entry::{BadEntry, Entry};
pub use occupancy::PREFIX as OCCUPANCY_PREFIX;
pub use roster::{Count, Roster};
pub use session_limit::{
    Allowance, ConnectionId, Excess, OnLimit, Precedence, SESSION_OVERLAP, SessionAnswer, SessionCheck, SessionLimit,
    SessionMutation, SessionQuery, UserConnection,
};
pub use tracker::{Presence, PresenceConfig, PresenceGuard, filter_occupancy};
