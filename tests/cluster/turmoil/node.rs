//! A node with its mesh, pubsub and market, connected in the same way as in the server.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use tickwire_cluster::Cluster;
use tickwire_market::{Clock, Market, MarketConfig, MarketSeams};
use tickwire_pubsub::{
    Inbound, Lane, MemberState, Members as _, NodeId, Part, Peers as _, ProtocolViolation, PubSub, View,
};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::quotes::{QuoteTracker, symbols};

/// The beginning of 2026, in microseconds.
const START_US: i64 = 1_767_225_600_000_000;

/// How long a node waits for the claims of its peers, and for its handovers.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) cluster: Cluster,
    pub(crate) pubsub: PubSub,
    pub(crate) market: Market,
    pub(crate) numbers: Mutex<NumberLog>,
    /// What the links of this node take for `market.stale_after`.
    pub(crate) stale_after: Mutex<Duration>,
    /// The longest delay of a message that a link has delivered in the lane of prices.
    pub(crate) longest_delay: Mutex<Duration>,
    /// Stops the node.
    pub(crate) end: CancellationToken,
}

/// The numbers that nodes send to each other on every lane.
#[derive(Debug, Default)]
pub(crate) struct NumberLog {
    /// The last number sent to each peer.
    pub(crate) sent: BTreeMap<(NodeId, Lane), u64>,
    /// The last number received from each peer.
    pub(crate) received: BTreeMap<(NodeId, Lane), u64>,
    /// The lanes on which nothing has arrived since their link was established.
    silent_lanes: Vec<(NodeId, Lane)>,
    /// The linked peers.
    linked: Vec<NodeId>,
    /// Rules that were broken.
    pub(crate) violations: Vec<String>,
}

impl NumberLog {
    fn link(&mut self, peer: &NodeId) {
        if self.linked.contains(peer) {
            self.violations.push(format!("{peer} is linked twice"));
        }
        self.linked.push(peer.clone());
        self.silent_lanes.extend(Lane::ALL.map(|lane| (peer.clone(), lane)));
    }

    fn unlink(&mut self, peer: &NodeId) {
        if !self.linked.contains(peer) {
            self.violations.push(format!("{peer} is unlinked without a link"));
        }
        self.linked.retain(|linked| linked != peer);
        self.silent_lanes.retain(|(linked, _)| linked != peer);
    }

    /// Numbers must arrive once and in order. They may only be lost together with their link.
    fn receive(&mut self, from: &NodeId, lane: Lane, number: u64) {
        let key = (from.clone(), lane);
        let last = self.received.get(&key).copied().unwrap_or_default();
        let is_first = self.silent_lanes.contains(&key);
        self.silent_lanes.retain(|lane| *lane != key);
        if !self.linked.contains(from) || number <= last || !is_first && number != last + 1 {
            self.violations.push(format!("{from} sent {number} after {last} on {lane:?}"));
        }
        self.received.insert(key, number);
    }
}

impl Node {
    pub(crate) fn new(cluster: Cluster) -> Arc<Self> {
        let shared = Arc::new(cluster.clone());
        let pubsub = PubSub::with_shards(shared.clone(), 2);
        let elapsed = turmoil::sim_elapsed().unwrap_or_default();
        let seams = MarketSeams {
            members: shared.clone(),
            peers: shared,
            pubsub: pubsub.clone(),
            clock: Clock::of_runtime(START_US + i64::try_from(elapsed.as_micros()).unwrap()),
            bars: None,
            taps: Vec::new(),
            recorder: None,
        };
        let market = Market::new(MarketConfig { shards: 1, ..MarketConfig::default() }, seams);
        let (id, numbers, end) = (cluster.local().clone(), Mutex::default(), CancellationToken::new());
        let stale_after = Mutex::new(market.config().stale_after);
        Arc::new(Self { id, cluster, pubsub, market, numbers, stale_after, longest_delay: Mutex::default(), end })
    }

