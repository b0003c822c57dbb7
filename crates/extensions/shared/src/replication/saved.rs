//! Shared topics in the store.

use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_node::extension::AwaitsDirectories;
use tickwire_pubsub::{NodeId, Topic};
use tickwire_state::{Confirmation, Update};
use tickwire_store::StoreError;

use super::{Content, SharedTopic, SharedTopics, topic::TopicState};

/// Changes of a topic that the store does not have.
#[derive(Debug)]
pub(crate) struct UnsavedTopic<C: Content> {
    pub(crate) name: Topic,
    pub(crate) content: C::Unsaved,
    /// The topic's position, as an update without content.
    pub(crate) position: Update<C>,
    /// Whether the store forgets the topic.
    pub(crate) is_removed: bool,
}

/// A topic as the store has it.
#[derive(Debug)]
pub struct SavedTopic<C: Content> {
    pub update: Update<C>,
    /// The key suffixes of its rows.
    pub rows: Vec<Bytes>,
}

/// Reads a topic from the store that all nodes share. `None` if the store does not have it.
pub(crate) type ReadSaved<C> =
    Arc<dyn Fn(Topic) -> BoxFuture<'static, Result<Option<SavedTopic<C>>, StoreError>> + Send + Sync>;

/// The connection of the topics with the store.
pub(super) struct Saved<C: Content> {
    pub(super) is_on: bool,
    /// Whether all nodes use the same store.
    is_shared: AtomicBool,
    /// `None` until the node has reached the shared store.
    pub(super) read: Mutex<Option<ReadSaved<C>>>,
    /// Only set in a cluster whose nodes have data directories.
    pub(super) awaits_data_directories: OnceLock<AwaitsDirectories>,
    /// Topics that have changed since the last save.
    unsaved: Mutex<Vec<Arc<SharedTopic<C>>>>,
    /// Topics that this node has forgotten, because other nodes have them.
    pub(super) removed: Mutex<Vec<UnsavedTopic<C>>>,
}

impl<C: Content> Saved<C> {
    pub(super) fn new(is_on: bool) -> Self {
        let is_shared = AtomicBool::new(false);
        Self {
            is_on,
            is_shared,
            awaits_data_directories: OnceLock::new(),
            read: Mutex::default(),
            unsaved: Mutex::default(),
            removed: Mutex::default(),
        }
    }

    pub(super) fn is_shared(&self) -> bool {
        self.is_shared.load(Ordering::Relaxed)
    }
}

impl<C: Content> fmt::Debug for Saved<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Saved").field("is_on", &self.is_on).finish_non_exhaustive()
    }
}

/// A placeholder node for the shared database, or for the data directories of absent nodes. A new leader asks it for a
/// copy like any other node. No real node has an empty name.
pub(super) fn store_node() -> NodeId {
    NodeId::new("", 1)
}

impl<C: Content> SharedTopics<C> {
    /// Has the leader of a topic wait for the shared store before it accepts changes. This must be called before there
    /// are topics.
    pub(crate) fn share_store(&self) {
        self.saved.is_shared.store(true, Ordering::Relaxed);
    }

    /// Makes a new leader wait for the data directories of absent nodes before it accepts changes.
    pub(crate) fn await_data_directories(&self, awaits: AwaitsDirectories) {
        self.saved.awaits_data_directories.get_or_init(|| awaits);
    }

    /// The shared store can be read now.
    pub(crate) fn read_saved_with(&self, read: ReadSaved<C>) {
        *self.saved.read.lock() = Some(read);
    }

    /// Continues with the saved content of a topic.
    pub fn restore(self: &Arc<Self>, name: &Topic, SavedTopic { update, rows }: SavedTopic<C>) {
        if let Some(topic) = self.topic(name) {
            self.update(&topic, |state, clock| {
                let last = update.last;
                state.log.restore(update, clock);
                state.log.maintain(|content| content.found_in_store(&rows));
                state.saved_seq = if state.log.position() == last { last.seq } else { 0 };
            });
        }
    }

    /// Takes the unsaved changes that the backups have confirmed, or all of them if the node stops. In a shared
    /// database, only the leader saves a topic.
    pub(crate) fn take_unsaved(&self, is_last: bool) -> Vec<UnsavedTopic<C>> {
        let mut unsaved = std::mem::take(&mut *self.saved.removed.lock());
        let changed = std::mem::take(&mut *self.saved.unsaved.lock());
        for topic in changed {
            let mut state = topic.state.lock();
            state.is_unsaved = false;
            if self.saved.is_shared() && !state.log.is_leader() {
                // If this node becomes the leader, it must save everything, because it does not know what the store
                // has.
                state.saved_seq = 0;
                state.unconfirmed = None;
                state.log.saved(u64::MAX);
                continue;
            }
            unsaved.extend(take_confirmed(&mut state, is_last));
            let last = state.log.position().seq;
            if state.unconfirmed.is_none() && last != state.saved_seq {
                let after = std::mem::replace(&mut state.saved_seq, last);
                state.unconfirmed = Some(unsaved_part(&topic.name, &mut state, after, false));
                state.log.saved(last);
                unsaved.extend(take_confirmed(&mut state, is_last));
            }
            self.note_unsaved(&topic, &mut state);
        }
        unsaved
    }

    /// Has [`take_unsaved`](Self::take_unsaved) return everything once more, because the store may have lost it.
    pub(crate) fn save_again(self: &Arc<Self>) {
        self.all().iter().for_each(|topic| self.update(topic, |state, _| state.saved_seq = 0));
    }

    /// Has the next call of [`take_unsaved`](Self::take_unsaved) look at a topic if it has changed.
    pub(super) fn note_unsaved(&self, topic: &Arc<SharedTopic<C>>, state: &mut TopicState<C>) {
        let has_changes = state.log.position().seq != state.saved_seq || state.unconfirmed.is_some();
        if self.saved.is_on && !state.is_unsaved && has_changes {
            state.is_unsaved = true;
            self.saved.unsaved.lock().push(Arc::clone(topic));
        }
    }
}

/// The changes that have waited for the backups, if the store may get them now.
fn take_confirmed<C: Content>(state: &mut TopicState<C>, is_last: bool) -> Option<UnsavedTopic<C>> {
    let seq = state.unconfirmed.as_ref()?.position.last.seq;
    match state.log.confirmation(seq) {
        Confirmation::Pending if !is_last => None,
        Confirmation::Confirmed | Confirmation::Pending => state.unconfirmed.take(),
        Confirmation::Withdrawn => {
            state.unconfirmed = None;
            state.saved_seq = 0;
            None
        }
    }
}

pub(super) fn unsaved_part<C: Content>(
    name: &Topic,
    state: &mut TopicState<C>,
    after: u64,
    is_removed: bool,
) -> UnsavedTopic<C> {
    let content = state.log.maintain(|content| content.take_unsaved(after));
    UnsavedTopic { name: name.clone(), content, position: state.log.position_only(), is_removed }
}
