//! Moves the waiting ticks of a draining node to another one. All calls block on the file system.
//!
//! The heir writes them to a log of their own, because a log must have the order of time. It reads this log like its
//! main one, and deletes it at its end.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use tickwire_market::{Delays, TickRecorder as _};

use super::records::delay_of;
use crate::log::{
    LogError, LogRead, LogReader, Position, TickLog, Unreadable,
    block::{Block, BlockEncoder, TICKS_MAX, decode_with_auctions},
};

/// The folder of these logs, within that of the main one.
const FOLDER: &str = "inherited";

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

    /// The time before which no later tick was accepted.
    #[must_use]
    pub fn read_us(&self) -> i64 {
        self.read_us
    }

    /// Whether the log has lacked some of them.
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
        let mut auctions = Vec::new();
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
                    auctions.extend(self.reader.auction_at(position).map(|auction| (waiting.len(), auction)));
                    waiting.push(tick);
                }
            }
        }
        Ok((!waiting.is_empty()).then(|| self.encoder.encode_with_auctions(&waiting, auctions.into_iter())))
    }
}

/// What an heir must know about a log that it has got. It is also the name of the folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inheritance {
    /// The random number of the handover.
    pub id: u64,
    /// How far the heir's clock was ahead of the one that has accepted the ticks. They wait this much longer.
    pub lead_us: u64,
}

impl Inheritance {
    /// Those that an earlier run of the node has left beside its main log.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub fn saved(main: &TickLog) -> Result<Vec<Self>, LogError> {
        let folder = main.folder().join(FOLDER);
        if !folder.exists() {
            return Ok(Vec::new());
        }
        let entries = fs::read_dir(&folder).map_err(LogError::at(&folder))?;
        Ok(entries.flatten().filter_map(|entry| Self::parse(entry.file_name().to_str()?)).collect())
    }

    /// Opens or creates the log.
    ///
    /// # Errors
    /// If the folder cannot be used.
    pub fn open(self, main: &TickLog) -> Result<TickLog, LogError> {
        main.open_beside(self.folder(main.folder()))
    }

    /// Closes the log and deletes it.
    ///
    /// # Errors
    /// If the folder cannot be deleted.
    pub fn remove(log: &TickLog) -> Result<(), LogError> {
        log.close();
        fs::remove_dir_all(log.folder()).map_err(LogError::at(log.folder()))
    }

    /// Gives the log a block that begins at a position, unless it has that already. Returns `false` if the block cannot
    /// be read, or does not follow the earlier ones.
    #[must_use]
    pub fn append(log: &TickLog, position: Position, block: &Block) -> bool {
        if block.records == 0 || position != log.recorded() {
            return position + Position::from(block.records) <= log.recorded();
        }

        let mut auctions = Vec::new();
        let Some(ticks) = decode_with_auctions(block, |index, auction| auctions.push((index, auction))) else {
            return false;
        };
        log.record_with_auctions(ticks, &auctions);
        true
    }

    fn folder(self, main: &Path) -> PathBuf {
        main.join(FOLDER).join(format!("{:016x}+{}", self.id, self.lead_us))
    }

    fn parse(name: &str) -> Option<Self> {
        let (id, lead_us) = name.split_once('+')?;
        Some(Self { id: u64::from_str_radix(id, 16).ok()?, lead_us: lead_us.parse().ok()? })
    }
}
