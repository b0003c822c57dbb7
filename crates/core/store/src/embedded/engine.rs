//! The tables of the file. All functions block.
//!
//! Changing an entry of the tree copies its whole page. So a commit usually appends one row to the journal instead, and later commits fold the journal
//! into the tree step by step. Each commit is one transaction of redb, including its step.

use std::{
    borrow::Cow,
    fs::File,
    io,
    sync::{Arc, atomic::AtomicBool},
};

use bytes::{Buf as _, Bytes};
use parking_lot::{RwLock, RwLockUpgradableReadGuard};
use redb::{
    Builder, CompactionMode, Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, StorageBackend, Table,
    TableDefinition, TableError, WriteTransaction, backends::FileBackend,
};

use super::{
    header::{Header, mark_complete},
    journal::{Fold, Journal, Limits},
    read_only::ReadOnlyFile,
    reader::FileReader,
    row::{Effect, Row, Size},
    verified::VerifiedFile,
    versions::{CURRENT, FOLDED, PLAIN},
};
use crate::{
    Committed, EmbeddedConfig, Entry, StoreStamp,
    batch::Batch,
    format::FormatVersions,
    pages::{BYTES_MAX, KeyRange, PageRequest},
};

/// The tree: keys, and their values behind the encoded stamps.
pub(super) const ENTRIES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("entries");

/// The pieces of the journal, by the number of their row and their position in it.
pub(super) const JOURNAL: TableDefinition<'_, (u64, u32), &[u8]> = TableDefinition::new("journal");

/// A piece fills a page of 16 KiB. A whole row would waste up to half of its page, because redb rounds sizes up to powers of two.
const PIECE_BYTES: usize = (16 << 10) - 64;

/// The number of bytes in all entries, unless the journal has a newer one. Counting them would read the whole file.
const SIZE: TableDefinition<'_, &str, u64> = TableDefinition::new("size");

/// The format that this program writes. Raise it with every change of the tables or of their contents.
pub(super) const WRITTEN: FormatVersions =
    FormatVersions { format: 2, oldest_reader: 2, oldest_version: Cow::Borrowed("0.6.0") };

/// The newest version of redb's own format that this version of redb can read.
pub(super) const ENGINE_FORMAT: u32 = 3;

/// From this much data on, each commit also saves redb's map of free pages, so that a start after a crash need not read the whole file. That costs
/// several pages and a second sync. A smaller file is read anyway, to verify it.
const QUICK_REPAIR_BYTES_MIN: u64 = super::VERIFIED_BYTES_MAX / 2;

type Tree<'a> = Table<'a, &'static [u8], &'static [u8]>;

/// Where a commit writes its changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// To the journal if it has room.
    Journal,
    /// To the tree. Such commits also fold the journal until it is gone.
    Tree,
}

/// An open file.
#[derive(Debug)]
pub(super) struct Engine {
    database: Database,
    /// The file below the database. `None` on the model disk of a test.
    file: Option<File>,
    /// A commit holds the upgradable lock, so scans continue while it waits for the disk.
    journal: RwLock<Journal>,
    pub(super) versions_at_open: FormatVersions,
    /// The versions of the file without its journal.
    pub(super) folded_versions: FormatVersions,
}

impl Engine {
    /// Writes an empty store into an empty file.
    pub(super) fn create(file: File) -> Result<(), redb::Error> {
        let database = Builder::new().create_with_backend(FileBackend::new(file))?;
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        transaction.open_table(ENTRIES)?;
        transaction.open_table(SIZE)?.insert("entries", 0)?;
        CURRENT.write(&transaction, &PLAIN)?;
        transaction.commit()?;
        Ok(database.close()?)
    }

