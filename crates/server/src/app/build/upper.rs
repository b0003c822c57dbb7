//! Builds the upper layers of a node: storage, programs, doors, and the views of operators.

use std::sync::Arc;

use tickwire_channels::{Router as ChannelRouter, Workers};
use tickwire_market::{Clock, Market};
use tickwire_pubsub::requests::PeerClient;
use tickwire_sinks::log::TickLog;
use tickwire_sources::{SourceSeams, Sources};
use tickwire_store::StoreConfig;
use tickwire_workers::{Protocol, WorkerHandle};
use tokio::runtime::Handle;

use super::{BuildError, lower::Lower};
use crate::{
    access::{disconnect::Disconnects, singletons::Singletons},
    app::channels::ChannelParts,
    config::Config,
    extensions::{
        devices::{
            coap::CoapGateway,
            messages::BrokerRows,
            mqtt::{AllTickers, Gateway, MqttWorker},
        },
        edge::{LinkParts, SiteLinks},
        pipelines::sink_bars,
        scripts::{Logic, LogicParts},
        user_code::{UserCode, UserCodeGateway, UserCodeParts},
    },
    operate::observe::{Departures, MemoryHistory, Observer},
    protocols::{
        feeds::{RunningFeeds, SavedMarket},
        http::{SocketGateway, longpoll::SessionTokens},
    },
    runtime::{cluster::secrets, lifecycle::Lifecycle, part_settings, saved_rows::SavedRows},
    storage::{
        bar_history::{BarReader, imports::Imports},
        persistence::{BarRows, Persistence, RemovedSymbols, RoomRows, SharedRows},
    },
    topics::aggregates::{AbsentNodes, DerivedSource},
};

/// The store, and the readers that need it.
pub(super) struct Storage {
    pub(super) persistence: Arc<Persistence>,
    pub(super) bars: Arc<BarReader>,
    pub(super) derived_source: Arc<DerivedSource>,
}

impl Storage {
    pub(super) fn build(Lower { plan, runtime, market, topics, access }: &Lower<'_>) -> Result<Self, BuildError> {
        let Config { store, bars, .. } = &plan.config;
        let is_shared = store.place.as_ref().is_some_and(StoreConfig::is_shared);
        let has_other_writers = is_shared && !runtime.peers.is_single_node();
        let bar_rows = Arc::new(BarRows::new(market.quotes.bars.clone(), market.market.clone(), is_shared, bars.ages));
        let trade_rows =
            Arc::new(BarRows::new(market.quotes.trade_bars.clone(), market.market.clone(), is_shared, bars.ages));
        let imports = Arc::new(Imports::new(
            Arc::clone(&market.quotes),
            access.settings.clone(),
            runtime.lifecycle.backend.clone(),
        ));
        let mut saved_rows: Vec<Box<dyn SavedRows>> = vec![
            Box::new(Arc::clone(&bar_rows)),
            Box::new(Arc::clone(&trade_rows)),
            Box::new(Arc::clone(&imports)),
            Box::new(RoomRows::new(Arc::clone(&topics.rooms), access.settings.clone())),
            Box::new(SharedRows::new(Arc::clone(&topics.states), has_other_writers)),
            Box::new(SharedRows::new(Arc::clone(&topics.documents), has_other_writers)),
        ];
        if !runtime.peers.is_single_node() {
            saved_rows.push(Box::new(RemovedSymbols::new(market.market.clone())));
        }
        // The store of an edge node has only its sessions and retained messages.
        saved_rows.retain(|_| market.site.is_none());
        saved_rows.push(Box::new(BrokerRows(Arc::clone(&access.devices.broker))));
        let persistence = Persistence::new(store.clone(), market.market.clone(), saved_rows, runtime.peers.clone());
        let persistence = Arc::new(persistence.map_err(BuildError::of("the store"))?);
        let Lifecycle { backend, stop, .. } = &runtime.lifecycle;
        let saved = Arc::clone(&bar_rows);
        let cancel = backend.cancelled().clone();
        backend.supervise("bars", stop, move || Arc::clone(&saved).run(cancel.clone()));
        let saved = Arc::clone(&trade_rows);
        let cancel = backend.cancelled().clone();
        backend.supervise("trade bars", stop, move || Arc::clone(&saved).run(cancel.clone()));
        let bars = Arc::new(BarReader {
            peers: runtime.peers.clone(),
            quotes: Arc::clone(&market.quotes),
            persistence: Arc::clone(&persistence),
            bar_rows,
            trade_rows,
            imports,
        });
        let reader = Arc::clone(&bars);
        let cancel = backend.cancelled().clone();
        backend.supervise("imported bars", stop, move || Arc::clone(&reader).follow_imports(cancel.clone()));
        sink_bars::connect(&market.sinks, &bars);
        let absent_nodes = absent_nodes(&market.market, Arc::clone(&persistence));
        let derived_source = DerivedSource::new(Arc::clone(&market.quotes), access.settings.clone(), absent_nodes);
        Ok(Self { persistence, bars, derived_source: Arc::new(derived_source) })
    }
}

