//! `[tick_log]`.

use std::path::PathBuf;

use tickwire_sinks::log::{TickLogConfig, WhenFull};

use super::{DAY, Section, secs};
use crate::config::values::Size;

/// Checks and records the settings. `config::added` returns them. The result is `None` without a log.
pub(super) fn tick_log(s: &Section<'_>) -> Option<WhenFull> {
    match s.option::<PathBuf>("path") {
        Some(path) if path.is_file() => s.problem("path", "is a file; name a folder that only this node uses"),
        Some(path) if path.starts_with("~") => {
            s.warn("path", "begins with ~, which is not expanded; write the whole path")
        }
        _ => {}
    }
    let default = TickLogConfig::new("");
    s.between("keep", default.keep, secs(1), 3_660 * DAY);
    s.between("bytes", Size(default.bytes.try_into().unwrap_or(usize::MAX)), Size(1 << 20), Size(1 << 50));
    let when_full = s.choice("when_full", default.when_full, &[("drop", WhenFull::Drop), ("wait", WhenFull::Wait)]);
    s.has("path").then_some(when_full)
}
