//! A log of numbered records in a folder. Records come in blocks, whose bytes this module does not read.
//!
//! A *position* is the number of a record. A *segment* is a file with blocks, named after the first position that it covers. One [`SegmentWriter`]
//! appends blocks and removes old segments. Any number of [`BlockReader`]s read them, also in other processes. `docs/tick-log.md` describes the files.
//!
//! All functions block on the file system.

mod files;
mod frame;
mod head;
mod reader;
mod recovery;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    io,
    path::{Path, PathBuf},
};

pub use files::segment_start;
pub use frame::Unreadable;
pub use reader::{BlockRead, BlockReader, LogExtent};
pub use recovery::Repairs;
pub use writer::{Removal, Retained, Retention, SegmentWriter};

pub use crate::locked_file::LockedFile;

/// The format that this version writes, unless a block needs a later one.
pub const FORMAT: u16 = 1;

/// The format of a segment with zero or negative prices, and the newest one that this version reads.
const SIGNED_FORMAT: u16 = 2;

/// Records whose positions follow each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The number of records.
    pub records: u32,
    /// Their bytes.
    pub payload: Vec<u8>,
}

/// The reason why records are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapCause {
    /// Their segment was removed.
    Expired,
    /// They were never written, because the disk was full or too slow.
    Dropped,
    /// Their bytes have changed, are missing, or cannot be read.
    Damaged,
}

impl GapCause {
    /// Its name in metrics and messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Dropped => "dropped",
            Self::Damaged => "damaged",
        }
    }
}

/// A log cannot be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// Another writer has the folder.
    #[error("{} is in use by another process; each node needs its own directory", .0.display())]
    InUse(PathBuf),
    /// The folder has no log.
    #[error("{} is not the directory of a tick log", .0.display())]
    NoLog(PathBuf),
    /// A later version has written a segment that this one cannot read.
    #[error("{} needs a reader of format {needed}, and this version reads format {SIGNED_FORMAT}; use a later version or another directory", path.display())]
    NewerFormat {
        /// The segment.
        path: PathBuf,
        /// The oldest format whose readers understand it.
        needed: u16,
    },
    /// The file system has failed.
    #[error("{}: {cause}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
}

impl LogError {
    /// Adds a path to errors of the system.
    pub fn at(path: &Path) -> impl Fn(io::Error) -> Self + Copy + '_ {
        move |cause| Self::Io { path: path.to_owned(), cause }
    }
}
