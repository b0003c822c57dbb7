//! Appends blocks to a log, and removes its old segments.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io,
    os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use ring::rand::SystemRandom;

use super::{
    Block, LockedFile, LogError, Repairs,
    files::{open_to_write, segment_path, segment_starts, unless_missing},
    frame::{Frame, FramePositions, write_segment_header},
    head::{HEAD_NAME, Head},
    recovery::recover,
};
use crate::{DiskSpace, SizeLimit};

const SEGMENT_BYTES_MAX: u64 = 256 << 20;
const SEGMENT_AGE_MAX: Duration = Duration::from_secs(3600);

/// Retention removes whole segments, so a small log needs small ones.
const SEGMENTS_MIN: u32 = 8;

/// A smaller log is not what fills a disk, so it stays.
const SMALL_LOG_BYTES: u64 = 128 << 10;

/// How much of a log is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// A segment is removed this long after its last write.
    pub age: Duration,
    /// The oldest segments are removed while all together are larger.
    pub bytes: SizeLimit,
}

/// What a removal of old segments must consider besides the retention.
#[derive(Debug, Clone, Copy, Default)]
pub struct Removal {
    /// The oldest position that a reader still needs. Age and a full disk remove nothing from there on.
    pub needed: Option<u64>,
    /// Whether needed records also stay in a log that is too large.
    pub keeps_excess: bool,
    /// The last write has found no room, so the oldest segment goes early.
    pub is_disk_full: bool,
}

/// A log after the removal of its old segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retained {
    /// The oldest position.
    pub first: u64,
    /// The size of all segments.
    pub bytes: u64,
    /// The size that the log may reach with records that a reader still needs.
    pub bytes_max: u64,
    /// The number of segments that were removed because of [`Retention::age`].
    pub removed_by_age: u64,
    /// The number of segments that were removed because of [`Retention::bytes`].
    pub removed_by_size: u64,
}

/// The only writer of a log. It starts a new segment with its first block, so the segments of earlier runs never change.
#[derive(Debug)]
pub struct SegmentWriter {
    folder: PathBuf,
    retention: Retention,
    segment_bytes_max: u64,
    /// The size of the log at the last removal, if the disk has ever been full. Segments are then a part of this size.
    room: Option<u64>,
    head: Head,
    /// It also holds the lock of the folder.
    head_file: LockedFile,
    first_at_open: u64,
    /// The format of new segments.
    format: u16,
    segment: Option<OpenSegment>,
}

#[derive(Debug)]
struct OpenSegment {
    file: File,
    start: u64,
    /// The synced size.
    bytes: u64,
    created: SystemTime,
    format: u16,
    /// Whether a failed write may have left bytes after the synced ones.
    is_torn: bool,
}

impl SegmentWriter {
    /// Creates or opens a log, locks it, and cuts off an incomplete block at its end.
    ///
    /// # Errors
    /// If the folder is in use, cannot be written, or has a log of a later format.
    pub fn open(folder: &Path, retention: Retention) -> Result<(Self, Repairs), LogError> {
        DirBuilder::new().recursive(true).mode(0o750).create(folder).map_err(LogError::at(folder))?;
        let head_path = folder.join(HEAD_NAME);
        let head_file = open_to_write(&head_path).map_err(LogError::at(&head_path))?;
        let head_file = LockedFile::new(head_file).map_err(|error| match error {
            TryLockError::WouldBlock => LogError::InUse(folder.to_owned()),
            TryLockError::Error(cause) => LogError::at(&head_path)(cause),
        })?;
        let starts = segment_starts(folder)?;
        let saved = Head::read(folder)?;
        let (head, repairs) = match recover(folder, saved, &starts)? {
            Some(recovered) => recovered,
            None => (new_head(&starts).map_err(LogError::at(folder))?, Repairs::default()),
        };
        if starts.last() == Some(&head.segment) && (saved != Some(head) || repairs.cut_bytes > 0) {
            let path = segment_path(folder, head.segment);
            cut_and_sync(&path, repairs.cut_bytes).map_err(LogError::at(&path))?;
        }
        let first_at_open = starts.first().map_or(head.end, |first| head.end.min(*first));
        let segment_bytes_max = SEGMENT_BYTES_MAX.min(retention.bytes.bytes() / u64::from(SEGMENTS_MIN));
        let writer = Self {
            folder: folder.to_owned(),
            retention,
            segment_bytes_max,
            room: None,
            head,
            head_file,
            first_at_open,
            format: super::FORMAT,
            segment: None,
        };
        writer.save_head();
        Ok((writer, repairs))
    }

