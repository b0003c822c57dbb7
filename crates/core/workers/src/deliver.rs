//! Delivers messages from the inbox to the outboxes.

use std::{sync::Arc, time::Instant};

use tickwire_faults::{Unit, point};
use tickwire_pubsub::{Broadcast, Class, KeyedUpdate, Role, SubscriptionKey, TracedDelivery, UpdateBatch};

use crate::{
    close::CloseReason,
    inbox::Arrival,
    limited::LimitedJoins,
    outbox::{BurstId, Message},
    panics::catch_panic,
    sockets::Sockets,
    topics::LocalTopic,
    worker::Worker,
};

impl Worker {
    /// Delivers all published messages to the joins of their topics. The messages of each topic are collected first, so that each join receives
    /// them together. If the worker is late, only the newest update of each topic is kept; otherwise, every socket would have to merge the
    /// updates itself. Omitted updates still have numbers, so `n` stays correct.
    ///
    /// Returns since when the messages have waited.
    pub(crate) fn drain_inbox(&mut self) -> Option<Instant> {
        let waiting_since = self.shared.inbox.take(&mut self.arrivals);
        if self.arrivals.list.is_empty() {
            return None;
        }
        let mut arrivals = std::mem::take(&mut self.arrivals);
        let now = Instant::now();
        // A pause for collecting messages does not count as being late.
        let late_after = self.config.conflate_after + self.pacer.last_pause();
        let late = waiting_since.is_some_and(|since| now.saturating_duration_since(since) > late_after);
        for arrival in arrivals.list.drain(..) {
            match arrival {
                Arrival::Batch(batch, part) => self.add_updates(&batch, &arrivals.updates[part], late, now),
                Arrival::Single(message) => {
                    let Some(key) = self.topics.get_mut(&message.topic).map(|topic| topic.key) else { continue };
                    if message.trace.is_some() {
                        self.traced.push(Arc::clone(&message));
                    }
                    self.with_topic(key, |sockets, topic| add_single(sockets, topic, message, late, now));
                }
            }
        }
        if self.sockets.ticks.next_at().is_some() {
            // In such a short loop, the processor waits for the memory of many topics at once.
            for &(_, key) in &self.begun {
                std::hint::black_box(self.topics.limited(key).map(|limited| limited.load()));
            }
        }
        for index in 0..self.begun.len() {
            let (burst, key) = self.begun[index];
            self.with_topic(key, |sockets, topic| {
                // A later message of the same topic may have caused its delivery already.
                if topic.burst == Some(burst) {
                    deliver_burst(sockets, topic, now);
                }
            });
        }
        self.begun.clear();
        arrivals.updates.clear();
        self.arrivals = arrivals;
        waiting_since
    }

    /// Reports the messages that belong to a trace, after they were written to the sockets.
    pub(crate) fn report_traced(&mut self) {
        for message in std::mem::take(&mut self.traced) {
            let sockets = self.topics.get_mut(&message.topic).map_or(0, |topic| topic.joins());
            let (Some(tracer), Some(cause)) = (self.shared.pubsub.tracer(), &message.trace) else { return };
            let (cause, topic, accepted_at) = (**cause, message.topic.clone(), message.accepted_at);
            tracer.delivered(TracedDelivery { cause, topic, accepted_at, sockets });
        }
    }

    fn add_updates(&mut self, batch: &Arc<UpdateBatch>, updates: &[KeyedUpdate], late: bool, now: Instant) {
        let place = self.sockets.bursts.add_batch(Arc::clone(batch));
        self.topics.load(updates);
        for &KeyedUpdate { index, key } in updates {
            self.with_topic(key, |sockets, topic| {
                note_arrival(sockets, topic, batch.payload(index), now);
                if let Some(number) = topic.track.receive(batch.stamp(index)) {
                    add_to_burst(sockets, topic, Message::Batched { batch: place, index }, number, late, now);
                }
            });
        }
    }

    /// Runs a step of the delivery, unless the subscription has ended, and notes a burst that it begins.
    #[inline]
    fn with_topic(&mut self, key: SubscriptionKey, step: impl FnOnce(&mut Sockets, &mut LocalTopic)) {
        let Some(topic) = self.topics.by_key(key) else { return };
        let before = topic.burst;
        let result = catch_panic(|| step(&mut self.sockets, topic));
        if let Some(burst) = topic.burst.filter(|_| topic.burst != before) {
            self.begun.push((burst, key));
        }
        if let Err(panic) = result {
            self.delivery_crashed(key, &panic);
        }
    }

