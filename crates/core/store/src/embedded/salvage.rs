//! Copies the intact entries of a damaged file into a new one.
//!
//! A damaged row of the journal is skipped. Nothing says which keys it changed, so these keep their earlier values
//! and stamps, even if it deleted them. The only way to rule that out would be to drop everything older than the row.

use std::{collections::BTreeMap, fs::File};

use bytes::Bytes;
use redb::{Builder, TableHandle, backends::FileBackend};

use super::{
    engine::{Engine, JOURNAL, Route},
    header::Commit,
    journal::Limits,
    page::{Link, array_at},
    reader::FileReader,
    row::{Effect, Row},
    tree::{Layout, stamp_and_length},
    versions::{CURRENT, META, WRITTEN},
};
use crate::{
    StoreStamp,
    batch::{Batch, KeyChange},
};

/// The size of one commit of the copy, and of its cache. It bounds the memory for a file of any size.
const BATCH_BYTES: usize = 8 << 20;

/// What can still be found in a damaged file.
#[derive(Debug)]
pub(super) struct Salvage<'a> {
    reader: FileReader<'a>,
    /// The roots by the names of their tables.
    tables: BTreeMap<Vec<u8>, Link>,
}

impl<'a> Salvage<'a> {
    pub(super) fn new(file: &'a File) -> Result<Self, redb::Error> {
        let header = FileReader::with_mended_header(file)?.header;
        if let Some(commit) = header.complete_commit() {
            let salvage = Self::of_commit(file, commit)?;
            if !salvage.tables.is_empty() {
                return Ok(salvage);
            }
        }

        // The newer commit may be unfinished or unreadable, and the pages of the older one may have been reused.
        let [older, newer] = header.commits();
        let older = Self::of_commit(file, older)?;
        let newer = Self::of_commit(file, newer)?;
        Ok(if older.intact_bytes()? > newer.intact_bytes()? { older } else { newer })
    }

    fn of_commit(file: &'a File, commit: Commit) -> Result<Self, redb::Error> {
        let reader = FileReader::with_mended_header(file)?;
        let mut tables = BTreeMap::new();
        reader.visit_intact(commit.tables, &mut |name, table| {
            tables.extend(Link::to_table(table).map(|root| (name.to_vec(), root)));
            Ok(())
        })?;
        Ok(Self { reader, tables })
    }

    /// The format of the file, if this version would misread it.
    pub(super) fn newer_format(&self) -> Result<Option<u32>, redb::Error> {
        let is_newer = self.version(CURRENT.oldest_reader)? > Some(WRITTEN.format);
        if is_newer { self.version(CURRENT.format) } else { Ok(None) }
    }

    fn version(&self, key: &str) -> Result<Option<u32>, redb::Error> {
        let mut version = None;
        self.reader.visit_intact(self.root(&META), &mut |name, number| {
            if name == key.as_bytes() {
                version = array_at(number, 0).map(u32::from_le_bytes);
            }
            Ok(())
        })?;
        Ok(version)
    }

    /// Writes a store without a journal into an empty file.
    pub(super) fn copy_to(&self, file: File) -> Result<(), redb::Error> {
        Engine::create(file.try_clone()?)?;
        let database = Builder::new().set_cache_size(BATCH_BYTES).create_with_backend(FileBackend::new(file))?;
        let engine = Engine::load(database, Limits::DEFAULT)?;

        let mut batch = Batch::default();
        let mut batch_bytes = 0;
        let mut copy = |key: &[u8], stored: &[u8]| {
            let Ok((stamp, length)) = stamp_and_length(stored) else { return Ok(()) };
            let put = Some((stamp, Bytes::copy_from_slice(&stored[StoreStamp::LEN..])));
            batch.changes.insert(Bytes::copy_from_slice(key), KeyChange { newest_replaced: stamp, put });
            batch_bytes += key.len() + length;
            if batch_bytes >= BATCH_BYTES {
                batch_bytes = 0;
                engine.commit(&std::mem::take(&mut batch), Route::Tree)?;
            }
            Ok(())
        };

        let unfolded = self.replay_journal()?;
        for layout in Layout::ALL {
            self.reader.visit_intact(self.root(&layout.table()), &mut |key, value| {
                layout.visit(
                    (key, value),
                    |(key, stored)| if unfolded.contains_key(key) { Ok(()) } else { copy(key, stored) },
                )
            })?;
        }
        for (key, effect) in &unfolded {
            if let Effect::Put(stored) = effect {
                copy(key, stored)?;
            }
        }
        engine.commit(&batch, Route::Tree).map(drop)
    }

    /// The last effect on each key for which the tree does not count.
    fn replay_journal(&self) -> Result<BTreeMap<Vec<u8>, Effect>, redb::Error> {
        let mut rows = BTreeMap::<_, Vec<u8>>::new();
        self.reader.visit_intact(self.root(&JOURNAL), &mut |key, piece| {
            rows.entry(array_at(key, 0).map(u64::from_le_bytes)).or_default().extend_from_slice(piece);
            Ok(())
        })?;

        let mut unfolded = BTreeMap::new();
        let mut buffer = Vec::new();
        for compressed in rows.into_values() {
            // A row that lacks a piece fails its own checksum.
            let Some(row) = Row::decompress(&compressed, &mut buffer) else { continue };
            for (key, effect) in row.effects {
                match effect {
                    Effect::InTree => unfolded.remove(key),
                    effect => unfolded.insert(key.to_vec(), effect),
                };
            }
        }
        Ok(unfolded)
    }

    fn intact_bytes(&self) -> Result<u64, redb::Error> {
        let mut bytes = 0;
        for root in self.tables.values() {
            self.reader.visit_intact(Some(*root), &mut |_, value| {
                bytes += value.len() as u64;
                Ok(())
            })?;
        }
        Ok(bytes)
    }

    fn root(&self, table: &impl TableHandle) -> Option<Link> {
        self.tables.get(table.name().as_bytes()).copied()
    }
}
