//! The reason why a table cannot be read.

/// The layout of a table is unknown, ambiguous or contradictory. The text says what to change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TableError(String);

impl TableError {
    pub(super) fn new(problem: String) -> Self {
        Self(problem)
    }
}
