//! Conditional changes while nodes fail and return from their stores. No update is lost, and no change that was applied counts as a conflict.

use std::{collections::BTreeMap, time::Duration};

use serde_json::json;
use tickwire_pubsub::NodeId;
use tickwire_state::{Clock, Placement, Records, StateMutation};

use super::{
    Event, NAMES, World, change,
    editors::Editors,
    overtaken_request, splits, splits_while_changes_gather, store_node,
    stores::{Saver, Store},
};
use crate::{
    any_seed::try_all,
    mutations::{Found, check_found},
};

/// How often editors act, and how often nodes save.
const STEP_MS: u64 = 10;
const SAVE_MS: u64 = 50;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stores {
    None,
    Own,
    Shared,
}

struct Scene {
    world: World<Records>,
    editors: Editors,
    kind: Stores,
    /// By the name of the node. The shared store has an empty one.
    stores: BTreeMap<&'static str, Store>,
    savers: BTreeMap<NodeId, Saver>,
}

impl Scene {
    fn new(seed: u64, kind: Stores) -> Self {
        let mut world = World::without_nodes(seed);
        world.has_shared_store = kind == Stores::Shared;
        world.tick = Duration::from_millis([0, 50, 150][world.random.usize(0..3)]);
        world.is_gathering = !world.tick.is_zero() && world.random.bool();
        world.delay_max_us = [5_000, 60_000][world.random.usize(0..2)];
        let mut scene =
            Self { world, editors: Editors::default(), kind, stores: BTreeMap::new(), savers: BTreeMap::new() };
        scene.start_all();
        scene.editors.is_resting = false;
        scene
    }

    /// Starts all nodes while the editors rest. Real nodes wait for each other before they accept clients.
    fn start_all(&mut self) {
        self.editors.is_resting = true;
        NAMES.iter().for_each(|name| self.start(name));
        self.run(1_500);
    }

    fn start(&mut self, name: &'static str) {
        self.world.start_from(name, self.stores.get(name).and_then(Store::read));
        self.answer_reads();
    }

    fn leader(&self) -> &'static str {
        self.world.nodes.iter().find(|(_, node)| node.log.is_leader()).map(|(name, _)| *name).unwrap()
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.world.run(STEP_MS);
            self.editors.act(&mut self.world);
            self.answer_reads();
            self.save();
        }
    }

    fn run_for(&mut self, ms: std::ops::Range<u64>) {
        let ms = self.world.random.u64(ms);
        self.run(ms);
    }

    fn answer_reads(&mut self) {
        let world = &mut self.world;
        for (id, number) in std::mem::take(&mut world.store_reads) {
            let Some(node) = world.nodes.get_mut(&*id.name).filter(|node| node.id == id) else { continue };
            if node.is_frozen {
                world.store_reads.push((id, number));
                continue;
            }
            let clock = Clock { now_us: world.now_us as i64, now: world.start, epochs: &node.epochs };
            node.log.answered_by_store(&store_node(), number, self.stores.get("").and_then(Store::read), clock);
            world.handle_outputs(&id.name);
        }
    }

    /// Commits the saves of the last step, and begins new ones.
    fn save(&mut self) {
        let is_shared = self.kind == Stores::Shared;
        let is_due = (self.world.now_us / 1_000).is_multiple_of(SAVE_MS);
        for (name, node) in self.world.nodes.iter().filter(|(_, node)| !node.is_frozen && self.kind != Stores::None) {
            let saver = self.savers.entry(node.id.clone()).or_default();
            let store = self.stores.entry(if is_shared { "" } else { name }).or_default();
            saver.sent.drain(..).for_each(|changes| store.commit(changes));
            if is_due {
                saver.save(&node.log, is_shared);
            }
        }
    }

    /// Lets the editors finish their operations.
    fn rest(&mut self) {
        self.editors.is_resting = true;
        self.run(3_500);
    }

    /// Checks the replies that the editors have got.
    fn check(mut self) -> u64 {
        self.rest();
        let (state, hash) = self.world.check();
        self.editors.check(&state);
        hash
    }
}

