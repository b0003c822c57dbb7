//! The relayed topics of an edge node, with their readers. Pure.

use std::{
    collections::VecDeque,
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hashbrown::HashMap;
use slab::Slab;
use tickwire_pubsub::{Broadcast, Epoch, Payload, Role, Stamp, Topic};
use tickwire_topics::reading::{Interrupt, TopicType, Updates};

/// How long readers get to receive a stale view. Interrupting them earlier would discard it.
const NOTICE_TIME: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct RelayedTopics {
    last_id: u64,
    /// The topics that the active link relays.
    ids: HashMap<Topic, u64>,
    by_id: HashMap<u64, Relayed>,
    /// The ended topics whose readers have a stale view, and when these may be interrupted.
    stale: VecDeque<(Instant, u64)>,
}

struct Relayed {
    topic: Topic,
    topic_type: Arc<dyn TopicType>,
    readers: Slab<Interrupt>,
    /// The newest value, if each message of the topic is a whole view.
    view: Bytes,
    view_stamp: Option<Stamp>,
}

/// How readers learn that the core cluster no longer sends their topic.
pub(super) enum EndNotice {
    Stale(Arc<Broadcast>),
    Interrupt(Vec<Interrupt>),
}

impl RelayedTopics {
    /// Returns the id of the topic, and the key of the reader.
    pub(super) fn add_reader(
        &mut self,
        topic: &Topic,
        topic_type: &Arc<dyn TopicType>,
        interrupt: Interrupt,
    ) -> (u64, usize) {
        self.last_id += 1;
        let id = *self.ids.entry(topic.clone()).or_insert(self.last_id);
        let relayed = self.by_id.entry(id).or_insert_with(|| Relayed {
            topic: topic.clone(),
            topic_type: Arc::clone(topic_type),
            readers: Slab::new(),
            view: Bytes::new(),
            view_stamp: None,
        });
        (id, relayed.readers.insert(interrupt))
    }

    /// Returns whether it was the last one.
    pub(super) fn remove_reader(&mut self, id: u64, key: usize) -> bool {
        let Some(relayed) = self.by_id.get_mut(&id) else { return false };
        drop(relayed.readers.remove(key));
        let was_last = relayed.readers.is_empty();
        if was_last {
            self.remove(id);
        }
        was_last
    }

    /// `None` if it has ended.
    pub(super) fn topic(&self, id: u64) -> Option<Topic> {
        let topic = &self.by_id.get(&id)?.topic;
        (self.ids.get(topic) == Some(&id)).then(|| topic.clone())
    }

    /// The topics that have not ended.
    pub(super) fn ids_where(&self, is_wanted: impl Fn(&dyn TopicType) -> bool) -> Vec<u64> {
        self.ids.values().copied().filter(|id| is_wanted(&*self.by_id[id].topic_type)).collect()
    }

    /// Keeps a first value or a message, if it is the newest view.
    pub(super) fn note_value(&mut self, id: u64, stamp: Option<Stamp>, value: &Bytes) {
        let Some(relayed) = self.by_id.get_mut(&id) else { return };
        if relayed.topic_type.updates() == Updates::Views && stamp > relayed.view_stamp {
            // A slice would keep the whole buffer of the link.
            relayed.view = Bytes::copy_from_slice(value);
            relayed.view_stamp = stamp;
        }
    }

    pub(super) fn end(&mut self, id: u64, now: Instant) -> EndNotice {
        let Some(topic) = self.topic(id) else { return EndNotice::Interrupt(Vec::new()) };
        let Relayed { topic_type, view, .. } = &self.by_id[&id];
        let Some((event, view)) = topic_type.to_stale(view) else { return EndNotice::Interrupt(self.remove(id)) };
        self.ids.remove(&topic);
        self.stale.push_back((now + NOTICE_TIME, id));
        let last = Stamp { epoch: Epoch { clock: id, incarnation: u64::MAX, node: 0 }, seq: 0 };
        EndNotice::Stale(Broadcast::latest(topic, event.into(), Payload::Json(view), Role::Snapshot, last, now).into())
    }

    /// Removes the readers that have had the time to get their stale view.
    pub(super) fn take_stale_readers(&mut self, now: Instant) -> Vec<Interrupt> {
        let mut readers = Vec::new();
        while let Some((_, id)) = self.stale.pop_front_if(|(due, _)| *due <= now) {
            readers.extend(self.remove(id));
        }
        readers
    }

    fn remove(&mut self, id: u64) -> Vec<Interrupt> {
        if let Some(topic) = self.topic(id) {
            self.ids.remove(&topic);
        }
        self.by_id.remove(&id).map(|mut relayed| relayed.readers.drain().collect()).unwrap_or_default()
    }
}

/// Translates a stream position of the core cluster into one of this edge node. Each core node can have its own epochs,
/// but positions must never go back. So the epoch begins with the id of the topic, which is higher on each new link.
pub(super) fn local_stamp(id: u64, Stamp { epoch, seq }: Stamp) -> Stamp {
    Stamp { epoch: Epoch { clock: id, incarnation: epoch.clock, node: epoch.incarnation }, seq }
}

impl fmt::Debug for RelayedTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.ids.keys()).finish()
    }
}
