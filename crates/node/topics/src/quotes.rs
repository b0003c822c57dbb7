//! Reads quotes and recent bars from the nodes that own their symbols.

mod copy_bars;
mod imported;
mod kept_bars;
mod last_day;
mod list;
mod other_past;
mod prices;
mod refresh;
mod sessions;
pub mod wire;

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use futures_util::future::ready;
use parking_lot::Mutex;
use tickwire_access::settings::SettingsHandle;
use tickwire_history::Acquisition;
use tickwire_market::{
    Market, Symbol,
    bars::{BarPrice, Bars, BarsQuery, Interval, SeriesAnswer, TradeBar},
    statistics::StatisticsReader,
};
use tickwire_pubsub::{
    RequestError,
    requests::{CallError, Handlers, PeerClient},
};

use self::wire::{ListQuotes, ReadBars, Refresh};
pub use self::{
    copy_bars::{BarHistory, OwnBars, ReadCopyProgress},
    imported::{Imported, ImportedList, SeriesName},
    kept_bars::series_of,
    last_day::SymbolStatistics,
    list::QuotesPage,
    other_past::with_other_past,
    prices::Prices,
    refresh::Refreshed,
    sessions::Sessions,
};
pub(crate) use self::{imported::LastImport, kept_bars::KeptBars};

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
    pub imported: ImportedList,
    /// Empty unless this is an edge node.
    pub kept_bars: Mutex<KeptBars>,
}

/// Whether an edge node may read a ticker, by its topic.
pub type MayRead = Arc<dyn Fn(&str) -> bool + Send + Sync>;

impl Quotes {
    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let quotes = Arc::clone(self);
        handlers.serve(move |_, ListQuotes { after, limit }| ready(quotes.own_quotes(after.as_deref(), limit)));
        let quotes = Arc::clone(self);
        handlers.serve(move |_, Refresh(symbol)| quotes.refresh_here(symbol));
        let quotes = Arc::clone(self);
        handlers.serve(move |_, request: ReadBars| ready(quotes.own_live_bars(&request)));
        let quotes = Arc::clone(self);
        handlers.serve(move |_, ReadCopyProgress { symbol, delay }| ready(quotes.market.progress(&symbol, delay)));
    }

    /// Answers the requests of an edge node, for the whole cluster.
    pub fn serve_edge_node(self: &Arc<Self>, may_read: MayRead, handlers: &mut Handlers) {
        let quotes = Arc::clone(self);
        handlers.serve(move |_, ListQuotes { after, limit }| {
            Arc::clone(&quotes).list_for_edge_node(after, limit.min(Market::LIST_MAX), Arc::clone(&may_read))
        });
    }

    /// The bars in the memory of this node. Bars of trades come with the earlier ones that have changed since
    /// `revised_since`.
    pub(crate) fn own_bars(&self, ReadBars { symbol, query, price }: &ReadBars, revised_since: i64) -> SeriesAnswer {
        let read = |price| match price {
            BarPrice::Mid => self.bars.read(symbol, *query),
            BarPrice::Trade => self.trade_bars.read_with_revised(symbol, *query, revised_since),
        };
        let own = read(price.unwrap_or_else(|| self.default_price(symbol)));
        let Some(other) = self.own_other_past(symbol, own.price()).filter(|_| price.is_none()) else { return own };
        let newest_first = |answer: &SeriesAnswer| Vec::from_iter(answer.bars()).into_iter().rev();
        let bars = with_other_past(newest_first(&own), newest_first(&read(other)));
        let bars: Vec<_> = bars.take(query.limit.max(own.prices.bars.len())).collect();
        let mut both = series_of(own.price(), bars.into_iter().rev());
        both.prices.day = own.prices.day;
        both.prices.oldest = own.prices.oldest;
        both
    }

    /// The same without imported and earlier bars. `None` if the bars are on another node, or on their way to this one.
    fn own_live_bars(&self, ReadBars { symbol, query, price }: &ReadBars) -> Option<SeriesAnswer> {
        self.acquisition.answers_for(symbol).then(|| match price.unwrap_or_else(|| self.default_price(symbol)) {
            BarPrice::Mid => self.acquisition.read(&self.bars, symbol, *query),
            BarPrice::Trade => self.acquisition.read(&self.trade_bars, symbol, *query),
        })
    }

    /// The series with live bars, or else the one with imported history. If both are equal in this, it is the mid
    /// price. Live trades have priority over quotes that have never had both a bid and an ask.
    fn default_price(&self, symbol: &Symbol) -> BarPrice {
        let is_imported = |price| self.imported.get(&SeriesName::new(symbol, price)).is_some();
        let of_mid = (self.is_live(symbol, BarPrice::Mid), is_imported(BarPrice::Mid));
        let are_imported = is_imported(BarPrice::Trade);

        // Asking for live trades wakes their bars, so it comes last.
        let live_ones_win = (true, are_imported) > of_mid || self.market.has_only_single_prices(symbol);
        let trades_win = (false, are_imported) > of_mid || (live_ones_win && self.is_live(symbol, BarPrice::Trade));
        if trades_win { BarPrice::Trade } else { BarPrice::Mid }
    }

    fn is_live(&self, symbol: &Symbol, price: BarPrice) -> bool {
        match price {
            BarPrice::Mid => self.bars.has_live_bars(symbol),
            BarPrice::Trade => self.trade_bars.has_live_bars(symbol),
        }
    }

    /// The last import that has changed the chart of a series, for a symbol that this node owns.
    pub(crate) fn last_import(&self, symbol: &Symbol, price: BarPrice) -> Option<LastImport> {
        let shown = [price].into_iter().chain(self.own_other_past(symbol, price));
        shown.filter_map(|price| self.imported.last(&SeriesName::new(symbol, price))).max_by_key(|last| last.version)
    }

    /// The series of a symbol, if only one has live bars.
    pub async fn only_live_price(&self, symbol: &Symbol) -> Option<BarPrice> {
        let if_live = async |price| Some(self.has_live_bars(symbol, price).await?.then_some(price));
        if_live(BarPrice::Mid).await?.xor(if_live(BarPrice::Trade).await?)
    }

    /// `None` if the owner does not answer.
    async fn has_live_bars(&self, symbol: &Symbol, price: BarPrice) -> Option<bool> {
        let query = BarsQuery { interval: Interval::Day, from: None, to: None, limit: 1 };
        let days = self.recent_bars(ReadBars { symbol: symbol.clone(), query, price: Some(price) }).await;
        days.ok().map(|days| !days.prices.bars.is_empty())
    }

    /// The live bars that the owner of the symbol has in memory.
    pub async fn recent_bars(&self, request: ReadBars) -> Result<SeriesAnswer, CallError> {
        let began = Instant::now();
        loop {
            let answer = match self.market.owner_elsewhere(&request.symbol) {
                Some(owner) => self.peers.ask(&owner, &request, DEADLINE.saturating_sub(began.elapsed())).await,
                None => Ok(self.own_live_bars(&request)),
            };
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
