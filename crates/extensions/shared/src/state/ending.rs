//! The records that end with a client.

use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use tickwire_state::{Action, Change, Key};

use super::StateGuard;

/// Up to this number, keys of missing records take too little memory to look for them.
const KEYS_MIN: usize = 256;

/// The keys of records that may end with a channel. A refused change adds keys too, so they are checked from time to time.
#[derive(Debug, Default)]
pub(super) struct EndingRecords {
    /// Each key with its last change, which exists until it is answered.
    keys: HashMap<Key, Weak<()>>,
    checked_len: usize,
}

impl EndingRecords {
    /// Notes the keys of a change. Keep the result until the change is answered: until then, its records may begin to exist.
    pub(super) fn add(&mut self, change: &Change, guard: &StateGuard) -> Arc<()> {
        if self.keys.len() > KEYS_MIN.max(2 * self.checked_len) {
            guard.read(|state| {
                let exists = |key: &Key| state.log.content().get(key).is_some();
                self.keys.retain(|key, unanswered| unanswered.strong_count() > 0 || exists(key));
            });
            self.checked_len = self.keys.len();
        }
        let unanswered = Arc::new(());
        for operation in change.operations.iter().filter(|operation| operation.rule.ends_with_writer) {
            match operation.action {
                Action::Drop | Action::End => self.keys.remove(&operation.key),
                Action::Put(_) | Action::Patch(_) => {
                    self.keys.insert(Arc::clone(&operation.key), Arc::downgrade(&unanswered))
                }
            };
        }
        unanswered
    }

    /// All keys. None of them are left.
    pub(super) fn take(&mut self) -> Vec<Key> {
        self.keys.drain().map(|(key, _)| key).collect()
    }
}
