//! Tickwire as a server that can be measured.

use std::net::{SocketAddr, ToSocketAddrs as _};

use tickwire_channels::serializer::{CLOSE, ERROR, JOIN};
use tickwire_client::{
    Options, Payload, Snapshot,
    wire::{self, Body, Outgoing},
};

use crate::{
    BenchError,
    adapter::{MessageContext, Publisher, PublisherOptions, ServerAdapter, write_frame},
    frames::Opcode,
    http::HttpPublisher,
    payload, scan,
    wire::GrpcPublisher,
};

/// The protocol for publishing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Via {
    /// gRPC: `Publish`, or `PublishAcked` if acknowledgements are measured.
    #[default]
    Grpc,
    /// `POST /v1/quotes` with a JSON array.
    Json,
    /// `POST /v1/quotes` with one JSON object per line.
    Ndjson,
    /// `POST /v1/quotes` with CSV.
    Csv,
}

/// A node of Tickwire.
#[derive(Debug)]
pub(crate) struct Tickwire {
    options: Options,
    address: SocketAddr,
    host: String,
    grpc: String,
    key: Option<String>,
    via: Via,
}

impl Tickwire {
    /// A node with this socket. `grpc` is the URL of its gRPC port, such as `http://127.0.0.1:4001`.
    pub(crate) fn new(options: Options, grpc: String, key: Option<String>, via: Via) -> Result<Self, BenchError> {
        let (address, host) = resolve_address(&options)?;
        Ok(Self { options, address, host, grpc, key, via })
    }
}

impl ServerAdapter for Tickwire {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn upgrade(&self) -> Vec<u8> {
        let uri = self.options.request_uri();
        let path = uri.splitn(4, '/').nth(3).unwrap_or_default();
        upgrade(&self.host, path, "")
    }

    fn subscribe(&self, symbols: &mut dyn Iterator<Item = usize>, out: &mut Vec<u8>) {
        let payload = serde_json::json!({});
        for (symbol, msg_ref) in symbols.zip(1u64..) {
            let topic = format!("ticker:{}", payload::name(symbol));
            let join = Outgoing { join_ref: Some(msg_ref), msg_ref, topic: &topic, event: JOIN, payload: &payload };
            write_frame(out, Opcode::Text, join.encode().as_bytes());
        }
    }

    #[inline]
    fn message(&self, payload: &[u8], context: &mut MessageContext<'_>) {
        match scan::update(payload) {
            Some(update) => context.update(&update),
            None => message(payload, context),
        }
    }

    fn heartbeat(&self, out: &mut Vec<u8>) {
        write_frame(out, Opcode::Text, Outgoing::heartbeat(0).as_bytes());
    }

    fn publisher(&self, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        let key = self.key.as_deref();
        Ok(match self.via {
            Via::Grpc => Box::new(GrpcPublisher::open(&self.grpc, key, options)?),
            Via::Json | Via::Ndjson | Via::Csv => {
                Box::new(HttpPublisher::open(self.address, &self.host, key, self.via, options)?)
            }
        })
    }

    fn publisher_at(&self, address: SocketAddr, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        let node = Self {
            options: self.options.clone(),
            address,
            host: address.to_string(),
            grpc: format!("http://{address}"),
            key: self.key.clone(),
            via: self.via,
        };
        node.publisher(options)
    }

    fn has_trades(&self) -> bool {
        self.via != Via::Csv
    }
}

/// The request that opens a WebSocket. `path` has no leading slash. `more` contains further header lines, each with a line break.
pub(crate) fn upgrade(host: &str, path: &str, more: &str) -> Vec<u8> {
    format!(
        "GET /{path} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGlja3dpcmUgYmVuY2ghIQ==\r\n{more}\r\n"
    )
    .into_bytes()
}

/// Handles all messages other than updates, mainly replies to joins.
pub(crate) fn message(text: &[u8], context: &mut MessageContext<'_>) {
    let message = std::str::from_utf8(text).map_err(|error| error.to_string());
    let message = match message.and_then(|text| wire::decode_text(text).map_err(|error| error.to_string())) {
        Ok(message) => message,
        Err(problem) => return context.fail(format!("invalid message: {problem}")),
    };
    let number = message.topic.strip_prefix("ticker:").and_then(|symbol| symbol.strip_prefix(payload::PREFIX));
    let Some(symbol) = number.and_then(|number| number.parse().ok()) else { return };
    match message.body {
        Body::Reply { ok: true, response: Payload::Json(json) } => match Snapshot::parse(&json) {
            Ok(snapshot) => context.joined(symbol, snapshot.mark.epoch.as_bytes(), snapshot.mark.seq),
            Err(problem) => context.fail(format!("invalid reply to a join: {problem}")),
        },
        Body::Reply { response, .. } => context.fail(format!("a join was refused: {response:?}")),
        Body::Event { event, payload } => match event.as_str() {
            "snapshot" => match Snapshot::parse(payload.bytes()) {
                Ok(snapshot) => context.joined(symbol, snapshot.mark.epoch.as_bytes(), snapshot.mark.seq),
                Err(problem) => context.fail(format!("invalid snapshot: {problem}")),
            },
            "update" => context.fail(format!("invalid update: {}", String::from_utf8_lossy(text))),
            CLOSE | ERROR => context.fail(format!("{}: {event}", message.topic)),
            _ => {}
        },
    }
}

/// The address of a socket's URL, and the value of the `Host` header.
fn resolve_address(socket: &Options) -> Result<(SocketAddr, String), BenchError> {
    let address = socket.address();
    let uri: http::Uri = address.parse().map_err(|_| BenchError::Option(format!("{address:?} is not a URL")))?;
    if uri.scheme_str() != Some("ws") {
        return Err(BenchError::Option(format!(
            "{address}: the bench does not support TLS; use a ws:// address, for example behind the TLS proxy"
        )));
    }
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let unreachable = |problem: String| BenchError::Unreachable { address: address.clone(), problem };
    let found = (host, uri.port_u16().unwrap_or(80)).to_socket_addrs();
    let mut found = found.map_err(|error| unreachable(error.to_string()))?;
    let found = found.next().ok_or_else(|| unreachable("the name has no address".to_owned()))?;
    Ok((found, uri.authority().map_or_else(|| host.to_owned(), ToString::to_string)))
}
