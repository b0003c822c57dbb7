//! Finds the clients that read too slowly.

use std::time::{Duration, Instant};

use ::metrics::gauge;
use serde_json::{Value, json};
use tickwire_runtime::metrics;
use tickwire_workers::Recipient;

use super::{
    AdminState, Row,
    rows::{row, seconds},
};

/// A socket is slow if it has accepted no data for this long, or if this much waits for it. Healthy clients block for
/// moments after a burst.
const BLOCKED_MIN: Duration = Duration::from_secs(1);
const WAITING_BYTES_MIN: u64 = 256 * 1024;

fn is_slow(blocked: Option<Duration>, waiting_bytes: u64) -> bool {
    blocked.is_some_and(|blocked| blocked >= BLOCKED_MIN || waiting_bytes >= WAITING_BYTES_MIN)
}

/// Adds the column `state` to a socket's row, which is `slow` or `ok`.
pub(crate) fn mark_slow(socket: &mut Row) {
    let blocked = socket.get("blocked_s").and_then(Value::as_f64);
    let blocked = blocked.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let waiting_bytes = socket.get("waiting_bytes").and_then(Value::as_u64).unwrap_or_default();
    let state = if is_slow(blocked, waiting_bytes) { "slow" } else { "ok" };
    socket.insert("state".to_owned(), state.into());
}

impl AdminState {
    /// The problem of a node that has late clients.
    pub(super) fn slow_clients(&self) -> Option<String> {
        let late = self.late_clients();
        let lag = late.iter().map(|(_, lag)| lag.as_secs()).max()?;
        let clients = match late.len() {
            1 => "1 client reads".to_owned(),
            count => format!("{count} clients read"),
        };
        Some(format!("{clients} too slowly, up to {lag} s behind; see the list of late clients"))
    }

    pub(super) fn late_rows(&self) -> Vec<Row> {
        let late_row = |(Recipient { transport, is_watchlist, address, user, .. }, lag)| {
            row(json!({
                "address": address,
                "user": user.as_deref(),
                "lag_s": seconds(lag),
                "transport": transport,
                "reads": if is_watchlist { "watchlist" } else { "topics" },
            }))
        };
        self.late_clients().into_iter().map(late_row).collect()
    }

    pub(super) fn sample_late_clients(&self) {
        let late = self.late_clients();
        for transport in ["socket", "sse", "grpc"] {
            let lags = late.iter().filter(|(client, _)| client.transport == transport).map(|(_, lag)| *lag);
            gauge!(metrics::CLIENTS_LATE, "transport" => transport).set(lags.clone().count() as f64);
            gauge!(metrics::CLIENT_LAG, "transport" => transport).set(lags.max().unwrap_or_default());
        }
    }

    fn late_clients(&self) -> Vec<(Recipient, Duration)> {
        self.workers.pool().backlogs().late(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_is_slow_if_it_blocks_for_long_or_with_much_data() {
        for (socket, state) in [
            (json!({"waiting_bytes": 0}), "ok"),
            (json!({"waiting_bytes": 900_000}), "ok"),
            (json!({"waiting_bytes": 500, "blocked_s": 0.02}), "ok"),
            (json!({"waiting_bytes": 500, "blocked_s": 1}), "slow"),
            (json!({"waiting_bytes": 900_000, "blocked_s": 0.02}), "slow"),
        ] {
            let mut row: Row = serde_json::from_value(socket.clone()).unwrap();
            mark_slow(&mut row);
            assert_eq!(row["state"], state, "{socket}");
        }
    }
}
