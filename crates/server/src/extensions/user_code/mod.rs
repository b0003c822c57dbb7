//! Own code: the channels, tasks and calls that a program adds to its nodes. The crate `tickwire` exports the public items, and only that crate may
//! use them from here.
//!
//! A [`Program`] lists the functions. `UserCode` runs them on one node, each within a `Function`, which catches its panics and
//! notices when it blocks. A node whose program adds nothing has no `UserCode`.

pub(crate) mod admin;
mod async_channel;
pub(crate) mod calls;
mod channel;
mod client;
mod compute;
mod error;
mod events;
mod function;
pub(crate) mod http;
mod life;
mod metrics;
mod node;
mod payload;
mod ports;
mod presence;
mod prices;
mod program;
mod quotes;
mod settings;
mod singletons;
mod spans;
mod state;
mod subscriptions;
mod tasks;
mod threads;
mod web;
pub(crate) mod wire;

use std::{collections::BTreeMap, fmt, io, sync::Arc};

pub use axum;
use parking_lot::RwLock;
use tickwire_market::Market;
use tickwire_presence::Presence;
use tickwire_pubsub::{
    PubSub, ReaderHub,
    requests::{Handlers, PeerClient},
};
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::{
    async_channel::AsyncChannel,
    calls::{Answer, Call, CallEntry},
    channel::{Channel, Joined, Reply},
    client::Client,
    error::Error,
    metrics::{Counter, Gauge, Histogram},
    node::Node,
    payload::Payload,
    ports::{Connection, Message, PortEntry, Session},
    prices::{Decimal, Quote, Trade},
    program::{ChannelEntry, OwnFuture, Program, TaskEntry, Value},
    quotes::{QuotesEntry, Update},
    settings::Live,
    subscriptions::{Event, Subscriber},
    web::{Caller, ConnectEntry, Credentials, Login, RouteAccess, RoutesEntry},
};
use self::{
    async_channel::LeavingChannels, events::Events, function::Functions, metrics::Metrics, ports::ConnectionList,
    threads::Threads,
};
pub(crate) use self::{
    channel::UserCodeKind,
    ports::{ConnectionReport, OwnPort, UserCodeGateway},
    quotes::QuoteTap,
    settings::ApplySettings,
    web::MatchedRoute,
};
pub use crate::runtime::cluster::SimulatedCluster;
use crate::{
    access::{
        settings::SettingsHandle,
        singletons::{Election, Singletons},
    },
    extensions::{effects::Publisher, shared::state::States},
    reading::Catalog,
    runtime::{lifecycle::Lifecycle, traces::Traces},
    topics::room::Rooms,
};

/// The parts of the node that own code uses.
#[derive(Debug)]
pub(crate) struct UserCodeParts {
    pub(crate) settings: SettingsHandle,
    pub(crate) peers: PeerClient,
    pub(crate) pubsub: PubSub,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) market: Market,
    pub(crate) presence: Presence,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) states: Arc<States>,
    pub(crate) traces: Option<Arc<Traces>>,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) gateway: Arc<UserCodeGateway>,
    pub(crate) singletons: Arc<Singletons>,
    pub(crate) quote_taps: Vec<Arc<QuoteTap>>,
}

/// The own code of one node.
pub(crate) struct UserCode {
    program: Arc<Program>,
    parts: UserCodeParts,
    threads: Threads,
    /// `None` if the program has no port.
    port_threads: Option<Threads>,
    /// Each task and singleton has a thread, by its kind and name. So an endless loop in one of them stops nothing else.
    task_threads: BTreeMap<(&'static str, &'static str), Threads>,
    /// The program's value, from the start to the drain. It usually holds the [`Node`], so it must be taken out to end the cycle.
    value: RwLock<Option<Value>>,
    functions: Functions,
    metrics: Arc<Metrics>,
    events: Arc<Events>,
    elections: BTreeMap<&'static str, Arc<Election>>,
    connections: ConnectionList,
    web: web::Web,
    publisher: Publisher,
    /// The queues of all subscribers.
    readers: ReaderHub,
    leaving: LeavingChannels,
    /// The threads of [`Node::compute`], after its first job.
    compute: parking_lot::Mutex<Option<crate::runtime::compute::Compute>>,
    /// Everything that the drain waits for: the supervisors of tasks, calls, deferred replies and spawned work.
    running: TaskTracker,
    call_permits: Arc<Semaphore>,
    job_permits: Arc<Semaphore>,
    /// Long lists of presence are written one after the other, so that many joins do not occupy all threads.
    list_permit: Semaphore,
    /// Cancelled when the node has joined its cluster.
    joined: CancellationToken,
    /// Cancelled when the drain begins.
    draining: CancellationToken,
    /// Cancelled when the drain has closed all sockets.
    stopping: CancellationToken,
}

impl UserCode {
    /// Starts the threads of own code. `None` if the program adds nothing.
    pub(crate) fn new(program: &Arc<Program>, parts: UserCodeParts) -> io::Result<Option<Arc<Self>>> {
        if !program.has_own_code() {
            return Ok(None);
        }
        let metrics = Arc::new(Metrics::new());
        let events = Arc::new(Events::new(&parts));
        let functions = Functions::new(Arc::clone(&metrics), Arc::clone(&events));
        // Operators see each function from the start.
        for (kind, name) in program.names() {
            functions.get(kind, name);
        }
        let threads = parts.settings.load().extra.app_threads;
        let task_thread = |task: &TaskEntry| Ok(((task.kind(), task.name), Threads::start("app-task", 1)?));
        Ok(Some(Arc::new(Self {
            threads: Threads::start("app", threads)?,
            port_threads: (!program.ports.is_empty()).then(|| Threads::start("app-ports", threads)).transpose()?,
            task_threads: program.tasks.iter().map(task_thread).collect::<io::Result<_>>()?,
            elections: singletons::elections(program, &parts.singletons),
            connections: ConnectionList::default(),
            readers: ReaderHub::new(&parts.pubsub, threads),
            leaving: LeavingChannels::default(),
            web: web::Web::default(),
            program: Arc::clone(program),
            parts,
            value: RwLock::new(None),
            functions,
            metrics,
            events,
            publisher: Publisher::new(quotes::PUBLISHER),
            compute: None.into(),
            running: TaskTracker::new(),
            call_permits: Arc::new(Semaphore::new(calls::RUNNING_MAX)),
            job_permits: Arc::new(Semaphore::new(tasks::JOBS_MAX)),
            list_permit: Semaphore::new(1),
            joined: CancellationToken::new(),
            draining: CancellationToken::new(),
            stopping: CancellationToken::new(),
        })))
    }

    /// The version of the program.
    pub(crate) fn version(&self) -> Option<&'static str> {
        self.program.version
    }

    /// The program's value, for one of its functions.
    pub(crate) fn value(&self) -> Result<Value, Error> {
        self.value.read().clone().ok_or_else(|| Error::busy("the node is starting or stopping"))
    }
}

impl fmt::Debug for UserCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Own").field("program", &self.program).finish_non_exhaustive()
    }
}

/// Answers the requests of other nodes. A node without own code answers too, so that they do not count as unreadable.
pub(crate) fn register(user_code: Option<&Arc<UserCode>>, handlers: &mut Handlers) {
    calls::register(user_code.cloned(), handlers);
}
