//! A file that stays as it is.

use std::{collections::BTreeMap, fs::File, io, ops::Bound, os::unix::fs::FileExt};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

const BLOCK: usize = 4096;

/// Reads from a file, and keeps writes in memory. After a crash, the engine repairs a file before it reads it. So it has to write.
#[derive(Debug)]
pub(super) struct ReadOnlyFile {
    file: File,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    length: u64,
    /// The length of the part of the file that still counts.
    file_length: u64,
    /// Changed blocks by their numbers.
    blocks: BTreeMap<u64, Box<[u8; BLOCK]>>,
}

impl ReadOnlyFile {
    pub(super) fn new(file: File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        Ok(Self { file, changes: Mutex::new(Changes { length, file_length: length, blocks: BTreeMap::new() }) })
    }

    /// A block of the file. Behind the end of the file, it has zeros.
    fn block(&self, number: u64, file_length: u64) -> io::Result<Box<[u8; BLOCK]>> {
        let mut block = Box::new([0; BLOCK]);
        let start = number * BLOCK as u64;
        let length = file_length.saturating_sub(start).min(BLOCK as u64);
        self.file.read_exact_at(&mut block[..usize::try_from(length).unwrap_or(BLOCK)], start)?;
        Ok(block)
    }
}

/// The parts of a range: the number of each block, the offset in it, and the length.
fn parts(offset: u64, length: usize) -> impl Iterator<Item = (u64, usize, usize)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let at = offset + done as u64;
        let start = usize::try_from(at % BLOCK as u64).unwrap_or_default();
        let part = (length - done).min(BLOCK - start);
        done += part;
        (part > 0).then_some((at / BLOCK as u64, start, part))
    })
}

impl StorageBackend for ReadOnlyFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes.lock().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let changes = self.changes.lock();
        if offset + out.len() as u64 > changes.length {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let mut rest = &mut *out;
        for (number, start, length) in parts(offset, rest.len()) {
            let (part, behind) = rest.split_at_mut(length);
            match changes.blocks.get(&number) {
                Some(block) => part.copy_from_slice(&block[start..start + length]),
                None => part.copy_from_slice(&self.block(number, changes.file_length)?[start..start + length]),
            }
            rest = behind;
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let mut changes = self.changes.lock();
        changes.length = length;
        if length < changes.file_length {
            changes.file_length = length;
        }
        // The end of the last block must have zeros if the file grows again.
        changes.blocks.retain(|number, _| number * (BLOCK as u64) < length);
        if let Some(block) = changes.blocks.get_mut(&(length / BLOCK as u64)) {
            block[usize::try_from(length % BLOCK as u64).unwrap_or_default()..].fill(0);
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut changes = self.changes.lock();
        changes.length = changes.length.max(offset + data.len() as u64);
        let mut rest = data;
        for (number, start, length) in parts(offset, data.len()) {
            let (part, behind) = rest.split_at(length);
            let mut block = match changes.blocks.remove(&number) {
                Some(block) => block,
                None => self.block(number, changes.file_length)?,
            };
            block[start..start + length].copy_from_slice(part);
            changes.blocks.insert(number, block);
            rest = behind;
        }
        Ok(())
    }

    /// The lock of the folder keeps other processes away.
    fn try_lock_range(&self, _start: Bound<u64>, _end: Bound<u64>) -> Result<bool, BackendError> {
        Ok(true)
    }

    fn unlock_range(&self, _start: Bound<u64>, _end: Bound<u64>) -> Result<(), BackendError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn behaves_like_a_file_and_changes_nothing() {
        let mut random = fastrand::Rng::with_seed(7);
        let mut model: Vec<u8> = (0..20_000).map(|_| random.u8(..)).collect();
        let original = model.clone();
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&model).unwrap();
        let backend = ReadOnlyFile::new(file.reopen().unwrap()).unwrap();
        for _ in 0..2000 {
            let (offset, length) = (random.usize(..30_000), random.usize(..9_000));
            match random.u8(..10) {
                0 => {
                    model.resize(offset, 0);
                    backend.set_len(offset as u64).unwrap();
                }
                1..5 => {
                    let data: Vec<u8> = (0..length).map(|_| random.u8(..)).collect();
                    model.resize(model.len().max(offset + length), 0);
                    model[offset..offset + length].copy_from_slice(&data);
                    backend.write(offset as u64, &data).unwrap();
                }
                _ => {
                    let mut out = vec![0; length];
                    let is_inside = offset + length <= model.len();
                    assert_eq!(backend.read(offset as u64, &mut out).is_ok(), is_inside);
                    assert!(!is_inside || out == model[offset..offset + length]);
                }
            }
            assert_eq!(backend.len().unwrap(), model.len() as u64);
        }
        assert!(std::fs::read(file.path()).unwrap() == original);
    }
}
