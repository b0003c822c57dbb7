//! The messages of limited joins that wait for a tick.
//!
//! Usually, the newest update stays with its topic until the tick. A join holds it only if another message must be ordered behind it.

use std::sync::Arc;

use tickwire_pubsub::{Broadcast, Role};

use super::{
    Outbox,
    join::{Join, Numbered},
};
use crate::limited::NewestUpdate;

pub(super) struct Held {
    update: Numbered,
    /// A status that followed the update. It is sent after that update.
    status: Option<Arc<Broadcast>>,
}

impl Outbox {
    /// Lets a join hold the newest update of its topic, unless it has fetched it before.
    pub(crate) fn hold_newest(&mut self, slot: u32, newest: &NewestUpdate) {
        if let Some(Some(join)) = self.joins.get_mut(slot as usize)
            && join.fetch(newest)
        {
            join.hold(Role::Update, &newest.message, newest.number);
        }
    }

    pub(crate) fn holds_update(&self, slot: u32) -> bool {
        matches!(self.joins.get(slot as usize), Some(Some(join)) if join.details.held.is_some())
    }

    /// Brings a join and an update into the processor's cache. Returns whether the update is new to the join.
    #[inline]
    pub(crate) fn load(&self, slot: u32, newest: &NewestUpdate) -> bool {
        let Some(Some(join)) = self.joins.get(slot as usize) else { return false };
        let Broadcast { stamp, payload, class, .. } = &*newest.message;
        std::hint::black_box((join.details.floor.is_some(), join.details.held.is_some()));
        std::hint::black_box((stamp.is_some(), payload.bytes().first().copied(), *class));
        join.fetched_version != newest.version
    }

    /// Makes room for the updates of a tick.
    pub(crate) fn reserve(&mut self, updates: usize) {
        self.entries.reserve(updates);
    }

    /// Queues the newest update of a join, and the status behind it. `false`: the client has that update.
    pub(crate) fn release(&mut self, slot: u32, newest: Option<&NewestUpdate>) -> bool {
        let Some(Some(join)) = self.joins.get_mut(slot as usize) else { return false };
        let held = join.details.held.take();
        let newest = newest.filter(|newest| join.fetch(newest)).map(|newest| (&newest.message, newest.number));
        let Some((update, number)) = newest.or(held.as_ref().map(|held| (&held.update.0, held.update.1))) else {
            return false;
        };
        self.queue_latest(slot, Role::Update, update, number);
        if let Some(status) = held.and_then(|held| held.status) {
            self.queue_latest(slot, Role::Status, &status, 0);
        }
        true
    }

    /// Queues the held update of a join at once if it [merges](Broadcast::merges) changes, because a reply that follows may refer to them.
    pub(crate) fn release_changes(&mut self, slot: u32) {
        let Some(Some(join)) = self.joins.get(slot as usize) else { return };
        if join.details.held.as_ref().is_some_and(|held| held.update.0.merges.is_some()) {
            self.release(slot, None);
        }
    }
}

impl Join {
    /// Notes that the join has seen an update. Returns whether its client needs it.
    fn fetch(&mut self, newest: &NewestUpdate) -> bool {
        std::mem::replace(&mut self.fetched_version, newest.version) != newest.version
            && self.details.needs(&newest.message)
    }

    /// Holds a message back if it must wait for a tick. `false`: it must be queued now.
    pub(super) fn hold(&mut self, role: Role, message: &Arc<Broadcast>, number: u64) -> bool {
        let held = &mut self.details.held;
        match role {
            Role::Snapshot => {
                *held = None;
                false
            }
            Role::Status => {
                let Some(held) = held else { return false };
                let was_stale = held.status.replace(Arc::clone(message)).is_some_and(|held| held.is_stale_status());
                // A late update may replace the held one, so the client also gets this status at once.
                was_stale || !message.is_stale_status()
            }
            Role::Update => {
                let status = held.take().and_then(|held| held.status);
                *held = Some(Box::new(Held { update: (Arc::clone(message), number), status }));
                true
            }
        }
    }
}
