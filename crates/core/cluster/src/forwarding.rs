//! Forwards messages between two nodes that have lost the link between them.

use std::sync::Arc;

use ::metrics::counter;
use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_proto::mesh::v1::{Route, RouteStep, Run};
use tickwire_pubsub::NodeId;

use crate::{link::Link, mesh::Mesh, metrics, wire};

/// The indirect links that this node carries: their two ends, the lower one first, and their numbers. Two peers have at most one.
#[derive(Debug, Default)]
pub(crate) struct Forwarding(Mutex<HashMap<[NodeId; 2], u64>>);

impl Forwarding {
    fn open(&self, ends: [NodeId; 2], session: u64) {
        self.0.lock().insert(ends, session);
    }

    fn is_open(&self, ends: &[NodeId; 2], session: u64) -> bool {
        self.0.lock().get(ends) == Some(&session)
    }

    /// Returns whether it was open.
    fn close(&self, ends: &[NodeId; 2], session: u64) -> bool {
        let mut sessions = self.0.lock();
        let is_open = sessions.get(ends) == Some(&session);
        if is_open {
            sessions.remove(ends);
        }
        is_open
    }

    /// The link to one end is lost. Returns how to tell the other ends.
    pub(crate) fn unlinked(&self, lost: &NodeId) -> Vec<(NodeId, Route)> {
        let mut sessions = self.0.lock();
        let ended = sessions.extract_if(|ends, _| ends.contains(lost));
        let other = |ends: [NodeId; 2]| ends.into_iter().find(|end| end != lost);
        ended
            .filter_map(|(ends, session)| {
                let other = other(ends)?;
                let route = wire::write_route(lost, &other, session, RouteStep::Close);
                Some((other, route))
            })
            .collect()
    }
}

/// Forwards a run from a peer to another one. If that fails, the indirect link is closed at both ends, so that they know about the loss.
pub(crate) fn forward(mesh: &Mesh, from: &Link, route: Route, run: Run) {
    let (Some(origin), Some(target)) = (&route.origin, &route.target) else { return };
    let (origin, target) = (wire::read_node(origin), wire::read_node(target));
    // A message takes one step over a third node, never more.
    if origin != from.peer.node {
        return;
    }
    let (session, step) = (route.session, route.step());
    let mut ends = [origin.clone(), target.clone()];
    ends.sort_unstable();
    let is_open = match step {
        RouteStep::Open => {
            mesh.forwarding.open(ends.clone(), session);
            true
        }
        RouteStep::Close => mesh.forwarding.close(&ends, session),
        RouteStep::Unspecified | RouteStep::Accept => mesh.forwarding.is_open(&ends, session),
    };
    if !is_open {
        return;
    }
    let links = mesh.links.load();
    let to = links.get(&target).filter(|link| link.is_direct());
    if step == RouteStep::Close {
        // The other end would never learn of a lost one, because an indirect link has no heartbeats.
        if let Some(to) = to {
            to.send_step(route, Bytes::new());
        }
        return;
    }
    let messages = run.messages.len();
    if to.is_some_and(|to| to.forward(&Arc::new(route), run).is_ok()) {
        counter!(metrics::FORWARDED).increment(messages as u64);
        return;
    }
    if mesh.forwarding.close(&ends, session) {
        from.send_step(wire::write_route(&target, &origin, session, RouteStep::Close), Bytes::new());
        if let Some(to) = to {
            to.send_step(wire::write_route(&origin, &target, session, RouteStep::Close), Bytes::new());
        }
    }
}
