//! Verifies each page on its way from the disk to redb, which compares checksums only when it repairs a file.
//!
//! Either redb has written a page since it opened the file, and must get the same bytes back. Or the page belongs to
//! the commit that it opened. Then redb has found it through its parent in that commit, which named its checksum. So
//! damage reaches neither a reader nor a commit, which would copy it to a new page with a valid checksum.

use std::{
    io::{self, ErrorKind},
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    header::{BLOCK_BYTES, Header},
    page::{Link, Page, Shape},
    reader::{FileReader, wrong_checksum},
};

/// A file whose damaged pages cannot be read.
#[derive(Debug)]
pub(super) struct VerifiedFile {
    file: Box<dyn StorageBackend>,
    header: Header,
    checksums: Mutex<Checksums>,
    /// Set on damage, because redb names the cause only in its first error, which may never reach the caller.
    is_suspect: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct Checksums {
    /// By the first block of each page. With 32 bits of each checksum, this takes 2 MiB for each GiB of the file.
    pages: Vec<Option<Expected>>,
    shapes: Vec<Shape>,
}

#[derive(Debug, Clone, Copy)]
enum Expected {
    /// What the parent says about a page that has not been read yet.
    Linked { checksum: u32, shape: u16 },
    /// The page was written or verified. A digest of all its bytes needs no shape.
    Seen { digest: u32 },
}

impl VerifiedFile {
    pub(super) fn new(
        file: Box<dyn StorageBackend>,
        reader: FileReader<'_>,
        is_suspect: Arc<AtomicBool>,
    ) -> Result<Self, redb::Error> {
        let commit = reader.current_commit()?;
        let verified = Self { file, header: reader.header, checksums: Mutex::default(), is_suspect };
        verified.learn(commit.tables.into_iter().chain(commit.system).collect()).map_err(redb::StorageError::from)?;
        Ok(verified)
    }

    fn is_intact(&self, offset: u64, bytes: &[u8]) -> Result<bool, BackendError> {
        let expected = *self.checksums.lock().at(offset);
        match expected {
            // The header, or a page of an interrupted commit. Both are verified by redb.
            None => Ok(true),
            Some(Expected::Seen { digest }) => Ok(digest == digest_of(bytes)),
            Some(Expected::Linked { checksum, shape }) => {
                let shape = self.checksums.lock().shapes[usize::from(shape)];
                let page = Page::new(bytes, shape).filter(|page| page.checksum().map(shorten) == Some(checksum));
                let Some(page) = page else { return Ok(false) };

                self.learn(page.links())?;
                self.remember(offset, bytes);
                Ok(true)
            }
        }
    }

    fn learn(&self, links: Vec<Link>) -> Result<(), BackendError> {
        if links.is_empty() {
            return Ok(());
        }

        let length = self.file.len()?;
        let mut checksums = self.checksums.lock();
        for link in links {
            let offset = self.header.locate(&link).start;
            // A damaged header can put a page far behind the end, where reading fails anyway.
            if offset < length {
                let shape = checksums.index_of(link.shape)?;
                checksums.at(offset).get_or_insert(Expected::Linked { checksum: shorten(link.checksum), shape });
            }
        }
        Ok(())
    }

    fn remember(&self, offset: u64, bytes: &[u8]) {
        let digest = digest_of(bytes);
        *self.checksums.lock().at(offset) = Some(Expected::Seen { digest });
    }
}

impl Checksums {
    fn at(&mut self, offset: u64) -> &mut Option<Expected> {
        let block = usize::try_from(offset / BLOCK_BYTES).expect("the blocks of a file can be counted");
        if block >= self.pages.len() {
            self.pages.resize(block + 1, None);
        }
        &mut self.pages[block]
    }

    fn index_of(&mut self, shape: Shape) -> io::Result<u16> {
        let index = self.shapes.iter().position(|known| *known == shape).unwrap_or(self.shapes.len());
        if index == self.shapes.len() {
            self.shapes.push(shape);
        }
        index.try_into().map_err(io::Error::other)
    }
}

impl StorageBackend for VerifiedFile {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)?;
        if self.is_intact(offset, out)? {
            return Ok(());
        }

        self.is_suspect.store(true, Ordering::Relaxed);
        Err(io::Error::new(ErrorKind::InvalidData, wrong_checksum(offset)).into())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if offset >= BLOCK_BYTES {
            self.remember(offset, data);
        }
        self.file.write(offset, data)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.file.set_len(length)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}

fn shorten(checksum: u128) -> u32 {
    (checksum >> 96) as u32
}

/// It is never stored, so each build can use its fastest one: debug builds optimise only the CRC, whereas releases lack
/// its hardware support.
fn digest_of(bytes: &[u8]) -> u32 {
    if !cfg!(debug_assertions) {
        return shorten(xxh3_128(bytes));
    }

    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}
