//! Keeps state in a file. The engine is redb.

pub(crate) mod block;
mod engine;
mod folder;
mod header;
mod journal;
mod last_release;
mod page;
mod read_only;
mod reader;
mod recovery;
mod row;
mod salvage;
#[cfg(test)]
mod tests;
mod tree;
mod verified;
mod versions;

use std::{
    any::Any,
    collections::BTreeSet,
    fs,
    io::ErrorKind,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Semaphore;

use self::{
    engine::{Engine, Route},
    folder::{Folder, io_error},
};
use crate::{
    Change, Committed, EmbeddedConfig, Entry, Status, Store, StoreError, Warning,
    batch::Batch,
    blocking::{blocking, blocking_in_turn},
    pages::{self, KeyRange, PageRequest},
    store::{Pages, ReadKeys},
};

/// A file up to this size is verified when the process opens it, which takes about a millisecond for each MiB. Damage
/// in a larger file is found by [`Store::check`], or when the damaged page is read.
const VERIFIED_BYTES_MAX: u64 = 256 << 20;

/// The most scans that read at the same time. Each takes a thread, whose memory the process then keeps.
const SCANS_MAX: usize = 4;

/// A store in a folder.
#[derive(Debug)]
pub(crate) struct EmbeddedStore {
    file: Arc<StateFile>,
    scans: Arc<Semaphore>,
}

impl EmbeddedStore {
    pub(crate) async fn open(config: EmbeddedConfig) -> Result<Self, StoreError> {
        let file = blocking(move || {
            let folder = match config.is_read_only {
                true => Folder::open_existing(&config.path)?,
                false => Folder::open(&config.path)?,
            };
            StateFile::open(folder, config)
        });
        Ok(Self { file: Arc::new(file.await?), scans: Arc::new(Semaphore::new(SCANS_MAX)) })
    }

    fn scan_from(&self, first: PageRequest) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        let read = |request| {
            let file = Arc::clone(&self.file);
            blocking_in_turn(Arc::clone(&self.scans), move || file.run(|engine| engine.page(&request)))
        };
        pages::scan(first, read).boxed()
    }
}

