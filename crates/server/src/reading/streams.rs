//! Event streams (SSE) and gRPC subscriptions. Each topic begins with a snapshot, then its messages follow. A slow reader gets the newest update
//! of a symbol instead of all updates.

use std::{
    collections::HashSet,
    net::IpAddr,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use ::metrics::{Counter, Histogram, counter, histogram};
use bytes::Bytes;
use tickwire_faults::{Unit, point};
use tickwire_logic::Client;
use tickwire_market::{
    JoinRequest, JoinSnapshot, JoinedTrades, Market, Since, Symbol, TICKER_PREFIX, TRADES_PREFIX, TradeJoin,
    TradeReader,
};
use tickwire_pubsub::{Delivery, Payload, PubSub, ReaderEnd, ReaderHub, ReaderQueue, Topic};
use tokio::time::Sleep;

use crate::{
    access::{
        admission::{ConnectionLimiter, ConnectionPermit},
        gate,
        live::{ChannelSetting, LiveSettings, Route, Snapshot},
        scripts::{GuardRefusal, Member, client_of},
        topic_names::{CLUSTER_EVENTS, DEVICE_EVENTS, DerivedTopic, DerivedTopicError},
    },
    auth::{AuthError, Principal},
    config::ChannelKind,
    runtime::{
        metrics::{self, Counted},
        telemetry,
    },
    topics::{
        derived::{DerivedError, DerivedReader, DerivedSnapshot, DerivedTopics},
        room::{Rooms, StreamRooms},
        state::{StateGuard, StateSnapshot, States},
        trades::SNAPSHOT_TRADES,
    },
};

/// The maximum number of topics of one stream.
pub(crate) const TOPICS_MAX: usize = 1_000;

/// How far the topics of a request are counted for the error message about too many topics.
pub(crate) const TOPICS_COUNTED: usize = 100_000;

/// How many room messages may wait for a slow reader. They cannot be merged, so a stream with more of them is closed.
const LOSSLESS_MAX: usize = 1_024;

/// A subscription is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SubscribeError {
    #[error("no topic in the request; expected for example topics=ticker:EURUSD,ticker:GBPUSD")]
    NoTopic,
    #[error("{}{seen} topics in the request, at most {TOPICS_MAX} are allowed; open several streams", if *seen >= TOPICS_COUNTED { "at least " } else { "" })]
    TooMany { seen: usize },
    #[error("{topic:?} matches no [[channel]] of this server; the topics of quotes are ticker:SYMBOL")]
    Unmatched { topic: String },
    #[error("{topic:?} is a document, which only client libraries of Yjs can follow")]
    Document { topic: String },
    #[error("{topic:?} is not served by an edge node; connect to the core")]
    NotAtEdge { topic: String },
    #[error("{topic:?}: {cause}")]
    NotDerived { topic: String, cause: DerivedTopicError },
    #[error("{topic:?}: {cause}")]
    NotJoined { topic: Topic, cause: DerivedError },
    #[error("{topic:?}: {cause}")]
    UnknownSymbol { topic: String, cause: String },
    #[error("the node has as many streams as limits.connections allows; try again later or at another node")]
    TooManyStreams,
    #[error("the node has too many states; try again at another node")]
    TooManyStates,
    #[error("{topic:?}: {cause}")]
    Denied { topic: String, cause: AuthError },
    /// It has been counted and logged.
    #[error("{topic:?}: {cause}")]
    Guard { topic: Topic, cause: GuardRefusal },
}

impl SubscribeError {
    /// The stable code of `docs/codes.md`.
    pub(crate) fn code(&self) -> &'static str {
        match self {
            Self::NoTopic => "no_topic",
            Self::TooMany { .. } => "too_many_topics",
            Self::Unmatched { .. } | Self::Document { .. } => "unmatched_topic",
            Self::NotAtEdge { .. } => "not_at_edge",
            Self::UnknownSymbol { .. } => "unknown_symbol",
            Self::NotDerived { cause, .. } => cause.code(),
            Self::NotJoined { cause, .. } => cause.code(),
            Self::TooManyStreams => "too_many_streams",
            Self::TooManyStates => "too_many_states",
            Self::Denied { cause, .. } => cause.code(),
            Self::Guard { cause, .. } => cause.code(),
        }
    }

    /// The topic, if the cause is that no client can follow a topic of this name.
    pub(crate) fn wrong_name(&self) -> Option<&str> {
        match self {
            Self::Unmatched { topic }
            | Self::Document { topic }
            | Self::NotDerived { topic, .. }
            | Self::UnknownSymbol { topic, .. } => Some(topic),
            _ => None,
        }
    }
}

