//! The start and the health of the cluster.
//!
//! [`ClusterMode`] joins the cluster, and [`ClusterHealth`] says whether expected nodes are missing. Each subsystem
//! defines its own requests to other nodes with [`tickwire_pubsub::requests`], and `app` registers them.

mod formation;
mod health;
mod last_release;
mod mode;
mod simulated;
pub mod wire;

use tickwire_pubsub::{NodeId, requests::PeerClient};

pub use self::{
    formation::{ExpectedNodes, Formation},
    health::{ClusterHealth, ClusterHealthMonitor, HealthChange},
    last_release::secrets,
    mode::ClusterMode,
    simulated::{SimulatedCluster, SimulatedNode},
};

/// The member with this name, which may be this node.
pub fn find_node(peers: &PeerClient, name: &str) -> Option<NodeId> {
    let view = peers.view();
    let mut nodes = std::iter::once(peers.local()).chain(view.members().iter().map(|member| &member.node));
    nodes.find(|node| *node.name == *name).cloned()
}
