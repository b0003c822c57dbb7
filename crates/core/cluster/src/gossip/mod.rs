//! Failure detection by gossip. Twice a second, each node exchanges its knowledge of all nodes with a few others.
//!
//! The protocol is chitchat's (scuttlebutt with an accrual failure detector), and [`seal`] authenticates and encrypts it. Gossip is only
//! evidence that a node is alive or dead. It grants no access, because each link authenticates its peer itself.

pub(crate) mod metrics;
mod seal;
#[cfg(test)]
mod tests;
mod transport;

use std::{
    collections::{BTreeMap, HashSet},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, NodeState, ProtocolVersion,
    spawn_chitchat,
};
use tickwire_pubsub::{MemberState, NodeId};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use tracing::{error, warn};

pub(crate) use self::seal::SessionId;
use self::transport::{GossipSocket, SealedTransport};
use crate::{Datagrams, Secrets};

/// The gossip interval. With this value, a crash is detected within 2.5 to 3.5 s. Below 300 ms, nodes that are only slow would be declared
/// dead.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);
/// How long dead nodes are remembered. Every restart in Kubernetes leaves a dead node, and every gossip message contains all of them.
const DEAD_NODE_GRACE: Duration = Duration::from_secs(5 * 60);
/// How often a seed that is not heard gets another message. This joins two parts of a cluster again if they were separated for longer than
/// [`DEAD_NODE_GRACE`].
const SEED_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The most seeds that are remembered.
const SEEDS_MAX: usize = 1024;
/// Seeds that may wait for the gossip task. If the queue is full, a seed is dropped, and discovery returns it again later.
const NEW_SEEDS_MAX: usize = 256;
/// The keys of the values that a node publishes about itself. Unknown keys from a newer version are forwarded and ignored.
const INCARNATION: &str = "incarnation";
const ZONE: &str = "zone";
const VERSION: &str = "version";
const STATE: &str = "state";
/// The state of a node that shuts down.
const LEAVING: &str = "leaving";

/// The system's random number generator has failed.
#[derive(Debug, thiserror::Error)]
#[error("gossip: the system's random number generator failed")]
pub(crate) struct NoRandomness;

/// The data that a node publishes about itself.
#[derive(Debug, Clone)]
pub(crate) struct GossipConfig {
    pub(crate) node: NodeId,
    /// The address where other nodes reach it, over TCP and UDP.
    pub(crate) advertise: SocketAddr,
    /// Its failure domain.
    pub(crate) zone: Arc<str>,
    /// Its version.
    pub(crate) version: String,
    pub(crate) state: MemberState,
    /// The cluster's name and secrets.
    pub(crate) secrets: Secrets,
}

/// Another node that gossip reports as alive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GossipMember {
    pub(crate) node: NodeId,
    /// The address where it is reached, over TCP and UDP.
    pub(crate) address: SocketAddr,
    /// Its failure domain.
    pub(crate) zone: Arc<str>,
    /// Its version.
    pub(crate) version: String,
    pub(crate) state: MemberState,
}

/// Gossip of one node. If it is dropped, other nodes see a crash and need seconds to notice it. [`leave`](Self::leave) tells them at once.
#[derive(Debug)]
pub(crate) struct Gossip {
    socket: Arc<GossipSocket>,
    live: watch::Receiver<Arc<Vec<GossipMember>>>,
    state: watch::Sender<MemberState>,
    new_seeds: mpsc::Sender<SocketAddr>,
    leaving: CancellationToken,
    tasks: TaskTracker,
    _stop: DropGuard,
}

impl Gossip {
    /// Starts to gossip on a socket.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub(crate) fn start(config: GossipConfig, socket: Box<dyn Datagrams>) -> Result<Self, NoRandomness> {
        let session_id = ring::rand::generate(&ring::rand::SystemRandom::new()).map_err(|_| NoRandomness)?;
        let socket = GossipSocket::new(socket, &config.secrets, session_id.expose());
        let (live, live_seen) = watch::channel(Arc::default());
        let (state, state_seen) = watch::channel(config.state);
        let (new_seeds, seeds_to_add) = mpsc::channel(NEW_SEEDS_MAX);
        let (stop, leaving, tasks) = (CancellationToken::new(), CancellationToken::new(), TaskTracker::new());
        let task = GossipTask {
            config,
            socket: Arc::clone(&socket),
            live,
            state: state_seen,
            new_seeds: seeds_to_add,
            leaving: leaving.clone(),
            seeds: HashSet::new(),
            namesake: None,
        };
        tasks.spawn(stop.clone().run_until_cancelled_owned(task.run()));
        tasks.close();
        Ok(Self { socket, live: live_seen, state, new_seeds, leaving, tasks, _stop: stop.drop_guard() })
    }

    /// The other nodes that are alive, ordered by name. Only the newest incarnation of each node is included.
    pub(crate) fn live(&self) -> watch::Receiver<Arc<Vec<GossipMember>>> {
        self.live.clone()
    }

    /// Sends gossip to an address at which a node may be. This is repeated from time to time until a node there is heard.
    pub(crate) fn add_seed(&self, address: SocketAddr) {
        // This fails if the queue is full; see `NEW_SEEDS_MAX`.
        let _ = self.new_seeds.try_send(address);
    }

    /// Publishes the state of this node.
    pub(crate) fn set_state(&self, state: MemberState) {
        self.state.send_if_modified(|known| std::mem::replace(known, state) != state);
    }

    /// The session id of this node's gossip. An authenticated peer can [trust](Self::trust_session) it.
    pub(crate) fn session_id(&self) -> SessionId {
        self.socket.session_id()
    }

    /// Accepts the gossip of an authenticated peer even if its clock is wrong.
    pub(crate) fn trust_session(&self, session_id: SessionId) {
        self.socket.trust_session(session_id);
    }

    /// Says goodbye and stops, so that other nodes remove this node at once. This takes about a second.
    pub(crate) async fn leave(&self) {
        self.leaving.cancel();
        self.tasks.wait().await;
    }
}