    /// Opens a file. `is_verified` compares all checksums at once. Reading a damaged page sets `is_suspect`.
    pub(super) fn open(
        file: File,
        config: &EmbeddedConfig,
        is_verified: bool,
        is_suspect: Arc<AtomicBool>,
    ) -> Result<Self, redb::Error> {
        // The engine would begin a new database in an empty file.
        if file.metadata()?.len() == 0 {
            return Err(redb::Error::Corrupted("the file is empty".to_owned()));
        }

        let backend: Box<dyn StorageBackend> = match config.is_read_only {
            true => Box::new(ReadOnlyFile::new(file.try_clone()?)?),
            false => Box::new(FileBackend::new(file.try_clone()?)),
        };
        let backend = VerifiedFile::new(backend, FileReader::new(&file)?, is_suspect)?;

        let mut builder = Builder::new();
        builder.set_cache_size(config.cache_bytes).set_check_integrity_on_open(is_verified);
        let engine = Self::load(builder.create_with_backend(backend)?, Limits::DEFAULT)?;
        Ok(Self { file: Some(file), ..engine })
    }

    pub(super) fn load(database: Database, limits: Limits) -> Result<Self, redb::Error> {
        let versions = CURRENT.read(&database.begin_read()?)?;
        let journal = RwLock::new(Journal::new(limits, Size::default()));
        let mut engine =
            Self { database, file: None, journal, folded_versions: versions.clone(), versions_at_open: versions };
        // The caller refuses a newer format, whose tables must not be mistaken for damage.
        if engine.versions_at_open.oldest_reader <= WRITTEN.format {
            engine.replay()?;
        }
        Ok(engine)
    }

