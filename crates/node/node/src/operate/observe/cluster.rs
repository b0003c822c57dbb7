//! Lists for operators from all nodes.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use serde_json::{Value, json};
use tickwire_cluster::MemberReport;
use tickwire_market::{Symbol, TICKER_PREFIX};
use tickwire_pubsub::{
    NodeId,
    requests::{CallError, Handlers, NodeAnswer},
};
use tickwire_rooms::RoomEntry;
use tickwire_runtime::cluster::{
    find_node,
    wire::{NodeLoad, ReadLoad},
};
use tickwire_topics::events;

use super::{
    AdminState, Row, ViewQuery,
    slow::mark_slow,
    sort,
    table::{matches, merge},
};

/// How long a node may take. Rates are measured for half a second.
const DEADLINE: Duration = Duration::from_millis(1_400);

/// The rows of a view.
#[derive(Debug)]
pub struct Observed {
    pub rows: Vec<Row>,
    /// The names of the nodes that did not answer, with the reason.
    pub missing: Vec<(String, &'static str)>,
}

impl AdminState {
    /// Answers the requests of other nodes, and follows the members of the cluster.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let observer = Arc::clone(self);
        handlers.serve(move |_, ReadLoad| ready(observer.load()));
        let observer = Arc::clone(self);
        handlers.serve(move |_, query: ViewQuery| observer.local_rows(query));
        let observer = Arc::clone(self);
        handlers.on_view_changed(move |view| observer.view_changed(view));
    }

    /// The load of each node. The deadline applies to each node.
    pub async fn loads(&self, deadline: Duration) -> Vec<NodeAnswer<NodeLoad>> {
        self.peers.ask_all(&ReadLoad, ready(self.load()).boxed(), deadline).await
    }

    fn load(&self) -> NodeLoad {
        let count = |number: usize| number as u64;
        NodeLoad {
            connections: count(self.workers.connections()),
            joins: count(self.workers.joins()),
            symbols: count(self.market.symbols()),
            uptime_s: self.lifecycle.started_at.elapsed().as_secs(),
            has_room_for_bars: Some(self.quotes.bars.has_room() && self.quotes.trade_bars.has_room()),
        }
    }

    /// The first rows of all nodes, or of the node with this name.
    pub async fn observe(self: &Arc<Self>, query: &ViewQuery, node: Option<&str>) -> Observed {
        if query.view == "events" {
            return Observed { rows: self.event_rows(query, node).await, missing: Vec::new() };
        }
        // Some columns are added only here, so short lists are fetched whole and filtered afterwards. Long lists are
        // filtered on each node.
        let is_short = !matches!(query.view.as_str(), "sockets" | "closed" | "late") && query.merged_by().is_none();
        let filter = if is_short { String::new() } else { query.filter.clone() };
        let limit = if is_short { usize::MAX } else { query.limit };
        let mut observed = self.rows_of(&ViewQuery { filter, limit, ..query.clone() }, node).await;
        match query.view.as_str() {
            "nodes" => self.add_departed(&mut observed, node),
            "sockets" => observed.rows.iter_mut().for_each(mark_slow),
            view if node.is_none() => self.extensions.iter().for_each(|it| it.complete(view, &mut observed.rows)),
            _ => {}
        }
        if is_short {
            observed.rows.retain(|row| matches(row, &query.filter));
        }
        if let Some(column) = query.merged_by() {
            if !self.peers.is_single_node() {
                // A topic or user can be among the first rows of one node but not of another, so the totals need a
                // second request for exactly these names.
                let name = |row: &Row| row.get(column).and_then(|name| name.as_str()).map(str::to_owned);
                let only: Vec<_> = merge(observed.rows, column).iter().filter_map(name).collect();
                observed.rows = match only.is_empty() {
                    true => Vec::new(),
                    false => self.rows_of(&ViewQuery { only, limit: usize::MAX, ..query.clone() }, node).await.rows,
                };
            }
            observed.rows = merge(observed.rows, column);
            for row in &mut observed.rows {
                row.remove("node");
                let owner = row.get("topic").and_then(|topic| self.owner_of(topic.as_str()?));
                row.extend(owner.map(|owner| ("owner".to_owned(), owner.into())));
            }
        }
        sort(&mut observed.rows, &query.sort, query.reverse);
        observed.rows.truncate(query.limit);
        observed
    }

