//! The TLS settings that all outbound connections share: `tls.ca`, `tls.cert` and `tls.key`.
//!
//! [`ClientTls`] has only paths. A caller reads them for each new connection, so that a renewed file needs no reload.

use std::{
    fmt::{self, Debug, Display, Formatter},
    path::{Path, PathBuf},
};

use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore,
    client::WantsClientCert,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
};

use crate::{
    authorities::{BadAuthority, parse_authorities, parse_certificates, system_authorities},
    files::read_pem,
};

/// The files of an outbound connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// The authorities that this connection trusts instead of those of the system.
    pub ca: Option<PathBuf>,
    /// For servers that ask for a certificate.
    pub identity: Option<ClientIdentity<PathBuf>>,
}

/// The certificate with which a client proves who it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientIdentity<F> {
    /// The certificate, followed by its intermediates.
    pub cert: F,
    /// Its private key.
    pub key: F,
}

/// The contents of the files at one moment. A client that pools its connections compares them to notice a renewal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsContents {
    /// `None` for the authorities of the system.
    pub ca: Option<PemFile>,
    /// `None` without a client certificate.
    pub identity: Option<ClientIdentity<PemFile>>,
}

/// A file that has been read. `Debug` shows only its path, because it can be a key.
#[derive(Clone, PartialEq, Eq)]
pub struct PemFile {
    path: PathBuf,
    /// The contents.
    pub pem: Vec<u8>,
}

/// Why a connection cannot be set up with these files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// A file is missing or has the wrong contents.
    #[error("cannot use {}: {reason}", file.display())]
    File {
        /// Its path.
        file: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// Many containers have none.
    #[error("the system has no certificate authorities; install ca-certificates, or set tls.ca")]
    NoAuthorities,
}

impl ClientTls {
    /// Whether any file is named.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.ca.is_some() || self.identity.is_some()
    }

    /// Reads the files as they are now. Blocks.
    ///
    /// # Errors
    /// If one cannot be read.
    pub fn read(&self) -> Result<TlsContents, TlsError> {
        let ca = self.ca.as_deref().map(PemFile::read).transpose()?;
        let identity = match &self.identity {
            Some(ClientIdentity { cert, key }) => {
                Some(ClientIdentity { cert: PemFile::read(cert)?, key: PemFile::read(key)? })
            }
            None => None,
        };
        Ok(TlsContents { ca, identity })
    }
}

impl TlsContents {
    /// The authorities of `ca`, or else those of the system. Blocks.
    ///
    /// # Errors
    /// If there are none, or one is refused.
    pub fn authorities(&self, bad: BadAuthority) -> Result<RootCertStore, TlsError> {
        match &self.ca {
            Some(ca) => parse_authorities(&ca.pem, bad).map_err(|error| unusable(&ca.path, error)),
            None => system_authorities().ok_or(TlsError::NoAuthorities),
        }
    }

    /// The configuration of a client that trusts these authorities.
    ///
    /// # Errors
    /// If the certificate or the key cannot be used.
    pub fn config(&self, authorities: RootCertStore) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(crate::crypto_provider());
        let builder = builder.with_safe_default_protocol_versions().expect("ring supports the default versions");
        self.identify(builder.with_root_certificates(authorities))
    }

    /// The configuration of an HTTP client. Without encryption it loads no authorities, so that it needs none. Blocks.
    ///
    /// # Errors
    /// If a file cannot be used, or there are no authorities.
    pub fn http_config(&self, is_encrypted: bool) -> Result<ClientConfig, TlsError> {
        let authorities = if is_encrypted { self.authorities(BadAuthority::Refuse)? } else { RootCertStore::empty() };
        self.config(authorities).map(offering_http2)
    }

    /// Adds the client certificate to a configuration that checks servers in its own way.
    ///
    /// # Errors
    /// If the certificate or the key cannot be used.
    pub fn identify(&self, builder: ConfigBuilder<ClientConfig, WantsClientCert>) -> Result<ClientConfig, TlsError> {
        let Some(ClientIdentity { cert, key }) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let chain = parse_certificates(&cert.pem).map_err(|error| unusable(&cert.path, error))?;
        let private_key =
            PrivateKeyDer::from_pem_slice(&key.pem).map_err(|_| unusable(&key.path, "it contains no private key"))?;

        builder.with_client_auth_cert(chain, private_key).map_err(|error| {
            unusable(&key.path, format!("it is not a usable key for {} ({error})", cert.path.display()))
        })
    }
}

/// An HTTP client that is given a configuration does not name its protocols itself.
#[must_use]
pub fn offering_http2(mut config: ClientConfig) -> ClientConfig {
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config
}

impl PemFile {
    fn read(path: &Path) -> Result<Self, TlsError> {
        let pem = read_pem(path).map_err(|error| unusable(path, error))?;
        Ok(Self { path: path.to_owned(), pem })
    }
}

impl Debug for PemFile {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        self.path.fmt(formatter)
    }
}

fn unusable(file: &Path, reason: impl Display) -> TlsError {
    TlsError::File { file: file.to_owned(), reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn problem(tls: &ClientTls) -> String {
        tls.read().and_then(|contents| contents.http_config(true)).unwrap_err().to_string()
    }

    #[test]
    fn empty_or_endless_file_is_named() {
        let with_ca = |path: &str| ClientTls { ca: Some(path.into()), identity: None };
        assert_eq!(problem(&with_ca("/dev/null")), "cannot use /dev/null: it contains no certificate");
        assert!(problem(&with_ca("/dev/zero")).starts_with("cannot use /dev/zero: it has more than"));
    }

    #[test]
    fn renewal_shows_in_the_contents_and_half_of_one_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let files = ClientIdentity { cert: folder.path().join("cert"), key: folder.path().join("key") };
        let tls = ClientTls { ca: Some(files.cert.clone()), identity: Some(files.clone()) };
        let [old, new] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap());
        fs::write(&files.cert, format!("\u{feff}{}", old.cert.pem())).unwrap();
        fs::write(&files.key, old.signing_key.serialize_pem()).unwrap();
        let first = tls.read().unwrap();
        assert!(first.http_config(true).unwrap().client_auth_cert_resolver.has_certs());
        assert_eq!(first.authorities(BadAuthority::Refuse).unwrap().len(), 1);

        fs::write(&files.cert, new.cert.pem()).unwrap();
        assert!(problem(&tls).contains("it is not a usable key for"), "{}", problem(&tls));

        fs::write(&files.key, new.signing_key.serialize_pem()).unwrap();
        let second = tls.read().unwrap();
        assert!(second != first && second.http_config(true).is_ok());
    }
}
