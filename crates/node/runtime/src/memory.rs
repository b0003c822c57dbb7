//! The memory limit of the process and how much of it is used.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Memory that the process may use, in bytes: the limit of its control groups or the memory of the machine, whichever
/// is less. Beyond the limit the kernel kills the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUsage {
    pub limit: u64,
    /// Used memory that the kernel cannot reclaim. It is more than the process itself uses, because it includes socket
    /// buffers in the kernel and other processes below the same limit.
    pub used: u64,
}

/// The current limit and usage.
pub fn usage() -> Option<MemoryUsage> {
    usage_below(Path::new("/"))
}

/// The peak of the process's memory in RAM.
pub fn peak() -> Option<u64> {
    kibibytes("VmHWM:", &fs::read_to_string("/proc/self/status").ok()?)
}

/// The process's memory in RAM.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResidentMemory {
    /// Pages of the program and its libraries. The kernel can drop them and read them again.
    pub files: u64,
    /// The heap and the stacks.
    pub allocated: u64,
}

/// For regular measurements. `telemetry::resident_bytes` knows the sum on more systems, but does not work under
/// valgrind.
#[inline(never)] // `make guard` finds it by its name.
pub fn resident() -> Option<ResidentMemory> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    // Some sandboxes report only the sum.
    let files = kibibytes("RssFile:", &status).unwrap_or_default();
    Some(ResidentMemory { files, allocated: kibibytes("VmRSS:", &status)?.saturating_sub(files) })
}

/// The memory of socket buffers in the kernel, in the control group of the process. `None` without version 2 of control
/// groups.
#[inline(never)] // `make guard` finds it by its name.
pub fn socket_buffers() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let path = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or_default();
    let group = Path::new("/").join(VERSION_2.mount).join(path.trim_start_matches('/'));
    let of_group = |group: &Path| {
        let pages = fs::read_to_string(group.join("memory.stat")).ok()?;
        pages.lines().find_map(|line| line.strip_prefix("sock ")?.trim().parse().ok())
    };
    group.ancestors().find_map(of_group)
}

fn usage_below(root: &Path) -> Option<MemoryUsage> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let groups = groups.lines().flat_map(|line| groups_of(root, line));
    groups.chain(machine(root)).min_by_key(|usage| usage.limit)
}

fn machine(root: &Path) -> Option<MemoryUsage> {
    let memory = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let limit = kibibytes("MemTotal:", &memory)?;
    Some(MemoryUsage { limit, used: limit.saturating_sub(kibibytes("MemAvailable:", &memory)?) })
}

/// The files in which a version of control groups keeps its numbers.
struct Layout {
    mount: &'static str,
    limit: &'static str,
    used: &'static str,
    /// The line of `memory.stat` with unused file pages, which the kernel reclaims before it kills a process.
    reclaimable: &'static str,
}

const VERSION_2: Layout =
    Layout { mount: "sys/fs/cgroup", limit: "memory.max", used: "memory.current", reclaimable: "inactive_file" };
const VERSION_1: Layout = Layout {
    mount: "sys/fs/cgroup/memory",
    limit: "memory.limit_in_bytes",
    used: "memory.usage_in_bytes",
    reclaimable: "total_inactive_file",
};

/// The limits of the groups in a line of `/proc/self/cgroup`, which is `0::PATH` in version 2 and
/// `NUMBER:CONTROLLERS:PATH` in version 1. Parent groups may have limits too. In a container the path may be the one on
/// the host, where most directories do not exist. Those are skipped.
fn groups_of(root: &Path, line: &str) -> Vec<MemoryUsage> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { return Vec::new() };
    let layout = match controllers {
        "" => VERSION_2,
        _ if controllers.split(',').any(|name| name == "memory") => VERSION_1,
        _ => return Vec::new(),
    };
    let (mount, group) = (root.join(layout.mount), PathBuf::from(path.trim_start_matches('/')));
    group.ancestors().filter_map(|group| layout.read(&mount.join(group))).collect()
}

impl Layout {
    fn read(&self, group: &Path) -> Option<MemoryUsage> {
        let number = |file| fs::read_to_string(group.join(file)).ok()?.trim().parse::<u64>().ok();
        // Without a limit the file contains `max`, or in version 1 a number larger than any memory.
        let limit = number(self.limit)?;
        let pages = fs::read_to_string(group.join("memory.stat")).unwrap_or_default();
        let reclaimable =
            pages.lines().find_map(|line| line.strip_prefix(self.reclaimable)?.trim().parse().ok()).unwrap_or(0);
        Some(MemoryUsage { limit, used: number(self.used)?.saturating_sub(reclaimable) })
    }
}

/// The bytes of a line such as `MemTotal:  16384 kB`.
fn kibibytes(name: &str, text: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = value.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    /// Checks limit and usage in MiB on a machine with 4 GiB, of which 1 GiB is used, with these files.
    fn check(files: &[(&str, &str)], expected: (u64, u64)) {
        let root = tempfile::tempdir().unwrap();
        let machine = ("proc/meminfo", "MemTotal:        4194304 kB\nMemFree: 1 kB\nMemAvailable: 3145728 kB\n");
        for (path, text) in [machine].iter().chain(files) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let MemoryUsage { limit, used } = usage_below(root.path()).unwrap();
        assert_eq!((limit / MIB, used / MIB), expected);
    }

    #[test]
    fn without_control_group_the_machine_is_the_limit() {
        check(&[], (4096, 1024));
        check(&[("proc/self/cgroup", "0::/\n"), ("sys/fs/cgroup/memory.max", "max\n")], (4096, 1024));
    }

    #[test]
    fn lowest_limit_of_all_parent_groups_applies() {
        let version_2 = [
            ("proc/self/cgroup", "0::/pod/container\n"),
            ("sys/fs/cgroup/pod/container/memory.max", "max\n"),
            ("sys/fs/cgroup/pod/memory.max", "536870912\n"),
            ("sys/fs/cgroup/pod/memory.current", "314572800\n"),
            ("sys/fs/cgroup/pod/memory.stat", "anon 1\ninactive_file 104857600\nsock 4\n"),
        ];
        check(&version_2, (512, 200));
    }

    /// With version 1 a container sees the path on the host but only the directory of its own group.
    #[test]
    fn missing_directories_are_skipped() {
        let version_1 = [
            ("proc/self/cgroup", "5:cpu,cpuacct:/kubepods/a\n4:memory:/kubepods/a\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "268435456\n"),
            ("sys/fs/cgroup/memory/memory.usage_in_bytes", "134217728\n"),
            ("sys/fs/cgroup/memory/memory.stat", "inactive_file 5\ntotal_inactive_file 33554432\n"),
        ];
        check(&version_1, (256, 96));
    }
}
