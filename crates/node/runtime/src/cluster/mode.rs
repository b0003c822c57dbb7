//! Whether a node runs alone or in a cluster.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tickwire_cluster::{Cluster, ClusterConfig, ClusterReport, LinkReport, MemberReport, StartError};
use tickwire_config::Config;
use tickwire_pubsub::{Inbound, LoneNode, MemberState, Members, NodeId, Peers, PubSub};
use tokio_util::sync::CancellationToken;

use super::{ClusterHealth, SimulatedNode, secrets};

/// A single node or a member of a cluster. A single node has no cost from the cluster code.
#[derive(Debug, Clone)]
pub enum ClusterMode {
    SingleNode(Arc<LoneNode>),
    Cluster(Arc<Cluster>),
    /// A member of the simulated network of a test.
    Simulated(SimulatedNode),
}

impl ClusterMode {
    /// Binds the cluster port if `cluster.discovery` is set.
    pub async fn bind(config: &Config, node: &NodeId) -> Result<Self, StartError> {
        let Some(discovery) = config.cluster.discovery.clone() else {
            return Ok(Self::SingleNode(Arc::new(LoneNode::new(node.clone()))));
        };
        let cluster = ClusterConfig {
            node: node.clone(),
            zone: config.node.zone.as_str().into(),
            version: env!("CARGO_PKG_VERSION"),
            listen: config.listen.mesh,
            advertise: config.cluster.advertise,
            secrets: secrets(config),
            tls: config.cluster.tls.clone(),
            discovery,
            poll_interval: config.cluster.poll_interval,
            join_timeout: config.cluster.join_timeout,
        };
        Ok(Self::Cluster(Arc::new(Cluster::bind(cluster).await?)))
    }

    /// Whether there may be other nodes.
    pub fn is_in_cluster(&self) -> bool {
        !matches!(self, Self::SingleNode(_))
    }

    pub fn members(&self) -> Arc<dyn Members> {
        match self {
            Self::SingleNode(node) => Arc::clone(node) as _,
            Self::Cluster(cluster) => Arc::clone(cluster) as _,
            Self::Simulated(node) => Arc::clone(&node.endpoint) as _,
        }
    }

    pub fn peers(&self) -> Arc<dyn Peers> {
        match self {
            Self::SingleNode(node) => Arc::clone(node) as _,
            Self::Cluster(cluster) => Arc::clone(cluster) as _,
            Self::Simulated(node) => Arc::clone(&node.endpoint) as _,
        }
    }

    /// A new hub that reaches these peers.
    pub fn pubsub(&self, shards: usize) -> PubSub {
        match self {
            Self::SingleNode(_) => PubSub::new(self.peers()),
            Self::Cluster(_) | Self::Simulated(_) => PubSub::with_shards(self.peers(), shards),
        }
    }

    /// The address of the cluster port, if there is one.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Self::Cluster(cluster) => Some(cluster.address()),
            _ => None,
        }
    }

    /// Exchanges messages with the other nodes until cancelled.
    pub async fn run(self, inbound: Arc<dyn Inbound>, cancel: CancellationToken) {
        match self {
            Self::SingleNode(_) => {}
            Self::Cluster(cluster) => return Cluster::clone(&cluster).run(inbound, cancel).await,
            Self::Simulated(node) => node.enter(inbound),
        }
        cancel.cancelled().await;
    }

    /// Resolves when there are links to all peers that can be reached, or when the wait for them has timed out.
    pub async fn wait_for_peers(&self) {
        match self {
            Self::SingleNode(_) => {}
            Self::Cluster(cluster) => cluster.wait_for_peers().await,
            Self::Simulated(node) => node.entered().await,
        }
    }

    /// Tells the other nodes whether this node is ready or drains.
    pub fn announce(&self, state: MemberState) {
        match self {
            Self::SingleNode(_) => {}
            Self::Cluster(cluster) => cluster.announce(state),
            Self::Simulated(node) => node.announce(state),
        }
    }

    /// Tells the other nodes that this node leaves.
    pub async fn leave(&self) {
        match self {
            Self::SingleNode(_) => {}
            Self::Cluster(cluster) => cluster.leave().await,
            Self::Simulated(node) => node.leave(),
        }
    }

    /// Whether the node sees as many nodes as `expected`.
    pub fn health(&self, expected: Option<u32>) -> ClusterHealth {
        let health = ClusterHealth::of(&self.report(), expected);
        match self {
            Self::Cluster(cluster) => health.with_link_failures(&cluster.link_failures()),
            _ => health,
        }
    }

    /// The state of the cluster for operators. A single node reports itself as the only member.
    pub fn report(&self) -> ClusterReport {
        if let Self::Cluster(cluster) = self {
            return cluster.report();
        }
        let view = self.members().view();
        let member = |member: &tickwire_pubsub::Member| MemberReport {
            node: member.node.clone(),
            address: SocketAddr::from(([0, 0, 0, 0], 0)),
            zone: Arc::clone(&member.zone),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            state: member.state,
            gossip: false,
            link: (member.linked && member.node != *view.local()).then_some(LinkReport {
                through: None,
                is_encrypted: false,
                up: Duration::ZERO,
                round_trip: None,
                sent_bytes: 0,
                received_bytes: 0,
            }),
        };
        ClusterReport { members: view.members().iter().map(member).collect(), discovery: None }
    }

    /// Whether a node has left on purpose. An idle node drains within milliseconds, so its goodbye can overtake the
    /// state `draining`.
    pub fn has_said_goodbye(&self, node: &NodeId) -> bool {
        matches!(self, Self::Cluster(cluster) if cluster.has_said_goodbye(node))
    }
}
