//! Makes a server start with one runtime thread.
//!
//! A node starts such a thread for each core that it may use. Two threads wake each other with a write, and the system's scheduling decides how
//! often. So a request would take between one and two writes.

use std::{
    fs,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
};

use anyhow::{Context as _, Result};

/// The cores that this program may use, such as `0-3,8`.
fn allowed() -> Result<String> {
    let status = fs::read_to_string("/proc/self/status").context("the guard needs Linux")?;
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    Ok(list.context("the system does not report its cores")?.trim().to_owned())
}

/// A command for a program that sees only one core. Servers that start together get different ones.
pub(crate) fn on_one_core(program: &str) -> Result<Command> {
    static STARTS: AtomicUsize = AtomicUsize::new(0);
    let allowed = allowed()?;
    // The ends of ranges are enough to choose from.
    let cores: Vec<_> = allowed.split(['-', ',']).collect();
    let core = cores[STARTS.fetch_add(1, Ordering::Relaxed) % cores.len()];
    let mut command = Command::new("taskset");
    command.args(["--cpu-list", core, program]);
    Ok(command)
}

/// Gives all cores to a server that has started its threads, so that servers do not share one core while another is idle.
pub(crate) fn allow_all(process: u32) -> Result<()> {
    let mut taskset = Command::new("taskset");
    // It fails if a thread ends at this moment. That costs only time.
    taskset.args(["--all-tasks", "--cpu-list", "--pid", &allowed()?, &process.to_string()]).output()?;
    Ok(())
}
