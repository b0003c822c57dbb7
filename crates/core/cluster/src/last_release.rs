//! What a node does only for peers of version 0.7.0. Delete this module when rolling upgrades from that version end.

pub(crate) mod clear_links;

use crate::membership::NodeInfo;

/// A node of 0.7.0 treats a peer as older than itself unless the peer's hello lists all of these names.
pub(crate) const CAPABILITIES: [&str; 18] = [
    "relay", "rest", "forward", "confirm", "state", "open", "symbols", "attract", "sessions", "trades", "logic",
    "batch", "books", "notices", "compact", "history", "days", "signed",
];

pub(crate) fn is_last_release(peer: &NodeInfo) -> bool {
    peer.version.starts_with("0.7.")
}
