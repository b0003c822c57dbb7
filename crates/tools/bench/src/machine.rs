//! Resources of this machine: open files and CPU cores.

use std::{
    process::{Child, Command},
    thread,
};

use rustix::{
    process::{Resource, getrlimit, setrlimit},
    thread::{CpuSet, sched_setaffinity},
};

use crate::BenchError;

/// Raises the limit of open files if necessary.
pub(crate) fn raise_file_limit(wanted: u64) -> Result<(), BenchError> {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    if limit.maximum.is_some_and(|maximum| maximum < wanted) {
        return Err(BenchError::Option(format!(
            "the sockets need {wanted} open files, but the limit is {}; raise it with `ulimit -n`, or use fewer --sockets",
            limit.maximum.unwrap_or_default()
        )));
    }
    limit.current = Some(wanted);
    setrlimit(Resource::Nofile, limit)
        .map_err(|error| BenchError::machine("raise the limit of open files")(error.into()))
}

/// Runs the calling thread on one CPU core only.
pub fn pin_to_core(cpu: usize) -> Result<(), BenchError> {
    let none = || {
        BenchError::Option(format!(
            "CPU core {cpu} is not available; cores are numbered from 0, and `nproc` prints their number"
        ))
    };
    if cpu >= CpuSet::MAX_CPU {
        return Err(none());
    }
    let mut cpus = CpuSet::new();
    cpus.set(cpu);
    sched_setaffinity(None, &cpus).map_err(|error| match error {
        // The core does not exist, or this process may not use it.
        rustix::io::Errno::INVAL => none(),
        error => BenchError::machine("select a CPU core")(error.into()),
    })
}

/// Starts a program on one CPU core, independent of the core of the calling thread.
///
/// # Errors
/// If the core is not available, or the program cannot be started.
pub fn spawn_on(mut command: Command, cpu: Option<usize>) -> Result<Child, BenchError> {
    // A child process inherits the CPU cores of the thread that starts it.
    let thread = thread::spawn(move || {
        if let Some(cpu) = cpu {
            pin_to_core(cpu)?;
        }
        command.spawn().map_err(BenchError::machine("start a server"))
    });
    match thread.join() {
        Ok(child) => child,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}
