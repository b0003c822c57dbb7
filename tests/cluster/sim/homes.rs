//! One node gathers the symbols of a publisher behind a load balancer.

use std::{ops::Range, sync::Arc, time::Duration};

use tickwire_market::{AttractionConfig, Batch, HomeMutation, Symbol};
use tickwire_pubsub::Members as _;

use crate::{
    any_seed::try_all,
    attraction::{config, finish, keeps_all_symbols, start},
    mutations::{Found, check_found},
    node::Node,
    publisher::quote,
    scenarios::{NAMES, any_faults, start_cluster},
    world::{SYMBOLS, World, has_full_lanes},
};

const FOUND: &[Found<HomeMutation>] = &[
    (HomeMutation::GatheredByAnyNode, two_feeds_with_one_key, 0, "is not at"),
    (HomeMutation::PinnedSymbolsGathered, two_feeds_with_one_key, 0, "is not at"),
    (HomeMutation::SpreadSymbolsExpire, home_without_requests, 0, "is not at"),
    (HomeMutation::FormerHomeKeepsSymbols, spread_quotes, 0, "its symbols"),
    (HomeMutation::HomesTakeTurns, two_keys_for_the_same_symbols, 0, "keep moving"),
];

/// The running nodes. The first one is the home of publishers without a name.
async fn home_first(world: &mut World) -> Vec<Arc<Node>> {
    // Each node must learn that the others are ready.
    world.advance(500..501).await;
    let mut nodes: Vec<_> = NAMES.iter().filter_map(|name| world.node(name)).collect();
    nodes.sort_by_key(|node| node.members.view().preferred_owner("") != Some(&node.id));
    nodes
}

/// Gathering can take several attempts. A search skips a symbol whose last requests used one node by chance. If a full
/// lane refuses a handover, the owner pauses, confirms the pattern again, and only then searches.
fn gathering_time_max(config: AttractionConfig, seed: u64) -> Duration {
    const SEARCHES_MAX: u32 = 15;
    const REFUSALS_MAX: u32 = 8;

    let refusals = if has_full_lanes(seed) { REFUSALS_MAX } else { 0 };
    SEARCHES_MAX * config.steady_time + refusals * (config.stay_time + 2 * config.steady_time)
}

/// The symbols gather at the home, at another node while the home is down, and at the home again. No update is lost.
pub(crate) fn spread_quotes(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let mut config = config();
        // A simulated publisher sends up to twelve requests in a row to one node.
        config.steady_time = Duration::from_secs(2);
        config.rate_min = 1;
        let within = gathering_time_max(config, seed);
        start(world, &NAMES[..3], config).await;
        world.start_publishers_and_clients();
        let home = home_first(world).await.remove(0);
        keeps_all_symbols(world, &home, within).await;
        world.drain(&home.id.name).await;
        world.advance(6_000..6_001).await;
        world.start(&home.id.name);
        world.wait_until_ready().await;
        let home = world.node(&home.id.name).unwrap();
        keeps_all_symbols(world, &home, within).await;
        finish(world).await;
        world.check_nothing_lost();
    })
}

/// Any faults while the symbols gather. Afterwards, all nodes agree on the newest value.
fn faults_while_symbols_gather(seed: u64) -> u64 {
    World::run(seed, async |world| {
        world.attract_symbols(config());
        start_cluster(world).await;
        any_faults(world).await;
        finish(world).await;
    })
}

/// Sends one batch with all its symbols to each of its nodes in turn.
#[derive(Clone, Copy)]
struct Feed<'a> {
    symbols: &'a [Symbol],
    nodes: &'a [Arc<Node>],
    /// The node that must own the symbols after the first sixty batches.
    owner: &'a Node,
}

async fn run_feeds(world: &mut World, feeds: &[Feed<'_>], batches: Range<usize>) {
    for number in batches.clone() {
        for Feed { symbols, nodes, owner } in feeds {
            let quotes: Vec<_> = symbols.iter().map(|symbol| quote(symbol, number as u64)).collect();
            let report = nodes[number % nodes.len()].market.ingest(Batch::from(quotes)).await;
            assert_eq!(report.rejected, []);
            for symbol in symbols.iter().filter(|_| number > batches.start + 60) {
                assert_eq!(owner.market.owner_elsewhere(symbol), None, "{symbol} is not at {}", owner.id);
            }
        }
        world.advance(30..31).await;
    }
}

/// One feed keeps its node, and the other one is behind a load balancer.
fn two_feeds_with_one_key(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        start(world, &NAMES[..3], config()).await;
        let nodes = home_first(world).await;
        let symbols = World::symbols();
        let feeds = [
            Feed { symbols: &symbols[..2], nodes: &nodes[1..2], owner: &nodes[1] },
            Feed { symbols: &symbols[2..], nodes: &nodes, owner: &nodes[0] },
        ];
        run_feeds(world, &feeds[..1], 1..200).await;
        // The home must have a reason to forward quotes to the node of the first feed.
        let owns_spread = |node: &Node| symbols[2..].iter().any(|it| node.market.owner_elsewhere(it).is_none());
        assert!(owns_spread(&nodes[1]));
        run_feeds(world, &feeds, 200..400).await;
    })
}

/// The load balancer stops sending requests to the home, and the symbols stay together.
fn home_without_requests(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        start(world, &NAMES[..3], config()).await;
        let nodes = home_first(world).await;
        let feed = Feed { symbols: &World::symbols(), nodes: &nodes, owner: &nodes[0] };
        run_feeds(world, &[feed], 1..150).await;
        run_feeds(world, &[Feed { nodes: &nodes[1..], ..feed }], 150..350).await;
        assert_eq!(nodes[0].market.symbols(), SYMBOLS);
    })
}

/// Two publishers with different homes quote the same symbols. Each symbol moves at most once.
fn two_keys_for_the_same_symbols(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        start(world, &NAMES[..3], config()).await;
        let nodes = home_first(world).await;
        let view = nodes[0].members.view();
        let other = NAMES.into_iter().find(|key| view.preferred_owner(key) != Some(&nodes[0].id)).unwrap();
        let symbols = World::symbols();
        let mut owners = Vec::new();
        for number in 1..500 {
            let quotes: Vec<_> = symbols.iter().map(|symbol| quote(symbol, number as u64)).collect();
            let batch = Batch::from(quotes).published_by(["", other][number / 4 % 2]);
            assert_eq!(nodes[number % 3].market.ingest(batch).await.rejected, []);
            world.advance(30..31).await;
            owners.push(nodes[0].market.owner_elsewhere(&symbols[0]));
        }
        owners.dedup();
        assert!(owners.len() <= 2, "the symbols keep moving: {owners:?}");
    })
}

#[test]
fn any_seed_symbols_with_two_publishers_come_to_rest() {
    try_all(two_keys_for_the_same_symbols);
}

#[test]
fn any_seed_symbols_gather_behind_a_load_balancer_without_a_lost_update() {
    try_all(spread_quotes);
}

#[test]
fn any_seed_nodes_converge_after_faults_while_symbols_gather() {
    try_all(faults_while_symbols_gather);
}

#[test]
fn any_seed_feed_with_its_own_node_keeps_its_symbols() {
    try_all(two_feeds_with_one_key);
}

#[test]
fn any_seed_symbols_stay_at_a_home_without_requests() {
    try_all(home_without_requests);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, HomeMutation::ALL);
}
