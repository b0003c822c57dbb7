//! Applies halts and resumptions. A halted symbol still takes prices, but stays stale.

use std::sync::Arc;

use tickwire_faults::mutated;
use tickwire_quotes::{RecordOrigin, TradingStatus};

use super::{Aggregator, Applied};
use crate::{
    Moment, OutOfOrder, Quote, Rejection, Symbol,
    caveats::Caveats,
    dedupe::IdOutcome,
    halt::{Halt, HaltMutation, TradingState},
    publication::Publications,
};

impl TradingState {
    fn has_seen(&self, record: &Quote) -> bool {
        // A message broker that has lost records uses their offsets again.
        let reuses_offset = record.origin() == RecordOrigin::Partition && record.ts() > Some(self.version);
        record.mark().is_some_and(|mark| self.marks.covers(mark)) && !reuses_offset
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
        record.mark().into_iter().for_each(|mark| marks.note(mark, record.origin()));
        Self { halt, version: now.unix_us.max(self.version.saturating_add(1)), ts, marks }
    }
}

impl Aggregator {
    /// The halt of a symbol that this shard owns.
    pub(crate) fn halt_of(&self, symbol: &Symbol) -> Option<Arc<Halt>> {
        self.state(symbol)?.halt().cloned()
    }

    pub(crate) fn halted_symbols(&self) -> impl Iterator<Item = &Symbol> {
        self.symbols.iter().filter(|(_, state)| state.halt().is_some()).map(|(_, state)| &state.symbol)
    }

    /// Applies a halt or a resumption without prices.
    #[cold]
    pub(super) fn apply_status(
        &mut self,
        slot: u32,
        record: &Quote,
        status: &TradingStatus,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        self.has_applied_status = false;
        let before = self.symbols[slot as usize].liveness.caveats().trading.clone().unwrap_or_default();
        if before.has_seen(record) || self.has_accepted_id(slot, record) {
            return Ok(Applied::Duplicate);
        }
        self.check_status_order(&before, record)?;

        self.remember_id(slot, record, IdOutcome::Accepted, now);
        self.set_trading(slot, Arc::new(before.after(record, status, now)), now, out);
        self.has_applied_status = true;
        Ok(Applied::Noted)
    }

    /// Applies the trading status of a record whose prices were new. Returns whether the status is new too.
    #[cold]
    pub(super) fn apply_attached_status(
        &mut self,
        slot: u32,
        record: &Quote,
        status: &TradingStatus,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> bool {
        let state = &self.symbols[slot as usize];
        let known = &state.liveness.caveats().trading;
        let before = known.clone().unwrap_or_default();
        let after = before.after(record, status, now);

        // Some publishers repeat the status with every price. That matters only if an earlier owner's halt may turn up.
        let is_news = after.halt != before.halt || (state.ownership.may_lack_past && known.is_none());
        if !is_news || before.has_seen(record) || self.check_status_order(&before, record).is_err() {
            return false;
        }

        self.set_trading(slot, Arc::new(after), now, out);
        true
    }

    /// Refuses a status that is older than the current one, unless the settings permit it.
    fn check_status_order(&self, before: &TradingState, record: &Quote) -> Result<(), Rejection> {
        let refuses_older = self.config.out_of_order == OutOfOrder::Reject || record.origin() == RecordOrigin::Copy;
        match record.ts().zip(before.ts) {
            Some((seen, current)) if seen < current && refuses_older => Err(Rejection::OutOfOrder { seen, current }),
            _ => Ok(()),
        }
    }

    /// Takes the trading state of a replica or a saved value if it is the later one, even if its price is older.
    pub(super) fn merge_trading(&mut self, slot: u32, other: &Caveats, now: Moment, out: &mut Publications<'_>) {
        if let Some(later) = other.trading_after(self.symbols[slot as usize].liveness.caveats())
            && !mutated(HaltMutation::OtherOwnerIgnored)
        {
            self.set_trading(slot, later, now, out);
            self.note_divergence(slot);
        }
    }

    pub(super) fn set_trading(
        &mut self,
        slot: u32,
        trading: Arc<TradingState>,
        now: Moment,
        out: &mut Publications<'_>,
    ) {
        let context = self.status_context(now);
        let state = &mut self.symbols[slot as usize];
        state.mark_changed(&mut self.changes);
        if self.directory.is_some() && !mutated(HaltMutation::HaltNotReplicated) {
            state.mark_replica_due(&mut self.replicas_due);
        }

        if state.liveness.set_trading(trading) {
            state.liveness.after_halt_change(state.verdict(&context));
            state.publish_status_with_value(out);
        }
    }
}
