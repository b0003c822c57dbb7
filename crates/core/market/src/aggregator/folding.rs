//! Chooses the bars from which the trades of a symbol continue, and replays the records after them.

use std::{sync::atomic::Ordering, time::Duration};

use tickwire_bars::{
    BarNote, BarPrices, Bars, Candidates, ChangedAuction, Choice, Head, Interruption, LedgerFacts, LostTime, Position,
    Start, StoreProgress, TradeBar,
};

use super::{Aggregator, summaries::ACTIVE_WITHIN};
use crate::{
    Moment, Symbol, TapTrades, TradeChange,
    trades::{Ledger, Replayed, Standing, SymbolTrades},
};

/// The most notes of a symbol that wait for its bars.
const NOTES_MAX: usize = 100_000;

impl Aggregator {
    /// Says that the bars of these symbols have heads.
    pub(crate) fn expect_heads(&mut self, prices: &BarPrices) {
        self.trades.expect_heads(prices);
    }

    pub(crate) fn has_trades(&self, symbol: &Symbol) -> bool {
        self.trades.get(symbol).is_some()
    }

    /// Takes a head whose earlier bars are saved, for the keepers of its symbol.
    pub(crate) fn keep_head(&mut self, symbol: &Symbol, head: Head) {
        if let Some(key) = self.own_key(symbol) {
            self.trades.keep_head(key, head);
        }
    }

    pub(super) fn note_for_bars(&mut self, key: usize, note: BarNote) {
        let trades = self.trades.at(key);
        if self.budget.due_bars.is_started() && trades.notes.len() < NOTES_MAX {
            trades.notes.push(note);
            self.budget.due_bars.add(&trades.symbol);
        }
    }

    /// Queues the work that brings the bars of an own symbol to the end of its ledger. Returns `false` if that must
    /// wait, for a better copy of the trades or for the stores.
    pub(crate) fn start_bars(
        &mut self,
        bars: &Bars<TradeBar>,
        symbol: &Symbol,
        candidates: &Candidates,
        stores: StoreProgress,
        now: Moment,
    ) -> bool {
        let Some(&slot) = self.index.get(symbol) else { return true };
        if self.recovery.awaits_trades(symbol) {
            if self.recovery.awaits_folders() {
                bars.make_provisional(symbol);
            }
            return false;
        }
        self.own_trades(slot);
        self.mark_lost_day(symbol, now);

        let key = self.trades.key_of(symbol);
        let empty = Ledger::default();
        let ledger = key.map_or(&empty, |key| &self.trades.get_at(key).ledger);
        let head = ledger.head().filter(|head| ledger.contains(head.position));
        let contains = |position| ledger.contains(position);
        let Some(choice) = candidates.choose(ledger.position(), head, contains, stores) else { return false };

        let (valid, invalid): (Vec<_>, Vec<_>) = candidates.positions().partition(|position| contains(*position));
        // Without their ledger, the bars of another history would pass for lost parts.
        let has_unknown_fork = ledger.taken_fork().is_none() && invalid.iter().any(|it| it.seq > ledger.before());
        if has_unknown_fork && key.is_some_and(|key| now.unix_us < self.trades.get_at(key).fork_expected_until_us) {
            return false;
        }

        let mut start = Start {
            end: ledger.position(),
            choice,
            replay: Vec::new(),
            rebuilt: Vec::new(),
            head: head.cloned(),
            valid,
            invalid,
            stores,
            fork: ledger.taken_fork(),
            lost: None,
            interruption: None,
            notes: Vec::new(),
            now_us: now.unix_us,
        };
        if let Choice::From(from) = choice {
            let take = |trades: &TapTrades<'_>, facts: &LedgerFacts<'_>| {
                start.replay = bars.work_for(trades, facts);
                start.rebuilt = bars.rebuilt(symbol, &candidates.stale, facts, stores == StoreProgress::Complete);
            };
            replay(ledger, from.position, symbol, now, take, &mut start.notes);
        }

        if let Some(key) = key {
            let first = self.trades.at(key).ledger.before();
            let lacks_records = choice == Choice::Unite && candidates.positions().any(|it| it.seq < first);
            start.interruption = self.take_interruption(slot, key, lacks_records, now);
            let ledger = &mut self.trades.at(key).ledger;
            // Nothing tells which trades the bars of several histories have. And an owner that continues after a loss
            // can crash before it has passed on any bars.
            let has_histories = start.fork.is_some() && candidates.positions().next().is_some();
            let lacks_bars = ledger.lost().is_some() && candidates.is_empty();
            if choice == Choice::Unite && (has_histories || lacks_bars) {
                ledger.time_since_branch().into_iter().for_each(|time| ledger.lose(time));
            }
            // United bars then have trades that the ledger does not know, and would count again.
            if let Some(ts) = candidates.stored_ahead_of(start.end).filter(|_| choice == Choice::Unite) {
                ledger.refuse_until(ts);
            }
            start.lost = ledger.lost();
            start.notes.append(&mut self.trades.at(key).notes);
        }

        bars.queue_start(symbol, start);
        true
    }

