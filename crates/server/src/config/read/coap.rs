//! `[coap]`: the settings of CoAP clients.

use super::{DAY, HOUR, Section, millis, secs};
use crate::config::values::Size;

pub(super) fn coap(s: &Section<'_>) {
    s.value("insecure", false);
    s.between("silent_after", HOUR, secs(1), 3_660 * DAY);
    s.between("ack_timeout", secs(2), millis(10), secs(10));
    s.between("transfer_bytes", Size(64 << 20), Size(1 << 20), Size(1 << 40));
    s.between("handshakes", 4_096_usize, 1, 1_000_000);
    s.between("dtls_connections", 100_000_usize, 1, 1_000_000_000);
}
