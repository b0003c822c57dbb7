//! The engine against a model, on a disk that fails at any chosen write.

use std::{collections::BTreeMap, io, ops::Bound, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use redb::{BackendError, Builder, StorageBackend};

use super::{
    engine::{Engine, Route},
    journal::Limits,
    row::{Effect, Row, Size},
    tree::Layout,
    versions::{CURRENT, WRITTEN},
};
use crate::{Change, Entry, KeyRange, StoreStamp, batch::Batch, format::FormatVersions};

const SMALL: Limits = Limits { memory_bytes: 4_000, file_bytes: 8_000, rows: 12, batch_bytes: 1_200, step_bytes: 600 };

#[derive(Debug, Clone)]
struct Disk(Arc<Mutex<DiskState>>);

#[derive(Debug)]
struct DiskState {
    content: Vec<u8>,
    /// All later writes fail, which also leaves the file as a kill at that moment would.
    writes_left: usize,
    written_bytes: usize,
}

impl Disk {
    fn with(content: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(DiskState { content, writes_left: usize::MAX, written_bytes: 0 })))
    }

    fn new() -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        Engine::create(file.reopen().unwrap()).unwrap();
        Self::with(std::fs::read(file.path()).unwrap())
    }

    fn copy(&self) -> Self {
        Self::with(self.0.lock().content.clone())
    }

    fn open(&self, limits: Limits) -> Engine {
        Engine::load(Builder::new().create_with_backend(self.clone()).unwrap(), limits).unwrap()
    }

    fn change(&self, change: impl FnOnce(&mut DiskState)) -> Result<(), BackendError> {
        let mut state = self.0.lock();
        state.writes_left = state.writes_left.checked_sub(1).ok_or(io::Error::from(io::ErrorKind::StorageFull))?;
        change(&mut state);
        Ok(())
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().content.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        out.copy_from_slice(&self.0.lock().content[usize::try_from(offset).unwrap()..][..out.len()]);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let length = usize::try_from(length).unwrap();
        self.change(|state| {
            state.content.truncate(length);
            state.content.extend_from_slice(&vec![0; length - state.content.len()]);
        })
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.change(|_| {})
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.change(|state| {
            state.content[usize::try_from(offset).unwrap()..][..data.len()].copy_from_slice(data);
            state.written_bytes += data.len();
        })
    }

    fn try_lock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<bool, BackendError> {
        Ok(true)
    }

    fn unlock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<(), BackendError> {
        Ok(())
    }
}

type Model = BTreeMap<Bytes, Entry>;

/// Puts and deletes, some of them outdated. Some batches are too large for the journal.
fn random_changes(random: &mut fastrand::Rng, round: u64) -> Vec<Change> {
    let count = random.usize(..10);
    let change = |_| {
        let key = vec![random.u8(..40)].into();
        let stamp = StoreStamp { seq: round + random.u64(..20), ..StoreStamp::default() };
        match random.u8(..4) {
            0 => Change::Delete { key, stamp },
            _ => Change::Put { key, stamp, value: vec![random.u8(..); random.usize(..40)].into() },
        }
    };
    (0..count).map(change).collect()
}

fn apply(model: &mut Model, changes: Vec<Change>) -> Batch {
    for change in changes.iter().cloned() {
        let (Change::Put { key, stamp, .. } | Change::Delete { key, stamp }) = &change;
        if model.get(key).is_none_or(|entry| entry.stamp <= *stamp) {
            match change {
                Change::Put { key, stamp, value } => model.insert(key.clone(), Entry { key, stamp, value }),
                Change::Delete { key, .. } => model.remove(&key),
            };
        }
    }
    Batch::new(changes).unwrap()
}

/// Also checks the size that the engine reports.
fn contents(engine: &Engine) -> Model {
    let entries = engine.entries_in(&[KeyRange::with_prefix(b"")], usize::MAX).unwrap();
    assert!(entries.is_sorted_by(|one, other| one.key < other.key));
    let bytes: usize = entries.iter().map(|entry| entry.key.len() + StoreStamp::LEN + entry.value.len()).sum();
    assert_eq!(engine.size(), Size { entries: entries.len() as u64, bytes: bytes as u64 });
    entries.into_iter().map(|entry| (entry.key.clone(), entry)).collect()
}

/// The contents after a crash.
fn recovered(disk: &Disk) -> Model {
    contents(&disk.copy().open(SMALL))
}

