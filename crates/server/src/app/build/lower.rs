//! Builds the [`Core`]: its runtime, its topics, and the access to them.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use tickwire_access::{
    admission::ConnectionLimiter,
    authorizer::Authorizer,
    sessions::UserSessions,
    settings::{self, ActiveSettings, FixedParts, SettingsHandle},
    singletons::Singletons,
};
use tickwire_bars::{BarSeries, Bars, BarsWorkers};
use tickwire_config::{Config, DevKey};
use tickwire_custom::Program;
use tickwire_edge::EdgeNode;
use tickwire_history::{Acquisition, charts::Charts};
use tickwire_market::{
    Clock, DayRules, Market, MarketConfig, MarketSeams, Symbols, TickRecorder, UpdateTap, statistics::StatisticsReader,
};
use tickwire_node::{Core, CoreParts};
use tickwire_presence::Presence;
use tickwire_pubsub::{PubSub, Tracer, requests::PeerClient};
use tickwire_rooms::SavedIn;
use tickwire_runtime::{
    cluster::{ClusterMode, Formation},
    idempotency::IdempotencyKeys,
    layout::Layout,
    lifecycle::{Lifecycle, Tasks},
    part_settings,
    tls::Tls,
    traces::Traces,
};
use tickwire_topics::{
    aggregates::DerivedTopics,
    occupancy,
    quotes::{Quotes, Sessions},
    reading::{Catalog, TopicType, streams::StreamRegistry},
    room::Rooms,
};
use tokio::runtime::Handle;

use super::BuildError;
use crate::app::{extensions::Addition, topic_types};

/// Everything that is decided before a node is built.
pub(crate) struct Plan<'a> {
    pub(crate) mode: ClusterMode,
    pub(crate) config: Config,
    pub(crate) program: Arc<Program>,
    pub(crate) additions: &'a [Addition],
    pub(crate) admin: SocketAddr,
    pub(crate) development_key: Option<&'a DevKey>,
    pub(crate) root: &'a Tasks,
}

/// The parts of extensions that must exist before the core, because it calls them for each quote or reader.
pub(crate) struct Hooks {
    /// These see each update that the node stamps.
    pub(crate) taps: Vec<Arc<dyn UpdateTap>>,
    pub(crate) recorder: Option<Arc<dyn TickRecorder>>,
    /// At an edge node, the source of all market data and permissions.
    pub(crate) edge_node: Option<Arc<EdgeNode>>,
    /// The topic types of the `[[channel]]` kinds `state` and `topic`.
    pub(crate) states: Arc<dyn TopicType>,
    pub(crate) messages: Arc<dyn TopicType>,
    /// Topic types with names of their own.
    pub(crate) topic_types: Vec<Arc<dyn TopicType>>,
    pub(crate) authorizer: Arc<dyn Authorizer>,
}

/// Tasks, threads and the other nodes.
pub(crate) struct Runtime {
    pub(crate) lifecycle: Lifecycle,
    pub(crate) layout: Layout,
    pub(crate) io_threads: usize,
    pub(crate) peers: PeerClient,
    pub(crate) formation: Arc<Formation>,
    pub(crate) pubsub: PubSub,
    pub(crate) traces: Option<Arc<Traces>>,
    pub(crate) tls: Option<Arc<Tls>>,
}

impl Runtime {
    pub(crate) fn build(Plan { mode, config, root, .. }: &Plan<'_>) -> Result<Self, BuildError> {
        let lifecycle = Lifecycle::new(root);
        let io_threads = Handle::current().metrics().num_workers();
        let layout = Layout::of(&config.runtime);
        layout.report(io_threads);
        let peers = PeerClient::new(mode.members(), mode.peers());
        let formation = Arc::new(Formation::new(peers.clone()));
        let pubsub = mode.pubsub(config.market.shards);
        let traces = Traces::start(&config.otel, &config.otel_tls, peers.local())?;
        if let Some(traces) = &traces {
            pubsub.set_tracer(Arc::clone(traces) as Arc<dyn Tracer>);
        }
        let tls = config.listen.tls.clone().map(Tls::new).transpose()?.map(Arc::new);
        Ok(Self { lifecycle, layout, io_threads, peers, formation, pubsub, traces, tls })
    }

    /// Returns the core, and the threads of its bars.
    pub(crate) fn into_core(self, plan: &Plan<'_>, hooks: &Hooks) -> Result<(Arc<Core>, [BarsWorkers; 2]), BuildError> {
        let Plan { mode, config, .. } = plan;
        let (quotes, bars_workers) = quotes(plan, &self, hooks)?;
        let derived = DerivedTopics::new(self.pubsub.clone(), self.peers.local());
        let rooms = rooms(&self.pubsub, &self.peers, config);
        rooms.wait_for(Arc::clone(&self.formation));
        let presence = Presence::new(mode.members(), mode.peers(), self.pubsub.clone(), config.presence.clone());
        let catalog = Arc::new(topic_types::catalog(&self, hooks, &quotes, &derived, &rooms, &presence));

        let settings = first_settings(plan, hooks, &catalog);
        quotes.settings.get_or_init(|| settings.clone());
        occupancy::hide_from_catch_all(&presence, settings.clone());
        let connections = config.limits.connections_for(part_settings::open_files());
        let limiter = Arc::new(ConnectionLimiter::new(connections, &config.limits));
        let Self { lifecycle, layout, io_threads, peers, formation, pubsub, traces, tls } = self;
        let streams =
            StreamRegistry::new(&pubsub, io_threads, Arc::clone(&catalog), settings.clone(), Arc::clone(&limiter));
        let core = CoreParts {
            mode: mode.clone(),
            singletons: Arc::new(Singletons::new(settings.clone(), mode.clone(), peers.clone())),
            idempotency: Arc::new(IdempotencyKeys::new(peers.clone())),
            market: quotes.market.clone(),
            streams: Arc::new(streams),
            user_sessions: Arc::new(UserSessions::new(peers.clone(), settings.clone())),
            lifecycle,
            layout,
            peers,
            formation,
            traces,
            tls,
            pubsub,
            quotes,
            derived,
            rooms,
            presence,
            settings,
            catalog,
            limiter,
        };
        Ok((Arc::new(core.into()), bars_workers))
    }
}

