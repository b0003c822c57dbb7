//! Delivers updates on the thread of the runtime while the worker sleeps.
//!
//! On one core, the worker and the runtime take turns, and waking the worker costs as much as several writes. Long passes, reads, timers and the methods
//! of [`Protocol`](crate::Protocol) stay on its own thread. Encodings and the writes of custom links run here too.

use std::{
    future::poll_fn,
    sync::{Arc, Weak},
    task::Poll,
    time::Instant,
};

use parking_lot::Mutex;
use tickwire_pubsub::KeyedUpdate;

use crate::{Pool, panics::catch_panic, turn::EventLoop, wakeup::WakeupFlag, worker::Worker};

/// More writes or deliveries would delay requests and links for too long.
const WRITES_MAX: usize = 64;
const DELIVERIES_MAX: usize = 2_048;

/// A worker that its thread unlocks while it waits for events. `None` after its exit.
pub(crate) type SharedLoop = Mutex<Option<EventLoop>>;

impl Pool {
    /// Delivers the batches of the first worker until this future is dropped.
    pub async fn deliver_on_runtime(self) {
        let shortcut =
            Shortcut { event_loop: Weak::clone(&self.0.event_loops[0]), wakeup: Arc::clone(&self.0.workers[0].wakeup) };
        poll_fn(|context| {
            shortcut.wakeup.shortcut.register(context.waker());
            if shortcut.deliver().is_none() {
                shortcut.wakeup.wake_despite_pause();
            }
            Poll::<()>::Pending
        })
        .await;
    }
}

struct Shortcut {
    event_loop: Weak<SharedLoop>,
    wakeup: Arc<WakeupFlag>,
}

impl Shortcut {
    /// `None` if the worker's thread has work left.
    fn deliver(&self) -> Option<()> {
        let event_loop = self.event_loop.upgrade()?;
        let mut event_loop = event_loop.try_lock()?;
        let worker = &mut event_loop.as_mut()?.worker;
        catch_panic(|| worker.deliver_briefly()).unwrap_or_else(|panic| {
            worker.recover(&panic);
            None
        })
    }
}

impl Drop for Shortcut {
    /// A batch may have woken only this task.
    fn drop(&mut self) {
        self.wakeup.shortcut.take();
        self.wakeup.wake_despite_pause();
    }
}

impl Worker {
    fn has_few_deliveries(&self) -> bool {
        let joins = |updates: &[KeyedUpdate]| self.topics.load(updates);
        let max = if self.sockets.slab.len() <= WRITES_MAX { DELIVERIES_MAX } else { WRITES_MAX };
        self.shared.inbox.peek_updates(max, joins).is_some_and(|deliveries: usize| deliveries <= max)
    }

    fn deliver_briefly(&mut self) -> Option<()> {
        let now = Instant::now();
        if self.is_busy() || self.pacer.remaining_pause(now).is_some() || !self.has_few_deliveries() {
            return None;
        }
        self.begin_turn(now);
        let timeout = self.timeout(now);
        self.drain_inbox();
        self.write_dirty();
        self.report_traced();
        self.report_counters();
        self.defer_until_tick();
        (self.timeout(now) == timeout && self.sockets.written.is_empty() && !self.pacer.is_paused(now)).then_some(())
    }
}
