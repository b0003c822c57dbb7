//! Released items that kept symbols with `^`, `=` or `&` away from nodes up to version 0.3.0. Such nodes can no longer join a cluster.

use tickwire_pubsub::NodeId;

use crate::{Market, Rejection, Symbol};

/// A symbol cannot be used, because a node of the cluster does not know one of its characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{symbol} cannot be used yet: node {node} has version 0.3.0 or older, which allows no ^, = or & in a symbol; upgrade all nodes"
)]
pub struct OlderNodeError {
    symbol: Symbol,
    node: NodeId,
}

impl From<OlderNodeError> for Rejection {
    /// The older node answers with the same code.
    fn from(error: OlderNodeError) -> Self {
        Self::Remote { code: "invalid_symbol".to_owned(), message: error.to_string(), retryable: false }
    }
}

impl Market {
    /// Checks that all nodes of the cluster know the characters of a symbol.
    ///
    /// # Errors
    /// Never. The result remains for programs that were written for earlier versions.
    pub fn check_symbol(&self, _symbol: &Symbol) -> Result<(), OlderNodeError> {
        Ok(())
    }

    /// Whether a node can read an answer that has this symbol. Every node can.
    #[must_use]
    pub fn is_readable_by(&self, _node: &NodeId, _symbol: &Symbol) -> bool {
        true
    }
}
