//! The balance of sockets in virtual time: nodes that run the real rule, and a load balancer that places their clients.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use tickwire_cluster::balance::{BalanceMutation, BalanceRule, Settling, SocketLoad};
use tickwire_faults::mutate;
use tickwire_pubsub::{Member, MemberState, NodeId, View};

use crate::seeds::{mutate_named, try_seeds};

const INTERVAL: Duration = Duration::from_secs(30);

/// A load balancer that chooses at random needs about 50 minutes.
const BALANCED_WITHIN: Duration = Duration::from_mins(90);

/// The first violation of a run.
type Outcome = Result<(), String>;

type Scenario = fn(u64) -> Outcome;

/// How the load balancer chooses a node.
#[derive(Debug, Clone, Copy)]
enum Policy {
    Emptiest,
    RoundRobin,
    Random,
}

struct Socket {
    opened_at: Instant,
    /// How often the balance has moved the client.
    moves: u32,
}

struct Node {
    id: NodeId,
    state: MemberState,
    answers: bool,
    started_at: Instant,
    next_round: Instant,
    settling: Settling,
    sockets: Vec<Socket>,
}

struct Cluster {
    random: fastrand::Rng,
    rule: BalanceRule,
    policy: Policy,
    now: Instant,
    nodes: Vec<Node>,
    starts: u64,
    connects: usize,
    moves: usize,
    /// How often one client may move. Each scenario raises it when a node gives a reason to move.
    moves_max: u32,
}

impl Cluster {
    /// A cluster without nodes. Its rule has no tolerance, so that small numbers of clients show the limit of 110 %.
    fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let policy = [Policy::Emptiest, Policy::RoundRobin, Policy::Random][random.usize(..3)];
        let rule = BalanceRule { tolerance: 0, ..BalanceRule::default() };
        let now = Instant::now();
        Self { random, rule, policy, now, nodes: Vec::new(), starts: 0, connects: 0, moves: 0, moves_max: 0 }
    }

    /// Three to five nodes that have had the same number of clients for a while.
    fn even(seed: u64) -> Result<Self, String> {
        let mut cluster = Self::new(seed);
        let sockets = cluster.random.usize(800..1_200);
        let opened_at = cluster.now;
        for _ in 0..cluster.random.usize(3..=5) {
            cluster.start(MemberState::Ready).sockets.resize_with(sockets, || Socket { opened_at, moves: 0 });
        }
        cluster.run(Duration::from_mins(7))?;
        Ok(cluster)
    }

    fn start(&mut self, state: MemberState) -> &mut Node {
        self.starts += 1;
        self.nodes.push(Node {
            id: NodeId::new(&format!("n{}", self.starts), 1),
            state,
            answers: true,
            started_at: self.now,
            next_round: self.now + INTERVAL.mul_f64(self.random.f64()),
            settling: Settling::default(),
            sockets: Vec::new(),
        });
        self.nodes.last_mut().unwrap()
    }

    /// Ends the oldest node. Its clients connect to the other ones.
    fn stop_oldest(&mut self) {
        self.nodes.remove(0).sockets.into_iter().for_each(|socket| self.connect(socket.moves));
    }

    fn connect(&mut self, moves: u32) {
        let ready = self.nodes.iter_mut().filter(|node| node.state == MemberState::Ready);
        let mut ready: Vec<_> = ready.map(|node| &mut node.sockets).collect();
        self.connects += 1;
        let index = match self.policy {
            Policy::Emptiest => (0..ready.len()).min_by_key(|index| ready[*index].len()).unwrap(),
            Policy::RoundRobin => self.connects % ready.len(),
            Policy::Random => self.random.usize(..ready.len()),
        };
        ready[index].push(Socket { opened_at: self.now, moves });
    }

    fn run(&mut self, time: Duration) -> Outcome {
        let end = self.now + time;
        loop {
            let (index, node) = self.nodes.iter_mut().enumerate().min_by_key(|(_, node)| node.next_round).unwrap();
            if node.next_round > end {
                self.now = end;
                return Ok(());
            }
            self.now = node.next_round;
            node.next_round += INTERVAL;
            self.round(index)?;
        }
    }

    /// Runs for a random time of some minutes that is shorter than the delay of the rule.
    fn run_briefly(&mut self) -> Outcome {
        let time = Duration::from_millis(self.random.u64(100_000..240_000));
        self.run(time)
    }

    fn round(&mut self, index: usize) -> Outcome {
        let member = |node: &Node| Member { node: node.id.clone(), state: node.state, zone: "".into(), linked: true };
        let view = View::new(self.nodes[index].id.clone(), self.nodes.iter().map(member).collect());
        if !self.nodes[index].settling.is_settled(&view, &self.rule, self.now) {
            return Ok(());
        }
        let Some(excess) = self.rule.excess(&view, &self.loads(), self.now) else { return Ok(()) };
        let node = &mut self.nodes[index];
        if excess.sockets > node.sockets.len().div_ceil(100) + 1 {
            return Err(format!("{} closes {} of {} sockets at once", node.id, excess.sockets, node.sockets.len()));
        }
        // Workers close any old sockets, not the oldest ones.
        let old = node.sockets.partition_point(|socket| socket.opened_at < excess.opened_before);
        for closed in 0..excess.sockets.min(old) {
            let socket = self.nodes[index].sockets.remove(self.random.usize(..old - closed));
            if socket.moves >= self.moves_max {
                return Err(format!("a client moves more than {} times with {:?}", self.moves_max, self.policy));
            }
            self.moves += 1;
            self.connect(socket.moves + 1);
        }
        Ok(())
    }

    fn loads(&self) -> BTreeMap<NodeId, SocketLoad> {
        let load = |node: &Node| SocketLoad {
            sockets: node.sockets.len() as u64,
            uptime_s: (self.now - node.started_at).as_secs(),
        };
        self.nodes.iter().filter(|node| node.answers).map(|node| (node.id.clone(), load(node))).collect()
    }

    /// Checks that the cluster becomes balanced, and that no client moves afterwards.
    fn conclude(mut self) -> Outcome {
        self.run(BALANCED_WITHIN)?;
        let sockets: Vec<_> = self.nodes.iter().map(|node| node.sockets.len()).collect();
        let total: usize = sockets.iter().sum();
        if sockets.iter().any(|own| own * sockets.len() * 100 > total * 110) {
            return Err(format!("a node stays above 110 % with {:?}: {sockets:?}", self.policy));
        }
        if matches!(self.policy, Policy::Emptiest) && self.moves > total / 2 {
            return Err(format!("{} of {total} clients have moved", self.moves));
        }
        self.moves_max = 0;
        self.run(Duration::from_mins(10))
    }
}

