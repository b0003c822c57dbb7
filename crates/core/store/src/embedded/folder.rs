//! The folder with the file: its lock, its permissions, and damaged or deleted files.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Seek as _},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::SystemTime,
};

use parking_lot::Mutex;

use crate::{StoreError, locked_file::LockedFile};

const FILE_NAME: &str = "state.redb";

/// A file that is being written.
const UNFINISHED_NAME: &str = "state.redb.new";

/// A complete and durable file that is about to become the store's file.
const SUCCESSOR_NAME: &str = "state.redb.next";

const LOCK_NAME: &str = "lock";

/// The rest of the name is the time at which the damage was found.
const DAMAGED_PREFIX: &str = "state.redb.damaged-";

/// A folder that only this process uses.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    pub(super) file: PathBuf,
    /// Locked as long as the folder is in use. The lock of the engine does not suffice, because a damaged file is renamed after the engine closed it.
    lock: Mutex<Option<LockedFile>>,
    /// The file in use. It outlives the engine, so that its contents are still there if somebody deletes it.
    held: Mutex<Option<File>>,
}

impl Folder {
    /// Creates the folder if it is missing, and locks it. An existing folder keeps its permissions.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let failed = |error| io_error(path, &error);
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
        let lock = open_private(&path.join(LOCK_NAME)).map_err(failed)?;
        Self::locked(path, Some(lock))
    }

    /// Opens a folder without a change. A copy of a folder may have no lock.
    pub(super) fn open_existing(path: &Path) -> Result<Self, StoreError> {
        Self::locked(path, File::open(path.join(LOCK_NAME)).ok())
    }

    fn locked(path: &Path, lock: Option<File>) -> Result<Self, StoreError> {
        match lock.map(LockedFile::new).transpose() {
            Ok(lock) => Ok(Self {
                path: path.to_owned(),
                file: path.join(FILE_NAME),
                lock: Mutex::new(lock),
                held: Mutex::default(),
            }),
            Err(TryLockError::WouldBlock) => Err(StoreError::InUse(path.to_owned())),
            Err(TryLockError::Error(error)) => Err(io_error(path, &error)),
        }
    }

    /// Opens the file. If it is missing, `create` writes a new one. It appears under its name only when it is complete and durable.
    pub(super) fn open_file<E: From<io::Error>>(&self, create: impl FnOnce(File) -> Result<(), E>) -> Result<File, E> {
        let successor = self.path.join(SUCCESSOR_NAME);
        if !self.file.try_exists()? {
            if !successor.try_exists()? {
                self.write_successor(create)?;
            }
            fs::rename(&successor, &self.file)?;
            self.sync()?;
        } else if successor.try_exists()? {
            // A crash came before the damaged file was set aside, so the copy may be outdated by now.
            fs::remove_file(&successor)?;
        }

        let file = open_private(&self.file)?;
        *self.held.lock() = Some(File::open(&self.file)?);
        Ok(file)
    }

    /// Writes the file that [`Self::open_file`] uses once the current one is gone, even after a crash.
    pub(super) fn write_successor<E: From<io::Error>>(
        &self,
        write: impl FnOnce(File) -> Result<(), E>,
    ) -> Result<(), E> {
        let unfinished = self.path.join(UNFINISHED_NAME);
        // A crash can have left the beginning of an earlier one.
        let file = open_private(&unfinished)?;
        file.set_len(0)?;

        if let Err(error) = write(file) {
            // It may have filled the disk.
            fs::remove_file(&unfinished).ok();
            return Err(error);
        }

        File::open(&unfinished)?.sync_all()?;
        fs::rename(&unfinished, self.path.join(SUCCESSOR_NAME))?;
        Ok(self.sync()?)
    }

    /// Whether the file in use was deleted, moved or replaced, so that the next start would not find it.
    pub(super) fn has_lost_file(&self) -> Result<bool, StoreError> {
        let is_in_place = self.held.lock().as_ref().map_or(Ok(true), |file| is_at(file, &self.file));
        Ok(!is_in_place.map_err(|error| io_error(&self.file, &error))?)
    }

    /// Writes a deleted file again. The engine must be closed.
    pub(super) fn restore_lost_file(&self) -> Result<(), StoreError> {
        let failed = |error| io_error(&self.file, &error);
        let mut held = self.held.lock();
        let Some(lost) = held.as_mut() else { return Ok(()) };

        // Another file may be a backup that somebody wants to keep, and a missing volume must not be papered over.
        if self.file.try_exists().map_err(failed)? || lost.metadata().map_err(failed)?.nlink() > 0 {
            let reason = "the file was moved or replaced while it was open. Put it back, or restart the node";
            return Err(StoreError::Unavailable { place: self.file.display().to_string(), reason: reason.to_owned() });
        }

        let mut lock = self.lock.lock();
        if !lock.as_ref().map_or(Ok(false), |lock| is_at(lock, &self.path.join(LOCK_NAME))).map_err(failed)? {
            *lock = Self::open(&self.path)?.lock.into_inner();
        }

        lost.rewind().map_err(failed)?;
        self.write_successor(|mut copy| io::copy(lost, &mut copy).map(drop)).map_err(failed)?;
        *held = None;
        Ok(())
    }

    /// Renames the damaged file.
    pub(super) fn set_aside(&self, now: SystemTime) -> io::Result<()> {
        let mut seconds = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let path = |seconds| self.path.join(format!("{DAMAGED_PREFIX}{seconds}"));
        while path(seconds).try_exists()? {
            seconds += 1;
        }
        fs::rename(&self.file, path(seconds))?;
        *self.held.lock() = None;
        self.sync()
    }

    /// The damaged files that nobody has removed yet, oldest first.
    pub(super) fn damaged_files(&self) -> io::Result<Vec<PathBuf>> {
        let mut damaged = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(DAMAGED_PREFIX.as_bytes()) {
                damaged.push(entry.path());
            }
        }
        damaged.sort();
        Ok(damaged)
    }

    /// Makes created and renamed files durable.
    fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }
}

fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    let open = file.metadata()?;
    match fs::metadata(path) {
        Ok(named) => Ok(named.dev() == open.dev() && named.ino() == open.ino()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Opens or creates a file that only its owner can read.
fn open_private(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    // The file can be older, for example restored from a backup.
    if file.metadata()?.permissions().mode() & 0o077 != 0 {
        file.set_permissions(fs::Permissions::from_mode(0o600))?;
    }
    Ok(file)
}

/// Names the cause of an error of the file system.
pub(super) fn io_error(path: &Path, error: &io::Error) -> StoreError {
    let (place, reason) = (path.display().to_string(), error.to_string());
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
            StoreError::Full { place, reason }
        }
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => StoreError::Refused { place, reason },
        _ => StoreError::Unavailable { place, reason },
    }
}
