//! Runs work of the node on the node's own runtime, when custom code asks for it from other threads.

use tickwire_node::Core;
use tickwire_runtime::lifecycle::Tasks;
use tickwire_workers::CloseReason;
use tokio::{
    runtime::{EnterGuard, Handle},
    sync::oneshot,
};

use crate::Error;

/// The node's runtime, which custom code cannot block. Any thread can use it, even one without a runtime.
#[derive(Debug, Clone)]
pub(crate) struct NodeRuntime {
    handle: Handle,
    tasks: Tasks,
}

impl NodeRuntime {
    /// Call it within the node's runtime.
    pub(crate) fn current(core: &Core) -> Self {
        Self { handle: Handle::current(), tasks: core.lifecycle.backend.clone() }
    }

    /// Until the guard is dropped, the tasks and timers that this thread creates belong to the node's runtime.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.handle.enter()
    }

    /// Runs a future in the background. It is dropped at the end of the drain.
    pub(crate) fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let ended = self.tasks.cancelled().clone();
        let _runtime = self.enter();
        self.tasks.spawn(name, async move {
            ended.run_until_cancelled(work).await;
        });
    }

    /// Runs work that other clients may be waiting for, and returns its result. The work continues if the caller blocks
    /// its thread or drops the future.
    pub(crate) fn run<T, W>(&self, work: W) -> impl Future<Output = Result<T, Error>> + Send + use<T, W>
    where
        T: Send + 'static,
        W: Future<Output = T> + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        let work = Box::pin(work);
        self.spawn("app gateway", async move {
            // The caller may have given up.
            let _ = sender.send(work.await);
        });

        async move { result.await.map_err(|_| Error::closed(CloseReason::Shutdown)) }
    }
}
