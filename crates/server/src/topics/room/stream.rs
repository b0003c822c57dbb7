//! The rooms of an event stream or a gRPC subscription.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::Instant,
};

use futures_util::task::AtomicWaker;
use tickwire_broker::rooms::RoomGuard;
use tickwire_pubsub::Topic;

use super::Rooms;

/// Keeps the messages of rooms coming, and notes when one is missing.
#[derive(Debug, Default)]
pub(crate) struct StreamRooms {
    guards: Vec<RoomGuard>,
    /// `None` without rooms.
    interruption: Option<Arc<StreamInterruption>>,
}

#[derive(Debug, Default)]
struct StreamInterruption {
    has_happened: AtomicBool,
    waker: AtomicWaker,
}

impl StreamRooms {
    /// After this, the node gets all messages of the room.
    pub(crate) async fn join(&mut self, rooms: &Rooms, history: usize, topic: &Topic) {
        rooms.known(history, topic).await;
        let interruption = Arc::clone(self.interruption.get_or_insert_default());
        let interrupt = move || {
            interruption.has_happened.store(true, Ordering::Release);
            interruption.waker.wake();
        };
        let ((), guard) = rooms.rules.join(history, topic, Instant::now(), interrupt, |_| ()).wait().await;
        self.guards.push(guard);
    }

    /// Whether a message may be missing. Otherwise, `waker` is woken when that happens.
    pub(crate) fn is_interrupted(&self, waker: &Waker) -> bool {
        self.interruption.as_ref().is_some_and(|interruption| {
            interruption.waker.register(waker);
            interruption.has_happened.load(Ordering::Acquire)
        })
    }
}
