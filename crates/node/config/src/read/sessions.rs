//! `[sessions]`.

use std::num::NonZeroU32;

use tickwire_presence::OnLimit;

use super::Section;
use crate::SessionsConfig;

pub(super) fn sessions(s: &Section<'_>) -> SessionsConfig {
    let policies = [("close_oldest", OnLimit::CloseOldest), ("refuse_newest", OnLimit::RefuseNewest)];
    SessionsConfig {
        limit: s.optional_limit("limit", 1, 1_000_000).and_then(NonZeroU32::new),
        on_limit: s.choice("on_limit", OnLimit::CloseOldest, &policies),
        counts_logins: s.choice("count", true, &[("connections", false), ("logins", true)]),
        connections_per_login: NonZeroU32::new(s.between("connections_per_login", 8, 1, 1_000))
            .unwrap_or(NonZeroU32::MIN),
        record_requests: s.value("record_requests", true),
        has_records: s.has("path"),
    }
}
