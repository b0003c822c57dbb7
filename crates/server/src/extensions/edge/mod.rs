//! An edge node serves the clients of a remote location, a *site*, over one slow or unreliable link to the core cluster.
//!
//! [`Site`] is this node at a site, and [`SiteLinks`] serves the edge nodes that have dialled this node of the core cluster. The crate `edge` has
//! their rules and messages, without sockets or a clock.
//!
//! - The core cluster conflates updates for each link, and sends only what the link can carry in time. The site keeps them in a mirror, from which it
//!   answers during an outage.
//! - For topics without a mirror, [`relay`] has the core cluster open the family.
//! - Messages of devices wait in a queue on the site's disk. Receipts let the core cluster drop duplicates.
//!
//! Being an edge node is also a mode of the ticker itself: its market has an `Upstream`, and the rules of the core cluster narrow its permissions.

mod calls;
pub(crate) mod extension;
mod grpc;
mod links;
pub(crate) mod metrics;
pub(crate) mod relay;
mod site;
pub(crate) mod wire;

use std::sync::Arc;

pub(crate) use self::{
    links::{Arrival, LinkEnd, SiteLinks},
    site::Site,
};
use super::{devices::messages::Devices, scripts::Logic, shared::state::States};
use crate::node::Node;

/// The parts whose data crosses a link, at either end.
#[derive(Debug, Clone)]
pub(crate) struct EdgeParts {
    pub(crate) node: Arc<Node>,
    pub(crate) devices: Arc<Devices>,
    pub(crate) states: Arc<States>,
    pub(crate) logic: Arc<Logic>,
}
