//! The number of threads of a node and their cores, from the section `[runtime]` and the machine.
//!
//! A node has three kinds of threads: socket workers write to clients, the threads of tokio read requests and apply
//! quotes, and compute threads derive bars. The operating system divides the cores among them.

use std::{num::NonZeroUsize, sync::Arc};

use ::metrics::gauge;
use tickwire_config::RuntimeConfig;

use crate::metrics;

/// The cores that the process may use.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Machine {
    /// How much processor time there is: the affinity mask or the quota of the container, rounded down to whole cores.
    cores: NonZeroUsize,
    /// The numbers of the cores in the affinity mask, ascending. Empty if the system does not report them.
    allowed: Vec<usize>,
}

impl Machine {
    fn detect() -> Self {
        // The standard library considers the affinity mask and the quotas of both versions of Linux's control groups.
        let cores = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
        Self { cores, allowed: affinity::allowed() }
    }
}

/// The threads of a node. Call [`of`](Self::of) on a thread that is not pinned, because it only sees the cores of the
/// calling thread.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    cores: usize,
    workers: usize,
    compute_threads: usize,
    /// The cores to which workers are pinned, in turn. Empty if workers are not pinned.
    pins: Vec<usize>,
    /// Whether `runtime.pin` is set but the system does not report its cores.
    cannot_pin: bool,
}

impl Layout {
    /// The threads for these settings on this machine.
    #[must_use]
    pub fn of(runtime: &RuntimeConfig) -> Self {
        Self::on(&Machine::detect(), runtime)
    }

    fn on(machine: &Machine, runtime: &RuntimeConfig) -> Self {
        let cores = machine.cores.get();
        Self {
            cores,
            workers: runtime.workers.unwrap_or(cores),
            compute_threads: runtime.compute_threads,
            pins: if runtime.pin { machine.allowed.clone() } else { Vec::new() },
            cannot_pin: runtime.pin && machine.allowed.is_empty(),
        }
    }

    /// Threads for requests, gRPC streams, feeds and timers. There is one for each core, because the thread that
    /// receives quotes also applies them.
    #[must_use]
    pub fn io_threads(&self) -> usize {
        self.cores
    }

    /// The number of socket workers.
    pub fn workers(&self) -> usize {
        self.workers
    }

    /// Whether one worker shares one core with the runtime.
    pub fn is_single_core(&self) -> bool {
        self.cores == 1 && self.workers == 1
    }

    /// The number of compute threads.
    pub fn compute_threads(&self) -> usize {
        self.compute_threads
    }

    /// The core to which a worker is pinned.
    fn core_of(&self, worker: usize) -> Option<usize> {
        self.pins.get(worker.checked_rem(self.pins.len())?).copied()
    }

    /// Pins a worker's thread to its core when it starts. If the system refuses, this is logged and the worker runs on
    /// any core.
    pub(crate) fn on_worker_start(&self) -> Option<Arc<dyn Fn(usize) + Send + Sync>> {
        if self.pins.is_empty() {
            return None;
        }
        let layout = self.clone();
        Some(Arc::new(move |worker| {
            if let Some(core) = layout.core_of(worker)
                && let Err(error) = affinity::pin_to(core)
            {
                tracing::warn!(worker, core, %error, "cannot pin a socket worker; it runs on any core");
            }
        }))
    }

    /// Logs the numbers and sets their metrics. `io_threads` is the actual number of threads of the runtime.
    pub fn report(&self, io_threads: usize) {
        let Self { cores, workers, compute_threads, .. } = *self;
        for (kind, threads) in [("worker", workers), ("compute", compute_threads), ("io", io_threads)] {
            gauge!(metrics::THREADS, "kind" => kind).set(threads as f64);
        }
        gauge!(metrics::CORES).set(cores as f64);
        let taken = &self.pins[..self.pins.len().min(workers)];
        let pinned = if taken.is_empty() { "no".to_owned() } else { ranges(taken) };
        tracing::info!(cores, workers, compute_threads, io_threads, pinned, "threads");
        if workers > cores {
            tracing::warn!(
                workers,
                cores,
                "more socket workers than cores; this costs time and has no benefit; lower runtime.workers"
            );
        }
        if self.cannot_pin {
            tracing::warn!("runtime.pin has no effect: the system does not report which cores this process may use");
        }
    }
}

