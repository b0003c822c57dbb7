//! Upgrades of `y-websocket` and `@hocuspocus/provider`.

use std::{ops::ControlFlow, sync::Arc};

use axum::{extract::Request, http::StatusCode, response::Response};
use futures_util::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tickwire_access::{admission::Connection, gate::Denied, mount::Mount};
use tickwire_auth::{AuthError, TokenError};
use tickwire_channels::{
    SocketInfo, WireFormat, handshake,
    handshake::{Policy, UpgradeRequest},
};
use tickwire_node::{
    Node,
    protocols::http::{
        Endpoint, gateway,
        gateway::{ConnectError, ConnectRequest},
        ws,
    },
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::protocol::{Role, WebSocketConfig},
};

use super::{DocSockets, ReturningClient, SocketEnd, library::Library};

/// The read buffer that a connection keeps.
const READ_BUFFER: usize = 4 << 10;

impl Endpoint for DocSockets {
    fn serve(self: Arc<Self>, node: &Arc<Node>, request: Request) -> BoxFuture<'_, ControlFlow<Response, Request>> {
        Box::pin(async move {
            match Library::find(&node.settings.load().mounts, request.uri().path()) {
                Some((mount, library)) => ControlFlow::Break(upgrade(self, node, mount, library, request).await),
                None => ControlFlow::Continue(request),
            }
        })
    }
}

/// Handles a request to a mount's `y_websocket` or `hocuspocus` path, with the mount's origins, tokens and limits.
async fn upgrade(
    documents: Arc<DocSockets>,
    state: &Arc<Node>,
    mount: Arc<Mount>,
    library: Library,
    mut request: Request,
) -> Response {
    let on_upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let connection = request.extensions().get::<Connection>().cloned();
    let (head, _) = request.into_parts();
    let headers: Vec<_> = head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    let request = UpgradeRequest { method: head.method.as_str(), query: head.uri.query(), headers: &headers };
    let policy = Policy { compress: false, ..gateway::policy(&mount) };
    let upgrade = match handshake::check(&request, &policy) {
        Ok(upgrade) => upgrade,
        Err(refusal) => return ws::refuse(&refusal, &mount),
    };
    let (Some(on_upgrade), Some(connection)) = (on_upgrade, connection) else {
        return ws::refuse(&handshake::Refusal::NotAnUpgrade("the connection must be HTTP/1.1"), &mount);
    };
    if state.lifecycle.refuses_sockets() {
        gateway::log_refused("draining", &"the node is being drained");
        return ws::with_reason(ws::empty(StatusCode::SERVICE_UNAVAILABLE), "draining");
    }
    let request = ConnectRequest {
        connection: connection.clone(),
        format: WireFormat::V2,
        params: upgrade.params,
        is_session: false,
        auth_token: upgrade.auth_token,
    };
    let mut response = ws::switching_protocols(&upgrade.accept, upgrade.protocol, None);
    let client = state.authorize_socket(&mount, &head, request).await;
    if let Err(error) = &client {
        error.report(connection.peer);
        if error.status() != StatusCode::FORBIDDEN {
            // A limit protects the node, so no socket is opened. The libraries wait longer after each failed upgrade.
            return ws::with_reason(ws::empty(error.status()), error.code());
        }
        // A page cannot read the response to a failed upgrade. So the socket opens, and its close frame has the reason.
        response = ws::with_reason(response, error.code());
    }
    let accepted = Accepted { on_upgrade, connection, library, client };
    state.lifecycle.frontend.spawn("document socket", serve(documents, Arc::clone(state), mount, accepted));
    response
}

/// An upgrade that is answered with 101.
struct Accepted {
    on_upgrade: OnUpgrade,
    /// It counts for the limits until the socket is closed.
    connection: Connection,
    library: Library,
    client: Result<SocketInfo, ConnectError>,
}

async fn serve(documents: Arc<DocSockets>, state: Arc<Node>, mount: Arc<Mount>, accepted: Accepted) {
    let Accepted { on_upgrade, connection, library, client } = accepted;
    // This fails if the client closed the connection before it got the response.
    let Ok(upgraded) = on_upgrade.await else { return };
    // A client may have edited a whole document while it was offline.
    let message_max = mount.rules.max_message.max(documents.bytes_max() + (64 << 10));
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER)
        .max_message_size(Some(message_max))
        .max_frame_size(Some(message_max));
    let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await;
    let cancelled = state.lifecycle.frontend.cancelled();
    let user = client.as_ref().ok().and_then(|client| client.user.clone());
    let returning_client = ReturningClient { address: connection.peer.ip(), user, library: library.clone() };
    let end = match client {
        Ok(client) => documents.serve(&mut socket, library, client, cancelled.clone()).await,
        Err(error) => Some(SocketEnd::credential_refused(error.code(), error.to_string(), may_pass(&error))),
    };
    returning_client.close(&mut socket, end, &state.limiter.admission, cancelled).await;
}

/// Whether a refusal can end by itself, because the application renews its token, the server fetches a new signing key,
/// or the token becomes valid.
fn may_pass(error: &ConnectError) -> bool {
    let ConnectError::Credential(Denied::Credential(error)) = error else { return false };
    matches!(
        error,
        AuthError::TokenExpired | AuthError::TokenInvalid(TokenError::KeyUnknown { .. } | TokenError::TooEarly)
    )
}
