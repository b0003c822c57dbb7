//! What records, notices and replicas say about how recent a value is. None of this changes the status by itself.

use tickwire_quotes::{InputAge, Recency};

use super::Liveness;
use crate::{
    Moment, Quote, Sides,
    caveats::{Lateness, ValueRecency},
    ownership::SymbolReplica,
    value::Value,
};

/// The parts of a value that a record replaces.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parts {
    pub(crate) has_sides: bool,
    pub(crate) has_last: bool,
}

impl Liveness {
    /// Accepts a quote, or the bid and ask of a trade. `value` is the one before it.
    #[inline(always)]
    pub(crate) fn accept_quote(&mut self, quote: &Quote, value: &Value, now: Moment) {
        let has_sides = quote.sides().is_some();
        if self.needs_recency_of(quote) {
            let has_last = quote.last().is_some() && quote.trade().is_none();
            self.take_recency(quote.recency(), Parts { has_sides, has_last }, value, now);
        }

        self.renew(has_sides, now);
        self.quote_ts = quote.ts();
    }

    /// Accepts a trade that sets the last price. It is stamped at the end of its batch, but its delay counts from now.
    #[inline]
    pub(crate) fn accept_trade(&mut self, trade: &Quote, value: &Value, now: Moment) {
        if self.needs_recency_of(trade) {
            self.take_recency(trade.recency(), Parts { has_sides: false, has_last: true }, value, now);
            self.accept_last_price(now);
        }
    }

    /// Accepts an update that leaves bid and ask as old as they are.
    pub(crate) fn accept_last_price(&mut self, now: Moment) {
        self.renew(false, now);
    }

    pub(crate) fn accept_computed(&mut self, inputs: InputAge, now: Moment) {
        self.caveats.lateness = Some(Lateness::Computed(inputs));
        self.renew(true, now);
    }

    /// Accepts a value that another owner had accepted at this time.
    pub(crate) fn accept_inherited(&mut self, value: &Value, accepted: Moment) {
        self.renew(true, accepted);
        self.sides_us = value.sides_us(accepted.unix_us);
    }

    /// Accepts a saved bid and ask from this time, beside the own last price.
    pub(crate) fn accept_saved_sides(&mut self, sides_us: i64) {
        self.sides_us = Some(sides_us);
    }

    /// Takes the lateness of a replica with a newer value, if it knows it.
    pub(crate) fn take_lateness_of(&mut self, newer: &SymbolReplica) {
        if !newer.is_bare() {
            self.caveats.lateness = newer.caveats.lateness;
        }
    }

    /// Takes the current age of the inputs of a computed value that stays.
    pub(crate) fn revise_inputs(&mut self, inputs: InputAge, now: Moment) {
        let age = inputs.age.saturating_sub(now.since(self.accepted));
        self.caveats.lateness = Some(Lateness::Computed(InputAge { age, ..inputs }));
        self.sides_us = None;
    }

    /// Restarts the age of bid and ask, unless the confirmation is older than they are. Returns whether it has.
    pub(crate) fn confirm(&mut self, Recency { delay, is_stale }: Recency, now: Moment) -> bool {
        let before = self.recency();
        let known_us = self.accepted.before(before.delay).unix_us.min(self.sides_us.unwrap_or(i64::MAX));
        if !delay.is_zero() && now.before(delay).unix_us < known_us {
            if is_stale {
                self.note_failed_source();
            }
            return false;
        }

        let has_late_sides = !delay.is_zero();
        self.caveats.set_recency(ValueRecency { delay, has_late_sides, has_failed_source: is_stale, ..before });
        self.renew(true, now);
        true
    }

    pub(crate) fn note_failed_source(&mut self) {
        self.change_recency(ValueRecency { has_failed_source: true, ..self.recency() });
    }

    /// Notes that newer prices for these parts were refused.
    pub(crate) fn note_refused(&mut self, parts: Parts) {
        let mut recency = self.recency();
        recency.has_refused_sides |= parts.has_sides;
        recency.has_refused_last |= parts.has_last;
        self.change_recency(recency);
    }

    pub(crate) fn recency(&self) -> ValueRecency {
        self.caveats.recency().unwrap_or_default()
    }

    pub(crate) fn change_recency(&mut self, recency: ValueRecency) {
        if recency != self.recency() {
            self.caveats.set_recency(recency);
        }
    }

    #[inline]
    fn renew(&mut self, has_sides: bool, now: Moment) {
        self.sides_us = if has_sides { None } else { self.sides_us.or(Some(self.accepted.unix_us)) };
        self.accepted = now;
        self.quote_ts = None;
    }

    /// Whether a record changes the recency of the value.
    #[inline]
    fn needs_recency_of(&self, record: &Quote) -> bool {
        self.caveats.input_age().is_some() || record.recency() != Recency::default()
    }

    #[cold]
    fn take_recency(&mut self, Recency { delay, is_stale }: Recency, parts: Parts, value: &Value, now: Moment) {
        let before = self.recency();
        let keeps_late_sides = before.has_late_sides && !parts.has_sides && value.sides != Sides::default();
        self.caveats.set_recency(ValueRecency {
            delay: if keeps_late_sides { delay.max(before.delay + now.since(self.accepted)) } else { delay },
            has_late_sides: keeps_late_sides || (parts.has_sides && !delay.is_zero()),
            has_failed_source: is_stale,
            has_refused_sides: before.has_refused_sides && !parts.has_sides,
            has_refused_last: before.has_refused_last && !parts.has_last,
        });
    }
}
