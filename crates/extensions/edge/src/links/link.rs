//! One link of an edge node at the core.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    pin::pin,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, Stream, StreamExt as _,
    future::{BoxFuture, OptionFuture},
    stream,
    stream::FuturesUnordered,
};
use http::HeaderMap;
use parking_lot::Mutex;
use tickwire_access::{gate::Denied, settings::ActiveSettings};
use tickwire_auth::{AuthError, Identity, unix_now};
use tickwire_edge_rules::{
    Call, CoreHeartbeat, CorePacket, FromCore, FromSite, HEARTBEAT_INTERVAL, HEARTBEAT_MAX, Hello, PeerClock, Rules,
    SendLimits, SiteHeartbeat, SiteNotice, SymbolChanges, silence_max,
};
use tickwire_market::{Moment, OlderEdge, Symbol};
use tickwire_node::CoreParts;
use tickwire_pubsub::{
    NodeId,
    requests::{Handlers, Request, decode_answer, encode_request},
};
use tickwire_runtime::telemetry;
use tickwire_topics::quotes::MayRead;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast::error::RecvError, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    SiteLinks,
    interest::Interest,
    may_read_ticker,
    messages::BATCH_MAX,
    updates::{ToSite, Updates},
};
use crate::{
    calls::{CALLS_MAX, Calls, unanswered},
    relay::Relay,
};

/// The core keeps a silent link for this much longer than its edge node does.
const SILENCE_GRACE: Duration = Duration::from_secs(25);

const HELLO_TIMEOUT: Duration = Duration::from_secs(30);

/// The links of one key to this node. An edge node has one, and some more for a moment after a cut.
const LINKS_MAX: usize = 128;

/// The messages that wait for the line, besides updates. Their senders wait for room.
const MESSAGES_MAX: usize = 16;

/// An edge node has at most four batches under way.
const BATCHES_MAX: usize = 16;

/// The requests of a site that are answered at the same time. The others wait.
const READS_AT_ONCE: usize = 16;

/// The size of all requests of a link that wait for their answers.
const CALL_BYTES_MAX: usize = 8 << 20;

/// The size of a request for bars or statistics. It has up to 500 queries, which are counted only after all have taken memory.
const READ_BYTES_MAX: usize = 256 << 10;

/// The longest name or version of an edge node.
const NAME_CHARS_MAX: usize = 128;

/// A packet of the edge node.
#[derive(Debug)]
pub(crate) enum Arrival {
    Message(FromSite),
    /// The hello of an edge node that cannot read zero and negative prices.
    OlderHello(FromSite),
    Notice(SiteNotice),
    /// Only a sign of life.
    Part,
}

type Received = Result<Arrival, LinkEnd>;

/// Why a link is refused or ends.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LinkEnd {
    #[error(transparent)]
    Denied(Denied),
    #[error("the key of an edge node needs scopes = [\"edge\"] in the core cluster's [[auth.key]]")]
    NoSite,
    #[error("this node is an edge node itself; name the core cluster in edge.core")]
    NotAtEdge,
    #[error("the core cluster has zero or negative prices, which need version 0.7.0; upgrade the edge node")]
    TooOld,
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
            Self::NoSite => "forbidden",
            Self::NotAtEdge => "not_at_edge",
            Self::TooOld => "signed_unsupported",
            Self::Draining => "draining",
            Self::Malformed(_) => "malformed",
            Self::Limit(_) => "site_limit",
            Self::Unavailable(_) => "busy",
            Self::Closed => "site_closed",
        }
    }

    fn report(&self, site: &str, address: Option<IpAddr>) {
        if !matches!(self, Self::Closed | Self::Draining) {
            let cause = format_args!("{site:?} at {}: {self}", address.map(|it| it.to_string()).unwrap_or_default());
            telemetry::refused(self.code(), "link of an edge location refused or ended", &cause);
        }
    }
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(super) number: u32,
    /// The name of the key.
    pub(crate) site: Arc<str>,
    pub(super) address: Option<IpAddr>,
    pub(crate) hello: Hello,
    pub(super) opened_at: Instant,
    /// Since when it carries updates. The second uplink of an edge node does not.
    pub(super) active_since: OnceLock<Instant>,
    /// The last heartbeat, and when it arrived.
    pub(super) heartbeat: Mutex<Option<(SiteHeartbeat, Instant)>>,
    /// The clock in the heartbeats.
    pub(super) clock: Mutex<PeerClock>,
    /// Not set by an edge node of version 0.4.0.
    heartbeat_interval: OnceLock<Duration>,
    heard_at: Mutex<Instant>,
    pub(super) updates: Arc<Updates>,
    pub(crate) ended: CancellationToken,
    pub(super) messages: mpsc::Sender<ToSite>,
    calls: Arc<Calls>,
}

