//! How a shard continues the summaries of other owners, compares its own with the bars, and shows them to readers.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_bars::{BarPrice, Position};
use tickwire_faults::mutated;
use tickwire_pubsub::Stamp;
use tickwire_quotes::NamedFields;

use super::{Aggregator, days::OwnDay};
use crate::{
    Moment, Symbol,
    instruments::Splits,
    ownership::SymbolReplica,
    statistics::day::TradingDays,
    summary::{
        DayRules, Summary, SummaryMutation,
        from_bars::{BarCheck, DailyBars},
        wire::EncodedSummary,
    },
    trades::Ledger,
    value::Value,
};

/// A symbol whose last record is more recent may have lost further ones with its owner, whatever the calendar says.
pub(super) const ACTIVE_WITHIN: Duration = Duration::from_secs(60);

/// The value of a symbol with the day and the named fields of the same moment.
#[derive(Debug, Clone, Default)]
pub struct SymbolSummary {
    /// The JSON of the newest update. `None` without a value.
    pub quote: Option<Bytes>,
    /// The stamp of that update.
    pub stamp: Stamp,
    /// The newest trading days.
    pub days: TradingDays,
    /// The declared fields that have a value.
    pub fields: NamedFields,
    /// Whether the days are about to change, or the value must not be shown yet.
    pub is_pending: bool,
    /// Whether the days came to this node from a replica or a store, rather than by a handover or a checkpoint.
    pub is_recovered: bool,
    /// Whether the last owner has committed its trades to this node, so that no store can have a later day of them.
    pub has_kept_trades: bool,
}

impl OwnDay {
    /// Adds the prices of a value that has come without its summary.
    fn cover(&mut self, value: &Value, accepted_us: i64) {
        let last = value.last.map(|last| last.price);
        let mid = match (value.sides.bid, value.sides.ask) {
            (Some(bid), Some(ask)) => Some(bid.midpoint(ask)),
            _ if value.last_ts.is_none() => self.summary.single_price(&value.sides, last),
            _ => None,
        };

        if self.has_mid_series
            && let Some(shown) = mid.and_then(|price| self.place(price, value.ts, accepted_us))
        {
            self.summary.cover(BarPrice::Mid, &shown);
        }
        if self.has_trade_series
            && !self.summary.has_volume()
            && let Some((price, ts)) = last.zip(value.last_ts())
            && let Some(shown) = self.place(price, Some(ts), accepted_us)
        {
            self.summary.cover(BarPrice::Trade, &shown);
        }
        if value.is_known {
            self.summary.note_closed_market();
        }
    }
}

impl Aggregator {
    /// Call it before the first symbol.
    pub(crate) fn set_day_rules(&mut self, rules: Arc<DayRules>) {
        self.rules = rules;
    }

    /// Continues the summary of the previous owner without a change.
    pub(super) fn resume_summary(&mut self, slot: u32, newest: &SymbolReplica) {
        let day = &mut self.symbols[slot as usize].day;
        match newest.summary.as_ref().and_then(EncodedSummary::decode) {
            Some(summary) => day.summary = summary,
            None => day.cover(&newest.value, newest.accepted.unix_us),
        }
        self.note_summary_change(slot);
    }

    /// Takes what the replica of another epoch knows about the day. Call it before the symbol takes its value.
    pub(super) fn merge_summary(&mut self, slot: u32, replica: &SymbolReplica, now: Moment) {
        let state = &mut self.symbols[slot as usize];
        if replica.stamp.epoch == state.stream.stamp().epoch {
            return;
        }

        let has_newer_value = state.is_missing(replica);
        let has_own_prices = state.stream.stamp().seq > 0;
        let day = &mut state.day;
        let mut other = replica.summary.as_ref().and_then(EncodedSummary::decode);
        if self.trades.get(&state.symbol).is_some_and(|ledger| ledger.seq() > 0) {
            // The ledger decides which trades count.
            other.iter_mut().for_each(Summary::drop_trades);
        }
        let lacks_prices = other.as_ref().is_none_or(|other| other.is_behind);

        let is_news = other.is_some_and(|other| day.summary.merge(other));
        if has_newer_value && lacks_prices {
            day.cover(&replica.value, replica.accepted.unix_us);
        }
        if has_own_prices && (is_news || has_newer_value) {
            day.summary.note_loss(true, day.session.hours(), now.unix_us);
        } else if is_news || has_newer_value {
            day.summary.note_interruption(now.unix_us);
        }
        self.expect_fork(slot, now);
        self.note_summary_change(slot);
        self.note_divergence(slot);
    }

    /// Begins with the summary of a replica or a saved value. After `has_lost_owner`, accepted records may be missing.
    pub(super) fn inherit_summary(
        &mut self,
        slot: u32,
        replica: Option<&SymbolReplica>,
        has_lost_owner: bool,
        now: Moment,
    ) {
        self.note_disturbed_copy(slot);
        let day = &mut self.symbols[slot as usize].day;
        day.summary.note_interruption(now.unix_us);
        let Some(replica) = replica else { return };

        let inherited = replica.summary.as_ref().and_then(EncodedSummary::decode);
        let lacks_prices = inherited.as_ref().is_none_or(|summary| summary.is_behind);
        if let Some(inherited) = inherited {
            day.summary.merge(inherited);
        }
        if lacks_prices {
            day.cover(&replica.value, replica.accepted.unix_us);
        }

        if has_lost_owner && !mutated(SummaryMutation::TakeoverUnmarked) {
            day.summary.note_loss(now.since(replica.accepted) < ACTIVE_WITHIN, day.session.hours(), now.unix_us);
        }
    }

