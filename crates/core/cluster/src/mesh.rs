//! The state that all tasks of a running mesh share.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ::metrics::counter;
use arc_swap::ArcSwap;
use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_proto::mesh::v1::Refusal;
use tickwire_pubsub::{Inbound, Member, MemberState, NodeId, View};
use tickwire_timing::ThrottleByCode;
use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    ClusterConfig,
    delay::Lag,
    discovery::Discovery,
    encryption::Encryption,
    forwarding::Forwarding,
    gossip::{Gossip, GossipConfig, GossipMember},
    handshake::{HandshakeError, PeerStream},
    indirect::Sessions,
    link::Link,
    link_failures::{LinkFailure, LinkFailures},
    membership::NodeInfo,
    membership_task::Event,
    metrics,
    network::{Datagrams, Network},
    proof::{ProofKeys, Transcript},
    wire,
};

/// Handshakes that this node begins at the same time. On a busy machine, more of them would only delay each other and the heartbeats.
const HANDSHAKES_MAX: usize = 4;

/// The established links.
pub(crate) type Links = HashMap<NodeId, Arc<Link>>;

/// What this node knows about its cluster.
#[derive(Debug)]
pub(crate) struct Mesh {
    pub(crate) started: Instant,
    pub(crate) lag: Arc<Mutex<Lag>>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) config: ClusterConfig,
    /// The bound address.
    pub(crate) address: SocketAddr,
    pub(crate) proof_keys: ProofKeys,
    pub(crate) encryption: Encryption,
    pub(crate) state: watch::Sender<MemberState>,
    /// Set once the start of this node no longer waits for links to its peers.
    pub(crate) has_tried_peers: watch::Sender<bool>,
    pub(crate) view: ArcSwap<View>,
    pub(crate) links: ArcSwap<Links>,
    /// The zones of the linked nodes that pass broadcasts on and are ready.
    pub(crate) relays: ArcSwap<HashMap<NodeId, Arc<str>>>,
    /// The nodes that have left with a goodbye, as long as the membership remembers them.
    pub(crate) goodbyes: ArcSwap<Vec<NodeId>>,
    /// The data of all nodes that are alive, and whether gossip hears them.
    pub(crate) node_infos: ArcSwap<Vec<(NodeInfo, bool)>>,
    pub(crate) discovery: Discovery,
    /// `None` before the start and after the end of gossip.
    gossip: Mutex<Option<Arc<Gossip>>>,
    /// This node has said goodbye and accepts no new links.
    pub(crate) is_leaving: AtomicBool,
    /// The indirect links of this node.
    pub(crate) sessions: Sessions,
    /// The indirect links of other nodes.
    pub(crate) forwarding: Forwarding,
    /// Why the addresses that discovery lists, or that living nodes advertise, have no direct link.
    pub(crate) link_failures: Mutex<LinkFailures>,
    /// A permit for each handshake that this node may begin.
    pub(crate) handshakes: Semaphore,
    /// Peers for which one attempt of this node has, or is about to have, a link. A peer can have several addresses.
    reserved_dials: Mutex<BTreeSet<NodeId>>,
    /// Links whose second stream has not arrived yet.
    pending_bulk: Mutex<BTreeMap<Transcript, oneshot::Sender<PeerStream>>>,
    failures_logged: ThrottleByCode,
}

