//! Claims: a node announces that it owns a symbol.

use std::cmp::Ordering;

use tickwire_pubsub::{Epoch, NodeId};

use super::Freshness;
use crate::Symbol;

/// The owner of a symbol. The claim with the later epoch wins. Within an epoch, the claim with more handovers wins. Two owners can never
/// have equal claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The epoch that the owner stamps.
    pub(crate) epoch: Epoch,
    /// How often this epoch was handed over from one owner to the next.
    pub(crate) handovers: u32,
    pub(crate) owner: NodeId,
}

impl Claim {
    /// Compares two claims. The greater one wins.
    pub(crate) fn order(&self, other: &Self) -> Ordering {
        (self.epoch, self.handovers).cmp(&(other.epoch, other.handovers))
    }
}

/// A claim as sent to other nodes, with the progress of its owner.
#[derive(Debug, Clone)]
pub(crate) struct ClaimMessage {
    pub(crate) symbol: Symbol,
    pub(crate) claim: Claim,
    /// The sequence number of the newest update.
    pub(crate) seq: u64,
    /// The freshness of the owner's value. `None` if it has no value.
    pub(crate) fresh: Option<Freshness>,
}
