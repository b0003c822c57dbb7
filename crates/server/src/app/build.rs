//! Binds the ports of a node, and connects them with its layers.

pub(super) mod lower;
pub(super) mod upper;

use std::sync::Arc;

use axum::Router;
use opentelemetry_otlp::ExporterBuildError;
use tickwire_config::{Config, certificates::IdentityError};
use tickwire_custom::{Program, bind_listeners};
use tickwire_devices::extension::DevicePorts;
use tickwire_market::Moment;
use tickwire_node::{
    extension::Registry,
    operate::{admin, observe::is_ready},
    protocols::{
        grpc, http,
        http::{SocketGateway, longpoll::SessionTokens},
        listener::{BindError, Bound, Port, PortKind, PortParts, bind},
    },
};
use tickwire_pubsub::{NodeId, requests::PeerClient};
use tickwire_runtime::{
    cluster::{ClusterMode, SimulatedCluster, SimulatedNode, secrets},
    lifecycle::Tasks,
};

use self::lower::Plan;
use super::{Addresses, App, DevelopmentKey, Server, extensions, extensions::Addition};

/// A node could not be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A port cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The node cannot join its cluster.
    #[error(transparent)]
    Cluster(#[from] tickwire_cluster::StartError),
    /// The system provides no random bytes for keys.
    #[error("cannot create keys: the system provides no random bytes")]
    Randomness,
    /// The system has no thread or poll left, or the tick log or the queue of an edge node cannot be opened.
    #[error("cannot start {what}: {cause}")]
    Threads {
        /// The purpose of the threads.
        what: &'static str,
        /// The error of the system.
        cause: std::io::Error,
    },
    /// The certificate of the public ports cannot be used.
    #[error("listen.tls.{}: {}", .0.setting(), .0)]
    Tls(#[from] IdentityError),
    /// Traces cannot be sent.
    #[error("otel.endpoint: {0}")]
    Traces(#[from] ExporterBuildError),
}

impl BuildError {
    pub(super) fn of(what: &'static str) -> impl Fn(std::io::Error) -> Self {
        move |cause| Self::Threads { what, cause }
    }
}

impl App {
    /// Builds all parts and binds all ports. Connections wait in the kernel's queue until [`run`](Self::run).
    ///
    /// # Errors
    /// If a port cannot be bound, or a key or certificate cannot be used.
    pub async fn build(config: Config) -> Result<Self, BuildError> {
        Self::build_program(config, Program::default(), None).await
    }

    /// The same for a program with custom code, which has [read](Program::load) the configuration. Tests can give the
    /// node a simulated network.
    ///
    /// # Errors
    /// Like [`build`](Self::build).
    pub async fn build_program(
        config: Config,
        program: Program,
        simulated: Option<&SimulatedCluster>,
    ) -> Result<Self, BuildError> {
        let id = NodeId::new(&config.node.id, Moment::now().unix_us.unsigned_abs());
        let mode = match simulated {
            Some(cluster) => ClusterMode::Simulated(SimulatedNode::new(&cluster.0, &id)),
            None => ClusterMode::bind(&config, &id).await?,
        };
        Self::build_in(mode, config, Arc::new(program), &[])
    }

    /// Builds a node that runs alone or in this cluster.
    pub(crate) fn build_in(
        mode: ClusterMode,
        config: Config,
        program: Arc<Program>,
        additions: &[Addition],
    ) -> Result<Self, BuildError> {
        extensions::describe_metrics();
        // A port that is in use must stop the node before it has started any thread.
        let http = bind("listen.http", config.listen.http)?;
        let grpc = bind("listen.grpc", config.listen.grpc)?;
        let admin = bind("listen.admin", config.listen.admin)?;
        let device_ports = DevicePorts::bind(&config)?;
        let custom_listeners = bind_listeners(&program, &config)?;
        let [mqtt, mqtts] = device_ports.mqtt_addresses();
        let addresses = Addresses {
            http: http.address,
            grpc: grpc.address,
            admin: admin.address,
            mesh: mode.address(),
            mqtt,
            mqtts,
        };
        let coap_addresses = device_ports.coap_addresses();
        let custom_addresses = custom_listeners.iter().map(|(set, bound)| (set.key(), bound.address)).collect();
        let development_key = DevelopmentKey::create(&config, &addresses);
        let root = Tasks::default();
        let plan = Plan {
            mode,
            config,
            program,
            additions,
            admin: addresses.admin,
            development_key: development_key.key(),
            root: &root,
        };
        let (server, registry) = extensions::build(&plan, device_ports, custom_listeners)?;
        server.close_streams_on_drain();
        let ports = server.ports([http, grpc, admin], registry)?;
        let node = Arc::new(server);
        Ok(Self { node, addresses, custom_addresses, coap_addresses, ports, development_key, root, sources: None })
    }
}

impl Server {
    /// The three ports of the core with all their routes, and then the ports of the extensions.
    fn ports(&self, [http, grpc, admin]: [Bound; 3], added: Registry) -> Result<Vec<Port>, BuildError> {
        let session_tokens = session_tokens(&self.settings.load().config, &self.peers).ok_or(BuildError::Randomness)?;
        let sockets = Arc::new(SocketGateway { node: Arc::clone(&self.node), session_tokens });
        let observer = Arc::clone(&self.observer);
        let grpc_router = grpc::router(&self.node, &added.grpc_services, move || is_ready(&observer.checks()));
        let parts = PortParts::of(self);
        let port = |kind, bound: Bound, router| Port::new(kind, bound.listener, router, &parts);
        let mut ports = vec![
            port(PortKind::HTTP, http, http::router(Arc::clone(&sockets), added.http))
                .with_direct(Arc::clone(&self.node) as _)
                .with_sockets(sockets.upgrades()),
            port(PortKind::GRPC, grpc, added.grpc.into_iter().fold(grpc_router, Router::merge)),
            port(PortKind::ADMIN, admin, admin::router(Arc::clone(&self.observer), added.admin)),
        ];
        ports.extend(added.ports);
        Ok(ports)
    }

    /// Event streams and gRPC subscriptions never end on their own, so the drain has to close them.
    fn close_streams_on_drain(&self) {
        let tasks = &self.lifecycle.frontend;
        let (streams, cancelled) = (Arc::clone(&self.streams), tasks.cancelled().clone());
        tasks.spawn("streams", async move {
            cancelled.cancelled().await;
            streams.close();
        });
    }
}

/// The nodes of a cluster share the key of their session tokens. A single node uses a random key.
fn session_tokens(config: &Config, peers: &PeerClient) -> Option<SessionTokens> {
    let id = peers.local().clone();
    if peers.is_single_node() {
        return SessionTokens::random(id);
    }
    Some(SessionTokens::new(secrets(config).keys(&[b"longpoll"]), id))
}
