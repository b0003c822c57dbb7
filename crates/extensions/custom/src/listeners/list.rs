//! The open connections of custom listeners, for `observe sockets`.

use std::{cmp::Reverse, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use slab::Slab;
use tickwire_workers::survey::{SocketOrder, SocketQuery};

use super::connection::SharedSocket;
use crate::CustomCode;

/// The connections of all custom listeners of a node.
#[derive(Default)]
pub(crate) struct ConnectionList(Mutex<Slab<Arc<SharedSocket>>>);

/// Keeps a connection in the list until it is dropped.
pub(super) struct ConnectionListing<'a> {
    list: &'a ConnectionList,
    key: usize,
}

/// A connection, as operators see it.
#[derive(Debug)]
pub(crate) struct ConnectionReport {
    pub(crate) listener: &'static str,
    pub(crate) peer: SocketAddr,
    /// `None` before the login, and for anonymous clients.
    pub(crate) user: Option<Arc<str>>,
    pub(crate) idle: Duration,
    pub(crate) age: Duration,
}

impl ConnectionList {
    pub(super) fn add(&self, socket: &Arc<SharedSocket>) -> ConnectionListing<'_> {
        ConnectionListing { list: self, key: self.0.lock().insert(Arc::clone(socket)) }
    }
}

impl Drop for ConnectionListing<'_> {
    fn drop(&mut self) {
        self.list.0.lock().remove(self.key);
    }
}

impl ConnectionReport {
    /// Whether the address or the user contains a text in lower case.
    fn matches(&self, filter: &str) -> bool {
        filter.is_empty()
            || self.user.as_ref().is_some_and(|user| user.to_lowercase().contains(filter))
            || self.peer.to_string().contains(filter)
    }
}

impl CustomCode {
    /// The number of connections at custom listeners.
    pub(crate) fn connection_count(&self) -> usize {
        self.connections.0.lock().len()
    }

    /// The connections that come first in the order of the query. They have only an idle time and an age to be sorted
    /// by.
    pub(crate) fn connection_reports(&self, query: &SocketQuery) -> Vec<ConnectionReport> {
        let sockets: Vec<_> = self.connections.0.lock().iter().map(|(_, socket)| Arc::clone(socket)).collect();
        let filter = query.filter.to_lowercase();
        let reports = sockets.iter().map(|socket| socket.report());
        let mut reports: Vec<_> = reports.filter(|report| report.matches(&filter)).collect();
        reports.sort_unstable_by_key(|it| Reverse(if query.order == SocketOrder::Idle { it.idle } else { it.age }));
        if query.reverse {
            reports.reverse();
        }
        reports.truncate(query.limit);
        reports
    }
}
