//! Ports and their connections.
//!
//! [`PortKind`] holds everything in which the ports differ. A new transport begins there: add a variant, and the compiler lists the settings to
//! decide. Then build its [`Port`] in `app::build`.

mod accept_queue;
mod bind;
mod direct;
mod endless;
mod prefixed;
mod proxy_protocol;
mod refuse;
mod rewind;
mod room;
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
use tonic::Status;

use self::accept_queue::AcceptQueue;
pub use self::bind::BindError;
pub(crate) use self::{
    bind::{Bound, bind, bind_datagrams},
    direct::{DirectAnswer, DirectRoute},
    endless::EndlessBody,
    serve::into_transport,
    upgrade::{PendingUpgrade, SocketUpgrades, UpgradeDecision, adopt},
};
use crate::{
    access::admission::{ConnectionLimiter, LimitExceeded},
    extensions::{
        devices::{coap::CoapGateway, mqtt::Gateway},
        user_code::OwnPort,
    },
    protocols::problem::HttpProblem,
    runtime::{
        lifecycle::Tasks,
        tls::{Alpn, Tls},
    },
};

/// The kinds of ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PortKind {
    /// Sockets, the HTTP API and the web page.
    Http,
    /// The gRPC API.
    Grpc,
    /// Health, metrics and administration.
    Admin,
    /// MQTT.
    Mqtt,
    /// MQTT with TLS.
    Mqtts,
    /// CoAP over TCP.
    Coap,
    /// CoAP over TLS.
    Coaps,
    /// A protocol of own code.
    App,
    /// A protocol of own code with TLS.
    AppTls,
}

impl PortKind {
    /// The label `port` of metrics and log lines.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Grpc => "grpc",
            Self::Admin => "admin",
            Self::Mqtt => "mqtt",
            Self::Mqtts => "mqtts",
            Self::Coap => "coap",
            Self::Coaps => "coaps",
            Self::App => "app",
            Self::AppTls => "app_tls",
        }
    }

    /// The setting with the address of the port.
    pub(crate) fn setting(self) -> &'static str {
        match self {
            Self::Http => "listen.http",
            Self::Grpc => "listen.grpc",
            Self::Admin => "listen.admin",
            Self::Mqtt => "listen.mqtt",
            Self::Mqtts => "listen.mqtts",
            Self::Coap => "listen.coap",
            Self::Coaps => "listen.coaps",
            Self::App => "listen.app",
            Self::AppTls => "listen.app_tls",
        }
    }

    /// Whether clients use the port. Public ports have connection limits. The admin port has none, so that operators can always reach a full node.
    pub(crate) fn is_public(self) -> bool {
        match self {
            Self::Http
            | Self::Grpc
            | Self::Mqtt
            | Self::Mqtts
            | Self::Coap
            | Self::Coaps
            | Self::App
            | Self::AppTls => true,
            Self::Admin => false,
        }
    }

    /// Whether the port speaks TLS if `listen.tls` is set.
    fn has_tls(self) -> bool {
        match self {
            Self::Http | Self::Grpc | Self::Mqtts | Self::Coaps | Self::AppTls => true,
            Self::Admin | Self::Mqtt | Self::Coap | Self::App => false,
        }
    }

    /// The protocols that the port offers in a TLS handshake.
    fn alpn(self) -> Alpn {
        match self {
            Self::Grpc => Alpn::Grpc,
            Self::Http | Self::Admin => Alpn::Http,
            Self::Coaps => Alpn::Coap,
            Self::Mqtt | Self::Mqtts | Self::Coap | Self::App | Self::AppTls => Alpn::None,
        }
    }

    /// The response to a request that exceeds a limit.
    fn refusal(self, exceeded: LimitExceeded) -> Response {
        match self {
            Self::Grpc => Status::from(exceeded).into_http(),
            Self::Http
            | Self::Admin
            | Self::Mqtt
            | Self::Mqtts
            | Self::Coap
            | Self::Coaps
            | Self::App
            | Self::AppTls => {
                let mut response = HttpProblem::from(exceeded).into_response();
                response.headers_mut().insert("x-tickwire-reason", HeaderValue::from_static(exceeded.code()));
                response
            }
        }
    }
}

