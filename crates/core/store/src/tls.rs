//! The errors of the files of TLS.

use tickwire_trust::TlsError;

use crate::StoreError;

/// When a store opens, an unusable file is a mistake in its settings.
pub(crate) fn misconfigured(error: TlsError) -> StoreError {
    StoreError::Config(error.to_string())
}

/// Later, a renewal may have replaced only one of two files so far, and the next attempt can succeed.
pub(crate) fn unavailable(place: &str, error: &TlsError) -> StoreError {
    StoreError::Unavailable { place: place.to_owned(), reason: error.to_string() }
}
