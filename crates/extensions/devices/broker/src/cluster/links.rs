//! Handles links that come up and break, and tracks what this node may have missed because of them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_channel::oneshot;
use futures_util::{
    FutureExt as _,
    future::{Shared, join},
};
use parking_lot::Mutex;
use tickwire_pubsub::{NodeId, requests::CallError};

use super::{
    Answer, Request,
    catch_up::FormerNodes,
    directory::Directory,
    missed::{KEPT_MS, MissedMessages},
};
use crate::{
    Broker, Message,
    clients::ClientSession,
    routing::RecentlyRetained,
    wait::{Flights, Released, WaitGuard, Wakeup, done},
};

/// How long a linked node may take to respond. The link to a node that hangs breaks sooner, but shorter pauses of both
/// nodes can add up to almost this.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a node is asked again.
pub(super) const RETRY: Duration = Duration::from_millis(200);

/// For this long after the loss of a node, its sessions may exist only in the store. The others need a few seconds to
/// notice the loss and take them over.
const LOST_NODES_MS: u64 = 60_000;

/// The two ends of a broken link notice it within this time.
const NOTICE_MS: u64 = 10_000;

/// How long after a new link the copies of sessions may still be merged.
const MERGE_MS: u64 = 30_000;

/// The state of a broker that has other nodes.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) directory: Directory,
    pub(crate) missed: MissedMessages,
    pub(crate) flights: Flights,
    pub(crate) recently_retained: RecentlyRetained,
    pub(super) former_nodes: FormerNodes,
    /// The sessions that have left and wait for a barrier, by their numbers.
    pub(super) forwarders: Mutex<BTreeMap<u64, Arc<ClientSession>>>,
    pub(super) barrier: Wakeup,
    pub(super) announcement: Wakeup,
    links: Mutex<LinkHistory>,
    /// From how many nodes this one gets the messages that it has missed.
    catching_up: AtomicUsize,
    has_joined: AtomicBool,
    joining: (Mutex<Option<WaitGuard>>, Shared<Released>),
}

#[derive(Debug, Default)]
struct LinkHistory {
    /// The nodes that may keep messages for this one, and when they were lost.
    absent: BTreeMap<NodeId, u64>,
    /// The number of the present link to each node.
    numbers: BTreeMap<NodeId, u64>,
    /// How many nodes were lost so far.
    losses: u64,
    lost_at: Option<u64>,
    linked_at: u64,
}

impl Cluster {
    pub(crate) fn new(missed_bytes: usize) -> Self {
        let (guard, joined) = oneshot::channel();
        Self {
            directory: Directory::default(),
            missed: MissedMessages::new(missed_bytes),
            flights: Flights::default(),
            recently_retained: RecentlyRetained::default(),
            former_nodes: FormerNodes::default(),
            forwarders: Mutex::default(),
            barrier: Wakeup::default(),
            announcement: Wakeup::default(),
            links: Mutex::default(),
            catching_up: AtomicUsize::new(0),
            has_joined: AtomicBool::new(false),
            joining: (Mutex::new(Some(guard)), joined.shared()),
        }
    }

    /// Resolves when the node knows the others. Before that, messages could not reach their subscribers.
    pub(crate) async fn joined(&self) {
        if !self.has_joined.load(Ordering::Acquire) {
            // The sender is only ever dropped, so there is no value.
            let _ = self.joining.1.clone().await;
        }
    }

    /// The nodes that need a message now. If it `is_lasting`, it is kept for the nodes that are away, and the result
    /// has its position.
    pub(crate) fn choose_nodes(&self, message: &Arc<Message>, is_lasting: bool) -> (Vec<NodeId>, Option<u64>) {
        let version = self.missed.version();
        let mut nodes = self.directory.nodes_for(message);
        let position = if is_lasting { self.missed.add(message) } else { None };
        if self.missed.version() != version {
            // A node has left or returned just now. Look again, so that it gets the message in one way or the other.
            nodes.extend(self.directory.nodes_for(message));
            nodes.sort();
            nodes.dedup();
        }
        (nodes, position)
    }

    pub(crate) fn is_catching_up(&self) -> bool {
        self.catching_up.load(Ordering::Relaxed) > 0
    }

    /// How many nodes were lost so far.
    pub(crate) fn losses(&self) -> u64 {
        self.links.lock().losses
    }

    /// Whether sessions may only be in the store, because their node is lost or this one has just started.
    pub(crate) fn misses_nodes(&self, now: u64) -> bool {
        now < self.links.lock().lost_at.unwrap_or(0) + LOST_NODES_MS
    }

    /// Whether old messages may arrive again, from the log of missed messages or with another copy of a session.
    pub(crate) fn may_repeat_messages(&self, now: u64) -> bool {
        self.missed.is_any_away() || self.is_catching_up() || now < self.links.lock().linked_at + MERGE_MS
    }

    /// Forgets the nodes that have been away for so long that nobody keeps messages any more.
    pub(crate) fn forget_old_losses(&self, now: u64) {
        self.missed.forget_old(now);
        self.links.lock().absent.retain(|_, since| *since + KEPT_MS > now);
    }
}

