//! Receives messages and requests from other nodes and passes them to the part that they are for.

#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use tickwire_market::Market;
use tickwire_presence::Presence;
use tickwire_pubsub::{
    Inbound, Lane, NodeId, Part, ProtocolViolation, PubSub, View, metrics::skipped_message, requests::Handlers,
};

use crate::app::Server;

/// Passes the messages of other nodes to pubsub, market, presence and the subsystems of the server.
#[derive(Debug)]
pub(super) struct PeerMessageHandler {
    pubsub: PubSub,
    market: Market,
    presence: Presence,
    handlers: Handlers,
}

impl PeerMessageHandler {
    /// Each subsystem with messages between nodes has one line here. They learn of links and members in this order.
    pub(super) fn new(node: &Server) -> Self {
        let mut handlers = Handlers::default();
        node.extensions.iter().for_each(|extension| extension.serve_peers(&mut handlers));
        node.rooms.rules.register(&mut handlers);
        node.quotes.register(&mut handlers);
        node.derived_source.register(&mut handlers);
        node.rows.register(&mut handlers);
        node.persistence.register(&mut handlers);
        node.bars.register(&mut handlers);
        node.idempotency.register(&mut handlers);
        node.disconnects.register(&mut handlers);
        node.user_sessions.register(&mut handlers);
        node.remote_polls.register(&node.workers, &mut handlers);
        node.observer.register(&mut handlers);
        node.singletons.register(&mut handlers);
        node.formation.register(&mut handlers);
        Self { pubsub: node.pubsub.clone(), market: node.market.clone(), presence: node.presence.clone(), handlers }
    }
}

impl Inbound for PeerMessageHandler {
    fn linked(&self, peer: &NodeId) {
        // Interest goes first: a peer that hears of a claim asks for snapshots at once, and must receive all updates after them.
        self.pubsub.peer_up(peer);
        self.market.linked(peer);
        self.presence.linked(peer);
        self.handlers.linked(peer);
    }

    fn unlinked(&self, peer: &NodeId) {
        // The subsystems go first, because they may still need the subscriptions of the peer.
        self.handlers.unlinked(peer);
        self.pubsub.peer_down(peer);
        self.market.unlinked(peer);
        self.presence.unlinked(peer);
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        match part {
            // Pubsub skips bad messages itself, because it delivers a whole batch under one lock.
            Part::PubSub => self.pubsub.receive_messages(from, lane, batch),
            Part::Market => batch.chunks(1).for_each(|one| skip_error(from, part, self.market.receive(from, one))),
            Part::Presence => batch.chunks(1).for_each(|one| skip_error(from, part, self.presence.receive(from, one))),
            Part::Server => batch.iter().for_each(|notice| self.handlers.notice(from, notice.clone())),
        }
        Ok(())
    }

    fn request(&self, from: &NodeId, _: Lane, part: Part, request: Bytes) -> BoxFuture<'static, Bytes> {
        match part {
            Part::Market => self.market.handle_request(from, request),
            // An empty answer means that the request is not known.
            Part::PubSub | Part::Presence => Box::pin(ready(Bytes::new())),
            Part::Server => self.handlers.request(from, request),
        }
    }

    fn stale_after(&self) -> Duration {
        self.market.config().stale_after
    }

    fn resumed(&self, paused_for: Duration) {
        self.market.resumed(paused_for);
    }

    fn view_changed(&self, view: &Arc<View>) {
        self.market.view_changed(view);
        self.presence.view_changed();
        self.handlers.view_changed(view);
    }
}

/// A new link would not help against a message that cannot be decoded: the peer would send it again, and all other messages would wait each time.
fn skip_error(from: &NodeId, part: Part, received: Result<(), impl fmt::Display>) {
    if let Err(error) = received {
        skipped_message(from, part, &error);
    }
}
