//! The connection loop of live feeds: it dials, reads, pings and reconnects. A [`Protocol`] knows the messages of the venue.

mod gaps;
mod liveness;
mod socket;
mod states;
mod turns;
mod upkeep;

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt, SinkExt, StreamExt,
    future::{join_all, try_join_all},
};
use parking_lot::Mutex;
use tickwire_quotes::{Quote, Symbol, add_delay};
use tickwire_timing::{Backoff, ThrottleByCode};
use tickwire_trust::ClientTls;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::{self, Message, http::StatusCode};
use tokio_util::sync::CancellationToken;

use self::{
    gaps::GapMarks,
    liveness::{Due, Liveness},
    socket::{Socket, close},
    states::ConnectionStates,
    turns::Outbox,
};
pub(crate) use self::{
    socket::{Disconnect, Endpoint, origin},
    turns::Turns,
};
use crate::{
    QuoteSink, SinkError,
    books::{FeedBooks, POLL_EVERY},
    delivery::{CLOSE_TIMEOUT, Delivery, RetryLimit, offer_size},
    metrics as names,
    proxy::Proxy,
    subscriptions::{Channel, Observation, Retry, SeparateTrades, Subscriptions, Tolerances, VenueClock},
    supervisor::Reporter,
    unix_us,
    websocket::IsOpen,
};

/// The most messages that are read at once.
const BURST_MAX: usize = 256;
/// How long the old connection is read after the next one has opened.
const OVERLAP: Duration = Duration::from_secs(1);
/// The pause after a failed attempt to open the next connection.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);
/// The answers to a handshake after too many attempts. Binance bans with 418.
const RATE_LIMITS: [StatusCode; 2] = [StatusCode::TOO_MANY_REQUESTS, StatusCode::IM_A_TEAPOT];
/// How long a quote may wait while the market is busy.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// If a venue fails, thousands of subscriptions can fail together.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// The messages of a venue on one connection and on those that follow it.
pub(crate) trait Protocol: Send {
    /// The venue's name, the symbol and the channels of each instrument on this connection.
    fn wanted(&self) -> Vec<(String, Symbol, Vec<Channel>)>;

    /// Requests a subscription of the instrument with this name again.
    fn resubscribe(&mut self, name: &str, retry: Retry, burst: &mut Burst) -> Resubscribed;

    /// Runs before each attempt to connect, and may change the endpoint.
    fn prepare(&mut self, _endpoint: &mut Endpoint) -> impl Future<Output = Result<(), Disconnect>> + Send {
        async { Ok(()) }
    }

    /// A connection has opened after a time without one. Returns the first messages to send.
    fn begin(&mut self) -> Vec<String>;

    fn read_text(&mut self, message: &[u8], burst: &mut Burst);

    fn read_binary(&mut self, message: &[u8], burst: &mut Burst);

    /// Records were dropped because the market was busy.
    fn note_loss(&mut self);

    /// The copies of the order books. The loop sends their heartbeats and repairs, and invalidates them when a connection ends.
    fn books(&mut self) -> Option<&mut FeedBooks> {
        None
    }

    /// Runs before each poll of the books while the connection is open.
    fn tick(&mut self, _burst: &mut Burst) {}

    /// The subscription of this instrument's book has had neither a record nor an error for some seconds.
    fn note_quiet_book(&mut self, _name: &str) {}

    /// Whether an instrument without data may just be waiting for its turn to fetch a snapshot.
    fn awaits_first_snapshots(&self) -> bool {
        false
    }

    /// The text of the next ping. `None` for a ping frame.
    fn ping(&mut self) -> Option<String> {
        None
    }

    /// A request has left the outbox.
    fn note_request_sent(&mut self) {}

    /// An overlapping connection has taken over. It can repeat updates.
    fn note_overlap(&mut self) {}

    /// Whether the venue has yet to accept the login.
    fn awaits_login(&self) -> bool {
        false
    }

    /// Whether a connection that answers counts as restored before its first quote.
    fn is_established(&self) -> bool {
        false
    }

    /// Can replace the reason for an end by a more exact one.
    fn explain(&mut self, ended: Disconnect) -> Disconnect {
        ended
    }

    /// Masks the secrets in a text for logs and status pages.
    fn redact(&self, text: &str) -> String {
        text.to_owned()
    }
}

/// What a protocol has done about a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resubscribed {
    Requested,
    /// The venue's limits allow no request now.
    Later,
    /// There is no request for it, and it does not justify a reconnect.
    Skipped,
    NeedsReconnect,
}

