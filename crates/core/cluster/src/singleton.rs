//! Decides which node runs a task that only one node of the cluster may run. Pure.
//!
//! A node starts the task when all other nodes have yielded to it. A node yields unless it runs the task, or is older and wants to run it. So the
//! oldest node gets a free task, and nobody takes it away. After a split, the older of two running nodes continues.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use tickwire_faults::mutated;
use tickwire_pubsub::{Member, MemberState, NodeId, View};

/// The longest time between two calls of [`Singleton::step`], and the pause before a question is repeated while the task may be free.
pub const TICK: Duration = Duration::from_millis(100);

/// The pause before a question is repeated while the task has its node.
const RECHECK: Duration = Duration::from_secs(1);

tickwire_faults::mutations! {
    /// A deliberate bug in the rule of singletons. The simulator must find each of them.
    SingletonMutation:

    /// A missing answer counts as consent.
    SilenceYields,
    /// A node does not ask living nodes to which it has no link.
    UnlinkedNotAsked,
    /// A node that has yielded to an older one still uses the consent that it has collected.
    StartsAfterYielding,
    /// A node yields to younger ones too.
    YieldsToYounger,
    /// A node yields before its run has ended.
    YieldsWhileStopping,
    /// A running node gives the task to an older one that wants it.
    OlderTakesOver,
    /// After a split, both nodes continue.
    BothContinue,
    /// A node still waits for a dead node.
    DeadNodeAwaited,
    /// A node uses the consent that it has got while it was waiting.
    KeepsConsentFromWaiting,
}

/// The answer to a node that asks for the task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stance {
    /// The program of the node has no such task. It need not be asked again.
    Unknown,
    /// The node will not start the task without asking.
    Yields,
    /// The node is older, and wants the task.
    Precedes,
    /// The node runs the task.
    Runs,
}

/// A step that the node must take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Ask a node for its stance, then call [`Singleton::answered`].
    Ask(Question),
    /// Start the task.
    Start,
    /// End the task, then call [`Singleton::stopped`].
    Stop,
}

/// A question to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// The node to ask.
    pub node: NodeId,
    round: u64,
}

/// One task, as one node sees it.
#[derive(Debug)]
pub struct Singleton {
    local: NodeId,
    state: State,
    /// Rises with each change of the state, so that earlier answers do not count.
    round: u64,
    asked: BTreeMap<NodeId, Progress>,
    /// The nodes whose programs do not have the task.
    unknowing: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    /// The node is not ready, or drains.
    Idle,
    Asking,
    WaitingFor(NodeId),
    Running,
    /// An older node runs the task too.
    Outranked,
    Stopping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Pending,
    Yielded,
    /// The node has answered something else at this time, or nothing.
    Unsettled(Instant),
}

impl Singleton {
    /// The task on a node that does not want it yet.
    #[must_use]
    pub fn new(local: NodeId) -> Self {
        Self { local, state: State::Idle, round: 0, asked: BTreeMap::new(), unknowing: BTreeSet::new() }
    }

