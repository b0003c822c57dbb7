//! The one error type of custom code.

use std::{fmt, fmt::Write as _};

use serde_json::json;
use tickwire_devices::effects::EffectError;
use tickwire_runtime::telemetry;
use tickwire_workers::CloseReason;

use super::Payload;

/// Why something has failed: a stable [code](Self::code), and a message for people.
///
/// `?` converts any other error and any text into one with the code `failed`. Its message reaches the log, operators
/// and the callers on other nodes, but never a client. Use [`refused`](Self::refused) for a reason that clients may
/// read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    code: &'static str,
    message: String,
    /// Whether the function that just ran has panicked, which has already been reported. The code `crashed` cannot
    /// tell, because a function can also pass on the error of another one.
    pub(super) is_panic: bool,
}

pub(super) const FAILED: &str = "failed";
pub(super) const REFUSED: &str = "refused";
pub(super) const GONE: &str = "gone";
pub(super) const CRASHED: &str = "crashed";
pub(super) const INVALID_PAYLOAD: &str = "invalid_payload";

impl Error {
    /// Refuses a join, an event or a call on purpose. A client gets the error reply `{"reason": reason}`. This does not
    /// count as a failure.
    pub fn refused(reason: impl Into<String>) -> Self {
        Self::new(REFUSED, reason)
    }

    /// The stable code, such as `refused`, `failed`, `busy` or `timeout`. Each function lists the codes that it
    /// returns.
    #[must_use]
    pub fn code(&self) -> &str {
        self.code
    }

    pub(super) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), is_panic: false }
    }

    /// An error for something that the node refuses to do. It is counted and logged.
    pub(super) fn reported(code: &'static str, message: impl Into<String>) -> Self {
        let error = Self::new(code, message);
        telemetry::refused(code, "work of custom code refused", &error);
        error
    }

    /// The same for a message, command or quote that the node refuses.
    pub(super) fn of_effect(EffectError { code, message }: EffectError) -> Self {
        Self::reported(code, message)
    }

    /// A message or command has not reached its receiver. The node has refused nothing, so this is not logged.
    pub(super) fn of_receiver(EffectError { code, message }: EffectError) -> Self {
        Self::new(code, message)
    }

    pub(super) fn busy(message: impl Into<String>) -> Self {
        Self::reported("busy", message)
    }

    pub(super) fn gone() -> Self {
        Self::new(GONE, "the channel has ended")
    }

    /// The end of a session.
    pub(super) fn closed(reason: CloseReason) -> Self {
        Self::new(reason.as_str(), format!("the session has ended: {reason}"))
    }

    /// The response of an error reply to a client.
    pub(super) fn to_reply(&self) -> Payload {
        match self.code {
            REFUSED => json!({"reason": self.message}),
            INVALID_PAYLOAD => json!({"reason": self.code, "message": self.message}),
            code => json!({"reason": code}),
        }
        .into()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

// This conversion is the reason why `Error` does not implement the trait of the standard library.
impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<E> for Error {
    fn from(error: E) -> Self {
        let error = error.into();
        let mut message = error.to_string();
        for cause in std::iter::successors(error.source(), |cause| cause.source()) {
            let _ = write!(message, ": {cause}");
        }
        Self::new(FAILED, message)
    }
}
