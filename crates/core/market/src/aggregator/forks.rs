//! Moves ledgers between the roles of owner and copy, and unites the histories that meet there.

use std::ops::Range;

use tickwire_bars::{BarNote, BarPrice, LostTime, Position, TradeMutation};
use tickwire_faults::mutated;

use super::Aggregator;
use crate::{
    Moment, Quote, Symbol, TradeAction, TradeTerms,
    acquired::ReadAt,
    metrics,
    ownership::SymbolReplica,
    summary::wire::EncodedSummary,
    trades::{Booking, Fork, LedgerCopy, Replayed, RunOrigin, Standing, TradeRun},
};

/// The trade may never come, because a price is shown before its trade is committed.
const FORK_WAIT_US: i64 = 1_000_000;

impl Aggregator {
    /// Takes trades that come from anywhere but the owner's commits. For an own symbol, the caller must
    /// [finish](Self::stamp_traded) the batch.
    pub(crate) fn merge_trades(&mut self, copy: LedgerCopy, origin: RunOrigin, now: Moment) {
        let key = self.trades.open(&copy.symbol);
        if let Some(&slot) = self.index.get(&copy.symbol) {
            self.enter(slot, key);
            if self.trades.at(key).ledger.has_rival(&copy.run, origin) && !mutated(TradeMutation::RivalNotAwaited) {
                return self.recovery.rivals.note(copy, now);
            }
            self.recovery.rivals.supersede(&copy);
            return self.merge_fork(slot, key, copy, origin, now);
        }

        // It would replace the copy of a keeper. A takeover reads the database anyway.
        if origin == RunOrigin::Rival && copy.run.has_lineage() {
            return;
        }

        let ledger = &mut self.trades.at(key).ledger;
        if ledger.is_behind(&copy.run) {
            self.follow_trades(copy, Standing::Saved);
        } else {
            ledger.extend_back(&copy.run);
        }
        self.trades.trim(key, now.unix_us);
    }

    /// Makes the copy of a symbol's trades end with another one. Returns the key of its ledger.
    pub(super) fn follow_trades(
        &mut self,
        LedgerCopy { symbol, run, summary }: LedgerCopy,
        standing: Standing,
    ) -> usize {
        let key = self.trades.open(&symbol);
        let trades = self.trades.at(key);
        let last = run.last.seq;
        let folded = last.saturating_sub(run.unfolded);

        let given_up = trades.ledger.follow(run);
        let former = trades.summary.clone();
        if trades.ledger.seq() == last {
            trades.summary = summary.map(|summary| (summary, folded));
            trades.standing = standing;
            trades.ledger.is_live |= standing == Standing::Current;
        }
        self.trades.forks.extend(given_up.map(|run| copy_with(symbol, run, former)));
        key
    }

    /// Takes a later summary of the same trades.
    #[inline]
    pub(super) fn refresh_summary(&mut self, replica: &SymbolReplica) {
        if replica.value.last_ts.is_some()
            && let Some(summary) = &replica.summary
            && let Some(trades) = self.trades.of(&replica.symbol).filter(|it| it.standing == Standing::Current)
            && let Some((known, _)) = trades.summary.as_mut().filter(|(known, _)| known.version() < summary.version())
        {
            known.clone_from(summary);
        }
    }

    /// All trades of a symbol that this shard does not own.
    pub(super) fn copy_of(&self, symbol: &Symbol) -> Option<LedgerCopy> {
        let trades = self.trades.get_at(self.trades.key_of(symbol)?);
        Some(copy_with(symbol.clone(), trades.ledger.all(), trades.summary.clone()))
    }

    /// Makes the ledger of a symbol that leaves this node a copy.
    pub(super) fn leave_trades(&mut self, slot: u32) {
        let summary = EncodedSummary::of(&self.symbols[slot as usize].day.summary);
        if let Some(trades) = self.own_trades(slot) {
            trades.ledger.leave();
            trades.keepers.clear();
            trades.notes.clear();
            trades.standing = Standing::Current;
            trades.summary = Some((summary, trades.ledger.seq()));
        }
    }

    /// Has the owner of a symbol get the trades of the epoch that it has replaced.
    pub(super) fn offer_fork(&mut self, symbol: &Symbol) {
        let copy = self.copy_of(symbol).filter(|copy| copy.run.last.seq > 0);
        self.trades.forks.extend(copy);
    }

    /// Notes that a symbol may have got the last price of another history, whose trades follow.
    pub(super) fn expect_fork(&mut self, slot: u32, now: Moment) {
        if let Some(trades) = self.trades.of(&self.symbols[slot as usize].symbol) {
            trades.fork_expected_until_us = now.unix_us + FORK_WAIT_US;
        }
    }

