//! The members of the cluster as one node sees them, and the preferred owner of each key. Pure.

use std::{fmt::Debug, hash::Hasher as _, sync::Arc};

use fnv::FnvHasher;

use crate::{NodeId, stamp::mix};

/// The lifecycle state that a node reports about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MemberState {
    /// The node is still learning who owns which symbols. It gets no symbols yet.
    Joining,
    /// The node owns its share of the symbols.
    Ready,
    /// The node hands over its symbols and will stop.
    Draining,
}

impl MemberState {
    /// The name of the state for operators and metric labels.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Ready => "ready",
            Self::Draining => "draining",
        }
    }
}

/// A live node, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's identity.
    pub node: NodeId,
    /// The state that the node reports.
    pub state: MemberState,
    /// The failure domain. Empty if none is configured.
    pub zone: Arc<str>,
    /// Whether this node has a link to it. Always true for the local node.
    pub linked: bool,
}

/// The live nodes, including the local one, as one node sees them at one time. The views of two nodes may differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    local: NodeId,
    members: Vec<Member>,
    /// The fingerprint of each member, in the same order.
    fingerprints: Vec<u64>,
}

impl View {
    /// The view of `local`. If a name appears with several incarnations, only the newest one is kept.
    #[must_use]
    pub fn new(local: NodeId, mut members: Vec<Member>) -> Self {
        members.sort_unstable_by(|left, right| left.node.cmp(&right.node));
        members.reverse();
        members.dedup_by(|older, newer| older.node.name == newer.node.name);
        members.reverse();
        let fingerprints = members.iter().map(|member| member.node.fingerprint()).collect();
        Self { local, members, fingerprints }
    }

    /// The view of a node without peers.
    #[must_use]
    pub fn alone(local: NodeId) -> Self {
        let member = Member { node: local.clone(), state: MemberState::Ready, zone: "".into(), linked: true };
        Self::new(local, vec![member])
    }

    /// The node that has this view.
    #[must_use]
    pub fn local(&self) -> &NodeId {
        &self.local
    }

    /// All members, sorted by name.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member with this identity, if it is alive.
    #[must_use]
    pub fn member(&self, node: &NodeId) -> Option<&Member> {
        // Each forwarded quote and each replica asks. In a small cluster, the start times find a node sooner than the names.
        const SCANNED_MAX: usize = 16;
        if self.members.len() <= SCANNED_MAX {
            return self.members.iter().find(|it| it.node.incarnation == node.incarnation && it.node.name == node.name);
        }
        let index = self.members.binary_search_by(|member| member.node.cmp(node)).ok()?;
        Some(&self.members[index])
    }

    /// Whether a node is alive.
    #[must_use]
    pub fn is_alive(&self, node: &NodeId) -> bool {
        self.member(node).is_some()
    }

    /// The ready node that should own a key. `None` while no node is ready.
    #[must_use]
    pub fn preferred_owner(&self, key: &str) -> Option<&NodeId> {
        self.first_ready(key, |_| true).map(|owner| &owner.node)
    }

    /// Whether this node is still joining, and should own a key as soon as it is ready.
    #[must_use]
    pub fn is_own_once_ready(&self, key: &str) -> bool {
        let is_joining = |member: &Member| member.node == self.local && member.state == MemberState::Joining;
        self.first(key, |member| member.state == MemberState::Ready || is_joining(member)).is_some_and(is_joining)
    }

    /// The ready nodes that keep replicas of a key. The first one should own the key if its owner fails. If both are in the same zone, there is a
    /// second one, in another zone: it should own the key if the whole zone fails.
    pub fn replica_nodes(&self, key: &str, owner: &NodeId) -> impl Iterator<Item = &NodeId> {
        let zone = self.member(owner).map_or("", |owner| &*owner.zone);
        let successor = self.first_ready(key, |member| member.node != *owner);
        let shares_zone = !zone.is_empty() && successor.is_some_and(|successor| *successor.zone == *zone);
        let in_other_zone = if shares_zone { self.first_ready(key, |member| *member.zone != *zone) } else { None };
        successor.into_iter().chain(in_other_zone).map(|replica| &replica.node)
    }

    fn first_ready(&self, key: &str, is_eligible: impl Fn(&Member) -> bool) -> Option<&Member> {
        self.first(key, |member| member.state == MemberState::Ready && is_eligible(member))
    }

    /// The first eligible node in the key's rendezvous order (Thaler and Ravishankar, Using name-based mappings to increase hit rates, 1998). When a
    /// node joins or leaves, only its own keys move.
    fn first(&self, key: &str, is_eligible: impl Fn(&Member) -> bool) -> Option<&Member> {
        let key = fingerprint(key);
        let eligible = self.members.iter().zip(&self.fingerprints).filter(|(member, _)| is_eligible(member));
        let (member, _) = eligible.max_by_key(|(member, node)| (mix(key ^ mix(**node)), &member.node))?;
        Some(member)
    }
}

