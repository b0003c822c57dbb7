//! MQTT over WebSocket, at `/mqtt`.

use std::{ops::ControlFlow, sync::Arc};

use axum::{
    extract::Request,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use futures_util::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use tickwire_access::admission::Connection;
use tickwire_channels::{
    handshake,
    handshake::{Policy, Protocols, UpgradeRequest},
};
use tickwire_node::{
    Node,
    protocols::{
        http::{Endpoint, gateway, ws},
        listener::into_transport,
        problem::HttpProblem,
    },
};

use super::Gateway;

/// The subprotocols in the order of preference. Clients name the first (MQTT-6.0.0-3), and clients of version 3.1 the
/// second.
const SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

impl Endpoint for Gateway {
    fn serve(self: Arc<Self>, node: &Arc<Node>, request: Request) -> BoxFuture<'_, ControlFlow<Response, Request>> {
        Box::pin(async move {
            // Empty segments are ignored, as in all other paths.
            match request.uri().path().trim_matches('/') {
                "mqtt" => ControlFlow::Break(upgrade(self, node, request)),
                _ => ControlFlow::Continue(request),
            }
        })
    }
}

/// Answers a request to the endpoint. The origins of the first `[[socket]]` may connect.
fn upgrade(gateway: Arc<Gateway>, state: &Node, mut request: Request) -> Response {
    let on_upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let connection = request.extensions().get::<Connection>().cloned();
    let (head, _) = request.into_parts();
    let settings = state.settings.load();
    let origins = settings.mounts.first().map(|mount| mount.rules.origins.clone()).unwrap_or_default();
    let protocols = Protocols { auth_token: false, own: SUBPROTOCOLS.map(str::to_owned).into() };
    let headers: Vec<_> = head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    // Parameters belong to Phoenix clients.
    let upgrade = UpgradeRequest { method: head.method.as_str(), query: None, headers: &headers };
    let upgrade = match handshake::check(&upgrade, &Policy { origins, protocols, compress: false }) {
        Ok(upgrade) => upgrade,
        Err(refusal) => {
            gateway::log_refused(refusal.code(), &refusal);
            let status = StatusCode::from_u16(refusal.status()).unwrap_or(StatusCode::FORBIDDEN);
            return ws::with_reason(ws::empty(status), refusal.code());
        }
    };
    let (Some(on_upgrade), Some(connection)) = (on_upgrade, connection) else {
        let detail = "MQTT over WebSocket needs HTTP/1.1.";
        return HttpProblem::bad_request("not_an_upgrade", detail).into_response();
    };
    if upgrade.protocol.is_none() {
        let detail = "The client must offer the subprotocol \"mqtt\" or \"mqttv3.1\".";
        return HttpProblem::bad_request("subprotocol", detail).into_response();
    }
    state.lifecycle.backend.spawn("upgrade", async move {
        // This fails if the client closed the connection before it got the response.
        if let Ok(upgraded) = on_upgrade.await {
            gateway.serve_websocket(upgraded, connection, into_transport).await;
        }
    });
    ws::switching_protocols(&upgrade.accept, upgrade.protocol, None)
}
