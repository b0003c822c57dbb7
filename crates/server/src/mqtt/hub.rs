//! The clients of a node, its retained messages, and the way of a message to a client.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use ::metrics::gauge;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use tickwire_market::{Market, Moment};
use tickwire_mqtt::{FilterTree, Message, Qos, Queued, Reason, Retained, Session, SessionLimits};
use tickwire_pubsub::{Broadcast, NodeId, PubSub, Topic, requests::PeerClient};
use tickwire_workers::CommandQueue;
use tokio::sync::{Notify, Semaphore, SetOnce};

use super::{
    adoption::LOST_NODES_MS,
    all_tickers::AllTickers,
    arrivals::Arrivals,
    catch_up::FormerNodes,
    channel::to_payload,
    command::{Command, ConnectionAddress},
    devices::Devices,
    directory::Directory,
    metrics::{self, dropped},
    missed::MissedMessages,
    moves::AT_ONCE,
    rights::name_of,
    saver::{AllSaved, Content, RowKey, Saver},
    session::{ClientSession, ConnectionPlace, SessionId, SessionState},
    subscriptions::Subscriber,
    timers::Timers,
};
use crate::{
    config::MqttConfig,
    lifecycle::Tasks,
    live::{LiveSettings, Snapshot},
    telemetry,
    topics::room::Rooms,
};

/// The commands of one worker, each with its connection.
pub(super) type WorkerQueue = CommandQueue<(ConnectionAddress, Command)>;

/// The event of these messages for Phoenix clients.
pub(crate) const EVENT: &str = "message";

/// The parts of the node that MQTT clients use.
#[derive(Debug)]
pub(crate) struct HubParts {
    pub(crate) live: LiveSettings,
    pub(crate) pubsub: PubSub,
    pub(crate) market: Market,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) peers: PeerClient,
    /// For work that continues after the request that caused it.
    pub(crate) tasks: Tasks,
}

/// All MQTT clients of a node, and their messages.
pub(crate) struct Hub {
    pub(super) parts: HubParts,
    pub(super) limits: MqttConfig,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) devices: Devices,
    /// `None` on a single node, and without MQTT.
    pub(super) directory: Option<Directory>,
    /// `None` without a store.
    pub(super) saver: Option<Saver>,
    pub(super) sessions: Mutex<HashMap<SessionId, Arc<ClientSession>>>,
    pub(super) subscribers: RwLock<FilterTree<Subscriber>>,
    pub(super) retained: RwLock<Retained>,
    /// Messages of other nodes that may arrive again.
    pub(super) arrivals: Mutex<Arrivals>,
    pub(super) missed: MissedMessages,
    pub(super) all_tickers: AllTickers,
    pub(super) former_nodes: FormerNodes,
    /// Sessions need messages from other nodes soon.
    pub(super) upkeep_is_due: Notify,
    /// Until this time, sessions may only be in the store.
    pub(super) lost_nodes_until: AtomicU64,
    /// Other nodes have the sessions of this one.
    pub(super) is_leaving: AtomicBool,
    pub(super) timers: Mutex<Timers>,
    workers: RwLock<Vec<Arc<WorkerQueue>>>,
    pub(super) next_connection: AtomicU64,
    /// The node knows the other nodes. Before that, messages could not reach their subscribers.
    pub(crate) has_joined: SetOnce<()>,
    /// From how many nodes this one gets the messages that it has missed.
    pub(super) catching_up: AtomicUsize,
    /// Sessions whose rows could not be read in time.
    pub(super) unread: Mutex<Vec<Arc<ClientSession>>>,
    /// Limits how many sessions are read from the store at once.
    pub(super) reading: Arc<Semaphore>,
    /// The ready nodes when the sessions of lost nodes were last looked for.
    pub(super) searched_with: Mutex<Vec<NodeId>>,
    /// Chooses the members of shared subscriptions in turn.
    next_member: AtomicUsize,
    /// When the last message was published, in microseconds since the Unix epoch.
    last_published_us: AtomicU64,
    queued_messages: AtomicUsize,
    queued_bytes: AtomicUsize,
    started_at: Instant,
}