impl Broker {
    /// Waits until the linked nodes and this one know the keys of each other. Clients can connect after that.
    pub async fn join(&self) {
        let Some(cluster) = &self.cluster else { return };
        // A node announces its keys before it responds in the same lane, so this round trip also brings theirs.
        done(self.confirmation()).await;
        cluster.has_joined.store(true, Ordering::Release);
        cluster.joining.0.lock().take();
    }

    /// The linked nodes that take part in the directory.
    #[must_use]
    pub fn other_nodes(&self) -> Vec<NodeId> {
        self.cluster.as_ref().map_or(Vec::new(), |cluster| cluster.directory.nodes())
    }

    pub(super) fn is_linked_with_all(&self) -> bool {
        self.peers.view().members().iter().all(|member| member.linked)
    }

    /// Whether a node of the cluster is missing, so that this one does not know everything.
    pub(crate) fn is_incomplete(&self) -> bool {
        let is_small = || self.peers.view().members().len() < self.host.expected_nodes();
        self.cluster.is_some() && (is_small() || !self.is_linked_with_all())
    }

    /// Whether no other node keeps messages for this one, as far as this one can know.
    pub(super) fn has_missed_nothing(&self, cluster: &Cluster) -> bool {
        let is_none_absent = cluster.links.lock().absent.is_empty();
        is_none_absent && self.is_linked_with_all()
    }

    /// Whether every running node either has this node's announcements, or has noticed that its link is broken.
    pub(super) fn is_heard_by_all(&self, cluster: &Cluster) -> bool {
        let links = cluster.links.lock();
        let is_noticed = links.absent.is_empty() || links.lost_at.is_none_or(|at| at + NOTICE_MS <= self.now());
        drop(links);
        is_noticed && self.is_linked_with_all()
    }

    /// Until when this node knew of all connections in the cluster, in microseconds since the Unix epoch. `None` if it
    /// still does.
    pub(crate) fn whole_until_us(&self) -> Option<i64> {
        let lost_at = self.cluster.as_ref()?.links.lock().absent.values().copied().min();
        let Some(lost_at) = lost_at else { return self.is_incomplete().then_some(0) };
        let ago_ms = i64::try_from(self.now() - lost_at + NOTICE_MS).ok()?;
        Some(self.host.unix_us() - 1_000 * ago_ms)
    }

    /// Asks a node until it has answered or cannot be reached any more.
    pub(crate) async fn ask_patiently(&self, node: &NodeId, request: &Request) -> Result<Answer, CallError> {
        loop {
            match self.peers.ask(node, request, ANSWER_TIMEOUT).await {
                Err(CallError::Request(_)) if self.peers.reaches(node) => self.host.sleep(RETRY).await,
                answer => return answer,
            }
        }
    }

    /// A node was linked. Each of the two may have messages and sessions that the other one does not know.
    pub(super) fn linked(self: &Arc<Self>, node: &NodeId) {
        let Some(cluster) = &self.cluster else { return };
        let number = self.next_number();
        let mut links = cluster.links.lock();
        links.numbers.insert(node.clone(), number);
        links.linked_at = self.now();
        // The messages that an earlier run of the node has kept are gone.
        links.absent.retain(|absent, _| absent.name != node.name || absent == node);
        drop(links);
        let announced = self.announce_all(cluster, node);
        cluster.catching_up.fetch_add(1, Ordering::Relaxed);
        let broker = Arc::clone(self);
        let node = node.clone();
        self.spawn("mqtt link", async move {
            let Some(cluster) = &broker.cluster else { return };
            // The other node must know this node's subscriptions before it stops keeping messages for it.
            announced.await;
            join(broker.get_missed(cluster, &node, number), broker.settle_with(&node)).await;
        });
    }

    /// Gets everything that a node has kept for this one. `link` is the number of the link to it.
    async fn get_missed(self: &Arc<Self>, cluster: &Cluster, node: &NodeId, link: u64) {
        self.read_retained(node).await;
        let has_all = self.catch_up(cluster, node).await;
        let mut links = cluster.links.lock();
        if has_all && links.numbers.get(node) == Some(&link) {
            links.absent.remove(node);
        }
        drop(links);
        cluster.catching_up.fetch_sub(1, Ordering::Relaxed);
        self.upkeep.wake();
    }

    /// A node cannot be reached any more.
    pub(super) fn unlinked(self: &Arc<Self>, node: &NodeId) {
        let Some(cluster) = &self.cluster else { return };
        let now = self.now();
        cluster.directory.own.lock().told.remove(node);
        let mut links = cluster.links.lock();
        links.numbers.remove(node);
        // A node that has announced nothing, or has drained, has no sessions that could miss messages.
        if !cluster.directory.nodes().contains(node) {
            return;
        }
        links.absent.entry(node.clone()).or_insert(now);
        links.losses += 1;
        links.lost_at = Some(now);
        drop(links);
        cluster.missed.left(node, now);
        let keys = cluster.directory.forget(node).unwrap_or_default();
        let broker = Arc::clone(self);
        let node = node.clone();
        self.spawn("mqtt link", async move {
            let Some(cluster) = &broker.cluster else { return };
            // The lost node may have been forwarding messages to these sessions.
            for session in broker.sessions_where(|session| session.directory_key.is_some_and(|key| keys.contains(&key)))
            {
                broker.follow_former_node(&session, &mut session.state.lock(), &node);
            }
            broker.spread_retained_of(cluster, &node).await;
        });
    }
}
