//! Converts between the types of this crate and the messages of `link.proto`. Values that only a newer version knows are skipped and
//! counted.

use std::{net::SocketAddr, sync::Arc};

use ::metrics::counter;
use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1::{Hello, Incarnation, NodeState, Notice, Refusal, Route, RouteStep};
use tickwire_pubsub::{Lane, MemberState, NodeId, Part};
use tokio::time::Instant;

use crate::{
    gossip::SessionId,
    last_release::CAPABILITIES,
    membership::{Membership, NodeInfo},
    metrics,
};

/// The first and the last protocol version that this node supports.
pub(crate) const VERSIONS: (u32, u32) = (1, 1);

/// The largest packet that is accepted. A single message may be that large; packets with several messages are much smaller.
pub(crate) const PACKET_BYTES_MAX: usize = 64 << 20;

/// The part number of the mesh itself.
pub(crate) const MESH_PART: u32 = 1;

pub(crate) const fn part_number(part: Part) -> u32 {
    match part {
        Part::PubSub => 2,
        Part::Market => 3,
        Part::Presence => 4,
        Part::Server => 5,
    }
}

pub(crate) const fn part(number: u32) -> Option<Part> {
    match number {
        2 => Some(Part::PubSub),
        3 => Some(Part::Market),
        4 => Some(Part::Presence),
        5 => Some(Part::Server),
        _ => None,
    }
}

pub(crate) const fn lane_number(lane: Lane) -> u32 {
    match lane {
        Lane::Control => 1,
        Lane::Presence => 2,
        Lane::Ingest => 3,
        Lane::Publish => 4,
        Lane::Bulk => 5,
    }
}

pub(crate) const fn lane(number: u32) -> Option<Lane> {
    match number {
        1 => Some(Lane::Control),
        2 => Some(Lane::Presence),
        3 => Some(Lane::Ingest),
        4 => Some(Lane::Publish),
        5 => Some(Lane::Bulk),
        _ => None,
    }
}

/// Counts values that this version does not know.
pub(crate) fn count_skipped(kind: &'static str, values: usize) {
    counter!(metrics::SKIPPED, "kind" => kind).increment(values as u64);
}

/// The reason as a metric label and in the log. These values must not change.
pub(crate) const fn reason(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Unspecified => "other",
        Refusal::Cluster => "cluster",
        Refusal::Secret => "secret",
        Refusal::Version => "version",
        Refusal::Oneself => "oneself",
        Refusal::Name => "name",
        Refusal::Incarnation => "incarnation",
        Refusal::Linked => "linked",
        Refusal::Nonsense => "nonsense",
        Refusal::Leaving => "leaving",
    }
}

pub(crate) const fn write_state(state: MemberState) -> NodeState {
    match state {
        MemberState::Joining => NodeState::Joining,
        MemberState::Ready => NodeState::Ready,
        MemberState::Draining => NodeState::Draining,
    }
}

/// Converts the state of a node. An unknown state from a newer version counts as one in which the node accepts no work.
pub(crate) fn read_state(number: i32) -> MemberState {
    match NodeState::try_from(number) {
        Ok(NodeState::Ready) => MemberState::Ready,
        Ok(NodeState::Draining) => MemberState::Draining,
        Ok(NodeState::Joining | NodeState::Unspecified) | Err(_) => MemberState::Joining,
    }
}

pub(crate) fn write_node(node: &NodeId) -> Incarnation {
    Incarnation { name: node.name.to_string(), incarnation: node.incarnation }
}

pub(crate) fn read_node(node: &Incarnation) -> NodeId {
    NodeId::new(&node.name, node.incarnation)
}

/// The way of a message over a third node.
pub(crate) fn write_route(origin: &NodeId, target: &NodeId, session: u64, step: RouteStep) -> Route {
    Route { origin: Some(write_node(origin)), target: Some(write_node(target)), session, step: step.into() }
}

/// The first notice on a new link: the state of this node and all its links.
pub(crate) fn write_links<'a>(state: MemberState, others: impl Iterator<Item = &'a NodeInfo>) -> Notice {
    let (linked, linked_at) = others.map(|other| (write_node(&other.node), other.address.to_string())).unzip();
    Notice { state: write_state(state).into(), links_anew: true, linked, linked_at, ..Notice::default() }
}

