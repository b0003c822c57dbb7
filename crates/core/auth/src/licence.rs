//! The claims about licensed market data: a user's entitlements, their roles, and their limit of sessions.
//!
//! Identity providers already use names such as `entitlements` for other purposes, so a claim is read only if a setting names it.

use std::{num::NonZeroU32, sync::Arc};

use serde_json::Value;

use crate::{
    TokenError, login_claim,
    roles::{Role, Roles},
};

/// In a saved login, these mark the claims among the patterns. No topic begins with them.
const SAVED_SESSIONS: &str = "\u{1}sessions:";
const SAVED_GROUP: &str = "\u{1}entitlement:";
const SAVED_LOGIN: &str = "\u{2}login:";
const SAVED_ROLE: &str = "\u{2}role:";
const SAVED_CLAIM: &str = "\u{2}entitlements_claim:";

/// Separates the claim of a saved role from its name.
const SAVED_ROLE_SEPARATOR: char = '\n';

/// The names of the claims. A nested claim is written as `app.groups`, or as the JSON pointer `/app/groups`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LicenceClaims {
    /// `auth.jwt.entitlements_claim`
    pub entitlements: Option<String>,
    /// `auth.jwt.sessions_claim`
    pub sessions: Option<String>,
    /// `auth.jwt.login_claim`
    pub login: Option<String>,
    /// Whether `sessions.count` is `logins`. Otherwise no login is read.
    pub reads_logins: bool,
    /// `[[auth.role]]`
    pub roles: Roles,
}

/// The values of these claims in one token.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Licence {
    /// The token's own entitlements, without those of its roles.
    claimed: Option<ClaimedEntitlements>,
    claimed_sessions: Option<NonZeroU32>,
    /// As they were at the login.
    pub(super) roles: Vec<Arc<Role>>,
    /// Those of the token and of its roles.
    pub(super) entitlements: Vec<Box<str>>,
    pub(super) login: Option<u64>,
}

/// The entitlements in one claim of a token. There is at least one.
#[derive(Debug, PartialEq, Eq)]
struct ClaimedEntitlements {
    /// `auth.jwt.entitlements_claim` at the login. `None` if a saved login does not say it, and the setting is absent.
    claim: Option<Box<str>>,
    groups: Vec<Box<str>>,
}

impl ClaimedEntitlements {
    fn unless_empty(claim: Option<&str>, groups: Vec<Box<str>>) -> Option<Self> {
        (!groups.is_empty()).then(|| Self { claim: claim.map(Box::from), groups })
    }
}

impl LicenceClaims {
    /// Whether anything but `allow` grants topics.
    #[must_use]
    pub fn grants_topics(&self) -> bool {
        self.entitlements.is_some() || !self.roles.is_empty()
    }

    /// Returns `None` if the token has none of the claims. A token that names no login is one itself.
    pub(super) fn read(&self, json: &[u8]) -> Result<Option<Arc<Licence>>, TokenError> {
        self.read_with(json, || Some(login_claim::short_digest(json)))
    }

    /// The same for the claims that a program states. They can be the same for all devices, so they are no login
    /// themselves.
    pub(super) fn read_grant(&self, json: &[u8]) -> Result<Option<Arc<Licence>>, TokenError> {
        self.read_with(json, || None)
    }

    fn read_with(
        &self,
        json: &[u8],
        unnamed_login: impl FnOnce() -> Option<u64>,
    ) -> Result<Option<Arc<Licence>>, TokenError> {
        if *self == Self::default() {
            return Ok(None);
        }

        let claims: Value = serde_json::from_slice(json).map_err(|_| TokenError::Claims)?;
        let find = |name: &str| find_claim(&claims, name);
        let entitlements = self.entitlements.as_deref().and_then(find).map(read_entitlements).transpose()?;
        let sessions = self.sessions.as_deref().and_then(find).map(read_sessions).transpose()?;
        let login = if self.reads_logins {
            login_claim::read(self.login.as_deref(), find)?.or_else(unnamed_login)
        } else {
            None
        };
        let roles = self.roles.of_token(&claims)?;
        let claimed = ClaimedEntitlements::unless_empty(self.entitlements.as_deref(), entitlements.unwrap_or_default());
        Ok(Licence::unless_empty(claimed, sessions, roles, login))
    }
}

