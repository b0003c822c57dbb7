//! Clients that change records with conditions, as `docs/shared.md` describes it, and the checks of what they were told.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Value, json};
use tickwire_pubsub::{NodeId, Stamp};
use tickwire_state::{ChangeId, Records, Submission};

use super::{NAMES, Reply, Verdict, Waiting, World, change};

const EDITORS: usize = 8;
const CHAINS: u8 = 12;

/// After this time without a reply, an editor repeats its change at another node.
const PATIENCE_US: u64 = 2_500_000;

/// A change that replaces the value of a chain, and creates a record that shows whether it was applied.
struct Operation {
    submission: Submission<Records>,
    chain: String,
    /// The operation whose value it replaces.
    previous: Option<u64>,
    /// The replies to all its attempts, in the order of their arrival.
    verdicts: Vec<Verdict>,
    /// The newest attempt with a reply. Its editor has left the connections of earlier ones.
    answered: Option<(u64, Verdict)>,
}

#[derive(Default)]
struct Editor {
    node: Option<NodeId>,
    /// The position of the last reply, and that of the last event before it.
    replied: Option<(Stamp, Stamp)>,
    /// The operation without a reply.
    open: Option<u64>,
    attempt: u64,
    acts_at_us: u64,
}

/// All editors, and their operations by number.
#[derive(Default)]
pub(super) struct Editors {
    editors: [Editor; EDITORS],
    operations: BTreeMap<u64, Operation>,
    /// The operation of each attempt without a reply.
    attempts: BTreeMap<u64, u64>,
    /// Whether they begin no more operations.
    pub(super) is_resting: bool,
}

impl Editors {
    /// Handles the replies, and sends the changes that are due.
    pub(super) fn act(&mut self, world: &mut World<Records>) {
        for (reply, event) in std::mem::take(&mut world.replies) {
            self.receive(world, &reply, event);
        }
        for index in 0..EDITORS {
            if self.editors[index].acts_at_us <= world.now_us {
                self.send(world, index);
            }
        }
    }

    fn receive(&mut self, world: &mut World<Records>, reply: &Reply, event: Stamp) {
        let Reply { attempt, verdict, position } = *reply;
        assert!(
            position.seq <= event.seq,
            "a reply at {} precedes its event; the last was {}",
            position.seq,
            event.seq
        );
        let number = self.attempts.remove(&attempt).unwrap();
        let operation = self.operations.get_mut(&number).unwrap();
        operation.verdicts.push(verdict);
        operation.answered = operation.answered.filter(|(newest, _)| *newest > attempt).or(Some((attempt, verdict)));
        if verdict == Verdict::Applied {
            world.confirmed.insert(number);
        }
        let Some(editor) = self.editors.iter_mut().find(|editor| editor.attempt == attempt) else { return };
        // Some replies are lost with their connections.
        if !self.is_resting && world.random.u8(0..50) == 0 {
            editor.acts_at_us = world.now_us + world.random.u64(0..2_000_000);
            return;
        }
        editor.open = None;
        editor.replied = Some((position, event));
        editor.acts_at_us = world.now_us + world.random.u64(0..100_000);
    }

    fn send(&mut self, world: &mut World<Records>, index: usize) {
        let editor = &mut self.editors[index];
        let is_usable = |id: &NodeId| {
            world.nodes.get(&*id.name).is_some_and(|node| node.id == *id && !node.is_frozen && node.seen.is_some())
        };
        if editor.open.is_some() || !editor.node.as_ref().is_some_and(is_usable) {
            let usable: Vec<_> = world.nodes.values().map(|node| node.id.clone()).filter(is_usable).collect();
            editor.node = world.random.choice(usable);
            editor.replied = None;
        }
        let Some(node) = editor.node.clone() else { return };
        if editor.open.is_none() && !self.is_resting {
            let chain = world.random.u8(0..CHAINS);
            let (number, operation) = begin(world, &node.name, chain, editor.replied);
            self.operations.insert(number, operation);
            editor.open = Some(number);
        }
        let Some(number) = editor.open else { return };
        editor.acts_at_us = world.now_us + PATIENCE_US;
        self.editors[index].attempt = self.attempt(world, &node.name, number);
    }

