//! The pending work of a market, for tests that wait until it is idle.

use super::Market;

impl Market {
    /// Descriptions of the pending work. The list becomes empty after the last quote if all links work. If an entry stays, the market has
    /// forgotten something.
    #[must_use]
    pub fn unfinished(&self) -> Vec<String> {
        let peer_state = &self.0.peer_state;
        let mut unfinished = self.forward_buffer().unfinished();
        unfinished.extend(
            peer_state.awaiting_claims.lock().keys().map(|peer| format!("{peer:?} has not sent all its claims")),
        );
        unfinished.extend(peer_state.marked_stale.lock().iter().map(|symbol| format!("{symbol} is marked stale")));
        unfinished.extend(peer_state.suspected_gaps.lock().iter().map(|(symbol, gap)| format!("{symbol}: {gap:?}")));
        let withheld = self.0.shards.iter().flat_map(|shard| shard.lock().withheld_claims());
        unfinished.extend(withheld.map(|claim| format!("{} is withheld", claim.symbol)));
        if !peer_state.derived_transfer.is_idle() {
            unfinished.push(format!("derived state has not been sent: {:?}", peer_state.derived_transfer));
        }
        unfinished
    }
}
