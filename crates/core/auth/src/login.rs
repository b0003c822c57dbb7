//! Logins that outlive a connection, and API keys as pre-shared keys.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{claims::TokenRights, licence::Licence};
use crate::{Auth, Principal, Secret, digest_of};

/// Among the patterns of a saved token, this says that its `*` is only implied. No topic begins with it.
pub(super) const SAVED_IMPLIED: &str = "\u{2}implied";

/// A principal without its secret. Stores have it as JSON, so later versions must read these forms.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum SavedLogin {
    /// The name of an API key, and the beginning of its digest. Its rights are in the settings.
    Key(Arc<str>, u32),
    /// The user, the expiry, and the patterns to read and to send.
    Token(Option<Arc<str>>, u64, Vec<String>, Vec<String>),
    Certificate(Arc<str>),
    Anonymous,
    /// A key or a token, with the patterns that the script for rights has allowed.
    Limited(Box<SavedLogin>, Vec<String>),
}

/// Tells the keys with one name apart, but says too little to test a guess of the secret.
pub(super) fn key_print(digest: &[u8; 32]) -> u32 {
    u32::from_be_bytes([0, digest[0], digest[1], digest[2]])
}

impl Auth {
    /// A principal as bytes for other nodes and the store. Nobody can log in with them.
    pub fn save_login(principal: &Principal) -> Vec<u8> {
        let saved = match principal.limit_texts() {
            Some(limit) => SavedLogin::Limited(Box::new(principal.to_saved()), limit),
            None => principal.to_saved(),
        };
        serde_json::to_vec(&saved).expect("texts and numbers are valid JSON")
    }

    /// Reads a saved principal. `None` if it has expired at the time `now`, if its API key was removed or changed, or if these
    /// settings would treat its token differently.
    pub fn restore_login(&self, saved: &[u8], now: u64) -> Option<Principal> {
        self.restore(serde_json::from_slice(saved).ok()?, now).filter(|principal| !principal.awaits_limit())
    }

    fn restore(&self, saved: SavedLogin, now: u64) -> Option<Principal> {
        let patterns = |texts: Vec<String>| texts.iter().filter_map(|text| text.parse().ok()).collect();
        match saved {
            SavedLogin::Limited(login, limit) => {
                let principal = self.restore(*login, now)?;
                // The key of a site has the limit of the present settings.
                let is_site = principal.is_limited() && !principal.awaits_limit();
                Some(if is_site { principal } else { principal.limited_to(patterns(limit)) })
            }
            SavedLogin::Key(name, print) => self.key_of_print(&name, print, now),
            SavedLogin::Token(user, expires_at, mut allow, publish) => {
                let licence = Licence::take_saved(&mut allow, &self.claims.licence);
                let is_allow_implied = allow.extract_if(.., |text| text == SAVED_IMPLIED).count() > 0;
                let rights = TokenRights {
                    user,
                    expires_at,
                    allow: patterns(allow),
                    is_allow_implied,
                    publish: patterns(publish),
                    licence,
                };
                let is_outdated = (is_allow_implied && !self.implies_allow())
                    || (rights.user.is_none() && self.claims.needs_user(rights.licence.as_deref()));
                // Releases up to 0.5.0 accepted times in milliseconds, and their logins can still be in the store.
                (now < expires_at && expires_at < crate::claims::TIME_LIMIT && !is_outdated)
                    .then(|| self.as_client(Principal::of_token(rights, self.scopes(&[]), None)))
            }
            SavedLogin::Certificate(name) => Some(Principal::of_certificate(name)),
            SavedLogin::Anonymous => None,
        }
    }

    pub(super) fn key_of_print(&self, name: &str, print: u32, now: u64) -> Option<Principal> {
        let mut digests = self.secrets.get(name)?.iter().flat_map(Secret::accepted).map(digest_of);
        self.key_of_digest(&digests.find(|digest| key_print(digest) == print)?, now).ok()
    }

    /// The secret and the owner of the first valid API key with this name.
    pub fn pre_shared_key(&self, name: &str, now: u64) -> Option<(&[u8], Principal)> {
        let mut secrets = self.secrets.get(name)?.iter().map(Secret::expose);
        secrets.find_map(|secret| Some((secret, self.key_of_digest(&digest_of(secret), now).ok()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, ApiKeyConfig, AuthConfig, AuthOptions};

    fn auth(secret: &str) -> Auth {
        auth_with(secret, AuthOptions::default())
    }

    fn auth_with(secret: &str, options: AuthOptions) -> Auth {
        let key =
            ApiKeyConfig { name: "meter".into(), secret: Secret::new(secret), scopes: Vec::new(), expires: Some(100) };
        Auth::new(&AuthConfig { keys: vec![key], ..crate::tests::defaults() }, options)
    }

    #[test]
    fn saved_key_is_valid_until_it_expires_or_changes() {
        let first = auth("the first secret");
        let (secret, principal) = first.pre_shared_key("meter", 1).unwrap();
        assert_eq!(secret, b"the first secret");
        let saved = Auth::save_login(&principal);
        assert_eq!(first.restore_login(&saved, 99).unwrap().identity(), principal.identity());
        assert!(first.restore_login(&saved, 100).is_none() && first.pre_shared_key("meter", 100).is_none());
        assert!(auth("the second secret").restore_login(&saved, 1).is_none());
    }

    #[test]
    fn limit_of_a_script_survives_both_ways_of_saving() {
        let auth = auth_with("a secret", AuthOptions { has_limits: true, ..Default::default() });
        let unasked = auth.api_key("a secret", 1).unwrap();
        assert!(unasked.may_join("hall:1", Access::Token).is_err());
        for (limit, may_join) in [(vec!["hall:*".parse().unwrap()], true), (Vec::new(), false)] {
            let limited = auth.apply_limit(unasked.clone(), limit);
            let login = auth.restore_login(&Auth::save_login(&limited), 1).unwrap();
            for principal in [login, Principal::restore(limited.identity().clone(), limited.save_permissions())] {
                assert_eq!(principal.may_join("hall:1", Access::Token).is_ok(), may_join);
                assert!(principal.may_join("yard:1", Access::Token).is_err());
            }
        }
        assert!(auth.restore_login(br#"{"token":["ann",100,["*"],[]]}"#, 1).is_none());
    }

    #[test]
    fn saved_token_keeps_its_rights_until_it_expires() {
        let saved = br#"{"token":["ann",100,["hall:*"],["user:*"]]}"#;
        let principal = auth("a secret").restore_login(saved, 99).unwrap();
        assert!(principal.may_join("hall:1", Access::Token).is_ok() && principal.may_send_to_user("user:bob"));
        assert!(principal.may_send("hall:1", Access::Token).is_err());
        assert_eq!(Auth::save_login(&principal), saved);
        assert!(auth("a secret").restore_login(saved, 100).is_none());
        assert!(auth("a secret").restore_login(br#"{"token":["ann",1798761600000,["*"],[]]}"#, 1).is_none());
    }
}
