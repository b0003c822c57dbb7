//! Runs the rule of singletons on nodes that start, drain, crash and lose their links, with questions and answers that are late or lost.

use std::{collections::BTreeSet, time::Instant};

use tickwire_cluster::singleton::{Action, Question, Singleton, SingletonMutation, Stance, TICK};
use tickwire_faults::mutate;
use tickwire_pubsub::{Member, MemberState, NodeId, View};

use crate::seeds::{mutate_named, try_seeds};

type Outcome = Result<(), String>;
type Scenario = fn(u64) -> Outcome;

/// Ticks until a question counts as unanswered.
const DEADLINE: u32 = 10;

/// The most ticks until a node notices that another one has died.
const DETECTION: u32 = 30;

/// The task must run again within five seconds after a crash.
const RECOVERY: u32 = 50;

struct Node {
    id: NodeId,
    state: MemberState,
    /// `None` if its program lacks the task.
    rule: Option<Singleton>,
    is_running: bool,
    /// The tick at which its run ends after a stop.
    stops_at: Option<u32>,
    died_at: Option<u32>,
}

struct Message {
    at: u32,
    asker: usize,
    question: Question,
    /// `None` while the question is on its way.
    answer: Option<Option<Stance>>,
}

struct Cluster {
    random: fastrand::Rng,
    began: Instant,
    tick: u32,
    nodes: Vec<Node>,
    messages: Vec<Message>,
    /// Pairs of nodes that know of each other, but have no link.
    cut: BTreeSet<(usize, usize)>,
    /// The nodes on one side of a split. Each side takes the other for dead.
    apart: BTreeSet<usize>,
    /// A node is ready only if it reaches this many nodes, as with `cluster.require`.
    required: usize,
    may_overlap: bool,
    delay_max: u32,
    lost_percent: u32,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        Self {
            random: fastrand::Rng::with_seed(seed),
            began: Instant::now(),
            tick: 0,
            nodes: Vec::new(),
            messages: Vec::new(),
            cut: BTreeSet::new(),
            apart: BTreeSet::new(),
            required: 0,
            may_overlap: false,
            delay_max: 0,
            lost_percent: 0,
        }
    }

    /// Nodes that are ready, of which the oldest runs the task.
    fn settled(seed: u64, count: usize) -> Result<Self, String> {
        let mut cluster = Self::new(seed);
        for _ in 0..count {
            cluster.start(MemberState::Ready, true);
        }
        cluster.settle_on(0).map(|()| cluster)
    }

    fn start(&mut self, state: MemberState, has_task: bool) {
        // Names and ages have different orders.
        let id = NodeId::new(&format!("n{}-{}", self.random.u8(..), self.nodes.len()), self.nodes.len() as u64);
        let rule = has_task.then(|| Singleton::new(id.clone()));
        self.nodes.push(Node { id, state, rule, is_running: false, stops_at: None, died_at: None });
    }

    fn crash(&mut self, node: usize) {
        self.nodes[node].died_at.get_or_insert(self.tick);
        self.nodes[node].is_running = false;
    }

    fn is_split(&self, one: usize, other: usize) -> bool {
        self.apart.contains(&one) != self.apart.contains(&other)
    }

    fn is_linked(&self, one: usize, other: usize) -> bool {
        let is_cut = one != other && self.cut.contains(&(one.min(other), one.max(other)));
        !is_cut && !self.is_split(one, other) && [one, other].iter().all(|node| self.nodes[*node].died_at.is_none())
    }

    fn view(&self, local: usize) -> View {
        let member = |(index, node): (usize, &Node)| {
            // Nodes notice a death at different times.
            let delay = DETECTION - u32::try_from((local * 7 + index * 3) % 20).unwrap();
            let is_dead = node.died_at.is_some_and(|at| self.tick >= at + delay) || self.is_split(local, index);
            let linked = self.is_linked(local, index);
            (!is_dead).then(|| Member { node: node.id.clone(), state: node.state, zone: "".into(), linked })
        };
        View::new(self.nodes[local].id.clone(), self.nodes.iter().enumerate().filter_map(member).collect())
    }

    fn now(&self) -> Instant {
        self.began + TICK * self.tick
    }

    fn run(&mut self, ticks: u32) -> Outcome {
        for _ in 0..ticks {
            self.tick += 1;
            for node in 0..self.nodes.len() {
                self.step(node)?;
            }
            while let Some(message) = self.next_message() {
                self.deliver(message)?;
            }
        }
        Ok(())
    }

    fn step(&mut self, index: usize) -> Outcome {
        if self.nodes[index].died_at.is_some() {
            return Ok(());
        }
        let view = self.view(index);
        let now = self.now();
        let node = &mut self.nodes[index];
        let Some(rule) = &mut node.rule else { return Ok(()) };
        if node.stops_at.take_if(|at| *at <= self.tick).is_some() {
            node.is_running = false;
            rule.stopped();
        }
        let linked = view.members().iter().filter(|member| member.linked).count();
        let is_ready = node.state == MemberState::Ready && linked >= self.required;
        for action in rule.step(&view, is_ready, now) {
            match action {
                Action::Ask(question) => self.send(Message { at: 0, asker: index, question, answer: None }),
                Action::Start => self.nodes[index].is_running = true,
                Action::Stop if is_ready && !self.may_overlap => {
                    return Err(format!("node {index} gives the task away although it stays"));
                }
                Action::Stop => self.nodes[index].stops_at = Some(self.tick + self.random.u32(1..15)),
            }
        }
        let running = self.running();
        if running.len() > 1 && !self.may_overlap {
            return Err(format!("the nodes {running:?} run the task at once"));
        }
        Ok(())
    }

    fn send(&mut self, message: Message) {
        let message = match self.random.u32(..100) < self.lost_percent {
            true => Message { at: self.tick + DEADLINE, answer: Some(None), ..message },
            false => Message { at: self.tick + self.random.u32(..=self.delay_max), ..message },
        };
        self.messages.push(message);
    }

    fn next_message(&mut self) -> Option<Message> {
        self.random.shuffle(&mut self.messages);
        let due = self.messages.iter().position(|message| message.at <= self.tick)?;
        Some(self.messages.swap_remove(due))
    }

    fn deliver(&mut self, message: Message) -> Outcome {
        let Some(answer) = message.answer else {
            let asked = self.nodes.iter().position(|node| node.id == message.question.node).unwrap();
            let asker = self.nodes[message.asker].id.clone();
            let is_linked = self.is_linked(message.asker, asked);
            let rule = &mut self.nodes[asked].rule;
            let answer = is_linked.then(|| rule.as_mut().map_or(Stance::Unknown, |rule| rule.answer(&asker)));
            self.send(Message { answer: Some(answer), ..message });
            return Ok(());
        };
        let now = self.now();
        self.nodes[message.asker].rule.as_mut().unwrap().answered(message.question, answer, now);
        self.step(message.asker)
    }

    fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_running).collect()
    }

    fn settle_on(&mut self, expected: usize) -> Outcome {
        self.run(RECOVERY)?;
        let running = self.running();
        if running == [expected] { Ok(()) } else { Err(format!("{running:?} run the task instead of {expected}")) }
    }
}

