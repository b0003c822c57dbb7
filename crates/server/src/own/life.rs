//! Starts, watches and ends the own code of a node.

use std::{io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinHandle,
};
use tokio_util::task::AbortOnDropHandle;

use super::{Error, Node, Own, error::CRASHED, function::THREAD_LIMIT};

/// The threads of own code. They have a runtime of their own, so that an endless loop there stops neither sockets nor the node's own work.
pub(super) struct Threads {
    pub(super) handle: Handle,
    runtime: Mutex<Option<Runtime>>,
}

impl Threads {
    pub(super) fn start(name: &str, threads: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(threads).thread_name(name).enable_all().build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Mutex::new(Some(runtime)) })
    }

    /// Drops all futures. A thread that is blocked is abandoned.
    fn end(&self) {
        if let Some(runtime) = self.runtime.lock().take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.end();
    }
}

impl Own {
    /// Creates the program's value. The node serves nothing yet.
    pub(crate) async fn create_value(self: &Arc<Self>) -> Result<(), Error> {
        let create = self.program.create.as_ref().and_then(|create| create.lock().take());
        let create = create.ok_or("the program has already started a node")?;
        let node = Node(Arc::clone(self));
        let created = AbortOnDropHandle::new(self.spawn(async move { create(node).await }));
        let value = created.await.map_err(|error| Error::new(CRASHED, error.to_string()))??;
        *self.value.write() = Some(value);
        self.spawn_beside("app watch", Arc::clone(self).watch());
        Ok(self.start_quote_threads()?)
    }

    /// Starts the functions that need no caller. The node has joined its cluster.
    pub(crate) fn start(self: &Arc<Self>) {
        self.joined.cancel();
        self.start_tasks();
        self.start_singletons();
    }

    /// Lets the singletons move to other nodes.
    pub(crate) fn begin_drain(&self) {
        self.draining.cancel();
    }

    /// Ends the tasks, waits for all other work, and drops the value. The node has closed its sockets, but is still linked.
    pub(crate) async fn drain(&self, timeout: Duration) {
        self.stopping.cancel();
        self.end_quote_threads();
        self.running.close();
        let drained = async {
            self.running.wait().await;
            let value = self.value.write().take();
            // The hook has logged a panic.
            let _ = self.spawn(async move { drop(value) }).await;
        };
        if tokio::time::timeout(timeout, drained).await.is_err() {
            tracing::warn!(?timeout, "own code has not ended in time, and is aborted");
        }
    }

    /// Ends everything at once.
    pub(crate) fn end(&self) {
        self.draining.cancel();
        self.stopping.cancel();
        let value = self.value.write().take();
        drop(self.spawn(async move { drop(value) }));
        self.end_quote_threads();
        self.threads.end();
        self.port_threads.iter().for_each(Threads::end);
    }

    /// Runs a future on the threads of own code. The drain waits for it.
    pub(super) fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.running.spawn_on(work, &self.threads.handle)
    }

    /// The same for a connection of an own port. A blocked task must not keep it from reading the heartbeats of its device.
    pub(super) fn spawn_for_port<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.running.spawn_on(work, &self.port_threads.as_ref().unwrap_or(&self.threads).handle)
    }

    /// Runs a future on the node's runtime, where own code cannot block it. It is dropped at the end of the drain.
    pub(super) fn spawn_beside(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let tasks = &self.parts.lifecycle.backend;
        let ended = tasks.cancelled().clone();
        tasks.spawn(name, async move {
            ended.run_until_cancelled(work).await;
        });
    }

    async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(THREAD_LIMIT / 2).await;
            self.functions.all().iter().for_each(|function| function.check_blocked());
            self.metrics.upkeep();
        }
    }
}
