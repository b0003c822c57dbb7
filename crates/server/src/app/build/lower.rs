//! Builds the lower layers of a node: its runtime, its topics, and the access to them.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use tickwire_broker::rooms::SavedIn;
use tickwire_logic::NO_ENGINES;
use tickwire_market::{
    Clock, Market, MarketConfig, MarketSeams, UpdateTap, Upstream as _,
    bars::{Bars, BarsWorkers},
    statistics::StatisticsReader,
    unstable::book_budget,
};
use tickwire_presence::Presence;
use tickwire_pubsub::{PubSub, Tracer, requests::PeerClient};
use tickwire_sinks::{
    log::TickLog,
    sink::{Connect, NodeValues, SinkParts, Sinks},
};
use tokio::runtime::Handle;

use super::BuildError;
use crate::{
    access::{
        admission::ConnectionLimiter,
        settings,
        settings::{ActiveSettings, FixedParts, SettingsHandle},
    },
    app::families::{FamilyParts, NewFamily},
    config::{Config, DevKey, Settings},
    extensions::{
        devices::messages::{DeviceParts, Devices, MessagesFamily},
        edge::Site,
        scripts::{ScriptTap, runner::Scripts},
        shared::{doc::Documents, state::States},
        user_code::{Program, QuoteTap},
    },
    reading::{Catalog, streams::StreamRegistry},
    runtime::{
        cluster::{ClusterMode, Formation},
        compute::Compute,
        layout::Layout,
        lifecycle::{Lifecycle, Tasks},
        part_settings,
        tls::Tls,
        traces::Traces,
    },
    topics::{
        aggregates::DerivedTopics,
        occupancy,
        quotes::{ImportedList, Quotes, Sessions},
        room::Rooms,
    },
};

/// Everything that is decided before a node is built.
pub(super) struct Plan<'a> {
    pub(super) mode: ClusterMode,
    pub(super) config: Config,
    pub(super) settings: Settings,
    pub(super) program: Arc<Program>,
    pub(super) families: &'a [NewFamily],
    pub(super) admin: SocketAddr,
    pub(super) development_key: Option<&'a DevKey>,
    pub(super) root: &'a Tasks,
}

/// The parts on which the upper layers are built.
pub(super) struct Lower<'a> {
    pub(super) plan: Plan<'a>,
    pub(super) runtime: Runtime,
    pub(super) market: MarketData,
    pub(super) topics: Topics,
    pub(super) access: Access,
}

/// Tasks, threads and the other nodes.
pub(super) struct Runtime {
    pub(super) lifecycle: Lifecycle,
    pub(super) layout: Layout,
    pub(super) io_threads: usize,
    pub(super) peers: PeerClient,
    pub(super) formation: Arc<Formation>,
    pub(super) pubsub: PubSub,
    pub(super) traces: Option<Arc<Traces>>,
    pub(super) tls: Option<Arc<Tls>>,
}

impl Runtime {
    pub(super) fn build(Plan { mode, config, root, .. }: &Plan<'_>) -> Result<Self, BuildError> {
        let lifecycle = Lifecycle::new(root);
        let io_threads = Handle::current().metrics().num_workers();
        let layout = Layout::of(&config.runtime);
        layout.report(io_threads);
        let peers = PeerClient::new(mode.members(), mode.peers());
        let formation = Arc::new(Formation::new(peers.clone()));
        let pubsub = mode.pubsub(config.market.shards);
        let traces = Traces::start(&config.otel, peers.local())?;
        if let Some(traces) = &traces {
            pubsub.set_tracer(Arc::clone(traces) as Arc<dyn Tracer>);
        }
        let tls = config.listen.tls.clone().map(Tls::new).transpose()?.map(Arc::new);
        Ok(Self { lifecycle, layout, io_threads, peers, formation, pubsub, traces, tls })
    }
}

/// The market, and the parts that follow each of its updates.
pub(super) struct MarketData {
    pub(super) market: Market,
    pub(super) quotes: Arc<Quotes>,
    pub(super) bars_workers: [BarsWorkers; 2],
    pub(super) quote_taps: Vec<Arc<QuoteTap>>,
    pub(super) script_tap: Arc<ScriptTap>,
    pub(super) tick_log: Option<TickLog>,
    pub(super) sinks: Arc<Sinks>,
    pub(super) site: Option<Arc<Site>>,
}

