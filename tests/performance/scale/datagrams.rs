//! Measures the size of gossip datagrams, with the real code on loopback.
//!
//! A message names all nodes that were alive within the last minutes. So most nodes only run until the others know them, and one machine can measure
//! large clusters. There are no links.

use std::{
    collections::BTreeSet,
    future::pending,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tickwire_cluster::{Cluster, ClusterConfig, Datagrams, DiscoveryConfig, Duplex, Listener, Network, Secrets};
use tickwire_pubsub::{Inbound, Lane, MemberState, Members as _, NodeId, Part, ProtocolViolation, View};
use tokio::{net::UdpSocket, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

/// How long the datagrams of a cluster are counted.
const COUNTED: Duration = Duration::from_secs(10);

/// The nodes that run during the whole measurement.
const STAYING: usize = 3;

/// How many nodes join and end together.
const BATCH: usize = 12;

/// The sizes of the UDP payloads in bytes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct DatagramSizes {
    pub(crate) nodes: usize,
    /// In a cluster that does not change.
    pub(crate) median: usize,
    pub(crate) largest: usize,
    /// While one more node joins.
    pub(crate) largest_at_join: usize,
}

/// Measures a cluster of this size.
pub(crate) async fn measure(nodes: usize) -> DatagramSizes {
    let sizes = Arc::new(Mutex::new(Vec::new()));
    let mut staying = Vec::new();
    for _ in 0..STAYING {
        staying.push(GossipNode::start(&staying, &sizes).await);
    }
    let mut missing = nodes - STAYING - 1;
    while missing > 0 {
        let mut batch = Vec::new();
        for _ in 0..missing.min(BATCH) {
            batch.push(GossipNode::start(&staying, &sizes).await);
        }
        missing -= batch.len();
        for node in &staying {
            node.hears(&batch).await;
        }
    }
    sizes.lock().unwrap().clear();
    let last = GossipNode::start(&staying, &sizes).await;
    last.hears(&staying).await;
    let largest_at_join = sizes.lock().unwrap().drain(..).max().unwrap_or_default();
    sleep(COUNTED).await;
    let mut sizes = std::mem::take(&mut *sizes.lock().unwrap());
    sizes.sort_unstable();
    let measured =
        DatagramSizes { nodes, median: sizes[sizes.len() / 2], largest: sizes[sizes.len() - 1], largest_at_join };
    println!("{measured:?} of {} datagrams", sizes.len());
    measured
}

/// A node that ends when it is dropped, like a killed process.
struct GossipNode {
    cluster: Cluster,
    _task: JoinSet<()>,
}

impl GossipNode {
    /// Starts a node with a name as Kubernetes gives to pods.
    async fn start(others: &[Self], sizes: &Arc<Mutex<Vec<usize>>>) -> Self {
        let name = format!("quotes-tickwire-5d9c7b8f6-{:05x}", fastrand::u32(..1 << 20));
        let config = ClusterConfig {
            node: NodeId::new(&name, 1_797_510_263_123_456),
            zone: "europe-west3-a".into(),
            version: env!("CARGO_PKG_VERSION"),
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            advertise: None,
            secrets: Secrets::new("default/quotes-tickwire", Some(b"a secret of this measurement only"), None),
            tls: None,
            discovery: DiscoveryConfig::Static {
                seeds: others.iter().map(|other| other.cluster.address().to_string()).collect(),
            },
            poll_interval: Duration::from_secs(60),
            join_timeout: Duration::from_secs(1),
        };
        let cluster = Cluster::bind_in(Arc::new(GossipOnly(Arc::clone(sizes))), config).await.unwrap();
        let mut task = JoinSet::new();
        task.spawn(cluster.clone().run(Arc::new(Nothing), CancellationToken::new()));
        cluster.announce(MemberState::Ready);
        Self { cluster, _task: task }
    }

    /// Waits until this node has heard all others.
    async fn hears(&self, others: &[Self]) {
        let mut heard = BTreeSet::new();
        while !others.iter().all(|other| heard.contains(other.cluster.local())) {
            sleep(Duration::from_millis(100)).await;
            let members = self.cluster.report().members.into_iter().filter(|member| member.gossip);
            heard.extend(members.map(|member| member.node));
        }
    }
}

/// A network without connections. It records the size of each datagram.
#[derive(Debug)]
struct GossipOnly(Arc<Mutex<Vec<usize>>>);

#[tonic::async_trait]
impl Network for GossipOnly {
    async fn connect(&self, _to: SocketAddr) -> io::Result<Box<dyn Duplex>> {
        pending().await
    }

    async fn listen(&self, _at: SocketAddr) -> io::Result<Box<dyn Listener>> {
        // Reserves the port number until the mesh binds it for datagrams.
        let free = UdpSocket::bind(("127.0.0.1", 0)).await?;
        Ok(Box::new(Silence(free.local_addr()?)))
    }

    async fn bind(&self, at: SocketAddr) -> io::Result<Box<dyn Datagrams>> {
        Ok(Box::new(Recorded { socket: UdpSocket::bind(at).await?, sizes: Arc::clone(&self.0) }))
    }
}

/// Accepts no connection.
struct Silence(SocketAddr);

#[tonic::async_trait]
impl Listener for Silence {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }

    async fn accept(&self) -> io::Result<(Box<dyn Duplex>, SocketAddr)> {
        pending().await
    }
}

struct Recorded {
    socket: UdpSocket,
    sizes: Arc<Mutex<Vec<usize>>>,
}

#[tonic::async_trait]
impl Datagrams for Recorded {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.sizes.lock().unwrap().push(datagram.len());
        self.socket.send_to(datagram, to).await
    }

    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.socket.recv_from(buffer).await
    }
}

/// The rest of a node, which has nothing to do here.
struct Nothing;

impl Inbound for Nothing {
    fn linked(&self, _peer: &NodeId) {}

    fn unlinked(&self, _peer: &NodeId) {}

    fn messages(&self, _: &NodeId, _: Lane, _: Part, _: &[Bytes]) -> Result<(), ProtocolViolation> {
        Ok(())
    }

    fn request(&self, _: &NodeId, _: Lane, _: Part, request: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(std::future::ready(request))
    }

    fn view_changed(&self, _view: &Arc<View>) {}
}
