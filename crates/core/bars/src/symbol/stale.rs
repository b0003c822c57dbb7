//! Bars of trades that cannot take a change where they are, and that the next start builds again from the ledger.
//!
//! Such a bar does not depend on its stored versions, which can be outdated or from the other side of a partition.

use std::ops::Range;

use super::SymbolBars;
use crate::{
    AcceptedPeriod, Bar, BarPlace, Interval, SeriesBar, TradeBar,
    fold::{STALE_MAX, Staleness},
    saved::RowBars,
    timed::TimedBar,
    trade_input::{RebuiltBar, RememberedPrices},
};

/// The most changed bars outside the memory that wait for the store.
const PATCHES_MAX: usize = 100_000;

impl<B: SeriesBar> SymbolBars<B> {
    /// The starts of the stale bars of an interval.
    pub(super) fn stale_in(&self, interval: Interval, starts: Range<i64>) -> impl Iterator<Item = i64> {
        let stale = self.fold.stale.range((interval, starts.start)..(interval, starts.end));
        stale.filter(|(_, staleness)| **staleness != Staleness::Doubt).map(|((_, start), _)| *start)
    }

    pub(crate) fn note_stale_at(&mut self, ts: i64, staleness: Staleness) {
        for place in Interval::ALL.into_iter().zip(self.starts_at(ts).into_iter().flatten()) {
            if self.fold.stale.len() < STALE_MAX {
                self.fold.note_stale(place, staleness);
            }
        }
    }
}

impl SymbolBars<TradeBar> {
    /// Has the ledger check the bars of a time. They have a trade in common with their versions in another history, so
    /// neither may be taken for a further part.
    pub(crate) fn doubt_at(&mut self, ts: i64) {
        self.note_stale_at(ts, Staleness::Doubt);
        self.series();
        for (index, start) in self.starts_at(ts).into_iter().flatten().enumerate() {
            self.change_bar(index, start, |mut timed| {
                timed.totals.accepted.first = AcceptedPeriod::UNKNOWN.first;
                timed
            });
        }
    }

    /// Has the ledger check the bars of which there are several versions, because one is from another history.
    pub(crate) fn doubt_versions(&mut self, others: &RowBars<TradeBar>) {
        let figures = |it: &TradeBar| (it.bar, it.totals.volume);
        self.series();
        for (interval, others) in Interval::ALL.into_iter().zip(others) {
            for other in others {
                let own = self.series[interval.index()].timed_at(other.start());
                if own.is_none_or(|own| figures(&own.whole()) != figures(other)) && self.fold.stale.len() < STALE_MAX {
                    self.fold.note_stale((interval, other.start()), Staleness::Doubt);
                }
            }
        }
    }

    /// Replaces stale bars, shortest first. Once all stores are read, the others get a gap. Returns whether further
    /// ones have become stale in the meantime.
    pub(crate) fn rebuild_stale(&mut self, rebuilt: &[RebuiltBar]) -> bool {
        self.series();
        let mut left = 0;
        for RebuiltBar { place, timed, is_known, follows_loss } in rebuilt {
            let Some(staleness) = self.fold.stale.get(place).copied() else { continue };
            let may_lack_trades = self.fold.lost.is_some_and(|lost| place.1 <= lost.until);
            match *timed {
                // The ledger may not have got the trades of that history yet.
                Some(timed) if staleness == Staleness::Doubt && timed.totals.trades == 0 && !is_known => {}
                Some(mut timed) if !timed.bar.gap && !may_lack_trades => {
                    timed.bar.gap = *follows_loss && staleness != Staleness::Prices;
                    self.replace_stale(*place, timed, staleness);
                }
                // Versions from both sides of a partition that has outlasted a ledger can have been added up.
                _ if staleness == Staleness::Doubt && self.fold.lost.is_some_and(|lost| lost.reaches(place.1)) => {
                    self.mark_stale(*place, None);
                }
                _ if staleness == Staleness::Doubt => {}
                _ if staleness == Staleness::Prices && self.merge_prices(*place) => {}
                // The shorter bars that it needs have become stale since this start was planned.
                _ if staleness == Staleness::Prices && self.fold.is_complete && self.has_shorter_stale(place.0) => {
                    continue;
                }
                part if self.fold.is_complete => self.mark_stale(*place, part),
                _ => {
                    left += 1;
                    continue;
                }
            }
            self.fold.stale.remove(place);
            self.pass_close_on(place.0.index(), place.1);
        }
        self.closing.note_changed_bars();
        self.fold.stale.len() > left
    }

    fn has_shorter_stale(&self, interval: Interval) -> bool {
        self.fold.stale.first_key_value().is_some_and(|((shortest, _), _)| *shortest < interval)
    }

    fn replace_stale(
        &mut self,
        place @ (interval, start): BarPlace,
        mut new: TimedBar<TradeBar>,
        staleness: Staleness,
    ) {
        let Some(known) = self.series[interval.index()].timed_at(start) else { return self.insert_stale(place, new) };
        if staleness == Staleness::Prices {
            return self.set_prices(place, &new.prices());
        }

        let revision = new.bar.revision.max(known.bar.revision.saturating_add(1));
        new.bar = Bar { revision, gap: known.bar.gap, ..new.bar };
        new.totals.accepted.last = known.totals.accepted.last;
        self.put(interval.index(), Some(new));
    }

    /// Adds a bar that the memory lacks. If it has no place there, the store unites it with its row.
    fn insert_stale(&mut self, (interval, start): BarPlace, new: TimedBar<TradeBar>) {
        if self.series[interval.index()].has_place_for(start) {
            self.put(interval.index(), Some(new));
        } else if self.series[0].overflow.has_store() && self.fold.patches.len() < PATCHES_MAX {
            self.fold.patches.push((interval, new.whole().any()));
            self.saving.changed();
        }
    }

    /// Takes the prices from the shorter bars. Returns whether those certainly have all of them.
    fn merge_prices(&mut self, place @ (interval, start): BarPlace) -> bool {
        let merged = self.rebuilt(interval, start, &RememberedPrices::default());
        merged.map(|(prices, _)| self.set_prices(place, &prices)).is_some() && self.knows_sources(interval, start)
    }

    /// The stale version may be saved, so other prices need a further revision.
    fn set_prices(&mut self, place @ (interval, start): BarPlace, prices: &TimedBar) {
        let auction = self.auction_closes().into_iter().find_map(|(closed, price)| (closed == place).then_some(price));
        self.change_bar(interval.index(), start, |old| {
            let mut new = old.with_prices(prices);
            new.bar.close = auction.filter(|it| (new.bar.low..=new.bar.high).contains(it)).unwrap_or(new.bar.close);
            new.bar.gap |= prices.bar.gap;
            new.bar.revision = new.bar.revision.saturating_add((new.bar != old.bar).into());
            new
        });
    }

    fn mark_stale(&mut self, place @ (interval, start): BarPlace, part: Option<TimedBar<TradeBar>>) {
        if self.series[interval.index()].timed_at(start).is_some() {
            self.change_bar(interval.index(), start, TimedBar::with_lost_change);
        } else if let Some(mut part) = part {
            part.bar.gap = true;
            self.insert_stale(place, part);
        }
    }
}
