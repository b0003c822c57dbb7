//! Checks of a cluster after all faults are repaired.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::Value;
use tickwire_market::{Latest, Symbol};
use tickwire_presence::Entry;
use tickwire_pubsub::{MemberState, Members as _, NodeId};

use crate::{
    node::Node,
    watcher::{bid, lobby},
    world::World,
};

impl World {
    /// All nodes agree on the members, on the owner and value of each symbol, on interest and on presence, and have no unfinished work.
    pub(crate) fn check(&self) {
        let nodes: Vec<_> = self.shared.nodes.lock().unwrap().values().cloned().collect();
        for node in &nodes {
            check_members(node, &nodes);
            check_interest(node, &nodes);
            self.check_presence(node);
            let unfinished = node.market.unfinished();
            assert!(unfinished.is_empty(), "{} has unfinished work: {unfinished:?}", node.id);
        }
        // Without an accepted quote, a symbol has no owner.
        let accepted = self.shared.acknowledged.lock().unwrap().keys().cloned().collect::<Vec<_>>();
        for symbol in accepted {
            let (owner, latest) = check_owner(&symbol, &nodes);
            self.check_value(&symbol, &latest);
            for node in nodes.iter().filter(|node| node.id != owner.id) {
                let known = node.market.owner_elsewhere(&symbol);
                assert_eq!(known.as_ref(), Some(&owner.id), "{} knows the wrong owner for {symbol}", node.id);
            }
        }
    }

    /// No node has a value of any symbol.
    pub(crate) fn check_removed(&self) {
        for node in self.shared.nodes.lock().unwrap().values() {
            let known = node.market.list(None, 9);
            assert!(known.is_empty(), "{} still has removed symbols: {known:?}", node.id);
        }
    }

    /// The value is at least as new as the last accepted quote, and all clients show it.
    fn check_value(&self, symbol: &Symbol, latest: &Latest) {
        let state = latest.status.state.as_str();
        let bid = bid_of(&latest.quote);
        let accepted = self.shared.acknowledged.lock().unwrap().get(symbol).copied().unwrap_or_default();
        assert!(bid >= accepted, "{symbol}: the last accepted quote was {accepted}, but the value is {bid}");
        for ((watcher, _), seen) in self.shared.seen.lock().unwrap().iter().filter(|((_, seen), _)| seen == symbol) {
            assert_eq!(seen.bid, bid, "{symbol}: client {watcher} shows an old value: {seen:?}, now {bid}");
            assert_eq!(seen.state, state, "{symbol}: client {watcher} shows the wrong state: {seen:?}");
        }
    }

    /// The last node has every value that its clients have seen.
    pub(crate) fn check_last_node(&self) {
        let nodes: Vec<_> = self.shared.nodes.lock().unwrap().values().cloned().collect();
        nodes.iter().for_each(|node| check_members(node, &nodes));
        let list = nodes[0].market.list(None, 1_000);
        for ((watcher, symbol), seen) in self.shared.seen.lock().unwrap().iter().filter(|(_, seen)| seen.best > 0) {
            let latest = list.iter().find(|latest| latest.symbol == *symbol).map_or(0, |latest| bid_of(&latest.quote));
            assert!(
                latest >= seen.best,
                "{symbol}: client {watcher} has seen {}, but the value is {latest}",
                seen.best
            );
            assert_eq!(seen.bid, latest, "{symbol}: client {watcher} shows an old value: {seen:?}");
        }
    }

    /// A node has exactly the presence entries of the connected clients, with their newest metadata.
    fn check_presence(&self, node: &Node) {
        let read = |entry: &Arc<Entry>| (entry.key.to_string(), serde_json::from_str(&entry.meta).unwrap());
        let roster = node.presence.roster(&lobby());
        let listed: Vec<(_, Value)> = roster.iter().map(read).collect();
        let present: Vec<_> = self.shared.present.lock().unwrap().clone().into_iter().collect();
        assert_eq!(listed, present, "wrong presence entries on {}", node.id);
    }

    /// No client has missed an update, and no repeated quote was accepted twice.
    pub(crate) fn check_nothing_lost(&self) {
        self.shared.ledger.check_accepted_once();
        for ((watcher, symbol), seen) in self.shared.seen.lock().unwrap().iter() {
            assert_eq!(seen.lost, 0, "{symbol}: client {watcher} lost updates");
        }
    }
}

fn bid_of(quote: &[u8]) -> u64 {
    bid(&serde_json::from_slice(quote).unwrap())
}

/// A node considers exactly the running nodes alive and ready.
fn check_members(node: &Node, nodes: &[Arc<Node>]) {
    let view = node.members.view();
    let seen: Vec<_> = view.members().iter().map(|member| (&member.node, member.state, member.linked)).collect();
    let running: Vec<_> = nodes.iter().map(|node| (&node.id, MemberState::Ready, true)).collect();
    assert_eq!(seen, running, "wrong members in the view of {}", node.id);
}

/// The owner of a symbol and its replica nodes know which other nodes follow it. The rest do not.
fn check_interest(node: &Node, nodes: &[Arc<Node>]) {
    assert_eq!(node.pubsub.backlog_sizes(), [], "{} still has a backlog", node.id);
    let known: BTreeSet<(String, NodeId)> = node
        .pubsub
        .remote_interest()
        .into_iter()
        .flat_map(|(topic, by)| by.into_iter().map(move |by| (topic.to_string(), by)))
        .collect();
    let view = node.members.view();
    let is_told = |symbol: &Symbol| {
        let owner = view.preferred_owner(symbol.as_str()).unwrap();
        *owner == node.id || view.replica_nodes(symbol.as_str(), owner).any(|replica_node| *replica_node == node.id)
    };
    let topics = World::symbols().into_iter().filter(is_told).map(|symbol| symbol.ticker_topic());
    let expected = topics.flat_map(|topic| {
        let others = nodes.iter().filter(|other| other.id != node.id && other.pubsub.is_wanted_here(&topic));
        others.map(|other| (topic.to_string(), other.id.clone())).collect::<Vec<_>>()
    });
    assert_eq!(known, expected.collect(), "{} knows the wrong interest of its peers", node.id);
}

/// A symbol has exactly one owner, the preferred one, which has its value.
fn check_owner<'a>(symbol: &Symbol, nodes: &'a [Arc<Node>]) -> (&'a Node, Latest) {
    let latest = |node: &'a Arc<Node>| {
        let list = node.market.list(None, 1_000);
        list.into_iter().find(|latest| latest.symbol == *symbol).map(|latest| (&**node, latest))
    };
    let mut owners: Vec<_> = nodes.iter().filter_map(latest).collect();
    let names: Vec<_> = owners.iter().map(|(node, _)| node.id.to_string()).collect();
    assert_eq!(names.len(), 1, "{symbol} is owned by {names:?}");
    let preferred = owners[0].0.members.view().preferred_owner(symbol.as_str()).unwrap().to_string();
    assert_eq!(names[0], preferred, "{symbol} is not at its preferred owner");
    owners.remove(0)
}
