//! The store in a folder.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::{FileExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::TryStreamExt;
use tempfile::TempDir;
use tickwire_store::{EmbeddedConfig, Store, StoreConfig, StoreError, Warning};
use tokio::sync::Mutex;

use crate::{
    behaviour::{self, Fixture, Restart, behaviour_tests, put, scan},
    embedded_damage::noise,
    writer::{Writer, last_batch},
};

behaviour_tests!(Embedded);

/// Only one handle can exist, so the fixture shares it.
struct Embedded {
    folder: TempDir,
    store: Mutex<Option<Arc<dyn Store>>>,
}

impl Embedded {
    async fn start() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), store: Mutex::default() }
    }
}

impl Fixture for Embedded {
    fn format(&self) -> (u32, &'static str) {
        (3, "0.7.0")
    }

    async fn open(&self) -> Arc<dyn Store> {
        let mut store = self.store.lock().await;
        if store.is_none() {
            *store = Some(open(self.folder.path()).await.unwrap());
        }
        Arc::clone(store.as_ref().unwrap())
    }
}

impl Restart for Embedded {
    async fn restart(&self) {
        *self.store.lock().await = None;
    }
}

pub(crate) async fn open(folder: &Path) -> Result<Arc<dyn Store>, StoreError> {
    tickwire_store::open(StoreConfig::Embedded(EmbeddedConfig::new(folder))).await
}

fn stored_value() -> Vec<u8> {
    noise(&mut fastrand::Rng::with_seed(1), 10_000)
}

/// A store with one entry that was closed in an orderly way.
pub(crate) async fn stored_file() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    open(folder.path()).await.unwrap().commit(vec![put("a", 1, stored_value())]).await.unwrap();
    let file = folder.path().join("state.redb");
    (folder, file)
}

#[tokio::test]
async fn state_survives_a_restart() {
    behaviour::state_survives_a_restart(&Embedded::start().await).await;
}

#[tokio::test]
async fn kill_during_commits_leaves_whole_batches() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..10 {
        let mut writer = Writer::start(folder.path());
        let first = writer.next_commit();
        // Each round ends at another point of a commit.
        tokio::time::sleep(Duration::from_micros(fastrand::u64(..30_000))).await;
        let acknowledged = writer.kill().max(first);
        let store = open(folder.path()).await.unwrap();
        assert!(last_batch(&*store).await >= acknowledged);
        assert_eq!(store.status().await.unwrap().warnings, []);
    }
}

#[tokio::test]
async fn second_process_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut writer = Writer::start(folder.path());
    writer.next_commit();
    let error = open(folder.path()).await.unwrap_err();
    assert_eq!(error, StoreError::InUse(folder.path().to_owned()));
    assert!(error.to_string().ends_with("is in use by another process. Each node needs its own data directory"));
    writer.next_commit();
}

#[tokio::test]
async fn only_the_owner_can_read_the_files() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("data/state");
    drop(open(&folder).await.unwrap());
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!([mode(&parent.path().join("data")), mode(&folder)], [0o700; 2]);
    let file = folder.join("state.redb");
    assert_eq!(mode(&file), 0o600);

    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    drop(open(&folder).await.unwrap());
    assert_eq!(mode(&file), 0o600);
}