/// The task behind a [`Gossip`]. It starts a new chitchat whenever one ends unexpectedly.
struct GossipTask {
    config: GossipConfig,
    socket: Arc<GossipSocket>,
    live: watch::Sender<Arc<Vec<GossipMember>>>,
    state: watch::Receiver<MemberState>,
    new_seeds: mpsc::Receiver<SocketAddr>,
    leaving: CancellationToken,
    seeds: HashSet<SocketAddr>,
    /// The address of a newer node with the same name.
    namesake: Option<SocketAddr>,
}

impl GossipTask {
    /// Gossips until this node leaves. Chitchat can end earlier, by a panic or a socket error. Without a restart, this node would keep its
    /// last view forever.
    async fn run(mut self) {
        let mut generation = self.config.node.incarnation;
        while let Err(cause) = self.run_chitchat(generation).await {
            error!(%cause, "gossip has ended unexpectedly and is restarted");
            metrics::restarted();
            sleep(GOSSIP_INTERVAL).await;
            // With the same generation, other nodes would take the new chitchat for the old one, which they have declared dead.
            generation = now_us().max(generation + 1);
        }
    }

    /// Runs one chitchat until it ends or this node leaves.
    async fn run_chitchat(&mut self, generation: u64) -> anyhow::Result<()> {
        let transport = SealedTransport(Arc::clone(&self.socket));
        let chitchat = spawn_chitchat(self.chitchat(generation), self.values(), &transport).await?;
        // Changed states are reported at once, and changes in who is alive once in each interval.
        let state_changed = Arc::new(Notify::new());
        let notify = Arc::clone(&state_changed);
        let _listener = chitchat.chitchat().lock().await.subscribe_event(STATE, move |_| notify.notify_one());
        let mut live_nodes = chitchat.with_chitchat(|it| it.live_nodes_watcher()).await;
        let mut seed_retries = interval(SEED_RETRY_INTERVAL);
        seed_retries.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ended = std::pin::pin!(chitchat.termination_watcher());
        loop {
            tokio::select! {
                end = &mut ended => return Err(end.err().unwrap_or_else(|| anyhow::anyhow!("chitchat was stopped"))),
                () = self.leaving.cancelled() => break,
                Some(address) = self.new_seeds.recv() => self.add_seed(&chitchat, address),
                _ = seed_retries.tick() => self.retry_seeds(&chitchat),
                Ok(()) = self.state.changed() => {
                    let state = self.state.borrow_and_update().as_str();
                    self.announce(&chitchat, state).await;
                }
                Ok(()) = live_nodes.changed() => self.update_members(&chitchat).await,
                () = state_changed.notified() => self.update_members(&chitchat).await,
            }
        }
        self.announce(&chitchat, LEAVING).await;
        sleep(2 * GOSSIP_INTERVAL).await;
        if let Err(error) = chitchat.shutdown().await {
            warn!(%error, "gossip could not shut down cleanly");
        }
        Ok(())
    }

    fn chitchat(&self, generation: u64) -> ChitchatConfig {
        ChitchatConfig {
            chitchat_id: ChitchatId::new(Arc::clone(&self.config.node.name), generation, self.config.advertise),
            cluster_id: self.config.secrets.name().to_owned(),
            gossip_interval: GOSSIP_INTERVAL,
            // Not used, because the transport brings its own socket.
            listen_addr: self.config.advertise,
            seed_nodes: Vec::new(),
            failure_detector_config: FailureDetectorConfig {
                initial_interval: GOSSIP_INTERVAL,
                dead_node_grace_period: DEAD_NODE_GRACE,
                ..FailureDetectorConfig::default()
            },
            marked_for_deletion_grace_period: DEAD_NODE_GRACE,
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        }
    }

