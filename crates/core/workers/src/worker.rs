//! The state of a worker, and what protocols can do with their sockets.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use metrics::{Counter, Gauge, counter, gauge};
use mio::Registry;
use smallvec::SmallVec;
use tickwire_pubsub::{Broadcast, OriginId, PubSub, Stamp, SubscriptionKey, Topic};
use tickwire_timing::{Throttle, ThrottleByCode};

use crate::{
    client::Client,
    close::CloseReason,
    command::Command,
    config::PoolConfig,
    inbox::Arrivals,
    link::CustomLink,
    metrics as names,
    outbox::BurstId,
    pacer::WritePacer,
    shared::Shared,
    socket::{Subscribed, ensure_slot},
    sockets::Sockets,
    surveying::Survey,
    topics::{Subscriber, Topics},
};

/// The sockets of one worker thread.
pub struct Worker {
    pub(crate) registry: Registry,
    pub(crate) shared: Arc<Shared>,
    pub(crate) config: Arc<PoolConfig>,
    pub(crate) sockets: Sockets,
    pub(crate) topics: Topics,
    pub(crate) pacer: WritePacer,
    pub(crate) commands: VecDeque<Command>,
    /// Questions of operators that are not answered yet.
    pub(crate) surveys: VecDeque<Box<Survey>>,
    /// Empty between uses, and kept for its memory.
    pub(crate) arrivals: Arrivals,
    /// The bursts that the arrivals have begun, with their topics.
    pub(crate) begun: Vec<(BurstId, SubscriptionKey)>,
    /// The messages of this turn that belong to a trace.
    pub(crate) traced: Vec<Arc<Broadcast>>,
    pub(crate) next_socket: u64,
    pub(crate) now: Instant,
    pub(crate) started_at: Instant,
    log: Throttle,
    refusals: ThrottleByCode,
    pub(crate) meters: Meters,
}

/// Handles of frequently updated metrics.
pub(crate) struct Meters {
    pub(crate) connections: Gauge,
    pub(crate) writes: Counter,
    pub(crate) deliveries: Counter,
    pub(crate) conflated: Counter,
}

impl Worker {
    pub(crate) fn new(registry: Registry, shared: Arc<Shared>, config: Arc<PoolConfig>) -> Self {
        let topics = Topics::new(shared.pubsub.clone(), shared.sink, Arc::clone(&shared.inbox));
        let sockets = Sockets::new(config.outbox_bytes_max, config.write_timeout, Arc::clone(&shared.node.backlogs));
        let meters = Meters {
            connections: gauge!(names::CONNECTIONS),
            writes: counter!(names::WRITES),
            deliveries: counter!(names::DELIVERIES),
            conflated: counter!(tickwire_pubsub::metrics::CONFLATED),
        };
        Self {
            registry,
            shared,
            config,
            sockets,
            topics,
            pacer: WritePacer::default(),
            commands: VecDeque::new(),
            surveys: VecDeque::new(),
            arrivals: Arrivals::default(),
            begun: Vec::new(),
            traced: Vec::new(),
            next_socket: 0,
            now: Instant::now(),
            started_at: Instant::now(),
            log: Throttle::lines_per(10, Duration::from_secs(1)),
            refusals: ThrottleByCode::new(Duration::from_secs(1)),
            meters,
        }
    }