/// The oldest node gets the task, unless its program lacks it or it never becomes ready.
fn crashes(seed: u64) -> Outcome {
    let mut cluster = Cluster::settled(seed, 1)?;
    cluster.start(MemberState::Ready, false);
    cluster.start(MemberState::Joining, true);
    cluster.cut.extend((3..6).map(|other| (2, other)));
    for _ in 3..6 {
        cluster.start(MemberState::Ready, true);
    }
    for (crashed, next) in [(0, 3), (3, 4)] {
        cluster.settle_on(crashed)?;
        cluster.crash(crashed);
        cluster.settle_on(next)?;
    }
    Ok(())
}

/// The oldest node is the last one that becomes ready.
fn slow_start(seed: u64) -> Outcome {
    let mut cluster = Cluster::new(seed);
    cluster.start(MemberState::Joining, true);
    cluster.start(MemberState::Ready, true);
    cluster.settle_on(1)?;
    cluster.nodes[0].state = MemberState::Ready;
    cluster.settle_on(1)
}

/// Nodes become ready while the questions of others are on their way.
fn simultaneous_start(seed: u64) -> Outcome {
    let mut cluster = Cluster { delay_max: 4, ..Cluster::new(seed) };
    let mut order = [0, 1, 2];
    order.iter().for_each(|_| cluster.start(MemberState::Joining, true));
    cluster.random.shuffle(&mut order);
    for node in order {
        cluster.nodes[node].state = MemberState::Ready;
        let pause = cluster.random.u32(..4);
        cluster.run(pause)?;
    }
    cluster.run(2 * RECOVERY)?;
    if cluster.running().is_empty() { Err("nobody runs the task".to_owned()) } else { Ok(()) }
}

/// Nodes stop being ready and become ready again, while answers are on their way.
fn changing_readiness(seed: u64) -> Outcome {
    let mut cluster = Cluster { delay_max: 6, ..Cluster::settled(seed, 2)? };
    for _ in 0..100 {
        let node = &mut cluster.nodes[0];
        node.state = if node.state == MemberState::Ready { MemberState::Joining } else { MemberState::Ready };
        let pause = cluster.random.u32(1..8);
        cluster.run(pause)?;
        // Otherwise the younger node would keep the task for good.
        cluster.nodes[1].state = if cluster.nodes[1].is_running { MemberState::Joining } else { MemberState::Ready };
    }
    Ok(())
}