#[tokio::test]
async fn damaged_file_is_renamed_and_reported() {
    let resize = |path: &Path, length| OpenOptions::new().write(true).open(path).unwrap().set_len(length).unwrap();
    type Damage<'a> = (&'a str, &'a dyn Fn(&Path));
    let damages: [Damage<'_>; 8] = [
        ("another kind of file", &|path| fs::write(path, "hello").unwrap()),
        ("file of another program", &|path| {
            fs::remove_file(path).unwrap();
            drop(redb::Database::create(path).unwrap());
        }),
        ("zeros at the start", &|path| overwrite(path, 0, &[0; 4096])),
        ("random header", &|path| overwrite(path, 9, &[0xa7; 300])),
        ("cut off", &|path| resize(path, 5000)),
        ("empty", &|path| resize(path, 0)),
        ("changed value", &|path| {
            let content = fs::read(path).unwrap();
            let start = &stored_value()[..100];
            // Old copies of the value may exist in free pages.
            for (offset, _) in (0..).zip(content.windows(100)).filter(|(_, bytes)| *bytes == start) {
                overwrite(path, offset, b"changed");
            }
        }),
        ("zeros behind the header", &zero_pages),
    ];
    for (name, damage) in damages {
        let (folder, file) = stored_file().await;
        damage(&file);
        let damaged = fs::read(&file).unwrap();
        let store = open(folder.path()).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        let warnings = store.status().await.unwrap().warnings;
        let [Warning::DamagedFile(path)] = &warnings[..] else { panic!("{name}: {warnings:?}") };
        assert!(path.to_str().unwrap().starts_with(&format!("{}.damaged-", file.display())), "{name}: {path:?}");
        // An intact file of the engine may get a note that it was open.
        let is_intact = name == "file of another program";
        assert!(is_intact || fs::read(path).unwrap() == damaged, "{name}: the damaged file was changed");
        assert_eq!(scan(&*store, b"").await, []);
        store.commit(vec![put("a", 1, "new")]).await.unwrap();

        // The warning outlives the process, and ends when somebody has removed the file.
        drop(store);
        let store = open(folder.path()).await.unwrap();
        assert_eq!(store.status().await.unwrap().warnings, warnings);
        fs::remove_file(path).unwrap();
        assert_eq!(store.status().await.unwrap().warnings, []);
        assert_eq!(scan(&*store, b"").await.len(), 1);
    }
}

#[tokio::test]
async fn crash_while_the_file_is_created_does_no_harm() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("state.redb.new"), vec![0; 100_000]).unwrap();
    let store = open(folder.path()).await.unwrap();
    store.commit(vec![put("a", 1, "a")]).await.unwrap();
    assert_eq!(store.status().await.unwrap().warnings, []);
}

#[tokio::test]
async fn damage_is_found_while_the_file_is_open() {
    let folder = tempfile::tempdir().unwrap();
    // Without a cache, each scan reads the file.
    let config = EmbeddedConfig { cache_bytes: 0, ..EmbeddedConfig::new(folder.path()) };
    let store = tickwire_store::open(StoreConfig::Embedded(config)).await.unwrap();
    store.commit((0..1000).map(|key| put(format!("{key}"), 1, vec![b'v'; 100])).collect()).await.unwrap();
    zero_pages(&folder.path().join("state.redb"));

    let error = store.scan(b"").try_collect::<Vec<_>>().await.unwrap_err();
    assert!(matches!(error, StoreError::Damaged { .. }), "{error:?}");
    store.commit(vec![put("a", 1, "new")]).await.unwrap();
    assert_eq!(scan(&*store, b"").await.len(), 1);
    assert!(matches!(store.status().await.unwrap().warnings[..], [Warning::DamagedFile(_)]));
}

/// Overwrites everything behind the header.
fn zero_pages(file: &Path) {
    let length = usize::try_from(fs::metadata(file).unwrap().len()).unwrap();
    overwrite(file, 4096, &vec![0; length - 4096]);
}

pub(crate) fn overwrite(file: &Path, offset: u64, bytes: &[u8]) {
    OpenOptions::new().write(true).open(file).unwrap().write_all_at(bytes, offset).unwrap();
}

#[tokio::test]
async fn newer_format_is_refused_and_kept() {
    let (folder, file) = stored_file().await;
    let set = |format: u32, oldest_reader: u32| {
        let database = redb::Database::open(&file).unwrap();
        let transaction = database.begin_write().unwrap();
        let table = redb::TableDefinition::<&str, u32>::new("meta");
        transaction.open_table(table).unwrap().insert("format", format).unwrap();
        transaction.open_table(table).unwrap().insert("oldest_reader", oldest_reader).unwrap();
        let table = redb::TableDefinition::<&str, &str>::new("programs");
        transaction.open_table(table).unwrap().insert("oldest_version", "0.5.0").unwrap();
        transaction.commit().unwrap();
    };
    set(4, 4);
    let error = open(folder.path()).await.unwrap_err();
    let place = file.display().to_string();
    let oldest_version = Some("0.5.0".to_owned());
    assert_eq!(error, StoreError::NewerFormat { place, format: 4, oldest_version, known: 3 });
    assert!(error.to_string().contains("has format 4, which needs Tickwire 0.5.0 or newer"), "{error}");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);

    // A newer version that kept the old readers in mind.
    set(4, 3);
    let store = open(folder.path()).await.unwrap();
    assert_eq!(scan(&*store, b"").await.len(), 1);
    assert_eq!(store.status().await.unwrap().format, 4);
}

