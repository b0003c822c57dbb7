//! Links and membership, with the notices that nodes exchange when a link is made or broken.

use std::{mem::take, sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1::{Incarnation, Notice};
use tickwire_pubsub::{Lane, MemberState, NodeId};

use super::{Event, LinkStream, World, queue_index};
use crate::{
    membership::Membership,
    node::{Message, MessageKind, Node},
};

impl World {
    /// Connects a node to another one. The handshake takes several round trips.
    pub(crate) fn dial(&mut self, after: Duration, node: usize, peer: usize) {
        self.schedule(after + self.costs.handshake(), Event::Connected { node, peer });
    }

    /// Starts a node without peers in the last slot.
    pub(crate) fn start_last(&mut self) -> usize {
        let slot = self.nodes.len() - 1;
        self.memberships[slot] = Membership::new(slot, self.nodes.len(), MemberState::Joining);
        self.transport.set_view(slot, &self.memberships[slot].view(&self.transport.names));
        self.nodes[slot] = Some(Node::start(&self.transport, slot));
        self.begin_upkeep(slot);
        slot
    }

    /// Announces the lifecycle state of a node.
    pub(crate) fn announce(&mut self, node: usize, state: MemberState) {
        self.memberships[node].state = state;
        self.notify_peers(node, &Notice { state: state_number(state), ..Notice::default() }, None);
        self.update_view(node);
    }

    /// Kills the process of a node. The operating system closes its connections.
    pub(crate) fn crash(&mut self, node: usize) {
        let Some(gone) = self.nodes[node].take() else { return };
        gone.gone.cancel();
        let peers: Vec<_> = self.memberships[node].links().collect();
        for peer in peers {
            self.schedule(self.costs.link_latency(), Event::Lost { node: peer, peer: node });
        }
    }

    /// Drops all messages between two nodes. One of them notices the broken link after a while.
    pub(crate) fn lose(&mut self, after: Duration, node: usize, peer: usize) {
        self.drop_queued(node, peer);
        self.schedule(after, Event::Lost { node, peer });
    }

    /// The running nodes.
    pub(crate) fn running_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_some())
    }

    /// Handles a notice of a peer.
    pub(super) fn notice(&mut self, node: usize, from: usize, notice: Notice) {
        let transport = Arc::clone(&self.transport);
        let slot = |reported: &Incarnation| transport.index(&NodeId::new(&reported.name, reported.incarnation));
        let membership = &mut self.memberships[node];
        if !membership.is_linked(from) {
            return;
        }
        let mut has_changed = notice.state != 0 && membership.report_state(from, state_of(notice.state));
        for (reported, is_linked) in [(&notice.linked, true), (&notice.unlinked, false)] {
            for reported in reported {
                has_changed |= membership.report_link(from, slot(reported), is_linked);
            }
        }
        if has_changed {
            self.update_view(node);
        }
    }

    /// Links two nodes. Each one reports the new link to all its peers, and all its links to the new peer.
    pub(super) fn linked(&mut self, one: usize, other: usize) {
        if self.nodes[one].is_none() || self.nodes[other].is_none() || self.memberships[one].is_linked(other) {
            return;
        }
        for (node, peer) in [(one, other), (other, one)] {
            let state = self.memberships[peer].state;
            self.notify_peers(
                node,
                &Notice { linked: vec![self.incarnation(peer)], linked_at: address(peer), ..Notice::default() },
                None,
            );
            let links: Vec<_> = self.memberships[node].links().collect();
            self.memberships[node].link(peer, state);
            self.transport.link(node, peer, true);
            let full = Notice {
                state: state_number(self.memberships[node].state),
                links_anew: true,
                linked: links.iter().map(|link| self.incarnation(*link)).collect(),
                linked_at: links.iter().flat_map(|link| address(*link)).collect(),
                ..Notice::default()
            };
            self.notify_peers(node, &full, Some(peer));
        }
        for (node, peer) in [(one, other), (other, one)] {
            self.update_view(node);
            self.send_initial_state(node, peer);
        }
    }

    /// Sends a new peer the state of publish/subscribe and of the market.
    pub(super) fn send_initial_state(&self, node: usize, peer: usize) {
        let Some(running) = &self.nodes[node] else { return };
        running.pubsub.peer_up(&self.transport.names[peer]);
        running.market.linked(&self.transport.names[peer]);
    }

    /// A node notices that a link is broken, and reports it to all its peers.
    pub(super) fn lost(&mut self, node: usize, peer: usize) {
        if self.nodes[node].is_none() || !self.memberships[node].is_linked(peer) {
            return;
        }
        self.drop_queued(node, peer);
        self.memberships[node].unlink(peer);
        self.transport.link(node, peer, false);
        self.notify_peers(node, &Notice { unlinked: vec![self.incarnation(peer)], ..Notice::default() }, None);
        self.update_view(node);
        let Some(running) = &self.nodes[node] else { return };
        running.pubsub.peer_down(&self.transport.names[peer]);
        running.market.unlinked(&self.transport.names[peer]);
    }

    /// Drops the waiting messages, and those on their way.
    fn drop_queued(&mut self, node: usize, peer: usize) {
        for is_bulk in [false, true] {
            for (from, to) in [(node, peer), (peer, node)] {
                let queue = &mut self.queues[queue_index(LinkStream { from, to, is_bulk }, self.nodes.len())];
                queue.generation += 1;
                drop((take(&mut queue.waiting), take(&mut queue.arrived)));
            }
        }
    }

    fn notify_peers(&self, node: usize, notice: &Notice, only: Option<usize>) {
        let body = Bytes::from(notice.encode_to_vec());
        for peer in self.memberships[node].links().filter(|peer| only.is_none_or(|only| only == *peer)) {
            let message = Message { lane: Lane::Control, kind: MessageKind::Notice, body: body.clone() };
            self.transport.push(node, peer, message).expect("the nodes are linked");
        }
    }

    /// Updates the view of a node, and reports it to the market if it has changed.
    fn update_view(&mut self, node: usize) {
        let view = self.memberships[node].view(&self.transport.names);
        if self.transport.set_view(node, &view)
            && let Some(running) = &self.nodes[node]
        {
            running.market.view_changed(&view);
        }
    }

    fn incarnation(&self, node: usize) -> Incarnation {
        let name = &self.transport.names[node];
        Incarnation { name: name.name.to_string(), incarnation: name.incarnation }
    }
}

/// An address as long as one on a private network.
fn address(node: usize) -> Vec<String> {
    vec![format!("10.0.{}.{}:4100", node / 100, node % 100 + 100)]
}

fn state_number(state: MemberState) -> i32 {
    match state {
        MemberState::Joining => 1,
        MemberState::Ready => 2,
        MemberState::Draining => 3,
    }
}

fn state_of(number: i32) -> MemberState {
    match number {
        2 => MemberState::Ready,
        3 => MemberState::Draining,
        _ => MemberState::Joining,
    }
}
