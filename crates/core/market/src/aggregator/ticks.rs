//! The ticks of a quote or trade.

use tickwire_quotes::RecordKind;

use super::{Aggregator, Applied};
use crate::{
    Moment, Quote, Rejection, Tick,
    partitions::{is_overtaken, log_dropped, log_late_sides, quote_tick},
    tick::wire::{field_ticks, status_tick},
};

impl Aggregator {
    /// Adds the ticks of the quote that was applied last. A trade that has brought bid and ask gives two.
    #[inline(never)]
    pub(crate) fn add_ticks(
        &self,
        quote: &Quote,
        result: Result<&Applied, &Rejection>,
        now: Moment,
        ticks: &mut Vec<Tick>,
    ) {
        match result {
            Ok(applied @ (Applied::Stamped(_) | Applied::StampedWithoutBar(_) | Applied::Traded(_))) => {
                self.add_accepted(quote, applied, now, ticks)
            }
            Ok(Applied::Noted | Applied::Duplicate) if self.copying.is_some() && is_about_recency(quote) => {
                self.add_notice(quote, now, ticks);
            }
            Ok(Applied::Duplicate) => self.add_repeated(quote, now, ticks),
            Err(rejection) if is_overtaken(rejection) => log_dropped(quote, now, ticks),
            Ok(Applied::Remote(_) | Applied::Booked(_) | Applied::Noted) | Err(_) => {}
        }
        if let Some(fields) = quote.named_fields()
            && !matches!(result, Ok(Applied::Remote(_) | Applied::Duplicate) | Err(_))
        {
            ticks.extend(field_ticks(quote, fields, now.unix_us));
        }
        if let Some(status) = quote.trading_status()
            && self.has_applied_status
            && !matches!(result, Ok(Applied::Remote(_)) | Err(_))
        {
            ticks.push(status_tick(quote, status, now.unix_us));
        }
    }

    /// Tables identify a trade by its id and its time, so a repeat gets the time of the first tick.
    fn add_repeated(&self, quote: &Quote, now: Moment, ticks: &mut Vec<Tick>) {
        let first = ticks.len();
        log_dropped(quote, now, ticks);
        if let Some(tick) = ticks.get_mut(first).filter(|_| quote.trade().is_some()) {
            tick.ts = self.trades.get(quote.symbol()).and_then(|ledger| ledger.time_of(quote)).or(tick.ts);
        }
    }

    fn add_accepted(&self, quote: &Quote, applied: &Applied, now: Moment, ticks: &mut Vec<Tick>) {
        if quote.trade().is_some()
            && let Some(ledger) = self.trades.get(quote.symbol())
            && let Some(tick) = ledger.newest_tick(quote, now.unix_us)
        {
            self.add_preface(quote, now, ticks);
            ticks.push(tick);
        }
        let (Applied::Stamped(slot) | Applied::StampedWithoutBar(slot)) = applied else {
            if quote.sides().is_some() {
                log_late_sides(quote, now, ticks);
            }
            return;
        };
        self.add_preface(quote, now, ticks);
        ticks.push(quote_tick(quote, self.symbols[slot.0 as usize].stream.stamp(), now.unix_us));
    }
}

/// Whether a record that gets no stamp can change the age of its value.
fn is_about_recency(record: &Quote) -> bool {
    matches!(record.kind(), RecordKind::Notice(_) | RecordKind::Computed(_))
}
