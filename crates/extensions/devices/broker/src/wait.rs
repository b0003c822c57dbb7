//! Ways to wait for other tasks, without a runtime.

use std::{
    future::poll_fn,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
};

use futures_channel::oneshot;
use futures_util::task::AtomicWaker;
use parking_lot::RwLock;

/// A guard for unfinished work. Dropping it wakes whoever waits for that work.
pub(crate) type WaitGuard = oneshot::Sender<()>;

/// Resolves when its [`WaitGuard`] is dropped.
pub(crate) type Released = oneshot::Receiver<()>;

/// Wakes one task. A call before the task waits is not lost.
#[derive(Debug, Default)]
pub(crate) struct Wakeup {
    is_due: AtomicBool,
    waker: AtomicWaker,
}

impl Wakeup {
    pub(crate) fn wake(&self) {
        if !self.is_due.swap(true, Ordering::AcqRel) {
            self.waker.wake();
        }
    }

    pub(crate) async fn woken(&self) {
        poll_fn(|context| {
            self.waker.register(context.waker());
            if self.is_due.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// The work that an acknowledgement waits for: rows on their way to the store, messages on their way to the new holder
/// of a session, and slow clients.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    is_awaited: bool,
    shared: Option<(Arc<WaitGuard>, Released)>,
}

impl Pending {
    pub(crate) fn new(is_awaited: bool) -> Self {
        Self { is_awaited, shared: None }
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Adds work, which ends when the result is dropped. `None` if nobody waits for it.
    pub(crate) fn guard(&mut self) -> Option<Arc<WaitGuard>> {
        if !self.is_awaited {
            return None;
        }
        let (guard, _) = self.shared.get_or_insert_with(|| {
            let (guard, released) = oneshot::channel();
            (Arc::new(guard), released)
        });
        Some(Arc::clone(guard))
    }

    /// `None` if there is nothing to wait for.
    pub(crate) fn finish(self) -> Option<Released> {
        Some(self.shared?.1)
    }
}

/// Waits for the end of work, if there is any.
pub(crate) async fn done(work: Option<Released>) {
    if let Some(work) = work {
        // The sender is only ever dropped, so there is no value.
        let _ = work.await;
    }
}

/// Tracks the messages and sessions that are in flight to other nodes, so that a barrier can wait for them.
#[derive(Debug)]
pub(crate) struct Flights(RwLock<(Arc<Flight>, Released)>);

/// Shared by everything that was sent between two barriers.
#[derive(Debug)]
pub(crate) struct Flight {
    /// The next barrier waits for this flight too.
    next: OnceLock<Arc<Flight>>,
    _guard: WaitGuard,
}

impl Flight {
    fn new() -> (Arc<Self>, Released) {
        let (guard, released) = oneshot::channel();
        (Arc::new(Self { next: OnceLock::new(), _guard: guard }), released)
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        // A long chain must not need a deep stack.
        let mut next = self.next.take();
        while let Some(mut flight) = next.and_then(Arc::into_inner) {
            next = flight.next.take();
        }
    }
}

impl Default for Flights {
    fn default() -> Self {
        Self(RwLock::new(Flight::new()))
    }
}

impl Flights {
    /// Barriers that begin later wait until the result is dropped.
    pub(crate) fn begin(&self) -> Arc<Flight> {
        Arc::clone(&self.0.read().0)
    }

    /// Resolves when all flights that have begun so far have ended.
    pub(crate) fn barrier(&self) -> impl Future<Output = ()> + use<> {
        let mut current = self.0.write();
        let (earlier, released) = std::mem::replace(&mut *current, Flight::new());
        earlier.next.get_or_init(|| Arc::clone(&current.0));
        done(Some(released))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn barrier_waits_for_all_earlier_flights_and_for_no_later_one() {
        let flights = Flights::default();
        let early = flights.begin();
        let mut barriers: Vec<_> = (0..50_000).map(|_| Box::pin(flights.barrier())).collect();
        let _late = flights.begin();
        assert!(barriers.iter_mut().all(|barrier| barrier.now_or_never().is_none()));
        drop(early);
        assert!(barriers.iter_mut().all(|barrier| barrier.now_or_never().is_some()));
    }
}
