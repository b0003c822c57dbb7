//! Reads data of the operating system: CPU time and memory of a process, full accept queues, and unsent bytes of sockets.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use serde::Serialize;

/// User and system time of all threads of a process (proc(5), `/proc/pid/stat`, fields 14 and 15).
pub fn cpu_seconds(pid: u32) -> Option<f64> {
    cpu_seconds_in(&format!("/proc/{pid}/stat"))
}

/// The same for one thread of this process.
pub fn thread_cpu_seconds(thread: rustix::thread::Pid) -> Option<f64> {
    cpu_seconds_in(&format!("/proc/self/task/{}/stat", thread.as_raw_nonzero()))
}

fn cpu_seconds_in(path: &str) -> Option<f64> {
    let ticks = cpu_ticks(&fs::read_to_string(path).ok()?)?;
    #[expect(clippy::cast_precision_loss, reason = "the ticks of many years can be represented")]
    Some(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

fn cpu_ticks(stat: &str) -> Option<u64> {
    // The second field is the command in parentheses. It can contain spaces and parentheses.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

/// Resident memory of a process in bytes (proc(5), `/proc/pid/statm`, field 2).
pub(crate) fn rss(pid: u32) -> Option<u64> {
    let statm = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?;
    let pages: u64 = statm.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// Connections that the kernel rejected because an accept queue was full, since the machine started and for all ports together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct AcceptQueue {
    /// `TcpExt: ListenOverflows`: the accept queue was full.
    pub overflows: u64,
    /// `TcpExt: ListenDrops`: the accept queue was full, or the connection was dropped for another reason.
    pub drops: u64,
}

impl AcceptQueue {
    /// The current counters. They are 0 if they cannot be read.
    pub(crate) fn now() -> Self {
        fs::read_to_string("/proc/net/netstat").ok().and_then(|text| Self::read(&text)).unwrap_or_default()
    }

    /// Parses two lines that start with `TcpExt:`. The first one has the names and the second one the values.
    fn read(text: &str) -> Option<Self> {
        let mut lines = text.lines().filter_map(|line| line.strip_prefix("TcpExt:"));
        let (names, values) = (lines.next()?, lines.next()?);
        let value = |wanted: &str| {
            let mut both = names.split_ascii_whitespace().zip(values.split_ascii_whitespace());
            both.find(|(name, _)| *name == wanted)?.1.parse().ok()
        };
        Some(Self { overflows: value("ListenOverflows")?, drops: value("ListenDrops")? })
    }

    /// The difference from an earlier sample.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            overflows: self.overflows.saturating_sub(earlier.overflows),
            drops: self.drops.saturating_sub(earlier.drops),
        }
    }
}

/// The process that listens at a local address, if it can be found.
pub(crate) fn listener(address: SocketAddr) -> Option<u32> {
    const LISTEN: &str = "0A";
    let local = match address.ip() {
        IpAddr::V4(ip) => ip.is_loopback(),
        IpAddr::V6(ip) => ip.is_loopback(),
    };
    let inode = ["/proc/net/tcp", "/proc/net/tcp6"].iter().filter(|_| local).find_map(|path| {
        let text = fs::read_to_string(path).ok()?;
        text.lines()
            .filter_map(Row::read)
            .find(|row| row.port == address.port() && row.state == LISTEN)?
            .inode
            .parse::<u64>()
            .ok()
    })?;
    let socket = format!("socket:[{inode}]");
    let own = std::process::id();
    let pids = fs::read_dir("/proc").ok()?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    pids.filter(|pid| *pid != own).find(|pid| holds(*pid, &socket))
}

fn holds(pid: u32, socket: &str) -> bool {
    let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    files.flatten().any(|file| fs::read_link(file.path()).is_ok_and(|target| target == Path::new(socket)))
}

/// Largest number of unacknowledged bytes of a connection at this port. The kernel keeps them in its send buffer.
pub(crate) fn unsent_max(port: u16) -> Option<u64> {
    let text = fs::read_to_string("/proc/net/tcp").ok()?;
    text.lines().filter_map(Row::read).filter(|row| row.port == port).map(|row| row.queued).max()
}

/// A line of `/proc/net/tcp`: `sl local_address rem_address st tx_queue:rx_queue tr:tm->when retrnsmt uid timeout inode`.
struct Row<'a> {
    port: u16,
    state: &'a str,
    queued: u64,
    inode: &'a str,
}

impl<'a> Row<'a> {
    fn read(line: &'a str) -> Option<Self> {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let (_, port) = fields.next()?.rsplit_once(':')?;
        let state = fields.nth(1)?;
        let (queued, _) = fields.next()?.split_once(':')?;
        let inode = fields.nth(4)?;
        Some(Self {
            port: u16::from_str_radix(port, 16).ok()?,
            state,
            queued: u64::from_str_radix(queued, 16).ok()?,
            inode,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_read_after_any_command_name() {
        let stat = "77 (a) b (c)) S 1 77 77 0 -1 4194560 1 2 3 4 250 50 0 0 20 0 9 0 1 2 3";
        assert_eq!(cpu_ticks(stat), Some(300));
        assert!(rss(std::process::id()).is_some_and(|bytes| bytes > 100_000));
    }

    #[test]
    fn accept_queue_counters_are_found_by_name() {
        let text = "TcpExt: SyncookiesSent ListenOverflows ListenDrops Other\nTcpExt: 1 22 33 4\nIpExt: InNoRoutes\nIpExt: 0\n";
        assert_eq!(AcceptQueue::read(text), Some(AcceptQueue { overflows: 22, drops: 33 }));
        assert_eq!(AcceptQueue::read("TcpExt: A\n"), None);
    }

    #[test]
    fn line_of_proc_net_tcp_is_parsed() {
        let line =
            "   1: 0100007F:3908 0200007F:9C40 01 0000F00D:00000000 01:00000014 00000000  1000        0 123456 1 0 20";
        let row = Row::read(line).unwrap();
        assert_eq!((row.port, row.state, row.queued, row.inode), (14_600, "01", 0xf00d, "123456"));
        assert!(Row::read("  sl  local_address rem_address   st tx_queue").is_none());
    }
}
