//! The bars of an answer in half of the memory.

use std::{collections::VecDeque, ops::Range};

use tickwire_calendar::{IntervalSteps, MarketHours};
use tickwire_quotes::Decimal;

use super::{
    AnyBar, Bar, Interval, SeriesBar, TradeBar, TradeTotals,
    compact_totals::CompactTotals,
    unite::{unite, unite_same},
};

/// Bars that no longer change, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CompactBars {
    bars: VecDeque<CompactBar>,
    /// The sums of each bar. Empty for bars of the mid price.
    totals: VecDeque<CompactTotals>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CompactBar {
    Short {
        start: i64,
        /// Open, high, low and close without their points.
        prices: [u64; 4],
        /// The number of digits after the point of each price.
        digits: [u8; 4],
        count: u32,
        revision: u16,
        gap: bool,
    },
    /// A bar with a number that does not fit, or with a negative price.
    Long(Box<Bar>),
}

impl From<&Bar> for CompactBar {
    fn from(bar: &Bar) -> Self {
        let prices = [bar.open, bar.high, bar.low, bar.close];
        let short = || {
            let mut mantissas = [0; 4];
            for (mantissa, price) in mantissas.iter_mut().zip(prices) {
                *mantissa = price.signed_mantissa().try_into().ok()?;
            }
            Some(Self::Short {
                start: bar.start,
                prices: mantissas,
                digits: prices.map(Decimal::scale),
                count: bar.count.try_into().ok()?,
                revision: bar.revision.try_into().ok()?,
                gap: bar.gap,
            })
        };
        short().unwrap_or_else(|| Self::Long(Box::new(*bar)))
    }
}

impl CompactBar {
    /// A bar without a gap. `None` if a price is not a [`Decimal`].
    #[inline]
    pub(super) fn new(start: i64, prices: [i64; 4], digits: [u8; 4], count: u64, revision: u32) -> Option<Self> {
        // A number of 64 bits can have 19 digits, and a decimal at most 18 before the point.
        let are_usual = (prices[0] | prices[1] | prices[2] | prices[3]).cast_unsigned() < 10_u64.pow(18);
        if let (true, Ok(count), Ok(revision)) = (are_usual, count.try_into(), revision.try_into()) {
            let prices = prices.map(i64::cast_unsigned);
            return Some(Self::Short { start, prices, digits, count, revision, gap: false });
        }

        let price = |index: usize| Decimal::from_signed_parts(prices[index].into(), digits[index]);
        let open = price(0)?;
        let high = price(1)?;
        let low = price(2)?;
        let close = price(3)?;
        Some(Self::from(&Bar { start, open, high, low, close, count, revision, gap: false }))
    }

    pub(super) fn set_gap(&mut self) {
        match self {
            Self::Short { gap, .. } => *gap = true,
            Self::Long(bar) => bar.gap = true,
        }
    }

    #[inline]
    pub(super) fn start(&self) -> i64 {
        match self {
            Self::Short { start, .. } => *start,
            Self::Long(bar) => bar.start,
        }
    }

    pub(super) fn bar(&self) -> Bar {
        let (start, prices, digits, count, revision, gap) = match self {
            Self::Short { start, prices, digits, count, revision, gap } => {
                (*start, prices, digits, *count, *revision, *gap)
            }
            Self::Long(bar) => return **bar,
        };
        // Every mantissa comes from a price with these digits.
        let price = |index: usize| Decimal::from_parts(prices[index].into(), digits[index]).unwrap_or(Decimal::ZERO);
        let (open, high, low, close) = (price(0), price(1), price(2), price(3));
        Bar { start, open, high, low, close, count: count.into(), revision: revision.into(), gap }
    }
}

