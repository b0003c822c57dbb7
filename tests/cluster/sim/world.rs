//! A cluster in virtual time, and the invariants that hold throughout a run.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use serde_json::Value;
use tickwire_market::{
    AttractionConfig, Clock, DayRules, FieldNames, Market, MarketConfig, MarketSeams, SignedSymbols, State, Symbol,
};
use tickwire_presence::{Presence, PresenceConfig};
use tickwire_pubsub::{
    Member, MemberState, Members as _, NodeId, Peers as _, PubSub,
    requests::{Handlers, PeerClient},
    testing::{Conditions, Network},
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    detector::detect,
    disks::{Disks, Storage, save},
    history::{BarDisks, NodeBars},
    ledger::{Ledger, Tap},
    node::{Node, NodeInfos, SimMembers},
    publisher::{publish, quote},
    sources::Topic,
    watcher::{Seen, watch},
};

/// The number of symbols.
pub(crate) const SYMBOLS: usize = 8;

/// The names of the nodes that a client or publisher may use. Empty means all nodes.
pub(crate) type Nodes = Arc<[&'static str]>;

/// The start time of all runs, in 2026, in microseconds.
const START_US: i64 = 1_767_225_600_000_000;

/// The state that publishers and clients share.
pub(crate) struct Shared {
    pub(crate) ledger: Arc<Ledger>,
    /// The nodes that accept clients.
    pub(crate) nodes: Mutex<BTreeMap<String, Arc<Node>>>,
    /// All running nodes.
    pub(crate) running_nodes: Mutex<BTreeMap<NodeId, Arc<Node>>>,
    /// The time since when a node is stopped or replaced.
    gone: Mutex<BTreeMap<NodeId, Instant>>,
    /// The node whose process does not run. It concludes nothing from the silence of the others.
    pub(crate) frozen: Mutex<Option<NodeId>>,
    /// The node that all publishers use while it accepts clients.
    entrance: Mutex<Option<&'static str>>,
    has_stopped_publishing: AtomicBool,
    /// Whether clients check that their values never go back.
    pub(crate) expects_rising_values: AtomicBool,
    started: Instant,
    /// The newest accepted quote of each symbol.
    pub(crate) acknowledged: Mutex<BTreeMap<Symbol, u64>>,
    /// The time of the last accepted quote of each symbol.
    quoted: Mutex<BTreeMap<Symbol, Instant>>,
    pub(crate) seen: Mutex<BTreeMap<(usize, Symbol), Seen>>,
    /// The last presence metadata of each client.
    pub(crate) present: Mutex<BTreeMap<String, Value>>,
    disks: Disks,
}

impl Shared {
    /// Whether publishing has stopped.
    pub(crate) fn has_stopped_publishing(&self) -> bool {
        self.has_stopped_publishing.load(Ordering::Relaxed)
    }

    /// A random node among these that accepts clients.
    pub(crate) fn random_node(&self, among: &Nodes, random: &mut fastrand::Rng) -> Option<Arc<Node>> {
        let nodes = self.nodes.lock().unwrap();
        let is_among = |name: &String| among.is_empty() || among.contains(&name.as_str());
        let open: Vec<_> = nodes.iter().filter(|(name, _)| is_among(name)).map(|(_, node)| node).collect();
        (!open.is_empty()).then(|| Arc::clone(open[random.usize(..open.len())]))
    }

    /// The node that publishers must use.
    pub(crate) fn entrance(&self) -> Option<Arc<Node>> {
        let name = (*self.entrance.lock().unwrap())?;
        self.nodes.lock().unwrap().get(name).cloned()
    }

    pub(crate) fn acknowledge(&self, symbol: &Symbol, number: u64, by: &NodeId) {
        self.log(&format!("{by} accepted {symbol} {number}"));
        self.quoted.lock().unwrap().insert(symbol.clone(), Instant::now());
        let mut acknowledged = self.acknowledged.lock().unwrap();
        let newest = acknowledged.entry(symbol.clone()).or_default();
        *newest = number.max(*newest);
    }

    pub(crate) fn record_seen(&self, watcher: usize, symbol: &Symbol, seen: &Seen) {
        self.seen.lock().unwrap().insert((watcher, symbol.clone()), seen.clone());
    }

    /// Whether a node has been stopped or replaced.
    pub(crate) fn is_gone(&self, node: &NodeId) -> bool {
        self.gone.lock().unwrap().contains_key(node)
    }

    fn stop_node(&self, node: &Arc<Node>) {
        self.disconnect_clients(node);
        self.running_nodes.lock().unwrap().remove(&node.id);
        node.ended.cancel();
    }

    /// Disconnects the clients of a node. From now on, the other nodes have to notice its loss.
    fn disconnect_clients(&self, node: &Arc<Node>) {
        self.nodes.lock().unwrap().retain(|_, other| !Arc::ptr_eq(other, node));
        self.gone.lock().unwrap().entry(node.id.clone()).or_insert_with(Instant::now);
        node.disconnected.cancel();
    }

    pub(crate) fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Logs an event.
    pub(crate) fn log(&self, event: &str) {
        self.ledger.log(event);
    }
}

/// The simulated cluster and its environment.
pub(crate) struct World {
    pub(crate) random: fastrand::Rng,
    pub(crate) shared: Arc<Shared>,
    pub(crate) network: Arc<Network>,
    node_infos: NodeInfos,
    incarnations: u64,
    /// The time within which the loss of a node must be detected.
    pub(crate) detection_max: Duration,
    /// Nodes that are cut off while a new node with the same name runs.
    replaced: Vec<Arc<Node>>,
    /// Whether owners send updates through relays as soon as two other nodes follow a symbol.
    has_relays: bool,
    /// Where nodes save their values, if they do.
    storage: Option<Storage>,
    /// When symbols move to the node where their quotes arrive, if they do.
    attraction: Option<AttractionConfig>,
    /// The topic of a message broker that the nodes read, if there is one.
    pub(crate) topic: Option<Arc<Topic>>,
    /// Where nodes save their bars, if they build any.
    pub(crate) bar_disks: Option<Arc<BarDisks>>,
    /// Whether the clocks of all nodes show the same time, within 100 µs.
    pub(crate) has_exact_clocks: bool,
    /// The zone of each node name.
    zones: BTreeMap<String, Arc<str>>,
    /// A panic in one of them fails the run.
    pub(crate) tasks: tokio::task::JoinSet<()>,
}

/// Whether the lanes of this seed are so short that they often refuse a message.
pub(crate) fn has_full_lanes(seed: u64) -> bool {
    conditions(seed).lane_capacity < SYMBOLS
}

/// A network inside a data centre has short delays. Some seeds get slower networks, on which messages on one link overtake messages on another one.
/// Some get lanes that are always full.
fn conditions(seed: u64) -> Conditions {
    let (longest, lane_capacity) = match seed % 4 {
        3 => (40, 3),
        2 => (20, 4_096),
        _ => (3, 4_096),
    };
    let delay = Duration::from_micros(50)..Duration::from_millis(longest);
    Conditions { seed, delay, lane_capacity, duplicated_percent: seed % 3 }
}

impl World {
    /// Runs a scenario in virtual time.
    pub(crate) fn run(seed: u64, scenario: impl AsyncFnOnce(&mut Self)) -> u64 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let shared = Arc::new(Shared {
                ledger: Arc::new(Ledger::new()),
                nodes: Mutex::default(),
                running_nodes: Mutex::default(),
                gone: Mutex::default(),
                frozen: Mutex::default(),
                entrance: Mutex::default(),
                has_stopped_publishing: AtomicBool::new(false),
                expects_rising_values: AtomicBool::new(false),
                started: Instant::now(),
                acknowledged: Mutex::default(),
                quoted: Mutex::default(),
                seen: Mutex::default(),
                present: Mutex::default(),
                disks: Disks::default(),
            });
            let network = Network::with_conditions(conditions(seed));
            let mut world = Self {
                random: fastrand::Rng::with_seed(seed),
                network,
                incarnations: 0,
                detection_max: Duration::from_secs(8),
                replaced: Vec::new(),
                has_relays: false,
                storage: None,
                attraction: None,
                topic: None,
                bar_disks: None,
                has_exact_clocks: false,
                zones: BTreeMap::new(),
                node_infos: Arc::default(),
                tasks: tokio::task::JoinSet::new(),
                shared,
            };
            let (network, shared, node_infos) = (&world.network, &world.shared, &world.node_infos);
            world.tasks.spawn(detect(Arc::clone(network), Arc::clone(shared), Arc::clone(node_infos)));
            scenario(&mut world).await;
            world.check_invariants();
            world.shared.ledger.fingerprint()
        })
    }

    /// Assigns a node name to a zone. Call it before the node starts.
    pub(crate) fn set_zone(&mut self, name: &str, zone: &str) {
        self.zones.insert(name.to_owned(), zone.into());
    }

    /// Lets nodes pass on updates for others. Call it before the first node starts.
    pub(crate) fn use_relays(&mut self) {
        self.has_relays = true;
        self.network.set_relays(|_| true);
    }

    /// Lets clients check that their values never go back. This needs the order of real links, where an answer follows the earlier
    /// messages of its lane. Call it before the first node starts.
    pub(crate) fn expect_rising_values(&mut self) {
        self.shared.expects_rising_values.store(true, Ordering::Relaxed);
    }

    /// Lets nodes save their values. Call it before the first node starts.
    pub(crate) fn save_values(&mut self, storage: Storage) {
        self.storage = Some(storage);
    }

    /// Lets symbols move to the node where their quotes arrive. Call it before the first node starts.
    pub(crate) fn attract_symbols(&mut self, config: AttractionConfig) {
        self.attraction = Some(config);
    }

    /// Lets all publishers use this node while it accepts clients.
    pub(crate) fn publish_at(&mut self, name: &'static str) {
        self.shared.log(&format!("publishers use {name}"));
        *self.shared.entrance.lock().unwrap() = Some(name);
    }

    /// Stops all nodes at once, as if the whole site had lost its power.
    pub(crate) fn stop_all(&mut self) {
        let names: Vec<_> = self.network.nodes().into_iter().map(|node| node.name).collect();
        names.into_iter().for_each(|name| self.crash(&name));
    }

    /// Starts a node. It learns the owners of the symbols and takes over its share.
    pub(crate) fn start(&mut self, name: &str) {
        self.start_prepared(name, |_| ());
    }

    /// `prepare` runs before the node has a link.
    pub(crate) fn start_prepared(&mut self, name: &str, prepare: impl FnOnce(&Market)) {
        self.incarnations += 1;
        let id = NodeId::new(name, self.incarnations);
        self.shared.log(&format!("{name} starts"));
        let endpoint = self.network.endpoint(&id);
        let zone = self.zones.get(name).cloned().unwrap_or_default();
        let info = Member { node: id.clone(), state: MemberState::Joining, zone, linked: true };
        let members = SimMembers::new(&info, &self.node_infos);
        let pubsub = PubSub::with_shards(endpoint.clone(), 2);
        if self.has_relays {
            pubsub.set_relayed_from(2);
        }
        // Clocks differ by up to two seconds, and some by up to two minutes.
        let skew = self.random.i64(-2_000_000..2_000_000) * if self.random.u8(..4) == 0 { 60 } else { 1 };
        let clock = Clock::of_runtime(self.now_us() + if self.has_exact_clocks { skew.abs() % 100 } else { skew });
        let mut seams = MarketSeams {
            members: members.clone(),
            peers: endpoint.clone(),
            pubsub: pubsub.clone(),
            clock: clock.clone(),
            bars: None,
            taps: vec![Arc::new(Tap { node: id.clone(), ledger: Arc::clone(&self.shared.ledger) })],
            recorder: None,
        };
        let series = self.bar_disks.as_ref().map(|disks| (Arc::clone(disks), NodeBars::series(disks, &mut seams)));
        let config = MarketConfig { shards: 1, ..MarketConfig::default() };
        let presence = Presence::new(members.clone(), endpoint.clone(), pubsub.clone(), PresenceConfig::default());
        let ended = CancellationToken::new();
        let log = self.topic.as_ref().and_then(|topic| topic.open_log(name, &ended, &mut self.tasks));
        let market = Market::new(config, MarketSeams { recorder: log, ..seams });
        let rules = DayRules { fields: FieldNames::default().with_signed(SignedSymbols::all()), ..DayRules::default() };
        match &series {
            Some((_, (mid, trades))) => market.keep_days(rules, mid, trades),
            None => market.set_day_rules(rules),
        }
        let mut handlers = Handlers::default();
        let peers = PeerClient::new(members.clone(), endpoint.clone());
        let bars = series.map(|(disks, series)| NodeBars::new(disks, series, &market, &peers, &clock, &mut handlers));
        if let Some(bars) = &bars {
            self.tasks.spawn(Arc::clone(bars).run(ended.clone()));
        }
        let sources =
            self.topic.as_ref().and_then(|topic| topic.start_feed(&market, peers, clock, &ended, &mut self.tasks));
        sources.iter().for_each(|sources| sources.register(&mut handlers));
        let node = Arc::new(Node {
            id: id.clone(),
            endpoint,
            members,
            pubsub,
            market,
            presence,
            sources,
            bars,
            handlers,
            ledger: Arc::clone(&self.shared.ledger),
            orders_answers: self.shared.expects_rising_values.load(Ordering::Relaxed),
            disconnected: ended.child_token(),
            ended,
        });
        if let Some(config) = self.attraction {
            node.market.attract_symbols(config);
        }
        if let Some(storage) = self.storage {
            let disk = if storage == Storage::Shared { "shared" } else { name };
            node.market.log_trades();
            self.shared.disks.load(disk, &node.market, storage == Storage::Shared);
            self.tasks.spawn(save(Arc::clone(&self.shared), disk.to_owned(), storage, Arc::clone(&node)));
        }
        prepare(&node.market);
        self.shared.running_nodes.lock().unwrap().insert(id.clone(), Arc::clone(&node));
        // A new node cannot reach the nodes that are cut off either.
        let replaced: Vec<_> = self.replaced.iter().map(|replaced| replaced.id.clone()).collect();
        self.network.add_node_apart_from(&replaced, &id, node.clone(), MemberState::Joining);
        self.tasks.spawn(node.market.clone().run(node.ended.clone()));
        self.tasks.spawn(node.presence.clone().run(node.ended.clone()));
        let (shared, name) = (Arc::clone(&self.shared), name.to_owned());
        self.tasks.spawn(async move {
            let _ = tokio::time::timeout(Duration::from_millis(500), node.market.settled()).await;
            node.announce(MemberState::Ready);
            shared.nodes.lock().unwrap().insert(name, node);
        });
    }

    /// The time of an exact clock.
    pub(crate) fn now_us(&self) -> i64 {
        START_US + i64::try_from(self.shared.started.elapsed().as_micros()).unwrap()
    }

    /// Lets some milliseconds pass.
    pub(crate) async fn advance(&mut self, milliseconds: std::ops::Range<u64>) {
        tokio::time::sleep(Duration::from_millis(self.random.u64(milliseconds))).await;
        self.check_invariants();
    }

    /// Checks the invariants that hold at any time.
    fn check_invariants(&mut self) {
        self.shared.ledger.check();
        while let Some(ended) = self.tasks.try_join_next() {
            // Publishers and clients panic when a check fails.
            if let Err(panic) = ended.map_err(tokio::task::JoinError::try_into_panic)
                && let Ok(panic) = panic
            {
                std::panic::resume_unwind(panic);
            }
        }
        let gone = self.shared.gone.lock().unwrap();
        let is_long_gone = |member: &Member| {
            // A node that is only known from a peer counts as alive until that peer, too, is found to be gone.
            let is_hearsay = member.state == MemberState::Joining && !member.linked;
            let limit = if is_hearsay { 2 * self.detection_max } else { self.detection_max };
            gone.get(&member.node).is_some_and(|since| since.elapsed() > limit)
        };
        for node in self.shared.running_nodes.lock().unwrap().values().filter(|node| !gone.contains_key(&node.id)) {
            let view = node.members.view();
            let ghost = view.members().iter().find(|member| is_long_gone(member));
            assert!(ghost.is_none(), "{} considers a dead node alive: {ghost:?}", node.id);
        }
    }

    /// Shuts a node down gracefully.
    pub(crate) async fn drain(&mut self, name: &str) {
        let Some(node) = self.node(name) else { return };
        self.shared.log(&format!("{name} drains"));
        let mut peers = node.endpoint.nodes();
        node.announce(MemberState::Draining);
        let _ = tokio::time::timeout(Duration::from_secs(5), node.market.hand_over()).await;
        if let Some(sources) = &node.sources {
            sources.stop().await;
        }
        // Its clients reconnect to other nodes.
        self.shared.nodes.lock().unwrap().remove(name);
        tokio::time::sleep(Duration::from_millis(20)).await;
        node.update_members(|observer, _| observer.goodbye());
        let goodbye_at = Instant::now();
        if self.random.bool() {
            // In some runs, gossip also learns about the goodbye at once.
            self.node_infos.lock().unwrap().remove(&node.id);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        // A link that is replaced can lose the goodbye. That peer connects again, and finds the port closed.
        peers.extend(node.endpoint.nodes());
        peers.retain(|peer| !node.members.is_linked_since(peer, goodbye_at));
        if let Some(bars) = &node.bars {
            bars.save_last().await;
        }
        self.shared.stop_node(&node);
        self.network.crash(&node.id);
        let others = self.shared.running_nodes.lock().unwrap().clone();
        for other in peers.iter().filter_map(|other| others.get(other)) {
            other.observe(|observer, now| observer.port_closed(now, &node.id));
        }
        self.shared.log(&format!("{name} has left"));
    }

    /// Stops a node without a goodbye. Either its process crashes, which closes the links, or its machine loses power, which leaves them silent.
    pub(crate) fn crash(&mut self, name: &str) {
        let Some(node) = self.node(name) else { return };
        if self.random.bool() {
            self.shared.log(&format!("{name} loses power"));
            self.shared.stop_node(&node);
            return self.network.power_off(&node.id);
        }
        self.shared.log(&format!("{name} crashes"));
        let linked = node.endpoint.nodes();
        self.shared.stop_node(&node);
        self.network.crash(&node.id);
        let (shared, pause) = (Arc::clone(&self.shared), Duration::from_millis(self.random.u64(1..100)));
        self.tasks.spawn(async move {
            tokio::time::sleep(pause).await;
            let others = shared.running_nodes.lock().unwrap().clone();
            // Unless a new node has the same name and may answer at this address, connections are now refused.
            if others.keys().all(|other| other.name != node.id.name) {
                for other in linked.iter().filter_map(|other| others.get(other)) {
                    other.observe(|observer, now| observer.port_closed(now, &node.id));
                }
            }
        });
    }

    /// Breaks all links of a node.
    pub(crate) fn isolate(&mut self, name: &str) {
        self.shared.log(&format!("{name} loses all its links"));
        let nodes = self.network.nodes();
        for node in nodes.iter().filter(|node| &*node.name == name) {
            nodes.iter().for_each(|other| self.network.cut(node, other));
        }
    }

    /// Cuts off a node and starts a new one with the same name. The old node keeps running and returns when all links work again.
    pub(crate) fn replace(&mut self, name: &str) {
        let Some(node) = self.node(name) else { return };
        self.shared.log(&format!("{name} is cut off and replaced"));
        for other in self.network.nodes() {
            self.network.cut(&node.id, &other);
        }
        self.shared.disconnect_clients(&node);
        self.replaced.push(node);
        self.start(name);
    }

    /// Makes the link between two nodes again.
    pub(crate) fn link(&mut self, one: &str, other: &str) {
        let (Some(one), Some(other)) = (self.node(one), self.node(other)) else { return };
        self.shared.log(&format!("{} and {} are linked again", one.id, other.id));
        self.network.link(&one.id, &other.id);
    }

    /// Drops all messages from one node to another one.
    pub(crate) fn blackhole(&mut self, from: &str, to: &str) {
        let (Some(from), Some(to)) = (self.node(from), self.node(to)) else { return };
        self.shared.log(&format!("{} no longer receives messages from {}", to.id, from.id));
        self.network.blackhole(&from.id, &to.id);
    }

    /// Breaks the link between two nodes.
    pub(crate) fn cut(&mut self, one: &str, other: &str) {
        let Some((one, other)) = self.node(one).zip(self.node(other)) else { return };
        self.shared.log(&format!("the link between {} and {} breaks", one.id, other.id));
        self.network.cut(&one.id, &other.id);
    }

    /// Breaks a random link.
    pub(crate) fn cut_random_link(&mut self) {
        let nodes = self.network.nodes();
        let (one, other) = (self.random.usize(..nodes.len()), self.random.usize(..nodes.len()));
        if one != other {
            self.shared.log(&format!("the link between {} and {} breaks", nodes[one], nodes[other]));
            self.network.cut(&nodes[one], &nodes[other]);
        }
    }

    /// Drops all messages in one direction between two random nodes.
    pub(crate) fn blackhole_random_link(&mut self) {
        let nodes = self.network.nodes();
        let (one, other) = (self.random.usize(..nodes.len()), self.random.usize(..nodes.len()));
        if one != other {
            self.shared.log(&format!("{} no longer receives messages from {}", nodes[other], nodes[one]));
            self.network.blackhole(&nodes[one], &nodes[other]);
        }
    }

    /// Makes a random node slow, or normal again.
    pub(crate) fn slow_random_node(&mut self) {
        let nodes = self.network.nodes();
        let (node, is_slow) = (&nodes[self.random.usize(..nodes.len())], self.random.bool());
        self.set_slow(node, is_slow);
    }

    /// Makes the messages from and to a node slow, or normal again.
    pub(crate) fn set_slow(&self, node: &NodeId, is_slow: bool) {
        self.shared.log(&format!("{node} is slow: {is_slow}"));
        self.network.set_slow(node, is_slow);
    }

    /// Splits the cluster into two random parts.
    pub(crate) fn split(&mut self) {
        let nodes = self.network.nodes();
        let side: Vec<bool> = nodes.iter().map(|_| self.random.bool()).collect();
        self.shared.log(&format!("a split: {nodes:?} {side:?}"));
        for (one, node) in nodes.iter().enumerate() {
            for (other, peer) in nodes.iter().enumerate().skip(one + 1) {
                if side[one] != side[other] {
                    self.network.cut(node, peer);
                }
            }
        }
    }

    /// Drops all messages between these nodes and the others. No node notices it at once.
    pub(crate) fn partition(&mut self, names: &[&str]) {
        self.shared.log(&format!("{names:?} are cut off"));
        let (inside, outside): (Vec<_>, Vec<_>) =
            self.network.nodes().into_iter().partition(|node| names.contains(&&*node.name));
        for (one, other) in inside.iter().flat_map(|one| outside.iter().map(move |other| (one, other))) {
            self.network.blackhole(one, other);
            self.network.blackhole(other, one);
        }
    }

    /// Stops the process of a node for some milliseconds. It then serves requests before it hears the others again.
    pub(crate) async fn freeze(&mut self, name: &str, milliseconds: std::ops::Range<u64>) {
        let Some(node) = self.shared.nodes.lock().unwrap().remove(name) else { return };
        self.shared.log(&format!("{name} freezes"));
        *self.shared.frozen.lock().unwrap() = Some(node.id.clone());
        self.partition(&[name]);
        self.advance(milliseconds).await;

        self.shared.log(&format!("{name} resumes"));
        self.shared.nodes.lock().unwrap().insert(name.to_owned(), node);
        self.advance(0..1_000).await;
        self.heal_all();
        *self.shared.frozen.lock().unwrap() = None;
    }

    /// Repairs all links.
    pub(crate) fn heal_all(&mut self) {
        self.shared.log("all links work again");
        let nodes = self.network.nodes();
        nodes.iter().for_each(|node| self.network.set_slow(node, false));
        // A link that drops messages must be broken and made again.
        for (one, other) in self.network.blackholes() {
            self.network.cut(&one, &other);
        }
        for (index, one) in nodes.iter().enumerate() {
            for other in &nodes[index + 1..] {
                if !self.network.is_linked(one, other) {
                    self.network.link(one, other);
                }
            }
        }
        for node in std::mem::take(&mut self.replaced) {
            // A replaced node is stopped as soon as it can be reached. Until then, it is alive for nodes that do not know the new one.
            self.shared.gone.lock().unwrap().insert(node.id.clone(), Instant::now());
            let (network, shared) = (Arc::clone(&self.network), Arc::clone(&self.shared));
            self.tasks.spawn(async move {
                tokio::time::sleep(Duration::from_millis(500)).await;
                shared.stop_node(&node);
                network.crash(&node.id);
            });
        }
    }

    pub(crate) fn node(&self, name: &str) -> Option<Arc<Node>> {
        self.shared.nodes.lock().unwrap().get(name).cloned()
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.network.nodes().iter().any(|node| &*node.name == name)
    }

    /// The number of nodes that accept clients.
    pub(crate) fn ready_count(&self) -> usize {
        self.shared.nodes.lock().unwrap().len()
    }

    pub(crate) fn symbols() -> Vec<Symbol> {
        (0..SYMBOLS).map(|symbol| Symbol::new(&format!("SYM{symbol}")).unwrap()).collect()
    }

    /// Starts a publisher for each symbol.
    pub(crate) fn start_publishers(&mut self, nodes: &[&'static str]) {
        for symbol in Self::symbols() {
            let seed = self.random.u64(..);
            self.tasks.spawn(publish(Arc::clone(&self.shared), symbol, seed, nodes.into()));
        }
    }

    /// Starts a client that follows all symbols.
    pub(crate) fn start_client(&mut self, name: usize, nodes: &[&'static str]) {
        for symbol in Self::symbols() {
            let seed = self.random.u64(..);
            self.tasks.spawn(watch(Arc::clone(&self.shared), symbol, name, seed, nodes.into()));
        }
    }

    /// The bid that a client shows for a symbol.
    pub(crate) fn shown(&self, client: usize, symbol: &Symbol) -> u64 {
        self.shared.seen.lock().unwrap().get(&(client, symbol.clone())).map_or(0, |seen| seen.bid)
    }

    /// Starts publishers and two clients for each symbol.
    pub(crate) fn start_publishers_and_clients(&mut self) {
        self.start_publishers(&[]);
        for symbol in Self::symbols() {
            for name in 0..2 {
                let seed = self.random.u64(..);
                self.tasks.spawn(watch(Arc::clone(&self.shared), symbol.clone(), name, seed, Nodes::default()));
            }
        }
    }

    /// Publishes every symbol at every node at the same time, repeatedly.
    pub(crate) async fn publish_to_all(&mut self, time: Duration) {
        let end = Instant::now() + time;
        let mut number = 0;
        while Instant::now() < end {
            tokio::time::sleep(Duration::from_millis(5)).await;
            number += 1;
            let nodes: Vec<_> = self.shared.nodes.lock().unwrap().values().cloned().collect();
            for node in nodes {
                let quotes: Vec<_> = Self::symbols().iter().map(|symbol| quote(symbol, number)).collect();
                drop(self.tasks.spawn(async move {
                    node.market.ingest(quotes.into()).await;
                }));
            }
        }
    }

    /// Waits until the first nodes are ready.
    pub(crate) async fn wait_until_ready(&self) {
        while self.ready_count() < self.network.nodes().len() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until the last accepted quotes have had the time to reach their replicas: the interval of 100 ms, and the longest delay of a link.
    pub(crate) async fn wait_for_replicas(&self) {
        let last = *self.shared.quoted.lock().unwrap().values().max().expect("a quote was accepted");
        tokio::time::sleep_until(last + Duration::from_millis(145)).await;
    }

    /// Repairs all links, checks that quotes are accepted again, stops publishing and waits until the cluster is stable.
    pub(crate) async fn settle(&mut self) {
        tokio::time::sleep(Duration::from_millis(600)).await;
        self.heal_all();
        // Replaced nodes stop now, and another node may have lost its power just before.
        tokio::time::sleep(Duration::from_millis(600)).await;
        let healed = Instant::now();
        while !self.sees_only_running_nodes() && healed.elapsed() < self.detection_max {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
        // A publisher that has failed a check has also stopped.
        self.check_invariants();
        for (symbol, last) in
            self.shared.quoted.lock().unwrap().iter().filter(|_| !self.shared.has_stopped_publishing())
        {
            assert!(last.elapsed() < Duration::from_secs(1), "{symbol}: no quote is accepted although all links work");
        }
        self.stop_publishing();
        tokio::time::sleep(Duration::from_millis(4_500)).await;
        // A symbol can become stale shortly before the checks. Its status then gets half a second to reach the clients.
        loop {
            let before = self.live_count();
            tokio::time::sleep(Duration::from_millis(500)).await;
            if self.live_count() >= before {
                break;
            }
        }
        self.check_invariants();
    }

    /// The number of symbols that are not stale at their owners.
    fn live_count(&self) -> usize {
        let nodes = self.shared.nodes.lock().unwrap();
        let owned = nodes.values().flat_map(|node| node.market.list(None, 1_000));
        owned.filter(|latest| latest.status.state == State::Ok).count()
    }

    /// Whether no node considers a stopped one alive.
    fn sees_only_running_nodes(&self) -> bool {
        let running = self.shared.running_nodes.lock().unwrap();
        let is_right =
            |node: &Arc<Node>| node.members.view().members().iter().all(|seen| running.contains_key(&seen.node));
        running.values().all(is_right)
    }

    /// Removes all symbols. The request reaches a random node.
    pub(crate) fn forget_all(&mut self) {
        let nodes: Vec<_> = self.shared.nodes.lock().unwrap().values().cloned().collect();
        let node = &nodes[self.random.usize(..nodes.len())];
        self.shared.log(&format!("{} removes all symbols", node.id));
        node.market.forget(Self::symbols());
    }

    /// Stops all publishers.
    pub(crate) fn stop_publishing(&self) {
        self.shared.log("publishing stops");
        self.shared.has_stopped_publishing.store(true, Ordering::Relaxed);
    }
}
