//! Sorts any number of bars in little memory. Each bar goes into the bucket of its series and its window of time, and the buckets overflow into
//! a temporary file. One bucket is small enough to be sorted in memory.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
};

use bytes::{Buf, BufMut, Bytes};
use tickwire_quotes::{Interval, unstable::TableBar};

/// The length of a window in bars. Their rows have 1 to 3 MB, and a node accepts 8 MiB by default.
pub(super) const WINDOW_BARS: u16 = 20_000;

/// The most bytes of all buckets in memory.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// A bar as it is sent, and its origin.
pub(super) struct SpooledBar {
    pub(super) start: i64,
    /// The index of the file.
    pub(super) file: usize,
    pub(super) line: u64,
    pub(super) row: Bytes,
}

#[derive(Default)]
struct Bucket {
    /// The offsets and lengths of its pieces in the file.
    written: Vec<(u64, usize)>,
    buffered: Vec<u8>,
    bars: u16,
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
    /// Adds a bar of the file with the index `file`. A bucket takes one bar more than its window can have, which proves that the table is invalid.
    pub(super) fn push(&mut self, series: usize, interval: Interval, file: usize, bar: &TableBar) -> io::Result<()> {
        let window = bar.start.div_euclid(interval.micros() * i64::from(WINDOW_BARS));
        let bucket = self.buckets.entry((series, window)).or_default();
        if bucket.bars > WINDOW_BARS {
            return Ok(());
        }
        self.row.clear();
        bar.write_row(interval, &mut self.row);
        let before = bucket.buffered.len();
        bucket.buffered.put_i64(bar.start);
        bucket.buffered.put_u32(u32::try_from(file).map_err(io::Error::other)?);
        bucket.buffered.put_u64(bar.line);
        bucket.buffered.put_u16(u16::try_from(self.row.len()).map_err(io::Error::other)?);
        bucket.buffered.put_slice(&self.row);
        bucket.bars += 1;
        self.buffered_bytes += bucket.buffered.len() - before;
        if self.buffered_bytes > BUFFERED_BYTES_MAX { self.overflow() } else { Ok(()) }
    }

    fn overflow(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(temporary_file()?),
        };
        for bucket in self.buckets.values_mut().filter(|bucket| !bucket.buffered.is_empty()) {
            let piece = std::mem::take(&mut bucket.buffered);
            file.write_all(&piece)?;
            bucket.written.push((self.file_bytes, piece.len()));
            self.file_bytes += piece.len() as u64;
        }
        self.buffered_bytes = 0;
        Ok(())
    }

    /// The bars of a series in the order of time, one window after the other.
    pub(super) fn windows(&self, series: usize) -> impl Iterator<Item = io::Result<Vec<SpooledBar>>> {
        self.buckets.range((series, i64::MIN)..=(series, i64::MAX)).map(|(_, bucket)| self.load(bucket))
    }

    fn load(&self, bucket: &Bucket) -> io::Result<Vec<SpooledBar>> {
        let mut pieces = Vec::new();
        if let Some(file) = &self.file {
            for &(offset, length) in &bucket.written {
                let mut piece = vec![0; length];
                file.read_exact_at(&mut piece, offset)?;
                pieces.push(piece);
            }
        }
        pieces.push(bucket.buffered.clone());
        let mut bars = Vec::with_capacity(bucket.bars.into());
        for mut piece in pieces.into_iter().map(Bytes::from) {
            while piece.has_remaining() {
                let start = piece.get_i64();
                let file = piece.get_u32() as usize;
                let line = piece.get_u64();
                let length = piece.get_u16();
                bars.push(SpooledBar { start, file, line, row: piece.split_to(length.into()) });
            }
        }
        bars.sort_by_key(|bar| bar.start);
        Ok(bars)
    }
}

/// A file without a name, which disappears however the process ends.
fn temporary_file() -> io::Result<File> {
    let name = format!("tickwire-import-{}-{}", std::process::id(), jiff::Timestamp::now().as_nanosecond());
    let path = std::env::temp_dir().join(name);
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}
