//! Event streams (SSE) and gRPC subscriptions. Each topic begins with a snapshot, then its messages follow. A slow
//! reader gets the newest update of a symbol instead of all updates.

use std::{
    collections::HashSet,
    net::IpAddr,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use ::metrics::{Counter, Histogram, counter, histogram};
use futures_util::task::AtomicWaker;
use hashbrown::HashMap;
use tickwire_access::{
    admission::{ConnectionLimiter, ConnectionPermit},
    authorizer::GuardedClient,
    gate,
    permissions::Actor,
    revocations::{Revocation, RevocationWatch},
    sessions::{SESSION_LIMIT, UserSession},
    settings::{ActiveSettings, SettingsHandle},
};
use tickwire_auth::Principal;
use tickwire_faults::{Unit, point};
use tickwire_market::Since;
use tickwire_pubsub::{Class, Delivery, PubSub, ReaderEnd, ReaderHub, ReaderQueue, Stamp, Topic};
use tickwire_runtime::{metrics, metrics::Counted, telemetry};
use tickwire_workers::{Backlogs, Recipient};
use tokio::time::Sleep;
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::{
    Catalog, Form, Opened, ReadError, ReadParams, ReadPermit, Reload, TOPICS_COUNTED, TOPICS_MAX, TopicLease, Updates,
    Version,
    progress::{Advance, Progress},
};

/// How many room messages may wait for a slow reader. They cannot be conflated, so a stream with more of them is
/// closed.
const LOSSLESS_MAX: usize = 1_024;

/// Why the server closes a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamEnd {
    /// Too many messages that cannot be conflated are waiting for the reader.
    SlowConsumer,
    TokenExpired,
    Revoked(Revocation),
    /// The user has too many sessions.
    SessionLimit,
    /// The stream has reached `limits.max_connection_age`. The client may reconnect to another node.
    MaxConnectionAge,
    /// Messages of a room may be missing, because of a fault in the cluster. Or a reload has ended a topic.
    MessagesMissed,
    /// The node is draining.
    Shutdown,
    /// A bug in the server; see its log.
    Crashed,
}

impl StreamEnd {
    /// The stable reason of `docs/codes.md`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::SlowConsumer => "slow_consumer",
            Self::TokenExpired => "token_expired",
            Self::Revoked(end) => end.code(),
            Self::SessionLimit => SESSION_LIMIT,
            Self::MaxConnectionAge => "max_connection_age",
            Self::MessagesMissed => "messages_missed",
            Self::Shutdown => "shutdown",
            Self::Crashed => "internal_error",
        }
    }
}

/// All streams of a node.
#[derive(Debug)]
pub struct StreamRegistry {
    pub catalog: Arc<Catalog>,
    readers: ReaderHub,
    settings: SettingsHandle,
    limiter: Arc<ConnectionLimiter>,
    deliveries: Counter,
    lag: Histogram,
}

impl StreamRegistry {
    /// A registry whose streams are served by this many threads.
    pub fn new(
        pubsub: &PubSub,
        threads: usize,
        catalog: Arc<Catalog>,
        settings: SettingsHandle,
        limiter: Arc<ConnectionLimiter>,
    ) -> Self {
        Self {
            catalog,
            readers: ReaderHub::new(pubsub, threads),
            settings,
            limiter,
            deliveries: counter!(tickwire_channels::metrics::DELIVERIES),
            lag: histogram!(metrics::STREAM_LAG),
        }
    }

    /// Closes all streams, and every stream that is opened later.
    pub fn close(&self) {
        self.readers.close();
    }

    /// Wakes all streams, so that idle ones are also authorized with the current settings.
    pub fn reauthorize(&self) {
        self.readers.wake_all();
    }