    /// Marks the day of a symbol that has lost records, and the day of its next price.
    pub(crate) fn note_lost_records(&mut self, symbol: &Symbol, now: Moment) {
        let Some(&slot) = self.index.get(symbol) else { return };
        let day = &mut self.symbols[slot as usize].day;
        day.summary.note_interruption(now.unix_us);
        day.summary.note_loss(true, day.session.hours(), now.unix_us);
        day.summary.note_lost_trades(true, day.session.hours(), now.unix_us);
        self.note_summary_change(slot);
        self.note_divergence(slot);
    }

    /// Whether readers of a symbol wait for the comparison with its bars.
    pub(crate) fn awaits_bars(&self, symbol: &Symbol) -> bool {
        self.state(symbol).is_some_and(|state| state.day.summary.awaits_bars())
    }

    /// Begins to compare a summary with the bars that all records until now will have made.
    /// Returns the position at which the bars of trades must be.
    pub(crate) fn begin_bar_check(&mut self, symbol: &Symbol) -> Position {
        if let Some(&slot) = self.index.get(symbol) {
            let day = &mut self.symbols[slot as usize].day;
            day.check = Some(Box::new(BarCheck::begin(&day.summary)));
        }
        self.trades.get(symbol).map(Ledger::position).unwrap_or_default()
    }

    /// Returns `false` if the check must be repeated.
    pub(crate) fn finish_bar_check(&mut self, symbol: &Symbol, bars: &DailyBars) -> bool {
        // The statistics of the symbol have changed in any case, even if it has only imported bars.
        self.changes.note(symbol);
        let Some(&slot) = self.index.get(symbol) else { return true };

        let day = &mut self.symbols[slot as usize].day;
        let version = day.summary.version();
        let is_done = day.check.take().is_some_and(|check| check.finish(&mut day.summary, bars, day.session.hours()));
        if day.summary.version() != version {
            self.note_summary_change(slot);
            self.request_checkpoint(symbol);
        }
        is_done
    }

    /// `None` if this shard does not have the symbol.
    pub(crate) fn summary(&self, symbol: &Symbol, splits: &Splits, now: Moment) -> Option<SymbolSummary> {
        let state = self.state(symbol)?;
        let OwnDay { summary, session, .. } = &state.day;
        let mut days = summary.days(splits, session.hours());

        // Before the open on the day of a split, the ticker already has the new prices.
        if !splits.is_empty() && state.value.is_known {
            let time = state.value.last_ts().or(state.value.ts).unwrap_or(state.liveness.accepted().unix_us);
            days.adjust_until(session.clone().nearest_day(time), splits);
        }

        Some(SymbolSummary {
            quote: state.payload(),
            stamp: state.stream.stamp(),
            days,
            fields: summary.fields(&self.rules.fields).into_iter().collect(),
            is_pending: summary.awaits_bars() || self.is_withheld(symbol) || self.awaits_fork(symbol, now),
            is_recovered: state.ownership.may_lack_past && !state.day.has_checkpoint,
            has_kept_trades: summary.has_volume() && self.has_copy_from_owner(symbol),
        })
    }

    /// Whether the mid prices of a symbol have all come without a bid or without an ask.
    pub(crate) fn has_only_single_prices(&self, symbol: &Symbol) -> bool {
        self.state(symbol).is_some_and(|state| state.day.summary.has_only_single_prices())
    }

    /// Begins or ends to note the symbols that change.
    pub(crate) fn note_changes(&mut self, is_wanted: bool) {
        self.take_changed();
        self.changes.unreported = is_wanted.then(Vec::new);
    }

    /// The symbols that have changed or left since the last call.
    pub(crate) fn take_changed(&mut self) -> Vec<Symbol> {
        let changed = self.changes.unreported.as_mut().map(std::mem::take).unwrap_or_default();
        for symbol in &changed {
            if let Some(&slot) = self.index.get(symbol) {
                self.symbols[slot as usize].unreported.leave();
            }
        }
        changed
    }
}

impl SymbolReplica {
    /// When the newest named field was accepted.
    pub(crate) fn stated_us(&self) -> Option<i64> {
        self.summary.as_ref()?.decode()?.stated_us()
    }

    /// Gives this replica, which stays, what another one of its symbol knows about the day. Returns whether it has got
    /// later named fields from another epoch.
    #[inline]
    pub(crate) fn keep_summary_of(&mut self, other: &mut Self) -> bool {
        if mutated(SummaryMutation::SummaryFollowsValue) {
            return false;
        }

        match (&self.summary, other.summary.take()) {
            (_, None) => false,
            (Some(own), Some(others)) if self.stamp.epoch == other.stamp.epoch => {
                if others.version() > own.version() && other.stamp.seq == self.stamp.seq {
                    self.summary = Some(others);
                }
                false
            }
            (_, Some(others)) => self.merge_summary(&others, other.stamp),
        }
    }

    #[cold]
    fn merge_summary(&mut self, others: &EncodedSummary, stamp: Stamp) -> bool {
        let Some(mut others) = others.decode() else { return false };
        let own = self.summary.as_ref().and_then(EncodedSummary::decode);
        let has_later_fields = others.stated_us() > own.as_ref().and_then(Summary::stated_us);

        let merged = match own {
            Some(mut own) => {
                // A later replica of this epoch must still replace the result.
                let version = own.version();
                own.merge(others);
                own.with_version(version)
            }
            None => {
                others.is_behind |= stamp != self.stamp;
                others
            }
        };
        self.summary = Some(EncodedSummary::of(&merged));
        has_later_fields
    }
}