impl CompactBars {
    /// The number of bars.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bars.len()
    }

    /// Whether there are no bars.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bars.is_empty()
    }

    /// Bars with the sums of each of them, or without any sums.
    pub(super) fn from_parts(bars: Vec<CompactBar>, totals: Vec<CompactTotals>) -> Self {
        Self { bars: bars.into(), totals: totals.into() }
    }

    /// The bars with their sums, oldest first.
    pub fn iter_any(&self) -> impl DoubleEndedIterator<Item = AnyBar> + ExactSizeIterator {
        let any = |(index, bar)| AnyBar { bar, totals: self.totals.get(index).map(CompactTotals::totals) };
        self.iter().enumerate().map(any)
    }

    /// The bars of a known series, oldest first.
    pub(super) fn iter_as<B: SeriesBar>(&self) -> impl DoubleEndedIterator<Item = B> + ExactSizeIterator {
        self.iter().enumerate().map(|(index, bar)| self.with_totals(index, bar))
    }

    fn with_totals<B: SeriesBar>(&self, index: usize, bar: Bar) -> B {
        B::join(bar, B::make_totals(|| self.totals.get(index).map_or(TradeTotals::ZERO, CompactTotals::totals)))
    }

    /// The bars, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Bar> + ExactSizeIterator {
        self.bars.iter().map(CompactBar::bar)
    }

    /// Adds a bar without quotes for each interval between two bars that has none, at the close of the bar before. Intervals in which the market is
    /// closed get no bar. Those before a bar with a gap have one too, because their quotes may be lost. Returns the
    /// newest `limit` bars.
    #[must_use]
    pub fn fill(&self, interval: Interval, limit: usize, hours: Option<&MarketHours>) -> Self {
        let mut steps = IntervalSteps::new(hours, interval.micros());
        let mut newest_first = Vec::new();
        let mut sums = Vec::new();
        let mut next = None::<Bar>;
        for AnyBar { bar, totals } in self.iter_any().rev() {
            let mut start = next.map_or(bar.start, |next| steps.before(next.start, bar.start));
            let gap = next.is_some_and(|next| next.gap);
            while start > bar.start && newest_first.len() < limit {
                let close = bar.close;
                let filled = Bar { start, open: close, high: close, low: close, close, count: 0, revision: 0, gap };
                newest_first.push(CompactBar::from(&filled));
                sums.extend(totals.map(|_| CompactTotals::from(TradeTotals::ZERO)));
                start = steps.before(start, bar.start);
            }
            if newest_first.len() >= limit {
                break;
            }
            next = Some(bar);
            newest_first.push(CompactBar::from(&bar));
            sums.extend(totals.map(CompactTotals::from));
        }
        newest_first.reverse();
        sums.reverse();
        Self::from_parts(newest_first, sums)
    }

    /// The bars at these positions.
    pub(super) fn compact(&self, positions: Range<usize>) -> impl Iterator<Item = &CompactBar> {
        self.bars.range(positions)
    }

    /// Unites bars of one interval from several sources, which can have parts or older versions of the same bars. Returns the newest `limit` bars that
    /// start in `range`.
    #[must_use]
    pub fn unite(parts: Vec<Self>, range: Range<i64>, limit: usize) -> Self {
        if parts.iter().any(|part| !part.totals.is_empty()) {
            return Self::unite_trades(&parts, &range, limit);
        }
        let mut parts = parts.into_iter();
        let mut all = parts.next().unwrap_or_default().bars;
        for more in parts {
            all = append(all, more.bars);
        }
        if !all.make_contiguous().is_sorted_by(|one, next| one.start() < next.start()) {
            all = unite_all(all);
        }
        all.truncate(all.partition_point(|bar| bar.start() < range.end));
        let before = all.partition_point(|bar| bar.start() < range.start);
        all.drain(..before.max(all.len().saturating_sub(limit)));
        Self { bars: all, totals: VecDeque::new() }
    }

    /// The same for bars of trades. Nobody reads years of them at once, so this unpacks all.
    fn unite_trades(parts: &[Self], range: &Range<i64>, limit: usize) -> Self {
        let all = parts.iter().flat_map(Self::iter_as::<TradeBar>);
        let mut all: Vec<_> = all.filter(|bar| range.contains(&bar.start())).collect();
        unite_same(&mut all);
        all[all.len().saturating_sub(limit)..].iter().map(|bar| bar.any()).collect()
    }

    /// The number of bars that start in a range of time.
    #[must_use]
    pub fn count_in(&self, range: &Range<i64>) -> usize {
        self.before(range.end).saturating_sub(self.before(range.start))
    }

    pub(super) fn get<B: SeriesBar>(&self, index: usize) -> Option<B> {
        self.bars.get(index).map(|bar| self.with_totals(index, bar.bar()))
    }

    /// The number of bars that start before this time.
    pub(super) fn before(&self, time: i64) -> usize {
        self.bars.partition_point(|bar| bar.start() < time)
    }
}

/// Makes room for one more item. Beyond that, it reserves no room for more than `items_max` items.
pub(super) fn reserve_one<T>(items: &mut VecDeque<T>, items_max: usize) {
    if items.len() == items.capacity() {
        let most = items_max.saturating_sub(items.len()).max(1);
        items.reserve_exact((items.len() / 2).clamp(1, most));
    }
}

