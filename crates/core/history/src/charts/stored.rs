//! Puts the bars of all stores before those in the memory of their owner.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_bars::{BarPrice, CompactBars};
use tickwire_market::Moment;
use tickwire_pubsub::requests::{CallError, Handlers, NodeAnswer};

use super::{
    BarHistory, Charts, DEADLINE,
    wire::{ReadBarRows, ReadBars},
};
use crate::{Host, StoredHistory, query_for_stores, read_history, reading::decode_rows};

/// How long a client waits for a store. The store itself waits longer for its database.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node knows about the bars that the stores of its cluster lack. Nodes are given by their names.
pub trait Stores: Host {
    /// The nodes that have a store, and are not in the cluster now.
    fn absent_nodes(&self) -> Vec<String>;

    /// The nodes that have lost bars from after this time.
    fn nodes_with_losses(&self, from_us: Option<i64>) -> Vec<String>;

    /// The nodes whose files were damaged after this time, which leaves gaps between loaded bars too.
    fn damaged_nodes(&self, from_us: i64) -> Vec<String>;

    /// Whether a read that has just ended may have missed rows because of damage that is not recorded yet.
    fn has_new_damage(&self) -> BoxFuture<'_, bool>;
}

impl Charts {
    /// Lets other nodes read the store of this one.
    pub fn serve_rows(stores: Arc<dyn Stores>, handlers: &mut Handlers) {
        handlers.serve(move |_, ReadBarRows(request)| {
            let stores = Arc::clone(&stores);
            async move {
                let history = own_history(&*stores, &request).await;
                history.map(|history| history.rows).or((!stores.has_store()).then(Vec::new))
            }
        });
    }

    /// The newest bars of a range of time, without imported ones.
    pub async fn live_history(&self, stores: &dyn Stores, request: ReadBars) -> Result<BarHistory, CallError> {
        let ReadBars { symbol, query, .. } = request.clone();
        let recent = self.recent_bars(request).await?;
        let price = recent.price();
        let time = query.from.unwrap_or(i64::MIN)..query.to.unwrap_or(i64::MAX);

        let mut missing = BTreeSet::new();
        let mut parts = Vec::new();
        let lost = match query_for_stores(query, &recent.prices).filter(|_| stores.has_store()) {
            Some(query) => {
                let request = ReadBars { symbol, query, price: Some(price) };
                parts = self.stored_bars(stores, request, &mut missing).await;
                stores.nodes_with_losses(query.from)
            }
            None => stores.damaged_nodes(recent.prices.bars.first().map_or(time.start, |bar| bar.start)),
        };

        parts.push(recent.bars().collect());
        let bars = CompactBars::unite(parts, time, query.limit);
        Ok(BarHistory { price, bars, day: recent.prices.day, missing, lost })
    }

    /// The bars in the store that all nodes share, or in the stores of all nodes.
    async fn stored_bars(
        &self,
        stores: &dyn Stores,
        request: ReadBars,
        missing: &mut BTreeSet<String>,
    ) -> Vec<CompactBars> {
        let others = async {
            if stores.is_shared() || self.acquisition.peers.is_single_node() {
                return Vec::new();
            }
            self.acquisition.peers.ask_others(&ReadBarRows(request.clone()), DEADLINE).await
        };
        let (own, others) = tokio::join!(own_history(stores, &request), others);
        if own.as_ref().is_none_or(|own| own.unreadable > 0) {
            missing.insert(self.acquisition.peers.local().name.to_string());
        }
        missing.extend(stores.absent_nodes());
        let mut parts = vec![own.map(|StoredHistory { bars, .. }| bars).unwrap_or_default()];
        for NodeAnswer { node, answer, .. } in others {
            match answer {
                Ok(Some(rows)) if rows.is_empty() => {}
                Ok(Some(rows)) => {
                    let (bars, unreadable) = decode_rows(request.query.interval, rows).await;
                    missing.extend((unreadable > 0).then(|| node.name.to_string()));
                    parts.push(bars);
                }
                answer => {
                    tracing::debug!(%node, ?answer, "node does not answer; its bars are missing");
                    missing.insert(node.name.to_string());
                }
            }
        }
        parts
    }
}

/// The bars in the store of this node. `None` if the store does not work.
async fn own_history(stores: &dyn Stores, ReadBars { symbol, query, price }: &ReadBars) -> Option<StoredHistory> {
    let store = stores.store()?;
    let reading = read_history(&*store, price.unwrap_or(BarPrice::Mid), symbol, *query, Moment::now());
    let Ok(history) = tokio::time::timeout(READ_TIMEOUT, reading).await else {
        tracing::warn!(%symbol, timeout = ?READ_TIMEOUT, "the history of a symbol is not read in time");
        return None;
    };

    let history =
        history.inspect_err(|error| tracing::warn!(%symbol, %error, "the history of a symbol cannot be read")).ok();
    if stores.has_new_damage().await { None } else { history }
}
