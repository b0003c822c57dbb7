//! The settings of the tick log.

use std::{path::PathBuf, time::Duration};

use tickwire_store::SizeLimit;

/// `[tick_log]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TickLogConfig {
    /// The directory. Each node needs its own.
    pub path: PathBuf,
    /// How long ticks are kept.
    pub keep: Duration,
    /// The largest size of all segments.
    pub bytes: SizeLimit,
    /// The reaction to a disk that is full, fails or is too slow.
    pub when_full: WhenFull,
}

impl TickLogConfig {
    /// The default settings for a directory.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            keep: Duration::from_secs(2 * 24 * 3600),
            bytes: SizeLimit::WhileRoom(20 << 30),
            when_full: WhenFull::Drop,
        }
    }
}

/// The reaction to a disk that does not take the ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WhenFull {
    /// Quotes flow on, and the log gets a gap.
    Drop,
    /// Quotes are refused as `busy` until the disk has the accepted ones, and while unsent ticks fill the log.
    Wait,
}
