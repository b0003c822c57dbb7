//! Reads trades from the owners of their symbols.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use tickwire_pubsub::{Lane, NodeId, Part};

use super::Market;
use crate::{
    LatestError, Since, Symbol, TRADES_PER_MESSAGE, TradePage, TradesConfig,
    ownership::Owner,
    trades::{ReadOrder, TradeQuery, wire},
    wire::{Request, decode_request},
};

/// The pause before the next request, if the owner is not known yet or the node does not know that it owns the symbol.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The most trades in one answer to a node that follows symbols, about 200 KiB.
pub(super) const FOLLOWED_PER_ANSWER: usize = 4_096;

/// The most trades in one answer to an edge node. No client can ask for more.
const SITE_TRADES_MAX: usize = 20_000;

impl Market {
    /// Sets how many trades the market remembers. Call it before the first one arrives.
    pub fn remember_trades(&self, config: TradesConfig) {
        self.0.shards.iter().for_each(|shard| shard.lock().remember_trades(config));
    }

    /// Up to `limit` trades of a symbol: the oldest remembered ones after `since`, or the newest ones if that position is absent or of another epoch.
    ///
    /// # Errors
    /// If the symbol is not accepted, or its owner does not answer in time.
    pub async fn trades(&self, symbol: Symbol, since: Option<Since>, limit: usize) -> Result<TradePage, LatestError> {
        self.check_accepted(&symbol)?;
        let query = TradeQuery { symbol, since, limit, resume_limit: limit, order: ReadOrder::Oldest };
        if let Some(page) = self.read_without_core(&query) {
            return Ok(page);
        }
        let answer = tokio::time::timeout(self.trades_timeout(), self.read_until_answered(query));
        answer.await.map_err(|_| LatestError::OwnerUnreachable)
    }

    /// Answers the request of an edge node for trades, from the owners of their symbols. Empty if the request is malformed.
    pub async fn trades_for_site(&self, request: Bytes, may_read: impl Fn(&Symbol) -> bool) -> Bytes {
        let Ok(Request::Trades(queries)) = decode_request(request, self.0.publisher.clock.now()) else {
            return Bytes::new();
        };
        if queries.len() > self.0.config.symbols_max {
            return Bytes::new();
        }
        let mut pages = vec![None; queries.len()];
        let mut by_owner = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
        for (index, query) in queries.into_iter().enumerate().filter(|(_, query)| may_read(&query.symbol)) {
            // Only a single query comes from a client, and can ask for many trades.
            if pages.len() > 1 && (query.order != ReadOrder::Following || query.limit > 0) {
                return Bytes::new();
            }
            let (limit, resume_limit) = (query.limit.min(SITE_TRADES_MAX), query.resume_limit.min(SITE_TRADES_MAX));
            let (indexes, queries) = by_owner.entry(self.owner_elsewhere(&query.symbol)).or_default();
            indexes.push(index);
            queries.push(TradeQuery { limit, resume_limit, ..query });
        }
        let read = by_owner.iter().map(|(owner, (_, queries))| self.read_from(owner.as_ref(), queries));
        for ((indexes, _), read) in by_owner.values().zip(join_all(read).await) {
            indexes.iter().zip(read).for_each(|(index, page)| pages[*index] = page);
        }
        wire::encode_pages(&pages)
    }

    pub(super) fn check_accepted(&self, symbol: &Symbol) -> Result<(), LatestError> {
        self.0.config.symbols.take(symbol).then_some(()).ok_or(LatestError::UnknownSymbol)
    }

    pub(super) async fn read_until_answered(&self, query: TradeQuery) -> TradePage {
        loop {
            let owner = self.owner_elsewhere(&query.symbol);
            if let Some(Some(page)) = self.read_from(owner.as_ref(), std::slice::from_ref(&query)).await.pop() {
                return page;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Asks another node, or else this one. A query without an answer gets `None`, and the last ones can be missing.
    pub(super) async fn read_from(&self, owner: Option<&NodeId>, queries: &[TradeQuery]) -> Vec<Option<TradePage>> {
        let Some(owner) = owner else { return self.read_own_trades(queries.to_vec()) };
        // The interest of this node takes the lane for control. So the owner knows it before it answers a join.
        let is_large = queries.iter().any(|query| query.limit > TRADES_PER_MESSAGE);
        let lane = if is_large { Lane::Bulk } else { Lane::Control };
        let request = wire::encode_queries(queries);
        let answer = self.0.publisher.peers.request(owner, lane, Part::Market, request, self.0.config.owner_timeout);
        let Ok(answer) = answer.await else { return Vec::new() };
        wire::decode_pages(answer).unwrap_or_else(|error| {
            tracing::warn!(%owner, %error, "malformed trades from the owner of a symbol");
            Vec::new()
        })
    }

    /// Answers queries. `None` for a symbol that this node does not own, or does not show yet.
    pub(super) fn read_own_trades(&self, queries: Vec<TradeQuery>) -> Vec<Option<TradePage>> {
        let mut room = FOLLOWED_PER_ANSWER;
        let read = |mut query: TradeQuery| {
            if query.order == ReadOrder::Following {
                query.resume_limit = query.resume_limit.min(room);
            }
            let mut shard = self.shard(&query.symbol).lock();
            let is_own = shard.owner(&query.symbol) == Owner::This && !shard.is_withheld(&query.symbol);
            let page = is_own.then(|| shard.read_trades(&query))?;
            room = room.saturating_sub(page.run.records.len());
            Some(page)
        };
        queries.into_iter().map(read).collect()
    }
}
