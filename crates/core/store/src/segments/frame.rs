//! The bytes of a segment: its header, and the frames around its blocks. Numbers are little-endian.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use bytes::{Buf as _, BufMut as _};

use super::{Block, LogError, SIGNED_FORMAT, files::unless_missing};

const SEGMENT_MAGIC: &[u8] = b"TWTICKS\n";
const FRAME_MAGIC: &[u8] = b"TWBK";

const SEGMENT_HEADER_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 36;

/// The place of the first frame in a segment.
pub(super) const FIRST_OFFSET: u64 = SEGMENT_HEADER_BYTES as u64;

/// The search for a frame after damage reads this much at a time.
const SEARCH_BYTES: usize = 64 << 10;

/// The kernel reads whole pages, or fails with this error.
const PAGE_BYTES: usize = 4 << 10;
const EIO: i32 = 5;

fn checksum(salt: u64, bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(&salt.to_le_bytes());
    crc.update(bytes);
    crc.sum()
}

/// Appends the checksum of the bytes from `start` on.
pub(super) fn seal(out: &mut Vec<u8>, start: usize, salt: u64) {
    out.put_u32_le(checksum(salt, &out[start..]));
}

/// The bytes between the magic and the checksum, if both are right.
pub(super) fn unseal<'a>(bytes: &'a [u8], magic: &[u8], salt: u64) -> Option<&'a [u8]> {
    let (sealed, sum) = bytes.split_last_chunk()?;
    sealed.strip_prefix(magic).filter(|_| checksum(salt, sealed) == u32::from_le_bytes(*sum))
}

/// The reaction to a part of a file that the disk cannot read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unreadable {
    /// The call fails, and can be repeated.
    Fail,
    /// Its blocks count as damaged.
    Skip,
}

/// Reads until the buffer is full or the file ends. Skipped pages are zeros, which no checksum accepts.
pub(super) fn read_at<'a>(
    file: &impl FileExt,
    buffer: &'a mut [u8],
    offset: u64,
    unreadable: Unreadable,
) -> io::Result<&'a [u8]> {
    let mut filled = 0;
    while filled < buffer.len() {
        let place = offset + filled as u64;
        match file.read_at(&mut buffer[filled..], place) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.raw_os_error() == Some(EIO) && unreadable == Unreadable::Skip => {
                let in_page = usize::try_from(place % PAGE_BYTES as u64).expect("it is less than a page");
                let end = buffer.len().min(filled + PAGE_BYTES - in_page);
                buffer[filled..end].fill(0);
                filled = end;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(&buffer[..filled])
}

pub(super) fn write_segment_header(out: &mut Vec<u8>, id: u64, format: u16) {
    let start = out.len();
    out.put_slice(SEGMENT_MAGIC);
    out.put_u16_le(format);
    // The oldest format whose readers understand the segment.
    out.put_u16_le(format);
    out.put_u64_le(id);
    seal(out, start, 0);
}

/// The header of a block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frame {
    /// Its place in the segment.
    pub(super) offset: u64,
    /// The position of the first record.
    pub(super) first: u64,
    /// The number of records directly before it that were never written.
    pub(super) dropped: u64,
    records: u32,
    payload_bytes: u32,
    payload_checksum: u32,
}

impl Frame {
    /// Appends a block with its header. The id of the log is a part of the checksum, so text from users inside a block cannot pass for a frame.
    pub(super) fn write(out: &mut Vec<u8>, id: u64, positions: FramePositions, block: &Block) -> io::Result<()> {
        let start = out.len();
        out.put_slice(FRAME_MAGIC);
        out.put_u64_le(positions.first);
        out.put_u64_le(positions.dropped);
        out.put_u32_le(block.records);
        out.put_u32_le(block.payload.len().try_into().map_err(io::Error::other)?);
        out.put_u32_le(checksum(id, &block.payload));
        seal(out, start, id);
        out.put_slice(&block.payload);
        Ok(())
    }

    fn parse(bytes: &[u8], id: u64, offset: u64) -> Option<Self> {
        let mut fields = unseal(bytes.get(..FRAME_HEADER_BYTES)?, FRAME_MAGIC, id)?;
        Some(Self {
            offset,
            first: fields.get_u64_le(),
            dropped: fields.get_u64_le(),
            records: fields.get_u32_le(),
            payload_bytes: fields.get_u32_le(),
            payload_checksum: fields.get_u32_le(),
        })
    }

    /// The position after the last record.
    pub(super) fn end(&self) -> u64 {
        self.first.saturating_add(self.records.into())
    }

