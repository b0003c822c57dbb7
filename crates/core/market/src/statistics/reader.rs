//! Reads the statistics of many symbols quickly.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_bars::{Activity, Bar, Bars, Interval, Revised, SeriesBar, TradeBar};

use super::Statistics;
use crate::Symbol;

/// The bars that the statistics are merged from. The period of 24 hours begins at the start of such a bar.
const INTERVAL: Interval = Interval::FiveMinutes;

const DAY_US: i64 = Interval::Day.micros();

/// The bars that can still change: the open one and the one before it.
const CHANGING_BARS: usize = 2;

/// The statistics of the symbols whose bars this node has. Clones are cheap and share their state.
///
/// The sum of all bars that cannot change any more is kept for each symbol. So a read needs only the newest bars, except for the first read after the
/// period has moved.
#[derive(Debug, Clone)]
pub struct StatisticsReader<B: SeriesBar = Bar> {
    bars: Bars<B>,
    period: Arc<Mutex<Period<B>>>,
}

/// The current period. A new one begins with each bar, and then all sums are outdated. So symbols that nobody reads take no memory.
#[derive(Debug)]
struct Period<B> {
    from: i64,
    sums: HashMap<Symbol, Sum<B>>,
}

/// The merged bars of a symbol that start between two times.
#[derive(Debug, Clone, Copy)]
struct Sum<B> {
    from: i64,
    until: i64,
    /// The oldest bar in memory. When older ones arrive from a store or from the last owner, the sum is outdated.
    oldest: Option<i64>,
    /// It is also outdated when one of its bars changes.
    revised: Revised,
    merged: Option<B>,
}

impl StatisticsReader {
    /// Reads from these bars.
    #[must_use]
    pub fn new(bars: Bars) -> Self {
        Self::of(bars)
    }

    /// The statistics of a symbol. `None` if it had no quote in the last 24 hours. `now_us` is the time in microseconds since the Unix epoch.
    #[must_use]
    pub fn read(&self, symbol: &Symbol, now_us: i64) -> Option<Statistics> {
        self.last_day(symbol, now_us).as_ref().map(Statistics::from)
    }

    /// The rate, the spread and the volatility of a symbol. `None` if it has no bars. This takes several times as long as [`read`](Self::read).
    #[must_use]
    pub fn activity(&self, symbol: &Symbol, now_us: i64) -> Option<Activity> {
        self.bars.activity(symbol, now_us, day_from(now_us))
    }
}

impl StatisticsReader<TradeBar> {
    /// The trades of the last 24 hours as one bar. `None` if there were none.
    #[must_use]
    pub fn traded(&self, symbol: &Symbol, now_us: i64) -> Option<TradeBar> {
        self.last_day(symbol, now_us).filter(|day| day.totals.trades > 0)
    }
}

impl<B: SeriesBar> StatisticsReader<B> {
    /// Reads from the bars of either series.
    #[must_use]
    pub fn of(bars: Bars<B>) -> Self {
        Self { bars, period: Arc::new(Mutex::new(Period { from: 0, sums: HashMap::new() })) }
    }

    /// Merges the bars of the last 24 hours. The result starts with the first of them.
    pub fn last_day(&self, symbol: &Symbol, now_us: i64) -> Option<B> {
        let from = day_from(now_us);
        let mut period = self.period.lock();
        // Delayed copies are in an earlier period than live symbols, and must not clear their sums.
        if period.from < from {
            *period = Period { from, sums: HashMap::new() };
        }
        let mut known = period.sums.get(symbol).copied().filter(|sum| sum.from == from);
        let (mut bars, mut oldest, mut revised) =
            self.bars.bars_from(symbol, INTERVAL, known.map_or(from, |sum| sum.until));
        if known.is_some_and(|sum| oldest < sum.oldest || revised != sum.revised) {
            known = None;
            (bars, oldest, revised) = self.bars.bars_from(symbol, INTERVAL, from);
        }
        let (settled, changing) = bars.split_at(bars.len().saturating_sub(CHANGING_BARS));
        let merged = settled.iter().fold(known.and_then(|sum| sum.merged), add);
        if let Some(next) = changing.first().filter(|_| known.is_none() || !settled.is_empty()) {
            period.sums.insert(symbol.clone(), Sum { from, until: next.start(), oldest, revised, merged });
        }
        drop(period);
        changing.iter().fold(merged, add)
    }
}

/// The start of the last 24 hours.
fn day_from(now_us: i64) -> i64 {
    now_us.saturating_sub(DAY_US).div_euclid(INTERVAL.micros()) * INTERVAL.micros()
}

fn add<B: SeriesBar>(sum: Option<B>, bar: &B) -> Option<B> {
    Some(sum.map_or(*bar, |sum| sum.followed_by(*bar)))
}
