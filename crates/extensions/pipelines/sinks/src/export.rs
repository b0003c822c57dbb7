//! Converts a tick log to Parquet files, for `tickwire export`.
//!
//! The ticks of an hour form a *part*. A part becomes one file of quotes and one of trades, which are named after the
//! log and the first position. After each part, a small file in the target directory gets the next position. So a
//! further call continues there, and a call after a crash replaces the files of the unfinished part.

mod file;
mod part;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use tickwire_store::segments::LockedFile;

use self::{file::Table, part::Part};
use crate::{
    atomic_file::write_atomically,
    log::{
        Gap, LogDirectory, LogError, LogRead, Position,
        runs::{RUNS_FILE, Runs},
    },
};

/// The directory of the positions, inside the target directory. Query engines ignore hidden directories.
const POSITIONS_DIRECTORY: &str = ".positions";

/// An export cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] LogError),
    /// Another process exports the same log to the same directory.
    #[error("another export of this log to {} is running", .0.display())]
    Running(PathBuf),
    /// The file with the position of the last export was changed.
    #[error("{} does not contain a position; remove it and the files of its log to export them again", .0.display())]
    InvalidPosition(PathBuf),
    /// The last export has read more ticks than the log has now, so new ticks would be mistaken for exported ones.
    #[error("the log ends before the position in {}, perhaps because it was restored from a backup; export it to another directory", .0.display())]
    LogIsShorter(PathBuf),
}

/// The result of an export.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Exported {
    /// The number of rows with quotes.
    pub quotes: u64,
    /// The number of rows with trades.
    pub trades: u64,
    /// The written files.
    pub files: Vec<PathBuf>,
    /// The ticks that the log did not have.
    pub gaps: Vec<Gap>,
}

/// The export of the ticks of a log that a directory does not have yet.
#[derive(Debug)]
pub struct Export {
    log: LogDirectory,
    target: PathBuf,
    position_file: PathBuf,
    start: Position,
    /// `None` unless the log was restored from a backup. The names of new files then include the id of their run, so
    /// that they do not replace earlier files.
    runs: Option<Runs>,
    _lock: LockedFile,
}

impl Export {
    /// Finds the end of the last export.
    ///
    /// # Errors
    /// If the target directory cannot be written, or another export uses it for this log.
    pub fn open(log: LogDirectory, target: &Path) -> Result<Self, ExportError> {
        let positions = target.join(POSITIONS_DIRECTORY);
        fs::create_dir_all(&positions).map_err(LogError::at(target))?;
        let position_file = positions.join(log.id().to_string());
        let lock_path = position_file.with_extension("lock");
        let lock = File::create(&lock_path).map_err(LogError::at(&lock_path))?;
        let lock = LockedFile::new(lock).map_err(|error| match error {
            TryLockError::WouldBlock => ExportError::Running(target.to_owned()),
            TryLockError::Error(cause) => LogError::at(&lock_path)(cause).into(),
        })?;
        let mut start = match fs::read_to_string(&position_file) {
            Ok(text) => text.trim().parse().map_err(|_| ExportError::InvalidPosition(position_file.clone()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => log.positions().start,
            Err(error) => return Err(LogError::at(&position_file)(error).into()),
        };
        let runs = Runs::load(&log.path().join(RUNS_FILE))?.unwrap_or_default();
        let runs_file = position_file.with_extension(RUNS_FILE);
        let restored_file = position_file.with_extension("restored");
        let known = Runs::load(&runs_file)?;
        if let Some(first) = known.as_ref().and_then(|known| runs.first_after(known)).filter(|first| *first < start) {
            write_atomically(&restored_file, |_| Ok(()))?;
            save_position(&position_file, first)?;
            start = first;
        }
        if start > log.positions().end {
            return Err(ExportError::LogIsShorter(position_file));
        }
        if known.as_ref() != Some(&runs) {
            runs.save(&runs_file)?;
        }
        let runs = restored_file.exists().then_some(runs);
        Ok(Self { runs, log, target: target.to_owned(), position_file, start, _lock: lock })
    }

    /// The number of positions that [`run`](Self::run) reads.
    #[must_use]
    pub fn remaining(&self) -> u64 {
        self.log.positions().end.saturating_sub(self.start)
    }

    /// Writes the files. `advance` gets the number of positions that were read since its last call. `warn` gets each
    /// gap before the export saves its position, because no later export would find the gap again.
    ///
    /// # Errors
    /// If the log cannot be read or a file cannot be written. Finished files stay.
    pub fn run(self, mut advance: impl FnMut(u64), mut warn: impl FnMut(&Gap)) -> Result<Exported, ExportError> {
        let mut exported = Exported::default();
        let mut reader = self.log.reader(self.start);
        let mut part: Option<Part> = None;
        let mut gaps = Vec::new();
        loop {
            let before = reader.position();
            match reader.read(usize::MAX, Position::MAX)? {
                LogRead::Ticks { first, ticks } => {
                    for (tick, position) in ticks
                        .into_iter()
                        .zip(first..)
                        .filter(|(tick, _)| tick.symbol.as_str() != crate::CHECK_SYMBOL && !tick.is_copy())
                    {
                        if let Some(full) = part.take_if(|part| !part.takes(&tick)) {
                            exported.gaps.extend(gaps.drain(..).inspect(&mut warn));
                            self.finish(Some(full), position, &mut exported)?;
                        }
                        part.get_or_insert_with(|| Part::new(position, &tick)).push(tick);
                    }
                }
                LogRead::Gap(gap) => add_gap(&mut gaps, gap),
                LogRead::End => break,
            }
            advance(reader.position() - before);
        }
        exported.gaps.extend(gaps.into_iter().inspect(warn));
        self.finish(part, reader.position(), &mut exported)?;
        Ok(exported)
    }

    /// Writes the files of a part, and then the position after it.
    fn finish(&self, part: Option<Part>, end: Position, exported: &mut Exported) -> Result<(), LogError> {
        if let Some(mut part) = part {
            let run = self
                .runs
                .as_ref()
                .and_then(|runs| runs.of(part.first))
                .map(|run| format!("-{run}"))
                .unwrap_or_default();
            let name = format!("{}/{}-{:020}{run}.parquet", part.day(), self.log.id(), part.first);
            for (table, rows) in [(Table::Quotes, &mut exported.quotes), (Table::Trades, &mut exported.trades)] {
                let mut ticks = part.take_sorted(table).inspect(|_| *rows += 1).peekable();
                if ticks.peek().is_some() {
                    let path = self.target.join(table.name()).join(&name);
                    write_atomically(&path, |file| table.write(file, ticks).map_err(io::Error::other))?;
                    exported.files.push(path);
                }
            }
        }
        save_position(&self.position_file, end)
    }
}

fn save_position(path: &Path, next: Position) -> Result<(), LogError> {
    write_atomically(path, |mut file| io::Write::write_all(&mut file, format!("{next}\n").as_bytes()))
}

fn add_gap(gaps: &mut Vec<Gap>, gap: Gap) {
    let continues = |last: &&mut Gap| last.end == gap.start && last.cause == gap.cause;
    match gaps.last_mut().filter(continues) {
        Some(last) => last.end = gap.end,
        None => gaps.push(gap),
    }
}
