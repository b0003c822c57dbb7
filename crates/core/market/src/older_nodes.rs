//! Keeps symbols with `^`, `=` or `&` away from nodes up to version 0.3.0. Such a node closes the link on which one of them arrives.

mod wire;

use std::cell::OnceCell;

use bytes::Bytes;
use tickwire_pubsub::{NodeId, Peers};

use crate::{Rejection, Symbol};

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

/// Whether a symbol has a character that nodes up to version 0.3.0 refuse.
fn is_extended(symbol: &[u8]) -> bool {
    symbol.iter().any(|byte| matches!(byte, b'^' | b'=' | b'&'))
}

/// Whether a linked node accepts a symbol.
pub(crate) fn knows(peers: &dyn Peers, node: &NodeId, symbol: &Symbol) -> bool {
    !is_extended(symbol.as_str().as_bytes()) || peers.knows_extended_symbols(node)
}

/// Checks symbols against the linked nodes. It asks for the nodes once, and only if a symbol needs it.
pub(crate) struct SymbolCheck<'a> {
    peers: &'a dyn Peers,
    older_node: OnceCell<Option<NodeId>>,
}

impl<'a> SymbolCheck<'a> {
    pub(crate) fn new(peers: &'a dyn Peers) -> Self {
        Self { peers, older_node: OnceCell::new() }
    }

    pub(crate) fn check(&self, symbol: &Symbol) -> Result<(), OlderNodeError> {
        if !is_extended(symbol.as_str().as_bytes()) {
            return Ok(());
        }
        self.older_node().map_or(Ok(()), |node| Err(OlderNodeError { symbol: symbol.clone(), node: node.clone() }))
    }

    pub(crate) fn older_node(&self) -> Option<&NodeId> {
        let find = || self.peers.nodes().into_iter().find(|node| !self.peers.knows_extended_symbols(node));
        self.older_node.get_or_init(find).as_ref()
    }
}

/// A message of the market as a node can read it. An older node can join when such symbols exist already, for example in a rollback.
pub(crate) fn readable_by(peers: &dyn Peers, node: &NodeId, message: Bytes) -> Bytes {
    if peers.knows_extended_symbols(node) { message } else { wire::without_extended_symbols(message) }
}
