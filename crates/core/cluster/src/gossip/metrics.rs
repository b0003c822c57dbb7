//! The metrics of gossip.

use metrics::{Unit, counter, describe_counter};

/// Bytes of sealed gossip that were sent.
pub(crate) const SENT: &str = "tickwire_gossip_sent_bytes_total";
/// Bytes of gossip that were received, including rejected datagrams.
pub(crate) const RECEIVED: &str = "tickwire_gossip_received_bytes_total";
/// Datagrams that could not be sent.
pub(crate) const UNSENT: &str = "tickwire_gossip_unsent_total";
/// Rejected datagrams, by `reason`.
pub(crate) const REJECTED: &str = "tickwire_gossip_rejected_total";
/// Restarts of gossip after an unexpected end.
pub(crate) const RESTARTS: &str = "tickwire_gossip_restarts_total";

/// All values of the label `reason`.
const REASONS: [&str; 7] = ["cluster", "secret", "clock", "replayed", "forged", "garbled", "unreadable"];

/// Registers the descriptions.
pub(crate) fn describe() {
    describe_counter!(SENT, Unit::Bytes, "Gossip sent to other nodes");
    describe_counter!(RECEIVED, Unit::Bytes, "Gossip received, including rejected datagrams");
    describe_counter!(UNSENT, Unit::Count, "Gossip datagrams that could not be sent");
    describe_counter!(REJECTED, Unit::Count, "Rejected gossip datagrams, by reason");
    describe_counter!(RESTARTS, Unit::Count, "Restarts of gossip after an unexpected end");
    for name in [SENT, RECEIVED, UNSENT, RESTARTS] {
        counter!(name).increment(0);
    }
    // An alert uses these series. They exist from the start, because `rate()` cannot see the first event of a new series.
    for reason in REASONS {
        counter!(REJECTED, "reason" => reason).increment(0);
    }
}

pub(super) fn sent(bytes: usize) {
    counter!(SENT).increment(bytes as u64);
}

pub(super) fn received(bytes: usize) {
    counter!(RECEIVED).increment(bytes as u64);
}

pub(super) fn unsent() {
    counter!(UNSENT).increment(1);
}

pub(super) fn rejected(reason: &'static str) {
    counter!(REJECTED, "reason" => reason).increment(1);
}

pub(super) fn restarted() {
    counter!(RESTARTS).increment(1);
}
