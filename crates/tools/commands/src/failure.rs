//! Errors of commands and their exit codes.

use std::{fmt, process::ExitCode};

/// Why a command failed. Each kind has its own exit code, so that scripts can tell them apart.
#[derive(Debug)]
pub enum Failure {
    /// The command failed, or something was refused. Exit code 1.
    Failed(anyhow::Error),
    /// The command has already printed the reason. Exit code 1.
    Reported,
    /// Invalid arguments or configuration. Exit code 2.
    Usage(String),
    /// The server cannot be reached. Exit code 3.
    Unreachable(String),
    /// The reader of the output has stopped, as in `tickwire watch EURUSD | head -1`. This is not an error. Exit code 0.
    OutputClosed,
}

impl Failure {
    /// A failure with exit code 1.
    pub fn failed(message: impl fmt::Display + fmt::Debug + Send + Sync + 'static) -> Self {
        Self::Failed(anyhow::Error::msg(message))
    }

    /// A mistake in the arguments or the configuration, with exit code 2.
    pub fn usage(message: impl fmt::Display) -> Self {
        Self::Usage(message.to_string())
    }

    /// The exit code of the process.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::OutputClosed => 0,
            Self::Failed(_) | Self::Reported => 1,
            Self::Usage(_) => 2,
            Self::Unreachable(_) => 3,
        })
    }

    /// The message to print, if the command has not printed it already.
    pub fn message(&self) -> Option<String> {
        match self {
            Self::Failed(error) => Some(format!("{error:#}")),
            Self::Usage(message) | Self::Unreachable(message) => Some(message.clone()),
            Self::Reported | Self::OutputClosed => None,
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Failed(error)
    }
}

impl From<tickwire_client::ConnectError> for Failure {
    fn from(error: tickwire_client::ConnectError) -> Self {
        match error {
            tickwire_client::ConnectError::Refused { .. } => Self::failed(error),
            _ if error.to_string().contains("UnknownIssuer") => Self::Unreachable(format!(
                "{error}; if the server uses a private CA, pass its certificate with --ca FILE"
            )),
            _ => Self::Unreachable(error.to_string()),
        }
    }
}

/// The result of a command.
pub type Outcome = Result<(), Failure>;
