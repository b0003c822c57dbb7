//! The parts of the ticker on one node. Protocols, operators' tools and extensions take what they need from here.

use std::{ops::Deref, sync::Arc};

use tickwire_channels::Workers;
use tickwire_market::Market;
use tickwire_presence::Presence;
use tickwire_pubsub::{PubSub, requests::PeerClient};
use tokio_util::sync::CancellationToken;

use crate::{
    access::{
        admission::ConnectionLimiter, disconnect::Disconnects, identity::ConnectHook, sessions::UserSessions,
        settings::SettingsHandle, singletons::Singletons,
    },
    reading::{Catalog, streams::StreamRegistry},
    runtime::{
        cluster::{ClusterMode, Formation},
        idempotency::IdempotencyKeys,
        layout::Layout,
        lifecycle::Lifecycle,
        opaque::Opaque,
        tls::Tls,
        traces::Traces,
    },
    storage::{bar_history::BarArchive, persistence::Persistence},
    topics::{
        aggregates::{DerivedSource, DerivedTopics},
        quotes::Quotes,
        room::Rooms,
        rows::Rows,
        watchlist::Watchlists,
    },
};

/// The cluster, the topics in memory, and the access to them. It exists before the socket workers, so code that runs on them can hold it.
pub(crate) type Core = Opaque<CoreParts>;

#[derive(Debug)]
pub(crate) struct CoreParts {
    pub(crate) lifecycle: Lifecycle,
    pub(crate) layout: Layout,
    pub(crate) mode: ClusterMode,
    pub(crate) peers: PeerClient,
    pub(crate) formation: Arc<Formation>,
    pub(crate) singletons: Arc<Singletons>,
    pub(crate) idempotency: Arc<IdempotencyKeys>,
    /// `None` without `otel.endpoint`.
    pub(crate) traces: Option<Arc<Traces>>,
    /// The certificate of the public ports, if `listen.tls` is set.
    pub(crate) tls: Option<Arc<Tls>>,

    pub(crate) pubsub: PubSub,
    pub(crate) market: Market,
    pub(crate) quotes: Arc<Quotes>,
    pub(crate) derived: Arc<DerivedTopics>,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) presence: Presence,

    pub(crate) settings: SettingsHandle,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) limiter: Arc<ConnectionLimiter>,
    pub(crate) user_sessions: Arc<UserSessions>,
    pub(crate) streams: Arc<StreamRegistry>,
}

impl Core {
    /// Runs an essential task until the end of the drain. After a panic, `run` is called again with another clone of `part`.
    pub(crate) fn supervise<P, T>(
        &self,
        name: &'static str,
        part: &P,
        run: impl Fn(P, CancellationToken) -> T + Send + 'static,
    ) where
        P: Clone + Send + 'static,
        T: Future<Output = ()> + Send + 'static,
    {
        let tasks = &self.lifecycle.backend;
        let cancel = tasks.cancelled().clone();
        let part = part.clone();
        tasks.supervise(name, &self.lifecycle.stop, move || run(part.clone(), cancel.clone()));
    }
}

/// The [`Core`] with its sockets and its store. This is the state of all HTTP and gRPC handlers.
pub(crate) type Node = Opaque<NodeParts>;

#[derive(Debug)]
pub(crate) struct NodeParts {
    pub(crate) core: Arc<Core>,
    pub(crate) workers: Workers,
    pub(crate) connect_hook: Option<Arc<dyn ConnectHook>>,
    pub(crate) disconnects: Arc<Disconnects>,
    pub(crate) persistence: Arc<Persistence>,
    pub(crate) bars: Arc<BarArchive>,
    pub(crate) derived_source: Arc<DerivedSource>,
    pub(crate) rows: Arc<Rows>,
    pub(crate) watchlists: Arc<Watchlists>,
}

impl Deref for NodeParts {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}
