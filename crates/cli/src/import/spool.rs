//! Sorts any number of bars in little memory. Each bar goes into the bucket of its series and its window of time, and the buckets overflow into
//! a temporary file. The distinct bars of one bucket are few enough to be sorted in memory.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufWriter, Write},
    os::unix::fs::FileExt,
};

use bytes::{Buf, BufMut, Bytes};
use tickwire_quotes::Interval;

use crate::failure::{Failure, Outcome};

/// The length of a window in bars. Their rows have 1 to 3 MB, and a node accepts 8 MiB by default.
pub(super) const WINDOW_BARS: u16 = 20_000;

/// The most bytes of all buckets in memory.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// The time of a row, and where it is from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    pub(super) start: i64,
    /// The index of the file.
    pub(super) file: usize,
    pub(super) line: u64,
}

/// A bar as it is sent.
pub(super) struct SpooledBar {
    pub(super) origin: Origin,
    /// Empty if the bar was skipped as invalid.
    pub(super) row: Bytes,
}

/// A part of a bucket in the file. The position of the part before follows it, so that the memory does not grow with their number.
#[derive(Default, Clone, Copy)]
struct Piece {
    offset: u64,
    length: u32,
}

impl Piece {
    const LINK_BYTES: usize = size_of::<u64>() + size_of::<u32>();
}

#[derive(Default)]
pub(super) struct Bucket {
    last_written: Piece,
    buffered: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Spool {
    /// By the index of the series and the number of the window.
    buckets: BTreeMap<(usize, i64), Bucket>,
    buffered_bytes: usize,
    file: Option<File>,
    file_bytes: u64,
    row: Vec<u8>,
}

impl Spool {
    /// Adds the row that `write` produces.
    pub(super) fn push(
        &mut self,
        series: usize,
        interval: Interval,
        origin: Origin,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> io::Result<()> {
        let window = origin.start.div_euclid(interval.micros() * i64::from(WINDOW_BARS));
        let bucket = self.buckets.entry((series, window)).or_default();
        self.row.clear();
        write(&mut self.row);
        let before = bucket.buffered.len();
        bucket.buffered.put_i64(origin.start);
        bucket.buffered.put_u32(u32::try_from(origin.file).map_err(io::Error::other)?);
        bucket.buffered.put_u64(origin.line);
        bucket.buffered.put_u16(u16::try_from(self.row.len()).map_err(io::Error::other)?);
        bucket.buffered.put_slice(&self.row);
        self.buffered_bytes += bucket.buffered.len() - before;
        if self.buffered_bytes > BUFFERED_BYTES_MAX { self.overflow() } else { Ok(()) }
    }

    fn overflow(&mut self) -> io::Result<()> {
        let mut file = BufWriter::new(match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile()?),
        });
        for bucket in self.buckets.values_mut().filter(|bucket| !bucket.buffered.is_empty()) {
            let mut bytes = std::mem::take(&mut bucket.buffered);
            let piece = Piece { offset: self.file_bytes, length: bytes.len().try_into().map_err(io::Error::other)? };
            let before = std::mem::replace(&mut bucket.last_written, piece);
            bytes.put_u64(before.offset);
            bytes.put_u32(before.length);
            file.write_all(&bytes)?;
            self.file_bytes += bytes.len() as u64;
        }
        self.buffered_bytes = 0;
        file.flush()
    }

    /// The buckets of a series in the order of time.
    pub(super) fn buckets(&self, series: usize) -> impl Iterator<Item = &Bucket> {
        self.buckets.range((series, i64::MIN)..=(series, i64::MAX)).map(|(_, bucket)| bucket)
    }

    /// Passes the bars of a bucket to `take` in the order in which they were added.
    pub(super) fn read(&self, bucket: &Bucket, mut take: impl FnMut(SpooledBar) -> Outcome) -> Outcome {
        let mut pieces = Vec::new();
        let mut piece = bucket.last_written;
        while piece.length > 0 {
            pieces.push(piece);
            let mut link = self.bytes_at(piece.offset + u64::from(piece.length), Piece::LINK_BYTES)?;
            piece = Piece { offset: link.get_u64(), length: link.get_u32() };
        }
        let written = pieces.iter().rev().map(|piece| self.bytes_at(piece.offset, piece.length as usize));
        for bytes in written.chain([Ok(Bytes::copy_from_slice(&bucket.buffered))]) {
            let mut bytes = &bytes?[..];
            while bytes.has_remaining() {
                let origin = Origin { start: bytes.get_i64(), file: bytes.get_u32() as usize, line: bytes.get_u64() };
                let length = bytes.get_u16();
                // A copy, so that one row does not keep its whole piece in memory.
                take(SpooledBar { origin, row: bytes.copy_to_bytes(length.into()) })?;
            }
        }
        Ok(())
    }

    fn bytes_at(&self, offset: u64, length: usize) -> Result<Bytes, Failure> {
        let mut bytes = vec![0; length];
        let read = self.file.iter().try_for_each(|file| file.read_exact_at(&mut bytes, offset));
        read.map_err(|error| Failure::failed(format!("cannot read the temporary file: {error}")))?;
        Ok(bytes.into())
    }
}
