//! Parses tokens: JSON Web Signatures in the compact serialization (RFC 7515 §7.1).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::error::TokenError;

/// A token of Microsoft Entra with its maximum of 200 groups has about 13 KiB. As a subprotocol, a token grows by a third and must still fit into the
/// 64 KiB of a request's headers.
pub(super) const BYTES_MAX: usize = 32 * 1024;

/// A parsed token. Its contents must not be trusted before the signature has been verified.
pub(super) struct Jws<'a> {
    /// The algorithm in the header, as written there.
    pub(super) alg: String,
    /// The name of the key in the header.
    pub(super) kid: Option<String>,
    /// The signed part of the token.
    pub(super) message: &'a [u8],
    payload: &'a str,
    pub(super) signature: Vec<u8>,
}

/// The members of the header that are used. Keys in the header (`jwk`, `jku`, `x5u`, `x5c`) are ignored, because an attacker would send their own
/// key.
#[derive(Deserialize)]
struct Header {
    alg: Option<Value>,
    kid: Option<Value>,
    crit: Option<IgnoredAny>,
    /// RFC 7797 changes the format of the signed payload.
    b64: Option<IgnoredAny>,
}

impl<'a> Jws<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Self, TokenError> {
        if token.len() > BYTES_MAX {
            return Err(TokenError::TooLong { seen: token.len(), max: BYTES_MAX });
        }
        let mut parts = token.split('.');
        let (Some(header), Some(payload), Some(signature), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(TokenError::Malformed);
        };
        let message = &token.as_bytes()[..header.len() + 1 + payload.len()];
        // The parser does not check for valid UTF-8 in members that it skips.
        let header = String::from_utf8(decoded(header)?).map_err(|_| TokenError::Malformed)?;
        // The parser would also accept a list with the values of the members.
        if !header.starts_with('{') {
            return Err(TokenError::Malformed);
        }
        let header: Header = serde_json::from_str(&header).map_err(|_| TokenError::Malformed)?;
        if header.crit.is_some() || header.b64.is_some() {
            return Err(TokenError::Critical);
        }
        let Some(Value::String(alg)) = header.alg else { return Err(TokenError::Malformed) };
        let kid = match header.kid {
            None => None,
            Some(Value::String(kid)) => Some(kid),
            Some(_) => return Err(TokenError::Malformed),
        };
        Ok(Self { alg, kid, message, payload, signature: decoded(signature)? })
    }

    /// The claims. Verify the signature before you read them.
    pub(super) fn claims(&self) -> Result<Vec<u8>, TokenError> {
        decoded(self.payload)
    }
}

fn decoded(part: &str) -> Result<Vec<u8>, TokenError> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)
}