/// Why the server closes a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamEnd {
    /// Too many messages that cannot be merged are waiting for the reader.
    SlowConsumer,
    TokenExpired,
    /// The stream has reached `limits.max_connection_age`. The client may reconnect to another node.
    MaxConnectionAge,
    /// Messages of a room may be missing, because of a fault in the cluster. Or a topic has a new guard.
    MessagesMissed,
    /// The node is draining.
    Shutdown,
    /// A bug in the server; see its log.
    Crashed,
}

impl StreamEnd {
    /// The stable reason of `docs/codes.md`.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::SlowConsumer => "slow_consumer",
            Self::TokenExpired => "token_expired",
            Self::MaxConnectionAge => "max_connection_age",
            Self::MessagesMissed => "messages_missed",
            Self::Shutdown => "shutdown",
            Self::Crashed => "internal_error",
        }
    }
}

/// A topic that a client may read.
#[derive(Debug, Clone)]
pub(crate) struct ReadableTopic {
    pub(crate) topic: Topic,
    pub(crate) source: TopicSource,
    /// The script that must let the client in, and the client.
    guard: Option<Box<(Arc<str>, Client)>>,
}

impl ReadableTopic {
    /// A topic for a part of the server.
    pub(crate) fn unguarded(topic: Topic, source: TopicSource) -> Self {
        Self { topic, source, guard: None }
    }
}

/// Where the messages of a topic come from.
#[derive(Debug, Clone)]
pub(crate) enum TopicSource {
    Ticker(Symbol),
    Trades(Symbol),
    Derived(DerivedTopic),
    State,
    /// Rooms and occupancy. These topics have no snapshot.
    Others,
}

/// The first value of a topic.
#[derive(Debug)]
pub(crate) enum TopicSnapshot {
    Ticker(JoinSnapshot),
    /// The join reply of trades.
    Trades(Bytes),
    /// The join reply of a derived topic.
    Derived(Bytes),
    /// The join reply of a state.
    State(Bytes),
}

/// All event streams and gRPC subscriptions of a node, and the parts that they read from.
#[derive(Debug)]
pub(crate) struct StreamRegistry {
    readers: ReaderHub,
    live: LiveSettings,
    market: Market,
    derived: Arc<DerivedTopics>,
    /// The rooms, whose messages may come from other nodes. `None` on a single node.
    remote_rooms: Option<Arc<Rooms>>,
    states: Arc<States>,
    limiter: Arc<ConnectionLimiter>,
    deliveries: Counter,
    lag: Histogram,
}

/// The parts that a [`StreamRegistry`] uses.
#[derive(Debug)]
pub(crate) struct StreamParts {
    pub(crate) live: LiveSettings,
    pub(crate) market: Market,
    pub(crate) derived: Arc<DerivedTopics>,
    pub(crate) remote_rooms: Option<Arc<Rooms>>,
    pub(crate) states: Arc<States>,
    pub(crate) limiter: Arc<ConnectionLimiter>,
}

impl StreamRegistry {
    /// A registry whose streams are served by this many threads.
    pub(crate) fn new(pubsub: &PubSub, threads: usize, parts: StreamParts) -> Self {
        let StreamParts { live, market, derived, remote_rooms, states, limiter } = parts;
        let readers = ReaderHub::new(pubsub, threads);
        let deliveries = counter!(tickwire_channels::metrics::DELIVERIES);
        Self {
            readers,
            live,
            market,
            derived,
            remote_rooms,
            states,
            limiter,
            deliveries,
            lag: histogram!(metrics::STREAM_LAG),
        }
    }

    /// Closes all streams, and every stream that is opened later.
    pub(crate) fn close(&self) {
        self.readers.close();
    }

