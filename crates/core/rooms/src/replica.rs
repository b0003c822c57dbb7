//! One room on one node of a cluster: the messages that the node has seen, and their delivery in the order of their positions.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Poll, Waker},
};

use tickwire_faults::mutated;
use tickwire_pubsub::{Broadcast, NodeId, PubSub, Stamp, Subscription, Topic};

use super::{
    Host, Interruption, RoomMutation,
    confirm::Confirmation,
    members::Members,
    message::is_stamped_by,
    positions::{Positions, follows},
    relay,
};

/// The way to the subscribers on this node, which all replicas share.
#[derive(Debug)]
pub(super) struct Outlet {
    pub(super) pubsub: PubSub,
    pub(super) host: Arc<dyn Host>,
    /// The size of the messages that all replicas hold back.
    pub(super) held_bytes: Arc<AtomicUsize>,
    pub(super) held_bytes_max: usize,
}

/// A message that waits for earlier ones.
#[derive(Debug)]
struct HeldMessage {
    message: Arc<Broadcast>,
    held_bytes: Arc<AtomicUsize>,
}

impl Drop for HeldMessage {
    fn drop(&mut self) {
        self.held_bytes.fetch_sub(relay::cost(&self.message), Ordering::Relaxed);
    }
}

/// The comparisons of a replica with other nodes. They run one after the other.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    started: u64,
    finished: u64,
    /// The highest round that somebody waits for.
    awaited: u64,
    waiters: Vec<Waker>,
}

impl Rounds {
    pub(super) fn is_running(&self) -> bool {
        self.started > self.finished
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.awaited > self.finished
    }

    pub(super) fn start(&mut self) {
        self.started += 1;
    }

    pub(super) fn finish(&mut self) {
        self.finished = self.started;
        self.wake_waiters();
    }

    fn wake_waiters(&mut self) {
        std::mem::take(&mut self.waiters).into_iter().for_each(Waker::wake);
    }

    pub(super) fn poll_finished(&mut self, round: u64, waker: &Waker) -> Poll<()> {
        if self.finished >= round {
            return Poll::Ready(());
        }
        self.waiters.push(waker.clone());
        Poll::Pending
    }
}

/// The state of a room that only a cluster needs.
///
/// Subscribers get messages only in the order of their positions. So any two members agree about the order, even if two nodes have acted as the home.
#[derive(Debug)]
pub(super) struct Replica {
    /// `None` if the name of the room is too long for an internal topic.
    pub(super) relay_topic: Option<Topic>,
    /// The home at the last look.
    pub(super) home: Option<NodeId>,
    /// All messages that this node has had or has missed for good, also those that the history does not keep.
    pub(super) seen: Positions,
    /// The position up to which the members have all messages.
    pub(super) delivered: Stamp,
    held: BTreeMap<Stamp, HeldMessage>,
    /// The last position that this node has given, and the [period](super::cluster::Cluster::period) in which it did so.
    pub(super) last_stamped: Option<(Stamp, u64)>,
    /// The number of guards, and the subscription to the relay that they share.
    pub(super) listeners: usize,
    pub(super) subscription: Option<Subscription>,
    pub(super) members: Members<()>,
    /// Whether the subscribers rely on `delivered`. Before the end of the first round, messages only fill the history.
    pub(super) is_live: bool,
    /// Whether other nodes may have messages that this one lacks, or the reverse.
    pub(super) is_stale: bool,
    /// Whether this node has messages that the home may lack, or its followers if this node is the home.
    pub(super) has_news: bool,
    /// Whether this node has acted as the home, so that it may have the only complete history.
    pub(super) is_responsible: bool,
    /// Whether this node has read the shared database since it became the home.
    pub(super) has_read_saved: bool,
    pub(super) rounds: Rounds,
    pub(super) confirmation: Option<Confirmation>,
}

impl Replica {
    pub(super) fn new(room: &Topic) -> Self {
        Self {
            relay_topic: relay::topic_for(room),
            home: None,
            seen: Positions::default(),
            delivered: Stamp::default(),
            held: BTreeMap::new(),
            last_stamped: None,
            listeners: 0,
            subscription: None,
            members: Members::default(),
            is_live: false,
            is_stale: true,
            has_news: false,
            is_responsible: false,
            has_read_saved: false,
            rounds: Rounds::default(),
            confirmation: None,
        }
    }

