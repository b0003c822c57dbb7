//! Delivers messages from the inbox to the outboxes.

use std::{sync::Arc, time::Instant};

use tickwire_faults::{Unit, point};
use tickwire_pubsub::{Broadcast, Class, Role, Topic, TracedDelivery};

use crate::{
    close::CloseReason, outbox::BurstId, panics::catch_panic, sockets::Sockets, topics::LocalTopic, worker::Worker,
};

impl Worker {
    /// Delivers all published messages to the joins of their topics. The messages of each topic are collected first, so that each join receives
    /// them together. If the worker is late, only the newest update of each topic is kept; otherwise, every socket would have to merge the
    /// updates itself. Omitted updates still have numbers, so `n` stays correct.
    pub(crate) fn drain_inbox(&mut self) {
        let mut batch = std::mem::take(&mut self.batch);
        let waiting_since = self.shared.inbox.take(&mut batch);
        if batch.is_empty() {
            self.batch = batch;
            return;
        }
        let now = Instant::now();
        // A pause for collecting messages does not count as being late.
        let late_after = self.config.conflate_after + self.pacer.last_pause();
        let late = waiting_since.is_some_and(|since| now.saturating_duration_since(since) > late_after);
        let first = self.sockets.bursts.len();
        if batch.len() > 1 {
            self.topics.prefetch(batch.iter().map(|message| &message.topic));
        }
        for message in batch.drain(..) {
            if let Err(panic) = catch_panic(|| self.add_to_burst(&message, late, now)) {
                self.delivery_crashed(&message.topic, &panic);
            }
        }
        self.sockets.prefetch_joins();
        let mut index = first;
        while let Some(burst) = self.sockets.bursts.id(index) {
            if let Err(panic) = catch_panic(|| self.deliver_burst(burst, now))
                && let Some(topic) = self.sockets.bursts.get(burst).topic().cloned()
            {
                self.delivery_crashed(&topic, &panic);
            }
            index += 1;
        }
        self.batch = batch;
    }

    /// Reports the messages that belong to a trace, after they were written to the sockets.
    pub(crate) fn report_traced(&mut self) {
        for message in std::mem::take(&mut self.traced) {
            let sockets = self.topics.get_mut(&message.topic).map_or(0, |topic| topic.subscribers.len());
            let (Some(tracer), Some(cause)) = (self.shared.pubsub.tracer(), &message.trace) else { return };
            let (cause, topic, accepted_at) = (**cause, message.topic.clone(), message.accepted_at);
            tracer.delivered(TracedDelivery { cause, topic, accepted_at, sockets });
        }
    }

    /// It is unknown which subscribers received the message. They are disconnected, and resume when they reconnect. Other topics are not
    /// affected.
    fn delivery_crashed(&mut self, topic: &Topic, panic: &str) {
        self.crashed("panic while delivering a message; the sockets of its topic are closed", panic);
        let subscribers = self.topics.get_mut(topic).map(|topic| topic.subscribers.clone()).unwrap_or_default();
        for subscriber in subscribers {
            self.sockets.schedule_close(subscriber.socket, CloseReason::InternalError);
        }
    }

    fn add_to_burst(&mut self, message: &Arc<Broadcast>, late: bool, now: Instant) {
        point(Unit::Delivery, || &message.topic);
        let Some(topic) = self.topics.get_mut(&message.topic) else { return };
        topic.traffic.add(self.sockets.period, 1, message.payload.bytes().len() as u64);
        topic.last_message_at = Some(now);
        if message.trace.is_some() {
            self.traced.push(Arc::clone(message));
        }
        let (number, late) = match (message.class, message.stamp) {
            (Class::Lossless, _) => (0, false),
            (Class::Latest(Role::Update), Some(stamp)) => match topic.track.receive_merged(stamp, message.covers) {
                Some(number) => (number, late),
                None => return,
            },
            (Class::Latest(Role::Snapshot), Some(stamp)) => {
                let Some(number) = topic.track.restart(stamp) else { return };
                return self.deliver_single(message, number, now);
            }
            (Class::Latest(Role::Status), Some(stamp)) if topic.track.follows(stamp.epoch) => {
                return self.deliver_single(message, 0, now);
            }
            (Class::Latest(_), _) => return,
        };
        let bursts = &mut self.sockets.bursts;
        if let Some(burst) = topic.burst
            && bursts.extend(burst, message, number)
        {
            return;
        }
        let before = topic.burst.replace(bursts.begin(Arc::clone(message), number, late));
        self.sockets.expect_delivery(&topic.subscribers);
        if let Some(before) = before {
            deliver_to_subscribers(&mut self.sockets, topic, before, now);
        }
    }

    /// Offers a message that cannot be part of a burst to each join. It refers to earlier updates and must not overtake them.
    fn deliver_single(&mut self, message: &Arc<Broadcast>, number: u64, now: Instant) {
        let Some(topic) = self.topics.get_mut(&message.topic) else { return };
        if let Some(burst) = topic.burst.take() {
            deliver_to_subscribers(&mut self.sockets, topic, burst, now);
        }
        for subscriber in &topic.subscribers {
            self.sockets.offer(*subscriber, message, number, message.accepted_at, now);
        }
    }

    /// Delivers a burst, unless a later message of the same topic has already caused its delivery.
    fn deliver_burst(&mut self, burst: BurstId, now: Instant) {
        let Some(topic) = self.sockets.bursts.get(burst).topic() else { return };
        let Some(topic) = self.topics.get_mut(topic) else { return };
        if topic.burst == Some(burst) {
            topic.burst = None;
            deliver_to_subscribers(&mut self.sockets, topic, burst, now);
        }
    }
}

/// Delivers a burst to all joins of its topic.
fn deliver_to_subscribers(sockets: &mut Sockets, topic: &LocalTopic, burst: BurstId, now: Instant) {
    for subscriber in &topic.subscribers {
        sockets.deliver(*subscriber, burst, now);
    }
}