    /// Puts further blocks into segments whose header tells readers to expect zero and negative prices.
    pub fn require_signs(&mut self) {
        self.format = super::SIGNED_FORMAT;
    }

    /// The random number that tells this log from others.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.head.id
    }

    /// The oldest position when the log was opened.
    #[must_use]
    pub fn first_at_open(&self) -> u64 {
        self.first_at_open
    }

    /// The position after the last synced record.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.head.end
    }

    /// The position that the next record gets.
    #[must_use]
    pub fn next_position(&self) -> u64 {
        self.head.next
    }

    /// Writes blocks and syncs them. Returns the number of written bytes.
    ///
    /// # Errors
    /// If the disk is full or fails. The log is unchanged then, and the call can be repeated.
    pub fn append(&mut self, blocks: &[Block], now: SystemTime) -> Result<u64, LogError> {
        if let Some(older) = self.segment.as_mut().filter(|segment| segment.format < self.format) {
            // This cuts off what a failed write has left.
            older.append(&[]).map_err(LogError::at(&segment_path(&self.folder, older.start)))?;
            self.segment = None;
        }
        self.close_segment_if_due(now);
        let start = self.segment.as_ref().map_or(self.head.end, |segment| segment.start);
        self.write(blocks, start, now).map_err(|cause| LogError::at(&segment_path(&self.folder, start))(cause))
    }

    fn close_segment_if_due(&mut self, now: SystemTime) {
        let part = self.room.map_or(u64::MAX, |room| SMALL_LOG_BYTES.max(room / u64::from(SEGMENTS_MIN)));
        let bytes_max = self.segment_bytes_max.min(part);
        let age_max = SEGMENT_AGE_MAX.min(self.retention.age / SEGMENTS_MIN);
        self.segment.take_if(|segment| {
            let is_old = now.duration_since(segment.created).is_ok_and(|age| age >= age_max);
            let is_removed = segment.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0);
            is_removed || (!segment.is_torn && (is_old || segment.bytes >= bytes_max))
        });
    }

    fn write(&mut self, blocks: &[Block], start: u64, now: SystemTime) -> io::Result<u64> {
        let segment = match &mut self.segment {
            Some(segment) => segment,
            closed => closed.insert(OpenSegment::create(&self.folder, start, self.format, now)?),
        };
        let mut bytes = Vec::new();
        if segment.bytes == 0 {
            write_segment_header(&mut bytes, self.head.id, segment.format);
        }
        let mut head = self.head;
        for block in blocks {
            Frame::write(
                &mut bytes,
                head.id,
                FramePositions { first: head.next, dropped: head.next - head.end },
                block,
            )?;
            head.next += u64::from(block.records);
            head.end = head.next;
        }
        segment.append(&bytes)?;
        self.head = Head { segment: start, offset: segment.bytes, ..head };
        self.save_head();
        Ok(bytes.len() as u64)
    }

    /// Leaves out the next positions. Readers get them as [dropped](super::GapCause::Dropped) when a further block is written.
    pub fn skip(&mut self, records: u64) {
        self.head.next += records;
        self.save_head();
    }

    /// A failure is ignored, because the segments have all records, and the next call writes the whole head again.
    fn save_head(&self) {
        let _ = self.head.write(&self.head_file);
    }

    /// Removes the segments that end before a position. The last segment stays.
    ///
    /// # Errors
    /// If the folder cannot be read, or a segment cannot be removed.
    pub fn remove_before(&mut self, position: u64) -> Result<(), LogError> {
        for pair in segment_starts(&self.folder)?.windows(2).take_while(|pair| pair[1] <= position) {
            let path = segment_path(&self.folder, pair[0]);
            unless_missing(fs::remove_file(&path)).map_err(LogError::at(&path))?;
        }
        Ok(())
    }

    /// Removes the segments that are too old, and the oldest ones while the log is too large.
    ///
    /// # Errors
    /// If the folder cannot be read, or a segment cannot be removed.
    pub fn remove_old(&mut self, removal: Removal, now: SystemTime) -> Result<Retained, LogError> {
        let mut segments = Vec::new();
        for start in segment_starts(&self.folder)? {
            let path = segment_path(&self.folder, start);
            let metadata = unless_missing(fs::metadata(&path)).map_err(LogError::at(&path))?;
            segments.extend(metadata.map(|metadata| (start, path, metadata)));
        }
        let bytes = segments.iter().map(|(.., metadata)| metadata.len()).sum();
        let bytes_max = self.retention.bytes.undelivered_bytes(bytes, DiskSpace::of(&self.folder));
        let mut retained = Retained { first: self.head.end, bytes, bytes_max, ..Retained::default() };

        if removal.is_disk_full || self.room.is_some() {
            self.room = Some(bytes);
        }
        let needs_room = removal.is_disk_full && bytes > SMALL_LOG_BYTES;
        for (index, (start, path, metadata)) in segments.iter().enumerate() {
            let age = metadata.modified().ok().and_then(|written| now.duration_since(written).ok());
            let is_last = index + 1 == segments.len();
            let end = segments.get(index + 1).map_or(self.head.end, |(next, ..)| *next);
            let is_needed = removal.needed.is_some_and(|needed| needed < end);
            let limit = if is_needed { bytes_max } else { self.retention.bytes.bytes() };
            let is_excess = retained.bytes > limit && !is_last && !(is_needed && removal.keeps_excess);
            if !is_needed && age.is_some_and(|age| age >= self.retention.age) {
                retained.removed_by_age += 1;
            } else if is_excess || (needs_room && index == 0 && !is_needed) {
                retained.removed_by_size += 1;
            } else {
                retained.first = *start;
                break;
            }
            if is_last {
                // From now on, only the head knows the id and the position.
                self.head_file.sync_data().map_err(LogError::at(&self.folder))?;
            }
            unless_missing(fs::remove_file(path)).map_err(LogError::at(path))?;
            retained.bytes -= metadata.len();
        }
        // The space of a removed file is free only when it is closed.
        self.close_segment_if_due(now);
        Ok(retained)
    }
}

