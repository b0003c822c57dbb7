//! The last time at which a node with open sessions was running.
//!
//! The time is the content of a file, because a copy or a restore changes the time of the file itself. A directory
//! of 0.6.0 has it only as the modification time of its checkpoint.

use std::{
    fs::{self, File},
    io::Write as _,
    path::Path,
};

use tickwire_store::segments::LogError;

use super::{CHECKPOINT_NAME, unix_us};

const NAME: &str = "alive";

/// How long a record may have waited for the disk.
const WRITE_DELAY_MAX_US: i64 = 60_000_000;

/// What a directory says about the last moment of its node.
#[derive(Debug, Clone, Copy)]
pub(super) enum LastAlive {
    Written(i64),
    /// The modification times of the checkpoint, and of the oldest file among it and the segments.
    FileTimes {
        checkpoint_us: i64,
        oldest_us: i64,
    },
    Unknown,
}

impl LastAlive {
    pub(super) fn read(directory: &Path) -> Self {
        let written = fs::read_to_string(directory.join(NAME)).ok().and_then(|text| text.trim().parse().ok());
        if let Some(written_us) = written {
            return Self::Written(written_us);
        }

        let Some(checkpoint_us) = modified_us(&directory.join(CHECKPOINT_NAME)) else { return Self::Unknown };
        let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let segments = files.filter(|path| path.extension().is_some_and(|extension| extension == "ticks"));
        let oldest_us = segments.filter_map(|path| modified_us(&path)).fold(checkpoint_us, i64::min);
        Self::FileTimes { checkpoint_us, oldest_us }
    }

    /// The time at which the node was last alive, given the time of its newest record.
    pub(super) fn after(self, newest_us: i64) -> i64 {
        match self {
            Self::Written(written_us) => written_us.max(newest_us),
            // If all files are far more recent than the records, they were copied, and their times mean nothing.
            Self::FileTimes { checkpoint_us, oldest_us } if oldest_us <= newest_us + WRITE_DELAY_MAX_US => {
                checkpoint_us.max(newest_us)
            }
            Self::FileTimes { .. } | Self::Unknown => newest_us,
        }
    }
}

/// Overwrites the time in place and with a fixed width, so that neither a crash nor a full disk leaves an empty file.
pub(super) fn write(directory: &Path, now_us: i64) -> Result<(), LogError> {
    let path = directory.join(NAME);
    let file = File::options().write(true).create(true).truncate(false).open(&path);
    file.and_then(|mut file| file.write_all(format!("{now_us:020}\n").as_bytes())).map_err(LogError::at(&path))
}

fn modified_us(path: &Path) -> Option<i64> {
    fs::metadata(path).and_then(|file| file.modified()).ok().map(unix_us)
}
