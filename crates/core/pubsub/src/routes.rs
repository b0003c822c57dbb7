//! The relay trees of the topics that this node publishes, and the messages that may be lost at a relay. Pure.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::{HashMap, HashSet};

use crate::{
    NodeId, Topic,
    relay_tree::{RelayTree, Topology},
};

/// How often to look for nodes that can relay now, or no longer can.
const TOPOLOGY_INTERVAL: Duration = Duration::from_millis(100);

/// How long a relay is not used for a node to which it has reported no link.
const BROKEN_LINK_EXPIRY: Duration = Duration::from_secs(10);

/// A later message shows a lost one. If none follows for this long, the publisher confirms the last one.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);

/// The routes of one publisher.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    topology: Topology,
    topology_due: Option<Instant>,
    /// The last reports of broken links.
    broken_since: HashMap<(u64, u64), Instant>,
    /// One tree for each published topic that many nodes follow. Removed when the nodes change.
    trees: HashMap<Topic, Arc<RelayTree>>,
    /// Topics whose newest message went through relays.
    unconfirmed: HashMap<Topic, Unconfirmed>,
}

#[derive(Debug)]
struct Unconfirmed {
    tree: Arc<RelayTree>,
    sent_at: Instant,
    /// A relay has lost its link to this node, and maybe the message.
    has_lost_relay: bool,
}

impl Routes {
    /// Routes whose relays depend on `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self { topology: Topology { seed, ..Topology::default() }, ..Self::default() }
    }

    /// The tree for the interested nodes of a topic. `zones` returns the linked nodes that can relay.
    pub(crate) fn tree(
        &mut self,
        topic: &Topic,
        nodes: &[NodeId],
        now: Instant,
        zones: impl FnOnce() -> HashMap<NodeId, Arc<str>>,
    ) -> Arc<RelayTree> {
        if self.topology_due.is_none_or(|due| now >= due) {
            self.topology_due = Some(now + TOPOLOGY_INTERVAL);
            self.update_topology(now, zones());
        }
        if let Some(tree) = self.trees.get(topic) {
            return Arc::clone(tree);
        }
        let tree = Arc::new(RelayTree::new(nodes, &self.topology));
        self.trees.insert(topic.clone(), Arc::clone(&tree));
        tree
    }

    fn update_topology(&mut self, now: Instant, zones: HashMap<NodeId, Arc<str>>) {
        self.broken_since.retain(|_, since| now.saturating_duration_since(*since) < BROKEN_LINK_EXPIRY);
        let broken_links: HashSet<_> = self.broken_since.keys().copied().collect();
        if zones != self.topology.zones || broken_links != self.topology.broken_links {
            (self.topology.zones, self.topology.broken_links) = (zones, broken_links);
            self.trees.clear();
        }
    }

    /// Notes that a message went out through relays.
    pub(crate) fn sent(&mut self, topic: &Topic, tree: Arc<RelayTree>, now: Instant) {
        let unconfirmed = Unconfirmed { tree, sent_at: now, has_lost_relay: false };
        match self.unconfirmed.get_mut(topic) {
            Some(last) => *last = unconfirmed,
            None => drop(self.unconfirmed.insert(topic.clone(), unconfirmed)),
        }
    }

    /// Other nodes are interested in a topic now.
    pub(crate) fn remove(&mut self, topic: &Topic) {
        self.trees.remove(topic);
    }

    /// The interest of a node in all topics has changed.
    pub(crate) fn clear(&mut self) {
        self.trees.clear();
    }

    /// The links of this node have changed. `lost` is the node at the end of a broken one.
    pub(crate) fn links_changed(&mut self, lost: Option<&NodeId>) {
        self.topology_due = None;
        self.trees.clear();
        let Some(lost) = lost else { return };
        for unconfirmed in self.unconfirmed.values_mut() {
            unconfirmed.has_lost_relay |= unconfirmed.tree.branches.iter().any(|branch| branch.relay == *lost);
        }
    }

    /// A relay has no link to some nodes, which are given by the fingerprints of their names.
    pub(crate) fn report_broken_links(&mut self, relay: &NodeId, nodes: &[u64], now: Instant) {
        self.broken_since.extend(nodes.iter().map(|node| ((relay.fingerprint(), *node), now)));
        self.topology_due = None;
    }

    /// The topics whose newest message may be lost at a relay, and the nodes that got it from one. Returns each message once.
    pub(crate) fn take_unconfirmed(&mut self, now: Instant) -> Vec<(Topic, Vec<NodeId>)> {
        let is_due = |_: &Topic, message: &mut Unconfirmed| {
            message.has_lost_relay || now.saturating_duration_since(message.sent_at) >= CONFIRM_AFTER
        };
        let due = self.unconfirmed.extract_if(is_due);
        let mut due: Vec<_> =
            due.map(|(topic, message)| (topic, message.tree.followers().cloned().collect())).collect();
        due.sort_unstable();
        due
    }
}
