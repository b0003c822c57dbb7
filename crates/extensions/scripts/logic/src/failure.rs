//! Why a script was refused, or a call has failed.

use std::fmt;

/// The longest message. Scripts and clients can choose its text.
const MESSAGE_BYTES_MAX: usize = 600;

/// A script that cannot be loaded, or a call without a result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The cause.
    pub kind: FailureKind,
    /// It begins with the label of the script, and the line if that is known.
    pub message: String,
}

/// The cause of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// A mistake in the script, or an error that it has raised.
    Error,
    /// A module has aborted, or has done something that WebAssembly forbids.
    Trap,
    /// The call has used up its CPU time.
    Time,
    /// The script has used up its memory.
    Memory,
    /// The call has too many or too large effects.
    Effects,
    /// The data of a client is too large or too deep for the limits. That is no fault of the script.
    Input,
}

impl Failure {
    /// A failure whose message is cut to a length that logs can take.
    pub fn new(kind: FailureKind, message: impl fmt::Display) -> Self {
        let mut message = message.to_string();
        if message.len() > MESSAGE_BYTES_MAX {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            message.push('…');
        }
        Self { kind, message }
    }

    /// An error in the script with this label.
    pub fn in_script(label: &str, message: impl fmt::Display) -> Self {
        Self::new(FailureKind::Error, format_args!("{label}: {message}"))
    }

    /// Whether the call has exceeded a limit.
    #[must_use]
    pub fn is_overrun(&self) -> bool {
        !matches!(self.kind, FailureKind::Error | FailureKind::Trap)
    }
}

/// Shortens a text from a script for an error message.
pub(crate) fn shown(text: &str) -> &str {
    &text[..text.floor_char_boundary(64)]
}
