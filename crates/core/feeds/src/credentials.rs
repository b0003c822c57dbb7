//! Reads what a live feed needs for a new connection: its secrets, its proxy and its files of TLS.
//!
//! They are read each time, so that a rotation needs no reload.

use std::{
    collections::BTreeMap,
    panic::resume_unwind,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use rustls::{ClientConfig, RootCertStore};
use tickwire_trust::{BadAuthority, ClientTls, TlsContents, TlsError, offering_http2, system_authorities};

use crate::profile::{ProfileError, Secrets};

/// The files with the secrets of a profile, and what they last contained.
pub(crate) struct SecretFiles {
    paths: BTreeMap<String, PathBuf>,
    latest: Mutex<Secrets>,
}

impl SecretFiles {
    /// Blocks.
    pub(crate) fn read(paths: &BTreeMap<String, PathBuf>) -> Result<Self, ProfileError> {
        Ok(Self { paths: paths.clone(), latest: Mutex::new(Secrets::read(paths)?) })
    }

    pub(crate) fn latest(&self) -> Secrets {
        self.latest.lock().clone()
    }

    /// If a file is unusable, all secrets stay as they are, because a key and its secret belong together.
    pub(crate) async fn read_again(&self) -> Secrets {
        if self.paths.is_empty() {
            return Secrets::default();
        }

        let mut paths = self.paths.clone();
        let read = blocking(move || {
            paths.retain(|_, path| !is_pipe(path));
            Secrets::read(&paths)
        });
        match read.await {
            Ok(secrets) => self.latest.lock().update(secrets),
            Err(error) => tracing::warn!(%error, "feed keeps its previous secrets"),
        }
        self.latest()
    }
}

impl PartialEq for SecretFiles {
    fn eq(&self, other: &Self) -> bool {
        self.paths == other.paths && self.latest() == other.latest()
    }
}

/// A pipe can be read only once.
pub(crate) fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_file())
}

/// The TLS of a WebSocket, which trusts only `ca` if that is set.
pub(crate) async fn stream_tls(files: &ClientTls) -> Result<ClientConfig, TlsError> {
    let files = files.clone();
    blocking(move || {
        let contents = files.read()?;
        let is_private = contents.ca.is_some();
        contents.config(if is_private { contents.authorities(BadAuthority::Refuse)? } else { stream_authorities() })
    })
    .await
}

/// The TLS of requests for tokens and snapshots. They often go to the venue while the stream comes from a private
/// relay, so they trust the public authorities as well. Blocks.
pub(crate) fn request_tls(contents: &TlsContents) -> Result<ClientConfig, TlsError> {
    let mut authorities = request_authorities(system_authorities());
    if contents.ca.is_some() {
        authorities.extend(contents.authorities(BadAuthority::Refuse)?.roots);
    }
    contents.config(authorities).map(offering_http2)
}

/// An operator can restrict the system's authorities, so the built-in ones only stand in where it has none.
fn request_authorities(system: Option<RootCertStore>) -> RootCertStore {
    system.unwrap_or_else(built_in_authorities)
}

/// The built-in ones keep public venues reachable where the system has none, or `SSL_CERT_FILE` replaces them.
fn stream_authorities() -> RootCertStore {
    let mut authorities = system_authorities().unwrap_or_else(RootCertStore::empty);
    authorities.extend(built_in_authorities().roots);
    authorities
}

fn built_in_authorities() -> RootCertStore {
    webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect()
}

pub(crate) async fn blocking<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(job).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down, and drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_trust_the_built_in_authorities_only_if_the_system_has_none() {
        let built_in = webpki_roots::TLS_SERVER_ROOTS;
        let restricted = RootCertStore { roots: built_in[..1].to_vec() };

        assert_eq!(request_authorities(Some(restricted)).roots, built_in[..1]);
        assert_eq!(request_authorities(None).roots, built_in);
    }

    #[tokio::test]
    async fn secrets_follow_their_files_unless_one_is_unusable() {
        let folder = tempfile::tempdir().unwrap();
        let paths = BTreeMap::from(["key", "secret"].map(|name| (name.to_owned(), folder.path().join(name))));
        let write =
            |texts: [&str; 2]| paths.values().zip(texts).for_each(|(it, text)| std::fs::write(it, text).unwrap());
        write(["k1", "s1"]);
        let files = SecretFiles::read(&paths).unwrap();

        write(["k2", "s2\n"]);
        assert_eq!(files.read_again().await.redact("k1 s1 k2 s2"), "k1 s1 *** ***");

        write(["k3", ""]);
        assert_eq!(files.read_again().await.redact("k2 s2 k3"), "*** *** k3");
    }
}
