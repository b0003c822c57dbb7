//! A link to a peer, from the end of the handshake until it breaks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ::metrics::counter;
use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use hashbrown::HashMap;
use parking_lot::Mutex;
use prost::Message as _;
use tickwire_faults::mutated;
use tickwire_proto::mesh::v1::{Notice, Packet, Route, RouteStep, Run, Unserved};
use tickwire_pubsub::{Lane, NodeId, Part, RequestError, SendError};
use tokio::{sync::oneshot, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use crate::{
    LinkReport,
    delay::{DelayDetector, LinkMutation},
    forwarding,
    handshake::{AuthenticatedPeer, PeerStream},
    heartbeat::SilenceDetector,
    indirect,
    membership::NodeInfo,
    membership_task::Event,
    mesh::TaskContext,
    metrics,
    outbox::{Kind, Outbox, QueuedMessage},
    sending::{LinkStream, stalled},
    wire,
};

/// Requests of one peer that are served at the same time.
const REQUESTS_MAX: usize = 16_384;

/// A link to a peer. Messages of one lane arrive in the order in which they were queued.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) peer: NodeInfo,
    path: Path,
    requests: Mutex<HashMap<u64, oneshot::Sender<Result<Bytes, RequestError>>>>,
    last_request: AtomicU64,
    active_requests: AtomicU64,
    established: Instant,
    /// The latest heartbeat's round trip in microseconds; 0 while unknown.
    round_trip: AtomicU64,
    /// The delay of the latest urgent packet in milliseconds.
    delay_ms: AtomicU64,
    sent: AtomicU64,
    received: AtomicU64,
    /// Breaks the link.
    pub(crate) cancel: CancellationToken,
}

/// How messages reach the peer.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most links are direct")]
enum Path {
    /// Over two connections.
    Direct { urgent: Outbox, bulk: Outbox },
    /// Over the link to a third node. Each message contains the route.
    Indirect { through: Arc<Link>, route: Arc<Route> },
}

/// Why a link has ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkEnd {
    /// This node has ended it.
    #[error("ended by this node")]
    Local,
    /// The peer has ended it, or its process has ended.
    #[error("ended by the peer: {0}")]
    Peer(String),
    /// No heartbeat arrived in time.
    #[error("no heartbeat from the peer")]
    HeartbeatTimeout,
    /// The packets arrive so late that their prices are no longer live.
    #[error("the messages of the peer arrive more than 2 s late; check the latency and the bandwidth of the network")]
    Late,
    /// The peer did not read in time.
    #[error("the peer does not read")]
    SendTimeout,
    /// The peer has sent a message that cannot be decoded or is not allowed.
    #[error("protocol violation by the peer: {0}")]
    ProtocolViolation(String),
    /// This node panicked while it handled a message of the peer.
    #[error("this node panicked while handling a message")]
    Panic,
}

impl LinkEnd {
    /// The reason as a metric label.
    pub(crate) const fn reason(&self) -> &'static str {
        match self {
            Self::Local => "here",
            Self::Peer(_) => "peer",
            Self::HeartbeatTimeout => "silent",
            Self::Late => "late",
            Self::SendTimeout => "stalled",
            Self::ProtocolViolation(_) => "nonsense",
            Self::Panic => "crash",
        }
    }
}

impl Link {
    fn direct(peer: NodeInfo, cancel: CancellationToken) -> Self {
        Self::new(peer, Path::Direct { urgent: Outbox::default(), bulk: Outbox::default() }, cancel)
    }

    /// A link over a third node. It ends with the link to that node.
    pub(crate) fn indirect(peer: NodeInfo, through: Arc<Self>, route: Route) -> Self {
        let cancel = through.cancel.child_token();
        Self::new(peer, Path::Indirect { through, route: Arc::new(route) }, cancel)
    }

    fn new(peer: NodeInfo, path: Path, cancel: CancellationToken) -> Self {
        Self {
            peer,
            path,
            requests: Mutex::default(),
            last_request: AtomicU64::new(0),
            active_requests: AtomicU64::new(0),
            established: Instant::now(),
            round_trip: AtomicU64::new(0),
            delay_ms: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            received: AtomicU64::new(0),
            cancel,
        }
    }

    pub(crate) const fn is_direct(&self) -> bool {
        matches!(self.path, Path::Direct { .. })
    }

