//! The members on this node that must be informed if they have missed a message.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering},
};

use hashbrown::HashMap;

use super::{Host, Interruption, RoomEvent};

/// Ends a membership with an error. It is called under a lock, so it must neither block nor drop a [`RoomGuard`](super::RoomGuard).
pub(super) type Interrupt = Box<dyn FnOnce() + Send>;

/// Never reused, because the guard of an interrupted member outlives its entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct MemberId(u64);

/// Members, each with a key by which they can be selected.
pub(super) struct Members<K>(HashMap<MemberId, (K, Interrupt)>);

impl<K> Members<K> {
    pub(super) fn add(&mut self, key: K, interrupt: Interrupt) -> MemberId {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let id = MemberId(NEXT.fetch_add(1, Ordering::Relaxed));
        self.0.insert(id, (key, interrupt));
        id
    }

    pub(super) fn remove(&mut self, id: MemberId) {
        self.0.remove(&id);
        if self.0.len() * 8 < self.0.capacity() {
            self.0.shrink_to(self.0.len() * 2);
        }
    }

    /// Interrupts the selected members, and removes them.
    pub(super) fn interrupt(&mut self, is_selected: impl Fn(&K) -> bool, cause: Interruption, host: &dyn Host) {
        let mut selected: Vec<_> = self.0.extract_if(|_, (key, _)| is_selected(key)).collect();
        // The order of the table is random, and a simulation must be repeatable.
        selected.sort_unstable_by_key(|(id, _)| id.0);
        let members = selected.len();
        selected.into_iter().for_each(|(_, (_, interrupt))| interrupt());
        if members > 0 {
            host.report(RoomEvent::Interrupted { cause, members });
        }
    }
}

impl<K> Default for Members<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K> fmt::Debug for Members<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Members").field(&self.0.len()).finish()
    }
}
