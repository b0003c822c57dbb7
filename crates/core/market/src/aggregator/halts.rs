//! Applies halts and resumptions. A halted symbol still takes prices, but stays stale.

use std::sync::Arc;

use tickwire_faults::mutated;
use tickwire_quotes::unstable::{TradingStatus, is_only_status, status_quote, with_status};

use super::{Aggregator, Applied, Slot};
use crate::{
    Moment, OutOfOrder, Quote, QuoteFields, Rejection, State, Symbol, Tick,
    dedupe::PublisherMarks,
    delays::is_of_copy,
    halt::{Halt, HaltMutation, TradingState, status_tick},
    partitions::is_of_partition,
    publication::Publications,
};

impl TradingState {
    fn has_seen(&self, record: &Quote) -> bool {
        // A message broker that has lost records uses their offsets again.
        let is_later = record.ts() > Some(self.version);
        record.mark().is_some_and(|mark| self.marks.covers(mark) && !(is_of_partition(mark) && is_later))
    }

    /// The state after a record. A further halt changes the reason, but not the start.
    fn after(&self, record: &Quote, status: &TradingStatus, now: Moment) -> Self {
        let ts = record.ts().map(|ts| ts.min(now.unix_us));
        let since_us = self.halt.as_ref().map(|halt| halt.since_us).or(ts).unwrap_or(now.unix_us);
        let halt = match status {
            TradingStatus::Halted(reason) => Some(Arc::new(Halt { reason: reason.to_string(), since_us })),
            TradingStatus::Trading => None,
        };
        let mut marks = self.marks.clone();
        record.mark().into_iter().for_each(|mark| marks.note(mark));
        Self { halt, version: now.unix_us.max(self.version.saturating_add(1)), ts, marks }
    }
}

impl Aggregator {
    /// The halt of a symbol that this shard owns.
    pub(crate) fn halt_of(&self, symbol: &Symbol) -> Option<Arc<Halt>> {
        self.state(symbol)?.marks.halt().cloned()
    }

    pub(crate) fn halted_symbols(&self) -> impl Iterator<Item = &Symbol> {
        self.symbols.iter().filter(|(_, state)| state.marks.halt().is_some()).map(|(_, state)| &state.symbol)
    }

    /// A tick with the current status of each symbol that has ever been halted or resumed.
    pub(crate) fn status_ticks(&self, now: Moment) -> impl Iterator<Item = Tick> {
        self.symbols.iter().filter_map(move |(_, state)| {
            let halt = state.marks.trading.as_ref()?.halt.as_ref();
            let status = halt.map_or(TradingStatus::Trading, |halt| TradingStatus::Halted(halt.reason.as_str().into()));
            let record = status_quote(QuoteFields::new(state.symbol.clone()), status.clone()).ok()?;
            Some(status_tick(&record, &status, now.unix_us))
        })
    }

    /// Applies a record that has a trading status. If it also has prices, the status applies only if they are accepted as new.
    #[cold]
    pub(super) fn apply_with_status(
        &mut self,
        slot: u32,
        record: &Quote,
        status: &TradingStatus,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        self.has_applied_status = false;
        let state = &self.symbols[slot as usize];
        let before = state.marks.trading.clone().unwrap_or_default();
        let after = before.after(record, status, now);
        let rejects_older = self.config.out_of_order == OutOfOrder::Reject || record.mark().is_some_and(is_of_copy);
        let overtaken = record.ts().zip(before.ts).filter(|(seen, current)| rejects_older && seen < current);
        let applied = if is_only_status(record) {
            if before.has_seen(record) || record.id().is_some_and(|id| self.ids.contains(state.serial, id)) {
                return Ok(Applied::Duplicate);
            }
            if let Some((seen, current)) = overtaken {
                return Err(Rejection::OutOfOrder { seen, current });
            }
            record.id().into_iter().for_each(|id| self.ids.insert(state.serial, id, now.instant));
            Applied::Noted
        } else {
            // Some publishers repeat the status with every price. That matters only if an earlier owner's halt may still turn up.
            let is_news = after.halt != before.halt || (state.may_lack_past && state.marks.trading.is_none());
            let applied = self.apply_to(Some(Slot(slot)), &with_status(record.clone(), None), now, out)?;
            if !is_news || applied == Applied::Duplicate || before.has_seen(record) || overtaken.is_some() {
                return Ok(applied);
            }
            applied
        };
        self.has_applied_status = true;
        self.set_trading(slot, Arc::new(after), now, out);
        Ok(applied)
    }

    /// Takes the trading state of a replica or a saved value if it is the later one, even if its price is older.
    pub(super) fn merge_trading(&mut self, slot: u32, other: &PublisherMarks, now: Moment, out: &mut Publications<'_>) {
        if let Some(later) = other.trading_after(&self.symbols[slot as usize].marks)
            && !mutated(HaltMutation::OtherOwnerIgnored)
        {
            self.set_trading(slot, later, now, out);
        }
    }

    fn set_trading(&mut self, slot: u32, trading: Arc<TradingState>, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        let has_changed = state.marks.halt() != trading.halt.as_ref();
        state.marks.trading = Some(trading);
        state.mark_unsaved(&mut self.unsaved);
        if self.directory.is_some() && !mutated(HaltMutation::HaltNotReplicated) {
            state.mark_replica_due(&mut self.replicas_due);
        }
        if has_changed {
            state.status = state.status_at(now, self.config.stale_after);
            state.has_just_resumed = state.status.state == State::Ok;
            state.publish_status_with(true, out);
        }
    }
}