    /// Where a ledger may lack trades. It counts as intact from now on, because its bars get their mark.
    /// `lacks_records` says that those between the last head and the ledger are in no bar.
    fn take_interruption(&mut self, slot: u32, key: usize, lacks_records: bool, now: Moment) -> Option<Interruption> {
        let SymbolTrades { ledger, standing, .. } = self.trades.at(key);
        if std::mem::replace(&mut ledger.is_intact, true) && !lacks_records {
            return None;
        }

        // The trades from a store end with its last save, and all others with the crash just now.
        let end = match standing {
            Standing::Saved => {
                Moment { unix_us: self.budget.last_saved_us.load(Ordering::Relaxed).clamp(0, now.unix_us), ..now }
            }
            Standing::Current | Standing::Superseded => now,
        };
        let (before, after) = ledger.around_epoch_start();
        let before_ts = before.as_ref().and(ledger.inherited_ts());
        let after_ts = after.map(|record| record.time().0);

        // A symbol that was quiet before is unlikely to have lost more than its next trade.
        let is_recent = before.is_some_and(|record| record.booked_us() >= end.before(ACTIVE_WITHIN).unix_us);
        // The clock of the lost owner can have been behind.
        let pause = before_ts.zip(after_ts).map(|(before, after)| Duration::from_micros(before.abs_diff(after)));
        let is_active = is_recent || pause.is_some_and(|pause| pause < ACTIVE_WITHIN);
        if let Some(ts) = before_ts.or(after_ts)
            && (is_active || lacks_records || before_ts.is_none())
        {
            let around = LostTime::around(ts);
            ledger.lose(LostTime { until: around.until.min(now.unix_us.max(ts)), ..around });
            self.mark_traded_day(slot, ts, now);
        }
        Some(Interruption { before_ts, after_ts })
    }
}

/// Passes the records after a position on as one batch. The change of a forgotten trade only leaves a note.
fn replay(
    ledger: &Ledger,
    from: Position,
    symbol: &Symbol,
    now: Moment,
    take: impl FnOnce(&TapTrades<'_>, &LedgerFacts<'_>),
    notes: &mut Vec<BarNote>,
) {
    let mut changes = Vec::new();
    let mut accepted_us = Vec::new();
    let mut auctions = Vec::new();
    let mut gaps = Vec::new();
    for (index, Replayed { record, booking }) in ledger.replay(from.seq).enumerate() {
        accepted_us.push(record.counted_us());
        let Some(booking) = booking else {
            let (ts, _) = record.time();
            notes.push(BarNote::Lost(ts));
            changes.push(TradeChange { removed: None, added: None });
            continue;
        };
        changes.push(booking.change);
        auctions.extend((booking.auction != ChangedAuction::default()).then_some((index, booking.auction)));
        gaps.extend(booking.follows_gap.then_some(index));
    }

    let trades = TapTrades {
        symbol,
        accepted_us: now.unix_us,
        changes: &changes,
        newest_ts: if changes.is_empty() { None } else { ledger.newest_ts_at(from.seq) },
        remembered: &|_| Vec::new(),
    };
    let facts = LedgerFacts {
        before: from,
        after: ledger.position(),
        auctions: &auctions,
        gaps: &gaps,
        accepted_us: &accepted_us,
        remembered: &|time| ledger.trades_in(time).collect(),
        has_trade_in: &|time| ledger.has_trade_in(time),
        forgotten_until: ledger.forgotten_until(),
        lost_until: ledger.lost().map(|lost| lost.until),
        is_repeated: true,
    };
    take(&trades, &facts);
}
