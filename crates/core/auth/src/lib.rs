//! Authentication and permissions: API keys for publishers and operators, tokens for clients, and the permissions of clients without credentials.
//!
//! [`Auth`] verifies the credentials of a request or socket and returns a [`Principal`], which knows its permissions. Verification is pure: the
//! time is an argument, in Unix seconds. Only `key_sources` and `fetch` read files and a URL. A token passes `jws` (parsing), `keyring` (signature) and `claims` (expiry and permissions). The `identify_…` methods can wait a moment for newer keys.

mod certificate;
mod claims;
mod error;
mod fetch;
pub mod files;
mod jwks;
mod jws;
mod key;
mod key_sources;
mod keyring;
mod licence;
mod login;
mod login_claim;
pub mod metrics;
mod pattern_set;
mod pem;
mod principal;
mod refresh;
mod reloads;
mod roles;
mod rsa;
mod secret;
mod settings;
mod signing;
mod user_grant;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use http::{HeaderMap, header::AUTHORIZATION};
pub use tickwire_pubsub::Pattern;

pub use self::{
    certificate::common_name,
    error::{AuthError, MissingPermission, TokenError},
    fetch::update_token_keys,
    key::{KeyError, TokenAlgorithm},
    key_sources::{check_jwks_file, check_pem, has_secrets},
    licence::LicenceClaims,
    login_claim::short_digest,
    pem::SigningKey,
    principal::{Identity, Principal, SavedPermissions},
    roles::{Role, Roles},
    rsa::RsaAlgorithm,
    secret::{STRONG_SECRET_BYTES, Secret, digest_of, digests_equal},
    settings::{
        Access, AnonymousPermissions, ApiKeyConfig, AuthConfig, AuthOptions, JwtConfig, PemConfig, PublishMode, Scope,
    },
    signing::{Grant, MintError, Signer, mint, mint_with, mint_with_claims},
    user_grant::UserGrant,
};
use self::{claims::ClaimRules, jws::Jws, key_sources::TokenKeys, keyring::VerifyError, pattern_set::PatternSet};

/// The header for clients that cannot set `Authorization`.
const API_KEY_HEADER: &str = "x-api-key";

/// All configured keys and secrets.
#[derive(Debug)]
pub struct Auth {
    /// The API keys by the digests of their secrets.
    keys: HashMap<[u8; 32], Key>,
    /// The secrets of the API keys by their names.
    secrets: HashMap<Arc<str>, Vec<Secret>>,
    token_keys: TokenKeys,
    rsa_algorithms: Vec<RsaAlgorithm>,
    claims: ClaimRules,
    anonymous: AnonymousPermissions,
    /// With `auth.publish = "open"`, everyone has the scope `publish`.
    open: bool,
    keeps_claims: bool,
    /// Whether a script limits the topics of tokens and of API keys without scopes.
    has_limits: bool,
    /// The topics that the keys of edge nodes may read, by their names.
    edge_keys: HashMap<String, PatternSet>,
    /// The same for the other keys without scopes.
    reader_keys: HashMap<String, PatternSet>,
}

#[derive(Debug)]
struct Key {
    name: Arc<str>,
    scopes: Vec<Scope>,
    expires: Option<u64>,
}

impl Auth {
    /// Reads the key files of a configuration. The keys of a URL are fetched later, see [`update_token_keys`].
    pub fn new(config: &AuthConfig, options: AuthOptions) -> Self {
        Self::with_previous(config, options, None)
    }

    /// Applies a new configuration. Keys that were fetched from the same URL are kept.
    #[must_use]
    pub fn reloaded(&self, config: &AuthConfig, options: AuthOptions) -> Self {
        Self::with_previous(config, options, Some(self))
    }

    /// Lets each principal keep [all claims](Principal::claims) of its token. This costs memory for each client.
    #[must_use]
    pub fn keeping_claims(self) -> Self {
        Self { keeps_claims: true, ..self }
    }

