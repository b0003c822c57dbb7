//! Replaces a file as a whole.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use crate::log::LogError;

/// The file gets its name when it is complete and synced. Until then it is hidden.
pub(crate) fn write_atomically(path: &Path, write: impl FnOnce(&File) -> io::Result<()>) -> Result<(), LogError> {
    let folder = path.parent().expect("the file is in a folder");
    let unfinished = folder.join(format!(".{}.new", path.file_name().unwrap_or_default().display()));
    let steps = || {
        fs::create_dir_all(folder)?;
        let file = File::create(&unfinished)?;
        write(&file)?;
        file.sync_all()?;
        fs::rename(&unfinished, path)?;
        File::open(folder)?.sync_all()
    };
    // On a full disk, the rest of the file would keep it full.
    steps().inspect_err(|_| drop(fs::remove_file(&unfinished))).map_err(LogError::at(path))
}
