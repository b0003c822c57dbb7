//! An *edge node* serves the clients and devices of a remote *edge location*. It gets a single copy of each update from
//! the *core cluster*, over a network link that may be slow or unreliable. `docs/edge.md` describes it for users.
//!
//! This extension has both ends of that link. `edge_node` is active on a node with an `[edge]` table, and `links`
//! serves the edge nodes that connect to any other node. `edge-rules` has their rules and messages, without I/O.
//!
//! - The core cluster conflates the updates for each link, and sends only what the link can carry in time. The edge
//!   node keeps them in a mirror, from which it also serves its clients during an outage.
//! - [`relay`] carries the topics of which the edge node keeps no copy, such as rooms and order books.
//! - [`reads`] fetches bars, statistics and rankings from the core cluster, and caches them for an outage.
//! - Messages of devices wait in a queue on the edge node's disk. Receipts let the core cluster drop duplicates.
//! - The core cluster sends its rules, which limit the permissions that the edge node can grant.
//!
//! A node opens its [`EdgeNode`] first, because its market reads from it, and calls [`register`] when it is built.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod calls;
mod core_rules;
mod edge_node;
mod extension;
mod grpc;
mod last_release;
mod links;
mod metrics;
pub mod reads;
pub mod relay;
pub mod settings;
pub mod wire;

use std::{fmt::Debug, sync::Arc};

use tickwire_devices::messages::Devices;
use tickwire_node::Node;
use tickwire_shared::state::States;
use tickwire_state::{Records, Update};
use tokio::sync::watch;

use self::links::{EdgeLinks, LinkEnd};
pub use self::{edge_node::EdgeNode, extension::register};

/// The parts of a node whose data crosses a link, at either end.
#[derive(Debug, Clone)]
pub struct EdgeParts {
    pub node: Arc<Node>,
    pub devices: Arc<Devices>,
    pub states: Arc<States>,
    pub scripts: Arc<dyn EdgeScripts>,
}

/// What this extension needs to know about scripts. With this trait, the two extensions compile independently.
pub trait EdgeScripts: Debug + Send + Sync {
    /// Counts how often the node has loaded its scripts.
    fn loads(&self) -> watch::Receiver<u64>;

    /// Whether a script that edge nodes run uses this shared state.
    fn is_used_at_edge(&self, state: &str) -> bool;

    /// Reduces the catalog of all scripts to those that edge nodes run. `None` if the node has not loaded it yet.
    fn catalog_for_edge(&self, catalog: Update<Records>) -> Option<Update<Records>>;

    /// Whether scripts read permissions from this shared state.
    fn trusts(&self, state: &str) -> bool;
}
