//! TLS on the public ports, with certificates that can be renewed at runtime.

mod client_certificate;

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use ::metrics::{counter, gauge};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::{
    ServerConfig,
    crypto::ring::Ticketer,
    server::danger::ClientCertVerifier,
    sign::{CertifiedKey, SingleCertAndKey},
};
use tickwire_cluster::Validity;
use tickwire_config::certificates::{Identity, IdentityError, TlsFiles};
use tickwire_timing::Throttle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use self::client_certificate::ClientCa;
use crate::metrics;

/// The protocols that a port offers over TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alpn {
    /// HTTP/2 or HTTP/1.1, as the client prefers.
    Http,
    /// HTTP/2 for gRPC.
    Grpc,
    /// The protocol of an extension, by its name in ALPN. A client may also offer nothing.
    Named(&'static str),
    /// None, because the port has only one protocol.
    None,
}

/// The certificate of the public ports. New connections get the newest valid certificate. Open connections keep theirs.
#[derive(Debug)]
pub struct Tls {
    files: TlsFiles,
    served: ArcSwap<Served>,
    /// The last problem with the files, so that it is logged only once.
    problem: Mutex<Option<String>>,
}

#[derive(Debug)]
struct Served {
    http: Arc<ServerConfig>,
    grpc: Arc<ServerConfig>,
    other: Arc<ServerConfig>,
    validity: Validity,
    digest: Vec<u8>,
}

/// The result of checking the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reloaded {
    /// The files have not changed.
    Unchanged,
    /// The files contain another certificate, which new connections get.
    Replaced,
}

impl Tls {
    /// Reads the files.
    ///
    /// # Errors
    /// The files cannot be used.
    pub fn new(files: TlsFiles) -> Result<Self, IdentityError> {
        let served = Served::read(&files)?;
        served.update_metrics();
        Ok(Self { files, served: ArcSwap::from_pointee(served), problem: Mutex::default() })
    }

    /// The TLS configuration for a new connection.
    pub fn config(&self, alpn: Alpn) -> Arc<ServerConfig> {
        let served = self.served.load();
        match alpn {
            Alpn::Http => Arc::clone(&served.http),
            Alpn::Grpc => Arc::clone(&served.grpc),
            Alpn::Named(name) => {
                let mut config = ServerConfig::clone(&served.other);
                config.alpn_protocols = vec![name.into()];
                Arc::new(config)
            }
            Alpn::None => Arc::clone(&served.other),
        }
    }

    /// Reads the files, and uses a new certificate for new connections. Blocks while reading.
    ///
    /// # Errors
    /// The files cannot be used. The old certificate stays in use.
    pub fn reload(&self) -> Result<Reloaded, IdentityError> {
        let served = Served::read(&self.files).inspect_err(|error| self.report_problem(error.to_string()))?;
        *self.problem.lock() = None;
        if served.digest == self.served.load().digest {
            return Ok(Reloaded::Unchanged);
        }
        served.update_metrics();
        self.served.store(Arc::new(served));
        counter!(metrics::TLS_RELOADS, "outcome" => "replaced").increment(1);
        tracing::info!(cert = %self.files.cert.display(), "TLS certificate renewed; new connections use it, open connections keep the old one");
        Ok(Reloaded::Replaced)
    }

    fn report_problem(&self, problem: String) {
        let mut last = self.problem.lock();
        if last.as_ref() != Some(&problem) {
            counter!(metrics::TLS_RELOADS, "outcome" => "failed").increment(1);
            tracing::error!(problem, "the files of listen.tls cannot be used; the old certificate stays in use");
            *last = Some(problem);
        }
    }

    /// Checks the files regularly until cancelled. It compares their contents, not their times. In a mounted Kubernetes
    /// Secret, a symbolic link is changed, and the new file can be older than the previous one.
    pub async fn watch(self: Arc<Self>, every: Duration, cancel: CancellationToken) {
        let mut ticks = tokio::time::interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let warned = Throttle::new(Duration::from_hours(24));
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            let tls = Arc::clone(&self);
            // `reload` has logged the result.
            let _ = tokio::task::spawn_blocking(move || tls.reload()).await;
            self.warn_before_expiry(&warned);
        }
    }

    /// Logs once a day that the certificate is about to expire.
    fn warn_before_expiry(&self, warned: &Throttle) {
        const EARLY: Duration = Duration::from_secs(7 * 24 * 3600);
        let now = SystemTime::now();
        let left = self.served.load().validity.ends.saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default());
        if left < EARLY && warned.pass(Instant::now()).is_some() {
            let (cert, hours) = (self.files.cert.display(), left.as_secs() / 3600);
            if left.is_zero() {
                tracing::error!(%cert, "the certificate of listen.tls has expired, and clients refuse to connect; renew it");
            } else {
                tracing::warn!(%cert, hours, "the certificate of listen.tls is about to expire; renew it");
            }
        }
    }
}

impl Served {
    fn read(files: &TlsFiles) -> Result<Self, IdentityError> {
        let Identity { certified, validity, mut digest } = Identity::read(files)?;
        let ca = files.client_ca.as_deref().map(ClientCa::read).transpose()?;
        digest.extend(ca.iter().flat_map(|ca| ca.digest.iter().copied()));
        let http = config(certified.clone(), None);
        let mut grpc = http.clone();
        let other = config(certified, ca.map(|ca| ca.verifier));
        let mut http = http;
        http.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        grpc.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { http: Arc::new(http), grpc: Arc::new(grpc), other: Arc::new(other), validity, digest })
    }

    fn update_metrics(&self) {
        gauge!(metrics::TLS_EXPIRY).set(self.validity.ends.as_secs_f64());
        gauge!(metrics::TLS_LIFETIME).set(self.validity.lifetime.as_secs_f64());
    }
}

/// TLS 1.2 and 1.3 with the default cipher suites of rustls. Reconnecting clients resume their session with a ticket,
/// which saves a signature for each and needs no memory on the server. The ticket keys are created with each
/// certificate, so that no session outlives it.
fn config(certified: CertifiedKey, clients: Option<Arc<dyn ClientCertVerifier>>) -> ServerConfig {
    let builder = ServerConfig::builder_with_provider(tickwire_trust::crypto_provider())
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for both versions");
    let builder = match clients {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    match Ticketer::new() {
        Ok(ticketer) => config.ticketer = ticketer,
        // The system has no random bytes. Handshakes will fail with the same error.
        Err(error) => tracing::warn!(%error, "TLS session resumption is disabled"),
    }
    config
}

#[cfg(test)]
mod tests;
