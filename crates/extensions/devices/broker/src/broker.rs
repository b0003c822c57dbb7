//! The broker of one node: its parts, its limits and its background work.

use std::{
    fmt,
    pin::pin,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Either, join, join3, select},
};
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use tickwire_pubsub::requests::PeerClient;

use crate::{
    CoreQueue, DropReason, EdgeDevices, Event, FilterTree, Host, Retained, SessionId, StoreKind,
    clients::{ClientSession, SlowSessions, Subscriber, Timers},
    cluster::Cluster,
    routing::Devices,
    store::Saver,
    wait::Wakeup,
};

/// How often expired messages are removed, and sessions of lost nodes looked for.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How long to collect the sessions that need messages from other nodes. After the loss of a node, many clients
/// reconnect at almost the same time, and one request serves them all.
const GATHER_TIME: Duration = Duration::from_millis(300);

/// The bounds of a broker.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Sessions, with and without a connection.
    pub sessions: usize,
    /// How many seconds a session is kept without a connection, whatever its client asks for.
    pub session_expiry_max: u32,
    /// Messages that wait for one client that is offline.
    pub session_messages: usize,
    /// The memory of the messages that wait for one client.
    pub session_bytes: usize,
    /// Messages that wait for all clients.
    pub queued_messages: usize,
    /// The memory of the messages that wait for all clients. The messages on their way to other nodes may have as much
    /// again.
    pub queued_bytes: usize,
    /// The memory of the messages that wait for nodes that cannot be reached.
    pub missed_bytes: usize,
    /// Retained messages.
    pub retained: usize,
    /// The memory of the retained messages.
    pub retained_bytes: usize,
    /// Subscriptions of one client.
    pub filters: usize,
}

/// Everything that a broker is built from.
#[derive(Debug)]
pub struct BrokerParts {
    /// The program that runs it.
    pub host: Arc<dyn Host>,
    /// The other nodes.
    pub peers: PeerClient,
    /// Its bounds.
    pub limits: Limits,
    /// Whether clients with sessions can connect. If not, the node holds only the messages for absent users.
    pub has_gateways: bool,
    /// Whether a connected client with a full queue loses its oldest messages, instead of slowing its publishers down.
    pub overruns_slow_clients: bool,
    /// `None` without a store.
    pub store: Option<StoreKind>,
}

/// How much a broker holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Sessions, with and without a connection.
    pub sessions: usize,
    /// Subscriptions whose messages go through sessions.
    pub subscriptions: usize,
    /// Connected clients that are behind their publishers.
    pub slow_clients: usize,
    /// Messages that wait for their clients.
    pub queued_messages: usize,
    /// Their memory.
    pub queued_bytes: usize,
    /// The memory of the messages on their way to other nodes.
    pub sending_bytes: usize,
    /// The memory of the messages that wait for nodes that cannot be reached.
    pub missed_bytes: usize,
    /// The memory of the message ids with which sessions recognise duplicates.
    pub known_bytes: usize,
    /// The keys of all nodes in the directory.
    pub directory_keys: usize,
    /// Rows that are not saved yet.
    pub unsaved_rows: usize,
    /// Retained messages.
    pub retained: usize,
    /// Their memory.
    pub retained_bytes: usize,
}

/// The sessions of a node, their subscriptions and messages, and the retained messages.
pub struct Broker {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) peers: PeerClient,
    pub(crate) limits: Limits,
    pub(crate) has_gateways: bool,
    pub(crate) overruns_slow_clients: bool,
    /// `None` on a single node.
    pub(crate) cluster: Option<Cluster>,
    /// `None` without a store.
    pub(crate) saver: Option<Saver>,
    pub(crate) sessions: Mutex<HashMap<SessionId, Arc<ClientSession>>>,
    pub(crate) subscribers: RwLock<FilterTree<Subscriber>>,
    pub(crate) retained: RwLock<Retained>,
    /// Each task that reads the retained messages of another node holds a clone.
    pub(crate) retained_readers: Arc<()>,
    pub(crate) devices: Devices,
    /// Set at an edge node.
    pub(crate) core_queue: OnceLock<Arc<dyn CoreQueue>>,
    pub(crate) edge_devices: OnceLock<Weak<dyn EdgeDevices>>,
    pub(crate) timers: Timers,
    pub(crate) slow_sessions: SlowSessions,
    /// Wakes the background task when sessions need messages from other nodes or from the store.
    pub(crate) upkeep: Wakeup,
    /// The node stops, and accepts no more sessions.
    pub(crate) is_leaving: AtomicBool,
    /// Numbers sessions, connections and departures.
    last_number: AtomicU64,
    /// Chooses the members of shared subscriptions in turn.
    pub(crate) next_member: AtomicUsize,
    /// When the last message was published, in microseconds since the Unix epoch.
    pub(crate) last_published_us: AtomicI64,
    pub(crate) queued_messages: AtomicUsize,
    pub(crate) queued_bytes: AtomicUsize,
    pub(crate) sending_bytes: AtomicUsize,
    pub(crate) known_bytes: AtomicUsize,
}

