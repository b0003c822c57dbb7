//! The file `runs`: a random id for the ticks of each start of the node.
//!
//! A log that is restored from a backup uses positions again that other ticks have had. The id of their run tells such
//! ticks apart.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    io::{self, Write as _},
    ops::Range,
    path::Path,
};

use super::{LogError, LogId, Position};
use crate::atomic_file::write_atomically;

pub(crate) const RUNS_FILE: &str = "runs";

/// The id of each run by its first position. The first run has the id of the log, and is not listed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Runs(BTreeMap<Position, LogId>);

impl Runs {
    /// `None` without the file. The ticks of a damaged line count for the run before it.
    pub(crate) fn load(path: &Path) -> Result<Option<Self>, LogError> {
        let parse = |line: &str| {
            let (first, id) = line.split_once(' ')?;
            Some((first.parse().ok()?, LogId(u64::from_str_radix(id, 16).ok()?)))
        };
        match fs::read(path) {
            Ok(bytes) => Ok(Some(Self(String::from_utf8_lossy(&bytes).lines().filter_map(parse).collect()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(LogError::at(path)(error)),
        }
    }

    pub(crate) fn save(&self, path: &Path) -> Result<(), LogError> {
        let mut text = String::new();
        for (first, id) in &self.0 {
            let _ = writeln!(text, "{first} {id}");
        }
        write_atomically(path, |mut file| file.write_all(text.as_bytes()))
    }

    /// Begins a run at the end of a log with these positions, and forgets the runs without ticks.
    pub(super) fn begin(directory: &Path, positions: Range<Position>) -> Result<Self, LogError> {
        let path = directory.join(RUNS_FILE);
        let mut runs = Self::load(&path)?.unwrap_or_default();
        let oldest = runs.0.range(..=positions.start).next_back().map_or(0, |(first, _)| *first);
        runs.0.retain(|first, _| (oldest..positions.end).contains(first));
        runs.0.insert(positions.end, LogId(fastrand::u64(..)));
        // A node must be able to start on a full disk, because only its running sinks can make room.
        if let Err(error) = runs.save(&path) {
            tracing::warn!(%error, "cannot note this start in the tick log; after a crash, sinks can repeat a batch under a new token");
        }
        Ok(runs)
    }

    pub(crate) fn of(&self, position: Position) -> Option<LogId> {
        self.0.range(..=position).next_back().map(|(_, id)| *id)
    }

    /// Where the runs begin that were added since an earlier list.
    #[cfg(feature = "parquet")]
    pub(crate) fn first_after(&self, earlier: &Self) -> Option<Position> {
        let added = self.0.iter().rev().take_while(|(first, id)| earlier.0.get(first) != Some(id));
        added.last().map(|(first, _)| *first)
    }
}
