//! Replaces a file as a whole.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use crate::log::LogError;

/// The file gets its name when it is complete and synced. Until then it is hidden.
pub(crate) fn write_atomically(path: &Path, write: impl FnOnce(&File) -> io::Result<()>) -> Result<(), LogError> {
    let directory = path.parent().expect("the file is in a folder");
    let unfinished = directory.join(format!(".{}.new", path.file_name().unwrap_or_default().display()));
    let steps = || {
        fs::create_dir_all(directory)?;
        let file = File::create(&unfinished)?;
        write(&file)?;
        file.sync_all()?;
        fs::rename(&unfinished, path)?;
        File::open(directory)?.sync_all()
    };
    // On a full disk, the rest of the file would keep it full.
    steps().inspect_err(|_| drop(fs::remove_file(&unfinished))).map_err(LogError::at(path))
}
