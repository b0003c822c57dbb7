//! Finds the clients that read too slowly.

use std::time::Duration;

use serde_json::Value;
use tickwire_workers::survey::{SocketOrder, SocketQuery};

use super::{Observer, Row};

/// A client is slow if it has accepted no data for this long, or if this much waits for it. Healthy clients block for moments after a burst.
const BLOCKED_MIN: Duration = Duration::from_secs(1);
const WAITING_BYTES_MIN: u64 = 256 * 1024;

/// How many slow clients a node counts.
const COUNTED_MAX: usize = 100;

/// How long the workers may take to count. The row of a node must not wait for a worker that hangs.
const COUNT_TIMEOUT: Duration = Duration::from_millis(300);

fn is_slow(blocked: Option<Duration>, waiting_bytes: u64) -> bool {
    blocked.is_some_and(|blocked| blocked >= BLOCKED_MIN || waiting_bytes >= WAITING_BYTES_MIN)
}

/// Gives the row of a socket the state `slow` if its client is. The row may come from a node of an older version.
pub(crate) fn mark_slow(socket: &mut Row) {
    let blocked = socket.get("blocked_s").and_then(Value::as_f64);
    let blocked = blocked.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let waiting_bytes = socket.get("waiting_bytes").and_then(Value::as_u64).unwrap_or_default();
    let state = if is_slow(blocked, waiting_bytes) { "slow" } else { "ok" };
    socket.insert("state".to_owned(), state.into());
}

impl Observer {
    /// The problem of a node that has slow clients.
    pub(super) async fn slow_clients(&self) -> Option<String> {
        let query = SocketQuery { order: SocketOrder::Blocked, limit: COUNTED_MAX, ..SocketQuery::default() };
        let sockets = tokio::time::timeout(COUNT_TIMEOUT, self.workers.pool().sockets(query)).await.ok()?;
        let count = sockets.iter().filter(|socket| is_slow(socket.blocked, socket.waiting_bytes as u64)).count();
        let clients = match count {
            0 => return None,
            1 => "1 client reads".to_owned(),
            COUNTED_MAX.. => format!("{COUNTED_MAX} or more clients read"),
            _ => format!("{count} clients read"),
        };
        Some(format!("{clients} too slowly; see the list of sockets"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