impl Mesh {
    pub(crate) fn new(
        network: Arc<dyn Network>,
        config: ClusterConfig,
        address: SocketAddr,
        encryption: Encryption,
    ) -> Self {
        let local = Member {
            node: config.node.clone(),
            state: MemberState::Joining,
            zone: Arc::clone(&config.zone),
            linked: true,
        };
        let view = View::new(config.node.clone(), vec![local]);
        let advertised = config.advertise.unwrap_or(address);
        let discovery = Discovery::new(config.discovery.clone(), advertised, config.poll_interval);
        discovery.add_own(address);
        let mesh = Self {
            started: Instant::now(),
            lag: Arc::new(Mutex::new(Lag::new(Instant::now()))),
            network,
            proof_keys: ProofKeys::new(&config.secrets),
            config,
            address,
            encryption,
            state: watch::Sender::new(MemberState::Joining),
            has_tried_peers: watch::Sender::new(false),
            view: ArcSwap::from_pointee(view),
            links: ArcSwap::default(),
            relays: ArcSwap::default(),
            goodbyes: ArcSwap::default(),
            node_infos: ArcSwap::default(),
            discovery,
            gossip: Mutex::default(),
            is_leaving: AtomicBool::new(false),
            sessions: Sessions::default(),
            forwarding: Forwarding::default(),
            link_failures: Mutex::default(),
            handshakes: Semaphore::new(HANDSHAKES_MAX),
            reserved_dials: Mutex::default(),
            pending_bulk: Mutex::default(),
            failures_logged: ThrottleByCode::new(Duration::from_secs(10)),
        };
        mesh.node_infos.store(Arc::new(vec![(mesh.node_info(), true)]));
        mesh
    }

    pub(crate) fn cluster(&self) -> &str {
        self.config.secrets.name()
    }

    /// The data that this node sends about itself.
    pub(crate) fn node_info(&self) -> NodeInfo {
        NodeInfo {
            node: self.config.node.clone(),
            address: self.config.advertise.unwrap_or(self.address),
            zone: Arc::clone(&self.config.zone),
            version: self.config.version.to_owned(),
            state: *self.state.borrow(),
        }
    }

    /// Whether discovery or a node that is alive uses this address. Discovery may return only some of the nodes.
    pub(crate) fn is_known(&self, address: SocketAddr) -> bool {
        self.discovery.lists(address) || self.is_advertised(address)
    }

    /// Whether a node that is alive advertises this address. That may be this node.
    pub(crate) fn is_advertised(&self, address: SocketAddr) -> bool {
        self.node_infos.load().iter().any(|(info, _)| info.address == address)
    }

    pub(crate) fn is_directly_linked(&self, node: &NodeId) -> bool {
        self.links.load().get(node).is_some_and(|link| link.is_direct())
    }

    /// The linked node that is dialled at this address.
    pub(crate) fn linked_at(&self, address: SocketAddr) -> Option<NodeId> {
        let links = self.links.load();
        links.values().find(|link| link.is_direct() && link.peer.address == address).map(|link| link.peer.node.clone())
    }

    /// Whether an address at which nobody answers is a further one of this node, such as the second one of a pod in a dual-stack cluster: the mesh
    /// may listen for only one IP family. If it listens at a single address, another node can use the same port at the others.
    pub(crate) fn is_further_own(&self, address: SocketAddr) -> bool {
        let ip = address.ip();
        self.address.ip().is_unspecified()
            && address.port() == self.address.port()
            && !ip.is_loopback()
            && self.network.is_local(ip)
    }

    /// Whether discovery lists the address that this node advertises. It then lists nodes, not load balancers.
    pub(crate) fn is_listed(&self) -> bool {
        self.discovery.lists(self.config.advertise.unwrap_or(self.address))
    }

    /// Whether an address that has led back to this node may belong to a load balancer with further nodes behind it.
    pub(crate) fn may_hide_peers(&self, address: SocketAddr) -> bool {
        !self.listens_at(address) && !self.is_listed() && self.links.load().is_empty()
    }

    /// Whether the mesh listens on all interfaces, and this is the address of one of them. Debian resolves the own host name to 127.0.1.1.
    pub(crate) fn listens_at(&self, address: SocketAddr) -> bool {
        let is_loopback_own =
            self.address.ip().is_unspecified() && address.port() == self.address.port() && address.ip().is_loopback();
        is_loopback_own || self.is_further_own(address)
    }

