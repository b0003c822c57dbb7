//! One link from an edge node, as the core node sees it.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    pin::pin,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture, stream, stream::FuturesUnordered};
use http::HeaderMap;
use parking_lot::Mutex;
use tickwire_access::{gate::Denied, settings::ActiveSettings};
use tickwire_auth::{AuthError, Identity, unix_now};
use tickwire_edge_rules::{
    Call, CoreHeartbeat, CorePacket, EdgeHeartbeat, FromCore, FromEdge, HEARTBEAT_INTERVAL, HEARTBEAT_MAX, Hello,
    PeerClock, Rules, SendLimits, SymbolChanges, silence_max,
};
use tickwire_market::{Moment, Symbol};
use tickwire_node::CoreParts;
use tickwire_pubsub::{
    NodeId,
    requests::{Handlers, Request, decode_answer, encode_request},
};
use tickwire_runtime::telemetry;
use tickwire_topics::rows::MayRead;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast::error::RecvError, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{EdgeLinks, interest::Interest, may_read_ticker, messages::BATCH_MAX, updates::Updates};
use crate::{
    calls::{CALLS_MAX, Calls, unanswered},
    core_rules::{self, CoreRules},
    reads,
    relay::Relay,
};

/// The core cluster keeps a silent link for this much longer than its edge node does.
const SILENCE_GRACE: Duration = Duration::from_secs(25);

const HELLO_TIMEOUT: Duration = Duration::from_secs(30);

/// The most links of one key to this node. An edge node has one, and a few more for a moment after an outage.
const LINKS_MAX: usize = 128;

/// The most messages that wait for the link, apart from updates. Their senders wait for room.
const MESSAGES_MAX: usize = 16;

/// An edge node has at most four batches under way.
const BATCHES_MAX: usize = 16;

/// The requests of an edge node that are answered at the same time. The others wait.
const READS_AT_ONCE: usize = 16;

/// The size of all requests of a link that wait for their answers.
const CALL_BYTES_MAX: usize = 8 << 20;

/// The largest request for bars or statistics. Its limit of 500 queries applies only after decoding, which already
/// takes memory.
const READ_BYTES_MAX: usize = 256 << 10;

/// The longest name or version of an edge node.
const NAME_CHARS_MAX: usize = 128;

/// `None` for a part of a large message, which only shows that the link is alive.
type Received = Result<Option<FromEdge>, LinkEnd>;