    /// Adds the nodes that have left a short time ago.
    fn add_departed(&self, observed: &mut Observed, only: Option<&str>) {
        for row in self.departures.rows(Instant::now()) {
            let name = row.get("node").and_then(Value::as_str);
            if only.is_none() || only == name {
                // The node may have left while it was asked.
                observed.rows.retain(|listed| listed.get("node") != row.get("node"));
                observed.missing.retain(|(missing, _)| Some(missing.as_str()) != name);
                observed.rows.push(row);
            }
        }
    }

    /// The recent events of the cluster.
    async fn event_rows(&self, query: &ViewQuery, node: Option<&str>) -> Vec<Row> {
        let row = |event: RoomEntry| {
            let mut row: Row = serde_json::from_slice(&event.payload).unwrap_or_default();
            row.extend([("event".to_owned(), json!(&*event.event)), ("at".to_owned(), json!(event.ts))]);
            row
        };
        let mut rows: Vec<_> = events::recent(&self.rooms).await.into_iter().map(row).collect();
        let is_of_node = |row: &Row| node.is_none_or(|node| row.get("node").is_some_and(|of| of == node));
        rows.retain(|row| matches(row, &query.filter) && is_of_node(row));
        sort(&mut rows, &query.sort, query.reverse);
        rows.truncate(query.limit);
        rows
    }

    /// The node that numbers the messages of a topic.
    fn owner_of(&self, topic: &str) -> Option<String> {
        let owner = match topic.strip_prefix(TICKER_PREFIX).and_then(|name| Symbol::new(name).ok()) {
            Some(symbol) => self.market.owner_elsewhere(&symbol).unwrap_or_else(|| self.peers.local().clone()),
            None => self.peers.view().preferred_owner(topic)?.clone(),
        };
        Some(owner.name.to_string())
    }

    async fn rows_of(self: &Arc<Self>, query: &ViewQuery, node: Option<&str>) -> Observed {
        let members = self.mode.report().members;
        let local = members.iter().find(|member| member.node == *self.peers.local());
        let mut observed = Observed { rows: Vec::new(), missing: Vec::new() };
        let answers = self.ask_some(query, node).await;
        if answers.is_empty() {
            observed.missing.extend(node.map(|node| (node.to_owned(), "no_such_node")));
        }
        for (id, answer) in answers {
            let member = members.iter().find(|member| member.node == id);
            let rows = match answer.and_then(|rows| rows.ok_or(CallError::NotUnderstood)) {
                Ok(rows) => rows,
                Err(error) => {
                    observed.missing.push((id.name.to_string(), error.code()));
                    // A node is listed even if it does not answer.
                    if query.view == "nodes" { vec![unanswered(error)] } else { Vec::new() }
                }
            };
            for reported in rows {
                let mut row = if query.view == "nodes" { member.map(member_columns) } else { None }.unwrap_or_default();
                row.insert("node".to_owned(), json!(&*id.name));
                // The node's own columns take precedence, because it knows before the others that it is draining.
                row.extend(reported);
                if let (Some(member), Some(local)) = (member, local) {
                    locate_admin_port(&mut row, member, local);
                }
                observed.rows.push(row);
            }
        }
        observed
    }

