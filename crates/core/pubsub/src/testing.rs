//! An in-process network of nodes for tests, also of other crates.
//!
//! Real nodes learn from links and gossip which nodes are alive and reachable. Here, the test decides it: it cuts links, declares nodes dead and
//! links them again.
#![expect(clippy::disallowed_methods, reason = "tasks end with the runtime of their test")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

#[cfg(feature = "testing")]
use crate::{
    Broadcast,
    batch::{self, UpdateBatch},
    wire,
};
use crate::{Inbound, Lane, Member, MemberState, Members, NodeId, Part, Peers, RequestError, SendError, View};

/// Nodes that are connected by queues, one per direction and lane. With a paused clock, the seed of the [`Conditions`] determines the whole run.
pub struct Network {
    state: Mutex<State>,
    conditions: Conditions,
}

/// The behaviour of the network. Messages of one lane never overtake each other.
#[derive(Debug, Clone)]
pub struct Conditions {
    /// The seed for the delays.
    pub seed: u64,
    /// The shortest and the longest delay.
    pub delay: Range<Duration>,
    /// The maximum number of messages on their way in one lane.
    pub lane_capacity: usize,
    /// The percentage of messages that arrive twice. Requests never do. Real links do not duplicate messages, but after a reconnect a node repeats
    /// state that the peer may already have.
    pub duplicated_percent: u64,
}

impl Conditions {
    /// Messages arrive at once.
    pub const INSTANT: Self =
        Self { seed: 0, delay: Duration::ZERO..Duration::ZERO, lane_capacity: 4096, duplicated_percent: 0 };
}

struct State {
    nodes: BTreeMap<NodeId, Node>,
    /// The last announced state of each node. Other nodes remember it when the node is gone.
    states: BTreeMap<NodeId, MemberState>,
    links: BTreeMap<(NodeId, NodeId), Lanes>,
    /// Lanes that drop messages without an error.
    lossy_lanes: BTreeSet<(NodeId, NodeId, Lane)>,
    /// Directions in which everything is lost although the link seems to work.
    blackholes: BTreeSet<(NodeId, NodeId)>,
    slow: BTreeSet<NodeId>,
    can_relay: fn(&NodeId) -> bool,
    random: u64,
}

struct Node {
    inbound: Arc<dyn Inbound>,
    /// The other nodes that it considers alive.
    alive: BTreeSet<NodeId>,
    view: Arc<View>,
}

type Lanes = BTreeMap<Lane, Queue>;

/// The factor by which messages from and to a slow node take longer.
const SLOW_FACTOR: u32 = 50;

/// From this seed on, lanes have independent delays. Below it, a lane repeats the next lane's delays, shifted by one message, so some races never happen.
/// Tests name such seeds for rare faults, and need their runs to stay the same.
const INDEPENDENT_SEEDS: u64 = 1 << 32;

/// The time until a link is made again after a node has broken it.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

struct Queue {
    /// The random state for the delays of this lane. It does not depend on other lanes.
    random: u64,
    sender: mpsc::Sender<(Instant, Envelope)>,
    last_arrival: Instant,
    /// The answer channels of lost requests. They stay open until the link breaks.
    lost_requests: Vec<oneshot::Sender<Bytes>>,
}

enum Envelope {
    Message(Part, Bytes),
    Request(Part, Bytes, oneshot::Sender<Bytes>),
}

