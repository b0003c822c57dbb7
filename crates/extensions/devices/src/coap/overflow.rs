//! Counts the datagrams that the kernel has dropped because the receive buffer of a socket was full.

use std::{
    fs,
    net::SocketAddr,
    os::fd::AsFd,
    time::{Duration, Instant},
};

use tickwire_coap::metrics::dropped;
use tickwire_runtime::telemetry;

/// Reading the counter makes the kernel list all UDP sockets, so it is read at most this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The drops of one socket. Only Linux reports them.
#[derive(Debug, Default)]
pub(super) struct Overflow {
    check_at: Option<Instant>,
    counted: usize,
}

impl Overflow {
    /// Many datagrams were waiting, so the buffer may have been full.
    pub(super) fn note_backlog(&mut self) {
        self.check_at.get_or_insert_with(|| Instant::now() + CHECK_INTERVAL);
    }

    /// Counts and logs the new drops, if a check is due.
    pub(super) fn check(&mut self, socket: impl AsFd, address: SocketAddr) {
        if self.check_at.take_if(|at| Instant::now() >= *at).is_none() {
            return;
        }
        let Ok(status) = rustix::fs::fstat(socket) else { return };
        let table = fs::read_to_string(if address.is_ipv4() { "/proc/net/udp" } else { "/proc/net/udp6" });
        let Some(total) = drops_in(&table.unwrap_or_default(), &status.st_ino.to_string()) else { return };
        let count = total.saturating_sub(std::mem::replace(&mut self.counted, total));
        if count > 0 {
            dropped("receive_full", count);
            let what = "CoAP datagrams arrive faster than the node reads them, and the system drops some";
            telemetry::warn("receive_full", what, &format_args!("{address}: {count} datagrams"));
        }
    }
}

/// The column `drops` of the socket with this inode.
fn drops_in(table: &str, inode: &str) -> Option<usize> {
    const INODE: usize = 9;
    const DROPS: usize = 12;
    let row = table.lines().find(|row| row.split_whitespace().nth(INODE) == Some(inode))?;
    row.split_whitespace().nth(DROPS)?.parse().ok()
}
