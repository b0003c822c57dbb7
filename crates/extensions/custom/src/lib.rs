//! The extension for custom code: the Rust that a team compiles into its nodes. `docs/own-code.md` describes it for
//! users, and `examples/elixir` shows and tests it.
//!
//! **The crate `tickwire` re-exports many types of this crate, such as [`Node`], [`Client`] and [`Error`]. Whatever is
//! `pub` on them is part of the users' API.** Only the crates of a node use the other public items.
//!
//! # How it starts
//!
//! 1. `tickwire::App` collects the user's functions in a [`Program`], with their types erased.
//! 2. The node binds the custom listeners ([`bind_listeners`]), and gives the market a [`QuoteTap`] for each quote
//!    function.
//! 3. [`CustomCode`] starts the threads on which the functions run, so that they cannot delay quotes. A node whose
//!    program adds nothing has no `CustomCode`.
//! 4. [`register`] plugs it into the node. `lifecycle` then creates the application value, starts the tasks, and
//!    finally drains them.
//!
//! # Where to look
//!
//! | Kind of function | Modules |
//! | --- | --- |
//! | Channels | `channel`, `async_channel`, `client`, `presence` |
//! | Tasks and singletons | `tasks`, `singletons` |
//! | Calls between nodes | `calls`, `wire`, `admin` |
//! | HTTP routes and the connect hook | `web` |
//! | Quote functions | `quotes` |
//! | Custom listeners | `listeners` |
//!
//! The module `function` wraps each of them, catches its panics, and notices when it blocks its thread. [`Node`] is the
//! user's handle to the cluster. Its methods are spread over the modules that implement them, such as `subscriptions`,
//! `state` and `metrics`.

mod admin;
mod app_table;
mod async_channel;
pub mod calls;
mod channel;
mod client;
mod compute;
mod error;
mod events;
mod extension;
mod function;
mod lifecycle;
mod listeners;
mod metrics;
mod node;
mod node_runtime;
mod payload;
mod presence;
mod prices;
mod program;
mod quotes;
pub mod settings;
mod singletons;
mod spans;
mod state;
mod subscriptions;
mod tasks;
mod threads;
mod web;
mod wire;

use std::{collections::BTreeMap, fmt, io, ops::Deref, sync::Arc};

pub use axum;
use parking_lot::RwLock;
use tickwire_access::singletons::Election;
use tickwire_devices::messages::Devices;
use tickwire_node::Core;
use tickwire_pubsub::ReaderHub;
use tickwire_runtime::opaque::Opaque;
use tickwire_shared::state::States;
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::{
    app_table::{ApplySettings, Live},
    async_channel::AsyncChannel,
    calls::{Answer, Call, CallEntry},
    channel::{Channel, Joined, Reply},
    client::Client,
    error::Error,
    extension::{bind_listeners, register},
    listeners::{Connection, ListenerEntry, Message, Session},
    metrics::{Counter, Gauge, Histogram},
    node::Node,
    payload::Payload,
    prices::{Decimal, Quote, Trade},
    program::{AppValue, ChannelEntry, CustomFuture, Program, TaskEntry},
    quotes::{QuoteTap, QuotesEntry, Update},
    subscriptions::{Event, Subscriber},
    web::{Caller, ConnectEntry, Credentials, Login, RouteAccess, RoutesEntry},
};
use self::{
    async_channel::LeavingChannels,
    channel::CustomKind,
    events::Events,
    function::Functions,
    listeners::{ConnectionList, ConnectionReport, CustomListener, DeviceGateway},
    metrics::Metrics,
    node_runtime::NodeRuntime,
    quotes::Publisher,
    settings::CustomSettings,
    threads::Threads,
};

/// The custom code of one node.
#[derive(Debug)]
pub struct CustomCode(Opaque<CustomCodeParts>);

impl Deref for CustomCode {
    type Target = CustomCodeParts;

    fn deref(&self) -> &CustomCodeParts {
        &self.0
    }
}