impl Hub {
    /// `is_open` says whether clients can connect. `saver` is `None` without a store.
    pub(crate) fn new(parts: HubParts, limits: MqttConfig, is_open: bool, saver: Option<Saver>) -> Self {
        let directory =
            (is_open && !parts.peers.is_single_node()).then(|| Directory::new(&parts.pubsub, parts.peers.clone()));
        Self {
            parts,
            missed: MissedMessages::new(limits.missed_bytes),
            limits,
            runtime: tokio::runtime::Handle::current(),
            devices: Devices::default(),
            directory,
            saver: saver.filter(|_| is_open),
            sessions: Mutex::default(),
            subscribers: RwLock::default(),
            retained: RwLock::default(),
            arrivals: Mutex::default(),
            all_tickers: AllTickers::default(),
            former_nodes: FormerNodes::default(),
            upkeep_is_due: Notify::new(),
            lost_nodes_until: AtomicU64::new(LOST_NODES_MS),
            is_leaving: AtomicBool::new(false),
            timers: Mutex::default(),
            workers: RwLock::default(),
            next_connection: AtomicU64::new(1),
            has_joined: SetOnce::new(),
            catching_up: AtomicUsize::new(0),
            unread: Mutex::default(),
            reading: Arc::new(Semaphore::new(AT_ONCE)),
            searched_with: Mutex::default(),
            next_member: AtomicUsize::new(0),
            last_published_us: AtomicU64::new(0),
            queued_messages: AtomicUsize::new(0),
            queued_bytes: AtomicUsize::new(0),
            started_at: Instant::now(),
        }
    }

    /// The longest command to a device. Its packet also has a topic.
    pub(crate) fn command_bytes(&self) -> usize {
        self.limits.packet_bytes / 2
    }

    /// Whether clients can connect over WebSocket. A reload does not change it.
    pub(crate) fn accepts_websockets(&self) -> bool {
        self.limits.websocket
    }

    /// The settings in force.
    pub(crate) fn live(&self) -> Arc<Snapshot> {
        self.parts.live.load()
    }

    /// The retained message of a topic.
    pub(crate) fn retained_on(&self, topic: &str) -> Option<Arc<Message>> {
        self.retained.read().get(topic).cloned()
    }

    /// Adds the queue of the next worker.
    pub(super) fn add_worker(&self, queue: Arc<WorkerQueue>) {
        self.workers.write().push(queue);
    }

    /// The time in milliseconds. Expiry times of messages refer to it.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// The time that is so many seconds from now.
    pub(super) fn after(&self, seconds: u32) -> u64 {
        self.now() + 1_000 * u64::from(seconds)
    }

