//! Items that only the crates of Tickwire use. They may change in any release.

use std::time::SystemTime;

use super::{LogError, Retained, SegmentWriter};
pub use crate::locked_file::LockedFile;

/// What a removal of old segments must consider besides the retention.
#[derive(Debug, Clone, Copy, Default)]
pub struct Removal {
    /// The oldest position that a reader still needs. Age and a full disk remove nothing from there on.
    pub needed: Option<u64>,
    /// Whether needed records also stay in a log that is too large.
    pub keeps_excess: bool,
    /// The last write has found no room, so the oldest segment goes early.
    pub is_disk_full: bool,
}

impl Removal {
    /// Removes the old segments of a log.
    ///
    /// # Errors
    /// If the folder cannot be read, or a segment cannot be removed.
    pub fn apply(self, writer: &mut SegmentWriter, now: SystemTime) -> Result<Retained, LogError> {
        writer.remove(self, now)
    }
}