#[tokio::test]
async fn copy_of_an_open_file_is_complete_with_and_without_a_journal() {
    let (folder, file) = stored_file().await;
    let backup = async || {
        let copy = tempfile::tempdir().unwrap();
        fs::copy(&file, copy.path().join("state.redb")).unwrap();
        let store = open_read_only(copy.path()).await.unwrap();
        scan(&*store, b"").await.len()
    };
    let store = open(folder.path()).await.unwrap();
    assert_eq!(backup().await, 1);

    // More than one page of a scan.
    store.commit((0..5000).map(|key| put(format!("{key}"), 1, "")).collect()).await.unwrap();
    assert!(store.unfolded_bytes() > 0);
    assert_eq!(backup().await, 5001);

    store.use_journal(false).await.unwrap();
    store.commit(vec![put("late", 1, "")]).await.unwrap();
    assert_eq!(store.unfolded_bytes(), 0);
    assert_eq!(backup().await, 5002);
}

/// A file of format 1 with 100 entries, whose values repeat their keys.
fn plain_file() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("state.redb");
    let database = redb::Database::create(&file).unwrap();
    let transaction = database.begin_write().unwrap();

    let mut bytes = 0;
    for number in 0..100 {
        let key = format!("key/{number:03}");
        let stored = [&behaviour::stamp(1).to_bytes(), key.repeat(50).as_bytes()].concat();
        let entries = redb::TableDefinition::<&[u8], &[u8]>::new("entries");
        transaction.open_table(entries).unwrap().insert(key.as_bytes(), &*stored).unwrap();
        bytes += (key.len() + stored.len()) as u64;
    }

    let size = redb::TableDefinition::<&str, u64>::new("size");
    transaction.open_table(size).unwrap().insert("entries", bytes).unwrap();
    let meta = redb::TableDefinition::<&str, u32>::new("meta");
    for name in ["format", "oldest_reader"] {
        transaction.open_table(meta).unwrap().insert(name, 1).unwrap();
    }
    let programs = redb::TableDefinition::<&str, &str>::new("programs");
    transaction.open_table(programs).unwrap().insert("oldest_version", "0.3.0").unwrap();
    transaction.commit().unwrap();
    (folder, file)
}

#[tokio::test]
async fn plain_file_is_converted_unless_it_is_only_read() {
    let (folder, _) = plain_file();
    let reader = open_read_only(folder.path()).await.unwrap();
    let entries = scan(&*reader, b"").await;
    let before = reader.status().await.unwrap();
    assert_eq!((entries.len(), before.format), (100, 1));
    drop(reader);

    drop(open(folder.path()).await.unwrap());
    let reader = open_read_only(folder.path()).await.unwrap();
    let after = reader.status().await.unwrap();
    assert_eq!(scan(&*reader, b"").await, entries);
    assert_eq!((after.format, after.entries, after.bytes), (3, 100, before.bytes));
}

#[tokio::test]
async fn damage_in_a_plain_file_costs_at_most_a_page_and_is_reported() {
    let (folder, file) = plain_file();
    let offset = fs::read(&file).unwrap().windows(14).position(|bytes| bytes == b"key/050key/050").unwrap();
    overwrite(&file, offset as u64, b"damaged");

    let store = open(folder.path()).await.unwrap();
    let entries = scan(&*store, b"").await;
    assert!((88..100).contains(&entries.len()), "{} entries", entries.len());
    assert!(entries.iter().all(|entry| entry.value == entry.key.repeat(50)));
    assert!(matches!(store.status().await.unwrap().warnings[..], [Warning::DamagedFile(_)]));
}

