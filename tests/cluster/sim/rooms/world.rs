//! The nodes, clients and faults of one run.

use std::{
    ops::Range,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use fastrand::Rng;
use futures_util::future::select;
use parking_lot::Mutex;
use tickwire_pubsub::{
    MemberState, Members as _, NodeId, OriginId, Payload, Topic,
    testing::{Conditions, Network},
};
use tickwire_rooms::{Host as _, JoinedHistory, RoomMessage};
use tokio::sync::oneshot;

use super::{
    ledger::{Ledger, MemberSocket, SentMessage, Stay, number_in},
    node::{Node, NodeSettings, spawn},
};

/// A history that keeps all messages of a run.
pub(super) const WHOLE_HISTORY: usize = 1_000;

/// How a run is set up.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) nodes: usize,
    pub(super) settings: NodeSettings,
    /// The history of the ordered room.
    pub(super) history: usize,
    pub(super) binary_percent: u64,
    /// Whether each node has a member in each room that does not leave on its own.
    pub(super) has_residents: bool,
    /// The number of clients that change their node and room.
    pub(super) movers: usize,
}

pub(super) struct World {
    pub(super) setup: Setup,
    pub(super) ledger: Arc<Ledger>,
    pub(super) network: Arc<Network>,
    /// A room with a history, and one without.
    pub(super) ordered: Topic,
    pub(super) unordered: Topic,
    /// The last run of each node.
    nodes: Mutex<Vec<Arc<Node>>>,
    incarnations: AtomicU64,
    random: Mutex<Rng>,
    /// Each makes a mover leave.
    movers: Mutex<Vec<oneshot::Sender<()>>>,
}

impl World {
    /// Starts the nodes, and lets the clients join.
    pub(super) async fn start(seed: u64, setup: Setup) -> Arc<Self> {
        let delay = Duration::ZERO..Duration::from_millis(4);
        let world = Arc::new(Self {
            setup,
            ledger: Ledger::new(),
            network: Network::with_conditions(Conditions { seed, delay, ..Conditions::INSTANT }),
            ordered: Topic::new(&format!("room:{seed}")).unwrap(),
            unordered: Topic::new("hall").unwrap(),
            nodes: Mutex::default(),
            incarnations: AtomicU64::new(1),
            random: Mutex::new(Rng::with_seed(seed)),
            movers: Mutex::default(),
        });
        world.ledger.log(format_args!("{setup:?}"));
        let nodes: Vec<_> = (0..setup.nodes).map(|index| world.new_node(index)).collect();
        *world.nodes.lock() = nodes.clone();
        for (index, node) in nodes.iter().enumerate() {
            nodes[..index].iter().for_each(|other| world.network.link(&node.id, &other.id));
        }
        nodes.iter().for_each(|node| world.network.set_state(&node.id, MemberState::Ready));
        nodes.iter().for_each(|node| world.add_residents(node));
        (0..setup.movers).for_each(|_| spawn(Arc::clone(&world).move_around()));
        world.sleep(30..31).await;
        world
    }

    fn new_node(&self, index: usize) -> Arc<Node> {
        let id = NodeId::new(&format!("n{index}"), self.incarnations.fetch_add(1, Ordering::Relaxed));
        let skew_us = self.random.lock().i64(-100_000..100_000);
        Node::start(id, &self.network, &self.ledger, self.setup.settings, skew_us)
    }

    pub(super) fn number(&self, range: Range<u64>) -> u64 {
        self.random.lock().u64(range)
    }

    pub(super) fn chance(&self, percent: u64) -> bool {
        self.number(0..100) < percent
    }

    fn choose<T>(&self, items: Vec<T>) -> Option<T> {
        self.random.lock().choice(items)
    }

    pub(super) async fn sleep(&self, milliseconds: Range<u64>) {
        tokio::time::sleep(Duration::from_millis(self.number(milliseconds))).await;
    }

    /// The nodes that serve clients, also frozen ones.
    pub(super) fn open_nodes(&self) -> Vec<Arc<Node>> {
        self.nodes.lock().iter().filter(|node| !node.closed.is_cancelled()).cloned().collect()
    }

    pub(super) fn any_node(&self) -> Arc<Node> {
        self.choose(self.open_nodes()).unwrap()
    }

    /// The home of the ordered room, as the first node sees it.
    pub(super) fn home(&self) -> Arc<Node> {
        let nodes = self.open_nodes();
        let view = nodes[0].links.view();
        let home = nodes.iter().find(|node| Some(&node.id) == view.preferred_owner(&self.ordered));
        Arc::clone(home.unwrap_or(&nodes[0]))
    }

