//! A link to a peer, from the end of the handshake until it breaks.

mod reader;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ::metrics::counter;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hashbrown::HashMap;
use parking_lot::Mutex;
use prost::Message as _;
use tickwire_faults::mutated;
use tickwire_proto::mesh::v1::{Notice, Packet, Route, RouteStep, Run, Unserved};
use tickwire_pubsub::{Lane, NodeId, Part, RequestError, SendError};
use tokio::{sync::oneshot, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    LinkReport,
    delay::LinkMutation,
    encryption::Protection,
    handshake::{AuthenticatedPeer, PeerStream},
    last_release::clear_links,
    membership::NodeInfo,
    membership_task::Event,
    mesh::TaskContext,
    metrics,
    outbox::{Kind, Outbox, QueuedMessage},
    sending::{LinkStream, stalled},
    wire,
};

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
    Direct { urgent: Outbox, bulk: Outbox, protection: Protection },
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
    /// The same, although one of the nodes may be merely overloaded.
    #[error("the prices of the peer arrive too late for market.stale_after; check the load of both nodes")]
    Overdue,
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
            Self::Late | Self::Overdue => "late",
            Self::SendTimeout => "stalled",
            Self::ProtocolViolation(_) => "nonsense",
            Self::Panic => "crash",
        }
    }
}

impl Link {
    fn direct(peer: NodeInfo, protection: Protection, cancel: CancellationToken) -> Self {
        Self::new(peer, Path::Direct { urgent: Outbox::default(), bulk: Outbox::default(), protection }, cancel)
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

    /// What protects the messages when they leave this node.
    pub(crate) fn protection(&self) -> Protection {
        match &self.path {
            Path::Direct { protection, .. } => *protection,
            Path::Indirect { through, .. } => through.protection(),
        }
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
        self.push(Lane::Publish, QueuedMessage { weight: updates, is_batch: true, ..message })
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
            let message = QueuedMessage { route: Some(Arc::clone(route)), ..QueuedMessage::new(run.part, kind, body) };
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
            is_encrypted: clear_links::is_encrypted_all_the_way(self.protection(), &self.peer),
            up: self.established.elapsed(),
            round_trip: (round_trip > 0).then(|| Duration::from_micros(round_trip)),
            sent_bytes: self.sent.load(Ordering::Relaxed),
            received_bytes: self.received.load(Ordering::Relaxed),
        }
    }

    /// Refuses new messages and fails all requests without an answer.
    pub(crate) fn close(&self) {
        self.cancel.cancel();
        if let Path::Direct { urgent, bulk, .. } = &self.path {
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
    let link = Arc::new(Link::direct(peer.info, urgent.protection, context.cancel.child_token()));
    let (ready, is_ready) = oneshot::channel();
    if context.events.send(Event::LinkUp { link: Arc::clone(&link), ready }).await.is_err() || is_ready.await.is_err() {
        return LinkEnd::Local;
    }
    let mut tasks = JoinSet::new();
    let mut connections = Vec::new();
    let started = context.mesh.started;
    for (stream, is_bulk) in [(urgent, false), (bulk, true)] {
        let PeerStream { incoming, outgoing, connection, .. } = stream;
        connections.push(connection);
        let lag = Arc::clone(&context.mesh.lag);
        if !outgoing.continue_with(LinkStream { link: Arc::clone(&link), is_bulk, started, lag }) {
            tasks.spawn(async { LinkEnd::Peer("the connection is closed".to_owned()) });
        }
        reader::spawn(context, &link, is_bulk, incoming, &mut tasks);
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
