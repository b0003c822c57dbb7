//! Reads the ticks of a log in order.

use std::{collections::VecDeque, fmt, path::Path};

use tickwire_market::Tick;
use tickwire_store::segments::{BlockRead, BlockReader};
use tokio::sync::watch;

use super::{GapCause, LogError, LogStatus, Position, Unreadable, block};

/// Positions whose ticks the log does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The first of them.
    pub start: Position,
    /// The position after the last of them.
    pub end: Position,
    /// The reason.
    pub cause: GapCause,
}

impl Gap {
    /// The number of missing ticks.
    #[must_use]
    pub fn ticks(&self) -> u64 {
        self.end - self.start
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ticks from position {} are missing: {}", self.ticks(), self.start, self.cause.as_str())
    }
}

/// The result of [`LogReader::read`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogRead {
    /// At least one tick.
    Ticks {
        /// The position of the first tick. The others follow without a gap.
        first: Position,
        /// The ticks.
        ticks: Vec<Tick>,
    },
    /// The reader has skipped missing ticks.
    Gap(Gap),
    /// There is nothing more to read at the moment.
    End,
}

/// Reads a log forwards. It holds the ticks of at most one block.
#[derive(Debug)]
pub struct LogReader {
    blocks: BlockReader,
    status: watch::Receiver<LogStatus>,
    position: Position,
    /// The rest of the last block, from `position` on.
    decoded: VecDeque<Tick>,
    reads_all: bool,
}

impl LogReader {
    pub(super) fn new(directory: &Path, status: watch::Receiver<LogStatus>, position: Position) -> Self {
        let blocks = BlockReader::new(directory, status.borrow().id.0);
        Self { blocks, status, position, decoded: VecDeque::new(), reads_all: false }
    }

    /// Also returns the [ticks without prices](Tick::is_without_prices). Other readers skip their positions.
    #[must_use]
    pub fn with_all_ticks(self) -> Self {
        Self { reads_all: true, ..self }
    }

    /// Sets the reaction to a read error of the disk.
    pub fn set_unreadable(&mut self, unreadable: Unreadable) {
        self.blocks.set_unreadable(unreadable);
    }

    /// The position of the next tick.
    #[must_use]
    pub fn position(&self) -> Position {
        self.position
    }

    /// Reads up to `ticks_max` ticks before the position `until`, and stops at the end of a block or before a tick
    /// without prices. This blocks on the file system.
    ///
    /// # Errors
    /// If a segment cannot be read. The call can be repeated.
    pub fn read(&mut self, ticks_max: usize, until: Position) -> Result<LogRead, LogError> {
        let until = until.min(self.status.borrow().end);
        let reads_all = self.reads_all;
        let is_skipped = |tick: &Tick| !reads_all && tick.is_without_prices();
        loop {
            if self.position >= until {
                return Ok(LogRead::End);
            }
            if self.decoded.is_empty()
                && let Some(gap) = self.decode_next(until)?
            {
                self.position = gap.end;
                return Ok(LogRead::Gap(gap));
            }
            if self.decoded.pop_front_if(|tick| is_skipped(tick)).is_none() {
                break;
            }
            self.position += 1;
        }
        let start = self.position;
        let count = self.decoded.len().min(ticks_max.max(1)).min(usize::try_from(until - start).unwrap_or(usize::MAX));
        let count = self.decoded.iter().take(count).position(is_skipped).unwrap_or(count);
        let ticks = if count == self.decoded.len() {
            std::mem::take(&mut self.decoded).into()
        } else {
            self.decoded.drain(..count).collect()
        };
        self.position += count as u64;
        Ok(LogRead::Ticks { first: start, ticks })
    }

    /// Fills `decoded`, or returns the gap at the current position.
    fn decode_next(&mut self, until: Position) -> Result<Option<Gap>, LogError> {
        let start = self.position;
        let (first, block) = match self.blocks.read(start..until)? {
            BlockRead::Gap { end, cause } => return Ok(Some(Gap { start, end, cause })),
            BlockRead::Block { first, block } => (first, block),
        };
        let Some(mut ticks) = block::decode(&block) else {
            let end = until.min(first.saturating_add(block.records.into()));
            return Ok(Some(Gap { start, end, cause: GapCause::Damaged }));
        };
        ticks.drain(..usize::try_from(start - first).expect("the block has the position"));
        self.decoded = ticks.into();
        Ok(None)
    }
}
