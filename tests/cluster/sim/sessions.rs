//! Runs the session limit on three nodes with wrong clocks and different policies, under lost requests, partitions, crashes and drains.
//!
//! Honest users stay within their limit and only reconnect, so none of their sessions may end. The others open too many, and must keep exactly
//! their limit once the faults are over. Here each connection is a session, whereas [`logins`] has several for each
//! device.

mod logins;

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use tickwire_faults::mutate;
use tickwire_presence::{
    Allowance, ConnectionId, OnLimit, Precedence, SESSION_OVERLAP, SessionAnswer, SessionCheck, SessionLimit,
    SessionMutation, UserConnection,
};

use crate::seeds::{mutate_named, try_seeds};

const NODES: usize = 3;
const USERS: usize = 24;
const HONEST_USERS: usize = 6;
const STEP: Duration = Duration::from_millis(20);
const DRAIN: Duration = Duration::from_secs(3);

struct Node {
    rule: SessionLimit,
    policy: OnLimit,
    clock_offset_us: i64,
    stops_at: Option<Duration>,
    check: Option<RunningCheck>,
}

struct RunningCheck {
    check: SessionCheck,
    unasked: Vec<usize>,
    answers: Vec<Option<SessionAnswer>>,
}

struct Connection {
    user: usize,
    node: usize,
    state: UserConnection,
    /// When the node notices that the client has left.
    closes_at: Option<Duration>,
}

struct World {
    random: fastrand::Rng,
    now: Duration,
    allowance: Allowance,
    nodes: [Node; NODES],
    connections: Vec<Connection>,
    isolated: Option<usize>,
    /// Whether a node keeps its policy, clock and version when it restarts.
    keeps_settings: bool,
}

fn name(user: usize) -> Arc<str> {
    user.to_string().into()
}

impl Node {
    fn new(random: &mut fastrand::Rng) -> Self {
        let policy = if random.bool() { OnLimit::CloseOldest } else { OnLimit::RefuseNewest };
        Self {
            rule: SessionLimit::default(),
            policy,
            clock_offset_us: random.i64(1..5_000_000),
            stops_at: None,
            check: None,
        }
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let nodes = [(); NODES].map(|()| Node::new(&mut random));
        let sessions = NonZeroU32::new(random.u32(1..=3)).unwrap();
        let allowance = Allowance { sessions, connections: NonZeroU32::new(2).unwrap() };
        Self {
            random,
            now: Duration::ZERO,
            allowance,
            nodes,
            connections: Vec::new(),
            isolated: None,
            keeps_settings: false,
        }
    }

    fn limit(&self) -> usize {
        self.allowance.sessions.get() as usize
    }

    fn are_linked(&self, from: usize, to: usize) -> bool {
        from != to && self.isolated.is_none_or(|node| node != from && node != to)
    }

    fn count(&self, user: usize) -> usize {
        self.connections.iter().filter(|it| it.user == user && it.closes_at.is_none()).count()
    }

    fn connect(&mut self, user: usize) {
        let can_be_abandoned = self.random.bool();
        self.connect_as(user, can_be_abandoned, Vec::new(), None);
    }

    fn connect_as(&mut self, user: usize, can_be_abandoned: bool, logins: Vec<u64>, client: Option<u64>) {
        let index = self.random.usize(..NODES);
        let node = &mut self.nodes[index];
        if node.stops_at.is_some() {
            return;
        }

        let started_us = node.clock_offset_us + i64::try_from(self.now.as_micros()).unwrap();
        let id = ConnectionId { started_us, random: self.random.u64(..) };
        let precedence = Precedence::new(node.policy, can_be_abandoned);
        let state = UserConnection { logins, client, ..UserConnection::new(id, precedence) };

        node.rule.insert(&name(user), state.clone(), self.allowance, self.now);
        self.connections.push(Connection { user, node: index, state, closes_at: None });
    }

    fn restart(&mut self, index: usize) {
        let Node { policy, clock_offset_us, .. } = self.nodes[index];
        let new = Node::new(&mut self.random);
        self.nodes[index] = if self.keeps_settings { Node { policy, clock_offset_us, ..new } } else { new };
        self.connections.retain(|session| session.node != index);
        for peer in 0..NODES {
            if self.are_linked(index, peer) {
                self.nodes[peer].rule.linked(self.now);
            }
        }
    }

    fn heal(&mut self) {
        if self.isolated.take().is_some() {
            self.nodes.iter_mut().for_each(|node| node.rule.linked(self.now));
        }
    }

    fn cause_fault(&mut self) {
        let index = self.random.usize(..NODES);
        match self.random.u32(..400) {
            0 => self.restart(index),
            1 => {
                self.nodes[index].rule.drain();
                let stops_at = *self.nodes[index].stops_at.get_or_insert(self.now + DRAIN);
                // A proxy may move the clients long before the node closes its side.
                self.connections.iter_mut().filter(|it| it.node == index).for_each(|it| it.closes_at = Some(stops_at));
            }
            2 => _ = self.isolated.get_or_insert(index),
            3 | 4 => self.heal(),
            _ => {}
        }
    }