    /// Whether the node neither runs the task nor wants it.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.state == State::Idle
    }

    /// Returns the next actions. Call it after each other method, when the view changes, and every [`TICK`].
    pub fn step(&mut self, view: &View, is_ready: bool, now: Instant) -> Vec<Action> {
        self.unknowing.retain(|node| view.is_alive(node));
        self.asked.retain(|node, _| view.is_alive(node));
        match (&self.state, is_ready) {
            (State::Outranked, _) | (State::Running, false) => {
                self.enter(State::Stopping);
                return vec![Action::Stop];
            }
            (State::Asking | State::WaitingFor(_), false) => self.enter(State::Idle),
            (State::Idle, true) => self.enter(State::Asking),
            (State::WaitingFor(node), true) if !view.is_alive(node) && !mutated(SingletonMutation::DeadNodeAwaited) => {
                self.enter(State::Asking);
            }
            _ => {}
        }
        let concerned: Vec<_> = view.members().iter().filter(|member| self.concerns(member)).collect();
        let has_yielded = |member: &&Member| self.asked.get(&member.node) == Some(&Progress::Yielded);
        if self.state == State::Asking && concerned.iter().all(has_yielded) {
            self.enter(State::Running);
            return vec![Action::Start];
        }
        concerned.into_iter().filter_map(|member| self.ask(member, now)).collect()
    }

    /// Whether the stance of a node matters now.
    fn concerns(&self, member: &Member) -> bool {
        if member.node == self.local || self.unknowing.contains(&member.node) {
            return false;
        }
        match &self.state {
            // A node that cannot join the cluster must not keep the task from running.
            State::Asking => {
                member.linked || (member.state != MemberState::Joining && !mutated(SingletonMutation::UnlinkedNotAsked))
            }
            State::WaitingFor(node) => member.node == *node,
            State::Running => is_older(&member.node, &self.local),
            State::Idle | State::Outranked | State::Stopping => false,
        }
    }

    fn ask(&mut self, member: &Member, now: Instant) -> Option<Action> {
        let may_be_free = self.state == State::Asking || (self.state != State::Running && !is_serving(member));
        let pause = if may_be_free { TICK } else { RECHECK };
        match self.asked.get(&member.node) {
            Some(Progress::Pending | Progress::Yielded) => return None,
            Some(Progress::Unsettled(at)) if now < *at + pause => return None,
            Some(Progress::Unsettled(_)) | None => {}
        }
        self.asked.insert(member.node.clone(), Progress::Pending);
        Some(Action::Ask(Question { node: member.node.clone(), round: self.round }))
    }

    /// Answers a node that asks for the task.
    pub fn answer(&mut self, asker: &NodeId) -> Stance {
        let precedes = is_older(&self.local, asker) && !mutated(SingletonMutation::YieldsToYounger);
        match self.state {
            State::Stopping if mutated(SingletonMutation::YieldsWhileStopping) => Stance::Yields,
            State::Running | State::Outranked | State::Stopping => Stance::Runs,
            State::Asking | State::WaitingFor(_) if precedes => Stance::Precedes,
            State::Asking if !mutated(SingletonMutation::StartsAfterYielding) => {
                // The asker may have yielded to this node before it became ready. That answer is no longer true.
                self.enter(State::WaitingFor(asker.clone()));
                Stance::Yields
            }
            State::Idle | State::Asking | State::WaitingFor(_) => Stance::Yields,
        }
    }

    /// Takes the answer to a question. `None` if there was none.
    pub fn answered(&mut self, Question { node, round }: Question, stance: Option<Stance>, now: Instant) {
        if stance == Some(Stance::Unknown) {
            self.unknowing.insert(node.clone());
        }
        if round != self.round {
            return;
        }
        let stance = stance.or(mutated(SingletonMutation::SilenceYields).then_some(Stance::Yields));
        let mut progress = Progress::Unsettled(now);
        match (&self.state, stance) {
            (State::Asking, Some(Stance::Yields)) => progress = Progress::Yielded,
            (State::Asking, Some(Stance::Precedes | Stance::Runs)) => self.enter(State::WaitingFor(node.clone())),
            (State::WaitingFor(_), Some(Stance::Yields | Stance::Unknown)) => {
                self.enter(State::Asking);
                // The other node may have become ready since it answered, and this one may have yielded to it. So it is asked again.
                if !mutated(SingletonMutation::KeepsConsentFromWaiting) {
                    return;
                }
                progress = Progress::Yielded;
            }
            (State::Running, Some(Stance::Runs)) if !mutated(SingletonMutation::BothContinue) => {
                self.enter(State::Outranked);
            }
            (State::Running, Some(Stance::Precedes)) if mutated(SingletonMutation::OlderTakesOver) => {
                self.enter(State::Outranked);
            }
            _ => {}
        }
        self.asked.insert(node, progress);
    }

    /// Notes that the run has ended after [`Action::Stop`].
    pub fn stopped(&mut self) {
        self.enter(State::Idle);
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.round += 1;
        self.asked.clear();
    }
}

fn is_older(node: &NodeId, other: &NodeId) -> bool {
    (node.incarnation, &node.name) < (other.incarnation, &other.name)
}

fn is_serving(member: &Member) -> bool {
    member.linked && member.state == MemberState::Ready
}