    fn replay(&mut self) -> Result<(), redb::Error> {
        let transaction = self.database.begin_read()?;
        let bytes = transaction.open_table(SIZE)?.get("entries")?.map_or(0, |bytes| bytes.value());
        let journal = self.journal.get_mut();
        journal.clear(Size { entries: transaction.open_table(ENTRIES)?.len()?, bytes });
        let rows = match transaction.open_table(JOURNAL) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(()),
            rows => rows?,
        };
        self.folded_versions = FOLDED.read(&transaction)?;
        let mut buffer = Vec::new();
        while let Some(first) = rows.range((journal.next_row, 0)..)?.next() {
            let (number, _) = first?.0.value();
            let mut compressed = Vec::new();
            for piece in rows.range((number, 0)..=(number, u32::MAX))? {
                compressed.extend_from_slice(piece?.1.value());
            }
            let row = Row::decompress(&compressed, &mut buffer)
                .ok_or_else(|| redb::Error::Corrupted("a row of the journal is unreadable".to_owned()))?;
            journal.apply(number, row, compressed.len());
        }
        Ok(())
    }

    /// All entries of some ranges.
    pub(super) fn entries_in(&self, ranges: &[KeyRange]) -> Result<Vec<Entry>, redb::Error> {
        let mut entries = Vec::new();
        for range in ranges {
            let mut next = Some(PageRequest::ascending(range.clone()));
            while let Some(request) = next {
                let mut page = self.page(&request)?;
                next = request.after(&page);
                entries.append(&mut page);
            }
        }
        Ok(entries)
    }

    pub(super) fn page(&self, request: &PageRequest) -> Result<Vec<Entry>, redb::Error> {
        let PageRequest { range, order, entries_max } = request;
        let journal = self.journal.read();
        let transaction = self.database.begin_read()?;
        let mut unfolded = journal.page(request).into_iter().peekable();
        drop(journal);

        let tree = transaction.open_table(ENTRIES)?;
        let mut folded = tree.range(range.bounds())?;
        let mut next_folded = order.next(&mut folded).transpose()?;

        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < *entries_max && bytes < BYTES_MAX {
            let in_tree = next_folded.as_ref().map(|(key, stored)| (key.value(), stored.value()));
            let comes_first = |key: &Bytes| in_tree.is_none_or(|(other, _)| order.compare(key, other).is_le());
            let in_journal = unfolded.next_if(|(key, _)| comes_first(key));
            let (key, stored) = match (in_journal, in_tree) {
                (Some(change), _) => change,
                (None, Some((key, stored))) => (Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(stored))),
                (None, None) => break,
            };
            if in_tree.is_some_and(|(other, _)| key == other) {
                next_folded = order.next(&mut folded).transpose()?;
            }
            if let Some(mut value) = stored {
                let (stamp, _) = stamp_and_length(&value)?;
                value.advance(StoreStamp::LEN);
                bytes += value.len();
                page.push(Entry { key, stamp, value });
            }
        }
        Ok(page)
    }

    pub(super) fn commit(&self, batch: &Batch, route: Route) -> Result<Committed, redb::Error> {
        let journal = self.journal.upgradable_read();
        let mut transaction = self.database.begin_write()?;
        transaction.set_quick_repair(journal.size.bytes >= QUICK_REPAIR_BYTES_MIN);
        let mut tree = transaction.open_table(ENTRIES)?;
        let is_folding = journal.has_rows() && (route == Route::Tree || journal.is_fold_due());
        // The step comes first, because it must not overwrite changes of the batch.
        let fold = is_folding.then(|| fold_step(&journal, &mut tree)).transpose()?;
        // `resolve` reads the same keys, and reports any error.
        let is_in_tree = |key: &[u8]| tree.get(key).is_ok_and(|stored| stored.is_some());
        let route = if journal.has_room_for(batch, is_in_tree) { route } else { Route::Tree };
        let (row, stored) = resolve(batch, route, &journal, &mut tree)?;
        drop(tree);

        let is_folded = !journal.has_rows() || fold.as_ref().is_some_and(|fold| journal.is_covered_by(fold));
        let appended_bytes = if is_folded && (route == Route::Tree || row.effects.is_empty()) {
            self.remove_journal(&transaction, row.size)?;
            None
        } else {
            Some(self.append(&transaction, &journal, &row, fold.as_ref())?)
        };

        // If the batch replaces entries of the journal in the tree, a scan between these two steps would see only a part of it.
        let mut journal = if route == Route::Tree && !row.effects.is_empty() {
            let journal = RwLockUpgradableReadGuard::upgrade(journal);
            transaction.commit()?;
            journal
        } else {
            transaction.commit()?;
            RwLockUpgradableReadGuard::upgrade(journal)
        };
        if let Some(file) = &self.file {
            // The commit is durable without the mark.
            mark_complete(file).ok();
        }
        match appended_bytes {
            Some(bytes) => {
                let number = journal.next_row;
                journal.apply(number, row, bytes);
                fold.into_iter().for_each(|fold| journal.advance(fold));
            }
            None => journal.clear(row.size),
        }
        Ok(batch.committed(stored))
    }

    /// Appends a row, and removes those that a finished fold has copied. Returns the size of the row.
    fn append(
        &self,
        transaction: &WriteTransaction,
        journal: &Journal,
        row: &Row<'_>,
        fold: Option<&Fold>,
    ) -> Result<usize, redb::Error> {
        if !journal.has_rows() {
            FOLDED.write(transaction, &self.folded_versions)?;
            let format = WRITTEN.format.max(self.folded_versions.format);
            CURRENT.write(transaction, &FormatVersions { format, ..WRITTEN })?;
        }
        let mut rows = transaction.open_table(JOURNAL)?;
        if let Some(finished) = fold.filter(|fold| fold.next_key.is_none()) {
            rows.retain_in(..(finished.end_row, 0), |_, _| false)?;
        }
        let compressed = row.compress()?;
        for (piece, position) in compressed.chunks(PIECE_BYTES).zip(0..) {
            rows.insert((journal.next_row, position), piece)?;
        }
        Ok(compressed.len())
    }

    fn remove_journal(&self, transaction: &WriteTransaction, size: Size) -> Result<(), redb::Error> {
        if transaction.delete_table(JOURNAL)? {
            CURRENT.write(transaction, &self.folded_versions)?;
        }
        transaction.open_table(SIZE)?.insert("entries", size.bytes)?;
        Ok(())
    }

    /// Folds the whole journal. Other commits can run between the steps, but must not append.
    pub(super) fn fold(&self) -> Result<(), redb::Error> {
        while self.journal.read().has_rows() {
            self.commit(&Batch::default(), Route::Tree)?;
        }
        Ok(())
    }

    pub(super) fn size(&self) -> Size {
        self.journal.read().size
    }

    pub(super) fn unfolded_bytes(&self) -> usize {
        self.journal.read().memory_bytes
    }

    /// Compares all checksums on the disk, while commits and scans continue.
    pub(super) fn verify(&self) -> Result<(), redb::Error> {
        let Some(file) = &self.file else { return Ok(()) };

        // A read transaction keeps the pages of our tables from being reused, but not the few of redb's own tables.
        let no_commits = self.journal.upgradable_read();
        let _snapshot = self.database.begin_read()?;
        let reader = FileReader::new(file)?;
        let commit = reader.current_commit()?;
        reader.verify(commit.system)?;
        drop(no_commits);

        reader.verify(commit.tables)
    }

    /// Fills half-empty pages, moves pages to the free space at the start of the file, and cuts off its end.
    pub(super) fn compact(&mut self) -> Result<(), redb::Error> {
        self.fold()?;
        self.database.compact(CompactionMode::Maximum)?;
        Ok(())
    }
}