    fn act(&mut self) {
        let honest = self.random.usize(..HONEST_USERS);
        let greedy = self.random.usize(HONEST_USERS..USERS);
        match self.random.u32(..400) {
            0..35 => {
                if let Some(session) =
                    self.connections.iter_mut().find(|it| it.user == honest && it.closes_at.is_none())
                {
                    session.closes_at = Some(self.now + SESSION_OVERLAP.mul_f64(self.random.f64()));
                }
            }
            35..95 => self.connect(greedy),
            _ => {}
        }
        if self.count(honest) < self.limit() {
            self.connect(honest);
        }
    }

    fn step(&mut self, loses_requests: bool) -> Result<(), String> {
        self.now += STEP;
        for session in self.connections.extract_if(.., |it| it.closes_at.is_some_and(|at| at <= self.now)) {
            self.nodes[session.node].rule.remove(&name(session.user), session.state.id);
        }
        for index in 0..NODES {
            if self.nodes[index].stops_at.is_some_and(|at| at <= self.now) {
                self.restart(index);
            }
            if self.random.bool() {
                self.advance_check(index, loses_requests)?;
            }
        }
        Ok(())
    }

    /// Begins a check, delivers one of its requests, or ends it. So the answers are of different ages.
    fn advance_check(&mut self, index: usize, loses_requests: bool) -> Result<(), String> {
        let Some(mut running) = self.nodes[index].check.take() else {
            let unasked = (0..NODES).filter(|peer| self.are_linked(index, *peer)).collect();
            let node = &mut self.nodes[index];
            node.check =
                node.rule.begin_check(self.now).map(|check| RunningCheck { check, unasked, answers: Vec::new() });
            return Ok(());
        };
        let Some(peer) = running.unasked.pop() else {
            let excess = self.nodes[index].rule.end_check(&running.check, &running.answers, self.now);
            return excess.into_iter().try_for_each(|(id, _)| self.close(id));
        };
        let is_lost = !self.are_linked(index, peer) || (loses_requests && self.random.u8(..8) == 0);
        running.answers.push((!is_lost).then(|| self.nodes[peer].rule.answer(&running.check.queries, self.now)));
        self.nodes[index].check = Some(running);
        Ok(())
    }

    fn expect_rest(&self) -> Result<(), String> {
        if self.nodes.iter().any(|node| node.rule.waiting() > 0) {
            return Err("the checks never end".to_owned());
        }
        Ok(())
    }

    fn close(&mut self, id: ConnectionId) -> Result<(), String> {
        let Connection { user, node, closes_at, .. } =
            self.connections.extract_if(.., |it| it.state.id == id).next().unwrap();
        self.nodes[node].rule.remove(&name(user), id);
        if user < HONEST_USERS && closes_at.is_none() {
            return Err(format!("user {user} loses a session within the limit at {:?}", self.now));
        }
        Ok(())
    }
}

fn connections(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    for _ in 0..1_000 {
        world.cause_fault();
        world.act();
        world.step(true)?;
    }
    // A running check may still act on the answer of a node that has crashed since.
    (0..50).try_for_each(|_| world.step(true))?;
    let expected: Vec<_> = (0..USERS).map(|user| world.count(user).min(world.limit())).collect();
    world.heal();
    (0..200).try_for_each(|_| world.step(false))?;
    let left: Vec<_> = (0..USERS).map(|user| world.count(user)).collect();
    if left != expected {
        return Err(format!("wrong numbers of sessions remain: {left:?} instead of {expected:?}"));
    }
    world.expect_rest()
}

type Scenario = fn(u64) -> Result<(), String>;

const SCENARIOS: [Scenario; 4] = [connections, logins::devices, logins::renewed_tokens, logins::shared_tokens];

#[test]
fn any_seed_ends_exactly_the_sessions_beyond_the_limit() {
    let _active = mutate_named(SessionMutation::ALL);
    try_seeds(|seed| SCENARIOS.iter().find_map(|scenario| scenario(seed).err()));
}

#[test]
fn simulator_finds_each_mutation_of_the_session_limit() {
    // The search begins at the given seed, because few of them find the races.
    let found: [(_, Scenario, u64, _); _] = [
        (SessionMutation::SessionCountedAtOnce, connections, 0, "within the limit"),
        (SessionMutation::EndedSessionCounted, connections, 0, "within the limit"),
        (SessionMutation::DrainingSessionCounted, connections, 0, "within the limit"),
        (SessionMutation::AnnouncementIgnored, connections, 0, "remain"),
        (SessionMutation::SessionCheckNotRepeated, connections, 0, "remain"),
        (SessionMutation::SessionsUncheckedAfterPartition, connections, 0, "remain"),
        (SessionMutation::LoginIgnored, logins::devices, 0, "within the limit"),
        (SessionMutation::SessionUnbounded, logins::shared_tokens, 0, "connections remain"),
        (SessionMutation::OldestConnectionsStay, logins::devices, 0, "within the limit"),
        (SessionMutation::PredecessorKept, logins::renewed_tokens, 0, "predecessor"),
        (SessionMutation::ReplacedBeforeTakeover, logins::renewed_tokens, 22, "within the limit"),
        (SessionMutation::SessionForgotten, logins::renewed_tokens, 0, "within the limit"),
        (SessionMutation::ChecksEndBeforeAgreement, logins::shared_tokens, 46, "sessions remain"),
    ];
    assert_eq!(found.map(|(mutation, ..)| mutation), SessionMutation::ALL);
    for (mutation, scenario, first, reason) in found {
        let _active = mutate(mutation);
        let is_found =
            (first..first + 100).filter_map(|seed| scenario(seed).err()).any(|failure| failure.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
