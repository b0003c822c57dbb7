//! The read-only copies that an edge node has of the core cluster's topics.

use std::{sync::Arc, time::Duration};

use tickwire_market::Since;
use tickwire_pubsub::{Stamp, Topic};
use tickwire_state::Update;

use super::{Content, SharedTopics, TopicGuard};

/// How long a client that has moved here from the core cluster waits for the changes that it has already seen there.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);

/// Asks the core cluster for a topic.
pub(super) type FollowCore = Box<dyn Fn(&Topic) + Send + Sync>;

impl<C: Content> SharedTopics<C> {
    /// Makes all topics copies that accept no changes. `follow` is called for each client. This must be called before
    /// there are topics.
    pub fn mirror_core(&self, follow: impl Fn(&Topic) + Send + Sync + 'static) {
        let _ = self.follow_core.set(Box::new(follow));
    }

    pub fn is_mirror(&self) -> bool {
        self.follow_core.get().is_some()
    }

    /// Takes an update from the core cluster. Returns `false` if earlier ones are missing, or if the node has too many
    /// topics.
    pub fn copy(self: &Arc<Self>, name: &Topic, update: Update<C>) -> bool {
        self.topic(name).is_some_and(|topic| self.update(&topic, |state, clock| state.log.copy(update, clock)))
    }

    /// The core cluster no longer sends a topic. It is removed when it has no clients.
    pub fn end_copy(&self, name: &Topic) {
        if let Some(topic) = self.find(name) {
            topic.read(|state| state.log.pause_mirror());
        }
    }

    pub fn has_clients(&self, name: &Topic) -> bool {
        self.find(name).is_some_and(|topic| topic.read(|state| state.clients > 0))
    }

    pub fn position_of(&self, name: &Topic) -> Stamp {
        self.find(name).map(|topic| topic.read(|state| state.log.position())).unwrap_or_default()
    }

    /// The whole content of a topic.
    pub fn whole(&self, name: &Topic) -> Option<Update<C>> {
        Some(self.find(name)?.read(|state| state.log.update_for_mirror(Stamp::default())))
    }
}

impl<C: Content> TopicGuard<C> {
    /// At an edge node, waits until the copy is not behind a client. `None` if there is no need to wait.
    pub(crate) fn caught_up(&self, since: Option<&Since>) -> Option<impl Future<Output = ()> + Send + use<C>> {
        let since = since.filter(|_| self.topics().is_mirror())?.clone();
        let is_behind = move |has: &Stamp| has.epoch.tag().as_str() == since.epoch() && has.seq < since.seq();
        let mut positions = self.positions();
        let must_wait = {
            let has = positions.borrow();
            *has == Stamp::default() || is_behind(&has)
        };
        must_wait.then_some(async move {
            let caught_up = positions.wait_for(|has| *has != Stamp::default() && !is_behind(has));
            // If the link to the core cluster is down, the client gets the older content.
            let _ = tokio::time::timeout(CATCH_UP_MAX, caught_up).await;
        })
    }
}