    /// The queues of a stream. Those of an indirect link belong to the link to the third node.
    pub(crate) fn outbox(&self, is_bulk: bool) -> &Outbox {
        match &self.path {
            Path::Direct { bulk, .. } if is_bulk => bulk,
            Path::Direct { urgent, .. } => urgent,
            Path::Indirect { through, .. } => through.outbox(is_bulk),
        }
    }

    pub(crate) fn send(&self, lane: Lane, part: Part, body: Bytes) -> Result<(), SendError> {
        self.push(lane, QueuedMessage::new(wire::part_number(part), Kind::Message, body))
    }

    pub(crate) fn send_batch(&self, body: Bytes, updates: usize) -> Result<(), SendError> {
        let message = QueuedMessage::new(wire::part_number(Part::PubSub), Kind::Message, body);
        self.push(Lane::Publish, QueuedMessage { weight: updates, ..message })
    }

    /// Queues a notice from this node's mesh. If the notice does not fit, the link is broken, because the peer would miss a membership
    /// change.
    pub(crate) fn send_notice(&self, notice: &Notice) {
        let body = notice.encode_to_vec().into();
        if self.push(Lane::Control, QueuedMessage::new(wire::MESH_PART, Kind::Message, body)).is_err() {
            self.cancel.cancel();
        }
    }

    fn push(&self, lane: Lane, mut message: QueuedMessage) -> Result<(), SendError> {
        if let Path::Indirect { route, .. } = &self.path {
            // The queue stays open when this link ends.
            if self.cancel.is_cancelled() {
                return Err(SendError::Unknown);
            }
            message.route = Some(Arc::clone(route));
            self.sent.fetch_add(message.body.len() as u64, Ordering::Relaxed);
        }
        self.outbox(lane == Lane::Bulk).push(lane, message).inspect_err(|error| count_full(lane, *error))
    }

    /// Queues a run that another node sends to this peer.
    pub(crate) fn forward(&self, route: &Arc<Route>, run: Run) -> Result<(), SendError> {
        let Some(lane) = wire::lane(run.lane) else {
            wire::count_skipped("lane", run.messages.len());
            return Ok(());
        };
        let kind = match (run.request, run.answer) {
            (0, 0) => Kind::Message,
            (request, 0) => Kind::Request(request),
            (_, answer) if run.unserved == 0 => Kind::Answer(answer),
            (_, answer) => Kind::Unserved(answer, Unserved::try_from(run.unserved).unwrap_or(Unserved::Unknown)),
        };
        for body in run.messages {
            let message = QueuedMessage { weight: 1, part: run.part, kind, body, route: Some(Arc::clone(route)) };
            let queued = self.outbox(lane == Lane::Bulk).push_forwarded(lane, message);
            queued.inspect_err(|error| count_full(lane, *error))?;
        }
        Ok(())
    }

    /// Queues a step of an indirect link over this one. If it does not fit, this link is broken, because the other end would miss it.
    pub(crate) fn send_step(&self, route: Route, hello: Bytes) {
        let message = QueuedMessage::new(wire::MESH_PART, Kind::Message, hello);
        if self.push(Lane::Control, QueuedMessage { route: Some(Arc::new(route)), ..message }).is_err() {
            self.cancel.cancel();
        }
    }

    /// Tells the other end of an indirect link that it has ended.
    pub(crate) fn send_close(&self) {
        if let Path::Indirect { through, route } = &self.path {
            through.send_step(Route { step: RouteStep::Close.into(), ..Route::clone(route) }, Bytes::new());
        }
    }

