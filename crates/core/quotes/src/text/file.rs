//! A file whose bytes are counted, and which needs no descriptor between two reads if it is one of many.

use std::fs::{File, Metadata};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// How many texts are read at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// Each file stays open and has large buffers.
    Few,
    /// Each file is opened for each read and has small buffers. A process often may have only 256 or 1,024 open files.
    Many,
}

impl Usage {
    /// Adds a buffer for reading, unpacking or converting.
    pub(super) fn buffered<R: Read>(self, source: R) -> BufReader<R> {
        let capacity = match self {
            Self::Few => 64 << 10,
            Self::Many => 4 << 10,
        };
        BufReader::with_capacity(capacity, source)
    }
}

pub(super) struct CountedFile {
    access: Access,
    is_regular: bool,
    bytes_read: Arc<AtomicU64>,
}

enum Access {
    Open(File),
    Closed { path: PathBuf, identity: (u64, u64), offset: u64 },
}

impl CountedFile {
    pub(super) fn open(path: &Path, bytes_read: Arc<AtomicU64>, usage: Usage) -> io::Result<Self> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        let access = match usage {
            Usage::Many if metadata.is_file() => {
                Access::Closed { path: path.to_owned(), identity: identity_of(&metadata), offset: 0 }
            }
            _ => Access::Open(file),
        };
        Ok(Self { access, is_regular: metadata.is_file(), bytes_read })
    }

    /// Whether this is neither a pipe nor a device.
    pub(super) fn is_regular(&self) -> bool {
        self.is_regular
    }

    /// Continues at this offset from the start.
    pub(super) fn seek(&mut self, to: u64) -> io::Result<()> {
        match &mut self.access {
            Access::Open(file) => _ = file.seek(SeekFrom::Start(to))?,
            Access::Closed { offset, .. } => *offset = to,
        }
        Ok(())
    }
}

fn identity_of(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl Read for CountedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = match &mut self.access {
            Access::Open(file) => file.read(buffer)?,
            Access::Closed { path, identity, offset } => {
                let file = File::open(path)?;
                if identity_of(&file.metadata()?) != *identity {
                    return Err(io::Error::other("the file was replaced while it was read"));
                }
                let count = file.read_at(buffer, *offset)?;
                *offset += count as u64;
                count
            }
        };
        self.bytes_read.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}
