//! The rows of this node.

use std::time::Duration;

use serde_json::{Value, json};
use tickwire_pubsub::{MemberState, Topic};
use tickwire_sources::SourceStatus;
use tickwire_workers::survey::{
    ClientReport, ClosedSocket, SocketNumber, SocketOrder, SocketQuery, SocketReport, TopicOrder, TopicQuery,
    TopicReport, UserOrder, UserQuery, UserReport,
};

use super::{
    Observer, Row, View, ViewQuery,
    memory::MemoryPart,
    sort,
    table::{matches, number},
};
use crate::{
    extensions::{
        devices::coap::{CoapGateway, CoapReport},
        user_code::ConnectionReport,
    },
    protocols::feeds::NodeFeedStatus,
    runtime::{memory, metrics::REFUSED, telemetry, telemetry::Counters},
};

/// The topics that are shown of each socket.
const TOPICS_SHOWN: usize = 5;

impl Observer {
    /// The first rows of a view.
    pub(crate) async fn rows(&self, query: &ViewQuery) -> Vec<Row> {
        let rows = match query.view {
            View::Sockets => return self.socket_rows(query).await,
            View::Topics => return self.topic_rows(query).await,
            View::Users => return self.user_rows(query).await,
            View::Memory => self.memory_parts().into_iter().map(memory_row).collect(),
            // Every node has the events of all nodes, so the node that is asked answers alone.
            View::Events => Vec::new(),
            View::Nodes => vec![self.node_row().await],
            View::Closed => self.workers.pool().closed_sockets().iter().map(closed_row).collect(),
            View::Threads => self.rates().await.threads().into_iter().map(thread_row).collect(),
            View::Queues => self.queue_rows(),
            View::Feeds => {
                let mut rows: Vec<_> = self.feeds.status().iter().map(feed_row).collect();
                rows.extend(self.feeds.sources.status().iter().map(source_row));
                rows
            }
            View::Tasks => self.user_code.iter().flat_map(|own| own.rows()).map(row).collect(),
            View::Logic => self.logic_rows().await,
            View::Sites => {
                let links = self.site_links.rows(super::rates::WINDOW).await;
                links.into_iter().chain(self.site.as_ref().map(|site| site.row())).map(row).collect()
            }
            View::Streams => self.stream_rows(),
        };
        let mut rows: Vec<_> = rows.into_iter().filter(|row| matches(row, &query.filter)).collect();
        sort(&mut rows, &query.sort, query.reverse);
        rows.truncate(query.limit);
        rows
    }

    async fn socket_rows(&self, query: &ViewQuery) -> Vec<Row> {
        let order = match query.sort.as_str() {
            "blocked_s" => SocketOrder::Blocked,
            "merged" => SocketOrder::Merged,
            "messages_per_second" => SocketOrder::Messages,
            "bytes_per_second" => SocketOrder::Bytes,
            "joins" => SocketOrder::Joins,
            "idle_s" => SocketOrder::Idle,
            "age_s" => SocketOrder::Age,
            _ => SocketOrder::Waiting,
        };
        let ViewQuery { reverse, limit, ref filter, .. } = *query;
        let filter = filter.clone();
        let query = SocketQuery { order, reverse, filter, only: None, limit, topics: TOPICS_SHOWN };
        let own: Vec<_> =
            self.user_code.iter().flat_map(|own| own.connection_reports(&query)).map(connection_row).collect();
        let coap = match &self.coap {
            Some(coap) => coap.reports(query.clone()).await,
            None => Vec::new(),
        };
        let sockets = self.workers.pool().sockets(query).await;
        sockets.iter().map(socket_row).chain(own).chain(coap.into_iter().map(coap_row)).collect()
    }

    async fn topic_rows(&self, query: &ViewQuery) -> Vec<Row> {
        let order = match query.sort.as_str() {
            "messages_per_second" => TopicOrder::Messages,
            "bytes_per_second" => TopicOrder::Bytes,
            "subscribers" => TopicOrder::Subscribers,
            _ => TopicOrder::Deliveries,
        };
        let ViewQuery { reverse, limit, ref filter, ref only, .. } = *query;
        let only = (!only.is_empty()).then(|| only.iter().filter_map(|topic| Topic::new(topic).ok()).collect());
        let mut of_devices = self.devices.topics(&filter.to_lowercase(), only.as_ref(), limit);
        let query = TopicQuery { order, reverse, filter: filter.clone(), only, limit };
        if let Some(coap) = &self.coap {
            of_devices.extend(coap.live_topics(query.clone()).await);
        }
        let mut rows: Vec<_> = self.workers.topics(query).await.iter().map(topic_row).collect();
        rows.extend(
            of_devices
                .into_iter()
                .map(|(topic, subscribers)| row(json!({"topic": topic.as_str(), "subscribers": subscribers}))),
        );
        rows
    }

