//! Rows that come from the market's memory. In each round, a sink looks at the symbols that this node owns.

use std::{collections::HashMap, fmt::Debug, sync::Arc};

use tickwire_bars::{BarPrice, Bars, BarsQuery, SeriesAnswer, TradeBar};
use tickwire_market::{Answer, Clock, Latest, Market, Symbol};

use super::{
    SinkConfig,
    batch::{BATCH_BYTES, Batch, BatchBuilder, RowKey, RowSource},
    failure::{Failure, FailureCode},
    format::Row,
    status::Progress,
};
use crate::log::LogId;

/// The market, as sinks see it.
pub trait MarketValues: Debug + Send + Sync {
    /// The symbols with a value that this node owns.
    fn owned_symbols(&self) -> Vec<Symbol>;
    /// The value of a symbol, if this node still owns it.
    fn latest(&self, symbol: &Symbol) -> Option<Latest>;
    /// The bars of a query, and the earlier bars that trades have changed since a time.
    fn bars(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery, revised_since_us: i64) -> SeriesAnswer;
    /// Whether a symbol is the delayed copy of another one.
    fn is_copy(&self, _symbol: &Symbol) -> bool {
        false
    }
}

/// The market of a node with its bars.
#[derive(Debug)]
pub struct NodeValues {
    /// The values.
    pub market: Market,
    /// The bars of the mid price.
    pub bars: Bars,
    /// The bars of trades.
    pub trade_bars: Bars<TradeBar>,
}

impl MarketValues for NodeValues {
    fn is_copy(&self, symbol: &Symbol) -> bool {
        self.market.is_copy(symbol)
    }

    fn owned_symbols(&self) -> Vec<Symbol> {
        self.market.owned_symbols()
    }

    fn latest(&self, symbol: &Symbol) -> Option<Latest> {
        match self.market.latest(symbol) {
            Answer::Ready(latest) => latest.ok(),
            Answer::Waiting(_) => None,
        }
    }

    fn bars(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery, revised_since_us: i64) -> SeriesAnswer {
        match price {
            BarPrice::Mid => self.bars.read(symbol, query),
            BarPrice::Trade => self.trade_bars.read_with_revised(symbol, query, revised_since_us),
        }
    }
}

/// Decides which rows a symbol gets in a round.
pub(super) trait Sampler: Send {
    /// Describes the sent rows of a symbol. The default means none.
    type Sent: Default + Send;

    /// Adds the rows that the receiver lacks. Returns the new description, if it has changed.
    fn sample(&self, sample: &mut Sample<'_>, sent: &Self::Sent) -> Option<Self::Sent>;

    /// This may block, like the next one.
    fn begin_round(&mut self) {}

    /// Notes that the receiver has all rows of a round that began at this time. With `has_more`, it still lacks older
    /// rows.
    fn end_round(&mut self, _began_us: i64, _has_more: bool) {}
}

/// Collects the rows of one symbol in one round.
pub(super) struct Sample<'a> {
    pub(super) market: &'a dyn MarketValues,
    pub(super) symbol: &'a Symbol,
    pub(super) clock: &'a Clock,
    /// Rows that left the memory before they were sent.
    pub(super) expired: u64,
    /// Whether the symbol has more rows, so that the next round must follow at once.
    pub(super) has_more: bool,
    /// Whether the store has not answered during this batch. It is not asked again, because each attempt can take
    /// seconds.
    pub(super) has_store_failed: &'a mut bool,
    config: &'a SinkConfig,
    builder: &'a mut BatchBuilder,
    run: LogId,
    first_position: u64,
}

impl Sample<'_> {
    pub(super) fn push(&mut self, row: &impl Row) {
        let key = RowKey {
            symbol: self.symbol.clone(),
            run: self.run,
            position: self.first_position + self.builder.rows() as u64,
        };
        self.builder.push(&self.config.format, key, row);
    }
}

/// The rows of a symbol in the last batch.
struct Unconfirmed<Sent> {
    symbol: Symbol,
    /// The number of rows in the batch up to the last one of this symbol.
    rows: usize,
    sent: Sent,
    expired: u64,
}

