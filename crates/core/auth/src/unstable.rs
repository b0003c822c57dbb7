//! Items that only the crates of Tickwire use. They may change in any release.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc};

use http::HeaderMap;

use crate::{
    API_KEY_HEADER, Auth, Identity, Pattern, Principal, bearer_of,
    claims::{TokenRights, USER_BYTES_MAX},
    is_credential,
    licence::all_entitlements,
};
pub use crate::{
    fetch::update_token_keys_with_tls,
    licence::LicenceClaims,
    login_claim::short_digest,
    roles::{Role, Roles},
    rsa::RsaAlgorithm,
};

impl Auth {
    /// Has the claims with these names read from each token.
    pub fn with_licence_claims(mut self, claims: LicenceClaims) -> Self {
        self.claims.licence = claims;
        self
    }

    /// Sets whether limits or records apply to all users. Each token must then name its user.
    pub fn counting_users(mut self, counts_users: bool) -> Self {
        self.claims.counts_users = counts_users;
        self
    }

    /// Lets the API keys with these names, which have no scopes, read these topics.
    pub fn with_reader_keys(self, keys: &BTreeMap<String, Arc<[Pattern]>>) -> Self {
        let reader_keys = keys.iter().map(|(name, allow)| (name.clone(), Arc::clone(allow).into())).collect();
        Self { reader_keys, ..self }
    }

    /// Sets `auth.jwt.rsa_algorithms`.
    pub fn with_rsa_algorithms(self, rsa_algorithms: Vec<RsaAlgorithm>) -> Self {
        Self { rsa_algorithms, ..self }
    }

    /// The roles of a client as these settings define them, which may be newer than its login.
    pub fn roles_of<'a>(&'a self, client: &'a Principal) -> impl Iterator<Item = &'a Role> {
        client.roles().filter_map(|role| self.present_version(role))
    }

    /// The entitlements that a client has under these settings.
    pub fn entitlements_of(&self, client: &Principal) -> Vec<Box<str>> {
        all_entitlements(client.claimed_entitlements(), self.roles_of(client))
    }

    /// Whether a login has settled a right that these settings would not give its token. The client must then present
    /// the token again.
    pub fn is_token_outdated(&self, client: &Principal) -> bool {
        let has_lost_publish = |role: &Role| {
            let is_kept = |pattern| self.present_version(role).is_some_and(|now| now.publish.contains(pattern));
            !role.publish.iter().all(is_kept)
        };

        matches!(client.identity(), Identity::User(_))
            && ((client.is_allow_implied && !self.implies_allow())
                || (client.user().is_none() && self.claims.needs_user(client.licence()))
                || (self.has_limits && !client.is_limited())
                || client.licence().is_some_and(|licence| licence.has_lost_claim(&self.claims.licence))
                || client.roles().any(has_lost_publish))
    }

    fn present_version(&self, role: &Role) -> Option<&Role> {
        self.claims.licence.roles.find(&role.claim, &role.name).map(|role| &**role)
    }

    /// Whether the settings no longer have the API key of a client, or give it fewer rights or less time.
    pub fn is_key_withdrawn(&self, principal: &Principal) -> bool {
        // The client ends at its expiry in any case, with another reason.
        const BEFORE_ANY_EXPIRY: u64 = 0;
        let Some((name, print)) = principal.key() else { return false };
        self.key_of_print(name, print, BEFORE_ANY_EXPIRY).is_none_or(|present| !present.has_rights_of(principal))
    }

    /// The principal that a token with this content would have.
    ///
    /// # Errors
    ///
    /// The name is empty or too long, or a claim cannot be read.
    pub fn principal_of_user(&self, grant: UserGrant) -> Result<Principal, String> {
        let UserGrant { user, allow, publish, claims, expires_at } = grant;
        if !(1..=USER_BYTES_MAX).contains(&user.len()) {
            return Err(format!("the name of the user has {} bytes, expected 1 to {USER_BYTES_MAX}", user.len()));
        }
        let licence =
            self.claims.licence.read_grant(&claims).map_err(|error| format!("the login is invalid: {error}"))?;
        let rights = TokenRights {
            user: Some(user),
            allow: allow.into(),
            is_allow_implied: false,
            publish: publish.into(),
            licence,
            expires_at: 0,
        };
        Ok(self.as_client(Principal::of_token(rights, self.scopes(&[]), Some(claims)).expiring_at(expires_at)))
    }
}

impl Principal {
    /// The groups of instruments that a client's token and its roles granted at its login.
    #[inline]
    pub fn entitlements(&self) -> &[Box<str>] {
        self.licence().map_or(&[], |licence| &licence.entitlements)
    }

    /// Those of them that the token names itself.
    #[inline]
    pub fn claimed_entitlements(&self) -> &[Box<str>] {
        self.licence().map_or(&[], |licence| licence.claimed())
    }

    /// Whether a client has entitlements or roles.
    #[inline]
    pub fn has_licence(&self) -> bool {
        self.licence().is_some()
    }

    /// The number of simultaneous sessions that a client's token allows, if it sets one.
    pub fn session_limit(&self) -> Option<NonZeroU32> {
        self.licence()?.session_limit()
    }

    /// A digest of the login that a client's token comes from, if logins are counted.
    pub fn login(&self) -> Option<u64> {
        self.licence()?.login
    }

    /// A number with which the server notes when it has identified a client. 0 if it has set none.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Sets [that number](Principal::generation).
    pub fn with_generation(mut self, generation: u64) -> Self {
        self.generation = generation;
        self
    }
}

/// The unchecked credential that [`Auth::request`] would use.
pub fn credential_of(headers: &HeaderMap) -> Option<&str> {
    let key = headers.get(API_KEY_HEADER).and_then(|key| key.to_str().ok());
    key.filter(|key| is_credential(key)).or_else(|| bearer_of(headers).ok()?)
}

/// The content of a token, for a user whom a program has identified.
#[derive(Debug)]
pub struct UserGrant {
    /// The name.
    pub user: Arc<str>,
    /// The topics to read.
    pub allow: Arc<[Pattern]>,
    /// The topics to send on.
    pub publish: Arc<[Pattern]>,
    /// JSON.
    pub claims: Arc<[u8]>,
    /// Unix seconds.
    pub expires_at: Option<u64>,
}
