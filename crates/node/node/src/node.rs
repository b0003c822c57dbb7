//! The core's parts on one node. Protocols, operators' tools and extensions take what they need from here.

use std::{ops::Deref, sync::Arc};

use tickwire_access::{
    admission::ConnectionLimiter, disconnect::Disconnects, identity::ConnectHook, sessions::UserSessions,
    settings::SettingsHandle, singletons::Singletons,
};
use tickwire_channels::Workers;
use tickwire_market::Market;
use tickwire_presence::Presence;
use tickwire_pubsub::{PubSub, requests::PeerClient};
use tickwire_runtime::{
    cluster::{ClusterMode, Formation},
    idempotency::IdempotencyKeys,
    layout::Layout,
    lifecycle::Lifecycle,
    opaque::Opaque,
    tls::Tls,
    traces::Traces,
};
use tickwire_storage::{bar_history::BarArchive, persistence::Persistence};
use tickwire_topics::{
    aggregates::{DerivedSource, DerivedTopics},
    quotes::Quotes,
    reading::{Catalog, streams::StreamRegistry},
    room::Rooms,
    rows::Rows,
    watchlist::Watchlists,
};
use tokio_util::sync::CancellationToken;

/// The cluster, the topics in memory, and the access to them. It exists before the socket workers, so code that runs on
/// them can hold it.
#[derive(Debug)]
pub struct Core(Opaque<CoreParts>);

impl From<CoreParts> for Core {
    fn from(parts: CoreParts) -> Self {
        Self(parts.into())
    }
}

impl Deref for Core {
    type Target = CoreParts;

    fn deref(&self) -> &CoreParts {
        &self.0
    }
}

#[derive(Debug)]
pub struct CoreParts {
    pub lifecycle: Lifecycle,
    pub layout: Layout,
    pub mode: ClusterMode,
    pub peers: PeerClient,
    pub formation: Arc<Formation>,
    pub singletons: Arc<Singletons>,
    pub idempotency: Arc<IdempotencyKeys>,
    /// `None` without `otel.endpoint`.
    pub traces: Option<Arc<Traces>>,
    /// The certificate of the public ports, if `listen.tls` is set.
    pub tls: Option<Arc<Tls>>,

    pub pubsub: PubSub,
    pub market: Market,
    pub quotes: Arc<Quotes>,
    pub derived: Arc<DerivedTopics>,
    pub rooms: Arc<Rooms>,
    pub presence: Presence,

    pub settings: SettingsHandle,
    pub catalog: Arc<Catalog>,
    pub limiter: Arc<ConnectionLimiter>,
    pub user_sessions: Arc<UserSessions>,
    pub streams: Arc<StreamRegistry>,
}

impl Core {
    /// Runs an essential task until the end of the drain. After a panic, `run` is called again with another clone of
    /// `part`.
    pub fn supervise<P, T>(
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
#[derive(Debug)]
pub struct Node(Opaque<NodeParts>);

impl From<NodeParts> for Node {
    fn from(parts: NodeParts) -> Self {
        Self(parts.into())
    }
}

impl Deref for Node {
    type Target = NodeParts;

    fn deref(&self) -> &NodeParts {
        &self.0
    }
}

#[derive(Debug)]
pub struct NodeParts {
    pub core: Arc<Core>,
    pub workers: Workers,
    pub connect_hook: Option<Arc<dyn ConnectHook>>,
    pub disconnects: Arc<Disconnects>,
    pub persistence: Arc<Persistence>,
    pub bars: Arc<BarArchive>,
    pub derived_source: Arc<DerivedSource>,
    pub rows: Arc<Rows>,
    pub watchlists: Arc<Watchlists>,
}

impl Deref for NodeParts {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}