    /// Runs until the node is stopped.
    pub(crate) async fn run(self: Arc<Self>, quotes: Arc<QuoteTracker>) -> turmoil::Result {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.cluster.clone().run(Arc::clone(&self) as Arc<dyn Inbound>, self.end.clone()));
        tasks.spawn(self.market.clone().run(self.end.clone()));
        tasks.spawn(Arc::clone(&self).send_numbers(Arc::clone(&quotes)));
        self.cluster.wait_for_peers().await;
        let _ = tokio::time::timeout(TIMEOUT, self.market.owners_known()).await;
        self.cluster.announce(MemberState::Ready);
        tasks.spawn(Arc::clone(&quotes).publish(Arc::clone(&self)));
        for symbol in symbols() {
            tasks.spawn(Arc::clone(&quotes).follow_symbol(Arc::clone(&self), symbol));
        }
        while let Some(ended) = tasks.join_next().await {
            ended?;
        }
        Ok(())
    }

    /// Repeatedly sends the next number to all peers on every lane.
    async fn send_numbers(self: Arc<Self>, quotes: Arc<QuoteTracker>) {
        while !quotes.is_closed() && !self.end.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(fastrand::u64(10..200))).await;
            for (peer, lane) in
                self.cluster.nodes().into_iter().flat_map(|peer| Lane::ALL.map(|lane| (peer.clone(), lane)))
            {
                let mut numbers = self.numbers.lock().unwrap();
                let last = numbers.sent.entry((peer.clone(), lane)).or_default();
                let number = Bytes::copy_from_slice(&(*last + 1).to_be_bytes());
                if self.cluster.send(&peer, lane, Part::Server, number).is_ok() {
                    *last += 1;
                }
            }
        }
    }

    /// Whether the last number of another node has arrived on every lane.
    pub(crate) fn has_received_all_from(&self, other: &Self) -> bool {
        let (received, sent) = (&self.numbers.lock().unwrap().received, &other.numbers.lock().unwrap().sent);
        Lane::ALL.iter().all(|lane| received.get(&(other.id.clone(), *lane)) == sent.get(&(self.id.clone(), *lane)))
    }

    /// Shuts the node down in the regular way.
    pub(crate) async fn leave(self: Arc<Self>) {
        self.cluster.announce(MemberState::Draining);
        let _ = tokio::time::timeout(TIMEOUT, self.market.hand_over()).await;
        self.cluster.leave().await;
        self.end.cancel();
    }
}

impl Inbound for Node {
    fn linked(&self, peer: &NodeId) {
        self.numbers.lock().unwrap().link(peer);
        self.pubsub.peer_up(peer);
        self.market.linked(peer);
    }

    fn unlinked(&self, peer: &NodeId) {
        self.pubsub.peer_down(peer);
        self.market.unlinked(peer);
        self.numbers.lock().unwrap().unlink(peer);
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        if lane == Lane::Publish {
            let mut longest = self.longest_delay.lock().unwrap();
            *longest = self.cluster.delay_from(from).max(*longest);
        }

        let received = match part {
            Part::PubSub => {
                self.pubsub.receive_messages(from, lane, batch);
                Ok(())
            }
            Part::Market => self.market.receive(from, batch),
            Part::Server | Part::Presence => {
                let mut numbers = self.numbers.lock().unwrap();
                let number = |message: &Bytes| u64::from_be_bytes(message[..].try_into().unwrap());
                batch.iter().for_each(|message| numbers.receive(from, lane, number(message)));
                Ok(())
            }
        };
        received.map_err(|error| ProtocolViolation(error.to_string()))
    }

    /// Requests to other parts than the market are answered with their own body.
    fn request(&self, from: &NodeId, _: Lane, part: Part, request: Bytes) -> BoxFuture<'static, Bytes> {
        match part {
            Part::Market => self.market.handle_request(from, request),
            _ => Box::pin(ready(request)),
        }
    }

    fn stale_after(&self) -> Duration {
        *self.stale_after.lock().unwrap()
    }

    fn view_changed(&self, view: &Arc<View>) {
        self.market.view_changed(view);
    }
}