    /// Finds the topics of a request and checks that the client may read them.
    ///
    /// # Errors
    /// If there is no topic or too many, or one of them does not exist or may not be read.
    pub fn readable_topics<'a>(
        &self,
        principal: &Principal,
        topics: impl Iterator<Item = &'a str>,
        version: Version,
    ) -> Result<Vec<ReadPermit>, ReadError> {
        let (topics, wrong_names) = self.existing_topics(principal, topics, version)?;
        wrong_names.into_iter().next().map_or(Ok(topics), Err)
    }

    /// Like [`readable_topics`](Self::readable_topics), but returns the errors of [wrong names](ReadError::wrong_name)
    /// beside the other topics.
    ///
    /// # Errors
    /// If there is no existing topic or too many, or one of them may not be read.
    pub fn existing_topics<'a>(
        &self,
        principal: &Principal,
        topics: impl Iterator<Item = &'a str>,
        version: Version,
    ) -> Result<(Vec<ReadPermit>, Vec<ReadError>), ReadError> {
        let settings = self.settings.load();
        let (names, seen) = distinct(topics);
        if seen > TOPICS_MAX {
            return Err(ReadError::TooMany { seen });
        }
        let mut topics = Vec::new();
        let mut wrong_names = Vec::new();
        for name in names {
            match self.catalog.permit_version(&settings, principal, name, version) {
                Ok(topic) => topics.push(topic),
                Err(error) if error.wrong_name().is_some() => wrong_names.push(error),
                Err(error) => return Err(error),
            }
        }
        if topics.is_empty() {
            return Err(wrong_names.into_iter().next().unwrap_or(ReadError::NoTopic));
        }
        Ok((topics, wrong_names))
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
pub struct StreamSubscription {
    queue: ReaderQueue,
    registry: Arc<StreamRegistry>,
    transport: &'static str,
    min_interval: Option<Duration>,
    expires_at: Option<Instant>,
    revocation: Option<RevocationWatch>,
    /// The session of the user, and a future that resolves when the limit on sessions ends it.
    session: Option<(Arc<UserSession>, Pin<Box<WaitForCancellationFutureOwned>>)>,
    retires_at: Option<Instant>,
    /// After how much silence the stream sends a keep-alive.
    keep_alive: Option<Duration>,
    /// When the last messages or the last keep-alive were sent.
    active_at: Instant,
    /// Wakes the stream at the first time at which it has to act without a message. It is not moved with each message;
    /// see `wake_at`.
    timer: Option<Pin<Box<Sleep>>>,
    /// The client as guards see it. `None` if guards do not check it.
    client: Option<Box<GuardedClient>>,
    grants: Box<Grants>,
    leases: Vec<TopicLease>,
    /// The positions of first values, while older messages of their topics may still arrive.
    first_positions: HashMap<Topic, Stamp>,
    interruption: OnceLock<Arc<Interruption>>,
    /// `None` if no client reads the messages directly.
    progress: Option<Progress>,
    _counted: Counted,
    _permit: ConnectionPermit,
}

/// What a reload must authorize again.
#[derive(Debug)]
struct Grants {
    /// `None` for a part of the server.
    reader: Option<Principal>,
    /// Devices need the permission to connect, besides that to their topics.
    is_device: bool,
    permits: Vec<ReadPermit>,
    /// The settings with which the topics were opened, or last authorized.
    settings: Arc<ActiveSettings>,
    /// Whether a permit can be older than these settings.
    has_new_permits: bool,
}

/// Notes that a message of a stream may be missing.
#[derive(Debug, Default)]
pub struct Interruption {
    has_happened: AtomicBool,
    waker: AtomicWaker,
}

impl Interruption {
    pub fn happen(&self) {
        self.has_happened.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// If it has not, `waker` is woken when it does.
    pub fn has_happened(&self, waker: &Waker) -> bool {
        self.waker.register(waker);
        self.has_happened.load(Ordering::Acquire)
    }
}

/// The next thing that a stream has to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReaderEvent {
    Messages,
    /// Nothing was sent for the keep-alive interval.
    KeepAlive,
    /// Only for a client that has asked for a [clock](super::progress).
    Clock(Advance),
}

impl StreamSubscription {
    /// A stream without topics. A part of the server has no principal.
    ///
    /// # Errors
    /// If the node has too many streams.
    pub fn new(
        registry: &Arc<StreamRegistry>,
        principal: Option<&Principal>,
        transport: &'static str,
        min_interval: Option<Duration>,
    ) -> Result<Self, ReadError> {
        let Some(permit) = registry.limiter.admit_stream() else {
            telemetry::refused("streams", "stream refused", &ReadError::TooManyStreams);
            return Err(ReadError::TooManyStreams);
        };
        Ok(Self {
            queue: registry.readers.queue(LOSSLESS_MAX, min_interval),
            registry: Arc::clone(registry),
            transport,
            min_interval,
            expires_at: principal.and_then(gate::expiry),
            revocation: principal.and_then(|principal| registry.settings.watch_revocation(principal)),
            retires_at: registry.limiter.retires_at(),
            session: None,
            keep_alive: None,
            active_at: Instant::now(),
            timer: None,
            client: principal
                .filter(|client| !client.is_server())
                .map(|client| Box::new(GuardedClient::new(client, None))),
            grants: Box::new(Grants {
                reader: principal.cloned(),
                is_device: false,
                permits: Vec::new(),
                settings: registry.settings.load(),
                has_new_permits: false,
            }),
            leases: Vec::new(),
            first_positions: HashMap::new(),
            interruption: OnceLock::new(),
            progress: None,
            _counted: Counted::new(metrics::STREAMS, "transport", transport),
            _permit: permit,
        })
    }

    /// For a client that could not connect to another node: `limits.max_connection_age` does not end the stream.
    pub fn without_max_age(self) -> Self {
        Self { retires_at: None, ..self }
    }

    /// For a reader whose permits are those of [`Actor::Server`].
    pub fn for_operator(mut self) -> Self {
        self.grants.reader = None;
        self
    }

    /// For a device, which a reload can forbid to connect at all. See [`ActiveSettings::admits_device`].
    pub fn for_device(mut self) -> Self {
        self.grants.is_device = true;
        self
    }

    /// Sets the address of the client, for guards.
    pub fn with_address(mut self, address: Option<IpAddr>) -> Self {
        if let Some(client) = &mut self.client {
            client.address = address;
        }
        self
    }

    /// Ends the stream with this session, which several streams can share.
    pub fn in_session(self, session: Option<impl Into<Arc<UserSession>>>) -> Self {
        let session = session.map(Into::into).map(|session: Arc<UserSession>| {
            let limited = Box::pin(session.limited.clone().cancelled_owned());
            (session, limited)
        });
        Self { session, ..self }
    }

    /// Reports [`ReaderEvent::KeepAlive`] after this much silence.
    pub fn with_keep_alive(self, keep_alive: Duration) -> Self {
        Self { keep_alive: Some(keep_alive), ..self }
    }

    /// Measures how far the client is behind, from now on.
    pub fn measure(&mut self, backlogs: &Arc<Backlogs>, address: Option<IpAddr>, has_clock: bool) {
        let user = self.grants.reader.as_ref().and_then(Principal::user).cloned();
        let recipient = Recipient::of_stream(self.transport, address, user);
        self.progress = Some(Progress::new(backlogs, recipient, has_clock));
    }

    /// Adds a topic and returns its first value. The stream keeps the lease.
    ///
    /// # Errors
    /// If a guard refuses the client, or the first value cannot be read.
    pub async fn add(&mut self, permit: &ReadPermit, form: Form, since: Option<Since>) -> Result<Opened, ReadError> {
        let settings = self.registry.settings.load();
        let topic = permit.topic();
        if let Some((script, client)) = settings.guard_of(topic).zip(self.client.as_deref()) {
            let interruption = Arc::clone(self.interruption.get_or_init(Arc::default));
            let expel = Box::new(move || interruption.happen());
            let member = Arc::clone(&settings.fixed.authorizer).follow(script, client, topic, expel).await;
            self.leases.push(member.map_err(|cause| ReadError::Guard { topic: topic.clone(), cause })?);
        }
        let Some(subscription) = self.queue.subscribe(topic) else { return Ok(Opened::default()) };
        let params = ReadParams { since, min_interval: self.min_interval, limit: None };
        let opening = permit.open(&settings, form, params, &|| {
            let interruption = Arc::clone(self.interruption.get_or_init(Arc::default));
            Box::new(move || interruption.happen())
        });
        let mut opened = opening.wait().await?;
        subscription.start(opened.position);
        self.grants.permits.push(permit.clone());
        self.grants.has_new_permits = true;
        self.leases.extend(opened.lease.take());
        if let Some(position) = opened.position.filter(|_| permit.topic_type().updates() != Updates::Quotes) {
            self.first_positions.insert(topic.clone(), position);
        }
        Ok(opened)
    }

    /// Takes the messages that were queued for the topics, such as those for an absent user. No other reader gets
    /// them afterwards, so call it when nothing can refuse the stream any more, and send them before all others.
    pub async fn take_queued(&mut self) -> Vec<Delivery> {
        let mut queued = Vec::new();
        for permit in &self.grants.permits {
            let messages = permit.topic_type().take_queued(permit.name()).wait().await;
            queued.extend(messages.into_iter().map(|message| Delivery { message, n: 1 }));
        }

        self.registry.count(&queued);
        queued
    }

    /// Takes all waiting messages, or waits for the first one. A panic ends only this stream, because the connection
    /// may carry streams of other clients.
    pub fn poll_next(
        &mut self,
        context: &mut Context<'_>,
        into: &mut Vec<Delivery>,
    ) -> Poll<Result<ReaderEvent, StreamEnd>> {
        let polled = std::panic::catch_unwind(AssertUnwindSafe(|| self.poll_measured(context, into)));
        let polled = polled.unwrap_or(Poll::Ready(Err(StreamEnd::Crashed)));
        if let Poll::Ready(Err(end)) = polled
            && let Some((session, _)) = &self.session
            && Arc::strong_count(session) == 1
        {
            session.end(end.as_str());
        }
        polled
    }

    /// Polls, and records how long the client takes to accept the messages of each call.
    fn poll_measured(
        &mut self,
        context: &mut Context<'_>,
        into: &mut Vec<Delivery>,
    ) -> Poll<Result<ReaderEvent, StreamEnd>> {
        let now = Instant::now();
        if let Some(advance) = self.progress.as_mut().and_then(Progress::advance) {
            return Poll::Ready(Ok(ReaderEvent::Clock(advance)));
        }

        let Some(progress) = self.progress.take() else { return self.poll(now, context, into) };
        progress.backlog().register(context.waker());
        let polled = self.poll(now, &mut Context::from_waker(progress.backlog().waker()), into);

        let progress = self.progress.insert(progress);
        if polled.is_pending() {
            return progress.poll_idle(now).map(|advance| Ok(ReaderEvent::Clock(advance)));
        }
        progress.backlog().begin_round(now);
        progress.reach(now, || now);
        polled
    }

    fn poll(
        &mut self,
        now: Instant,
        context: &mut Context<'_>,
        into: &mut Vec<Delivery>,
    ) -> Poll<Result<ReaderEvent, StreamEnd>> {
        if self.expires_at.is_some_and(|time| time <= now) {
            return Poll::Ready(Err(StreamEnd::TokenExpired));
        }
        if let Some(Poll::Ready(end)) = self.revocation.as_ref().map(|watch| watch.poll_end(context)) {
            return Poll::Ready(Err(StreamEnd::Revoked(end)));
        }
        if self.session.as_mut().is_some_and(|(_, limited)| limited.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Err(StreamEnd::SessionLimit));
        }
        if self.retires_at.is_some_and(|time| time <= now) {
            return Poll::Ready(Err(StreamEnd::MaxConnectionAge));
        }
        if self.interruption.get().is_some_and(|it| it.has_happened(context.waker())) || !self.is_authorized() {
            return Poll::Ready(Err(StreamEnd::MessagesMissed));
        }
        let due = loop {
            let due = self.queue.take(context.waker(), now.into(), into).map_err(|end| match end {
                ReaderEnd::SlowReader => StreamEnd::SlowConsumer,
                ReaderEnd::Closed => StreamEnd::Shutdown,
            })?;
            // The queue wakes the task only after a call that found nothing.
            if into.is_empty() || self.retain_new(into) {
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

    /// Removes the messages that the first values already have. The queue does that only for updates. Returns whether a
    /// message is left.
    fn retain_new(&mut self, deliveries: &mut Vec<Delivery>) -> bool {
        if !self.first_positions.is_empty() {
            deliveries.retain(|Delivery { message, .. }| {
                let (Class::Lossless, Some(stamp)) = (message.class, message.stamp) else { return true };
                let is_old = self.first_positions.get(&message.topic).is_some_and(|position| stamp <= *position);
                if !is_old {
                    // All later messages are newer too.
                    self.first_positions.remove(&message.topic);
                }
                !is_old
            });
        }
        !deliveries.is_empty()
    }

    /// Authorizes the topics again if the settings are new. The stream asks before each of its messages.
    fn is_authorized(&mut self) -> bool {
        let Grants { reader, is_device, permits, settings, has_new_permits } = &mut *self.grants;
        if !*has_new_permits && self.registry.settings.is_current(settings) {
            return true;
        }

        let now = self.registry.settings.load();
        let reload = Reload { catalog: &self.registry.catalog, before: settings, now: &now };
        let actor = reader.as_ref().map_or(Actor::Server, Actor::Client);
        // Nothing watches for the revocation of a token without a user, so it is checked here.
        let has_ended = self.revocation.is_none() && reader.as_ref().is_some_and(|reader| now.end_of(reader).is_some());
        let is_shut_out = *is_device && reader.as_ref().is_some_and(|device| !now.admits_device(device));
        if has_ended || is_shut_out || !permits.iter().all(|permit| reload.keeps_permit(actor, permit)) {
            return false;
        }

        *settings = now;
        *has_new_permits = false;
        true
    }

    /// Wakes the task at this time. The timer is moved only if it would fire too late: moving it for each message would
    /// cost more than the message, and an early wake-up costs almost nothing.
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

/// The different topics of a request, and their number. A request of some megabytes may repeat topics or name a million
/// of them, so only as many as allowed are kept, and counting stops at [`TOPICS_COUNTED`].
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