impl OpenSegment {
    /// A file with this name can be left from a crash. It has no record, because `start` is the end of the log.
    fn create(folder: &Path, start: u64, format: u16, now: SystemTime) -> io::Result<Self> {
        let file = open_to_write(&segment_path(folder, start))?;
        File::open(folder)?.sync_all()?;
        Ok(Self { file, start, bytes: 0, created: now, format, is_torn: true })
    }

    /// After a failed sync, the kernel may have forgotten the bytes. So each attempt writes all of them again.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.is_torn {
            self.file.set_len(self.bytes)?;
        }
        let written = self.file.write_all_at(bytes, self.bytes).and_then(|()| self.file.sync_data());
        if written.is_ok() {
            self.bytes += bytes.len() as u64;
        }
        self.is_torn = written.is_err() && self.file.set_len(self.bytes).is_err();
        written
    }
}

/// Segments without a readable id stay until they expire, and the new log begins after their names.
fn new_head(starts: &[u64]) -> io::Result<Head> {
    let random = ring::rand::generate(&SystemRandom::new()).map_err(|_| io::Error::other("no random bytes"))?;
    let end = starts.last().copied().unwrap_or_default();
    Ok(Head { id: u64::from_le_bytes(random.expose()), end, next: end, ..Head::default() })
}

/// Whole blocks after the saved head may not be synced yet. Readers must not see them before they are.
fn cut_and_sync(path: &Path, cut_bytes: u64) -> io::Result<()> {
    let file = open_to_write(path)?;
    if cut_bytes > 0 {
        file.set_len(file.metadata()?.len().saturating_sub(cut_bytes))?;
    }
    file.sync_data()
}
