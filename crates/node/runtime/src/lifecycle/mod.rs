//! The life of a node: its tasks, its health, and requests to stop it.

pub mod deadline;
mod departure;
mod health;
mod stop;
mod tasks;

use std::{sync::Arc, time::Instant};

pub(crate) use self::health::Health;
pub use self::{
    health::Check,
    stop::{Failed, Stop},
    tasks::{TaskCount, Tasks},
};

/// The state and the tasks of a running node. Clones share them.
#[derive(Debug, Clone)]
pub struct Lifecycle {
    pub started_at: Instant,
    pub health: Health,
    pub stop: Stop,
    pub departure: Arc<departure::Departure>,
    /// Accept loops, connections and streams. A drain ends these tasks first.
    pub frontend: Tasks,
    /// Feeds, cluster links and upkeep. A drain ends these tasks last.
    pub backend: Tasks,
}

impl Lifecycle {
    /// The life of a node that starts now. Both groups of tasks end with `root`.
    pub fn new(root: &Tasks) -> Self {
        Self {
            started_at: Instant::now(),
            health: Health::default(),
            stop: Stop::default(),
            departure: Arc::default(),
            frontend: root.branch(),
            backend: root.branch(),
        }
    }

    /// Whether the drain has come so far that new sockets are refused.
    pub fn refuses_sockets(&self) -> bool {
        self.health.is_draining() && self.frontend.cancelled().is_cancelled()
    }
}
