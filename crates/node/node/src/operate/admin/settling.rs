//! Whether a node has settled after a start or a change of its cluster, for `/cluster`.
//!
//! A node is ready as soon as it can serve clients. Scripts and tests often need more: that nothing is still being
//! loaded or moved. A cluster has settled when all of its nodes have, and they list the same members.

use serde::Serialize;
use tickwire_pubsub::MemberState;

use crate::Node;

/// Something that a node waits for.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Pending {
    /// Not all expected nodes have started with their stores. Nodes that only discovery names are not waited for.
    Formation,
    /// A member is joining, is draining, or has no link.
    Members,
    /// Saved values or bars are not loaded yet.
    Store,
    /// Symbols or their bars are changing owners.
    Handovers,
}

/// All that the node waits for. It has settled if the list is empty.
pub(super) fn pending(node: &Node) -> Vec<Pending> {
    let checks = [
        (Pending::Formation, !node.formation.has_known_nodes()),
        (Pending::Members, !are_members_ready(node)),
        (Pending::Store, !is_store_loaded(node)),
        (Pending::Handovers, node.market.has_pending_handovers()),
    ];
    checks.into_iter().filter_map(|(pending, applies)| applies.then_some(pending)).collect()
}

fn are_members_ready(node: &Node) -> bool {
    let view = node.peers.view();
    let are_ready = view.members().iter().all(|member| member.linked && member.state == MemberState::Ready);
    are_ready && !node.lifecycle.health.is_draining()
}

fn is_store_loaded(node: &Node) -> bool {
    if !node.persistence.is_configured() {
        return true;
    }
    let has_values = node.persistence.is_loaded() && !node.market.awaits_saved_values();
    has_values && node.quotes.acquisition.backlog() == 0
}
