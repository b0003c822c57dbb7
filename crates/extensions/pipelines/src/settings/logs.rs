//! `[tick_log]`, and the keys of `[sessions]` for the session records.

use std::path::PathBuf;

use tickwire_config::{Config, DAY, HOUR, Section, secs, size_limit};
use tickwire_sinks::{
    log::{TickLogConfig, WhenFull},
    session_log::SessionLogConfig,
};
use tickwire_store::segments::Retention;

/// `None` without a path.
pub(super) fn tick_log(s: &Section<'_>) -> Option<TickLogConfig> {
    let path = s.option::<PathBuf>("path");
    match &path {
        Some(path) if path.is_file() => s.problem("path", "is a file; name a directory that only this node uses"),
        Some(path) if path.starts_with("~") => {
            s.warn("path", "begins with ~, which is not expanded; write the whole path")
        }
        _ => {}
    }
    let default = TickLogConfig::new("");
    let keep = s.between("keep", default.keep, secs(1), 3_660 * DAY);
    let bytes = size_limit(s, "bytes", default.bytes.bytes());
    let when_full = s.choice("when_full", default.when_full, &[("drop", WhenFull::Drop), ("wait", WhenFull::Wait)]);
    // An invalid path has its own error. Sinks and feeds must not also report that the log is missing.
    let path = path.or_else(|| s.has("path").then(PathBuf::new))?;
    Some(TickLogConfig { path, keep, bytes, when_full })
}

/// Delayed copies are made from the tick log, so it must keep each tick until its copy is due.
pub(super) fn check_delays(root: &Section<'_>, core: &Config, tick_log: Option<&TickLogConfig>) {
    let Some(longest) = core.delays.lengths().pop_last() else { return };

    let key = core.delay_key();
    match tick_log {
        None => root.problem(key, "needs tick_log.path, because the delayed ticks wait in the tick log"),
        Some(log) if log.keep < 2 * longest => {
            root.problem(key, "needs a tick_log.keep of at least twice the longest delay");
        }
        Some(_) => {}
    }
}

/// `None` without a path.
pub(super) fn session_log(s: &Section<'_>, tick_log: Option<&TickLogConfig>) -> Option<SessionLogConfig> {
    let path = s.option::<PathBuf>("path");
    match &path {
        Some(path) if path.is_file() => s.problem("path", "is a file; name a directory that only this node uses"),
        Some(path) if tick_log.is_some_and(|log| log.path == *path) => {
            s.problem("path", "is also tick_log.path; name a separate directory");
        }
        _ => {}
    }
    let age = s.between("keep", 30 * DAY, HOUR, 3_660 * DAY);
    let bytes = size_limit(s, "bytes", 1 << 30);
    Some(SessionLogConfig { path: path?, retention: Retention { age, bytes } })
}