fn absent_nodes(market: &Market, persistence: Arc<Persistence>) -> AbsentNodes {
    let core = market.upstream().cloned();
    AbsentNodes(Box::new(move || match &core {
        Some(core) => Vec::from_iter((!core.is_linked()).then(|| core.node().name.to_string())),
        None => persistence.lately_missing_nodes(),
    }))
}

/// Scripts and own code.
pub(super) struct Programs {
    pub(super) singletons: Arc<Singletons>,
    pub(super) logic: Arc<Logic>,
    pub(super) user_code: Option<Arc<UserCode>>,
}

impl Programs {
    pub(super) fn build(Lower { plan, runtime, market, topics, access }: &Lower<'_>) -> Result<Self, BuildError> {
        let singletons = Arc::new(Singletons::new(access.settings.clone(), plan.mode.clone(), runtime.peers.clone()));
        let logic = Arc::new(Logic::new(LogicParts {
            scripts: Arc::clone(&access.settings.load().fixed.scripts),
            tap: Arc::clone(&market.script_tap),
            devices: Arc::clone(&access.devices),
            states: Arc::clone(&topics.states),
            singletons: Arc::clone(&singletons),
            tasks: runtime.lifecycle.backend.clone(),
        }));
        let gateway = UserCodeGateway::new(
            Arc::clone(&access.devices),
            Arc::clone(&access.streams),
            Arc::clone(&access.limiter),
            runtime.lifecycle.clone(),
        );
        let parts = UserCodeParts {
            settings: access.settings.clone(),
            peers: runtime.peers.clone(),
            pubsub: runtime.pubsub.clone(),
            catalog: Arc::clone(&access.streams.catalog),
            market: market.market.clone(),
            presence: topics.presence.clone(),
            rooms: Arc::clone(&topics.rooms),
            states: Arc::clone(&topics.states),
            traces: runtime.traces.clone(),
            lifecycle: runtime.lifecycle.clone(),
            singletons: Arc::clone(&singletons),
            quote_taps: market.quote_taps.clone(),
            gateway: Arc::new(gateway),
        };
        let user_code = UserCode::new(&plan.program, parts).map_err(BuildError::of("own code"))?;
        Ok(Self { singletons, logic, user_code })
    }
}

/// The doors that have threads or tasks of their own.
pub(super) struct Doors {
    pub(super) channels: ChannelParts,
    pub(super) workers: Workers,
    pub(super) sockets: Arc<SocketGateway>,
    pub(super) mqtt: Arc<Gateway>,
    pub(super) coap: Option<CoapGateway>,
    pub(super) feeds: Arc<RunningFeeds>,
    pub(super) disconnects: Arc<Disconnects>,
    pub(super) site_links: Arc<SiteLinks>,
}

