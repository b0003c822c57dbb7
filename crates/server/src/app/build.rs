//! Binds the ports of a node, and connects them with its layers.

mod lower;
mod upper;

use std::sync::{Arc, Once};

use axum::Router;
use opentelemetry_otlp::ExporterBuildError;
use parking_lot::Mutex;
use tickwire_market::Moment;
use tickwire_pubsub::NodeId;

use self::{
    lower::{Access, Lower, MarketData, Plan, Runtime, Topics},
    upper::{Doors, Programs, Storage},
};
use super::{
    Addresses, App, DevelopmentKey, Node,
    families::{FAMILIES, NewFamily},
};
use crate::{
    config::{Config, Settings, certificates::IdentityError},
    extensions::{
        devices::coap::{CoapParts, CoapTask},
        edge,
        user_code::{OwnPort, Program},
    },
    protocols::{
        listener,
        listener::{BindError, Bound, HttpTimeouts, Port, PortKind, PortParts},
    },
    runtime::{
        cluster::{ClusterMode, SimulatedCluster, SimulatedNode},
        idempotency::IdempotencyKeys,
        lifecycle::Tasks,
        telemetry,
    },
};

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
    /// The system has no thread or poll left, or the tick log or the queue for the core cannot be opened, or a program has written an
    /// invalid value into [`Config::entries`].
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
    fn of(what: &'static str) -> impl Fn(std::io::Error) -> Self {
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

    /// The same for a program with own code, which has [read](Program::load) the configuration. Tests can give the node a simulated network.
    ///
    /// # Errors
    /// Like [`build`](Self::build).
    #[doc(hidden)]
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
        Self::build_in(mode, config, Arc::new(program), FAMILIES)
    }

    /// Builds a node that runs alone or in this cluster.
    pub(crate) fn build_in(
        mode: ClusterMode,
        config: Config,
        program: Arc<Program>,
        families: &[NewFamily],
    ) -> Result<Self, BuildError> {
        describe_metrics();
        let settings = Settings::of(&config).and_then(Settings::with_files).map_err(|errors| BuildError::Threads {
            what: "with these settings",
            cause: std::io::Error::other(errors),
        })?;
        let bind = |kind: PortKind, address| listener::bind(kind.setting(), address);
        let http = bind(PortKind::Http, config.listen.http)?;
        let grpc = bind(PortKind::Grpc, config.listen.grpc)?;
        let admin = bind(PortKind::Admin, config.listen.admin)?;
        let mqtt = config.listen.mqtt.map(|address| bind(PortKind::Mqtt, address)).transpose()?;
        let mqtts = config.listen.mqtts.map(|address| bind(PortKind::Mqtts, address)).transpose()?;
        let coap = &settings.coap;
        let bind_coap = |kind: PortKind, address: Option<_>, has_tcp| {
            address
                .map(|address| listener::bind_datagrams(kind.setting(), address, has_tcp))
                .transpose()
                .map(Option::unzip)
        };
        let (udp, coap_tcp) = bind_coap(PortKind::Coap, coap.as_ref().and_then(|coap| coap.plain), true)?;
        let has_certificate = config.listen.tls.is_some();
        let (dtls, coap_tls) = bind_coap(PortKind::Coaps, coap.as_ref().and_then(|coap| coap.secure), has_certificate)?;
        let mut own_ports = Vec::new();
        for set in settings.own_ports.iter().filter(|set| program.ports.iter().any(|port| port.name == set.name)) {
            own_ports.push((listener::bind(&set.key(), set.address)?, set.clone()));
        }
        let addresses = Addresses {
            http: http.address,
            grpc: grpc.address,
            admin: admin.address,
            mesh: mode.address(),
            mqtt: mqtt.as_ref().map(|bound| bound.address),
            mqtts: mqtts.as_ref().map(|bound| bound.address),
        };
        let development_key = DevelopmentKey::create(&config, &addresses);
        let root = Tasks::new();
        let plan = Plan {
            mode,
            config,
            settings,
            program,
            families,
            admin: addresses.admin,
            development_key: development_key.key(),
            root: &root,
        };
        let node = Arc::new(Node::build(plan)?);
        node.close_streams_on_drain();
        let limits = &node.settings.load().config.limits;
        let parts = PortParts {
            limiter: Arc::clone(&node.limiter),
            tls: node.tls.clone(),
            timeouts: HttpTimeouts { header: limits.header_timeout, keep_alive: limits.keep_alive_timeout },
        };
        let state = node.http_state();
        let router = crate::protocols::http::router(Arc::clone(&state), node.lifecycle.frontend.clone());
        let port = |kind, Bound { listener, .. }, router| Port::new(kind, listener, router, &parts);
        let mut ports = vec![
            port(PortKind::Http, http, router).with_direct(state).with_sockets(node.sockets.upgrades()),
            port(PortKind::Grpc, grpc, node.grpc_router()),
            port(PortKind::Admin, admin, node.admin_router()),
        ];
        for (kind, bound) in [(PortKind::Mqtt, mqtt), (PortKind::Mqtts, mqtts)] {
            ports.extend(bound.map(|bound| port(kind, bound, Router::new()).with_mqtt(Arc::clone(&node.mqtt))));
        }
        for (kind, bound) in [(PortKind::Coap, coap_tcp.flatten()), (PortKind::Coaps, coap_tls.flatten())] {
            ports.extend(
                bound.zip(node.coap.clone()).map(|(bound, coap)| port(kind, bound, Router::new()).with_coap(coap)),
            );
        }
        let coap = node.coap.as_ref().map(|gateway| {
            let parts = CoapParts { streams: Arc::clone(&node.streams), limiter: Arc::clone(&node.limiter) };
            CoapTask::new(gateway, parts, udp, dtls).map(Box::new)
        });
        let coap = coap.transpose().map_err(BuildError::of("CoAP"))?;
        let own_addresses = own_ports.iter().map(|(bound, set)| (set.key(), bound.address)).collect();
        for (bound, set) in own_ports {
            let kind = if set.has_tls { PortKind::AppTls } else { PortKind::App };
            tracing::info!(port = set.key(), address = %bound.address, "listening for a custom protocol");
            let user_code = node.user_code.as_ref().and_then(|user_code| OwnPort::find(user_code, &set.name));
            ports.extend(user_code.map(|user_code| port(kind, bound, Router::new()).with_own(Arc::new(user_code))));
        }
        Ok(Self { node, addresses, own_addresses, ports, coap, development_key, root, sources: None })
    }
}

