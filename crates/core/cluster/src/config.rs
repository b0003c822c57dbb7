//! The settings of the mesh.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use tickwire_pubsub::NodeId;

use crate::Secrets;

/// How a node takes part in its cluster.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// The name and incarnation of this node.
    pub node: NodeId,
    /// The failure domain of this node; may be empty.
    pub zone: Arc<str>,
    /// The software version of this node, for operators and rolling upgrades.
    pub version: &'static str,
    /// The address on which the mesh listens: gRPC over TCP and gossip over UDP, with the same port number.
    pub listen: SocketAddr,
    /// The address that peers dial. `None`: the bound address.
    pub advertise: Option<SocketAddr>,
    /// The cluster's name and secrets.
    pub secrets: Secrets,
    /// Mutual TLS between the nodes. Without it, the secret alone authenticates their TLS.
    pub tls: Option<MeshTls>,
    /// How peers are found.
    pub discovery: DiscoveryConfig,
    /// The pause between two lookups.
    pub poll_interval: Duration,
    /// How long a starting node waits for an address at which nothing answers. It waits longer for a peer that shows signs of life.
    pub join_timeout: Duration,
}

/// `cluster.discovery`: how peers are found. Discovery only adds addresses. A node that is no longer returned stays known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiscoveryConfig {
    /// Fixed addresses, `host:port` each.
    Static {
        /// `cluster.seeds`.
        seeds: Vec<String>,
    },
    /// All A and AAAA records of a name. Peers use the port of this node's mesh, unless the name contains a port.
    Dns {
        /// `cluster.dns_name`.
        name: String,
    },
    /// The SRV records of a name, as Kubernetes publishes them for a headless service.
    DnsSrv {
        /// `cluster.dns_name`.
        name: String,
    },
    /// The EndpointSlices of a service, including nodes that are not ready.
    Kubernetes {
        /// `cluster.namespace`. `None`: the namespace of the pod.
        namespace: Option<String>,
        /// `cluster.service`.
        service: String,
    },
}

/// `[cluster.tls]`: PEM files, which are read again when they change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshTls {
    /// The certificate of this node, for incoming and outgoing connections.
    pub cert: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
    /// The authorities that sign the certificates of peers.
    pub ca: PathBuf,
    /// The name that the certificate of a peer must contain. `None`: the dialled address.
    pub server_name: Option<String>,
}
