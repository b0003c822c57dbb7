//! A cluster with clients, and the faults that can happen to it. One node has a fault at a time.

use std::{ops::Range, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tickwire_broker::{Qos, StoreKind};
use tickwire_pubsub::{
    MemberState, NodeId,
    testing::{Conditions, Network},
};
use tokio::{runtime, sync::oneshot};

use super::{
    client::{Client, Leaving, Profile},
    ledger::Run,
    links::Activity,
    node::{Disk, Node, Setup},
};

pub(crate) const NODES: usize = 3;

/// Chooses the node for a client.
pub(super) struct Balancer {
    run: Arc<Run>,
    /// The newest run of each node, and whether it takes new clients.
    nodes: Mutex<Vec<(Arc<Node>, bool)>>,
}

impl Balancer {
    pub(super) fn node(&self, index: usize) -> Arc<Node> {
        Arc::clone(&self.nodes.lock()[index].0)
    }

    pub(super) fn choose(&self) -> usize {
        let open: Vec<_> = (0..NODES).filter(|index| self.nodes.lock()[*index].1).collect();
        open[self.run.index(open.len())]
    }

    fn set_open(&self, index: usize, is_open: bool) {
        self.nodes.lock()[index].1 = is_open;
    }
}

/// Something that a client does again and again while time passes.
pub(super) enum Habit {
    Publishes { topic: &'static str, qos: Qos, retain: bool },
    Moves,
}

pub(crate) struct World {
    pub(crate) run: Arc<Run>,
    pub(crate) network: Arc<Network>,
    pub(super) balancer: Arc<Balancer>,
    pub(crate) setup: Setup,
    pub(super) disks: Vec<Arc<Disk>>,
    pub(super) clients: Vec<Arc<Client>>,
    pub(super) habits: Vec<(Arc<Client>, Habit)>,
    /// Ends the background work of each node, and tells when its last changes are saved.
    stops: Vec<Option<(oneshot::Sender<()>, oneshot::Receiver<()>)>>,
    starts: u64,
}

impl World {
    /// Runs a scenario on a cluster of nodes of this version. Returns the number of steps, which differs between runs that differ.
    pub(crate) fn run(seed: u64, setup: Setup, scenario: impl AsyncFnOnce(&mut Self)) -> u64 {
        let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let run = Arc::new(Run::new(seed));
            let delay = Duration::ZERO..Duration::from_millis(run.number(1..5));
            let network = Network::with_conditions(Conditions { seed, delay, ..Conditions::INSTANT });
            let shared = Disk::new(&run);
            let disk = |_| if setup.store == Some(StoreKind::Shared) { Arc::clone(&shared) } else { Disk::new(&run) };
            let mut world = Self {
                balancer: Arc::new(Balancer { run: Arc::clone(&run), nodes: Mutex::default() }),
                disks: (0..NODES).map(disk).collect(),
                stops: (0..NODES).map(|_| None).collect(),
                clients: Vec::new(),
                habits: Vec::new(),
                starts: 0,
                run,
                network,
                setup,
            };
            for index in 0..NODES {
                world.start(index).await;
            }
            scenario(&mut world).await;
            (0..NODES).for_each(|index| world.node(index).process.set(Activity::Dead));
            world.run.ledger().next_step() + world.run.now_ms()
        })
    }

    pub(crate) fn node(&self, index: usize) -> Arc<Node> {
        self.balancer.node(index)
    }

    pub(super) fn others(&self, index: usize) -> Vec<NodeId> {
        (0..NODES).filter(|other| *other != index).map(|other| self.node(other).id.clone()).collect()
    }

    pub(crate) async fn start(&mut self, index: usize) {
        self.starts += 1;
        let id = NodeId::new(&format!("n{index}"), 2 * self.starts + 1);
        self.run.tell(format_args!("{id:?} starts"));
        let node = Arc::new(Node::new(&self.run, &self.network, id, &self.setup));
        node.broker.load(Arc::clone(&self.disks[index]) as _).await.unwrap();
        let (stop, stopped) = oneshot::channel();
        let (running, ended) = oneshot::channel();
        let work = Arc::clone(&node.broker).run(stopped.map(drop).boxed());
        node.process.spawn(work.map(move |()| drop(running)).boxed());
        self.stops[index] = Some((stop, ended));
        self.network.add_node(&node.id, Arc::clone(&node.links) as _, MemberState::Joining);
        node.broker.join().await;
        self.network.set_state(&node.id, MemberState::Ready);
        let mut nodes = self.balancer.nodes.lock();
        match nodes.get_mut(index) {
            Some(known) => *known = (node, true),
            None => nodes.push((node, true)),
        }
    }

    /// Connects a new client, and waits until it has subscribed.
    pub(super) async fn connect(&mut self, profile: Profile, node: usize) -> Arc<Client> {
        let client = Client::new(&self.run, &self.balancer, profile);
        client.move_to(node, Leaving::Closing);
        self.clients.push(Arc::clone(&client));
        self.until_idle(&client).await;
        client
    }

    pub(super) async fn until_idle(&self, client: &Client) {
        let name = client.state().profile.name.clone();
        self.until(&format!("{name} has all answers"), || client.state().is_idle()).await;
    }

    /// Waits for something that must happen within some seconds.
    pub(crate) async fn until(&self, what: &str, has_happened: impl Fn() -> bool) {
        let began = self.run.now_ms();
        while !has_happened() {
            let waited = self.run.now_ms() - began;
            assert!(waited < 30_000, "waited in vain until {what}");
            tokio::time::sleep(Duration::from_millis(1 + waited / 4)).await;
        }
    }

    /// Lets some milliseconds pass while the clients follow their habits. They act in bursts, because the faults of interest need events that are close.
    pub(super) async fn pass(&self, time: Range<u64>) {
        let time = self.run.number(time);
        let until = self.run.now_ms() + time;
        while self.run.now_ms() < until {
            for _ in 0..4 {
                self.act();
                self.run.pause(0..4).await;
            }
            let longest = (time / 2).max(10).min(until.saturating_sub(self.run.now_ms()));
            self.run.pause(longest / 4..longest + 1).await;
        }
    }

    fn act(&self) {
        if self.habits.is_empty() {
            return;
        }
        match &self.habits[self.run.index(self.habits.len())] {
            (client, Habit::Publishes { topic, qos, retain }) => drop(client.publish(topic, *qos, *retain)),
            (client, Habit::Moves) if self.run.chance(10) => client.leave(self.some_leaving()),
            (client, Habit::Moves) => client.move_to(self.balancer.choose(), self.some_leaving()),
        }
    }

    fn some_leaving(&self) -> Leaving {
        [Leaving::Closing, Leaving::Breaking, Leaving::Vanishing][self.run.index(3)]
    }

    /// The messages from and to a node take much longer for a while.
    pub(super) async fn slow_down(&self, index: usize) {
        let node = self.node(index);
        self.run.tell(format_args!("{} is slow", node.id));
        self.network.set_slow(&node.id, true);
        self.pass(200..1_000).await;
        self.network.set_slow(&node.id, false);
    }

    /// A node does not run for a time that its links outlast.
    pub(super) async fn stall(&self, index: usize, time: Range<u64>) {
        let node = self.node(index);
        self.run.tell(format_args!("{} stalls", node.id));
        node.process.set(Activity::Frozen);
        self.pass(time).await;
        self.run.tell(format_args!("{} runs", node.id));
        node.process.set(Activity::Running);
    }

    /// A node does not run for so long that the others take it for dead.
    pub(super) async fn freeze(&self, index: usize) {
        let node = self.node(index);
        self.run.tell(format_args!("{} freezes", node.id));
        node.process.set(Activity::Frozen);
        self.pass(2_000..3_000).await;
        self.balancer.set_open(index, false);
        self.lose(index, &self.others(index)).await;
        self.pass(100..9_000).await;
        self.run.tell(format_args!("{} runs", node.id));
        node.process.set(Activity::Running);
        self.balancer.set_open(index, true);
        self.pass(1..500).await;
        self.heal(index).await;
    }

    /// Cuts a node off from all others, or from one. Its clients still reach it.
    pub(super) async fn split(&self, index: usize) {
        let node = self.node(index);
        let mut others = self.others(index);
        others.truncate(if self.run.chance(70) { NODES } else { 1 });
        self.run.tell(format_args!("{} is cut off from {others:?}", node.id));
        if self.run.chance(60) {
            for other in &others {
                self.network.blackhole(&node.id, other);
                self.network.blackhole(other, &node.id);
            }
            self.pass(2_000..3_000).await;
        }
        if self.run.chance(30) {
            others.iter().for_each(|other| self.network.cut(&node.id, other));
            self.pass(1..300).await;
        } else {
            self.lose(index, &others).await;
            others.iter().for_each(|other| self.network.declare_dead(&node.id, other));
            self.pass(100..9_000).await;
        }
        self.heal(index).await;
    }

    /// Some nodes lose their links to one, and then take it for dead.
    async fn lose(&self, index: usize, others: &[NodeId]) {
        let lost = self.node(index).id.clone();
        for other in others {
            self.run.tell(format_args!("{other} loses its link to {lost}"));
            self.network.cut(&lost, other);
            self.pass(0..30).await;
        }
        self.pass(100..2_000).await;
        others.iter().for_each(|other| self.network.declare_dead(other, &lost));
    }

    async fn heal(&self, index: usize) {
        for other in self.others(index) {
            self.run.tell(format_args!("{other} is linked with n{index}"));
            self.network.link(&self.node(index).id, &other);
            self.pass(0..30).await;
        }
    }

    /// Kills a node, and starts it again some seconds later.
    pub(super) async fn crash(&mut self, index: usize) {
        self.kill(index).await;
        self.pass(1..9_000).await;
        self.start(index).await;
    }

    /// Kills a node, and waits until the others take it for dead.
    pub(crate) async fn kill(&self, index: usize) {
        let node = self.node(index);
        self.run.tell(format_args!("{} crashes", node.id));
        node.process.set(Activity::Dead);
        self.balancer.set_open(index, false);
        if self.run.chance(30) {
            self.network.power_off(&node.id);
            self.pass(2_000..3_000).await;
        } else {
            self.network.crash(&node.id);
        }
        self.clients_lose(index);
        self.lose(index, &self.others(index)).await;
    }

    fn clients_lose(&self, index: usize) {
        for client in &self.clients {
            if client.state().node() == Some(index) {
                client.move_to(self.balancer.choose(), Leaving::Closing);
            }
        }
    }

    /// Drains a node as the server does, and stops it.
    pub(crate) async fn stop(&mut self, index: usize) {
        let node = self.node(index);
        self.run.tell(format_args!("{} drains", node.id));
        self.network.set_state(&node.id, MemberState::Draining);
        self.balancer.set_open(index, false);
        node.broker.close_connections(|_, _| true);
        self.clients_lose(index);
        self.pass(0..30).await;
        let broker = Arc::clone(&node.broker);
        let handover = tokio::spawn(async move { broker.hand_over_sessions().await });
        while !handover.is_finished() {
            self.pass(5..30).await;
        }
        assert_eq!(handover.await.unwrap(), 0, "sessions stay on a node that stops");
        self.run.tell(format_args!("{} stops", node.id));
        self.network.crash(&node.id);
        self.others(index).iter().for_each(|other| self.network.declare_dead(other, &node.id));
        let (stop, ended) = self.stops[index].take().unwrap();
        drop(stop);
        ended.await.unwrap_err();
        node.process.set(Activity::Dead);
    }

    pub(super) async fn restart(&mut self, index: usize) {
        self.stop(index).await;
        self.pass(1..500).await;
        self.start(index).await;
    }
}
