//! User code is the Rust that a team compiles into its nodes: channels, tasks, calls, HTTP routes, a connect hook and ports. The manual calls it
//! custom code. The crate `tickwire` exports the public items, and only that crate may use them from here. `examples/elixir` shows and tests them.
//!
//! A [`Program`] lists the functions. `UserCode` runs them on threads of their own, so that they cannot delay quotes. Each runs within a `Function`,
//! which catches its panics and notices when it blocks. A node whose program adds nothing has no `UserCode`.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod admin;
mod async_channel;
pub mod calls;
mod channel;
mod client;
mod compute;
mod error;
mod events;
pub mod extension;
mod function;
mod http;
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

use std::{collections::BTreeMap, fmt, io, ops::Deref, sync::Arc};

pub use axum;
use parking_lot::RwLock;
use tickwire_access::singletons::Election;
use tickwire_devices::{effects::Publisher, messages::Devices};
use tickwire_node::Core;
use tickwire_pubsub::ReaderHub;
use tickwire_runtime::opaque::Opaque;
use tickwire_shared::state::States;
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
    quotes::{QuoteTap, QuotesEntry, Update},
    settings::{ApplySettings, Live},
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
    web::MatchedRoute,
};

/// The own code of one node.
#[derive(Debug)]
pub struct UserCode(Opaque<UserCodeParts>);

impl From<UserCodeParts> for UserCode {
    fn from(parts: UserCodeParts) -> Self {
        Self(parts.into())
    }
}

impl Deref for UserCode {
    type Target = UserCodeParts;

    fn deref(&self) -> &UserCodeParts {
        &self.0
    }
}

pub struct UserCodeParts {
    program: Arc<Program>,
    core: Arc<Core>,
    states: Arc<States>,
    gateway: Arc<UserCodeGateway>,
    quote_taps: Vec<Arc<QuoteTap>>,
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
    compute: parking_lot::Mutex<Option<tickwire_runtime::compute::Compute>>,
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
    /// The devices that custom listeners share with MQTT and CoAP.
    pub fn devices(&self) -> &Devices {
        &self.gateway.devices
    }

    /// Starts the threads of own code. `None` if the program adds nothing.
    pub fn new(
        program: &Arc<Program>,
        quote_taps: Vec<Arc<QuoteTap>>,
        devices: &Arc<Devices>,
        states: &Arc<States>,
    ) -> io::Result<Option<Arc<Self>>> {
        if !program.has_own_code() {
            return Ok(None);
        }
        let core = Arc::clone(&devices.core);
        let metrics = Arc::new(Metrics::new());
        let events = Arc::new(Events::new(&core));
        let functions = Functions::new(Arc::clone(&metrics), Arc::clone(&events));
        // Operators see each function from the start.
        for (kind, name) in program.names() {
            functions.get(kind, name);
        }
        let threads = core.settings.load().extra.app_threads;
        let task_thread = |task: &TaskEntry| Ok(((task.kind(), task.name), Threads::start("app-task", 1)?));
        let parts = UserCodeParts {
            threads: Threads::start("app", threads)?,
            port_threads: (!program.ports.is_empty()).then(|| Threads::start("app-ports", threads)).transpose()?,
            task_threads: program.tasks.iter().map(task_thread).collect::<io::Result<_>>()?,
            elections: singletons::elections(program, &core.singletons),
            connections: ConnectionList::default(),
            readers: ReaderHub::new(&core.pubsub, threads),
            leaving: LeavingChannels::default(),
            web: web::Web::default(),
            program: Arc::clone(program),
            core,
            states: Arc::clone(states),
            gateway: Arc::new(UserCodeGateway::new(Arc::clone(devices))),
            quote_taps,
            value: RwLock::new(None),
            functions,
            metrics,
            events,
            publisher: Publisher::new(tickwire_market::CUSTOM_CODE_PREFIX),
            compute: None.into(),
            running: TaskTracker::new(),
            call_permits: Arc::new(Semaphore::new(calls::RUNNING_MAX)),
            job_permits: Arc::new(Semaphore::new(tasks::JOBS_MAX)),
            list_permit: Semaphore::new(1),
            joined: CancellationToken::new(),
            draining: CancellationToken::new(),
            stopping: CancellationToken::new(),
        };
        Ok(Some(Arc::new(parts.into())))
    }

    /// The program's value, for one of its functions.
    pub fn value(&self) -> Result<Value, Error> {
        self.value.read().clone().ok_or_else(|| Error::busy("the node is starting or stopping"))
    }
}

impl fmt::Debug for UserCodeParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserCode").field("program", &self.program).finish_non_exhaustive()
    }
}
