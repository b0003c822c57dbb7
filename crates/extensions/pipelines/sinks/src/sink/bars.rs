//! The rows of `what = "bars"`: each bar when it is complete, and again when it changes.

use std::ops::Range;

use tickwire_bars::{AnyBar, BarPrice, BarsQuery, Interval};

use super::{
    bar_backlog::{Backlog, BarHistory, SentUntil, start_of_series},
    rows::BarRow,
    sampled::{Sample, Sampler},
};

/// The newest bar of a quiet symbol counts as complete this long after its end.
const SETTLE_US: i64 = 1_000_000;

/// Prices from this long before the last round may not have been sent yet, because bars lag behind prices, and a symbol
/// can move to another node while its backlog is read.
const RECENT_US: i64 = 60_000_000;

/// Even under memory pressure, a series keeps more bars than this. So a series with fewer has lost none, and the store
/// need not be read.
const KEPT_BARS_MIN: usize = 60;

pub(super) struct BarSampler {
    interval: Interval,
    history: BarHistory,
    /// The start of the last complete round. A symbol that is new to the sink has come since then.
    looked_us: i64,
    sent_until: SentUntil,
}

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
    earlier: Earlier,
}

/// The history before the bars in memory.
#[derive(Clone, Default, PartialEq, Eq)]
struct Earlier {
    backlog: Option<Backlog>,
    /// The start of a bar that may have had more prices before a restart without a store.
    partial: Option<i64>,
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

    fn begin_round(&mut self) {
        self.sent_until.load(&self.history);
    }

    fn end_round(&mut self, began_us: i64, has_more: bool) {
        if !has_more {
            self.sent_until.note_complete_round(&self.history, began_us);
        }
        self.looked_us = began_us;
        self.history.rewound_to = None;
    }
}

impl BarSampler {
    pub(super) fn new(interval: Interval, history: BarHistory) -> Self {
        Self { interval, looked_us: history.sink_started_us, sent_until: SentUntil::default(), history }
    }

    fn sample_series(&self, sample: &mut Sample<'_>, price: BarPrice, sent: Option<&SentSeries>) -> Option<SentSeries> {
        // Newer bars wait for the backlog, so that it does not grow while it is read.
        if let Some(sent) = sent.filter(|sent| sent.earlier.backlog.is_some()) {
            let earlier = self.send_backlog(sample, price, sent.earlier.clone());
            if !*sample.has_store_failed {
                sample.has_more = true;
                return Some(SentSeries { earlier, ..sent.clone() });
            }
        }
        self.sample_memory(sample, price, sent)
    }

    fn send_backlog(&self, sample: &mut Sample<'_>, price: BarPrice, earlier: Earlier) -> Earlier {
        let backlog = earlier.backlog.zip(self.history.origin.store.as_deref());
        Earlier {
            backlog: backlog.and_then(|(it, store)| it.send_page(sample, store, price, self.interval)),
            ..earlier
        }
    }

    /// For a symbol that is new to the sink, finds the unsent bars that have left the memory. Without a store, they are
    /// counted.
    fn before_first(&self, sample: &mut Sample<'_>, price: BarPrice, memory: &[AnyBar], oldest: i64) -> Earlier {
        let since_us = self.looked_us.saturating_sub(RECENT_US);
        // A single node opens all symbols in the epoch of its start.
        let is_new = self.history.origin.is_single_node && self.looked_us > self.history.sink_started_us;
        let start = start_of_series(sample, price, self.interval, oldest);
        if self.history.origin.store.is_some() {
            let rewound = self.history.rewound_to.map(|from| Backlog::new(from..oldest));
            let backlog = rewound.or_else(|| {
                let built = Backlog::since(sample, since_us, is_new, memory).filter(|_| memory.len() >= KEPT_BARS_MIN);
                // The bar that was open then began earlier.
                match self.sent_until.time_us.map(|until| until - RECENT_US - self.interval.micros()) {
                    Some(owed) if owed.max(start) < oldest => Some(Backlog::covering(built, owed..oldest)),
                    _ => built,
                }
            });
            return Earlier { backlog, partial: None };
        }
        // Bars that left the memory before the sink started do not count as lost.
        if Backlog::since(sample, since_us.max(self.history.sink_started_us), is_new, memory).is_some() {
            sample.expired += self.count_bars(start..oldest);
        }
        Earlier { backlog: None, partial: (start == oldest && oldest < self.history.node_started_us).then_some(oldest) }
    }

    /// The same for the bars that have left the memory since the last round.
    fn since_last(&self, sample: &mut Sample<'_>, sent: &SentSeries, oldest: i64) -> Earlier {
        let mut earlier = sent.earlier.clone();
        if self.history.origin.store.is_none() {
            sample.expired += self.count_bars(sent.newest..oldest);
        } else if oldest > sent.from {
            earlier.backlog = Some(Backlog::extended(earlier.backlog, sent.from..oldest));
        }
        earlier
    }

    fn count_bars(&self, time: Range<i64>) -> u64 {
        (time.end.saturating_sub(time.start) / self.interval.micros()).max(0).cast_unsigned()
    }

    fn sample_memory(&self, sample: &mut Sample<'_>, price: BarPrice, sent: Option<&SentSeries>) -> Option<SentSeries> {
        let interval = self.interval;
        let query = BarsQuery { interval, from: sent.map(|sent| sent.from), to: None, limit: usize::MAX };
        let revised_since_us = sent.map_or(i64::MIN, |sent| sent.revised_since_us);
        let answer = sample.market.bars(sample.symbol, price, query, revised_since_us);
        let as_of_us = sample.clock.now().unix_us;
        let mut bars: Vec<_> = answer.bars().collect();
        let newest = bars.last()?.bar.start;
        let oldest = answer.prices.oldest?;
        let earlier = match sent {
            // Earlier bars have arrived from the former owner or from the store.
            Some(sent) if oldest < sent.oldest => return self.sample_memory(sample, price, None),
            Some(sent) => self.since_last(sample, sent, oldest),
            None => self.before_first(sample, price, &bars, oldest),
        };
        let earlier = self.send_backlog(sample, price, earlier);
        bars[0].bar.gap |= earlier.partial == Some(bars[0].bar.start);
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
        Some(SentSeries { oldest, from, newest, revised_since_us, versions, earlier })
    }
}
