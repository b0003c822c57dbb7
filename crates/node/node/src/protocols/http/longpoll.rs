//! Long polling, for clients that cannot keep a WebSocket open.
//!
//! Responses have the HTTP status 200 and the real status in the body. `docs/protocol.md` lists the exceptions. A new
//! session is answered with 410, which tells the client to use the token in the response.

mod body;
mod remote;
mod token;
pub mod wire;

use std::{sync::Arc, time::SystemTime};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts},
    response::Response,
};
use bytes::Bytes;
use serde::Serialize;
use tickwire_access::{admission::Connection, mount::Mount, sessions::SESSION_LIMIT};
use tickwire_channels::{
    AdoptError, PollAnswer, PollId, PublishAnswer, WireFormat,
    handshake::{AuthToken, OriginMismatch, Params, QueryError, Refusal},
    longpoll,
    longpoll::BadBody,
};
use tickwire_pubsub::NodeId;

pub use self::{remote::RemotePolls, token::SessionTokens};
use self::{remote::SessionUnreachable, token::SessionAddress};
use super::{
    SocketGateway,
    body::{DecompressError, Encoding, utf8},
    gateway,
    gateway::ConnectRequest,
    host,
};

const SESSION_TOKEN: HeaderName = HeaderName::from_static("x-phoenix-longpoll-token");
const AUTH_TOKEN: HeaderName = HeaderName::from_static("x-phoenix-authtoken");

/// Answers a request to the long-polling path of a mount.
pub(super) async fn answer(gateway: &SocketGateway, mount: &Mount, request: Request) -> Response {
    if let Err(refusal) = check_origin(&request, mount) {
        return refuse(&refusal, mount);
    }
    match *request.method() {
        Method::OPTIONS => return preflight(request.headers()),
        Method::GET | Method::POST => {}
        _ => return finish(StatusCode::BAD_REQUEST, Body::empty()),
    }
    let Query { session, params } = match Query::parse(request.uri().query().unwrap_or_default()) {
        Ok(query) => query,
        Err(error) => {
            let refusal = Refusal::Query(error);
            gateway::log_handshake(&refusal, mount);
            return fail(StatusCode::BAD_REQUEST, 400, refusal.code());
        }
    };
    let token = request.headers().get(SESSION_TOKEN).map(|token| token.to_str().unwrap_or_default().to_owned());
    let session = token.or(session).and_then(|token| read_token(gateway, mount, token));
    match *request.method() {
        Method::GET => {
            let (parts, _) = request.into_parts();
            match session {
                Some(session) => poll(gateway, mount, session, params, &parts).await,
                None => open(gateway, mount, params, &parts).await,
            }
        }
        _ => publish(gateway, mount, session, request).await,
    }
}

/// A session and its token.
struct Session {
    id: PollId,
    token: String,
    /// The node of the session, if it is not this one.
    remote_node: Option<NodeId>,
}

fn read_token(gateway: &SocketGateway, mount: &Mount, token: String) -> Option<Session> {
    match gateway.session_tokens.read(&token, &mount.rules.path, now_ms(), mount.rules.longpoll_token_max_age) {
        Ok(SessionAddress { node, session: id }) => {
            let remote_node = Some(node).filter(|node| node != gateway.node.peers.local());
            // A session ends with its node, also when the node restarts.
            let is_alive = remote_node.as_ref().is_none_or(|node| gateway.node.peers.reaches(node));
            is_alive.then_some(Session { id, token, remote_node })
        }
        Err(error) => {
            tracing::debug!(%error, "invalid session token");
            None
        }
    }
}

/// Opens a session.
async fn open(gateway: &SocketGateway, mount: &Mount, params: Params, request: &Parts) -> Response {
    let refused = |refusal: Refusal| refuse(&refusal, mount);
    let format = match WireFormat::from_vsn(params.get("vsn")) {
        Ok(format) => format,
        Err(error) => return refused(error.into()),
    };
    if gateway.node.lifecycle.refuses_sockets() {
        return refuse_session(&AdoptError::Draining);
    }
    let Some(connection) = request.extensions.get::<Connection>().cloned() else {
        return refuse_session(&AdoptError::Broken);
    };
    let auth_token = request.headers.get(AUTH_TOKEN).filter(|_| mount.rules.auth_token);
    let auth_token = auth_token.map(|token| AuthToken::new(String::from_utf8_lossy(token.as_bytes()).into_owned()));
    let peer = connection.peer;
    let connect = ConnectRequest { connection, format, params, is_session: true, auth_token };
    let info = match gateway.node.authorize_socket(mount, request, connect).await {
        Ok(info) => Arc::new(info),
        Err(error) => {
            error.report(peer);
            return match error.status() {
                StatusCode::FORBIDDEN => fail(StatusCode::OK, 403, error.code()),
                status => retry_later(status, error.code()),
            };
        }
    };
    match gateway.node.workers.open(info, mount.rules.longpoll_window) {
        Ok(id) => {
            let token = gateway.session_tokens.issue(id, &mount.rules.path, now_ms());
            json(&Polled { status: 410, token: &token, messages: &[] })
        }
        Err(error) => refuse_session(&error),
    }
}

