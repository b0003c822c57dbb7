//! The bars that an edge node has read from the core cluster. It serves them during an outage.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use tickwire_bars::{AnyBar, BarPrice, SeriesAnswer};
use tickwire_history::charts::{series_of, wire::ReadBars};
use tickwire_market::Symbol;

/// The most bars of one series. No client gets more when it joins.
const SERIES_BARS_MAX: usize = 1_000;

/// The most bars of all series, about 50 MB. Beyond it, the series that were read longest ago are dropped.
const BARS_MAX: usize = 200_000;

/// A symbol, the name of an interval, and whether the bars are of trades.
type Key = (Symbol, String, bool);

#[derive(Debug, Default)]
pub(super) struct BarCache {
    series: HashMap<Key, Series>,
    bars: usize,
    reads: u64,
}

#[derive(Debug, Default)]
struct Series {
    bars: BTreeMap<i64, AnyBar>,
    last_read: u64,
}

fn key(request: &ReadBars, price: BarPrice) -> Key {
    (request.symbol.clone(), request.query.interval.name().to_owned(), price == BarPrice::Trade)
}

impl BarCache {
    /// Keeps an answer that reaches up to the present.
    pub(super) fn keep(&mut self, request: &ReadBars, answer: &SeriesAnswer) {
        let (Some(first), Some(last)) = (answer.prices.bars.first(), answer.prices.bars.last()) else { return };
        if request.query.to.is_some_and(|to| to <= last.start.saturating_add(request.query.interval.micros())) {
            return;
        }

        let series = self.series.entry(key(request, answer.price())).or_default();
        self.bars -= series.bars.len();
        self.reads += 1;
        series.last_read = self.reads;

        // Bars may be missing between the cached ones and the new ones.
        if series.bars.last_key_value().is_some_and(|(newest, _)| *newest < first.start) {
            series.bars.clear();
        }
        series.bars.extend(answer.bars().map(|any| (any.bar.start, any)));
        while series.bars.len() > SERIES_BARS_MAX {
            series.bars.pop_first();
        }
        self.bars += series.bars.len();

        if self.bars > BARS_MAX {
            let mut reads: Vec<_> = self.series.values().map(|series| series.last_read).collect();
            reads.sort_unstable();
            self.series.retain(|_, series| series.last_read >= reads[reads.len() / 4]);
            self.bars = self.series.values().map(|series| series.bars.len()).sum();
        }
    }

    /// `None` if the series is not cached.
    pub(super) fn read(&self, request: &ReadBars) -> Option<SeriesAnswer> {
        let prices = [BarPrice::Mid, BarPrice::Trade].into_iter();
        let mut prices = prices.filter(|price| request.price.is_none_or(|asked| asked == *price));
        let (price, series) = prices.find_map(|price| Some((price, self.series.get(&key(request, price))?)))?;
        let range = request.query.from.unwrap_or(i64::MIN)..request.query.to.unwrap_or(i64::MAX);
        let bars: Vec<_> = series.bars.values().filter(|any| range.contains(&any.bar.start)).copied().collect();
        Some(series_of(price, bars[bars.len().saturating_sub(request.query.limit)..].iter().copied()))
    }
}
