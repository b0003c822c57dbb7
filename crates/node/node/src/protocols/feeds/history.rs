//! Historical data for a simulated market: its saved prices, and invented bars for symbols that have none.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use tickwire_bars::{BarPrice, BarsQuery, Interval};
use tickwire_feeds::simulated::SimulatedPast;
use tickwire_market::{Decimal, LatestError, Symbol};
use tickwire_topics::quotes::Prices;

use crate::Node;

/// How many prices are read from their owners at the same time.
const READS_MAX: usize = 64;

/// How long the first quotes may wait for the other nodes, and how long for the saved prices after that.
const CLUSTER_START_TIMEOUT: Duration = Duration::from_secs(5);
const PRICES_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause after a store or an owner was not ready.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// With these pauses, the retries last half a minute.
const RETRIES_MAX: usize = 150;

/// The newest mid prices of those symbols that have one.
pub(super) async fn last_prices(node: &Node, symbols: Vec<Symbol>) -> Vec<(Symbol, Decimal)> {
    if node.bars.persistence.is_configured() {
        // A node that never starts must not stop the feed. Until the timeout, this waits for owners that still expect
        // the data directory of another node.
        let _ = tokio::time::timeout(CLUSTER_START_TIMEOUT, node.formation.completed()).await;
    }
    let market = &node.quotes.market;
    let read = |symbol: Symbol| async move {
        loop {
            match market.latest(&symbol).wait().await {
                Err(LatestError::OwnerUnreachable) => tokio::time::sleep(RETRY_PAUSE).await,
                latest => return Some((symbol, Prices::of(&latest.ok()?).mid()?)),
            }
        }
    };
    let prices = stream::iter(symbols).map(read).buffer_unordered(READS_MAX).filter_map(std::future::ready);
    prices.take_until(tokio::time::sleep(PRICES_TIMEOUT)).collect().await
}

/// Adds historical bars to each series that has no earlier bars, and brings these bars to the owner of the symbol.
pub(super) async fn fill(node: &Node, past: SimulatedPast) {
    let past = Arc::new(past);
    let mid = past.symbols().map(|symbol| (symbol.clone(), BarPrice::Mid));
    let trades = past.traded_symbols().map(|symbol| (symbol.clone(), BarPrice::Trade));
    let is_built = |(symbol, price): &(Symbol, BarPrice)| match price {
        BarPrice::Mid => node.quotes.bars.is_built_for(symbol),
        BarPrice::Trade => node.quotes.trade_bars.is_built_for(symbol),
    };
    let is_accepted = |(symbol, _): &(Symbol, BarPrice)| node.quotes.market.config().symbols.take(symbol);
    let mut waiting: VecDeque<_> = mid.chain(trades).filter(is_accepted).filter(is_built).collect();
    let mut unsent = BTreeSet::new();
    let mut retries = 0;
    while retries < RETRIES_MAX && !(waiting.is_empty() && unsent.is_empty()) {
        let series = waiting.pop_front();
        let has_bars = match &series {
            Some((symbol, price)) => has_bars_before(node, symbol, *price, past.until()).await,
            None => None,
        };
        match (series, has_bars) {
            (Some(_), Some(true)) => {}
            (Some((symbol, price)), Some(false)) => {
                add_bars(node, &past, symbol.clone(), price).await;
                unsent.insert(symbol);
            }
            (undecided, _) => {
                waiting.extend(undecided);
                retries += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        unsent = node.quotes.market.send_loaded_state(unsent, false);
    }
    if !waiting.is_empty() {
        tracing::warn!(
            symbols = waiting.len(),
            "simulated symbols get no historical data: a store or a node does not answer"
        );
    }
}

/// Whether a symbol has bars before the minute of this time. `None` while a store or a node that may have some does not
/// answer.
async fn has_bars_before(node: &Node, symbol: &Symbol, price: BarPrice, time: i64) -> Option<bool> {
    let interval = Interval::Minute;
    let to = time - time.rem_euclid(interval.micros());
    let query = BarsQuery { interval, from: None, to: Some(to), limit: 1 };
    let history = match price {
        BarPrice::Mid => node.bars.bar_history(symbol, query).await.ok()?,
        BarPrice::Trade => node.bars.trade_history(symbol, query).await.ok()?,
    };
    let has_bars = !history.bars.is_empty();
    (has_bars || history.missing.is_empty()).then_some(has_bars)
}

async fn add_bars(node: &Node, past: &Arc<SimulatedPast>, symbol: Symbol, price: BarPrice) {
    let quotes = Arc::clone(&node.quotes);
    let past = Arc::clone(past);
    let began = Instant::now();
    // A panic is logged by its hook, and leaves the symbol without historical bars.
    let added = tokio::task::spawn_blocking(move || match price {
        BarPrice::Mid => quotes.bars.add_past(&symbol, &past.bars(&symbol)),
        BarPrice::Trade => quotes.trade_bars.add_past(&symbol, &past.trade_bars(&symbol)),
    });
    let _ = added.await;
    // Pausing for as long as the work took leaves at least half of a CPU core to clients.
    tokio::time::sleep(began.elapsed()).await;
}
