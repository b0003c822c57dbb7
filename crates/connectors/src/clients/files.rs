//! Reads the files with passwords and certificates.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use crate::{BrokerError, Credentials, ErrorKind};

/// A bundle of all public authorities has about 250 KB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The size is checked while reading, because pipes and devices have no size.
pub(super) async fn read(file: &Path) -> Result<Vec<u8>, BrokerError> {
    let path = file.to_owned();
    let reading = tokio::task::spawn_blocking(move || {
        let mut bytes = Vec::new();
        if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
            return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
        }
        Ok(bytes)
    });
    reading.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| unusable(file, error))
}

pub(super) async fn password(credentials: &Credentials) -> Result<String, BrokerError> {
    secret(&credentials.password_file).await
}

pub(super) async fn secret(file: &Path) -> Result<String, BrokerError> {
    let text = String::from_utf8(read(file).await?).map_err(|_| unusable(file, "it is not UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').trim_end_matches(['\n', '\r']).to_owned())
}

pub(super) fn unusable(file: &Path, reason: impl std::fmt::Display) -> BrokerError {
    BrokerError::new(ErrorKind::Denied, format!("cannot use {}: {reason}", file.display()))
}

#[tokio::test]
async fn endless_file_is_refused() {
    let error = read(Path::new("/dev/zero")).await.unwrap_err();
    assert!(error.message.contains("/dev/zero: it has more than"), "{error}");
}
