//! When a partition heals, the last price of the other side arrives before its trades. The day must not lag behind it.

use std::sync::Arc;

use serde_json::Value;
use tickwire_market::{Quote, QuoteFields, Symbol, TradeTerms};

use super::{BARS_IN_MEMORY, Run, Setup};
use crate::{any_seed::try_all, disks::Storage, history::BarDisks, node::Node, world::World};

const SYMBOLS: usize = 12;

fn symbols() -> impl Iterator<Item = Symbol> {
    (0..SYMBOLS).map(|index| Symbol::new(&format!("T{index}")).unwrap())
}

/// Gives each symbol a trade, whose id is its price.
async fn trade(world: &mut World, price: &str) {
    loop {
        let trade = |symbol| {
            let fields = QuoteFields { last: price.parse().ok(), ts: Some(world.now_us()), ..QuoteFields::new(symbol) };
            Quote::new_trade(fields, Some(price.into()), TradeTerms::default()).unwrap()
        };
        let batch = symbols().map(trade).collect();
        if world.node("a").unwrap().market.ingest(batch).await.rejected.is_empty() {
            return;
        }
        world.advance(100..200).await;
    }
}

/// The last price and the close that a node shows together.
fn shown(node: &Node, symbol: &Symbol) -> Option<(String, String)> {
    let summary = node.market.summary(symbol, &"".parse().unwrap()).filter(|summary| !summary.is_pending)?;
    let quote: Value = serde_json::from_slice(&summary.quote?).unwrap();
    Some((quote["last"].as_str()?.to_owned(), summary.days.traded?.daily.bar.close.to_string()))
}

pub(crate) fn healing_partition(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let setup = Setup { nodes: 2, ..Setup::cluster(seed, Storage::Folders) };
        world.has_exact_clocks = true;
        world.bar_disks = Some(Arc::new(BarDisks::new(setup.storage, BARS_IN_MEMORY)));
        world.save_values(Storage::Folders);
        Run { world, setup }.recover().await;

        trade(world, "1").await;
        world.partition(&["a"]);
        world.advance(15_000..20_000).await;
        trade(world, "2").await;
        world.heal_all();

        let nodes = ["a", "b"].map(|name| world.node(name).unwrap());
        let all_shown = || symbols().flat_map(|symbol| nodes.each_ref().map(|node| shown(node, &symbol))).flatten();
        for _ in 0..5_000 {
            world.advance(1..2).await;
            all_shown().for_each(|(last, close)| assert!(close == last, "{close} is beside the last price {last}"));
        }
        assert_eq!(all_shown().filter(|(last, _)| last == "2").count(), SYMBOLS, "some symbols lack their last trade");
    })
}

#[test]
fn day_keeps_up_although_its_symbol_moves_on() {
    healing_partition(340_011);
    healing_partition(340_015);
}

#[test]
fn any_seed_day_keeps_up_with_the_last_price_when_a_partition_heals() {
    try_all(healing_partition);
}
