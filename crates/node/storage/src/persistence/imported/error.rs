//! Why an import is refused.

use tickwire_market::Rejection;
use tickwire_pubsub::{NodeId, requests::CallError};
use tickwire_store::StoreError;

/// Each kind has the reason for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// A repeat can succeed soon.
    #[error("{0}")]
    Unavailable(String),
    /// An operator has to change something first.
    #[error("{0}")]
    Refused(String),
}

impl ImportError {
    const REFUSED: &str = "import_refused";

    /// The stable code of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unavailable(_) => "import_unavailable",
            Self::Refused(_) => Self::REFUSED,
        }
    }

    pub(crate) fn from_code(code: &str, reason: String) -> Self {
        if code == Self::REFUSED { Self::Refused(reason) } else { Self::Unavailable(reason) }
    }

    pub(crate) fn of_call(node: &NodeId, error: CallError) -> Self {
        Self::Unavailable(format!("{} does not answer: {error}", node.name))
    }
}

impl From<StoreError> for ImportError {
    fn from(error: StoreError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<Rejection> for ImportError {
    fn from(rejection: Rejection) -> Self {
        let reason = rejection.to_string();
        if rejection.retryable() { Self::Unavailable(reason) } else { Self::Refused(reason) }
    }
}
