//! The folder with the file: its lock, its permissions, and damaged files.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::SystemTime,
};

use crate::{StoreError, locked_file::LockedFile};

const FILE_NAME: &str = "state.redb";

const LOCK_NAME: &str = "lock";

/// The rest of the name is the time at which the damage was found.
const DAMAGED_PREFIX: &str = "state.redb.damaged-";

/// A folder that only this process uses.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    pub(super) file: PathBuf,
    /// Locked as long as the folder is in use. The lock of the engine does not suffice, because a damaged file is renamed after the engine closed it.
    _lock: Option<LockedFile>,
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
            Ok(lock) => Ok(Self { path: path.to_owned(), file: path.join(FILE_NAME), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(StoreError::InUse(path.to_owned())),
            Err(TryLockError::Error(error)) => Err(io_error(path, &error)),
        }
    }

    /// Opens the file. If it is missing, `create` writes a new one. It appears under its name only when it is complete and durable.
    pub(super) fn open_file<E: From<io::Error>>(&self, create: impl FnOnce(File) -> Result<(), E>) -> Result<File, E> {
        if !self.file.try_exists()? {
            let unfinished = self.path.join(format!("{FILE_NAME}.new"));
            // A crash or a full disk can have left the beginning of an earlier one.
            let file = open_private(&unfinished)?;
            file.set_len(0)?;
            create(file)?;
            fs::rename(&unfinished, &self.file)?;
            self.sync()?;
        }
        Ok(open_private(&self.file)?)
    }

    /// Renames the damaged file.
    pub(super) fn set_aside(&self, now: SystemTime) -> io::Result<()> {
        let mut seconds = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let path = |seconds| self.path.join(format!("{DAMAGED_PREFIX}{seconds}"));
        while path(seconds).try_exists()? {
            seconds += 1;
        }
        fs::rename(&self.file, path(seconds))?;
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