fn fold_step(journal: &Journal, tree: &mut Tree<'_>) -> Result<Fold, redb::Error> {
    let step = journal.next_step();
    for (key, unfolded) in step.entries {
        write(tree, key, unfolded.stored.as_deref())?;
    }
    Ok(step.fold)
}

/// Drops the outdated changes of a batch, and writes the others to the tree or to the returned row. Also returns the number of stored values.
fn resolve<'a>(
    batch: &'a Batch,
    route: Route,
    journal: &Journal,
    tree: &mut Tree<'_>,
) -> Result<(Row<'a>, usize), redb::Error> {
    let mut size = journal.size;
    let mut effects = Vec::with_capacity(batch.changes.len());
    let mut values = 0;
    for (key, change) in &batch.changes {
        let key = &**key;
        let unfolded = journal.get(key);
        let old = match unfolded {
            Some(unfolded) => unfolded.stored.as_deref().map(stamp_and_length),
            None => tree.get(key)?.map(|stored| stamp_and_length(stored.value())),
        };
        match old.transpose()? {
            Some((stamp, _)) if stamp > change.newest_replaced => continue,
            Some((_, length)) => {
                size.entries = size.entries.saturating_sub(1);
                size.bytes = size.bytes.saturating_sub((key.len() + length) as u64);
            }
            None if change.put.is_none() => continue,
            None => {}
        }
        let stored = change.put.as_ref().map(|(stamp, value)| Bytes::from([&stamp.to_bytes(), &**value].concat()));
        if let Some(stored) = &stored {
            size.entries += 1;
            size.bytes += (key.len() + stored.len()) as u64;
            values += 1;
        }
        match route {
            Route::Journal => effects.push((key, stored.map_or(Effect::Deleted, Effect::Put))),
            Route::Tree => {
                write(tree, key, stored.as_deref())?;
                effects.extend(unfolded.map(|_| (key, Effect::InTree)));
            }
        }
    }
    Ok((Row { size, effects }, values))
}

fn write(tree: &mut Tree<'_>, key: &[u8], stored: Option<&[u8]>) -> Result<(), redb::Error> {
    match stored {
        Some(stored) => tree.insert(key, stored)?,
        None => tree.remove(key)?,
    };
    Ok(())
}

/// The stamp of a stored value, and the length of both together.
pub(super) fn stamp_and_length(stored: &[u8]) -> Result<(StoreStamp, usize), redb::Error> {
    let stamp = stored.get(..StoreStamp::LEN).and_then(StoreStamp::from_bytes);
    let stamp = stamp.ok_or_else(|| redb::Error::Corrupted("an entry is shorter than its stamp".to_owned()))?;
    Ok((stamp, stored.len()))
}

/// The version of redb's own format, if only a newer redb can read it. The engine itself reports such a file as damaged.
pub(super) fn newer_engine_format(file: &File) -> io::Result<Option<u32>> {
    // The file begins with nine fixed bytes, and the two commit slots begin with the version.
    const MAGIC: &[u8; 9] = b"redb\x1a\x0a\xa9\x0d\x0a";
    const SLOTS: [usize; 2] = [64, 192];

    // A flipped bit must not pass for a newer version.
    let mut header = Header::read(file)?;
    header.mend();
    let header = header.bytes();

    let versions = SLOTS.map(|slot| u32::from(header[slot]));
    // A slot keeps the older version until it is written again. Random bytes rarely look like two versions.
    let are_plausible = versions.iter().all(|version| (ENGINE_FORMAT..=ENGINE_FORMAT + 8).contains(version));
    let newest = versions[0].max(versions[1]);
    Ok((header.starts_with(MAGIC) && are_plausible && newest > ENGINE_FORMAT).then_some(newest))
}