    /// Whether the trade of the last price is still on its way. Until then, the day and the bars must wait, because
    /// the ticker would make their old prices look live.
    pub(crate) fn awaits_fork(&self, symbol: &Symbol, now: Moment) -> bool {
        let Some(trades) = self.trades.key_of(symbol).map(|key| self.trades.get_at(key)) else { return false };
        let is_behind = || {
            let times = self.state(symbol).and_then(|state| state.value.last_ts()).zip(trades.ledger.last_price());
            times.is_some_and(|(shown_ts, last)| shown_ts > last.ts)
        };
        now.unix_us < trades.fork_expected_until_us && is_behind() && !mutated(TradeMutation::ForkNotAwaited)
    }

    pub(crate) fn has_forks(&self) -> bool {
        !self.trades.forks.is_empty()
    }

    pub(crate) fn take_forks(&mut self) -> Vec<LedgerCopy> {
        std::mem::take(&mut self.trades.forks)
    }

    /// Takes a fork back that has not reached an owner.
    pub(crate) fn keep_fork(&mut self, fork: LedgerCopy) {
        self.trades.forks.push(fork);
    }

    /// Continues the trades of a symbol that was handed over.
    pub(super) fn resume_trades(&mut self, slot: u32, all: Option<TradeRun>, now: Moment) {
        let state = &self.symbols[slot as usize];
        let symbol = state.symbol.clone();
        let Some(all) = all else {
            // The previous owner has known no trades, so any that are here are from another history.
            self.offer_fork(&symbol);
            return self.trades.remove_ledger(&symbol);
        };

        let key = self.trades.open(&symbol);
        let trades = self.trades.at(key);
        let given_up = trades.ledger.resume(all, state.tenure());
        let summary = trades.summary.take();
        trades.standing = Standing::Current;
        trades.has_tapped_update = false;
        if trades.ledger.taken_fork().is_some() {
            self.budget.acquired.note(&symbol, ReadAt::AfterNextSaves);
        }

        self.trades.forks.extend(given_up.map(|run| copy_with(symbol, run, summary)));
        self.expect_fork(slot, now);
        self.continue_trades(key);
        self.trades.trim(key, now.unix_us);
    }

    /// Continues the copy of the trades of a symbol that was just opened. Its day and its last price follow the ledger.
    pub(super) fn inherit_trades(&mut self, slot: u32, now: Moment) {
        let Some(trades) = self.own_trades(slot) else { return };
        let summary = trades.summary.take();
        let symbol = trades.symbol.clone();
        let key = self.trades.open(&symbol);

        if let Some((summary, folded)) = summary {
            let until = self.trades.at(key).ledger.seq();
            self.fold_into_day(slot, key, Some(&summary), folded..until, now);
            if folded < until {
                self.take_last_price(slot, key, true);
            }
        }
        self.expect_fork(slot, now);
        self.mark_lost_day(&symbol, now);
    }

    /// Sets the trades of the day to those of a summary, and adds the records after one number and up to another.
    fn fold_into_day(
        &mut self,
        slot: u32,
        key: usize,
        summary: Option<&EncodedSummary>,
        unfolded: Range<u64>,
        now: Moment,
    ) {
        let day = &mut self.symbols[slot as usize].day;
        if let Some(summary) = summary.and_then(EncodedSummary::decode) {
            day.summary.take_trades_of(summary);
        }

        // These records are from before it.
        let interrupted_us = day.summary.take_interruption();
        let ledger = &self.trades.at(key).ledger;
        for Replayed { record, booking } in ledger.replay(unfolded.start).take(unfolded.count()) {
            let accepted = Moment { unix_us: record.booked_us(), ..now };
            booking.iter().for_each(|booking| day.book(booking, ledger, accepted));
        }
        day.catch_up(ledger);
        interrupted_us.into_iter().for_each(|at_us| day.summary.note_interruption(at_us));
    }

    /// Gives the value the last price of the ledger, if that is later or `may_go_back`. Returns whether it has changed.
    fn take_last_price(&mut self, slot: u32, key: usize, may_go_back: bool) -> bool {
        let value = &mut self.symbols[slot as usize].value;
        let last = self.trades.at(key).ledger.last_price().map(|last| (last.trade, last.ts));
        let is_later = last.map(|(_, ts)| ts) >= value.last_ts();
        let is_changed = (is_later || may_go_back) && last != value.last.zip(value.last_ts());
        if is_changed {
            value.set_last(last, None);
        }
        is_changed
    }

