//! The reasons why credentials or requests are refused. Each one has a stable code, which `docs/codes.md` explains.

use http::StatusCode;

use crate::Scope;

/// Why a credential or request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The request needs credentials, but has none.
    #[error("this request needs {needed}")]
    Unauthorized {
        /// The credentials that would be accepted.
        needed: &'static str,
    },
    /// The `Authorization` header has no scheme, or its text is not valid.
    #[error("the Authorization header is invalid; expected: Bearer KEY-OR-TOKEN")]
    NotBearer,
    /// The API key is not configured.
    #[error("unknown API key; compare it with the server's [[auth.key]]")]
    KeyUnknown,
    /// The API key has expired.
    #[error("the API key has expired; add a new one to the server's [[auth.key]]")]
    KeyExpired,
    /// The client sent a token, but no key for tokens is configured.
    #[error("the server accepts no tokens; set auth.jwt.hs256_secret, pem_file, jwks_file or jwks_url")]
    TokensOff,
    /// The keys that could verify the token have not been fetched yet.
    #[error("the keys that verify this token have not been fetched yet; try again in a moment")]
    KeysUnavailable,
    /// The token has expired.
    #[error("the token has expired; get a new one and connect again")]
    TokenExpired,
    /// The token is invalid.
    #[error("invalid token: {0}")]
    TokenInvalid(#[from] TokenError),
    /// The credentials are valid, but lack a permission.
    #[error("permission denied: {0}")]
    Forbidden(MissingPermission),
}

/// The missing permission.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingPermission {
    /// The claim `allow` does not contain the topic, and no role or entitlement grants it.
    #[error(
        "the list \"allow\" of the token or API key does not contain this topic, and no role or entitlement grants it"
    )]
    Join,
    /// The claim `publish` does not contain the topic.
    #[error("the token's claim \"publish\" does not contain this topic")]
    Send,
    /// Clients cannot send on the topic.
    #[error("clients cannot send on this topic")]
    Closed,
    /// The API key does not have this scope.
    #[error("the API key does not have the scope \"{}\"", .0.name())]
    Scope(Scope),
}

/// Why a token is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token does not consist of three base64url parts, or its header is not valid JSON.
    #[error("it is not a signed JSON Web Token")]
    Malformed,
    /// The token is too long.
    #[error(
        "it has {seen} bytes, expected at most {max}; shorten its largest claims, such as lists of groups, roles or topic patterns"
    )]
    TooLong {
        /// The length of the token in bytes.
        seen: usize,
        /// The maximum length in bytes.
        max: usize,
    },
    /// There is no key for the algorithm of the token.
    #[error("it is signed with {seen:?}, expected {expected}")]
    Algorithm {
        /// The algorithm in the header of the token.
        seen: String,
        /// The algorithms of the configured keys.
        expected: String,
    },
    /// The token requires extensions that the server does not support (RFC 7515 §4.1.11).
    #[error("its header contains \"crit\" or \"b64\", which the server does not support")]
    Critical,
    /// The header names an unknown key.
    #[error(
        "it is signed with the key {kid:?}, which the server does not have; compare its kid with the keys of [auth.jwt]"
    )]
    KeyUnknown {
        /// The name of the key.
        kid: String,
    },
    /// The token was signed with another key, or was changed.
    #[error("its signature does not match any key of the server")]
    Signature,
    /// A required claim is missing.
    #[error("its claim {0:?} is missing")]
    ClaimMissing(&'static str),
    /// A claim has an invalid value.
    #[error("its claim {claim:?} {expected}")]
    Claim {
        /// The name of the claim.
        claim: &'static str,
        /// Why the value is invalid.
        expected: &'static str,
    },
    /// The claims are not valid JSON, or have wrong types.
    #[error(
        "its claims have wrong types: exp and nbf must be numbers, sub and iss strings, aud a string or a list, allow and publish lists of strings"
    )]
    Claims,
    /// The claim `nbf` is in the future.
    #[error("it is not valid yet; compare the clocks of the signer and the server")]
    TooEarly,
}

impl AuthError {
    /// All codes, for tables and tests.
    pub const CODES: [&str; 7] = [
        "unauthorized",
        "key_invalid",
        "key_expired",
        "token_expired",
        "token_invalid",
        "keys_unavailable",
        "forbidden",
    ];

    /// The stable code, on which clients can rely.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unauthorized { .. } | Self::NotBearer => "unauthorized",
            Self::KeyUnknown => "key_invalid",
            Self::KeyExpired => "key_expired",
            Self::TokenExpired => "token_expired",
            Self::TokensOff | Self::TokenInvalid(_) => "token_invalid",
            Self::KeysUnavailable => "keys_unavailable",
            Self::Forbidden(_) => "forbidden",
        }
    }

    /// The HTTP status: 401 if other credentials can help, 403 if these credentials lack a permission, 503 if the same credentials may be accepted
    /// later.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::KeysUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::UNAUTHORIZED,
        }
    }
}
