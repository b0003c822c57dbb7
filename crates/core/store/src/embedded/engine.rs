//! The tables of the file. All functions block.

use std::{borrow::Cow, fs::File, io, ops::Bound, os::unix::fs::FileExt};

use bytes::Bytes;
use redb::{
    Builder, CompactionMode, Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition,
    backends::FileBackend,
};

use super::read_only::ReadOnlyFile;
use crate::{
    Committed, Entry, StoreStamp,
    batch::Batch,
    format::FormatVersions,
    pages::{BYTES_MAX, ENTRIES_MAX, KeyRange},
};

/// Keys, and their values behind the encoded stamps.
const ENTRIES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("entries");

/// The versions of the format.
const META: TableDefinition<'_, &str, u32> = TableDefinition::new("meta");

/// The versions of Tickwire.
const PROGRAMS: TableDefinition<'_, &str, &str> = TableDefinition::new("programs");

/// The number of bytes in all entries. Counting them would read the whole file.
const SIZE: TableDefinition<'_, &str, u64> = TableDefinition::new("size");

/// The format that this program writes. Raise it with every change of the tables or of their contents.
pub(super) const WRITTEN: FormatVersions =
    FormatVersions { format: 1, oldest_reader: 1, oldest_version: Cow::Borrowed("0.3.0") };

/// The newest version of redb's own format that this version of redb can read.
pub(super) const ENGINE_FORMAT: u32 = 3;

/// An open file.
#[derive(Debug)]
pub(super) struct Engine {
    database: Database,
    pub(super) versions: FormatVersions,
}

impl Engine {
    /// Writes an empty store into an empty file.
    pub(super) fn create(file: File) -> Result<(), redb::Error> {
        let database = Builder::new().create_with_backend(FileBackend::new(file))?;
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        transaction.open_table(ENTRIES)?;
        transaction.open_table(SIZE)?.insert("entries", 0)?;
        let mut meta = transaction.open_table(META)?;
        meta.insert("format", WRITTEN.format)?;
        meta.insert("oldest_reader", WRITTEN.oldest_reader)?;
        drop(meta);
        transaction.open_table(PROGRAMS)?.insert("oldest_version", &*WRITTEN.oldest_version)?;
        transaction.commit()?;
        Ok(database.close()?)
    }

    /// Opens a file. `is_verified` reads the whole file and compares its checksums. `is_read_only` never changes it.
    pub(super) fn open(
        file: File,
        cache_bytes: usize,
        is_verified: bool,
        is_read_only: bool,
    ) -> Result<Self, redb::Error> {
        // The engine would begin a new database in an empty file.
        if file.metadata()?.len() == 0 {
            return Err(redb::Error::Corrupted("the file is empty".to_owned()));
        }
        let mut builder = Builder::new();
        builder.set_cache_size(cache_bytes).set_check_integrity_on_open(is_verified);
        let database = match is_read_only {
            true => builder.create_with_backend(ReadOnlyFile::new(file)?)?,
            false => builder.create_with_backend(FileBackend::new(file))?,
        };
        let versions = read_versions(&database)?;
        Ok(Self { database, versions })
    }

    pub(super) fn page(&self, range: &KeyRange) -> Result<Vec<Entry>, redb::Error> {
        let table = self.database.begin_read()?.open_table(ENTRIES)?;
        let end = range.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut page = Vec::new();
        let mut bytes = 0;
        for row in table.range((Bound::Included(&*range.start), end))? {
            let (key, stored) = row?;
            let (stamp, value) = split(stored.value())?;
            bytes += value.len();
            page.push(Entry { key: Bytes::copy_from_slice(key.value()), stamp, value: Bytes::copy_from_slice(value) });
            if page.len() == ENTRIES_MAX || bytes >= BYTES_MAX {
                break;
            }
        }
        Ok(page)
    }

