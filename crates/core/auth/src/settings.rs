//! The settings of authentication. The server reads them from the section `[auth]`.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use crate::{LicenceClaims, Pattern, RsaAlgorithm, Secret, TokenAlgorithm};

/// `[auth]`: authentication and permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthConfig {
    /// Who may publish quotes.
    pub publish: PublishMode,
    /// Permissions of clients without a token.
    pub anonymous: AnonymousPermissions,
    /// API keys.
    pub keys: Vec<ApiKeyConfig>,
    /// Client tokens.
    pub jwt: JwtConfig,
}

/// What [`Auth`](crate::Auth) needs to know about the rest of a node: its limits, scripts and edge nodes. An edge node
/// takes some of this from the core cluster.
#[derive(Clone, Debug)]
pub struct AuthOptions {
    /// The claims about entitlements and sessions that are read from each token.
    pub licence_claims: LicenceClaims,
    /// Whether limits or records apply to all users. Each token must then name its user.
    pub counts_users: bool,
    /// Whether tokens and API keys without scopes can use topics only after
    /// [`apply_limit`](crate::Auth::apply_limit).
    pub has_limits: bool,
    /// The topics that API keys without scopes may read, by the names of the keys.
    pub reader_keys: BTreeMap<String, Arc<[Pattern]>>,
    /// The same for the keys of edge nodes, which have no other permissions.
    pub edge_keys: BTreeMap<String, Arc<[Pattern]>>,
    /// `auth.jwt.rsa_algorithms`
    pub rsa_algorithms: Vec<RsaAlgorithm>,
}

impl Default for AuthOptions {
    fn default() -> Self {
        Self {
            licence_claims: LicenceClaims::default(),
            counts_users: false,
            has_limits: false,
            reader_keys: BTreeMap::new(),
            edge_keys: BTreeMap::new(),
            rsa_algorithms: RsaAlgorithm::ALL.to_vec(),
        }
    }
}

/// Who may publish quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishMode {
    /// Clients with an API key that has the scope `publish`.
    Key,
    /// Everyone who can reach the port. This is insecure, and meant for trials and closed networks.
    Open,
}

/// Permissions of clients without a token. A `[[channel]]` can override them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnonymousPermissions {
    /// Join topics and read quotes.
    pub read: bool,
    /// Send in rooms.
    pub write: bool,
}

/// `[[auth.key]]`: one API key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiKeyConfig {
    /// The name of the key in logs.
    pub name: String,
    /// The key that clients send.
    pub secret: Secret,
    /// A key with any scope also reads all topics.
    pub scopes: Vec<Scope>,
    /// The expiry time in Unix seconds.
    pub expires: Option<u64>,
}

/// A permission of an API key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Publish quotes and broadcast.
    Publish,
    /// Change and debug the running server.
    Admin,
    /// Send commands to devices, and follow their events.
    Devices,
}

impl Scope {
    /// The name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Admin => "admin",
            Self::Devices => "devices",
        }
    }
}

/// `[auth.jwt]`: how client tokens are verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtConfig {
    /// The shared secret of HS256 tokens, at least 32 bytes.
    pub hs256_secret: Option<Secret>,
    /// Files with public keys.
    pub pem: Vec<PemConfig>,
    /// A file with a JSON Web Key Set.
    pub jwks_file: Option<PathBuf>,
    /// The URL of the signer's key set.
    pub jwks_url: Option<String>,
    /// How often the URL is fetched again.
    pub jwks_refresh: Duration,
    /// The minimum time between two fetches that are triggered by tokens with an unknown key.
    pub jwks_cooldown: Duration,
    /// The accepted values of the claim `iss`. If there are none, any issuer is accepted.
    pub issuers: Vec<String>,
    /// The accepted values of the claim `aud`. If there are none, tokens with an `aud` are refused, because they were
    /// issued for another service.
    pub audiences: Vec<String>,
    /// How far the signer's clock may be ahead. This applies to `nbf` only.
    pub leeway: Duration,
}

/// `pem_file`, or one `[[auth.jwt.pem]]`: a PEM file with public keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PemConfig {
    /// The file. It is read again when it changes.
    pub file: PathBuf,
    /// The algorithm that its keys must have. `None` accepts all supported types.
    pub algorithm: Option<TokenAlgorithm>,
    /// The `kid` of the tokens that the keys verify. `None` means any.
    pub kid: Option<String>,
}

/// Who has a permission on a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// All clients, with or without credentials.
    Anyone,
    /// Clients whose token allows it.
    Token,
    /// No client.
    Nobody,
}
