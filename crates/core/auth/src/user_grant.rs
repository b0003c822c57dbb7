//! Users whom custom code has identified without a token.

use std::sync::Arc;

use crate::{
    Auth, Pattern, Principal,
    claims::{TokenRights, USER_BYTES_MAX},
};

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

impl Auth {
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
