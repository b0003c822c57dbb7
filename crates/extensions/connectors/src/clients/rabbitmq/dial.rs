//! Connects to the first server that answers.

use std::path::Path;
use std::sync::Arc;

use lapin::tcp::{AMQPUriTcpExt as _, RustlsConnector};
use lapin::uri::{AMQPUri, AMQPUserInfo};
use lapin::{Connection, ConnectionProperties};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use tickwire_trust::unstable::{BadAuthority, parse_authorities, parse_certificates, system_authorities};

use super::classify;
use crate::clients::{CLIENT_NAME, files};
use crate::{BrokerError, CALL_TIMEOUT, ConnectionSettings, ErrorKind, TlsSettings};

/// In seconds. A connection counts as dead after two missed heartbeats.
const HEARTBEAT: u16 = 10;

pub(super) async fn dial(settings: &ConnectionSettings) -> Result<Connection, BrokerError> {
    let mut uri = AMQPUri { vhost: settings.virtual_host.clone(), ..AMQPUri::default() };
    uri.query.heartbeat = Some(HEARTBEAT);
    if let Some(credentials) = &settings.credentials {
        uri.authority.userinfo =
            AMQPUserInfo { username: credentials.username.clone(), password: files::password(credentials).await? };
    }
    let tls = match &settings.tls {
        Some(tls) => Some(tls_connector(tls).await?),
        None => None,
    };
    // A silent server must leave time for the others.
    let timeout = CALL_TIMEOUT / u32::try_from(settings.servers.len()).unwrap_or(u32::MAX).max(1);
    let mut failure = BrokerError::new(ErrorKind::Unavailable, "no server has answered");
    for server in &settings.servers {
        let address = server
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?)));
        let invalid = || BrokerError::new(ErrorKind::Unsupported, format!("{server:?} is not a host with a port"));
        (uri.authority.host, uri.authority.port) = address.ok_or_else(invalid)?;
        match tokio::time::timeout(timeout, Box::pin(dial_server(uri.clone(), tls.clone()))).await {
            Ok(Ok(connection)) => return Ok(connection),
            // A refusal says more than the error of a server that is down.
            Ok(Err(error)) if failure.kind == ErrorKind::Unavailable => failure = classify(error),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Err(failure)
}

async fn dial_server(uri: AMQPUri, tls: Option<RustlsConnector>) -> lapin::Result<Connection> {
    let properties = ConnectionProperties::default().with_connection_name(CLIENT_NAME.into());
    let runtime = lapin::runtime::default_runtime()?;
    Connection::connector(
        uri,
        runtime,
        async move |uri, runtime| {
            let socket = uri.connect_async(&runtime).await?;
            match &tls {
                Some(tls) => Ok(socket.into_rustls(tls, &uri.authority.host).await?),
                None => Ok(socket),
            }
        },
        properties,
    )
    .await
}

/// The library's own setup would trust the authorities of the system in addition to `ca`.
async fn tls_connector(tls: &TlsSettings) -> Result<RustlsConnector, BrokerError> {
    let invalid = |error: rustls::Error| BrokerError::new(ErrorKind::Denied, error);
    let roots = authorities(tls.ca.as_deref()).await?;
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(invalid)?.with_root_certificates(roots);
    let Some(client) = &tls.client else { return Ok(builder.with_no_client_auth().into()) };
    let key = PrivateKeyDer::from_pem_slice(&files::read(&client.key).await?);
    let key = key.map_err(|_| files::unusable(&client.key, "it contains no private key"))?;
    Ok(builder.with_client_auth_cert(certificates(&client.cert).await?, key).map_err(invalid)?.into())
}

async fn authorities(file: Option<&Path>) -> Result<RootCertStore, BrokerError> {
    let Some(file) = file else {
        let cure = "the system has no certificate authorities; install ca-certificates, or set tls.ca";
        let roots = tokio::task::spawn_blocking(system_authorities).await.unwrap_or_default();
        return roots.ok_or_else(|| BrokerError::new(ErrorKind::Denied, cure));
    };
    parse_authorities(&files::read(file).await?, BadAuthority::Skip).map_err(|error| files::unusable(file, error))
}

async fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, BrokerError> {
    parse_certificates(&files::read(file).await?).map_err(|error| files::unusable(file, error))
}

#[tokio::test]
async fn file_without_authorities_is_named() {
    let error = authorities(Some(Path::new("/dev/null"))).await.unwrap_err();
    assert_eq!(error.message, "cannot use /dev/null: it contains no certificate");
}
