//! `[tick_log]`.

use std::path::PathBuf;

use tickwire_sinks::log::{TickLogConfig, WhenFull};

use super::{DAY, Section, secs, store::size_limit};

/// `None` without a path.
pub(super) fn tick_log(s: &Section<'_>) -> Option<TickLogConfig> {
    let path = s.option::<PathBuf>("path");
    s.on_load(|| match &path {
        Some(path) if path.is_file() => s.problem("path", "is a file; name a directory that only this node uses"),
        Some(path) if path.starts_with("~") => {
            s.warn("path", "begins with ~, which is not expanded; write the whole path")
        }
        _ => {}
    });
    let default = TickLogConfig::new("");
    let keep = s.between("keep", default.keep, secs(1), 3_660 * DAY);
    let bytes = size_limit(s, "bytes", default.bytes.bytes());
    let when_full = s.choice("when_full", default.when_full, &[("drop", WhenFull::Drop), ("wait", WhenFull::Wait)]);
    // An invalid path has its own error. Sinks and feeds must not also report that the log is missing.
    let path = path.or_else(|| s.has("path").then(PathBuf::new))?;
    Some(TickLogConfig { path, keep, bytes, when_full })
}
