//! Reads the files with passwords and certificates.

use std::{io, path::Path};

use tickwire_trust::{PEM_BYTES_MAX, read_pem, read_text};

use crate::{BrokerError, Credentials, ErrorKind};

/// Reads a file in PEM.
pub(super) async fn read(file: &Path) -> Result<Vec<u8>, BrokerError> {
    read_with(file, read_pem).await
}

async fn read_with<T: Send + 'static>(file: &Path, read: fn(&Path) -> io::Result<T>) -> Result<T, BrokerError> {
    let path = file.to_owned();
    let reading = tokio::task::spawn_blocking(move || read(&path));
    reading.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| unusable(file, error))
}

pub(super) async fn password(credentials: &Credentials) -> Result<String, BrokerError> {
    secret(&credentials.password_file).await
}

pub(super) async fn secret(file: &Path) -> Result<String, BrokerError> {
    let text = read_with(file, |path| read_text(path, PEM_BYTES_MAX)).await?;
    Ok(text.trim_end_matches(['\n', '\r']).to_owned())
}

pub(super) fn unusable(file: &Path, reason: impl std::fmt::Display) -> BrokerError {
    BrokerError::new(ErrorKind::Denied, format!("cannot use {}: {reason}", file.display()))
}

#[tokio::test]
async fn endless_file_is_refused() {
    let error = read(Path::new("/dev/zero")).await.unwrap_err();
    assert!(error.message.contains("/dev/zero: it has more than"), "{error}");
}
