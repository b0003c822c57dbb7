//! Ports and their connections. A port speaks HTTP, unless an extension gives it a [`PortProtocol`].

mod accept_queue;
mod bind;
mod direct;
mod endless;
mod idle;
mod protocol;
mod proxy_protocol;
mod refuse;
mod rewind;
mod serve;
#[cfg(test)]
mod tests;
mod timeouts;
mod upgrade;

use std::{net::TcpListener, sync::Arc, time::Duration};

use axum::{
    Router,
    response::{IntoResponse as _, Response},
};
use http::HeaderValue;
use tickwire_access::admission::{ConnectionLimiter, LimitExceeded};
use tickwire_runtime::{
    lifecycle::Tasks,
    tls::{Alpn, Tls},
};
use tonic::Status;

use self::accept_queue::AcceptQueue;
pub use self::{
    bind::{BindError, Bound, bind, bind_datagrams},
    protocol::{AcceptedStream, ByteStream, PortProtocol, Takeover},
    serve::into_transport,
};
pub(crate) use self::{
    direct::{DirectResponse, DirectRoute},
    endless::EndlessBody,
    upgrade::{PendingUpgrade, SocketUpgrades, UpgradeDecision, adopt},
};
use crate::{
    Core,
    protocols::{grpc::error::GrpcError, problem::HttpProblem},
};

/// The flow-control window of an HTTP/2 stream: so much of a request can wait until its handler reads it.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// The ways in which ports differ before their protocol takes over: limits, TLS and labels.
#[derive(Debug, Clone, Copy)]
pub struct PortKind {
    /// The label `port` of metrics and log lines.
    label: &'static str,
    /// Whether clients use the port. Public ports have connection limits. The admin port has none, so that operators
    /// can always reach a full node.
    pub is_public: bool,
    /// Whether the port speaks TLS if `listen.tls` is set.
    has_tls: bool,
    /// The protocols that the port offers in a TLS handshake.
    alpn: Alpn,
}

impl PortKind {
    pub const HTTP: Self = Self::with_tls("http", Alpn::Http);
    pub const GRPC: Self = Self::with_tls("grpc", Alpn::Grpc);
    pub const ADMIN: Self = Self { is_public: false, ..Self::plain("admin") };

    pub const fn plain(label: &'static str) -> Self {
        Self { label, is_public: true, has_tls: false, alpn: Alpn::None }
    }

    pub const fn with_tls(label: &'static str, alpn: Alpn) -> Self {
        Self { has_tls: true, alpn, ..Self::plain(label) }
    }

    /// The response to a request that exceeds a limit.
    fn refusal(self, exceeded: LimitExceeded) -> Response {
        if matches!(self.alpn, Alpn::Grpc) {
            return Status::from(GrpcError::from(exceeded)).into_http();
        }
        let mut response = HttpProblem::from(exceeded).into_response();
        response.headers_mut().insert("x-tickwire-reason", HeaderValue::from_static(exceeded.code()));
        response
    }
}

/// A port with its listener and routes.
#[derive(Debug)]
pub struct Port {
    kind: PortKind,
    listener: TcpListener,
    pub router: Router,
    direct: Option<Arc<dyn DirectRoute>>,
    /// `None` on ports that are not public.
    limiter: Option<Arc<ConnectionLimiter>>,
    /// `None` if the port does not use TLS.
    tls: Option<Arc<Tls>>,
    timeouts: HttpTimeouts,
    sockets: Option<SocketUpgrades>,
    /// Serves the connections of a port that does not speak HTTP.
    protocol: Option<Arc<dyn PortProtocol>>,
    /// Connections without a request yet, while the port is served.
    accept_queue: tokio::sync::Mutex<Option<AcceptQueue>>,
}

/// The parts that all ports of a node share.
#[derive(Debug)]
pub struct PortParts {
    pub limiter: Arc<ConnectionLimiter>,
    /// The certificate of the public ports, if `listen.tls` is set.
    pub tls: Option<Arc<Tls>>,
    pub(crate) timeouts: HttpTimeouts,
}

impl PortParts {
    pub fn of(core: &Core) -> Self {
        let limits = &core.settings.load().config.limits;
        let timeouts = HttpTimeouts { header: limits.header_timeout, keep_alive: limits.keep_alive_timeout };
        Self { limiter: Arc::clone(&core.limiter), tls: core.tls.clone(), timeouts }
    }
}

/// Time limits from the configuration.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HttpTimeouts {
    /// For the head of a request, and for the TLS handshake before it.
    pub(crate) header: Duration,
    /// For the next request on an idle connection.
    pub(crate) keep_alive: Duration,
}

impl Port {
    pub fn new(kind: PortKind, listener: TcpListener, router: Router, parts: &PortParts) -> Self {
        Self {
            kind,
            listener,
            router,
            direct: None,
            limiter: kind.is_public.then(|| Arc::clone(&parts.limiter)),
            tls: parts.tls.clone().filter(|_| kind.has_tls),
            timeouts: parts.timeouts,
            sockets: None,
            protocol: None,
            accept_queue: tokio::sync::Mutex::default(),
        }
    }

    /// Accepts WebSocket upgrades without the HTTP server, which saves most of their cost when many clients reconnect.
    /// With TLS the HTTP server handles them.
    pub fn with_sockets(self, sockets: SocketUpgrades) -> Self {
        Self { sockets: self.tls.is_none().then_some(sockets), ..self }
    }

    /// Serves a route before the router.
    pub fn with_direct(self, route: Arc<dyn DirectRoute>) -> Self {
        Self { direct: Some(route), ..self }
    }

    /// A port with another protocol than HTTP.
    pub fn of_protocol(kind: PortKind, bound: Bound, protocol: Arc<dyn PortProtocol>, core: &Core) -> Self {
        Self { protocol: Some(protocol), ..Self::new(kind, bound.listener, Router::new(), &PortParts::of(core)) }
    }

    pub fn kind(&self) -> PortKind {
        self.kind
    }
}

/// Accepts connections until `tasks` are cancelled. Open connections then finish their current request.
pub async fn serve(port: Arc<Port>, tasks: Tasks) {
    // The queue belongs to the port, so that a panic in this loop loses only the connection that caused it.
    let mut slot = port.accept_queue.lock().await;
    let queue = match &mut *slot {
        Some(queue) => queue,
        empty => match AcceptQueue::new(&port, &tasks) {
            Ok(queue) => empty.insert(queue),
            Err(error) => {
                tracing::error!(port = port.kind.label, %error, "cannot poll connections");
                return;
            }
        },
    };
    queue.run(&port).await;
    *slot = None;
}
