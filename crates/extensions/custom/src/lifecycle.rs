//! Starts, watches and ends the custom code of a node.

use std::{sync::Arc, time::Duration};

use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use super::{CustomCode, Error, Node, error::CRASHED, threads::Threads};

/// How often the node looks for blocked threads.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// How long a function waits for the node to join its cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

tokio::task_local! {
    /// Set while the function of `App::new` runs. Futures that it spawns do not inherit this, because they are free to
    /// wait for the cluster.
    static CREATING: ();
}

/// Fails within the function of `App::new`. Waiting would not help, because the node joins its cluster after that
/// function.
pub(super) fn needs_cluster(what: &str) -> Result<(), Error> {
    if CREATING.try_with(|()| ()).is_err() {
        return Ok(());
    }
    Err(Error::busy(format!(
        "{what} cannot be used in App::new, because the node joins its cluster afterwards; move this to App::task"
    )))
}

/// Warns about a function that works within `App::new`, but sees only this node there.
pub(super) fn warn_before_join(function: &str) {
    if CREATING.try_with(|()| ()).is_ok() {
        tracing::warn!(function, "App::new sees no other nodes and no saved data; move this to App::task");
    }
}

impl CustomCode {
    /// Waits until the node has joined its cluster. Before that, it would consider itself the leader of every room and
    /// state.
    pub(super) async fn joined(&self) -> Result<(), Error> {
        needs_cluster("states, rooms and subscriptions")?;
        let joined = tokio::time::timeout(JOIN_TIMEOUT, self.joined.cancelled()).await;
        joined.map_err(|_| Error::busy("the node has not joined its cluster yet; App::task starts after it has"))
    }

    /// Creates the application value, before the node serves anything.
    ///
    /// # Errors
    /// If the function of `App::new` fails or panics.
    pub async fn create_value(self: &Arc<Self>) -> Result<(), Error> {
        let create = self.program.create.as_ref().and_then(|create| create.lock().take());
        let create = create.ok_or("the program has already started a node")?;
        let code = Arc::clone(self);

        let created = AbortOnDropHandle::new(self.spawn(CREATING.scope((), async move {
            create(Node(Arc::clone(&code))).await.inspect(|value| code.start_routes(value))
        })));
        let value = created.await.map_err(|error| Error::new(CRASHED, error.to_string()))??;

        *self.value.write() = Some(value);
        self.node_runtime.spawn("app watch", Arc::clone(self).watch());
        Ok(self.start_quote_threads()?)
    }

    /// Starts the tasks and singletons, once the node has joined its cluster.
    pub(crate) fn start(self: &Arc<Self>) {
        self.joined.cancel();
        self.start_tasks();
        self.start_singletons();
    }

    /// Ends the tasks, waits for all other work, and drops the value. The node has closed its sockets, but is still
    /// linked.
    pub(crate) async fn drain(&self, timeout: Duration) {
        self.stopping.cancel();
        self.end_quote_threads();
        self.running.close();

        let drained = async {
            self.running.wait().await;
            let value = self.take_value();
            // If dropping the value panics, the panic hook has logged that.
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
    pub(crate) fn end(&self) {
        self.draining.cancel();
        self.stopping.cancel();
        let value = self.take_value();
        drop(self.spawn(async move { drop(value) }));
        self.end_quote_threads();
        self.shared_threads().chain(self.task_threads.values()).for_each(Threads::end);
    }

    /// Takes out everything that holds the application value.
    fn take_value(&self) -> impl Send + use<> {
        (self.web.router.write().take(), self.value.write().take())
    }

    /// The threads that several functions use.
    fn shared_threads(&self) -> impl Iterator<Item = &Threads> {
        std::iter::once(&self.threads).chain(&self.listener_threads)
    }

    /// Runs a future on the threads of custom code. The drain waits for it.
    pub(super) fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.running.spawn_on(work, &self.threads.handle)
    }

    /// The same for a connection of a custom listener. These have their own pool, so that a blocked call cannot keep
    /// them from reading heartbeats.
    pub(super) fn spawn_for_listener<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.running.spawn_on(work, &self.listener_threads.as_ref().unwrap_or(&self.threads).handle)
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