fn drain(seed: u64) -> Outcome {
    let mut cluster = Cluster::settled(seed, 3)?;
    cluster.nodes[0].state = MemberState::Draining;
    cluster.settle_on(1)
}

fn split(seed: u64) -> Outcome {
    let mut cluster = Cluster::settled(seed, 4)?;
    cluster.may_overlap = true;
    cluster.apart.extend([2, 3]);
    cluster.run(RECOVERY)?;
    if cluster.running() != [0, 2] {
        return Err(format!("{:?} run the task during the split", cluster.running()));
    }
    cluster.apart.clear();
    cluster.settle_on(0)
}

/// Only the side with the required nodes runs the task, and keeps it afterwards.
fn split_with_required_nodes(seed: u64) -> Outcome {
    let mut cluster = Cluster { required: 2, may_overlap: true, ..Cluster::settled(seed, 3)? };
    cluster.apart.insert(0);
    cluster.settle_on(1)?;
    cluster.may_overlap = false;
    cluster.apart.clear();
    cluster.settle_on(1)
}

fn random_faults(seed: u64) -> Outcome {
    random_faults_with(0, seed)
}

/// Nodes stop being ready, and become ready again.
fn random_faults_with_required_nodes(seed: u64) -> Outcome {
    random_faults_with(3, seed)
}

/// Everything but a split. When the faults have ended, one node runs the task.
fn random_faults_with(required: usize, seed: u64) -> Outcome {
    let mut cluster = Cluster { required, delay_max: 3, lost_percent: 10, ..Cluster::settled(seed, 3)? };
    for _ in 0..20 {
        let node = cluster.random.usize(..cluster.nodes.len());
        let other = cluster.random.usize(..cluster.nodes.len());
        let has_task = cluster.random.u8(..4) > 0;
        let is_joining = cluster.nodes[node].state == MemberState::Joining;
        match cluster.random.u8(..7) {
            0 => cluster.start(MemberState::Joining, has_task),
            1 => cluster.start(MemberState::Ready, has_task),
            _ if is_joining => cluster.nodes[node].state = MemberState::Ready,
            2 => cluster.nodes[node].state = MemberState::Draining,
            3 => cluster.crash(node),
            4 => cluster.cut.clear(),
            // A node has links before it becomes ready.
            _ if cluster.nodes[other].state == MemberState::Joining => {}
            _ => drop(cluster.cut.insert((node.min(other), node.max(other)))),
        }
        let pause = cluster.random.u32(..15);
        cluster.run(pause)?;
    }
    cluster.start(MemberState::Ready, true);
    cluster.cut.clear();
    cluster.lost_percent = 0;
    cluster.required = 0;
    cluster.run(3 * RECOVERY)?;
    if cluster.running().is_empty() { Err("nobody runs the task".to_owned()) } else { Ok(()) }
}

#[test]
fn any_seed_runs_each_singleton_on_one_node() {
    let scenarios: [Scenario; 9] = [
        changing_readiness,
        crashes,
        slow_start,
        simultaneous_start,
        drain,
        split,
        split_with_required_nodes,
        random_faults,
        random_faults_with_required_nodes,
    ];
    let _active = mutate_named(SingletonMutation::ALL);
    try_seeds(|seed| scenarios.iter().find_map(|scenario| scenario(seed).err()));
}

#[test]
fn simulator_finds_each_mutation_of_singletons() {
    let found: [(_, Scenario, _); 9] = [
        (SingletonMutation::SilenceYields, random_faults, "at once"),
        (SingletonMutation::UnlinkedNotAsked, random_faults, "at once"),
        (SingletonMutation::StartsAfterYielding, simultaneous_start, "at once"),
        (SingletonMutation::YieldsToYounger, crashes, "instead of"),
        (SingletonMutation::YieldsWhileStopping, drain, "at once"),
        (SingletonMutation::OlderTakesOver, slow_start, "gives the task away"),
        (SingletonMutation::BothContinue, split, "instead of"),
        (SingletonMutation::DeadNodeAwaited, crashes, "[] run"),
        (SingletonMutation::KeepsConsentFromWaiting, changing_readiness, "at once"),
    ];
    assert_eq!(found.map(|(mutation, ..)| mutation), SingletonMutation::ALL);
    for (mutation, scenario, reason) in found {
        let _active = mutate(mutation);
        let is_found = (0..100).filter_map(|seed| scenario(seed).err()).any(|failure| failure.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