    pub(super) fn commit(&self, batch: &Batch) -> Result<Committed, redb::Error> {
        let mut transaction = self.database.begin_write()?;
        // The file opens within milliseconds after a crash, for a few percent more work in each commit.
        transaction.set_quick_repair(true);
        let mut stored = 0;
        let mut table = transaction.open_table(ENTRIES)?;
        let (mut added, mut removed) = (0, 0);
        let mut encoded = Vec::new();
        for (key, change) in &batch.changes {
            // The stored value is rarely newer. Putting it back then costs less than searching for each key twice.
            let replaced = match &change.put {
                Some((stamp, value)) => {
                    encoded.clear();
                    encoded.extend_from_slice(&stamp.to_bytes());
                    encoded.extend_from_slice(value);
                    table.insert(&**key, encoded.as_slice())?
                }
                None => table.remove(&**key)?,
            };
            let mut newer = None;
            if let Some(old) = &replaced {
                let old = old.value();
                if split(old)?.0 > change.newest_replaced {
                    newer = Some(old.to_vec());
                } else {
                    removed += key.len() + old.len();
                }
            }
            drop(replaced);
            if let Some(newer) = newer {
                table.insert(&**key, newer.as_slice())?;
            } else if change.put.is_some() {
                added += key.len() + encoded.len();
                stored += 1;
            }
        }
        drop(table);
        let mut size = transaction.open_table(SIZE)?;
        let before = size.get("entries")?.map_or(0, |bytes| bytes.value());
        size.insert("entries", (before + added as u64).saturating_sub(removed as u64))?;
        drop(size);
        transaction.commit()?;
        Ok(batch.committed(stored))
    }

    /// The number of entries, and of the bytes in them.
    pub(super) fn size(&self) -> Result<(u64, u64), redb::Error> {
        let transaction = self.database.begin_read()?;
        let bytes = transaction.open_table(SIZE)?.get("entries")?.map_or(0, |bytes| bytes.value());
        Ok((transaction.open_table(ENTRIES)?.len()?, bytes))
    }

    /// Compares all checksums. Returns whether the file was intact.
    pub(super) fn check(&mut self) -> Result<bool, redb::Error> {
        Ok(self.database.check_integrity()?)
    }

    /// Fills half-empty pages, moves pages to the free space at the start of the file, and cuts off its end.
    pub(super) fn compact(&mut self) -> Result<(), redb::Error> {
        self.database.compact(CompactionMode::Maximum)?;
        Ok(())
    }
}

/// The stamp and the value of a stored entry.
fn split(stored: &[u8]) -> Result<(StoreStamp, &[u8]), redb::Error> {
    let parts = stored.split_at_checked(StoreStamp::LEN);
    parts
        .and_then(|(stamp, value)| Some((StoreStamp::from_bytes(stamp)?, value)))
        .ok_or_else(|| redb::Error::Corrupted("an entry is shorter than its stamp".to_owned()))
}

fn read_versions(database: &Database) -> Result<FormatVersions, redb::Error> {
    let transaction = database.begin_read()?;
    let (meta, programs) = (transaction.open_table(META)?, transaction.open_table(PROGRAMS)?);
    let missing = |name| redb::Error::Corrupted(format!("the file does not name its `{name}`"));
    let number = |name| Ok::<_, redb::Error>(meta.get(name)?.ok_or_else(|| missing(name))?.value());
    let oldest_version = programs.get("oldest_version")?.ok_or_else(|| missing("oldest_version"))?.value().to_owned();
    Ok(FormatVersions {
        format: number("format")?,
        oldest_reader: number("oldest_reader")?,
        oldest_version: oldest_version.into(),
    })
}

/// The version of redb's own format, if only a newer redb can read it. The engine itself reports such a file as damaged.
pub(super) fn newer_engine_format(file: &File) -> io::Result<Option<u32>> {
    // The file begins with nine fixed bytes, and the two commit slots begin with the version.
    const MAGIC: &[u8; 9] = b"redb\x1a\x0a\xa9\x0d\x0a";
    const SLOTS: [usize; 2] = [64, 192];
    let mut header = [0; 256];
    if file.metadata()?.len() < header.len() as u64 {
        return Ok(None);
    }
    file.read_exact_at(&mut header, 0)?;
    let versions = SLOTS.map(|slot| u32::from(header[slot]));
    // A slot keeps the older version until it is written again. Random bytes rarely look like two versions.
    let are_plausible = versions.iter().all(|version| (ENGINE_FORMAT..=ENGINE_FORMAT + 8).contains(version));
    let newest = versions[0].max(versions[1]);
    Ok((header.starts_with(MAGIC) && are_plausible && newest > ENGINE_FORMAT).then_some(newest))
}