    /// Runs a task that continues after the packet that caused it. Packets are handled on worker threads, which have no runtime of their own.
    pub(super) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let _runtime = self.runtime.enter();
        self.parts.tasks.spawn(name, task);
    }

    /// Sends a command to the connection of a session, if there is one.
    pub(super) fn command(&self, state: &SessionState, command: Command) {
        if let ConnectionPlace::Worker(worker, key) = state.place
            && let Some(queue) = self.workers.read().get(usize::from(worker))
        {
            queue.send((ConnectionAddress { key, number: state.connection }, command));
        }
    }

    /// The time of a message that is published now, in microseconds since the Unix epoch. No other message of this node has the same, and the newest retained
    /// message of a topic remains, also if the clock was set back since the one before.
    pub(super) fn publication_time(&self, message: &Message) -> i64 {
        let changed_at = if message.retain { self.retained.read().changed_at(&message.topic) } else { None };
        let at_least = changed_at.map_or(0, |before| before.unsigned_abs() + 1);
        let now = Moment::now().unix_us.unsigned_abs().max(at_least);
        let later = |last: u64| Some(now.max(last + 1));
        let last = self.last_published_us.fetch_update(Ordering::Relaxed, Ordering::Relaxed, later);
        i64::try_from(now.max(last.unwrap_or(0) + 1)).unwrap_or(i64::MAX)
    }

    /// Publishes a message to the subscribers on this node. `is_origin` means that it comes from a client of this node. Returns how many subscribers there
    /// were.
    ///
    /// # Errors
    /// If a limit is reached. Nothing was sent then.
    pub(super) fn publish_here(
        &self,
        message: &Arc<Message>,
        from: Option<&Arc<ClientSession>>,
        is_origin: bool,
        saved: &mut AllSaved<'_>,
    ) -> Result<usize, Reason> {
        if self.has_too_many_messages() {
            return Err(Reason::QuotaExceeded);
        }
        if message.retain {
            self.retain(message)?;
            if let Some(saver) = self.saver.as_ref().filter(|saver| is_origin || !saver.is_shared()) {
                saver.put(RowKey::retained(&message.topic), Content::Retained(Arc::clone(message)), true, saved);
            }
        }
        self.route(message, from, saved, |_| true)
    }

    /// Whether all clients together have as many waiting messages as the node accepts.
    pub(super) fn has_too_many_messages(&self) -> bool {
        self.queued_messages.load(Ordering::Relaxed) >= self.limits.queued_messages
            || self.queued_bytes.load(Ordering::Relaxed) >= self.limits.queued_bytes
    }

    /// Adds a retained message of another node or of the store.
    pub(super) fn add_retained(&self, message: Arc<Message>) {
        let is_new = self.retained.write().set(Arc::clone(&message));
        if let Some(saver) = self.saver.as_ref().filter(|saver| is_new && !saver.is_shared()) {
            let row = RowKey::retained(&message.topic);
            saver.put(row, Content::Retained(message), true, &mut AllSaved::default());
        }
    }

    fn retain(&self, message: &Arc<Message>) -> Result<(), Reason> {
        let mut retained = self.retained.write();
        let is_full = retained.len() >= self.limits.retained || retained.bytes() >= self.limits.retained_bytes;
        if is_full && !message.is_empty() && retained.get(&message.topic).is_none() {
            return Err(Reason::QuotaExceeded);
        }
        retained.set(Arc::clone(message));
        let forgotten =
            if retained.removed_len() > self.limits.retained { retained.forget_older_removals() } else { Vec::new() };
        drop(retained);
        self.forget_retained(forgotten);
        Ok(())
    }

    /// Sends a message to the Phoenix clients that have joined its topic, on all nodes.
    pub(super) fn send_to_channels(&self, message: &Message, channel: Option<&Topic>) -> usize {
        let named = || name_of(&message.topic).and_then(|name| Topic::new(&name).ok());
        let Some(topic) = channel.cloned().or_else(named) else { return 0 };
        // The subscribers of a name such as `stats:EURUSD` get only the values of the server.
        if !self.parts.pubsub.wants(&topic) || self.live().channel_of(&topic).is_none() {
            return 0;
        }
        let broadcast = Broadcast::lossless(topic, EVENT.into(), to_payload(&message.payload), Instant::now());
        self.parts.pubsub.broadcast(&[Arc::new(broadcast)]);
        1
    }

    /// Counts the messages of shared subscriptions, so that their members take turns.
    pub(super) fn next_turn(&self) -> usize {
        self.next_member.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether the next message would replace the oldest one in the queue of a client.
    pub(super) fn is_full(&self, session: &ClientSession) -> bool {
        let state = session.state.lock();
        state.messages.waiting_messages() >= self.limits.session_messages
            || state.messages.waiting_bytes() >= self.limits.session_bytes
    }

    /// Adds a message to the queue of a client.
    pub(super) fn deliver(&self, session: &ClientSession, queued: Queued, saved: &mut AllSaved<'_>) {
        let mut state = session.state.lock();
        if state.has_ended || queued.qos == Qos::AtMostOnce && !state.has_connection() {
            return;
        }
        self.save_message(session, &state, &queued, None, false, saved);
        let limits = SessionLimits { messages: self.limits.session_messages, bytes: self.limits.session_bytes };
        let lost = self.with_messages(&mut state, |messages| messages.push(queued, limits));
        self.wake(&mut state);
        drop(state);
        if !lost.is_empty() {
            lost.iter().for_each(|queued| self.forget_message(session, queued));
            dropped("queue_full", lost.len());
            telemetry::refused(
                "queue_full",
                "the oldest messages of an MQTT client were dropped",
                &session.id.client_id,
            );
        }
    }

    /// Saves a message that waits for a client, with its packet identifier if it was sent. `may_exist` is false if the store cannot have it yet. The state must be
    /// locked, so that the message is not forgotten before it is saved.
    pub(super) fn save_message(
        &self,
        session: &ClientSession,
        state: &SessionState,
        queued: &Queued,
        packet_id: Option<u16>,
        may_exist: bool,
        saved: &mut AllSaved<'_>,
    ) {
        if let (Some(saver), Some(key)) = (&self.saver, &session.key)
            && state.expiry > 0
            && state.moved.is_none()
            && queued.qos > Qos::AtMostOnce
        {
            session.has_saved_messages.store(true, Ordering::Relaxed);
            let row = RowKey::Message(**key, queued.message.id());
            saver.put(row, Content::Message(queued.clone(), packet_id), may_exist, saved);
        }
    }

    /// A client has a message, or does not get it any more.
    pub(super) fn forget_message(&self, session: &ClientSession, queued: &Queued) {
        if let (Some(saver), Some(key)) = (&self.saver, &session.key)
            && queued.qos > Qos::AtMostOnce
            && session.has_saved_messages.load(Ordering::Relaxed)
        {
            saver.delete(RowKey::Message(**key, queued.message.id()));
        }
    }

    /// Has the worker of the connection take the waiting messages.
    pub(super) fn wake(&self, state: &mut SessionState) {
        if matches!(state.place, ConnectionPlace::Worker(..)) && !std::mem::replace(&mut state.is_flush_due, true) {
            self.command(state, Command::Flush);
        }
    }

    /// Changes the messages of a session, and counts the waiting ones of the node.
    pub(super) fn with_messages<T>(&self, state: &mut SessionState, change: impl FnOnce(&mut Session) -> T) -> T {
        let waiting = |state: &SessionState| (state.messages.waiting_messages(), state.messages.waiting_bytes());
        let before = waiting(state);
        let changed = change(&mut state.messages);
        let after = waiting(state);
        // The sums are always right in the end, although one may be added before the other is subtracted.
        self.queued_messages.fetch_add(after.0.wrapping_sub(before.0), Ordering::Relaxed);
        self.queued_bytes.fetch_add(after.1.wrapping_sub(before.1), Ordering::Relaxed);
        changed
    }

    /// Updates the gauges. Call it when metrics are read.
    pub(crate) fn sample(&self) {
        gauge!(metrics::SESSIONS).set(self.sessions.lock().len() as f64);
        gauge!(metrics::SUBSCRIPTIONS).set(self.subscribers.read().len() as f64);
        gauge!(metrics::QUEUED).set(self.queued_messages.load(Ordering::Relaxed) as f64);
        gauge!(metrics::QUEUED_BYTES).set(self.queued_bytes.load(Ordering::Relaxed) as f64);
        gauge!(metrics::MISSED_BYTES).set(self.missed.bytes() as f64);
        gauge!(metrics::UNSAVED).set(self.saver.as_ref().map_or(0, Saver::waiting) as f64);
        let retained = self.retained.read();
        gauge!(metrics::RETAINED).set(retained.len() as f64);
        gauge!(metrics::RETAINED_BYTES).set(retained.bytes() as f64);
    }
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").field("sessions", &self.sessions.lock().len()).finish_non_exhaustive()
    }
}
