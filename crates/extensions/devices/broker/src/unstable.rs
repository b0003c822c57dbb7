//! Items that only the crates of Tickwire use. They may change in any release.

use std::sync::atomic::Ordering;

use crate::Broker;
pub use crate::routing::time_left;

impl Broker {
    /// Lets connected clients with a full queue lose their oldest messages, so that no publisher waits for them.
    pub fn overrun_slow_clients(&self) {
        self.slow_sessions.are_overrun.store(true, Ordering::Relaxed);
    }

    /// The number of connected clients that are so far behind that publishers wait for them, or have given up.
    #[must_use]
    pub fn slow_clients(&self) -> usize {
        self.slow_sessions.by_number.lock().len()
    }

    /// The number of sessions that this node still has.
    #[must_use]
    pub fn held_session_count(&self) -> usize {
        self.held_sessions().len()
    }
}
