//! The rows of this node.

use std::time::Duration;

use serde_json::{Value, json};
use tickwire_pubsub::MemberState;
use tickwire_runtime::{memory, metrics, telemetry, telemetry::Counters};
use tickwire_workers::survey::{ClientReport, ClosedSocket, SocketNumber, SocketReport, TopicReport, UserReport};

use super::{
    AdminState, Row, ViewQuery,
    memory::MemoryPart,
    rates::Rates,
    sort,
    table::{matches, number},
    venues::venue_rows,
};
use crate::protocols::feeds::NodeFeedStatus;

impl AdminState {
    /// The first rows of a view. `None` if this node has no such view.
    pub(super) async fn rows(&self, query: &ViewQuery) -> Option<Vec<Row>> {
        let view = self.views().find(|view| view.name == query.view)?;
        let mut rows = match view.name {
            "sockets" => self.workers.pool().sockets(query.for_sockets()).await.iter().map(socket_row).collect(),
            "topics" => self.workers.pool().topics(query.for_topics()).await.iter().map(topic_row).collect(),
            "users" => self.workers.users(query.for_users()).await.into_iter().map(user_row).collect(),
            "memory" => self.memory_parts().into_iter().map(memory_row).collect(),
            "nodes" => vec![self.node_row().await],
            "closed" => self.workers.pool().closed_sockets().iter().map(closed_row).collect(),
            "late" => self.late_rows(),
            "threads" => self.rates().await.threads().into_iter().map(thread_row).collect(),
            "queues" => self.queue_rows(),
            "feeds" => self.feeds.status().iter().map(feed_row).collect(),
            "streams" => self.feeds.venues.all().iter().flat_map(|feed| venue_rows(feed)).collect(),
            _ => Vec::new(),
        };
        for extension in &self.extensions {
            rows.extend(extension.rows(query).await);
        }
        // For these long lists, the workers and extensions have already filtered, sorted and limited their rows.
        if !matches!(view.name, "sockets" | "topics" | "users") {
            rows.retain(|row| matches(row, &query.filter));
            sort(&mut rows, &query.sort, query.reverse);
            rows.truncate(query.limit);
        }
        Some(rows)
    }

    async fn node_row(&self) -> Row {
        let rates = self.rates().await;
        let cpu: f64 = rates.threads().iter().map(|(.., percent)| percent).sum();
        let memory = memory::usage();
        let lag = |fraction| rates.lag(fraction).map(|lag| number(lag.as_secs_f64() * 1000.0));
        let refused =
            [metrics::REFUSED, tickwire_channels::metrics::JOINS_REFUSED, tickwire_channels::metrics::MESSAGES_REFUSED];
        let mut problems: Vec<_> = self
            .checks()
            .into_iter()
            .filter_map(|check| Some(format!("{}: {}", check.name, check.problem.or(check.note)?)))
            .collect();
        problems.extend(self.slow_clients());
        let mut columns = row(json!({
            "admin": self.admin,
            "state": self.lifecycle.health.is_draining().then_some(MemberState::Draining.as_str()),
            "cpu_percent": cpu.round(),
            "memory_bytes": telemetry::resident_bytes(),
            "memory_limit_bytes": memory.map(|memory| memory.limit),
            "sockets": self.workers.connections() + self.extensions.iter().map(|it| it.connections()).sum::<usize>(),
            "joins": self.workers.joins(),
            "symbols": self.market.symbols(),
            "quotes_per_second": rates.per_second("tickwire_quotes_ingested_total"),
            "messages_per_second": rates.per_second(tickwire_channels::metrics::DELIVERIES),
            "merged_per_second": rates.per_second(tickwire_pubsub::metrics::CONFLATED),
            "refused_per_second": refused.iter().map(|name| rates.per_second(name)).sum::<f64>(),
            "lag_p50_ms": lag(0.5),
            "lag_p99_ms": lag(0.99),
            "uptime_s": self.lifecycle.started_at.elapsed().as_secs(),
            "program": self.program_version,
            "problems": problems,
        }));
        columns.extend(self.overview_columns(&rates));
        columns
    }

    /// What the overview of the admin page needs to know about a node, besides its load and its checks.
    fn overview_columns(&self, rates: &Rates) -> Row {
        row(json!({
            "memory_used_bytes": rates.gauge(metrics::MEMORY_USED),
            "symbols_live": rates.gauge("tickwire_symbols_live"),
            "symbols_closed": rates.gauge(metrics::SYMBOLS_CLOSED),
            "symbols_unreachable": rates.gauge("tickwire_symbols_unreachable"),
            "rejected_per_second": rates.per_second("tickwire_quotes_rejected_total"),
            "watchlist_rows": rates.gauge(metrics::WATCHLIST_ROWS),
            "watchlist_rows_per_second": rates.per_second(metrics::WATCHLIST_ROWS_SENT),
            "has_store": self.persistence.is_configured(),
            "store_lag_s": rates.gauge(metrics::STORE_LAG),
            "store_bytes": rates.gauge(metrics::STORE_BYTES),
            "store_bytes_max": rates.gauge(metrics::STORE_BYTES_MAX),
            "history_missing": self.persistence.lately_missing_nodes(),
        }))
    }