    /// Queues a request at once. The future resolves to the answer.
    pub(crate) fn request(
        self: Arc<Self>,
        lane: Lane,
        part: u32,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        let number = self.last_request.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, answer) = oneshot::channel();
        self.requests.lock().insert(number, sender);
        let pending = PendingRequest { link: self, number };
        let queued = pending.link.push(lane, QueuedMessage::new(part, Kind::Request(number), body));
        Box::pin(async move {
            queued.map_err(|error| match error {
                SendError::Unknown => RequestError::Unreachable,
                SendError::Full => RequestError::Full,
            })?;
            let answered = tokio::time::timeout(deadline, answer).await;
            drop(pending);
            answered.map_err(|_| RequestError::Timeout)?.unwrap_or(Err(RequestError::Unreachable))
        })
    }

    /// Queues the answer to a request.
    fn answer(&self, lane: Lane, part: u32, kind: Kind, body: Bytes) {
        // This fails only if the link is broken, and then the peer knows.
        let _ = self.push(lane, QueuedMessage::new(part, kind, body));
    }

    /// How much longer than usual the peer's messages are on their way. Of an indirect link, only the last step is known.
    pub(crate) fn delay(&self) -> Duration {
        match &self.path {
            _ if mutated(LinkMutation::LinkDelayUntold) => Duration::ZERO,
            Path::Direct { .. } => Duration::from_millis(self.delay_ms.load(Ordering::Relaxed)),
            Path::Indirect { through, .. } => through.delay(),
        }
    }

    /// The number of queued messages in a lane.
    pub(crate) fn depth(&self, lane: Lane) -> usize {
        self.outbox(lane == Lane::Bulk).depth(lane)
    }

    /// Releases memory that the queues needed for a burst.
    pub(crate) fn trim(&self) {
        [false, true].iter().for_each(|is_bulk| self.outbox(*is_bulk).trim());
    }

    pub(crate) fn report(&self) -> LinkReport {
        let round_trip = self.round_trip.load(Ordering::Relaxed);
        let through = match &self.path {
            Path::Direct { .. } => None,
            Path::Indirect { through, .. } => Some(through.peer.node.clone()),
        };
        LinkReport {
            through,
            up: self.established.elapsed(),
            round_trip: (round_trip > 0).then(|| Duration::from_micros(round_trip)),
            sent_bytes: self.sent.load(Ordering::Relaxed),
            received_bytes: self.received.load(Ordering::Relaxed),
        }
    }

    /// Refuses new messages and fails all requests without an answer.
    pub(crate) fn close(&self) {
        self.cancel.cancel();
        if let Path::Direct { urgent, bulk } = &self.path {
            urgent.close();
            bulk.close();
        }
        self.requests.lock().clear();
    }

    pub(crate) fn count_sent(&self, packet: &Packet) {
        let bytes: usize = packet.runs.iter().flat_map(|run| &run.messages).map(Bytes::len).sum();
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn elapsed_us(&self) -> u64 {
        u64::try_from(self.established.elapsed().as_micros()).unwrap_or(u64::MAX).max(1)
    }
}

fn count_full(lane: Lane, error: SendError) {
    if error == SendError::Full {
        counter!(metrics::FULL, "lane" => lane.as_str()).increment(1);
    }
}

/// Removes a request when its caller no longer waits for the answer.
struct PendingRequest {
    link: Arc<Link>,
    number: u64,
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.link.requests.lock().remove(&self.number);
    }
}

/// Runs a link until it breaks. The rest of the node learns about the link before the first message arrives, and about its end after the
/// last one.
pub(crate) async fn run(
    context: &TaskContext,
    peer: AuthenticatedPeer,
    urgent: PeerStream,
    bulk: PeerStream,
) -> LinkEnd {
    let link = Arc::new(Link::direct(peer.info, context.cancel.child_token()));
    let (ready, is_ready) = oneshot::channel();
    if context.events.send(Event::LinkUp { link: Arc::clone(&link), ready }).await.is_err() || is_ready.await.is_err() {
        return LinkEnd::Local;
    }
    let mut tasks = JoinSet::new();
    let mut connections = Vec::new();
    let started = context.mesh.started;
    for (stream, is_bulk) in [(urgent, false), (bulk, true)] {
        let PeerStream { incoming, outgoing, connection } = stream;
        connections.push(connection);
        if !outgoing.continue_with(LinkStream { link: Arc::clone(&link), is_bulk, started }) {
            tasks.spawn(async { LinkEnd::Peer("the connection is closed".to_owned()) });
        }
        tasks.spawn(Reader { context: context.clone(), link: Arc::clone(&link), is_bulk }.run(incoming));
    }
    let end = tokio::select! {
        biased;
        () = context.cancel.cancelled() => LinkEnd::Local,
        Some(end) = tasks.join_next() => end.unwrap_or(LinkEnd::Panic),
        () = link.cancel.cancelled() => LinkEnd::Local,
        () = stalled([link.outbox(false), link.outbox(true)]) => LinkEnd::SendTimeout,
    };
    link.close();
    tasks.shutdown().await;
    drop(connections);
    // This fails only if the membership task has ended, and then nothing needs to know.
    let _ = context.events.send(Event::LinkDown { link, end: end.clone() }).await;
    end
}