#[tokio::test]
async fn newer_engine_format_is_refused_and_kept() {
    let (folder, file) = stored_file().await;
    let writable = OpenOptions::new().write(true).open(&file).unwrap();
    for slot in [64, 192] {
        writable.write_all_at(&[4], slot).unwrap();
        let before = fs::read(&file).unwrap();
        let error = open(folder.path()).await.unwrap_err();
        assert!(matches!(error, StoreError::NewerFormat { format: 4, known: 3, .. }), "{error}");
        assert!(fs::read(&file).unwrap() == before);
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
}

/// The names and contents of all files.
fn contents(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    files.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

async fn open_read_only(folder: &Path) -> Result<Arc<dyn Store>, StoreError> {
    let config = EmbeddedConfig { is_read_only: true, ..EmbeddedConfig::new(folder) };
    tickwire_store::open(StoreConfig::Embedded(config)).await
}

#[tokio::test]
async fn read_only_store_changes_nothing() {
    // A killed process leaves a file that must be repaired before it can be read.
    let killed = tempfile::tempdir().unwrap();
    let mut writer = Writer::start(killed.path());
    writer.next_commit();
    let acknowledged = writer.kill();
    let before = contents(killed.path());
    let store = open_read_only(killed.path()).await.unwrap();
    assert!(last_batch(&*store).await >= acknowledged);
    assert_eq!(store.check().await.unwrap(), [""; 0]);
    assert!(matches!(store.commit(vec![put("a", 1, "a")]).await, Err(StoreError::Refused { .. })));
    assert!(matches!(store.compact().await, Err(StoreError::Refused { .. })));
    drop(store);
    assert!(contents(killed.path()) == before);

    let (damaged, file) = stored_file().await;
    zero_pages(&file);
    let before = contents(damaged.path());
    let error = open_read_only(damaged.path()).await.unwrap_err();
    assert!(matches!(error, StoreError::Damaged { .. }), "{error:?}");
    assert!(contents(damaged.path()) == before);

    let missing = damaged.path().join("missing");
    open_read_only(&missing).await.unwrap_err();
    assert!(!missing.exists());
}

#[tokio::test]
async fn check_finds_damage_in_an_open_file() {
    let (folder, file) = stored_file().await;
    let store = open_read_only(folder.path()).await.unwrap();
    assert_eq!(store.check().await.unwrap(), [""; 0]);
    zero_pages(&file);
    let findings = store.check().await.unwrap();
    assert!(findings.len() == 1 && findings[0].contains("is damaged"), "{findings:?}");
}

#[tokio::test]
async fn compaction_shrinks_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path()).await.unwrap();
    let key = |number: u32| format!("{number:06}");
    let mut random = fastrand::Rng::with_seed(1);
    let entry = |number| put(key(number), 1, noise(&mut random, 200));
    store.commit((0..50_000).map(entry).collect()).await.unwrap();
    store.commit((0..49_000).map(|number| behaviour::delete(key(number))).collect()).await.unwrap();
    let before = store.status().await.unwrap();
    store.compact().await.unwrap();
    let after = store.status().await.unwrap();
    assert!(before.file_bytes > 8 << 20 && after.file_bytes < before.file_bytes / 5, "{before:?}, {after:?}");
    assert_eq!(scan(&*store, b"").await.len(), 1000);
}

#[test]
fn places_are_shown_without_passwords() {
    use tickwire_store::{PostgresConfig, RedisConfig};
    let places = [
        StoreConfig::Embedded(EmbeddedConfig::new("/var/lib/tickwire")),
        StoreConfig::Postgres(PostgresConfig::new("postgres://anna:secret@db/tickwire")),
        StoreConfig::Redis(RedisConfig::new("redis://:secret@cache:6380")),
        StoreConfig::Redis(RedisConfig::new("redis://:sec/ret@cache")),
    ];
    let shown = places.map(|place| place.to_string());
    assert_eq!(shown, ["folder /var/lib/tickwire", "PostgreSQL at db:5432", "Redis at cache:6380", "Redis"]);
}