    /// Whether this node may be linked with a peer.
    pub(crate) fn check_peer(&self, peer: &NodeInfo) -> Result<(), Refusal> {
        let own = &self.config.node;
        if peer.node == *own {
            return Err(Refusal::Oneself);
        }
        if peer.node.name == own.name {
            return Err(Refusal::Name);
        }
        if self.is_leaving.load(Ordering::Acquire) {
            return Err(Refusal::Leaving);
        }
        if peer.is_too_old() {
            return Err(Refusal::Version);
        }
        let is_stale = |known: &Member| known.node.name == peer.node.name && known.node > peer.node;
        if self.view.load().members().iter().any(is_stale) {
            return Err(Refusal::Incarnation);
        }
        // A restarted node has no link any more. If the link still works, another node uses the same name.
        if self.links.load().keys().any(|linked| linked.name == peer.node.name && *linked < peer.node) {
            return Err(Refusal::Name);
        }
        Ok(())
    }

    pub(crate) fn gossip(&self) -> Option<Arc<Gossip>> {
        self.gossip.lock().clone()
    }

    /// Starts gossip. If that fails, the node still works with its links alone.
    pub(crate) fn start_gossip(&self, socket: Box<dyn Datagrams>) -> watch::Receiver<Arc<Vec<GossipMember>>> {
        let NodeInfo { node, address, zone, version, state } = self.node_info();
        let secrets = self.config.secrets.clone();
        let config = GossipConfig { node, advertise: address, zone, version, state, secrets };
        match Gossip::start(config, socket) {
            Ok(gossip) => {
                let live = gossip.live();
                *self.gossip.lock() = Some(Arc::new(gossip));
                live
            }
            Err(error) => {
                tracing::error!(%error, "gossip cannot start: crashed nodes are only detected by their links");
                watch::Sender::default().subscribe()
            }
        }
    }

    pub(crate) fn stop_gossip(&self) {
        let gossip = self.gossip.lock().take();
        drop(gossip);
    }

    /// Accepts the gossip of an authenticated peer even if its clock is wrong.
    pub(crate) fn trust_session(&self, hello: &Bytes) {
        if let Some((gossip, session_id)) = self.gossip().zip(wire::read_session_id(hello)) {
            gossip.trust_session(session_id);
        }
    }

    pub(crate) fn has_lower_name(&self, peer: &NodeId) -> bool {
        self.config.node.name < peer.name
    }

    /// Reserves a peer for one attempt. `None` if another attempt has it.
    pub(crate) fn reserve_dial(self: &Arc<Self>, peer: &NodeId) -> Option<DialReservation> {
        let is_free = self.reserved_dials.lock().insert(peer.clone());
        is_free.then(|| DialReservation { mesh: Arc::clone(self), peer: peer.clone() })
    }

    /// Starts to wait for the second stream of a link.
    pub(crate) fn await_bulk(&self, transcript: Transcript) -> oneshot::Receiver<PeerStream> {
        let (sender, receiver) = oneshot::channel();
        let mut pending_bulk = self.pending_bulk.lock();
        pending_bulk.retain(|_, waiting| !waiting.is_closed());
        pending_bulk.insert(transcript, sender);
        receiver
    }

    /// The sender that hands the second stream to its link. It can be taken once.
    pub(crate) fn take_pending_bulk(&self, transcript: &Transcript) -> Option<oneshot::Sender<PeerStream>> {
        self.pending_bulk.lock().remove(transcript)
    }

    /// Records why an address has no link, and logs it if that lasts. Replaced pods leave addresses that nobody misses; these are left out.
    pub(crate) fn report_no_link(&self, address: SocketAddr, cause: String, fix: &'static str) {
        let failure = LinkFailure { address, cause, fix };
        if self.is_known(address) && self.link_failures.lock().record(Instant::now(), &failure) {
            tracing::warn!(%address, cause = failure.cause, fix, "cannot connect to a node");
        } else {
            tracing::debug!(%address, cause = failure.cause, "cannot connect to a node");
        }
    }

    /// Records, counts and logs a failed handshake that this node has begun.
    pub(crate) fn report_failed_dial(&self, failure: &HandshakeError, address: SocketAddr) {
        if !failure.is_routine() {
            let recorded = LinkFailure { address, cause: failure.to_string(), fix: fix_for(failure.reason()) };
            self.link_failures.lock().record(Instant::now(), &recorded);
        }
        self.report_failure(failure, address);
    }

