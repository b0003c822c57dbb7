//! Checks whether an HTTP request may become a socket: the upgrade of RFC 6455 §4.2, the connection's parameters, and its origin.
//!
//! This module performs no I/O. The HTTP server calls [`check`] and sends the response.

mod nested;
mod origin;
mod params;
mod protocols;

use std::fmt;

use base64::{
    Engine, alphabet,
    engine::{GeneralPurpose, GeneralPurposeConfig, general_purpose::STANDARD},
};
pub use nested::ParamValue;
pub use origin::{OriginMismatch, OriginRule, OriginRuleError, Origins};
pub use params::{Params, QueryError};
pub use protocols::{AuthToken, Chosen, ProtocolError, Protocols};
use ring::digest;

use crate::{
    deflate::{self, Deflate},
    serializer::{BadVsn, WireFormat},
};

/// The parts of an HTTP request that matter for an upgrade.
#[derive(Clone, Copy)]
pub struct UpgradeRequest<'a> {
    /// The method in upper case, as in the request.
    pub method: &'a str,
    /// The text after the `?`, without decoding.
    pub query: Option<&'a str>,
    /// Names in any case, with their values. A name may occur more than once.
    pub headers: &'a [(&'a str, &'a [u8])],
}

/// The requirements of an endpoint, in addition to a valid upgrade request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Policy {
    /// The origins that may connect.
    pub origins: Origins,
    /// The supported subprotocols.
    pub protocols: Protocols,
    /// Whether to compress messages for clients that offer it.
    pub compress: bool,
}

/// An accepted upgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upgrade {
    /// The value of the response header `Sec-WebSocket-Accept`.
    pub accept: String,
    /// The wire format of messages.
    pub format: WireFormat,
    /// All query parameters, including `vsn`.
    pub params: Params,
    /// The value of the response header `Sec-WebSocket-Protocol`, if it is needed.
    pub protocol: Option<String>,
    /// The token from the client's subprotocols.
    pub auth_token: Option<AuthToken>,
    /// The negotiated compression, for the response header `Sec-WebSocket-Extensions`.
    pub deflate: Option<Deflate>,
}

/// Why a WebSocket upgrade is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The request is not a valid WebSocket upgrade.
    #[error("not a valid WebSocket upgrade: {0}")]
    NotAnUpgrade(&'static str),
    /// The query cannot be decoded.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The parameter `vsn` is not supported.
    #[error(transparent)]
    Vsn(#[from] BadVsn),
    /// The page's origin may not connect.
    #[error(transparent)]
    Origin(#[from] OriginMismatch),
    /// The client's subprotocols are not supported.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
}

impl Refusal {
    /// The HTTP status of the response.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::NotAnUpgrade(_) | Self::Query(_) => 400,
            Self::Vsn(_) | Self::Origin(_) => 403,
            Self::Protocol(error) => error.status(),
        }
    }

    /// The stable code, for metrics and `docs/codes.md`.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotAnUpgrade(_) => "not_an_upgrade",
            Self::Query(_) => "bad_query",
            Self::Vsn(_) => "bad_vsn",
            Self::Origin(_) => "origin_not_allowed",
            Self::Protocol(error) => error.code(),
        }
    }
}

/// Accepts or refuses an upgrade.
///
/// # Errors
/// If the upgrade is refused. The error contains the HTTP status of the response.
pub fn check(request: &UpgradeRequest<'_>, policy: &Policy) -> Result<Upgrade, Refusal> {
    let accept = check_upgrade(request).map_err(Refusal::NotAnUpgrade)?;
    let params = Params::parse(request.query.unwrap_or_default())?;
    let format = WireFormat::from_vsn(params.get("vsn"))?;
    policy.origins.check(request.single("origin"), request.single("host"))?;
    let Chosen { protocol, auth_token } = policy.protocols.choose(request.values("sec-websocket-protocol"))?;
    let deflate = if policy.compress { deflate::negotiate(request.values("sec-websocket-extensions")) } else { None };
    Ok(Upgrade { accept, format, params, protocol, auth_token, deflate })
}

fn check_upgrade(request: &UpgradeRequest<'_>) -> Result<String, &'static str> {
    if request.method != "GET" {
        return Err("the method must be GET");
    }
    if !request.has_token("upgrade", "websocket") {
        return Err("the header Upgrade must be websocket");
    }
    if !request.has_token("connection", "upgrade") {
        return Err("the header Connection must contain upgrade");
    }
    if request.single("sec-websocket-version") != Some(b"13") {
        return Err("the header Sec-WebSocket-Version must be 13");
    }
    if request.single("host").is_none() {
        return Err("the request must have exactly one Host header");
    }
    // A body would be read as WebSocket frames.
    let has_length = request.values("content-length").any(|length| length.trim_ascii() != b"0");
    if has_length || request.values("transfer-encoding").next().is_some() {
        return Err("the request must have no body");
    }
    // `single` returns `None` for a repeated header. The request would then be accepted like one from a client that is not a browser.
    if request.values("origin").count() > 1 {
        return Err("the request must have at most one Origin header");
    }
    let key = request.single("sec-websocket-key").unwrap_or_default();
    // The key has no security purpose, so the unused bits of its last character may have any value.
    let lenient =
        GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));
    if lenient.decode(key).is_ok_and(|nonce| nonce.len() == 16) {
        Ok(accept_key(key))
    } else {
        Err("the header Sec-WebSocket-Key must be 16 bytes in base64")
    }
}

/// Computes `Sec-WebSocket-Accept` from `Sec-WebSocket-Key`, RFC 6455 §4.2.2. The RFC requires SHA-1 here. Security does not depend on it.
#[must_use]
pub fn accept_key(key: &[u8]) -> String {
    let mut context = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
    context.update(key);
    context.update(b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    STANDARD.encode(context.finish())
}

impl<'a> UpgradeRequest<'a> {
    fn values(&self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        self.headers.iter().filter(move |(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }

    /// The value of a header that may occur only once. `None` if it is absent or repeated.
    fn single(&self, name: &str) -> Option<&'a [u8]> {
        let mut values = self.values(name);
        let first = values.next()?;
        values.next().is_none().then(|| first.trim_ascii())
    }

    /// Whether a list header contains a token, in any case.
    fn has_token(&self, name: &str, token: &str) -> bool {
        self.values(name)
            .flat_map(|value| value.split(|byte| *byte == b','))
            .any(|item| item.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
    }
}

impl fmt::Debug for UpgradeRequest<'_> {
    /// Leaves out the query and the headers, because they may contain tokens.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpgradeRequest").field("method", &self.method).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
