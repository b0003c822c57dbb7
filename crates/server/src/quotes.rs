//! Reads quotes and recent bars from the nodes that own their symbols.

mod list;
mod prices;
mod refresh;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::ready;
use tickwire_market::{
    Market, Symbol,
    bars::{Bars, BarsAnswer, BarsQuery},
    statistics::StatisticsReader,
};
use tickwire_pubsub::{
    RequestError,
    requests::{CallError, Handlers, PeerClient},
};

use self::wire::{ListQuotes, ReadBars, Refresh};
pub(crate) use self::{list::QuotesPage, prices::Prices, refresh::Refreshed};

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The pause before a request is repeated because its symbol is moving between nodes.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The quotes of the whole cluster.
#[derive(Debug)]
pub(crate) struct Quotes {
    pub(crate) peers: PeerClient,
    pub(crate) market: Market,
    pub(crate) bars: Bars,
    pub(crate) statistics: StatisticsReader,
}

impl Quotes {
    /// Answers the requests of other nodes.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let quotes = Arc::clone(self);
        handlers.serve(move |from, ListQuotes { after, limit }| ready(quotes.own_quotes_for(from, after, limit)));
        let quotes = Arc::clone(self);
        handlers.serve(move |_, Refresh(symbol)| quotes.refresh_here(symbol));
        let quotes = Arc::clone(self);
        handlers.serve(move |_, ReadBars { symbol, query }| {
            let is_owner = quotes.market.owner_elsewhere(&symbol).is_none();
            ready(is_owner.then(|| quotes.bars.query(&symbol, query)))
        });
    }

    /// The bars that the owner of the symbol has in memory.
    pub(crate) async fn recent_bars(&self, symbol: &Symbol, query: BarsQuery) -> Result<BarsAnswer, CallError> {
        match (self.owner_bars(symbol, query).await, query.of_source()) {
            (Err(CallError::NotUnderstood), Some(source)) => Ok(self.owner_bars(symbol, source).await?.merge(query)),
            (answer, _) => answer,
        }
    }

    async fn owner_bars(&self, symbol: &Symbol, query: BarsQuery) -> Result<BarsAnswer, CallError> {
        let began = Instant::now();
        loop {
            let Some(owner) = self.market.owner_elsewhere(symbol) else { return Ok(self.bars.query(symbol, query)) };
            let left = DEADLINE.saturating_sub(began.elapsed());
            let answer = self.peers.ask(&owner, &ReadBars { symbol: symbol.clone(), query }, left).await;
            match answer {
                Ok(Some(bars)) => return Ok(bars),
                // The symbol is moving or has lost its owner. It gets a new owner soon.
                Ok(None) | Err(CallError::Request(_)) if began.elapsed() < DEADLINE => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Ok(None) => return Err(CallError::Request(RequestError::Timeout)),
                Err(error) => return Err(error),
            }
        }
    }
}
