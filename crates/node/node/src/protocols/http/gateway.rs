//! Decides whether a client may open a socket or a long-polling session. The rules are the same for every transport.

use std::{fmt::Display, net::SocketAddr, sync::Arc};

use axum::http::{HeaderMap, StatusCode, request::Parts};
use tickwire_access::{
    admission::{Connection, LimitExceeded},
    disconnect::USER_ID_PREFIX,
    gate,
    gate::{Denied, SocketOwner},
    identity::Unidentified,
    mount::Mount,
};
use tickwire_auth::{Auth, is_credential};
use tickwire_channels::{
    SocketInfo, WireFormat,
    handshake::{AuthToken, Params, Policy, ProtocolError, Protocols, Refusal},
};
use tickwire_runtime::telemetry;

use super::longpoll::SessionTokens;
use crate::{Node, protocols::phoenix::demo};

/// Opens sockets and long-polling sessions and gives them to the workers.
#[derive(Debug)]
pub struct SocketGateway {
    pub node: Arc<Node>,
    pub session_tokens: SessionTokens,
}

/// A client that wants to connect. Its transport has already checked the request.
pub struct ConnectRequest {
    pub connection: Connection,
    pub format: WireFormat,
    /// The query of the request.
    pub params: Params,
    /// Whether this is a long-polling session, which outlives its connection.
    pub is_session: bool,
    /// The token from a subprotocol or from the header of a long poll.
    pub auth_token: Option<AuthToken>,
}

/// Why a client may not connect.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(transparent)]
    Credential(#[from] Denied),
    #[error("{}", .0.detail())]
    Limit(LimitExceeded),
    /// The client asked the demo endpoint to refuse it.
    #[error("the demo endpoint refuses connections whose parameter `reject` is error or reason")]
    Demo,
}

impl ConnectError {
    /// The stable code of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Credential(error) => error.code(),
            Self::Limit(exceeded) => exceeded.code(),
            Self::Demo => "demo_reject",
        }
    }

    pub fn status(&self) -> StatusCode {
        match self {
            Self::Limit(exceeded) => exceeded.status(),
            Self::Credential(denied) if denied.is_temporary() => StatusCode::SERVICE_UNAVAILABLE,
            Self::Credential(_) | Self::Demo => StatusCode::FORBIDDEN,
        }
    }

    /// Counts and logs the refusal.
    pub fn report(&self, peer: SocketAddr) {
        match self {
            Self::Limit(exceeded) => exceeded.report(peer),
            Self::Credential(_) | Self::Demo => log_refused(self.code(), self),
        }
    }
}

/// The rules of a mount for the handshake.
pub fn policy(mount: &Mount) -> Policy {
    let rules = &mount.rules;
    let protocols = Protocols { auth_token: rules.auth_token, own: rules.subprotocols.clone() };
    Policy { origins: rules.origins.clone(), protocols, compress: rules.compress }
}

impl Node {
    /// Checks credentials and limits of a client, and returns the information for its channels.
    ///
    /// # Errors
    /// If the client may not connect.
    pub async fn authorize_socket(
        &self,
        mount: &Mount,
        head: &Parts,
        request: ConnectRequest,
    ) -> Result<SocketInfo, ConnectError> {
        let settings = self.settings.load();
        let ConnectRequest { connection, format, params, is_session, auth_token } = request;
        let token = token_of(&params, auth_token.as_ref());
        let client = Unidentified { head, peer: connection.peer, token, params: Some(&params) };
        let principal = client.identify(&settings, self.connect_hook.as_deref()).await?;
        let mut info = SocketInfo::new(connection.peer, format, Arc::clone(&mount.limits));
        info.user = principal.user().map(|user| user.to_string());
        info.id = info.user.as_ref().map(|user| socket_id(user));
        info.expires_at = gate::expiry(&principal);
        // Long-polling sessions have no maximum age: their polls may use any node already, and some Phoenix clients
        // would not join their topics again.
        info.retires_at = if is_session { None } else { self.limiter.retires_at() };
        let permit = if is_session {
            self.limiter.admit_session(&connection, info.user.as_deref())
        } else {
            self.limiter.admit_socket(&connection, info.user.as_deref())
        };
        let mut owner = SocketOwner::new(principal, permit.map_err(ConnectError::Limit)?).polling(is_session);
        if settings.config.demo.enabled {
            match demo::connect(&params) {
                demo::Connect::Refuse => return Err(ConnectError::Demo),
                demo::Connect::Accept { id } => info.id = id.or(info.id),
            }
            owner = owner.with_connect_token(auth_token);
        }
        info.params = params;
        info.assigns = Arc::new(owner);
        Ok(info)
    }
}

/// The id of all sockets of a user.
fn socket_id(user: &str) -> String {
    format!("{USER_ID_PREFIX}{user}")
}

/// Whether a request has credentials that must be verified.
pub(crate) fn has_credential(headers: &HeaderMap, params: &Params, auth_token: Option<&AuthToken>) -> bool {
    token_of(params, auth_token).is_some() || Auth::has_credentials(headers)
}

/// The token from the subprotocol or header, or from the parameter `token`.
fn token_of<'a>(params: &'a Params, auth_token: Option<&'a AuthToken>) -> Option<&'a str> {
    let tokens = [auth_token.map(AuthToken::expose), params.get("token")];
    tokens.into_iter().flatten().find(|token| is_credential(token))
}

/// Counts and logs a refused handshake, and names the setting that would allow it.
pub(crate) fn log_handshake(refusal: &Refusal, mount: &Mount) {
    let Mount { key, rules, .. } = mount;
    let path = &rules.path;
    match refusal {
        Refusal::Origin(_) => {
            let advice = format_args!("if this is your web page, add it to {key}.origins (the mount {path:?})");
            log_refused(refusal.code(), &format_args!("{refusal}; {advice}"));
        }
        Refusal::Protocol(ProtocolError::NotAllowed { .. }) => {
            let advice = format_args!("if this is your client, add it to {key}.subprotocols (the mount {path:?})");
            log_refused(refusal.code(), &format_args!("{refusal}; {advice}"));
        }
        _ => log_refused(refusal.code(), refusal),
    }
}

/// Counts and logs a refused socket.
pub fn log_refused(code: &'static str, reason: &dyn Display) {
    telemetry::refused(code, "socket refused", reason);
}