    /// Gives a principal the topics that the script for rights allows. The claims were only kept for the script.
    pub fn apply_limit(&self, principal: Principal, patterns: Vec<Pattern>) -> Principal {
        let principal = principal.limited_to(patterns.into_iter().collect());
        if self.keeps_claims { principal } else { principal.without_claims() }
    }

    fn as_client(&self, principal: Principal) -> Principal {
        if self.has_limits { principal.awaiting_limit() } else { principal }
    }

    /// Whether the script for rights is the only source of grants, so that a token needs no claim `allow`.
    fn implies_allow(&self) -> bool {
        self.has_limits && !self.claims.licence.grants_topics()
    }

    fn with_previous(config: &AuthConfig, options: AuthOptions, before: Option<&Self>) -> Self {
        let pattern_sets = |keys: BTreeMap<String, Arc<[Pattern]>>| -> HashMap<String, PatternSet> {
            keys.into_iter().map(|(name, allow)| (name, allow.into())).collect()
        };
        let key = |config: &ApiKeyConfig, secret: &[u8]| {
            let key = Key { name: config.name.as_str().into(), scopes: config.scopes.clone(), expires: config.expires };
            (digest_of(secret), key)
        };
        let keys =
            config.keys.iter().flat_map(|config| config.secret.accepted().map(move |secret| key(config, secret)));
        let mut secrets: HashMap<_, Vec<_>> = HashMap::new();
        for key in &config.keys {
            secrets.entry(key.name.as_str().into()).or_default().push(key.secret.clone());
        }
        Self {
            // The secret of a key wins over the other accepted text of another key.
            keys: keys.chain(config.keys.iter().map(|config| key(config, config.secret.expose()))).collect(),
            secrets,
            token_keys: TokenKeys::new(&config.jwt, before.map(|before| &before.token_keys)),
            rsa_algorithms: options.rsa_algorithms,
            claims: ClaimRules::new(&config.jwt, options.licence_claims, options.counts_users),
            anonymous: config.anonymous,
            open: config.publish == PublishMode::Open,
            keeps_claims: before.is_some_and(|before| before.keeps_claims),
            has_limits: options.has_limits,
            edge_keys: pattern_sets(options.edge_keys),
            reader_keys: pattern_sets(options.reader_keys),
        }
    }

    /// Identifies the sender of an HTTP or gRPC request, like [`request`](Self::request). If the token might be signed with a newer key, it waits a
    /// moment for that key. Cancel safe.
    ///
    /// # Errors
    ///
    /// The credentials are invalid.
    pub async fn identify_request(&self, headers: &HeaderMap) -> Result<Principal, AuthError> {
        self.identify(|now| self.request_at(headers, now)).await
    }

    /// Identifies the owner of an API key or token, like [`bearer`](Self::bearer). If the token might be signed with a newer key, it waits a moment
    /// for that key. Cancel safe.
    ///
    /// # Errors
    ///
    /// The credential is invalid.
    pub async fn identify_bearer(&self, credential: &str) -> Result<Principal, AuthError> {
        self.identify(|now| self.bearer_at(credential, now)).await
    }

    /// Identifies the owner of a token, like [`identify_bearer`](Self::identify_bearer).
    ///
    /// # Errors
    ///
    /// The token is invalid.
    pub async fn identify_token(&self, token: &str) -> Result<Principal, AuthError> {
        self.identify(|now| self.token_at(token, now)).await
    }

    async fn identify(&self, verify: impl Fn(u64) -> Result<Principal, Rejection>) -> Result<Principal, AuthError> {
        match verify(unix_now()) {
            Err(rejection) if rejection.newer_keys_may_help => {
                self.token_keys.request_refresh().await;
                verify(unix_now()).map_err(|rejection| rejection.error)
            }
            outcome => outcome.map_err(|rejection| rejection.error),
        }
    }