    async fn user_rows(&self, query: &ViewQuery) -> Vec<Row> {
        let order = match query.sort.as_str() {
            "joins" => UserOrder::Joins,
            "waiting_bytes" => UserOrder::Waiting,
            "merged" => UserOrder::Merged,
            "messages_per_second" => UserOrder::Messages,
            "bytes_per_second" => UserOrder::Bytes,
            _ => UserOrder::Sockets,
        };
        let ViewQuery { reverse, limit, ref filter, ref only, .. } = *query;
        let only = (!only.is_empty()).then(|| only.iter().cloned().collect());
        let query = UserQuery { order, reverse, filter: filter.clone(), only, limit };
        let mut users = self.workers.users(query.clone()).await;
        if let Some(coap) = &self.coap {
            users.extend(coap.users(query).await);
        }
        users.into_iter().map(user_row).collect()
    }

    async fn node_row(&self) -> Row {
        let rates = self.rates().await;
        let cpu: f64 = rates.threads().iter().map(|(.., percent)| percent).sum();
        let memory = memory::usage();
        let lag = |share| rates.lag(share).map(|lag| number(lag.as_secs_f64() * 1000.0));
        let refused =
            [REFUSED, tickwire_channels::metrics::JOINS_REFUSED, tickwire_channels::metrics::MESSAGES_REFUSED];
        let mut problems: Vec<_> = self
            .checks()
            .into_iter()
            .filter_map(|check| Some(format!("{}: {}", check.name, check.problem.or(check.note)?)))
            .collect();
        problems.extend(self.slow_clients().await);
        row(json!({
            "admin": self.admin,
            "state": self.lifecycle.health.is_draining().then_some(MemberState::Draining.as_str()),
            "cpu_percent": cpu.round(),
            "memory_bytes": telemetry::resident_bytes(),
            "memory_limit_bytes": memory.map(|memory| memory.limit),
            "sockets": self.workers.connections() + self.user_code.as_ref().map_or(0, |own| own.connection_count()) + self.coap.as_ref().map_or(0, CoapGateway::client_count),
            "joins": self.workers.joins(),
            "symbols": self.market.symbols(),
            "quotes_per_second": rates.per_second("tickwire_quotes_ingested_total"),
            "messages_per_second": rates.per_second(tickwire_channels::metrics::DELIVERIES),
            "merged_per_second": rates.per_second(tickwire_pubsub::metrics::CONFLATED),
            "refused_per_second": refused.iter().map(|name| rates.per_second(name)).sum::<f64>(),
            "lag_p50_ms": lag(0.5),
            "lag_p99_ms": lag(0.99),
            "uptime_s": self.lifecycle.started_at.elapsed().as_secs(),
            "program": self.user_code.as_ref().and_then(|own| own.version()),
            "problems": problems,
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
pub(crate) fn row(columns: Value) -> Row {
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

pub(crate) fn seconds(duration: Duration) -> Value {
    number((duration.as_secs_f64() * 1000.0).round() / 1000.0)
}

/// The number of a socket in paths and rows: `WORKER-NUMBER`.
fn socket_id(SocketNumber { worker, number }: SocketNumber) -> String {
    format!("{worker}-{number}")
}

fn client(client: &ClientReport) -> Row {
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

/// A connection of an own port. No worker has it, so it has no number by which it could be disconnected.
fn connection_row(ConnectionReport { port, peer, user, idle, age }: ConnectionReport) -> Row {
    let client = format!("app.{port}");
    row(json!({"address": peer, "user": user, "client": client, "idle_s": seconds(idle), "age_s": seconds(age)}))
}

/// A CoAP client. It has no socket of its own, so it is disconnected by its user or its id.
fn coap_row(report: CoapReport) -> Row {
    let mut columns = client(&report.client);
    let topics: Vec<_> = report.topics.iter().map(|topic| topic.as_str()).collect();
    columns.extend(row(json!({
        "joins": report.observations,
        "topics": topics,
        "idle_s": seconds(report.idle),
        "age_s": seconds(report.age),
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
        "deliveries_per_second": topic.messages_per_second.saturating_mul(topic.subscribers),
        "quiet_s": topic.quiet.map(seconds),
    }))
}

fn user_row(user: UserReport) -> Row {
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

fn source_row(feed: &SourceStatus) -> Row {
    row(json!({
        "feed": feed.name,
        "kind": feed.kind.name(),
        "state": feed.state.name(),
        "restarts": 0,
        "reconnects": feed.reconnects,
        "last_error": feed.last_error,
    }))
}

fn feed_row(status: &NodeFeedStatus) -> Row {
    let feed = &status.feed;
    row(json!({
        "feed": &*feed.name,
        "kind": feed.kind,
        "state": status.state_name(),
        "restarts": feed.restarts,
        "reconnects": feed.reconnects,
        "last_error": feed.last_error,
    }))
}
