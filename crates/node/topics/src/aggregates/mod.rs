//! Derived topics: bars, statistics and movers, which are computed from quotes.
//!
//! The owner of a symbol computes its values. Each node reads those that its own clients have joined, a few times per
//! second and in batches for each owner. It sends its clients what has changed. So the work depends on the number of
//! joined topics, not on the number of quotes. The statistics and bars of a silent symbol are hardly read until its
//! [row](super::rows) changes.
//!
//! `Subscriptions` decides what to read and what to publish. [`DerivedTopics`] runs it, and [`DerivedSource`] reads the
//! values.

mod active;
mod copy_bars;
mod day_leaders;
mod idle;
mod movers;
mod name;
pub mod payload;
mod protobuf;
mod rankings;
mod sent_bars;
mod source;
mod subscriptions;
mod topic_type;
pub mod wire;

use std::{sync::Arc, time::Instant};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::{Mutex, MutexGuard};
use tickwire_faults::{Unit, point};
use tickwire_market::Moment;
use tickwire_pubsub::{EpochClock, NodeId, PubSub, ticks_every};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::subscriptions::{Read, Subscriptions, TICK};
pub use self::{
    name::DerivedTopic,
    source::{AbsentNodes, DerivedAnswer, DerivedQuery, DerivedSource, Ranking},
    topic_type::DerivedTopicType,
};
use super::rows::Rows;

/// The derived topics that clients of this node have joined.
#[derive(Debug)]
pub struct DerivedTopics {
    pubsub: PubSub,
    subscriptions: Mutex<Subscriptions>,
    joined: Notify,
}

impl DerivedTopics {
    /// Publishes to the clients of this node. [`run`](Self::run) must run.
    pub fn new(pubsub: PubSub, node: &NodeId) -> Arc<Self> {
        let epoch = EpochClock::new(node).open(Moment::now().unix_us.unsigned_abs());
        Arc::new(Self { pubsub, subscriptions: Mutex::new(Subscriptions::new(epoch)), joined: Notify::new() })
    }

    /// Reads and publishes until cancelled.
    pub async fn run(self: Arc<Self>, source: Arc<DerivedSource>, rows: Arc<Rows>, cancel: CancellationToken) {
        self.subscriptions.lock().forget_reads();
        let mut ticks = ticks_every(TICK);
        let mut answers = FuturesUnordered::new();
        loop {
            let is_idle = self.subscriptions.lock().is_empty();
            let reads = tokio::select! {
                () = cancel.cancelled() => return,
                Some(answered) = answers.next() => {
                    self.publish(&source, answered);
                    continue;
                }
                () = self.joined.notified() => self.lock_subscriptions(&source).reads_for_joins(),
                _ = ticks.tick(), if !is_idle => {
                    point(Unit::Upkeep, || "derived topics");
                    let mut subscriptions = self.lock_subscriptions(&source);
                    subscriptions.follow_changes(Moment::now().unix_us, |symbol, waker| rows.follow(symbol, waker));
                    subscriptions.reads_for_tick()
                }
            };
            answers.extend(source.read_derived(reads, |read: &Read| &read.query));
        }
    }

    /// Locks the subscriptions, and tells them which nodes are absent now.
    fn lock_subscriptions(&self, source: &DerivedSource) -> MutexGuard<'_, Subscriptions> {
        let mut subscriptions = self.subscriptions.lock();
        subscriptions.set_missing((source.absent_nodes.0)());
        subscriptions
    }

    fn publish(&self, source: &DerivedSource, answered: Vec<(Read, Option<DerivedAnswer>)>) {
        let now = Instant::now();
        let mut events = Vec::new();
        {
            let mut subscriptions = self.lock_subscriptions(source);
            for (read, answer) in answered {
                events.extend(subscriptions.answer(read, answer, now));
            }
        }
        if !events.is_empty() {
            self.pubsub.dispatch(&events);
        }
    }
}
