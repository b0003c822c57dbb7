//! Decides which node reads a partition. Pure.
//!
//! Each node announces the topics that it can read, and the partitions that it reads. A partition belongs to the first
//! node in its rendezvous order that can read the topic and has not declined the partition. That node starts when the
//! former reader has stopped. Nodes that cannot reach each other may both read it, which only causes duplicates.

use std::collections::{BTreeMap, BTreeSet};

use tickwire_faults::mutated;
use tickwire_pubsub::{Member, NodeId, View, requests::CallError};

use crate::{SourceMutation, names::PartitionKey};

/// The topics that a node can read, and the partitions that it reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Announcement {
    /// Rises with each change. A request and an answer can overtake each other.
    pub(crate) version: u64,
    /// The hashes of the topics that the node can read. The set also has the hashes of the partitions that the node
    /// declines, because it cannot open them.
    pub(crate) topics: BTreeSet<u64>,
    pub(crate) partitions: BTreeSet<u64>,
}

/// The announcements of all nodes, as one node knows them.
#[derive(Debug, Default)]
pub(crate) struct Assignment {
    own: Announcement,
    /// The version in which the last topic was added, or the last declined partition was accepted again.
    topics_version: u64,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug, Default)]
struct Peer {
    heard: Announcement,
    /// The newest version of this node's announcement that the peer has confirmed.
    confirmed: u64,
    is_asked: bool,
}

impl Assignment {
    pub(crate) fn own(&self) -> &Announcement {
        &self.own
    }

    /// Announces that this node can read a topic.
    pub(crate) fn offer(&mut self, topic: u64) {
        if self.own.topics.insert(topic) {
            self.own.version += 1;
            self.topics_version = self.own.version;
        }
    }

    /// Announces that this node cannot read a topic any more.
    pub(crate) fn withdraw(&mut self, topic: u64) {
        self.own.version += u64::from(self.own.topics.remove(&topic));
    }

    /// Announces that this node cannot open a partition, so that the next node reads it.
    pub(crate) fn decline(&mut self, partition: u64) {
        if !mutated(SourceMutation::UnreadablePartitionKept) {
            self.own.version += u64::from(self.own.topics.insert(partition));
        }
    }

    /// Announces that this node can open a declined partition again.
    pub(crate) fn accept(&mut self, partition: u64) {
        if self.own.topics.remove(&partition) {
            self.own.version += 1;
            self.topics_version = self.own.version;
        }
    }

    /// Returns a function that says whether this node should read a partition of this topic.
    pub(crate) fn assigned_here(&self, view: &View, topic: u64) -> impl Fn(&PartitionKey) -> bool {
        let readers = self.readers(view, move |announced| announced.topics.contains(&topic));
        let all = self.peers.values().map(|peer| &peer.heard).chain([&self.own]);
        let maybe_declined: BTreeSet<_> = all.flat_map(|announced| &announced.topics).collect();
        move |partition| {
            let is_first = |readers: &View| readers.preferred_owner(&partition.name) == Some(readers.local());
            if maybe_declined.contains(&partition.hash) {
                return is_first(&self.readers(&readers, |announced| !announced.topics.contains(&partition.hash)));
            }
            is_first(&readers)
        }
    }

    fn readers(&self, view: &View, can_read: impl Fn(&Announcement) -> bool) -> View {
        let is_reader = |member: &&Member| {
            let heard = self.peers.get(&member.node).map(|peer| &peer.heard);
            let announced = if member.node == *view.local() { Some(&self.own) } else { heard };
            announced.is_some_and(&can_read) || mutated(SourceMutation::AllNodesAreReaders)
        };
        View::new(view.local().clone(), view.members().iter().filter(is_reader).cloned().collect())
    }

    /// Takes a partition that this node should read. Returns `false` while it or a linked node may read it.
    pub(crate) fn claim(&mut self, view: &View, partition: &PartitionKey) -> bool {
        let unheard = Peer::default();
        let has_yielded = |node: &NodeId| {
            let peer = self.peers.get(node).unwrap_or(&unheard);
            // Once a peer knows the topics of this node, it no longer starts to read this partition. Its response shows
            // whether it had started before.
            let is_informed = peer.confirmed >= self.topics_version || mutated(SourceMutation::StartsUnannounced);
            let is_reading = peer.heard.partitions.contains(&partition.hash);
            is_informed && (!is_reading || mutated(SourceMutation::FormerReaderNotAwaited))
        };
        let is_claimed = linked(view).all(has_yielded) && self.own.partitions.insert(partition.hash);
        self.own.version += u64::from(is_claimed);
        is_claimed
    }

