//! Reads the output of callgrind.

use std::{
    collections::HashMap,
    fs::File,
    io::{BufRead, BufReader},
    ops::{Add, Sub},
    path::Path,
};

use anyhow::{Context as _, Result};

/// The cost of some work, or of one piece of it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Count {
    /// Instructions in user space.
    pub(crate) instructions: f64,
    /// Writing system calls: on sockets, on files, and on descriptors that wake a thread.
    pub(crate) writes: f64,
    /// The same without the wake-ups.
    pub(crate) data_writes: f64,
    /// Calls of the allocator that return memory.
    pub(crate) allocations: f64,
}

impl Count {
    pub(crate) fn per(self, pieces: f64) -> Self {
        Self {
            instructions: self.instructions / pieces,
            writes: self.writes / pieces,
            data_writes: self.data_writes / pieces,
            allocations: self.allocations / pieces,
        }
    }

    /// The lower of each figure in two counts.
    pub(crate) fn lowest(self, other: Self) -> Self {
        Self {
            instructions: self.instructions.min(other.instructions),
            writes: self.writes.min(other.writes),
            data_writes: self.data_writes.min(other.data_writes),
            allocations: self.allocations.min(other.allocations),
        }
    }
}

impl Add for Count {
    type Output = Self;

    fn add(self, more: Self) -> Self {
        Self {
            instructions: self.instructions + more.instructions,
            writes: self.writes + more.writes,
            data_writes: self.data_writes + more.data_writes,
            allocations: self.allocations + more.allocations,
        }
    }
}

impl Sub for Count {
    type Output = Self;

    fn sub(self, less: Self) -> Self {
        Self {
            instructions: self.instructions - less.instructions,
            writes: self.writes - less.writes,
            data_writes: self.data_writes - less.data_writes,
            allocations: self.allocations - less.allocations,
        }
    }
}

/// The functions of the C library that make writing system calls. Calls that bypass the C library are not counted. The writes would then be below the
/// budget, and the guard reports that.
const WRITES: [&str; 8] = ["pwrite", "pwrite64", "send", "sendto", "sendmsg", "sendmmsg", "write", "writev"];

/// Wakes a thread with one write.
pub(crate) const WAKE_UP: &str = "<mio::waker::Waker>::wake";

/// The functions of mimalloc that its binding for Rust calls.
pub(crate) const ALLOCATIONS: [&str; 8] = [
    "mi_wmalloc_small",
    "mi_wzalloc_small",
    "mi_malloc",
    "mi_zalloc",
    "mi_realloc",
    "mi_malloc_aligned",
    "mi_zalloc_aligned",
    "mi_realloc_aligned",
];

/// At startup this function measures the frequency of the processor's counter, in a loop that runs until the result is precise. Its millions of
/// instructions vary randomly and belong to no piece of work, so they are subtracted.
const CALIBRATION: &str = "<quanta::Calibration>::calibrate";

/// The server calls these functions on a timer. How often depends on the speed of the machine, so they are subtracted too. None may call another.
pub(crate) const PERIODIC: [&str; 10] = [
    "<tickwire_cluster::membership_task::MembershipTask>::tick",
    "<tickwire_market::market::Market>::sweep",
    "tickwire_runtime::freed_memory::tidy_heap",
    "tickwire_runtime::memory::resident",
    "tickwire_runtime::memory::socket_buffers",
    "<tickwire_runtime::telemetry::counters::Counters>::sum",
    "<metrics_exporter_prometheus::recorder::PrometheusHandle>::render",
    "<tickwire_topics::events::Watch>::count",
    "<tickwire_topics::events::Watch>::follow",
    "chitchat::server::spawn_chitchat::{closure#0}::{closure#0}",
];

/// The part of a run that a file of callgrind covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Span {
    WholeRun,
    /// The time between two dumps, after the startup.
    Window,
}

/// How the guard treats a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Write,
    WakeUp,
    Allocation,
    Calibration,
    Periodic,
    Other,
}

impl Role {
    fn of(name: &str) -> Self {
        match base_name(name) {
            name if WRITES.contains(&name) => Self::Write,
            name if ALLOCATIONS.contains(&name) => Self::Allocation,
            WAKE_UP => Self::WakeUp,
            CALIBRATION => Self::Calibration,
            name if PERIODIC.contains(&name) => Self::Periodic,
            _ => Self::Other,
        }
    }
}

pub(crate) fn read(path: &Path, span: Span) -> Result<Count> {
    let file = File::open(path).with_context(|| format!("callgrind has not written {}", path.display()))?;
    parse(BufReader::new(file), span).with_context(|| format!("read {}", path.display()))
}

