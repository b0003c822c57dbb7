//! Nodes in one process, linked by a simulated network. Our tests and `tickwire-testing` use them.

use std::sync::Arc;

use parking_lot::Mutex;
use tickwire_pubsub::{
    Inbound, MemberState, Members as _, NodeId,
    testing::{Endpoint, Network},
};
use tokio_util::sync::CancellationToken;

/// The network between the nodes of a test.
#[derive(Debug)]
pub struct SimulatedCluster(pub Arc<Network>);

/// A node in a simulated [`Network`].
#[derive(Debug, Clone)]
pub struct SimulatedNode {
    node: NodeId,
    network: Arc<Network>,
    pub(super) endpoint: Arc<Endpoint>,
    /// The announced state. It can change before the node has entered the network.
    state: Arc<Mutex<MemberState>>,
    entered: CancellationToken,
}

impl Default for SimulatedCluster {
    fn default() -> Self {
        Self(Network::new())
    }
}

impl SimulatedCluster {
    /// Breaks the links of a node. The others consider it alive until it is [declared dead](Self::declare_dead).
    pub fn disconnect(&self, name: &str) {
        self.0.nodes().iter().filter(|node| *node.name == *name).for_each(|node| self.0.crash(node));
    }

    /// Lets all nodes notice that one has crashed.
    pub fn declare_dead(&self, name: &str) {
        for node in self.0.nodes() {
            let view = self.0.endpoint(&node).view();
            let dead = view.members().iter().filter(|member| *member.node.name == *name);
            dead.for_each(|member| self.0.declare_dead(&node, &member.node));
        }
    }
}

impl SimulatedNode {
    pub fn new(network: &Arc<Network>, node: &NodeId) -> Self {
        Self {
            node: node.clone(),
            network: Arc::clone(network),
            endpoint: network.endpoint(node),
            state: Arc::new(Mutex::new(MemberState::Joining)),
            entered: CancellationToken::new(),
        }
    }

    pub(super) fn enter(&self, inbound: Arc<dyn Inbound>) {
        let state = self.state.lock();
        self.network.add_node(&self.node, inbound, *state);
        self.entered.cancel();
    }

    pub(super) fn announce(&self, state: MemberState) {
        let mut announced = self.state.lock();
        *announced = state;
        self.network.set_state(&self.node, state);
    }

    /// Resolves when the node is linked with all others. Before that, it would take itself for the only node.
    pub(super) async fn entered(&self) {
        self.entered.cancelled().await;
    }

    /// Removes the node from the network and from the views of its peers.
    pub(super) fn leave(&self) {
        self.network.crash(&self.node);
        for other in self.network.nodes() {
            self.network.declare_dead(&other, &self.node);
        }
    }
}
