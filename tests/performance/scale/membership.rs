//! The members that one node knows, from its own links and from the links that its peers report. A simple version of the rules in `tickwire_cluster`:
//! it does without gossip, which only matters when links and gossip disagree.

use std::sync::Arc;

use tickwire_pubsub::{Member, MemberState, NodeId, View};

/// The members that one node knows. All nodes are identified by their index.
#[derive(Debug)]
pub(crate) struct Membership {
    index: usize,
    pub(crate) state: MemberState,
    linked: Vec<bool>,
    states: Vec<MemberState>,
    /// The links that each peer reports.
    reported: Vec<Vec<bool>>,
    /// The number of peers that report a link to a node.
    witnesses: Vec<usize>,
}

impl Membership {
    pub(crate) fn new(index: usize, nodes: usize, state: MemberState) -> Self {
        Self {
            index,
            state,
            linked: vec![false; nodes],
            states: vec![MemberState::Joining; nodes],
            reported: vec![vec![false; nodes]; nodes],
            witnesses: vec![0; nodes],
        }
    }

    pub(crate) fn link(&mut self, peer: usize, state: MemberState) {
        (self.linked[peer], self.states[peer]) = (true, state);
    }

    pub(crate) fn unlink(&mut self, peer: usize) {
        self.linked[peer] = false;
        for node in 0..self.linked.len() {
            self.report_link(peer, node, false);
        }
    }

    /// Handles a peer's report about one of its links. Returns whether this changes the set of live nodes.
    pub(crate) fn report_link(&mut self, peer: usize, node: usize, is_linked: bool) -> bool {
        let was_alive = self.is_alive(node);
        let reported = std::mem::replace(&mut self.reported[peer][node], is_linked);
        self.witnesses[node] = self.witnesses[node] + usize::from(is_linked) - usize::from(reported);
        was_alive != self.is_alive(node)
    }

    /// Handles the lifecycle state of a peer. Returns whether it has changed.
    pub(crate) fn report_state(&mut self, peer: usize, state: MemberState) -> bool {
        std::mem::replace(&mut self.states[peer], state) != state
    }

    pub(crate) fn is_linked(&self, peer: usize) -> bool {
        self.linked[peer]
    }

    pub(crate) fn links(&self) -> impl Iterator<Item = usize> {
        (0..self.linked.len()).filter(|peer| self.linked[*peer])
    }

    /// Whether a node is alive: this node or one of its peers has a link to it.
    pub(crate) fn is_alive(&self, node: usize) -> bool {
        node == self.index || self.linked[node] || self.witnesses[node] > 0
    }

    pub(crate) fn view(&self, names: &[NodeId]) -> Arc<View> {
        let member = |node: usize| Member {
            node: names[node].clone(),
            state: if node == self.index { self.state } else { self.states[node] },
            zone: "".into(),
            linked: node == self.index || self.linked[node],
        };
        let members = (0..names.len()).filter(|node| self.is_alive(*node)).map(member);
        Arc::new(View::new(names[self.index].clone(), members.collect()))
    }
}