/// One node after the other crashes or freezes, most often the leader. Each repeated change is recognised.
pub(crate) fn single_failures(seed: u64) -> u64 {
    let mut scene = Scene::new(seed, [Stores::Own, Stores::Shared, Stores::None][(seed % 3) as usize]);
    scene.run(2_000);
    for _ in 0..4 {
        let name =
            if scene.world.random.u8(0..4) == 0 { NAMES[scene.world.random.usize(0..4)] } else { scene.leader() };
        if scene.world.random.bool() {
            scene.world.crash(name);
            scene.run_for(100..5_000);
            scene.start(name);
        } else {
            scene.world.freeze(name);
            scene.run_for(100..5_000);
            scene.world.thaw(name);
        }
        // The next backup needs a moment for its copy.
        scene.run(3_500);
    }
    scene.editors.check_recognised(&scene.editors.applied());
    scene.check()
}

/// The leader of a quiet state restarts from a store that has the newest position. It gets the older ids from the other nodes.
fn restart_of_the_home(seed: u64) -> u64 {
    let mut scene = Scene::new(seed, [Stores::Own, Stores::Shared][(seed % 2) as usize]);
    scene.run(5_000);
    scene.rest();
    let leader = scene.leader();
    scene.world.crash(leader);
    scene.run(100);
    scene.start(leader);
    scene.run(2_500);
    let applied = scene.editors.applied();
    scene.editors.repeat(&mut scene.world, &applied);
    scene.run(1_000);
    scene.editors.check_recognised(&applied);
    scene.check()
}

/// All nodes restart. The stores have the newest ids, unless version 0.3.0 has written them.
fn restart_of_all_nodes(seed: u64) -> u64 {
    let mut scene = Scene::new(seed, [Stores::Own, Stores::Shared][(seed % 2) as usize]);
    scene.run(5_000);
    scene.rest();
    NAMES.iter().for_each(|name| scene.world.crash(name));
    let has_ids = seed % 4 < 2;
    if !has_ids {
        scene.stores.values_mut().for_each(Store::remove_ids);
    }
    scene.start_all();
    let applied = scene.editors.applied();
    scene.editors.repeat(&mut scene.world, &applied);
    scene.run(1_000);
    if has_ids {
        scene.editors.check_recognised(&applied[..10]);
    }
    scene.check()
}

/// The leader crashes with a change that no other node has. A rival wins at the next leader, so the change must not return with the store.
fn crash_before_the_confirmation(seed: u64) -> u64 {
    let (mut scene, leader, other) = with_busy_links(seed);
    let number = scene.editors.change_at(&mut scene.world, leader);
    let node = &scene.world.nodes[leader];
    let saver = scene.savers.get_mut(&node.id).unwrap();
    saver.save(&node.log, false);
    saver.sent.drain(..).for_each(|changes| scene.stores.get_mut(leader).unwrap().commit(changes));
    scene.world.crash(leader);
    scene.run(3_000);
    scene.editors.change_at(&mut scene.world, other);
    scene.run(500);
    scene.editors.attempt(&mut scene.world, other, number);
    scene.run(500);
    scene.start(leader);
    scene.check()
}

/// The leader freezes after a client has used a position that no other node has. The next leader refuses the change, and the former one returns with it.
fn freeze_before_the_confirmation(seed: u64) -> u64 {
    let (mut scene, leader, other) = with_busy_links(seed);
    scene.world.create(leader);
    let number = scene.editors.change_at(&mut scene.world, leader);
    scene.world.freeze(leader);
    scene.run(3_000);
    scene.editors.attempt(&mut scene.world, other, number);
    scene.run(500);
    scene.world.thaw(leader);
    scene.check()
}

/// A quiet scene whose leader has an open request to each node, so that its next changes stay with it. Returns the leader and another node too.
fn with_busy_links(seed: u64) -> (Scene, &'static str, &'static str) {
    let mut scene = Scene::new(seed, Stores::Own);
    scene.run(1_500);
    scene.rest();
    let leader = scene.leader();
    scene.world.create(leader);
    (scene, leader, NAMES.into_iter().find(|other| *other != leader).unwrap())
}

