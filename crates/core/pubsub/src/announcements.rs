//! Tells other nodes which topics this node follows.
//!
//! Any node may publish to a room, so all nodes learn that this node follows it, and at once: a client that has joined gets all later messages. A topic
//! with an owner is published by one node at a time. Only the nodes that may publish it next are told.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use smallvec::SmallVec;
use tickwire_faults::{Mutation, mutated};
use tokio::sync::Notify;

use crate::{Lane, NodeId, Part, PubSub, Topic, interest::InterestChange, metrics, wire};

/// How long changes are gathered before they are sent.
const GATHER_TIME: Duration = Duration::from_millis(5);

/// The most topics whose publishers are computed in one go. Other tasks of the thread run in between.
const TOPICS_PER_TURN: usize = 500;

/// The nodes that know that this node follows a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Audience {
    Everyone,
    Publishers(SmallVec<NodeId, 3>),
}

impl Audience {
    fn contains(&self, peer: &NodeId) -> bool {
        match self {
            Self::Everyone => true,
            Self::Publishers(nodes) => nodes.contains(peer),
        }
    }

    fn publishers(&self) -> &[NodeId] {
        match self {
            Self::Everyone => &[],
            Self::Publishers(nodes) => nodes,
        }
    }
}

#[derive(Debug, Default)]
struct State {
    /// Whether a topic has an owner. `None` while nothing is gathered: then every change goes to all nodes at once.
    has_owner: Option<fn(&Topic) -> bool>,
    /// What other nodes know.
    audiences: HashMap<Topic, Audience>,
    /// Topics whose audience may be wrong.
    due: HashSet<Topic>,
    /// Other nodes that follow topics with an owner since a short while.
    new_followers: BTreeMap<NodeId, BTreeSet<Topic>>,
}

impl State {
    fn has_owner(&self, topic: &Topic) -> bool {
        self.has_owner.is_some_and(|has_owner| has_owner(topic))
    }
}

/// What this node has told others about the topics that it follows.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    state: Mutex<State>,
    is_due: Notify,
}

impl PubSub {
    /// Gathers changes for some milliseconds, and tells the other nodes what concerns them. Never ends.
    ///
    /// `publishers` returns the nodes that publish a topic, now or after the loss of its owner. It is only called for topics that have an owner.
    pub async fn run_announcements(&self, has_owner: fn(&Topic) -> bool, publishers: impl Fn(&Topic) -> Vec<NodeId>) {
        self.announcements().state.lock().has_owner = Some(has_owner);
        self.publishers_changed();
        loop {
            self.announcements().is_due.notified().await;
            tokio::time::sleep(GATHER_TIME).await;
            let due: Vec<_> = std::mem::take(&mut self.announcements().state.lock().due).into_iter().collect();
            // The state must not be locked here, because `publishers` may take other locks.
            let audience = |topic: &Topic| match has_owner(topic) {
                true => Audience::Publishers(publishers(topic).into()),
                false => Audience::Everyone,
            };
            for topics in due.chunks(TOPICS_PER_TURN) {
                let mut audiences: Vec<_> = topics.iter().map(|topic| (audience(topic), topic.clone())).collect();
                {
                    let mut state = self.announcements().state.lock();
                    // The owner of a topic that is due again has changed in the meantime.
                    audiences.retain(|(_, topic)| !state.due.contains(topic));
                    self.announce(&mut state, audiences);
                }
                tokio::task::yield_now().await;
            }
        }
    }

    /// The owner of a topic has changed, or will change.
    pub fn publisher_changed(&self, topic: &Topic) {
        let mut state = self.announcements().state.lock();
        if state.audiences.contains_key(topic) && !mutated(Mutation::NewOwnerUntold) {
            state.due.insert(topic.clone());
            self.announcements().is_due.notify_one();
        }
    }

    /// Any owner may have changed.
    pub fn publishers_changed(&self) {
        let mut state = self.announcements().state.lock();
        let State { has_owner: Some(has_owner), audiences, due, .. } = &mut *state else { return };
        due.extend(audiences.keys().filter(|topic| has_owner(topic)).cloned());
        self.announcements().is_due.notify_one();
    }

    /// Tells a node that it publishes a topic that this node follows. Call it before a request for the newest value. Without subscribers, it does nothing.
    pub fn tell_publisher(&self, publisher: &NodeId, topic: &Topic) {
        let mut state = self.announcements().state.lock();
        let Some(Audience::Publishers(nodes)) = state.audiences.get_mut(topic) else { return };
        if nodes.contains(publisher) {
            return;
        }

        nodes.push(publisher.clone());
        // A node without a link is told when it gets one.
        if self.peers().is_linked(publisher) {
            let add = vec![topic.clone()];
            self.send_interest(publisher, &wire::encode_interest(&InterestChange { add, ..Default::default() }));
        }
    }

    /// The nodes that follow topics with an owner since the last call. They may have missed updates before that, so the owner tells them the newest
    /// sequence number. Call this periodically.
    #[must_use]
    pub fn take_new_followers(&self) -> BTreeMap<NodeId, BTreeSet<Topic>> {
        std::mem::take(&mut self.announcements().state.lock().new_followers)
    }

