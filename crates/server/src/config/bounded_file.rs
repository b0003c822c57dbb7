//! Reads files whose size has a limit.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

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
