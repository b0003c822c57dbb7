//! The ticks at which sockets collect the updates of their limited joins, so that one write sends them all. Pure.
//!
//! After an update, a join stays here until its interval ends. If its topic has nothing new by then, it is [parked](crate::limited). A socket whose
//! joins are all parked is idle: it has no tick and no memory here, and gets its next update at once.

use std::{collections::BTreeSet, time::Instant};

use hashbrown::HashMap;
use tickwire_pubsub::{Cadence, SubscriptionKey, TickTime};

use crate::{
    limited::LimitedJoin,
    outbox::Outbox,
    topics::{Subscriber, Topics},
};

/// The ticks of all sockets of a worker.
pub(crate) struct Ticks {
    origin: Instant,
    sockets: HashMap<usize, TickingSocket>,
    /// The next tick of each of these sockets.
    queue: BTreeSet<(TickTime, usize)>,
}

struct TickingSocket {
    next_tick: TickTime,
    joins: Vec<TickingJoin>,
}

struct TickingJoin {
    due: TickTime,
    cadence: Cadence,
    slot: u32,
    topic: SubscriptionKey,
    /// The index among the limited joins of the topic.
    index: usize,
}

impl Ticks {
    pub(crate) fn new(origin: Instant) -> Self {
        Self { origin, sockets: HashMap::new(), queue: BTreeSet::new() }
    }

    pub(crate) fn time(&self, now: Instant) -> TickTime {
        TickTime::after(now.saturating_duration_since(self.origin))
    }

    /// The time of the next tick of any socket.
    #[inline]
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.queue.first().map(|(tick, _)| tick.instant(self.origin))
    }

    /// Adds a join that was parked to the next tick of its socket.
    pub(crate) fn add(&mut self, topic: SubscriptionKey, (index, join): (usize, LimitedJoin), now: Instant) {
        let now = self.time(now);
        let Subscriber { socket: key, slot } = join.subscriber;
        let socket = self.sockets.entry(key).or_insert_with(|| {
            self.queue.insert((now, key));
            TickingSocket { next_tick: now, joins: Vec::new() }
        });
        let due = if socket.next_tick <= now { socket.next_tick } else { join.cadence.tick_from(now) };
        if due < socket.next_tick {
            self.queue.remove(&(socket.next_tick, key));
            self.queue.insert((due, key));
            socket.next_tick = due;
        }
        socket.joins.push(TickingJoin { due, cadence: join.cadence, slot, topic, index });
    }

    pub(crate) fn remove(&mut self, join: Subscriber) {
        let Some(socket) = self.sockets.get_mut(&join.socket) else { return };
        socket.joins.retain(|other| other.slot != join.slot);
        if socket.joins.is_empty() {
            self.remove_socket(join.socket);
        }
    }

    pub(crate) fn remove_socket(&mut self, key: usize) {
        if let Some(socket) = self.sockets.remove(&key) {
            self.queue.remove(&(socket.next_tick, key));
        }
    }

    /// Returns a socket whose tick has come. The caller must [collect](Self::collect) its updates.
    pub(crate) fn pop(&mut self, now: TickTime) -> Option<usize> {
        self.queue.first().filter(|(tick, _)| *tick <= now)?;
        self.queue.pop_first().map(|(_, key)| key)
    }

    /// Queues the updates that are due for a socket, and plans its next tick.
    pub(crate) fn collect(&mut self, key: usize, outbox: &mut Outbox, topics: &mut Topics, now: Instant) {
        let now = self.time(now);
        let Some(socket) = self.sockets.get_mut(&key) else { return };
        let mut updates = 0;
        // In such a short loop, the processor waits for the memory of many joins at once.
        for join in socket.joins.iter().filter(|join| join.due <= now) {
            let newest = topics.limited(join.topic).and_then(|limited| limited.newest());
            updates += usize::from(newest.is_some_and(|newest| outbox.load(join.slot, newest)));
        }
        outbox.reserve(updates);
        socket.joins.retain_mut(|join| {
            if join.due > now {
                return true;
            }
            let Some(limited) = topics.limited(join.topic) else { return false };
            let is_sent = outbox.release(join.slot, limited.newest());
            if is_sent {
                join.due = join.cadence.next_due(join.due..now);
            } else {
                limited.park(join.index);
            }
            is_sent
        });
        let Some(next_tick) = socket.joins.iter().map(|join| join.due).min() else { return self.remove_socket(key) };
        socket.next_tick = next_tick;
        self.queue.insert((next_tick, key));
    }
}

#[cfg(test)]
mod tests;