/// The result of the messages that arrived together.
#[derive(Default)]
pub(crate) struct Burst {
    pub(crate) quotes: Vec<Quote>,
    /// What the messages say about the subscriptions, in their order.
    pub(crate) observations: Vec<Observation>,
    /// Messages that wait for their turn.
    pub(crate) requests: Vec<String>,
    /// Answers to pings of the venue. They cannot wait.
    pub(crate) replies: Vec<String>,
    /// Whether there was a sign of life.
    pub(crate) has_sign: bool,
    /// Whether the venue announced its shutdown.
    pub(crate) has_shutdown: bool,
    pub(crate) end: Option<Disconnect>,
}

/// The settings that all live feeds have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveOptions {
    /// For connections and HTTP requests.
    pub proxy: Proxy,
    /// For both as well.
    pub tls: ClientTls,
    /// A steady offset between the venue's times and our clock is a delay if it is larger than this.
    pub clock_offset_max: Duration,
}

impl Default for LiveOptions {
    fn default() -> Self {
        Self { proxy: Proxy::default(), tls: ClientTls::default(), clock_offset_max: VenueClock::OFFSET_MAX }
    }
}

/// The times and limits of the connections of a feed.
pub(crate) struct Policy {
    pub(crate) connect_timeout: Duration,
    pub(crate) message_bytes_max: usize,
    /// A connection without a sign of life, or without an answer to its login, is closed after this time.
    pub(crate) silence: Duration,
    /// A connection without a quote is replaced after this time, although the venue still answers. It may have lost the subscription.
    pub(crate) mute_after: Duration,
    pub(crate) options: LiveOptions,
    /// Whether the venue sends every change of a book.
    pub(crate) has_deltas: bool,
    pub(crate) renew_after: Duration,
    /// Whether the next connection opens before the one that it replaces is closed. Only for venues that need no requests.
    pub(crate) overlaps: bool,
    /// Some venues want pings also while they send data.
    pub(crate) ping_every: Option<Duration>,
    pub(crate) dial_every: Duration,
    pub(crate) message_every: Duration,
    /// After a connection of this length, the back-off starts again with the shortest pause.
    pub(crate) settled_after: Duration,
    pub(crate) back_off: Backoff,
}

/// What all connections of a feed share.
pub(crate) struct Connections<'a, S> {
    policy: Policy,
    turns: &'a Turns,
    reporter: &'a Reporter,
    states: ConnectionStates<'a>,
    delivery: Delivery<'a, S>,
    is_open: &'a IsOpen,
    clock: Mutex<VenueClock>,
    separate_trades: Mutex<SeparateTrades>,
    log_limit: ThrottleByCode,
}

impl<'a, S: QuoteSink> Connections<'a, S> {
    pub(crate) fn new(
        policy: Policy,
        turns: &'a Turns,
        sink: &'a S,
        reporter: &'a Reporter,
        is_open: &'a IsOpen,
    ) -> Self {
        let delivery = Delivery::new(&reporter.name(), sink, RetryLimit::For(DELIVERY_TIMEOUT));
        let clock = Mutex::new(VenueClock::new(policy.options.clock_offset_max, Instant::now()));
        let states = ConnectionStates::new(reporter);
        Self {
            policy,
            turns,
            reporter,
            states,
            delivery,
            is_open,
            clock,
            separate_trades: Mutex::default(),
            log_limit: ThrottleByCode::new(LOG_EVERY),
        }
    }

    /// Keeps a connection to each endpoint until cancelled.
    pub(crate) async fn run<P: Protocol>(
        &self,
        endpoints: Vec<(Endpoint, P)>,
        mut rng: fastrand::Rng,
        cancel: &CancellationToken,
    ) -> Result<(), SinkError> {
        let mut connections: Vec<_> =
            endpoints.into_iter().map(|(endpoint, protocol)| self.add(endpoint, protocol)).collect();
        let mut runs = Vec::new();
        for connection in &mut connections {
            runs.push(Box::pin(connection.run(rng.fork())));
        }
        let result = cancel.run_until_cancelled(try_join_all(runs)).await;
        join_all(connections.into_iter().map(Connection::stop)).await;
        self.reporter.health.lock().clear();
        result.transpose().map(drop)
    }

    /// Runs one connection, and returns why it ended.
    pub(crate) async fn run_once(&self, endpoint: Endpoint, protocol: impl Protocol) -> Result<String, SinkError> {
        let mut connection = self.add(endpoint, protocol);
        let ended = connection.read_connection().await?;
        Ok(connection.protocol.redact(&ended.to_string()))
    }