fn new_node(seed: u64) -> Outcome {
    let mut cluster = Cluster::even(seed)?;
    cluster.start(MemberState::Ready);
    cluster.moves_max = 1;
    cluster.conclude()
}

fn second_node_during_the_moves(seed: u64) -> Outcome {
    let mut cluster = Cluster::even(seed)?;
    cluster.start(MemberState::Ready);
    cluster.moves_max = 1;
    let time = Duration::from_secs(cluster.random.u64(..1_200));
    cluster.run(time)?;
    cluster.start(MemberState::Ready);
    cluster.moves_max = 2;
    cluster.conclude()
}

/// All nodes start together, and the clients connect before the last one is ready.
fn slow_start(seed: u64) -> Outcome {
    let mut cluster = Cluster::new(seed);
    for state in [MemberState::Ready, MemberState::Ready, MemberState::Ready, MemberState::Joining] {
        cluster.start(state);
    }
    cluster.run_briefly()?;
    (0..3_000).for_each(|_| cluster.connect(0));
    cluster.nodes[3].state = MemberState::Ready;
    cluster.moves_max = 1;
    cluster.conclude()
}

/// No client moves for the balance before the last node is replaced.
fn rolling_restart(seed: u64) -> Outcome {
    let mut cluster = Cluster::even(seed)?;
    for _ in 0..cluster.nodes.len() {
        cluster.start(MemberState::Ready);
        cluster.run_briefly()?;
        cluster.stop_oldest();
        cluster.run(INTERVAL)?;
    }
    cluster.moves_max = 1;
    cluster.conclude()
}

/// The load balancer sends no clients to such a node, so moves would be useless.
fn node_never_ready(seed: u64) -> Outcome {
    let mut cluster = Cluster::even(seed)?;
    cluster.start(MemberState::Joining);
    cluster.run(Duration::from_mins(20))
}

/// Without the node that has the most sockets, the average would be too low.
fn silent_node(seed: u64) -> Outcome {
    let mut cluster = Cluster::even(seed)?;
    cluster.start(MemberState::Ready);
    cluster.nodes[0].answers = false;
    cluster.run(Duration::from_mins(20))?;
    cluster.nodes[0].answers = true;
    cluster.moves_max = 1;
    cluster.conclude()
}

#[test]
fn any_seed_balances_the_sockets_and_moves_each_client_once_for_a_new_node() {
    let scenarios: [Scenario; 6] =
        [new_node, second_node_during_the_moves, slow_start, rolling_restart, node_never_ready, silent_node];
    let _active = mutate_named(BalanceMutation::ALL);
    try_seeds(|seed| scenarios.iter().find_map(|scenario| scenario(seed).err()));
}

#[test]
fn simulator_finds_each_mutation_of_the_balance() {
    let found: [(_, Scenario, _); 7] = [
        (BalanceMutation::MovedSocketsClosed, new_node, "more than 1 times"),
        (BalanceMutation::OldestNodeDecides, rolling_restart, "stays above"),
        (BalanceMutation::SlowStartIgnored, slow_start, "stays above"),
        (BalanceMutation::ChangeNotAwaited, rolling_restart, "more than 0 times"),
        (BalanceMutation::SilentNodeIgnored, silent_node, "more than 0 times"),
        (BalanceMutation::UnreadyNodeCounted, node_never_ready, "more than 0 times"),
        (BalanceMutation::ExcessClosedAtOnce, new_node, "at once"),
    ];
    assert_eq!(found.map(|(mutation, ..)| mutation), BalanceMutation::ALL);
    for (mutation, scenario, reason) in found {
        let _active = mutate(mutation);
        let is_found = (0..8).filter_map(|seed| scenario(seed).err()).any(|failure| failure.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
