//! WebSocket upgrades. After the upgrade a worker owns the socket.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, StatusCode, header, request::Parts},
    response::Response,
};
use hyper::upgrade::OnUpgrade;
use tickwire_access::{
    admission::Connection,
    mount::{Mount, Transport},
    sessions::CLIENT_PARAM,
};
use tickwire_channels::{
    SocketInfo, Workers,
    deflate::Deflate,
    handshake,
    handshake::{Refusal, Upgrade, UpgradeRequest},
};

use super::{SocketGateway, gateway, gateway::ConnectRequest, observed, rebinding::foreign_host};
use crate::protocols::listener::{PendingUpgrade, SocketUpgrades, UpgradeDecision, adopt, into_transport};

impl SocketGateway {
    /// Accepts the upgrades that the listener reads without the HTTP server.
    pub fn upgrades(self: &Arc<Self>) -> SocketUpgrades {
        let gateway = Arc::clone(self);
        let accept = move |head, connection: &Connection| gateway.accept_upgrade(head, connection);
        SocketUpgrades { workers: self.node.workers.clone(), accept: Box::new(accept) }
    }

    /// Decides about a request that no HTTP server has seen. `None` if it is not a valid upgrade or exceeds a limit.
    /// Nothing has been counted or logged then, because the HTTP server answers the request.
    fn accept_upgrade(self: &Arc<Self>, head: Parts, connection: &Connection) -> Option<PendingUpgrade> {
        let settings = self.node.settings.load();
        let (mount, transport) = settings.transport(head.uri.path())?;
        if transport != Transport::WebSocket || foreign_host(&settings.config, &head.headers, &head.uri).is_some() {
            return None;
        }
        let upgrade = check(&head, &mount).ok()?;
        let connection = self.node.limiter.admit_request(connection, &head.headers).ok()?;
        let is_costly = gateway::has_credential(&head.headers, &upgrade.params, upgrade.auth_token.as_ref());
        let gateway = Arc::clone(self);
        let decision = async move {
            let mut socket = None;
            let answer = async {
                let decided = gateway.open(&mount, &head, upgrade, Some(connection)).await;
                socket = decided.socket;
                decided.response
            };
            let response = observed(&head.method, head.uri.path(), answer).await;
            UpgradeDecision { response, socket }
        };
        Some(PendingUpgrade { decision: Box::pin(decision), is_costly })
    }

    /// Decides about a valid upgrade, by the state of the node and by the permissions and limits of the client.
    async fn open(
        &self,
        mount: &Mount,
        head: &Parts,
        upgrade: Upgrade,
        connection: Option<Connection>,
    ) -> UpgradeDecision {
        let refused = |response| UpgradeDecision { response, socket: None };
        if self.node.lifecycle.refuses_sockets() {
            gateway::log_refused("draining", &"the node is being drained");
            return refused(with_reason(empty(StatusCode::SERVICE_UNAVAILABLE), "draining"));
        }
        let Some(connection) = connection else {
            // WebSockets over HTTP/2 (RFC 8441) are not supported. No Phoenix client uses them.
            return refused(refuse(&Refusal::NotAnUpgrade("the connection must be HTTP/1.1"), mount));
        };
        let Upgrade { accept, format, params, protocol, auth_token, deflate } = upgrade;
        let peer = connection.peer;
        let request = ConnectRequest { connection, format, params, is_session: false, auth_token };
        match self.node.authorize_socket(mount, head, request).await {
            Ok(info) => {
                let retires_at = info.retires_at.filter(|_| self.node.settings.load().sockets_have_max_age());
                UpgradeDecision {
                    response: switching_protocols(&accept, protocol, deflate),
                    socket: Some(Arc::new(SocketInfo { deflate, retires_at, ..info })),
                }
            }
            Err(error) => {
                error.report(peer);
                refused(with_reason(empty(error.status()), error.code()))
            }
        }
    }
}