/// Followers take themselves for the leader for a moment, while replies to their clients wait for a late update.
fn mistaken_homes(seed: u64) -> u64 {
    let mut scene = Scene::new(seed, Stores::None);
    let leader = scene.leader();
    for name in NAMES.into_iter().filter(|name| *name != leader) {
        scene.run(1_000);
        scene.world.lagging = Some(name);
        scene.run_for(500..1_000);
        let world = &mut scene.world;
        world.lagging = None;
        let node = world.nodes.get_mut(name).unwrap();
        let id = node.id.clone();
        let placement = Placement { leader: id.clone(), ..node.log.placement().clone() };
        node.log.place(placement, Clock { now_us: world.now_us as i64, now: world.start, epochs: &node.epochs });
        world.handle_outputs(name);
        world.schedule(50_000, &id, Event::NodesChanged);
    }
    scene.run(500);
    let later = scene.world.start + Duration::from_secs(10);
    scene.world.nodes.get_mut(leader).unwrap().log.answer_late_successors(later);
    scene.world.handle_outputs(leader);
    scene.check()
}

/// A frozen leader saves a record that the next leader has dropped. The record must not return when a node starts from the store.
fn late_row(seed: u64) -> u64 {
    let mut scene = Scene::new(seed, Stores::Shared);
    scene.run(2_000);
    scene.rest();
    let leader = scene.leader();
    let id = scene.world.nodes[leader].id.clone();
    scene.world.submit(leader, 0, change(&json!({"put": {"late": 1}})));
    while scene.savers[&id].sent.is_empty() {
        scene.run(STEP_MS);
    }
    scene.world.freeze(leader);
    scene.run(2_500);
    let other = NAMES.into_iter().find(|other| *other != leader).unwrap();
    scene.world.submit(other, 0, change(&json!({"drop": ["late"]})));
    scene.run(1_000);
    // Its last commit arrives, and it crashes before it learns of the drop.
    let late = std::mem::take(&mut scene.savers.get_mut(&id).unwrap().sent);
    late.into_iter().for_each(|changes| scene.stores.get_mut("").unwrap().commit(changes));
    scene.world.crash(leader);
    scene.start(leader);
    scene.check()
}

#[test]
fn conditions_hold_through_each_failure_of_one_node_with_any_seed() {
    try_all(single_failures);
}

#[test]
fn restarted_home_recognises_repeated_changes_with_any_seed() {
    try_all(restart_of_the_home);
}

#[test]
fn applied_change_is_no_conflict_after_the_restart_of_all_nodes_with_any_seed() {
    try_all(restart_of_all_nodes);
}

#[test]
fn change_of_a_lost_home_is_no_conflict_if_it_returns_with_any_seed() {
    try_all(crash_before_the_confirmation);
    try_all(freeze_before_the_confirmation);
}

#[test]
fn replies_follow_their_events_while_nodes_disagree_with_any_seed() {
    try_all(mistaken_homes);
}

#[test]
fn late_row_of_a_former_home_does_not_return_with_any_seed() {
    try_all(late_row);
}

const FOUND: &[Found<StateMutation>] = &[
    (StateMutation::ReplyBeforeEvent, single_failures, 0, "precedes its event"),
    (StateMutation::ConflictBeforeCopy, single_failures, 3, "precedes its event"),
    (StateMutation::ReplyBeforeReading, mistaken_homes, 0, "precedes its event"),
    (StateMutation::IdsUnsaved, restart_of_all_nodes, 0, "was not recognised"),
    (StateMutation::IdsOfKnownCopiesIgnored, restart_of_the_home, 0, "was not recognised"),
    (StateMutation::MissingIdsIgnored, restart_of_all_nodes, 0, "refused, but applied"),
    (StateMutation::LostPositionIsConflict, freeze_before_the_confirmation, 2, "refused, but applied"),
    (StateMutation::UnconfirmedSaved, crash_before_the_confirmation, 0, "refused, but applied"),
    (StateMutation::StoreBeforeNodes, late_row, 0, "differs from"),
    (StateMutation::LateRequestEndsUpdates, overtaken_request, 0, "differs from"),
    (StateMutation::LateAnswerIgnored, overtaken_request, 4, "differs from"),
    (StateMutation::MergeKeepsEarlierPosition, splits, 205_142_252_810_421, "differs from"),
    (StateMutation::WithdrawnRecordWins, splits_while_changes_gather, 17_803_999_236_669, "lost confirmed"),
];

#[test]
fn simulator_finds_each_mutation_of_conditions() {
    check_found(FOUND, StateMutation::ALL);
}

#[test]
fn same_seed_gives_the_same_run_of_conditions() {
    assert_eq!(mistaken_homes(7), mistaken_homes(7));
}
