//! The certificate authorities that sign the certificates of servers.

use std::{fmt::Display, path::Path};

use rustls::RootCertStore;
use tickwire_trust::unstable::{BadAuthority, PEM_BYTES_MAX, parse_authorities, read_bounded, system_authorities};

use crate::StoreError;

/// Reads a file with certificates or a key.
pub(crate) fn read_pem(file: &Path) -> Result<Vec<u8>, StoreError> {
    read_bounded(file, PEM_BYTES_MAX).map_err(|error| unusable(file, error))
}

/// The authorities in a PEM file. Without a file, the authorities of the system. It reads files, so it blocks.
pub(crate) fn authorities(file: Option<&Path>) -> Result<RootCertStore, StoreError> {
    let cure =
        "the system has no certificate authorities: install ca-certificates, or name a file with CA certificates";
    match file {
        Some(file) => parse_authorities(&read_pem(file)?, BadAuthority::Refuse).map_err(|error| unusable(file, error)),
        None => system_authorities().ok_or_else(|| StoreError::Config(cure.to_owned())),
    }
}

fn unusable(file: &Path, reason: impl Display) -> StoreError {
    StoreError::Config(format!("{}: {reason}", file.display()))
}

#[test]
fn endless_file_is_refused() {
    let error = authorities(Some(Path::new("/dev/zero"))).unwrap_err().to_string();
    assert!(error.contains("/dev/zero: it has more than"), "{error}");
}