/// The market, and the bars that follow each of its updates.
fn quotes(plan: &Plan<'_>, runtime: &Runtime, hooks: &Hooks) -> Result<(Arc<Quotes>, [BarsWorkers; 2]), BuildError> {
    let Plan { config, .. } = plan;
    let Runtime { layout, peers, pubsub, .. } = runtime;
    let started = Bars::start_for_quotes(&part_settings::bars(config, layout), &config.bar_prices);
    let (bars, bars_workers) = started.map_err(BuildError::of("the bars"))?;
    let started = Bars::start_for_trades(&part_settings::trade_bars(config, layout), &config.bar_prices);
    let (trade_bars, trade_workers) = started.map_err(BuildError::of("the bars"))?;
    let series = hooks.edge_node.is_none().then(|| BarSeries { mid: bars.clone(), trades: trade_bars.clone() });

    let market = market(plan, hooks, pubsub, series);
    let fields = config.field_names.clone();
    let rules = DayRules { calendar: config.bars.calendar.clone(), prices: config.bar_prices.clone(), fields };
    match hooks.edge_node {
        None => market.keep_days(rules, &bars, &trade_bars),
        Some(_) => market.set_day_rules(rules),
    }

    let is_saved = config.store.place.is_some() && hooks.edge_node.is_none();
    let acquisition = Acquisition::new(market.clone(), peers.clone(), bars.clone(), trade_bars.clone(), is_saved);
    let acquisition = Arc::new(acquisition);

    // An edge node reads quotes and bars from the core. For everything else it is a single node.
    let owners = hooks.edge_node.as_ref().map_or_else(|| peers.clone(), EdgeNode::core_client);
    let quotes = Arc::new(Quotes {
        charts: Arc::new(Charts::new(Arc::clone(&acquisition), owners.clone(), config.bars.calendar.clone())),
        peers: owners,
        upstream: hooks.edge_node.as_ref().map(|edge_node| edge_node.reads(config.market.symbols_max)),
        market,
        acquisition,
        statistics: StatisticsReader::new(bars.clone()),
        trade_statistics: StatisticsReader::of(trade_bars.clone()),
        bars,
        trade_bars,
        sessions: Sessions::new(config.bars.calendar.clone(), config.delays.clone()),
        settings: OnceLock::new(),
    });
    Ok((quotes, [bars_workers, trade_workers]))
}

fn market(Plan { mode, config, .. }: &Plan<'_>, hooks: &Hooks, pubsub: &PubSub, bars: Option<BarSeries>) -> Market {
    let edge_node = hooks.edge_node.as_ref();
    let recorder = hooks.recorder.clone();
    let seams = MarketSeams {
        members: mode.members(),
        peers: edge_node.map_or_else(|| mode.peers(), |edge_node| Arc::clone(edge_node) as _),
        pubsub: pubsub.clone(),
        clock: Clock::system(),
        bars,
        taps: hooks.taps.clone(),
        recorder,
    };
    let forget_after = config.store.place.is_some().then_some(config.store.keep);
    let mut limits = MarketConfig { forget_after, ..config.market.clone() };
    config.delays.list(&config.instruments);
    if let Symbols::Listed(listed) = &mut limits.symbols {
        let copies: Vec<_> = listed.iter().filter_map(|symbol| config.delays.copy_of(symbol.as_str())).collect();
        listed.extend(copies);
    }
    let market = Market::new(limits, seams);
    market.set_delays(&config.delays);
    if let Some(edge_node) = edge_node {
        market.set_upstream(Arc::clone(edge_node) as _);
    }
    market.attract_symbols(part_settings::attraction(config));
    market.remember_trades(config.trades);
    market.book_budget().configure(part_settings::books(config));
    market
}

fn rooms(pubsub: &PubSub, peers: &PeerClient, config: &Config) -> Arc<Rooms> {
    let saved_in = match &config.store.place {
        None => SavedIn::Nowhere,
        Some(store) if store.is_shared() && !peers.is_single_node() => SavedIn::SharedStore,
        Some(_) => SavedIn::OwnStore,
    };
    Arc::new(Rooms::new(pubsub.clone(), peers.clone(), config.room_bounds, saved_in))
}

fn first_settings(plan: &Plan<'_>, hooks: &Hooks, catalog: &Catalog) -> SettingsHandle {
    let Plan { config, program, .. } = plan;
    let upstream_rules = hooks.edge_node.as_ref().map(|edge_node| edge_node.upstream_rules());
    let auth = settings::new_auth(config, upstream_rules.as_deref(), plan.development_key, None);
    let auth = Arc::new(if program.has_custom_code() { auth.keeping_claims() } else { auth });
    let fixed = FixedParts {
        custom_patterns: program.patterns(),
        has_connect_hook: !program.connect_hooks.is_empty(),
        topic_types: catalog.patterns(),
        revocations: Arc::default(),
        authorizer: Arc::clone(&hooks.authorizer),
    };
    SettingsHandle::new(ActiveSettings::new(config.clone(), upstream_rules, auth, fixed))
}
