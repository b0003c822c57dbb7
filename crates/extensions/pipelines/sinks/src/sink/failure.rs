//! The reasons why a sink cannot send.

use std::time::Duration;

/// The kind of a failure. It decides how the sink and its operator react.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureCode {
    /// The receiver is down, slow or busy.
    Unavailable,
    /// A wrong password, or missing permissions.
    Denied,
    /// The URL, the topic or a file of the settings does not work.
    Misconfigured,
    /// The receiver does not accept at least one row of a request.
    RowRefused,
    /// The receiver accepts no row.
    AllRowsRefused,
    /// The log, the cursor or the file of refused rows cannot be used.
    Disk,
    /// The task has panicked.
    Crashed,
}

impl FailureCode {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Unavailable => "sink_unavailable",
            Self::Denied => "sink_denied",
            Self::Misconfigured => "sink_misconfigured",
            Self::RowRefused => "row_refused",
            Self::AllRowsRefused => "all_rows_refused",
            Self::Disk => "sink_disk",
            Self::Crashed => "sink_crashed",
        }
    }

    /// Whether waiting alone will not help.
    pub(super) const fn needs_operator(self) -> bool {
        matches!(self, Self::Denied | Self::Misconfigured | Self::AllRowsRefused)
    }
}

/// A failed step of a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) code: FailureCode,
    /// It contains no secret.
    pub(super) message: String,
    /// The pause that the receiver asks for.
    pub(super) retry_after: Option<Duration>,
}

impl Failure {
    pub(super) fn new(code: FailureCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), retry_after: None }
    }
}
