//! A node that knows no requests for derived topics, like version 0.2.0.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use prost::Message as _;
use tickwire_proto::mesh::v1::{ServerRequest, server_request::Body};
use tickwire_pubsub::{Inbound, Lane, NodeId, Part, ProtocolViolation, View};

pub(super) struct OlderNode(pub(super) Arc<dyn Inbound>);

impl Inbound for OlderNode {
    fn linked(&self, peer: &NodeId) {
        self.0.linked(peer);
    }

    fn unlinked(&self, peer: &NodeId) {
        self.0.unlinked(peer);
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        self.0.messages(from, lane, part, batch)
    }

    fn request(&self, from: &NodeId, lane: Lane, part: Part, request: Bytes) -> BoxFuture<'static, Bytes> {
        let is_unknown = part == Part::Server
            && match ServerRequest::decode(request.clone()).unwrap().body {
                Some(Body::Derived(_)) => true,
                Some(Body::Bars(request)) => !matches!(request.interval.as_str(), "1s" | "1m"),
                _ => false,
            };
        if is_unknown { Box::pin(ready(Bytes::new())) } else { self.0.request(from, lane, part, request) }
    }

    fn view_changed(&self, view: &Arc<View>) {
        self.0.view_changed(view);
    }
}
