//! The state of a node for operators: its checks, its metrics, and lists of its sockets, topics, threads and queues.
//!
//! Each list is a [`View`]. Its rows are JSON objects, so that nodes of different versions can show their rows in one
//! table.

mod checks;
mod cluster;
pub mod columns;
mod departures;
mod memory;
mod metrics;
pub mod rates;
pub mod rows;
mod slow;
pub mod table;
mod threads;
mod venues;
mod view;
pub mod wire;

use std::{fmt, net::SocketAddr, ops::Deref, sync::Arc};

use futures_util::future::BoxFuture;
use tickwire_runtime::{lifecycle::Check, opaque::Opaque};
use tickwire_topics::events::CountedEvent;

pub(crate) use self::{cluster::Observed, table::sort};
pub use self::{
    departures::Departures,
    memory::MemoryHistory,
    table::Row,
    view::{View, ViewQuery},
};
use crate::{Node, protocols::feeds::RunningFeeds};

/// What the handlers of the admin port can read: a [`Node`], its feeds and its extensions.
#[derive(Debug)]
pub struct AdminState {
    pub node: Arc<Node>,
    pub feeds: Arc<Opaque<RunningFeeds>>,
    pub extensions: Vec<Arc<dyn Observable>>,
    /// The address that the admin port is bound to.
    pub admin: SocketAddr,
    /// The version of the program that contains the node, if it names one.
    pub program_version: Option<&'static str>,
    pub memory: MemoryHistory,
    pub departures: Departures,
}

impl AdminState {
    pub(crate) fn views(&self) -> impl Iterator<Item = &'static View> {
        columns::VIEWS.iter().chain(self.extensions.iter().filter_map(|extension| extension.view()))
    }
}

impl Deref for AdminState {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

/// What an extension shows to operators.
pub trait Observable: Send + Sync + fmt::Debug {
    /// Its lines of `/readyz`.
    fn checks(&self) -> Vec<Check> {
        Vec::new()
    }

    /// Updates its gauges before metrics are read, and appends the metrics that it does not keep in the recorder.
    fn metrics(&self, _out: &mut String) {}

    /// The counters whose increase is an event of the cluster.
    fn events(&self) -> &'static [CountedEvent] {
        &[]
    }

    /// Its parts of the memory, in bytes. Each call must name the same parts.
    fn memory(&self) -> Vec<(&'static str, usize)> {
        Vec::new()
    }

    /// The number of its clients that no socket worker has.
    fn connections(&self) -> usize {
        0
    }

    /// A view of its own.
    fn view(&self) -> Option<&'static View> {
        None
    }

    /// Its rows on this node, for its own view or any other.
    fn rows<'a>(&'a self, _query: &'a ViewQuery) -> BoxFuture<'a, Vec<Row>> {
        Box::pin(async move { Vec::new() })
    }

    /// Adds rows that can only be derived from the rows of all nodes together.
    fn complete(&self, _view: &str, _rows: &mut Vec<Row>) {}

    /// Adds to the response of `GET /cluster`.
    fn describe(&self, _cluster: &mut serde_json::Value) {}
}

/// Whether the node is ready for traffic.
pub fn is_ready(checks: &[Check]) -> bool {
    checks.iter().all(|check| check.problem.is_none() || check.is_optional)
}
