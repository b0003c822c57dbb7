//! The tables of the file. All functions block.
//!
//! Changing an entry of the tree copies its whole page. So a commit usually appends one row to the journal instead, and later commits fold the journal
//! into the tree step by step. Each commit is one transaction of redb, including its step.

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    sync::{Arc, atomic::AtomicBool},
};

use bytes::{Buf as _, Bytes};
use parking_lot::{RwLock, RwLockUpgradableReadGuard};
use redb::{
    Builder, CompactionMode, Database, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    StorageBackend, TableDefinition, TableError, WriteTransaction, backends::FileBackend,
};

use super::{
    header::{Header, mark_complete},
    journal::{Fold, Journal, Limits},
    last_release::write_folded_versions,
    read_only::ReadOnlyFile,
    reader::FileReader,
    row::{Effect, Row, Size},
    tree::{Entries, Layout, ReadOnlyTree, Tree, WritableTree, Write, stamp_and_length},
    verified::VerifiedFile,
    versions::{CURRENT, WRITTEN},
};
use crate::{
    Committed, EmbeddedConfig, Entry, StoreStamp,
    batch::Batch,
    format::FormatVersions,
    pages::{BYTES_MAX, KeyRange, Order, PageRequest},
    store::ReadKeys,
};

/// The pieces of the journal, by the number of their row and their position in it.
pub(super) const JOURNAL: TableDefinition<'_, (u64, u32), &[u8]> = TableDefinition::new("journal");

/// A piece fills a page of 16 KiB. A whole row would waste up to half of its page, because redb rounds sizes up to powers of two.
const PIECE_BYTES: usize = (16 << 10) - 64;

/// The [`Size`] of the store, unless the journal has a newer one. Counting it would read the whole file.
const SIZE: TableDefinition<'_, &str, u64> = TableDefinition::new("size");
const SIZE_BYTES: &str = "entries";
/// Only a packed file has this key. The table of a plain one knows its length.
const SIZE_COUNT: &str = "count";

/// So many bytes of entries are converted at a time.
const CONVERTED_BYTES: usize = 4 << 20;

/// The newest version of redb's own format that this version of redb can read.
pub(super) const ENGINE_FORMAT: u32 = 3;

/// From this much data on, each commit also saves redb's map of free pages, so that a start after a crash need not read the whole file. That costs
/// several pages and a second sync. A smaller file is read anyway, to verify it.
const QUICK_REPAIR_BYTES_MIN: u64 = super::VERIFIED_BYTES_MAX / 2;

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
    layout: Layout,
    /// A commit holds the upgradable lock, so scans continue while it waits for the disk.
    journal: RwLock<Journal>,
    pub(super) versions: FormatVersions,
}

impl Engine {
    /// Writes an empty store into an empty file.
    pub(super) fn create(file: File) -> Result<(), redb::Error> {
        let database = Builder::new().create_with_backend(FileBackend::new(file))?;
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        WritableTree::open(&transaction)?;
        write_size(&transaction, Size::default())?;
        CURRENT.write(&transaction, &WRITTEN)?;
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
        let engine = Self::load(builder.create_with_backend(backend)?, Limits::beside_cache(config.cache_bytes))?;
        Ok(Self { file: Some(file), ..engine })
    }

    pub(super) fn load(database: Database, limits: Limits) -> Result<Self, redb::Error> {
        let versions = CURRENT.read(&database.begin_read()?)?;
        let journal = RwLock::new(Journal::new(limits, Size::default()));
        let mut engine = Self { database, file: None, layout: Layout::Plain, journal, versions };

        // The caller refuses a newer format, whose tables must not be mistaken for damage.
        if engine.versions.oldest_reader <= WRITTEN.format {
            engine.replay()?;
        }
        Ok(engine)
    }

    fn replay(&mut self) -> Result<(), redb::Error> {
        let transaction = self.database.begin_read()?;
        self.layout = Layout::of(&transaction)?;
        let journal = self.journal.get_mut();
        journal.clear(read_size(&transaction, self.layout)?);

        let rows = match transaction.open_table(JOURNAL) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(()),
            rows => rows?,
        };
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

