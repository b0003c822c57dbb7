//! Measures the server: CPU time and memory from the operating system, and the lag from its metrics.

use std::{iter::Sum, net::SocketAddr};

use crate::{BenchError, admin, report::ServerLag, system};

/// The histogram of the coverage lag in the metrics.
const LAG_BUCKET: &str = "tickwire_delivery_lag_seconds_bucket{";

/// The sources of the measurements.
#[derive(Debug, Clone)]
pub struct Probe {
    pid: Option<u32>,
    /// The processes of further nodes. `None` for a node that is not on this machine.
    other_pids: Vec<Option<u32>>,
    /// The URL of the metrics and an HTTP client, if the server has an admin port.
    metrics: Option<(String, reqwest::Client)>,
}

/// The measurements at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    pub(crate) cpu_seconds: Option<f64>,
    pub(crate) rss: Option<u64>,
    /// Cumulative counts with their upper bounds.
    lag: Vec<(f64, u64)>,
}

impl Probe {
    /// Measures the process `pid`, and the metrics of an admin port. By default, the process is the one that listens at the address of the
    /// sockets.
    ///
    /// # Errors
    /// If the process `pid` does not exist.
    pub fn new(pid: Option<u32>, listens: SocketAddr, admin: Option<&str>) -> Result<Self, BenchError> {
        let metrics = admin.map(|admin| {
            let client = admin::http_client(admin).map_err(|error| {
                BenchError::Option(format!(
                    "--admin {admin}: cannot verify its certificate: {}; install the package ca-certificates, or give an http:// address",
                    std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string)
                ))
            })?;
            Ok::<_, BenchError>((format!("{}/metrics", admin.trim_end_matches('/')), client))
        });
        if let Some(pid) = pid.filter(|pid| system::rss(*pid).is_none()) {
            return Err(BenchError::Option(format!(
                "there is no process {pid} on this machine; leave --pid out to find the process by its port"
            )));
        }
        let pid = pid.or_else(|| system::listener(listens));
        Ok(Self { pid, other_pids: Vec::new(), metrics: metrics.transpose()? })
    }

    /// Adds the CPU time and memory of the processes that listen at these addresses. If one of them is not found, both are unknown.
    pub(crate) fn with_other_nodes(self, addresses: &[SocketAddr]) -> Self {
        Self { other_pids: addresses.iter().copied().map(system::listener).collect(), ..self }
    }

    fn plus_other_nodes<T: Sum>(&self, first: Option<T>, read: fn(u32) -> Option<T>) -> Option<T> {
        self.other_pids.iter().map(|pid| read((*pid)?)).chain([first]).sum()
    }

    /// Takes a sample. Values that cannot be read are `None`.
    pub(crate) async fn sample(&self) -> Sample {
        let page = match &self.metrics {
            Some((page, client)) => match client.get(page).send().await {
                Ok(response) => response.text().await.unwrap_or_default(),
                Err(_) => String::new(),
            },
            None => String::new(),
        };
        let mut sample = read_metrics(&page);
        if let Some(pid) = self.pid {
            sample.cpu_seconds = system::cpu_seconds(pid).or(sample.cpu_seconds);
            sample.rss = system::rss(pid).or(sample.rss);
        }
        sample.cpu_seconds = self.plus_other_nodes(sample.cpu_seconds, system::cpu_seconds);
        sample.rss = self.plus_other_nodes(sample.rss, system::rss);
        sample
    }

    /// The resident memory at the moment, from the operating system.
    pub fn rss(&self) -> Option<u64> {
        self.plus_other_nodes(system::rss(self.pid?), system::rss)
    }

    /// The process whose CPU time is read.
    pub fn pid(&self) -> Option<u32> {
        self.pid
    }
}

fn read_metrics(page: &str) -> Sample {
    let mut sample = Sample::default();
    for line in page.lines() {
        let Some((name, value)) = line.rsplit_once(' ') else { continue };
        match name {
            "process_cpu_seconds_total" => sample.cpu_seconds = value.parse().ok(),
            "process_resident_memory_bytes" => sample.rss = value.parse::<f64>().ok().map(whole),
            _ => sample.lag.extend(bucket(name, value)),
        }
    }
    sample
}

/// Parses a line such as `name{le="0.005"} 17`.
fn bucket(name: &str, value: &str) -> Option<(f64, u64)> {
    let bound = name.strip_prefix(LAG_BUCKET)?.strip_prefix("le=\"")?.strip_suffix("\"}")?;
    Some((bound.parse().ok()?, value.parse().ok()?))
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "an integer that is written as a float")]
fn whole(value: f64) -> u64 {
    value as u64
}

impl Sample {
    /// CPU seconds since an earlier sample.
    pub(crate) fn cpu_since(&self, earlier: &Self) -> Option<f64> {
        Some(self.cpu_seconds? - earlier.cpu_seconds?)
    }

    /// The lag of deliveries since an earlier sample.
    pub(crate) fn lag_since(&self, earlier: &Self) -> Option<ServerLag> {
        let buckets: Vec<(f64, u64)> = self
            .lag
            .iter()
            .map(|&(bound, count)| {
                let before = earlier.lag.iter().find(|(other, _)| other.to_bits() == bound.to_bits());
                (bound, count - before.map_or(0, |(_, count)| *count).min(count))
            })
            .collect();
        let count = buckets.last()?.1;
        if count == 0 {
            return None;
        }
        let at = |per_mille: u64| {
            let rank = (count * per_mille).div_ceil(1000);
            buckets.iter().find(|(_, below)| *below >= rank).map_or(f64::INFINITY, |(bound, _)| *bound)
        };
        Some(ServerLag { p50: at(500), p99: at(990), p999: at(999), count })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_the_sum_of_all_nodes_or_unknown() {
        let probe = |other_pids| Probe { pid: None, other_pids, metrics: None };
        let read = |pid| Some(u64::from(pid));
        assert_eq!(probe(vec![Some(20), Some(300)]).plus_other_nodes(Some(1), read), Some(321));
        assert_eq!(probe(vec![Some(20), None]).plus_other_nodes(Some(1), read), None);
    }

    #[test]
    fn lag_is_computed_from_the_difference_of_two_samples() {
        let page = |counts: [u64; 3]| {
            let [a, b, c] = counts;
            read_metrics(&format!(
                "# TYPE x histogram\nprocess_cpu_seconds_total 1.5\nprocess_resident_memory_bytes 4096\n\
                 {LAG_BUCKET}le=\"0.001\"}} {a}\n{LAG_BUCKET}le=\"0.05\"}} {b}\n{LAG_BUCKET}le=\"+Inf\"}} {c}\n"
            ))
        };
        let (before, after) = (page([10, 10, 10]), page([70, 110, 110]));
        assert_eq!((after.cpu_seconds, after.rss), (Some(1.5), Some(4096)));
        let lag = after.lag_since(&before).unwrap();
        assert_eq!(lag, ServerLag { p50: 0.001, p99: 0.05, p999: 0.05, count: 100 });
        assert_eq!(before.lag_since(&before), None);
    }
}
