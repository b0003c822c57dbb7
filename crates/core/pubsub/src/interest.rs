//! The topics that other nodes are interested in. Pure.

use hashbrown::HashMap;
use smallvec::SmallVec;

use crate::{NodeId, Topic};

/// A change of a peer's interest.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct InterestChange {
    /// Discards the interest that the peer announced before.
    pub(crate) reset: bool,
    pub(crate) add: Vec<Topic>,
    pub(crate) remove: Vec<Topic>,
    /// The nodes to which the peer cannot pass messages on, by the fingerprints of their names.
    pub(crate) unreachable: Vec<u64>,
}

/// The interested peers of each topic.
#[derive(Debug, Default)]
pub struct InterestTable {
    by_topic: HashMap<Topic, SmallVec<NodeId, 2>>,
}

impl InterestTable {
    /// Applies a change. The changes of one peer must be applied in the order in which it sent them.
    pub fn apply(&mut self, peer: &NodeId, change: InterestChange) {
        if change.reset {
            self.remove_peer(peer);
        }
        for topic in change.add {
            let nodes = self.by_topic.entry(topic).or_default();
            if !nodes.contains(peer) {
                nodes.push(peer.clone());
            }
        }
        for topic in &change.remove {
            if let Some(nodes) = self.by_topic.get_mut(topic) {
                nodes.retain(|node| node != peer);
                if nodes.is_empty() {
                    self.by_topic.remove(topic);
                }
            }
        }
    }

    /// Removes the interest of a peer.
    pub fn remove_peer(&mut self, peer: &NodeId) {
        self.by_topic.retain(|_, nodes| {
            nodes.retain(|node| node != peer);
            !nodes.is_empty()
        });
    }

    /// The peers that are interested in a topic.
    #[must_use]
    pub fn nodes_for(&self, topic: &Topic) -> &[NodeId] {
        self.nodes_for_name(topic)
    }

    pub(crate) fn nodes_for_name(&self, topic: &str) -> &[NodeId] {
        self.by_topic.get(topic).map_or(&[], SmallVec::as_slice)
    }

    /// All topics and their interested peers, sorted.
    #[cfg(feature = "testing")]
    pub(crate) fn all(&self) -> Vec<(Topic, Vec<NodeId>)> {
        let sorted = |nodes: &SmallVec<NodeId, 2>| std::collections::BTreeSet::from_iter(nodes.iter().cloned());
        let all = self.by_topic.iter().map(|(topic, nodes)| (topic.clone(), sorted(nodes).into_iter().collect()));
        let all: std::collections::BTreeMap<_, _> = all.collect();
        all.into_iter().collect()
    }

    /// Whether no peer is interested in any topic.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_topic.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_or_removal_of_a_peer_clears_its_interest() {
        let (a, b) = (NodeId::new("a", 1), NodeId::new("b", 1));
        let topics: Vec<_> = ["x", "y"].map(|text| Topic::new(text).unwrap()).into();
        let mut table = InterestTable::default();
        let add = |add: &[Topic], reset| InterestChange { reset, add: add.to_vec(), ..Default::default() };
        table.apply(&a, add(&topics, false));
        table.apply(&b, add(&topics[..1], false));
        assert_eq!(table.nodes_for(&topics[0]), &[a.clone(), b.clone()]);
        table.apply(&a, add(&topics[1..], true));
        assert_eq!(table.nodes_for(&topics[0]), std::slice::from_ref(&b));
        table.apply(&b, InterestChange { remove: topics.clone(), ..Default::default() });
        table.remove_peer(&a);
        assert!(table.is_empty());
    }
}
