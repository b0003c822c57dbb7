//! Follows the rate, the spread and the volatility of a symbol, together with its bars of the mid price.

use super::SymbolBars;
use crate::{Activity, Interval, SeriesBar, activity::QuotePrices, builder::Applied};

impl SymbolBars {
    /// Adds a quote.
    pub(crate) fn apply_quote(&mut self, ts: i64, prices: QuotePrices) -> Applied {
        if self.returns.is_due(ts) {
            self.sum_returns();
        }
        let applied = self.apply(ts, prices.mid);
        if let Some(spread_bp) = prices.spread_bp
            && applied == Applied::Added
        {
            self.spreads.add(ts, spread_bp);
        }
        applied
    }

    /// The figures of the minute before the current second, and the volatility since a multiple of five minutes.
    pub(crate) fn activity(&mut self, now_us: i64, day_from: i64) -> Activity {
        self.sum_returns();
        let seconds = &self.series[Interval::Second.index()];
        let end = seconds.start_of(now_us);
        let minute = end.saturating_sub(Interval::Minute.micros())..end;
        let bars = seconds.newest_first().take_while(|bar| bar.start >= minute.start);
        let quotes = bars.filter(|bar| bar.start < end).map(|bar| bar.count).sum();
        Activity::new(quotes, self.spreads.mean(minute), self.returns.since(day_from).map(f64::sqrt))
    }

    fn sum_returns(&mut self) {
        self.series();
        let [minutes, periods] = [Interval::Minute, Interval::FiveMinutes].map(|it| &self.series[it.index()]);
        self.returns.update(minutes.newest_first(), periods.newest_first());
    }
}

impl<B: SeriesBar> SymbolBars<B> {
    /// Takes the figures of earlier quotes.
    pub(crate) fn merge_activity(&mut self, earlier: &Self) {
        self.spreads.merge(&earlier.spreads);
        self.returns.merge(&earlier.returns);
    }
}
