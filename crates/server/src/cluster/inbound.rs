//! Receives messages and requests from other nodes and passes them to the part that they are for.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use tickwire_presence::Presence;
use tickwire_pubsub::{Inbound, Lane, NodeId, Part, ProtocolViolation, PubSub, View};

use super::{ClusterService, wire};

/// Passes the messages of other nodes to pubsub, market, presence and server.
pub(crate) struct PeerMessageHandler {
    pub(crate) pubsub: PubSub,
    pub(crate) presence: Presence,
    pub(crate) service: Arc<ClusterService>,
}

impl Inbound for PeerMessageHandler {
    fn linked(&self, peer: &NodeId) {
        // Interest goes first: a peer that hears of a claim asks for snapshots at once, and must receive all updates after them.
        self.pubsub.peer_up(peer);
        self.service.market.linked(peer);
        self.presence.linked(peer);
        self.service.hub.linked(peer);
    }

    fn unlinked(&self, peer: &NodeId) {
        // It still needs the subscriptions of the peer.
        self.service.hub.unlinked(peer);
        self.pubsub.peer_down(peer);
        self.service.market.unlinked(peer);
        self.presence.unlinked(peer);
        self.service.polls.remove_node(peer);
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        let violation = |error: &dyn fmt::Display| ProtocolViolation(error.to_string());
        match part {
            Part::PubSub => self.pubsub.receive(from, lane, batch).map_err(|error| violation(&error)),
            Part::Market => self.service.market.receive(from, batch).map_err(|error| violation(&error)),
            Part::Presence => self.presence.receive(from, batch).map_err(|error| violation(&error)),
            Part::Server => {
                let notices = batch.iter().filter_map(|notice| wire::decode_notice(notice.clone()));
                notices.for_each(|notice| self.service.handle_notice(from, notice));
                Ok(())
            }
        }
    }

    fn request(&self, from: &NodeId, _: Lane, part: Part, request: Bytes) -> BoxFuture<'static, Bytes> {
        match part {
            Part::Market => self.service.market.handle_request(from, request),
            // An empty answer means that the request is not known.
            Part::PubSub | Part::Presence => Box::pin(ready(Bytes::new())),
            Part::Server => match wire::decode_request(request) {
                Some(request) => {
                    let answer = self.service.answer(from, request);
                    Box::pin(async move { wire::encode_answer(&answer.await) })
                }
                None => Box::pin(ready(Bytes::new())),
            },
        }
    }

    fn resumed(&self, paused_for: Duration) {
        self.service.market.resumed(paused_for);
    }

    fn view_changed(&self, view: &Arc<View>) {
        self.service.market.view_changed(view);
        self.presence.view_changed();
        self.service.rooms.view_changed();
        self.service.states.view_changed(view);
        self.service.documents.view_changed(view);
        self.service.observer.view_changed(view);
    }
}

impl fmt::Debug for PeerMessageHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerMessageHandler").field("node", self.service.peers.local()).finish_non_exhaustive()
    }
}
