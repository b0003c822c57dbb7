//! The rows of `what = "bars"`: each bar when it is complete, and again when it changes.

use tickwire_market::bars::{AnyBar, BarPrice, BarsQuery, Interval};

use super::{
    rows::BarRow,
    sampled::{Sample, Sampler},
};

/// The newest bar of a quiet symbol counts as complete this long after its end.
const SETTLE_US: i64 = 1_000_000;

pub(super) struct BarSampler(pub(super) Interval);

/// The bars of one series that the receiver has.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct SentSeries {
    /// The start of the oldest bar in memory.
    oldest: i64,
    /// The start of the bar before the newest. A quote can change no earlier one.
    from: i64,
    /// The start of the newest bar.
    newest: i64,
    /// When the latest change by a trade was accepted.
    revised_since_us: i64,
    /// The sent bars that the next query returns again.
    versions: Vec<BarVersion>,
}

/// Differs after each change of a bar.
#[derive(Clone, Copy, PartialEq, Eq)]
struct BarVersion {
    start: i64,
    count: u64,
    trades: u64,
    revision: u32,
    gap: bool,
    changed_us: i64,
}

impl BarVersion {
    fn of(AnyBar { bar, totals }: &AnyBar) -> Self {
        let trades = totals.map_or(0, |totals| totals.trades);
        let changed_us = totals.map_or(i64::MIN, |totals| totals.accepted.last);
        Self { start: bar.start, count: bar.count, trades, revision: bar.revision, gap: bar.gap, changed_us }
    }
}

impl Sampler for BarSampler {
    type Sent = [Option<SentSeries>; 2];

    fn sample(&self, sample: &mut Sample<'_>, sent: &Self::Sent) -> Option<Self::Sent> {
        let mid = self.sample_series(sample, BarPrice::Mid, sent[0].as_ref());
        let trade = self.sample_series(sample, BarPrice::Trade, sent[1].as_ref());
        Some([mid, trade]).filter(|now| now != sent)
    }
}

impl BarSampler {
    fn sample_series(&self, sample: &mut Sample<'_>, price: BarPrice, sent: Option<&SentSeries>) -> Option<SentSeries> {
        let interval = self.0;
        let query = BarsQuery { interval, from: sent.map(|sent| sent.from), to: None, limit: usize::MAX };
        let revised_since_us = sent.map_or(i64::MIN, |sent| sent.revised_since_us);
        let answer = sample.market.bars(sample.symbol, price, query, revised_since_us);
        let as_of_us = sample.clock.now().unix_us;
        let bars: Vec<_> = answer.bars().collect();
        let newest = bars.last()?.bar.start;
        let oldest = answer.prices.oldest?;
        if let Some(sent) = sent {
            // Earlier bars have arrived from the former owner or from the store.
            if oldest < sent.oldest {
                return self.sample_series(sample, price, None);
            }
            sample.expired += (oldest.saturating_sub(sent.newest) / interval.micros()).max(0).cast_unsigned();
        }
        let from = bars[bars.len().saturating_sub(2)].bar.start.max(query.from.unwrap_or(i64::MIN));
        let revised_since_us = bars.iter().map(|bar| BarVersion::of(bar).changed_us).fold(revised_since_us, i64::max);
        let is_open = as_of_us < newest.saturating_add(interval.micros() + SETTLE_US);
        let mut versions = Vec::new();
        for bar in &bars[..bars.len() - usize::from(is_open)] {
            let version = BarVersion::of(bar);
            if sent.is_none_or(|sent| !sent.versions.contains(&version)) {
                sample.push(&BarRow { symbol: sample.symbol, interval, bar, as_of_us });
            }
            let is_revised = price == BarPrice::Trade && version.revision > 0 && version.changed_us >= revised_since_us;
            if version.start >= from || is_revised {
                versions.push(version);
            }
        }
        Some(SentSeries { oldest, from, newest, revised_since_us, versions })
    }
}
