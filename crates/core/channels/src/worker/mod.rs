//! Phoenix Channels as a protocol of the [workers](tickwire_workers).

mod adopting;
mod channels;
mod command;
mod config;
mod joins;
mod phoenix;
mod pings;
mod poll;
mod poll_link;
mod poll_requests;
mod read;
mod renewal;
mod shared;
pub(crate) mod watcher;

use std::{
    fmt, io,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use arc_swap::ArcSwap;
use metrics::gauge;
use tickwire_pubsub::{
    PubSub,
    metrics::{QUEUE_CAPACITY, QUEUE_DEPTH},
};
pub use tickwire_workers::{AdoptError, Transport};
use tickwire_workers::{Pool, Protocol, ProtocolNumber, WorkerHandle};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

pub use self::{
    adopting::Adopting,
    config::{JoinLimit, WorkersConfig},
    poll::{PollAnswer, PollId, PollMessage, PublishAnswer},
};
pub(crate) use self::{
    command::{Command, JoinFailure, JoinOutcome},
    phoenix::socket_memory,
    shared::Shared,
};
use self::{phoenix::Phoenix, shared::NodeState};
use crate::{LagSnapshot, close::CloseReason, router::Router, socket::SocketInfo};

/// Phoenix Channels is the first protocol of its workers.
const PHOENIX: ProtocolNumber = ProtocolNumber(0);

/// The workers of a node. Clones share the same workers. [`shutdown`](Self::shutdown) stops them.
#[derive(Clone)]
pub struct Workers {
    pool: Pool,
    workers: Arc<[Arc<Shared>]>,
    /// Only the threads own the router, because its kinds may hold these workers.
    router: Weak<ArcSwap<Router>>,
}

impl Workers {
    /// Starts the worker threads. Futures of joins and deferred replies run on `runtime` and are tracked by `tasks`.
    ///
    /// # Errors
    /// If the system cannot provide a thread, a poll or a waker.
    pub fn start(
        config: WorkersConfig,
        router: Router,
        pubsub: &PubSub,
        runtime: &Handle,
        tasks: &TaskTracker,
    ) -> io::Result<Self> {
        Self::start_with(config, router, pubsub, runtime, tasks, |_| Vec::new())
    }

    /// Like [`start`](Self::start), with more protocols on the same threads. `others` creates their state for one worker. Their
    /// [numbers](ProtocolNumber) start with 1.
    ///
    /// # Errors
    /// See [`start`](Self::start).
    pub fn start_with(
        config: WorkersConfig,
        router: Router,
        pubsub: &PubSub,
        runtime: &Handle,
        tasks: &TaskTracker,
        mut others: impl FnMut(&WorkerHandle) -> Vec<Box<dyn Protocol>>,
    ) -> io::Result<Self> {
        let node = Arc::new(NodeState::new(config.joins_per_second));
        let pool = config.pool();
        let config = Arc::new(config);
        let router = Arc::new(ArcSwap::from_pointee(router));
        gauge!(QUEUE_CAPACITY, "queue" => "polls").set(shared::POLL_REQUESTS_MAX as f64);
        let mut workers = Vec::new();
        crate::encoding::register_batch_encoding();
        let pool = Pool::start(pool, pubsub, runtime, tasks, |handle| {
            let shared = Arc::new(Shared::new(handle.clone(), Arc::clone(&node)));
            workers.push(Arc::clone(&shared));
            let phoenix = Phoenix::new(shared, Arc::clone(&config), Arc::clone(&router));
            let mut protocols: Vec<Box<dyn Protocol>> = vec![Box::new(phoenix)];
            protocols.extend(others(handle));
            protocols
        })?;
        Ok(Self { pool, workers: workers.into(), router: Arc::downgrade(&router) })
    }

    /// The worker threads, which also serve other protocols.
    #[must_use]
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// The number of connections, including connections that wait for a worker.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.pool.connections()
    }

    /// The number of joined channels.
    #[must_use]
    pub fn joins(&self) -> usize {
        self.workers.iter().map(|worker| worker.joins.load(Ordering::Relaxed)).sum()
    }

    /// Closes the sockets for which `picks` returns true. It is called on the worker threads, once per open socket, and must not block.
    pub fn close_where(&self, picks: impl Fn(&SocketInfo) -> bool + Send + Sync + 'static, reason: CloseReason) {
        let picks: Arc<dyn Fn(&SocketInfo) -> bool + Send + Sync> = Arc::new(picks);
        for worker in &*self.workers {
            worker.send_command(Command::CloseWhere(Arc::clone(&picks), reason));
        }
    }

    /// Closes all sockets with 1012 `shutdown`, and accepts no new ones. The closes are evenly distributed over `spread`, so that the clients do
    /// not reconnect to other nodes all at once. Returns when all sockets are closed. Draining continues if this future is dropped.
    pub async fn drain(&self, spread: Duration) {
        self.pool.drain(spread).await;
    }

    /// Replaces the routes for new joins. Joined channels are not affected.
    pub fn route(&self, router: Router) {
        if let Some(current) = self.router.upgrade() {
            current.store(Arc::new(router));
        }
    }

    /// Ends the channels that a function picks by their socket and topic with `phx_error`, so that their clients join
    /// again.
    pub fn interrupt_joins_where(&self, picks: impl Fn(&SocketInfo, &str) -> bool + Send + Sync + 'static) {
        let picks = Arc::new(picks);
        for worker in &*self.workers {
            worker.send_command(Command::InterruptWhere(Arc::clone(&picks) as _));
        }
    }

    /// The delivery lag of all updates so far.
    #[must_use]
    pub fn lag(&self) -> LagSnapshot {
        self.pool.lag()
    }

    /// Updates the gauges of the queues. Call it when metrics are read. Each gauge shows the fullest worker, because one full inbox already
    /// stops the publishers of the whole node.
    pub fn sample(&self) {
        self.pool.sample();
        let fullest = self.workers.iter().map(|worker| worker.poll_requests_waiting()).max().unwrap_or(0);
        gauge!(QUEUE_DEPTH, "queue" => "polls").set(fullest as f64);
    }

    /// Whether all workers are running, and there were few enough panics to trust them with new clients.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.pool.is_healthy()
    }

    /// Stops the threads and drops all open sockets without a close frame. Call [`drain`](Self::drain) first. It waits for the worker threads,
    /// so it must not be called from one of them.
    pub fn shutdown(&self) {
        self.pool.shutdown();
    }
}

impl fmt::Debug for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workers")
            .field("workers", &self.workers.len())
            .field("connections", &self.connections())
            .finish_non_exhaustive()
    }
}