impl Network {
    /// A network in which messages arrive at once.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Self::with_conditions(Conditions::INSTANT)
    }

    /// A network with the given conditions.
    #[must_use]
    pub fn with_conditions(conditions: Conditions) -> Arc<Self> {
        let state = State {
            nodes: BTreeMap::new(),
            states: BTreeMap::new(),
            links: BTreeMap::new(),
            lossy_lanes: BTreeSet::new(),
            blackholes: BTreeSet::new(),
            slow: BTreeSet::new(),
            can_relay: |_| false,
            random: conditions.seed,
        };
        Arc::new(Self { state: Mutex::new(state), conditions })
    }

    /// The interface of a node to the network. It has no peers until the node is [added](Self::add_node).
    #[must_use]
    pub fn endpoint(self: &Arc<Self>, node: &NodeId) -> Arc<Endpoint> {
        let alone = Arc::new(View::alone(node.clone()));
        Arc::new(Endpoint { node: node.clone(), alone, network: Arc::downgrade(self) })
    }

    /// Adds a node. It is linked with all other nodes, and they consider each other alive. Call it within a tokio runtime.
    pub fn add_node(self: &Arc<Self>, node: &NodeId, inbound: Arc<dyn Inbound>, state: MemberState) {
        self.add_node_apart_from(&[], node, inbound, state);
    }

    /// Adds a node that cannot reach some of the others.
    pub fn add_node_apart_from(
        self: &Arc<Self>,
        unreachable: &[NodeId],
        node: &NodeId,
        inbound: Arc<dyn Inbound>,
        state: MemberState,
    ) {
        let others: Vec<_> = {
            let mut network = self.state.lock();
            let others = network.nodes.keys().filter(|other| !unreachable.contains(other)).cloned().collect();
            let view = Arc::new(View::alone(node.clone()));
            network.nodes.insert(node.clone(), Node { inbound, alive: BTreeSet::new(), view });
            network.states.insert(node.clone(), state);
            others
        };
        self.publish_views();
        for other in others {
            self.link(node, &other);
        }
    }

    /// Announces the lifecycle state of a node. All nodes that know it see the new state at once.
    pub fn set_state(&self, node: &NodeId, state: MemberState) {
        self.state.lock().states.insert(node.clone(), state);
        self.publish_views();
    }

    /// Links two nodes in both directions. Both consider each other alive.
    pub fn link(self: &Arc<Self>, one: &NodeId, other: &NodeId) {
        for (from, to) in [(one, other), (other, one)] {
            let mut network = self.state.lock();
            if network.links.contains_key(&(from.clone(), to.clone())) {
                continue;
            }
            let Some(inbound) = network.nodes.get(to).map(|node| Arc::clone(&node.inbound)) else { return };
            if let Some(node) = network.nodes.get_mut(from) {
                node.alive.insert(to.clone());
            }
            // The state that nodes send first on a link must always fit.
            let capacity = |lane| self.conditions.lane_capacity * if lane == Lane::Control { 4 } else { 1 };
            let lanes = Lane::ALL.map(|lane| {
                network.random = crate::stamp::mix(network.random);
                let random = if self.conditions.seed < INDEPENDENT_SEEDS { network.random } else { !network.random };
                (lane, open_lane(from.clone(), lane, Arc::clone(&inbound), capacity(lane), random))
            });
            network.links.insert((from.clone(), to.clone()), BTreeMap::from(lanes));
        }
        self.publish_views();
        self.notify(one, |inbound| inbound.linked(other));
        self.notify(other, |inbound| inbound.linked(one));
    }

    /// Breaks a link. Messages on their way are lost. Both nodes notice it, but do not learn whether the other one is alive.
    pub fn cut(&self, one: &NodeId, other: &NodeId) {
        let broken = [(one, other), (other, one)].map(|(from, to)| {
            let (mut network, pair) = (self.state.lock(), (from.clone(), to.clone()));
            network.blackholes.remove(&pair);
            network.links.remove(&pair).is_some()
        });
        if broken != [false, false] {
            self.publish_views();
            self.notify(one, |inbound| inbound.unlinked(other));
            self.notify(other, |inbound| inbound.unlinked(one));
        }
    }

    /// Turns silent message loss on one lane on or off, in one direction. Requests still arrive.
    pub fn set_lossy(&self, from: &NodeId, to: &NodeId, lane: Lane, is_lossy: bool) {
        let (lane, mut network) = ((from.clone(), to.clone(), lane), self.state.lock());
        if is_lossy {
            network.lossy_lanes.insert(lane);
        } else {
            network.lossy_lanes.remove(&lane);
        }
    }

    /// Drops everything that one node sends to another one until their link is [cut](Self::cut). Neither notices it before.
    pub fn blackhole(&self, from: &NodeId, to: &NodeId) {
        self.state.lock().blackholes.insert((from.clone(), to.clone()));
    }

    /// The directions in which everything is lost.
    #[must_use]
    pub fn blackholes(&self) -> BTreeSet<(NodeId, NodeId)> {
        self.state.lock().blackholes.clone()
    }

    /// Makes a node slow, or normal again.
    pub fn set_slow(&self, node: &NodeId, is_slow: bool) {
        let slow = &mut self.state.lock().slow;
        if is_slow {
            slow.insert(node.clone())
        } else {
            slow.remove(node)
        };
    }

    /// Sets which nodes pass broadcasts on while they are linked. At first, no node does.
    pub fn set_relays(&self, can_relay: fn(&NodeId) -> bool) {
        self.state.lock().can_relay = can_relay;
    }

    /// Makes `by` consider another node dead until they are [linked](Self::link) again.
    pub fn declare_dead(&self, by: &NodeId, dead: &NodeId) {
        if let Some(node) = self.state.lock().nodes.get_mut(by) {
            node.alive.remove(dead);
        }
        self.publish_views();
    }

    /// Stops a node without a goodbye. Its links break at once. The other nodes consider it alive until they [declare it dead](Self::declare_dead).
    pub fn crash(&self, node: &NodeId) {
        let others: Vec<_> = self.state.lock().nodes.keys().filter(|other| *other != node).cloned().collect();
        self.state.lock().nodes.remove(node);
        for other in others {
            self.cut(&other, node);
        }
    }

    /// Stops a node as if its machine lost power. Its links seem to work until they are [cut](Self::cut).
    pub fn power_off(&self, node: &NodeId) {
        let mut network = self.state.lock();
        let State { nodes, links, blackholes, .. } = &mut *network;
        nodes.remove(node);
        blackholes.extend(links.keys().filter(|(from, to)| from == node || to == node).cloned());
    }

    /// Whether one node has a link to another one.
    #[must_use]
    pub fn is_linked(&self, from: &NodeId, to: &NodeId) -> bool {
        self.state.lock().links.contains_key(&(from.clone(), to.clone()))
    }

    /// The running nodes.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.state.lock().nodes.keys().cloned().collect()
    }

    fn notify(&self, node: &NodeId, call: impl FnOnce(&dyn Inbound)) {
        let inbound = self.state.lock().nodes.get(node).map(|node| Arc::clone(&node.inbound));
        if let Some(inbound) = inbound {
            call(&*inbound);
        }
    }

    /// Sends each node its new view if it has changed.
    fn publish_views(&self) {
        let mut changed = Vec::new();
        {
            let mut network = self.state.lock();
            let State { nodes, links, states, .. } = &mut *network;
            for (local, entry) in nodes {
                let seen = entry.alive.iter().chain([local]).map(|node| Member {
                    node: node.clone(),
                    state: states.get(node).copied().unwrap_or(MemberState::Ready),
                    zone: "".into(),
                    linked: node == local || links.contains_key(&(local.clone(), node.clone())),
                });
                let view = Arc::new(View::new(local.clone(), seen.collect()));
                if view != entry.view {
                    entry.view = Arc::clone(&view);
                    changed.push((Arc::clone(&entry.inbound), view));
                }
            }
        }
        for (inbound, view) in changed {
            inbound.view_changed(&view);
        }
    }

    fn send(&self, from: &NodeId, to: &NodeId, lane: Lane, envelope: Envelope) -> Result<(), SendError> {
        let mut network = self.state.lock();
        if matches!(envelope, Envelope::Message(..)) && network.lossy_lanes.contains(&(from.clone(), to.clone(), lane))
        {
            return Ok(());
        }
        let pair = (from.clone(), to.clone());
        let is_slow = network.slow.contains(from) || network.slow.contains(to);
        let is_lost = network.blackholes.contains(&pair);
        let lanes = network.links.get_mut(&pair).ok_or(SendError::Unknown)?;
        let queue = lanes.get_mut(&lane).ok_or(SendError::Unknown)?;
        let delay = self.delay(&mut queue.random) * if is_slow { SLOW_FACTOR } else { 1 };
        let is_duplicate = queue.random % 100 < self.conditions.duplicated_percent;
        queue.last_arrival = queue.last_arrival.max(Instant::now() + delay);
        if is_lost {
            if let Envelope::Request(.., answer) = envelope {
                queue.lost_requests.push(answer);
            }
            return Ok(());
        }
        let duplicate = match &envelope {
            Envelope::Message(part, bytes) if is_duplicate => Some(Envelope::Message(*part, bytes.clone())),
            _ => None,
        };
        queue.sender.try_send((queue.last_arrival, envelope)).map_err(|_| SendError::Full)?;
        if let Some(envelope) = duplicate {
            let _ = queue.sender.try_send((queue.last_arrival, envelope));
        }
        Ok(())
    }

    /// A batch needs room for all its updates, and arrives when the last of them would.
    fn delay_batch(&self, from: &NodeId, to: &NodeId, updates: usize) -> Result<(), SendError> {
        let mut network = self.state.lock();
        let factor = if network.slow.contains(from) || network.slow.contains(to) { SLOW_FACTOR } else { 1 };
        let is_lossy = network.lossy_lanes.contains(&(from.clone(), to.clone(), Lane::Publish));
        let lanes = network.links.get_mut(&(from.clone(), to.clone())).filter(|_| !is_lossy);
        let Some(queue) = lanes.and_then(|lanes| lanes.get_mut(&Lane::Publish)) else { return Ok(()) };
        if queue.sender.capacity() < updates {
            return Err(SendError::Full);
        }
        for _ in 1..updates {
            queue.last_arrival = queue.last_arrival.max(Instant::now() + self.delay(&mut queue.random) * factor);
        }
        Ok(())
    }

    fn delay(&self, random: &mut u64) -> Duration {
        let Range { start, end } = self.conditions.delay;
        *random = crate::stamp::mix(*random);
        let spread = u64::try_from((end - start).as_micros()).unwrap_or(u64::MAX).max(1);
        start + Duration::from_micros(*random % spread)
    }
}

