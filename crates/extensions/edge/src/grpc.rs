//! The gRPC method `Uplink`, through which an edge node opens a link to this core node.

use std::sync::Arc;

use axum::Router;
use futures_util::StreamExt as _;
use tickwire_access::admission::Connection;
use tickwire_edge_rules::{CorePacket, EdgePacket, Parts};
use tickwire_node::protocols::grpc::{Answers, Incoming, Plain, call::Call, error::GrpcError, method};
use tickwire_proto::mesh::v1::EDGE_SERVICE_NAME;
use tonic::{Code, Request};

use super::{EdgeLinks, LinkEnd};

pub(super) fn routes(links: &Arc<EdgeLinks>) -> Router {
    method(Router::new(), links, (EDGE_SERVICE_NAME, "Uplink"), 0, uplink)
}

/// Lasts until one side ends it. No packet is decoded before the key is checked. `limits.max_connection_age` lets open
/// calls continue.
async fn uplink(
    links: Arc<EdgeLinks>,
    request: Request<Incoming<Plain<EdgePacket>>>,
    _: Call,
) -> Result<Answers<CorePacket>, GrpcError> {
    let address = Connection::address_in(request.extensions());
    let headers = request.metadata().as_ref().clone();
    let mut parts = Parts::default();
    let incoming = request.into_inner().map(move |packet| match packet {
        Ok(packet) => (packet.ok().and_then(|Plain(packet)| parts.read_from_edge(packet).ok()))
            .ok_or(LinkEnd::Malformed("a message cannot be decoded, or its parts have more than 4 MiB")),
        Err(status) if status.code() == Code::OutOfRange => Err(LinkEnd::Limit("a message has more than 4 MiB")),
        Err(_) => Err(LinkEnd::Closed),
    });
    let packets = links.open(headers, address, incoming).await.map_err(error)?;
    Ok(Box::pin(packets.map(|packet| packet.map_err(|end| error(end).into()))))
}

/// The link has already counted and logged the error.
fn error(end: LinkEnd) -> GrpcError {
    let code = match end {
        LinkEnd::Denied(_) => Code::Unauthenticated,
        LinkEnd::NoEdgeKey | LinkEnd::NotAtEdge => Code::PermissionDenied,
        LinkEnd::TooOld(_) => Code::FailedPrecondition,
        LinkEnd::Malformed(_) => Code::InvalidArgument,
        LinkEnd::Limit(_) => Code::ResourceExhausted,
        LinkEnd::Draining | LinkEnd::Unavailable(_) | LinkEnd::Closed => Code::Unavailable,
    };
    GrpcError::new(code, end.code(), end.to_string())
}
