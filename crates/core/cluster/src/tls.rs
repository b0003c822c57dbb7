//! Mutual TLS between nodes. The files can be replaced while the node runs.

use std::{io, net::IpAddr, path::Path, sync::Arc, time::Duration};

use ::metrics::gauge;
use arc_swap::ArcSwap;
use ring::digest::{Context, SHA256};
use rustls::{
    ClientConfig, ServerConfig,
    pki_types::{PrivateKeyDer, ServerName, pem::PemObject as _},
    server::{ParsedCertificate, WebPkiClientVerifier},
};
use tickwire_trust::{BadAuthority, parse_authorities, parse_certificates, read_pem};
use tokio::time::MissedTickBehavior;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use crate::{MeshTls, Validity, handshake::HandshakeError, metrics, network::Duplex};

/// How often the files are read again. Their contents are compared, not their timestamps, because Kubernetes replaces a mounted Secret by
/// changing a symbolic link.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The files of `[cluster.tls]` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cluster.tls.{setting}: {file} cannot be read: {cause}")]
    Unreadable {
        /// The setting with the path.
        setting: &'static str,
        /// The path.
        file: String,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// A file has invalid contents.
    #[error("cluster.tls.{setting}: {file} is invalid: {cause}")]
    Invalid {
        /// The setting with the path.
        setting: &'static str,
        /// The path.
        file: String,
        /// The problem.
        cause: String,
    },
}

/// The connection below TLS.
type Connection = Box<dyn Duplex>;

/// The certificates for new connections. Existing links keep the certificates of their handshake.
#[derive(Debug)]
pub(crate) struct Tls {
    files: MeshTls,
    server_name: Option<ServerName<'static>>,
    loaded: ArcSwap<LoadedFiles>,
}

#[derive(Debug)]
struct LoadedFiles {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    validity: Validity,
    digest: Vec<u8>,
}

impl Tls {
    /// Reads the files.
    ///
    /// # Errors
    /// If they cannot be used.
    pub(crate) fn new(files: MeshTls) -> Result<Self, TlsError> {
        let parse = |name: &String| {
            let invalid = |cause: String| TlsError::Invalid { setting: "server_name", file: name.clone(), cause };
            ServerName::try_from(name.clone()).map_err(|error| invalid(error.to_string()))
        };
        let server_name = files.server_name.as_ref().map(parse).transpose()?;
        let loaded = LoadedFiles::read(&files)?;
        loaded.report_validity();
        Ok(Self { files, server_name, loaded: ArcSwap::from_pointee(loaded) })
    }

    /// Runs the TLS handshake on an outgoing connection.
    pub(crate) async fn connect(
        &self,
        stream: Connection,
        ip: IpAddr,
    ) -> Result<client::TlsStream<Connection>, HandshakeError> {
        let name = self.server_name.clone().unwrap_or_else(|| ServerName::from(ip));
        let connector = TlsConnector::from(Arc::clone(&self.loaded.load().client));
        connector.connect(name, stream).await.map_err(|error| failure(&error))
    }