/// Starts a lane from one node to another one, with a task that delivers its messages.
fn open_lane(from: NodeId, lane: Lane, inbound: Arc<dyn Inbound>, capacity: usize, random: u64) -> Queue {
    let (sender, mut receiver) = mpsc::channel(capacity);
    let deliver = async move {
        while let Some((arrival, envelope)) = receiver.recv().await {
            if arrival > Instant::now() {
                tokio::time::sleep_until(arrival).await;
            }
            // The link broke while the message was on its way.
            if receiver.is_closed() {
                return;
            }
            match envelope {
                Envelope::Message(part, bytes) => {
                    inbound.messages(&from, lane, part, &[bytes]).expect("nodes of one version understand each other");
                }
                Envelope::Request(part, bytes, answer) => {
                    let answered = inbound.request(&from, lane, part, bytes);
                    drop(tokio::runtime::Handle::current().spawn(async move {
                        // The requester may have given up.
                        let _ = answer.send(answered.await);
                    }));
                }
            }
        }
    };
    drop(tokio::runtime::Handle::current().spawn(deliver));
    Queue { random, sender, last_arrival: Instant::now(), lost_requests: Vec::new() }
}

/// The interface of a node to a [`Network`].
#[derive(Debug)]
pub struct Endpoint {
    node: NodeId,
    alone: Arc<View>,
    network: Weak<Network>,
}

