//! Whether a node runs alone or in a cluster.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tickwire_cluster::{Cluster, ClusterConfig, ClusterReport, LinkReport, MemberReport, Secrets, StartError};
use tickwire_config::{Config, Secret};
use tickwire_pubsub::{Inbound, LoneNode, MemberState, Members, NodeId, Peers, PubSub};
use tokio_util::sync::CancellationToken;

use super::{ClusterHealth, SimulatedNode};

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
            Self::Simulated(node) => Arc::clone(&node.seat) as _,
        }
    }

    pub fn peers(&self) -> Arc<dyn Peers> {
        match self {
            Self::SingleNode(node) => Arc::clone(node) as _,
            Self::Cluster(cluster) => Arc::clone(cluster) as _,
            Self::Simulated(node) => Arc::clone(&node.seat) as _,
        }
    }

    /// A new hub that reaches these peers.
    pub fn pubsub(&self, shards: usize) -> PubSub {
        match self {
            Self::SingleNode(_) => PubSub::new(self.peers()),
            Self::Cluster(cluster) => PubSub::with_batches(Arc::clone(cluster), shards),
            Self::Simulated(node) => PubSub::with_batches(Arc::clone(&node.seat), shards),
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
            Self::Simulated(node) => node.say(state),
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

    /// Whether a node has left on purpose. An idle node drains within milliseconds, so its goodbye can overtake the state `draining`.
    pub fn has_said_goodbye(&self, node: &NodeId) -> bool {
        matches!(self, Self::Cluster(cluster) if cluster.has_said_goodbye(node))
    }
}

/// The secrets that all nodes of the cluster share.
///
/// The first secret signs, and both are accepted. Version 0.2.0 took a newline at the end of a secret as a part of it. Such a secret comes first, because
/// all released versions sign with this text. During a rotation there is no place for a third text, so both secrets are used as in 0.2.0.
pub fn secrets(config: &Config) -> Secrets {
    let cluster = &config.cluster;
    let secret = cluster.secret.as_ref();
    let current = secret.map(|secret| secret.released_text().unwrap_or(secret.expose()));
    let previous = match &cluster.secret_previous {
        Some(previous) => Some(previous.released_text().unwrap_or(previous.expose())),
        None => secret.filter(|secret| secret.released_text().is_some()).map(Secret::expose),
    };
    Secrets::new(&cluster.name, current, previous)
}

#[cfg(test)]
mod tests {
    use tickwire_config::Sources;

    use super::*;

    fn config(env: &[(&str, &str)]) -> Config {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Config::load(Sources { env, ..Sources::default() }).unwrap()
    }

    #[test]
    fn secret_with_newline_is_accepted_in_both_forms_and_used_as_in_0_2_0() {
        const SECRET: &str = "0123456789abcdef0123456789abcdef";
        let (released, plain) = (format!("{SECRET}\n"), SECRET.to_owned());
        let key = |secret: &str| Secrets::new("tickwire", Some(secret.as_bytes()), None).keys(&[b"p"]).next().unwrap();
        let keys = |env: &[(&str, &str)]| secrets(&config(env)).keys(&[b"p"]).collect::<Vec<_>>();
        assert_eq!(keys(&[("TICKWIRE_CLUSTER__SECRET", &released)]), [key(&released), key(&plain)]);
        assert_eq!(keys(&[("TICKWIRE_CLUSTER__SECRET", &plain)]), [key(&plain)]);
        let next = "a-new-secret-of-thirty-two-bytes!";
        let rotation = [("TICKWIRE_CLUSTER__SECRET", next), ("TICKWIRE_CLUSTER__SECRET_PREVIOUS", &released)];
        assert_eq!(keys(&rotation), [key(next), key(&released)]);
    }
}
