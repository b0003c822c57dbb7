//! Reads the files with passwords and certificates.

use std::path::Path;

use tickwire_trust::{PEM_BYTES_MAX, decode_text, read_bounded};

use crate::{BrokerError, Credentials, ErrorKind};

pub(super) async fn read(file: &Path) -> Result<Vec<u8>, BrokerError> {
    let path = file.to_owned();
    let reading = tokio::task::spawn_blocking(move || read_bounded(&path, PEM_BYTES_MAX));
    reading.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| unusable(file, error))
}

pub(super) async fn password(credentials: &Credentials) -> Result<String, BrokerError> {
    secret(&credentials.password_file).await
}

pub(super) async fn secret(file: &Path) -> Result<String, BrokerError> {
    let text = decode_text(&read(file).await?).map_err(|error| unusable(file, error))?;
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
