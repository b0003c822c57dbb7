//! The public handle of a node's cluster membership.

use std::{
    fmt, io,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use prost::Message as _;
use tickwire_proto::mesh::v1::Notice;
use tickwire_pubsub::{Inbound, Lane, MemberState, Members, NodeId, Part, Peers, RequestError, SendError, View};
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    ClusterConfig, ClusterReport, LinkFailure, MemberReport, TlsError,
    encryption::Encryption,
    link_listener,
    membership_task::MembershipTask,
    mesh::{Mesh, TaskContext},
    network::{Datagrams, Listener, Network, SystemNetwork},
    wire,
};

/// Events that may wait for the membership task. Senders of further events wait.
const EVENTS_MAX: usize = 1024;

/// Why a node cannot join its cluster.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The port cannot be bound.
    #[error("listen.mesh: cannot bind {address}: {cause}")]
    Bind {
        /// The configured address.
        address: SocketAddr,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// Without a secret, any host that reaches the port could join.
    #[error("cluster.secret is not set: without it the mesh may only use loopback addresses, and {address} is not one")]
    NoSecret {
        /// The address that other machines can reach.
        address: SocketAddr,
    },
    /// The key that encrypts the links cannot be created.
    #[error("cannot create the key for the links between nodes: {cause}")]
    Key {
        /// The error of the TLS library.
        cause: String,
    },
    /// The files of `cluster.tls` cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A node's membership in its cluster. Clones are cheap and share their state.
#[derive(Debug, Clone)]
pub struct Cluster {
    pub(crate) mesh: Arc<Mesh>,
    /// Bound sockets, until [`run`](Self::run) takes them.
    ports: Arc<Mutex<Option<Ports>>>,
}

/// Two sockets with the same port number, over TCP and UDP.
struct Ports {
    links: Box<dyn Listener>,
    gossip: Box<dyn Datagrams>,
}

impl fmt::Debug for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ports").field("address", &self.links.local_addr()).finish_non_exhaustive()
    }
}

impl Ports {
    /// A free TCP port that the system selects may be in use over UDP. In that case another one is tried.
    async fn bind(network: &dyn Network, address: SocketAddr) -> io::Result<Self> {
        const ATTEMPTS: u32 = 16;
        let mut attempt = 1;
        loop {
            let links = network.listen(address).await?;
            match network.bind(links.local_addr()?).await {
                Ok(gossip) => return Ok(Self { links, gossip }),
                Err(_) if address.port() == 0 && attempt < ATTEMPTS => attempt += 1,
                Err(error) => return Err(error),
            }
        }
    }
}

impl Cluster {
    /// Binds both ports of the mesh. No connection is opened or accepted before [`run`](Self::run).
    ///
    /// # Errors
    /// If a port cannot be bound, if the files of `cluster.tls` cannot be used, or if other machines could reach a node without a secret.
    pub async fn bind(config: ClusterConfig) -> Result<Self, StartError> {
        Self::bind_in(Arc::new(SystemNetwork), config).await
    }

    /// Like [`bind`](Self::bind), on another network than that of the operating system.
    ///
    /// # Errors
    /// The same as [`bind`](Self::bind).
    pub async fn bind_in(network: Arc<dyn Network>, config: ClusterConfig) -> Result<Self, StartError> {
        let addresses = [Some(config.listen), config.advertise];
        let open = addresses.into_iter().flatten().find(|address| !address.ip().is_loopback());
        if let Some(address) = open.filter(|_| !config.secrets.is_secret()) {
            return Err(StartError::NoSecret { address });
        }
        let encryption = Encryption::new(&config)?;
        let bind = |cause| StartError::Bind { address: config.listen, cause };
        let ports = Ports::bind(&*network, config.listen).await.map_err(bind)?;
        let address = ports.links.local_addr().map_err(bind)?;
        let mesh = Arc::new(Mesh::new(network, config, address, encryption));
        Ok(Self { mesh, ports: Arc::new(Mutex::new(Some(ports))) })
    }

