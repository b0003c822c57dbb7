//! The joins of one topic that have an interval, and the update that they share.
//!
//! A join is either in the [ticks](crate::ticks) of its socket, which fetch the newest update from here, or it is *parked* because its last tick
//! found nothing new. An update visits only the parked joins, and a busy topic has none.

use std::{sync::Arc, time::Duration};

use slab::Slab;
use smallvec::SmallVec;
use tickwire_pubsub::{Broadcast, Cadence};

use crate::{
    rate_limits::{RateLimit, RateLimits},
    topics::Subscriber,
};

/// The longest time that a worker leaves updates in its inbox because it will wake up for a tick anyway.
pub(crate) const DEFERRAL_MAX: Duration = Duration::from_millis(20);

/// The limited joins of a topic.
pub(crate) struct LimitedJoins {
    /// `None` while all joins are parked.
    newest: Option<NewestUpdate>,
    version: u32,
    joins: Slab<LimitedJoin>,
    /// The indices of the parked joins.
    parked: SmallVec<usize, 2>,
    /// The number of joins that tick so often that a deferred update could miss a tick.
    fast: usize,
    limits: RateLimits,
}

/// The newest update of a topic.
pub(crate) struct NewestUpdate {
    pub(crate) message: Arc<Broadcast>,
    /// Its number in the topic's [`Track`](tickwire_pubsub::Track).
    pub(crate) number: u64,
    /// Changes with each update. A join remembers the last one that it has fetched.
    pub(crate) version: u32,
}

#[derive(Clone, Copy)]
pub(crate) struct LimitedJoin {
    pub(crate) subscriber: Subscriber,
    pub(crate) cadence: Cadence,
    limit: RateLimit,
    /// The position among the parked joins.
    parked_at: Option<usize>,
}

impl LimitedJoins {
    pub(crate) fn new() -> Self {
        Self {
            newest: None,
            version: 0,
            joins: Slab::with_capacity(1),
            parked: SmallVec::new(),
            fast: 0,
            limits: RateLimits::default(),
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.joins.len()
    }

    pub(crate) fn subscribers(&self) -> impl Iterator<Item = Subscriber> {
        self.joins.iter().map(|(_, join)| join.subscriber)
    }

    /// An estimate of the messages per second to all these joins.
    pub(crate) fn deliveries_per_second(&self, published_per_second: f64) -> f64 {
        // A topic that has never had an update carries lossless messages, which ignore the interval.
        if self.version == 0 {
            return published_per_second * self.len() as f64;
        }
        self.limits.deliveries_per_second(published_per_second)
    }

    /// Whether updates may stay in the inbox for [`DEFERRAL_MAX`].
    pub(crate) fn can_wait(&self) -> bool {
        self.fast == 0
    }

    pub(crate) fn version(&self) -> u32 {
        self.version
    }

    #[inline]
    pub(crate) fn newest(&self) -> Option<&NewestUpdate> {
        self.newest.as_ref()
    }

    /// Reads from the memory that the next update frees or changes.
    #[inline]
    pub(crate) fn load(&self) -> impl Sized + use<> {
        let replaced = self.newest.as_ref().map(|NewestUpdate { message, .. }| {
            (Arc::strong_count(message), message.payload.bytes().is_unique(), message.trace.is_some(), message.class)
        });
        (replaced, self.parked.last().map(|index| self.joins[*index].subscriber))
    }

    /// Replaces the newest update. The caller must then [unpark](Self::unpark) all joins.
    pub(crate) fn keep(&mut self, message: Arc<Broadcast>, number: u64) {
        self.version = self.version.wrapping_add(1);
        self.newest = Some(NewestUpdate { message, number, version: self.version });
    }

    /// Adds a parked join, and returns its index.
    pub(crate) fn add(&mut self, subscriber: Subscriber, interval: Duration, socket_id: u64) -> usize {
        let cadence = Cadence::new(interval, socket_id);
        let limit = RateLimit::of(interval);
        self.limits.add(limit);
        self.fast += usize::from(is_fast(cadence));
        let index = self.joins.insert(LimitedJoin { subscriber, cadence, limit, parked_at: None });
        self.park(index);
        index
    }

    pub(crate) fn remove(&mut self, index: usize) {
        let Some(join) = self.joins.try_remove(index) else { return };
        self.limits.remove(join.limit);
        self.fast -= usize::from(is_fast(join.cadence));
        if let Some(position) = join.parked_at {
            self.parked.swap_remove(position);
            if let Some(moved) = self.parked.get(position) {
                self.joins[*moved].parked_at = Some(position);
            }
        }
    }

    /// Lets a join that has the newest update wait for the next one.
    pub(crate) fn park(&mut self, index: usize) {
        let Some(join) = self.joins.get_mut(index) else { return };
        join.parked_at = Some(self.parked.len());
        self.parked.push(index);
        if self.parked.len() == self.joins.len() {
            self.newest = None;
        }
    }

    /// Returns the join that was parked last, with its index.
    pub(crate) fn unpark(&mut self) -> Option<(usize, LimitedJoin)> {
        let index = self.parked.pop()?;
        self.joins[index].parked_at = None;
        Some((index, self.joins[index]))
    }
}

fn is_fast(cadence: Cadence) -> bool {
    cadence.period() < 2 * DEFERRAL_MAX
}
