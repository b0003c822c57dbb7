//! Edge nodes. [`Site`] is this node at a site, and [`SiteLinks`] serves the edge nodes that have dialled this node of the core.
//!
//! The crate `tickwire-edge` has their rules and messages.

mod calls;
pub(crate) mod grpc;
mod links;
pub(crate) mod metrics;
pub(crate) mod relay;
mod site;
pub(crate) mod wire;

pub(crate) use self::{
    links::{Arrival, LinkEnd, LinkParts, SiteLinks},
    site::{Site, SiteParts},
};
