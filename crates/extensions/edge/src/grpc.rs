//! `Uplink`: the link of an edge node.

use std::sync::Arc;

use axum::Router;
use futures_util::StreamExt as _;
use tickwire_access::admission::Connection;
use tickwire_edge_rules::{CorePacket, FromSite, Parts, SiteNotice, SitePacket, is_hello_without_signs};
use tickwire_node::protocols::grpc::{Answers, Incoming, call::Call, error::GrpcError, method};
use tickwire_proto::mesh::v1::EDGE_SERVICE_NAME;
use tonic::{Code, Request};

use super::{Arrival, LinkEnd, SiteLinks};

pub(super) fn routes(links: &Arc<SiteLinks>) -> Router {
    method(Router::new(), links, (EDGE_SERVICE_NAME, "Uplink"), 0, uplink)
}

/// Lasts until one side ends it. `limits.max_connection_age` lets open calls continue.
async fn uplink(
    links: Arc<SiteLinks>,
    request: Request<Incoming<SitePacket>>,
    _: Call,
) -> Result<Answers<CorePacket>, GrpcError> {
    let address = Connection::address_in(request.extensions());
    let headers = request.metadata().as_ref().clone();
    let mut parts = Parts::default();
    let incoming = request.into_inner().map(move |packet| match packet {
        Ok(Ok(packet)) if let Some(notice) = SiteNotice::of(&packet) => Ok(Arrival::Notice(notice)),
        Ok(Ok(packet)) if is_hello_without_signs(&packet) => {
            Ok(FromSite::from_packet(packet).map_or(Arrival::Part, Arrival::OlderHello))
        }
        Ok(packet) => (packet.ok().and_then(|packet| parts.read_of_site(packet).ok()))
            .map(|message| message.map_or(Arrival::Part, Arrival::Message))
            .ok_or(LinkEnd::Malformed("a message cannot be decoded, or its parts have more than 4 MiB")),
        Err(status) if status.code() == Code::OutOfRange => Err(LinkEnd::Limit("a message has more than 4 MiB")),
        Err(_) => Err(LinkEnd::Closed),
    });
    let packets = links.open(headers, address, incoming).await.map_err(error)?;
    Ok(Box::pin(packets.map(|packet| packet.map_err(|end| error(end).into()))))
}

/// The link has counted and logged it.
fn error(end: LinkEnd) -> GrpcError {
    let code = match end {
        LinkEnd::Denied(_) => Code::Unauthenticated,
        LinkEnd::NoSite | LinkEnd::NotAtEdge => Code::PermissionDenied,
        LinkEnd::TooOld => Code::FailedPrecondition,
        LinkEnd::Malformed(_) => Code::InvalidArgument,
        LinkEnd::Limit(_) => Code::ResourceExhausted,
        LinkEnd::Draining | LinkEnd::Unavailable(_) | LinkEnd::Closed => Code::Unavailable,
    };
    GrpcError::new(code, end.code(), end.to_string())
}
