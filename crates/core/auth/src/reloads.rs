//! Compares the login of a connected client with settings that a reload may have changed since.

use crate::{Auth, Identity, Principal, Role, licence::all_entitlements};

impl Auth {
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
    pub fn is_key_revoked(&self, principal: &Principal) -> bool {
        // The client ends at its expiry in any case, with another reason.
        const BEFORE_ANY_EXPIRY: u64 = 0;
        let Some((name, print)) = principal.key() else { return false };
        self.key_of_print(name, print, BEFORE_ANY_EXPIRY).is_none_or(|present| !present.has_rights_of(principal))
    }
}