    /// The address on which the mesh listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.mesh.address
    }

    /// Finds peers, keeps links to them and delivers their messages, until cancelled. Only the first call has an effect.
    pub async fn run(self, inbound: Arc<dyn Inbound>, cancel: CancellationToken) {
        let Some(ports) = self.ports.lock().take() else { return };
        let (events, event_queue) = mpsc::channel(EVENTS_MAX);
        let tasks = TaskTracker::new();
        let context =
            TaskContext { mesh: self.mesh, inbound, events, tasks: tasks.clone(), cancel: cancel.child_token() };
        let _end = context.cancel.clone().drop_guard();
        tasks.spawn(link_listener::run(context.clone(), ports.links));
        // Subscribes before discovery starts: the first result may come at once, and the next one much later.
        let candidates = context.mesh.discovery.candidates();
        tasks.spawn(context.mesh.discovery.clone().run(context.cancel.clone()));
        if let Some(tls) = context.mesh.encryption.certificates().cloned() {
            tasks.spawn(context.cancel.clone().run_until_cancelled_owned(tls.watch()));
        }
        let (mesh, gossip_members) = (Arc::clone(&context.mesh), context.mesh.start_gossip(ports.gossip));
        MembershipTask::new(context).run(event_queue, gossip_members, candidates).await;
        mesh.stop_gossip();
        tasks.close();
        tasks.wait().await;
    }

    /// Waits until every living peer is linked. An address at which nothing answers gets `join_timeout`, an open port three seconds, and a node that
    /// is known to be alive ten seconds. Time in which this process is late does not count.
    pub async fn wait_for_peers(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.mesh.has_tried_peers.subscribe().wait_for(|has_tried_peers| *has_tried_peers).await;
    }

    /// Tells all peers the state of this node. It starts as [`Joining`](MemberState::Joining).
    pub fn announce(&self, state: MemberState) {
        self.mesh.state.send_if_modified(|known| std::mem::replace(known, state) != state);
    }

    /// Whether a node that is no longer in the view has said goodbye. Otherwise it has crashed, hangs or is cut off.
    #[must_use]
    pub fn has_said_goodbye(&self, node: &NodeId) -> bool {
        self.mesh.goodbyes.load().contains(node)
    }

    /// Says goodbye, so that peers remove this node at once instead of after a timeout.
    pub async fn leave(&self) {
        const TIMEOUT: Duration = Duration::from_secs(1);
        self.mesh.is_leaving.store(true, Ordering::Release);
        let goodbye = Bytes::from(Notice { goodbye: true, ..Notice::default() }.encode_to_vec());
        let links = self.mesh.links.load_full();
        let goodbyes = links
            .values()
            .map(|link| Arc::clone(link).request(Lane::Control, wire::MESH_PART, goodbye.clone(), TIMEOUT));
        let gossip = self.mesh.gossip();
        // Gossip reaches nodes without a link. It sends the goodbye at once, and repeats it for a while.
        let gossip_goodbye = async {
            if let Some(gossip) = gossip {
                let _ = tokio::time::timeout(TIMEOUT / 4, gossip.leave()).await;
            }
        };
        // Peers that miss the goodbye notice the shutdown by its effects.
        tokio::join!(join_all(goodbyes), gossip_goodbye);
    }

    /// The state of the cluster as this node sees it.
    #[must_use]
    pub fn report(&self) -> ClusterReport {
        let (mesh, node_infos, links) = (&self.mesh, self.mesh.node_infos.load(), self.mesh.links.load());
        let members = node_infos.iter().map(|(info, gossip)| MemberReport {
            node: info.node.clone(),
            address: info.address,
            zone: Arc::clone(&info.zone),
            version: info.version.clone(),
            state: info.state,
            gossip: *gossip,
            link: links.get(&info.node).map(|link| link.report()),
        });
        ClusterReport { members: members.collect(), discovery: Some(mesh.discovery.report()) }
    }

    /// Why there is no direct link to addresses that discovery lists, or that living nodes advertise.
    #[must_use]
    pub fn link_failures(&self) -> Vec<LinkFailure> {
        self.mesh.link_failures.lock().all()
    }
}

impl Members for Cluster {
    fn local(&self) -> &NodeId {
        &self.mesh.config.node
    }

    fn view(&self) -> Arc<View> {
        self.mesh.view.load_full()
    }
}

impl Peers for Cluster {
    fn nodes(&self) -> Vec<NodeId> {
        self.mesh.links.load().keys().cloned().collect()
    }

    fn is_linked(&self, node: &NodeId) -> bool {
        self.mesh.links.load().contains_key(node)
    }

    fn send(&self, to: &NodeId, lane: Lane, part: Part, message: Bytes) -> Result<(), SendError> {
        let links = self.mesh.links.load();
        links.get(to).ok_or(SendError::Unknown)?.send(lane, part, message)
    }

    fn carries_batches(&self, node: &NodeId) -> bool {
        // A node in between would count a batch as one message, and let too many updates wait.
        self.mesh.is_directly_linked(node)
    }

    fn send_batch(&self, to: &NodeId, message: Bytes, updates: usize) -> Result<(), SendError> {
        self.mesh.links.load().get(to).ok_or(SendError::Unknown)?.send_batch(message, updates)
    }

    fn request(
        &self,
        to: &NodeId,
        lane: Lane,
        part: Part,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        match self.mesh.links.load().get(to) {
            Some(link) => Arc::clone(link).request(lane, wire::part_number(part), request, deadline),
            None => Box::pin(std::future::ready(Err(RequestError::Unreachable))),
        }
    }

    fn relay_zone(&self, node: &NodeId) -> Option<Arc<str>> {
        self.mesh.relays.load().get(node).cloned()
    }

    fn relay_seed(&self) -> u64 {
        self.local().fingerprint()
    }

    fn is_last_release(&self, node: &NodeId) -> bool {
        self.mesh.links.load().get(node).is_some_and(|link| crate::last_release::is_last_release(&link.peer))
    }

    fn delay_from(&self, node: &NodeId) -> Duration {
        self.mesh.links.load().get(node).map_or(Duration::ZERO, |link| link.delay())
    }

    fn relink(&self, peer: &NodeId) {
        if let Some(link) = self.mesh.links.load().get(peer) {
            link.cancel.cancel();
        }
    }
}
