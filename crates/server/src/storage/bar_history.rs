//! Reads bars from the memory of their owner and from the stores of all nodes.

pub(crate) mod imports;
pub(crate) mod wire;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_market::{
    Symbol,
    bars::{BarPrice, BarsAnswer, BarsQuery, CompactBars, DayRange, Interval, TradeBar},
};
use tickwire_pubsub::{
    NodeId, RequestError,
    requests::{CallError, Handlers, NodeAnswer, PeerClient},
};

use self::{imports::Imports, wire::ReadHistory};
use crate::{
    storage::persistence::{BarRows, Persistence, StoredHistory, decode_bar_rows, wire::ReadBarRows},
    topics::quotes::{MayRead, Quotes, series_of, wire::ReadBars},
};

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The same for the core of an edge node, which asks its nodes and their stores.
const CORE_DEADLINE: Duration = Duration::from_secs(8);

/// The most bars for an edge node. Its clients cannot ask for more.
const SITE_BARS_MAX: usize = 20_000;

/// Bars of any time.
#[derive(Debug)]
pub(crate) struct BarHistory {
    pub(crate) price: BarPrice,
    pub(crate) bars: CompactBars,
    /// High and low of the newest day.
    pub(crate) day: Option<DayRange>,
    /// Nodes that did not answer. Bars that only they have are missing.
    pub(crate) missing: BTreeSet<String>,
    /// Nodes that have lost bars of this time for good. Asking again does not help.
    pub(crate) lost: Vec<String>,
}

/// Reads the bars of the whole cluster.
#[derive(Debug)]
pub(crate) struct BarArchive {
    pub(crate) peers: PeerClient,
    pub(crate) quotes: Arc<Quotes>,
    pub(crate) bar_rows: Arc<BarRows>,
    pub(crate) trade_rows: Arc<BarRows<TradeBar>>,
    pub(crate) imports: Arc<Imports>,
    pub(crate) persistence: Arc<Persistence>,
}

impl BarArchive {
    /// Answers the requests of other nodes.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        self.register_imports(handlers);
        let reader = Arc::clone(self);
        handlers.serve(move |_, ReadBarRows(request)| {
            let reader = Arc::clone(&reader);
            async move {
                let history = reader.own_history(&request).await;
                history.map(|history| history.rows).or((!reader.persistence.is_configured()).then(Vec::new))
            }
        });
    }

    /// Answers the requests of an edge node.
    pub(crate) fn serve_site(self: &Arc<Self>, may_read: MayRead, handlers: &mut Handlers) {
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
    pub(crate) async fn bar_history(&self, symbol: &Symbol, query: BarsQuery) -> Result<BarHistory, CallError> {
        self.series_history(symbol, query, Some(BarPrice::Mid)).await
    }

    /// The same for trades.
    ///
    /// # Errors
    /// The same.
    pub(crate) async fn trade_history(&self, symbol: &Symbol, query: BarsQuery) -> Result<BarHistory, CallError> {
        self.series_history(symbol, query, Some(BarPrice::Trade)).await
    }

    /// The newest bars of a range of time. The owner of the symbol has the recent ones in memory. Older ones are in its store or in that of an earlier
    /// owner. Without a price, the owner chooses the series.
    ///
    /// # Errors
    /// If the owner does not answer in time, or if its version does not have this interval.
    pub(crate) async fn series_history(
        &self,
        symbol: &Symbol,
        query: BarsQuery,
        price: Option<BarPrice>,
    ) -> Result<BarHistory, CallError> {
        if let Some(core) = self.quotes.market.upstream() {
            return Box::pin(self.core_history(core.node(), ReadBars { symbol: symbol.clone(), query, price })).await;
        }
        self.history_with_imports(symbol, query, price).await
    }

    /// The same without imported bars.
    async fn live_history(
        &self,
        symbol: &Symbol,
        query: BarsQuery,
        price: Option<BarPrice>,
    ) -> Result<BarHistory, CallError> {
        let recent = self.quotes.recent_bars(ReadBars { symbol: symbol.clone(), query, price }).await?;
        let BarsAnswer { ref bars, day, oldest } = recent.prices;
        let price = recent.price();
        let from = query.from.unwrap_or(i64::MIN);
        let to = query.to.unwrap_or(i64::MAX);
        // A part of the oldest bar can be in a store.
        let end = oldest.map_or(to, |oldest| to.min(oldest.saturating_add(1)));
        let mut missing = BTreeSet::new();
        let mut lost = self.persistence.damaged_nodes(bars.first().map_or(from, |oldest| oldest.start));
        let mut parts = Vec::new();
        let complete = bars.iter().filter(|bar| Some(bar.start) >= oldest).count();
        if complete < query.limit && from < end && self.persistence.is_configured() {
            lost = self.persistence.nodes_with_losses(query.from);
            let limit = query.limit - complete + 1;
            let query = BarsQuery { to: Some(end), limit, ..query };
            parts =
                self.stored_bars(ReadBars { symbol: symbol.clone(), query, price: Some(price) }, &mut missing).await;
        }
        parts.push(recent.bars().collect());
        Ok(BarHistory { price, bars: CompactBars::unite(parts, from..to, query.limit), day, missing, lost })
    }

    /// The bars in the store that all nodes share, or in the stores of all nodes.
    async fn stored_bars(&self, request: ReadBars, missing: &mut BTreeSet<String>) -> Vec<CompactBars> {
        let others = async {
            if self.bar_rows.is_shared() || self.peers.is_single_node() {
                return Vec::new();
            }
            self.peers.ask_others(&ReadBarRows(request.clone()), DEADLINE).await
        };
        let (own, others) = tokio::join!(self.own_history(&request), others);
        if own.is_none() {
            missing.insert(self.peers.local().name.to_string());
        }
        missing.extend(self.persistence.absent_nodes(&self.peers.view()).into_keys());
        let mut parts = vec![own.map(|StoredHistory { bars, .. }| bars).unwrap_or_default()];
        for NodeAnswer { node, answer, .. } in others {
            match answer {
                Ok(Some(rows)) if rows.is_empty() => {}
                Ok(Some(rows)) => parts.push(decode(request.query.interval, rows).await),
                // Its version has no store, or no bars of trades.
                Err(CallError::NotUnderstood) => {}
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
        let history = match price {
            Some(BarPrice::Trade) => self.trade_rows.read_history(symbol, *query).await,
            Some(BarPrice::Mid) | None => self.bar_rows.read_history(symbol, *query).await,
        };
        if self.persistence.has_new_damage().await { None } else { history }
    }
}

/// Years of bars take longer than a request may block its thread.
async fn decode(interval: Interval, rows: Vec<Bytes>) -> CompactBars {
    // A panic was logged by its hook.
    tokio::task::spawn_blocking(move || decode_bar_rows(interval, rows)).await.unwrap_or_default()
}