    /// It is unknown which subscribers received the message. They are disconnected, and resume when they reconnect. Other topics are not
    /// affected.
    #[cold]
    fn delivery_crashed(&mut self, key: SubscriptionKey, panic: &str) {
        self.crashed("panic while delivering a message; the sockets of its topic are closed", panic);
        let Some(topic) = self.topics.by_key(key) else { return };
        let limited = topic.limited.iter().flat_map(|limited| limited.subscribers());
        for subscriber in topic.subscribers.iter().copied().chain(limited) {
            self.sockets.schedule_close(subscriber.socket, CloseReason::InternalError);
        }
    }
}

#[inline]
fn note_arrival(sockets: &Sockets, topic: &mut LocalTopic, payload: &[u8], now: Instant) {
    point(Unit::Delivery, || &topic.name);
    topic.traffic.add(sockets.period, 1, payload.len() as u64);
    topic.last_message_at = Some(now);
}

fn add_single(sockets: &mut Sockets, topic: &mut LocalTopic, message: Arc<Broadcast>, late: bool, now: Instant) {
    note_arrival(sockets, topic, message.payload.bytes(), now);
    match (message.class, message.stamp) {
        (Class::Lossless, _) => add_to_burst(sockets, topic, message.into(), 0, false, now),
        (Class::Latest(Role::Update), Some(stamp)) => {
            if let Some(number) = topic.track.receive_merged(stamp, message.covers) {
                add_to_burst(sockets, topic, message.into(), number, late, now);
            }
        }
        (Class::Latest(Role::Snapshot), Some(stamp)) => {
            if let Some(number) = topic.track.restart(stamp) {
                offer_to_all(sockets, topic, &message, number, now);
            }
        }
        (Class::Latest(Role::Status), Some(stamp)) if topic.track.follows(stamp.epoch) => {
            offer_to_all(sockets, topic, &message, 0, now);
        }
        (Class::Latest(_), _) => {}
    }
}

#[inline]
fn add_to_burst(
    sockets: &mut Sockets,
    topic: &mut LocalTopic,
    message: Message,
    number: u64,
    late: bool,
    now: Instant,
) {
    if let Some(burst) = topic.burst {
        if sockets.bursts.extend(burst, &message, number) {
            return;
        }
        deliver_burst(sockets, topic, now);
    }
    topic.burst = Some(sockets.bursts.begin(message, number, late));
}

/// Offers a message that cannot be part of a burst to each join. It refers to earlier updates and must not overtake them.
fn offer_to_all(sockets: &mut Sockets, topic: &mut LocalTopic, message: &Arc<Broadcast>, number: u64, now: Instant) {
    deliver_burst(sockets, topic, now);
    for subscriber in &topic.subscribers {
        sockets.offer(*subscriber, message, number, message.accepted_at);
    }
    if let Some(limited) = &topic.limited {
        hold_newest(sockets, limited);
        limited.subscribers().for_each(|to| sockets.offer(to, message, number, message.accepted_at));
    }
}

/// Delivers the current burst of a topic to all its joins.
fn deliver_burst(sockets: &mut Sockets, topic: &mut LocalTopic, now: Instant) {
    let Some(burst) = topic.burst.take() else { return };
    for subscriber in &topic.subscribers {
        sockets.deliver(*subscriber, burst);
    }
    if topic.limited.is_some() {
        deliver_to_limited(sockets, topic, burst, now);
    }
}

/// Keeps the newest update of a burst for the ticks of the limited joins. Lossless messages do not wait.
fn deliver_to_limited(sockets: &mut Sockets, topic: &mut LocalTopic, burst: BurstId, now: Instant) {
    let Some(limited) = &mut topic.limited else { return };
    for index in sockets.bursts.get(burst).first_for_limited().. {
        let Some((message, number, accepted_at)) = sockets.bursts.message(burst, index) else { break };
        if message.class == Class::Lossless {
            limited.subscribers().for_each(|to| sockets.offer(to, &message, number, accepted_at));
            continue;
        }
        if message.except.is_some() {
            // The excluded join still needs the update that this one replaces.
            hold_newest(sockets, limited);
        }
        limited.keep(message, number);
        while let Some(join) = limited.unpark() {
            sockets.ticks.add(topic.key, join, now);
        }
    }
}

/// Gives each limited join the newest update, so that it can order the next message behind it.
fn hold_newest(sockets: &mut Sockets, limited: &LimitedJoins) {
    let Some(newest) = limited.newest() else { return };
    for to in limited.subscribers() {
        if let Some(socket) = sockets.get_mut(to.socket) {
            socket.outbox.hold_newest(to.slot, newest);
        }
    }
}
