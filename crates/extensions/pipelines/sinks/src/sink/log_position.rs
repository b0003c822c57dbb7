//! The position of a sink in the tick log or the session log.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    batch::Batch,
    cursor::{Cursor, SavedCursor},
    failure::{Failure, FailureCode},
    status::Progress,
};
use crate::log::{LogId, Position};

/// The positions of a log at which a sink can begin.
pub(super) struct LogBounds {
    /// Its name in messages.
    pub(super) name: &'static str,
    pub(super) id: LogId,
    pub(super) first: Position,
    pub(super) end: Position,
    /// Where a sink without a cursor begins.
    pub(super) start: Position,
}

/// A cursor with its file. The status of the sink shows it.
pub(super) struct LogPosition {
    cursor: Cursor,
    path: PathBuf,
    progress: Arc<Progress>,
}

impl LogPosition {
    /// Continues at the saved cursor, or at the oldest position if that cursor does not fit the log.
    pub(super) fn open(path: PathBuf, log: &LogBounds, progress: Arc<Progress>) -> Result<Self, Failure> {
        let unreadable = |error| Failure::new(FailureCode::Disk, format!("cannot read {}: {error}", path.display()));
        let saved = match Cursor::load(&path).map_err(unreadable)? {
            SavedCursor::Missing => Ok(Cursor::at(log.id, log.start)),
            SavedCursor::Damaged => Err("is damaged".to_owned()),
            SavedCursor::Valid(cursor) if cursor.log != log.id => Err(format!("belongs to another {}", log.name)),
            SavedCursor::Valid(cursor) if cursor.batch_end > log.end => Err(format!("is ahead of the {}", log.name)),
            SavedCursor::Valid(cursor) => Ok(cursor),
        };

        let cursor = saved.unwrap_or_else(|problem| {
            let cure = "the sink starts again with the oldest row, so the receiver may get rows twice";
            progress.note(&Failure::new(FailureCode::Disk, format!("{} {problem}; {cure}", path.display())));
            Cursor::at(log.id, log.first)
        });

        let position = Self { cursor, path, progress };
        position.save();
        Ok(position)
    }

    pub(super) fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Notes where the batch in flight ends, so that it gets the same rows after a restart.
    pub(super) fn begin_batch(&mut self, end: Position, rows: usize) {
        self.cursor.batch_end = end;
        if rows > 0 {
            self.save();
        }
    }

    /// Moves past the first rows of that batch.
    pub(super) fn confirm(&mut self, batch: &Batch, rows: usize) {
        let next = if rows < batch.rows() { batch.key(rows).position } else { self.cursor.batch_end };
        let cursor = Cursor::at(self.cursor.log, next);
        if cursor != self.cursor {
            self.cursor = cursor;
            self.save();
        }
    }

    /// If the file cannot be written, the sink continues, and a restart repeats more rows.
    fn save(&self) {
        self.progress.set_cursor(self.cursor.next);
        if let Err(error) = self.cursor.save(&self.path) {
            let message = format!("cannot write {}: {error}; a restart will repeat rows", self.path.display());
            self.progress.note(&Failure::new(FailureCode::Disk, message));
        }
    }
}

pub(super) fn cursor_path(directory: &Path, sink: &str) -> PathBuf {
    directory.join(format!("{sink}.cursor"))
}
