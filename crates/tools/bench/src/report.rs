//! The report of a run, as text and as JSON.

mod rows;

use std::{fmt, time::Duration};

use hdrhistogram::Histogram;
use serde::Serialize;

pub use self::rows::write_rows;
use crate::{check::Checks, system::AcceptQueue};

/// The longest latency that can be recorded, in microseconds.
const LATENCY_MAX_US: u64 = 600_000_000;

/// A histogram of microseconds with three significant digits.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX_US, 3).expect("the bounds are valid")
}

/// Records a duration.
pub fn record(histogram: &mut Histogram<u64>, value: Duration) {
    histogram.saturating_record(u64::try_from(value.as_micros()).unwrap_or(u64::MAX).max(1));
}

/// Percentiles of a duration, in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Percentiles {
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The 99.9th percentile.
    pub p999_us: u64,
    /// The largest value.
    pub max_us: u64,
    /// The number of values.
    pub count: u64,
}

impl From<&Histogram<u64>> for Percentiles {
    fn from(histogram: &Histogram<u64>) -> Self {
        let at = |quantile| histogram.value_at_quantile(quantile);
        Self { p50_us: at(0.5), p99_us: at(0.99), p999_us: at(0.999), max_us: histogram.max(), count: histogram.len() }
    }
}

impl fmt::Display for Percentiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.count == 0 {
            return f.write_str("none measured");
        }
        let [p50, p99, p999, max] = [self.p50_us, self.p99_us, self.p999_us, self.max_us].map(show_us);
        write!(f, "p50 {p50}  p99 {p99}  p99.9 {p999}  max {max}")
    }
}

fn show_us(us: u64) -> String {
    match us {
        0..1000 => format!("{us} µs"),
        1000..1_000_000 => format!("{}.{} ms", us / 1000, us % 1000 / 100),
        _ => format!("{}.{} s", us / 1_000_000, us % 1_000_000 / 100_000),
    }
}

/// The options of the run.
#[derive(Debug, Clone, Serialize)]
pub struct Setup {
    /// The name of the scenario.
    pub scenario: &'static str,
    /// The number of sockets.
    pub sockets: usize,
    /// The number of published symbols.
    pub symbols: usize,
    /// The number of topics that each socket joins.
    pub topics_per_socket: usize,
    /// Quotes per second. `None` means as many as the server acknowledges.
    pub rate: Option<u64>,
    /// The approximate size of an update's payload, in bytes.
    pub payload: usize,
    /// The measured time in seconds, without the warm-up.
    pub seconds: f64,
}

/// The results of the publishers.
#[derive(Debug, Clone, Serialize)]
pub struct Ingest {
    /// Quotes that were sent.
    pub sent: u64,
    /// Quotes that were accepted.
    pub accepted: u64,
    /// Quotes that were rejected.
    pub rejected: u64,
    /// The reason of the first rejection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Accepted quotes per second.
    pub per_second: f64,
    /// The time from sending a batch to its acknowledgement.
    pub acknowledged: Percentiles,
    /// How late batches were sent.
    pub lateness: Percentiles,
}

/// The results of the sockets.
#[derive(Debug, Clone, Serialize)]
pub struct Delivered {
    /// The checks of all deliveries, including the warm-up.
    #[serde(flatten)]
    pub checks: Checks,
    /// The number of updates that the sockets should have received, added over all joins. Slow sockets are not included.
    pub owed: u64,
    /// The share of these updates that arrived without merging.
    pub share_unconflated: f64,
    /// Joins that did not have the newest update at the end.
    pub behind: u64,
    /// Updates that the server accepted but did not send to a socket that should have received them.
    pub missing: u64,
    /// Deliveries per second, during the measured time.
    pub per_second: f64,
    /// For each expected update of the measured time: the time from when it was due until this update or a newer one was read.
    pub coverage: Percentiles,
    /// The time from when a quote was due until its update was read.
    pub latency: Percentiles,
    /// The time from when an update was due until the last socket had it. Only for a single symbol.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_socket: Option<Percentiles>,
    /// `latency` as a curve: quantiles with their microseconds.
    pub curve: Vec<(f64, u64)>,
    /// Messages that one read of a socket returned. A server that is late sends larger batches and seems cheaper.
    pub per_read: PerRead,
    /// The size of a delivery including its frame.
    pub bytes_per_delivery: f64,
    /// Closed sockets, failed joins and invalid messages.
    pub failed: u64,
    /// The reason of the first failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The share of time that the busiest reading thread worked. Near 1, the bench is the bottleneck.
    pub reader_busy: f64,
}

/// Messages that one read of a socket returned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct PerRead {
    /// The mean.
    pub mean: f64,
    /// The median.
    pub p50: u64,
    /// The largest value.
    pub max: u64,
}

impl From<&Histogram<u64>> for PerRead {
    fn from(histogram: &Histogram<u64>) -> Self {
        if histogram.is_empty() {
            return Self::default();
        }
        Self { mean: histogram.mean(), p50: histogram.value_at_quantile(0.5), max: histogram.max() }
    }
}

/// The points of a latency curve. They are closer together at high quantiles.
pub(crate) fn curve(histogram: &Histogram<u64>) -> Vec<(f64, u64)> {
    if histogram.is_empty() {
        return Vec::new();
    }
    let low = (1..18).map(|step| f64::from(step) * 0.05);
    let high = (0..=24).map(|step| 1.0 - 0.1 * 10f64.powf(-f64::from(step) / 8.0));
    low.chain(high).map(|quantile| (quantile, histogram.value_at_quantile(quantile))).collect()
}