impl Link {
    fn heartbeat_interval(&self) -> Duration {
        self.heartbeat_interval.get().copied().unwrap_or(HEARTBEAT_INTERVAL)
    }

    /// For how long the edge node must have given this link up.
    fn lost_for(&self) -> Option<Duration> {
        self.heard_at.lock().elapsed().checked_sub(silence_max(self.heartbeat_interval()))
    }

    pub(super) fn is_silent(&self) -> bool {
        self.lost_for().is_some()
    }

    fn take_notice(&self, notice: SiteNotice) {
        match notice {
            SiteNotice::Terms(heartbeat) => {
                self.heartbeat_interval.get_or_init(|| heartbeat.clamp(HEARTBEAT_INTERVAL, HEARTBEAT_MAX));
                self.updates.sender.lock().expect_confirmations();
            }
            SiteNotice::Received(bytes) => self.updates.confirm(bytes),
        }
    }

    /// Waits for room. A link that has ended drops the message.
    pub(super) async fn send(&self, message: impl Into<ToSite>) {
        let _ = self.messages.send(message.into()).await;
    }

    /// Sends a request that needs no answer.
    pub(crate) async fn tell<R: Request<Answer = ()> + Sync>(&self, request: &R) {
        self.send(FromCore::Call(unanswered(request))).await;
    }

    /// Asks the edge node. `None` without an answer.
    pub(super) async fn ask<R: Request>(&self, request: &R, deadline: Duration) -> Option<R::Answer> {
        let room = tokio::time::timeout(deadline, self.messages.reserve()).await.ok()?.ok()?;
        let answer = self.calls.ask(deadline, |number| {
            room.send(FromCore::Call(Call { number, is_for_trades: false, body: encode_request(request) }).into());
            true
        });
        decode_answer::<R>(answer.await.ok()?)
    }
}

/// What an active link has been told.
#[derive(Default)]
struct Told {
    settings: Option<Arc<ActiveSettings>>,
    rules: Option<Rules>,
    symbols: Arc<BTreeSet<Symbol>>,
}

impl SiteLinks {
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
        let site = self.site_of(&headers).inspect_err(|end| end.report("", address))?;
        let health = &self.node.lifecycle.health;
        if !health.is_started() || health.is_draining() {
            return Err(LinkEnd::Draining);
        }
        if !self.node.formation.is_formed() {
            return Err(LinkEnd::Unavailable("the node waits for the other nodes of the core cluster"))
                .inspect_err(|end| end.report(&site, address));
        }
        let permit = self.admit_link(&site).inspect_err(|end| end.report(&site, address))?;
        let frontend = &self.node.lifecycle.frontend;
        let first =
            frontend.cancelled().run_until_cancelled(tokio::time::timeout(HELLO_TIMEOUT, incoming.next())).await;
        let is_older = matches!(first, Some(Ok(Some(Ok(Arrival::OlderHello(_))))));
        let Some(Ok(Some(Ok(
            Arrival::Message(FromSite::Hello(mut hello)) | Arrival::OlderHello(FromSite::Hello(mut hello)),
        )))) = first
        else {
            return Err(LinkEnd::Malformed("the first message must be a hello"))
                .inspect_err(|end| end.report(&site, address));
        };
        for text in [&mut hello.node, &mut hello.release] {
            *text = telemetry::printable(&text.chars().take(NAME_CHARS_MAX).collect::<String>());
        }
        let older = is_older.then(|| self.node.market.admit_older_edge(&hello.node).ok_or(LinkEnd::TooOld));
        let older = older.transpose().inspect_err(|end| end.report(&site, address))?;

