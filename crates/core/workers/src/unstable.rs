//! Items that only the crates of Tickwire use. They may change in any release.

use crate::Worker;
pub use crate::{encoding::BATCH_ENCODING, shortcut::deliver_on_runtime};

/// Delivers no messages of a subscription. Operators still see the socket on its topic.
pub fn mute(worker: &mut Worker, key: usize, slot: u32) {
    worker.sockets.close_slots(key, &[slot]);
}