/// A 64-bit fingerprint of a text (FNV-1a). It is the same on every node and in every version.
pub(crate) fn fingerprint(text: &str) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(text.as_bytes());
    hasher.finish()
}

/// The membership of the cluster.
pub trait Members: Send + Sync + Debug {
    /// This node.
    fn local(&self) -> &NodeId;

    /// The current view. Cheap: it returns a shared pointer.
    fn view(&self) -> Arc<View>;

    /// Whether the node runs without a cluster. It then owns every symbol and announces nothing.
    fn is_lone(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(names: &[(&str, MemberState)]) -> View {
        let member =
            |&(name, state): &(&str, _)| Member { node: NodeId::new(name, 1), state, zone: "".into(), linked: true };
        View::new(NodeId::new("a", 1), names.iter().map(member).collect())
    }

    fn owner_of(view: &View, key: usize) -> String {
        view.preferred_owner(&format!("SYM{key}")).unwrap().to_string()
    }

    #[test]
    fn keys_are_balanced_and_only_those_of_a_leaving_node_move() {
        use MemberState::{Draining, Ready};
        let three = view(&[("a", Ready), ("b", Ready), ("c", Ready)]);
        let two = view(&[("a", Ready), ("b", Ready), ("c", Draining)]);
        let mut counts = std::collections::BTreeMap::<_, usize>::new();
        for key in 0..3_000 {
            let (before, after) = (owner_of(&three, key), owner_of(&two, key));
            assert!(before == after || before == "c");
            if before == "c" {
                let key = format!("SYM{key}");
                let replicas: Vec<_> = three.replica_nodes(&key, &NodeId::new("c", 1)).map(NodeId::to_string).collect();
                assert_eq!(
                    replicas,
                    [after.as_str()],
                    "the replica is at the next owner, and without zones there is only one"
                );
            }
            *counts.entry(before).or_default() += 1;
        }
        assert!(counts.values().all(|&count| (900..1_100).contains(&count)), "{counts:?}");
    }

    /// After the loss of a node or of a zone, the next owner of a key has a replica of it. No other node has one.
    #[test]
    fn next_owner_after_losing_a_node_or_zone_has_a_replica() {
        let zones = [("a", "1"), ("b", "1"), ("c", "2"), ("d", "2"), ("e", "3"), ("f", "")];
        let without = |is_lost: &dyn Fn(&str, &str) -> bool| {
            let left = zones.iter().filter(|(name, zone)| !is_lost(name, zone));
            let member = |&(name, zone): &(&str, &str)| Member {
                node: NodeId::new(name, 1),
                state: MemberState::Ready,
                zone: zone.into(),
                linked: true,
            };
            View::new(NodeId::new("a", 1), left.map(member).collect())
        };
        let all = without(&|_, _| false);
        for key in (0..200).map(|key| format!("SYM{key}")) {
            let owner = all.member(all.preferred_owner(&key).unwrap()).unwrap();
            let mut next = vec![without(&|name, _| *name == *owner.node.name).preferred_owner(&key).unwrap().clone()];
            if !owner.zone.is_empty() {
                next.push(without(&|_, zone| *zone == *owner.zone).preferred_owner(&key).unwrap().clone());
            }
            next.dedup();
            assert_eq!(all.replica_nodes(&key, &owner.node).cloned().collect::<Vec<_>>(), next, "{key} of {owner:?}");
        }
    }

    #[test]
    fn restarted_node_replaces_its_old_incarnation_and_owns_nothing_until_ready() {
        let member =
            |incarnation, state| Member { node: NodeId::new("a", incarnation), state, zone: "".into(), linked: true };
        let view = View::new(NodeId::new("a", 2), vec![member(2, MemberState::Joining), member(1, MemberState::Ready)]);
        assert_eq!(view.members().len(), 1);
        assert!(view.is_alive(&NodeId::new("a", 2)) && !view.is_alive(&NodeId::new("a", 1)));
        assert_eq!(view.preferred_owner("X"), None);
    }

    /// If two versions disagreed about the owner of a key, they would send it back and forth.
    #[test]
    fn rendezvous_order_is_stable_across_versions() {
        use MemberState::Ready;
        let view = view(&[("a", Ready), ("b", Ready), ("c", Ready), ("d", Ready)]);
        let owners: Vec<_> = ["EURUSD", "BTCUSDT", "AAPL", "ES", "X", ""]
            .map(|key| view.preferred_owner(key).unwrap().to_string())
            .into();
        assert_eq!(owners, ["b", "b", "d", "a", "d", "b"]);
    }
}