    /// Finds the topics of a request and checks that the client may read them.
    ///
    /// # Errors
    /// If there is no topic or too many, or one of them does not exist or may not be read.
    pub(crate) fn readable_topics<'a>(
        &self,
        principal: &Principal,
        topics: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<ReadableTopic>, SubscribeError> {
        let (topics, wrong_names) = self.existing_topics(principal, topics)?;
        wrong_names.into_iter().next().map_or(Ok(topics), Err)
    }

    /// Like [`readable_topics`](Self::readable_topics), but returns the errors of [wrong names](SubscribeError::wrong_name) beside the other topics.
    ///
    /// # Errors
    /// If there is no existing topic or too many, or one of them may not be read.
    pub(crate) fn existing_topics<'a>(
        &self,
        principal: &Principal,
        topics: impl Iterator<Item = &'a str>,
    ) -> Result<(Vec<ReadableTopic>, Vec<SubscribeError>), SubscribeError> {
        let live = self.live.load();
        let (names, seen) = distinct(topics);
        if seen > TOPICS_MAX {
            return Err(SubscribeError::TooMany { seen });
        }
        let mut topics = Vec::new();
        let mut wrong_names = Vec::new();
        for name in names {
            match self.readable_topic(&live, Some(principal), name) {
                Ok(topic) => topics.push(topic),
                Err(error) if error.wrong_name().is_some() => wrong_names.push(error),
                Err(error) => return Err(error),
            }
        }
        if topics.is_empty() {
            return Err(wrong_names.into_iter().next().unwrap_or(SubscribeError::NoTopic));
        }
        Ok((topics, wrong_names))
    }

    /// A topic for an operator, who may read all of them.
    ///
    /// # Errors
    /// If there is no such topic.
    pub(crate) fn topic_for_operator(&self, text: &str) -> Result<ReadableTopic, SubscribeError> {
        self.readable_topic(&self.live.load(), None, text)
    }

    /// Finds a topic and checks the rights of a client.
    fn readable_topic(
        &self,
        live: &Snapshot,
        client: Option<&Principal>,
        text: &str,
    ) -> Result<ReadableTopic, SubscribeError> {
        let shown = |text: &str| text.chars().take(100).collect::<String>();
        let topic = || shown(text);
        let unmatched = || SubscribeError::Unmatched { topic: topic() };
        let unknown = |cause: &dyn ToString| SubscribeError::UnknownSymbol { topic: topic(), cause: cause.to_string() };
        let may_join = |setting: &ChannelSetting, right: &str| {
            // A reader of bars needs the right to read their ticker, so the answer names the ticker.
            let denied = |cause| SubscribeError::Denied { topic: shown(right), cause };
            let check =
                |client| setting.gate.check_join(client, right).and_then(|()| live.check_private(client, right));
            client.map_or(Ok(()), check).map_err(denied)
        };
        let source = if text == CLUSTER_EVENTS {
            let denied = |cause| SubscribeError::Denied { topic: topic(), cause };
            client.map_or(Ok(()), Principal::may_administer).map_err(denied)?;
            TopicSource::Others
        } else if text == DEVICE_EVENTS {
            let denied = |cause| SubscribeError::Denied { topic: topic(), cause };
            client.map_or(Ok(()), Principal::may_use_devices).map_err(denied)?;
            TopicSource::Others
        } else if let Some(setting) = live.channel_of(text) {
            may_join(setting, text)?;
            match setting.rule.kind {
                ChannelKind::Ticker => {
                    let symbol = Symbol::new(text.strip_prefix(TICKER_PREFIX).unwrap_or_default());
                    TopicSource::Ticker(symbol.map_err(|error| unknown(&error))?)
                }
                ChannelKind::State(_) => TopicSource::State,
                ChannelKind::Doc(_) => return Err(SubscribeError::Document { topic: topic() }),
                ChannelKind::Room { .. } | ChannelKind::Occupancy | ChannelKind::Topic { .. } => TopicSource::Others,
            }
        } else if live.route_of(text) == Some(Route::NotAtEdge) {
            return Err(SubscribeError::NotAtEdge { topic: topic() });
        } else if live.route_of(text) == Some(Route::Trades) {
            let symbol = Symbol::new(text.strip_prefix(TRADES_PREFIX).unwrap_or_default());
            let symbol = symbol.map_err(|error| unknown(&error))?;
            let ticker = symbol.ticker_topic();
            may_join(live.channel_of(&ticker).ok_or_else(unmatched)?, &ticker)?;
            TopicSource::Trades(symbol)
        } else {
            let derived = DerivedTopic::parse(text).ok_or_else(unmatched)?;
            let derived = derived.map_err(|cause| SubscribeError::NotDerived { topic: topic(), cause })?;
            let ticker = derived.ticker_topic();
            may_join(live.channel_of(&ticker).ok_or_else(unmatched)?, &ticker)?;
            TopicSource::Derived(derived)
        };
        if source.symbol().is_some_and(|symbol| !self.market.config().symbols.take(symbol)) {
            return Err(unknown(&"this server does not accept the symbol; see market.symbols"));
        }
        source.symbol().map_or(Ok(()), |symbol| self.market.check_symbol(symbol)).map_err(|error| unknown(&error))?;
        let guard = live.guard_of(text).zip(client.filter(|client| !client.is_server()));
        let guard = guard.map(|(script, client)| Box::new((Arc::clone(script), client_of(client, None))));
        Ok(ReadableTopic { topic: Topic::new(text).map_err(|_| unmatched())?, source, guard })
    }

    fn count(&self, deliveries: &[Delivery]) {
        let now = Instant::now();
        for delivery in deliveries {
            self.lag.record(now.saturating_duration_since(delivery.message.accepted_at));
        }
        self.deliveries.increment(deliveries.len() as u64);
    }
}

