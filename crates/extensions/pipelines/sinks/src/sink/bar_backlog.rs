//! Bars that have left the memory before a sink could send them: during an outage, or because a feed reads hours of
//! quotes in a second.

use std::{fmt::Debug, ops::Range, sync::Arc};

use tickwire_bars::{AnyBar, BarPrice, BarsQuery, Interval};
use tickwire_market::Symbol;

use super::{rows::BarRow, sampled::Sample};

/// The most bars of one read. Their rows take about 1 MiB.
const PAGE_BARS: usize = 4_000;

/// The bars in the stores of the cluster.
pub trait StoredBars: Debug + Send + Sync {
    /// The newest bars of a query, oldest first. `None` if a store does not answer. This blocks.
    fn read(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) -> Option<Vec<AnyBar>>;
    /// Until when a sink has sent all bars. A new sink begins with `default_us`. `None` if the store does not answer.
    /// This blocks.
    fn sent_until(&self, sink: &str, default_us: i64) -> Option<i64>;
    /// Saves a later time. If that fails, a restart repeats more bars. This blocks.
    fn set_sent_until(&self, sink: &str, time_us: i64);
}

/// The store and the kind of the node, for its sinks of bars.
#[derive(Debug, Clone, Default)]
pub struct BarOrigin {
    /// `None` without a store.
    pub store: Option<Arc<dyn StoredBars>>,
    /// Whether no symbol can come from another node.
    pub is_single_node: bool,
}

/// What a sink of bars needs to find the bars from before its start.
#[derive(Debug, Clone, Default)]
pub(super) struct BarHistory {
    pub(super) sink: String,
    pub(super) origin: BarOrigin,
    pub(super) node_started_us: i64,
    pub(super) sink_started_us: i64,
    /// An operator wants the bars from this time on again.
    pub(super) rewound_to: Option<i64>,
}

/// Until when the receiver has all bars. The store keeps this time, so that an outage can outlast a restart or the move
/// of a symbol.
#[derive(Debug, Default)]
pub(super) struct SentUntil {
    /// `None` until the store has answered.
    pub(super) time_us: Option<i64>,
    /// The start of a complete round. It is saved only a minute later, because a node gets its symbols and their bars
    /// after its first rounds.
    next_us: Option<i64>,
}

impl SentUntil {
    pub(super) fn load(&mut self, history: &BarHistory) {
        self.time_us =
            self.time_us.or_else(|| history.origin.store.as_ref()?.sent_until(&history.sink, history.sink_started_us));
    }

    pub(super) fn note_complete_round(&mut self, history: &BarHistory, began_us: i64) {
        let Some(store) = history.origin.store.as_ref().filter(|_| self.time_us.is_some()) else { return };
        let next_us = *self.next_us.get_or_insert(began_us);
        if began_us - next_us >= Interval::Minute.micros() {
            store.set_sent_until(&history.sink, next_us);
            *self = Self { time_us: Some(next_us), next_us: Some(began_us) };
        }
    }
}

/// Unsent bars of one series. They are read in pages, the newest page first.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Backlog {
    time: Range<i64>,
    /// The backlog also includes bars before `time`, until these add up to this many quotes.
    quotes: u64,
}

impl Backlog {
    pub(super) fn new(time: Range<i64>) -> Self {
        Self { time, quotes: 0 }
    }

    /// The bars that were built since a time, and have already left the memory. `is_new` says that all quotes of the
    /// symbol's epoch came since then.
    pub(super) fn since(sample: &Sample<'_>, since_us: i64, is_new: bool, memory: &[AnyBar]) -> Option<Self> {
        if let Some(oldest) = memory.first().filter(|bar| bar.totals.is_some()) {
            return Self::of_trades(sample, since_us, oldest);
        }
        // Bars of quotes do not record when they were built. But the epoch has a start time, and its sequence number
        // counts the quotes since then.
        let latest = sample
            .market
            .latest(sample.symbol)
            .filter(|it| is_new || it.stamp.epoch.clock.cast_signed() >= since_us)?;
        let mut backlog = Self { time: i64::MAX..i64::MAX, quotes: latest.stamp.seq };
        backlog.take(memory);
        (backlog.quotes > 0).then_some(backlog)
    }

