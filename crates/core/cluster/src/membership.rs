//! Decides which nodes are alive, from everything that this node learns about the others. Pure: time is an argument.
//!
//! A linked node is alive. If its link breaks, it stays in the view as unreachable until there is evidence that it is gone:
//!
//! - it has said goodbye
//! - it has restarted
//! - no ready peer has a link to it
//! - its port is closed
//! - gossip has declared it dead, or has never heard it
//!
//! Evidence can be wrong. A node is alive again as soon as this node or a ready peer has a link to it.
//!
//! A node that is too old for a link counts as dead, whatever gossip and peers say.
//!
//! An incarnation is a start time, so a restart gives an earlier one if the clock was set back. An earlier incarnation is therefore accepted once no
//! living node has its name, unless it has said goodbye.
//!
//! If this node itself was paused, for example by a stopped virtual machine, it has heard nothing from any node during that time. This
//! silence does not count as evidence.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use tickwire_faults::{MeshMutation, Mutation, mutated};
use tickwire_pubsub::{Member, MemberState, NodeId, View};
use tokio::time::Instant;

use crate::gossip::GossipMember;

/// Dead nodes are remembered for this long, so that late messages about them do not bring them back.
const DEAD_RETENTION: Duration = Duration::from_secs(10 * 60);

/// A node that is unreachable and was never heard by gossip counts as dead after this time. Gossip declares other nodes dead sooner.
const UNHEARD_TIMEOUT: Duration = Duration::from_secs(5);

/// After a pause, silence does not count as evidence for this long. Links and gossip need this time to recover.
const RESUME_GRACE: Duration = Duration::from_secs(2);

/// The data that a node sends about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeInfo {
    pub(crate) node: NodeId,
    /// Where other nodes dial it.
    pub(crate) address: SocketAddr,
    /// Its failure domain.
    pub(crate) zone: Arc<str>,
    /// Its software version, for operators.
    pub(crate) version: String,
    pub(crate) state: MemberState,
}

impl NodeInfo {
    pub(crate) fn is_too_old(&self) -> bool {
        is_too_old(&self.version)
    }
}

/// Whether a version is older than the last release. Such a node would misread some messages, so it gets no link.
#[must_use]
pub fn is_too_old(version: &str) -> bool {
    ["0.1.", "0.2.", "0.3.", "0.4.", "0.5.", "0.6."].iter().any(|old| version.starts_with(old))
}

/// Another incarnation of the node is alive, or the node has said goodbye.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("another incarnation of the node is alive, or the node has said goodbye")]
pub(crate) struct StaleIncarnation;

/// All nodes that this node knows.
#[derive(Debug)]
pub(crate) struct Membership {
    local: NodeInfo,
    /// The current incarnation of each name, including dead nodes.
    others: BTreeMap<Arc<str>, NodeRecord>,
    /// Replaced incarnations that have said goodbye, and when. Late messages about them must not replace their successors.
    departed: BTreeMap<NodeId, Instant>,
    /// When this node last resumed after a pause.
    resumed_at: Option<Instant>,
}