    /// Notes the current home. A former home has to offer its messages to the new one.
    pub(super) fn set_home(&mut self, home: &NodeId) {
        if self.home.as_ref() != Some(home) {
            self.home = Some(home.clone());
            self.is_stale = true;
            self.has_read_saved = false;
            self.rounds.wake_waiters();
            self.has_news |= std::mem::take(&mut self.is_responsible) && !mutated(RoomMutation::HistoryLeftBehind);
        }
    }

    /// Whether nothing suggests that a message is missing.
    pub(super) fn is_settled(&self) -> bool {
        !self.is_stale && !self.rounds.is_running()
    }

    /// The round after which the replica has all that is known to be missing now. `None` if it is settled.
    pub(super) fn await_round(&mut self) -> Option<u64> {
        let round = (!self.is_settled()).then(|| self.rounds.started + u64::from(self.is_stale))?;
        self.rounds.awaited = self.rounds.awaited.max(round);
        Some(round)
    }

    /// Takes a new message directly from the node that has given it its position. `is_own` if that is this node.
    pub(super) fn receive(&mut self, stamp: Stamp, message: Broadcast, is_own: bool, outlet: &Outlet) {
        self.seen.insert(stamp);
        if !self.home.as_ref().is_some_and(|home| is_stamped_by(home, stamp)) {
            self.has_news = true;
            self.is_stale = true;
        }
        if stamp < self.delivered {
            if mutated(RoomMutation::LateMessageDelivered) {
                outlet.pubsub.dispatch(&[Arc::new(message)]);
            } else if !mutated(RoomMutation::LateMessageSilent) {
                self.interrupt(Interruption::Late, outlet);
            }
            return;
        }
        // Only the home knows where the previous epoch has ended.
        let is_first = stamp.seq == 1 && self.is_settled() && (is_own || self.delivered == Stamp::default());
        if follows(self.delivered, stamp) || is_first || !self.is_live || mutated(RoomMutation::GapIgnored) {
            self.deliver(stamp, Arc::new(message), outlet);
            self.release(Stamp::default(), false, outlet);
        } else if self.hold(stamp, message, outlet) {
            self.is_stale |= !self.rounds.is_running();
        } else {
            self.is_stale = true;
            self.interrupt(Interruption::Backlog, outlet);
        }
    }

    /// Holds a message back until it is [released](Self::release). Returns `false` if the node now holds too many.
    pub(super) fn hold(&mut self, stamp: Stamp, message: Broadcast, outlet: &Outlet) -> bool {
        let cost = relay::cost(&message);
        let held_bytes = outlet.held_bytes.fetch_add(cost, Ordering::Relaxed) + cost;
        self.held.insert(stamp, HeldMessage { message: Arc::new(message), held_bytes: Arc::clone(&outlet.held_bytes) });
        held_bytes <= outlet.held_bytes_max
    }

    pub(super) fn holds_messages(&self) -> bool {
        !self.held.is_empty()
    }

    /// Delivers the held messages up to a position for which no more messages can be expected, and those that follow them without a gap.
    pub(super) fn release(&mut self, until: Stamp, allows_gaps: bool, outlet: &Outlet) {
        while let Some(first) = self.held.first_entry() {
            let stamp = *first.key();
            let is_next = follows(self.delivered, stamp);
            if !is_next && stamp > until {
                return;
            }
            let held = first.remove();
            if !is_next && stamp.seq != 1 && !allows_gaps {
                self.members.interrupt(|()| true, Interruption::Gap, &*outlet.host);
            }
            self.deliver(stamp, Arc::clone(&held.message), outlet);
        }
    }

    /// Has all members join again. Later members begin after all that this node has seen.
    pub(super) fn interrupt(&mut self, cause: Interruption, outlet: &Outlet) {
        self.members.interrupt(|()| true, cause, &*outlet.host);
        let newest = self.seen.newest();
        self.release(newest, true, outlet);
        self.delivered = newest;
    }

    /// The last guard is gone.
    pub(super) fn close(&mut self) {
        self.subscription = None;
        self.is_live = false;
        self.held.clear();
        self.delivered = self.seen.newest();
    }

    fn deliver(&mut self, stamp: Stamp, message: Arc<Broadcast>, outlet: &Outlet) {
        self.delivered = stamp;
        outlet.pubsub.dispatch(&[message]);
    }
}
