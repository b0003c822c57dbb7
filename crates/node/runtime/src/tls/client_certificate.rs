//! The certificates of clients.

use std::{fmt::Display, path::Path, sync::Arc};

use ring::digest::{SHA256, digest};
use rustls::server::{WebPkiClientVerifier, danger::ClientCertVerifier};
use tickwire_config::certificates::{IdentityError, check_authority, read};
use tickwire_trust::{BadAuthority, parse_authorities};

const SETTING: &str = "client_ca";

/// Checks the certificates of clients. A client may also connect without one.
pub(super) struct ClientCa {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// The digest of the file.
    pub(super) digest: Vec<u8>,
}

impl ClientCa {
    /// Reads the certificates of the CAs.
    pub(super) fn read(file: &Path) -> Result<Self, IdentityError> {
        check_authority(SETTING, file)?;
        let text = read(SETTING, file)?;
        let unusable = |error: &dyn Display| IdentityError::WrongContent {
            setting: SETTING,
            file: file.to_owned(),
            seen: format!("no usable CA certificate ({error})"),
            expected: "the certificates of the CAs that sign client certificates",
        };
        let roots = parse_authorities(&text, BadAuthority::Skip).map_err(|error| unusable(&error))?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), tickwire_trust::crypto_provider());
        let verifier = verifier.allow_unauthenticated().build().map_err(|error| unusable(&error))?;
        Ok(Self { verifier, digest: digest(&SHA256, &text).as_ref().to_vec() })
    }
}
