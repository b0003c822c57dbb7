//! The links of one node, on top of the simulated network. As on real links, an answer follows the earlier messages of its lane. A node that does
//! not run notices nothing, so it wakes up with its old view.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Weak},
    task::{Poll, Waker},
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tickwire_pubsub::{
    Inbound, Lane, Member, MemberState, Members, NodeId, Part, Peers, ProtocolViolation, PubSub, RequestError,
    SendError, View, requests::Handlers, testing::Endpoint,
};
use tokio::sync::oneshot;

/// The parts under which requests and answers travel as messages.
const REQUEST: Part = Part::Server;
const ANSWER: Part = Part::Market;

enum Arrival {
    Linked(NodeId),
    Unlinked(NodeId),
    View(Arc<View>),
    Message(NodeId, Lane, Part, Bytes),
}

/// The side of a node that faces the network.
pub(super) struct Links {
    id: NodeId,
    endpoint: Arc<Endpoint>,
    /// Whether rooms without a history send through relays, as in large clusters.
    has_relays: bool,
    state: Mutex<LinkState>,
    /// Each answer that is still in memory holds a reference.
    answers: Arc<()>,
}

struct LinkState {
    view: Arc<View>,
    peers: BTreeSet<NodeId>,
    full_lanes: BTreeSet<Lane>,
    requests: BTreeMap<u64, (NodeId, oneshot::Sender<Bytes>)>,
    last_request: u64,
    is_frozen: bool,
    frozen_tasks: Vec<Waker>,
    /// What has arrived since the node stopped reading. `None` while it reads.
    unread: Option<VecDeque<Arrival>>,
}

struct CountedAnswer {
    bytes: Bytes,
    _count: Arc<()>,
}

impl AsRef<[u8]> for CountedAnswer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Links {
    pub(super) fn new(id: &NodeId, endpoint: Arc<Endpoint>, has_relays: bool) -> Arc<Self> {
        let member = Member { node: id.clone(), state: MemberState::Joining, zone: "".into(), linked: true };
        let state = LinkState {
            view: Arc::new(View::new(id.clone(), vec![member])),
            peers: BTreeSet::new(),
            full_lanes: BTreeSet::new(),
            requests: BTreeMap::new(),
            last_request: 0,
            is_frozen: false,
            frozen_tasks: Vec::new(),
            unread: None,
        };
        Arc::new(Self { id: id.clone(), endpoint, has_relays, state: Mutex::new(state), answers: Arc::new(()) })
    }

    /// Runs a future only while the node runs.
    pub(super) async fn on_node<T>(self: Arc<Self>, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| {
            let mut state = self.state.lock();
            if state.is_frozen {
                state.frozen_tasks.push(context.waker().clone());
                return Poll::Pending;
            }
            drop(state);
            future.as_mut().poll(context)
        })
        .await
    }

    pub(super) fn freeze(&self) {
        let mut state = self.state.lock();
        state.is_frozen = true;
        state.unread.get_or_insert_default();
    }

    /// Lets the tasks of the node continue. It does not read its links yet.
    pub(super) fn thaw(&self) {
        let mut state = self.state.lock();
        state.is_frozen = false;
        state.frozen_tasks.drain(..).for_each(Waker::wake);
    }

    pub(super) fn is_reading(&self) -> bool {
        self.state.lock().unread.is_none()
    }

    /// Makes these lanes to all other nodes refuse messages and requests. Answers always fit.
    pub(super) fn set_full(&self, lanes: &[Lane]) {
        self.state.lock().full_lanes = lanes.iter().copied().collect();
    }

    pub(super) fn answers_in_memory(&self) -> usize {
        Arc::strong_count(&self.answers) - 1
    }

    fn send_numbered(&self, to: &NodeId, lane: Lane, part: Part, number: u64, body: &[u8]) {
        // The link may be broken, and the node does not know it yet.
        let _ = self.endpoint.send(to, lane, part, [&number.to_be_bytes(), body].concat().into());
    }
}

impl LinkState {
    fn admit(&self, to: &NodeId, lane: Lane) -> Result<(), SendError> {
        if !self.peers.contains(to) {
            return Err(SendError::Unknown);
        }
        if self.full_lanes.contains(&lane) { Err(SendError::Full) } else { Ok(()) }
    }
}

impl Members for Links {
    fn local(&self) -> &NodeId {
        &self.id
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.state.lock().view)
    }
}

impl Peers for Links {
    fn nodes(&self) -> Vec<NodeId> {
        self.state.lock().peers.iter().cloned().collect()
    }

    fn send(&self, to: &NodeId, lane: Lane, part: Part, message: Bytes) -> Result<(), SendError> {
        self.state.lock().admit(to, lane)?;
        // The link may be broken, and the node does not know it yet.
        let _ = self.endpoint.send(to, lane, part, message);
        Ok(())
    }

