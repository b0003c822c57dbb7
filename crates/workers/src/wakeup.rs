//! Wakes a worker from other threads.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Wake,
};

/// Wakes a sleeping worker. While the worker is awake, the cost is one atomic operation.
pub(crate) struct WakeupFlag {
    waker: mio::Waker,
    woken: AtomicBool,
}

impl WakeupFlag {
    pub(crate) fn new(waker: mio::Waker) -> Self {
        Self { waker, woken: AtomicBool::new(false) }
    }

    pub(crate) fn wake(&self) {
        // Only the first caller makes the system call. The worker resets the flag before it checks its queues.
        if !self.woken.swap(true, Ordering::AcqRel) && self.waker.wake().is_err() {
            self.woken.store(false, Ordering::Release);
        }
    }

    pub(crate) fn reset(&self) {
        // This must be a swap instead of a store. It synchronizes with callers that found the flag already set, so the worker sees the data that
        // they queued before.
        self.woken.swap(false, Ordering::AcqRel);
    }

    /// Suppresses wake-ups until the next reset.
    pub(crate) fn suppress(&self) {
        self.woken.store(true, Ordering::Release);
    }
}

impl Wake for WakeupFlag {
    fn wake(self: Arc<Self>) {
        Self::wake(&self);
    }

    fn wake_by_ref(self: &Arc<Self>) {
        Self::wake(self);
    }
}
