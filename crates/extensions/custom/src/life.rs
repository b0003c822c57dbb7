//! Starts, watches and ends the own code of a node.

use std::{sync::Arc, time::Duration};

use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use super::{Error, Node, UserCode, error::CRASHED, threads::Threads};

/// How often the node looks for blocked threads.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// How long a function waits for the node to join its cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

tokio::task_local! {
    /// Set within the function of `App::new`. Futures that it spawns can wait for the cluster, so they do not have it.
    static CREATING: ();
}

/// Fails within the function of `App::new`. Waiting would not help, because the node joins its cluster after that function.
pub(super) fn needs_cluster(what: &str) -> Result<(), Error> {
    if CREATING.try_with(|()| ()).is_err() {
        return Ok(());
    }
    Err(Error::busy(format!(
        "{what} cannot be used in App::new, because the node joins its cluster afterwards; move this to App::task"
    )))
}

/// For functions that return at once within `App::new`, but see only this node. Released programs may call them there, so they must not fail.
pub(super) fn warn_before_join(function: &str) {
    if CREATING.try_with(|()| ()).is_ok() {
        tracing::warn!(function, "App::new sees no other nodes and no saved data; move this to App::task");
    }
}

impl UserCode {
    /// Waits until the node has joined its cluster. Before that, it would take itself for the home of every topic.
    pub(super) async fn joined(&self) -> Result<(), Error> {
        needs_cluster("states, rooms and subscriptions")?;
        let joined = tokio::time::timeout(JOIN_TIMEOUT, self.joined.cancelled()).await;
        joined.map_err(|_| Error::busy("the node has not joined its cluster yet; App::task starts after it has"))
    }

    /// Creates the program's value. The node serves nothing yet.
    pub async fn create_value(self: &Arc<Self>) -> Result<(), Error> {
        let create = self.program.create.as_ref().and_then(|create| create.lock().take());
        let create = create.ok_or("the program has already started a node")?;
        let user_code = Arc::clone(self);
        let created = AbortOnDropHandle::new(self.spawn(CREATING.scope((), async move {
            create(Node(Arc::clone(&user_code))).await.inspect(|value| user_code.start_routes(value))
        })));
        let value = created.await.map_err(|error| Error::new(CRASHED, error.to_string()))??;
        *self.value.write() = Some(value);
        self.spawn_beside("app watch", Arc::clone(self).watch());
        Ok(self.start_quote_threads()?)
    }

    /// Starts the functions that need no caller. The node has joined its cluster.
    pub fn start(self: &Arc<Self>) {
        self.joined.cancel();
        self.start_tasks();
        self.start_singletons();
    }

    /// Ends the tasks, waits for all other work, and drops the value. The node has closed its sockets, but is still linked.
    pub async fn drain(&self, timeout: Duration) {
        self.stopping.cancel();
        self.end_quote_threads();
        self.running.close();
        let drained = async {
            self.running.wait().await;
            let value = self.take_value();
            // The hook has logged a panic.
            let _ = self.spawn(async move { drop(value) }).await;
        };
        let stalled = async {
            while !self.threads.is_stalled() {
                tokio::time::sleep(WATCH_INTERVAL).await;
            }
        };
        tokio::select! {
            () = drained => {}
            () = stalled => tracing::warn!("custom code blocks all its threads, and is aborted"),
            () = tokio::time::sleep(timeout) => tracing::warn!(?timeout, "custom code has not ended in time, and is aborted"),
        }
    }

    /// Ends everything at once.
    pub fn end(&self) {
        self.draining.cancel();
        self.stopping.cancel();
        let value = self.take_value();
        drop(self.spawn(async move { drop(value) }));
        self.end_quote_threads();
        self.shared_threads().chain(self.task_threads.values()).for_each(Threads::end);
    }

    /// Takes out everything that holds the program's value.
    fn take_value(&self) -> impl Send + use<> {
        (self.web.router.write().take(), self.value.write().take())
    }

    /// The threads that several functions use.
    fn shared_threads(&self) -> impl Iterator<Item = &Threads> {
        std::iter::once(&self.threads).chain(&self.port_threads)
    }

    /// Runs a future on the threads of own code. The drain waits for it.
    pub(super) fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.running.spawn_on(work, &self.threads.handle)
    }

    /// The same for a connection of an own port. A blocked call must not keep it from reading the heartbeats of its device.
    pub(super) fn spawn_for_port<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.running.spawn_on(work, &self.port_threads.as_ref().unwrap_or(&self.threads).handle)
    }

    /// Runs a future on the node's runtime, where own code cannot block it. It is dropped at the end of the drain.
    pub(super) fn spawn_beside(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let tasks = &self.core.lifecycle.backend;
        let ended = tasks.cancelled().clone();
        tasks.spawn(name, async move {
            ended.run_until_cancelled(work).await;
        });
    }

    async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            for threads in self.shared_threads() {
                // Operators see the threads only after their first stall.
                match threads.is_stalled() {
                    true => self.functions.get("threads", threads.name).stalled(),
                    false => self.functions.find("threads", threads.name).iter().for_each(|it| it.set_state("ready")),
                }
                threads.probe();
            }
            self.functions.all().iter().for_each(|function| function.check_blocked());
            self.metrics.upkeep();
        }
    }
}
