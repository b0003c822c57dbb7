//! The calls from other threads: signals of the broker, and messages of tickers and rooms.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Wake as WakeTask, Waker},
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tickwire_broker::{Address, Gateway, Signal};

/// The clients that need attention. A session or a topic is in it at most once for its messages, so it needs no limit.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    wakes: Mutex<Vec<Wake>>,
    waker: AtomicWaker,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Wake {
    Signal(Address, Signal),
    /// A ticker or a room of the client with this index has a message.
    Live(usize),
}

/// The waker of one observed ticker or room.
#[derive(Debug)]
pub(super) struct LiveWaker {
    pub(super) inbox: Arc<Inbox>,
    pub(super) client: usize,
    /// Whether the topic may have a message.
    pub(super) is_ready: AtomicBool,
}

impl Inbox {
    fn push(&self, wake: Wake) {
        self.wakes.lock().push(wake);
        self.waker.wake();
    }

    pub(super) fn take(&self) -> Vec<Wake> {
        std::mem::take(&mut self.wakes.lock())
    }

    /// Called while the task runs. It will check the inbox anyway, so waking it for its own publications would waste a
    /// system call.
    pub(super) fn forget_waker(&self) {
        drop(self.waker.take());
    }

    pub(super) fn register(&self, waker: &Waker) {
        self.waker.register(waker);
        if !self.wakes.lock().is_empty() {
            waker.wake_by_ref();
        }
    }
}

impl Gateway for Inbox {
    fn signal(&self, address: Address, signal: Signal) {
        self.push(Wake::Signal(address, signal));
    }
}

impl WakeTask for LiveWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_ready.swap(true, Ordering::AcqRel) {
            self.inbox.push(Wake::Live(self.client));
        }
    }
}
