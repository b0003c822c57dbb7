//! The work that a market still has to do after a start, or after a node has joined or left.

use super::Market;

impl Market {
    /// Whether saved values may still arrive from a store or a peer. Until then, old trades can be refused with
    /// `store_not_loaded`.
    #[must_use]
    pub fn awaits_saved_values(&self) -> bool {
        self.0.shards.iter().any(|shard| shard.lock().awaits_saved_values())
    }

    /// Whether this node has yet to learn the owners of symbols, take symbols over, or hand them over with their bars.
    #[must_use]
    pub fn has_pending_handovers(&self) -> bool {
        if self.0.members.is_lone() {
            return false;
        }

        // The checks follow the stages of a handover, so that none can slip between them.
        let peer_state = &self.0.peer_state;
        let knows_owners = self.has_applied_view() && peer_state.awaiting_claims.lock().is_empty();
        !knows_owners
            || peer_state.is_resyncing()
            || !self.may_open()
            || self.0.shards.iter().any(|shard| shard.lock().has_pending_handovers())
            || self.has_forks()
            || !peer_state.derived_transfer.is_idle()
    }
}
