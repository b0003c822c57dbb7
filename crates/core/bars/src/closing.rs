//! The trades of the closing auctions of a symbol. The largest one of a day is its close.

use std::cmp::Reverse;

use tickwire_quotes::Decimal;

use super::resting::Transfer;

/// The minutes in memory, which corrections can change, cover about this many days of a share.
const DAYS_MAX: usize = 5;

/// The smaller trades of a day only matter if the larger ones are cancelled.
const TRADES_OF_DAY_MAX: usize = 6;

/// Equal trades of a closing auction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClosingTrade {
    pub(super) day: i64,
    /// The time at which they count in bars.
    pub(super) ts: i64,
    pub(super) price: Decimal,
    pub(super) size: Decimal,
    /// A cancelled trade stays with 0, so that older bars of a store or another node do not bring it back.
    pub(super) count: u32,
    /// When `count` has changed.
    pub(super) accepted_us: i64,
}

impl ClosingTrade {
    /// The order of arrival has no part in it.
    fn rank(&self) -> impl Ord + use<> {
        Reverse((self.day, self.size, self.ts, self.price))
    }
}

#[derive(Debug, Default)]
pub(super) struct ClosingTrades {
    /// The newest day and its largest trade come first.
    trades: Vec<ClosingTrade>,
    /// Whether bars may have other closes.
    pub(super) is_due: bool,
}

impl ClosingTrades {
    pub(super) fn all(&self) -> &[ClosingTrade] {
        &self.trades
    }

    /// Adds one trade, or removes one if its `count` is 0.
    pub(super) fn change(&mut self, trade: ClosingTrade) {
        let known = self.trades.iter().find(|known| known.rank() == trade.rank());
        let changed = known.map_or(trade, |known| ClosingTrade {
            count: if trade.count == 0 { known.count.saturating_sub(1) } else { known.count.saturating_add(1) },
            accepted_us: trade.accepted_us.max(known.accepted_us.saturating_add(1)),
            ..trade
        });
        self.merge(&[changed]);
    }

    /// Adds the trades of a store or another node. The later change of each counts.
    pub(super) fn merge(&mut self, others: &[ClosingTrade]) {
        self.trades.extend(others);
        self.trades.sort_by_key(|trade| (trade.rank(), Reverse(trade.accepted_us)));
        self.trades.dedup_by_key(|trade| trade.rank());
        let kept = self.days().take(DAYS_MAX).flat_map(|day| {
            let largest = |counts: bool| day.iter().filter(move |it| (it.count > 0) == counts).take(TRADES_OF_DAY_MAX);
            largest(true).chain(largest(false))
        });
        self.trades = kept.copied().collect();
        self.note_changed_bars();
    }

    #[inline]
    pub(super) fn note_changed_bars(&mut self) {
        self.is_due = !self.trades.is_empty();
    }

    /// The largest trade of each day.
    pub(super) fn closes(&self) -> Vec<ClosingTrade> {
        self.days().filter_map(|day| day.iter().find(|trade| trade.count > 0).copied()).collect()
    }

    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        let blank = ClosingTrade { day: 0, ts: 0, price: Decimal::ZERO, size: Decimal::ZERO, count: 0, accepted_us: 0 };
        let mut trades = std::mem::take(&mut self.trades).into();
        io.list(&mut trades, blank, |io, ClosingTrade { day, ts, price, size, count, accepted_us }| {
            [day, ts, accepted_us].into_iter().for_each(|time| io.time(time));
            io.price(price);
            io.price(size);
            io.small_count(count);
        });

        self.trades = trades.into();
        io.flags([&mut self.is_due]);
    }

    fn days(&self) -> impl Iterator<Item = &[ClosingTrade]> {
        self.trades.chunk_by(|one, other| one.day == other.day)
    }
}