/// Receives the messages of one stream.
struct Reader {
    context: TaskContext,
    link: Arc<Link>,
    is_bulk: bool,
}

impl Reader {
    async fn run(self, mut incoming: Streaming<Packet>) -> LinkEnd {
        let mut silence = SilenceDetector::default();
        let mut delay = DelayDetector::default();
        let mut began = Instant::now();
        let mut timer = std::pin::pin!(tokio::time::sleep_until(began + silence.wait()));
        loop {
            let due = began + silence.wait();
            // The timer may fire too early, because it costs less than one that follows each packet.
            if timer.is_elapsed() || timer.deadline() > due {
                timer.as_mut().reset(due);
            }
            let received = tokio::select! {
                biased;
                received = incoming.message() => Some(received),
                () = &mut timer => None,
                () = tokio::task::yield_now(), if delay.watches_for_wait() => {
                    delay.began_waiting(self.link.elapsed_us());
                    continue;
                }
            };
            match received {
                None if timer.deadline() < due => continue,
                None if silence.waited(began.elapsed()) => return LinkEnd::HeartbeatTimeout,
                None if delay.is_too_late(self.link.elapsed_us()) => return LinkEnd::Late,
                None => {}
                Some(Err(status)) => return LinkEnd::Peer(status.message().to_owned()),
                Some(Ok(None)) => return LinkEnd::Peer("the peer has closed the connection".to_owned()),
                Some(Ok(Some(packet))) => {
                    silence.heard(&packet);
                    if !self.is_bulk && self.is_too_late(&mut delay, &packet) {
                        return LinkEnd::Late;
                    }
                    if let Err(end) = self.receive(packet).await {
                        return end;
                    }
                }
            }
            began = Instant::now();
        }
    }

