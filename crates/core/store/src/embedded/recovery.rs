//! Opens the file, and decides what happens if it is damaged or gone.

use std::{
    fs::File,
    sync::{Arc, atomic::Ordering},
    time::SystemTime,
};

use super::{
    StateFile, caught,
    engine::{ENGINE_FORMAT, Engine, newer_engine_format},
    folder::io_error,
    salvage::Salvage,
    versions::WRITTEN,
};
use crate::StoreError;

impl StateFile {
    /// Opens the file after a failure.
    pub(super) fn reopen(&self) -> Result<Engine, StoreError> {
        self.is_known_intact.store(false, Ordering::Relaxed);
        if self.folder.has_lost_file()? {
            self.folder.restore_lost_file()?;
            self.is_suspect.store(true, Ordering::Relaxed);
        }

        // Even a file that turns out to be intact may have been overwritten with an older one.
        let may_have_lost_entries = self.is_suspect.load(Ordering::Relaxed);
        let engine = self.open_or_salvage()?;
        self.resets.fetch_add(may_have_lost_entries.into(), Ordering::Relaxed);
        Ok(engine)
    }

    pub(super) fn open_or_salvage(&self) -> Result<Engine, StoreError> {
        let is_verified = self.is_suspect.load(Ordering::Relaxed);
        let mut result = self.open_engine(is_verified);
        if result.is_err() && !is_verified && self.is_suspect.load(Ordering::Relaxed) {
            // The engine can repair some damage if it verifies the whole file.
            result = self.open_engine(true);
        }

        let engine = match result {
            Err(damage @ StoreError::Damaged { .. }) => self.salvage()?.ok_or(damage)?,
            result => result?,
        };
        self.is_suspect.store(false, Ordering::Relaxed);
        Ok(engine)
    }

    fn open_engine(&self, is_verified: bool) -> Result<Engine, StoreError> {
        let path = &self.folder.file;
        let file = match self.config.is_read_only {
            true => File::open(path).map_err(|error| io_error(path, &error))?,
            false => self.explained(|| self.folder.open_file(Engine::create))?,
        };
        if let Some(format) = newer_engine_format(&file).map_err(|error| io_error(path, &error))? {
            let place = format!("{} (a file of redb)", path.display());
            return Err(StoreError::NewerFormat { place, format, oldest_version: None, known: ENGINE_FORMAT });
        }

        let mut engine =
            self.explained(|| Engine::open(file, &self.config, is_verified, Arc::clone(&self.is_suspect)))?;
        engine.versions.check(&WRITTEN, &path.display().to_string())?;
        if !self.config.is_read_only {
            self.explained(|| engine.convert())?;
        }
        Ok(engine)
    }

    /// Opens a copy of the intact entries. `None` if a read-only file has none.
    fn salvage(&self) -> Result<Option<Engine>, StoreError> {
        let path = &self.folder.file;
        let damaged = File::open(path).map_err(|error| io_error(path, &error))?;
        let salvage = self.explained(|| Salvage::new(&damaged))?;
        if let Some(format) = self.explained(|| salvage.newer_format())? {
            let place = path.display().to_string();
            return Err(StoreError::NewerFormat { place, format, oldest_version: None, known: WRITTEN.format });
        }
        if self.config.is_read_only {
            return self.open_temporary_copy(&salvage);
        }

        match self.explained(|| self.folder.write_successor(|copy| salvage.copy_to(copy))) {
            // Without room for the copy, the store begins empty. The old entries can still be exported from the
            // damaged file, whereas new ones would be lost for good while the store waits for space.
            // If not even an empty store fits, the file stays, so that a later attempt can still rescue it.
            Err(StoreError::Full { .. }) => {
                self.explained(|| self.folder.write_successor(Engine::create))?;
            }
            result => result?,
        }
        self.folder.set_aside(SystemTime::now()).map_err(|error| io_error(path, &error))?;
        self.open_engine(false).map(Some)
    }

    fn open_temporary_copy(&self, salvage: &Salvage<'_>) -> Result<Option<Engine>, StoreError> {
        let opened = caught(|| {
            let copy = tempfile::tempfile()?;
            salvage.copy_to(copy.try_clone()?)?;
            Engine::open(copy, &self.config, false, Arc::clone(&self.is_suspect))
        });
        let engine = opened.map_err(|error| StoreError::Damaged {
            path: self.folder.file.clone(),
            reason: format!("its intact entries could not be copied to the temporary directory (TMPDIR): {error}"),
        })?;

        self.reads_copy.store(true, Ordering::Relaxed);
        Ok((engine.size().entries > 0).then_some(engine))
    }

    fn explained<T>(&self, job: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, StoreError> {
        caught(job).map_err(|error| self.explain(error))
    }
}