/// A notice that this node has gained or lost links. Other nodes may have lost theirs.
pub(crate) fn write_link_changes<'a>(changes: impl Iterator<Item = &'a (NodeInfo, bool)>) -> Notice {
    let mut notice = Notice::default();
    for (peer, is_linked) in changes {
        if *is_linked {
            notice.linked.push(write_node(&peer.node));
            notice.linked_at.push(peer.address.to_string());
        } else {
            notice.unlinked.push(write_node(&peer.node));
        }
    }
    notice
}

/// Applies a notice to the membership. Returns the addresses of nodes that are new here. These nodes are members at once, because symbols
/// may be assigned to them before they are linked here.
pub(crate) fn read_notice(membership: &mut Membership, now: Instant, from: &NodeId, notice: Notice) -> Vec<SocketAddr> {
    let Notice { state, links_anew, linked, unlinked, goodbye, linked_at } = notice;
    if goodbye {
        membership.left(now, from);
    }
    if state != 0 {
        membership.state_reported(now, from, read_state(state));
    }
    let mut new_addresses = Vec::new();
    for (node, address) in linked.iter().zip(&linked_at) {
        if let Ok(address) = address.parse()
            && membership.add_indirect(now, &read_node(node), address)
        {
            new_addresses.push(address);
        }
    }
    if links_anew || !linked.is_empty() || !unlinked.is_empty() {
        let [linked, unlinked] = [linked, unlinked].map(|nodes| nodes.iter().map(read_node).collect::<Vec<_>>());
        membership.links_reported(now, from, links_anew, linked, &unlinked);
    }
    new_addresses
}

/// The first message of each side of a handshake.
pub(crate) fn write_hello(cluster: &str, info: &NodeInfo, session_id: Option<SessionId>, nonce: &[u8]) -> Bytes {
    let hello = Hello {
        cluster: cluster.to_owned(),
        version_min: VERSIONS.0,
        version_max: VERSIONS.1,
        capabilities: CAPABILITIES.map(str::to_owned).into(),
        name: info.node.name.to_string(),
        incarnation: info.node.incarnation,
        address: info.address.to_string(),
        zone: info.zone.to_string(),
        release: info.version.clone(),
        state: write_state(info.state).into(),
        nonce: Bytes::copy_from_slice(nonce),
        boot: session_id.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id)),
    };
    hello.encode_to_vec().into()
}

/// Reads the hello of a peer. If the peer does not know its own IP address, the address in `seen_at` is used.
///
/// # Errors
/// The reason why the nodes cannot be linked.
pub(crate) fn read_hello(hello: &Bytes, cluster: &str, seen_at: SocketAddr) -> Result<NodeInfo, Refusal> {
    const NAME_MAX: usize = 512;
    let hello = Hello::decode(hello.clone()).map_err(|_| Refusal::Nonsense)?;
    if hello.cluster != cluster {
        return Err(Refusal::Cluster);
    }
    if hello.version_min > VERSIONS.1 || hello.version_max < VERSIONS.0 {
        return Err(Refusal::Version);
    }
    let mut address: SocketAddr = hello.address.parse().map_err(|_| Refusal::Nonsense)?;
    if address.ip().is_unspecified() {
        address.set_ip(seen_at.ip());
    }
    if hello.name.is_empty() || hello.name.len() > NAME_MAX || hello.nonce.len() < 16 {
        return Err(Refusal::Nonsense);
    }

    let unknown = hello.capabilities.iter().filter(|name| !CAPABILITIES.contains(&name.as_str()));
    count_skipped("capability", unknown.count());
    Ok(NodeInfo {
        node: NodeId::new(&hello.name, hello.incarnation),
        address,
        zone: Arc::from(hello.zone),
        version: hello.release,
        state: read_state(hello.state),
    })
}

/// The session id of a peer's gossip. `None` if the peer does not gossip.
pub(crate) fn read_session_id(hello: &Bytes) -> Option<SessionId> {
    Hello::decode(hello.clone()).ok()?.boot.as_ref().try_into().ok()
}

#[cfg(test)]
mod tests;
