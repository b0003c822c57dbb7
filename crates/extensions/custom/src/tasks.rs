//! Supervised tasks, and work that runs once.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_timing::Backoff;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::{CustomCode, Error, Node, TaskEntry, function::Function, spans};

/// The number of job slots, which futures of [`Node::spawn`], pending joins and deferred replies share.
pub(super) const JOBS_MAX: usize = 65_536;

/// A job takes one more slot for every so many bytes that it holds, so all jobs together hold at most 256 MiB.
const SLOT_BYTES: usize = 4_096;

/// 100 ms, 200 ms and so on, up to a minute.
const PAUSES: Backoff = Backoff { first: Duration::from_millis(50), cap: Duration::from_mins(1) };

/// After a run of this length, the pauses begin again with the shortest one.
const HEALTHY_AFTER: Duration = Duration::from_mins(1);

/// How long a cancelled task may take to reach its next `.await`. An endless loop must not keep a singleton from
/// moving, or the node from stopping.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

impl CustomCode {
    pub(super) fn start_tasks(self: &Arc<Self>) {
        for task in self.program.tasks.iter().filter(|task| !task.is_singleton) {
            let supervisor = Arc::clone(self).supervise(task.clone(), self.stopping.clone());
            self.node_runtime.spawn("app task", self.running.track_future(supervisor));
        }
    }

    /// Runs a task, and restarts it after each failure. Returns when `stop` is cancelled and the task's future has been
    /// dropped or abandoned.
    pub(super) async fn supervise(self: Arc<Self>, task: TaskEntry, stop: CancellationToken) {
        let function = self.functions.get(task.kind(), task.name);
        let mut failures = 0;
        while !stop.is_cancelled() {
            let began = Instant::now();
            function.set_state("running");
            let Some(ended) = self.attempt(&function, &task, &stop).await else { break };
            let Err(error) = ended else {
                function.set_state("finished");
                stop.cancelled().await;
                break;
            };

            function.failed(&error);
            function.set_state("restarting");
            failures = if began.elapsed() >= HEALTHY_AFTER { 1 } else { failures + 1 };
            if stop.run_until_cancelled(tokio::time::sleep(PAUSES.delay_at(failures - 1, 1.0))).await.is_some() {
                function.restarted();
            }
        }
        function.set_state("stopped");
    }

    /// Reserves a slot for a spawned future, a pending join or a deferred reply.
    pub(super) fn job_permit(&self) -> Result<OwnedSemaphorePermit, Error> {
        self.job_permit_for(0)
    }

    /// Reserves the slots for a job that holds this many bytes.
    pub(super) fn job_permit_for(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        let slots = u32::try_from(1 + bytes / SLOT_BYTES).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.job_permits).try_acquire_many_owned(slots);
        permit.map_err(|_| Error::busy(format!("{JOBS_MAX} futures of custom code are running")))
    }

    /// One run of a task. `None` if it was stopped.
    async fn attempt(
        &self,
        function: &Arc<Function>,
        task: &TaskEntry,
        stop: &CancellationToken,
    ) -> Option<Result<(), Error>> {
        let value = self.value.read().clone()?;
        let running = function.begin();
        let run = Arc::clone(&task.run);
        let thread = &self.task_threads[&(task.kind(), task.name)];
        let mut attempt = thread.spawn(async move { running.run(async move { run(value).await }).await });

        let Some(ended) = stop.run_until_cancelled(&mut attempt).await else {
            attempt.abort();
            // This waits until the future has been dropped.
            if tokio::time::timeout(STOP_TIMEOUT, attempt).await.is_err() {
                tracing::warn!(
                    kind = task.kind(),
                    function = task.name,
                    "custom code blocks its thread, and is abandoned"
                );
            }
            return None;
        };
        Some(ended.unwrap_or_else(|error| Err(error.into())))
    }
}

impl Node {
    /// Runs a future once, in the background. An error or a panic is reported under `name`. The drain waits for the
    /// future, until shortly before `drain.deadline`.
    ///
    /// # Errors
    /// `busy` if 65,536 such futures, pending joins and deferred replies are running.
    pub fn spawn(
        &self,
        name: &'static str,
        work: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) -> Result<(), Error> {
        let code = &self.0;
        let permit = code.job_permit()?;
        let running = code.functions.get("spawn", name).begin();
        let job = async move {
            let _permit = permit;
            if let Err(error) = running.run(work).await {
                running.failed(&error);
            }
        };
        drop(code.spawn(spans::within(spans::current(), job)));
        Ok(())
    }
}
