//! Tasks with a name, an owner and a policy for their end.

use std::{collections::BTreeMap, future::Future, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use ::metrics::counter;
use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tickwire_timing::Backoff;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::Stop;
use crate::metrics;

/// A group of tasks that is cancelled and awaited as one. Groups form a tree: a group ends with its parent.
/// The default group has none.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    cancel: CancellationToken,
    counts: Arc<Mutex<BTreeMap<&'static str, TaskCount>>>,
}

/// How many tasks of one name there are.
#[derive(Debug, Clone, Copy, Default)]
pub struct TaskCount {
    pub running: u64,
    /// All that were ever started.
    pub started: u64,
    pub panicked: u64,
}

impl Tasks {
    /// A child group, which can be ended alone and ends with this one.
    pub fn branch(&self) -> Self {
        Self { tracker: TaskTracker::new(), cancel: self.cancel.child_token(), counts: Arc::clone(&self.counts) }
    }

    /// Runs a task. A panic in it is logged and counted and affects no other task. Use [`supervise`](Self::supervise)
    /// for tasks that the node cannot work without.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(name, Box::pin(task));
    }

    /// Not generic, so that tokio's code for tasks is compiled once instead of once for each caller.
    fn spawn_boxed(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let running = self.count(name);
        self.tracker.spawn(async move {
            let _running = running;
            task.await;
        });
    }

    /// Runs a task that the node cannot work without. If the task panics or returns early, it is restarted after a
    /// pause. If it fails again and again, the node drains and ends as failed.
    pub fn supervise<T>(&self, name: &'static str, stop: &Stop, start: impl Fn() -> T + Send + 'static)
    where
        T: Future<Output = ()> + Send + 'static,
    {
        self.supervise_boxed(name, stop, Box::new(move || Box::pin(start())));
    }

    fn supervise_boxed(&self, name: &'static str, stop: &Stop, start: Box<dyn Fn() -> BoxFuture<'static, ()> + Send>) {
        const RESTARTS_MAX: u32 = 10;
        /// 100 ms, 200 ms and so on, up to 5 s.
        const PAUSES: Backoff = Backoff { first: Duration::from_millis(50), cap: Duration::from_secs(5) };
        const HEALTHY_AFTER: Duration = Duration::from_secs(60);
        let (cancel, stop) = (self.cancel.clone(), stop.clone());
        self.spawn(name, async move {
            let mut failures = 0;
            loop {
                let began = Instant::now();
                let panicked = AssertUnwindSafe(start()).catch_unwind().await.is_err();
                if cancel.is_cancelled() {
                    return;
                }
                failures = if began.elapsed() >= HEALTHY_AFTER { 1 } else { failures + 1 };
                let outcome = if panicked { "panic" } else { "error" };
                counter!(metrics::UNITS, "unit" => "task", "outcome" => outcome).increment(1);
                if failures > RESTARTS_MAX {
                    counter!(metrics::UNITS, "unit" => "task", "outcome" => "gave_up").increment(1);
                    tracing::error!(
                        task = name,
                        restarts = RESTARTS_MAX,
                        "essential task keeps failing; stopping the node"
                    );
                    return stop.fail(name);
                }
                tracing::error!(task = name, outcome, "essential task ended unexpectedly; restarting it");
                let pause = tokio::time::sleep(PAUSES.delay_at(failures - 1, 1.0));
                if cancel.run_until_cancelled(pause).await.is_none() {
                    return;
                }
            }
        });
    }

    /// The token that is cancelled when the group is to end.
    pub fn cancelled(&self) -> &CancellationToken {
        &self.cancel
    }

    /// The tracker, for libraries that spawn their own tasks.
    pub fn tracker(&self) -> &TaskTracker {
        &self.tracker
    }

    /// Cancels the group and waits for all of its tasks. The caller sets the time limit.
    pub async fn end(&self) {
        self.cancel.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// The tasks of all groups of the tree, by name.
    pub fn counts(&self) -> BTreeMap<&'static str, TaskCount> {
        self.counts.lock().clone()
    }

    fn count(&self, name: &'static str) -> RunningTask {
        let mut counts = self.counts.lock();
        let count = counts.entry(name).or_default();
        count.running += 1;
        count.started += 1;
        RunningTask { name, counts: Arc::clone(&self.counts) }
    }
}

/// hyper and tonic spawn tasks for parts of a connection. This makes them tasks of the group.
impl<F> hyper::rt::Executor<F> for Tasks
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, part: F) {
        self.spawn("connection part", async move {
            part.await;
        });
    }
}

/// Counts a task as running until it is dropped.
struct RunningTask {
    name: &'static str,
    counts: Arc<Mutex<BTreeMap<&'static str, TaskCount>>>,
}

impl Drop for RunningTask {
    fn drop(&mut self) {
        let panicking = std::thread::panicking();
        if let Some(count) = self.counts.lock().get_mut(self.name) {
            count.running -= 1;
            count.panicked += u64::from(panicking);
        }
        if panicking {
            counter!(metrics::UNITS, "unit" => "task", "outcome" => "panic").increment(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panicking_task_is_counted_and_its_group_still_ends() {
        let root = Tasks::default();
        let branch = root.branch();
        branch.spawn("panics", async { panic!("on purpose") });
        let cancelled = branch.cancelled().clone();
        branch.spawn("waits", async move { cancelled.cancelled().await });
        branch.end().await;
        let counts = root.counts();
        assert_eq!((counts["panics"].running, counts["panics"].panicked), (0, 1));
        assert_eq!((counts["waits"].running, counts["waits"].started, counts["waits"].panicked), (0, 1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn supervised_task_is_restarted_until_the_limit_then_the_node_fails() {
        let (root, stop) = (Tasks::default(), Stop::default());
        root.supervise("fragile", &stop, || async { panic!("on purpose") });
        stop.drain_requested().await;
        assert!(stop.outcome().unwrap_err().to_string().contains("fragile"));
        root.end().await;
        assert_eq!(root.counts()["fragile"].running, 0);
    }

    #[tokio::test]
    async fn group_ends_with_its_parent_but_not_the_parent_with_it() {
        let root = Tasks::default();
        let branch = root.branch();
        branch.end().await;
        assert!(!root.cancelled().is_cancelled());
        let other = root.branch();
        root.end().await;
        assert!(other.cancelled().is_cancelled());
    }
}
