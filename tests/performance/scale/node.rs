//! A node in virtual time: the real market and publish/subscribe code, with a simulated connection to the other nodes.
#![expect(clippy::disallowed_methods, reason = "tasks end with the simulation")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    mem::take,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tickwire_market::{Clock, Market, MarketConfig, MarketSeams, Symbol};
use tickwire_pubsub::{
    Broadcast, Lane, Member, MemberState, Members, NodeId, Part, Peers, PubSub, RequestError, SendError, Sink,
    Subscription, View,
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The start time, in 2026, in microseconds.
const START_US: i64 = 1_767_225_600_000_000;

/// A message from one node to another one.
pub(crate) struct Message {
    pub(crate) lane: Lane,
    pub(crate) kind: MessageKind,
    pub(crate) body: Bytes,
}

pub(crate) enum MessageKind {
    /// A notice of the mesh itself.
    Notice,
    Message(Part),
    /// A request of the market. Other components send none.
    Request(oneshot::Sender<Bytes>),
    Answer(oneshot::Sender<Bytes>),
}

/// The links and views of all nodes, and the messages that they have sent since the last call of [`messages`](Self::messages).
pub(crate) struct Transport {
    pub(crate) names: Vec<NodeId>,
    indices: BTreeMap<NodeId, usize>,
    links: Mutex<Vec<BTreeSet<usize>>>,
    views: Mutex<Vec<Arc<View>>>,
    /// All nodes are in one zone.
    zone: Arc<str>,
    messages: Mutex<Vec<(usize, usize, Message)>>,
    deliveries: Mutex<Vec<Delivery>>,
}

/// An update that has reached the subscribers on a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delivery {
    pub(crate) node: usize,
    pub(crate) symbol: usize,
    pub(crate) seq: u64,
}

impl Transport {
    pub(crate) fn new(nodes: usize) -> Arc<Self> {
        let names: Vec<_> = (0..nodes).map(|index| NodeId::new(&format!("node-{index:03}"), 1)).collect();
        Arc::new(Self {
            indices: names.iter().cloned().zip(0..).collect(),
            links: Mutex::new(vec![BTreeSet::new(); nodes]),
            views: Mutex::new(names.iter().map(|name| Arc::new(View::alone(name.clone()))).collect()),
            zone: "".into(),
            messages: Mutex::default(),
            deliveries: Mutex::default(),
            names,
        })
    }

    pub(crate) fn index(&self, node: &NodeId) -> usize {
        self.indices[node]
    }

    pub(crate) fn link(&self, node: usize, peer: usize, is_linked: bool) {
        let links = &mut self.links.lock().unwrap()[node];
        if is_linked {
            links.insert(peer)
        } else {
            links.remove(&peer)
        };
    }

    /// Returns whether the view has changed.
    pub(crate) fn set_view(&self, node: usize, view: &Arc<View>) -> bool {
        let last = &mut self.views.lock().unwrap()[node];
        let has_changed = last != view;
        *last = Arc::clone(view);
        has_changed
    }

    pub(crate) fn view(&self, node: usize) -> Arc<View> {
        Arc::clone(&self.views.lock().unwrap()[node])
    }

    pub(crate) fn messages(&self) -> Vec<(usize, usize, Message)> {
        take(&mut self.messages.lock().unwrap())
    }

    pub(crate) fn deliveries(&self) -> Vec<Delivery> {
        take(&mut self.deliveries.lock().unwrap())
    }

    /// Queues a message for a peer.
    pub(crate) fn push(&self, from: usize, to: usize, message: Message) -> Result<(), SendError> {
        if !self.links.lock().unwrap()[from].contains(&to) {
            return Err(SendError::Unknown);
        }
        self.messages.lock().unwrap().push((from, to, message));
        Ok(())
    }
}

/// A running node.
pub(crate) struct Node {
    pub(crate) market: Market,
    pub(crate) pubsub: PubSub,
    pub(crate) gone: CancellationToken,
    subscriptions: Vec<Subscription>,
}

