//! Creates tokens for development and tests. In production, a service that knows the users signs the tokens.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::{Value, json};
use tickwire_pubsub::Pattern;

use super::claims::{TENANT_PLACEHOLDER, TIME_LIMIT, USER_BYTES_MAX};
use super::jws::BYTES_MAX as TOKEN_BYTES_MAX;
use super::key::TokenAlgorithm;
use super::pem::SigningKey;
use crate::{JwtConfig, STRONG_SECRET_BYTES};

/// The tenant of new tokens, if the issuer needs one.
const TENANT: &str = "development";

/// The permissions of a new token.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The user, for the claim `sub`.
    pub user: String,
    /// Topics that the user may join. If empty: all topics.
    pub allow: Vec<Pattern>,
    /// Topics in which the user may send. `None` means those of `allow`.
    pub publish: Option<Vec<Pattern>>,
    /// How long the token is valid.
    pub ttl: Duration,
}

/// The key that signs a token.
#[derive(Clone, Copy, Debug)]
pub enum Signer<'a> {
    /// The configured secret `auth.jwt.hs256_secret`.
    Secret,
    /// A private key.
    Key {
        /// The key.
        key: &'a SigningKey,
        /// The `kid` of its public key.
        kid: Option<&'a str>,
    },
}

/// Why a token cannot be created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MintError {
    /// No secret is configured.
    #[error("no secret to sign with; set auth.jwt.hs256_secret to the secret of the server")]
    NoSecret,
    /// The secret is shorter than a server accepts.
    #[error("the secret has {0} bytes, expected at least {STRONG_SECRET_BYTES}; create one with: openssl rand -hex 32")]
    WeakSecret(usize),
    /// The user name is empty or too long.
    #[error("the user name has {0} bytes, expected 1 to {USER_BYTES_MAX}")]
    User(usize),
    /// The patterns make the token longer than a server accepts.
    #[error(
        "with its {0} topic patterns, the token has more than {TOKEN_BYTES_MAX} bytes; use prefixes such as ticker:EUR*"
    )]
    Patterns(usize),
    /// The system has no random bytes for the signature.
    #[error("the system has no random bytes")]
    Random,
}

/// Signs a token with the configured secret. It is valid from `now` (Unix seconds).
///
/// # Errors
///
/// There is no secret, or the server would refuse the token.
pub fn mint(config: &JwtConfig, grant: &Grant, now: u64) -> Result<String, MintError> {
    mint_with(Signer::Secret, config, grant, now)
}

/// Like [`mint`], with another key.
///
/// # Errors
///
/// There is no key, or the server would refuse the token.
pub fn mint_with(signer: Signer<'_>, config: &JwtConfig, grant: &Grant, now: u64) -> Result<String, MintError> {
    mint_with_claims(signer, config, grant, &[], now)
}

/// Like [`mint_with`], with further claims. They replace claims with the same names.
///
/// # Errors
///
/// There is no key, or the server would refuse the grant.
pub fn mint_with_claims(
    signer: Signer<'_>,
    config: &JwtConfig,
    grant: &Grant,
    further: &[(String, Value)],
    now: u64,
) -> Result<String, MintError> {
    if grant.user.is_empty() || grant.user.len() > USER_BYTES_MAX {
        return Err(MintError::User(grant.user.len()));
    }
    let mut claims = claims(config, grant, now);
    for (name, value) in further {
        claims[name] = value.clone();
    }
    let token = sign(signer, config, &claims)?;
    let patterns = grant.allow.len() + grant.publish.as_ref().map_or(0, Vec::len);
    if patterns > 0 && token.len() > TOKEN_BYTES_MAX {
        return Err(MintError::Patterns(patterns));
    }
    Ok(token)
}

fn sign(signer: Signer<'_>, config: &JwtConfig, claims: &Value) -> Result<String, MintError> {
    match signer {
        Signer::Secret => {
            let secret = config.hs256_secret.as_ref().ok_or(MintError::NoSecret)?.expose();
            if secret.len() < STRONG_SECRET_BYTES {
                return Err(MintError::WeakSecret(secret.len()));
            }
            let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
            let message = message(TokenAlgorithm::Hs256, None, claims);
            let tag = hmac::sign(&key, message.as_bytes());
            Ok(with_signature(&message, tag.as_ref()))
        }
        Signer::Key { key, kid } => {
            let message = message(key.algorithm(), kid, claims);
            let signature = key.sign(message.as_bytes()).ok_or(MintError::Random)?;
            Ok(with_signature(&message, &signature))
        }
    }
}

fn claims(config: &JwtConfig, grant: &Grant, now: u64) -> Value {
    let expires_at = now.saturating_add(grant.ttl.as_secs()).min(TIME_LIMIT - 1);
    let mut claims = json!({"sub": grant.user, "iat": now, "exp": expires_at});
    let texts = |patterns: &[Pattern]| patterns.iter().map(ToString::to_string).collect::<Vec<_>>();
    if !grant.allow.is_empty() {
        claims["allow"] = texts(&grant.allow).into();
    }
    if let Some(publish) = &grant.publish {
        claims["publish"] = texts(publish).into();
    }
    if let Some(issuer) = config.issuers.first() {
        claims["iss"] = issuer.replace(TENANT_PLACEHOLDER, TENANT).into();
        if issuer.contains(TENANT_PLACEHOLDER) {
            claims["tid"] = TENANT.into();
        }
    }
    if let Some(audience) = config.audiences.first() {
        claims["aud"] = audience.as_str().into();
    }
    claims
}

/// The signed part of a token (RFC 7515 §5.1).
fn message(algorithm: TokenAlgorithm, kid: Option<&str>, claims: &Value) -> String {
    let mut header = json!({"typ": "JWT", "alg": algorithm.name()});
    if let Some(kid) = kid {
        header["kid"] = kid.into();
    }
    let encode = |json: &Value| URL_SAFE_NO_PAD.encode(json.to_string());
    format!("{}.{}", encode(&header), encode(claims))
}

fn with_signature(message: &str, signature: &[u8]) -> String {
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}
