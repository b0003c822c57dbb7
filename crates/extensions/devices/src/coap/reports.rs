//! The CoAP clients of a node, for `observe sockets`, `users` and `topics`.

use std::time::Duration;

use hashbrown::HashMap;
use serde_json::json;
use tickwire_coap::Server;
use tickwire_node::operate::observe::{
    Row, rows,
    rows::{row, seconds},
};
use tickwire_pubsub::Topic;
use tickwire_workers::survey::{ClientReport, SocketOrder, SocketQuery, TopicQuery, UserOrder, UserQuery, UserReport};

use super::CoapGateway;
use crate::messages::name_of;

impl CoapGateway {
    /// The rows of the view `sockets`. CoAP clients can be sorted only by their observations, idle time or age.
    pub(crate) async fn reports(&self, query: SocketQuery) -> Vec<Row> {
        self.inspect(move |server| reports(server, &query)).await
    }

    /// The users with most clients or observations.
    pub(crate) async fn users(&self, query: UserQuery) -> Vec<UserReport> {
        self.inspect(move |server| users(server, &query)).await
    }

    /// The tickers and rooms with most observers. The broker knows the other topics.
    pub(crate) async fn live_topics(&self, query: TopicQuery) -> Vec<(Topic, usize)> {
        self.inspect(move |server| live_topics(server, &query)).await
    }
}

fn users(server: &Server, query: &UserQuery) -> Vec<UserReport> {
    let filter = query.filter.to_lowercase();
    let is_meant = |user: &&str| {
        query.only.as_ref().map_or_else(|| user.to_lowercase().contains(&filter), |only| only.contains(*user))
    };
    let mut counts: HashMap<&str, (u64, u64)> = HashMap::new();
    for client in server.clients() {
        if let Some(user) = client.user.filter(is_meant) {
            let (sockets, joins) = counts.entry(user).or_default();
            *sockets += 1;
            *joins += client.filters.len() as u64;
        }
    }
    let rank =
        |(_, (sockets, joins)): &(_, (u64, u64))| if query.order == UserOrder::Joins { *joins } else { *sockets };
    let first = first_by(counts.into_iter().collect(), query.limit, query.reverse, rank).into_iter();
    first
        .map(|(user, (sockets, joins))| UserReport { user: user.to_owned(), sockets, joins, ..UserReport::default() })
        .collect()
}

fn live_topics(server: &Server, query: &TopicQuery) -> Vec<(Topic, usize)> {
    let mut counts: HashMap<_, usize> = HashMap::new();
    server.live_topics().for_each(|filter| *counts.entry(filter).or_default() += 1);
    let filter = query.filter.to_lowercase();
    let named = counts.into_iter().filter_map(|(it, count)| Some((Topic::new(&name_of(it.as_str())?).ok()?, count)));
    let is_meant = |(topic, _): &(Topic, _)| {
        query.only.as_ref().map_or_else(|| topic.as_str().to_lowercase().contains(&filter), |only| only.contains(topic))
    };
    first_by(named.filter(is_meant).collect(), query.limit, query.reverse, |(_, count)| *count as u64)
}

/// The items with the highest ranks, or with `reverse` the lowest, in any order.
fn first_by<T>(mut items: Vec<T>, limit: usize, reverse: bool, rank: impl Fn(&T) -> u64) -> Vec<T> {
    if items.len() > limit {
        items.select_nth_unstable_by_key(limit, |item| if reverse { rank(item) } else { u64::MAX - rank(item) });
        items.truncate(limit);
    }
    items
}

fn reports(server: &Server, query: &SocketQuery) -> Vec<Row> {
    let filter = query.filter.to_lowercase();
    let matches = |client: &tickwire_coap::ClientReport<'_>| {
        filter.is_empty()
            || client.user.iter().chain(&client.id).any(|text| text.to_lowercase().contains(&filter))
            || client.address.to_string().contains(&filter)
    };
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let rank = |client: &tickwire_coap::ClientReport<'_>| match query.order {
        SocketOrder::Joins => client.filters.len() as u64,
        SocketOrder::Idle => millis(client.idle),
        _ => millis(client.age),
    };
    let clients = first_by(server.clients().filter(matches).collect(), query.limit, query.reverse, rank);
    clients.iter().map(|client| client_row(client, query.topics)).collect()
}

/// A CoAP client has no socket of its own, so it is disconnected by its user or its id.
fn client_row(client: &tickwire_coap::ClientReport<'_>, topics: usize) -> Row {
    let mut columns = rows::client(&ClientReport {
        peer: client.address,
        user: client.user.map(str::to_owned),
        id: client.id.map(str::to_owned),
        protocol: "coap",
        transport: client.transport.as_str(),
    });
    let topics: Vec<_> = client.filters.iter().take(topics).filter_map(|filter| name_of(filter.as_str())).collect();
    columns.extend(row(json!({
        "joins": client.filters.len(),
        "topics": topics,
        "idle_s": seconds(client.idle),
        "age_s": seconds(client.age),
    })));
    columns
}