    /// Identifies the sender of an HTTP or gRPC request by `Authorization: Bearer …` (an API key or token) or `x-api-key: …`. A request without
    /// credentials is anonymous. Credentials of other schemes are ignored, because they belong to a proxy in front of the server.
    ///
    /// # Errors
    ///
    /// The credentials are invalid at the time `now`.
    pub fn request(&self, headers: &HeaderMap, now: u64) -> Result<Principal, AuthError> {
        self.request_at(headers, now).map_err(|rejection| rejection.error)
    }

    fn request_at(&self, headers: &HeaderMap, now: u64) -> Result<Principal, Rejection> {
        if let Some(key) = headers.get(API_KEY_HEADER) {
            let key = key.to_str().map_err(|_| AuthError::KeyUnknown)?;
            if is_credential(key) {
                return Ok(self.api_key(key, now)?);
            }
        }
        match bearer_of(headers)? {
            Some(credential) => self.bearer_at(credential, now),
            None => Ok(self.anonymous()),
        }
    }

    /// Whether a request has credentials that [`request`](Self::request) would check.
    pub fn has_credentials(headers: &HeaderMap) -> bool {
        headers.contains_key(API_KEY_HEADER) || !matches!(bearer_of(headers), Ok(None))
    }

    /// Identifies the owner of an API key or token.
    ///
    /// # Errors
    ///
    /// The credential is invalid at the time `now`.
    pub fn bearer(&self, credential: &str, now: u64) -> Result<Principal, AuthError> {
        self.bearer_at(credential, now).map_err(|rejection| rejection.error)
    }

    fn bearer_at(&self, credential: &str, now: u64) -> Result<Principal, Rejection> {
        match self.api_key(credential, now) {
            // A token consists of three parts, separated by dots.
            Err(AuthError::KeyUnknown) if credential.matches('.').count() == 2 => self.token_at(credential, now),
            outcome => Ok(outcome?),
        }
    }

    /// Identifies the owner of an API key.
    ///
    /// # Errors
    ///
    /// The key is unknown, or has expired at the time `now`.
    pub fn api_key(&self, presented: &str, now: u64) -> Result<Principal, AuthError> {
        // The duration of the search depends on the digest only, and a part of a digest reveals nothing about a key.
        self.key_of_digest(&digest_of(presented.as_bytes()), now)
    }

    fn key_of_digest(&self, digest: &[u8; 32], now: u64) -> Result<Principal, AuthError> {
        let key = self.keys.get(digest).ok_or(AuthError::KeyUnknown)?;
        if key.expires.is_some_and(|expires| now >= expires) {
            return Err(AuthError::KeyExpired);
        }

        let all = || PatternSet::from_iter([Pattern::all()]);
        let principal =
            |scopes, allow| Principal::of_key(key.name.clone(), scopes, allow, key.expires, login::key_print(digest));
        if let Some(allow) = self.edge_keys.get(&*key.name) {
            return Ok(principal(Vec::new(), all()).limited_to(allow.clone()));
        }
        if !key.scopes.is_empty() {
            return Ok(principal(self.scopes(&key.scopes), all()).into_server());
        }

        let allow = self.reader_keys.get(&*key.name).cloned().or_else(|| self.has_limits.then(all));
        Ok(self.as_client(principal(self.scopes(&[]), allow.unwrap_or_default())))
    }

    /// Identifies the owner of a client token.
    ///
    /// # Errors
    ///
    /// The token is malformed, signed with an unknown key, or not valid at the time `now`.
    pub fn token(&self, token: &str, now: u64) -> Result<Principal, AuthError> {
        self.token_at(token, now).map_err(|rejection| rejection.error)
    }

    /// Like [`token`](Self::token). The error says whether [`identify_token`](Self::identify_token) may succeed later.
    ///
    /// # Errors
    ///
    /// The token is not valid with the present keys.
    pub fn try_token(&self, token: &str, now: u64) -> Result<Principal, Rejection> {
        self.token_at(token, now)
    }

