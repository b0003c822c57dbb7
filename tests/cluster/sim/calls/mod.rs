//! Runs the rules by which calls of scripts change states, while a node freezes or crashes and a server changes records.
//!
//! Each call takes the next number from a counter, and stores its name under that number.

mod node;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde_json::value::to_raw_value;
use tickwire_faults::mutate;
use tickwire_logic::{
    CommitError, CommitMutation, Read, Receipt, StateHost as _, StateReader as _, TIMER_KEY, TURNS_STATE, Ticket,
    Timer, Turn, Write,
};

use self::node::{LIMITS, Node, World};
use crate::seeds::{mutate_named, try_seeds};

const NODES: [&str; 3] = [World::FAULTY, "n1", "n2"];
const NUMBERS: &str = "numbers";
const ORDERS: &str = "orders";
const RECEIPTS: &str = "receipts";

/// The calls of each node, the times of the timer, and the members.
const CALLS: usize = 10;

const RUN_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// The counter is in the state of the orders, and nodes take no turns.
    OneState,
    TwoStates,
    /// A second node runs the timer once the first one counts as dead.
    Timer,
    /// All nodes call `leave` for the same members.
    Leave,
}

struct Run {
    scenario: Scenario,
    world: Arc<World>,
    /// The number or the error that each call was answered with.
    answers: Mutex<Vec<(String, Result<usize, CommitError>)>>,
}

fn number_in(json: Option<Bytes>) -> usize {
    json.map_or(0, |json| serde_json::from_slice(&json).unwrap())
}

