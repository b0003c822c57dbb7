//! Reads bars from the memory of their owner and from the stores of all nodes.

pub mod imports;
mod retention;
pub mod wire;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_history::{StoredHistory, decode_rows, query_for_stores, read_history};
use tickwire_market::{
    Moment, Symbol,
    bars::{BarAges, BarPrice, BarsQuery, CompactBars, Interval},
};
use tickwire_pubsub::{
    NodeId, RequestError,
    requests::{CallError, Handlers, NodeAnswer, PeerClient},
};
pub use tickwire_topics::quotes::BarHistory;
use tickwire_topics::quotes::{MayRead, OwnBars, Quotes, series_of, wire::ReadBars};
use tokio_util::sync::CancellationToken;

use self::{imports::Imports, wire::ReadHistory};
use crate::persistence::{Persistence, wire::ReadBarRows};

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The same for the core of an edge node, which asks its nodes and their stores.
const CORE_DEADLINE: Duration = Duration::from_secs(8);

/// How long a client waits for a store. The store itself waits longer for its database.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The most bars for an edge node. Its clients cannot ask for more.
const SITE_BARS_MAX: usize = 20_000;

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
        let reader = Arc::clone(self);
        handlers.serve(move |_, ReadBarRows(request)| {
            let reader = Arc::clone(&reader);
            async move {
                let history = reader.own_history(&request).await;
                history.map(|history| history.rows).or((!reader.persistence.is_configured()).then(Vec::new))
            }
        });
    }

    /// Loads the saved bars of the symbols that come to this node, until cancelled.
    pub async fn load_bars(self: Arc<Self>, cancel: CancellationToken) {
        cancel.run_until_cancelled(self.quotes.acquisition.run(&*self.persistence)).await;
        cancel.cancelled().await;
    }

    /// Answers the requests of an edge node.
    pub fn serve_edge_node(self: &Arc<Self>, may_read: MayRead, handlers: &mut Handlers) {
        let reader = Arc::clone(self);
        handlers.serve(move |_, ReadHistory(ReadBars { symbol, query, price })| {
            let is_allowed = may_read(&symbol.ticker_topic()) && query.limit <= SITE_BARS_MAX;
            let reader = is_allowed.then(|| Arc::clone(&reader));
            async move {
                let history = reader?.series_history(&symbol, query, price).await.ok()?;
                let mut bars = series_of(history.price, history.bars.iter_any());
                bars.prices.day = history.day;
                Some((bars, history.missing.into_iter().chain(history.lost).collect()))
            }
        });
    }

    /// The bars for a client of an edge node. Without an answer of the core, these are the bars that the node has read before.
    async fn core_history(&self, core: &NodeId, request: ReadBars) -> Result<BarHistory, CallError> {
        let answer = self.quotes.peers.ask(core, &ReadHistory(request.clone()), CORE_DEADLINE).await;
        let mut kept = self.quotes.kept_bars.lock();
        let (bars, missing) = match answer.and_then(|answer| answer.ok_or(RequestError::Timeout.into())) {
            Ok((bars, missing)) => {
                kept.keep(&request, &bars);
                (bars, missing.into_iter().collect())
            }
            Err(error) => (kept.read(&request).ok_or(error)?, BTreeSet::from([core.to_string()])),
        };
        Ok(BarHistory {
            price: bars.price(),
            bars: bars.bars().collect(),
            day: bars.prices.day,
            missing,
            lost: Vec::new(),
        })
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
        if let Some(core) = self.quotes.market.upstream() {
            return Box::pin(self.core_history(core.node(), ReadBars { symbol: symbol.clone(), query, price })).await;
        }
        self.quotes.read_with_original(self, ReadBars { symbol: symbol.clone(), query, price }).await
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
        let recent = self.quotes.recent_bars(ReadBars { symbol: symbol.clone(), query, price }).await?;
        let price = recent.price();
        let time = query.from.unwrap_or(i64::MIN)..query.to.unwrap_or(i64::MAX);

        let mut missing = BTreeSet::new();
        let mut parts = Vec::new();
        let lost = match query_for_stores(query, &recent.prices).filter(|_| self.persistence.is_configured()) {
            Some(query) => {
                let request = ReadBars { symbol: symbol.clone(), query, price: Some(price) };
                parts = self.stored_bars(request, &mut missing).await;
                self.persistence.nodes_with_losses(query.from)
            }
            None => self.persistence.damaged_nodes(recent.prices.bars.first().map_or(time.start, |bar| bar.start)),
        };

        parts.push(recent.bars().collect());
        let bars = CompactBars::unite(parts, time, query.limit);
        Ok(BarHistory { price, bars, day: recent.prices.day, missing, lost })
    }

    /// The bars in the store that all nodes share, or in the stores of all nodes.
    async fn stored_bars(&self, request: ReadBars, missing: &mut BTreeSet<String>) -> Vec<CompactBars> {
        let others = async {
            if self.persistence.is_shared() || self.peers.is_single_node() {
                return Vec::new();
            }
            self.peers.ask_others(&ReadBarRows(request.clone()), DEADLINE).await
        };
        let (own, others) = tokio::join!(self.own_history(&request), others);
        if own.as_ref().is_none_or(|own| own.unreadable > 0) {
            missing.insert(self.peers.local().name.to_string());
        }
        missing.extend(self.persistence.absent_nodes(&self.peers.view()).into_keys());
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

    /// The bars in the store of this node. `None` if the store does not work.
    async fn own_history(&self, ReadBars { symbol, query, price }: &ReadBars) -> Option<StoredHistory> {
        let store = self.persistence.store()?;
        let reading = read_history(&*store, price.unwrap_or(BarPrice::Mid), symbol, *query, Moment::now());
        let Ok(history) = tokio::time::timeout(READ_TIMEOUT, reading).await else {
            tracing::warn!(%symbol, timeout = ?READ_TIMEOUT, "the history of a symbol is not read in time");
            return None;
        };

        let history =
            history.inspect_err(|error| tracing::warn!(%symbol, %error, "the history of a symbol cannot be read")).ok();
        if self.persistence.has_new_damage().await { None } else { history }
    }
}