/// Answers a request to the WebSocket path of a mount.
pub(super) async fn upgrade(gateway: Arc<SocketGateway>, mount: Arc<Mount>, mut request: Request) -> Response {
    let on_upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let connection = request.extensions().get::<Connection>().cloned().filter(|_| on_upgrade.is_some());
    let (head, _) = request.into_parts();
    let upgrade = match check(&head, &mount) {
        Ok(upgrade) => upgrade,
        Err(refusal) => return refuse(&refusal, &mount),
    };
    let UpgradeDecision { response, socket } = gateway.open(&mount, &head, upgrade, connection).await;
    if let (Some(on_upgrade), Some(info)) = (on_upgrade, socket) {
        let workers = gateway.node.workers.clone();
        gateway
            .node
            .lifecycle
            .backend
            .spawn("upgrade", async move { adopt_upgraded(&workers, on_upgrade, info).await });
    }
    response
}

fn check(head: &Parts, mount: &Mount) -> Result<Upgrade, Refusal> {
    let headers: Vec<_> = head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    let named_query = query_with_client_name(head);
    let query = named_query.as_deref().or(head.uri.query());
    let request = UpgradeRequest { method: head.method.as_str(), query, headers: &headers };
    handshake::check(&request, &gateway::policy(mount))
}

/// The query with the client's name added, if the client offers its name as a subprotocol.
fn query_with_client_name(head: &Parts) -> Option<String> {
    let lists = head.headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|list| list.to_str().ok());
    let mut offers = lists.flat_map(|list| list.split(','));
    let name = offers.find_map(|offer| offer.trim().strip_prefix(CLIENT_PARAM)?.strip_prefix('.'))?;

    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_plain.then(|| format!("{CLIENT_PARAM}={name}&{}", head.uri.query().unwrap_or_default()))
}

/// The response that turns the connection into a WebSocket.
pub fn switching_protocols(accept: &str, protocol: Option<String>, deflate: Option<Deflate>) -> Response {
    let accept = HeaderValue::try_from(accept).expect("base64 is valid in a header");
    let mut response = empty(StatusCode::SWITCHING_PROTOCOLS);
    let fields = response.headers_mut();
    fields.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    fields.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    fields.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    if let Some(protocol) = protocol {
        let protocol = HeaderValue::try_from(protocol).expect("a configured subprotocol is a token of HTTP");
        fields.insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    if let Some(deflate) = deflate {
        let extension = HeaderValue::try_from(deflate.answer()).expect("names and numbers are valid in a header");
        fields.insert(header::SEC_WEBSOCKET_EXTENSIONS, extension);
    }
    response
}

/// Takes the connection from the HTTP server after the 101 and gives it to a worker.
async fn adopt_upgraded(workers: &Workers, on_upgrade: OnUpgrade, info: Arc<SocketInfo>) {
    // This fails if the client closed the connection before it got the response.
    let Ok(upgraded) = on_upgrade.await else { return };
    let Some(transport) = into_transport(upgraded) else {
        tracing::error!("upgraded connection has an unknown type; this is a bug");
        return;
    };
    match transport {
        Ok((transport, leftover)) => adopt(&mut workers.adopting(), transport, info, leftover),
        Err(error) => tracing::debug!(%error, "connection lost during its upgrade"),
    }
}

/// Refusals have an empty body. The reason is in a header, which the developer tools of browsers show.
pub fn refuse(refusal: &Refusal, mount: &Mount) -> Response {
    gateway::log_handshake(refusal, mount);
    let status = StatusCode::from_u16(refusal.status()).unwrap_or(StatusCode::FORBIDDEN);
    let mut response = with_reason(empty(status), refusal.code());
    if matches!(refusal, Refusal::NotAnUpgrade(_)) {
        // RFC 6455 §4.4: tells the client which version is supported.
        response.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    }
    response
}

pub fn with_reason(mut response: Response, code: &'static str) -> Response {
    response.headers_mut().insert("x-tickwire-reason", HeaderValue::from_static(code));
    response
}

/// A response without a body. Temporary refusals have `Retry-After`.
pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_refusals_have_retry_after() {
        for (status, expected) in [(429, true), (503, true), (403, false), (400, false)] {
            let answer = with_reason(empty(StatusCode::from_u16(status).unwrap()), "busy");
            assert_eq!(answer.headers().contains_key(header::RETRY_AFTER), expected, "{status}");
        }
    }
}