/// Parses the format of <https://valgrind.org/docs/manual/cl-format.html>. `cfn=(ID) NAME` names the function that the next lines call. `calls=COUNT
/// …` is followed by a line with the position and the cost of the calls. A name is only written once with its ID, either in an `fn` or in a `cfn`
/// line.
fn parse(file: impl BufRead, span: Span) -> Result<Count> {
    let mut roles = HashMap::<String, Role>::new();
    let (mut total, mut writes, mut calibration, mut periodic) = (None, 0, None, 0);
    let (mut callee, mut allocations, mut wake_ups) = (Role::Other, 0, 0);
    let mut lines = file.lines();
    let mut last_instruction = String::new();
    while let Some(line) = lines.next().transpose()? {
        let number = |text: &str| text.parse::<u64>().with_context(|| format!("no number in {line:?}"));
        if let Some(sum) = line.strip_prefix("totals: ") {
            total = Some(number(sum.trim())?);
        } else if let Some((kind @ ("" | "c"), function)) = line.split_once("fn=") {
            let (id, name) = function.split_once(' ').unwrap_or((function, ""));
            if !name.is_empty() {
                roles.insert(id.to_owned(), Role::of(name));
            }
            if kind == "c" {
                callee = roles.get(id).copied().unwrap_or(Role::Other);
            }
        } else if let Some(calls) = line.strip_prefix("calls=") {
            let cost = lines.next().context("calls without a cost")??;
            let caller = cost.split_inclusive(' ').next().filter(|position| position.starts_with("0x"));
            let cost = || number(cost.rsplit(' ').next().unwrap_or_default());
            let count = || number(calls.split(' ').next().unwrap_or_default());
            match callee {
                Role::Write => writes += count()?,
                Role::WakeUp => wake_ups += count()?,
                // Callgrind also counts the calls within functions that are left out, but not their instructions.
                Role::Allocation if let Some(caller) = caller => {
                    allocations += last_instruction.strip_prefix(caller).map_or(Ok(0), number)?;
                }
                Role::Allocation => allocations += count()?,
                Role::Calibration => calibration = Some(calibration.unwrap_or(0) + cost()?),
                Role::Periodic => periodic += cost()?,
                Role::Other => {}
            }
        } else if line.starts_with("0x") {
            last_instruction = line;
        }
    }
    let total = total.context("no line with totals; the server has not exited properly")?;
    let calibration = calibration
        .or((span == Span::Window).then_some(0))
        .with_context(|| format!("no function {CALIBRATION}; find the new name of the calibration at startup"))?;
    Ok(Count {
        instructions: (total - calibration - periodic) as f64,
        writes: writes as f64,
        data_writes: writes as f64 - wake_ups as f64,
        allocations: allocations as f64,
    })
}

/// Returns `send` for `__libc_send@@GLIBC_2.2.5`. The name depends on whether the symbols of the C library are installed.
fn base_name(name: &str) -> &str {
    let name = name.split(['@', '\'']).next().unwrap_or(name);
    let name = name.trim_start_matches('_');
    name.strip_prefix("libc_").unwrap_or(name).trim_end_matches("_nocancel")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instructions_and_calls_are_read() {
        let file = "\
version: 1
events: Ir
summary: 99

fn=(1) main
16 400
cfn=(2) __send@@GLIBC_2.2.5
calls=3 50
16 400
cfn=(3) mi_malloc_aligned
calls=5 50
16 400

fn=(4) worker
cfn=(6) <quanta::Calibration>::calibrate
calls=1 0
* 234
cob=(2)
cfn=(2)
calls=4 0
* 12
cfn=(5) writev
calls=1 0
* 12
cfn=(8) <mio::waker::Waker>::wake
calls=2 0
* 12
cfn=(7) <tickwire_topics::events::Watch>::count
calls=1 0
* 66
totals: 1300
";
        assert_eq!(
            parse(file.as_bytes(), Span::WholeRun).unwrap(),
            Count { instructions: 1000.0, writes: 8.0, data_writes: 6.0, allocations: 5.0 }
        );
        assert!(parse("fn=(1) main\n".as_bytes(), Span::WholeRun).is_err());
        assert!(parse("totals: 1000\n".as_bytes(), Span::WholeRun).is_err());
    }

    #[test]
    fn allocations_count_as_often_as_their_call_instruction() {
        let file = "\
0x10 3
cfn=(1) mi_malloc_aligned
calls=9 0x90
0x10 60
cfn=(1)
calls=5 0x90
0x1 0
totals: 63
";
        let expected = Count { instructions: 63.0, allocations: 3.0, ..Count::default() };
        assert_eq!(parse(file.as_bytes(), Span::Window).unwrap(), expected);
    }

    #[test]
    fn window_needs_no_calibration_and_leaves_gossip_out() {
        let file = "\
fn=(1) task
cfn=(2) chitchat::server::spawn_chitchat::{closure#0}::{closure#0}
calls=2 0
0 300

fn=(2)
cfn=(3) chitchat::server::spawn_chitchat::{closure#0}::{closure#0}::{closure#0}
calls=2 0
0 200
totals: 1300
";
        assert_eq!(parse(file.as_bytes(), Span::Window).unwrap(), Count { instructions: 1000.0, ..Count::default() });
    }

    #[test]
    fn cost_per_piece_is_the_difference_divided_by_pieces() {
        let count = |instructions, writes| Count { instructions, writes, data_writes: writes, allocations: writes };
        assert_eq!((count(900.0, 30.0) - count(100.0, 10.0)).per(4.0), count(200.0, 5.0));
    }
}
