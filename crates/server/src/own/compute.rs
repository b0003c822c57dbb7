//! Long computations of own code.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::{Error, Node, Own, error::CRASHED, function::THREAD_LIMIT};
use crate::compute::Compute;

impl Node {
    /// Runs a long computation on a thread with a low priority, where it delays no task, call or socket. A panic is reported under `name`.
    ///
    /// There are `runtime.app_threads` such threads, and further jobs wait. A job that has been accepted also runs if the future is dropped.
    ///
    /// # Errors
    /// `busy` if 1,024 jobs are waiting; `crashed` after a panic.
    pub async fn compute<T: Send + 'static>(
        &self,
        name: &'static str,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let running = self.0.functions.get("compute", name).begin();
        let result = self.0.compute_threads()?.run(move || {
            // The job may take long, so only its panic is passed on for the report.
            let result = catch_unwind(AssertUnwindSafe(job));
            let result = running.call(THREAD_LIMIT, || result.unwrap_or_else(|panic| resume_unwind(panic)));
            // For the caller it is an ordinary error.
            result.map_err(|panic| Error::new(CRASHED, panic.to_string()))
        });
        let result = result.map_err(|full| Error::busy(full.to_string()))?;
        result.await.ok_or_else(|| Error::new(CRASHED, "the computation has ended without a result"))?
    }
}

impl Own {
    /// The threads start with the first job. The node has its own, because its documents must not wait for own code.
    fn compute_threads(&self) -> Result<Compute, Error> {
        let mut compute = self.compute.lock();
        if let Some(compute) = &*compute {
            return Ok(compute.clone());
        }
        let threads = self.parts.live.load().config.app_threads().unwrap_or(1);
        Ok(compute.insert(Compute::start(threads)?).clone())
    }
}
