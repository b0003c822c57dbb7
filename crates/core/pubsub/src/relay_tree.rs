//! The way of a broadcast to many nodes: the publisher sends it to some of them, the relays, and each relay passes it on to its followers. Pure.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};

use crate::{NodeId, stamp::mix, wire};

/// The nodes that can relay, as far as a publisher knows.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    /// Differs between publishers, so that they choose different relays.
    pub(crate) seed: u64,
    /// The zone of each linked node that can relay.
    pub(crate) zones: HashMap<NodeId, Arc<str>>,
    /// Relays, and nodes to which they have no link, by the fingerprints of their names.
    pub(crate) broken_links: HashSet<(u64, u64)>,
}

/// The nodes that are interested in a topic, by the way on which they get its messages.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RelayTree {
    /// Nodes that get messages from the publisher and pass them on to nobody.
    pub(crate) direct: Vec<NodeId>,
    pub(crate) branches: Vec<Branch>,
}

/// A relay and its followers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Branch {
    pub(crate) relay: NodeId,
    /// Never empty.
    pub(crate) followers: Vec<NodeId>,
    /// The encoded list of the followers. Each message to the relay ends with it.
    pub(crate) pass_to: Bytes,
}

impl RelayTree {
    /// Chooses the relays for some nodes. About as many followers share a relay as there are relays.
    ///
    /// Every choice depends only on the two nodes that it concerns, as in rendezvous hashing. So when a node joins or leaves, few others get another
    /// relay, and their messages have few occasions to overtake each other.
    pub(crate) fn new(nodes: &[NodeId], topology: &Topology) -> Self {
        let mut tree = Self::default();
        let mut zones = BTreeMap::<&str, Vec<&NodeId>>::new();
        for node in nodes {
            match topology.zones.get(node) {
                Some(zone) => zones.entry(zone).or_default().push(node),
                None => tree.direct.push(node.clone()),
            }
        }
        let group = (nodes.len() - tree.direct.len()).isqrt().max(1);
        // Relays of many tiny zones would have hardly any followers.
        if zones.len() > group {
            let all = std::mem::take(&mut zones).into_values().flatten().collect();
            zones.insert("", all);
        }
        for nodes in zones.into_values() {
            tree.add_zone(nodes, group, topology);
        }
        tree
    }

    /// Chooses relays among the nodes of a zone, one for each group of this size.
    fn add_zone(&mut self, mut nodes: Vec<&NodeId>, group: usize, topology: &Topology) {
        let count = nodes.len().div_ceil(group);
        nodes.sort_by_cached_key(|node| Reverse((mix(topology.seed ^ mix(node.fingerprint())), *node)));
        let (relays, followers) = nodes.split_at(count);
        let mut groups: Vec<_> = relays.iter().map(|relay| (relay.fingerprint(), Vec::new())).collect();
        for node in followers {
            let follower = node.fingerprint();
            let linked = groups.iter_mut().filter(|(relay, _)| !topology.broken_links.contains(&(*relay, follower)));
            match linked.max_by_key(|(relay, _)| mix(relay ^ mix(follower))) {
                Some((_, followers)) => followers.push((*node).clone()),
                None => self.direct.push((*node).clone()),
            }
        }
        for (relay, (_, followers)) in relays.iter().map(|relay| (*relay).clone()).zip(groups) {
            if followers.is_empty() {
                self.direct.push(relay);
            } else {
                let pass_to = wire::encode_pass_to(&followers);
                self.branches.push(Branch { relay, followers, pass_to });
            }
        }
    }

    /// The nodes that get messages from a relay.
    pub(crate) fn followers(&self) -> impl Iterator<Item = &NodeId> {
        self.branches.iter().flat_map(|branch| &branch.followers)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(number: usize) -> NodeId {
        NodeId::new(&format!("node-{number}"), 1)
    }

    /// Nodes that are spread over some zones. Every tenth one cannot relay.
    fn topology(nodes: usize, zones: usize) -> Topology {
        let relaying = (0..nodes).filter(|number| number % 10 != 9);
        let zones = relaying.map(|number| (node(number), format!("zone-{}", number % zones).into())).collect();
        Topology { seed: 7, zones, ..Topology::default() }
    }

    /// The sender from which each node gets messages. `None` is the publisher.
    fn senders(tree: &RelayTree) -> BTreeMap<NodeId, Option<NodeId>> {
        let mut senders = BTreeMap::new();
        let relays = tree.branches.iter().map(|branch| (&branch.relay, None));
        let followers =
            tree.branches.iter().flat_map(|branch| branch.followers.iter().map(|to| (to, Some(&branch.relay))));
        for (node, sender) in tree.direct.iter().map(|node| (node, None)).chain(relays).chain(followers) {
            assert!(senders.insert(node.clone(), sender.cloned()).is_none(), "{node} gets messages twice");
        }
        senders
    }

    proptest! {
        #[test]
        fn every_node_gets_messages_once_and_from_its_own_zone(count in 20_usize..250, zones in 1_usize..5) {
            let topology = topology(count, zones);
            let nodes: Vec<_> = (0..count).map(node).collect();
            let tree = RelayTree::new(&nodes, &topology);
            let senders = senders(&tree);
            prop_assert_eq!(senders.len(), count);
            for (node, relay) in senders {
                let Some(relay) = relay else { continue };
                prop_assert_eq!(&topology.zones[&node], &topology.zones[&relay]);
            }
            let root = count.isqrt();
            prop_assert!(tree.branches.len() <= root + zones + 2, "{} relays", tree.branches.len());
            prop_assert!(tree.branches.iter().all(|branch| branch.followers.len() <= 4 * root));
        }

        /// The order in which interest arrives has no influence.
        #[test]
        fn one_leaving_node_moves_few_others(count in 20_usize..250, leaving in any::<prop::sample::Index>(), order in any::<u64>()) {
            let topology = topology(count, 2);
            let mut nodes: Vec<_> = (0..count).map(node).collect();
            let before = senders(&RelayTree::new(&nodes, &topology));
            nodes.swap_remove(leaving.index(count));
            nodes.sort_by_key(|node| mix(order ^ node.fingerprint()));
            let after = senders(&RelayTree::new(&nodes, &topology));
            let moved = after.iter().filter(|(node, sender)| before[*node] != **sender).count();
            prop_assert!(moved <= 6 * count.isqrt(), "{moved} of {count} nodes get messages from another node");
        }
    }

    #[test]
    fn node_without_link_to_any_relay_gets_messages_from_the_publisher() {
        let mut topology = topology(40, 1);
        let nodes: Vec<_> = (0..40).map(node).collect();
        let before = RelayTree::new(&nodes, &topology);
        let lost = before.branches[0].followers[0].clone();
        topology.broken_links.insert((before.branches[0].relay.fingerprint(), lost.fingerprint()));
        let moved = senders(&RelayTree::new(&nodes, &topology));
        let changed: Vec<_> = senders(&before).into_iter().filter(|(node, sender)| moved[node] != *sender).collect();
        assert_eq!(
            changed,
            [(lost.clone(), Some(before.branches[0].relay.clone()))],
            "only this node gets another relay"
        );
        for branch in &before.branches {
            topology.broken_links.insert((branch.relay.fingerprint(), lost.fingerprint()));
        }
        assert_eq!(senders(&RelayTree::new(&nodes, &topology))[&lost], None);
    }

    #[test]
    fn nodes_of_many_tiny_zones_still_share_relays() {
        let nodes: Vec<_> = (0..100).map(node).collect();
        assert!(RelayTree::new(&nodes, &topology(100, 50)).branches.len() <= 11);
    }
}