impl Licence {
    fn unless_empty(
        claimed: Option<ClaimedEntitlements>,
        claimed_sessions: Option<NonZeroU32>,
        roles: Vec<Arc<Role>>,
        login: Option<u64>,
    ) -> Option<Arc<Self>> {
        let mut licence = Self { claimed, claimed_sessions, roles, entitlements: Vec::new(), login };
        licence.entitlements = all_entitlements(licence.claimed(), licence.roles.iter().map(|role| &**role));
        (licence != Self::default()).then(|| Arc::new(licence))
    }

    #[inline]
    pub(super) fn claimed(&self) -> &[Box<str>] {
        self.claimed.as_ref().map_or(&[], |claimed| &claimed.groups)
    }

    /// Whether it has entitlements from a claim that these settings do not read.
    pub(super) fn has_lost_claim(&self, claims: &LicenceClaims) -> bool {
        let present = claims.entitlements.as_deref();
        self.claimed.as_ref().is_some_and(|claimed| present.is_none() || claimed.claim.as_deref() != present)
    }

    /// The token's own limit, or else the highest one of its roles.
    pub(super) fn session_limit(&self) -> Option<NonZeroU32> {
        self.claimed_sessions.or_else(|| self.roles.iter().filter_map(|role| role.sessions).max())
    }

    pub(super) fn to_saved(&self) -> impl Iterator<Item = String> {
        let groups = self.claimed().iter().map(|group| format!("{SAVED_GROUP}{group}"));
        let claim = self.claimed.iter().flat_map(|it| &it.claim).map(|claim| format!("{SAVED_CLAIM}{claim}"));
        let roles = self.roles.iter().map(|it| format!("{SAVED_ROLE}{}{SAVED_ROLE_SEPARATOR}{}", it.claim, it.name));
        let login = self.login.map(|login| format!("{SAVED_LOGIN}{login}"));
        let sessions = self.claimed_sessions.map(|limit| format!("{SAVED_SESSIONS}{limit}"));
        groups.chain(claim).chain(roles).chain(login).chain(sessions)
    }

    /// Removes the licence from the patterns of a saved login. Its roles grant what they do in `claims`.
    pub(super) fn take_saved(patterns: &mut Vec<String>, claims: &LicenceClaims) -> Option<Arc<Self>> {
        let mut take = |mark: &str| -> Vec<Box<str>> {
            patterns.extract_if(.., |text| text.starts_with(mark)).map(|text| text[mark.len()..].into()).collect()
        };

        let sessions = take(SAVED_SESSIONS).first().and_then(|limit| limit.parse().ok());
        let login = take(SAVED_LOGIN).first().and_then(|login| login.parse().ok());
        let saved_roles = take(SAVED_ROLE);
        let keys = saved_roles.iter().filter_map(|saved| saved.split_once(SAVED_ROLE_SEPARATOR));
        let roles = keys.filter_map(|(claim, name)| claims.roles.find(claim, name).cloned()).collect();

        // A login that 0.6.0 has saved lacks the name of the claim.
        let saved_claim = take(SAVED_CLAIM).pop();
        let claim = saved_claim.as_deref().or(claims.entitlements.as_deref());
        Self::unless_empty(ClaimedEntitlements::unless_empty(claim, take(SAVED_GROUP)), sessions, roles, login)
    }
}

/// A token's own entitlements, followed by those that its roles add.
pub(super) fn all_entitlements<'r>(claimed: &[Box<str>], roles: impl Iterator<Item = &'r Role>) -> Vec<Box<str>> {
    let mut entitlements = claimed.to_vec();
    for group in roles.flat_map(|role| &role.entitlements) {
        if !entitlements.iter().any(|known| **known == **group) {
            entitlements.push(group.as_str().into());
        }
    }
    entitlements
}

/// A name with dots or slashes, as Auth0's are, comes before the nested claim that it could also mean.
pub(super) fn find_claim<'v>(claims: &'v Value, name: &str) -> Option<&'v Value> {
    claims.get(name).or_else(|| claims.pointer(name)).or_else(|| name.split('.').try_fold(claims, Value::get))
}

