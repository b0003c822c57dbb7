//! Runs the rule of the versions of a script. An operator changes them, while nodes with old copies count failures and roll versions back.
//!
//! The shared state puts all changes in one order, which `shared_state` checks. Here, copies and rollbacks are late.

use std::sync::Arc;

use tickwire_faults::mutate;
use tickwire_logic::{FailureCount, Hook, LogicMutation, Percentage, VersionChange, VersionId, Versions};

use crate::seeds::{mutate_named, try_seeds};

type Outcome = Result<(), String>;
type Scenario = fn(u64) -> Outcome;

const TICK_US: i64 = 100_000;

/// The most ticks that a copy or a rollback is on its way.
const DELAY_MAX: i64 = 8;

#[derive(Default)]
struct Node {
    copy: Versions,
    calls: u64,
    /// `None` after the node has asked for a rollback at this revision.
    count: Option<FailureCount>,
}

struct Cluster {
    random: fastrand::Rng,
    tick: i64,
    record: Versions,
    nodes: [Node; 3],
    /// The tick of arrival, the version that has failed, and the revision at which it did.
    rollbacks: Vec<(i64, VersionId, i64)>,
    broken: Vec<VersionId>,
    /// Every call fails, for a reason that is not in the script.
    is_outage: bool,
    rollbacks_since_change: u32,
    pushes: u32,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        Self {
            random: fastrand::Rng::with_seed(seed),
            tick: 0,
            record: Versions::default(),
            nodes: Default::default(),
            rollbacks: Vec::new(),
            broken: Vec::new(),
            is_outage: false,
            rollbacks_since_change: 0,
            pushes: 0,
        }
    }

    fn change(&mut self, change: &VersionChange) -> bool {
        let changed = self.record.changed(change, self.tick * TICK_US);
        changed.map(|record| self.record = record).is_ok()
    }

    fn operate(&mut self, change: &VersionChange) {
        if self.change(change) {
            self.rollbacks_since_change = 0;
        }
    }

    fn push(&mut self, percentage: &str, is_broken: bool) -> VersionId {
        self.pushes += 1;
        let id = VersionId::of(&self.pushes.to_be_bytes());
        self.broken.extend(is_broken.then(|| id.clone()));
        self.operate(&VersionChange::Push {
            id: id.clone(),
            percentage: percentage.parse().unwrap(),
            by: "ops".to_owned(),
        });
        id
    }

    fn running(&self) -> Vec<VersionId> {
        self.record.running().map(|(id, _)| id.clone()).collect()
    }

    fn call(&mut self, index: usize) {
        let user: Arc<str> = format!("user-{}", self.random.u16(..1_000)).into();
        let node = &mut self.nodes[index];
        let canary =
            node.copy.canary.as_ref().filter(|(_, percentage)| percentage.includes("words", &user)).map(|(id, _)| id);
        let Some(id) = canary.or(node.copy.current.as_ref()) else { return };
        if node.copy.watched_until(id).is_none_or(|until| self.tick * TICK_US >= until) {
            return;
        }
        node.calls += 1;
        let has_failed = self.is_outage || self.broken.contains(id);
        if has_failed && node.count.take_if(|count| count.failed(&user, node.calls)).is_some() {
            self.rollbacks.push((self.tick + self.random.i64(0..=DELAY_MAX), id.clone(), node.copy.revision));
        }
    }

    fn roll_back(&mut self, failed: &VersionId, revision: i64) -> Outcome {
        let newest = self.running().pop();
        if !self.change(&VersionChange::AutomaticRollback { revision, error: String::new() }) {
            return Ok(());
        }
        if newest.as_ref() != Some(failed) {
            return Err(format!("{newest:?} is rolled back for the failures of {failed}"));
        }
        self.rollbacks_since_change += 1;
        if self.rollbacks_since_change > 1 { Err("one change is followed by two rollbacks".to_owned()) } else { Ok(()) }
    }

    fn run(&mut self, ticks: i64) -> Outcome {
        for _ in 0..ticks {
            self.tick += 1;
            for index in 0..self.nodes.len() {
                if self.nodes[index].copy != self.record && (self.random.bool() || self.tick % DELAY_MAX == 0) {
                    self.nodes[index] =
                        Node { copy: self.record.clone(), calls: 0, count: Some(FailureCount::new(Hook::Message, 0)) };
                }
                (0..20).for_each(|_| self.call(index));
            }
            let due: Vec<_> = self.rollbacks.extract_if(.., |(at, ..)| *at <= self.tick).collect();
            due.iter().try_for_each(|(_, failed, revision)| self.roll_back(failed, *revision))?;
            if let Some(id) = self.running().iter().find(|id| self.record.kept.iter().all(|kept| kept.id != **id)) {
                return Err(format!("{id} runs, but its file is removed"));
            }
        }
        Ok(())
    }

    fn settle_on(&mut self, id: &VersionId) -> Outcome {
        self.run(60)?;
        let is_settled = |node: &Node| node.copy.running().eq([(id, Percentage::ALL)]);
        if self.nodes.iter().all(is_settled) {
            Ok(())
        } else {
            Err(format!("{:?} run instead of {id}", self.running()))
        }
    }
}