/// Adds more bars. Usually, none or only the first of them begins before the end of the others.
fn append(mut all: VecDeque<CompactBar>, more: VecDeque<CompactBar>) -> VecDeque<CompactBar> {
    let first = more.front().map_or(i64::MAX, CompactBar::start);
    let mut common = all.split_off(all.partition_point(|bar| bar.start() < first));
    if common.is_empty() {
        all.extend(more);
    } else {
        common.extend(more);
        all.extend(unite_all(common));
    }
    all
}

/// Puts bars in order, and unites those of the same time.
fn unite_all(mut all: VecDeque<CompactBar>) -> VecDeque<CompactBar> {
    all.make_contiguous().sort_by_key(CompactBar::start);
    let mut united = VecDeque::<CompactBar>::with_capacity(all.len());
    for bar in all {
        match united.back_mut().filter(|last| last.start() == bar.start()) {
            Some(last) => *last = CompactBar::from(&unite(&last.bar(), &bar.bar())),
            None => united.push_back(bar),
        }
    }
    united
}

impl FromIterator<CompactBar> for CompactBars {
    fn from_iter<I: IntoIterator<Item = CompactBar>>(bars: I) -> Self {
        Self { bars: bars.into_iter().collect(), totals: VecDeque::new() }
    }
}

impl FromIterator<Bar> for CompactBars {
    fn from_iter<I: IntoIterator<Item = Bar>>(bars: I) -> Self {
        let mut compact: VecDeque<_> = bars.into_iter().map(|bar| CompactBar::from(&bar)).collect();
        compact.shrink_to_fit();
        Self { bars: compact, totals: VecDeque::new() }
    }
}

/// All bars must be of the same series.
impl FromIterator<AnyBar> for CompactBars {
    fn from_iter<I: IntoIterator<Item = AnyBar>>(bars: I) -> Self {
        let mut totals = VecDeque::new();
        let prices = |any: AnyBar| {
            totals.extend(any.totals.map(CompactTotals::from));
            any.bar
        };
        let Self { bars, .. } = bars.into_iter().map(prices).collect();
        totals.shrink_to_fit();
        Self { bars, totals }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_bars_keep_every_digit() {
        let price = |text: &str| text.parse().unwrap();
        let bar = |high: &str, count| Bar {
            start: -5,
            open: price("1.10"),
            high: price(high),
            low: price("0"),
            close: price("1"),
            count,
            revision: 3,
            gap: true,
        };
        let bars =
            [bar("18446744073.709551615", 7), bar("999999999999999999.999999999999999999", 7), bar("2", 1 << 40)];
        let compact: CompactBars = bars.iter().copied().collect();
        assert_eq!(format!("{:?}", compact.iter().collect::<Vec<_>>()), format!("{bars:?}"));
        assert_eq!(size_of::<CompactBar>(), 56);
    }

    #[test]
    fn gaps_are_filled_with_the_last_close() {
        const SECOND: i64 = Interval::Second.micros();
        let price = |text: &str| text.parse().unwrap();
        let bar = |start: i64, close: &str| {
            let (start, open, high, low, close) = (start * SECOND, price("2"), price("3"), price("1"), price(close));
            Bar { start, open, high, low, close, count: 1, revision: 0, gap: false }
        };
        let bars: CompactBars = [bar(1, "2"), bar(2, "1.50"), bar(5, "3")].into_iter().collect();
        let shown = |limit| {
            let filled = bars.fill(Interval::Second, limit, None);
            let shown = filled.iter().map(|bar| format!("{}:{}×{}", bar.start / SECOND, bar.open, bar.count));
            shown.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(shown(9), "1:2×1 2:2×1 3:1.50×0 4:1.50×0 5:2×1");
        assert_eq!(shown(2), "4:1.50×0 5:2×1");
    }
}

#[test]
fn filled_bars_of_an_outage_have_a_gap() {
    let close = Decimal::ZERO;
    let at = |(minute, gap): (i64, bool)| {
        let start = minute * Interval::Minute.micros();
        AnyBar::from(Bar { start, open: close, high: close, low: close, close, count: 1, revision: 0, gap })
    };
    let bars: CompactBars = [(0, false), (2, false), (5, true), (7, false)].into_iter().map(at).collect();

    let gaps: Vec<_> = bars.fill(Interval::Minute, 10, None).iter().map(|bar| u8::from(bar.gap)).collect();
    assert_eq!(gaps, [0, 0, 0, 1, 1, 1, 0, 0]);
}