    /// Lets another client of a node change the first chain. Returns the number of the operation.
    pub(super) fn change_at(&mut self, world: &mut World<Records>, name: &str) -> u64 {
        let (number, operation) = begin(world, name, 0, None);
        self.operations.insert(number, operation);
        self.attempt(world, name, number);
        number
    }

    /// Sends an operation to a node. Returns the number of the attempt.
    pub(super) fn attempt(&mut self, world: &mut World<Records>, name: &str, number: u64) -> u64 {
        let attempt = world.number();
        self.attempts.insert(attempt, number);
        let submission = &self.operations[&number].submission;
        world.send_submission(name, Waiting::Editor(attempt, submission.clone()), submission.clone());
        attempt
    }

    /// The operations that were applied, the newest one first.
    pub(super) fn applied(&self) -> Vec<u64> {
        let applied = self.operations.iter().filter(|(_, operation)| operation.verdicts.contains(&Verdict::Applied));
        applied.map(|(number, _)| *number).rev().collect()
    }

    /// Sends operations once more, as if their replies were lost.
    pub(super) fn repeat(&mut self, world: &mut World<Records>, numbers: &[u64]) {
        for number in numbers {
            let name = NAMES[world.random.usize(0..NAMES.len())];
            if world.nodes.get(name).is_some_and(|node| node.seen.is_some() && !node.is_frozen) {
                self.attempt(world, name, *number);
            }
        }
    }

    /// Checks that each of these applied operations was recognised when it was repeated.
    pub(super) fn check_recognised(&self, numbers: &[u64]) {
        for number in numbers {
            let verdicts = &self.operations[number].verdicts;
            let mut later = verdicts.iter().skip_while(|verdict| **verdict != Verdict::Applied);
            assert!(later.all(|it| *it == Verdict::Applied), "change {number} was not recognised: {verdicts:?}");
        }
    }

    /// Compares the replies with the state in the end.
    pub(super) fn check(&self, state: &Value) {
        let mut history = BTreeSet::new();
        for chain in 0..CHAINS {
            let newest = state[format!("chain{chain}")].as_u64();
            history.extend(std::iter::successors(newest, |number| self.operations[number].previous));
        }
        for (number, Operation { chain, verdicts, answered, .. }) in &self.operations {
            let is_applied = state.get(format!("k{number}")).is_some();
            let is_refused = matches!(answered, Some((_, Verdict::Conflict)));
            assert!(!(is_applied && is_refused), "change {number} was refused, but applied: {verdicts:?}");
            assert_eq!(is_applied, history.contains(number), "{chain} has lost update {number}: {verdicts:?}");
        }
        assert!(!history.is_empty(), "no change was applied");
    }
}

/// A new operation, with the record of the client's copy, and the position of its last reply or event.
fn begin(world: &mut World<Records>, name: &str, chain: u8, replied: Option<(Stamp, Stamp)>) -> (u64, Operation) {
    let number = world.number();
    let chain = format!("chain{chain}");
    let (state, event) = world.nodes[name].seen.as_ref().unwrap();
    let position = replied.filter(|(_, before)| before == event).map_or(*event, |(reply, _)| reply);
    let previous = state[&chain].as_u64();
    let change = change(&json!({
        "put": {&chain: number, format!("k{number}"): 1},
        "if": {&chain: previous.map_or(0, |_| position.seq)},
        "epoch": position.epoch.tag().as_str(),
    }));
    let submission = Submission { id: ChangeId::of_client(number.into()), change: Arc::new(change) };
    (number, Operation { submission, chain, previous, verdicts: Vec::new(), answered: None })
}
