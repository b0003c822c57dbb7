//! Reads quotes from the nodes that own their symbols.

mod last_day;
mod list;
mod prices;
mod refresh;
mod sessions;
mod upstream;
pub mod wire;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::ready;
use tickwire_access::settings::SettingsHandle;
use tickwire_bars::{Bars, TradeBar};
use tickwire_history::{Acquisition, charts::Charts};
use tickwire_market::{Market, statistics::StatisticsReader};
use tickwire_pubsub::requests::{Handlers, PeerClient};

use self::wire::{ListQuotes, Refresh};
pub use self::{
    last_day::SymbolStatistics,
    list::{LatestWithStatistics, QuotesPage},
    prices::Prices,
    refresh::Refreshed,
    sessions::Sessions,
    upstream::UpstreamReads,
};

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The pause before a request is repeated because its symbol is moving between nodes.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The quotes of the whole cluster.
#[derive(Debug)]
pub struct Quotes {
    pub peers: PeerClient,
    pub market: Market,
    pub bars: Bars,
    pub trade_bars: Bars<TradeBar>,
    pub acquisition: Arc<Acquisition>,
    pub statistics: StatisticsReader,
    pub trade_statistics: StatisticsReader<TradeBar>,
    pub sessions: Sessions,
    /// For the stock splits. It is set later, because the settings are built after the market.
    pub settings: OnceLock<SettingsHandle>,
    pub charts: Arc<Charts>,
    /// Set on a node that reads from another cluster.
    pub upstream: Option<Arc<dyn UpstreamReads>>,
}

impl Quotes {
    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let quotes = Arc::clone(self);
        handlers.serve(move |_, ListQuotes { after, limit }| ready(quotes.own_quotes(after.as_deref(), limit)));
        let quotes = Arc::clone(self);
        handlers.serve(move |_, Refresh(symbol)| quotes.refresh_here(symbol));
        self.charts.register(handlers);
    }
}