/// One stream with its topics.
#[derive(Debug)]
pub(crate) struct StreamSubscription {
    queue: ReaderQueue,
    registry: Arc<StreamRegistry>,
    transport: &'static str,
    /// Whether missed updates are merged into one, because the client has limited its rate.
    merge_missed: bool,
    expires_at: Option<Instant>,
    retires_at: Option<Instant>,
    /// After how much silence the stream sends a keep-alive.
    keep_alive: Option<Duration>,
    /// When the last messages or the last keep-alive were sent.
    active_at: Instant,
    /// Wakes the stream at the first time at which it has to act without a message. It is not moved with each message; see `wake_at`.
    timer: Option<Pin<Box<Sleep>>>,
    address: Option<IpAddr>,
    /// The guarded topics.
    memberships: Vec<Member>,
    /// The topics that can get a guard, and the settings with which they were last checked.
    guardable: Option<Box<(Vec<Topic>, Arc<Snapshot>)>>,
    rooms: StreamRooms,
    states: Vec<StateGuard>,
    trades: Vec<TradeReader>,
    derived: DerivedReader,
    _counted: Counted,
    _permit: ConnectionPermit,
}

/// The next thing that a stream has to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReaderEvent {
    Messages,
    /// Nothing was sent for the keep-alive interval.
    KeepAlive,
}

impl StreamSubscription {
    /// A stream without topics.
    ///
    /// # Errors
    /// If the node has too many streams.
    pub(crate) fn new(
        registry: &Arc<StreamRegistry>,
        principal: &Principal,
        transport: &'static str,
        min_interval: Option<Duration>,
    ) -> Result<Self, SubscribeError> {
        let Some(permit) = registry.limiter.admit_stream() else {
            telemetry::refused("streams", "stream refused", &SubscribeError::TooManyStreams);
            return Err(SubscribeError::TooManyStreams);
        };
        Ok(Self {
            queue: registry.readers.queue(LOSSLESS_MAX, min_interval),
            registry: Arc::clone(registry),
            transport,
            merge_missed: min_interval.is_some(),
            expires_at: gate::expiry(principal),
            retires_at: registry.limiter.retires_at(),
            keep_alive: None,
            active_at: Instant::now(),
            timer: None,
            address: None,
            memberships: Vec::new(),
            guardable: None,
            rooms: StreamRooms::default(),
            states: Vec::new(),
            trades: Vec::new(),
            derived: DerivedReader::default(),
            _counted: Counted::new(metrics::STREAMS, "transport", transport),
            _permit: permit,
        })
    }

