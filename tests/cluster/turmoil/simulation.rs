//! Simulated machines with nodes, and the conditions that the nodes must meet.
#![expect(clippy::disallowed_methods, reason = "tasks end with the simulation")]

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use tickwire_cluster::{Cluster, ClusterConfig, DiscoveryConfig, LinkReport, Secrets};
use tickwire_pubsub::{MemberState, Members as _, NodeId, Peers as _};
use tokio::runtime::Handle;
use turmoil::Sim;

use crate::{network::SimulatedNetwork, node::Node, quotes::QuoteTracker};

/// The port of every node.
pub(crate) const PORT: u16 = 4100;

/// A condition that is not met within this virtual time counts as never met. It is several times as long as the slowest detection of a
/// fault.
const TIMEOUT: Duration = Duration::from_secs(60);

/// More than the number of starts in any scenario.
const CLOCK_STEP: u64 = 100;

/// Machines and their network. A machine may have a node.
pub(crate) struct Simulation {
    pub(crate) network: Sim<'static>,
    pub(crate) random: fastrand::Rng,
    /// The machines by name.
    machines: BTreeMap<&'static str, Arc<Machine>>,
    incarnations: Arc<AtomicU64>,
    quotes: Arc<QuoteTracker>,
}

/// A weak reference to the node of a machine. The machine itself owns the node, because the node's sockets must be closed there.
#[derive(Default)]
struct Machine(Mutex<Option<(Weak<Node>, Handle)>>);

impl Machine {
    fn running(&self) -> MutexGuard<'_, Option<(Weak<Node>, Handle)>> {
        self.0.lock().unwrap()
    }

    /// The node, unless it is being stopped.
    fn node(&self) -> Option<Arc<Node>> {
        self.running().as_ref()?.0.upgrade().filter(|node| !node.end.is_cancelled())
    }
}