    fn add<P: Protocol>(&self, endpoint: Endpoint, protocol: P) -> Connection<'_, S, P> {
        let Policy { silence, mute_after, has_deltas, .. } = self.policy;
        let now = Instant::now();
        Connection {
            feed: self,
            index: self.states.add(),
            endpoint,
            subscriptions: Subscriptions::new(protocol.wanted(), Tolerances { silence, mute_after, has_deltas }, now),
            protocol,
            gaps: GapMarks::default(),
            poll_at: now,
            report_at: now,
            subscribed_at: None,
            has_warned: false,
        }
    }
}

/// The reason to stop reading: the connection ended, or the sink is gone.
#[derive(Debug, thiserror::Error)]
enum StopReason {
    #[error(transparent)]
    Disconnected(#[from] Disconnect),
    #[error(transparent)]
    Sink(#[from] SinkError),
}

struct Connection<'a, S, P> {
    feed: &'a Connections<'a, S>,
    /// The place in the states of the feed.
    index: usize,
    endpoint: Endpoint,
    protocol: P,
    gaps: GapMarks,
    subscriptions: Subscriptions,
    /// When the subscriptions and the books are polled next.
    poll_at: Instant,
    /// When the health of the feed is updated next.
    report_at: Instant,
    /// When the first requests of the open connection had all been sent.
    subscribed_at: Option<Instant>,
    has_warned: bool,
}

impl<S: QuoteSink, P: Protocol> Connection<'_, S, P> {
    /// Opens one connection after the other. It may be cancelled at any point.
    async fn run(&mut self, mut rng: fastrand::Rng) -> Result<Infallible, SinkError> {
        let Connections { policy, turns, reporter, states, .. } = self.feed;
        let feed = reporter.name();
        let mut failures = 0_u32;
        self.end_subscriptions();
        loop {
            self.invalidate_books().await?;
            turns.dials.wait(policy.dial_every).await;
            let began = Instant::now();
            let ended = self.read_connection().await?;
            if began.elapsed() >= policy.settled_after {
                failures = 0;
            }
            let mut pause = policy.back_off.steady_delay_at(failures, rng.f64());
            failures = failures.saturating_add(1);
            if let Some(demanded) = ended.demanded_pause() {
                pause = demanded;
                turns.dials.hold(pause);
            }
            let reason = self.protocol.redact(&ended.to_string());
            tracing::warn!(feed = &*feed, %reason, ?pause, "feed disconnected, reconnecting");
            ::metrics::counter!(names::RECONNECTS, "feed" => feed.to_string(), "reason" => ended.label()).increment(1);
            states.set_disconnected(self.index, reason);
            self.invalidate_books().await?;
            self.mark_tickers_stale().await;
            self.pause(pause).await?;
        }
    }

    /// Waits without a connection. A `stale` that did not arrive is repeated meanwhile.
    async fn pause(&mut self, pause: Duration) -> Result<(), SinkError> {
        let until = Instant::now() + pause;
        while self.protocol.books().is_some() && Instant::now() < until {
            self.invalidate_books().await?;
            tokio::time::sleep_until(until.min(Instant::now() + POLL_EVERY)).await;
        }
        tokio::time::sleep_until(until).await;
        Ok(())
    }

    /// Runs one connection from start to end, with those that overlap it.
    async fn read_connection(&mut self) -> Result<Disconnect, SinkError> {
        if let Err(ended) = self.protocol.prepare(&mut self.endpoint).await {
            return Ok(ended);
        }
        let mut socket = match self.endpoint.connect(&self.feed.policy).await {
            Ok(socket) => socket,
            Err(ended) => return Ok(self.protocol.explain(ended.refused_by(&RATE_LIMITS))),
        };
        let url = origin(&self.protocol.redact(&self.endpoint.url));
        tracing::info!(feed = &*self.feed.reporter.name(), url, "feed connected");
        let Err(reason) = self.read(&mut socket).await;
        close(&mut socket);
        match reason {
            StopReason::Disconnected(ended) => Ok(self.protocol.explain(ended)),
            StopReason::Sink(error) => Err(error),
        }
    }

