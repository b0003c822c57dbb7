//! All topics of one subscriber. Topics with events take turns, and quiet ones cost no time.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use hashbrown::HashMap;
use parking_lot::Mutex;
use slab::Slab;
use tickwire_pubsub::Topic;

use super::{Event, topic::Subscription};
use crate::Error;

#[derive(Default)]
pub(crate) struct SubscriptionSet {
    entries: Slab<Box<Entry>>,
    keys: HashMap<Topic, usize>,
    woken: Arc<Mutex<Woken>>,
}

struct Entry {
    subscription: Subscription,
    signal: Arc<Signal>,
    /// Wakes through `signal`.
    waker: Waker,
}

/// The entries that may have events, and the task that waits for one.
#[derive(Default)]
struct Woken {
    keys: VecDeque<usize>,
    task: Option<Waker>,
}

/// Puts an entry on the list, unless it is there.
struct Signal {
    key: usize,
    is_listed: AtomicBool,
    woken: Arc<Mutex<Woken>>,
}

impl SubscriptionSet {
    /// Adds a topic. An earlier subscription to it stays, because its waiting messages would be lost.
    pub(super) fn insert(&mut self, subscription: Subscription, topics_max: usize) -> Result<(), Error> {
        if self.keys.contains_key(subscription.name()) {
            return Ok(());
        }
        if self.keys.len() >= topics_max {
            return Err(Error::reported("too_many_topics", format!("the subscriber has {topics_max} topics")));
        }
        let key = self.entries.vacant_key();
        let signal = Arc::new(Signal { key, is_listed: AtomicBool::new(false), woken: Arc::clone(&self.woken) });
        let waker = Waker::from(Arc::clone(&signal));
        waker.wake_by_ref();
        self.keys.insert(subscription.name().clone(), key);
        self.entries.insert(Box::new(Entry { subscription, signal, waker }));
        Ok(())
    }

    pub(super) fn remove(&mut self, topic: &str) {
        let Some(key) = self.keys.remove(topic) else { return };
        if self.entries.remove(key).signal.is_listed.swap(true, Ordering::AcqRel) {
            self.woken.lock().keys.retain(|listed| *listed != key);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// After an error, its topic has been removed.
    pub(crate) fn poll_next(&mut self, task: &Waker) -> Poll<Result<Event, Error>> {
        while let Some(key) = self.next_woken(task) {
            let Some(entry) = self.entries.get_mut(key) else { continue };
            entry.signal.is_listed.swap(false, Ordering::AcqRel);
            match entry.subscription.poll_next(&mut Context::from_waker(&entry.waker)) {
                Poll::Ready(Ok(event)) => {
                    entry.signal.wake_by_ref();
                    return Poll::Ready(Ok(event));
                }
                Poll::Ready(Err(error)) => {
                    let topic = entry.subscription.name().clone();
                    self.remove(&topic);
                    return Poll::Ready(Err(error));
                }
                // A future can wake itself to make its task yield, so this loop must not poll it again.
                Poll::Pending if entry.signal.is_listed.load(Ordering::Acquire) => {
                    task.wake_by_ref();
                    break;
                }
                Poll::Pending => {}
            }
        }
        Poll::Pending
    }

    fn next_woken(&self, task: &Waker) -> Option<usize> {
        let mut woken = self.woken.lock();
        let key = woken.keys.pop_front();
        if key.is_none() {
            woken.task = Some(task.clone());
        }
        key
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_listed.swap(true, Ordering::AcqRel) {
            return;
        }
        let task = {
            let mut woken = self.woken.lock();
            woken.keys.push_back(self.key);
            woken.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}
