//! Reads bars for clients: from the memory of their owner, from the stores, and from the original of a delayed copy.

mod copies;
mod imported;
mod other_past;
mod stored;
pub mod wire;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::ready;
use tickwire_bars::{
    AnyBar, BarPrice, Bars, BarsAnswer, BarsQuery, CompactBars, DayRange, Interval, SeriesAnswer, TradeBar,
};
use tickwire_calendar::Calendar;
use tickwire_market::{Market, Symbol};
use tickwire_pubsub::{
    RequestError,
    requests::{CallError, Handlers, PeerClient},
};

use self::wire::ReadBars;
pub use self::{
    copies::{OwnBars, ReadCopyProgress},
    imported::{Imported, ImportedList, LastImport, SeriesName},
    other_past::with_other_past,
    stored::Stores,
};
use crate::Acquisition;

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The pause before a request is repeated because its symbol is moving between nodes.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// Bars of any time.
#[derive(Debug)]
pub struct BarHistory {
    /// Their series.
    pub price: BarPrice,
    /// Oldest first.
    pub bars: CompactBars,
    /// High and low of the newest day.
    pub day: Option<DayRange>,
    /// Nodes that did not answer. Bars that only they have are missing.
    pub missing: BTreeSet<String>,
    /// Nodes that have lost bars of this time for good. Asking again does not help.
    pub lost: Vec<String>,
}

/// The bars of the whole cluster.
#[derive(Debug)]
pub struct Charts {
    peers: PeerClient,
    market: Market,
    bars: Bars,
    trade_bars: Bars<TradeBar>,
    acquisition: Arc<Acquisition>,
    calendar: Option<Arc<Calendar>>,
    /// The series that have imported bars.
    pub imported: ImportedList,
}

impl Charts {
    /// `peers` reaches the owners of symbols, which can be in another cluster.
    #[must_use]
    pub fn new(acquisition: Arc<Acquisition>, peers: PeerClient, calendar: Option<Arc<Calendar>>) -> Self {
        let Acquisition { market, mid, trades, .. } = &*acquisition;
        let (market, bars, trade_bars) = (market.clone(), mid.clone(), trades.clone());
        Self { peers, market, bars, trade_bars, acquisition, calendar, imported: ImportedList::default() }
    }

    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let charts = Arc::clone(self);
        handlers.serve(move |_, request: ReadBars| ready(charts.own_live_bars(&request)));
        let charts = Arc::clone(self);
        handlers.serve(move |_, ReadCopyProgress { symbol, delay }| ready(charts.market.progress(&symbol, delay)));
    }

    /// Whether the earlier bars of a symbol are here. Until a new owner has the imported ones too, it would show the
    /// prices from before a repair.
    pub fn has_own_bars(&self, symbol: &Symbol) -> bool {
        self.acquisition.answers_for(symbol) && self.imported.is_loaded(symbol)
    }

    /// The bars in the memory of this node. Bars of trades come with the earlier ones that have changed since
    /// `revised_since`.
    pub fn own_bars(&self, ReadBars { symbol, query, price }: &ReadBars, revised_since: i64) -> SeriesAnswer {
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
    pub fn last_import(&self, symbol: &Symbol, price: BarPrice) -> Option<LastImport> {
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

/// An answer with these bars.
pub fn series_of(price: BarPrice, bars: impl Iterator<Item = AnyBar>) -> SeriesAnswer {
    let (bars, totals): (Vec<_>, Vec<_>) = bars.map(|any| (any.bar, any.totals)).unzip();
    let totals = (price == BarPrice::Trade).then(|| totals.into_iter().flatten().collect());
    SeriesAnswer { prices: BarsAnswer { oldest: bars.first().map(|bar| bar.start), bars, day: None }, totals }
}