    /// A node for a fault. Faults of the home are the most interesting ones.
    pub(super) fn victim(&self) -> Arc<Node> {
        if self.chance(40) { self.home() } else { self.any_node() }
    }

    fn history_of(&self, room: &Topic) -> usize {
        if *room == self.ordered { self.setup.history } else { 0 }
    }

    fn any_room(&self) -> Topic {
        if self.chance(70) { self.ordered.clone() } else { self.unordered.clone() }
    }

    /// Adds a member to each room that does not leave on its own.
    pub(super) fn add_residents(self: &Arc<Self>, node: &Arc<Node>) {
        for room in [self.ordered.clone(), self.unordered.clone()].into_iter().filter(|_| self.setup.has_residents) {
            let world = Arc::clone(self);
            let node = Arc::clone(node);
            spawn(async move {
                while !node.closed.is_cancelled() {
                    world.stay(&node, &room, std::future::pending()).await;
                    world.sleep(0..20).await;
                }
            });
        }
    }

    async fn move_around(self: Arc<Self>) {
        loop {
            let (mover, leaves) = oneshot::channel();
            self.movers.lock().push(mover);
            self.stay(&self.any_node(), &self.any_room(), async { leaves.await.unwrap_or_default() }).await;
            self.sleep(0..20).await;
        }
    }

    /// Has a client join, and stay until it `leaves`, is interrupted or loses its node.
    async fn stay(&self, node: &Node, room: &Topic, leaves: impl Future<Output = ()>) {
        let is_early = node.links.view().member(&node.id).is_some_and(|it| it.state == MemberState::Joining);
        let stay = {
            let stays = &mut self.ledger.records.lock().stays;
            stays.push(Stay {
                room: room.clone(),
                node: node.id.clone(),
                is_early,
                joined_at: None,
                history: Vec::new(),
                floor: None,
                arrived: Vec::new(),
                is_interrupted: false,
                has_ended: false,
            });
            stays.len() - 1
        };
        let member = Arc::clone(&node.links).on_node(self.member(node, room, stay, leaves));
        select(pin!(node.closed.cancelled()), pin!(member)).await;
        self.ledger.records.lock().stays[stay].has_ended = true;
    }