impl Members for Endpoint {
    fn local(&self) -> &NodeId {
        &self.node
    }

    fn view(&self) -> Arc<View> {
        let network = self.network.upgrade();
        let view = network.and_then(|network| Some(Arc::clone(&network.state.lock().nodes.get(&self.node)?.view)));
        view.unwrap_or_else(|| Arc::clone(&self.alone))
    }
}

impl Peers for Endpoint {
    fn nodes(&self) -> Vec<NodeId> {
        let Some(network) = self.network.upgrade() else { return Vec::new() };
        let network = network.state.lock();
        network.links.keys().filter(|(from, _)| *from == self.node).map(|(_, to)| to.clone()).collect()
    }

    fn send(&self, to: &NodeId, lane: Lane, part: Part, message: Bytes) -> Result<(), SendError> {
        let network = self.network.upgrade().ok_or(SendError::Unknown)?;
        network.send(&self.node, to, lane, Envelope::Message(part, message))
    }

    fn carries_batches(&self, _: &NodeId) -> bool {
        true
    }

    fn send_batch(&self, to: &NodeId, message: Bytes, updates: usize) -> Result<(), SendError> {
        let network = self.network.upgrade().ok_or(SendError::Unknown)?;
        network.delay_batch(&self.node, to, updates)?;
        self.send(to, Lane::Publish, Part::PubSub, message)
    }

