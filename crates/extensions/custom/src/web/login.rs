//! The result of the connect hook.

use std::{sync::Arc, time::Duration};

use serde_json::{Value, json};
use tickwire_auth::{Auth, Principal, UserGrant, unix_now};
use tickwire_pubsub::Pattern;

use crate::Error;

/// A user whom the connect hook accepts. The node treats it like a token with the same content.
#[derive(Debug, Clone)]
#[must_use]
pub struct Login {
    user: String,
    allow: Vec<String>,
    publish: Option<Vec<String>>,
    claims: Value,
    lifetime: Option<Duration>,
}

impl Login {
    /// A user who may use all topics, without an expiry. Limits for each user, presence and disconnects use the name,
    /// which has 1 to 256 bytes.
    pub fn new(user: impl Into<String>) -> Self {
        Self { user: user.into(), allow: vec!["*".to_owned()], publish: None, claims: json!({}), lifetime: None }
    }

    /// Limits the user to these topics, such as `lobby` or `ticker:*`. A star at the end is a wildcard, also if it
    /// comes from a user's name.
    pub fn allow(self, patterns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { allow: patterns.into_iter().map(Into::into).collect(), ..self }
    }

    /// Sets the topics on which the user may send. The default is all [allowed](Self::allow) topics.
    pub fn publish(self, patterns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { publish: Some(patterns.into_iter().map(Into::into).collect()), ..self }
    }

    /// Sets the data that `Client::claims` and `Caller::claims` return, like the assigns of a Phoenix socket. The
    /// client does not see it.
    pub fn claims(self, claims: Value) -> Self {
        Self { claims, ..self }
    }

    /// Closes the socket or stream after this time, in whole seconds. The hook decides again when the client
    /// reconnects.
    pub fn expires_in(self, lifetime: Duration) -> Self {
        Self { lifetime: Some(lifetime), ..self }
    }

    pub(super) fn into_principal(self, auth: &Auth) -> Result<Principal, Error> {
        if self.lifetime == Some(Duration::ZERO) {
            return Err(Error::refused("the login has expired"));
        }
        let allow = patterns(&self.allow)?;
        let grant = UserGrant {
            user: self.user.into(),
            publish: self.publish.as_deref().map_or_else(|| Ok(Arc::clone(&allow)), patterns)?,
            allow,
            claims: self.claims.to_string().into_bytes().into(),
            expires_at: self.lifetime.map(|lifetime| unix_now().saturating_add(lifetime.as_secs().max(1))),
        };
        Ok(auth.principal_of_user(grant)?)
    }
}

fn patterns(texts: &[String]) -> Result<Arc<[Pattern]>, Error> {
    let parse = |text: &String| {
        Pattern::parse_strict(text).map_err(|error| Error::from(format!("the login's pattern {text:?} {error}")))
    };
    texts.iter().map(parse).collect()
}
