//! Checks the claims of a token whose signature is valid.

use std::sync::Arc;

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tickwire_pubsub::Pattern;

use super::error::{AuthError, TokenError};
use super::licence::{Licence, LicenceClaims};
use super::pattern_set::PatternSet;
use crate::JwtConfig;

/// As seconds, this time is 30,000 years away. As milliseconds it is in 2001, so a later time has the wrong unit.
pub(super) const TIME_LIMIT: u64 = 1_000_000_000_000;
/// The user is stored for each socket.
pub(super) const USER_BYTES_MAX: usize = 256;

/// In a configured issuer, this stands for the claim `tid`. Microsoft Entra publishes the issuer of applications for all tenants in this form.
pub(super) const TENANT_PLACEHOLDER: &str = "{tenantid}";

/// The permissions of a verified token.
#[derive(Clone, Debug)]
pub(super) struct TokenRights {
    pub(super) user: Option<Arc<str>>,
    pub(super) allow: PatternSet,
    /// Whether the token lacks the claim `allow`, so that the script for rights alone decides its topics.
    pub(super) is_allow_implied: bool,
    pub(super) publish: PatternSet,
    pub(super) licence: Option<Arc<Licence>>,
    /// Unix seconds.
    pub(super) expires_at: u64,
}

/// The claims that the server uses. Times are numbers that can have a fraction (RFC 7519 §2, NumericDate).
#[derive(Debug, Deserialize)]
struct Claims {
    sub: Option<String>,
    exp: Option<f64>,
    nbf: Option<f64>,
    iss: Option<String>,
    aud: Option<Value>,
    /// The application that the token was issued to. Other signers may use this name and the next one for values of any type.
    client_id: Option<Value>,
    /// The tenant in Microsoft Entra.
    tid: Option<Value>,
    #[serde(default)]
    allow: TopicList,
    #[serde(default)]
    publish: TopicList,
    /// Go and .NET capitalise the names of fields unless they are told otherwise.
    #[serde(rename = "Allow", alias = "ALLOW", default, deserialize_with = "is_list_or_null")]
    has_capitalised_allow: bool,
    #[serde(rename = "Publish", alias = "PUBLISH", default, deserialize_with = "is_list_or_null")]
    has_capitalised_publish: bool,
}

/// The claim `allow` or `publish`. An absent one has a default, so nothing else may be mistaken for it.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "Option<Vec<String>>")]
enum TopicList {
    #[default]
    Absent,
    /// Go and Python write this for a list that was never filled.
    Null,
    Listed(Vec<String>),
}

/// The required values of claims.
#[derive(Clone, Debug)]
pub(super) struct ClaimRules {
    issuers: Vec<String>,
    audiences: Vec<String>,
    leeway: u64,
    pub(super) licence: LicenceClaims,
    /// Whether limits or records apply to all users, which a token without `sub` would escape.
    counts_users: bool,
}

impl ClaimRules {
    pub(super) fn new(config: &JwtConfig, licence: LicenceClaims, counts_users: bool) -> Self {
        Self {
            issuers: config.issuers.clone(),
            audiences: config.audiences.clone(),
            leeway: config.leeway.as_secs(),
            licence,
            counts_users,
        }
    }

    /// Checks the claims of a token whose signature is valid. With `implies_allow`, an absent `allow` means all topics.
    pub(super) fn read(&self, json: &[u8], implies_allow: bool, now: u64) -> Result<TokenRights, AuthError> {
        // The parser does not check for valid UTF-8 in claims that it skips.
        let json = std::str::from_utf8(json).map_err(|_| TokenError::Claims)?;
        // The parser would also accept a list with the values of the claims.
        if !json.starts_with('{') {
            return Err(TokenError::Claims.into());
        }
        let claims: Claims = serde_json::from_str(json).map_err(|_| TokenError::Claims)?;
        let exp = claims.exp.ok_or(TokenError::ClaimMissing("exp"))?;
        let expires_at = unix_seconds(exp);
        if expires_at >= TIME_LIMIT {
            let expected = "is thousands of years away; expected Unix seconds, not milliseconds";
            return Err(TokenError::Claim { claim: "exp", expected }.into());
        }
        if now >= expires_at {
            return Err(AuthError::TokenExpired);
        }
        if claims.nbf.is_some_and(|nbf| unix_seconds(nbf) > now.saturating_add(self.leeway)) {
            return Err(TokenError::TooEarly.into());
        }
        self.check_issuer(&claims)?;
        self.check_audience(&claims)?;
        let user = match claims.sub {
            Some(sub) if sub.len() > USER_BYTES_MAX => {
                return Err(TokenError::Claim { claim: "sub", expected: "is longer than 256 bytes" }.into());
            }
            sub => sub.filter(|sub| !sub.is_empty()).map(Arc::from),
        };
        let allow = claims.allow.read("allow", claims.has_capitalised_allow)?;
        let is_allow_implied = allow.is_none() && implies_allow;
        let allow = allow.unwrap_or_else(|| is_allow_implied.then(Pattern::all).into_iter().collect());
        let publish = claims.publish.read("publish", claims.has_capitalised_publish)?.unwrap_or_else(|| allow.clone());
        let licence = self.licence.read(json.as_bytes())?;
        if user.is_none() && self.needs_user(licence.as_deref()) {
            let expected = "is missing, but the server limits or records the sessions of each user";
            return Err(TokenError::Claim { claim: "sub", expected }.into());
        }
        Ok(TokenRights { user, allow, is_allow_implied, publish, licence, expires_at })
    }