    fn request(
        &self,
        to: &NodeId,
        lane: Lane,
        part: Part,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        let (sender, receiver) = oneshot::channel();
        let queued = match self.network.upgrade() {
            Some(network) => network.send(&self.node, to, lane, Envelope::Request(part, request, sender)),
            None => Err(SendError::Unknown),
        };
        Box::pin(async move {
            queued.map_err(|error| match error {
                SendError::Unknown => RequestError::Unreachable,
                SendError::Full => RequestError::Full,
            })?;
            match tokio::time::timeout(deadline, receiver).await {
                Ok(Ok(answer)) => Ok(answer),
                Ok(Err(_)) => Err(RequestError::Unreachable),
                Err(_) => Err(RequestError::Timeout),
            }
        })
    }

    fn relay_zone(&self, node: &NodeId) -> Option<Arc<str>> {
        let network = self.network.upgrade()?;
        let network = network.state.lock();
        let is_linked = network.links.contains_key(&(self.node.clone(), node.clone()));
        (is_linked && (network.can_relay)(node)).then(|| "".into())
    }

    fn relay_seed(&self) -> u64 {
        self.node.fingerprint()
    }

    fn relink(&self, peer: &NodeId) {
        let Some(network) = self.network.upgrade() else { return };
        let (node, peer) = (self.node.clone(), peer.clone());
        // The caller holds locks that the nodes need when they are notified.
        drop(tokio::runtime::Handle::current().spawn(async move {
            if network.is_linked(&node, &peer) {
                network.cut(&node, &peer);
                tokio::time::sleep(RECONNECT_DELAY).await;
                network.link(&node, &peer);
            }
        }));
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").field("nodes", &self.nodes()).finish_non_exhaustive()
    }
}

/// Decodes bytes as each kind of message between nodes. Returns the content of each valid message, before and after encoding it again. The residence
/// time is left out, because it differs.
#[cfg(feature = "testing")]
#[must_use]
pub fn mesh_messages(bytes: &Bytes) -> Vec<(String, String)> {
    let now = std::time::Instant::now();
    let shown = |message: &Broadcast| {
        let Broadcast { topic, event, payload, class, stamp, .. } = message;
        format!("{topic:?} {event:?} {payload:?} {class:?} {stamp:?}")
    };
    let broadcast = wire::decode_broadcast(bytes, now).ok().map(|message| {
        let again = wire::decode_broadcast(&wire::encode_broadcast(&message, now), now);
        (shown(&message), again.map_or_else(|error| error.to_string(), |again| shown(&again)))
    });
    let relayed = wire::decode_relayed(bytes, now).ok().flatten().map(|relayed| {
        let again = wire::decode_broadcast(&relayed.encode(now), now);
        (shown(&relayed.message), again.map_or_else(|error| error.to_string(), |again| shown(&again)))
    });
    let interest = wire::decode_interest(bytes, drop).ok().map(|change| {
        let again = wire::decode_interest(&wire::encode_interest(&change), drop);
        (format!("{change:?}"), again.map_or_else(|error| error.to_string(), |again| format!("{again:?}")))
    });
    let decode_batch = |bytes: &Bytes| wire::ReceivedBroadcast::decode(bytes)?.to_batch(now);
    let all_shown = |batch: &UpdateBatch| (0..batch.len()).map(|index| shown(batch.broadcast(index))).collect();
    let batch = decode_batch(bytes).ok().filter(|batch| batch.len() > 0).map(|batch| {
        let again = decode_batch(&batch::wire::encode(&batch, &Vec::from_iter(0..batch.len()), now));
        (all_shown(&batch), again.map_or_else(|error| error.to_string(), |again| all_shown(&again)))
    });
    broadcast.into_iter().chain(batch).chain(relayed).chain(interest).collect()
}