/// Formats numbers as `0-3,8`, like the system does for sets of cores.
fn ranges(ascending: &[usize]) -> String {
    let runs = ascending.chunk_by(|left, right| left + 1 == *right);
    let texts: Vec<_> = runs
        .filter_map(|run| match (run.first()?, run.last()?) {
            (first, last) if first == last => Some(first.to_string()),
            (first, last) => Some(format!("{first}-{last}")),
        })
        .collect();
    texts.join(",")
}

#[cfg(target_os = "linux")]
mod affinity {
    use std::io;

    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

    /// The cores on which the calling thread may run.
    pub(super) fn allowed() -> Vec<usize> {
        // This fails if the machine has more cores than the set can hold.
        let Ok(set) = sched_getaffinity(None) else { return Vec::new() };
        (0..CpuSet::MAX_CPU).filter(|core| set.is_set(*core)).collect()
    }

    /// Pins the calling thread to one core.
    pub(super) fn pin_to(core: usize) -> io::Result<()> {
        let mut set = CpuSet::new();
        set.set(core);
        sched_setaffinity(None, &set).map_err(io::Error::from)
    }
}

#[cfg(not(target_os = "linux"))]
mod affinity {
    use std::io;

    pub(super) fn allowed() -> Vec<usize> {
        Vec::new()
    }

    pub(super) fn pin_to(_: usize) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(cores: usize, allowed: &[usize]) -> Machine {
        Machine { cores: NonZeroUsize::new(cores).unwrap(), allowed: allowed.to_vec() }
    }

    fn config(workers: Option<usize>, pin: bool) -> RuntimeConfig {
        RuntimeConfig { workers, compute_threads: 3, pin }
    }

    fn cores_of(layout: &Layout) -> Vec<Option<usize>> {
        (0..layout.workers()).map(|worker| layout.core_of(worker)).collect()
    }

    #[test]
    fn default_is_one_unpinned_worker_for_each_core() {
        let layout = Layout::on(&machine(4, &[0, 1, 2, 3]), &config(None, false));
        assert_eq!((layout.workers(), layout.io_threads(), layout.compute_threads()), (4, 4, 3));
        assert_eq!(cores_of(&layout), [None; 4]);
        assert!(layout.on_worker_start().is_none());
    }

    #[test]
    fn workers_are_pinned_in_turn_to_the_cores_of_the_mask() {
        let layout = Layout::on(&machine(3, &[2, 5, 70]), &config(Some(5), true));
        assert_eq!(cores_of(&layout), [Some(2), Some(5), Some(70), Some(2), Some(5)]);
    }

    /// A container with half a core on a machine with 64 cores may run on each of them.
    #[test]
    fn quota_reduces_threads_but_not_the_usable_cores() {
        let all: Vec<_> = (0..64).collect();
        let layout = Layout::on(&machine(1, &all), &config(None, true));
        assert_eq!((layout.workers(), layout.io_threads()), (1, 1));
        assert_eq!(cores_of(&layout), [Some(0)]);
    }

    #[test]
    fn without_known_cores_nothing_is_pinned() {
        let layout = Layout::on(&machine(2, &[]), &config(None, true));
        assert_eq!(cores_of(&layout), [None, None]);
        assert!(layout.cannot_pin && layout.on_worker_start().is_none());
    }

    #[test]
    fn sets_of_cores_are_formatted_as_ranges() {
        for (cores, text) in [(&[0, 1, 2, 3, 8][..], "0-3,8"), (&[5], "5"), (&[0, 2, 4], "0,2,4"), (&[], "")] {
            assert_eq!(ranges(cores), text);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn worker_thread_is_pinned_and_a_missing_core_is_ignored() {
        let here = affinity::allowed();
        assert!(!here.is_empty());
        let layout = Layout::of(&config(Some(here.len() + 1), true));
        let start = layout.on_worker_start().unwrap();
        let on_a_thread = |start: Arc<dyn Fn(usize) + Send + Sync>, worker| {
            std::thread::spawn(move || {
                start(worker);
                affinity::allowed()
            })
            .join()
            .unwrap()
        };
        assert_eq!(on_a_thread(Arc::clone(&start), 0), here[..1]);
        assert_eq!(on_a_thread(start, here.len()), here[..1], "in turn");
        assert_eq!(affinity::allowed(), here, "other threads are not affected");
        let beyond = Layout { pins: vec![1023], ..layout };
        assert!(!here.contains(&1023), "a machine as large as this needs another number here");
        assert_eq!(on_a_thread(beyond.on_worker_start().unwrap(), 0), here);
    }
}