    /// Verifies the signature before it reads any claim.
    fn token_at(&self, token: &str, now: u64) -> Result<Principal, Rejection> {
        let ring = self.token_keys.ring();
        if ring.is_empty() {
            return Err(AuthError::TokensOff.into());
        }
        let token = Jws::parse(token).map_err(AuthError::from)?;
        ring.verify(&token, &self.rsa_algorithms)?;
        let claims = token.claims().map_err(AuthError::from)?;
        let rights = self.claims.read(&claims, self.implies_allow(), now)?;
        let claims = (self.keeps_claims || self.has_limits).then(|| claims.into());
        Ok(self.as_client(Principal::of_token(rights, self.scopes(&[]), claims)))
    }

    /// The keys that verify tokens.
    fn keys(&self) -> &TokenKeys {
        &self.token_keys
    }

    /// A warning for operators if the keys of the URL are missing or may be outdated.
    pub fn note(&self) -> Option<String> {
        self.token_keys.note()
    }

    /// Whether token keys are fetched from a URL.
    pub fn has_key_url(&self) -> bool {
        self.token_keys.url().is_some()
    }

    /// A client without credentials.
    pub fn anonymous(&self) -> Principal {
        Principal::anonymous(self.anonymous, self.scopes(&[]))
    }

    fn scopes(&self, own: &[Scope]) -> Vec<Scope> {
        let mut scopes = own.to_vec();
        if self.open && !scopes.contains(&Scope::Publish) {
            scopes.push(Scope::Publish);
        }
        scopes
    }
}

/// Whether a client has sent a credential. Programs write a missing token as one of these words: the socket of a new Phoenix project sends
/// `token=undefined` for visitors who have not logged in.
pub fn is_credential(text: &str) -> bool {
    !matches!(text.trim(), "" | "undefined" | "null" | "nil" | "None")
}

/// The unchecked credential that [`Auth::request`] would use.
pub fn credential_of(headers: &HeaderMap) -> Option<&str> {
    let key = headers.get(API_KEY_HEADER).and_then(|key| key.to_str().ok());
    key.filter(|key| is_credential(key)).or_else(|| bearer_of(headers).ok()?)
}

/// The credential of the scheme `Bearer`. A proxy that asks for a password gets it in the same header, as `Basic …`, and passes it on.
fn bearer_of(headers: &HeaderMap) -> Result<Option<&str>, AuthError> {
    for value in headers.get_all(AUTHORIZATION) {
        let value = value.as_bytes().trim_ascii();
        let scheme_len = value.iter().position(u8::is_ascii_whitespace).unwrap_or(value.len());
        let (scheme, credential) = value.split_at(scheme_len);
        let is_bearer = scheme.eq_ignore_ascii_case(b"bearer");
        if !is_bearer && !credential.is_empty() {
            continue;
        }
        // A single word is a key whose sender has forgotten the scheme.
        let text =
            std::str::from_utf8(if is_bearer { credential } else { scheme }).map_err(|_| AuthError::NotBearer)?;
        match is_credential(text) {
            true if is_bearer => return Ok(Some(text.trim())),
            true => return Err(AuthError::NotBearer),
            false => {}
        }
    }
    Ok(None)
}

/// A refusal, and whether newer keys could change it.
#[derive(Debug)]
pub struct Rejection {
    /// Why the credential is refused.
    pub error: AuthError,
    /// Whether the token may be signed with a key that was not fetched yet.
    pub newer_keys_may_help: bool,
}

impl From<AuthError> for Rejection {
    fn from(error: AuthError) -> Self {
        Self { error, newer_keys_may_help: false }
    }
}

impl From<VerifyError> for Rejection {
    fn from(verify_error: VerifyError) -> Self {
        match verify_error {
            VerifyError::Invalid(error) => Self { error: error.into(), newer_keys_may_help: false },
            VerifyError::Outdated(error) => Self { error: error.into(), newer_keys_may_help: true },
            VerifyError::Pending => Self { error: AuthError::KeysUnavailable, newer_keys_may_help: true },
        }
    }
}

/// The current time in Unix seconds.
pub fn unix_now() -> u64 {
    let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since_epoch.map_or(0, |duration| duration.as_secs())
}

#[cfg(test)]
mod tests;