    /// Asks all nodes, or the node with this name.
    async fn ask_some(
        self: &Arc<Self>,
        query: &ViewQuery,
        only: Option<&str>,
    ) -> Vec<(NodeId, Result<Option<Vec<Row>>, CallError>)> {
        let Some(name) = only else {
            let answers = self.peers.ask_all(query, self.local_rows(query.clone()), DEADLINE).await;
            return answers.into_iter().map(|answer| (answer.node, answer.answer)).collect();
        };
        let Some(node) = find_node(&self.peers, name) else { return Vec::new() };
        let is_local = node == *self.peers.local();
        let answer = if is_local {
            Ok(self.local_rows(query.clone()).await)
        } else {
            self.peers.ask(&node, query, DEADLINE).await
        };
        vec![(node, answer)]
    }

    fn local_rows(self: &Arc<Self>, query: ViewQuery) -> BoxFuture<'static, Option<Vec<Row>>> {
        let observer = Arc::clone(self);
        async move { observer.rows(&query).await }.boxed()
    }
}

/// The row of a node that has not responded. Its last reported state may be wrong: a dead node stays a member for some
/// seconds.
fn unanswered(error: CallError) -> Row {
    let state = (error != CallError::NotUnderstood).then(|| ("state".to_owned(), json!("unreachable")));
    Row::from_iter(state)
}

/// Replaces the address that the admin port of a node is bound to by the one at which operators reach it, or removes
/// it.
fn locate_admin_port(row: &mut Row, member: &MemberReport, local: &MemberReport) {
    let bound = row.remove("admin").and_then(|bound| bound.as_str()?.parse().ok());
    let address = bound.and_then(|bound| admin_address(bound, member.address.ip(), local.address.ip()));
    row.extend(address.map(|address| ("admin".to_owned(), json!(address))));
}

/// The address at which operators reach an admin port. `host` is the cluster address of that port's node, and
/// `local_host` that of this node. Both are unspecified on a single node.
fn admin_address(bound: SocketAddr, host: IpAddr, local_host: IpAddr) -> Option<SocketAddr> {
    if bound.ip().is_unspecified() {
        return (!host.is_unspecified()).then(|| SocketAddr::new(host, bound.port()));
    }
    let is_same_machine = host == local_host || host.is_loopback();
    (is_same_machine || !bound.ip().is_loopback()).then_some(bound)
}

/// The columns of a node that this node knows from the membership.
fn member_columns(member: &MemberReport) -> Row {
    let round_trip = member.link.as_ref().and_then(|link| link.round_trip);
    let columns = [
        ("zone", json!(&*member.zone)),
        ("version", json!(member.version)),
        ("state", json!(member.state.as_str())),
        ("round_trip_ms", json!(round_trip.map(|time| time.as_secs_f64() * 1000.0))),
    ];
    columns.into_iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| (name.to_owned(), value)).collect()
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::RequestError;

    use super::*;

    #[test]
    fn node_that_does_not_answer_is_not_shown_as_ready() {
        for error in [RequestError::Timeout, RequestError::Unreachable] {
            assert_eq!(unanswered(error.into())["state"], "unreachable");
        }
        assert!(unanswered(CallError::NotUnderstood).is_empty());
    }

    #[test]
    fn admin_port_is_named_only_with_an_address_that_leads_to_its_node() {
        for (bound, host, expected) in [
            ("0.0.0.0:4040", "10.0.0.2", Some("10.0.0.2:4040")),
            ("[::]:4040", "fd00::2", Some("[fd00::2]:4040")),
            ("192.168.0.2:4040", "10.0.0.2", Some("192.168.0.2:4040")),
            ("127.0.0.1:4041", "10.0.0.1", Some("127.0.0.1:4041")),
            ("127.0.0.1:4040", "10.0.0.2", None),
            ("0.0.0.0:4040", "0.0.0.0", None),
        ] {
            let address = admin_address(bound.parse().unwrap(), host.parse().unwrap(), [10, 0, 0, 1].into());
            assert_eq!(address.map(|address| address.to_string()).as_deref(), expected, "{bound} at {host}");
        }
    }
}
