//! An exclusive lock on a file.

use std::{
    fs::{File, TryLockError},
    ops::Deref,
};

/// A file that stays locked until it is dropped.
///
/// Closing a file does not release its lock while a copy of the descriptor exists. A child process that any thread starts holds such a copy between
/// `fork` and `exec`, so this type unlocks the file explicitly.
#[derive(Debug)]
pub struct LockedFile(File);

impl LockedFile {
    /// Locks a file without waiting.
    ///
    /// # Errors
    /// If it is already locked, or the file system fails.
    pub fn new(file: File) -> Result<Self, TryLockError> {
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Deref for LockedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // If this fails, the lock ends with the last descriptor.
        self.0.unlock().ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inherited_descriptor_does_not_keep_the_lock() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = || LockedFile::new(file.reopen().unwrap());
        let locked = lock().unwrap();
        let _inherited = locked.try_clone().unwrap();
        assert!(matches!(lock(), Err(TryLockError::WouldBlock)));
        drop(locked);
        lock().unwrap();
    }
}