    fn request(
        &self,
        to: &NodeId,
        lane: Lane,
        _: Part,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        let mut state = self.state.lock();
        match state.admit(to, lane) {
            Ok(()) => {}
            Err(SendError::Unknown) => return std::future::ready(Err(RequestError::Unreachable)).boxed(),
            Err(SendError::Full) => return std::future::ready(Err(RequestError::Full)).boxed(),
        }
        let (sender, answer) = oneshot::channel();
        state.last_request += 1;
        let number = state.last_request;
        state.requests.insert(number, (to.clone(), sender));
        self.send_numbered(to, lane, REQUEST, number, &request);
        let answer = async move { tokio::time::timeout(deadline, answer).await };
        answer.map(|answer| answer.map_err(|_| RequestError::Timeout)?.map_err(|_| RequestError::Unreachable)).boxed()
    }

    fn relay_zone(&self, node: &NodeId) -> Option<Arc<str>> {
        let is_ready = |member: &Member| member.linked && member.state == MemberState::Ready;
        (self.has_relays && self.view().member(node).is_some_and(is_ready)).then(|| "".into())
    }

    fn relink(&self, peer: &NodeId) {
        self.endpoint.relink(peer);
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Links").field(&self.id).finish()
    }
}

/// Passes what arrives to the parts of a node, as the server does.
pub(super) struct Reader {
    pub(super) links: Arc<Links>,
    pub(super) pubsub: PubSub,
    pub(super) handlers: Handlers,
}

impl Reader {
    /// Reads what has arrived while the node was frozen, unless it is frozen again.
    pub(super) fn resume(&self) {
        let mut state = self.links.state.lock();
        let unread = if state.is_frozen { None } else { state.unread.take() };
        drop(state);
        unread.into_iter().flatten().for_each(|arrival| self.read(arrival));
    }

    fn arrive(&self, arrival: Arrival) {
        if let Some(unread) = &mut self.links.state.lock().unread {
            return unread.push_back(arrival);
        }
        self.read(arrival);
    }

    fn read(&self, arrival: Arrival) {
        match arrival {
            Arrival::Linked(peer) => {
                self.links.state.lock().peers.insert(peer.clone());
                self.pubsub.peer_up(&peer);
                self.handlers.linked(&peer);
            }
            Arrival::Unlinked(peer) => {
                let mut state = self.links.state.lock();
                state.peers.remove(&peer);
                state.requests.retain(|_, (asked, _)| *asked != peer);
                drop(state);
                self.pubsub.peer_down(&peer);
                self.handlers.unlinked(&peer);
            }
            Arrival::View(view) => {
                self.links.state.lock().view = Arc::clone(&view);
                self.handlers.view_changed(&view);
            }
            Arrival::Message(from, lane, REQUEST, mut bytes) => {
                let number = bytes.get_u64();
                let answer = self.handlers.request(&from, bytes);
                let links = Arc::clone(&self.links);
                let reply = answer.map(move |answer| links.send_numbered(&from, lane, ANSWER, number, &answer));
                super::node::spawn(Arc::clone(&self.links).on_node(reply));
            }
            Arrival::Message(_, _, ANSWER, mut bytes) => {
                if let Some((_, asker)) = self.links.state.lock().requests.remove(&bytes.get_u64()) {
                    // The asker may have given up.
                    let _ = asker.send(Bytes::from_owner(CountedAnswer { bytes, _count: self.links.answers.clone() }));
                }
            }
            Arrival::Message(from, lane, _, bytes) => self.pubsub.receive_messages(&from, lane, &[bytes]),
        }
    }
}

/// The network must not keep a node alive that refers to it.
pub(super) struct WeakReader(pub(super) Weak<Reader>);

impl WeakReader {
    fn arrive(&self, arrival: Arrival) {
        if let Some(reader) = self.0.upgrade() {
            reader.arrive(arrival);
        }
    }
}

impl Inbound for WeakReader {
    fn linked(&self, peer: &NodeId) {
        self.arrive(Arrival::Linked(peer.clone()));
    }

    fn unlinked(&self, peer: &NodeId) {
        self.arrive(Arrival::Unlinked(peer.clone()));
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        batch.iter().for_each(|bytes| self.arrive(Arrival::Message(from.clone(), lane, part, bytes.clone())));
        Ok(())
    }

    fn request(&self, _: &NodeId, _: Lane, _: Part, _: Bytes) -> BoxFuture<'static, Bytes> {
        unreachable!("requests travel as messages")
    }

    fn view_changed(&self, view: &Arc<View>) {
        self.arrive(Arrival::View(Arc::clone(view)));
    }
}