    /// Reads until the connection ends. The feed is up after its first valid quote.
    async fn read(&mut self, socket: &mut Socket) -> Result<Infallible, StopReason> {
        let Connections { policy, turns, .. } = self.feed;
        let mut liveness = policy.liveness();
        let mut outbox = Outbox::new(&turns.messages, policy.message_every);
        outbox.extend(self.protocol.begin());
        let mut last_request = Instant::now();
        loop {
            let awaits_login = self.protocol.awaits_login() && outbox.is_empty();
            tokio::select! {
                message = socket.next() => {
                    if let Some(duration) = liveness.stall(Instant::now()) {
                        self.subscriptions.note_stall(duration, Instant::now());
                    }
                    let mut burst = self.take_burst(socket, message);
                    outbox.extend(std::mem::take(&mut burst.requests));
                    self.apply(burst, socket, &mut liveness).await?;
                }
                () = tokio::time::sleep_until(self.poll_at) => {
                    let mut burst = Burst::default();
                    self.protocol.tick(&mut burst);
                    self.deliver(&mut burst, &mut liveness).await?;
                    let mut burst = self.check_subscriptions(!outbox.is_empty() || self.protocol.awaits_login(), &liveness);
                    outbox.extend(std::mem::take(&mut burst.requests));
                    self.apply(burst, socket, &mut liveness).await?;
                    self.poll_books(&liveness).await?;
                }
                request = outbox.next() => {
                    socket::send(socket, request, policy.silence).await?;
                    self.protocol.note_request_sent();
                    last_request = Instant::now();
                }
                () = tokio::time::sleep_until(last_request + policy.silence), if awaits_login => {
                    return Err(Disconnect::Refused("no answer to the login".to_owned()).into());
                }
                () = tokio::time::sleep_until(liveness.next_check()) => {}
            }
            self.keep_alive(socket, &mut liveness).await?;
        }
    }

    async fn apply(
        &mut self,
        mut burst: Burst,
        socket: &mut Socket,
        liveness: &mut Liveness,
    ) -> Result<(), StopReason> {
        let now = Instant::now();
        if burst.has_sign {
            liveness.note_sign(now);
        }
        if burst.has_shutdown {
            liveness.renew_by(now);
        }
        self.deliver(&mut burst, liveness).await?;
        if let Some(ended) = burst.end {
            return Err(ended.into());
        }
        if burst.has_sign && self.protocol.is_established() {
            self.feed.states.set_connected(self.index);
        }
        for reply in burst.replies {
            socket::send(socket, reply, self.feed.policy.silence).await?;
        }
        Ok(())
    }

    /// Pings, replaces or ends the connection if that is due.
    async fn keep_alive(&mut self, socket: &mut Socket, liveness: &mut Liveness) -> Result<(), StopReason> {
        let policy = &self.feed.policy;
        let now = Instant::now();
        match liveness.due(now) {
            Due::Nothing => {}
            Due::Ping => {
                liveness.note_ping(now);
                let ping = self.protocol.ping().map_or(Message::Ping(Bytes::new()), Message::text);
                // If the ping cannot be sent, there is no answer, and the connection is closed.
                let _ = socket.send(ping).now_or_never();
            }
            Due::Close => return Err(Disconnect::Silent(policy.silence).into()),
            Due::Mute if !self.expects_quotes() => liveness.note_closed_market(now),
            // The market may have opened only a moment ago.
            Due::Mute if liveness.was_market_closed() => liveness.note_open_market(now),
            Due::Mute | Due::Renew if policy.overlaps => match self.overlap(socket, liveness).await? {
                Some(next) => {
                    close(&mut std::mem::replace(socket, next));
                    liveness.renew(Instant::now());
                }
                None => liveness.postpone_renewal(Instant::now() + RENEWAL_PAUSE),
            },
            Due::Mute => return Err(Disconnect::Mute(policy.mute_after).into()),
            Due::Renew => return Err(Disconnect::Expired.into()),
        }
        Ok(())
    }

    async fn deliver(&mut self, burst: &mut Burst, liveness: &mut Liveness) -> Result<(), SinkError> {
        let now = Instant::now();
        let mut quotes = std::mem::take(&mut burst.quotes);
        self.observe(&burst.observations, &mut quotes, now);
        let has_book = burst.observations.iter().any(|it| matches!(it, Observation::Book { .. }));
        if has_book {
            liveness.note_book(now);
        }
        if has_book || burst.observations.iter().any(|it| matches!(it, Observation::Price { .. })) {
            liveness.note_quote(now);
            self.feed.reporter.note_quote(now);
            self.feed.states.set_delivering(self.index);
        }
        let mut quotes = quotes.into_iter();
        while quotes.len() > 0 {
            let size = offer_size(quotes.as_slice());
            let size = self.gaps.prepare(&mut quotes.as_mut_slice()[..size]);
            let mut offer: Vec<_> = quotes.by_ref().take(size).collect();
            add_delay(&mut offer, now.elapsed());
            let offered = offer.len() as u64;
            let delivered = match self.protocol.books() {
                Some(books) => self.feed.delivery.deliver_with_books(offer, books).await?,
                None => self.feed.delivery.deliver(offer).await?,
            };
            self.gaps.note_result(delivered.rejected > 0);
            if delivered.accepted + delivered.rejected < offered {
                self.protocol.note_loss();
                self.subscriptions.note_loss(now, quotes.as_mut_slice());
                quotes.as_mut_slice().iter_mut().for_each(Quote::mark_gap);
            }
        }
        Ok(())
    }