    /// Reads single keys. For those that the journal knows, no block is unpacked.
    pub(super) fn read_keys(&self, keys: &BTreeSet<Bytes>) -> Result<ReadKeys, redb::Error> {
        let journal = self.journal.read();
        let transaction = self.database.begin_read()?;
        let unfolded: Vec<_> = keys.iter().map(|key| journal.get(key).map(|it| it.stored.clone())).collect();
        drop(journal);

        let tree = Tree::read(&transaction, self.layout)?;
        let read = |(key, unfolded): (&Bytes, _)| {
            let stored = match unfolded {
                Some(stored) => stored,
                None => tree.find(key, Bytes::copy_from_slice)?,
            };
            Ok((key.clone(), stored.map(|stored| as_entry(key.clone(), stored)).transpose()?))
        };
        keys.iter().zip(unfolded).map(read).collect()
    }

    /// The first entries of some ranges.
    pub(super) fn entries_in(&self, ranges: &[KeyRange], entries_max: usize) -> Result<Vec<Entry>, redb::Error> {
        let request = |range: &KeyRange| PageRequest { entries_max, ..PageRequest::ascending(range.clone()) };
        self.read(&Vec::from_iter(ranges.iter().map(request)), usize::MAX)
    }

    pub(super) fn page(&self, request: &PageRequest) -> Result<Vec<Entry>, redb::Error> {
        self.read(std::slice::from_ref(request), BYTES_MAX)
    }

    /// Reads from one transaction. The entries of earlier requests count towards the limit of the later ones.
    fn read(&self, requests: &[PageRequest], bytes_max: usize) -> Result<Vec<Entry>, redb::Error> {
        let journal = self.journal.read();
        let transaction = self.database.begin_read()?;
        let unfolded = journal.pages(requests);
        drop(journal);

        let tree = Tree::read(&transaction, self.layout)?;
        let mut entries = Vec::new();
        for (request, unfolded) in requests.iter().zip(unfolded) {
            let Some(entries_max @ 1..) = request.entries_max.checked_sub(entries.len()) else { break };
            let folded = tree.entries(&request.range, request.order)?;
            let request = PageRequest { entries_max, ..request.clone() };
            entries.append(&mut merged_page(&request, bytes_max, unfolded, folded)?);
        }
        Ok(entries)
    }

