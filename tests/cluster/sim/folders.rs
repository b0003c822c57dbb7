//! Runs the rules of folders while nodes crash, retire, are given up, and return with a folder that is old, empty or restored.
//!
//! The first node never fails, and hears of each mark that protects data. The others exchange their registers by chance, so they have old news.

use std::collections::BTreeSet;

use fastrand::Rng;
use tickwire_cluster::{FolderMutation, FolderRecords, FolderRegister, MARK_INTERVAL_US};
use tickwire_faults::mutate;

use crate::seeds::{mutate_named, tells_story, try_seeds};

const NODES: usize = 5;
const WITNESS: usize = 0;
const STEPS: usize = 400;
const STEP_US: u64 = 1_000_000;

#[derive(Clone, Default)]
struct Folder {
    records: FolderRecords,
    bars: BTreeSet<u64>,
}

#[derive(Default)]
struct Node {
    name: String,
    clock_error: u64,
    /// `None` while the node is down.
    register: Option<FolderRegister>,
    folder: Folder,
    backup: Folder,
    /// It has retired, or was given up, since its last run.
    is_gone: bool,
    /// Its folder was replaced while it was needed.
    is_replaced: bool,
    /// Bars were lost by that.
    has_lost: bool,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Write,
    BackUp,
    Gossip,
    Crash,
    Retire,
    Forget,
    ReturnOld,
    ReturnEmpty,
    ReturnRestored,
}

struct World {
    nodes: Vec<Node>,
    now: u64,
    random: Rng,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let node = |index| Node { name: format!("n{index}"), clock_error: random.u64(..STEP_US), ..Node::default() };
        let mut world = Self { nodes: (0..NODES).map(node).collect(), now: STEP_US, random };
        (0..NODES).for_each(|node| world.join(node));
        world
    }

    fn change(&mut self, node: usize, change: impl FnOnce(&mut FolderRegister, u64)) {
        self.now += 10;
        let node = &mut self.nodes[node];
        let register = node.register.as_mut().unwrap();
        register.change(self.now + node.clock_error, change);
        node.folder.records = register.records().clone();
    }

    fn exchange(&mut self, one: usize, other: usize) {
        // An answer can cause a new mark, which is told at once.
        for (from, to) in [(one, other), (other, one), (one, other), (other, one)] {
            let records = self.nodes[from].folder.records.clone();
            self.change(to, |register, _| register.merge(&records));
        }
    }

    fn start(&mut self, node: usize) {
        let Node { name, folder, register, is_gone, .. } = &mut self.nodes[node];
        *register = Some(FolderRegister::new(name, folder.records.clone()));
        *is_gone = false;
        self.change(node, |_, _| {});
    }

    fn join(&mut self, node: usize) {
        self.start(node);
        let first_peer = self.running_except(node);
        self.exchange(node, first_peer);
        self.exchange(node, WITNESS);
    }

    fn running_except(&mut self, node: usize) -> usize {
        let running: Vec<_> =
            (0..NODES).filter(|other| *other != node && self.nodes[*other].register.is_some()).collect();
        self.random.choice(running).unwrap_or(WITNESS)
    }

    fn replace_folder(&mut self, node: usize, folder: Folder) {
        let node = &mut self.nodes[node];
        node.is_replaced |= !node.is_gone;
        node.has_lost |= !node.is_gone && !folder.bars.is_superset(&node.folder.bars);
        node.folder = folder;
    }

    fn retire(&mut self, node: usize) {
        let heir = self.running_except(node);
        if self.random.bool() {
            self.exchange(heir, WITNESS);
            self.apply(heir, Event::BackUp);
        }
        let bars = self.nodes[node].folder.bars.clone();
        self.nodes[heir].folder.bars.extend(bars);
        self.change(heir, FolderRegister::adopt);
        self.exchange(heir, node);
        // Some nodes crash before the end.
        if self.random.u8(..4) > 0 {
            self.change(node, FolderRegister::retire);
            self.nodes[node].is_gone = true;
        }
        self.exchange(node, WITNESS);
        self.nodes[node].register = None;
    }

    fn forget(&mut self, node: usize) {
        let asked = self.running_except(node);
        let name = self.nodes[node].name.clone();
        self.change(asked, |register, now| register.forget(&name, now));
        self.exchange(asked, WITNESS);
        let is_gone = self.nodes[node].register.is_none();
        self.nodes[node] =
            Node { is_gone, is_replaced: false, has_lost: false, ..std::mem::take(&mut self.nodes[node]) };
        if !is_gone {
            self.exchange(node, WITNESS);
        }
    }

    fn apply(&mut self, node: usize, event: Event) {
        match event {
            Event::Write => {
                self.nodes[node].folder.bars.insert(self.now);
                self.now += MARK_INTERVAL_US;
                self.exchange(node, WITNESS);
            }
            Event::BackUp => self.nodes[node].backup = self.nodes[node].folder.clone(),
            Event::Gossip => {
                let peer = self.running_except(node);
                self.exchange(node, peer);
            }
            Event::Crash => self.nodes[node].register = None,
            Event::Retire => self.retire(node),
            Event::Forget => self.forget(node),
            Event::ReturnOld => self.join(node),
            Event::ReturnEmpty => {
                self.replace_folder(node, Folder::default());
                // It can crash before it meets a peer.
                (0..self.random.u8(..2)).for_each(|_| self.start(node));
                self.join(node);
            }
            Event::ReturnRestored => {
                self.replace_folder(node, self.nodes[node].backup.clone());
                self.join(node);
            }
        }
    }

    /// Compares the nodes that an answer would name as missing with the truth.
    fn check(&mut self, reader: usize) -> Result<(), String> {
        self.exchange(reader, WITNESS);
        let register = self.nodes[reader].register.as_ref().unwrap();
        for node in &self.nodes {
            let is_needed = register.needed().any(|(name, _)| name == node.name);
            let has_loss = register.losses().any(|(name, _)| name == node.name);
            let is_down = node.register.is_none();
            let faults = [
                (is_down && !node.is_gone && !is_needed, "is absent without a mark"),
                (node.is_gone && is_needed, "is gone, and still missed"),
                (node.has_lost && !has_loss, "has lost bars without a mark"),
                (has_loss && !node.is_replaced, "is marked, and has lost nothing"),
            ];
            if let Some((_, fault)) = faults.iter().find(|(is_fault, _)| *is_fault) {
                return Err(format!("{} {fault}: {:?}", node.name, register.records().get(&node.name)));
            }
        }
        Ok(())
    }
}

