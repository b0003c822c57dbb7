//! Errors of the gRPC API, as a status with the details of `google.rpc`. They contain the same facts as the problem
//! JSON of the HTTP API.

use std::{collections::HashMap, time::Duration};

use tickwire_access::{admission::LimitExceeded, gate, gate::Denied, revocations::Revocation};
use tickwire_auth::AuthError;
use tickwire_market::{LatestError, SymbolError, decode::BodyError};
use tickwire_runtime::telemetry;
use tickwire_topics::{
    reading::{ReadError, SymbolRefusal, streams::StreamEnd},
    watchlist::WatchlistError,
};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

/// The log message of refused calls.
const CALL_REFUSED: &str = "call refused";

/// The `domain` of every `ErrorInfo`.
pub const DOMAIN: &str = "tickwire";

/// When a client may repeat a call, as in the header `Retry-After` of the HTTP API.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An error response.
#[derive(Debug)]
pub struct GrpcError {
    code: Code,
    message: String,
    /// The stable code of `docs/codes.md`. Errors of the transport have none.
    reason: Option<&'static str>,
    /// The invalid field of the request.
    field: Option<&'static str>,
    /// The setting whose limit is reached.
    quota: Option<&'static str>,
    /// When the client may repeat the call.
    retry: Option<Duration>,
    metadata: Vec<(&'static str, String)>,
}

impl GrpcError {
    /// An error with a stable code. The message says what was seen, what was expected and what to change.
    pub fn new(code: Code, reason: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message, reason: Some(reason), field: None, quota: None, retry: None, metadata: Vec::new() }
    }

    /// The status of the response.
    pub fn code(&self) -> Code {
        self.code
    }

    /// INVALID_ARGUMENT because of one field.
    pub fn field(field: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { field: Some(field), ..Self::new(Code::InvalidArgument, reason, message) }
    }

    /// RESOURCE_EXHAUSTED because of the limit of a setting.
    pub fn quota(key: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { quota: Some(key), ..Self::new(Code::ResourceExhausted, reason, message) }
    }

    /// UNAVAILABLE because the node drains.
    pub fn draining() -> Self {
        let message = "the node is being drained; call again to reach another node";
        telemetry::refused("draining", CALL_REFUSED, &message);
        Self::new(Code::Unavailable, "draining", message).retryable()
    }

    /// PERMISSION_DENIED because only the core cluster can do this.
    pub fn not_at_edge(message: &str) -> Self {
        telemetry::refused("not_at_edge", CALL_REFUSED, &message);
        Self::new(Code::PermissionDenied, "not_at_edge", message)
    }

    /// DEADLINE_EXCEEDED.
    pub fn deadline() -> Self {
        Self::new(Code::DeadlineExceeded, "deadline_exceeded", "the deadline of the call has passed")
    }

    /// INTERNAL because of a bug in the server.
    pub fn internal() -> Self {
        Self::new(Code::Internal, "internal", "internal error; see the server log")
    }

    /// UNAUTHENTICATED if the credentials are missing or invalid, PERMISSION_DENIED if they lack a permission,
    /// UNAVAILABLE if they cannot be checked at the moment.
    fn denied(cause: &Denied, message: String) -> Self {
        gate::log_denied(cause);
        Self::of_denied(cause, message)
    }

    /// The same for a cause that has been counted and logged.
    fn of_denied(cause: &Denied, message: String) -> Self {
        match cause.status().as_u16() {
            401 => Self::new(Code::Unauthenticated, cause.code(), message),
            403 => Self::new(Code::PermissionDenied, cause.code(), message),
            _ => Self::new(Code::Unavailable, cause.code(), message).retryable(),
        }
    }

    /// Tells the client to repeat the call after a second.
    pub fn retryable(self) -> Self {
        Self { retry: Some(RETRY_AFTER), ..self }
    }

    /// Tells programs which delayed copy they can read instead.
    fn naming(mut self, copy: Option<&str>) -> Self {
        self.metadata.extend(copy.map(|copy| ("copy", copy.to_owned())));
        self
    }

    /// Adds a fact to the message, and its value to the metadata for programs.
    pub fn with_fact(mut self, text: &str, name: &'static str, value: String) -> Self {
        self.message = format!("{}; {text}", self.message);
        self.metadata.push((name, value));
        self
    }
}

/// Errors of the transport. Usually the client has disconnected.
impl From<Status> for GrpcError {
    fn from(status: Status) -> Self {
        if status.code() == Code::OutOfRange {
            // tonic reports a message above the limit as OUT_OF_RANGE. Other implementations use RESOURCE_EXHAUSTED.
            let limit = super::MESSAGE_BYTES_MAX;
            let message =
                format!("{}; a message may have at most {limit} bytes; send several messages", status.message());
            telemetry::refused("body_too_large", CALL_REFUSED, &message);
            return Self::new(Code::ResourceExhausted, "body_too_large", message);
        }
        let message = status.message().to_owned();
        Self { reason: None, ..Self::new(status.code(), "", message) }
    }
}

impl From<GrpcError> for Status {
    fn from(error: GrpcError) -> Self {
        let GrpcError { code, message, reason, field, quota, retry, metadata } = error;
        let Some(reason) = reason else { return Self::new(code, message) };
        let mut details = ErrorDetails::new();
        let metadata: HashMap<_, _> = metadata.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        details.set_error_info(reason, DOMAIN, metadata);
        if let Some(field) = field {
            details.add_bad_request_violation(field, message.as_str());
        }
        if let Some(quota) = quota {
            details.add_quota_failure_violation(quota, message.as_str());
        }
        if retry.is_some() {
            details.set_retry_info(retry);
        }
        Self::with_error_details(code, message, details)
    }
}

