//! The memory of a node for devices that are logged in, and then also observe their commands.

use std::{
    fmt,
    time::{Duration, Instant},
};

use serde::Serialize;
use tickwire_bench::{
    BenchError,
    parts::{pause, write_rows},
};

use super::{Gateway, commands_of, endpoint::Endpoint, names};

/// Each client needs two of the 65,536 message ids of its socket.
const CLIENTS_PER_SOCKET: usize = 10_000;

/// How often idle clients look for pings.
const PING_CHECK: Duration = Duration::from_millis(10);

/// The result of [`idle`]. Memory is resident memory in bytes.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct IdleReport {
    /// The clients that have logged in and observe.
    pub(crate) clients: usize,
    /// The memory of the node before the first login.
    pub(crate) rss_before: u64,
    /// Its growth for a client that is logged in.
    pub(crate) bytes_per_login: u64,
    /// Its growth for a client that also observes its commands, including the login.
    pub(crate) bytes_per_observer: u64,
}

/// Logs devices in, and then lets them observe. The memory is read when the node has been left alone for `rest` after each step.
///
/// # Errors
/// If the node cannot be reached, refuses a request, or is not on this machine.
pub(crate) fn idle(gateway: &Gateway<'_>, clients: usize, rest: Duration) -> Result<IdleReport, BenchError> {
    if clients == 0 {
        return Err(BenchError::Option("--clients must be at least 1".to_owned()));
    }
    let probe = gateway.probe()?;
    let unknown = || format!("no process of this machine listens at {}; start a node, or give --pid", gateway.address);
    let rss = || probe.rss().ok_or_else(|| BenchError::Option(unknown()));
    let rss_before = rss()?;
    let growth = || rss().map(|rss| rss.saturating_sub(rss_before) / clients as u64);

    let devices = names("device", clients);
    let mut endpoints = Vec::new();
    let mut logins = Vec::new();
    for devices in devices.chunks(CLIENTS_PER_SOCKET) {
        let mut endpoint = Endpoint::open(gateway.address)?;
        logins.push(endpoint.log_in(gateway, devices)?);
        endpoints.push(endpoint);
    }
    answer_pings(&mut endpoints, rest)?;
    let bytes_per_login = growth()?;

    for ((endpoint, logins), devices) in endpoints.iter_mut().zip(&logins).zip(devices.chunks(CLIENTS_PER_SOCKET)) {
        endpoint.observe(logins, devices, commands_of)?;
    }
    answer_pings(&mut endpoints, rest)?;
    Ok(IdleReport { clients, rss_before, bytes_per_login, bytes_per_observer: growth()? })
}

fn answer_pings(endpoints: &mut [Endpoint], time: Duration) -> Result<(), BenchError> {
    let start = Instant::now();
    while start.elapsed() < time {
        for endpoint in &mut *endpoints {
            while endpoint.try_receive()?.is_some() {}
        }
        pause(PING_CHECK);
    }
    Ok(())
}

impl fmt::Display for IdleReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = [
            ("coap idle", format!("{} clients", self.clients)),
            ("server memory", format!("{} KiB before", self.rss_before / 1024)),
            ("logged in", format!("{} bytes per client", self.bytes_per_login)),
            ("and observing", format!("{} bytes per client", self.bytes_per_observer)),
        ];
        write_rows(f, &rows)
    }
}