    /// The place of the next frame.
    pub(super) fn next_offset(&self) -> u64 {
        self.offset + FRAME_HEADER_BYTES as u64 + u64::from(self.payload_bytes)
    }
}

/// The fields of [`Frame`] with the same names.
#[derive(Debug, Clone, Copy)]
pub(super) struct FramePositions {
    pub(super) first: u64,
    pub(super) dropped: u64,
}

/// A segment that is open for reading.
#[derive(Debug)]
pub(super) struct SegmentFile {
    file: File,
    unreadable: Unreadable,
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    /// The id of its log. `None` if the header is damaged, which does not affect the blocks.
    pub(super) id: Option<u64>,
}

impl SegmentFile {
    /// `None` if the segment was removed.
    pub(super) fn open(path: &Path, unreadable: Unreadable) -> Result<Option<Self>, LogError> {
        let failed = LogError::at(path);
        let Some(file) = unless_missing(File::open(path)).map_err(failed)? else { return Ok(None) };
        let mut buffer = [0; SEGMENT_HEADER_BYTES];
        let header = read_at(&file, &mut buffer, 0, unreadable).map_err(failed)?;
        let mut id = None;
        if let Some(mut fields) = header.get(..SEGMENT_HEADER_BYTES).and_then(|it| unseal(it, SEGMENT_MAGIC, 0)) {
            let _written_format = fields.get_u16_le();
            let needed = fields.get_u16_le();
            if needed > SIGNED_FORMAT {
                return Err(LogError::NewerFormat { path: path.to_owned(), needed });
            }
            id = Some(fields.get_u64_le());
        }
        let bytes = file.metadata().map_err(failed)?.len();
        Ok(Some(Self { file, unreadable, path: path.to_owned(), bytes, id }))
    }

    /// The first intact header at or after the offset.
    pub(super) fn frame_from(&self, id: u64, mut offset: u64) -> Result<Option<Frame>, LogError> {
        let failed = LogError::at(&self.path);
        let mut header = [0; FRAME_HEADER_BYTES];
        let header = read_at(&self.file, &mut header, offset, self.unreadable).map_err(failed)?;
        if let Some(frame) = Frame::parse(header, id, offset) {
            return Ok(Some(frame));
        }
        while offset < self.bytes {
            let mut buffer = vec![0; SEARCH_BYTES + FRAME_HEADER_BYTES];
            let bytes = read_at(&self.file, &mut buffer, offset, self.unreadable).map_err(failed)?;
            let mut places = bytes.windows(FRAME_HEADER_BYTES).zip(offset..);
            if let Some(frame) = places.find_map(|(header, offset)| Frame::parse(header, id, offset)) {
                return Ok(Some(frame));
            }
            offset += SEARCH_BYTES as u64;
        }
        Ok(None)
    }

    /// The block of a frame. `None` if it is incomplete or damaged.
    pub(super) fn block(&self, id: u64, frame: &Frame) -> Result<Option<Block>, LogError> {
        if frame.next_offset() > self.bytes {
            return Ok(None);
        }
        let mut payload = vec![0; frame.payload_bytes as usize];
        let offset = frame.offset + FRAME_HEADER_BYTES as u64;
        let read = read_at(&self.file, &mut payload, offset, self.unreadable).map_err(LogError::at(&self.path))?;
        let is_intact = checksum(id, read) == frame.payload_checksum;
        Ok(is_intact.then_some(Block { records: frame.records, payload }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of ones whose second page is bad.
    struct BadPage;

    impl FileExt for BadPage {
        fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
            let length = match usize::try_from(offset).unwrap() {
                before @ ..PAGE_BYTES => buffer.len().min(PAGE_BYTES - before),
                within if within < 2 * PAGE_BYTES => return Err(io::Error::from_raw_os_error(EIO)),
                _ => buffer.len(),
            };
            buffer[..length].fill(1);
            Ok(length)
        }

        fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
            Err(io::ErrorKind::ReadOnlyFilesystem.into())
        }
    }

    #[test]
    fn only_the_unreadable_page_is_skipped() {
        let mut buffer = [7; PAGE_BYTES + 20];
        assert!(read_at(&BadPage, &mut buffer, 4_086, Unreadable::Fail).is_err());
        let read = read_at(&BadPage, &mut buffer, 4_086, Unreadable::Skip).unwrap();
        assert_eq!(read, [&[1; 10][..], &[0; PAGE_BYTES], &[1; 10]].concat());
    }
}
