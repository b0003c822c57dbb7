//! Items that only the crates of Tickwire use. They may change in any release.

use std::sync::{Arc, atomic::Ordering};

use crate::{Broker, Message};
pub use crate::{
    edge::{admit_sent_at, is_too_large_for_core},
    routing::{command_end, time_left},
};

/// Lets connected clients with a full queue lose their oldest messages, so that no publisher waits for them.
pub fn overrun_slow_clients(broker: &Broker) {
    broker.slow_sessions.are_overrun.store(true, Ordering::Relaxed);
}

/// The number of connected clients that are so far behind that publishers wait for them, or have given up.
#[must_use]
pub fn slow_clients(broker: &Broker) -> usize {
    broker.slow_sessions.by_number.lock().len()
}

/// The number of sessions that this node still has.
#[must_use]
pub fn held_sessions(broker: &Broker) -> usize {
    broker.held_sessions().len()
}

/// Removes and returns the messages that any node has kept on a topic of a user. `+` and `#` are ordinary characters here.
pub async fn take_kept_on(broker: &Arc<Broker>, topic: &str) -> Vec<Arc<Message>> {
    broker.take_kept_on(topic).await
}
