//! The CoAP clients of a node, for `observe sockets`.

use std::{cmp::Reverse, time::Duration};

use tickwire_coap::Server;
use tickwire_pubsub::Topic;
use tickwire_workers::survey::{ClientReport, SocketOrder, SocketQuery};

use crate::messages::name_of;

/// A client, as operators see it.
#[derive(Debug)]
pub(crate) struct CoapReport {
    pub(crate) client: ClientReport,
    pub(crate) observations: usize,
    /// The topics of some observations.
    pub(crate) topics: Vec<Topic>,
    pub(crate) idle: Duration,
    pub(crate) age: Duration,
}

/// The clients that come first in the order of the query. They have only their observations, an idle time and an age to be sorted by.
pub(super) fn reports(server: &Server, query: &SocketQuery) -> Vec<CoapReport> {
    let filter = query.filter.to_lowercase();
    let matches = |client: &tickwire_coap::ClientReport<'_>| {
        filter.is_empty()
            || client.user.iter().chain(&client.id).any(|text| text.to_lowercase().contains(&filter))
            || client.address.to_string().contains(&filter)
    };
    let rank = |client: &tickwire_coap::ClientReport<'_>| {
        let value = match query.order {
            SocketOrder::Joins => client.filters.len() as u128,
            SocketOrder::Idle => client.idle.as_millis(),
            _ => client.age.as_millis(),
        };
        Reverse(if query.reverse { u128::MAX - value } else { value })
    };
    let mut clients: Vec<_> = server.clients().filter(matches).collect();
    if clients.len() > query.limit {
        clients.select_nth_unstable_by_key(query.limit, rank);
        clients.truncate(query.limit);
    }
    let report = |client: tickwire_coap::ClientReport<'_>| CoapReport {
        client: ClientReport {
            peer: client.address,
            user: client.user.map(str::to_owned),
            id: client.id.map(str::to_owned),
            protocol: "coap",
            transport: client.transport.as_str(),
        },
        observations: client.filters.len(),
        topics: client
            .filters
            .iter()
            .take(query.topics)
            .filter_map(|it| Topic::new(&name_of(it.as_str())?).ok())
            .collect(),
        idle: client.idle,
        age: client.age,
    };
    clients.into_iter().map(report).collect()
}
