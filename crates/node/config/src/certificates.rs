//! Reads a certificate and its private key from PEM files. The configuration checks the files, and `tls` serves them.

use std::{
    io,
    path::{Path, PathBuf},
};

use ring::digest::{Context, SHA256};
use rustls::{
    InconsistentKeys,
    pki_types::{CertificateDer, PrivateKeyDer, pem, pem::PemObject as _},
    sign::CertifiedKey,
};
use tickwire_auth::files::read_pem;
use tickwire_cluster::Validity;

/// `[listen.tls]`: the PEM files for TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The server's certificate, followed by the intermediate certificates.
    pub cert: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
    /// The authority that signs the certificates of MQTT and CoAP clients. `None`: clients need no certificate, and cannot use one.
    pub client_ca: Option<PathBuf>,
}

/// The certificate of a server with its private key.
#[derive(Debug)]
pub struct Identity {
    /// The certificate chain and the private key.
    pub certified: CertifiedKey,
    /// The validity of the certificate in the chain that expires first.
    pub validity: Validity,
    /// The digest of both files.
    pub digest: Vec<u8>,
}

/// Why a certificate or key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file cannot be read.
    #[error("{} cannot be read: {cause}; the user of the server must be able to read it", file.display())]
    Unreadable {
        /// The key of the configuration that names the file.
        setting: &'static str,
        /// The path of the file.
        file: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// A file has the wrong content.
    #[error("{} contains {seen}; expected {expected}", file.display())]
    WrongContent {
        /// The key of the configuration that names the file.
        setting: &'static str,
        /// The path of the file.
        file: PathBuf,
        /// The content that was found.
        seen: String,
        /// The content that was expected.
        expected: &'static str,
    },
    /// The private key does not belong to the certificate.
    #[error(
        "{} is not the private key of the first certificate in {}; use the key of the server's certificate, and put that certificate before the intermediate certificates",
        key.display(),
        cert.display()
    )]
    Mismatch {
        /// The path of the key file.
        key: PathBuf,
        /// The path of the certificate file.
        cert: PathBuf,
    },
}

const CERT_EXPECTED: &str =
    "PEM with -----BEGIN CERTIFICATE-----: the server's certificate, followed by the intermediate certificates";
const KEY_EXPECTED: &str = "PEM with -----BEGIN PRIVATE KEY----- (RSA of 2048 bits or more, ECDSA P-256 or P-384, or Ed25519), without a pass phrase";

impl IdentityError {
    /// The configuration key to change.
    pub fn setting(&self) -> &'static str {
        match self {
            Self::Unreadable { setting, .. } | Self::WrongContent { setting, .. } => setting,
            Self::Mismatch { .. } => "key",
        }
    }
}

impl Identity {
    /// Reads both files and checks that they belong together.
    ///
    /// # Errors
    /// A file cannot be read or used.
    pub fn read(files: &TlsFiles) -> Result<Self, IdentityError> {
        let (cert, key) = (read("cert", &files.cert)?, read("key", &files.key)?);
        let mut digest = Context::new(&SHA256);
        digest.update(&(cert.len() as u64).to_be_bytes());
        digest.update(&cert);
        digest.update(&key);
        let not_cert = |seen| IdentityError::WrongContent {
            setting: "cert",
            file: files.cert.clone(),
            seen,
            expected: CERT_EXPECTED,
        };
        let not_key = |seen| IdentityError::WrongContent {
            setting: "key",
            file: files.key.clone(),
            seen,
            expected: KEY_EXPECTED,
        };
        let chain = CertificateDer::pem_slice_iter(&cert)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| not_cert(damaged(&error)))?;
        if chain.is_empty() {
            return Err(not_cert(section_types(&cert)));
        }
        let validity = Validity::of_chain(&chain).map_err(|error| not_cert(invalid_certificate(&error)))?;
        let key = PrivateKeyDer::from_pem_slice(&key).map_err(|error| match error {
            pem::Error::NoItemsFound => not_key(section_types(&key)),
            error => not_key(damaged(&error)),
        })?;
        let provider = tickwire_trust::crypto_provider();
        let certified = CertifiedKey::from_der(chain, key, &provider).map_err(|error| match error {
            rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                IdentityError::Mismatch { key: files.key.clone(), cert: files.cert.clone() }
            }
            error => not_key(format!("a key that cannot be used ({error})")),
        })?;
        Ok(Self { certified, validity, digest: digest.finish().as_ref().to_vec() })
    }
}

/// Checks a file with certificates of certificate authorities.
///
/// # Errors
/// The file cannot be read, or contains no certificate.
pub fn check_authority(setting: &'static str, file: &Path) -> Result<(), IdentityError> {
    let text = read(setting, file)?;
    let seen = match CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => section_types(&text),
        Ok(found) => match Validity::of_chain(&found) {
            Ok(_) => return Ok(()),
            Err(error) => invalid_certificate(&error),
        },
        Err(error) => damaged(&error),
    };
    let expected = "PEM with -----BEGIN CERTIFICATE-----: the certificate authorities that sign the certificates of the other side";
    Err(IdentityError::WrongContent { setting, file: file.to_owned(), seen, expected })
}

pub fn read(setting: &'static str, file: &Path) -> Result<Vec<u8>, IdentityError> {
    let unreadable = |cause| IdentityError::Unreadable { setting, file: file.to_owned(), cause };
    read_pem(file).map_err(unreadable)
}

fn damaged(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } => "PEM without an -----END line".to_owned(),
        pem::Error::IllegalSectionStart { .. } => "PEM with an invalid -----BEGIN line".to_owned(),
        pem::Error::Base64Decode(_) => "PEM with invalid base64".to_owned(),
        _ => "no PEM".to_owned(),
    }
}

/// The types of the PEM sections in a file. Other contents are not quoted, because they can be a private key.
fn section_types(text: &[u8]) -> String {
    let known = [
        "CERTIFICATE REQUEST",
        "CERTIFICATE",
        "ENCRYPTED PRIVATE KEY",
        "RSA PRIVATE KEY",
        "EC PRIVATE KEY",
        "PRIVATE KEY",
        "PUBLIC KEY",
    ];
    let text = String::from_utf8_lossy(text);
    let found: Vec<_> = known.into_iter().filter(|kind| text.contains(&format!("-----BEGIN {kind}-----"))).collect();
    match found.as_slice() {
        [] if text.trim().is_empty() => "nothing".to_owned(),
        [] => "no PEM".to_owned(),
        kinds => kinds.join(" and "),
    }
}

fn invalid_certificate(error: &dyn std::error::Error) -> String {
    format!("an invalid X.509 certificate ({error})")
}
