//! The sender of a request to a custom route.

use std::{fmt, sync::Arc};

use serde_json::Value;
use tickwire_auth::{Identity, Principal};

/// The sender of a request, as an argument of a handler. A request without valid credentials gets 401, unless the
/// handler of an open route takes an `Option<Caller>`.
#[derive(Clone)]
pub struct Caller(pub(crate) Arc<Principal>);

impl Caller {
    /// The user of its [`Login`](super::Login), or the claim `sub` of its token. `None` for an API key.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.0.user().map(|user| &**user)
    }

    /// The name of its API key.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        let Identity::ApiKey(name) = self.0.identity() else { return None };
        Some(name)
    }

    /// The claims of its login or token. `null` for an API key.
    #[must_use]
    pub fn claims(&self) -> Value {
        self.0.claims().and_then(|claims| serde_json::from_slice(claims).ok()).unwrap_or_default()
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Caller").field(self.0.identity()).finish()
    }
}
