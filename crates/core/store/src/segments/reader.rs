//! Reads the blocks of a log in order, and finds its gaps.

use std::path::{Path, PathBuf};

use super::{
    Block, GapCause, LogError,
    files::{segment_path, segment_starts},
    frame::{FIRST_OFFSET, Frame, SegmentFile, Unreadable},
    head::Head,
    recovery::recover,
};

/// The positions that a log has at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogExtent {
    /// The id of the log.
    pub id: u64,
    /// The first position of each segment, in order.
    pub segments: Vec<u64>,
    /// The position after the last synced record.
    pub end: u64,
}

impl LogExtent {
    /// Looks at a log without a change or a lock. Its writer may be running.
    ///
    /// # Errors
    /// If the folder cannot be read or has no log.
    pub fn of(folder: &Path) -> Result<Self, LogError> {
        let saved = Head::read(folder)?;
        let segments = segment_starts(folder)?;
        let head = match saved {
            Some(head) => head,
            None => recover(folder, None, &segments)?.ok_or_else(|| LogError::NoLog(folder.to_owned()))?.0,
        };
        Ok(Self { id: head.id, segments, end: head.end })
    }
}

/// The content of a log at a position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlockRead {
    /// The block that has the position.
    Block {
        /// The position of its first record.
        first: u64,
        /// Its records.
        block: Block,
    },
    /// Records are missing from the position on.
    Gap {
        /// The position after the last of them.
        end: u64,
        /// The reason.
        cause: GapCause,
    },
}

/// Reads a log forwards. It keeps no file open, so a reader that pauses does not hold the space of a removed segment.
#[derive(Debug)]
pub struct BlockReader {
    folder: PathBuf,
    id: u64,
    /// The segment that was read last.
    segment: Option<u64>,
    /// The place of its next frame.
    offset: u64,
    unreadable: Unreadable,
}

impl BlockReader {
    /// Creates a reader for the log with this id.
    #[must_use]
    pub fn new(folder: &Path, id: u64) -> Self {
        Self { folder: folder.to_owned(), id, segment: None, offset: FIRST_OFFSET, unreadable: Unreadable::Fail }
    }

    /// Sets the reaction to a read error of the disk. At first, it is [`Unreadable::Fail`].
    pub fn set_unreadable(&mut self, unreadable: Unreadable) {
        self.unreadable = unreadable;
    }

    /// Reads at the start of a range of synced positions, which must not be empty. It must not start before the end of the last result.
    ///
    /// # Errors
    /// If a file cannot be read or has a later format. The call can be repeated.
    pub fn read(&mut self, wanted: std::ops::Range<u64>) -> Result<BlockRead, LogError> {
        let gap = |end: Option<u64>, cause| BlockRead::Gap { end: end.unwrap_or(u64::MAX).min(wanted.end), cause };
        loop {
            let file = self.segment.map(|start| SegmentFile::open(&segment_path(&self.folder, start), self.unreadable));
            if let Some(file) = file.transpose()?.flatten()
                && let Some(frame) = self.find_frame(&file, wanted.start)?
            {
                let first_dropped = frame.first.saturating_sub(frame.dropped);
                if wanted.start < first_dropped {
                    return Ok(gap(Some(first_dropped), GapCause::Damaged));
                }
                if wanted.start < frame.first {
                    return Ok(gap(Some(frame.first), GapCause::Dropped));
                }
                return Ok(match file.block(self.id, &frame)? {
                    Some(block) => {
                        self.offset = frame.next_offset();
                        BlockRead::Block { first: frame.first, block }
                    }
                    None => gap(Some(frame.end()), GapCause::Damaged),
                });
            }
            let starts = segment_starts(&self.folder)?;
            let (earlier, later) = starts.split_at(starts.partition_point(|start| *start <= wanted.start));
            match earlier.last().copied() {
                None => return Ok(gap(later.first().copied(), GapCause::Expired)),
                same if same == self.segment => return Ok(gap(later.first().copied(), GapCause::Damaged)),
                other => self.segment = other,
            }
            self.offset = FIRST_OFFSET;
        }
    }

    /// The first frame that ends after the position.
    fn find_frame(&mut self, file: &SegmentFile, position: u64) -> Result<Option<Frame>, LogError> {
        while let Some(frame) = file.frame_from(self.id, self.offset)? {
            if frame.end() > position {
                self.offset = frame.offset;
                return Ok(Some(frame));
            }
            self.offset = frame.next_offset();
        }
        Ok(None)
    }
}
