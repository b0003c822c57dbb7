//! Reads bars from the memory of their owner and from the stores of all nodes.

pub mod imports;
mod retention;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tickwire_bars::{BarAges, BarPrice, BarsQuery, Interval};
use tickwire_history::charts::{BarHistory, Charts, OwnBars, wire::ReadBars};
use tickwire_market::Symbol;
use tickwire_pubsub::requests::{CallError, Handlers, PeerClient};
use tickwire_topics::quotes::Quotes;
use tokio_util::sync::CancellationToken;

use self::imports::Imports;
use crate::persistence::Persistence;

/// Reads the bars of the whole cluster.
#[derive(Debug)]
pub struct BarArchive {
    pub peers: PeerClient,
    pub quotes: Arc<Quotes>,
    /// How long bars stay in the store.
    pub ages: BarAges,
    pub imports: Arc<Imports>,
    pub persistence: Arc<Persistence>,
}

impl OwnBars for BarArchive {
    fn read_own(&self, ReadBars { symbol, query, price }: ReadBars) -> BoxFuture<'_, Result<BarHistory, CallError>> {
        Box::pin(async move { self.history_with_imports(&symbol, query, price).await })
    }
}

impl BarArchive {
    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        self.register_imports(handlers);
        self.quotes.acquisition.register(Arc::clone(&self.persistence) as _, handlers);
        Charts::serve_rows(Arc::clone(&self.persistence) as _, handlers);
    }

    /// Loads the saved bars of the symbols that come to this node, until cancelled.
    pub async fn load_bars(self: Arc<Self>, cancel: CancellationToken) {
        cancel.run_until_cancelled(self.quotes.acquisition.run(&*self.persistence)).await;
    }

    /// The [history](Self::series_history) of the mid price.
    ///
    /// # Errors
    /// The same.
    pub async fn bar_history(&self, symbol: &Symbol, query: BarsQuery) -> Result<BarHistory, CallError> {
        self.series_history(symbol, query, Some(BarPrice::Mid)).await
    }

    /// The same for trades.
    ///
    /// # Errors
    /// The same.
    pub async fn trade_history(&self, symbol: &Symbol, query: BarsQuery) -> Result<BarHistory, CallError> {
        self.series_history(symbol, query, Some(BarPrice::Trade)).await
    }

    /// The newest bars of a range of time. The owner of the symbol has the recent ones in memory. Older ones are in its store or in that of an earlier
    /// owner. Without a price, the owner chooses the series.
    ///
    /// # Errors
    /// If the owner does not answer in time, or if its version does not have this interval.
    pub async fn series_history(
        &self,
        symbol: &Symbol,
        query: BarsQuery,
        price: Option<BarPrice>,
    ) -> Result<BarHistory, CallError> {
        let request = ReadBars { symbol: symbol.clone(), query, price };
        match &self.quotes.upstream {
            Some(upstream) => upstream.bar_history(request).await,
            None => self.quotes.charts.read_with_original(self, request).await,
        }
    }

    /// Whether a store has bars of a symbol, which outlast its value.
    pub async fn has_saved_bars(&self, symbol: &Symbol) -> bool {
        let query = BarsQuery { interval: Interval::Day, from: None, to: None, limit: 1 };
        self.persistence.is_configured()
            && self.series_history(symbol, query, None).await.is_ok_and(|history| !history.bars.is_empty())
    }

    /// Like [`series_history`](Self::series_history), without imported bars.
    async fn live_history(
        &self,
        symbol: &Symbol,
        query: BarsQuery,
        price: Option<BarPrice>,
    ) -> Result<BarHistory, CallError> {
        self.quotes.charts.live_history(&*self.persistence, ReadBars { symbol: symbol.clone(), query, price }).await
    }
}