    /// Bars of trades record when they were built, but the store does not keep that. Daily bars stay in memory longest,
    /// so they are used here.
    fn of_trades(sample: &Sample<'_>, since_us: i64, oldest: &AnyBar) -> Option<Self> {
        let is_recent = |bar: &AnyBar| bar.totals.is_some_and(|totals| totals.accepted.last >= since_us);
        if !is_recent(oldest) {
            return None;
        }
        let query = BarsQuery { interval: Interval::Day, from: None, to: None, limit: usize::MAX };
        let days = sample.market.bars(sample.symbol, BarPrice::Trade, query, i64::MAX);
        // The trades are later than the start of the last day without any.
        let before = days.bars().take_while(|day| !is_recent(day)).last();
        Some(Self::new(before.map_or(i64::MIN, |day| day.bar.start)..oldest.bar.start))
    }

    /// Extends a backlog by a later period.
    pub(super) fn extended(backlog: Option<Self>, later: Range<i64>) -> Self {
        let Some(Self { time, quotes }) = backlog else { return Self::new(later) };
        Self { time: time.start.min(time.end)..later.end, quotes }
    }

    /// Extends a backlog so that it covers at least this period, and ends with it.
    pub(super) fn covering(backlog: Option<Self>, time: Range<i64>) -> Self {
        let Some(backlog) = backlog else { return Self::new(time) };
        Self { time: backlog.time.start.min(time.start)..time.end, ..backlog }
    }

    /// Takes the next older bars. Returns the bars that belong to the backlog.
    fn take<'a>(&mut self, bars: &'a [AnyBar]) -> &'a [AnyBar] {
        let Self { time, quotes } = self;
        time.end = bars.first().map_or(time.end, |oldest| oldest.bar.start);
        let belongs = |it: &&AnyBar| {
            it.bar.start >= time.start || std::mem::replace(quotes, quotes.saturating_sub(it.bar.count)) > 0
        };
        &bars[bars.len() - bars.iter().rev().take_while(belongs).count()..]
    }

    /// Adds the rows of one page. Returns the rest.
    pub(super) fn send_page(
        mut self,
        sample: &mut Sample<'_>,
        store: &dyn StoredBars,
        price: BarPrice,
        interval: Interval,
    ) -> Option<Self> {
        let from = (self.quotes == 0).then_some(self.time.start);
        let query = BarsQuery { interval, from, to: Some(self.time.end), limit: PAGE_BARS };
        let page = if *sample.has_store_failed { None } else { store.read(sample.symbol, price, query) };
        let Some(page) = page else {
            *sample.has_store_failed = true;
            return Some(self);
        };
        let as_of_us = sample.clock.now().unix_us;
        let bars = self.take(&page);
        for bar in bars {
            sample.push(&BarRow { symbol: sample.symbol, interval, bar, as_of_us });
        }
        sample.has_more |= bars.len() == PAGE_BARS;
        (bars.len() == PAGE_BARS).then_some(self)
    }
}

/// Estimates when a series began, if its oldest bar in memory starts at `oldest`. It looks at the longer intervals,
/// whose bars stay in memory for longer.
pub(super) fn start_of_series(sample: &Sample<'_>, price: BarPrice, shorter: Interval, oldest: i64) -> i64 {
    Interval::ALL.into_iter().filter(|interval| *interval > shorter).fold(oldest, |start, interval| {
        let query = BarsQuery { interval, from: None, to: None, limit: 0 };
        let longer = sample.market.bars(sample.symbol, price, query, i64::MAX).prices.oldest;
        longer.filter(|longer| longer.saturating_add(interval.micros()) <= start).unwrap_or(start)
    })
}
