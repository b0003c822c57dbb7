//! Reads files up to a size, so that a wrong path cannot fill the memory.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The limit for a file with certificates or a key. The bundle of all public authorities has 250 KiB.
pub const PEM_BYTES_MAX: u64 = 4 << 20;

/// Reads a whole file of at most `bytes_max` bytes. The size is checked while reading, because pipes and devices have no size.
///
/// # Errors
/// If the file cannot be read. A file that is too large has the kind [`io::ErrorKind::FileTooLarge`].
pub fn read_bounded(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    File::open(path)?.take(bytes_max.saturating_add(1)).read_to_end(&mut contents)?;
    if contents.len() as u64 > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it has more than {bytes_max} bytes")));
    }
    Ok(contents)
}
