//! Wakes the thread of a sink once for all messages of a batch.
//!
//! A batch of quotes is published shard by shard. A worker that woke up after the first shard would write to its sockets once for each shard.

use std::{cell::RefCell, marker::PhantomData, task::Waker};

use smallvec::SmallVec;

thread_local! {
    /// The wakers that wait for the end of the [`HeldWakeups`] of this thread. There is at most one for each sink.
    static HELD: RefCell<Option<SmallVec<Waker, 4>>> = const { RefCell::new(None) };
}

/// Wakes the thread of a [`Sink`](crate::Sink) that has taken messages: at once, or at the end of the publisher's [`HeldWakeups`].
pub fn wake_sink(waker: &Waker) {
    HELD.with_borrow_mut(|held| match held {
        Some(held) if held.iter().any(|other| other.data() == waker.data()) => {}
        Some(held) => held.push(waker.clone()),
        None => waker.wake_by_ref(),
    });
}

/// Delays the calls of [`wake_sink`] on this thread until it is dropped. Keep it only for a moment, and do not wait for a sink in that time.
#[derive(Debug)]
#[must_use = "dropping it wakes the sinks"]
pub struct HeldWakeups(PhantomData<*const ()>);

impl HeldWakeups {
    /// Begins to delay wake-ups. If they are delayed already, the first of the two that is dropped ends the delay.
    pub fn begin() -> Self {
        HELD.with_borrow_mut(|held| {
            held.get_or_insert_default();
        });
        Self(PhantomData)
    }
}

impl Drop for HeldWakeups {
    fn drop(&mut self) {
        HELD.take().into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        task::Wake,
    };

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn each_sink_is_woken_once_at_the_end_and_at_once_afterwards() {
        let counts = [(); 2].map(|()| Arc::new(Count::default()));
        let wakers = counts.clone().map(Waker::from);
        let woken = || counts.each_ref().map(|count| count.0.load(Ordering::Relaxed));
        let held = HeldWakeups::begin();
        wakers.iter().cycle().take(5).for_each(wake_sink);
        assert_eq!(woken(), [0, 0]);
        std::thread::scope(|scope| drop(scope.spawn(|| wake_sink(&wakers[1]))));
        assert_eq!(woken(), [0, 1], "other publishers do not wait");
        drop(held);
        assert_eq!(woken(), [1, 2]);
        wake_sink(&wakers[0]);
        assert_eq!(woken(), [2, 2]);
    }
}
