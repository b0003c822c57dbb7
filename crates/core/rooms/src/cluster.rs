//! What all rooms of a node know about the cluster, and the work that waits for [`Rooms::run`](super::Rooms::run).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::Instant,
};

use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::{Drops, MemberState, NodeId, PubSub, SinkId, Topic, View, requests::PeerClient};
use tickwire_timing::PauseDetector;

use super::{
    Host, RoomMutation,
    members::Members,
    relay::Relay,
    replica::{Outlet, Replica},
    store::Room,
};

/// The connection to the rooms of the other nodes.
///
/// Lock order: the table of rooms, then a room, then one of the locks here.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) peers: PeerClient,
    pub(super) outlet: Outlet,
    pub(super) relay: Arc<Relay>,
    pub(super) relay_sink: SinkId,
    /// The members of rooms whose messages have no positions.
    pub(super) unordered: Arc<Mutex<Members<Topic>>>,
    pub(super) agenda: Mutex<Agenda>,
    periods: Mutex<Periods>,
    has_joined: AtomicBool,
    pub(super) is_leaving: AtomicBool,
    /// Whether a node has left, so that the shared database may have messages that no other node has in memory.
    pub(super) has_lost_nodes: AtomicBool,
}

/// The work that waits. Each list names a room or a node at most once, so the limits of the rooms bound it.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// Rooms for which a client or a held message waits.
    pub(super) urgent: BTreeMap<Topic, Arc<Room>>,
    pub(super) background: BTreeMap<Topic, Arc<Room>>,
    /// Rooms whose last round has failed. They wait for the next tick.
    pub(super) failed: BTreeMap<Topic, Arc<Room>>,
    /// Whether all rooms have to be looked at, because the view or a link has changed.
    pub(super) is_review_due: bool,
    /// The nodes from which messages may be missing since the last review.
    pub(super) doubted: BTreeSet<NodeId>,
    /// Whether messages of any room without a history may be missing.
    pub(super) is_link_interrupted: bool,
    /// The losses about which other nodes must still be informed.
    pub(super) drops: Drops,
    /// The linked nodes that have sent their last message.
    pub(super) farewells: BTreeSet<NodeId>,
    pub(super) departure: Departure,
    pub(super) departure_waker: Option<Waker>,
}

/// The steps with which this node leaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Departure {
    #[default]
    Staying,
    /// It waits until the other nodes have all its messages.
    HandingOver,
    SayingFarewell,
    Done,
}

#[derive(Debug, Default)]
struct Periods {
    pauses: PauseDetector,
    current: u64,
}

/// The home of a room in a view. While no node is ready, each node is the home of all rooms.
pub(super) fn home_in<'a>(view: &'a View, room: &Topic) -> &'a NodeId {
    view.preferred_owner(room).unwrap_or(view.local())
}

impl Cluster {
    pub(super) fn new(pubsub: &PubSub, peers: PeerClient, host: &Arc<dyn Host>, waiting_bytes_max: usize) -> Self {
        let relay = Arc::new(Relay::new(peers.local().clone(), Arc::clone(host), waiting_bytes_max));
        Self {
            peers,
            outlet: Outlet {
                pubsub: pubsub.clone(),
                host: Arc::clone(host),
                held_bytes: Arc::default(),
                held_bytes_max: waiting_bytes_max,
            },
            relay_sink: pubsub.attach(relay.clone()),
            relay,
            unordered: Arc::default(),
            agenda: Mutex::default(),
            periods: Mutex::default(),
            has_joined: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            has_lost_nodes: AtomicBool::new(false),
        }
    }

    /// Changes the agenda, and wakes the task that works on it.
    pub(super) fn plan(&self, change: impl FnOnce(&mut Agenda)) {
        change(&mut self.agenda.lock());
        self.relay.waker.wake();
    }

    /// Starts a round at once if the replica needs one. After a running round, the next one follows without this.
    pub(super) fn compare_now(&self, room: &Arc<Room>, replica: &Replica) {
        if replica.is_stale && !replica.rounds.is_running() {
            self.plan(|agenda| drop(agenda.urgent.insert(room.topic.clone(), Arc::clone(room))));
        }
    }

    /// Starts a round in the background if the replica needs one, and somebody depends on it. Other replicas wait for their next use.
    pub(super) fn compare_soon(&self, room: &Arc<Room>, replica: &Replica) {
        if replica.is_stale && !replica.rounds.is_running() && self.is_in_use(replica) {
            self.plan(|agenda| drop(agenda.background.insert(room.topic.clone(), Arc::clone(room))));
        }
    }

    pub(super) fn is_in_use(&self, replica: &Replica) -> bool {
        let is_home = replica.home.as_ref() == Some(self.peers.local());
        replica.listeners > 0 || replica.has_news || (is_home && !self.followers(replica).is_empty())
    }

    /// The other nodes with members in a room.
    pub(super) fn followers(&self, replica: &Replica) -> Vec<NodeId> {
        replica.relay_topic.as_ref().map(|topic| self.outlet.pubsub.followers(topic)).unwrap_or_default()
    }

    /// A number that rises whenever other nodes may have replaced this one as a home: after a pause, and after a broken link.
    pub(super) fn period(&self, now: Instant) -> u64 {
        let mut periods = self.periods.lock();
        periods.current += u64::from(periods.pauses.check(now).is_some());
        periods.current
    }

    /// Whether this node may not know the other nodes and their members yet.
    pub(super) fn is_joining(&self) -> bool {
        if self.has_joined.load(Ordering::Relaxed) {
            return false;
        }
        let is_joining = self.is_starting(self.peers.local());
        self.has_joined.store(!is_joining, Ordering::Relaxed);
        is_joining
    }

    fn is_starting(&self, node: &NodeId) -> bool {
        self.peers.view().member(node).is_some_and(|member| member.state == MemberState::Joining)
    }

    pub(super) fn linked(&self, peer: &NodeId) {
        // A node that starts has not accepted messages for rooms without a history.
        let may_have_sent = !self.is_starting(peer) && !mutated(RoomMutation::NewLinkSilent);
        self.plan(|agenda| {
            agenda.doubt(peer);
            agenda.is_link_interrupted |= may_have_sent;
        });
    }

    pub(super) fn unlinked(&self, peer: &NodeId) {
        self.has_lost_nodes.store(true, Ordering::Relaxed);
        let has_sent_all = self.agenda.lock().farewells.remove(peer) && !mutated(RoomMutation::FarewellIgnored);
        if has_sent_all {
            return;
        }
        self.periods.lock().current += 1;
        self.plan(|agenda| {
            agenda.doubt(peer);
            agenda.is_link_interrupted |= !mutated(RoomMutation::LostLinkSilent);
        });
    }
}

impl Agenda {
    /// Messages from a node may be missing in any room with a history.
    pub(super) fn doubt(&mut self, node: &NodeId) {
        if !mutated(RoomMutation::NoCatchUp) {
            self.doubted.insert(node.clone());
        }
        self.is_review_due = true;
    }
}