    async fn poll_books(&mut self, liveness: &Liveness) -> Result<(), SinkError> {
        if let Some(books) = self.protocol.books() {
            let mut records = Vec::new();
            books.poll(unix_us(), liveness.confirms_books(Instant::now()), &mut records);
            self.subscriptions.date_books(&mut records, Instant::now());
            self.feed.delivery.deliver_with_books(records, books).await?;
        }
        self.poll_at = Instant::now() + POLL_EVERY;
        Ok(())
    }

    async fn invalidate_books(&mut self) -> Result<(), SinkError> {
        let Some(books) = self.protocol.books() else { return Ok(()) };
        let mut records = Vec::new();
        books.invalidate_all(&mut records);
        books.poll(unix_us(), false, &mut records);
        self.feed.delivery.deliver_with_books(records, books).await.map(drop)
    }

    /// If this fails, their silence does it later.
    async fn mark_tickers_stale(&mut self) {
        let notices = self.end_subscriptions();
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.feed.delivery.deliver(notices)).await;
    }

    async fn stop(mut self) {
        self.mark_tickers_stale().await;
        if let Some(books) = self.protocol.books() {
            self.feed.delivery.close_books(books).await;
        }
    }

    /// Opens the next connection while the old one is read. `None` if this fails; the old one may still work.
    ///
    /// The old connection is read a little longer, so that it delivers what was on its way when the new one opened.
    async fn overlap(&mut self, old: &mut Socket, liveness: &mut Liveness) -> Result<Option<Socket>, SinkError> {
        let feed = self.feed.reporter.name();
        let policy = &self.feed.policy;
        let endpoint = self.endpoint.clone();
        let mut dial = Box::pin(async {
            let socket = endpoint.connect(policy).await;
            tokio::time::sleep(OVERLAP).await;
            socket
        });
        let mut is_old_open = true;
        let next = loop {
            let message = tokio::select! {
                next = &mut dial => break next,
                message = old.next(), if is_old_open => message,
                () = tokio::time::sleep_until(self.poll_at) => {
                    self.poll_books(liveness).await?;
                    continue;
                }
            };
            let mut burst = self.take_burst(old, message);
            is_old_open = burst.end.is_none();
            self.deliver(&mut burst, liveness).await?;
            if !is_old_open {
                self.invalidate_books().await?;
                self.mark_tickers_stale().await;
            }
        };
        match next {
            Ok(socket) => {
                tracing::info!(feed = &*feed, "feed changed to a new connection");
                if !is_old_open {
                    self.protocol.begin();
                }
                self.protocol.note_overlap();
                Ok(Some(socket))
            }
            Err(error) => {
                tracing::warn!(feed = &*feed, %error, "feed cannot open its next connection yet");
                Ok(None)
            }
        }
    }

    /// Reads this message and the others that have already arrived.
    fn take_burst(&mut self, socket: &mut Socket, first: Option<Result<Message, tungstenite::Error>>) -> Burst {
        let mut burst = Burst::default();
        let arrived = std::iter::from_fn(|| socket.next().now_or_never());
        for message in std::iter::once(first).chain(arrived).take(BURST_MAX) {
            match message {
                Some(Ok(Message::Text(text))) => self.protocol.read_text(text.as_bytes(), &mut burst),
                Some(Ok(Message::Binary(bytes))) => self.protocol.read_binary(&bytes, &mut burst),
                // The library answers pings.
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => burst.has_sign = true,
                Some(Ok(Message::Frame(_))) => {}
                Some(Ok(Message::Close(frame))) => burst.end = Some(Disconnect::closed(frame)),
                None => burst.end = Some(Disconnect::closed(None)),
                Some(Err(error)) => burst.end = Some(Disconnect::Lost(Box::new(error))),
            }
            if burst.end.is_some() || burst.quotes.len() >= BURST_MAX {
                break;
            }
        }
        burst
    }
}

impl Policy {
    fn liveness(&self) -> Liveness {
        let Self { silence, mute_after, renew_after, ping_every, .. } = *self;
        Liveness::new(liveness::Times { silence, mute_after, renew_after, ping_every }, Instant::now())
    }
}