impl Doors {
    pub(super) fn build(lower: &Lower<'_>, storage: &Storage, programs: &Programs) -> Result<Self, BuildError> {
        let Lower { plan, runtime, topics, access, .. } = lower;
        let session_tokens = session_tokens(&plan.config, &runtime.peers).ok_or(BuildError::Randomness)?;
        let channels = ChannelParts {
            user_code: programs.user_code.clone(),
            catalog: Arc::clone(&topics.catalog),
            rooms: Arc::clone(&topics.rooms),
            states: Arc::clone(&topics.states),
            documents: Arc::clone(&topics.documents),
            presence: topics.presence.clone(),
            devices: Arc::clone(&access.devices),
        };
        let tickers = Arc::<AllTickers>::default();
        let workers = lower.workers(channels.router(&access.settings.load()), &tickers)?;
        let sockets = Arc::new(SocketGateway {
            settings: access.settings.clone(),
            limiter: Arc::clone(&access.limiter),
            workers: workers.clone(),
            lifecycle: runtime.lifecycle.clone(),
            peers: runtime.peers.clone(),
            session_tokens,
            user_code: programs.user_code.clone(),
        });
        let mqtt = Arc::new(Gateway {
            devices: Arc::clone(&access.devices),
            limiter: Arc::clone(&access.limiter),
            workers: workers.clone(),
            lifecycle: runtime.lifecycle.clone(),
            tickers,
        });
        let coap = plan.settings.coap.clone().map(|config| CoapGateway::new(Arc::clone(&access.devices), config));
        let sessions = Arc::clone(&access.devices);
        let disconnects =
            Arc::new(Disconnects::new(runtime.peers.clone(), workers.clone(), access.settings.clone(), sessions));
        if let Some(user_code) = &programs.user_code {
            user_code.set_disconnects(&disconnects);
        }
        let site_links = SiteLinks::new(LinkParts {
            streams: Arc::clone(&access.streams),
            formation: Arc::clone(&runtime.formation),
            devices: Arc::clone(&access.devices),
            bars: Arc::clone(&storage.bars),
            derived: Arc::clone(&storage.derived_source),
            states: Arc::clone(&topics.states),
            logic: Arc::clone(&programs.logic),
            disconnects: Arc::clone(&disconnects),
            lifecycle: runtime.lifecycle.clone(),
        });
        Ok(Self {
            channels,
            workers,
            sockets,
            mqtt,
            coap,
            feeds: lower.feeds(storage, programs),
            disconnects,
            site_links,
        })
    }
}

impl Lower<'_> {
    fn workers(&self, router: ChannelRouter, tickers: &Arc<AllTickers>) -> Result<Workers, BuildError> {
        let Self { plan, runtime, access, .. } = self;
        let mut config = part_settings::workers(&plan.config, &runtime.layout);
        let limiter = Arc::clone(&access.limiter);
        config.join_limit = Some(Arc::new(move |socket, now| limiter.admission.join(socket, now)));
        let mqtt = |worker: &WorkerHandle| {
            let mqtt = plan
                .config
                .has_mqtt()
                .then(|| MqttWorker::new(Arc::clone(&access.devices), Arc::clone(tickers), worker));
            mqtt.into_iter().map(|mqtt| Box::new(mqtt) as Box<dyn Protocol>).collect()
        };
        let tasks = runtime.lifecycle.backend.tracker();
        Workers::start_with(config, router, &runtime.pubsub, &Handle::current(), tasks, mqtt)
            .map_err(BuildError::of("the socket workers"))
    }

    fn feeds(&self, storage: &Storage, programs: &Programs) -> Arc<RunningFeeds> {
        let Self { runtime, market, .. } = self;
        let tasks = &runtime.lifecycle.backend;
        let sources = Sources::new(SourceSeams {
            market: market.market.clone(),
            peers: runtime.peers.clone(),
            tasks: tasks.tracker().clone(),
            cancel: tasks.cancelled().clone(),
            clock: Clock::system(),
        });
        let folder = market.tick_log.as_ref().map(TickLog::folder).or_else(|| storage.persistence.folder());
        Arc::new(RunningFeeds::new(
            part_settings::MarketSink { market: market.market.clone(), traces: runtime.traces.clone() },
            SavedMarket {
                formation: Arc::clone(&runtime.formation),
                quotes: Arc::clone(&market.quotes),
                bars: Arc::clone(&storage.bars),
            },
            tickwire_sources::unstable::with_bookmarks(sources, folder.map(|folder| folder.join("bookmarks.json"))),
            Arc::clone(&programs.singletons),
            tasks.branch(),
        ))
    }

    pub(super) fn observer(&self, storage: &Storage, programs: &Programs, doors: &Doors) -> Arc<Observer> {
        let Self { plan, runtime, market, topics, access } = self;
        Arc::new(Observer {
            admin: plan.admin,
            mode: plan.mode.clone(),
            peers: runtime.peers.clone(),
            lifecycle: runtime.lifecycle.clone(),
            market: market.market.clone(),
            quotes: Arc::clone(&market.quotes),
            tick_log: market.tick_log.clone(),
            sinks: Arc::clone(&market.sinks),
            site: market.site.clone(),
            rooms: Arc::clone(&topics.rooms),
            states: Arc::clone(&topics.states),
            documents: Arc::clone(&topics.documents),
            settings: access.settings.clone(),
            devices: Arc::clone(&access.devices),
            persistence: Arc::clone(&storage.persistence),
            user_code: programs.user_code.clone(),
            workers: doors.workers.clone(),
            coap: doors.coap.clone(),
            feeds: Arc::clone(&doors.feeds),
            site_links: Arc::clone(&doors.site_links),
            memory: MemoryHistory::default(),
            departures: Departures::default(),
        })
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
