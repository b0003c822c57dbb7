//! Records the users who read prices with single requests.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use axum::{
    extract::Request,
    http::request::Parts,
    middleware::{Next, from_fn},
    response::Response,
    routing::MethodRouter,
};
use tickwire_access::sessions::{SessionOrigin, UserSessions};
use tickwire_auth::Principal;

use super::Client;
use crate::Node;

/// Carries the client's identity from the route back to the middleware, which sees from the response whether the client
/// got any prices.
#[derive(Clone, Default)]
struct ReaderSlot(Arc<OnceLock<Reader>>);

struct Reader {
    sessions: Arc<UserSessions>,
    principal: Principal,
    address: Option<IpAddr>,
}

/// Marks a response that has the status of a success, but only errors in its body.
#[derive(Debug, Clone, Copy)]
pub(super) struct NoPrices;

/// Marks a route that returns prices.
pub(super) fn prices(route: MethodRouter<Arc<Node>>) -> MethodRouter<Arc<Node>> {
    route.route_layer(from_fn(record))
}

/// Notes the client of a request, if its route is marked.
pub(super) fn identified(parts: &Parts, node: &Node, client: &Client) {
    if let Some(ReaderSlot(slot)) = parts.extensions.get()
        && node.user_sessions.records_requests_of(&client.principal)
    {
        slot.get_or_init(|| Reader {
            sessions: Arc::clone(&node.user_sessions),
            principal: client.principal.clone(),
            address: client.address,
        });
    }
}

/// The middleware of [`prices`].
pub(super) async fn record(mut request: Request, next: Next) -> Response {
    let slot = ReaderSlot::default();
    request.extensions_mut().insert(slot.clone());
    let response = next.run(request).await;

    if response.status().is_success()
        && response.extensions().get::<NoPrices>().is_none()
        && let Some(Reader { sessions, principal, address }) = slot.0.get()
    {
        sessions.record_request(principal, SessionOrigin::connection("http", *address));
    }
    response
}