impl Node {
    /// Builds the layers from the bottom up.
    fn build(plan: Plan<'_>) -> Result<Self, BuildError> {
        let runtime = Runtime::build(&plan)?;
        let market = MarketData::build(&plan, &runtime)?;
        let topics = Topics::build(&plan, &runtime, &market)?;
        let access = Access::build(&plan, &runtime, &market, &topics);
        let lower = Lower { plan, runtime, market, topics, access };
        let programs = Programs::build(&lower)?;
        let storage = Storage::build(&lower)?;
        let doors = Doors::build(&lower, &storage, &programs)?;
        let observer = lower.observer(&storage, &programs, &doors);
        let Lower { plan, runtime, market, topics, access } = lower;
        Ok(Self {
            mode: plan.mode,
            program: plan.program,
            idempotency: Arc::new(IdempotencyKeys::new(runtime.peers.clone())),
            peers: runtime.peers,
            pubsub: runtime.pubsub,
            formation: runtime.formation,
            lifecycle: runtime.lifecycle,
            tls: runtime.tls,
            traces: runtime.traces,
            market: market.market,
            quotes: market.quotes,
            tick_log: market.tick_log,
            sinks: market.sinks,
            site: market.site,
            derived: topics.derived,
            rooms: topics.rooms,
            states: topics.states,
            documents: topics.documents,
            presence: topics.presence,
            settings: access.settings,
            limiter: access.limiter,
            streams: access.streams,
            persistence: storage.persistence,
            bars: storage.bars,
            derived_source: storage.derived_source,
            user_code: programs.user_code,
            singletons: programs.singletons,
            logic: programs.logic,
            channels: doors.channels,
            workers: doors.workers,
            sockets: doors.sockets,
            mqtt: doors.mqtt,
            coap: doors.coap,
            feeds: doors.feeds,
            disconnects: doors.disconnects,
            site_links: doors.site_links,
            bars_workers: Mutex::new(Some(market.bars_workers)),
            remote_polls: Arc::default(),
            observer,
        })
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

/// Installs the recorder, and describes the metrics of modules that have their own. This resets gauges, so it happens once in a process.
fn describe_metrics() {
    static DESCRIBED: Once = Once::new();
    telemetry::recorder();
    DESCRIBED.call_once(|| {
        crate::extensions::devices::messages::metrics::describe();
        tickwire_coap::metrics::describe();
        edge::metrics::describe();
    });
}
