//! Reads files with keys, secrets and settings. Their size has a limit, so that a wrong path cannot fill the memory.

use std::{io, path::Path};

use tickwire_trust::read_bounded;
pub use tickwire_trust::read_pem;

use crate::jwks::JWKS_BYTES_MAX;

/// Why a file cannot be read. The message is meant to follow the name of a setting.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct FileError {
    message: String,
    cause: io::Error,
}

impl FileError {
    /// Describes why a file cannot be read, and what to do.
    #[must_use]
    pub fn new(path: &Path, cause: io::Error) -> Self {
        Self { message: unreadable(path, &cause), cause }
    }

    /// The same for a file with a limit. `expected` describes the right file in the message for a larger one.
    fn with_limit(path: &Path, cause: io::Error, bytes_max: u64, expected: &str) -> Self {
        if cause.kind() != io::ErrorKind::FileTooLarge {
            return Self::new(path, cause);
        }
        Self { message: format!("{} has more than {bytes_max} bytes; name {expected}", path.display()), cause }
    }

    /// Whether the machine is at fault, and not the file. The last content of the file should then stay in force.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        is_transient(&self.cause)
    }
}

impl From<FileError> for String {
    fn from(error: FileError) -> Self {
        error.message
    }
}

/// Reads a text of at most `bytes_max` bytes. `expected` describes the right file in the message for a larger one.
///
/// # Errors
/// If the file cannot be read, is too large, or is not text.
pub fn read_text_file(path: &Path, bytes_max: u64, expected: &str) -> Result<String, FileError> {
    tickwire_trust::read_text(path, bytes_max).map_err(|cause| FileError::with_limit(path, cause, bytes_max, expected))
}

/// Like [`read_text_file`], for any bytes.
///
/// # Errors
/// If the file cannot be read, or is too large.
pub fn read_file_of(path: &Path, bytes_max: u64, expected: &str) -> Result<Vec<u8>, String> {
    Ok(read_bounded(path, bytes_max).map_err(|cause| FileError::with_limit(path, cause, bytes_max, expected))?)
}

/// Reads a file with public keys, as UTF-8. It may be as large as a key set from a URL.
///
/// # Errors
/// Those of [`read_text_file`].
pub fn read_key_file(path: &Path) -> Result<Vec<u8>, FileError> {
    let text = read_text_file(path, JWKS_BYTES_MAX as u64, "a file with keys")?;
    // For a key rotation, operators join two files, each of which may have a byte order mark.
    Ok(text.replace('\u{feff}', "").into_bytes())
}

/// Whether an error is a fault of the machine, such as too many open files, which says nothing about the file.
fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, InvalidData, IsADirectory, NotADirectory, NotFound, PermissionDenied};
    !matches!(error.kind(), NotFound | PermissionDenied | IsADirectory | NotADirectory | FileTooLarge | InvalidData)
}

#[test]
fn only_faults_of_the_machine_are_transient() {
    let (too_many_open_files, input_output, no_such_file, permission_denied) = (24, 5, 2, 13);
    let codes = [too_many_open_files, input_output, no_such_file, permission_denied];
    assert_eq!(codes.map(|code| is_transient(&io::Error::from_raw_os_error(code))), [true, true, false, false]);
}

/// Describes why a file cannot be read, and what to do.
pub fn unreadable(path: &Path, error: &io::Error) -> String {
    let cure = match error.kind() {
        io::ErrorKind::NotFound => "no such file; check the path",
        io::ErrorKind::PermissionDenied => "permission denied; check the owner and mode of the file",
        io::ErrorKind::IsADirectory => "it is a directory; name a file",
        io::ErrorKind::InvalidData => "it is not UTF-8 text; save it as UTF-8",
        _ => return format!("cannot read {}: {error}", path.display()),
    };
    format!("cannot read {}: {cure}", path.display())
}