    fn queue_rows(&self) -> Vec<Row> {
        let counters = Counters::new(self.metrics());
        let capacities: Vec<_> = counters.labelled(tickwire_pubsub::metrics::QUEUE_CAPACITY).collect();
        let queue = |(labels, depth): (&str, f64)| {
            let capacity = capacities.iter().find(|(other, _)| *other == labels).map(|(_, capacity)| *capacity);
            let full = capacity.filter(|capacity| *capacity > 0.0).map(|capacity| (100.0 * depth / capacity).round());
            row(json!({
                "queue": Counters::values(labels),
                "depth": number(depth),
                "capacity": capacity.map(number),
                "full_percent": full.map(number),
            }))
        };
        counters.labelled(tickwire_pubsub::metrics::QUEUE_DEPTH).map(queue).collect()
    }
}

/// A row without the columns that are `null`.
pub fn row(columns: Value) -> Row {
    match columns {
        Value::Object(mut row) => {
            row.retain(|_, value| !value.is_null());
            for value in row.values_mut() {
                if let Some(whole) = value.as_f64() {
                    *value = number(whole);
                }
            }
            row
        }
        _ => Row::new(),
    }
}

pub fn seconds(duration: Duration) -> Value {
    number((duration.as_secs_f64() * 1000.0).round() / 1000.0)
}

/// The number of a socket in paths and rows: `WORKER-NUMBER`.
fn socket_id(SocketNumber { worker, number }: SocketNumber) -> String {
    format!("{worker}-{number}")
}

pub fn client(client: &ClientReport) -> Row {
    let ClientReport { peer, user, id, protocol, transport } = client;
    let client = match (*protocol, *transport) {
        ("phoenix 1", transport) => format!("phoenix 1.0, {}", phoenix_transport(transport)),
        ("phoenix 2", transport) => format!("phoenix 2.0, {}", phoenix_transport(transport)),
        (protocol, transport) => format!("{protocol}, {transport}"),
    };
    row(json!({"address": peer, "user": user, "id": id, "client": client}))
}

/// How a Phoenix client is connected.
fn phoenix_transport(transport: &str) -> &str {
    match transport {
        "tcp" => "websocket",
        "tls" => "websocket over TLS",
        other => other,
    }
}

fn socket_row(socket: &SocketReport) -> Row {
    let topics: Vec<_> = socket.topics.iter().map(|topic| topic.as_str()).collect();
    let mut columns = client(&socket.client);
    columns.extend(row(json!({
        "socket": socket_id(socket.socket),
        "joins": socket.joins,
        "topics": topics,
        "waiting_bytes": socket.waiting_bytes,
        "blocked_s": socket.blocked.map(seconds),
        "merged": socket.merged,
        "messages_per_second": socket.messages_per_second,
        "bytes_per_second": socket.bytes_per_second,
        "idle_s": seconds(socket.idle),
        "age_s": seconds(socket.age),
    })));
    columns
}

fn closed_row(socket: &ClosedSocket) -> Row {
    let mut columns = client(&socket.client);
    columns.extend(row(json!({
        "at": socket.at,
        "reason": socket.reason.as_str(),
        "joins": socket.joins,
        "waiting_bytes": socket.waiting_bytes,
        "merged": socket.merged,
        "age_s": seconds(socket.age),
    })));
    columns
}

fn topic_row(topic: &TopicReport) -> Row {
    row(json!({
        "topic": topic.topic.as_str(),
        "subscribers": topic.subscribers,
        "messages_per_second": topic.messages_per_second,
        "bytes_per_second": topic.bytes_per_second,
        "deliveries_per_second": topic.deliveries_per_second.round(),
        "quiet_s": topic.quiet.map(seconds),
    }))
}

pub fn user_row(user: UserReport) -> Row {
    row(json!({
        "user": user.user,
        "sockets": user.sockets,
        "joins": user.joins,
        "waiting_bytes": user.waiting_bytes,
        "merged": user.merged,
        "messages_per_second": user.messages_per_second,
        "bytes_per_second": user.bytes_per_second,
    }))
}

fn memory_row(part: MemoryPart) -> Row {
    row(json!({"part": part.name, "bytes": part.bytes, "growth_bytes": part.growth}))
}

fn thread_row((number, thread, percent): (u32, String, f64)) -> Row {
    row(json!({"thread": thread, "number": number, "cpu_percent": percent}))
}

pub(crate) fn feed_row(status: &NodeFeedStatus) -> Row {
    let feed = &status.feed;
    row(json!({
        "feed": &*feed.name,
        "kind": feed.kind,
        "state": status.state_name(),
        "restarts": feed.restarts,
        "reconnects": feed.reconnects,
        "delay_s": status.health.delay().map(seconds),
        "problem": status.problem(),
        "without_data": status.health.without_data().map(|(_, symbols)| symbols),
        "last_error": feed.last_error,
    }))
}
