//! Applies trades to the symbols of a shard. The trades of a batch change the ticker of a symbol once, at the end of the batch.

use smallvec::SmallVec;
use tickwire_bars::{ChangedAuction, LedgerFacts, Position};
use tickwire_faults::mutated;
use tickwire_pubsub::Topic;

use super::{Aggregator, Applied, Slot, SymbolState};
use crate::{
    CopyMutation, Moment, Quote, RecoveryMutation, Rejection, Sides, Symbol, TapTrades, TapUpdate, TradeAction,
    TradeChange, TradePage, TradeTerms, TradesConfig,
    ownership::SymbolReplica,
    publication::Publications,
    trades::{Booking, SymbolTrades, Tenure, TradeQuery, TradeRun},
    value::Value,
};

/// The trades of one symbol in the current batch.
#[derive(Debug)]
pub(super) struct BatchTrades {
    slot: u32,
    /// The key of its ledger.
    key: usize,
    /// The latest event time before the batch.
    newest_ts: Option<i64>,
    /// The position before the batch.
    before: Position,
    changes: SmallVec<TradeChange, 1>,
    auctions: Vec<(usize, ChangedAuction)>,
    /// The indexes of the changes that follow a gap.
    gaps: Vec<usize>,
    /// The number of the update after which a trade has changed the value. A later update has the change.
    pub(super) changed_after: Option<u64>,
    pub(super) is_resubmitted: bool,
}

impl BatchTrades {
    /// Drops the changes, because another history has replaced theirs.
    pub(super) fn clear(&mut self) {
        self.changes.clear();
        self.auctions.clear();
        self.gaps.clear();
    }

    #[inline]
    pub(super) fn add(&mut self, booking: &Booking) {
        if booking.auction != ChangedAuction::default() {
            self.auctions.push((self.changes.len(), booking.auction));
        }
        if booking.follows_gap {
            self.gaps.push(self.changes.len());
        }
        self.changes.push(booking.change);
    }
}

impl SymbolState {
    /// Whether a trade is the first after an outage, and shows that its publisher has not sent those of that time.
    #[cold]
    fn may_follow_outage(&self, trade: &Quote, until_us: i64, now: Moment) -> bool {
        let ts = trade.ts().unwrap_or(now.unix_us);
        ts >= until_us && !self.day.session.hours().is_some_and(|hours| hours.has_begun_after(until_us, ts))
    }

    pub(super) fn tenure(&self) -> Tenure {
        Tenure { epoch: self.stream.stamp().epoch, handovers: self.ownership.handovers }
    }
}

impl Aggregator {
    pub(crate) fn remember_trades(&mut self, mut config: TradesConfig) {
        config.bytes_max /= self.config.shards.max(1);
        self.trades.configure(config);
    }

    /// Applies a trade, a correction or a cancellation. The caller must [finish](Self::stamp_traded) the batch before it unlocks the shard.
    #[inline(never)]
    pub(super) fn apply_trade(
        &mut self,
        slot: u32,
        quote: &Quote,
        mut terms: TradeTerms,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        let key = self.trades.open_slot(slot as usize, quote.symbol());
        self.enter(slot, key);
        let state = &self.symbols[slot as usize];
        let ledger = &mut self.trades.at(key).ledger;
        if !self.recovery.is_complete()
            && let Some(refusal) = self.recovery.refusal(state, ledger, quote, terms)
        {
            return Err(refusal);
        }

        let newest_ts = ledger.newest_ts();
        let before = ledger.position();
        terms.follows_gap |= ledger.unattended_until.is_some_and(|until| state.may_follow_outage(quote, until, now));
        let booked = ledger.book(quote, terms, now.unix_us);
        let booked = booked.inspect_err(|_| self.note_refused_change(slot, key, quote, terms, now))?;
        self.await_commit(key, booked.is_some());
        let Some(booking) = booked else { return Ok(Applied::Duplicate) };
        let is_in_checkpoint =
            self.copying.is_some() && self.prepare_delayed_trade(slot, quote, &booking, newest_ts, now);

        let place = self.batch_of(slot, key, newest_ts, before);
        self.traded[place].add(&booking);
        if !is_in_checkpoint {
            self.add_to_day(slot, key, &booking, now);
        }

        let state = &mut self.symbols[slot as usize];
        let ledger = &mut self.trades.at(key).ledger;
        if terms.action == TradeAction::New {
            ledger.unattended_until = None;
        }
        let last = ledger.last_price().map(|last| (last.trade, last.ts));
        // After a crash, the value can be from a trade that the ledger has not got.
        let is_overtaken = terms.action == TradeAction::New
            && last
                .is_some_and(|(_, ts)| state.value.last_ts().is_some_and(|shown| ts < shown && shown <= now.unix_us));
        if booking.is_last_changed && !is_overtaken && !is_in_checkpoint {
            state.liveness.accept_trade(quote, &state.value, now);
            state.value.set_last(last, quote.source());
            self.traded[place].changed_after = Some(state.stream.stamp().seq);
        }

        if quote.sides().is_none() {
            return Ok(Applied::Traded(Slot(slot)));
        }
        Ok(self.apply_sides_of_trade(slot, quote, now, out))
    }

