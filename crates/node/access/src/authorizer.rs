//! The interface through which a node asks guards and the script of `auth.logic`. The extension for scripts implements
//! it.

use std::{fmt, net::IpAddr, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::StatusCode;
use tickwire_auth::{Identity, Principal};
use tickwire_pubsub::{Pattern, Payload};

/// Runs the checks that settings name. A check that fails or is missing refuses the client.
pub trait Authorizer: Send + Sync + fmt::Debug {
    /// The topics that a client may use. The caller reports a refusal, as it does for credentials.
    fn rights<'a>(
        &'a self,
        script: &'a str,
        principal: &'a Principal,
        address: Option<IpAddr>,
    ) -> BoxFuture<'a, Result<Vec<Pattern>, GuardRefusal>>;

    /// Asks whether a client may read a topic once. To the guard, the client joins and leaves.
    fn pass<'a>(
        self: Arc<Self>,
        guard: &'a str,
        client: &'a GuardedClient,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<(), GuardRefusal>>;

    /// Asks whether a client may follow a topic. It stays a member until the result is dropped, or until `expel` is
    /// called.
    fn follow<'a>(
        self: Arc<Self>,
        guard: &'a str,
        client: &'a GuardedClient,
        topic: &'a str,
        expel: Box<dyn Fn() + Send>,
    ) -> BoxFuture<'a, Result<Box<dyn fmt::Debug + Send + Sync>, GuardRefusal>>;

    /// Whether a client may use the topics of a guard although it has not joined them, because its protocol cannot wait
    /// for a script. `None` while the node does not have the guard.
    fn admits_without_join(&self, guard: &str, principal: &Principal) -> Option<bool>;

    /// Asks whether a message may be sent. `decided` gets the payload to send, in the order of the questions.
    fn check_message(
        &self,
        guard: &str,
        client: &GuardedClient,
        message: UntypedMessage<'_>,
        decided: Box<dyn FnOnce(Result<Payload, GuardRefusal>) + Send>,
    );

    /// Whether a check depends on this state. Clients cannot change it then, even if they have joined under other
    /// settings.
    fn trusts(&self, topic: &str) -> bool;

    /// Whether clients may not read this state either.
    fn hides(&self, topic: &str) -> bool;
}

/// A client as guards see it.
#[derive(Debug)]
pub struct GuardedClient {
    pub identity: Identity,
    pub address: Option<IpAddr>,
}

impl GuardedClient {
    pub fn new(principal: &Principal, address: Option<IpAddr>) -> Self {
        Self { identity: principal.identity().clone(), address }
    }
}

/// A message whose protocol does not say whether it is JSON. The guard can take its bytes or its parsed form.
#[derive(Debug)]
pub struct UntypedMessage<'a> {
    pub topic: &'a str,
    pub event: &'a str,
    pub bytes: &'a Bytes,
    pub parsed: Payload,
}

/// Why a client does not pass a guard. The error of a script is only in the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GuardRefusal {
    /// With the reason that the script has given.
    #[error("a script of the server refuses this: {0}")]
    Refused(String),
    #[error("the script that checks this has failed; see the server log")]
    Failed,
    #[error("the node does not have the script that checks this; try again in a moment")]
    Unavailable,
    #[error("the script that checks this is overloaded; try again in a moment")]
    Busy,
    #[error("the script that checks this may have changed its states; look at them before you try again")]
    Unknown,
}

impl GuardRefusal {
    /// The stable code of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Refused(_) => "logic_refused",
            Self::Failed => "logic_failed",
            Self::Unavailable => "logic_unavailable",
            Self::Busy => "busy",
            Self::Unknown => "outcome_unknown",
        }
    }

    /// The reason in the error reply to a Phoenix client.
    pub fn reason(&self) -> &str {
        match self {
            Self::Refused(reason) => reason,
            other => other.code(),
        }
    }

    /// Whether the same request may pass in a moment.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable | Self::Busy | Self::Unknown)
    }

    pub fn status(&self) -> StatusCode {
        if self.is_temporary() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::FORBIDDEN }
    }
}