/// Waits for the messages of a session. If the session has ended, opens a new one.
async fn poll(gateway: &SocketGateway, mount: &Mount, session: Session, params: Params, request: &Parts) -> Response {
    let Session { id, token, remote_node } = session;
    let window = mount.rules.longpoll_window;
    let polled = async {
        match &remote_node {
            None => Ok(gateway.node.workers.poll(id, window).await),
            Some(node) => remote::poll(&gateway.node.peers, node, id, window).await,
        }
    };
    // This lets the server notice a client that has disconnected, so that its messages stay for the next poll.
    tokio::task::yield_now().await;
    let answer = tokio::select! {
        biased;
        answer = polled => answer,
        // The node is stopping.
        () = gateway.node.lifecycle.backend.cancelled().cancelled() => Ok(PollAnswer::Nothing),
    };
    match answer {
        Ok(PollAnswer::Messages(messages)) => json(&Polled { status: 200, token: &token, messages: &messages }),
        Ok(PollAnswer::Nothing) => json(&Polled { status: 204, token: &token, messages: &[] }),
        Ok(PollAnswer::Gone) if gateway.node.user_sessions.is_poll_limited(id, remote_node.as_ref()).await => limited(),
        Ok(PollAnswer::Gone) => open(gateway, mount, params, request).await,
        Err(error) => session_unreachable(&error),
    }
}

/// Passes messages from the client to its session.
async fn publish(gateway: &SocketGateway, mount: &Mount, session: Option<Session>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let options = body::ReadOptions {
        keep: session.is_some(),
        expects_continue: parts.headers.contains_key(header::EXPECT),
        configured_max: gateway.node.settings.load().config.limits.body_bytes,
    };
    let body = match body::read(body, options).await {
        Ok(body) => body,
        Err(error) => {
            gateway::log_refused(error.code(), &error);
            return fail(StatusCode::BAD_REQUEST, 400, error.code());
        }
    };
    let Some(Session { id, remote_node, .. }) = session else { return json(&Status { status: 410 }) };
    let body = match decompressed(&parts.headers, body, gateway.node.settings.load().config.limits.body_bytes) {
        Ok(body) => utf8(&body),
        Err(error) => {
            let code = match error {
                DecompressError::TooLarge => "body_too_large",
                DecompressError::Malformed(_) => "invalid_gzip",
            };
            gateway::log_refused(code, &error);
            return fail(StatusCode::BAD_REQUEST, 400, code);
        }
    };
    let mut types = parts.headers.get_all(header::CONTENT_TYPE).iter();
    let content_type = types.next().filter(|_| types.next().is_none()).map(HeaderValue::as_bytes);
    let messages = match longpoll::messages(content_type, &body, mount.limits.websocket.frame_max) {
        Ok(messages) => messages,
        Err(error) => {
            let (status, code) = match error {
                BadBody::Base64 { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "bad_base64"),
                BadBody::TooBig { .. } => (StatusCode::BAD_REQUEST, "frame_too_big"),
            };
            gateway::log_refused(code, &error);
            return fail(status, status.as_u16(), code);
        }
    };
    let published = match &remote_node {
        None => Ok(gateway.node.workers.publish(id, messages).await),
        Some(node) => remote::publish(&gateway.node.peers, node, id, messages).await,
    };
    match published {
        Ok(PublishAnswer::Taken) => json(&Status { status: 200 }),
        Ok(PublishAnswer::Malformed) => json(&Status { status: 408 }),
        Ok(PublishAnswer::Gone) if gateway.node.user_sessions.is_poll_limited(id, remote_node.as_ref()).await => {
            limited()
        }
        Ok(PublishAnswer::Gone) => json(&Status { status: 410 }),
        Err(error) => session_unreachable(&error),
    }
}

/// Decompresses a body. Phoenix ignores `Content-Encoding`, so an unknown one does not refuse the body.
fn decompressed(headers: &HeaderMap, body: Bytes, configured_max: usize) -> Result<Bytes, DecompressError> {
    Encoding::of(headers).unwrap_or(Encoding::Plain).decompress(body, configured_max.min(body::LEN_MAX))
}

/// The response if the session limit has ended the session. The body has the code too, because pages of other origins
/// cannot read the header.
fn limited() -> Response {
    super::ws::with_reason(json(&serde_json::json!({"status": 403, "reason": SESSION_LIMIT})), SESSION_LIMIT)
}