    /// The place of a symbol among those with trades in the current batch. The last two arguments describe its ledger
    /// before the next record.
    #[inline]
    pub(super) fn batch_of(&mut self, slot: u32, key: usize, newest_ts: Option<i64>, before: Position) -> usize {
        let place = *self.trades.at(key).in_batch.get_or_insert(self.traded.len());
        if place == self.traded.len() {
            self.traded.push(BatchTrades {
                slot,
                key,
                newest_ts,
                before,
                changes: SmallVec::new(),
                auctions: Vec::new(),
                gaps: Vec::new(),
                changed_after: None,
                is_resubmitted: false,
            });
        }
        place
    }

    #[inline]
    pub(super) fn add_to_day(&mut self, slot: u32, key: usize, booking: &Booking, now: Moment) {
        let state = &mut self.symbols[slot as usize];
        let awaited_bars = state.day.summary.awaits_bars();
        state.day.book(booking, &self.trades.at(key).ledger, now);
        if state.day.summary.awaits_bars() && (!awaited_bars || booking.change.removed.is_some()) {
            self.budget.due_summaries.add(&state.symbol);
        }
    }

    /// Notes a trade of an original. For a copy, returns whether a checkpoint has brought the trade already.
    #[inline(never)]
    fn prepare_delayed_trade(
        &mut self,
        slot: u32,
        trade: &Quote,
        booking: &Booking,
        newest_ts: Option<i64>,
        now: Moment,
    ) -> bool {
        self.note_changed_minutes(slot, booking, newest_ts, now);
        let summary = &self.symbols[slot as usize].day.summary;
        trade.original_us().is_some_and(|accepted_us| summary.has_from_checkpoint(accepted_us))
            && !mutated(CopyMutation::CoveredTradeCountsAgain)
    }

    /// Applies the bid and ask that come with a trade, unless they are out of order.
    #[cold]
    fn apply_sides_of_trade(&mut self, slot: u32, quote: &Quote, now: Moment, out: &mut Publications<'_>) -> Applied {
        let state = &self.symbols[slot as usize];
        if self.check_order(state, quote).is_err() {
            return Applied::Traded(Slot(slot));
        }
        let sides = quote.sides().copied().unwrap_or_default();
        let value = Value { sides, ts: quote.ts(), source: quote.source(), is_known: true, ..state.value };
        self.stamp_quote(slot, &value, quote, now, out);
        Applied::Stamped(Slot(slot))
    }

    /// Whether the value of a symbol is from trades alone. No quote is out of order then.
    #[cold]
    pub(super) fn has_only_trades(&self, state: &SymbolState) -> bool {
        state.value.ts.is_none() && state.value.sides == Sides::default() && self.trades.get(&state.symbol).is_some()
    }

    /// Whether the current batch had trades.
    pub(crate) fn has_traded(&self) -> bool {
        !self.traded.is_empty()
    }

