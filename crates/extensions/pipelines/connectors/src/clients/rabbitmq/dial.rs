//! Connects to the first server that answers.

use lapin::{
    Connection, ConnectionProperties,
    tcp::{AMQPUriTcpExt as _, RustlsConnector},
    uri::{AMQPUri, AMQPUserInfo},
};
use tickwire_trust::{BadAuthority, ClientTls};

use super::classify;
use crate::{
    BrokerError, CALL_TIMEOUT, ConnectionSettings, ErrorKind,
    clients::{CLIENT_NAME, files},
};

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

/// The library's own setup would trust the certificate authorities of the system in addition to `ca`.
async fn tls_connector(tls: &ClientTls) -> Result<RustlsConnector, BrokerError> {
    let files = tls.clone();
    let config = tokio::task::spawn_blocking(move || {
        let contents = files.read()?;
        contents.config(contents.authorities(BadAuthority::Skip)?)
    });
    let config = config.await.map_err(|error| BrokerError::new(ErrorKind::Unavailable, error))?;
    Ok(config.map_err(|error| BrokerError::new(ErrorKind::Denied, error))?.into())
}
