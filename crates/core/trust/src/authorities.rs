//! Builds the root certificates of TLS, from PEM or from the system.

use rustls::{
    RootCertStore,
    pki_types::{
        CertificateDer,
        pem::{self, PemObject as _},
    },
};

/// A file with certificates cannot be used. The message is meant to follow its name.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A section is damaged.
    #[error("it is not PEM: {0}")]
    Damaged(pem::Error),
    /// No section has a usable certificate.
    #[error("it contains no certificate")]
    Empty,
    /// A certificate cannot be an authority.
    #[error("not a valid certificate authority: {0}")]
    BadAuthority(rustls::Error),
}

/// What happens to a certificate that rustls does not accept as an authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadAuthority {
    /// The whole file is refused.
    Refuse,
    /// The other certificates are used.
    Skip,
}

/// The certificates in the contents of a PEM file.
///
/// # Errors
/// If the text is damaged, or has no certificate.
pub fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(CertificateError::Damaged)?;
    if found.is_empty() { Err(CertificateError::Empty) } else { Ok(found) }
}

/// The authorities in the contents of a PEM file.
///
/// # Errors
/// If the text is damaged, has no authority, or has one that is refused.
pub fn parse_authorities(pem: &[u8], bad: BadAuthority) -> Result<RootCertStore, CertificateError> {
    roots_of(parse_certificates(pem)?, bad)
}

/// The authorities of the system, or of `SSL_CERT_FILE` and `SSL_CERT_DIR`, if there are any. It reads files, so it blocks.
#[must_use]
pub fn system_authorities() -> Option<RootCertStore> {
    roots_of(rustls_native_certs::load_native_certs().certs, BadAuthority::Skip).ok()
}

fn roots_of(certificates: Vec<CertificateDer<'_>>, bad: BadAuthority) -> Result<RootCertStore, CertificateError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        if let Err(error) = roots.add(certificate)
            && bad == BadAuthority::Refuse
        {
            return Err(CertificateError::BadAuthority(error));
        }
    }
    // Without any authority, each handshake would blame the certificate of the other side.
    if roots.is_empty() { Err(CertificateError::Empty) } else { Ok(roots) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BAD: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

    #[test]
    fn bad_authority_is_skipped_or_refuses_its_file() {
        let good = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap().cert.pem();
        assert_eq!(parse_authorities(good.as_bytes(), BadAuthority::Refuse).unwrap().len(), 1);
        let both = [BAD, &good].concat().into_bytes();
        assert_eq!(parse_authorities(&both, BadAuthority::Skip).unwrap().len(), 1);
        assert!(matches!(parse_authorities(&both, BadAuthority::Refuse), Err(CertificateError::BadAuthority(_))));
    }

    #[test]
    fn file_without_a_usable_authority_is_refused() {
        let parse = |text: &str| parse_authorities(text.as_bytes(), BadAuthority::Skip);
        assert!(matches!(parse(""), Err(CertificateError::Empty)));
        assert!(matches!(parse(BAD), Err(CertificateError::Empty)));
        assert!(matches!(parse("-----BEGIN CERTIFICATE-----\nAAAA\n"), Err(CertificateError::Damaged(_))));
    }
}
