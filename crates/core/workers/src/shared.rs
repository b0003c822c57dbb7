//! The interface of a worker to other threads: its inbox, its commands and its counters.

use std::{
    fmt,
    future::Future,
    sync::{Arc, atomic::AtomicUsize},
};

use tickwire_pubsub::{PubSub, SinkId};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use crate::{
    command::{Command, CommandQueue},
    inbox::Inbox,
    node::NodeState,
    wakeup::WakeupFlag,
};

/// A worker, as other threads see it.
pub(crate) struct Shared {
    pub(crate) wakeup: Arc<WakeupFlag>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) sink: SinkId,
    pub(crate) pubsub: PubSub,
    /// Each source of commands limits its own number, such as `adopting_max` for new connections.
    pub(crate) commands: CommandQueue<Command>,
    /// Open connections, and connections that wait for the worker.
    pub(crate) connections: AtomicUsize,
    /// Connections that wait for the worker.
    pub(crate) adopting: AtomicUsize,
    runtime: Handle,
    tasks: TaskTracker,
    pub(crate) node: Arc<NodeState>,
}

impl Shared {
    pub(crate) fn new(
        wakeup: Arc<WakeupFlag>,
        inbox: Arc<Inbox>,
        pubsub: PubSub,
        runtime: Handle,
        tasks: TaskTracker,
        node: Arc<NodeState>,
    ) -> Self {
        let sink = pubsub.attach_batch_sink(Arc::clone(&inbox) as _);
        let commands = CommandQueue::new(Arc::clone(&wakeup));
        let (connections, adopting) = (AtomicUsize::new(0), AtomicUsize::new(0));
        Self { wakeup, inbox, sink, pubsub, commands, connections, adopting, runtime, tasks, node }
    }

    pub(crate) fn wake(&self) {
        self.wakeup.wake();
    }

    pub(crate) fn reset_wakeup(&self) {
        self.wakeup.reset();
    }

    /// Suppresses wake-ups. The worker must check its queues itself, without being woken.
    pub(crate) fn suppress_wakeups(&self) {
        self.wakeup.suppress();
    }
}

/// Access to a worker from other threads. Clones refer to the same worker.
#[derive(Clone)]
pub struct WorkerHandle {
    pub(crate) index: u16,
    pub(crate) shared: Arc<Shared>,
}

impl WorkerHandle {
    /// The number of the worker.
    #[must_use]
    pub fn index(&self) -> u16 {
        self.index
    }

    /// Creates a queue for the commands of one protocol.
    #[must_use]
    pub fn command_queue<C>(&self) -> CommandQueue<C> {
        CommandQueue::new(Arc::clone(&self.shared.wakeup))
    }

    /// The node's publish/subscribe system.
    #[must_use]
    pub fn pubsub(&self) -> &PubSub {
        &self.shared.pubsub
    }

    /// Runs a future on the node's runtime. The node waits for it when it stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared.tasks.spawn_on(task, &self.shared.runtime);
    }
}

impl fmt::Debug for WorkerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerHandle").field("index", &self.index).finish_non_exhaustive()
    }
}