    /// Forgets the failures of addresses that have a link or that nobody misses.
    pub(crate) fn prune_link_failures(&self) {
        let is_linked = !self.links.load().is_empty();
        let is_missed = |address| self.is_known(address) && !(is_linked && self.discovery.is_own(address));
        self.link_failures.lock().retain(|address| is_missed(address) && self.linked_at(address).is_none());
    }

    /// Counts a failed handshake and logs its reason, at most once in a while.
    pub(crate) fn report_failure(&self, failure: &HandshakeError, address: SocketAddr) {
        if failure.is_routine() {
            return;
        }
        let reason = failure.reason();
        counter!(metrics::REFUSED, "reason" => reason).increment(1);
        if self.failures_logged.pass(reason, Instant::now().into_std()).is_some() {
            tracing::warn!(%address, reason, cause = %failure, fix = fix_for(reason), "no link to a node");
        }
    }

    /// The same for an incoming connection. Clients that do not speak the protocol are port scans or health checks, and are only logged for
    /// debugging.
    pub(crate) fn report_rejected(&self, failure: &HandshakeError, from: SocketAddr) {
        if matches!(failure, HandshakeError::Broken(_) | HandshakeError::Timeout) {
            counter!(metrics::REFUSED, "reason" => failure.reason()).increment(1);
            tracing::debug!(%from, cause = %failure, "connection is not from a tickwire node");
        } else {
            self.report_failure(failure, from);
        }
    }
}

/// What an operator can do about a failed handshake.
fn fix_for(reason: &str) -> &'static str {
    match reason {
        "cluster" => "cluster.name must be the same on both nodes",
        "secret" => {
            "cluster.secret must be the same on both nodes; during a rotation, set cluster.secret_previous too; no \
             proxy between the nodes may terminate TLS"
        }
        "unencrypted" => "a firewall, proxy or service mesh between the nodes must pass TLS on listen.mesh unchanged",
        "name" => "node.id must be unique: another running node has the same one",
        "certificate" => {
            "cluster.tls must be set on both nodes or on neither, and each certificate must match the ca and the \
             server_name of the other node"
        }
        "version" => "the versions of the two nodes support no common protocol: upgrade one version at a time",
        "incarnation" => {
            "a node with the same node.id and a later start time counts as alive: node.id must be unique; if that node has ended and the clock \
             was set back, this ends within seconds"
        }
        _ => {
            "nothing if the node is stopping or restarting; otherwise allow TCP to this port in the firewall, and check listen.mesh and \
             cluster.advertise of that node; the address must have the port of listen.mesh, not that of HTTP"
        }
    }
}

/// Reserves a peer for one attempt to dial it, until dropped.
#[derive(Debug)]
pub(crate) struct DialReservation {
    mesh: Arc<Mesh>,
    peer: NodeId,
}

impl Drop for DialReservation {
    fn drop(&mut self) {
        self.mesh.reserved_dials.lock().remove(&self.peer);
    }
}

/// What the tasks of a running mesh need. All tasks end when `cancel` is cancelled.
#[derive(Clone)]
pub(crate) struct TaskContext {
    pub(crate) mesh: Arc<Mesh>,
    pub(crate) inbound: Arc<dyn Inbound>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) tasks: TaskTracker,
    pub(crate) cancel: CancellationToken,
}

impl TaskContext {
    /// Passes an event to the membership task.
    pub(crate) async fn report(&self, event: Event) {
        // This fails only if the membership task has ended, and then the event does not matter.
        let _ = self.events.send(event).await;
    }
}

/// Runs the tasks that hyper and tonic spawn for a connection, and ends them with the connection.
#[derive(Clone)]
pub(crate) struct Executor {
    pub(crate) tasks: TaskTracker,
    pub(crate) cancel: CancellationToken,
}

impl<F> hyper::rt::Executor<F> for Executor
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, part: F) {
        self.tasks.spawn(self.cancel.clone().run_until_cancelled_owned(part));
    }
}
