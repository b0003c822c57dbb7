//! Runs the session limit on three nodes with wrong clocks and different policies, under lost requests, partitions, crashes and drains.
//!
//! Honest users stay within their limit and only reconnect, so none of their sessions may end. The others open too many, and must keep exactly
//! their limit once the faults are over.

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use tickwire_faults::mutate;
use tickwire_presence::unstable::{
    OnLimit, SESSION_OVERLAP, SessionAnswer, SessionCheck, SessionLimit, SessionMutation, SessionRank,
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

struct Session {
    user: usize,
    node: usize,
    rank: SessionRank,
    /// When the node notices that the client has left.
    closes_at: Option<Duration>,
}

struct World {
    random: fastrand::Rng,
    now: Duration,
    limit: NonZeroU32,
    nodes: [Node; NODES],
    sessions: Vec<Session>,
    isolated: Option<usize>,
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
    fn are_linked(&self, from: usize, to: usize) -> bool {
        from != to && self.isolated.is_none_or(|node| node != from && node != to)
    }

    fn count(&self, user: usize) -> usize {
        self.sessions.iter().filter(|it| it.user == user && it.closes_at.is_none()).count()
    }

    fn connect(&mut self, user: usize) {
        let index = self.random.usize(..NODES);
        let node = &mut self.nodes[index];
        if node.stops_at.is_none() {
            let started_us = node.clock_offset_us + i64::try_from(self.now.as_micros()).unwrap();
            let rank = SessionRank::new(node.policy, started_us, self.random.bool(), self.random.u64(..));
            node.rule.insert(&name(user), rank, self.limit, self.now);
            self.sessions.push(Session { user, node: index, rank, closes_at: None });
        }
    }

    fn restart(&mut self, index: usize) {
        self.nodes[index] = Node::new(&mut self.random);
        self.sessions.retain(|session| session.node != index);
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

    fn act(&mut self) {
        let index = self.random.usize(..NODES);
        let honest = self.random.usize(..HONEST_USERS);
        let greedy = self.random.usize(HONEST_USERS..USERS);
        match self.random.u32(..400) {
            0 => self.restart(index),
            1 => {
                self.nodes[index].rule.drain();
                let stops_at = *self.nodes[index].stops_at.get_or_insert(self.now + DRAIN);
                // A proxy may move the clients long before the node closes its side.
                self.sessions.iter_mut().filter(|it| it.node == index).for_each(|it| it.closes_at = Some(stops_at));
            }
            2 => _ = self.isolated.get_or_insert(index),
            3 | 4 => self.heal(),
            5..40 => {
                if let Some(session) = self.sessions.iter_mut().find(|it| it.user == honest && it.closes_at.is_none()) {
                    session.closes_at = Some(self.now + SESSION_OVERLAP.mul_f64(self.random.f64()));
                }
            }
            40..100 => self.connect(greedy),
            _ => {}
        }
        if self.count(honest) < self.limit.get() as usize {
            self.connect(honest);
        }
    }

    fn step(&mut self, loses_requests: bool) -> Result<(), String> {
        self.now += STEP;
        for session in self.sessions.extract_if(.., |it| it.closes_at.is_some_and(|at| at <= self.now)) {
            self.nodes[session.node].rule.remove(&name(session.user), session.rank);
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
            return excess.into_iter().try_for_each(|rank| self.close(rank));
        };
        let is_lost = !self.are_linked(index, peer) || (loses_requests && self.random.u8(..8) == 0);
        running.answers.push((!is_lost).then(|| self.nodes[peer].rule.answer(&running.check.queries, self.now)));
        self.nodes[index].check = Some(running);
        Ok(())
    }

    fn close(&mut self, rank: SessionRank) -> Result<(), String> {
        let Session { user, node, closes_at, .. } = self.sessions.extract_if(.., |it| it.rank == rank).next().unwrap();
        self.nodes[node].rule.remove(&name(user), rank);
        if user < HONEST_USERS && closes_at.is_none() {
            return Err(format!("user {user} loses a session within the limit at {:?}", self.now));
        }
        Ok(())
    }
}

fn logins(seed: u64) -> Result<(), String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let nodes = [(); NODES].map(|()| Node::new(&mut random));
    let limit = NonZeroU32::new(random.u32(1..=3)).unwrap();
    let mut world = World { random, now: Duration::ZERO, limit, nodes, sessions: Vec::new(), isolated: None };
    for _ in 0..1_000 {
        world.act();
        world.step(true)?;
    }
    // A running check may still act on the answer of a node that has crashed since.
    (0..50).try_for_each(|_| world.step(true))?;
    let expected: Vec<_> = (0..USERS).map(|user| world.count(user).min(limit.get() as usize)).collect();
    world.heal();
    (0..200).try_for_each(|_| world.step(false))?;
    let left: Vec<_> = (0..USERS).map(|user| world.count(user)).collect();
    if left != expected {
        return Err(format!("wrong numbers of sessions remain: {left:?} instead of {expected:?}"));
    }
    if world.nodes.iter().any(|node| node.rule.waiting() > 0) {
        return Err("the checks never end".to_owned());
    }
    Ok(())
}

#[test]
fn any_seed_ends_exactly_the_sessions_beyond_the_limit() {
    let _active = mutate_named(SessionMutation::ALL);
    try_seeds(|seed| logins(seed).err());
}

#[test]
fn simulator_finds_each_mutation_of_the_session_limit() {
    let found = [
        (SessionMutation::SessionCountedAtOnce, "within the limit"),
        (SessionMutation::EndedSessionCounted, "within the limit"),
        (SessionMutation::DrainingSessionCounted, "within the limit"),
        (SessionMutation::AnnouncementIgnored, "remain"),
        (SessionMutation::SessionCheckNotRepeated, "remain"),
        (SessionMutation::SessionsUncheckedAfterPartition, "remain"),
    ];
    assert_eq!(found.map(|(mutation, _)| mutation), SessionMutation::ALL);
    for (mutation, reason) in found {
        let _active = mutate(mutation);
        let is_found = (0..100).filter_map(|seed| logins(seed).err()).any(|failure| failure.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