impl MarketData {
    pub(super) fn build(plan: &Plan<'_>, Runtime { layout, peers, pubsub, .. }: &Runtime) -> Result<Self, BuildError> {
        let Plan { config, settings, root, .. } = plan;
        let started = Bars::start_for_quotes(&part_settings::bars(config, settings, layout), &settings.bar_prices);
        let (bars, bars_workers) = started.map_err(BuildError::of("the bars"))?;
        let started =
            Bars::start_for_trades(&part_settings::trade_bars(config, settings, layout), &settings.bar_prices);
        let (trade_bars, trade_workers) = started.map_err(BuildError::of("the bars"))?;
        let tick_log = settings.tick_log.clone().map(|config| TickLog::open(config, pubsub.pressure())).transpose();
        let tick_log = tick_log.map_err(std::io::Error::other).map_err(BuildError::of("the tick log"))?;
        let open_site = |edge| Site::open(edge, &config.market, peers.local().clone(), pubsub.clone());
        let site =
            settings.edge.clone().map(open_site).transpose().map_err(BuildError::of("the queue in edge.path"))?;
        let quote_taps = QuoteTap::all(&plan.program);
        let script_tap = Arc::<ScriptTap>::default();
        let mut taps: Vec<Arc<dyn UpdateTap>> = Vec::new();
        if site.is_none() {
            taps.extend([Arc::new(bars.clone()) as Arc<dyn UpdateTap>, Arc::new(trade_bars.clone())]);
        }
        taps.extend(quote_taps.iter().map(|tap| Arc::clone(tap) as _));
        taps.extend(NO_ENGINES.is_none().then(|| Arc::clone(&script_tap) as _));
        let market = market(plan, site.as_ref(), pubsub, taps, tick_log.clone());
        let values =
            Arc::new(NodeValues { market: market.clone(), bars: bars.clone(), trade_bars: trade_bars.clone() });
        let parts =
            SinkParts { log: tick_log.clone(), market: values, connect: Connect::default(), clock: Clock::system() };
        // A drain waits for sinks while the other tasks end.
        let sinks = Arc::new(Sinks::new(parts, root.tracker().clone(), root.cancelled().clone()));
        let quotes = Arc::new(Quotes {
            // An edge node reads quotes and bars from the core. For everything else it is a single node.
            peers: site.clone().map_or_else(|| peers.clone(), |site| PeerClient::new(Arc::clone(&site) as _, site)),
            market: market.clone(),
            statistics: StatisticsReader::new(bars.clone()),
            trade_statistics: StatisticsReader::of(trade_bars.clone()),
            bars,
            trade_bars,
            sessions: Sessions::new(config.bars.calendar.clone()),
            settings: OnceLock::new(),
            imported: ImportedList::default(),
            kept_bars: Mutex::default(),
        });
        let bars_workers = [bars_workers, trade_workers];
        Ok(Self { market, quotes, bars_workers, quote_taps, script_tap, tick_log, sinks, site })
    }
}

fn market(
    Plan { mode, config, settings, .. }: &Plan<'_>,
    site: Option<&Arc<Site>>,
    pubsub: &PubSub,
    taps: Vec<Arc<dyn UpdateTap>>,
    tick_log: Option<TickLog>,
) -> Market {
    let recorder = tick_log.map(|log| Arc::new(log) as _);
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
    book_budget(&market).configure(part_settings::books(settings));
    market
}

/// The other topics, and the families of all.
pub(super) struct Topics {
    pub(super) derived: Arc<DerivedTopics>,
    pub(super) rooms: Arc<Rooms>,
    pub(super) states: Arc<States>,
    pub(super) documents: Arc<Documents>,
    pub(super) presence: Presence,
    pub(super) messages: Arc<MessagesFamily>,
    pub(super) catalog: Arc<Catalog>,
}