#[test]
fn engine_and_its_file_agree_with_a_model_after_every_commit() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut model = Model::new();
    let mut disk = Disk::new();
    let mut engine = disk.open(SMALL);
    for round in 0..600 {
        let route = if round % 100 < 90 { Route::Journal } else { Route::Tree };
        engine.commit(&apply(&mut model, random_changes(&mut random, round)), route).unwrap();
        assert_eq!(contents(&engine), model, "round {round}");
        assert_eq!(recovered(&disk), model, "round {round}");
        assert!(engine.unfolded_bytes() <= SMALL.memory_bytes);
        if random.u8(..30) == 0 {
            disk = disk.copy();
            engine = disk.open(SMALL);
        }
    }
}

#[test]
fn kill_or_full_disk_at_any_write_of_a_fold_loses_no_commit() {
    let empty = Disk::new();
    'writes: for writes in 0.. {
        let mut random = fastrand::Rng::with_seed(2);
        let mut model = Model::new();
        let disk = empty.copy();
        let engine = disk.open(Limits { rows: 4, ..SMALL });
        disk.0.lock().writes_left = writes;
        // The last rounds fold everything, as a node does when it stops.
        for round in 0..16 {
            let before = model.clone();
            let route = if round < 11 { Route::Journal } else { Route::Tree };
            if engine.commit(&apply(&mut model, random_changes(&mut random, round)), route).is_err() {
                let found = recovered(&disk);
                assert!(found == before || found == model, "write {writes}");
                let disk = disk.copy();
                disk.open(SMALL).fold().unwrap();
                assert_eq!(recovered(&disk), found, "write {writes}");
                assert_eq!(disk.open(SMALL).unfolded_bytes(), 0);
                continue 'writes;
            }
        }
        assert_eq!(disk.copy().open(SMALL).unfolded_bytes(), 0);
        return;
    }
}

/// Runs of neighbouring keys, with values that cannot be compressed. So blocks overflow, shrink and vanish.
fn changes_of_many_blocks(random: &mut fastrand::Rng, round: u64) -> Vec<Change> {
    let stamp = StoreStamp { seq: round, ..StoreStamp::default() };
    let first = random.u16(..1_500);
    let step = random.usize(1..20);
    let deleted_percent = [0, 0, 50, 100][random.usize(..4)];

    let change = |number: u16| {
        let key = number.to_be_bytes().to_vec().into();
        let length = if random.u8(..) == 0 { 30_000 } else { random.usize(..300) };
        match random.u8(..100) < deleted_percent {
            true => Change::Delete { key, stamp },
            false => Change::Put { key, stamp, value: (0..length).map(|_| random.u8(..)).collect() },
        }
    };
    (first..first + 200).step_by(step).map(change).collect()
}

#[test]
fn many_blocks_agree_with_a_model() {
    let mut random = fastrand::Rng::with_seed(5);
    let mut model = Model::new();
    let disk = Disk::new();
    let engine = disk.open(Limits { rows: 4, ..Limits::DEFAULT });
    for round in 0..300 {
        let route = if random.bool() { Route::Journal } else { Route::Tree };
        engine.commit(&apply(&mut model, changes_of_many_blocks(&mut random, round)), route).unwrap();
        assert!(contents(&engine) == model, "round {round}");
    }
    assert!(recovered(&disk) == model);
}

/// A file of format 2: these entries in the plain layout, and a journal with the batch.
fn plain_disk(folded: &Model, unfolded: &Batch) -> Disk {
    let disk = Disk::new();
    let engine = disk.open(Limits::DEFAULT);
    let put = |Entry { key, stamp, value }| Change::Put { key, stamp, value };
    engine.commit(&Batch::new(folded.values().cloned().map(put).collect()).unwrap(), Route::Tree).unwrap();
    engine.commit(unfolded, Route::Journal).unwrap();
    assert!(engine.unfolded_bytes() > 0);

    let disk = disk.copy();
    let database = Builder::new().create_with_backend(disk.clone()).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.delete_table(Layout::Packed.table()).unwrap();
    let mut table = transaction.open_table(Layout::Plain.table()).unwrap();
    for Entry { key, stamp, value } in folded.values() {
        table.insert(&**key, &*[&stamp.to_bytes(), &**value].concat()).unwrap();
    }
    drop(table);

    let versions = FormatVersions { format: 2, oldest_reader: 2, oldest_version: "0.6.0".into() };
    CURRENT.write(&transaction, &versions).unwrap();
    transaction.commit().unwrap();
    disk.copy()
}

