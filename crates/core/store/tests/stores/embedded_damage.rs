//! Flipped bits in the file of an embedded store, and intact files that must raise no alarm.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc};

use bytes::Bytes;
use fastrand::Rng;
use futures_util::TryStreamExt;
use tickwire_store::{Change, EmbeddedConfig, Entry, Store, StoreConfig, StoreError};

use crate::{
    behaviour::{delete, put, scan},
    embedded::overwrite,
};

const FILE: &str = "state.redb";

/// Without a cache, each read reaches the file.
fn uncached(folder: &Path) -> EmbeddedConfig {
    EmbeddedConfig { cache_bytes: 0, ..EmbeddedConfig::new(folder) }
}

async fn open(config: EmbeddedConfig) -> Arc<dyn Store> {
    tickwire_store::open(StoreConfig::Embedded(config)).await.unwrap()
}

/// It cannot be compressed, so it can also be found in the journal.
pub(crate) fn noise(random: &mut Rng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random.fill(&mut bytes);
    bytes
}

#[derive(Default)]
struct Model {
    current: BTreeMap<Bytes, Entry>,
    outdated: Vec<Entry>,
}

impl Model {
    async fn commit(&mut self, store: &dyn Store, changes: Vec<Change>) {
        for change in changes.clone() {
            self.outdated.extend(match change {
                Change::Put { key, stamp, value } => self.current.insert(key.clone(), Entry { key, stamp, value }),
                Change::Delete { key, .. } => self.current.remove(&key),
            });
        }
        store.commit(changes).await.unwrap();
    }

    /// Returns how many entries are absent or outdated. None may be wrong.
    fn lost(&self, found: &[Entry]) -> usize {
        let (current, others): (Vec<_>, Vec<_>) =
            found.iter().partition(|entry| self.current.get(&entry.key) == Some(entry));
        assert!(others.iter().all(|entry| self.outdated.contains(entry)), "an entry is wrong");
        self.current.len() - current.len()
    }
}

/// A file as a crash leaves it, with a tree and a journal.
struct Sample {
    content: Vec<u8>,
    model: Model,
    /// Offsets in values, in keys, in the journal and in index pages. A few are in free pages.
    targets: [Vec<usize>; 4],
}

impl Sample {
    async fn new(random: &mut Rng, filler_entries: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = open(EmbeddedConfig::new(folder.path())).await;
        let mut model = Model::default();
        let filler = Bytes::from(noise(random, 530_000));
        let mut change = |key: u64, seq, length| put(format!("key/{key:03}"), seq, noise(random, length));

        store.use_journal(false).await.unwrap();
        model.commit(&*store, (0..100).map(|key| change(key, 1, 300)).collect()).await;
        store.commit((0..filler_entries).map(|key| put(format!("z{key}"), 1, filler.clone())).collect()).await.unwrap();
        store.use_journal(true).await.unwrap();
        for row in 0..6 {
            model.commit(&*store, vec![change(row * 19, 2, 2_500), delete(format!("key/{:03}", row + 1))]).await;
        }

        let content = fs::read(folder.path().join(FILE)).unwrap();
        Self { targets: targets(&content, &model), content, model }
    }

    /// Returns whether the store noticed the bit, which it need not in a free page.
    async fn flip_bit(&self, random: &mut Rng, round: usize) -> bool {
        let offset = *random.choice(&self.targets[round % 4]).unwrap();
        let is_read_only = round % 5 == 4;
        let is_open = round % 3 == 2;
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        fs::write(&file, &self.content).unwrap();

        let config = EmbeddedConfig { is_read_only, ..uncached(folder.path()) };
        let early = if is_open { Some(open(config.clone()).await) } else { None };
        overwrite(&file, offset as u64, &[self.content[offset] ^ (1 << random.u8(..8))]);
        let store = if let Some(store) = early { store } else { open(config).await };

        let found = match store.scan(b"key/").try_concat().await {
            Err(StoreError::Damaged { .. }) if !is_read_only => scan(&*store, b"key/").await,
            result => result.unwrap(),
        };
        self.assert_small_and_reported_loss(&*store, &found).await;

        let findings = store.check().await.unwrap();
        let has_warning = self.assert_small_and_reported_loss(&*store, &scan(&*store, b"key/").await).await;
        if is_read_only {
            assert_eq!(findings.len(), usize::from(has_warning));
            assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
        }
        has_warning
    }