    /// The time at which the current turn began.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.now
    }

    /// The node's publish/subscribe system.
    #[must_use]
    pub fn pubsub(&self) -> &PubSub {
        &self.shared.pubsub
    }

    /// The client of a socket, if its type is `C`.
    #[must_use]
    pub fn client<C: Client>(&self, key: usize) -> Option<Arc<C>> {
        let client: Arc<dyn std::any::Any + Send + Sync> = Arc::clone(&self.sockets.slab.get(key)?.client) as _;
        client.downcast().ok()
    }

    /// Whether the socket exists and is not being closed.
    #[must_use]
    pub fn is_open(&self, key: usize) -> bool {
        self.sockets.slab.get(key).is_some_and(|socket| socket.is_open())
    }

    /// The connection of a socket, if its type is `L`.
    pub fn custom_link<L: CustomLink>(&mut self, key: usize) -> Option<&mut L> {
        let link: &mut dyn std::any::Any = self.sockets.get_mut(key)?.link.as_custom()?;
        link.downcast_mut()
    }

    /// Queues data that must arrive. If too much waits, the socket is closed as a slow consumer.
    pub fn push(&mut self, key: usize, frame: Bytes) {
        self.sockets.push(key, frame);
    }

    /// Queues a reply on a joined topic. If the topic's updates [merge](tickwire_pubsub::Broadcast::merges) changes, the reply follows all that were
    /// delivered, also one that waits for the join's interval.
    pub fn push_reply(&mut self, key: usize, slot: u32, frame: Bytes) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        if let Some(subscribed) = socket.subscribed(slot).filter(|subscribed| subscribed.is_limited) {
            if let Some(newest) = self.topics.get_mut(&subscribed.topic).and_then(|it| it.limited.as_ref()?.newest()) {
                socket.outbox.hold_newest(slot, newest);
            }
            socket.outbox.release_changes(slot);
        }
        self.sockets.push(key, frame);
    }

    /// Queues data that may overtake other data if the client reads slowly.
    pub fn push_control(&mut self, key: usize, frame: Bytes) {
        if let Some(socket) = self.sockets.get_mut(key) {
            socket.outbox.push_control(frame);
            self.sockets.schedule_write(key);
        }
    }

    /// The length of the data that waits to be written.
    #[must_use]
    pub fn waiting_bytes(&self, key: usize) -> usize {
        self.sockets.slab.get(key).map_or(0, |socket| socket.outbox.bytes())
    }

    /// Calls [`Protocol::written`](crate::Protocol::written) once, as soon as no data waits for the client any more.
    pub fn report_written(&mut self, key: usize) {
        if let Some(socket) = self.sockets.get_mut(key) {
            socket.reports_written = true;
            self.sockets.mark_dirty(key);
        }
    }

    /// Writes to a socket in this turn, because its [custom link](CustomLink) may accept data again.
    pub fn write_soon(&mut self, key: usize) {
        self.sockets.mark_dirty(key);
    }

    /// Closes a socket before this turn ends.
    pub fn close(&mut self, key: usize, reason: CloseReason) {
        self.sockets.schedule_close(key, reason);
    }

    /// Closes a socket whose client has said goodbye. It is not waited for after the last data.
    pub fn close_by_client(&mut self, key: usize) {
        if let Some(socket) = self.sockets.get_mut(key) {
            socket.client_closed = true;
            self.sockets.schedule_close(key, CloseReason::ClientClose);
        }
    }

    /// Counts messages against the client's rate. `false`: the rate is used up, and the socket is closed.
    pub fn take_messages(&mut self, key: usize, messages: usize) -> bool {
        let now = self.now;
        let taken = self.sockets.get_mut(key).is_some_and(|socket| socket.take_messages(messages, now));
        if !taken {
            self.sockets.schedule_close(key, CloseReason::MessageRate);
        }
        taken
    }

    /// Changes the time at which the client's credential expires.
    pub fn set_expiry(&mut self, key: usize, expires_at: Option<Instant>) {
        if let Some(socket) = self.sockets.get_mut(key) {
            socket.expires_at = expires_at;
            self.check_lifetime(key);
        }
    }

    /// Subscribes a socket to a topic. Slots are small numbers that the protocol chooses, one for each subscription of the socket. Messages are
    /// kept until [`start`](Self::start) is called. Messages that exclude `origin` are not delivered.
    pub fn subscribe(&mut self, key: usize, slot: u32, topic: &Topic, origin: OriginId) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        socket.outbox.open_join(slot, origin);
        let slot_index = slot as usize;
        ensure_slot(&mut socket.subscriptions, slot_index);
        let index = self.topics.subscribe(topic, Subscriber { socket: key, slot });
        socket.subscriptions[slot_index] = Some(Subscribed::new(topic.clone(), index));
    }

    /// Has each shared frame of a subscription changed for this socket before it is written. Call it before [`start`](Self::start).
    pub fn rewrite_frames(&mut self, key: usize, slot: u32, rewrite: impl Fn(&[u8]) -> Bytes + Send + 'static) {
        if let Some(socket) = self.sockets.get_mut(key) {
            socket.outbox.rewrite_frames(slot, Box::new(rewrite));
        }
    }

    /// Starts to deliver the messages of a subscription, first those that were kept. Messages up to `floor` are omitted, because the client has
    /// them. With an interval, the client receives at most one update in this time.
    pub fn start(&mut self, key: usize, slot: u32, floor: Option<Stamp>, min_interval: Option<Duration>) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let Some(Some(subscribed)) = socket.subscriptions.get_mut(slot as usize) else { return };
        let Some(topic) = self.topics.get_mut(&subscribed.topic) else { return };
        let cursor = topic.track.join(floor);
        let Some(interval) = min_interval.filter(|it| !it.is_zero() && socket.outbox.is_pending(slot)) else {
            socket.outbox.start_join(slot, cursor, floor, None, self.now);
            return self.sockets.schedule_write(key);
        };
        let pending = Subscribed::new(subscribed.topic.clone(), subscribed.index());
        let limited = topic.limited_or_new();
        subscribed.set_index(limited.add(Subscriber { socket: key, slot }, interval, socket.id));
        subscribed.is_limited = true;
        socket.outbox.start_join(slot, cursor, floor, Some(limited.version()), self.now);
        if socket.outbox.holds_update(slot)
            && let Some(join) = limited.unpark()
        {
            self.sockets.ticks.add(topic.key, join, self.now);
        }
        self.remove_subscriber(&pending);
        self.sockets.schedule_write(key);
    }

    /// Ends a subscription. Updates that wait are dropped, unless they are changes in front of a reply. Other messages are still written.
    pub fn unsubscribe(&mut self, key: usize, slot: u32) {
        self.unsubscribe_slots(key, &[slot]);
    }

    /// Ends several subscriptions. The waiting data is searched once for all of them.
    pub fn unsubscribe_slots(&mut self, key: usize, slots: &[u32]) {
        self.sockets.close_slots(key, slots);
        for slot in slots {
            self.leave_topic(key, *slot);
        }
    }

    fn leave_topic(&mut self, key: usize, slot: u32) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let Some(subscribed) = socket.subscriptions.get_mut(slot as usize).and_then(Option::take) else { return };
        if !subscribed.is_limited {
            return self.remove_subscriber(&subscribed);
        }
        if socket.is_open() {
            self.sockets.ticks.remove(Subscriber { socket: key, slot });
        } else {
            // All its joins end, and searching for each one would take quadratic time.
            self.sockets.ticks.remove_socket(key);
        }
        self.topics.unsubscribe_limited(&subscribed.topic, subscribed.index());
    }

    fn remove_subscriber(&mut self, subscribed: &Subscribed) {
        if let Some(Subscriber { socket, slot }) = self.topics.unsubscribe(&subscribed.topic, subscribed.index())
            && let Some(moved) = self.sockets.get_mut(socket).and_then(|socket| socket.subscribed(slot))
        {
            moved.set_index(subscribed.index());
        }
    }

    pub(crate) fn unsubscribe_all(&mut self, key: usize) {
        let count = self.sockets.get_mut(key).map_or(0, |socket| socket.subscriptions.len());
        let slots: SmallVec<u32, 16> = (0..u32::try_from(count).unwrap_or(u32::MAX)).collect();
        self.unsubscribe_slots(key, &slots);
        if let Some(socket) = self.sockets.get_mut(key) {
            socket.subscriptions = Vec::new();
        }
    }

    /// Delivers what was published so far, so that it arrives before the socket's next data.
    pub fn deliver_published(&mut self) {
        self.drain_inbox();
    }

    /// Logs the refusal of a client's request with its code. The caller updates the metric.
    pub fn log_refusal(&mut self, key: usize, code: &'static str, what: &'static str) {
        let Some(held_back) = self.refusals.pass(code, self.now) else { return };
        if let Some(socket) = self.sockets.get_mut(key) {
            tracing::warn!(code, peer = %socket.client.peer(), user = socket.client.user(), held_back, "{what}");
        }
    }

    /// Whether one more line that clients can cause may be written to the log now.
    pub fn may_log(&mut self) -> bool {
        self.log.pass(self.now).is_some()
    }

    /// Counts and logs a panic that belongs to one connection, and closes it.
    pub fn connection_crashed(&mut self, key: usize, panic: &str) {
        counter!(names::CONNECTION_CRASHES).increment(1);
        if self.may_log() {
            let peer = self.sockets.get_mut(key).map(|socket| socket.client.peer());
            tracing::error!(?peer, panic, "panic while handling a connection; it is closed");
        }
        self.sockets.schedule_close(key, CloseReason::InternalError);
    }

    /// Counts and logs a panic outside of any connection. Each one is a bug in the server.
    pub fn crashed(&self, what: &'static str, panic: &str) {
        counter!(names::WORKER_CRASHES).increment(1);
        if self.shared.node.crashes.crashed(self.now) {
            tracing::error!(panic, "{what}");
        }
    }

    /// Closes a socket that was silent for too long or whose permitted time has ended. Otherwise, sets the time of the next check.
    pub(crate) fn check_lifetime(&mut self, key: usize) {
        let now = self.now;
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let idle_at = match socket.link.as_custom() {
            Some(link) => link.idle_at(now),
            // While reading is paused, the client cannot be considered silent.
            None if socket.read_paused => now + socket.client.idle_timeout(),
            None => socket.last_received_at + socket.client.idle_timeout(),
        };
        match socket.scheduled_end() {
            Some((at, reason)) if at <= now => self.sockets.schedule_close(key, reason),
            _ if idle_at <= now => self.sockets.schedule_close(key, CloseReason::IdleTimeout),
            end => self.sockets.arm_lifetime_timer(key, end.map_or(idle_at, |(at, _)| at.min(idle_at))),
        }
    }

    pub(crate) fn release_connection(&self) {
        if self.shared.connections.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.shared.node.last_connection_closed.notify_waiters();
        }
    }

    /// Delivers no messages of a subscription. Operators still see the socket on its topic.
    pub fn mute(&mut self, key: usize, slot: u32) {
        self.sockets.close_slots(key, &[slot]);
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("sockets", &self.sockets.slab.len()).finish_non_exhaustive()
    }
}