/// The fields of [`CustomCode`], which hides them to keep compile times short.
pub struct CustomCodeParts {
    program: Arc<Program>,
    core: Arc<Core>,
    node_runtime: NodeRuntime,
    states: Arc<States>,
    gateway: Arc<DeviceGateway>,
    quote_taps: Vec<Arc<QuoteTap>>,
    threads: Threads,
    /// `None` if the program has no custom listener.
    listener_threads: Option<Threads>,
    /// Each task and singleton has its own thread, so that an endless loop in one stops nothing else. The key is its
    /// kind and name.
    task_threads: BTreeMap<(&'static str, &'static str), Threads>,
    /// The application value, from the start until the drain. It usually holds the [`Node`], so it must be taken out to
    /// break the reference cycle.
    value: RwLock<Option<AppValue>>,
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
    /// Large presence lists are encoded one at a time, so that many joins do not occupy all threads.
    list_permit: Semaphore,
    /// Cancelled when the node has joined its cluster.
    joined: CancellationToken,
    /// Cancelled when the drain begins.
    draining: CancellationToken,
    /// Cancelled when the drain has closed all sockets.
    stopping: CancellationToken,
}

impl CustomCode {
    /// The devices that custom listeners share with MQTT and CoAP.
    pub fn devices(&self) -> &Devices {
        &self.gateway.devices
    }

    /// Starts the threads of custom code. `None` if the program adds nothing. Call it within the node's runtime.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn new(
        program: &Arc<Program>,
        quote_taps: Vec<Arc<QuoteTap>>,
        core: &Arc<Core>,
        devices: &Arc<Devices>,
        states: &Arc<States>,
    ) -> io::Result<Option<Arc<Self>>> {
        if !program.has_custom_code() {
            return Ok(None);
        }

        let node_runtime = NodeRuntime::current(core);
        let metrics = Arc::new(Metrics::new());
        let events = Arc::new(Events::new(core, node_runtime.clone()));
        let functions = Functions::new(Arc::clone(&metrics), Arc::clone(&events));

        // Operators see each function from the start.
        for (kind, name) in program.names() {
            functions.get(kind, name);
        }

        let threads = core.settings.load().config.extension::<CustomSettings>().threads;
        let task_thread = |task: &TaskEntry| Ok(((task.kind(), task.name), Threads::start("app-task", 1)?));
        let parts = CustomCodeParts {
            threads: Threads::start("app", threads)?,
            listener_threads: (!program.listeners.is_empty())
                .then(|| Threads::start("app-ports", threads))
                .transpose()?,
            task_threads: program.tasks.iter().map(task_thread).collect::<io::Result<_>>()?,
            elections: singletons::elections(program, &core.singletons),
            connections: ConnectionList::default(),
            readers: ReaderHub::new(&core.pubsub, threads),
            leaving: LeavingChannels::default(),
            web: web::Web::default(),
            program: Arc::clone(program),
            core: Arc::clone(core),
            states: Arc::clone(states),
            gateway: Arc::new(DeviceGateway::new(core, devices, node_runtime.clone())),
            node_runtime,
            quote_taps,
            value: RwLock::new(None),
            functions,
            metrics,
            events,
            publisher: Publisher::new(),
            compute: None.into(),
            running: TaskTracker::new(),
            call_permits: Arc::new(Semaphore::new(calls::RUNNING_MAX)),
            job_permits: Arc::new(Semaphore::new(tasks::JOBS_MAX)),
            list_permit: Semaphore::new(1),
            joined: CancellationToken::new(),
            draining: CancellationToken::new(),
            stopping: CancellationToken::new(),
        };
        Ok(Some(Arc::new(Self(parts.into()))))
    }

    /// The application value, for one of the program's functions.
    ///
    /// # Errors
    /// `busy` before the value is created, and after the drain.
    pub fn value(&self) -> Result<AppValue, Error> {
        self.value.read().clone().ok_or_else(|| Error::busy("the node is starting or stopping"))
    }
}

impl fmt::Debug for CustomCodeParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CustomCode").field("program", &self.program).finish_non_exhaustive()
    }
}
