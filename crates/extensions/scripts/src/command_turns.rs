//! Sends the commands of scripts to each device one at a time, because concurrent commands can overtake each other
//! between nodes.

use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// A lock for each device with commands under way.
#[derive(Debug, Default)]
pub(super) struct CommandTurns(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl CommandTurns {
    /// Waits for the earlier commands to this device. Commands get the lock in the order in which their futures are
    /// first polled.
    pub(super) fn take(&self, device: &str) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        let mut locks = self.0.lock();
        if locks.len() == locks.capacity() {
            locks.retain(|_, lock| lock.strong_count() > 0);
            // Doubling the room keeps these sweeps rare.
            let kept = locks.len();
            locks.reserve(kept);
        }
        let known = locks.entry_ref(device).or_default();
        let lock = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&lock);
        // If the task had used up its Tokio budget, the first poll would yield without joining the lock's queue.
        tokio::task::unconstrained(lock.lock_owned())
    }
}
