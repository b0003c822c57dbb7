//! Moves the waiting ticks of a draining node to another one. All calls block on the file system.
//!
//! The successor writes them to a separate log, because the ticks of a log must be in the order of time. It reads this
//! inherited log like its main one, and deletes it when all its ticks are published.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use tickwire_market::{Delays, TickRecorder as _};
use tickwire_sinks::log::{
    LogError, LogRead, LogReader, Position, TickLog, Unreadable,
    block::{Block, BlockEncoder, TICKS_MAX, decode},
};

use super::records::delay_of;

/// The directory of the inherited logs, within that of the main log.
const DIRECTORY: &str = "inherited";

/// Reads the ticks of a log that are not published yet.
#[derive(Debug)]
pub struct WaitingTicks {
    delays: Delays,
    /// The first unpublished position of each delay.
    cursors: BTreeMap<Duration, Position>,
    reader: LogReader,
    encoder: BlockEncoder,
    read_us: i64,
    has_hole: bool,
}

impl WaitingTicks {
    /// Begins at the cursors of the delays.
    #[must_use]
    pub fn new(log: &TickLog, delays: Delays, cursors: BTreeMap<Duration, Position>) -> Self {
        let mut reader = log.reader(cursors.values().copied().min().unwrap_or_else(|| log.end())).with_all_ticks();
        reader.set_unreadable(Unreadable::Skip);
        Self { delays, cursors, reader, encoder: BlockEncoder::default(), read_us: i64::MIN, has_hole: false }
    }

    /// The position after the ticks that were returned.
    #[must_use]
    pub fn position(&self) -> Position {
        self.reader.position()
    }

    /// No tick after [`position`](Self::position) was accepted before this time.
    #[must_use]
    pub fn read_us(&self) -> i64 {
        self.read_us
    }

    /// Whether some of the waiting ticks were missing from the log.
    #[must_use]
    pub fn has_hole(&self) -> bool {
        self.has_hole
    }

    /// The next ticks. `None` at the end of the log.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn next_block(&mut self) -> Result<Option<Block>, LogError> {
        let mut waiting = Vec::new();
        while waiting.len() < TICKS_MAX {
            let (first, ticks) = match self.reader.read(TICKS_MAX - waiting.len(), Position::MAX)? {
                LogRead::Ticks { first, ticks } => (first, ticks),
                LogRead::Gap(_) => {
                    self.has_hole = true;
                    continue;
                }
                LogRead::End => break,
            };

            for (position, tick) in (first..).zip(ticks) {
                self.read_us = self.read_us.max(tick.accepted_us);
                let cursor = delay_of(&self.delays, &tick).and_then(|delay| self.cursors.get(&delay));
                if cursor.is_some_and(|cursor| *cursor <= position) {
                    waiting.push(tick);
                }
            }
        }
        Ok((!waiting.is_empty()).then(|| self.encoder.encode(&waiting)))
    }
}

/// Identifies an inherited log. The name of its directory has both fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inheritance {
    /// The random number of the handover.
    pub id: u64,
    /// How far the successor's clock was ahead of the clock of the node that accepted the ticks. They wait this much
    /// longer.
    pub lead_us: u64,
}

impl Inheritance {
    /// Finds the inherited logs that an earlier run of the node has left.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn saved(main: &TickLog) -> Result<Vec<Self>, LogError> {
        let directory = main.directory().join(DIRECTORY);
        if !directory.exists() {
            return Ok(Vec::new());
        }
        let entries = fs::read_dir(&directory).map_err(LogError::at(&directory))?;
        Ok(entries.flatten().filter_map(|entry| Self::parse(entry.file_name().to_str()?)).collect())
    }

    /// Opens or creates the log.
    ///
    /// # Errors
    /// If the directory cannot be used.
    pub fn open(self, main: &TickLog) -> Result<TickLog, LogError> {
        main.open_beside(self.directory(main.directory()))
    }

    /// Closes the log and deletes it.
    ///
    /// # Errors
    /// If the directory cannot be deleted.
    pub fn remove(log: &TickLog) -> Result<(), LogError> {
        log.close();
        fs::remove_dir_all(log.directory()).map_err(LogError::at(log.directory()))
    }

    /// Gives the log a block that begins at a position, unless it has that already. Returns `false` if the block cannot
    /// be read, or does not follow the earlier ones.
    #[must_use]
    pub fn append(log: &TickLog, position: Position, block: &Block) -> bool {
        if block.records == 0 || position != log.recorded() {
            return position + Position::from(block.records) <= log.recorded();
        }

        let Some(ticks) = decode(block) else {
            return false;
        };
        log.record(ticks);
        true
    }

    fn directory(self, main: &Path) -> PathBuf {
        main.join(DIRECTORY).join(format!("{:016x}+{}", self.id, self.lead_us))
    }

    fn parse(name: &str) -> Option<Self> {
        let (id, lead_us) = name.split_once('+')?;
        Some(Self { id: u64::from_str_radix(id, 16).ok()?, lead_us: lead_us.parse().ok()? })
    }
}
