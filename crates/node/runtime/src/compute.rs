//! Threads for work that would keep others waiting, such as the compaction of documents.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread,
};

use ::metrics::{counter, gauge};
use parking_lot::Mutex;
use rustix::{process::setpriority_process, thread::gettid};
use tokio::sync::oneshot;

use crate::metrics;

/// The number of jobs that may wait. Work that is refused is tried again later by its owner.
const JOBS_MAX: usize = 1_024;

/// Sockets and quotes come first when the processor is busy. This still leaves a quarter of a core next to one busy
/// thread. At the lowest priority, a busy node would save nothing for many seconds.
const NICE: i32 = 5;

type Job = Box<dyn FnOnce() + Send>;

/// The threads, with the jobs that wait for them. Clones share them. The threads end with the last clone.
#[derive(Clone)]
pub struct Compute(SyncSender<Job>);

/// Too many jobs are waiting. This one was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many jobs wait for the compute threads")]
pub struct TooManyJobs;

impl Compute {
    /// Starts this number of threads.
    pub fn start(threads: usize) -> std::io::Result<Self> {
        let (sender, jobs) = sync_channel(JOBS_MAX);
        let jobs = Arc::new(Mutex::new(jobs));
        for number in 0..threads {
            let jobs = Arc::clone(&jobs);
            thread::Builder::new().name(format!("compute-{number}")).spawn(move || work(&jobs))?;
        }
        Ok(Self(sender))
    }

    /// Runs a job and returns its result. `None` if it panics.
    pub fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<impl Future<Output = Option<T>> + Send + 'static, TooManyJobs> {
        let (sender, receiver) = oneshot::channel();
        let job = move || {
            // Nobody may wait for the result any more.
            let _ = sender.send(job());
        };
        match self.0.try_send(Box::new(job)) {
            Ok(()) => {
                gauge!(metrics::COMPUTE_JOBS).increment(1.0);
                Ok(async move { receiver.await.ok() })
            }
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => {
                tickwire_pubsub::metrics::dropped(metrics::COMPUTE, 1);
                Err(TooManyJobs)
            }
        }
    }
}

/// Lets other threads come before this one.
pub fn lower_priority() {
    set_nice(NICE);
}

/// Sets the priority of this thread. A higher number is a lower priority.
pub fn set_nice(nice: i32) {
    if let Err(error) = setpriority_process(Some(gettid()), nice) {
        tracing::debug!(%error, "the priority of a thread cannot be changed");
    }
}

fn work(jobs: &Mutex<Receiver<Job>>) {
    lower_priority();
    loop {
        // The other threads wait for the lock instead of the next job.
        let next = jobs.lock().recv();
        let Ok(job) = next else { return };
        // The panic hook has logged the cause.
        if catch_unwind(AssertUnwindSafe(job)).is_err() {
            counter!(metrics::UNITS, "unit" => "compute", "outcome" => "panic").increment(1);
        }
        gauge!(metrics::COMPUTE_JOBS).decrement(1.0);
    }
}

impl fmt::Debug for Compute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Compute")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panicking_job_has_no_result_and_its_thread_continues() {
        let compute = Compute::start(1).unwrap();
        assert_eq!(compute.run(|| -> u8 { panic!("on purpose") }).unwrap().await, None);
        assert_eq!(compute.run(|| 7).unwrap().await, Some(7));
    }

    #[tokio::test]
    async fn full_queue_refuses_jobs() {
        let compute = Compute::start(1).unwrap();
        let (release, wait) = sync_channel::<()>(1);
        let first = compute.run(move || wait.recv().is_ok()).unwrap();
        let taken = (0..2 * JOBS_MAX).take_while(|_| compute.run(|| ()).is_ok()).count();
        assert!((JOBS_MAX - 1..=JOBS_MAX).contains(&taken), "{taken}");
        release.send(()).unwrap();
        assert_eq!(first.await, Some(true));
    }
}
