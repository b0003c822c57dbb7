//! The channels of a worker, as other threads see them.

use std::{
    future::Future,
    num::NonZeroU32,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize},
    },
    time::Instant,
};

use parking_lot::Mutex;
use tickwire_pubsub::PubSub;
use tickwire_timing::RateLimit;
use tickwire_workers::{CommandQueue, WorkerHandle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Command, watcher::SocketWatcher};

/// The maximum number of long-polling requests in a worker's queue. Further requests wait before they are queued.
pub(super) const POLL_REQUESTS_MAX: usize = 1_024;

/// Permission to queue a long-polling request.
pub(crate) type RequestPermit = OwnedSemaphorePermit;

/// The channels of one worker.
pub(crate) struct Shared {
    worker: WorkerHandle,
    pub(super) commands: CommandQueue<Command>,
    pub(super) joins: AtomicUsize,
    poll_permits: Arc<Semaphore>,
    pub(super) node: Arc<NodeState>,
}

impl Shared {
    pub(super) fn new(worker: WorkerHandle, node: Arc<NodeState>) -> Self {
        let commands = worker.command_queue();
        let poll_permits = Arc::new(Semaphore::new(POLL_REQUESTS_MAX));
        Self { worker, commands, joins: AtomicUsize::new(0), poll_permits, node }
    }

    pub(crate) fn pubsub(&self) -> &PubSub {
        self.worker.pubsub()
    }

    /// Runs a future on the node's runtime.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.worker.spawn(task);
    }

    /// Queues a command and wakes the worker. Each source of commands limits its own number. `false`: the worker has ended, and the command is
    /// dropped.
    pub(crate) fn send_command(&self, command: Command) -> bool {
        self.commands.send(command)
    }

    /// Waits until a long-polling request may be queued. `None` after the worker has ended. This future may be dropped.
    pub(super) async fn request_permit(&self) -> Option<RequestPermit> {
        Arc::clone(&self.poll_permits).acquire_owned().await.ok()
    }

    /// The number of long-polling requests in the queue.
    pub(super) fn poll_requests_waiting(&self) -> usize {
        POLL_REQUESTS_MAX.saturating_sub(self.poll_permits.available_permits())
    }

    /// Accepts no further commands.
    pub(super) fn close(&self) {
        self.poll_permits.close();
        self.commands.close();
    }
}

/// State that the channels of all workers share.
pub(crate) struct NodeState {
    pub(super) next_channel: AtomicU64,
    pub(super) watcher: OnceLock<Box<dyn SocketWatcher>>,
    /// `None`: any number of joins.
    join_limit: Option<RateLimit>,
    /// The time until which joins have used their rate.
    joins_used_until: Mutex<Instant>,
}

impl NodeState {
    pub(super) fn new(joins_per_second: Option<NonZeroU32>) -> Self {
        Self {
            next_channel: AtomicU64::new(1),
            watcher: OnceLock::new(),
            join_limit: joins_per_second.map(RateLimit::per_second),
            joins_used_until: Mutex::new(Instant::now()),
        }
    }

    /// Counts one more join against the node's rate. `false`: the rate is used up, and the join must be refused.
    pub(super) fn admits_join(&self, now: Instant) -> bool {
        let Some(limit) = self.join_limit else { return true };
        let mut used_until = self.joins_used_until.lock();
        limit.take(*used_until, now, 1).map(|next| *used_until = next).is_ok()
    }
}