/// The results of closing and opening all sockets at once.
#[derive(Debug, Clone, Serialize)]
pub struct Storm {
    /// The seconds until all sockets had joined again, for each time.
    pub seconds: Vec<f64>,
    /// The CPU time of the server for closing and opening a connection and its joins, in microseconds, for each time.
    pub server_cpu_us_per_socket: Vec<f64>,
    /// Connections that this machine rejected because accept queues were full, for all times together.
    pub accept_queue: AcceptQueue,
}

/// The results of the sockets that stopped reading.
#[derive(Debug, Clone, Serialize)]
pub struct Slow {
    /// The number of slow sockets.
    pub sockets: usize,
    /// How long they did not read.
    pub stalled_seconds: f64,
    /// Sockets that the server closed.
    pub cut: u64,
    /// The reason of the first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The checks of their deliveries, before and after the stall.
    #[serde(flatten)]
    pub checks: Checks,
    /// Updates that were merged into newer ones.
    pub conflated: u64,
    /// Largest number of bytes in the kernel's send buffer of one of these sockets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kernel_bytes_max: Option<u64>,
    /// The latency of the other sockets before the stall.
    pub others_before: Percentiles,
    /// The peak resident memory of the server, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rss_peak: Option<u64>,
    /// The increase of the resident memory per slow socket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rss_per_slow_socket: Option<u64>,
    /// The configured limit of the server for a socket that does not read.
    pub bound_per_socket: u64,
}

/// The results of a cluster. Quotes are published at the first node and read at all nodes.
#[derive(Debug, Clone, Serialize)]
pub struct Mesh {
    /// The nodes, the publishing one first.
    pub nodes: Vec<MeshNode>,
    /// Whether the publishing node owns all symbols.
    pub owned: bool,
    /// The results of the sockets at the publishing node. `delivered` of the report contains those of the other nodes.
    pub here: Delivered,
    /// The difference of the median latency between the other nodes and the publishing node.
    pub more_p50_us: i64,
    /// The difference of the 99th percentile.
    pub more_p99_us: i64,
}

/// A node of a cluster.
#[derive(Debug, Clone, Serialize)]
pub struct MeshNode {
    /// The address for its sockets.
    pub address: String,
    /// The process id, if the process is on this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// CPU seconds (user and system) during the measured time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_seconds: Option<f64>,
}

/// The resources of the server. For a cluster, the resources of all nodes together.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Server {
    /// The process id, if the process is on this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// CPU time divided by the measured time. 1 is one full core.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cores: Option<f64>,
    /// CPU seconds (user and system) during the measured time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_seconds: Option<f64>,
    /// Deliveries per CPU second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries_per_cpu_second: Option<f64>,
    /// Quotes per CPU second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quotes_per_cpu_second: Option<f64>,
    /// Resident memory before the sockets were opened, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rss_before: Option<u64>,
    /// Resident memory at the end with open sockets, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rss_after: Option<u64>,
    /// Resident memory per socket, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rss_per_socket: Option<u64>,
    /// The coverage lag during the measured time, as measured by the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<ServerLag>,
}

/// Quantiles of a Prometheus histogram in seconds. Each value is the upper bound of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct ServerLag {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    /// The number of values.
    pub count: u64,
}

/// The results of opening the sockets.
#[derive(Debug, Clone, Serialize)]
pub struct Opening {
    /// The seconds until all sockets were open and had joined.
    pub seconds: f64,
    /// Sockets per second.
    pub per_second: f64,
    /// The CPU time of the server for one connection and its joins, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_cpu_us_per_socket: Option<f64>,
    /// Connections that this machine rejected because accept queues were full.
    pub accept_queue: AcceptQueue,
}

/// The result of a run.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The options of the run.
    pub setup: Setup,
    /// The results of opening the sockets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opening: Option<Opening>,
    /// The results of closing and opening all sockets at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storm: Option<Storm>,
    /// The results of the publishers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingest: Option<Ingest>,
    /// The results of the sockets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivered: Option<Delivered>,
    /// The results of the slow sockets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow: Option<Slow>,
    /// The results of a cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh: Option<Mesh>,
    /// The resources of the server.
    pub server: Server,
}

impl Report {
    /// Whether all checks passed: no update was lost or out of order, no quote was rejected, and no socket was closed.
    #[must_use]
    pub fn clean(&self) -> bool {
        let mut delivered = self.delivered.iter().chain(self.mesh.as_ref().map(|mesh| &mesh.here));
        delivered.all(|seen| seen.checks.clean() && seen.behind == 0 && seen.missing == 0 && seen.failed == 0)
            && self.ingest.as_ref().is_none_or(|ingest| ingest.rejected == 0 && ingest.accepted == ingest.sent)
            && self.slow.as_ref().is_none_or(|slow| slow.checks.clean())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_shown_in_suitable_units() {
        let mut histogram = histogram();
        for micros in [10, 1_500, 2_500_000] {
            record(&mut histogram, Duration::from_micros(micros));
        }
        let percentiles = Percentiles::from(&histogram);
        assert_eq!(percentiles.count, 3);
        assert!(percentiles.to_string().starts_with("p50 1.5 ms  p99 2.5 s"), "{percentiles}");
        assert_eq!(Percentiles::default().to_string(), "none measured");
    }
}