    /// For a client that could not connect to another node: `limits.max_connection_age` does not end the stream.
    pub(crate) fn without_max_age(self) -> Self {
        Self { retires_at: None, ..self }
    }

    /// Sets the address of the client, for guards.
    pub(crate) fn with_address(self, address: Option<IpAddr>) -> Self {
        Self { address, ..self }
    }

    /// Reports [`ReaderEvent::KeepAlive`] after this much silence.
    pub(crate) fn with_keep_alive(self, keep_alive: Duration) -> Self {
        Self { keep_alive: Some(keep_alive), ..self }
    }

    /// Adds a topic and returns its snapshot. Subscribing comes first, so that updates during the read follow the snapshot. Rooms have no
    /// snapshot.
    ///
    /// # Errors
    /// If a guard refuses the client, or the value of a derived topic cannot be read.
    pub(crate) async fn add(
        &mut self,
        ReadableTopic { topic, source, guard }: &ReadableTopic,
        since: Option<&Since>,
    ) -> Result<Option<TopicSnapshot>, SubscribeError> {
        if matches!(source, TopicSource::State | TopicSource::Others) {
            let live = self.registry.live.load();
            self.guardable.get_or_insert_with(|| Box::new((Vec::new(), live))).0.push(topic.clone());
        }
        if let Some((script, client)) = guard.as_deref() {
            let scripts = Arc::clone(&self.registry.live.load().scripts);
            let client = Client { address: self.address.map(|it| it.to_canonical()), ..client.clone() };
            let admitted = Box::pin(scripts.join(script, client, topic, Payload::empty())).await;
            self.memberships
                .push(admitted.map_err(|cause| SubscribeError::Guard { topic: topic.clone(), cause })?.member);
        }
        let history = self.registry.live.load().room_rule(topic).map(|rule| rule.history);
        if let (Some(rooms), Some(history)) = (&self.registry.remote_rooms, history) {
            self.rooms.join(rooms, history, topic).await;
        }
        let Some(subscription) = self.queue.subscribe(topic) else { return Ok(None) };
        let (snapshot, floor) = match source {
            TopicSource::Ticker(symbol) => {
                let request =
                    JoinRequest { symbol: symbol.clone(), since: since.cloned(), merge_missed: self.merge_missed };
                let snapshot = self.registry.market.join(request).wait().await.ok();
                let floor = snapshot.as_ref().and_then(|snapshot| snapshot.floor);
                (snapshot.map(TopicSnapshot::Ticker), floor)
            }
            TopicSource::Trades(symbol) => {
                let since = since.cloned();
                let join = TradeJoin { symbol: symbol.clone(), topic: topic.clone(), since, limit: SNAPSHOT_TRADES };
                let joined = self.registry.market.join_trades(join).await;
                let unreachable =
                    |_| SubscribeError::NotJoined { topic: topic.clone(), cause: DerivedError::OwnerUnreachable };
                let JoinedTrades { reply, floor, reader } = joined.map_err(unreachable)?;
                self.trades.push(reader);
                (Some(TopicSnapshot::Trades(reply)), Some(floor))
            }
            TopicSource::Derived(derived) => {
                let joined = self.derived.join(&self.registry.derived, topic, derived).await;
                let DerivedSnapshot { reply, floor } =
                    joined.map_err(|cause| SubscribeError::NotJoined { topic: topic.clone(), cause })?;
                (Some(TopicSnapshot::Derived(reply)), Some(floor))
            }
            TopicSource::State => {
                let states = &self.registry.states;
                let guard = states.enter(topic).ok_or(SubscribeError::TooManyStates)?;
                if let Some(rule) = self.registry.live.load().state_rule(topic) {
                    guard.read(|state| state.sent.set_tick(rule.tick));
                }
                states.ready(guard.topic()).wait().await;
                if let Some(caught_up) = guard.caught_up(since) {
                    caught_up.await;
                }
                let StateSnapshot { reply, floor } = StateSnapshot::read(&guard, since);
                self.states.push(guard);
                (Some(TopicSnapshot::State(reply)), Some(floor))
            }
            TopicSource::Others => (None, None),
        };
        subscription.start(floor);
        Ok(snapshot)
    }

