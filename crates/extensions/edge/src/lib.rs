//! An edge node serves the clients of a remote location, a *site*, over one slow or unreliable link to the core cluster.
//!
//! [`EdgeNode`] is this node at a site, and [`SiteLinks`] serves the edge nodes that have dialled this node of the core cluster. The crate `edge` has
//! their rules and messages, without sockets or a clock.
//!
//! - The core cluster conflates updates for each link, and sends only what the link can carry in time. The site keeps them in a mirror, from which it
//!   answers during an outage.
//! - For topics without a mirror, [`relay`] has the core cluster open the topic type.
//! - Messages of devices wait in a queue on the site's disk. Receipts let the core cluster drop duplicates.
//!
//! Being an edge node is also a mode of the ticker itself: its market has an `Upstream`, and the rules of the core cluster narrow its permissions.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod calls;
pub mod extension;
mod grpc;
mod links;
pub mod metrics;
pub mod relay;
mod site;
pub mod wire;

use std::sync::Arc;

use tickwire_devices::messages::Devices;
use tickwire_node::Node;
use tickwire_scripts::Logic;
use tickwire_shared::state::States;

pub(crate) use self::links::{Arrival, LinkEnd, SiteLinks};
pub use self::site::EdgeNode;

/// The parts whose data crosses a link, at either end.
#[derive(Debug, Clone)]
pub struct EdgeParts {
    pub node: Arc<Node>,
    pub devices: Arc<Devices>,
    pub states: Arc<States>,
    pub logic: Arc<Logic>,
}
