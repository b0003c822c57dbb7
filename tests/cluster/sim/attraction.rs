//! Symbols move to the node where their quotes arrive, and back.

use std::{sync::Arc, time::Duration};

use tickwire_faults::AttractionMutation;
use tickwire_market::{AttractionConfig, Batch, Symbol};
use tickwire_pubsub::{Broadcast, MemberState, Sink};

use crate::{
    any_seed::try_all,
    homes::spread_quotes,
    mutations::{Found, check_found},
    node::Node,
    publisher::quote,
    scenarios::{NAMES, any_faults, some_name, start_cluster},
    world::{SYMBOLS, World},
};

const FOUND: &[Found<AttractionMutation>] = &[
    (AttractionMutation::AttractedHandedBack, moving_publisher, 0, "its symbols"),
    (AttractionMutation::AttractedForGood, moving_publisher, 0, "its symbols"),
    (AttractionMutation::AttractedNotDrained, moving_publisher, 0, "drains, but keeps"),
    (AttractionMutation::AttractionUnbounded, small_node, 0, "beyond its bound"),
    (AttractionMutation::AttractedByAnyQuote, spread_quotes, 0, "its symbols"),
    (AttractionMutation::MoveUnannounced, followed_everywhere, 0, "does not know its followers"),
];

/// The simulated publishers are slow, and runs are short.
pub(crate) fn config() -> AttractionConfig {
    AttractionConfig { rate_min: 10, stay_time: Duration::from_secs(3), ..AttractionConfig::default() }
}

pub(crate) async fn start(world: &mut World, names: &[&str], config: AttractionConfig) {
    world.attract_symbols(config);
    names.iter().for_each(|name| world.start(name));
    world.wait_until_ready().await;
}

/// After the last quote, the symbols go back to their preferred owners.
pub(crate) async fn finish(world: &mut World) {
    world.settle().await;
    world.advance(4_000..4_001).await;
    world.check();
}

/// The publishers use one node after the other, and some of these nodes restart. The symbols follow, and no update is lost.
fn moving_publisher(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start(world, &NAMES[..4], config()).await;
        world.start_publishers_and_clients();
        for (name, restarts) in [("a", false), ("b", true), ("c", world.random.bool())] {
            world.publish_at(name);
            let node = world.node(name).unwrap();
            keeps_all_symbols(world, &node, Duration::from_secs(15)).await;
            if restarts {
                node.announce(MemberState::Draining);
                let handed_over = tokio::time::timeout(Duration::from_secs(2), node.market.hand_over()).await;
                assert!(handed_over.is_ok(), "{name} drains, but keeps symbols");
                world.drain(name).await;
                world.start(name);
            }
        }
        finish(world).await;
        world.check_nothing_lost();
    })
}

/// Waits until a node has owned all symbols for a second.
pub(crate) async fn keeps_all_symbols(world: &mut World, node: &Node, within: Duration) {
    let mut in_a_row = 0;
    for _ in 0..within.as_millis() / 10 {
        world.advance(10..11).await;
        in_a_row = if node.market.symbols() == SYMBOLS { in_a_row + 1 } else { 0 };
        if in_a_row == 100 {
            return;
        }
    }
    panic!("{} has the quotes, but not its symbols", node.id);
}

/// Any faults while the symbols follow their publishers. Afterwards, all nodes agree on the newest value.
pub(crate) fn faults_while_symbols_move(seed: u64) -> u64 {
    World::run(seed, async |world| {
        world.attract_symbols(config());
        start_cluster(world).await;
        let name = some_name(world);
        world.publish_at(name);
        any_faults(world).await;
        finish(world).await;
    })
}

/// The node with the quotes has room for half of the symbols.
pub(crate) fn small_node(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let mut config = config();
        config.symbols_max = SYMBOLS / 2;
        start(world, &NAMES[..3], config).await;
        world.start_publishers(&[]);
        world.advance(1_000..1_001).await;
        let name = NAMES[..3].iter().min_by_key(|name| world.node(name).unwrap().market.symbols()).unwrap();
        world.publish_at(name);
        let node = world.node(name).unwrap();
        let mut most = 0;
        for _ in 0..500 {
            world.advance(10..11).await;
            most = most.max(node.market.symbols());
        }
        assert!(most >= config.symbols_max, "{name} has taken only {most} symbols");
        assert!(most < SYMBOLS, "{name} has taken symbols far beyond its bound");
    })
}

/// A node has room for one more symbol. One request arrives during the move, and the next one after it.
pub(crate) fn room_for_one(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        let nodes = two_nodes(world).await;
        let is_remote = |symbol: &Symbol| nodes[0].market.owner_elsewhere(symbol).is_some();
        let symbols: Vec<_> = World::symbols().into_iter().filter(is_remote).collect();
        let mut config = config();
        config.symbols_max = 1;
        nodes.iter().for_each(|node| node.market.attract_symbols(config));
        for (symbol, number) in symbols.iter().cycle().zip(1..200) {
            nodes[0].market.ingest(Batch::from(vec![quote(symbol, number)])).await;
            world.advance(14..15).await;
            assert!(nodes[0].market.symbols() <= 1, "a node has taken symbols beyond its bound");
        }
        assert_eq!(nodes[0].market.symbols(), 1);
    })
}

/// Starts two nodes, and waits until each knows that the other one is ready.
pub(crate) async fn two_nodes(world: &mut World) -> [Arc<Node>; 2] {
    ["a", "b"].iter().for_each(|name| world.start(name));
    world.wait_until_ready().await;
    world.advance(1_000..1_001).await;
    ["a", "b"].map(|name| world.node(name).unwrap())
}

#[derive(Debug)]
struct Discard;

impl Sink for Discard {
    fn deliver(&self, _: &[Arc<Broadcast>]) {}
}

/// On a fast network, the new owner of a symbol knows all followers at once. Otherwise they would get its first updates late.
fn followed_everywhere(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        start(world, &NAMES, config()).await;
        let mut subscriptions = Vec::new();
        for node in NAMES.map(|name| world.node(name).unwrap()) {
            let sink = node.pubsub.attach(Arc::new(Discard));
            subscriptions
                .extend(World::symbols().iter().map(|symbol| node.pubsub.subscribe(&symbol.ticker_topic(), sink)));
        }
        world.advance(1_000..1_001).await;
        world.publish_at("a");
        world.start_publishers(&[]);
        let node = world.node("a").unwrap();
        for _ in 0..3_000 {
            world.advance(1..2).await;
            for symbol in World::symbols().iter().filter(|symbol| node.market.owner_elsewhere(symbol).is_none()) {
                let followers = node.pubsub.followers(&symbol.ticker_topic());
                assert_eq!(followers.len(), NAMES.len() - 1, "the owner of {symbol} does not know its followers");
            }
        }
        assert_eq!(node.market.symbols(), SYMBOLS);
    })
}

#[test]
fn any_seed_symbols_follow_their_quotes_without_a_lost_update() {
    try_all(moving_publisher);
}

#[test]
fn any_seed_nodes_converge_after_faults_while_symbols_move() {
    try_all(faults_while_symbols_move);
}

#[test]
fn any_seed_node_takes_symbols_up_to_its_bound() {
    try_all(small_node);
    try_all(room_for_one);
}

#[test]
fn any_seed_next_owner_knows_the_followers_in_time() {
    try_all(followed_everywhere);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, AttractionMutation::ALL);
}