/// Some providers can only write a string, whose entries commas then separate. Go and Python write `null` for an empty list.
fn read_entitlements(claim: &Value) -> Result<Vec<Box<str>>, TokenError> {
    let groups = match claim {
        Value::Null => &[],
        Value::Array(groups) => groups.as_slice(),
        Value::String(text) => {
            return Ok(text.split(',').map(str::trim).filter(|it| !it.is_empty()).map(Box::from).collect());
        }
        other => std::slice::from_ref(other),
    };
    let names: Option<_> = groups.iter().map(|group| Some(group.as_str()?.trim().into())).collect();
    let expected = "(auth.jwt.entitlements_claim) is not a list of strings, such as [\"NASDAQ\", \"CME\"]";
    names.ok_or(TokenError::Claim { claim: "entitlements", expected })
}

/// Some providers write all custom claims as strings.
fn read_sessions(claim: &Value) -> Result<NonZeroU32, TokenError> {
    let text = claim.as_str().map(str::to_owned).or_else(|| claim.as_f64().map(|number| number.to_string()));
    let expected = "(auth.jwt.sessions_claim) is not a whole number of at least 1";
    text.and_then(|text| text.trim().parse().ok()).ok_or(TokenError::Claim { claim: "sessions", expected })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims() -> LicenceClaims {
        LicenceClaims {
            entitlements: Some("/app/groups".into()),
            sessions: Some("logins".into()),
            roles: [Role { claim: "roles".into(), name: "pro".into(), ..Role::default() }].into_iter().collect(),
            ..LicenceClaims::default()
        }
    }

    fn read(json: &str) -> Result<Option<Arc<Licence>>, TokenError> {
        claims().read(json.as_bytes())
    }

    #[test]
    fn usual_spellings_of_the_claims_mean_the_same() {
        let claimed = ClaimedEntitlements::unless_empty(Some("/app/groups"), vec!["CME".into()]);
        let expected = Licence::unless_empty(claimed, NonZeroU32::new(2), Vec::new(), None).unwrap();
        for (groups, logins) in [(r#"["CME"]"#, "2"), (r#""CME""#, r#""2""#), (r#"[" CME "]"#, "2.0")] {
            let json = format!(r#"{{"app":{{"groups":{groups}}},"logins":{logins}}}"#);
            assert_eq!(read(&json), Ok(Some(Arc::clone(&expected))), "{json}");
        }
        assert_eq!(read(r#"{"app":{"groups":null}}"#), Ok(None));
    }

    #[test]
    fn unreadable_claim_refuses_the_token_and_names_its_setting() {
        for groups in ["true", "[7]", r#"[{"value":"CME"}]"#] {
            let error = read(&format!(r#"{{"app":{{"groups":{groups}}}}}"#)).unwrap_err();
            assert!(error.to_string().contains("entitlements_claim"), "{groups}");
        }
        for logins in ["0", "-1", "1.5", "null", r#""many""#] {
            let error = read(&format!(r#"{{"logins":{logins}}}"#)).unwrap_err();
            assert!(error.to_string().contains("sessions_claim"), "{logins}");
        }
    }

    #[test]
    fn token_without_a_claim_is_a_login_that_can_be_saved() {
        let claims = LicenceClaims { reads_logins: true, ..LicenceClaims::default() };
        let licence = claims.read(br#"{"jti":1}"#).unwrap().unwrap();

        assert_ne!(claims.read(br#"{"jti":2}"#).unwrap().unwrap(), licence);
        assert_eq!(claims.read_grant(br#"{"jti":1}"#), Ok(None));
        assert_eq!(Licence::take_saved(&mut licence.to_saved().collect(), &claims), Some(licence));
    }

    #[test]
    fn saved_login_keeps_all_claims() {
        let licence = read(r#"{"app":{"groups":["CME","NYSE Arca"]},"logins":2,"roles":["pro"]}"#).unwrap().unwrap();
        let mut patterns = licence.to_saved().chain(["room:*".to_owned()]).collect();
        assert_eq!(Licence::take_saved(&mut patterns, &claims()), Some(licence));
        assert_eq!(patterns, ["room:*"]);
    }
}