    /// Takes all waiting messages, or waits for the first one. A panic ends only this stream, because the connection may carry streams of other
    /// clients.
    pub(crate) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
        into: &mut Vec<Delivery>,
    ) -> Poll<Result<ReaderEvent, StreamEnd>> {
        let polled = std::panic::catch_unwind(AssertUnwindSafe(|| self.poll(context, into)));
        polled.unwrap_or(Poll::Ready(Err(StreamEnd::Crashed)))
    }

    fn poll(&mut self, context: &mut Context<'_>, into: &mut Vec<Delivery>) -> Poll<Result<ReaderEvent, StreamEnd>> {
        let now = Instant::now();
        if self.expires_at.is_some_and(|time| time <= now) {
            return Poll::Ready(Err(StreamEnd::TokenExpired));
        }
        if self.retires_at.is_some_and(|time| time <= now) {
            return Poll::Ready(Err(StreamEnd::MaxConnectionAge));
        }
        if self.rooms.is_interrupted(context.waker()) || self.needs_new_join() {
            return Poll::Ready(Err(StreamEnd::MessagesMissed));
        }
        let due = loop {
            let due = self.queue.take(context.waker(), now.into(), into).map_err(|end| match end {
                ReaderEnd::SlowReader => StreamEnd::SlowConsumer,
                ReaderEnd::Closed => StreamEnd::Shutdown,
            })?;
            // The queue wakes the task only after a call that found nothing.
            if into.is_empty() || self.derived.retain_new(into) {
                break due;
            }
        };
        if !into.is_empty() {
            point(Unit::Stream, || self.transport);
            self.registry.count(into);
            self.active_at = now;
            return Poll::Ready(Ok(ReaderEvent::Messages));
        }
        let silent_at = self.keep_alive.map(|keep_alive| self.active_at + keep_alive);
        if silent_at.is_some_and(|time| time <= now) {
            self.active_at = now;
            return Poll::Ready(Ok(ReaderEvent::KeepAlive));
        }
        let wakes = [due.map(tokio::time::Instant::into_std), self.expires_at, self.retires_at, silent_at];
        if let Some(first) = wakes.into_iter().flatten().min() {
            self.wake_at(first.into(), context);
        }
        Poll::Pending
    }

    /// Whether a reload has changed the guard of a topic. The stream notices it before its next message.
    fn needs_new_join(&mut self) -> bool {
        let Some((topics, checked)) = self.guardable.as_deref_mut() else { return false };
        let before = std::mem::replace(checked, self.registry.live.load());
        !Arc::ptr_eq(&before, checked) && topics.iter().any(|topic| checked.needs_new_join(&before, topic))
    }

    /// Wakes the task at this time. The timer is moved only if it would fire too late: moving it for each message would cost more than the
    /// message, and an early wake-up costs almost nothing.
    fn wake_at(&mut self, time: tokio::time::Instant, context: &mut Context<'_>) {
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(time)));
        if timer.deadline() > time || timer.is_elapsed() {
            timer.as_mut().reset(time);
        }
        while timer.as_mut().poll(context).is_ready() {
            // The timer was set for an earlier time, or this time has passed since the clock was read.
            if timer.deadline() >= time {
                context.waker().wake_by_ref();
                return;
            }
            timer.as_mut().reset(time);
        }
    }
}

impl TopicSource {
    fn symbol(&self) -> Option<&Symbol> {
        match self {
            Self::Ticker(symbol) | Self::Trades(symbol) => Some(symbol),
            Self::Derived(derived) => derived.symbol(),
            Self::State | Self::Others => None,
        }
    }
}

/// The different topics of a request, and their number. A request of some megabytes may repeat topics or name a million of them, so only as many
/// as allowed are kept, and counting stops at [`TOPICS_COUNTED`].
fn distinct<'a>(topics: impl Iterator<Item = &'a str>) -> (Vec<&'a str>, usize) {
    let mut known = HashSet::new();
    let mut names = Vec::new();
    let topics = topics.map(str::trim).filter(|text| !text.is_empty());
    for text in topics.filter(|text| known.insert(*text)).take(TOPICS_COUNTED) {
        names.push(text);
    }
    let seen = names.len();
    names.truncate(TOPICS_MAX);
    (names, seen)
}