impl From<AuthError> for GrpcError {
    fn from(error: AuthError) -> Self {
        Denied::from(error).into()
    }
}

impl From<Denied> for GrpcError {
    fn from(error: Denied) -> Self {
        let message = error.to_string();
        Self::denied(&error, message)
    }
}

impl From<SymbolRefusal> for GrpcError {
    fn from(refusal: SymbolRefusal) -> Self {
        let message = refusal.to_string();
        Self::denied(&refusal.cause.into(), message).naming(refusal.copy.as_ref().map(|copy| copy.as_str()))
    }
}

impl From<ReadError> for GrpcError {
    fn from(error: ReadError) -> Self {
        let (reason, message) = (error.code(), error.to_string());
        match error {
            ReadError::Denied { cause, copy, .. } => Self::denied(&cause.into(), message).naming(copy.as_deref()),
            ReadError::Guard { cause, .. } => Self::of_denied(&cause.into(), message),
            ReadError::SymbolNotAccepted { .. }
            | ReadError::Unmatched { .. }
            | ReadError::Document { .. }
            | ReadError::WrongName { .. } => Self::new(Code::NotFound, reason, message),
            ReadError::NotAtEdge { .. } => Self::not_at_edge(&message),
            ReadError::Unavailable { .. } => Self::new(Code::Unavailable, reason, message).retryable(),
            ReadError::TooManyStates => Self::new(Code::ResourceExhausted, reason, message).retryable(),
            ReadError::TooManyStreams => Self::quota("limits.connections", reason, message).retryable(),
            ReadError::NoTopic | ReadError::TooMany { .. } => Self::field("topics", reason, message),
        }
    }
}

impl From<WatchlistError> for GrpcError {
    fn from(error: WatchlistError) -> Self {
        telemetry::refused(error.code(), CALL_REFUSED, &error);
        let with_code = |code| Self::new(code, error.code(), error.to_string());
        match error {
            WatchlistError::Invalid(_) | WatchlistError::ListFull | WatchlistError::SocketFull(_) => {
                with_code(Code::InvalidArgument)
            }
            WatchlistError::Busy | WatchlistError::MemoryFull => with_code(Code::ResourceExhausted).retryable(),
        }
    }
}

impl From<LimitExceeded> for GrpcError {
    fn from(exceeded: LimitExceeded) -> Self {
        let error = Self::quota(exceeded.key(), exceeded.code(), exceeded.detail());
        Self { retry: Some(Duration::from_secs(exceeded.retry_seconds())), ..error }
    }
}

impl From<SymbolError> for GrpcError {
    fn from(error: SymbolError) -> Self {
        Self::field("symbol", "invalid_symbol", error.to_string())
    }
}

impl From<BodyError> for GrpcError {
    fn from(error: BodyError) -> Self {
        Self::field("quotes", error.code(), error.to_string())
    }
}

impl From<LatestError> for GrpcError {
    fn from(error: LatestError) -> Self {
        match error {
            LatestError::UnknownSymbol => Self::new(Code::NotFound, "unknown_symbol", "the symbol has no quotes"),
            LatestError::OwnerUnreachable => {
                Self::new(Code::Unavailable, "owner_unreachable", error.to_string()).retryable()
            }
        }
    }
}

impl From<StreamEnd> for GrpcError {
    fn from(ended: StreamEnd) -> Self {
        match ended {
            StreamEnd::Crashed => Self::internal(),
            StreamEnd::SlowConsumer => Self::new(
                Code::ResourceExhausted,
                ended.as_str(),
                "slow_consumer: the client reads too slowly; its queue of messages that cannot be merged is full",
            ),
            StreamEnd::TokenExpired | StreamEnd::Revoked(Revocation::TokenOutdated) => {
                Self::new(Code::Unauthenticated, ended.as_str(), "token_expired: get a new token and call again")
            }
            StreamEnd::Revoked(Revocation::Disconnected) => {
                Self::new(Code::Unavailable, ended.as_str(), "disconnected: an operator has ended the call").retryable()
            }
            StreamEnd::Revoked(Revocation::KeyRevoked) => Self::new(
                Code::Unauthenticated,
                ended.as_str(),
                "key_withdrawn: the API key was removed or has fewer rights",
            ),
            StreamEnd::SessionLimit => Self::new(
                Code::ResourceExhausted,
                ended.as_str(),
                "session_limit: the user has too many simultaneous connections; close another one first",
            ),
            StreamEnd::MaxConnectionAge => Self::new(
                Code::Unavailable,
                ended.as_str(),
                "max_connection_age: the stream has reached its maximum age; call again, possibly to another node",
            )
            .retryable(),
            StreamEnd::MessagesMissed => Self::new(
                Code::Unavailable,
                ended.as_str(),
                "messages_missed: messages may be missing after a fault in the cluster; call again",
            )
            .retryable(),
            StreamEnd::Shutdown => Self::new(
                Code::Unavailable,
                ended.as_str(),
                "shutdown: the node is being drained; call again to reach another node",
            )
            .retryable(),
        }
    }
}