/// Why a link is refused or ends.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LinkEnd {
    #[error(transparent)]
    Denied(Denied),
    #[error("the key of an edge node needs scopes = [\"edge\"] in the core cluster's [[auth.key]]")]
    NoEdgeKey,
    #[error("this node is an edge node itself; name the core cluster in edge.core")]
    NotAtEdge,
    #[error("the edge node runs version {0}, but this node needs 0.7.0 or later")]
    TooOld(String),
    #[error("the node starts or drains")]
    Draining,
    #[error("{0}")]
    Malformed(&'static str),
    #[error("{0}")]
    Limit(&'static str),
    #[error("{0}")]
    Unavailable(&'static str),
    #[error("the edge node has closed the link or is silent")]
    Closed,
}

impl LinkEnd {
    /// The stable code of `docs/codes.md`.
    pub(crate) fn code(&self) -> &'static str {
        match self {
            Self::Denied(denied) => denied.code(),
            Self::NoEdgeKey => "forbidden",
            Self::NotAtEdge => "not_at_edge",
            Self::TooOld(_) => "edge_too_old",
            Self::Draining => "draining",
            Self::Malformed(_) => "malformed",
            Self::Limit(_) => "site_limit",
            Self::Unavailable(_) => "busy",
            Self::Closed => "site_closed",
        }
    }

    fn report(&self, location: &str, address: Option<IpAddr>) {
        if !matches!(self, Self::Closed | Self::Draining) {
            let cause =
                format_args!("{location:?} at {}: {self}", address.map(|it| it.to_string()).unwrap_or_default());
            telemetry::refused(self.code(), "link of an edge location refused or ended", &cause);
        }
    }
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(super) number: u32,
    /// The name of the edge location, which is that of its key.
    pub(crate) location: Arc<str>,
    pub(super) address: Option<IpAddr>,
    pub(crate) hello: Hello,
    pub(super) opened_at: Instant,
    /// Since when it carries updates. Unset for a standby link.
    pub(super) active_since: OnceLock<Instant>,
    /// The last heartbeat, and when it arrived.
    pub(super) heartbeat: Mutex<Option<(EdgeHeartbeat, Instant)>>,
    /// The clock of the edge node, estimated from its heartbeats.
    pub(super) clock: Mutex<PeerClock>,
    /// Unset until the terms of the edge node have arrived.
    heartbeat_interval: OnceLock<Duration>,
    heard_at: Mutex<Instant>,
    pub(super) updates: Arc<Updates>,
    pub(crate) ended: CancellationToken,
    pub(super) messages: mpsc::Sender<FromCore>,
    calls: Arc<Calls>,
}

impl Link {
    fn heartbeat_interval(&self) -> Duration {
        self.heartbeat_interval.get().copied().unwrap_or(HEARTBEAT_INTERVAL)
    }

    /// How long ago the edge node must have given this link up, going by its silence.
    fn lost_for(&self) -> Option<Duration> {
        self.heard_at.lock().elapsed().checked_sub(silence_max(self.heartbeat_interval()))
    }

    pub(super) fn is_silent(&self) -> bool {
        self.lost_for().is_some()
    }

    /// Waits for room. A link that has ended drops the message.
    pub(super) async fn send(&self, message: FromCore) {
        let _ = self.messages.send(message).await;
    }

    /// Sends a request that needs no answer.
    pub(crate) async fn tell<R: Request<Answer = ()> + Sync>(&self, request: &R) {
        self.send(FromCore::Call(unanswered(request))).await;
    }

    /// Asks the edge node. `None` without an answer.
    pub(super) async fn ask<R: Request>(&self, request: &R, deadline: Duration) -> Option<R::Answer> {
        let room = tokio::time::timeout(deadline, self.messages.reserve()).await.ok()?.ok()?;
        let answer = self.calls.ask(deadline, |number| {
            room.send(FromCore::Call(Call { number, is_for_trades: false, body: encode_request(request) }));
            true
        });
        decode_answer::<R>(answer.await.ok()?)
    }
}

/// What this node has already sent over an active link.
#[derive(Default)]
struct SentSoFar {
    settings: Option<Arc<ActiveSettings>>,
    rules: Option<Rules>,
    symbols: Arc<BTreeSet<Symbol>>,
}

impl EdgeLinks {
    /// Opens a link. Returns the packets for the edge node, and then the reason for the end.
    ///
    /// # Errors
    /// If the link is refused.
    pub(crate) async fn open(
        self: &Arc<Self>,
        headers: HeaderMap,
        address: Option<IpAddr>,
        mut incoming: impl Stream<Item = Received> + Send + Unpin + 'static,
    ) -> Result<impl Stream<Item = Result<CorePacket, LinkEnd>> + Send + 'static, LinkEnd> {
        let location = self.location_of(&headers).inspect_err(|end| end.report("", address))?;
        let health = &self.node.lifecycle.health;
        if !health.is_started() || health.is_draining() {
            return Err(LinkEnd::Draining);
        }
        if !self.node.formation.is_complete() {
            return Err(LinkEnd::Unavailable("the node waits for the other nodes of the core cluster"))
                .inspect_err(|end| end.report(&location, address));
        }
        let permit = self.admit_link(&location).inspect_err(|end| end.report(&location, address))?;
        let frontend = &self.node.lifecycle.frontend;
        let first =
            frontend.cancelled().run_until_cancelled(tokio::time::timeout(HELLO_TIMEOUT, incoming.next())).await;
        let Some(Ok(Some(Ok(Some(FromEdge::Hello(mut hello)))))) = first else {
            return Err(LinkEnd::Malformed("the first message must be a hello"))
                .inspect_err(|end| end.report(&location, address));
        };
        for text in [&mut hello.node, &mut hello.release] {
            *text = telemetry::printable(&text.chars().take(NAME_CHARS_MAX).collect::<String>());
        }
        if tickwire_cluster::is_too_old(&hello.release) {
            return Err(LinkEnd::TooOld(hello.release)).inspect_err(|end| end.report(&location, address));
        }

        let (messages, mut waiting) = mpsc::channel(MESSAGES_MAX);
        let link = Arc::new(Link {
            number: self.last_link.fetch_add(1, Relaxed),
            location,
            address,
            updates: Arc::new(Updates::new(hello.interval)),
            hello,
            opened_at: Instant::now(),
            active_since: OnceLock::new(),
            heartbeat: Mutex::default(),
            clock: Mutex::default(),
            heartbeat_interval: OnceLock::new(),
            heard_at: Mutex::new(Instant::now()),
            ended: frontend.cancelled().child_token(),
            messages,
            calls: Arc::default(),
        });
        let frames = Arc::clone(&link.updates).frames();
        let updates = Arc::clone(&link.updates);
        let messages = stream::poll_fn(move |context| waiting.poll_recv(context)).map(move |it| updates.packets(it));
        let (report_end, end) = oneshot::channel();
        let links = Arc::clone(self);
        let ending = link.ended.clone().drop_guard();
        frontend.spawn("site link", async move {
            let _permit = permit;
            let _ = report_end.send(Box::pin(links.run(link, headers, incoming)).await);
        });
        let end = end.map(|end| end.unwrap_or(LinkEnd::Closed)).shared();
        let packets = stream::select(messages, frames).flat_map(stream::iter).take_until(end.clone());
        Ok(packets.map(Ok).chain(stream::once(async move {
            let _ending = ending;
            Err(end.await)
        })))
    }

    fn admit_link(&self, location: &Arc<str>) -> Result<OwnedSemaphorePermit, LinkEnd> {
        let mut permits = self.link_permits.lock();
        let permits = permits.entry(Arc::clone(location)).or_insert_with(|| Arc::new(Semaphore::new(LINKS_MAX)));
        Arc::clone(permits).try_acquire_owned().map_err(|_| LinkEnd::Limit("the key has 128 links to this node"))
    }

    /// The edge location whose key a request has, by the current settings.
    fn location_of(&self, headers: &HeaderMap) -> Result<Arc<str>, LinkEnd> {
        let settings = self.devices.settings();
        if settings.is_edge() {
            return Err(LinkEnd::NotAtEdge);
        }
        let denied = |error: AuthError| LinkEnd::Denied(error.into());
        match settings.auth.request(headers, unix_now()).map_err(denied)?.identity() {
            Identity::ApiKey(name) if settings.config.edge_keys.contains_key(&**name) => Ok(Arc::clone(name)),
            Identity::Anonymous => Err(denied(AuthError::Unauthorized { needed: "the API key of an edge location" })),
            _ => Err(LinkEnd::NoEdgeKey),
        }
    }

    async fn run(
        self: Arc<Self>,
        link: Arc<Link>,
        headers: HeaderMap,
        incoming: impl Stream<Item = Received> + Unpin,
    ) -> LinkEnd {
        self.links.lock().insert(link.number, Arc::clone(&link));
        let (batches, waiting_batches) = mpsc::channel(BATCHES_MAX);
        let (calls, waiting_calls) = mpsc::channel(CALLS_MAX);
        let (activated, is_active) = oneshot::channel();
        // A batch that has begun is finished in any case. Otherwise the next link would publish it again.
        let (report_failure, failure) = oneshot::channel();
        let publishing = Arc::clone(&self).publish_batches(Arc::clone(&link), waiting_batches);
        self.node.lifecycle.frontend.spawn("site messages", async move { _ = report_failure.send(publishing.await) });
        let end = tokio::select! {
            biased;
            () = self.node.lifecycle.frontend.cancelled().cancelled() => LinkEnd::Draining,
            () = link.ended.cancelled() => LinkEnd::Closed,
            end = self.watch(&link, &headers) => end,
            end = self.read(&link, &headers, incoming, activated, &calls, &batches) => end,
            end = self.send_heartbeats(&link) => end,
            end = self.answer_calls(&link, waiting_calls) => end,
            end = self.send_news(&link, is_active) => end,
            end = failure => end.unwrap_or(LinkEnd::Closed),
        };
        link.ended.cancel();
        link.calls.fail_all();
        self.links.lock().remove(&link.number);
        end.report(&link.location, link.address);
        if link.active_since.get().is_some() {
            tracing::info!(site = &*link.location, edge = link.hello.node, cause = %end, "the link of an edge location has ended");
        }
        end
    }

    /// Checks the key and the health of a link. It never waits for the link, so that a revoked key also disconnects an
    /// edge node that does not read.
    async fn watch(&self, link: &Link, headers: &HeaderMap) -> LinkEnd {
        let mut reloads = self.node.settings.reloads();
        loop {
            let _ = tokio::time::timeout(HEARTBEAT_INTERVAL, reloads.changed()).await;
            match self.check_key(link, headers) {
                Ok(()) if link.updates.has_overflowed() => {
                    return LinkEnd::Limit("the edge node does not read its updates");
                }
                Ok(()) if link.lost_for() >= Some(SILENCE_GRACE) => return LinkEnd::Closed,
                Ok(()) => {}
                Err(end) => return end,
            }
        }
    }

    fn check_key(&self, link: &Link, headers: &HeaderMap) -> Result<(), LinkEnd> {
        let is_same_location = self.location_of(headers)? == link.location;
        is_same_location.then_some(()).ok_or(LinkEnd::Unavailable("the key has another name now"))
    }

    async fn read(
        self: &Arc<Self>,
        link: &Arc<Link>,
        headers: &HeaderMap,
        mut incoming: impl Stream<Item = Received> + Unpin,
        activated: oneshot::Sender<()>,
        calls: &mpsc::Sender<(Call, OwnedSemaphorePermit)>,
        batches: &mpsc::Sender<tickwire_edge_rules::Batch>,
    ) -> LinkEnd {
        let mut interest = Interest::new(Arc::clone(self), Arc::clone(link));
        let mut reloads = self.node.settings.reloads();
        let mut loads = self.scripts.loads();
        let mut activated = Some(activated);
        let call_bytes = Arc::new(Semaphore::new(CALL_BYTES_MAX));
        loop {
            // A revoked key also loses its topics. The link ends before these refusals are sent, so that the edge node
            // sees an outage and keeps its values.
            if interest.has_refusals()
                && let Err(end) = self.check_key(link, headers)
            {
                return end;
            }

            let message = tokio::select! {
                message = incoming.next() => message,
                () = interest.work() => continue,
                Ok(()) = reloads.changed() => { interest.check_permissions(); continue }
                Ok(()) = loads.changed() => { interest.check_permissions(); continue }
            };
            *link.heard_at.lock() = Instant::now();
            let message = match message.unwrap_or(Err(LinkEnd::Closed)) {
                Ok(Some(message)) => message,
                Ok(None) => continue,
                Err(end) => return end,
            };
            match message {
                FromEdge::Hello(_) => return LinkEnd::Malformed("a link has only one hello"),
                FromEdge::Terms(heartbeat) => {
                    link.heartbeat_interval.get_or_init(|| heartbeat.clamp(HEARTBEAT_INTERVAL, HEARTBEAT_MAX));
                }
                FromEdge::Received(bytes) => link.updates.confirm(bytes),
                FromEdge::Heartbeat(heartbeat) => {
                    link.clock.lock().note(heartbeat.sent, Instant::now());
                    // The edge node needs the round trip for the ages of its first values.
                    if link.heartbeat.lock().replace((heartbeat, Instant::now())).is_none() {
                        let _ = link.messages.try_send(FromCore::Heartbeat(self.heartbeat(link)));
                    }
                }
                FromEdge::Interest(follow, leave) => {
                    if let Some(activated) = activated.take() {
                        link.active_since.get_or_init(Instant::now);
                        let Hello { node: edge, release: version, .. } = &link.hello;
                        tracing::info!(site = &*link.location, edge, version, "an edge location is linked");
                        let _ = activated.send(());
                    }
                    if let Err(end) = interest.change(follow, &leave) {
                        return end;
                    }
                }
                FromEdge::Call(call) if !call.is_for_trades && call.body.len() > READ_BYTES_MAX => {
                    return LinkEnd::Limit("a request has more than 256 KiB of queries");
                }
                FromEdge::Call(call) => {
                    let room =
                        Arc::clone(&call_bytes).try_acquire_many_owned(call.body.len().try_into().unwrap_or(u32::MAX));
                    if room.ok().is_none_or(|room| calls.try_send((call, room)).is_err()) {
                        // The request times out at the edge node.
                        telemetry::refused("site_limit", "request of an edge location dropped", &link.location);
                    }
                }
                FromEdge::Answer(answer) => link.calls.answered(answer),
                FromEdge::Messages(batch) if batch.messages.len() > BATCH_MAX => {
                    return LinkEnd::Limit("a batch has too many messages");
                }
                FromEdge::Messages(batch) => {
                    if batches.try_send(batch).is_err() {
                        return LinkEnd::Limit("too many batches of messages are not confirmed");
                    }
                }
            }
        }
    }

    fn heartbeat(&self, link: &Link) -> CoreHeartbeat {
        let peers = &self.node.peers;
        CoreHeartbeat {
            node: peers.local().name.to_string(),
            nodes: peers.view().members().len().try_into().unwrap_or(u32::MAX),
            is_draining: self.node.lifecycle.health.is_draining(),
            echo: link.heartbeat.lock().map(|(heartbeat, arrived)| (heartbeat.sent, arrived.elapsed())),
            unix_us: Moment::now().unix_us,
        }
    }

    async fn send_heartbeats(&self, link: &Link) -> LinkEnd {
        while let Ok(room) = link.messages.reserve().await {
            let heartbeat = self.heartbeat(link);
            let news = |heartbeat: &CoreHeartbeat| (heartbeat.nodes, heartbeat.is_draining);
            let sent = news(&heartbeat);
            let sent_at = Instant::now();
            room.send(FromCore::Heartbeat(heartbeat));
            while sent_at.elapsed() < link.heartbeat_interval() && news(&self.heartbeat(link)) == sent {
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            }
        }
        LinkEnd::Closed
    }

    /// Serves the requests of an edge node. It can send only those that are registered here, and each checks the
    /// permissions of its key.
    async fn answer_calls(&self, link: &Arc<Link>, mut calls: mpsc::Receiver<(Call, OwnedSemaphorePermit)>) -> LinkEnd {
        let settings = self.node.settings.clone();
        let location = Arc::clone(&link.location);
        let may_read: MayRead = Arc::new(move |topic| may_read_ticker(&settings.load(), &location, topic));
        let mut handlers = Handlers::default();
        reads::serve(&self.node, &may_read, &mut handlers);
        self.node.disconnects.serve_log(&mut handlers);
        let CoreParts { settings, streams, lifecycle, .. } = &**self.node.core;
        Relay::serve(
            Arc::clone(link),
            settings.clone(),
            Arc::clone(streams),
            lifecycle.frontend.clone(),
            &mut handlers,
        );
        let from = NodeId::new(&format!("site {}", link.location), 0);
        let market = &self.node.market;
        let answer = |(call, room): (Call, OwnedSemaphorePermit)| {
            let may_read = Arc::clone(&may_read);
            let may_read = move |symbol: &Symbol| may_read(&symbol.ticker_topic());
            let body: BoxFuture<'_, Bytes> = match call.is_for_trades {
                true => Box::pin(market.trades_for_site(call.body.clone(), may_read)),
                false => handlers.request(&from, call.body.clone()),
            };
            async move {
                link.send(FromCore::Answer(Call { body: body.await, ..call })).await;
                drop(room);
            }
        };
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(call) = calls.recv(), if running.len() < READS_AT_ONCE => running.push(answer(call)),
                Some(()) = running.next() => {}
                else => return LinkEnd::Closed,
            }
        }
    }

    /// Sends an active link the rules, the symbols, and the users to disconnect.
    async fn send_news(&self, link: &Link, is_active: oneshot::Receiver<()>) -> LinkEnd {
        if is_active.await.is_err() {
            return LinkEnd::Closed;
        }
        let mut disconnects = self.node.disconnects.news.subscribe();
        let mut sent_until = self.node.disconnects.position();
        let mut reloads = self.node.settings.reloads();
        let mut sent = SentSoFar::default();
        let mut tick = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let position = self.node.disconnects.position();
            if disconnects.is_empty() {
                sent_until = position;
            }
            tokio::select! {
                () = &mut tick => {}
                Ok(()) = reloads.changed() => {}
                disconnect = disconnects.recv() => {
                    match disconnect {
                        Ok(disconnect) => link.tell(&disconnect).await,
                        Err(RecvError::Lagged(_)) => {
                            disconnects = disconnects.resubscribe();
                            // The edge node ignores the ones that it has already.
                            for disconnect in self.node.disconnects.news_after(sent_until) {
                                link.tell(&disconnect).await;
                            }
                            sent_until = position;
                        }
                        Err(RecvError::Closed) => return LinkEnd::Closed,
                    }
                    continue;
                }
            }
            tick.as_mut().reset(tokio::time::Instant::now() + HEARTBEAT_INTERVAL);
            self.send_changes(link, &mut sent).await;
        }
    }

    async fn send_changes(&self, link: &Link, sent: &mut SentSoFar) {
        let settings = self.devices.settings();
        let Some(key) = settings.config.edge_keys.get(&*link.location) else { return };
        let is_reloaded =
            sent.settings.replace(Arc::clone(&settings)).is_none_or(|before| !Arc::ptr_eq(&before, &settings));
        if is_reloaded {
            let message_bytes = self.devices.limits.packet_bytes;
            link.send(FromCore::Limits(SendLimits { devices: key.devices.to_vec(), message_bytes })).await;
        }
        let rules = is_reloaded
            .then(|| core_rules::encode(&CoreRules::for_key(&settings, key)))
            .filter(|rules| sent.rules.as_ref() != Some(rules));
        let is_reset = rules.is_some();
        if let Some(rules) = rules {
            (sent.rules, sent.symbols) = (Some(rules.clone()), Arc::default());
            link.send(FromCore::Rules(rules)).await;
        }
        let symbols = self.symbols();
        let before = std::mem::replace(&mut sent.symbols, Arc::clone(&symbols));
        if Arc::ptr_eq(&before, &symbols) {
            return;
        }
        let readable = |some: &BTreeSet<Symbol>, others| {
            let only_here = some.difference(others);
            only_here
                .filter(|symbol| may_read_ticker(&settings, &link.location, &symbol.ticker_topic()))
                .cloned()
                .collect()
        };
        let changes =
            SymbolChanges { is_reset, added: readable(&symbols, &before), removed: readable(&before, &symbols) };
        if changes != SymbolChanges::default() {
            link.send(FromCore::Symbols(changes)).await;
        }
    }
}