    /// Gives a partition up after its last commit.
    pub(crate) fn release(&mut self, partition: u64) {
        self.own.version += u64::from(self.own.partitions.remove(&partition));
    }

    /// Sends the announcement again, for the bookmarks that travel with it.
    pub(crate) fn repeat(&mut self) {
        self.own.version += 1;
    }

    /// The nodes that must get the announcement now. Call [`answered`](Self::answered) for each.
    pub(crate) fn due(&mut self, view: &View) -> Vec<NodeId> {
        self.peers.retain(|node, _| view.is_alive(node));
        let is_due = |node: &&NodeId| {
            let peer = self.peers.entry((*node).clone()).or_default();
            peer.confirmed < self.own.version && !std::mem::replace(&mut peer.is_asked, true)
        };
        linked(view).filter(is_due).cloned().collect()
    }

    /// Takes the announcement of another node.
    pub(crate) fn heard(&mut self, node: &NodeId, announcement: Announcement) {
        let peer = self.peers.entry(node.clone()).or_default();
        if announcement.version > peer.heard.version {
            peer.heard = announcement;
        }
    }

    /// Takes the answer to the announcement with this version.
    pub(crate) fn answered(&mut self, node: &NodeId, version: u64, answer: Result<Announcement, CallError>) {
        let Some(peer) = self.peers.get_mut(node) else { return };
        peer.is_asked = false;
        if let Ok(announcement) = answer {
            peer.confirmed = peer.confirmed.max(version);
            self.heard(node, announcement);
        }
    }
}

fn linked(view: &View) -> impl Iterator<Item = &NodeId> {
    view.members().iter().filter(|member| member.linked && member.node != *view.local()).map(|member| &member.node)
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::{MemberState, RequestError};

    use super::*;

    const TOPIC: u64 = 1;

    fn node(name: &str) -> NodeId {
        NodeId::new(name, 1)
    }

    fn view(is_linked: bool) -> View {
        let member = |name, linked| Member { node: node(name), state: MemberState::Ready, zone: "".into(), linked };
        View::new(node("a"), vec![member("a", true), member("b", is_linked)])
    }

    fn partition() -> PartitionKey {
        PartitionKey { topic: TOPIC, hash: 7, name: "quotes/0".into() }
    }

    fn announcement(version: u64, partitions: &[u64]) -> Announcement {
        Announcement { version, topics: [TOPIC].into(), partitions: partitions.iter().copied().collect() }
    }

    #[test]
    fn partition_is_claimed_when_its_reader_has_answered_and_stopped() {
        let mut assignment = Assignment::default();
        assert_eq!(assignment.due(&view(true)), [], "a node without feeds sends nothing");
        assignment.offer(TOPIC);
        assert_eq!(assignment.due(&view(true)), [node("b")]);
        assert_eq!(assignment.due(&view(true)), []);
        assignment.answered(&node("b"), 1, Err(RequestError::Timeout.into()));
        assert!(!assignment.claim(&view(true), &partition()));
        assert_eq!(assignment.due(&view(true)), [node("b")]);
        assignment.answered(&node("b"), 1, Ok(announcement(4, &[7])));
        assert!(!assignment.claim(&view(true), &partition()));
        assignment.heard(&node("b"), announcement(5, &[]));
        assignment.heard(&node("b"), announcement(4, &[7]));
        assert!(assignment.claim(&view(true), &partition()));
        assert!(!assignment.claim(&view(true), &partition()), "this node reads it already");
    }

    #[test]
    fn declined_partition_goes_to_the_other_node_until_it_is_accepted() {
        let mut assignment = Assignment::default();
        assignment.offer(TOPIC);
        assignment.heard(&node("b"), Announcement { topics: [TOPIC, 7].into(), ..announcement(1, &[]) });
        assert!(assignment.assigned_here(&view(true), TOPIC)(&partition()));
        assignment.decline(7);
        assert!(!assignment.assigned_here(&view(true), TOPIC)(&partition()));
        assignment.answered(&node("b"), 2, Ok(announcement(1, &[])));
        assignment.accept(7);
        assert!(assignment.assigned_here(&view(true), TOPIC)(&partition()));
        assert!(!assignment.claim(&view(true), &partition()), "the other node may have started meanwhile");
    }

    #[test]
    fn node_without_a_link_cannot_keep_a_partition() {
        let mut assignment = Assignment::default();
        assignment.offer(TOPIC);
        assignment.heard(&node("b"), announcement(4, &[7]));
        assert!(assignment.claim(&view(false), &partition()));
    }
}
