//! The user that a socket belongs to, and the reasons for which a client is not let in.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use http::StatusCode;
use parking_lot::Mutex;
use tickwire_auth::{AuthError, Principal, digest_of, digests_equal, unix_now};
use tickwire_channels::{CloseReason, SocketInfo, handshake::AuthToken};
use tickwire_runtime::telemetry;
use tickwire_timing::RateLimit;
use tokio::sync::watch;

use crate::{admission::SocketPermit, authorizer::GuardRefusal};

/// Why a client is not let in: by its credentials, by a script, or by custom code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error(transparent)]
    Credential(#[from] AuthError),
    #[error(transparent)]
    Guard(#[from] GuardRefusal),
    #[error(transparent)]
    Hook(#[from] HookRefusal),
}

/// Why the connect hook of custom code does not let a client in. The error of a hook is only in the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HookRefusal {
    /// With the reason that the hook has given.
    #[error("{0}")]
    Refused(String),
    #[error("the connect hook has failed; see the server log")]
    Failed,
    #[error("the connect hook has not answered in time; try again in a moment")]
    Timeout,
    #[error("the connect hook cannot decide now; try again in a moment")]
    Busy,
}

impl Denied {
    /// The stable code of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Credential(error) => error.code(),
            Self::Guard(refusal) => refusal.code(),
            Self::Hook(HookRefusal::Refused(_)) => "connect_refused",
            Self::Hook(HookRefusal::Failed) => "connect_failed",
            Self::Hook(HookRefusal::Timeout) => "connect_timeout",
            Self::Hook(HookRefusal::Busy) => "busy",
        }
    }

    pub fn status(&self) -> StatusCode {
        match self {
            Self::Credential(error) => error.status(),
            Self::Guard(refusal) => refusal.status(),
            Self::Hook(HookRefusal::Refused(_)) => StatusCode::UNAUTHORIZED,
            Self::Hook(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Whether the same credentials may be accepted in a moment.
    pub fn is_temporary(&self) -> bool {
        self.status() == StatusCode::SERVICE_UNAVAILABLE
    }
}

/// A socket may send five new tokens at once and then one a second, because verifying a token costs as much as a
/// hundred messages.
const TOKEN_LIMIT: RateLimit = RateLimit::every(Duration::from_secs(1), 5);

/// The owner of a socket, which the server keeps with the socket.
#[derive(Debug)]
pub struct SocketOwner {
    credential: Mutex<Credential>,
    /// The token of the upgrade request. Only the demo endpoint keeps it.
    connect_token: Option<AuthToken>,
    /// Whether the client polls. It cannot receive binary messages then.
    is_polling: bool,
    /// Set when a worker takes the socket, if its user's sessions are limited or recorded.
    pub(super) session: OnceLock<Box<dyn SocketSession>>,
    /// Counts the socket as long as it lives.
    _permit: SocketPermit,
}

/// Tells the session of a user about its socket. It is a trait because `sessions` imports this module.
pub(super) trait SocketSession: Send + Sync + std::fmt::Debug {
    fn renewed(&self, principal: &Principal);

    /// Returns whether the session limit has closed the socket.
    fn closed(&self, reason: CloseReason) -> bool;
}

/// The credential that a socket uses now. Its client can renew it.
#[derive(Debug)]
struct Credential {
    principal: Arc<Principal>,
    /// The digest of the newest token that the client sent on the open socket.
    renewed_with: Option<[u8; 32]>,
    /// The state of [`TOKEN_LIMIT`]. `None` until the client sends a token.
    tokens_used_until: Option<Instant>,
    watchlists: Option<Arc<SocketWatchlists>>,
}

/// What the watchlists of one socket share.
#[derive(Debug, Default)]
pub struct SocketWatchlists {
    pub usage: Mutex<WatchlistUsage>,
    /// Changes with each new token.
    pub renewals: watch::Sender<()>,
    /// The lists take turns, because their events together could overflow the send queue of the socket.
    pub sending: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
pub struct WatchlistUsage {
    pub rows: usize,
    /// The state of the rate limit for new rows.
    pub added_until: Option<Instant>,
}

impl SocketOwner {
    pub fn new(principal: Principal, permit: SocketPermit) -> Self {
        let credential = Credential {
            principal: Arc::new(principal),
            renewed_with: None,
            tokens_used_until: None,
            watchlists: None,
        };
        Self {
            credential: Mutex::new(credential),
            connect_token: None,
            is_polling: false,
            session: OnceLock::new(),
            _permit: permit,
        }
    }

    /// The user of the socket, with the permissions of the newest token.
    pub fn principal(&self) -> Arc<Principal> {
        Arc::clone(&self.credential.lock().principal)
    }

    /// Replaces the token with a newer one of the same user.
    pub fn renew(&self, principal: Principal, token: &str) -> Arc<Principal> {
        let principal = Arc::new(principal);
        let mut credential = self.credential.lock();
        if let Some(session) = self.session.get() {
            session.renewed(&principal);
        }
        credential.principal = Arc::clone(&principal);
        credential.renewed_with = Some(digest_of(token.as_bytes()));
        credential.watchlists.iter().for_each(|lists| lists.renewals.send_replace(()));
        principal
    }

    pub fn watchlists(&self) -> Arc<SocketWatchlists> {
        Arc::clone(self.credential.lock().watchlists.get_or_insert_default())
    }

    /// Whether the socket already uses this token.
    pub fn is_renewed_with(&self, token: &str) -> bool {
        let digest = digest_of(token.as_bytes());
        self.credential.lock().renewed_with.is_some_and(|known| digests_equal(&known, &digest))
    }

    /// Whether the client may send another token now.
    pub fn may_renew(&self, now: Instant) -> bool {
        let mut credential = self.credential.lock();
        let taken = TOKEN_LIMIT.take(credential.tokens_used_until.unwrap_or(now), now, 1);
        if let Ok(used_until) = taken {
            credential.tokens_used_until = Some(used_until);
        }
        taken.is_ok()
    }

    pub fn polling(self, is_polling: bool) -> Self {
        Self { is_polling, ..self }
    }

    /// Whether the client polls.
    pub fn is_polling(&self) -> bool {
        self.is_polling
    }

    pub fn with_connect_token(self, token: Option<AuthToken>) -> Self {
        Self { connect_token: token, ..self }
    }
}

/// The token of the upgrade request. Only the demo endpoint keeps and returns it.
pub fn connect_token(socket: &SocketInfo) -> Option<&str> {
    owner(socket)?.connect_token.as_ref().map(AuthToken::expose)
}

/// The owner of a socket. `None` if this server did not open the socket.
pub fn owner(socket: &SocketInfo) -> Option<&SocketOwner> {
    socket.assigned()
}

/// Counts and logs a request with missing or insufficient credentials.
pub fn log_denied(cause: &Denied) {
    telemetry::refused(cause.code(), "request denied", cause);
}

/// When the credential of a user expires, on the monotonic clock.
pub fn expiry(principal: &Principal) -> Option<Instant> {
    let left = principal.expires_at()?.saturating_sub(unix_now());
    Instant::now().checked_add(Duration::from_secs(left))
}
