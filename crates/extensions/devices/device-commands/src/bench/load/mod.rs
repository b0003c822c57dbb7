//! Measures the CoAP gateway over UDP: forwarded messages, idle clients, and commands.
//!
//! Many clients share a socket. The bench often shares its machine with the node, and one socket is the cheapest to read.

mod bare_loop;
mod commands;
mod endpoint;
mod idle;
mod messages;

use std::{fmt, net::SocketAddr, time::Duration};

use tickwire_bench::{
    BenchError,
    parts::{Probe, Schedule, Symbols, unix_us},
};

pub(crate) use self::{
    commands::{CommandPort, commands},
    idle::idle,
    messages::{Cores, messages},
};

/// The most messages or commands in a run. The bench remembers each of them.
const TOTAL_MAX: u64 = 1 << 30;

/// The CoAP port of a node.
pub(crate) struct Gateway<'a> {
    /// The address of `listen.coap`.
    pub(crate) address: SocketAddr,
    /// The process of the node. By default, it is found by the address.
    pub(crate) pid: Option<u32>,
    /// Signs the token of a user, with the right to send to all users.
    pub(crate) sign: &'a dyn Fn(&str) -> Result<String, BenchError>,
}

/// A constant rate of messages or commands, which go to their receivers in turn.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traffic {
    /// The number of users or devices that receive.
    pub(crate) receivers: usize,
    /// Messages or commands per second, for all receivers together.
    pub(crate) rate: u64,
    /// The time before the measurement.
    pub(crate) warm_up: Duration,
    /// The measured time.
    pub(crate) duration: Duration,
}

impl Gateway<'_> {
    fn probe(&self) -> Result<Probe, BenchError> {
        Probe::new(self.pid, self.address, None)
    }
}

impl fmt::Debug for Gateway<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("address", &self.address).field("pid", &self.pid).finish_non_exhaustive()
    }
}

impl Traffic {
    /// The schedule of the whole run. Its symbols are the receivers.
    fn schedule(&self) -> Result<Schedule, BenchError> {
        let total = self.count_in(self.warm_up.saturating_add(self.duration));
        if self.receivers == 0 || self.count_in(self.duration) == 0 || total > TOTAL_MAX {
            return Err(BenchError::Option(format!(
                "the load needs a receiver, and --rate and --for must give 1 to {TOTAL_MAX} messages"
            )));
        }
        let symbols = Symbols::split(self.receivers as u64, 1)[0];
        Ok(Schedule { start_us: 0, rate: self.rate, together: 1, symbols, total })
    }

    fn count_in(&self, time: Duration) -> u64 {
        u64::try_from(time.as_micros().saturating_mul(self.rate.into()) / 1_000_000).unwrap_or(u64::MAX)
    }
}

/// Names of the same length. They differ from run to run, because the sessions of an earlier run may still have messages.
fn names(role: &str, count: usize) -> Vec<String> {
    let run = unix_us() & 0xffff;
    (0..count).map(|number| format!("{role}-{run:04x}-{number:06}")).collect()
}

/// The filter for the commands of a device.
fn commands_of(device: &str) -> String {
    format!("device/{device}/commands/#")
}

/// The payload of a message or a command: its number as a JSON string of a fixed length.
fn payload(number: u64) -> String {
    format!("\"{number:0DIGITS$}\"")
}

const DIGITS: usize = 16;

/// Where the digits of a [`payload`] begin in some bytes that end with it. The node may have put it into an object.
fn digits_at(bytes: &[u8]) -> Option<usize> {
    memchr::memrchr(b'"', bytes)?.checked_sub(DIGITS)
}

/// The number of the [`payload`] at the end of some bytes.
fn number_in(bytes: &[u8]) -> Option<usize> {
    std::str::from_utf8(&bytes[digits_at(bytes)?..][..DIGITS]).ok()?.parse().ok()
}

/// Divides a figure among some messages. `None` if there are none.
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
fn per(figure: f64, count: u64) -> Option<f64> {
    (count > 0).then(|| figure / count as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_is_found_in_a_payload_and_in_the_message_to_a_user() {
        assert_eq!(number_in(payload(17).as_bytes()), Some(17));
        assert_eq!(number_in(format!(r#"{{"from":"ann","payload":{}}}"#, payload(0)).as_bytes()), Some(0));
        assert_eq!(number_in(br#"{"from":"ann","payload":"hello"}"#), None);
        assert_eq!(number_in(b""), None);
    }
}