impl Node {
    pub(crate) fn start(transport: &Arc<Transport>, index: usize) -> Self {
        let endpoint = Arc::new(Endpoint { index, transport: Arc::clone(transport) });
        let pubsub = PubSub::new(endpoint.clone());
        let clock = Clock::of_runtime(START_US);
        let seams = MarketSeams {
            members: endpoint.clone(),
            peers: endpoint,
            pubsub: pubsub.clone(),
            clock,
            bars: None,
            taps: Vec::new(),
            recorder: None,
        };
        let market = Market::new(MarketConfig { shards: 1, ..MarketConfig::default() }, seams);
        let gone = CancellationToken::new();
        drop(tokio::runtime::Handle::current().spawn(market.clone().run(gone.clone())));
        Self { market, pubsub, gone, subscriptions: Vec::new() }
    }

    /// Subscribes the clients of this node to some symbols.
    pub(crate) fn follow(&mut self, transport: &Arc<Transport>, index: usize, symbols: impl Iterator<Item = usize>) {
        let sink = self.pubsub.attach(Arc::new(RecordingSink { index, transport: Arc::clone(transport) }));
        let follow = |number| self.pubsub.subscribe(&symbol(number).ticker_topic(), sink);
        self.subscriptions.extend(symbols.map(follow));
    }
}

/// The symbol with this number.
pub(crate) fn symbol(number: usize) -> Symbol {
    Symbol::new(&format!("SYM{number:04}")).unwrap()
}

/// Records the deliveries to the subscribers on a node.
struct RecordingSink {
    index: usize,
    transport: Arc<Transport>,
}

impl Sink for RecordingSink {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        let deliveries = batch.iter().filter_map(|message| {
            let symbol = message.topic.as_str().strip_prefix("ticker:SYM")?.parse().ok()?;
            Some(Delivery { node: self.index, symbol, seq: message.stamp?.seq })
        });
        self.transport.deliveries.lock().unwrap().extend(deliveries);
    }
}

impl fmt::Debug for RecordingSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecordingSink({})", self.transport.names[self.index])
    }
}

/// A subscriber that ignores all messages.
#[derive(Debug)]
pub(crate) struct DiscardSink;

impl Sink for DiscardSink {
    fn deliver(&self, _: &[Arc<Broadcast>]) {}
}

/// The interface of a node to the other nodes.
struct Endpoint {
    index: usize,
    transport: Arc<Transport>,
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({})", self.transport.names[self.index])
    }
}

impl Members for Endpoint {
    fn local(&self) -> &NodeId {
        &self.transport.names[self.index]
    }

    fn view(&self) -> Arc<View> {
        self.transport.view(self.index)
    }
}

impl Peers for Endpoint {
    fn nodes(&self) -> Vec<NodeId> {
        self.transport.links.lock().unwrap()[self.index]
            .iter()
            .map(|peer| self.transport.names[*peer].clone())
            .collect()
    }

    fn send(&self, to: &NodeId, lane: Lane, part: Part, body: Bytes) -> Result<(), SendError> {
        self.transport.push(
            self.index,
            self.transport.index(to),
            Message { lane, kind: MessageKind::Message(part), body },
        )
    }

    fn request(
        &self,
        to: &NodeId,
        lane: Lane,
        _: Part,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        let (sender, answer) = oneshot::channel();
        let message = Message { lane, kind: MessageKind::Request(sender), body };
        let pushed = self.transport.push(self.index, self.transport.index(to), message);
        Box::pin(async move {
            pushed.map_err(|_| RequestError::Unreachable)?;
            let answered = tokio::time::timeout(deadline, answer).await;
            answered.map_err(|_| RequestError::Timeout)?.map_err(|_| RequestError::Unreachable)
        })
    }

    fn relay_zone(&self, node: &NodeId) -> Option<Arc<str>> {
        let view = self.transport.view(self.index);
        let can_relay = |member: &&Member| member.linked && member.state == MemberState::Ready;
        view.member(node).filter(can_relay).map(|_| Arc::clone(&self.transport.zone))
    }

    fn relay_seed(&self) -> u64 {
        self.transport.names[self.index].fingerprint()
    }

    fn relink(&self, peer: &NodeId) {
        unreachable!("the lane to {peer} is never full");
    }
}
