//! Nothing outside of its owner counts a trade before a second node has it.

use std::{sync::Arc, time::Duration};

use tickwire_bars::Interval;
use tickwire_market::Symbol;
use tokio::time::timeout;

use super::clients::trade;
use crate::{any_seed::try_all, disks::Storage, history::BarDisks, world::World};

/// Together with the saves in between, two of these are shorter than the detection of a broken link.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(900);

pub(super) fn silent_keeper(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let disks = Arc::new(BarDisks::new(Some(Storage::Shared), [100; Interval::ALL.len()]));
        world.bar_disks = Some(Arc::clone(&disks));
        world.save_values(Storage::Shared);
        world.start("a");
        world.start("b");
        world.wait_until_ready().await;
        world.advance(1_500..1_600).await;

        let symbol = Symbol::new("T").unwrap();
        let first = world.node("a").unwrap();
        assert_eq!(first.market.ingest(vec![trade(&symbol, 1)].into()).await.accepted, 1);
        world.advance(3_000..3_100).await;
        let (owner, keeper) = if first.market.owner_elsewhere(&symbol).is_none() { ("a", "b") } else { ("b", "a") };

        world.blackhole(owner, keeper);
        let market = world.node(owner).unwrap().market.clone();
        let send = || timeout(ANSWER_TIMEOUT, market.ingest(vec![trade(&symbol, 2)].into()));
        assert!(send().await.is_err(), "an uncommitted trade is acknowledged");
        assert!(send().await.is_err(), "the duplicate of an uncommitted trade is acknowledged");
        assert_eq!(disks.saved_trades(&symbol).await, 1, "an uncommitted trade is saved");

        world.heal_all();
        world.advance(3_000..3_100).await;
        assert_eq!(send().await.unwrap().duplicates, 1);
        assert_eq!(disks.saved_trades(&symbol).await, 2);
    })
}

#[test]
fn any_seed_trade_waits_for_its_keeper() {
    try_all(silent_keeper);
}
