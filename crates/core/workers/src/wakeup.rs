//! Wakes a worker from other threads.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Wake,
};

use futures_util::task::AtomicWaker;

/// Wakes a sleeping worker. While the worker is awake, the cost is one atomic operation.
pub(crate) struct WakeupFlag {
    waker: mio::Waker,
    woken: AtomicBool,
    /// The task of the [shortcut](crate::shortcut), while it waits.
    pub(crate) shortcut: AtomicWaker,
}

impl WakeupFlag {
    pub(crate) fn new(waker: mio::Waker) -> Self {
        Self { waker, woken: AtomicBool::new(false), shortcut: AtomicWaker::new() }
    }

    pub(crate) fn wake(&self) {
        // Only the first caller makes the system call. The worker resets the flag before it checks its queues.
        if !self.woken.swap(true, Ordering::AcqRel) && self.waker.wake().is_err() {
            self.woken.store(false, Ordering::Release);
        }
    }

    /// Also wakes a worker whose wake-ups are suppressed.
    pub(crate) fn wake_despite_pause(&self) {
        self.reset();
        self.wake();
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

/// Wakes the task of the shortcut if there is one. If that task is late for the previous batch, the worker is woken.
pub(crate) struct BatchWakeup(pub(crate) Arc<WakeupFlag>);

impl Wake for BatchWakeup {
    fn wake(self: Arc<Self>) {
        let flag = &*self.0;
        let task = if flag.woken.load(Ordering::Relaxed) { None } else { flag.shortcut.take() };
        match task {
            Some(task) => task.wake(),
            None => flag.wake(),
        }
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
