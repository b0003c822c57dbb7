//! State that all workers of a node share.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::AtomicBool},
};

use parking_lot::Mutex;
use tickwire_pubsub::CrashBudget;
use tokio::sync::Notify;

use crate::{backlog::Backlogs, lag_histogram::LagHistogram, survey::ClosedSocket};

/// The maximum number of panics outside of channels and connections within ten minutes. With more, the node reports itself as unhealthy.
const CRASHES_MAX: u32 = 100;

/// The maximum number of closed sockets that operators can see.
const CLOSED_MAX: usize = 1_000;

/// State that all workers of a node share.
pub(crate) struct NodeState {
    pub(crate) lag: LagHistogram,
    pub(crate) backlogs: Arc<Backlogs>,
    pub(crate) draining: AtomicBool,
    /// Notified when a worker's last connection ends.
    pub(crate) last_connection_closed: Notify,
    /// The sockets that were closed last, the newest at the end.
    closed: Mutex<VecDeque<ClosedSocket>>,
    /// Panics outside of any connection.
    pub(crate) crashes: CrashBudget,
}

impl Default for NodeState {
    fn default() -> Self {
        Self {
            lag: LagHistogram::default(),
            backlogs: Arc::default(),
            draining: AtomicBool::new(false),
            last_connection_closed: Notify::new(),
            closed: Mutex::default(),
            crashes: CrashBudget::new(CRASHES_MAX),
        }
    }
}

impl NodeState {
    pub(crate) fn note_closed(&self, socket: ClosedSocket) {
        let mut closed = self.closed.lock();
        if closed.len() == CLOSED_MAX {
            closed.pop_front();
        }
        closed.push_back(socket);
    }

    /// The sockets that were closed last, the newest first.
    pub(crate) fn closed(&self) -> Vec<ClosedSocket> {
        self.closed.lock().iter().rev().cloned().collect()
    }
}