/// All nodes notice the failures at once.
fn broken_version(seed: u64) -> Outcome {
    let mut cluster = Cluster::new(seed);
    cluster.push("100%", false);
    let good = cluster.push("100%", false);
    let percentage = if cluster.random.bool() { "5%" } else { "100%" };
    cluster.push(percentage, true);
    cluster.settle_on(&good)
}

/// The operator pushes a correction while rollbacks are on their way.
fn quick_correction(seed: u64) -> Outcome {
    let mut cluster = Cluster::new(seed);
    cluster.push("100%", false);
    cluster.push("100%", true);
    let pause = cluster.random.i64(1..DELAY_MAX);
    cluster.run(pause)?;
    let corrected = cluster.push("100%", false);
    cluster.settle_on(&corrected)
}

fn outage(seed: u64) -> Outcome {
    let mut cluster = Cluster::new(seed);
    let [_, before, _] = [(); 3].map(|()| cluster.push("100%", false));
    cluster.is_outage = true;
    cluster.settle_on(&before)
}

fn many_canaries(seed: u64) -> Outcome {
    let mut cluster = Cluster::new(seed);
    let first = cluster.push("100%", false);
    for _ in 0..30 {
        cluster.push("5%", true);
        cluster.run(2)?;
    }
    cluster.settle_on(&first)
}

fn random_changes(seed: u64) -> Outcome {
    let mut cluster = Cluster::new(seed);
    for _ in 0..40 {
        let (percentage, is_broken) = (["5%", "50%", "100%"][cluster.random.usize(..3)], cluster.random.bool());
        match (cluster.random.u8(..5), cluster.random.choice(&cluster.record.kept)) {
            (0, _) => cluster.operate(&VersionChange::Back),
            (1, Some(kept)) => {
                cluster.operate(&VersionChange::Use { id: kept.id.clone(), percentage: percentage.parse()? })
            }
            _ => drop(cluster.push(percentage, is_broken)),
        }
        let pause = cluster.random.i64(0..DELAY_MAX);
        cluster.run(pause)?;
    }
    let last = cluster.push("100%", false);
    cluster.settle_on(&last)
}

#[test]
fn any_seed_rolls_back_only_the_failing_version_of_a_script() {
    let scenarios: [Scenario; 5] = [broken_version, quick_correction, outage, many_canaries, random_changes];
    let _active = mutate_named(LogicMutation::ALL);
    try_seeds(|seed| scenarios.iter().find_map(|scenario| scenario(seed).err()));
}

#[test]
fn simulator_finds_each_mutation_of_scripts() {
    let found: [(_, Scenario, _); 3] = [
        (LogicMutation::LateRollbackApplies, quick_correction, "for the failures of"),
        (LogicMutation::RestoredVersionWatched, outage, "two rollbacks"),
        (LogicMutation::RunningVersionRemoved, many_canaries, "its file is removed"),
    ];
    assert_eq!(found.map(|(mutation, ..)| mutation), LogicMutation::ALL);
    for (mutation, scenario, reason) in found {
        let _active = mutate(mutation);
        let is_found = (0..100).filter_map(|seed| scenario(seed).err()).any(|failure| failure.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