    async fn assert_small_and_reported_loss(&self, store: &dyn Store, found: &[Entry]) -> bool {
        let status = store.status().await.unwrap();
        let has_warning = !status.warnings.is_empty();
        assert!(self.model.lost(found) <= 13, "more than one page is lost");
        assert!(has_warning || found.iter().eq(self.model.current.values()), "the loss is silent");
        has_warning
    }
}

fn targets(content: &[u8], model: &Model) -> [Vec<usize>; 4] {
    let starts: BTreeMap<_, _> = model.current.values().map(|entry| (&entry.value[..8], entry)).collect();
    let [mut values, mut keys, mut journal, mut index] = [const { Vec::new() }; 4];
    for (number, page) in content.chunks(4096).enumerate() {
        let start = number * 4096;
        match page[0] {
            1 => {}
            2 => index.extend(start..start + 32 * usize::from(page[2]) + 28),
            _ => continue,
        }

        for (bytes, at) in page.windows(8).zip(start..) {
            match starts.get(bytes) {
                Some(entry) if entry.stamp.seq == 1 => values.extend(at - 16..at + entry.value.len()),
                Some(entry) => journal.extend(at..at + entry.value.len()),
                None if bytes.starts_with(b"key/") => keys.extend(at..at + 7),
                // The list of tables.
                None if bytes == b"blocksjo" => index.extend(start..start + 150),
                None => {}
            }
        }
    }
    [values, keys, journal, index]
}

#[tokio::test]
async fn flipped_bit_costs_at_most_a_page_and_is_reported() {
    let mut random = Rng::with_seed(1);
    let sample = Sample::new(&mut random, 0).await;
    let mut noticed = 0;
    for round in 0..300 {
        noticed += usize::from(sample.flip_bit(&mut random, round).await);
        if noticed == 200 {
            return;
        }
    }
    panic!("only {noticed} bits were noticed");
}

#[tokio::test]
#[ignore = "make test-faults: copies a file of more than 256 MiB many times"]
async fn flipped_bit_in_a_large_file_costs_at_most_a_page_and_is_reported() {
    let mut random = Rng::with_seed(2);
    let sample = Sample::new(&mut random, 270).await;
    assert!(sample.content.len() > 256 << 20);

    let intact = tempfile::tempdir().unwrap();
    fs::write(intact.path().join(FILE), &sample.content).unwrap();
    let store = open(uncached(intact.path())).await;
    assert_eq!(store.check().await.unwrap(), [""; 0]);
    assert!(!sample.assert_small_and_reported_loss(&*store, &scan(&*store, b"key/").await).await);

    let mut noticed = 0;
    for round in 0..5 {
        noticed += usize::from(sample.flip_bit(&mut random, round).await);
    }
    assert!(noticed >= 4, "only {noticed} bits were noticed");
}

#[tokio::test]
async fn commit_does_not_give_a_damaged_neighbour_a_valid_checksum() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(uncached(folder.path())).await;
    store.use_journal(false).await.unwrap();
    store.commit(vec![put("a", 1, "price 100")]).await.unwrap();
    let file = folder.path().join(FILE);
    let offset = fs::read(&file).unwrap().windows(9).position(|bytes| bytes == b"price 100").unwrap();
    overwrite(&file, offset as u64, b"price 101");

    // Such a large batch first looks its keys up and ignores errors, so the store repeats it after the salvage.
    store.commit(vec![put("b", 1, vec![0; 3 << 20])]).await.unwrap();
    assert_eq!(scan(&*store, b"a").await, []);
    assert_eq!(store.status().await.unwrap().warnings.len(), 1);
}

#[tokio::test]
async fn intact_file_raises_no_alarm() {
    work_without_faults(0..3).await;
}

#[tokio::test]
#[ignore = "make test-faults: many seeds"]
async fn intact_file_raises_no_alarm_with_many_seeds() {
    work_without_faults(3..33).await;
}

