//! Long computations of custom code.

use std::time::Duration;

use tickwire_runtime::compute::Compute;

use super::{CustomCode, Error, Node, error::CRASHED, settings::CustomSettings};

impl Node {
    /// Runs a long computation on a thread with a low priority, where it delays no task, call or socket. It is reported
    /// under `name` if it panics, or runs for longer than `deadline`.
    ///
    /// There are `runtime.app_threads` such threads, and further jobs wait. Nothing stops a job that has been accepted:
    /// it also runs after its deadline, and if the future is dropped.
    ///
    /// # Errors
    /// `timeout` if there is no result within `deadline`; `busy` if 1,024 jobs are waiting; `crashed` after a panic.
    pub async fn compute<T: Send + 'static>(
        &self,
        name: &'static str,
        deadline: Duration,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let running = self.0.functions.get("compute", name).begin();
        // For the caller, a panic is an ordinary error.
        let job = move || running.call(deadline, job).map_err(|panic| Error::new(CRASHED, panic.to_string()));
        let result = self.0.compute_threads()?.run(job).map_err(|full| Error::busy(full.to_string()))?;
        let late = |_| Error::new("timeout", format!("the computation {name:?} has no result after {deadline:?}"));
        let result = tokio::time::timeout(deadline, result).await.map_err(late)?;
        result.ok_or_else(|| Error::new(CRASHED, "the computation has ended without a result"))?
    }
}

impl CustomCode {
    /// Starts the pool with the first job. It is separate from the node's own pool, so that shared documents never wait
    /// for custom code.
    fn compute_threads(&self) -> Result<Compute, Error> {
        let mut compute = self.compute.lock();
        if let Some(compute) = &*compute {
            return Ok(compute.clone());
        }
        let threads = self.core.settings.load().config.extension::<CustomSettings>().threads;
        Ok(compute.insert(Compute::start(threads)?).clone())
    }
}