    /// Whether a token with this licence must name its user.
    pub(super) fn needs_user(&self, licence: Option<&Licence>) -> bool {
        self.counts_users || licence.is_some_and(|licence| licence.session_limit().is_some())
    }

    fn check_issuer(&self, claims: &Claims) -> Result<(), TokenError> {
        if self.issuers.is_empty() {
            return Ok(());
        }
        let seen = claims.iss.as_deref().ok_or(TokenError::ClaimMissing("iss"))?;
        let tenant = claims.tid.as_ref().and_then(Value::as_str);
        if self.issuers.iter().any(|expected| is_issuer(expected, seen, tenant)) {
            return Ok(());
        }
        Err(TokenError::Claim { claim: "iss", expected: "does not match auth.jwt.issuer of the server" })
    }

    /// RFC 7519 §4.1.3: `aud` is one name or a list of names, and a server must refuse tokens that do not contain its name. A server without a
    /// configured audience has no name, so it refuses all tokens with an `aud`.
    ///
    /// The access tokens of Amazon Cognito have no `aud`. They name the application in `client_id`.
    fn check_audience(&self, claims: &Claims) -> Result<(), TokenError> {
        let (claim, names): (_, Vec<&str>) = match &claims.aud {
            None if self.audiences.is_empty() => return Ok(()),
            None => {
                let client = claims.client_id.as_ref().and_then(Value::as_str);
                ("client_id", vec![client.ok_or(TokenError::ClaimMissing("aud"))?])
            }
            Some(Value::String(name)) => ("aud", vec![name]),
            Some(Value::Array(names)) => {
                ("aud", names.iter().map(Value::as_str).collect::<Option<_>>().ok_or(TokenError::Claims)?)
            }
            Some(_) => return Err(TokenError::Claims),
        };
        if self.audiences.iter().any(|expected| names.contains(&expected.as_str())) {
            return Ok(());
        }
        Err(TokenError::Claim { claim, expected: "does not match auth.jwt.audience of the server" })
    }
}

/// Whether the claim `iss` is a configured issuer, for the tenant of the token.
fn is_issuer(expected: &str, seen: &str, tenant: Option<&str>) -> bool {
    let Some((before, after)) = expected.split_once(TENANT_PLACEHOLDER) else { return expected == seen };
    let named = seen.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    // A tenant with other characters could turn the issuer into another host or path.
    let is_id = |id: &str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    named.is_some_and(is_id) && named == tenant
}

/// Cuts off fractions. Times before 1970 become 0, and times that are too large become the maximum.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates, as intended")]
fn unix_seconds(numeric_date: f64) -> u64 {
    numeric_date as u64
}

fn is_list_or_null<'de, D: Deserializer<'de>>(claim: D) -> Result<bool, D::Error> {
    Ok(matches!(Value::deserialize(claim)?, Value::Array(_) | Value::Null))
}

impl From<Option<Vec<String>>> for TopicList {
    fn from(texts: Option<Vec<String>>) -> Self {
        texts.map_or(Self::Null, Self::Listed)
    }
}

impl TopicList {
    /// Returns `None` if the token does not have the claim.
    fn read(self, claim: &'static str, is_capitalised: bool) -> Result<Option<PatternSet>, TokenError> {
        let patterns = match self {
            Self::Absent if is_capitalised => Err("is written with capital letters; write its name in lower case"),
            Self::Absent => return Ok(None),
            Self::Null => Err("is null; expected a list of topic patterns, or [] for none"),
            Self::Listed(texts) => {
                let parsed: Result<_, _> = texts.iter().map(|text| Pattern::parse_strict(text)).collect();
                parsed.map_err(|_| "contains an invalid topic pattern; expected for example \"ticker:*\"")
            }
        };
        patterns.map(Some).map_err(|expected| TokenError::Claim { claim, expected })
    }
}
