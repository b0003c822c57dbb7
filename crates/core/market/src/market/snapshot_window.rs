//! Limits the requests for snapshots that are on their way to one owner.
//!
//! When thousands of clients reconnect at once, their joins wait here. On the link they would fill the lane that claims and interest need, and a full
//! lane breaks the link. Each waiting request belongs to a join or an HTTP request, so the limits of those bound the queue.

use std::{pin::pin, sync::Arc};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout_at},
};

tickwire_faults::mutations! {
    /// A deliberate bug in how a node asks an owner for the snapshots of very many joins. The simulator must find each of them.
    StormMutation:

    /// All requests are sent at once.
    JoinsFillTheLane,
    /// The time that a request waits behind others counts as silence of the owner.
    BusyOwnerTakenForDead,
}

/// The most requests without an answer. This is an eighth of the lane, which also carries the interest for them and the answers to the peer.
const REQUESTS_MAX: usize = 2_048;

/// A request for all missed updates counts as so many, because its answer is large.
const REPLAY_WEIGHT: u32 = 32;

/// Each owner has its own window, so one that hangs delays only its own symbols.
#[derive(Debug, Default)]
pub(super) struct SnapshotWindows(Mutex<HashMap<NodeId, Arc<SnapshotWindow>>>);

#[derive(Debug)]
pub(super) struct SnapshotWindow {
    room: Semaphore,
    last_answer: Mutex<Instant>,
}

impl SnapshotWindows {
    pub(super) fn to(&self, owner: &NodeId) -> Arc<SnapshotWindow> {
        let new = || {
            let room = if mutated(StormMutation::JoinsFillTheLane) { Semaphore::MAX_PERMITS } else { REQUESTS_MAX };
            Arc::new(SnapshotWindow { room: Semaphore::new(room), last_answer: Mutex::new(Instant::now()) })
        };
        Arc::clone(self.0.lock().entry(owner.clone()).or_insert_with(new))
    }

    /// Removes the unused windows, and returns the number of requests in the others.
    pub(super) fn sweep(&self) -> usize {
        let mut windows = self.0.lock();
        windows.retain(|_, window| Arc::strong_count(window) > 1);
        windows.values().map(|window| Arc::strong_count(window) - 1).sum()
    }
}

impl SnapshotWindow {
    /// Waits until the window has room, or returns `None` at the deadline. The time in which the owner answers earlier requests is added to the
    /// deadline, so a busy owner is not taken for a dead one.
    pub(super) async fn take_turn(&self, replays: bool, deadline: &mut Instant) -> Option<SemaphorePermit<'_>> {
        let mut counted = Instant::now();
        let mut turn = pin!(self.room.acquire_many(if replays { REPLAY_WEIGHT } else { 1 }));
        loop {
            let waited = timeout_at(*deadline, &mut turn).await;
            let answered = counted.max(*self.last_answer.lock());
            if !mutated(StormMutation::BusyOwnerTakenForDead) {
                *deadline += answered - std::mem::replace(&mut counted, answered);
            }
            match waited {
                _ if *deadline <= Instant::now() => return None,
                Ok(turn) => return turn.ok(),
                Err(_) => {}
            }
        }
    }

    pub(super) fn answered(&self) {
        *self.last_answer.lock() = Instant::now();
    }
}
