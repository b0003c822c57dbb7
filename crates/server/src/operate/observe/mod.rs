//! The state of a node for operators: its checks, its metrics, and lists of its sockets, topics, threads and queues.
//!
//! Each list is a [`View`]. Its rows are JSON objects, so that nodes of different versions can show their rows in one table.

mod checks;
mod cluster;
mod columns;
mod departures;
mod memory;
mod metrics;
pub(crate) mod rates;
pub(crate) mod rows;
mod slow;
pub(crate) mod table;
mod threads;
mod view;
pub(crate) mod wire;

use std::{net::SocketAddr, sync::Arc};

use tickwire_channels::Workers;
use tickwire_market::Market;
use tickwire_pubsub::requests::PeerClient;
use tickwire_sinks::{log::TickLog, sink::Sinks};

pub(crate) use self::{
    cluster::Observed,
    departures::Departures,
    memory::MemoryHistory,
    table::{Row, sort},
    view::{View, ViewQuery},
};
use crate::{
    access::settings::SettingsHandle,
    extensions::{
        devices::{coap::CoapGateway, messages::Devices},
        edge::{Site, SiteLinks},
        shared::{doc::Documents, state::States},
        user_code::UserCode,
    },
    protocols::feeds::RunningFeeds,
    runtime::{
        cluster::ClusterMode,
        lifecycle::{Check, Lifecycle},
    },
    storage::persistence::Persistence,
    topics::{quotes::Quotes, room::Rooms},
};

/// Reads the state of this node.
#[derive(Debug)]
pub(crate) struct Observer {
    pub(crate) settings: SettingsHandle,
    pub(crate) mode: ClusterMode,
    pub(crate) peers: PeerClient,
    pub(crate) workers: Workers,
    pub(crate) devices: Arc<Devices>,
    pub(crate) market: Market,
    pub(crate) quotes: Arc<Quotes>,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) states: Arc<States>,
    pub(crate) documents: Arc<Documents>,
    pub(crate) memory: MemoryHistory,
    pub(crate) departures: Departures,
    /// The address that the admin port is bound to.
    pub(crate) admin: SocketAddr,
    pub(crate) user_code: Option<Arc<UserCode>>,
    pub(crate) coap: Option<CoapGateway>,
    pub(crate) feeds: Arc<RunningFeeds>,
    pub(crate) tick_log: Option<TickLog>,
    pub(crate) sinks: Arc<Sinks>,
    pub(crate) persistence: Arc<Persistence>,
    /// `None` without `[edge]`.
    pub(crate) site: Option<Arc<Site>>,
    pub(crate) site_links: Arc<SiteLinks>,
    pub(crate) lifecycle: Lifecycle,
}

/// Whether the node is ready for traffic.
pub(crate) fn is_ready(checks: &[Check]) -> bool {
    checks.iter().all(|check| check.problem.is_none() || check.is_optional)
}
