//! A thread with a low priority, so that saving does not delay sockets and quotes.

use tickwire_runtime::compute::lower_priority;
use tokio::runtime::{Builder, Runtime};

/// A runtime for work that can wait for a moment. Otherwise its bursts would delay the updates for clients.
#[derive(Debug)]
pub(super) struct Background(Option<Runtime>);

impl Background {
    pub(super) fn new() -> std::io::Result<Self> {
        let mut runtime = Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).thread_name("store").enable_all();
        Ok(Self(Some(runtime.on_thread_start(lower_priority).build()?)))
    }

    /// Runs a task. If the future is dropped, the task goes on.
    #[expect(clippy::disallowed_methods, reason = "the caller waits for the task")]
    pub(super) async fn run<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> Option<T> {
        self.0.as_ref()?.spawn(task).await.ok()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // A runtime that is dropped in a task would wait for its threads.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