    /// Stamps the values that the trades of the batch have changed. Adds these updates to `tapped`, if a tap wants them.
    pub(crate) fn stamp_traded(
        &mut self,
        now: Moment,
        out: &mut Publications<'_>,
        mut tapped: Option<&mut Vec<TapUpdate>>,
    ) {
        out.cause = None;
        for place in 0..self.traded.len() {
            let BatchTrades { slot, key, changed_after, .. } = self.traded[place];
            let state = &mut self.symbols[slot as usize];
            if let Some(withheld) = state.ownership.withheld.as_mut().filter(|_| changed_after.is_some()) {
                withheld.note_trade();
            }
            if changed_after != Some(state.stream.stamp().seq) {
                // Replica nodes and the store need the trades, although the value stays.
                state.mark_changed(&mut self.changes);
                if self.directory.is_some() {
                    state.mark_replica_due(&mut self.replicas_due);
                }
                continue;
            }
            let value = state.value;
            state.liveness.accept_last_price(now);
            self.stamp(slot, &value, None, now, out);
            if let Some(tapped) = &mut tapped {
                let mut update = self.tap_update(Slot(slot));
                // Taps that skip this update learn it from the first quote.
                self.symbols[slot as usize].ownership.resumes = update.resumes;
                update.resumes &= !std::mem::replace(&mut self.trades.at(key).has_tapped_update, true);
                tapped.push(update);
            }
        }
    }

    /// Ends a batch. `publish` gets the trades of each symbol whose topic is `wanted`, and `tap` gets all trades. Returns their number.
    pub(crate) fn finish_traded(
        &mut self,
        now: Moment,
        wanted: impl Fn(&Topic) -> bool,
        mut publish: impl FnMut(&Topic, TradeRun),
        mut tap: impl FnMut(&TapTrades<'_>, &LedgerFacts<'_>),
    ) -> usize {
        let mut count = 0;
        for BatchTrades { slot, key, newest_ts, before, changes, auctions, gaps, is_resubmitted, .. } in &self.traded {
            let SymbolTrades { ledger, topic, in_batch, .. } = self.trades.at(*key);
            *in_batch = None;
            count += changes.len();
            if changes.is_empty() {
                continue;
            }
            if wanted(topic) {
                publish(topic, ledger.run(ledger.seq() - changes.len() as u64, ledger.seq()));
            }
            let trades = TapTrades {
                symbol: &self.symbols[*slot as usize].symbol,
                accepted_us: now.unix_us,
                changes,
                newest_ts: *newest_ts,
                remembered: &|time| ledger.priced_in(time).into_iter().map(|(trade, _)| trade).collect(),
            };
            let facts = LedgerFacts {
                before: *before,
                after: ledger.position(),
                auctions,
                gaps,
                accepted_us: &[],
                remembered: &|time| ledger.trades_in(time).collect(),
                has_trade_in: &|time| ledger.has_trade_in(time),
                forgotten_until: ledger.forgotten_until(),
                lost_until: ledger.lost().map(|lost| lost.until),
                is_repeated: *is_resubmitted,
            };
            tap(&trades, &facts);
        }
        // The limit of the memory can remove trades of any symbol, so it applies when all are published.
        for traded in &self.traded {
            self.trades.trim(traded.key, now.unix_us);
        }
        self.traded.clear();
        self.wake_keepers();
        count
    }

    /// The trades of a symbol that this shard owns, or would open.
    pub(crate) fn read_trades(&mut self, query: &TradeQuery) -> TradePage {
        let own = self.index.get(&query.symbol).copied().and_then(|slot| self.own_trades(slot));
        own.map_or_else(|| TradePage::empty(query), |trades| trades.ledger.read(query))
    }

    /// The key of the ledger of a symbol that this shard owns.
    pub(super) fn own_key(&self, symbol: &Symbol) -> Option<usize> {
        self.index.get(symbol).and_then(|_| self.trades.key_of(symbol))
    }

    /// The trades of the symbol in a slot, if it has any.
    pub(super) fn own_trades(&mut self, slot: u32) -> Option<&mut SymbolTrades> {
        let key = self.trades.key_of(&self.symbols[slot as usize].symbol)?;
        self.enter(slot, key);
        Some(self.trades.at(key))
    }

    /// Prepares a ledger for the symbol's owner. All ways in which a symbol comes to a shard or changes its epoch end
    /// here, except for a handover.
    #[inline]
    pub(super) fn enter(&mut self, slot: u32, key: usize) {
        let tenure = self.symbols[slot as usize].tenure();
        if !self.trades.at(key).ledger.is_owned_in(tenure) {
            self.begin_tenure(slot, key, tenure);
        }
    }