/// A port with its listener and routes.
#[derive(Debug)]
pub(crate) struct Port {
    kind: PortKind,
    listener: TcpListener,
    router: Router,
    direct: Option<Arc<dyn DirectRoute>>,
    /// `None` on ports that are not public.
    limiter: Option<Arc<ConnectionLimiter>>,
    /// `None` if the port does not use TLS.
    tls: Option<Arc<Tls>>,
    timeouts: HttpTimeouts,
    sockets: Option<SocketUpgrades>,
    /// Serves the connections of a port that does not speak HTTP.
    mqtt: Option<Arc<Gateway>>,
    /// Serves the connections of a CoAP port.
    coap: Option<CoapGateway>,
    /// Serves the connections of a port of own code.
    own: Option<Arc<OwnPort>>,
    /// Connections without a request yet, while the port is served.
    accept_queue: tokio::sync::Mutex<Option<AcceptQueue>>,
}

/// The parts that all ports of a node share.
#[derive(Debug)]
pub(crate) struct PortParts {
    pub(crate) limiter: Arc<ConnectionLimiter>,
    /// The certificate of the public ports, if `listen.tls` is set.
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) timeouts: HttpTimeouts,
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
    pub(crate) fn new(kind: PortKind, listener: TcpListener, router: Router, parts: &PortParts) -> Self {
        Self {
            kind,
            listener,
            router,
            direct: None,
            limiter: kind.is_public().then(|| Arc::clone(&parts.limiter)),
            tls: parts.tls.clone().filter(|_| kind.has_tls()),
            timeouts: parts.timeouts,
            sockets: None,
            mqtt: None,
            coap: None,
            own: None,
            accept_queue: tokio::sync::Mutex::default(),
        }
    }

    /// Accepts WebSocket upgrades without the HTTP server, which saves most of their cost when many clients reconnect. With TLS the HTTP server
    /// handles them.
    pub(crate) fn with_sockets(self, sockets: SocketUpgrades) -> Self {
        Self { sockets: Some(sockets).filter(|_| self.tls.is_none()), ..self }
    }

    /// Serves a route before the router.
    pub(crate) fn with_direct(self, route: Arc<dyn DirectRoute>) -> Self {
        Self { direct: Some(route), ..self }
    }

    /// Serves MQTT instead of HTTP.
    pub(crate) fn with_mqtt(self, gateway: Arc<Gateway>) -> Self {
        Self { mqtt: Some(gateway), ..self }
    }

    /// Serves CoAP instead of HTTP.
    pub(crate) fn with_coap(self, gateway: CoapGateway) -> Self {
        Self { coap: Some(gateway), ..self }
    }

    /// Gives the connections to own code instead of the HTTP server.
    pub(crate) fn with_own(self, own: Arc<OwnPort>) -> Self {
        Self { own: Some(own), ..self }
    }

    /// Serves connections whose first bytes are an MQTT packet. Before others, there is a TLS handshake.
    fn plain_mqtt(&self) -> Option<&Arc<Gateway>> {
        self.mqtt.as_ref().filter(|_| self.tls.is_none())
    }

    pub(crate) fn kind(&self) -> PortKind {
        self.kind
    }
}

/// Accepts connections until `tasks` are cancelled. Open connections then finish their current request.
pub(crate) async fn serve(port: Arc<Port>, tasks: Tasks) {
    // The queue belongs to the port, so that a panic in this loop loses only the connection that caused it.
    let mut slot = port.accept_queue.lock().await;
    let queue = match &mut *slot {
        Some(queue) => queue,
        empty => match AcceptQueue::new(&port, &tasks) {
            Ok(queue) => empty.insert(queue),
            Err(error) => {
                tracing::error!(port = port.kind.label(), %error, "cannot poll connections");
                return;
            }
        },
    };
    queue.run(&port).await;
    *slot = None;
}