impl Topics {
    pub(super) fn build(plan: &Plan<'_>, runtime: &Runtime, market: &MarketData) -> Result<Self, BuildError> {
        let Plan { mode, config, settings, .. } = plan;
        let Runtime { peers, pubsub, .. } = runtime;
        let is_saved = config.store.place.is_some() && market.site.is_none();
        let compute = Compute::start(runtime.layout.compute_threads()).map_err(BuildError::of("computations"))?;
        let tasks = || runtime.lifecycle.backend.clone();
        let parts = FamilyParts {
            lifecycle: runtime.lifecycle.clone(),
            pubsub: pubsub.clone(),
            peers: peers.clone(),
            market: market.market.clone(),
            derived: DerivedTopics::new(pubsub.clone(), peers.local()),
            rooms: rooms(pubsub, peers, config, settings),
            states: Arc::new(States::new(pubsub.clone(), peers.clone(), tasks(), compute.clone(), is_saved)),
            presence: Presence::new(mode.members(), mode.peers(), pubsub.clone(), config.presence.clone()),
            messages: Arc::default(),
            site: market.site.clone(),
        };
        let catalog = Arc::new(parts.catalog(plan.families));
        let FamilyParts { pubsub, peers, derived, rooms, states, presence, messages, site, .. } = parts;
        let documents = Arc::new(Documents::new(pubsub, peers, tasks(), compute, is_saved));
        rooms.wait_for(Arc::clone(&runtime.formation));
        if let Some(site) = site {
            let following = Arc::clone(&site);
            states.mirror_core(move |topic| following.follow(topic));
            site.restore(&states);
        }
        Ok(Self { derived, rooms, states, documents, presence, messages, catalog })
    }
}

fn rooms(pubsub: &PubSub, peers: &PeerClient, config: &Config, settings: &Settings) -> Arc<Rooms> {
    let saved_in = match &config.store.place {
        None => SavedIn::Nowhere,
        Some(store) if store.is_shared() && !peers.is_single_node() => SavedIn::SharedStore,
        Some(_) => SavedIn::OwnStore,
    };
    Arc::new(Rooms::new(pubsub.clone(), peers.clone(), settings.room_bounds, saved_in))
}

/// The settings in force, and the parts that check clients against them.
pub(super) struct Access {
    pub(super) settings: SettingsHandle,
    pub(super) limiter: Arc<ConnectionLimiter>,
    pub(super) streams: Arc<StreamRegistry>,
    pub(super) devices: Arc<Devices>,
}

impl Access {
    pub(super) fn build(plan: &Plan<'_>, runtime: &Runtime, market: &MarketData, topics: &Topics) -> Self {
        let Plan { config, program, .. } = plan;
        let settings = live_settings(plan, market.site.as_deref(), &topics.catalog);
        part_settings::log_kept_prefixes(config, &plan.settings);
        market.quotes.settings.get_or_init(|| settings.clone());
        occupancy::hide_from_catch_all(&topics.presence, settings.clone());
        let connections = config.limits.connections_for(part_settings::open_files());
        let limiter = Arc::new(ConnectionLimiter::new(connections, &config.limits));
        let parts = DeviceParts {
            catalog: Arc::clone(&topics.catalog),
            settings: settings.clone(),
            pubsub: runtime.pubsub.clone(),
            market: market.market.clone(),
            rooms: Arc::clone(&topics.rooms),
            peers: runtime.peers.clone(),
            tasks: runtime.lifecycle.backend.clone(),
        };
        let devices =
            Arc::new(Devices::new(parts, config.has_mqtt() || plan.settings.coap.is_some() || program.has_own_code()));
        topics.messages.read_from(&devices.broker);
        if let Some(site) = &market.site {
            devices.broker.set_core_queue(site.outgoing());
        }
        let catalog = Arc::clone(&topics.catalog);
        let streams =
            StreamRegistry::new(&runtime.pubsub, runtime.io_threads, catalog, settings.clone(), Arc::clone(&limiter));
        Self { settings, limiter, streams: Arc::new(streams), devices }
    }
}

fn live_settings(plan: &Plan<'_>, site: Option<&Site>, catalog: &Catalog) -> SettingsHandle {
    let Plan { config, settings, program, .. } = plan;
    let core_rules = site.map(|site| site.rules().borrow().clone().unwrap_or_default());
    let auth = settings::new_auth(config, settings, core_rules.as_deref(), plan.development_key, None);
    let auth = Arc::new(if program.has_own_code() { auth.keeping_claims() } else { auth });
    let fixed = FixedParts {
        own_patterns: program.patterns(),
        families: catalog.patterns(),
        revocations: Arc::default(),
        scripts: Arc::new(Scripts::new(settings.logic)),
    };
    SettingsHandle::new(ActiveSettings::new(config.clone(), settings.clone(), core_rules, auth, fixed))
}
