//! The threads of custom code, and the probe that notices when all of them are blocked.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinHandle,
};

/// The threads count as stalled after this many probes have not run. Counting probes instead of time ignores pauses of
/// the whole process.
const PROBES_MAX: u32 = 3;

/// Threads with a runtime of their own, so that an endless loop there stops neither sockets nor the node's own work.
pub(super) struct Threads {
    pub(super) name: &'static str,
    pub(super) handle: Handle,
    runtime: Mutex<Option<Runtime>>,
    /// The probes since the last one that has run.
    waiting_probes: Arc<AtomicU32>,
}

impl Threads {
    pub(super) fn start(name: &'static str, threads: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(threads).thread_name(name).enable_all().build()?;
        let handle = runtime.handle().clone();
        Ok(Self { name, handle, runtime: Mutex::new(Some(runtime)), waiting_probes: Arc::default() })
    }

    /// Runs a future for which the drain does not wait.
    #[expect(clippy::disallowed_methods, reason = "the runtime owns the task, and drops it at its end")]
    pub(super) fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.handle.spawn(work)
    }

    /// Gives the threads an empty future. This also wakes a sleeping thread, which takes over the timers and sockets if
    /// their thread is blocked.
    pub(super) fn probe(&self) {
        if self.is_stalled() {
            return;
        }
        self.waiting_probes.fetch_add(1, Ordering::Relaxed);
        let waiting = Arc::clone(&self.waiting_probes);
        drop(self.spawn(async move { waiting.store(0, Ordering::Relaxed) }));
    }

    /// Whether all threads are blocked.
    pub(super) fn is_stalled(&self) -> bool {
        self.waiting_probes.load(Ordering::Relaxed) >= PROBES_MAX
    }

    /// Drops all futures. A thread that is blocked is abandoned.
    pub(super) fn end(&self) {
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