    /// Runs the TLS handshake on an incoming connection.
    pub(crate) async fn accept(&self, stream: Connection) -> Result<server::TlsStream<Connection>, HandshakeError> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.loaded.load().server));
        let stream = acceptor.accept(stream).await.map_err(|error| failure(&error))?;
        self.check_name(&stream).map_err(|error| HandshakeError::Certificate(error.to_string()))?;
        Ok(stream)
    }

    /// Clients must present the configured name too, because the authority may also sign certificates for other purposes. Without a
    /// configured name, clients may connect from any address.
    fn check_name(&self, stream: &server::TlsStream<Connection>) -> Result<(), rustls::Error> {
        let Some(name) = &self.server_name else { return Ok(()) };
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let certificate = ParsedCertificate::try_from(shown.ok_or(rustls::Error::NoCertificatesPresented)?)?;
        rustls::client::verify_server_name(&certificate, name)
    }

    /// Reads the files again and uses them if they have changed. Blocks while reading.
    ///
    /// # Errors
    /// If the files cannot be used. The previous ones stay in use.
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        let loaded = LoadedFiles::read(&self.files)?;
        let is_new = loaded.digest != self.loaded.load().digest;
        if is_new {
            loaded.report_validity();
            self.loaded.store(Arc::new(loaded));
        }
        Ok(is_new)
    }

    /// Reloads the files at regular intervals.
    pub(crate) async fn watch(self: Arc<Self>) {
        let mut interval = tokio::time::interval(RELOAD_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_problem = None;
        loop {
            interval.tick().await;
            let tls = Arc::clone(&self);
            let problem = match tokio::task::spawn_blocking(move || tls.reload()).await {
                Ok(Ok(is_new)) => {
                    if is_new {
                        tracing::info!("new links of the mesh use the certificate that has come");
                    }
                    None
                }
                Ok(Err(error)) => Some(error.to_string()),
                Err(error) => Some(error.to_string()),
            };
            if let Some(problem) = &problem
                && last_problem.as_ref() != Some(problem)
            {
                tracing::error!(
                    problem,
                    "the files of cluster.tls cannot be used; the previous certificates stay in use"
                );
            }
            last_problem = problem;
        }
    }
}

/// Errors without a cause in rustls are connection errors, not certificate errors.
pub(crate) fn failure(error: &io::Error) -> HandshakeError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(error) => HandshakeError::Certificate(error.to_string()),
        None => HandshakeError::Broken(error.to_string()),
    }
}

impl LoadedFiles {
    fn read(files: &MeshTls) -> Result<Self, TlsError> {
        let [cert, key, ca] = [("cert", &files.cert), ("key", &files.key), ("ca", &files.ca)];
        let (certificates, keys, authorities) = (read(cert)?, read(key)?, read(ca)?);
        let mut digest = Context::new(&SHA256);
        for text in [&certificates, &keys, &authorities] {
            digest.update(&(text.len() as u64).to_be_bytes());
            digest.update(text);
        }
        let chain = parse_certificates(&certificates).map_err(|error| invalid(cert, &error))?;
        let validity = Validity::of_chain(&chain).map_err(|error| invalid(cert, &error))?;
        let private = PrivateKeyDer::from_pem_slice(&keys).map_err(|error| invalid(key, &error))?;
        let roots = parse_authorities(&authorities, BadAuthority::Refuse).map_err(|error| invalid(ca, &error))?;
        let roots = Arc::new(roots);
        let provider = tickwire_trust::crypto_provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let verifier = verifier.build().map_err(|error| invalid(ca, &error))?;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid(key, &error))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), private.clone_key())
            .map_err(|error| invalid(key, &error))?;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid(key, &error))?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, private)
            .map_err(|error| invalid(key, &error))?;
        server.alpn_protocols = vec![b"h2".to_vec()];
        client.alpn_protocols = vec![b"h2".to_vec()];
        let digest = digest.finish().as_ref().to_vec();
        Ok(Self { server: Arc::new(server), client: Arc::new(client), validity, digest })
    }

    fn report_validity(&self) {
        gauge!(metrics::CERTIFICATE_EXPIRY).set(self.validity.ends.as_secs_f64());
        gauge!(metrics::CERTIFICATE_LIFETIME).set(self.validity.lifetime.as_secs_f64());
    }
}

fn read((setting, file): (&'static str, &std::path::PathBuf)) -> Result<Vec<u8>, TlsError> {
    read_pem(file).map_err(|cause| TlsError::Unreadable { setting, file: name(file), cause })
}

fn invalid((setting, file): (&'static str, &std::path::PathBuf), cause: &impl ToString) -> TlsError {
    TlsError::Invalid { setting, file: name(file), cause: cause.to_string() }
}

fn name(file: &Path) -> String {
    file.display().to_string()
}