    /// A file of an earlier format must be [converted](Self::convert) first.
    pub(super) fn commit(&self, batch: &Batch, route: Route) -> Result<Committed, redb::Error> {
        let journal = self.journal.upgradable_read();
        let mut transaction = self.database.begin_write()?;
        transaction.set_quick_repair(journal.size.bytes >= QUICK_REPAIR_BYTES_MIN);
        let mut tree = WritableTree::open(&transaction)?;
        let is_folding = journal.has_rows() && (route == Route::Tree || journal.is_fold_due());
        // The step comes first, because it must not overwrite changes of the batch.
        let fold = is_folding.then(|| fold_step(&journal, &mut tree)).transpose()?;
        // `resolve` reads the same keys, and reports any error.
        let is_in_tree = |key: &[u8]| tree.head(key).is_ok_and(|head| head.is_some());
        let route = if journal.has_room_for(batch, is_in_tree) { route } else { Route::Tree };
        let (row, stored) = resolve(batch, route, &journal, &mut tree)?;
        drop(tree);

        let is_folded = !journal.has_rows() || fold.as_ref().is_some_and(|fold| journal.is_covered_by(fold));
        let appended_bytes = if is_folded && (route == Route::Tree || row.effects.is_empty()) {
            transaction.delete_table(JOURNAL)?;
            write_size(&transaction, row.size)?;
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
            write_folded_versions(transaction, &self.versions)?;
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

    /// Packs the entries of a plain file, in one transaction. A journal is the same in both layouts, so it stays.
    pub(super) fn convert(&mut self) -> Result<(), redb::Error> {
        if self.layout == Layout::Packed {
            return Ok(());
        }

        let mut transaction = self.database.begin_write()?;
        transaction.set_quick_repair(true);
        let snapshot = self.database.begin_read()?;
        copy_entries(&Tree::read(&snapshot, Layout::Plain)?, &mut WritableTree::open(&transaction)?)?;
        drop(snapshot);

        transaction.delete_table(Layout::Plain.table())?;
        write_size(&transaction, self.size())?;
        CURRENT.write(&transaction, &WRITTEN)?;
        write_folded_versions(&transaction, &WRITTEN)?;
        transaction.commit()?;

        self.layout = Layout::Packed;
        self.versions = WRITTEN;
        Ok(())
    }
}

/// The first entries of the tree after the changes in the journal.
fn merged_page(
    PageRequest { order, entries_max, .. }: &PageRequest,
    bytes_max: usize,
    unfolded: Vec<(Bytes, Option<Bytes>)>,
    mut folded: Entries<'_>,
) -> Result<Vec<Entry>, redb::Error> {
    let mut unfolded = unfolded.into_iter().peekable();
    let mut next_folded = folded.try_next()?;

    let mut page = Vec::new();
    let mut bytes = 0;
    while page.len() < *entries_max && bytes < bytes_max {
        let is_next = |key: &Bytes| next_folded.as_ref().is_none_or(|(other, _)| order.compare(key, other).is_le());
        let in_journal = unfolded.next_if(|(key, _)| is_next(key));
        let in_tree = next_folded.take_if(|(key, _)| in_journal.as_ref().is_none_or(|(other, _)| key == other));
        if in_tree.is_some() {
            next_folded = folded.try_next()?;
        }

        let Some((key, stored)) = in_journal.or(in_tree.map(|(key, stored)| (key, Some(stored)))) else { break };
        if let Some(stored) = stored {
            let entry = as_entry(key, stored)?;
            bytes += entry.value.len();
            page.push(entry);
        }
    }
    Ok(page)
}

fn as_entry(key: Bytes, mut stored: Bytes) -> Result<Entry, redb::Error> {
    let (stamp, _) = stamp_and_length(&stored)?;
    stored.advance(StoreStamp::LEN);
    Ok(Entry { key, stamp, value: stored })
}

fn copy_entries(from: &ReadOnlyTree, to: &mut WritableTree<'_>) -> Result<(), redb::Error> {
    let all = KeyRange::with_prefix(b"");
    let mut entries = from.entries(&all, Order::Ascending)?;
    loop {
        let mut some = Vec::new();
        let mut bytes = 0;
        while bytes < CONVERTED_BYTES
            && let Some((key, stored)) = entries.try_next()?
        {
            bytes += key.len() + stored.len();
            some.push((key, stored));
        }

        if some.is_empty() {
            return Ok(());
        }
        to.write(&as_writes(some.iter().map(|(key, stored)| (&**key, Some(stored)))))?;
    }
}

fn as_writes<'a>(changes: impl Iterator<Item = (&'a [u8], Option<&'a Bytes>)>) -> Vec<Write<'a>> {
    changes.map(|(key, stored)| (key, stored.map(|stored| &**stored))).collect()
}

fn read_size(transaction: &ReadTransaction, layout: Layout) -> Result<Size, redb::Error> {
    let size = transaction.open_table(SIZE)?;
    let number = |key| Ok::<_, redb::Error>(size.get(key)?.map_or(0, |number| number.value()));
    let entries = match layout {
        Layout::Plain => transaction.open_table(layout.table())?.len()?,
        Layout::Packed => number(SIZE_COUNT)?,
    };
    Ok(Size { entries, bytes: number(SIZE_BYTES)? })
}

fn write_size(transaction: &WriteTransaction, size: Size) -> Result<(), redb::Error> {
    let mut table = transaction.open_table(SIZE)?;
    table.insert(SIZE_BYTES, size.bytes)?;
    table.insert(SIZE_COUNT, size.entries)?;
    Ok(())
}

fn fold_step(journal: &Journal, tree: &mut WritableTree<'_>) -> Result<Fold, redb::Error> {
    let step = journal.next_step();
    tree.write(&as_writes(step.entries.iter().map(|(key, unfolded)| (*key, unfolded.stored.as_ref()))))?;
    Ok(step.fold)
}

/// Drops the outdated changes of a batch, and writes the others to the tree or to the returned row. Also returns the number of stored values.
fn resolve<'a>(
    batch: &'a Batch,
    route: Route,
    journal: &Journal,
    tree: &mut WritableTree<'_>,
) -> Result<(Row<'a>, usize), redb::Error> {
    let mut size = journal.size;
    let mut effects = Vec::with_capacity(batch.changes.len());
    let mut direct = Vec::new();
    let mut values = 0;
    for (key, change) in &batch.changes {
        let key = &**key;
        let unfolded = journal.get(key);
        let old = match unfolded {
            Some(unfolded) => unfolded.stored.as_deref().map(stamp_and_length).transpose()?,
            None => tree.head(key)?,
        };
        match old {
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
                direct.push((key, stored));
                effects.extend(unfolded.map(|_| (key, Effect::InTree)));
            }
        }
    }

    tree.write(&as_writes(direct.iter().map(|(key, stored)| (*key, stored.as_ref()))))?;
    Ok((Row { size, effects }, values))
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
