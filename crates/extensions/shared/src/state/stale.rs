//! Marks the copy of a state at an edge node while the core cluster may have newer records.

use std::sync::Arc;

use tickwire_pubsub::Topic;

use super::States;

impl States {
    pub fn mark_copy(self: &Arc<Self>, name: &Topic, is_stale: bool) {
        if let Some(topic) = self.find(name) {
            self.update(&topic, |state, clock| state.sent.mark(is_stale, clock.now_us));
        }
    }

    pub fn has_stale_copy(&self, is_meant: impl Fn(&Topic) -> bool) -> bool {
        self.all().iter().any(|topic| is_meant(&topic.name) && topic.read(|state| state.sent.is_stale()))
    }

    pub fn mark_copies(self: &Arc<Self>, is_stale: impl Fn(&Topic) -> bool) {
        for topic in self.all() {
            self.mark_copy(&topic.name, is_stale(&topic.name));
        }
    }
}