    /// Notes the delay of a packet, and returns whether the link must end.
    fn is_too_late(&self, detector: &mut DelayDetector, packet: &Packet) -> bool {
        let now_us = self.link.elapsed_us();
        let delay = detector.heard(packet, now_us);
        self.link.delay_ms.store(delay.as_millis().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        detector.is_too_late(now_us)
    }

    async fn receive(&self, packet: Packet) -> Result<(), LinkEnd> {
        if packet.ping > 0 {
            self.link.outbox(self.is_bulk).pong(packet.ping);
        }
        if packet.pong > 0 && !self.is_bulk {
            let round_trip = self.link.elapsed_us().saturating_sub(packet.pong).max(1);
            self.link.round_trip.store(round_trip, Ordering::Relaxed);
        }
        for run in packet.runs {
            let bytes: usize = run.messages.iter().map(Bytes::len).sum();
            self.link.received.fetch_add(bytes as u64, Ordering::Relaxed);
            self.receive_run(run).await?;
        }
        Ok(())
    }

    async fn receive_run(&self, mut run: Run) -> Result<(), LinkEnd> {
        match run.route.take() {
            None => self.deliver(&self.link, run).await,
            Some(route) => self.receive_routed(route, run).await,
        }
    }

    /// Takes a run of an indirect link, or forwards it if this is the third node.
    async fn receive_routed(&self, route: Route, mut run: Run) -> Result<(), LinkEnd> {
        let (Some(origin), Some(target)) = (&route.origin, &route.target) else { return Ok(()) };
        let mesh = &self.context.mesh;
        if wire::read_node(target) != mesh.config.node {
            forwarding::forward(mesh, &self.link, route, run);
            return Ok(());
        }
        let origin = wire::read_node(origin);
        if route.step() != RouteStep::Unspecified {
            let hello = run.messages.pop().unwrap_or_default();
            indirect::handle_step(&self.context, &self.link, &route, &origin, hello);
            return Ok(());
        }
        // Messages of a link that has ended are lost with it.
        let Some(session) = mesh.sessions.find(&origin, route.session) else { return Ok(()) };
        let Some(_delivery) = session.begin_delivery().await else { return Ok(()) };
        let delivered = self.deliver(&session.link, run).await;
        if let Err(LinkEnd::ProtocolViolation(cause)) = delivered {
            tracing::error!(peer = %session.link, cause, "indirect link ended: protocol violation by the peer");
            session.link.cancel.cancel();
            return Ok(());
        }
        delivered
    }

    /// Passes a run to the part of this node that it is for. `link` is the one of the node that sent it.
    async fn deliver(&self, link: &Arc<Link>, run: Run) -> Result<(), LinkEnd> {
        if run.answer > 0 {
            complete_request(link, run);
            return Ok(());
        }
        if run.part == wire::MESH_PART {
            return self.receive_notices(link, run).await;
        }
        let Some(lane) = wire::lane(run.lane) else {
            wire::count_skipped("lane", run.messages.len());
            return Ok(());
        };
        let peer = &link.peer.node;
        match wire::part(run.part) {
            Some(part) if run.request > 0 => self.serve_request(link, lane, part, run),
            Some(part) => {
                let taken = self.context.inbound.messages(peer, lane, part, &run.messages);
                taken.map_err(|violation| LinkEnd::ProtocolViolation(violation.to_string()))?;
            }
            None => {
                wire::count_skipped("part", run.messages.len());
                if run.request > 0 {
                    link.answer(lane, run.part, Kind::Unserved(run.request, Unserved::Unknown), Bytes::new());
                }
            }
        }
        Ok(())
    }

    fn serve_request(&self, link: &Arc<Link>, lane: Lane, part: Part, mut run: Run) {
        let (number, part_number) = (run.request, run.part);
        if link.active_requests.load(Ordering::Relaxed) >= REQUESTS_MAX as u64 {
            return link.answer(lane, part_number, Kind::Unserved(number, Unserved::Busy), Bytes::new());
        }
        let body = run.messages.pop().unwrap_or_default();
        let mut answer = self.context.inbound.request(&link.peer.node, lane, part, body);
        // The market has done its work by now. Its answer needs no task, and shares a packet with the updates of forwarded quotes.
        if part == Part::Market
            && let Some(body) = (&mut answer).now_or_never()
        {
            return link.answer(lane, part_number, Kind::Answer(number), body);
        }
        link.active_requests.fetch_add(1, Ordering::Relaxed);
        let link = Arc::clone(link);
        // The request is served to its end even if the link breaks, because it may be half done.
        self.context.tasks.spawn(self.context.cancel.clone().run_until_cancelled_owned(async move {
            let served = ServedRequest(link);
            let body = answer.await;
            served.0.answer(lane, part_number, Kind::Answer(number), body);
        }));
    }

    async fn receive_notices(&self, link: &Link, run: Run) -> Result<(), LinkEnd> {
        for message in run.messages {
            let notice = Notice::decode(message).map_err(|error| LinkEnd::ProtocolViolation(error.to_string()))?;
            let event = Event::Notice { from: link.peer.node.clone(), notice };
            if self.context.events.send(event).await.is_err() {
                return Err(LinkEnd::Local);
            }
        }
        if run.request > 0 {
            link.answer(Lane::Control, wire::MESH_PART, Kind::Answer(run.request), Bytes::new());
        }
        Ok(())
    }
}

/// Passes an answer to the caller.
fn complete_request(link: &Link, mut run: Run) {
    // The caller may have given up.
    let Some(waiting) = link.requests.lock().remove(&run.answer) else { return };
    let answer = match run.unserved() {
        _ if run.unserved == 0 => Ok(run.messages.pop().unwrap_or_default()),
        Unserved::Busy => Err(RequestError::Full),
        Unserved::Unspecified | Unserved::Unknown => Err(RequestError::Unreachable),
    };
    let _ = waiting.send(answer);
}

/// Counts as an active request until it is dropped.
struct ServedRequest(Arc<Link>);

impl Drop for ServedRequest {
    fn drop(&mut self) {
        self.0.active_requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The peer's name and address, for the log.
impl std::fmt::Display for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let NodeId { name, .. } = &self.peer.node;
        match &self.path {
            Path::Direct { .. } => write!(f, "{name} at {}", self.peer.address),
            Path::Indirect { through, .. } => write!(f, "{name} through {}", through.peer.node),
        }
    }
}
