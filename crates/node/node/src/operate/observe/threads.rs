//! The CPU time of each thread.

use std::{collections::BTreeMap, fs, time::Duration};

/// The name of each thread and the CPU time that it has used, by its number. Empty on systems without `/proc`.
pub(super) fn cpu_times() -> BTreeMap<u32, (String, Duration)> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let cpu_time = |thread: fs::DirEntry| {
        let number = thread.file_name().to_str()?.parse().ok()?;
        let name = fs::read_to_string(thread.path().join("comm")).ok()?;
        let times = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let running = times.split(' ').next()?.parse().ok()?;
        Some((number, (name.trim().to_owned(), Duration::from_nanos(running))))
    };
    threads.filter_map(cpu_time).collect()
}