    /// A node that follows a topic has just got its snapshot, so it has missed nothing.
    pub fn confirmed(&self, follower: &NodeId, topic: &Topic) {
        if let Some(topics) = self.announcements().state.lock().new_followers.get_mut(follower) {
            topics.remove(topic);
        }
    }

    /// Whether a topic is published by its owner only.
    pub(crate) fn has_owner(&self, topic: &Topic) -> bool {
        self.announcements().state.lock().has_owner(topic)
    }

    pub(crate) fn note_new_followers(&self, follower: &NodeId, topics: &[Topic]) {
        let mut state = self.announcements().state.lock();
        let topics: Vec<_> = topics.iter().filter(|topic| state.has_owner(topic)).cloned().collect();
        if !topics.is_empty() {
            state.new_followers.entry(follower.clone()).or_default().extend(topics);
        }
    }

    /// A topic has its first subscriber on this node.
    pub(crate) fn followed(&self, topic: &Topic) {
        if self.peers().never_has_peers() {
            return;
        }
        let mut state = self.announcements().state.lock();
        if state.audiences.contains_key(topic) {
            // The last subscriber left a moment ago, and the other nodes do not know it yet.
            return;
        }
        let has_owner = state.has_owner(topic);
        let audience = if has_owner { Audience::Publishers(SmallVec::new()) } else { Audience::Everyone };
        self.announce(&mut state, vec![(audience, topic.clone())]);
        if has_owner {
            state.due.insert(topic.clone());
            self.announcements().is_due.notify_one();
        }
    }

    /// A topic has lost its last subscriber on this node.
    pub(crate) fn unfollowed(&self, topic: &Topic) {
        if self.peers().never_has_peers() {
            return;
        }
        let mut state = self.announcements().state.lock();
        if state.has_owner.is_some() {
            state.due.insert(topic.clone());
            self.announcements().is_due.notify_one();
        } else {
            self.announce(&mut state, vec![(Audience::Everyone, topic.clone())]);
        }
    }

    /// Tells each node what has changed for it. The subscribers are looked up while the state is locked, so the last message is always right.
    fn announce(&self, state: &mut State, audiences: Vec<(Audience, Topic)>) {
        let mut changes = Vec::new();
        for (audience, topic) in audiences {
            let after = self.is_wanted_here(&topic).then_some(audience);
            let before = match after.clone() {
                Some(audience) => state.audiences.insert(topic.clone(), audience),
                None => state.audiences.remove(&topic),
            };
            if before != after {
                changes.push((topic, before, after));
            }
        }
        if changes.is_empty() {
            return;
        }
        let peers = self.peers().nodes();
        let (mut for_all, mut for_some) = (InterestChange::default(), BTreeMap::<_, InterestChange>::new());
        for (topic, before, after) in changes {
            let knew = |peer: &NodeId| before.as_ref().is_some_and(|audience| audience.contains(peer));
            let knows = |peer: &NodeId| after.as_ref().is_some_and(|audience| audience.contains(peer));
            let publishers = match (&before, &after) {
                (None | Some(Audience::Publishers(_)), None | Some(Audience::Publishers(_))) => {
                    let nodes = [&before, &after].into_iter().flatten().flat_map(Audience::publishers);
                    nodes.cloned().collect::<BTreeSet<_>>()
                }
                (None, Some(Audience::Everyone)) => {
                    for_all.add.push(topic);
                    continue;
                }
                (Some(Audience::Everyone), None) => {
                    for_all.remove.push(topic);
                    continue;
                }
                // Only while the first changes are gathered.
                _ => peers.iter().cloned().collect(),
            };
            for peer in publishers {
                match (knew(&peer), knows(&peer)) {
                    (false, true) => for_some.entry(peer).or_default().add.push(topic.clone()),
                    (true, false) => for_some.entry(peer).or_default().remove.push(topic.clone()),
                    _ => {}
                }
            }
        }
        self.send_change(&peers, &for_all);
        for (peer, change) in &for_some {
            if peers.contains(peer) {
                self.send_change(std::slice::from_ref(peer), change);
            }
        }
    }

    fn send_change(&self, peers: &[NodeId], change: &InterestChange) {
        if !peers.is_empty() && *change != InterestChange::default() {
            let bytes = wire::encode_interest(change);
            peers.iter().for_each(|peer| self.send_interest(peer, &bytes));
        }
    }

    /// Sends a newly linked peer all topics that it has to know.
    pub(crate) fn announce_all(&self, peer: &NodeId) {
        let state = self.announcements().state.lock();
        let known = state.audiences.iter().filter(|(_, audience)| audience.contains(peer));
        let add = known.map(|(topic, _)| topic.clone()).collect();
        self.send_interest(peer, &wire::encode_interest(&InterestChange { reset: true, add, ..Default::default() }));
    }

    /// A peer is gone.
    pub(crate) fn forget_follower(&self, peer: &NodeId) {
        self.announcements().state.lock().new_followers.remove(peer);
    }

    fn send_interest(&self, peer: &NodeId, bytes: &Bytes) {
        if self.peers().send(peer, Lane::Control, Part::PubSub, bytes.clone()).is_err() {
            metrics::dropped(metrics::MESH_CONTROL_LANE, 1);
            // Otherwise the subscribers here would wait forever: the peer does not know about them.
            self.peers().relink(peer);
        }
    }
}