impl Broker {
    /// A broker without sessions. Its host must [`register`](Self::register) it, [`load`](Self::load) the store,
    /// [`run`](Self::run) it, and let it [`join`](Self::join) the cluster.
    #[must_use]
    pub fn new(parts: BrokerParts) -> Arc<Self> {
        let BrokerParts { host, peers, limits, has_gateways, overruns_slow_clients, store } = parts;
        Arc::new(Self {
            cluster: (!peers.is_single_node()).then(|| Cluster::new(limits.missed_bytes)),
            saver: store.map(|kind| Saver::new(kind, Arc::clone(&host))),
            timers: Timers::default(),
            slow_sessions: SlowSessions::default(),
            host,
            peers,
            limits,
            has_gateways,
            overruns_slow_clients,
            sessions: Mutex::default(),
            subscribers: RwLock::default(),
            retained: RwLock::default(),
            retained_readers: Arc::default(),
            devices: Devices::default(),
            core_queue: OnceLock::new(),
            edge_devices: OnceLock::new(),
            upkeep: Wakeup::default(),
            is_leaving: AtomicBool::new(false),
            last_number: AtomicU64::new(0),
            next_member: AtomicUsize::new(0),
            last_published_us: AtomicI64::new(0),
            queued_messages: AtomicUsize::new(0),
            queued_bytes: AtomicUsize::new(0),
            sending_bytes: AtomicUsize::new(0),
            known_bytes: AtomicUsize::new(0),
        })
    }

    /// Handles timers, and keeps the sessions and retained messages of all nodes and of the store in order, until
    /// `stop` resolves. Then it saves the last changes.
    pub async fn run(self: Arc<Self>, stop: BoxFuture<'static, ()>) {
        let stop = stop.shared();
        let cluster = async {
            if let Some(cluster) = &self.cluster {
                join(self.run_announcements(cluster), self.run_forwarders(cluster)).await;
            }
        };
        let saving = async {
            if let Some(saver) = &self.saver {
                self.run_saver(saver, stop.clone()).await;
            }
        };
        let work = Box::pin(join3(self.run_timers(), self.run_upkeep(), cluster));
        join(select(stop.clone(), work), saving).await;
    }

    async fn run_upkeep(self: &Arc<Self>) {
        loop {
            if self.within(UPKEEP_INTERVAL, self.upkeep.woken()).await.is_some() {
                self.host.sleep(GATHER_TIME).await;
            }
            self.tidy_retained();
            if let Some(cluster) = &self.cluster {
                cluster.forget_old_losses(self.now());
                self.adopt_lost_sessions().await;
                self.catch_up_for_former_nodes(cluster).await;
            }
        }
    }

    /// How much the broker holds now.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let sessions = self.sessions.lock().len();
        let subscriptions = self.subscribers.read().len();
        let slow_clients = self.slow_sessions.lock().len();
        let retained = self.retained.read().len();
        let retained_bytes = self.retained.read().bytes();
        Usage {
            sessions,
            subscriptions,
            slow_clients,
            queued_messages: self.queued_messages.load(Ordering::Relaxed),
            queued_bytes: self.queued_bytes.load(Ordering::Relaxed),
            sending_bytes: self.sending_bytes.load(Ordering::Relaxed),
            missed_bytes: self.cluster.as_ref().map_or(0, |cluster| cluster.missed.bytes()),
            known_bytes: self.known_bytes.load(Ordering::Relaxed),
            directory_keys: self.cluster.as_ref().map_or(0, |cluster| cluster.directory.len()),
            unsaved_rows: self.saver.as_ref().map_or(0, Saver::waiting),
            retained,
            retained_bytes,
        }
    }

    /// The expiry time of a message that is valid for so many seconds.
    #[must_use]
    pub fn after(&self, seconds: u32) -> u64 {
        self.now() + 1_000 * u64::from(seconds)
    }

    pub(crate) fn now(&self) -> u64 {
        self.host.now_ms()
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.host.spawn(name, Box::pin(task));
    }

    /// The result of some work. `None` if it takes longer.
    pub(crate) async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), self.host.sleep(time)).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    pub(crate) fn dropped(&self, reason: DropReason, messages: usize, subject: &str) {
        if messages > 0 {
            self.host.report(Event::Dropped { reason, messages, subject });
        }
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("node", self.peers.local()).finish_non_exhaustive()
    }
}

/// A time in milliseconds.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
