//! The records that end with a client.

use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use tickwire_state::{Action, Change, Key};

use super::StateGuard;

/// Up to this many keys take so little memory that unused ones are not worth removing.
const KEYS_MIN: usize = 256;

/// The keys of the records that must be removed when a channel ends. Refused changes add keys too, so the unused ones
/// are removed from time to time.
#[derive(Debug, Default)]
pub(super) struct EndingRecords {
    /// Each key with a token that is alive while its last change is unanswered.
    keys: HashMap<Key, Weak<()>>,
    checked_len: usize,
}

impl EndingRecords {
    /// Notes the keys of a change. Keep the result until the change is answered, because its records may not exist
    /// before then.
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

    /// Removes and returns all keys.
    pub(super) fn take(&mut self) -> Vec<Key> {
        self.keys.drain().map(|(key, _)| key).collect()
    }
}