impl Simulation {
    /// The seed determines the delays of the network and the pauses of the mesh. Keys, the order of simultaneous events and the choice of gossip
    /// partners stay random: tokio takes a seed only with `--cfg tokio_unstable`, and chitchat takes none.
    pub(crate) fn new(seed: u64) -> Self {
        // All nodes run in this thread, and the mesh uses its generator.
        fastrand::seed(seed);
        let mut random = fastrand::Rng::with_seed(seed);
        let latency = Duration::from_millis(random.u64(2..40));
        let network = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(60 * 60))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(latency)
            .tick_duration(Duration::from_millis(2))
            .enable_random_order()
            // Chitchat encodes and decodes its messages only on real loopback sockets.
            .enable_tokio_io()
            .build();
        let incarnations = Arc::new(AtomicU64::new(CLOCK_STEP * 10));
        Self { network, random, machines: BTreeMap::new(), incarnations, quotes: Arc::default() }
    }

    /// Starts the nodes `a`, `b` and `c`.
    pub(crate) fn starting(seed: u64) -> Self {
        let mut sim = Self::new(seed);
        for name in ["a", "b", "c"] {
            sim.start(name, name, &["a", "b", "c"]);
        }
        sim
    }

    /// Starts the same nodes, and waits until they are linked.
    pub(crate) fn with_three_nodes(seed: u64) -> Self {
        let mut sim = Self::starting(seed);
        sim.run_until_agreed(3);
        sim
    }

    /// Starts a node on a new machine. The machines in `seeds` are the seeds of its discovery.
    pub(crate) fn start(&mut self, machine: &'static str, name: &'static str, seeds: &[&str]) {
        self.start_advertising(machine, machine, name, seeds);
    }

    /// Starts a node that advertises the address of this machine, which may be another one than its own.
    pub(crate) fn start_advertising(
        &mut self,
        advertised: &str,
        machine: &'static str,
        name: &'static str,
        seeds: &[&str],
    ) {
        let address = SocketAddr::new(self.network.lookup(advertised), PORT);
        let seeds: Vec<_> = seeds.iter().map(|seed| format!("{}:{PORT}", self.network.lookup(*seed))).collect();
        let (host, incarnations, quotes) =
            (Arc::<Machine>::default(), Arc::clone(&self.incarnations), Arc::clone(&self.quotes));
        self.machines.insert(machine, Arc::clone(&host));
        self.network.host(machine, move || {
            let config = ClusterConfig {
                node: NodeId::new(name, incarnations.fetch_add(1, Ordering::Relaxed) + 1),
                zone: "".into(),
                version: "1.2.3",
                listen: SocketAddr::from(([0, 0, 0, 0], PORT)),
                advertise: Some(address),
                secrets: Secrets::new("turmoil", Some(b"a secret of the tests"), None),
                tls: None,
                discovery: DiscoveryConfig::Static { seeds: seeds.clone() },
                poll_interval: Duration::from_secs(10),
                join_timeout: Duration::from_millis(500),
            };
            let (host, quotes) = (Arc::clone(&host), Arc::clone(&quotes));
            async move {
                let node = Node::new(Cluster::bind_in(Arc::new(SimulatedNetwork), config).await?);
                *host.running() = Some((Arc::downgrade(&node), Handle::current()));
                let result = Arc::clone(&node).run(quotes).await;
                *host.running() = None;
                result
            }
        });
    }

    /// Crashes a machine. Its connections are reset, as those of a killed process are.
    pub(crate) fn crash(&mut self, machine: &str) {
        *self.machines[machine].running() = None;
        self.network.crash(machine);
    }

    /// Restarts the node of a machine with the next incarnation.
    pub(crate) fn restart(&mut self, machine: &str) {
        self.network.bounce(machine);
    }

    /// The next node that starts has an earlier incarnation than all nodes before it.
    pub(crate) fn set_clock_back(&self) {
        self.incarnations.fetch_sub(CLOCK_STEP, Ordering::Relaxed);
    }

    /// The running nodes.
    pub(crate) fn nodes(&self) -> Vec<Arc<Node>> {
        self.machines.values().filter_map(|host| host.node()).collect()
    }

    fn node(&self, machine: &str) -> Arc<Node> {
        self.machines[machine].node().expect("the node runs")
    }

    pub(crate) fn id(&self, machine: &str) -> NodeId {
        self.node(machine).id.clone()
    }

    pub(crate) fn is_up(&self, machine: &str) -> bool {
        self.machines[machine].node().is_some()
    }

    pub(crate) fn is_ready(&self, machine: &str) -> bool {
        let Some(node) = self.machines[machine].node() else { return false };
        node.cluster.view().member(&node.id).is_some_and(|member| member.state == MemberState::Ready)
    }

    /// Two different machines out of `a`, `b` and `c`.
    pub(crate) fn random_pair(&mut self) -> (&'static str, &'static str) {
        let mut names = ["a", "b", "c"];
        self.random.shuffle(&mut names);
        (names[0], names[1])
    }

    /// Ends all partitions and delivers the delayed packets.
    pub(crate) fn heal(&mut self) {
        let machines: Vec<_> = self.machines.keys().copied().collect();
        machines.iter().for_each(|one| machines.iter().for_each(|other| self.network.release(*one, *other)));
    }

    /// Runs a future at a node and the simulation until the future is done.
    pub(crate) fn run_on<T, W>(&mut self, machine: &str, work: impl FnOnce(Arc<Node>) -> W) -> T
    where
        T: Send + 'static,
        W: Future<Output = T> + Send + 'static,
    {
        let runtime = self.machines[machine].running().as_ref().expect("the node runs").1.clone();
        let work = runtime.spawn(work(self.node(machine)));
        self.run_until("the future at the node is done", |_| work.is_finished());
        work.now_or_never().unwrap().unwrap()
    }

    /// Runs the simulation for this time.
    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.network.elapsed() + time;
        while self.network.elapsed() < end {
            self.network.step().unwrap();
        }
    }

    /// Runs the simulation until a condition is met.
    pub(crate) fn run_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let end = self.network.elapsed() + TIMEOUT;
        while !condition(self) {
            assert!(self.network.elapsed() < end, "not within the time limit: {what}; {:#?}", self.views());
            self.network.step().unwrap();
        }
    }

    /// The membership as each node sees it.
    fn views(&self) -> BTreeMap<NodeId, Vec<(NodeId, MemberState, bool)>> {
        let seen = |node: Arc<Node>| {
            let view = node.cluster.view();
            let members = view.members().iter().map(|member| (member.node.clone(), member.state, member.linked));
            (node.id.clone(), members.collect())
        };
        self.nodes().into_iter().map(seen).collect()
    }

    /// Whether exactly these nodes are alive for the node of a machine, linked or not.
    pub(crate) fn sees(&self, machine: &str, names: &[&str]) -> bool {
        self.node(machine).cluster.view().members().iter().map(|member| &*member.node.name).eq(names.iter().copied())
    }

    pub(crate) fn is_linked(&self, machine: &str, to: &str) -> bool {
        self.node(machine).cluster.nodes().iter().any(|node| &*node.name == to)
    }

    /// Whether a node reaches another one only through a third one.
    pub(crate) fn is_indirectly_linked(&self, machine: &str, to: &str) -> bool {
        self.link_to(machine, to).is_some_and(|link| link.through.is_some())
    }

    pub(crate) fn is_directly_linked(&self, machine: &str, to: &str) -> bool {
        self.link_to(machine, to).is_some_and(|link| link.through.is_none())
    }

    pub(crate) fn link_to(&self, machine: &str, to: &str) -> Option<LinkReport> {
        let members = self.node(machine).cluster.report().members;
        members.into_iter().find(|member| &*member.node.name == to)?.link
    }

    /// Fails if a node has received numbers that were late, missing or not announced.
    pub(crate) fn assert_numbers_in_order(&self) {
        for node in self.nodes() {
            let numbers = node.numbers.lock().unwrap();
            assert!(numbers.violations.is_empty(), "{}: {:?}", node.id, numbers.violations);
        }
    }

    /// Whether each node sees exactly the running nodes, all ready and linked.
    fn is_agreed(&self) -> bool {
        let views = self.views();
        let is_ready = |(node, state, linked): &(NodeId, _, _)| {
            views.contains_key(node) && *state == MemberState::Ready && *linked
        };
        views.values().all(|view| view.len() == views.len() && view.iter().all(is_ready))
    }

    /// Runs the simulation until this number of nodes runs and all agree.
    pub(crate) fn run_until_agreed(&mut self, nodes: usize) {
        self.run_until("all nodes see all others", |sim| sim.nodes().len() == nodes && sim.is_agreed());
    }

    /// Runs the simulation until every client shows a newer value of its symbol.
    pub(crate) fn run_until_newer_values(&mut self) {
        let before = self.quotes.shown();
        self.run_until("all clients show newer values", |sim| sim.quotes.has_newer_values(&before, &sim.nodes()));
    }

    /// Checks that three nodes agree on the membership, on the owner of each symbol and on its value, and that all numbers arrive. Stops
    /// the publishers.
    pub(crate) fn assert_converges(&mut self) {
        self.run_until_agreed(3);
        self.run_for(Duration::from_secs(5));
        self.run_until_agreed(3);
        self.quotes.close();
        self.run_until("all numbers have arrived", |sim| {
            let nodes = sim.nodes();
            nodes.iter().all(|to| nodes.iter().all(|from| from.id == to.id || to.has_received_all_from(from)))
        });
        self.run_until("each symbol has its preferred owner", |sim| QuoteTracker::has_correct_owners(&sim.nodes()));
        self.run_until("all clients show the same values", |sim| sim.quotes.has_converged(&sim.nodes()));
        self.assert_numbers_in_order();
    }
}