impl Store for EmbeddedStore {
    fn scan_range(&self, range: KeyRange) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        self.scan_from(PageRequest::ascending(range))
    }

    fn scan_back(&self, range: KeyRange, entries: usize) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        self.scan_from(PageRequest::descending(range, entries))
    }

    /// Waking a thread costs more than a small read, so one thread does both.
    fn read_and_scan_back(
        &self,
        key: Bytes,
        range: KeyRange,
        entries: usize,
    ) -> BoxFuture<'_, Result<(Option<Entry>, Pages<'_>), StoreError>> {
        async move {
            let (file, keys) = (Arc::clone(&self.file), BTreeSet::from([key]));
            let request = PageRequest::descending(range, entries);
            let read = move || {
                let (entry, first) = file.run(|engine| Ok((engine.read_keys(&keys)?, engine.page(&request)?)))?;
                Ok((entry, request.after(&first), first))
            };
            let (entry, next, first) = blocking_in_turn(Arc::clone(&self.scans), read).await?;

            let first = stream::iter((!first.is_empty()).then_some(Ok(first)));
            let further = stream::iter(next).flat_map(|request| self.scan_from(request));
            Ok((entry.into_values().flatten().next(), first.chain(further).boxed()))
        }
        .boxed()
    }

    /// Waking a thread takes longer than reading a short range, so one thread reads them all.
    fn read_ranges(&self, ranges: Vec<KeyRange>, entries_max: usize) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        let file = Arc::clone(&self.file);
        blocking_in_turn(Arc::clone(&self.scans), move || file.run(|engine| engine.entries_in(&ranges, entries_max)))
            .boxed()
    }

    fn read_keys(&self, keys: BTreeSet<Bytes>) -> BoxFuture<'_, Result<ReadKeys, StoreError>> {
        let file = Arc::clone(&self.file);
        blocking(move || file.run(|engine| engine.read_keys(&keys))).boxed()
    }

    fn commit(&self, changes: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>> {
        async {
            let batch = Batch::new(changes)?;
            self.file.check_writable()?;
            let file = Arc::clone(&self.file);
            blocking(move || file.run(|engine| engine.commit(&batch, file.route()))).await
        }
        .boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, StoreError>> {
        let file = Arc::clone(&self.file);
        blocking(move || file.status()).boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<Vec<String>, StoreError>> {
        let file = Arc::clone(&self.file);
        blocking(move || file.check()).boxed()
    }

    fn compact(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        let file = Arc::clone(&self.file);
        blocking(move || file.compact()).boxed()
    }

    fn use_journal(&self, is_used: bool) -> BoxFuture<'_, Result<(), StoreError>> {
        self.file.uses_journal.store(is_used, Ordering::Relaxed);
        let file = Arc::clone(&self.file);
        blocking(move || if is_used || file.config.is_read_only { Ok(()) } else { file.run(Engine::fold) }).boxed()
    }

    fn is_known_intact(&self) -> bool {
        self.file.is_known_intact.load(Ordering::Relaxed)
    }

    fn waiting_scans(&self) -> usize {
        // The store holds the semaphore, and so does each scan that waits or reads.
        Arc::strong_count(&self.scans).saturating_sub(1 + SCANS_MAX)
    }

    fn unfolded_bytes(&self) -> usize {
        self.file.unfolded_bytes.load(Ordering::Relaxed)
    }
}

/// The file with its engine. All functions block.
#[derive(Debug)]
struct StateFile {
    config: EmbeddedConfig,
    /// `None` after a failure, since the engine refuses all work after one. The next call opens the file again.
    engine: RwLock<Option<Engine>>,
    /// The file must be verified when it is opened again.
    is_suspect: Arc<AtomicBool>,
    /// The folder had no damaged file at the start, and the engine has not failed since.
    is_known_intact: AtomicBool,
    /// The file is damaged and read-only, so the engine has a temporary copy of its intact entries.
    reads_copy: AtomicBool,
    /// How often the file was opened again after it had been damaged or deleted.
    resets: AtomicU64,
    uses_journal: AtomicBool,
    /// As of the last call, so that metrics never wait for the engine.
    unfolded_bytes: AtomicUsize,
    /// The last field, so that the folder stays locked until the engine has closed the file.
    folder: Folder,
}

impl StateFile {
    fn open(folder: Folder, config: EmbeddedConfig) -> Result<Self, StoreError> {
        let is_small = fs::metadata(&folder.file).is_ok_and(|file| file.len() <= VERIFIED_BYTES_MAX);
        let file = Self {
            config,
            engine: RwLock::default(),
            is_suspect: Arc::new(AtomicBool::new(is_small)),
            is_known_intact: AtomicBool::new(false),
            reads_copy: AtomicBool::new(false),
            resets: AtomicU64::new(0),
            uses_journal: AtomicBool::new(true),
            unfolded_bytes: AtomicUsize::new(0),
            folder,
        };
        *file.engine.write() = Some(file.open_or_salvage()?);

        let is_intact = file.status().is_ok_and(|status| status.warnings.is_empty());
        file.is_known_intact.store(is_intact, Ordering::Relaxed);
        Ok(file)
    }

    fn route(&self) -> Route {
        if self.uses_journal.load(Ordering::Relaxed) { Route::Journal } else { Route::Tree }
    }

    fn run<T>(&self, job: impl Fn(&Engine) -> Result<T, redb::Error>) -> Result<T, StoreError> {
        // An export should continue with the intact entries. A writer must learn of the damage at once.
        let mut may_skip_damage = self.config.is_read_only;
        loop {
            let guard = self.engine()?;
            let Some(engine) = &*guard else { continue };
            let failure = match caught(|| job(engine)) {
                Ok(result) => {
                    self.unfolded_bytes.store(engine.unfolded_bytes(), Ordering::Relaxed);
                    return Ok(result);
                }
                Err(failure) => failure,
            };
            drop(guard);
            // After the failure of another call, the engine refuses this one. It can succeed with a new engine.
            let was_refused = matches!(failure, redb::Error::PreviousIo);
            let error = self.explain(failure);
            self.close();
            let skips_damage = matches!(error, StoreError::Damaged { .. }) && std::mem::take(&mut may_skip_damage);
            if !was_refused && !skips_damage {
                return Err(error);
            }
        }
    }

    fn status(&self) -> Result<Status, StoreError> {
        if self.folder.has_lost_file()? {
            // Opening it again restores it, or keeps failing.
            self.close();
        }

        let (size, versions) = self.run(|engine| Ok((engine.size(), engine.versions.clone())))?;
        let files = || Ok((fs::metadata(&self.folder.file)?, self.folder.damaged_files()?));
        let (file, mut damaged) = files().map_err(|error| io_error(&self.folder.file, &error))?;
        if self.reads_copy.load(Ordering::Relaxed) {
            damaged.push(self.folder.file.clone());
        }

        Ok(Status {
            entries: size.entries,
            bytes: size.bytes,
            file_bytes: file.len(),
            format: versions.format,
            oldest_version: versions.oldest_version.into_owned(),
            warnings: damaged.into_iter().map(Warning::DamagedFile).collect(),
            resets: self.resets.load(Ordering::Relaxed),
            returned_databases: 0,
        })
    }

    fn check_writable(&self) -> Result<(), StoreError> {
        if !self.config.is_read_only {
            return Ok(());
        }
        let place = self.folder.file.display().to_string();
        Err(StoreError::Refused { place, reason: "it was opened only for reading".to_owned() })
    }

    fn check(&self) -> Result<Vec<String>, StoreError> {
        let finding = match self.run(Engine::verify) {
            Ok(()) if self.reads_copy.load(Ordering::Relaxed) => {
                Some(Warning::DamagedFile(self.folder.file.clone()).to_string())
            }
            Ok(()) => None,
            Err(error @ StoreError::Damaged { .. }) => Some(error.to_string()),
            Err(error) => return Err(error),
        };
        Ok(finding.into_iter().collect())
    }

    fn compact(&self) -> Result<(), StoreError> {
        self.check_writable()?;
        self.exclusively(Engine::compact)
    }

    /// Runs work that no other call may interrupt.
    fn exclusively<T>(&self, job: impl FnOnce(&mut Engine) -> Result<T, redb::Error>) -> Result<T, StoreError> {
        let mut slot = self.engine.write();
        let mut engine = match slot.take() {
            Some(engine) => engine,
            None => self.reopen()?,
        };
        // After a failure, the next call opens the file again.
        let result = caught(|| job(&mut engine)).map_err(|error| self.explain(error))?;
        *slot = Some(engine);
        Ok(result)
    }

    /// Closes the engine. The next call opens the file again, which is safe after any failure, and repairs or replaces the file if necessary.
    fn close(&self) {
        let mut engine = self.engine.write();
        let closed = caught(|| {
            *engine = None;
            Ok(())
        });
        // The engine reads the file once more when it closes. If that fails, the next call reports it.
        closed.ok();
    }

    /// The engine, which is opened if necessary.
    fn engine(&self) -> Result<RwLockReadGuard<'_, Option<Engine>>, StoreError> {
        if self.engine.read().is_none() {
            let mut engine = self.engine.write();
            if engine.is_none() {
                *engine = Some(self.reopen()?);
            }
        }
        Ok(self.engine.read())
    }

    fn explain(&self, error: redb::Error) -> StoreError {
        let path = &self.folder.file;
        let damaged = |reason| {
            self.is_suspect.store(true, Ordering::Relaxed);
            StoreError::Damaged { path: path.clone(), reason }
        };
        match error {
            redb::Error::Corrupted(reason) => damaged(reason),
            // Another program wrote the file.
            redb::Error::TableDoesNotExist(_) => damaged(error.to_string()),
            // The engine reports files that are cut off or not its own in this way.
            redb::Error::Io(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
                damaged(error.to_string())
            }
            redb::Error::Io(error) => io_error(path, &error),
            error => StoreError::Unavailable { place: path.display().to_string(), reason: error.to_string() },
        }
    }
}

impl Drop for StateFile {
    fn drop(&mut self) {
        if let Some(engine) = self.engine.get_mut().as_ref().filter(|_| !self.config.is_read_only) {
            // If this fails, the journal stays in the file, as after a crash.
            caught(|| engine.fold()).ok();
        }
    }
}

/// The engine can panic if it reads a damaged page.
fn caught<T>(job: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, redb::Error> {
    catch_unwind(AssertUnwindSafe(job)).unwrap_or_else(|panic| Err(redb::Error::Corrupted(panic_message(&*panic))))
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("the engine panicked").to_owned()
}
