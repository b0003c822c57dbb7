//! Zero and negative prices never meet an older edge node, whichever node it is linked to.

use tickwire_market::{Batch, PriceRange, Quote, QuoteFields, SignMutation};

use crate::{
    any_seed::try_all,
    attraction::two_nodes,
    mutations::{Found, check_found},
    node::Node,
    world::World,
};

const FOUND: &[Found<SignMutation>] = &[
    (SignMutation::EdgesOfPeersIgnored, upgrade_of_an_edge_node, 0, "a price is taken beside an older edge node"),
    (SignMutation::NewPeerUntold, upgrade_of_an_edge_node, 0, "an older edge node is admitted"),
];

/// A bid, by which the ledger tells quotes apart, and a last price.
const NEGATIVE: [&str; 2] = ["1", "-36.98"];
const POSITIVE: [&str; 2] = ["2", "8.91"];

/// Returns the codes of the rejections.
async fn publish(node: &Node, prices: [&str; 2]) -> Vec<String> {
    let [bid, last] = prices.map(|price| PriceRange::Signed.parse(price.as_bytes()).ok());
    let quote = Quote::new(QuoteFields { bid, last, ..QuoteFields::new("WTI".parse().unwrap()) }).unwrap();
    let report = node.market.ingest(Batch::from(vec![quote])).await;
    report.rejected.iter().map(|rejected| rejected.rejection.code().to_owned()).collect()
}

fn upgrade_of_an_edge_node(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        let [one, other] = two_nodes(world).await;
        let edge = other.market.admit_older_edge("paris").unwrap();
        world.advance(1_000..1_001).await;
        for node in [&one, &other] {
            let codes = publish(node, NEGATIVE).await;
            assert_eq!(codes, ["signed_unsupported"], "a price is taken beside an older edge node");
        }

        drop(edge);
        world.advance(1_000..1_001).await;
        assert!(!other.market.has_signs());
        assert_eq!(publish(&one, NEGATIVE).await, [""; 0]);

        // The new node must not learn it from the current value.
        assert_eq!(publish(&one, POSITIVE).await, [""; 0]);
        world.advance(1_000..1_001).await;
        world.start("c");
        world.wait_until_ready().await;
        world.advance(1_000..1_001).await;
        for node in [one, other, world.node("c").unwrap()] {
            assert!(node.market.admit_older_edge("paris").is_none(), "an older edge node is admitted");
        }
    })
}

#[test]
fn any_seed_keeps_signs_from_older_edge_nodes() {
    try_all(upgrade_of_an_edge_node);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, SignMutation::ALL);
}