    /// The values that this node publishes. They must stay small: every node stores them, and every new node receives all of them.
    fn values(&self) -> Vec<(String, String)> {
        let values = [
            (INCARNATION, self.config.node.incarnation.to_string()),
            (ZONE, self.config.zone.to_string()),
            (VERSION, self.config.version.clone()),
            (STATE, self.state.borrow().as_str().to_owned()),
        ];
        values.map(|(key, value)| (key.to_owned(), value)).into()
    }

    fn add_seed(&mut self, chitchat: &ChitchatHandle, address: SocketAddr) {
        if self.seeds.len() < SEEDS_MAX {
            self.seeds.insert(address);
        }
        gossip_with(chitchat, address);
    }

    /// Sends gossip to seeds that are not heard: to one of them, or to all if no other node is heard.
    fn retry_seeds(&self, chitchat: &ChitchatHandle) {
        let live = self.live.borrow();
        let heard: HashSet<_> = live.iter().map(|member| member.address).collect();
        let silent: Vec<_> = self.seeds.difference(&heard).collect();
        if live.is_empty() {
            silent.iter().for_each(|address| gossip_with(chitchat, **address));
        } else if let Some(address) = fastrand::choice(silent) {
            gossip_with(chitchat, *address);
        }
    }

    /// Publishes the state of this node and sends it to all others at once, without waiting for the next interval.
    async fn announce(&self, chitchat: &ChitchatHandle, state: &str) {
        chitchat.with_chitchat(|it| it.self_node_state().set(STATE, state)).await;
        self.live.borrow().iter().for_each(|member| gossip_with(chitchat, member.address));
    }

    async fn update_members(&mut self, chitchat: &ChitchatHandle) {
        let own = &self.config.node;
        let (seen, namesake) = chitchat.with_chitchat(|it| (gossip_members(it, own), namesake(it, own))).await;
        if let Some(address) = namesake.filter(|_| namesake != self.namesake) {
            error!(node = %own, %address, "another node has the same name: node.id must be unique");
        }
        self.namesake = namesake;
        self.live.send_if_modified(|live| {
            let changed = **live != seen;
            if changed {
                *live = Arc::new(seen);
            }
            changed
        });
    }
}

fn now_us() -> u64 {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)
}

/// Sends gossip to an address at once. This fails only if chitchat has ended, and then its loop ends too.
fn gossip_with(chitchat: &ChitchatHandle, address: SocketAddr) {
    let _ = chitchat.gossip(address);
}

/// The other nodes that are alive, ordered by name.
fn gossip_members(chitchat: &Chitchat, own: &NodeId) -> Vec<GossipMember> {
    let mut newest = BTreeMap::<Arc<str>, ((u64, u64), Option<GossipMember>)>::new();
    for id in chitchat.live_nodes().filter(|id| id.node_id != own.name) {
        let Some((incarnation, member)) = chitchat.node_state(id).and_then(|state| gossip_member(id, state)) else {
            continue;
        };
        // Until the old incarnation of a restarted node is declared dead, both are alive, and the newest one counts. It also counts if it
        // has left, so that the old one does not come back.
        let age = (incarnation, id.generation_id);
        let entry = newest.entry(Arc::clone(&id.node_id)).or_default();
        if age >= entry.0 {
            *entry = (age, member);
        }
    }
    newest.into_values().filter_map(|(_, member)| member).collect()
}

/// The address of a node with the same name that has started later and is not leaving. Other nodes take this node for an old incarnation of it.
fn namesake(chitchat: &Chitchat, own: &NodeId) -> Option<SocketAddr> {
    let mut namesakes = chitchat.live_nodes().filter(|id| id.node_id == own.name && *id != chitchat.self_chitchat_id());
    let newer = namesakes.find(|id| {
        let member = chitchat.node_state(id).and_then(|state| gossip_member(id, state));
        member.is_some_and(|(incarnation, staying)| incarnation > own.incarnation && staying.is_some())
    });
    newer.map(|id| id.gossip_advertise_addr)
}

/// The incarnation and the data of a node. `None` as long as only its name has arrived. The data is `None` if the node is leaving.
fn gossip_member(id: &ChitchatId, state: &NodeState) -> Option<(u64, Option<GossipMember>)> {
    let incarnation = state.get(INCARNATION)?.parse().ok()?;
    let published = state.get(STATE)?;
    let member = GossipMember {
        node: NodeId { name: Arc::clone(&id.node_id), incarnation },
        address: id.gossip_advertise_addr,
        zone: state.get(ZONE).unwrap_or_default().into(),
        version: state.get(VERSION).unwrap_or_default().to_owned(),
        // A node with an unknown state from a newer version gets no work.
        state: [MemberState::Ready, MemberState::Draining]
            .into_iter()
            .find(|state| state.as_str() == published)
            .unwrap_or(MemberState::Joining),
    };
    Some((incarnation, (published != LEAVING).then_some(member)))
}