impl Run {
    fn counter(&self) -> &'static str {
        if self.scenario == Scenario::OneState { ORDERS } else { NUMBERS }
    }

    /// Returns the number of the call, unless another node has made it.
    async fn attempt(
        &self,
        node: &mut Node,
        name: &str,
        receipt: Option<&Receipt>,
    ) -> Result<Option<usize>, CommitError> {
        let mut last = node.read(self.counter(), "last").json;
        let mut turn = None;
        if self.scenario != Scenario::OneState {
            let key = node.name;
            turn = Some(Turn::take(node, key, &Ticket::new(key, vec![ORDERS.to_owned()], true)).await?);
        }
        [NUMBERS, ORDERS, RECEIPTS].into_iter().for_each(|topic| node.sync(topic));
        let mut draft = node.draft();
        if !draft.confirms(&[Read::new(self.counter().to_owned(), "last", last.as_deref())]) {
            last = draft.read(self.counter(), "last");
        }
        let number = receipt.is_none_or(|it| it.is_due(&mut draft, RECEIPTS)).then(|| number_in(last) + 1);
        if let Some(number) = number {
            receipt.into_iter().for_each(|receipt| receipt.add_to(&mut draft, RECEIPTS));
            draft.read(ORDERS, "note");
            draft.set(self.counter(), "last", to_raw_value(&number).ok());
            draft.set(ORDERS, &number.to_string(), to_raw_value(name).ok());
        }
        let steps = draft.into_steps();
        match turn {
            Some(turn) => turn.commit(node, steps).await?,
            None => steps[0].commit(node).await?,
        }
        Ok(number)
    }

    async fn call(&self, node: &mut Node, name: String, receipt: Option<Receipt>) {
        loop {
            let answer = self.attempt(node, &name, receipt.as_ref()).await;
            if !matches!(answer, Err(CommitError::Conflict(_))) {
                return self.answers.lock().extend(answer.transpose().map(|answer| (name, answer)));
            }
        }
    }

    async fn work(&self, mut node: Node) {
        tokio::time::sleep(Duration::from_millis(900)).await;
        for index in 0..CALLS {
            let (name, receipt) = match self.scenario {
                Scenario::Timer => return self.run_timer(node).await,
                Scenario::Leave => (index.to_string(), Some(Receipt::Leave(index.to_string().into()))),
                _ if index % 4 == 3 => ("x".repeat(LIMITS.record_bytes), None),
                _ => (format!("{}-{index}", node.name), None),
            };
            self.call(&mut node, name, receipt).await;
        }
    }

    async fn run_timer(&self, mut node: Node) {
        let timer = Timer { every_us: 1_000_000 };
        while node.name != World::FAULTY && !self.world.is_dead(World::FAULTY) {
            node.pause(500).await;
        }
        loop {
            node.pause(200).await;
            node.sync(RECEIPTS);
            let before = node.read(RECEIPTS, TIMER_KEY).json;
            let now_us = node.now_us();
            let at_us = timer.next(timer.last_in(before.as_deref(), now_us).unwrap_or(0), now_us).period.start;
            if at_us <= now_us.min(CALLS as i64 * timer.every_us) {
                let receipt = Receipt::Timer { before, after: timer.record(at_us) };
                self.call(&mut node, at_us.to_string(), Some(receipt)).await;
            }
        }
    }

    async fn recover(&self, mut node: Node) {
        let name = node.name;
        loop {
            node.pause(400).await;
            node.sync(TURNS_STATE);
            Turn::recover_all(&mut node, name, |owner, _| self.world.is_dead(owner)).await;
        }
    }

    /// Adds the members, and then changes a record that all calls read. Servers take no turns.
    async fn serve(&self) {
        let mut server = self.world.node("server");
        for member in 0..CALLS {
            let json = format!(r#"{{"put": {{"{member}": 1}}}}"#);
            server.write(Write { topic: RECEIPTS, json: &json, id: None }).await.unwrap();
        }
        for _ in 0..CALLS {
            server.pause(800).await;
            server.write(Write { topic: ORDERS, json: r#"{"put": {"note": 1}}"#, id: None }).await.unwrap();
        }
    }

    fn check(&self) -> Result<(), String> {
        let mut reader = self.world.node("reader");
        [NUMBERS, ORDERS].into_iter().for_each(|topic| reader.sync(topic));
        let mut orders = BTreeMap::<String, usize>::new();
        for number in reader.keys(ORDERS).iter().filter_map(|key| key.parse::<usize>().ok()) {
            let name = serde_json::from_slice(&reader.read(ORDERS, &number.to_string()).json.unwrap()).unwrap();
            if let Some(other) = orders.insert(name, number) {
                return Err(format!("one call is applied twice, as {number} and {other}"));
            }
        }
        let answers = self.answers.lock();
        for (name, answer) in answers.iter().filter(|(_, answer)| *answer != Err(CommitError::Unknown)) {
            if orders.get(name) != answer.as_ref().ok() {
                return Err(format!("the answer is {answer:?}, but the data has {:?}", orders.get(name)));
            }
        }
        let last = number_in(reader.read(self.counter(), "last").json);
        if last != orders.len() {
            return Err(format!("the counter is {last}, but there are {} orders", orders.len()));
        }
        let is_complete = match self.scenario {
            Scenario::OneState | Scenario::TwoStates => answers.len() >= 2 * CALLS,
            Scenario::Timer | Scenario::Leave => orders.len() == CALLS,
        };
        if is_complete { Ok(()) } else { Err("calls are missing".to_owned()) }
    }
}

fn simulate(scenario: Scenario, seed: u64) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let run = Run { scenario, world: World::new(seed), answers: Mutex::default() };
        let work = join_all(NODES.map(|name| run.work(run.world.node(name))));
        let recovery = join_all(NODES.map(|name| run.recover(run.world.node(name))));
        tokio::time::timeout(RUN_TIME, async { tokio::join!(work, recovery, run.serve()) }).await.unwrap_err();
        run.check().map_err(|failure| format!("{scenario:?}: {failure}"))
    })
}

#[test]
fn any_seed_applies_each_call_of_a_script_completely_and_once() {
    let scenarios = [Scenario::OneState, Scenario::TwoStates, Scenario::Timer, Scenario::Leave];
    let _active = mutate_named(CommitMutation::ALL);
    try_seeds(|seed| scenarios.into_iter().find_map(|scenario| simulate(scenario, seed).err()));
}

#[test]
fn simulator_finds_each_mutation_of_calls() {
    let found = [
        (CommitMutation::OldReadAccepted, Scenario::TwoStates, "but the data has"),
        (CommitMutation::TurnNotAwaited, Scenario::TwoStates, "the counter is"),
        (CommitMutation::PlanAbandoned, Scenario::TwoStates, "the counter is"),
        (CommitMutation::NoUndo, Scenario::TwoStates, "the counter is"),
        (CommitMutation::LateConflictTrusted, Scenario::OneState, "applied twice"),
        (CommitMutation::ReceiptIgnored, Scenario::Leave, "applied twice"),
        (CommitMutation::MissedTimesDropped, Scenario::Timer, "calls are missing"),
    ];
    assert_eq!(found.map(|(mutation, ..)| mutation), CommitMutation::ALL);
    for (mutation, scenario, reason) in found {
        let _active = mutate(mutation);
        let is_found = (0..300).filter_map(|seed| simulate(scenario, seed).err()).any(|it| it.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