/// The response if the node of the session does not answer.
fn session_unreachable(error: &SessionUnreachable) -> Response {
    gateway::log_refused(error.code(), error);
    retry_later(StatusCode::SERVICE_UNAVAILABLE, error.code())
}

/// The query of a request.
struct Query {
    /// The last parameter `token`, which belongs to the session.
    session: Option<String>,
    /// All other parameters. A client may also have its own token in a parameter of the same name.
    params: Params,
}

impl Query {
    fn parse(query: &str) -> Result<Self, QueryError> {
        let (mut session, mut own) = (None, Vec::new());
        for pair in query.split('&') {
            let token = Params::parse(pair)?.get("token").map(str::to_owned);
            if !token.as_deref().is_some_and(SessionTokens::has_token_form) {
                own.push(pair);
            }
            session = token.or(session);
        }
        Ok(Self { session, params: Params::parse(&own.join("&"))? })
    }
}

fn check_origin(request: &Request, mount: &Mount) -> Result<(), Refusal> {
    let mut origins = request.headers().get_all(header::ORIGIN).iter();
    let origin = origins.next().map(HeaderValue::as_bytes);
    if origins.next().is_some() {
        // Without this check a repeated header would count as missing, and the client would pass as one that is not a
        // browser.
        let (seen, expected) = ("more than one".to_owned(), "one Origin header or none".to_owned());
        return Err(OriginMismatch { seen, expected }.into());
    }
    Ok(mount.rules.origins.check(origin, host(request.headers(), request.uri()).as_deref())?)
}

/// Answers the preflight request of a browser (CORS).
fn preflight(headers: &HeaderMap) -> Response {
    let requested: Vec<_> =
        headers.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS).iter().map(HeaderValue::as_bytes).collect();
    let mut response = finish(StatusCode::OK, Body::empty());
    let fields = response.headers_mut();
    if let Ok(requested) = HeaderValue::from_bytes(&requested.join(&b", "[..])) {
        fields.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested);
    }
    fields.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("get, post, options"));
    fields.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("3600"));
    response
}

#[derive(Serialize)]
struct Polled<'a> {
    status: u16,
    token: &'a str,
    messages: &'a [String],
}

#[derive(Serialize)]
struct Status {
    status: u16,
}

fn refuse(refusal: &Refusal, mount: &Mount) -> Response {
    gateway::log_handshake(refusal, mount);
    fail(StatusCode::OK, 403, refusal.code())
}

/// The response if the workers accept no session at the moment.
fn refuse_session(error: &AdoptError) -> Response {
    let code = match error {
        AdoptError::Draining => "draining",
        AdoptError::Busy | AdoptError::Broken => "not_adopted",
    };
    gateway::log_refused(code, error);
    retry_later(StatusCode::SERVICE_UNAVAILABLE, code)
}

/// A temporary refusal. Its status in the body is 500, the only one after which clients retry later.
fn retry_later(http: StatusCode, code: &'static str) -> Response {
    let mut response = fail(http, 500, code);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// A refusal with its status in the body and its code in a header.
fn fail(http: StatusCode, status: u16, code: &'static str) -> Response {
    let mut response = json(&Status { status });
    *response.status_mut() = http;
    response.headers_mut().insert("x-tickwire-reason", HeaderValue::from_static(code));
    response
}

fn json(body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).unwrap_or_default();
    let mut response = finish(StatusCode::OK, Body::from(body));
    let json = HeaderValue::from_static("application/json; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

fn finish(status: StatusCode, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let fields = response.headers_mut();
    // The check of the origin has already decided which pages get a response.
    fields.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    fields.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since_epoch.map_or(0, |duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(query: &str, session: Option<&str>, own: Option<&str>) {
        let parsed = Query::parse(query).unwrap();
        assert_eq!((parsed.session.as_deref(), parsed.params.get("token")), (session, own), "{query}");
    }

    #[test]
    fn last_token_belongs_to_the_session_and_the_others_to_the_client() {
        check("vsn=2.0.0", None, None);
        check("token=jwt", Some("jwt"), Some("jwt"));
        check("token=twlp1.x", Some("twlp1.x"), None);
        check("token=jwt&vsn=2.0.0&token=twlp1.x", Some("twlp1.x"), Some("jwt"));
        check("token=twlp1.x&token=jwt", Some("jwt"), Some("jwt"));
        check("token=twlp1.x&token=twlp1.y", Some("twlp1.y"), None);
        check("token=jwt&to%6ben=twlp1%2ex", Some("twlp1.x"), Some("jwt"));
        check("token=", Some(""), Some(""));
        assert!(Query::parse("token=%").is_err());
    }
}
