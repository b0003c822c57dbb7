//! All parts of a node, and which of them each port gets.

use std::sync::Arc;

use axum::Router;
use parking_lot::Mutex;
use tickwire_channels::Workers;
use tickwire_market::{Market, bars::BarsWorkers};
use tickwire_presence::Presence;
use tickwire_pubsub::{PubSub, ReaderHub, requests::PeerClient};
use tickwire_sinks::{log::TickLog, sink::Sinks};
use tokio_util::sync::CancellationToken;

use super::channels::ChannelParts;
use crate::{
    access::{admission::ConnectionLimiter, disconnect::Disconnects, settings::SettingsHandle, singletons::Singletons},
    extensions::{
        devices::{coap::CoapGateway, mqtt::Gateway},
        edge::{Site, SiteLinks},
        scripts::Logic,
        shared::{
            doc::{DocSockets, Documents},
            state::States,
        },
        user_code::{Program, UserCode},
    },
    operate::{
        admin,
        admin::AdminState,
        observe::{Observer, is_ready},
    },
    protocols::{
        feeds::RunningFeeds,
        grpc,
        grpc::GrpcState,
        http::{HttpState, SocketGateway, longpoll::RemotePolls},
    },
    reading::streams::StreamRegistry,
    runtime::{
        cluster::{ClusterMode, Formation},
        idempotency::IdempotencyKeys,
        lifecycle::Lifecycle,
        tls::Tls,
        traces::Traces,
    },
    storage::{bar_history::BarReader, persistence::Persistence},
    topics::{
        aggregates::{DerivedSource, DerivedTopics},
        quotes::Quotes,
        room::Rooms,
    },
};

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) mode: ClusterMode,
    pub(crate) settings: SettingsHandle,
    pub(crate) pubsub: PubSub,
    pub(crate) market: Market,
    pub(crate) derived: Arc<DerivedTopics>,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) states: Arc<States>,
    pub(crate) documents: Arc<Documents>,
    pub(crate) presence: Presence,
    pub(super) channels: ChannelParts,
    pub(crate) workers: Workers,
    pub(crate) peers: PeerClient,
    pub(crate) quotes: Arc<Quotes>,
    pub(crate) bars: Arc<BarReader>,
    pub(crate) derived_source: Arc<DerivedSource>,
    pub(crate) idempotency: Arc<IdempotencyKeys>,
    pub(crate) disconnects: Arc<Disconnects>,
    pub(crate) remote_polls: Arc<RemotePolls>,
    pub(crate) observer: Arc<Observer>,
    pub(crate) streams: Arc<StreamRegistry>,
    pub(crate) sockets: Arc<SocketGateway>,
    pub(crate) mqtt: Arc<Gateway>,
    /// `None` without `listen.coap` and `listen.coaps`.
    pub(crate) coap: Option<CoapGateway>,
    pub(crate) limiter: Arc<ConnectionLimiter>,
    pub(crate) feeds: Arc<RunningFeeds>,
    /// The certificate of the public ports, if `listen.tls` is set.
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) persistence: Arc<Persistence>,
    /// `None` without `tick_log.path`.
    pub(crate) tick_log: Option<TickLog>,
    pub(crate) sinks: Arc<Sinks>,
    /// `None` without `otel.endpoint`.
    pub(crate) traces: Option<Arc<Traces>>,
    pub(super) program: Arc<Program>,
    /// `None` if the program adds nothing.
    pub(crate) user_code: Option<Arc<UserCode>>,
    pub(super) singletons: Arc<Singletons>,
    pub(super) logic: Arc<Logic>,
    /// `None` without `[edge]`.
    pub(super) site: Option<Arc<Site>>,
    pub(super) site_links: Arc<SiteLinks>,
    pub(super) formation: Arc<Formation>,
    pub(crate) lifecycle: Lifecycle,
    /// The threads of the bars. The drain takes and joins them.
    pub(super) bars_workers: Mutex<Option<[BarsWorkers; 2]>>,
}

impl Node {
    pub(crate) fn http_state(&self) -> Arc<HttpState> {
        Arc::new(HttpState {
            settings: self.settings.clone(),
            market: self.market.clone(),
            pubsub: self.pubsub.clone(),
            presence: self.presence.clone(),
            rooms: Arc::clone(&self.rooms),
            states: Arc::clone(&self.states),
            documents: Arc::new(DocSockets {
                documents: Arc::clone(&self.documents),
                settings: self.settings.clone(),
                readers: ReaderHub::new(&self.pubsub, 1),
            }),
            peers: self.peers.clone(),
            quotes: Arc::clone(&self.quotes),
            bars: Arc::clone(&self.bars),
            derived_source: Arc::clone(&self.derived_source),
            idempotency: Arc::clone(&self.idempotency),
            disconnects: Arc::clone(&self.disconnects),
            persistence: Arc::clone(&self.persistence),
            streams: Arc::clone(&self.streams),
            sockets: Arc::clone(&self.sockets),
            mqtt: Arc::clone(&self.mqtt),
            traces: self.traces.clone(),
            user_code: self.user_code.clone(),
        })
    }

    pub(crate) fn grpc_router(&self) -> Router {
        let state = GrpcState {
            settings: self.settings.clone(),
            market: self.market.clone(),
            pubsub: self.pubsub.clone(),
            streams: Arc::clone(&self.streams),
            lifecycle: self.lifecycle.clone(),
            traces: self.traces.clone(),
            devices: Arc::clone(&self.mqtt.devices),
            states: Arc::clone(&self.states),
            idempotency: Arc::clone(&self.idempotency),
            site_links: Arc::clone(&self.site_links),
        };
        let observer = Arc::clone(&self.observer);
        grpc::router(&Arc::new(state), move || is_ready(&observer.checks()))
    }

    pub(super) fn admin_router(&self) -> Router {
        admin::router(AdminState {
            settings: self.settings.clone(),
            mode: self.mode.clone(),
            observer: Arc::clone(&self.observer),
            disconnects: Arc::clone(&self.disconnects),
            limiter: Arc::clone(&self.limiter),
            streams: Arc::clone(&self.streams),
            feeds: Arc::clone(&self.feeds),
            sinks: Arc::clone(&self.sinks),
            logic: Arc::clone(&self.logic),
            persistence: Arc::clone(&self.persistence),
            lifecycle: self.lifecycle.clone(),
        })
    }

    /// Runs an essential task until the end of the drain.
    pub(super) fn supervise<T>(&self, name: &'static str, start: impl Fn(CancellationToken) -> T + Send + 'static)
    where
        T: Future<Output = ()> + Send + 'static,
    {
        let tasks = &self.lifecycle.backend;
        let cancel = tasks.cancelled().clone();
        tasks.supervise(name, &self.lifecycle.stop, move || start(cancel.clone()));
    }
}
