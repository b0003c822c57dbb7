//! The file `head`: the id of a log and its synced end.
//!
//! It is overwritten in place after each sync, which also works on a full disk. It is not synced each time, so after a power failure it can be
//! behind the segments, but never ahead of them.

use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path};

use bytes::{Buf as _, BufMut as _};

use super::{
    LogError,
    files::unless_missing,
    frame::{Unreadable, read_at, seal, unseal},
};

pub(super) const HEAD_NAME: &str = "head";

const MAGIC: &[u8] = b"TWHEAD\n";
const BYTES: usize = MAGIC.len() + 5 * size_of::<u64>() + size_of::<u32>();

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Head {
    pub(super) id: u64,
    /// The position after the last synced record.
    pub(super) end: u64,
    /// The position of the next record. The records between `end` and it were dropped.
    pub(super) next: u64,
    /// The start of the segment that was written last.
    pub(super) segment: u64,
    /// The synced size of that segment.
    pub(super) offset: u64,
}

impl Head {
    /// `None` if the file is missing or damaged.
    pub(super) fn read(folder: &Path) -> Result<Option<Self>, LogError> {
        /// A read can overlap with a write of another process.
        const ATTEMPTS: usize = 3;
        let path = folder.join(HEAD_NAME);
        let Some(file) = unless_missing(File::open(&path)).map_err(LogError::at(&path))? else { return Ok(None) };
        for _ in 0..ATTEMPTS {
            if let Some(head) =
                Self::parse(read_at(&file, &mut [0; BYTES], 0, Unreadable::Fail).map_err(LogError::at(&path))?)
            {
                return Ok(Some(head));
            }
        }
        Ok(None)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = unseal(bytes.get(..BYTES)?, MAGIC, 0)?;
        let [id, end, next, segment, offset] = std::array::from_fn(|_| fields.get_u64_le());
        Some(Self { id, end, next, segment, offset })
    }

    pub(super) fn write(&self, file: &File) -> io::Result<()> {
        let mut bytes = MAGIC.to_vec();
        for field in [self.id, self.end, self.next, self.segment, self.offset] {
            bytes.put_u64_le(field);
        }
        seal(&mut bytes, 0, 0);
        file.write_all_at(&bytes, 0)
    }
}