    #[cold]
    fn begin_tenure(&mut self, slot: u32, key: usize, tenure: Tenure) {
        let state = &self.symbols[slot as usize];
        let trades = self.trades.at(key);
        if trades.ledger.seq() == 0 {
            trades.ledger.is_intact = !state.ownership.may_lack_trades;
        }
        trades.ledger.enter(tenure);
        trades.has_tapped_update = false;

        self.continue_trades(key);
    }

    /// Finds keepers and bars for a ledger that is new at this owner.
    pub(super) fn continue_trades(&mut self, key: usize) {
        let trades = self.trades.at(key);
        trades.keepers.clear();
        self.budget.due_bars.add(&trades.symbol);
        if !trades.ledger.is_intact {
            self.recovery.doubt(&trades.symbol);
        }
        self.choose_keepers(key);
    }

    /// The value of a symbol with its newest trades, for a store.
    pub(super) fn replica_with_trades(&self, state: &SymbolState) -> SymbolReplica {
        let trades = self.trades.key_of(&state.symbol).map(|key| {
            let trades = self.trades.get_at(key);
            let mut tail = trades.ledger.tail();
            // Only the log has the trades that are acknowledged after this save.
            tail.is_intact &= trades.is_logged() || self.directory.is_none();
            Box::new(tail)
        });
        SymbolReplica { trades, ..state.replica() }
    }

    /// Refuses the trades of an own symbol up to a time, because saved bars have them.
    pub(crate) fn refuse_trades_until(&mut self, symbol: &Symbol, ts: i64) {
        if self.index.contains_key(symbol) {
            let key = self.trades.open(symbol);
            self.trades.at(key).ledger.refuse_until(ts);
        }
    }

    /// A newer value from another epoch, with the own last trade if that epoch did not know it.
    pub(super) fn with_own_trade(&self, slot: u32, newer: Value) -> Value {
        let SymbolState { symbol, value: own, .. } = &self.symbols[slot as usize];
        // A value also lacks a last price if its only trade was cancelled.
        let is_valid = own.last_ts().zip(self.trades.get(symbol)).is_some_and(|(ts, ledger)| !ledger.has_changed(ts));
        if newer.last.is_none() && is_valid && !mutated(RecoveryMutation::LastPriceErased) {
            return Value { last: own.last, last_ts: own.last_ts, ..newer };
        }
        newer.with_later_trade(own)
    }

    /// Takes the last price from an older value, if only quotes have made the own value newer.
    pub(super) fn take_later_trade(
        &mut self,
        slot: u32,
        older: &SymbolReplica,
        now: Moment,
        out: &mut Publications<'_>,
    ) {
        let SymbolState { symbol, value, stream, .. } = &self.symbols[slot as usize];
        let is_later = older.value.last_ts > value.last_ts && (value.last.is_none() || value.last_ts.is_some());
        // This owner may have cancelled that trade.
        let has_changed_it =
            older.value.last_ts().zip(self.trades.get(symbol)).is_some_and(|(ts, ledger)| ledger.has_changed(ts));
        let has_only_quotes = value.last.is_none() && !mutated(RecoveryMutation::LastPriceErased);
        let may_lack_trades = has_only_quotes || self.recovery.unknown_before(symbol).is_some();
        if is_later && !has_changed_it && older.stamp.epoch != stream.stamp().epoch && may_lack_trades {
            let value = Value { last: older.value.last, last_ts: older.value.last_ts, ..*value };
            self.stamp(slot, &value, None, now, out);
        }
    }

    /// The part of this shard in the limit for the memory of trades.
    pub(crate) fn trade_bytes_max(&self) -> usize {
        self.trades.bytes_max
    }

    /// Leaves some of that memory to the trades for readers.
    pub(crate) fn reserve_trade_bytes(&mut self, bytes: usize) {
        self.trades.reserved_bytes = bytes;
    }

    pub(super) fn sweep_trades(&mut self, now: Moment) {
        self.mark_lost_days(now);
        self.give_up_rivals(now);

        let Self { trades, index, directory, .. } = self;
        let has_replica = |symbol: &Symbol| directory.as_ref().is_some_and(|it| it.replica_of(symbol).is_some());
        trades.sweep(now.unix_us, |symbol| index.contains_key(symbol) || has_replica(symbol));
    }

    /// The size of the remembered trades, and how many were forgotten for lack of memory since the last call.
    pub(crate) fn take_trade_usage(&mut self) -> (usize, u64) {
        (self.trades.bytes(), self.trades.take_evicted())
    }
}