#[derive(Debug)]
struct NodeRecord {
    info: NodeInfo,
    linked: bool,
    /// The node is only known from a peer that has a link to it.
    is_indirect: bool,
    /// A connection to its port was refused since its link broke.
    is_port_closed: bool,
    gossip: GossipStatus,
    /// Since when neither this node nor a ready peer has a link to it.
    unreachable_since: Option<Instant>,
    /// The nodes to which it reports a link. Empty unless the node itself is linked.
    links: BTreeSet<NodeId>,
    /// Whether it has sent its complete list of links since it was linked.
    has_reported: bool,
    liveness: Liveness,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GossipStatus {
    Unheard,
    Alive,
    Dead,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Liveness {
    Alive,
    /// Evidence says that it is gone. It may come back.
    Dead(Instant),
    /// It has said goodbye.
    Left(Instant),
}

impl Membership {
    pub(crate) fn new(local: NodeInfo) -> Self {
        Self { local, others: BTreeMap::new(), departed: BTreeMap::new(), resumed_at: None }
    }

    pub(crate) fn set_state(&mut self, state: MemberState) {
        self.local.state = state;
    }

    /// A link to a node was established. The node is alive, and its other incarnations are not.
    ///
    /// # Errors
    /// If another incarnation of the node is alive, or if the node has said goodbye.
    pub(crate) fn linked(&mut self, now: Instant, info: &NodeInfo) -> Result<(), StaleIncarnation> {
        self.vacate_name(&info.node);
        let record = self.entry(now, info).ok_or(StaleIncarnation)?;
        if matches!(record.liveness, Liveness::Left(_)) {
            return Err(StaleIncarnation);
        }
        record.info = info.clone();
        (record.linked, record.is_indirect, record.is_port_closed) = (true, false, false);
        self.evaluate(now);
        Ok(())
    }

    /// A node has authenticated itself, but gets no link. Its earlier incarnations are dead.
    pub(crate) fn node_seen(&mut self, now: Instant, info: &NodeInfo) {
        if let Some(record) = self.entry(now, info).filter(|record| !record.linked) {
            record.info = info.clone();
        }
        self.evaluate(now);
    }

    pub(crate) fn unlinked(&mut self, now: Instant, node: &NodeId) {
        if let Some(record) = self.record_mut(node) {
            (record.linked, record.has_reported) = (false, false);
            record.links.clear();
        }
        self.evaluate(now);
    }

    pub(crate) fn state_reported(&mut self, now: Instant, node: &NodeId, state: MemberState) {
        if let Some(record) = self.record_mut(node) {
            record.info.state = state;
        }
        self.evaluate(now);
    }

    /// A peer reports a link to a node at this address. Returns whether the node is new here.
    pub(crate) fn add_indirect(&mut self, now: Instant, node: &NodeId, address: SocketAddr) -> bool {
        self.vacate_name(node);
        let is_new = node.name != self.local.node.name
            && !self.departed.contains_key(node)
            && self.others.get(&node.name).is_none_or(|record| record.info.node.incarnation < node.incarnation);
        if is_new {
            let info = NodeInfo {
                node: node.clone(),
                address,
                zone: "".into(),
                version: String::new(),
                state: MemberState::Joining,
            };
            self.remove_record(&node.name);
            self.others.insert(Arc::clone(&node.name), NodeRecord { is_indirect: true, ..NodeRecord::new(info, now) });
        }
        is_new
    }

    /// A peer reports its links: all of them if `is_complete`, otherwise only the changes.
    pub(crate) fn links_reported(
        &mut self,
        now: Instant,
        node: &NodeId,
        is_complete: bool,
        links: Vec<NodeId>,
        lost: &[NodeId],
    ) {
        if let Some(record) = self.record_mut(node).filter(|record| record.linked) {
            if is_complete {
                record.links.clear();
                record.has_reported = true;
            }
            record.links.extend(links);
            for node in lost.iter().filter(|_| !mutated(Mutation::LostLinksStay)) {
                record.links.remove(node);
            }
        }
        self.evaluate(now);
    }

    /// A node has said goodbye.
    pub(crate) fn left(&mut self, now: Instant, node: &NodeId) {
        if let Some(record) = self.record_mut(node) {
            record.liveness = if mutated(Mutation::GoodbyeUnheard) { record.liveness } else { Liveness::Left(now) };
        }
        self.evaluate(now);
    }

    /// A connection to this address was refused: no process listens there.
    pub(crate) fn port_closed(&mut self, now: Instant, address: SocketAddr) {
        for record in self.others.values_mut().filter(|record| record.info.address == address && !record.linked) {
            record.is_port_closed = true;
        }
        self.evaluate(now);
    }

    /// Takes the complete list of nodes that gossip reports as alive. They are members even if they were never linked, because symbols may
    /// be assigned to them.
    pub(crate) fn gossip_changed(&mut self, now: Instant, members: &[GossipMember]) {
        let alive_members: BTreeSet<_> = members.iter().map(|member| &member.node).collect();
        for record in self.others.values_mut() {
            if record.gossip == GossipStatus::Alive && !alive_members.contains(&record.info.node) {
                record.gossip = GossipStatus::Dead;
            }
        }
        for GossipMember { node, address, zone, version, state } in members.iter().cloned() {
            let info = NodeInfo { node, address, zone, version, state };
            let is_new = |record: &NodeRecord| record.is_indirect || record.info.node != info.node;
            let is_new = self.others.get(&info.node.name).is_none_or(is_new);
            let Some(record) = self.entry(now, &info) else { continue };
            (record.gossip, record.is_indirect) = (GossipStatus::Alive, false);
            if is_new {
                record.liveness = Liveness::Alive;
            }
            // The state that the node sends on its link is newer.
            if !record.linked {
                record.info = info;
            }
        }
        self.evaluate(now);
    }

    /// This node did not run for a while. Call this before anything else is evaluated.
    pub(crate) fn resumed(&mut self, now: Instant) {
        self.resumed_at = Some(now);
    }

    /// Whether every living node is linked and has sent its list of links. Before that, there may be nodes that this one does not know yet.
    pub(crate) fn has_all_links(&self) -> bool {
        self.alive().all(|record| record.linked && record.has_reported)
    }

    /// Whether a ready peer has sent its list of links.
    pub(crate) fn has_witness(&self) -> bool {
        self.others.values().any(NodeRecord::is_witness)
    }

    /// Evaluates the evidence again, because some of it depends on time.
    pub(crate) fn tick(&mut self, now: Instant) {
        self.evaluate(now);
    }

    /// Removes nodes that have been dead for a long time.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.departed.retain(|_, since| now.duration_since(*since) < DEAD_RETENTION && !mutated(Mutation::NoMemory));
        self.others.retain(|_, record| match record.liveness {
            Liveness::Alive => true,
            Liveness::Dead(_) | Liveness::Left(_) if mutated(Mutation::NoMemory) => record.linked,
            Liveness::Dead(since) | Liveness::Left(since) => {
                record.linked || now.duration_since(since) < DEAD_RETENTION
            }
        });
    }

    /// The nodes that have left with a goodbye.
    pub(crate) fn goodbyes(&self) -> Vec<NodeId> {
        let left = self.others.values().filter(|record| matches!(record.liveness, Liveness::Left(_)));
        left.map(|record| record.info.node.clone()).collect()
    }

    /// Whether this is the current incarnation of a node.
    pub(crate) fn is_current(&self, node: &NodeId) -> bool {
        self.others.get(&node.name).is_some_and(|record| record.info.node == *node)
    }

    /// Whether a node may come back after its link breaks. It does not after a goodbye or a restart.
    pub(crate) fn may_return(&self, node: &NodeId) -> bool {
        self.others
            .get(&node.name)
            .is_some_and(|record| record.info.node == *node && !matches!(record.liveness, Liveness::Left(_)))
    }

    /// The linked nodes that are ready and report a link to this node.
    pub(crate) fn peers_linked_with(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        let peers = self.others.values().filter(|record| record.linked && record.is_witness());
        peers.filter(|record| record.links.contains(node)).map(|record| &record.info.node)
    }

    /// The node at this address that is alive and has no link to this one.
    pub(crate) fn unlinked_at(&self, address: SocketAddr) -> Option<&NodeId> {
        self.alive().find(|record| !record.linked && record.info.address == address).map(|record| &record.info.node)
    }

    /// The nodes that are alive.
    pub(crate) fn view(&self) -> View {
        let member = |info: &NodeInfo, linked| Member {
            node: info.node.clone(),
            state: info.state,
            zone: Arc::clone(&info.zone),
            linked,
        };
        let others = self.alive().map(|record| member(&record.info, record.linked));
        View::new(self.local.node.clone(), others.chain([member(&self.local, true)]).collect())
    }

    /// The data of all nodes that are alive, and whether gossip hears them. This node is the first.
    pub(crate) fn node_infos(&self) -> Vec<(NodeInfo, bool)> {
        let others = self.alive().map(|record| (record.info.clone(), record.gossip == GossipStatus::Alive));
        [(self.local.clone(), true)].into_iter().chain(others).collect()
    }

    fn alive(&self) -> impl Iterator<Item = &NodeRecord> {
        self.others.values().filter(|record| record.liveness == Liveness::Alive)
    }

    fn record_mut(&mut self, node: &NodeId) -> Option<&mut NodeRecord> {
        self.others.get_mut(&node.name).filter(|record| record.info.node == *node)
    }

    /// A node has a link, here or at a peer. Removes the record of a later incarnation of its name, if that one is gone.
    fn vacate_name(&mut self, node: &NodeId) {
        let is_gone =
            |later: &NodeRecord| later.info.node > *node && !later.linked && later.liveness != Liveness::Alive;
        if self.others.get(&node.name).is_some_and(is_gone)
            && !self.departed.contains_key(node)
            && !mutated(MeshMutation::EarlierIncarnationRefused)
        {
            self.remove_record(&node.name);
        }
    }

    /// Makes room for another incarnation.
    fn remove_record(&mut self, name: &str) {
        if let Some(NodeRecord { info, liveness: Liveness::Left(since), .. }) = self.others.remove(name) {
            self.departed.insert(info.node, since);
        }
    }

    /// The record of a node, which is replaced if this is a newer incarnation. `None` if a newer incarnation is known, if another
    /// incarnation is linked, if this one has departed, or if the node has the same name as this one.
    fn entry(&mut self, now: Instant, info: &NodeInfo) -> Option<&mut NodeRecord> {
        let name = &info.node.name;
        if *name == self.local.node.name || (self.departed.contains_key(&info.node) && !mutated(Mutation::FormerLife)) {
            return None;
        }
        // A linked node has not restarted. Another node uses the same name, and has to wait.
        if self.others.get(name).is_some_and(|record| info.node > record.info.node && !record.linked) {
            self.remove_record(name);
        }
        let record = self.others.entry(Arc::clone(name)).or_insert_with(|| NodeRecord::new(info.clone(), now));
        (record.info.node == info.node || mutated(Mutation::FormerLife)).then_some(record)
    }

    /// Evaluates the evidence for each node.
    fn evaluate(&mut self, now: Instant) {
        let is_recovered = self.resumed_at.is_none_or(|since| now.duration_since(since) >= RESUME_GRACE);
        let has_witness = self.has_witness();
        let is_reachable = |record: &NodeRecord| {
            let knows = |other: &NodeRecord| other.is_witness() && other.links.contains(&record.info.node);
            record.linked || has_witness && self.others.values().any(knows)
        };
        let reachable: Vec<_> = self.others.values().map(is_reachable).collect();
        for (record, is_reachable) in self.others.values_mut().zip(reachable) {
            if !record.info.is_too_old() {
                record.evaluate(now, is_reachable, has_witness, is_recovered);
            } else if record.liveness == Liveness::Alive {
                record.liveness = Liveness::Dead(now);
            }
        }
    }
}

impl NodeRecord {
    fn new(info: NodeInfo, now: Instant) -> Self {
        let (gossip, links, has_reported) = (GossipStatus::Unheard, BTreeSet::new(), false);
        // [`Membership::evaluate`] decides whether it is alive.
        Self {
            info,
            linked: false,
            is_indirect: false,
            is_port_closed: false,
            gossip,
            unreachable_since: None,
            links,
            has_reported,
            liveness: Liveness::Dead(now),
        }
    }

    fn evaluate(&mut self, now: Instant, is_reachable: bool, has_witness: bool, is_recovered: bool) {
        self.unreachable_since = if is_reachable { None } else { self.unreachable_since.or(Some(now)) };
        let is_silent = match self.gossip {
            GossipStatus::Dead => true,
            GossipStatus::Alive => false,
            GossipStatus::Unheard => {
                self.unreachable_since.is_some_and(|since| now.duration_since(since) >= UNHEARD_TIMEOUT)
            }
        };
        self.liveness = match self.liveness {
            Liveness::Left(since) => Liveness::Left(since),
            _ if is_reachable => Liveness::Alive,
            Liveness::Alive if has_witness || self.is_port_closed || (is_silent && is_recovered) => Liveness::Dead(now),
            liveness => liveness,
        };
    }

    /// Whether its list of links is evidence about other nodes.
    fn is_witness(&self) -> bool {
        self.has_reported && self.info.state == MemberState::Ready && !matches!(self.liveness, Liveness::Left(_))
    }
}

#[cfg(test)]
mod tests;
