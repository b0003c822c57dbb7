//! Reads files with keys, secrets and settings. Their size has a limit, so that a wrong path cannot fill the memory.

use std::{io, path::Path};

use crate::jwks::JWKS_BYTES_MAX;

/// Reads a whole file of at most `bytes_max` bytes. The size is checked while reading, because pipes and devices have no size.
///
/// # Errors
/// If the file cannot be read. A file that is too large has the kind [`io::ErrorKind::FileTooLarge`].
pub fn read_bounded(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    tickwire_trust::read_bounded(path, bytes_max)
}

/// Like [`read_bounded`], with a message for operators. `expected` describes the right file in the message for a larger one.
///
/// # Errors
/// If the file cannot be read, or is too large. The message is meant to follow the name of a setting.
pub fn read_file_of(path: &Path, bytes_max: u64, expected: &str) -> Result<Vec<u8>, String> {
    read_bounded(path, bytes_max).map_err(|error| describe(path, &error, bytes_max, expected))
}

fn describe(path: &Path, error: &io::Error, bytes_max: u64, expected: &str) -> String {
    match error.kind() {
        io::ErrorKind::FileTooLarge => format!("{} has more than {bytes_max} bytes; name {expected}", path.display()),
        _ => unreadable(path, error),
    }
}

/// Reads a file with public keys, as UTF-8. It may be as large as a key set from a URL.
///
/// # Errors
/// Those of [`read_file_of`].
pub fn read_key_file(path: &Path) -> Result<Vec<u8>, String> {
    reread_key_file(path).map_err(|(message, _)| message)
}

/// Like [`read_key_file`], and also returns the cause of a failure.
pub(crate) fn reread_key_file(path: &Path) -> Result<Vec<u8>, (String, io::Error)> {
    let bytes_max = JWKS_BYTES_MAX as u64;
    let bytes = read_bounded(path, bytes_max);
    Ok(to_utf8(&bytes.map_err(|error| (describe(path, &error, bytes_max, "a file with keys"), error))?))
}

/// Whether an error is a fault of the machine, such as too many open files, which says nothing about the file.
#[must_use]
pub fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, IsADirectory, NotADirectory, NotFound, PermissionDenied};
    !matches!(error.kind(), NotFound | PermissionDenied | IsADirectory | NotADirectory | FileTooLarge)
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

/// Removes a byte order mark and converts UTF-16, which PowerShell writes. Files with keys begin with ASCII, so UTF-16 without a mark has a zero in
/// its first two bytes.
fn to_utf8(bytes: &[u8]) -> Vec<u8> {
    let (text, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xef, 0xbb, 0xbf, text @ ..] => return text.to_vec(),
        [0xff, 0xfe, text @ ..] | text @ [1..=127, 0, ..] => (text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] | text @ [0, 1..=127, ..] => (text, u16::from_be_bytes),
        _ => return bytes.to_vec(),
    };
    let units: Vec<_> = text.as_chunks::<2>().0.iter().copied().map(unit).collect();
    String::from_utf16_lossy(&units).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_files_are_read_in_the_encodings_of_windows() {
        let text = "{\"kid\":\"schlüssel\"}";
        for written in [text.to_owned(), format!("\u{feff}{text}")] {
            assert_eq!(to_utf8(written.as_bytes()), text.as_bytes());
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let bytes: Vec<_> = written.encode_utf16().flat_map(order).collect();
                assert_eq!(to_utf8(&bytes), text.as_bytes());
            }
        }
    }
}
