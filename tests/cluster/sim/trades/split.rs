//! Both sides of a split get the same trades, and some that the other side does not get.

use std::time::Duration;

use tickwire_market::{Quote, Symbol};

use super::{NAMES, cancellation, clients::trade, start};
use crate::world::World;

/// Both sides cancel this trade from before the split.
const CANCELLED: u64 = 2;

pub(super) fn split(seed: u64) -> u64 {
    World::run(seed, async |world| {
        NAMES.iter().for_each(|name| start(world, name, 2_000));
        world.wait_until_ready().await;
        world.advance(300..400).await;
        let symbols: Vec<_> = (0..4).map(|_| Symbol::new(&format!("T{}", world.random.u64(..))).unwrap()).collect();
        let trades = |ids: &[u64]| -> Vec<_> {
            symbols.iter().flat_map(|symbol| ids.iter().map(|id| trade(symbol, *id))).collect()
        };
        send(world, "a", trades(&[1, 2, 3])).await;
        world.advance(300..400).await;
        world.partition(&["a"]);
        tokio::time::sleep(world.detection_max + Duration::from_millis(500)).await;
        for (name, own) in [("a", 6), ("b", 7)] {
            send(world, name, trades(&[3, 4, 5, own, 8])).await;
            send(world, name, symbols.iter().map(|symbol| cancellation(symbol, CANCELLED)).collect()).await;
            world.advance(1..300).await;
        }
        world.heal_all();
        // The publishers repeat everything while the owners change, and afterwards.
        for pause in [0..600, 4_000..4_100] {
            world.advance(pause).await;
            send(world, "a", trades(&[6, 7, 8, 9])).await;
        }
        for (symbol, id) in symbols.iter().flat_map(|symbol| (1..=9).map(move |id| (symbol, id))) {
            let count = world.shared.ledger.trade_count(symbol, id);
            assert_eq!(
                count,
                i64::from(id != CANCELLED),
                "trade {id} of {symbol} counts {count} times after the split"
            );
        }
    })
}

/// Sends records until no rejection is worth another attempt.
async fn send(world: &mut World, name: &str, records: Vec<Quote>) {
    let node = world.node(name).unwrap();
    while node.market.ingest(records.clone().into()).await.rejected.iter().any(|it| it.rejection.retryable()) {
        world.advance(10..50).await;
    }
}
