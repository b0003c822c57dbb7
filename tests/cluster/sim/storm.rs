//! Very many clients resume at once.

use tickwire_market::{Batch, JoinRequest, Since, State, StormMutation};
use tickwire_pubsub::{Lane, Part, Peers as _};

use crate::{
    attraction::two_nodes,
    mutations::{Found, check_found},
    publisher::quote,
    world::World,
};

const FOUND: &[Found<StormMutation>] = &[
    (StormMutation::JoinsFillTheLane, storm, 0, "the lane is full"),
    (StormMutation::BusyOwnerTakenForDead, storm, 0, "a live value is stale"),
];

/// The joins are more than the lane holds, and together they take longer than `owner_timeout`.
fn storm(seed: u64) -> u64 {
    World::run(4 * seed + 2, async |world| {
        let [node, _] = two_nodes(world).await;
        let with_owner = |symbol| Some((node.market.owner_elsewhere(&symbol)?, symbol));
        let (owner, symbol) = World::symbols().into_iter().find_map(with_owner).unwrap();
        node.market.ingest(Batch::from(Vec::from_iter((1..=4).map(|number| quote(&symbol, number))))).await;
        let epoch = node.market.latest(&symbol).wait().await.unwrap().stamp.epoch.tag();
        let since = Since::new(epoch.as_str(), 1).ok();
        let join = |number: usize| {
            let merge_missed = number.is_multiple_of(2);
            let request = JoinRequest { symbol: symbol.clone(), since: since.clone(), merge_missed };
            let answer = node.market.join(request);
            async move { (merge_missed, answer.wait().await) }
        };
        let joins: tokio::task::JoinSet<_> = (0..20_000).map(join).collect();
        for _ in 0..30 {
            world.advance(1..2).await;
            let sent = node.endpoint.send(&owner, Lane::Control, Part::Market, Vec::new().into());
            assert!(sent.is_ok(), "the lane is full");
        }
        for (is_merged, joined) in joins.join_all().await {
            let snapshot = joined.unwrap();
            assert_eq!(snapshot.status.state, State::Ok, "a live value is stale");
            assert_eq!(snapshot.missed.len(), if is_merged { 1 } else { 3 });
            assert_eq!(snapshot.missed[0].ends_with(br#","n":3}"#), is_merged);
        }
    })
}

#[test]
fn storm_of_joins_leaves_room_on_the_link_and_gets_live_values() {
    storm(0);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, StormMutation::ALL);
}
