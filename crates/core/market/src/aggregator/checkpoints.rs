//! Applies a checkpoint: a [delayed copy](crate::delays) takes the state of its original.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_bars::BarPrice;
use tickwire_quotes::{InputAge, RecordOrigin};

use super::{Aggregator, Applied, RefusedPrice};
use crate::{
    Moment, Quote, Rejection, Sides,
    caveats::{Caveats, ValueRecency},
    halt::TradingState,
    ownership::{SymbolReplica, wire::decode_stored},
    publication::Publications,
    summary::{CheckpointTimes, Summary},
    value::Value,
};

impl Aggregator {
    /// The time of the record is when the checkpoint was taken.
    #[cold]
    pub(super) fn apply_checkpoint(
        &mut self,
        slot: u32,
        record: &Quote,
        state: &[u8],
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        if self.has_accepted_number(slot, record) {
            return Ok(Applied::Duplicate);
        }
        let malformed = || Rejection::malformed("the checkpoint cannot be read");
        let (Some(taken_us), RecordOrigin::Copy) = (record.ts(), record.origin()) else { return Err(malformed()) };
        let taken = Moment { unix_us: taken_us, ..now };
        let original = decode_stored(Bytes::copy_from_slice(state), taken).map_err(|_| malformed())?;
        let summary = original.summary.as_ref().and_then(|summary| summary.decode()).ok_or_else(malformed)?;
        self.check_not_overtaken(slot, record, &original)?;

        if let Some(mark) = record.mark() {
            self.symbols[slot as usize].publishers.marks.note(mark, RecordOrigin::Copy);
        }
        self.take_original_day(slot, summary, CheckpointTimes { taken_us, now_us: now.unix_us });
        self.take_original_halt(slot, &original.caveats, now, out);
        if original.value.is_known {
            self.take_original_value(slot, &original, now, out);
        }
        Ok(Applied::Noted)
    }

    /// Other logs do not wait for one that is away, so the copy can be beyond an overdue checkpoint.
    fn check_not_overtaken(&mut self, slot: u32, record: &Quote, original: &SymbolReplica) -> Result<(), Rejection> {
        let state = &self.symbols[slot as usize];
        let seen = with_time(original).newest_ts();
        let current = state.value.newest_ts();
        let has_later_checkpoint = record.ts().is_some_and(|ts| state.day.summary.has_from_checkpoint(ts));

        if record.recency().delay.is_zero() || (current <= seen && !has_later_checkpoint) {
            return Ok(());
        }
        self.note_disturbed_copy(slot);
        Err(Rejection::OutOfOrder { seen, current })
    }

    fn take_original_day(&mut self, slot: u32, original: Summary, times: CheckpointTimes) {
        let state = &mut self.symbols[slot as usize];
        for series in [BarPrice::Mid, BarPrice::Trade] {
            // The copy's own bars lack what its day has lacked.
            if state.day.summary.differs_from(&original, series)
                && let Some(ts) = original.newest_ts(series)
            {
                self.refused_prices.push(RefusedPrice { symbol: state.symbol.clone(), series, ts, may_be_first: true });
            }
        }

        state.day.summary.take_checkpoint(original, times);
        state.day.has_checkpoint = true;
        self.note_summary_change(slot);
    }

    fn take_original_halt(&mut self, slot: u32, original: &Caveats, now: Moment, out: &mut Publications<'_>) {
        let own = self.symbols[slot as usize].liveness.caveats();
        if own.halt().map(|halt| &halt.reason) == original.halt().map(|halt| &halt.reason) {
            return;
        }

        let before = own.trading.clone().unwrap_or_default();
        let trading = TradingState {
            halt: original.halt().cloned(),
            version: now.unix_us.max(before.version.saturating_add(1)),
            // The status ticks of a copy have the time of their acceptance.
            ts: original.trading.as_ref().map(|trading| trading.version),
            marks: before.marks.clone(),
        };
        self.set_trading(slot, Arc::new(trading), now, out);
    }

    fn take_original_value(&mut self, slot: u32, original: &SymbolReplica, now: Moment, out: &mut Publications<'_>) {
        let context = self.status_context(now);
        let state = &mut self.symbols[slot as usize];
        let of_inputs = original.caveats.input_age().map(|InputAge { age, is_stale }| ValueRecency {
            delay: age,
            has_failed_source: is_stale,
            ..ValueRecency::default()
        });
        let recency = original.caveats.recency().or(of_inputs).unwrap_or_default();

        let prices = |value: &Value| (value.is_known, value.sides, value.last);
        if prices(&state.value) == prices(&original.value) {
            let ValueRecency { delay, has_late_sides, .. } = state.liveness.recency();
            state.liveness.change_recency(ValueRecency { delay, has_late_sides, ..recency });
            return state.revise_status(&context, out);
        }

        let value = with_time(original);
        let delay = self.copying.as_ref().map_or(Duration::ZERO, |copying| copying.delays.of_copy(&state.symbol));
        let age_us = now.before(delay).unix_us.saturating_sub(original.accepted.unix_us);
        state.liveness.accept_inherited(&value, now.before(Duration::from_micros(age_us.try_into().unwrap_or(0))));
        state.liveness.change_recency(recency);
        self.stamp(slot, &value, None, now, out);
    }
}

/// The value of an original. As in its ticks, the copy has a time for each quote.
fn with_time(SymbolReplica { value, accepted, .. }: &SymbolReplica) -> Value {
    let has_quote = value.sides != Sides::default() || value.last_ts.is_none();
    Value { ts: if has_quote { value.ts.or(Some(accepted.unix_us)) } else { value.ts }, ..*value }
}

impl Value {
    fn newest_ts(&self) -> i64 {
        self.ts.max(self.last_ts()).unwrap_or_default()
    }
}