async fn work_without_faults(seeds: std::ops::Range<u64>) {
    for (seed, cache_bytes) in seeds.zip([0, 40_000, 1 << 20].into_iter().cycle()) {
        let mut random = Rng::with_seed(seed);
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        let config = EmbeddedConfig { cache_bytes, ..EmbeddedConfig::new(folder.path()) };
        let mut store = open(config.clone()).await;
        let mut model = Model::default();

        for round in 0..40 {
            let commits = async {
                for _ in 0..3 {
                    model.commit(&*store, (0..10).map(|_| random_change(&mut random, round)).collect()).await;
                }
            };
            let (findings, _, ()) = tokio::join!(store.check(), scan(&*store, b""), commits);
            assert_eq!(findings.unwrap(), [""; 0], "seed {seed}");
            let status = store.status().await.unwrap();
            assert_eq!((status.resets, status.warnings), (0, vec![]), "seed {seed}");

            match random.u8(..8) {
                0 => store.compact().await.unwrap(),
                1 | 2 => {
                    let crashed = fs::read(&file).unwrap();
                    drop(store);
                    if random.bool() {
                        fs::write(&file, crashed).unwrap();
                    }
                    store = open(config.clone()).await;
                }
                _ => store.use_journal(random.bool()).await.unwrap(),
            }
            assert!(scan(&*store, b"").await.iter().eq(model.current.values()), "seed {seed}");
        }
    }
}

fn random_change(random: &mut Rng, seq: u64) -> Change {
    // Long keys with a common start make the tree deep.
    let key = format!("{:0400}", random.u8(..150));
    let length = if random.u8(..40) == 0 { random.usize(..20_000) } else { random.usize(..300) };
    if random.u8(..4) == 0 { delete(key) } else { put(key, seq, noise(random, length)) }
}

#[tokio::test]
async fn interrupted_commit_raises_no_alarm() {
    let mut random = Rng::with_seed(3);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(FILE);
    for seq in 0..20 {
        // Without a cache, redb reuses old pages right after the sync, which an interrupted commit never reaches.
        let store = open(EmbeddedConfig::new(folder.path())).await;
        store.use_journal(random.bool()).await.unwrap();
        let mut states = Vec::new();
        for _ in 0..2 {
            store.commit((0..5).map(|_| random_change(&mut random, seq)).collect()).await.unwrap();
            states.push((fs::read(&file).unwrap(), scan(&*store, b"").await));
        }
        drop(store);

        // The power fails before some blocks of the second commit are written, and before it is marked as complete.
        let before = &states[0].0;
        let mut torn = states[1].0.clone();
        torn[9] &= !4;
        torn.extend_from_slice(before.get(torn.len()..).unwrap_or_default());
        for (block, old) in torn.chunks_mut(4096).zip(before.chunks(4096)).filter(|_| random.u8(..4) == 0) {
            block.copy_from_slice(old);
        }
        fs::write(&file, torn).unwrap();

        let store = open(uncached(folder.path())).await;
        let found = scan(&*store, b"").await;
        assert!(states.iter().any(|(_, entries)| *entries == found), "commit {seq}");
        assert_eq!(store.check().await.unwrap(), [""; 0]);
        assert_eq!(store.status().await.unwrap().warnings, []);
    }
}

#[tokio::test]
async fn flipped_bit_in_the_header_costs_no_entry() {
    let sample = Sample::new(&mut Rng::with_seed(4), 0).await;
    // The layout of the file, and in each slot the version, the root with its checksum, and the slot's checksum.
    let slots = [64, 192].into_iter().flat_map(|slot| [0, 8, 16, 112].map(|field| slot + field));
    let mut failures = Vec::new();
    for offset in [0, 12, 16, 20, 24, 28].into_iter().chain(slots) {
        let folder = tempfile::tempdir().unwrap();
        let mut content = sample.content.clone();
        content[offset] ^= 4;
        fs::write(folder.path().join(FILE), content).unwrap();

        let lost = match tickwire_store::open(StoreConfig::Embedded(uncached(folder.path()))).await {
            Ok(store) => Ok(sample.model.lost(&scan(&*store, b"").await)),
            Err(error) => Err(error),
        };
        if lost != Ok(0) {
            failures.push((offset, lost));
        }
    }
    assert_eq!(failures, []);
}
