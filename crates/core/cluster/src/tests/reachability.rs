//! Addresses that cannot be reached, that answer late, or that lead to several nodes.

use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering},
};

use async_trait::async_trait;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Datagrams, Duplex, LinkFailure, Listener};

/// A load balancer that passes connections to its targets in turn.
struct Balancer {
    address: SocketAddr,
    targets: Arc<Mutex<Vec<SocketAddr>>>,
    _task: JoinSet<()>,
}

impl Balancer {
    /// Each connection is accepted at once, and passed on after the delay.
    async fn start(delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let targets = Arc::<Mutex<Vec<SocketAddr>>>::default();
        let known = Arc::clone(&targets);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            for turn in 0..usize::MAX {
                let (mut incoming, _) = listener.accept().await.unwrap();
                let Some(target) = known.lock().iter().copied().cycle().nth(turn) else { continue };
                connections.spawn(async move {
                    tokio::time::sleep(delay).await;
                    tokio::io::copy_bidirectional(&mut incoming, &mut TcpStream::connect(target).await?).await
                });
            }
        });
        Self { address, targets, _task: task }
    }

    fn add(&self, node: &Node) {
        self.targets.lock().push(node.cluster.address());
    }
}

/// A network that drops all outgoing connections, and counts them.
#[derive(Debug, Default)]
pub(super) struct Firewall(AtomicUsize);

#[async_trait]
impl Network for Firewall {
    async fn connect(&self, _: SocketAddr) -> io::Result<Box<dyn Duplex>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        std::future::pending().await
    }

    async fn listen(&self, at: SocketAddr) -> io::Result<Box<dyn Listener>> {
        SystemNetwork.listen(at).await
    }

    async fn bind(&self, at: SocketAddr) -> io::Result<Box<dyn Datagrams>> {
        SystemNetwork.bind(at).await
    }
}

/// A port that refuses connections. No other test can take it while the socket exists.
pub(super) fn closed_port() -> (tokio::net::TcpSocket, SocketAddr) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Waits until a node reports a failure whose cause contains this text.
pub(super) async fn failure_of(node: &Node, cause: &str) -> LinkFailure {
    let waiting = async {
        loop {
            match node.cluster.link_failures().into_iter().find(|failure| failure.cause.contains(cause)) {
                Some(failure) => return failure,
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    let found = tokio::time::timeout(Duration::from_secs(20), waiting).await;
    found.unwrap_or_else(|_| panic!("expected {cause:?}, but got {:?}", node.cluster.link_failures()))
}

#[tokio::test]
async fn node_that_advertises_an_unreachable_address_is_linked_whatever_its_name() {
    for name in ["a", "z"] {
        let (_socket, unreachable) = closed_port();
        let seed = start(config("m", &[])).await;
        let hidden = ClusterConfig { advertise: Some(unreachable), ..config(name, &[seed.cluster.address()]) };
        seed.links_with(&start(hidden).await).await;
    }
}

#[tokio::test]
async fn failure_names_the_address_the_cause_and_the_fix_until_the_link_is_made() {
    let (socket, address) = closed_port();
    let a = start(config("a", &[address])).await;
    let failure = failure_of(&a, "connection refused").await;
    assert!(failure.address == address && failure.fix.contains("listen.mesh"), "{failure}");
    drop(socket);
    let b = start(ClusterConfig { listen: address, ..config("b", &[]) }).await;
    a.links_with(&b).await;
    assert_eq!(a.cluster.link_failures(), []);
}

/// A Kubernetes service that is not headless has one address for all its pods.
#[tokio::test]
async fn nodes_behind_one_address_say_so_and_still_form_one_cluster() {
    let balancer = Balancer::start(Duration::ZERO).await;
    let mut nodes = vec![start(config("a", &[balancer.address])).await];
    balancer.add(&nodes[0]);
    let failure = failure_of(&nodes[0], "leads back").await;
    assert!(failure.address == balancer.address && failure.fix.contains("headless"), "{failure}");
    // These nodes dial nobody, so the first one has to try the address again and again.
    for name in ["b", "c", "d"] {
        nodes.push(start(config(name, &[])).await);
        balancer.add(&nodes[nodes.len() - 1]);
        nodes[0].links_with(&nodes[nodes.len() - 1]).await;
    }
    for node in &nodes {
        node.sees(&nodes.iter().collect::<Vec<_>>()).await;
    }
}

/// A firewall that also drops all datagrams.
#[derive(Debug, Default)]
struct Unplugged(Firewall);

#[async_trait]
impl Network for Unplugged {
    async fn connect(&self, to: SocketAddr) -> io::Result<Box<dyn Duplex>> {
        self.0.connect(to).await
    }

    async fn listen(&self, at: SocketAddr) -> io::Result<Box<dyn Listener>> {
        self.0.listen(at).await
    }

    async fn bind(&self, at: SocketAddr) -> io::Result<Box<dyn Datagrams>> {
        Ok(Box::new(NoDatagrams(at)))
    }
}

struct NoDatagrams(SocketAddr);

#[async_trait]
impl Datagrams for NoDatagrams {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }

    async fn send_to(&self, datagram: &[u8], _: SocketAddr) -> io::Result<usize> {
        Ok(datagram.len())
    }

    async fn recv_from(&self, _: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        std::future::pending().await
    }
}

#[tokio::test]
async fn node_without_a_secret_dials_no_other_machine() {
    let network = Arc::new(Unplugged::default());
    let seeds = ["192.0.2.1:4100".parse().unwrap()];
    let config = ClusterConfig { secrets: Secrets::new("test", None, None), ..config("a", &seeds) };
    let node = start_in(Arc::clone(&network) as _, config).await;

    assert!(failure_of(&node, "only to loopback").await.fix.contains("cluster.secret"));
    assert_eq!(network.0.0.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn listed_address_is_dialled_as_long_as_it_is_listed() {
    let (_socket, address) = closed_port();
    let firewall = Arc::new(Firewall::default());
    let _node = start_in(Arc::clone(&firewall) as _, config("a", &[address])).await;
    tokio::time::sleep(Duration::from_secs(11 * 60)).await;
    let attempts = firewall.0.load(Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(firewall.0.load(Ordering::Relaxed) > attempts);
}

#[tokio::test(start_paused = true)]
async fn start_waits_for_a_silent_address_only_for_the_join_timeout() {
    let (_socket, address) = closed_port();
    let config = ClusterConfig { join_timeout: Duration::from_millis(300), ..config("a", &[address]) };
    let began = tokio::time::Instant::now();
    let node = start_in(Arc::new(Firewall::default()), config).await;
    node.cluster.wait_for_peers().await;
    assert!((300..=500).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
}

#[tokio::test]
async fn start_waits_for_a_slow_peer_beyond_the_join_timeout() {
    let slow = Balancer::start(Duration::from_millis(600)).await;
    let a = start(config("a", &[])).await;
    slow.add(&a);
    let b = start(ClusterConfig { join_timeout: Duration::from_millis(200), ..config("b", &[slow.address]) }).await;
    b.cluster.wait_for_peers().await;
    assert_eq!(b.cluster.nodes(), [a.id()]);
}