    async fn member(&self, node: &Node, room: &Topic, stay: usize, leaves: impl Future<Output = ()>) {
        let socket = node.pubsub.attach(Arc::new(MemberSocket { ledger: Arc::clone(&self.ledger), stay }));
        let _subscription = node.pubsub.subscribe(room, socket);
        let (error, has_error) = oneshot::channel();
        let ledger = Arc::clone(&self.ledger);
        let interrupt = move || {
            ledger.records.lock().stays[stay].is_interrupted = true;
            ledger.log(format_args!("member {stay} is interrupted"));
            let _ = error.send(());
        };
        let read = |joined: Option<JoinedHistory<'_>>| {
            let entries = joined.iter().flat_map(JoinedHistory::entries);
            let history: Vec<_> = entries.map(|entry| (entry.stamp, number_in(&entry.payload))).collect();
            (history, joined.and_then(|joined| joined.floor()))
        };
        let joining = node.rooms.join(self.history_of(room), room, node.host.now().instant, interrupt, read);
        let ((history, floor), _guard) = joining.wait().await;
        self.ledger.log(format_args!("member {stay} has joined {room} at {} with {} messages", node.id, history.len()));
        {
            let record = &mut self.ledger.records.lock().stays[stay];
            record.joined_at = Some(self.ledger.elapsed());
            record.history = history;
            record.floor = floor;
        }
        select(pin!(leaves), has_error).await;
        self.ledger.log(format_args!("member {stay} leaves"));
    }

    /// Has a member of the node, or a publisher outside of the room, send a message as soon as the node runs.
    pub(super) fn send_at(self: &Arc<Self>, node: &Arc<Node>) {
        let world = Arc::clone(self);
        let node = Arc::clone(node);
        spawn(Arc::clone(&node.links).on_node(async move { world.send(&node).await }));
    }

    async fn send(&self, node: &Node) {
        let room = self.any_room();
        let is_binary = self.chance(self.setup.binary_percent);
        let mut followers = node.pubsub.followers(&room);
        followers.retain(|follower| self.network.is_linked(&node.id, follower));
        let (number, stay) = {
            let mut records = self.ledger.records.lock();
            let is_here = |stay: &Stay| stay.is_joined() && stay.node == node.id && stay.room == room;
            let stay = records.stays.iter().rposition(is_here).filter(|_| self.chance(80));
            let sent_at = self.ledger.elapsed();
            let room = room.clone();
            let node = node.id.clone();
            records.messages.push(SentMessage { room, node, stay, is_binary, sent_at, followers, answer: None });
            (records.messages.len() - 1, stay)
        };
        self.ledger.log(format_args!("message {number} is sent to {room} at {}, binary: {is_binary}", node.id));
        let bytes = number.to_string().into();
        let payload = if is_binary { Payload::Binary(bytes) } else { Payload::Json(bytes) };
        let message = RoomMessage { event: "said".into(), payload };
        let from = stay.map(|stay| OriginId(stay as u64));
        let answer = node.rooms.publish(self.history_of(&room), &room, message, from, node.host.now()).wait().await;
        self.ledger.log(format_args!("message {number} is answered with {answer:?}"));
        self.ledger.records.lock().messages[number].answer = Some((self.ledger.elapsed(), answer));
    }

    /// Sends messages at random nodes within about this time. Now and then, a client moves.
    pub(super) async fn talk(self: &Arc<Self>, messages: u64, milliseconds: u64) {
        for _ in 0..messages {
            self.sleep(0..2 * milliseconds / messages + 1).await;
            self.send_at(&self.any_node());
            if self.chance(20) {
                let mut movers = self.movers.lock();
                movers.retain(|mover| !mover.is_closed());
                movers.reverse();
                movers.pop();
            }
        }
    }

    /// Stops a node for a time that no other node notices.
    pub(super) async fn stall(&self, node: &Node, milliseconds: Range<u64>) {
        if !node.links.is_reading() {
            return;
        }
        self.ledger.log(format_args!("{} stalls", node.id));
        node.links.freeze();
        self.sleep(milliseconds).await;
        self.thaw(node);
        self.sleep(0..3).await;
        node.reader.resume();
    }

    /// Lets a node continue, unless it has ended in the meantime.
    pub(super) fn thaw(&self, node: &Node) {
        if self.network.nodes().contains(&node.id) {
            self.ledger.log(format_args!("{} continues", node.id));
            node.links.thaw();
        }
    }

    /// The other running nodes.
    pub(super) fn others(&self, node: &NodeId) -> Vec<NodeId> {
        let mut others = self.network.nodes();
        others.retain(|other| other != node);
        self.random.lock().shuffle(&mut others);
        others
    }

    pub(super) fn cut(&self, one: &NodeId, other: &NodeId) {
        self.ledger.log(format_args!("{one} and {other} are cut off"));
        self.network.cut(one, other);
    }

    /// Has one node consider another one dead, unless they have a link again.
    pub(super) fn give_up(&self, by: &NodeId, node: &NodeId) {
        if !self.network.is_linked(by, node) {
            self.ledger.log(format_args!("{by} gives {node} up"));
            self.network.declare_dead(by, node);
        }
    }

    /// Links a node with all others that answer, one after the other.
    pub(super) async fn link(&self, node: &NodeId, pause: Range<u64>) {
        for other in self.others(node) {
            if self.network.is_linked(node, &other) {
                continue;
            }
            self.sleep(pause.clone()).await;
            let answers = |id: &NodeId| self.nodes.lock().iter().any(|it| it.id == *id && it.links.is_reading());
            if answers(node) && answers(&other) {
                self.ledger.log(format_args!("{node} and {other} are linked"));
                self.network.link(node, &other);
            }
        }
    }

    /// Ends a node at once. The others notice it one after the other.
    pub(super) async fn end(self: &Arc<Self>, node: &Node) {
        self.ledger.log(format_args!("{} ends", node.id));
        node.links.freeze();
        node.closed.cancel();
        self.network.crash(&node.id);
        for other in self.others(&node.id) {
            self.talk(1, 10).await;
            self.give_up(&other, &node.id);
        }
    }

    /// Starts a node again that has ended. It becomes ready when it has the subscriptions of the others.
    pub(super) async fn restart(self: &Arc<Self>, ended: &Node) {
        let Some(index) = self.nodes.lock().iter().position(|node| node.id == ended.id) else { return };
        let node = self.new_node(index);
        self.ledger.log(format_args!("{} starts", node.id));
        self.nodes.lock()[index] = Arc::clone(&node);
        self.send_at(&node);
        self.link(&node.id, 1..10).await;
        self.sleep(10..20).await;
        self.ledger.log(format_args!("{} is ready", node.id));
        self.network.set_state(&node.id, MemberState::Ready);
        self.add_residents(&node);
    }
}
