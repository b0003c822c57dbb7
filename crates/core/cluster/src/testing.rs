//! The membership rules of a node without its network, for simulations that open and break links themselves.

use std::{collections::BTreeMap, net::SocketAddr};

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1::Notice;
use tickwire_pubsub::{Member, MemberState, NodeId, View};
use tokio::time::Instant;

use crate::{
    gossip::GossipMember,
    membership::{Membership, NodeInfo},
    wire,
};

/// The membership as one node sees it. The simulation has to deliver the notices that its methods return.
#[derive(Debug)]
pub struct Observer {
    local: NodeInfo,
    membership: Membership,
    linked: BTreeMap<NodeId, NodeInfo>,
}

/// A notice and the peer that has to [receive](Observer::receive) it.
pub type PeerNotice = (NodeId, Bytes);

impl Observer {
    /// Knows no other node.
    #[must_use]
    pub fn new(local: &Member) -> Self {
        let local = node_info(local);
        Self { membership: Membership::new(local.clone()), local, linked: BTreeMap::new() }
    }

    /// A link to a peer was established. `None` if this node rejects it, because the peer has restarted since, has said goodbye, or has the
    /// name of another linked node.
    pub fn linked(&mut self, now: Instant, peer: &Member) -> Option<Vec<PeerNotice>> {
        let peer = node_info(peer);
        self.membership.linked(now, &peer).ok()?;
        let first = wire::write_links(self.local.state, self.linked.values());
        let mut notices = self.to_peers(&wire::write_link_changes([(peer.clone(), true)].iter()));
        notices.push((peer.node.clone(), first.encode_to_vec().into()));
        self.linked.insert(peer.node.clone(), peer);
        Some(notices)
    }

    /// The link to a peer is broken.
    pub fn unlinked(&mut self, now: Instant, peer: &NodeId) -> Vec<PeerNotice> {
        let Some(peer) = self.linked.remove(peer) else { return Vec::new() };
        self.membership.unlinked(now, &peer.node);
        self.to_peers(&wire::write_link_changes([(peer, false)].iter()))
    }

    /// Whether there is a link to a peer.
    #[must_use]
    pub fn is_linked(&self, peer: &NodeId) -> bool {
        self.linked.contains_key(peer)
    }

    /// Handles a notice of a peer.
    ///
    /// # Panics
    /// If the notice cannot be decoded.
    pub fn receive(&mut self, now: Instant, from: &NodeId, notice: &Bytes) {
        let notice = Notice::decode(notice.clone()).expect("observers send valid notices");
        wire::read_notice(&mut self.membership, now, from, notice);
    }

    /// Changes the state of this node.
    pub fn announce(&mut self, state: MemberState) -> Vec<PeerNotice> {
        self.local.state = state;
        self.membership.set_state(state);
        self.to_peers(&Notice { state: wire::write_state(state).into(), ..Notice::default() })
    }

    /// This node shuts down.
    #[must_use]
    pub fn goodbye(&self) -> Vec<PeerNotice> {
        self.to_peers(&Notice { goodbye: true, ..Notice::default() })
    }

    /// A connection to a node was refused: no process listens on its port.
    pub fn port_closed(&mut self, now: Instant, node: &NodeId) {
        self.membership.port_closed(now, address_of(node));
    }

    /// Takes the complete list of nodes that gossip reports as alive.
    pub fn gossip_changed(&mut self, now: Instant, members: &[Member]) {
        let gossip_member = |member: &Member| {
            let NodeInfo { node, address, zone, version, state } = node_info(member);
            GossipMember { node, address, zone, version, state }
        };
        self.membership.gossip_changed(now, &members.iter().map(gossip_member).collect::<Vec<_>>());
        self.membership.expire(now);
    }

    /// The nodes that are alive.
    #[must_use]
    pub fn view(&self) -> View {
        self.membership.view()
    }

    fn to_peers(&self, notice: &Notice) -> Vec<PeerNotice> {
        let notice = Bytes::from(notice.encode_to_vec());
        self.linked.keys().map(|peer| (peer.clone(), notice.clone())).collect()
    }
}

fn node_info(member: &Member) -> NodeInfo {
    let Member { node, state, zone, .. } = member.clone();
    let address = address_of(&node);
    NodeInfo { node, address, zone, version: String::new(), state }
}

/// A restarted node keeps its address.
fn address_of(node: &NodeId) -> SocketAddr {
    let [first, second, third, ..] = node.fingerprint().to_le_bytes();
    SocketAddr::from(([10, first, second, third], 4100))
}
