//! The names and permissions of the files of a log.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use super::LogError;

const SUFFIX: &str = ".ticks";

/// Enough for every position, so that names sort like positions.
const DIGITS: usize = 20;

pub(super) fn segment_path(folder: &Path, start: u64) -> PathBuf {
    folder.join(format!("{start:0DIGITS$}{SUFFIX}"))
}

/// The first position of the segment with this path. `None` for other files.
#[must_use]
pub fn segment_start(path: &Path) -> Option<u64> {
    let digits = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
    let is_number = digits.len() == DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_number)
}

/// The first positions of all segments, in order.
pub(super) fn segment_starts(folder: &Path) -> Result<Vec<u64>, LogError> {
    let mut starts = Vec::new();
    for entry in fs::read_dir(folder).map_err(LogError::at(folder))? {
        starts.extend(segment_start(&entry.map_err(LogError::at(folder))?.path()));
    }
    starts.sort_unstable();
    Ok(starts)
}

/// Opens or creates a file that other users cannot read. Its group can, so that an export needs no right to write.
pub(super) fn open_to_write(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o640).open(path)
}

/// Retention or an operator can remove a segment at any time.
pub(super) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
