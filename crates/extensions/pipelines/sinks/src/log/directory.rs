//! Reads a tick log from outside its node, for `tickwire export` and `tickwire replay`.

use std::{
    ops::Range,
    path::{Path, PathBuf},
};

use tickwire_store::segments::{LogExtent, segment_start};
use tokio::sync::watch;

use super::{LogError, LogId, LogReader, LogStatus, Position, Unreadable};

/// The ticks that a log had synced at one moment. Reading them neither changes nor locks the log.
#[derive(Debug, Clone)]
pub struct LogDirectory {
    path: PathBuf,
    id: LogId,
    positions: Range<Position>,
}

impl LogDirectory {
    /// Opens the directory of a log, or one of its segments.
    ///
    /// # Errors
    /// If the path cannot be read or does not have a log.
    pub fn open(path: &Path) -> Result<Self, LogError> {
        let is_file = path.metadata().map_err(LogError::at(path))?.is_file();
        let segment =
            is_file.then(|| segment_start(path).ok_or_else(|| LogError::NoLog(path.to_owned()))).transpose()?;
        let directory = if is_file { path.with_file_name(".") } else { path.to_owned() };
        let LogExtent { id, segments, end } = LogExtent::of(&directory)?;
        let positions = match segment {
            Some(start) => start..segments.into_iter().find(|next| *next > start).unwrap_or(end),
            None => segments.first().copied().unwrap_or(end)..end,
        };

        // The last segment can have ticks that are not synced yet.
        Ok(Self { path: directory, id: LogId(id), positions: positions.start.min(end)..positions.end.min(end) })
    }

    /// Whether a path is a segment, or a directory with a log.
    #[must_use]
    pub fn is_at(path: &Path) -> bool {
        segment_start(path).is_some() || LogExtent::of(path).is_ok()
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The id of the log.
    #[must_use]
    pub fn id(&self) -> LogId {
        self.id
    }

    /// The positions from the oldest tick to the synced end.
    #[must_use]
    pub fn positions(&self) -> Range<Position> {
        self.positions.clone()
    }

    /// Creates a reader from a position to the end of [`positions`](Self::positions). Blocks that the disk cannot read
    /// are a gap.
    #[must_use]
    pub fn reader(&self, from: Position) -> LogReader {
        let (_, status) = watch::channel(LogStatus { id: self.id, end: self.positions.end, ..LogStatus::default() });
        let mut reader = LogReader::new(&self.path, status, from);
        reader.set_unreadable(Unreadable::Skip);
        reader
    }
}
