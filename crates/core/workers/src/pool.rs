//! The workers of a node, as the rest of the program sees them.

use std::{
    fmt, io,
    sync::{Arc, Weak, atomic::Ordering},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use metrics::gauge;
use parking_lot::Mutex;
use tickwire_pubsub::{
    PubSub,
    metrics::{QUEUE_CAPACITY, QUEUE_DEPTH},
};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use crate::{
    backlog::Backlogs,
    command::Command,
    config::PoolConfig,
    inbox::Inbox,
    lag_histogram::LagSnapshot,
    node::NodeState,
    protocol::Protocol,
    shared::{Shared, WorkerHandle},
    shortcut::SharedLoop,
    turn::{self, EventLoop},
    wakeup::WakeupFlag,
    worker::Worker,
};

/// The workers of a node. Clones share the same workers. [`shutdown`](Self::shutdown) stops them.
#[derive(Clone)]
pub struct Pool(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) workers: Vec<Arc<Shared>>,
    pub(crate) event_loops: Vec<Weak<SharedLoop>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    pub(crate) node: Arc<NodeState>,
    pub(crate) adopting_max: usize,
}

impl Pool {
    /// Starts the worker threads. `protocols` creates the state of all protocols for one worker. Futures of protocols run on `runtime` and are
    /// tracked by `tasks`.
    ///
    /// # Errors
    /// If the system cannot provide a thread, a poll or a waker.
    pub fn start(
        config: PoolConfig,
        pubsub: &PubSub,
        runtime: &Handle,
        tasks: &TaskTracker,
        mut protocols: impl FnMut(&WorkerHandle) -> Vec<Box<dyn Protocol>>,
    ) -> io::Result<Self> {
        let node = Arc::new(NodeState::default());
        let config = Arc::new(config);
        let count = match config.workers {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            count => count,
        };
        let mut workers = Vec::new();
        let mut event_loops = Vec::new();
        let mut threads = Vec::new();
        gauge!(QUEUE_CAPACITY, "queue" => "worker_inbox").set(config.inbox_capacity as f64);
        for (index, number) in (0..count).zip(0_u16..) {
            let poll = mio::Poll::new()?;
            let wakeup = Arc::new(WakeupFlag::new(mio::Waker::new(poll.registry(), turn::WAKER)?));
            let inbox = Inbox::new(Arc::clone(&wakeup), pubsub.pressure(), config.inbox_capacity);
            let shared =
                Shared::new(wakeup, Arc::new(inbox), pubsub.clone(), runtime.clone(), tasks.clone(), Arc::clone(&node));
            let shared = Arc::new(shared);
            let handle = WorkerHandle { index: number, shared: Arc::clone(&shared) };
            let event_loop = EventLoop::new(
                Worker::new(poll.registry().try_clone()?, Arc::clone(&shared), Arc::clone(&config)),
                protocols(&handle),
            );
            let event_loop = Arc::new(Mutex::new(Some(event_loop)));
            event_loops.push(Arc::downgrade(&event_loop));
            let on_start = config.on_thread_start.clone();
            let thread = std::thread::Builder::new().name(format!("worker-{index}")).spawn(move || {
                if let Some(on_start) = on_start {
                    on_start(index);
                }
                EventLoop::run(&event_loop, poll);
            })?;
            workers.push(shared);
            threads.push(thread);
        }
        let inner =
            Inner { workers, event_loops, threads: Mutex::new(threads), node, adopting_max: config.adopting_max };
        Ok(Self(Arc::new(inner)))
    }

    /// The number of connections, including connections that wait for a worker.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.0.workers.iter().map(|worker| worker.connections.load(Ordering::Relaxed)).sum()
    }

    /// Closes all sockets with the reason `shutdown`, and accepts no new ones. The closes are evenly distributed over `spread`, so that the clients do
    /// not reconnect to other nodes all at once. Returns when all sockets are closed. Draining continues if this future is dropped.
    pub async fn drain(&self, spread: Duration) {
        self.0.node.draining.store(true, Ordering::Relaxed);
        for worker in &self.0.workers {
            worker.commands.send(Command::Drain(spread));
        }
        loop {
            let empty = self.0.node.last_connection_closed.notified();
            if self.connections() == 0 {
                return;
            }
            empty.await;
        }
    }

    /// The backlogs of blocked sockets. Other ways of delivery add theirs.
    #[must_use]
    pub fn backlogs(&self) -> &Arc<Backlogs> {
        &self.0.node.backlogs
    }

    /// The delivery lag of all updates so far.
    #[must_use]
    pub fn lag(&self) -> LagSnapshot {
        self.0.node.lag.snapshot()
    }

    /// Updates the gauge of the inboxes. Call it when metrics are read. It shows the fullest worker, because one full inbox already stops the
    /// publishers of the whole node.
    pub fn sample(&self) {
        let fullest = self.0.workers.iter().map(|worker| worker.inbox.depth()).max().unwrap_or(0);
        gauge!(QUEUE_DEPTH, "queue" => "worker_inbox").set(fullest as f64);
    }

    /// Whether all workers are running, and there were few enough panics to trust them with new clients.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        !self.0.node.crashes.is_exhausted(Instant::now())
            && self.0.threads.lock().iter().all(|thread| !thread.is_finished())
    }

    /// Stops the threads and drops all open sockets without a close frame. Call [`drain`](Self::drain) first. It waits for the worker threads,
    /// so it must not be called from one of them.
    pub fn shutdown(&self) {
        self.0.node.draining.store(true, Ordering::Relaxed);
        for worker in &self.0.workers {
            worker.commands.send(Command::Exit);
        }
        for thread in self.0.threads.lock().drain(..) {
            // A panic was counted and logged before.
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("workers", &self.0.workers.len())
            .field("connections", &self.connections())
            .finish_non_exhaustive()
    }
}