/// The rows of a [`Sampler`].
pub(super) struct SampledRows<S: Sampler> {
    sampler: S,
    config: Arc<SinkConfig>,
    progress: Arc<Progress>,
    market: Arc<dyn MarketValues>,
    clock: Clock,
    sent: HashMap<Symbol, S::Sent>,
    /// The rest of a round that needs several batches.
    round: Vec<Symbol>,
    round_began_us: i64,
    /// Whether a symbol of this round has more rows.
    needs_next_round: bool,
    /// Whether a symbol of this round waits for the store.
    has_store_failed: bool,
    unconfirmed: Vec<Unconfirmed<S::Sent>>,
    /// It is random, because positions begin again with each start.
    run: LogId,
    position: u64,
}

impl<S: Sampler> SampledRows<S> {
    pub(super) fn new(
        sampler: S,
        config: Arc<SinkConfig>,
        progress: Arc<Progress>,
        market: Arc<dyn MarketValues>,
        clock: Clock,
    ) -> Self {
        Self {
            run: LogId(fastrand::u64(..)),
            sampler,
            config,
            progress,
            market,
            clock,
            sent: HashMap::new(),
            round: Vec::new(),
            round_began_us: 0,
            needs_next_round: false,
            has_store_failed: false,
            unconfirmed: Vec::new(),
            position: 0,
        }
    }

    fn begin_round(&mut self) {
        self.round_began_us = self.clock.now().unix_us;
        self.needs_next_round = false;
        self.has_store_failed = false;
        self.sampler.begin_round();
        self.round = self.market.owned_symbols();
        self.round.retain(|symbol| self.config.includes(symbol, self.market.is_copy(symbol)));
        self.round.sort_unstable_by(|one, other| other.as_str().cmp(one.as_str()));
        // A symbol that has left starts from nothing if it returns.
        self.sent.retain(|symbol, _| self.round.binary_search_by(|it| symbol.as_str().cmp(it.as_str())).is_ok());
    }
}

impl<S: Sampler> RowSource for SampledRows<S> {
    fn read(&mut self) -> Result<Batch, Failure> {
        if self.round.is_empty() {
            self.begin_round();
        }
        let nothing = S::Sent::default();
        let mut builder = BatchBuilder::default();
        let mut has_store_failed = false;
        while builder.rows() < self.config.batch_rows && builder.bytes() < BATCH_BYTES {
            let Some(symbol) = self.round.pop() else { break };
            let mut sample = Sample {
                market: &*self.market,
                symbol: &symbol,
                clock: &self.clock,
                expired: 0,
                has_more: false,
                has_store_failed: &mut has_store_failed,
                config: &self.config,
                builder: &mut builder,
                run: self.run,
                first_position: self.position,
            };
            let sent = self.sampler.sample(&mut sample, self.sent.get(&symbol).unwrap_or(&nothing));
            let expired = sample.expired;
            self.needs_next_round |= sample.has_more;
            self.unconfirmed.extend(sent.map(|sent| Unconfirmed { symbol, rows: builder.rows(), sent, expired }));
        }
        if has_store_failed {
            self.has_store_failed = true;
            let message = "cannot read bars from the store; they are sent when it answers";
            self.progress.note(&Failure::new(FailureCode::Disk, message));
        }
        self.position += builder.rows() as u64;
        if builder.rows() > 0 {
            self.progress.keep_or_set_oldest(self.clock.now().unix_us);
        }
        Ok(builder.finish(self.config.name.as_str().into(), !self.round.is_empty() || self.needs_next_round))
    }

    fn confirm(&mut self, batch: &Batch, rows: usize) {
        let mut expired = 0;
        for done in self.unconfirmed.drain(..).take_while(|symbol| symbol.rows <= rows) {
            expired += done.expired;
            self.sent.insert(done.symbol, done.sent);
        }
        self.progress.count_lost("expired", expired);
        if rows < batch.rows() {
            self.round.clear();
        } else if self.round.is_empty() {
            self.sampler.end_round(self.round_began_us, self.needs_next_round || self.has_store_failed);
        }
    }
}
