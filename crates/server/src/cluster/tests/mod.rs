//! Several nodes in one process, linked by a simulated network. The tests of all subsystems use them.

mod life;
mod nodes;
mod older_node;

use std::sync::Arc;

use parking_lot::Mutex;
use tickwire_pubsub::{
    Inbound, MemberState, NodeId,
    testing::{Endpoint, Network},
};

pub(crate) use self::nodes::{ADMIN, Guest, PATIENCE, TestCluster, TestNode, eventually};
use self::older_node::OlderNode;

/// A node in a simulated [`Network`].
#[derive(Debug, Clone)]
pub(crate) struct SimulatedNode {
    node: NodeId,
    network: Arc<Network>,
    pub(super) seat: Arc<Endpoint>,
    /// The announced state. It can change before the node has entered the network.
    state: Arc<Mutex<MemberState>>,
    /// Whether the node answers other nodes like version 0.2.0.
    is_older: bool,
}

impl SimulatedNode {
    fn new(network: &Arc<Network>, node: &NodeId, is_older: bool) -> Self {
        let state = Arc::new(Mutex::new(MemberState::Joining));
        Self { node: node.clone(), network: Arc::clone(network), seat: network.endpoint(node), state, is_older }
    }

    pub(super) fn enter(&self, inbound: Arc<dyn Inbound>) {
        let inbound = if self.is_older { Arc::new(OlderNode(inbound)) } else { inbound };
        let state = self.state.lock();
        self.network.add_node(&self.node, inbound, *state);
    }

    pub(super) fn say(&self, state: MemberState) {
        let mut said = self.state.lock();
        *said = state;
        self.network.set_state(&self.node, state);
    }

    /// Removes the node from the network and from the views of its peers.
    pub(super) fn leave(&self) {
        self.network.crash(&self.node);
        for other in self.network.nodes() {
            self.network.declare_dead(&other, &self.node);
        }
    }
}