        let (messages, mut waiting) = mpsc::channel(MESSAGES_MAX);
        let link = Arc::new(Link {
            number: self.last_link.fetch_add(1, Relaxed),
            site,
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
        let (links, ending) = (Arc::clone(self), link.ended.clone().drop_guard());
        frontend.spawn("site link", async move {
            let _permit = permit;
            let _ = report_end.send(Box::pin(links.run(link, headers, incoming, older)).await);
        });
        let end = end.map(|end| end.unwrap_or(LinkEnd::Closed)).shared();
        let packets = stream::select(messages, frames).flat_map(stream::iter).take_until(end.clone());
        Ok(packets.map(Ok).chain(stream::once(async move {
            let _ending = ending;
            Err(end.await)
        })))
    }

    fn admit_link(&self, site: &Arc<str>) -> Result<OwnedSemaphorePermit, LinkEnd> {
        let mut permits = self.link_permits.lock();
        let permits = permits.entry(Arc::clone(site)).or_insert_with(|| Arc::new(Semaphore::new(LINKS_MAX)));
        Arc::clone(permits).try_acquire_owned().map_err(|_| LinkEnd::Limit("the key has 128 links to this node"))
    }

    /// The name of the site whose key a request has, by the present settings.
    fn site_of(&self, headers: &HeaderMap) -> Result<Arc<str>, LinkEnd> {
        let settings = self.devices.settings();
        if settings.is_edge() {
            return Err(LinkEnd::NotAtEdge);
        }
        let denied = |error: AuthError| LinkEnd::Denied(error.into());
        match settings.auth.request(headers, unix_now()).map_err(denied)?.identity() {
            Identity::ApiKey(name) if settings.extra.site_keys.contains_key(&**name) => Ok(Arc::clone(name)),
            Identity::Anonymous => Err(denied(AuthError::Unauthorized { needed: "the API key of an edge location" })),
            _ => Err(LinkEnd::NoSite),
        }
    }

    async fn run(
        self: Arc<Self>,
        link: Arc<Link>,
        headers: HeaderMap,
        incoming: impl Stream<Item = Received> + Unpin,
        older: Option<OlderEdge>,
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
            Some(()) = OptionFuture::from(older.as_ref().map(OlderEdge::excluded)) => LinkEnd::TooOld,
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
        end.report(&link.site, link.address);
        if link.active_since.get().is_some() {
            tracing::info!(site = &*link.site, edge = link.hello.node, cause = %end, "the link of an edge location has ended");
        }
        end
    }

    /// Never waits for the line, so that a withdrawn key ends the link of a site that does not read.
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
        let is_same_site = self.site_of(headers)? == link.site;
        is_same_site.then_some(()).ok_or(LinkEnd::Unavailable("the key has another name now"))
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
        let mut rounds = self.logic.rounds();
        let mut activated = Some(activated);
        let call_bytes = Arc::new(Semaphore::new(CALL_BYTES_MAX));
        loop {
            // A withdrawn key also loses its topics. The site must see an outage, in which it keeps their values.
            if interest.has_refusals()
                && let Err(end) = self.check_key(link, headers)
            {
                return end;
            }

            let message = tokio::select! {
                message = incoming.next() => message,
                () = interest.work() => continue,
                Ok(()) = reloads.changed() => { interest.check_rights(); continue }
                Ok(()) = rounds.changed() => { interest.check_rights(); continue }
            };
            *link.heard_at.lock() = Instant::now();
            let message = match message.unwrap_or(Err(LinkEnd::Closed)) {
                Ok(Arrival::Message(message) | Arrival::OlderHello(message)) => message,
                Ok(Arrival::Notice(notice)) => {
                    link.take_notice(notice);
                    continue;
                }
                Ok(Arrival::Part) => continue,
                Err(end) => return end,
            };
            match message {
                FromSite::Hello(_) => return LinkEnd::Malformed("a link has only one hello"),
                FromSite::Heartbeat(heartbeat) => {
                    link.clock.lock().note(heartbeat.sent, Instant::now());
                    // The edge node needs the round trip for the ages of its first values.
                    if link.heartbeat.lock().replace((heartbeat, Instant::now())).is_none() {
                        let _ = link.messages.try_send(FromCore::Heartbeat(self.heartbeat(link)).into());
                    }
                }
                FromSite::Interest(follow, leave) => {
                    if let Some(activated) = activated.take() {
                        link.active_since.get_or_init(Instant::now);
                        let Hello { node: edge, release: version, .. } = &link.hello;
                        tracing::info!(site = &*link.site, edge, version, "an edge location is linked");
                        let _ = activated.send(());
                    }
                    if let Err(end) = interest.change(follow, &leave) {
                        return end;
                    }
                }
                FromSite::Call(call) if !call.is_for_trades && call.body.len() > READ_BYTES_MAX => {
                    return LinkEnd::Limit("a request has more than 256 KiB of queries");
                }
                FromSite::Call(call) => {
                    let room =
                        Arc::clone(&call_bytes).try_acquire_many_owned(call.body.len().try_into().unwrap_or(u32::MAX));
                    if room.ok().is_none_or(|room| calls.try_send((call, room)).is_err()) {
                        // The request runs into its deadline at the site.
                        telemetry::refused("site_limit", "request of an edge location dropped", &link.site);
                    }
                }
                FromSite::Answer(answer) => link.calls.answered(answer),
                FromSite::Messages(batch) if batch.messages.len() > BATCH_MAX => {
                    return LinkEnd::Limit("a batch has too many messages");
                }
                FromSite::Messages(batch) => {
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
            let told = news(&heartbeat);
            let sent_at = Instant::now();
            room.send(FromCore::Heartbeat(heartbeat).into());
            while sent_at.elapsed() < link.heartbeat_interval() && news(&self.heartbeat(link)) == told {
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            }
        }
        LinkEnd::Closed
    }

    /// The only requests of the mesh that a site can send. Each checks its key.
    async fn answer_calls(&self, link: &Arc<Link>, mut calls: mpsc::Receiver<(Call, OwnedSemaphorePermit)>) -> LinkEnd {
        let (settings, site) = (self.node.settings.clone(), Arc::clone(&link.site));
        let may_read: MayRead = Arc::new(move |topic| may_read_ticker(&settings.load(), &site, topic));
        let mut handlers = Handlers::default();
        self.node.bars.quotes.serve_site(Arc::clone(&may_read), &mut handlers);
        self.node.bars.serve_site(Arc::clone(&may_read), &mut handlers);
        self.node.derived_source.serve_site(Arc::clone(&may_read), &mut handlers);
        self.node.rows.serve_site(Arc::clone(&may_read), &mut handlers);
        self.node.disconnects.serve_log(&mut handlers);
        let CoreParts { settings, streams, lifecycle, .. } = &**self.node.core;
        Relay::serve(
            Arc::clone(link),
            settings.clone(),
            Arc::clone(streams),
            lifecycle.frontend.clone(),
            &mut handlers,
        );
        let from = NodeId::new(&format!("site {}", link.site), 0);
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
        let mut told = Told::default();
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
                            // The site ignores the ones that it has already.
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
            self.send_changes(link, &mut told).await;
        }
    }

    async fn send_changes(&self, link: &Link, told: &mut Told) {
        let settings = self.devices.settings();
        let Some(key) = settings.extra.site_keys.get(&*link.site) else { return };
        let is_reloaded =
            told.settings.replace(Arc::clone(&settings)).is_none_or(|before| !Arc::ptr_eq(&before, &settings));
        if is_reloaded {
            let message_bytes = self.devices.limits.packet_bytes;
            link.send(ToSite::Limits(SendLimits { devices: key.devices.to_vec(), message_bytes })).await;
        }
        let rules =
            is_reloaded.then(|| settings.rules_for(key).encode()).filter(|rules| told.rules.as_ref() != Some(rules));
        let is_reset = rules.is_some();
        if let Some(rules) = rules {
            (told.rules, told.symbols) = (Some(rules.clone()), Arc::default());
            link.send(FromCore::Rules(rules)).await;
        }
        let symbols = self.symbols();
        let before = std::mem::replace(&mut told.symbols, Arc::clone(&symbols));
        if Arc::ptr_eq(&before, &symbols) {
            return;
        }
        let readable = |some: &BTreeSet<Symbol>, others| {
            let only_here = some.difference(others);
            only_here.filter(|symbol| may_read_ticker(&settings, &link.site, &symbol.ticker_topic())).cloned().collect()
        };
        let changes =
            SymbolChanges { is_reset, added: readable(&symbols, &before), removed: readable(&before, &symbols) };
        if changes != SymbolChanges::default() {
            link.send(FromCore::Symbols(changes)).await;
        }
    }
}