#[test]
fn kill_or_full_disk_at_any_write_of_a_conversion_loses_nothing() {
    let mut random = fastrand::Rng::with_seed(6);
    let mut model = Model::new();
    apply(&mut model, changes_of_many_blocks(&mut random, 0));
    let folded = model.clone();
    let late = Change::Put { key: "late".into(), stamp: StoreStamp::default(), value: Bytes::new() };
    let plain = plain_disk(&folded, &apply(&mut model, vec![late]));
    assert!(!folded.is_empty());

    for writes in 0.. {
        let disk = plain.copy();
        let mut engine = disk.open(SMALL);
        disk.0.lock().writes_left = writes;
        let is_converted = engine.convert().is_ok();

        assert!(recovered(&disk) == model, "write {writes}");
        if is_converted {
            let converted = disk.copy().open(SMALL);
            converted.fold().unwrap();
            assert!(contents(&converted) == model);
            assert_eq!(converted.versions, WRITTEN);
            return;
        }
    }
}

/// Each series of bars grows like this, in the middle of all keys.
#[test]
fn series_that_grow_side_by_side_fill_their_pages() {
    let mut random = fastrand::Rng::with_seed(7);
    let disk = Disk::new();
    let engine = disk.open(Limits::DEFAULT);
    for time in 0..400 {
        let put = |series| Change::Put {
            key: format!("bars/{series} m {time:06}").into(),
            stamp: StoreStamp { clock: time, ..StoreStamp::default() },
            value: (0..200).map(|_| random.u8(..)).collect(),
        };
        engine.commit(&Batch::new((0..20).map(put).collect()).unwrap(), Route::Tree).unwrap();
    }

    let pages = disk.0.lock().content.chunks(4096).filter(|page| page[0] != 0).count();
    assert!(pages * 4096 < 400 * 20 * 200 * 3 / 2, "{pages} pages");
}

#[test]
fn scattered_changes_cost_few_bytes_and_are_folded_in_small_steps() {
    let put = |number: u32| Change::Put {
        key: format!("{number:05}").into(),
        stamp: StoreStamp::default(),
        value: vec![1; 200].into(),
    };
    let mut random = fastrand::Rng::with_seed(3);
    let disk = Disk::new();
    let engine = disk.open(Limits { rows: 160, ..Limits::DEFAULT });
    engine.commit(&Batch::new((0..10_000).map(put).collect()).unwrap(), Route::Tree).unwrap();
    let mut total = 0;
    let mut folds = 0;
    for _ in 0..150 {
        disk.0.lock().written_bytes = 0;
        let unfolded = engine.unfolded_bytes();
        let changes = (0..200).map(|_| put(random.u32(..10_000))).collect();
        engine.commit(&Batch::new(changes).unwrap(), Route::Journal).unwrap();
        folds += usize::from(engine.unfolded_bytes() < unfolded);
        let written = disk.0.lock().written_bytes;
        assert!(written < 1 << 20, "{written} bytes in one commit");
        total += written;
    }
    assert_eq!(folds, 1);
    assert!(total < 150 * 200 * 500, "{total} bytes");
}

#[test]
fn large_rows_are_replayed_and_cost_little_more_than_their_size() {
    let mut random = fastrand::Rng::with_seed(4);
    let mut model = Model::new();
    let disk = Disk::new();
    let engine = disk.open(Limits::DEFAULT);
    for key in 0..10 {
        let value = (0..140_000).map(|_| random.u8(..)).collect();
        let put = Change::Put { key: vec![key].into(), stamp: StoreStamp::default(), value };
        engine.commit(&apply(&mut model, vec![put]), Route::Journal).unwrap();
    }
    assert!(recovered(&disk) == model);
    let written = disk.0.lock().written_bytes;
    assert!(written < 10 * 200_000, "{written} bytes");
}

#[test]
fn large_batch_bypasses_the_journal_only_if_its_keys_are_new() {
    let put = |key| Change::Put { key: vec![key].into(), stamp: StoreStamp::default(), value: Bytes::new() };
    let batch = Batch::new((0..10).map(put).collect()).unwrap();
    let engine = Disk::new().open(SMALL);
    engine.commit(&batch, Route::Journal).unwrap();
    assert_eq!(engine.unfolded_bytes(), 0);
    engine.commit(&batch, Route::Journal).unwrap();
    assert!(engine.unfolded_bytes() > 0);
}

#[test]
fn damaged_row_is_never_misread() {
    let row = Row { size: Size::default(), effects: vec![(b"a", Effect::Put((0..50).collect()))] };
    let intact = row.compress().unwrap();
    let read = |bytes: &[u8]| Row::decompress(bytes, &mut Vec::new()).map(|row| format!("{row:?}"));
    assert_eq!(read(&intact), Some(format!("{row:?}")));
    for index in 0..intact.len() {
        let mut damaged = intact.clone();
        damaged[index] ^= 1;
        assert!([None, read(&intact)].contains(&read(&damaged)), "byte {index}");
        assert_eq!(read(&intact[..index]), None);
    }
}
