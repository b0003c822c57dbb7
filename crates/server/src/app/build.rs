//! Builds the parts of a node and connects them.

use std::sync::{Arc, Once};

use axum::Router;
use opentelemetry_otlp::ExporterBuildError;
use parking_lot::Mutex;
use tickwire_broker::rooms::SavedIn;
use tickwire_channels::{Router as ChannelRouter, Workers};
use tickwire_logic::NO_ENGINES;
use tickwire_market::{
    Clock, Market, MarketConfig, MarketSeams, Moment, TickRecorder, UpdateTap, Upstream as _, bars::Bars,
    statistics::StatisticsReader,
};
use tickwire_presence::Presence;
use tickwire_pubsub::{NodeId, PubSub, Tracer, requests::PeerClient};
use tickwire_sinks::{
    log::TickLog,
    sink::{Connect, NodeValues, SinkParts, Sinks},
};
use tickwire_sources::{SourceSeams, Sources};
use tickwire_store::StoreConfig;
use tickwire_workers::{Protocol, WorkerHandle};
use tokio::runtime::Handle;

use super::{
    Addresses, App, DevelopmentKey, Node,
    channels::ChannelParts,
    families::{FAMILIES, FamilyParts, NewFamily},
};
use crate::{
    access::{
        admission::ConnectionLimiter,
        disconnect::Disconnects,
        live::{self, FixedParts, LiveSettings, Snapshot},
        scripts::Scripts,
    },
    config::{Config, DevKey, Settings, certificates::IdentityError},
    doors::{
        coap::{CoapGateway, CoapParts, CoapTask},
        edge::{self, LinkParts, Site, SiteLinks},
        feeds::{RunningFeeds, SavedMarket},
        http::{SocketGateway, longpoll::SessionTokens},
        listener::{self, BindError, Bound, HttpTimeouts, Port, PortKind, PortParts},
        mqtt::{AllTickers, Gateway, MqttWorker},
    },
    operate::observe::{Departures, MemoryHistory, Observer},
    programs::{
        logic::{Logic, LogicParts, ScriptTap},
        own::{Own, OwnGateway, OwnParts, OwnPort, Program, QuoteTap},
        singletons::Singletons,
    },
    reading::streams::StreamRegistry,
    runtime::{
        cluster::{ClusterMode, Formation, SimulatedCluster, SimulatedNode, secrets},
        compute::Compute,
        idempotency::IdempotencyKeys,
        layout::Layout,
        lifecycle::{Lifecycle, Tasks},
        part_settings,
        saved_rows::SavedRows,
        telemetry,
        tls::Tls,
        traces::Traces,
    },
    storage::{
        bar_history::BarReader,
        persistence::{BarRows, Persistence, RoomRows, SharedRows},
    },
    topics::{
        derived::{AbsentNodes, DerivedSource, DerivedTopics},
        doc::Documents,
        messages::{BrokerRows, Hub, HubParts, MessagesFamily},
        quotes::Quotes,
        room::Rooms,
        state::States,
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
        let settings = Settings::of(&config).map_err(|errors| BuildError::Threads {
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
        let node = Arc::new(Node::build(
            mode,
            config,
            settings,
            program,
            families,
            addresses.admin,
            development_key.key(),
            &root,
        )?);
        node.close_streams_on_drain();
        let limits = &node.live.load().config.limits;
        let parts = PortParts {
            limiter: Arc::clone(&node.limiter),
            tls: node.tls.clone(),
            timeouts: HttpTimeouts { header: limits.header_timeout, keep_alive: limits.keep_alive_timeout },
        };
        let state = node.http_state();
        let router = crate::doors::http::router(Arc::clone(&state), node.lifecycle.frontend.clone());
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
        let coap = coap.transpose().map_err(|cause| BuildError::Threads { what: "CoAP", cause })?;
        let own_addresses = own_ports.iter().map(|(bound, set)| (set.key(), bound.address)).collect();
        for (bound, set) in own_ports {
            let kind = if set.has_tls { PortKind::AppTls } else { PortKind::App };
            tracing::info!(port = set.key(), address = %bound.address, "listening for an own protocol");
            let own = node.own.as_ref().and_then(|own| OwnPort::find(own, &set.name));
            ports.extend(own.map(|own| port(kind, bound, Router::new()).with_own(Arc::new(own))));
        }
        Ok(Self { node, addresses, own_addresses, ports, coap, development_key, root, sources: None })
    }
}

impl Node {
    fn build(
        mode: ClusterMode,
        config: Config,
        settings: Settings,
        program: Arc<Program>,
        families: &[NewFamily],
        admin: std::net::SocketAddr,
        development_key: Option<&DevKey>,
        root: &Tasks,
    ) -> Result<Self, BuildError> {
        let lifecycle = Lifecycle::new(root);
        let io_threads = Handle::current().metrics().num_workers();
        let layout = Layout::of(&config.runtime);
        layout.report(io_threads);
        let peers = PeerClient::new(mode.members(), mode.peers());
        let formation = Arc::new(Formation::new(peers.clone()));
        let session_tokens = session_tokens(&config, &peers).ok_or(BuildError::Randomness)?;
        let pubsub = mode.pubsub(config.market.shards);
        let traces = Traces::start(&config.otel, peers.local())?;
        if let Some(traces) = &traces {
            pubsub.set_tracer(Arc::clone(traces) as Arc<dyn Tracer>);
        }
        let prices = &settings.bar_prices;
        let (bars, bars_workers) = Bars::start_for_quotes(&part_settings::bars(&config, &settings, &layout), prices)
            .map_err(|cause| BuildError::Threads { what: "the bars", cause })?;
        let (trade_bars, trade_workers) =
            Bars::start_for_trades(&part_settings::trade_bars(&config, &settings, &layout), prices)
                .map_err(|cause| BuildError::Threads { what: "the bars", cause })?;
        let quote_taps = QuoteTap::all(&program);
        let tick_log = open_tick_log(&settings, &pubsub)?;
        let recorder = tick_log.clone().map(|log| Arc::new(log) as _);
        let script_tap = Arc::<ScriptTap>::default();
        let site = open_site(&config, &settings, &peers, &pubsub)?;
        // An edge node reads quotes and bars from the core. For everything else it is a single node.
        let owners = site.clone().map_or_else(|| peers.clone(), |site| PeerClient::new(Arc::clone(&site) as _, site));
        let mut taps: Vec<Arc<dyn UpdateTap>> = Vec::new();
        if site.is_none() {
            taps.extend([Arc::new(bars.clone()) as Arc<dyn UpdateTap>, Arc::new(trade_bars.clone())]);
        }
        taps.extend(quote_taps.iter().map(|tap| Arc::clone(tap) as _));
        taps.extend(NO_ENGINES.is_none().then(|| Arc::clone(&script_tap) as _));
        let market = market(&mode, site.as_ref(), &config, &settings, &pubsub, taps, recorder);
        let values = NodeValues { market: market.clone(), bars: bars.clone(), trade_bars: trade_bars.clone() };
        // A drain waits for sinks while the other tasks end.
        let sinks = sinks(tick_log.clone(), values, root);
        let rooms = rooms(&pubsub, &peers, &config, &settings);
        let is_saved = config.store.place.is_some() && site.is_none();
        let compute = Compute::start(layout.compute_threads())
            .map_err(|cause| BuildError::Threads { what: "computations", cause })?;
        let tasks = || lifecycle.backend.clone();
        let states = Arc::new(States::new(pubsub.clone(), peers.clone(), tasks(), compute.clone(), is_saved));
        let documents = Arc::new(Documents::new(pubsub.clone(), peers.clone(), tasks(), compute, is_saved));
        let presence = Presence::new(mode.members(), mode.peers(), pubsub.clone(), config.presence.clone());
        let tls = config.listen.tls.clone().map(Tls::new).transpose()?.map(Arc::new);
        let limiter =
            ConnectionLimiter::new(config.limits.connections_for(part_settings::open_files()), &config.limits);
        let limiter = Arc::new(limiter);
        let core_rules = site.as_ref().map(|site| site.rules().borrow().clone().unwrap_or_default());
        let auth = live::new_auth(&config, &settings, core_rules.as_deref(), development_key, None);
        let auth = Arc::new(if program.has_own_code() { auth.keeping_claims() } else { auth });
        let scripts = Arc::new(Scripts::new(settings.logic));
        let derived = DerivedTopics::new(pubsub.clone(), peers.local());
        let messages = Arc::<MessagesFamily>::default();
        let parts = FamilyParts {
            pubsub: pubsub.clone(),
            peers: peers.clone(),
            market: market.clone(),
            derived: Arc::clone(&derived),
            rooms: Arc::clone(&rooms),
            states: Arc::clone(&states),
            presence: presence.clone(),
            messages: Arc::clone(&messages),
            site: site.clone(),
        };
        let catalog = Arc::new(parts.catalog(families));
        let fixed = FixedParts {
            own_patterns: program.patterns(),
            families: catalog.patterns(),
            revocations: Arc::default(),
            scripts: Arc::clone(&scripts),
        };
        let snapshot = Snapshot::new(config, settings, core_rules, auth, fixed);
        let live = LiveSettings::new(snapshot);
        let parts = HubParts {
            catalog: Arc::clone(&catalog),
            live: live.clone(),
            pubsub: parts.pubsub,
            market: market.clone(),
            rooms: Arc::clone(&rooms),
            peers: peers.clone(),
            tasks: lifecycle.backend.clone(),
        };
        let coap = live.load().settings.coap.clone();
        let hub = Arc::new(Hub::new(parts, live.load().config.has_mqtt() || coap.is_some() || program.has_own_code()));
        messages.read_from(&hub.broker);
        if let Some(site) = site.clone() {
            hub.broker.set_core_queue(site.outgoing());
            let following = Arc::clone(&site);
            states.mirror_core(move |topic| following.follow(topic));
            site.restore(&states);
        }
        let coap = coap.map(|config| CoapGateway::new(Arc::clone(&hub), config));
        let streams = Arc::new(StreamRegistry::new(
            &pubsub,
            io_threads,
            Arc::clone(&catalog),
            live.clone(),
            Arc::clone(&limiter),
        ));
        let singletons = Arc::new(Singletons::new(live.clone(), mode.clone(), peers.clone()));
        let logic = Arc::new(Logic::new(LogicParts {
            scripts,
            tap: script_tap,
            hub: Arc::clone(&hub),
            states: Arc::clone(&states),
            streams: Arc::clone(&streams),
            singletons: Arc::clone(&singletons),
            tasks: lifecycle.backend.clone(),
        }));
        let gateway = OwnGateway::new(Arc::clone(&hub), Arc::clone(&streams), Arc::clone(&limiter), lifecycle.clone());
        let parts = OwnParts {
            live: live.clone(),
            peers: peers.clone(),
            market: market.clone(),
            presence: presence.clone(),
            rooms: Arc::clone(&rooms),
            states: Arc::clone(&states),
            traces: traces.clone(),
            lifecycle: lifecycle.clone(),
            gateway: Arc::new(gateway),
            singletons: Arc::clone(&singletons),
            quote_taps,
        };
        let own = Own::new(&program, parts).map_err(|cause| BuildError::Threads { what: "own code", cause })?;
        let channels = ChannelParts {
            own: own.clone(),
            catalog,
            rooms: Arc::clone(&rooms),
            states: Arc::clone(&states),
            documents: Arc::clone(&documents),
            presence: presence.clone(),
            hub: Arc::clone(&hub),
        };
        let router = channels.router(&live.load());
        let tickers = Arc::<AllTickers>::default();
        let mqtt = |worker: &WorkerHandle| MqttWorker::new(Arc::clone(&hub), Arc::clone(&tickers), worker);
        let workers = workers(&live.load().config, &layout, router, &pubsub, &limiter, &lifecycle, mqtt)?;
        let mqtt = Arc::new(Gateway {
            hub,
            tickers,
            limiter: Arc::clone(&limiter),
            workers: workers.clone(),
            lifecycle: lifecycle.clone(),
        });
        let store = live.load().config.store.clone();
        let is_shared = store.place.as_ref().is_some_and(StoreConfig::is_shared);
        let ages = live.load().config.bars.ages;
        let bar_rows = Arc::new(BarRows::new(bars.clone(), market.clone(), is_shared, ages));
        let trade_rows = Arc::new(BarRows::new(trade_bars.clone(), market.clone(), is_shared, ages));
        let room_rows = RoomRows::new(Arc::clone(&rooms), live.clone());
        let state_rows = SharedRows::new(Arc::clone(&states), is_shared && !peers.is_single_node());
        let doc_rows = SharedRows::new(Arc::clone(&documents), is_shared && !peers.is_single_node());
        let mqtt_rows = BrokerRows(Arc::clone(&mqtt.hub.broker));
        let mut saved_rows: Vec<Box<dyn SavedRows>> = vec![
            Box::new(Arc::clone(&bar_rows)),
            Box::new(Arc::clone(&trade_rows)),
            Box::new(room_rows),
            Box::new(state_rows),
            Box::new(doc_rows),
        ];
        // The store of an edge node has only its sessions and retained messages.
        saved_rows.retain(|_| site.is_none());
        saved_rows.push(Box::new(mqtt_rows));
        let persistence = Persistence::new(store, market.clone(), saved_rows, peers.clone())
            .map_err(|cause| BuildError::Threads { what: "the store", cause })?;
        let persistence = Arc::new(persistence);
        let (stored, core) = (Arc::clone(&persistence), market.upstream().cloned());
        let absent_nodes = AbsentNodes(Box::new(move || match &core {
            Some(core) => Vec::from_iter((!core.is_linked()).then(|| core.node().name.to_string())),
            None => stored.lately_missing_nodes(),
        }));
        let cancel = lifecycle.backend.cancelled().clone();
        let saved_bars = Arc::clone(&bar_rows);
        lifecycle.backend.supervise("bars", &lifecycle.stop, move || Arc::clone(&saved_bars).run(cancel.clone()));
        let cancel = lifecycle.backend.cancelled().clone();
        let saved_trades = Arc::clone(&trade_rows);
        lifecycle
            .backend
            .supervise("trade bars", &lifecycle.stop, move || Arc::clone(&saved_trades).run(cancel.clone()));
        let quotes = Arc::new(Quotes {
            peers: owners,
            market: market.clone(),
            bars: bars.clone(),
            trade_bars: trade_bars.clone(),
            statistics: StatisticsReader::new(bars.clone()),
            trade_statistics: StatisticsReader::of(trade_bars.clone()),
            kept_bars: Mutex::default(),
        });
        let bar_reader = Arc::new(BarReader {
            peers: peers.clone(),
            quotes: Arc::clone(&quotes),
            bar_rows,
            trade_rows,
            persistence: Arc::clone(&persistence),
        });
        crate::storage::sink_bars::connect(&sinks, &bar_reader);
        let folder = tick_log.as_ref().map(TickLog::folder).or_else(|| persistence.folder());
        let bookmarks = folder.map(|folder| folder.join("bookmarks.json"));
        let feeds = RunningFeeds::new(
            part_settings::MarketSink { market: market.clone(), traces: traces.clone() },
            SavedMarket {
                formation: Arc::clone(&formation),
                quotes: Arc::clone(&quotes),
                bars: Arc::clone(&bar_reader),
            },
            tickwire_sources::unstable::with_bookmarks(sources(&market, &peers, &lifecycle.backend), bookmarks),
            lifecycle.backend.branch(),
        );
        let feeds = Arc::new(feeds);
        let hub = Arc::clone(&mqtt.hub);
        let disconnects = Disconnects::new(peers.clone(), workers.clone(), live.clone(), hub);
        let disconnects = Arc::new(disconnects);
        let derived_source = Arc::new(DerivedSource::new(Arc::clone(&quotes), live.clone(), absent_nodes));
        rooms.wait_for(Arc::clone(&formation));
        let site_links = SiteLinks::new(LinkParts {
            streams: Arc::clone(&streams),
            formation: Arc::clone(&formation),
            hub: Arc::clone(&mqtt.hub),
            bars: Arc::clone(&bar_reader),
            derived: Arc::clone(&derived_source),
            states: Arc::clone(&states),
            logic: Arc::clone(&logic),
            disconnects: Arc::clone(&disconnects),
            lifecycle: lifecycle.clone(),
        });
        let observer = Arc::new(Observer {
            live: live.clone(),
            mode: mode.clone(),
            peers: peers.clone(),
            workers: workers.clone(),
            hub: Arc::clone(&mqtt.hub),
            coap: coap.clone(),
            market: market.clone(),
            bars,
            trade_bars,
            rooms: Arc::clone(&rooms),
            states: Arc::clone(&states),
            documents: Arc::clone(&documents),
            memory: MemoryHistory::default(),
            departures: Departures::default(),
            admin,
            own: own.clone(),
            feeds: Arc::clone(&feeds),
            tick_log: tick_log.clone(),
            sinks: Arc::clone(&sinks),
            persistence: Arc::clone(&persistence),
            site: site.clone(),
            site_links: Arc::clone(&site_links),
            lifecycle: lifecycle.clone(),
        });
        let sockets = Arc::new(SocketGateway {
            live: live.clone(),
            limiter: Arc::clone(&limiter),
            workers: workers.clone(),
            lifecycle: lifecycle.clone(),
            peers: peers.clone(),
            session_tokens,
        });
        Ok(Self {
            streams,
            derived_source,
            idempotency: Arc::new(IdempotencyKeys::new(peers.clone())),
            disconnects,
            remote_polls: Arc::default(),
            bars: bar_reader,
            feeds,
            bars_workers: Mutex::new(Some([bars_workers, trade_workers])),
            mode,
            live,
            pubsub,
            market,
            derived,
            rooms,
            states,
            documents,
            presence,
            channels,
            workers,
            peers,
            quotes,
            observer,
            sockets,
            mqtt,
            coap,
            limiter,
            tls,
            persistence,
            tick_log,
            sinks,
            traces,
            program,
            own,
            singletons,
            logic,
            site,
            site_links,
            formation,
            lifecycle,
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
        crate::topics::messages::metrics::describe();
        tickwire_coap::metrics::describe();
        edge::metrics::describe();
    });
}

/// The nodes of a cluster share the key of their session tokens. A single node uses a random key.
fn session_tokens(config: &Config, peers: &PeerClient) -> Option<SessionTokens> {
    let id = peers.local().clone();
    if peers.is_single_node() {
        return SessionTokens::random(id);
    }
    Some(SessionTokens::new(secrets(config).keys(&[b"longpoll"]), id))
}

fn open_tick_log(settings: &Settings, pubsub: &PubSub) -> Result<Option<TickLog>, BuildError> {
    let opened = settings.tick_log.clone().map(|config| TickLog::open(config, pubsub.pressure())).transpose();
    opened.map_err(|error| BuildError::Threads { what: "the tick log", cause: std::io::Error::other(error) })
}

fn open_site(
    config: &Config,
    settings: &Settings,
    peers: &PeerClient,
    pubsub: &PubSub,
) -> Result<Option<Arc<Site>>, BuildError> {
    let site =
        settings.edge.clone().map(|edge| Site::open(edge, &config.market, peers.local().clone(), pubsub.clone()));
    site.transpose().map_err(|cause| BuildError::Threads { what: "the queue in edge.path", cause })
}

fn sinks(log: Option<TickLog>, values: NodeValues, tasks: &Tasks) -> Arc<Sinks> {
    let parts = SinkParts { log, market: Arc::new(values), connect: Connect::default(), clock: Clock::system() };
    Arc::new(Sinks::new(parts, tasks.tracker().clone(), tasks.cancelled().clone()))
}

fn market(
    mode: &ClusterMode,
    site: Option<&Arc<Site>>,
    config: &Config,
    settings: &Settings,
    pubsub: &PubSub,
    taps: Vec<Arc<dyn UpdateTap>>,
    recorder: Option<Arc<dyn TickRecorder>>,
) -> Market {
    let seams = MarketSeams {
        members: mode.members(),
        peers: site.map_or_else(|| mode.peers(), |site| Arc::clone(site) as _),
        pubsub: pubsub.clone(),
        clock: Clock::system(),
        taps,
    };
    let forget_after = config.store.place.is_some().then_some(config.store.keep);
    let market = Market::with_recorder(MarketConfig { forget_after, ..config.market.clone() }, seams, recorder);
    if let Some(site) = site {
        market.set_upstream(Arc::clone(site) as _);
    }
    market.attract_symbols(part_settings::attraction(config, settings));
    part_settings::apply_trades(config, settings, &market);
    market
}

fn sources(market: &Market, peers: &PeerClient, tasks: &Tasks) -> Sources {
    Sources::new(SourceSeams {
        market: market.clone(),
        peers: peers.clone(),
        clock: Clock::system(),
        tasks: tasks.tracker().clone(),
        cancel: tasks.cancelled().clone(),
    })
}

fn rooms(pubsub: &PubSub, peers: &PeerClient, config: &Config, settings: &Settings) -> Arc<Rooms> {
    let saved_in = match &config.store.place {
        None => SavedIn::Nowhere,
        Some(store) if store.is_shared() && !peers.is_single_node() => SavedIn::SharedStore,
        Some(_) => SavedIn::OwnStore,
    };
    Arc::new(Rooms::new(pubsub.clone(), peers.clone(), settings.room_bounds, saved_in))
}

fn workers(
    config: &Config,
    layout: &Layout,
    router: ChannelRouter,
    pubsub: &PubSub,
    limiter: &Arc<ConnectionLimiter>,
    lifecycle: &Lifecycle,
    mqtt: impl Fn(&WorkerHandle) -> MqttWorker,
) -> Result<Workers, BuildError> {
    let mut workers = part_settings::workers(config, layout);
    let limiter = Arc::clone(limiter);
    workers.join_limit = Some(Arc::new(move |socket, now| limiter.admission.join(socket, now)));
    let mqtt = |worker: &WorkerHandle| {
        let mqtt = config.has_mqtt().then(|| mqtt(worker));
        mqtt.into_iter().map(|mqtt| Box::new(mqtt) as Box<dyn Protocol>).collect()
    };
    Workers::start_with(workers, router, pubsub, &Handle::current(), lifecycle.backend.tracker(), mqtt)
        .map_err(|cause| BuildError::Threads { what: "the socket workers", cause })
}
