//! The pace of dials and messages. Venues count them for each address, so the connections of a feed take turns.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The pace of one feed. It outlives the connections and the restarts.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    pub(super) dials: Pacer,
    pub(super) messages: Pacer,
}

/// Lets one caller pass at a time, in the order of arrival.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// The first caller holds this lock while it waits. The lock is fair.
    first: tokio::sync::Mutex<()>,
    held_until: Mutex<Option<Instant>>,
}

impl Pacer {
    /// Waits for a turn. The next one is at least `interval` later.
    pub(super) async fn wait(&self, interval: Duration) {
        let _first = self.first.lock().await;
        while let Some(until) = self.held_until() {
            tokio::time::sleep_until(until).await;
        }
        self.hold(interval);
    }

    /// Lets nobody pass for this time.
    pub(super) fn hold(&self, pause: Duration) {
        let mut until = self.held_until.lock();
        *until = (*until).max(Some(Instant::now() + pause));
    }

    fn held_until(&self) -> Option<Instant> {
        self.held_until.lock().filter(|until| *until > Instant::now())
    }
}

/// The requests that a connection has yet to send: at most its login and its subscriptions, or one repair of a book.
pub(super) struct Outbox<'a> {
    pacer: &'a Pacer,
    interval: Duration,
    requests: VecDeque<String>,
    /// Keeps the place in the line while the connection reads.
    turn: Option<BoxFuture<'a, ()>>,
}

impl<'a> Outbox<'a> {
    pub(super) fn new(pacer: &'a Pacer, interval: Duration) -> Self {
        Self { pacer, interval, requests: VecDeque::new(), turn: None }
    }

    pub(super) fn extend(&mut self, requests: Vec<String>) {
        self.requests.extend(requests);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Returns the next request when it may be sent. It may be cancelled at any point.
    pub(super) async fn next(&mut self) -> String {
        if self.is_empty() {
            return std::future::pending().await;
        }
        let Self { pacer, interval, .. } = *self;
        self.turn.get_or_insert_with(|| pacer.wait(interval).boxed()).await;
        self.turn = None;
        self.requests.pop_front().expect("the outbox is not empty")
    }
}
