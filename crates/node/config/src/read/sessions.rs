//! `[sessions]`.

use std::{num::NonZeroU32, path::PathBuf};

use tickwire_presence::OnLimit;
use tickwire_sinks::{SessionLogConfig, log::TickLogConfig};
use tickwire_store::segments::Retention;

use super::{DAY, HOUR, Section};
use crate::settings::SessionsConfig;

pub(super) fn sessions(s: &Section<'_>, tick_log: Option<&TickLogConfig>) -> SessionsConfig {
    let policies = [("close_oldest", OnLimit::CloseOldest), ("refuse_newest", OnLimit::RefuseNewest)];
    SessionsConfig {
        limit: s.optional_limit("limit", 1, 1_000_000).and_then(NonZeroU32::new),
        on_limit: s.choice("on_limit", OnLimit::CloseOldest, &policies),
        counts_logins: s.choice("count", true, &[("connections", false), ("logins", true)]),
        connections_per_login: NonZeroU32::new(s.between("connections_per_login", 8, 1, 1_000))
            .unwrap_or(NonZeroU32::MIN),
        record_requests: s.value("record_requests", true),
        log: s.until_restart(|s| log(s, tick_log)),
    }
}

/// `None` without a path.
fn log(s: &Section<'_>, tick_log: Option<&TickLogConfig>) -> Option<SessionLogConfig> {
    let path = s.option::<PathBuf>("path");
    s.on_load(|| match &path {
        Some(path) if path.is_file() => s.problem("path", "is a file; name a directory that only this node uses"),
        Some(path) if tick_log.is_some_and(|log| log.path == *path) => {
            s.problem("path", "is also tick_log.path; name a separate directory");
        }
        _ => {}
    });
    let age = s.between("keep", 30 * DAY, HOUR, 3_660 * DAY);
    let bytes = super::store::size_limit(s, "bytes", 1 << 30);
    Some(SessionLogConfig { path: path?, retention: Retention { age, bytes } })
}