fn changing_folders(seed: u64) -> Result<(), String> {
    use Event::{BackUp, Crash, Forget, Gossip, Retire, ReturnEmpty, ReturnOld, ReturnRestored, Write};
    let mut world = World::new(seed);
    for _ in 0..STEPS {
        world.now += 2 * STEP_US;
        let node = world.random.usize(1..NODES);
        let events: &[Event] = match world.nodes[node].register {
            Some(_) => &[Write, BackUp, Gossip, Crash, Retire, Forget],
            None => &[Forget, ReturnOld, ReturnEmpty, ReturnRestored],
        };
        let event = *world.random.choice(events).unwrap();
        if tells_story() {
            println!("{}: n{node} {event:?}", world.now);
        }
        world.apply(node, event);
        let reader = if world.random.u8(..4) == 0 { world.running_except(WITNESS) } else { WITNESS };
        world.check(reader)?;
    }
    Ok(())
}

#[test]
fn any_seed_names_exactly_the_folders_that_are_missing() {
    let _active = mutate_named(FolderMutation::ALL);
    try_seeds(|seed| changing_folders(seed).err());
}

#[test]
fn simulator_finds_each_mutation_of_folders() {
    let found = [
        (FolderMutation::IdentityIgnored, "has lost bars"),
        (FolderMutation::RestoreUnnoticed, "has lost bars"),
        (FolderMutation::RetiredStillMissed, "still missed"),
        (FolderMutation::RetiredCountsAsLost, "has lost nothing"),
        (FolderMutation::RetirementHidesLoss, "has lost bars"),
        (FolderMutation::ForgottenForEver, "is absent"),
        (FolderMutation::AdoptionUnmarked, "has lost bars"),
    ];
    assert_eq!(found.map(|(mutation, _)| mutation), FolderMutation::ALL);
    for (mutation, reason) in found {
        let _active = mutate(mutation);
        let is_found = (0..200).filter_map(|seed| changing_folders(seed).err()).any(|failure| failure.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
