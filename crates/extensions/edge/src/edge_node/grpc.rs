//! One link to a core node, which is a call of its gRPC method `Uplink`.

use std::{error::Error, time::Duration};

use futures_util::{StreamExt as _, stream};
use hyper_util::client::legacy::connect::HttpConnector;
use tickwire_edge_rules::{EdgePacket, FromCore, Parts};
use tickwire_proto::mesh::v1::edge_client::EdgeClient;
use tickwire_runtime::grpc_client::tls_config;
use tokio::sync::mpsc;
use tonic::{Code, Request, Status, transport::Endpoint};
use tower::ServiceExt as _;

use crate::settings::EdgeConfig;

/// Over a satellite, TCP, TLS and the first message take a second each.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// What happens on a link.
#[derive(Debug)]
pub(super) enum LinkEvent {
    /// TCP has connected, and the handshakes begin.
    Connected,
    /// `None` for a part of a message.
    Received(Option<FromCore>),
    Ended(Failure),
}

/// Why a link has ended or was not opened.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) cause: String,
    /// Whether the core cluster has refused the key.
    pub(super) is_refusal: bool,
}

impl Failure {
    fn of(error: &dyn Error) -> Self {
        // The outer errors of the transport say little.
        let cause = std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
        cause.to_string().into()
    }
}

impl From<String> for Failure {
    fn from(cause: String) -> Self {
        Self { cause, is_refusal: false }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let cause = match status.code() {
            Code::Unimplemented => "this port does not accept edge nodes; name the core cluster's listen.grpc",
            _ => status.message(),
        };
        let is_refusal = matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied);
        Self { cause: cause.chars().take(300).collect(), is_refusal }
    }
}

/// Connects to an address, and reports the events of the link under its number until it ends.
pub(super) async fn run(
    config: EdgeConfig,
    (link, address): (u64, usize),
    outgoing: mpsc::Receiver<EdgePacket>,
    events: mpsc::Sender<(u64, LinkEvent)>,
) {
    let url = config.core[address].clone();
    let carried = async {
        let reports = events.clone();
        let on_connect = move || drop(reports.try_send((link, LinkEvent::Connected)));
        let opened = tokio::time::timeout(OPEN_TIMEOUT, open(config, &url, outgoing, on_connect)).await;
        let mut incoming = opened.map_err(|_| Failure::from("no answer".to_owned()))??;
        let mut parts = Parts::default();
        while let Some(packet) = incoming.message().await? {
            let event = LinkEvent::Received(parts.read(packet).map_err(|error| Failure::of(&error))?);
            if events.send((link, event)).await.is_err() {
                break;
            }
        }
        Ok::<_, Failure>(())
    };
    let failure = carried.await.err().unwrap_or_else(|| "the core cluster has ended the link".to_owned().into());
    let cause = format!("{url}: {}{}", hint(&failure.cause), failure.cause);
    let _ = events.send((link, LinkEvent::Ended(Failure { cause, ..failure }))).await;
}

/// The likely mistake behind an error of the transport.
fn hint(cause: &str) -> &'static str {
    let has = |texts: &[&str]| texts.iter().any(|text| cause.contains(text));
    if has(&["invalid peer certificate"]) {
        "the certificate is not accepted; check edge.tls.ca and the host name: "
    } else if has(&["502 Bad Gateway", "503 Service Unavailable", "504 Gateway Timeout"]) {
        "a proxy responds, but cannot reach the core cluster: "
    } else if has(&["invalid compression flag"]) {
        "this is not a gRPC port; name the core cluster's listen.grpc: "
    } else if has(&["HandshakeFailure", "corrupt message", "h2 protocol error", "transport error"]) {
        "if this lasts, check the port, and whether it needs http:// or https://: "
    } else {
        ""
    }
}

/// Reads the files again for each link, so that a new key needs no restart.
async fn open(
    config: EdgeConfig,
    url: &str,
    mut outgoing: mpsc::Receiver<EdgePacket>,
    on_connect: impl Fn() + Clone + Send + 'static,
) -> Result<tonic::Streaming<tickwire_edge_rules::CorePacket>, Failure> {
    let url = url.to_owned();
    let prepare = move || {
        let mut endpoint = Endpoint::from_shared(url).map_err(|error| Failure::of(&error))?;
        if endpoint.uri().scheme_str() == Some("https") {
            let tls = tls_config(&config.tls.read().map_err(|error| Failure::of(&error))?);
            endpoint = endpoint.tls_config(tls).map_err(|error| Failure::of(&error))?;
        }
        Ok::<_, Failure>((endpoint, config.read_key()?))
    };
    let (endpoint, key) = tokio::task::spawn_blocking(prepare).await.map_err(|error| Failure::of(&error))??;
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let connector = tcp.map_response(move |stream| {
        on_connect();
        stream
    });
    let channel = endpoint.connect_with_connector(connector).await.map_err(|error| Failure::of(&error))?;
    let packets = stream::poll_fn(move |context| outgoing.poll_recv(context));
    let mut request = Request::new(packets.flat_map(|packet| stream::iter(Parts::of_edge(packet))));
    let bearer = format!("Bearer {key}").parse().map_err(|_| "edge.key_file has more than one line".to_owned())?;
    request.metadata_mut().insert("authorization", bearer);
    Ok(EdgeClient::new(channel).uplink(request).await?.into_inner())
}