    #[cold]
    pub(super) fn merge_fork(
        &mut self,
        slot: u32,
        key: usize,
        LedgerCopy { symbol, run, summary }: LedgerCopy,
        origin: RunOrigin,
        now: Moment,
    ) {
        self.enter(slot, key);
        let unfolded = run.unfolded;

        let ledger = &mut self.trades.at(key).ledger;
        let mut before = ledger.position();
        let Fork { adopted_until, bookings, newest_ts, has_diverged, lost } = ledger.merge(run, origin);
        let known_loss = ledger.lost();

        if let Some(until) = adopted_until {
            before = ledger.position_at(until);
            self.fold_into_day(slot, key, summary.as_ref(), until.saturating_sub(unfolded)..until, now);
            self.restart_trades(key, &symbol);
            // The bars of the other owner can have got their mark before its day.
            if let Some(loss) = self.trades.at(key).ledger.lost().filter(|loss| Some(*loss) != known_loss) {
                self.mark_traded_day(slot, loss.until, now);
            }
        }
        if adopted_until.is_some() || !bookings.is_empty() {
            self.add_resubmitted(slot, key, &bookings, (newest_ts, before), now);
        }

        if has_diverged || lost.is_some() {
            // The other owner may still be saving its bars, and the own ones must prevail over those.
            self.budget.acquired.note(&symbol, ReadAt::AfterNextSaves);
            metrics::trades_overlapped(lost.is_none());
        }
        if let Some(lost) = lost {
            tracing::warn!(%symbol, from = lost.from, until = lost.until, "two nodes have owned the symbol for longer than they remember trades; its bars of that time have a gap");
            self.budget.acquired.note(&symbol, ReadAt::Now);
            self.mark_loss(slot, lost, now);
        }
    }

    /// Marks the bars and the day of a time that the ledger has lost.
    pub(super) fn mark_loss(&mut self, slot: u32, lost: LostTime, now: Moment) {
        self.budget.due_bars.add(&self.symbols[slot as usize].symbol);
        self.mark_traded_day(slot, lost.from, now);
        self.mark_traded_day(slot, lost.until, now);
    }

    /// Gives a ledger that another history has replaced new keepers and new bars.
    fn restart_trades(&mut self, key: usize, symbol: &Symbol) {
        if let Some(place) = self.trades.at(key).in_batch.take() {
            self.traded[place].clear();
        }
        self.budget.acquired.note(symbol, ReadAt::Now);
        self.continue_trades(key);
    }

    /// Passes the records of another history on like those of a publisher.
    fn add_resubmitted(
        &mut self,
        slot: u32,
        key: usize,
        bookings: &[Booking],
        (newest_ts, before): (Option<i64>, Position),
        now: Moment,
    ) {
        let place = self.batch_of(slot, key, newest_ts, before);
        self.traded[place].is_resubmitted = true;
        for (index, booking) in bookings.iter().enumerate() {
            if self.copying.is_some() {
                let earlier = bookings[..index].last().and_then(|earlier| Some(earlier.change.added?.ts));
                self.note_changed_minutes(slot, booking, newest_ts.max(earlier), now);
            }
            self.traded[place].add(booking);
            self.add_to_day(slot, key, booking, now);
        }
        self.symbols[slot as usize].day.catch_up(&self.trades.at(key).ledger);

        let has_removed_last = bookings.iter().any(|it| it.is_last_changed && it.change.removed.is_some());
        if self.take_last_price(slot, key, has_removed_last) {
            self.traded[place].changed_after = Some(self.symbols[slot as usize].stream.stamp().seq);
        }
        self.trades.request_commit(key);
        self.note_summary_change(slot);
        self.note_divergence(slot);
    }

    /// Marks what a correction or a cancellation cannot reach, if its trade may be among the forgotten ones.
    #[cold]
    pub(super) fn note_refused_change(
        &mut self,
        slot: u32,
        key: usize,
        record: &Quote,
        terms: TradeTerms,
        now: Moment,
    ) {
        let ledger = &self.trades.at(key).ledger;
        let is_unknown = terms.action != TradeAction::New && ledger.time_of(record).is_none();
        let (Some(until), true) = (ledger.forgotten_until(), is_unknown) else { return };

        // A later time is that of the change itself, so only the day of the trade can be guessed.
        let time = record.ts().filter(|ts| *ts <= until);
        self.note_for_bars(key, time.map_or(BarNote::LostInDay(until), BarNote::Lost));
        self.mark_traded_day(slot, time.unwrap_or(until), now);
    }

    pub(super) fn mark_traded_day(&mut self, slot: u32, ts: i64, now: Moment) {
        let day = &mut self.symbols[slot as usize].day;
        let trading_day = day.session.nearest_day(ts);
        day.summary.note_missing(BarPrice::Trade, trading_day, ts, now.unix_us);
        self.note_summary_change(slot);
        self.note_divergence(slot);
    }
}

fn copy_with(symbol: Symbol, mut run: TradeRun, summary: Option<(EncodedSummary, u64)>) -> LedgerCopy {
    run.unfolded = summary.as_ref().map_or(0, |(_, folded)| run.last.seq.saturating_sub(*folded));
    LedgerCopy { symbol, run, summary: summary.map(|(summary, _)| summary) }
}
