//! The error of all calls to a message broker.

use std::fmt::Display;

/// The caller's reaction to an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The message broker is down, slow or busy. Try again after a pause.
    Unavailable,
    /// A wrong password or certificate, or missing permissions. Try again after a pause, and alert the operator.
    Denied,
    /// The topic does not exist. Try again after a pause, and alert the operator.
    NotFound,
    /// The message broker will never accept one of the records, for example because of its size. Find that record, and
    /// send the others.
    Refused,
    /// The settings cannot work with this build or this topic. Try again after a pause, and alert the operator.
    Unsupported,
}

/// A failed call to a message broker.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct BrokerError {
    /// The caller's reaction.
    pub kind: ErrorKind,
    /// The reason, for operators. It contains no password.
    pub message: String,
}

impl BrokerError {
    /// An error of this kind.
    pub fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string() }
    }
}
