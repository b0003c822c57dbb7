//! Keeps the commands of scripts to one device in order. Commands that are sent at once can overtake each other between nodes.

use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// A lock for each device with commands under way.
#[derive(Debug, Default)]
pub(super) struct CommandTurns(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl CommandTurns {
    /// Waits for the earlier commands. Their order is that of the first polls.
    pub(super) fn take(&self, device: &str) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        let mut locks = self.0.lock();
        if locks.len() == locks.capacity() {
            locks.retain(|_, lock| lock.strong_count() > 0);
            // So that the next sweep comes only after as many new devices.
            let kept = locks.len();
            locks.reserve(kept);
        }
        let known = locks.entry_ref(device).or_default();
        let lock = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&lock);
        // Without a budget, the first poll would not take its place in the queue.
        tokio::task::unconstrained(lock.lock_owned())
    }
}
