//! What is sent only because 0.7.0 needs it.

use crate::FromCore;

/// Without this capability in the hello, a core cluster of 0.7.0 assumes that the edge node cannot read zero and
/// negative prices.
pub(crate) const SIGNED_PRICES: &str = "signed";

/// Without this flag in the rules, an edge node of 0.7.0 lets a catch-all rule take the topics of trades.
pub(crate) const TRADE_TOPICS: bool = true;

/// An edge node of 0.7.0 ignores limits that arrive in parts.
pub(crate) fn needs_single_packet(message: &FromCore) -> bool {
    matches!(message, FromCore::Limits(_))
}
