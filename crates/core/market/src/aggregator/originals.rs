//! What a shard does for the [delayed copies](crate::delays) of its symbols: it logs notes and checkpoints, and knows
//! which bars are still changing.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tickwire_bars::{BarPrice, Interval};
use tickwire_faults::mutated;
use tickwire_pubsub::Stamp;
use tickwire_quotes::{DELAY_MIN, InputAge, Notice, Recency, RecordKind};

use super::{Aggregator, SymbolState};
use crate::{
    Moment, Quote, QuoteFields, Symbol, TapTrade, Tick,
    delays::{
        CopyMutation, Delays,
        closed_bars::{Progress, SeriesProgress},
        notes::{note_ticks, preface},
    },
    ownership::{
        Owner, SymbolReplica,
        wire::{encode_stored, micros},
    },
    trades::Booking,
};

/// A day has fewer minutes. Beyond this, all revised bars count as changing.
const CHANGED_MINUTES_MAX: usize = 2_000;

/// The state of a shard in a market with delays. Each set is bounded by the limit of symbols.
#[derive(Debug, Default)]
pub(super) struct Copying {
    pub(super) delays: Delays,
    /// The originals that owe their copies a checkpoint.
    due: BTreeSet<Symbol>,
    /// The copies that may differ from their originals, whose owners do not know it yet.
    disturbed: BTreeSet<Symbol>,
}

/// The minutes of an original that late trades, corrections and cancellations have changed on this node.
#[derive(Debug)]
pub(super) struct ChangedMinutes {
    /// When each was last changed, by its start.
    changed_us: BTreeMap<i64, i64>,
    /// When the last change was accepted that is not listed.
    unlisted_us: Option<i64>,
}

impl Aggregator {
    /// Call it before the first symbol.
    pub(crate) fn set_delays(&mut self, delays: &Delays) {
        self.copying = Some(Box::new(Copying { delays: delays.clone(), ..Copying::default() }));
    }

    fn delay_of(&self, symbol: &Symbol) -> Option<Duration> {
        self.copying.as_ref()?.delays.of_original(symbol.as_str())
    }

    /// Has a checkpoint logged, if this shard owns the symbol and it has a copy.
    pub(crate) fn request_checkpoint(&mut self, original: &Symbol) {
        if self.delay_of(original).is_some()
            && self.index.contains_key(original)
            && let Some(copying) = &mut self.copying
        {
            copying.due.insert(original.clone());
        }
    }

    /// The same for all symbols.
    pub(crate) fn request_all_checkpoints(&mut self) {
        let symbols: Vec<_> = self.names.keys().cloned().collect();
        symbols.iter().for_each(|symbol| self.request_checkpoint(symbol));
    }

    /// Notes that a symbol has come to this node. Its earlier ticks may be lost, or may never have been logged.
    pub(super) fn note_acquired(&mut self, symbol: &Symbol) {
        if !mutated(CopyMutation::NewOwnerLogsNoCheckpoint) {
            self.request_checkpoint(symbol);
        }
    }

    /// Notes that a symbol has changed by anything but a tick. An original and its copy may then differ.
    pub(super) fn note_divergence(&mut self, slot: u32) {
        if self.copying.is_some() {
            self.note_disturbed_copy(slot);
            self.request_checkpoint(&self.symbols[slot as usize].symbol.clone());
        }
    }

    /// The same if the symbol is a copy.
    pub(super) fn note_disturbed_copy(&mut self, slot: u32) {
        let symbol = &self.symbols[slot as usize].symbol;
        if let Some(copying) = self.copying.as_mut().filter(|copying| copying.delays.is_copy(symbol)) {
            copying.disturbed.insert(symbol.clone());
        }
    }

    /// The copies that need a checkpoint, since the last call.
    pub(crate) fn take_disturbed_copies(&mut self) -> BTreeSet<Symbol> {
        self.copying.as_mut().map(|copying| std::mem::take(&mut copying.disturbed)).unwrap_or_default()
    }

    /// The ticks of at most `count` due checkpoints. A symbol whose past is still arriving stays due.
    pub(crate) fn take_checkpoints(&mut self, count: usize, now: Moment) -> Vec<Tick> {
        let Some(mut copying) = self.copying.take() else { return Vec::new() };
        let is_ready = |symbol: &Symbol| {
            let awaits_bars = self.awaits_bars(symbol) && self.budget.due_summaries.contains(symbol);
            self.state(symbol).is_none() || !(awaits_bars || self.is_withheld(symbol))
        };
        let ready: Vec<_> = copying.due.extract_if(.., is_ready).take(count).collect();
        self.copying = Some(copying);

        for symbol in &ready {
            if let Some(&slot) = self.index.get(symbol)
                && self.symbols[slot as usize].day.summary.has_unwatched_trades()
            {
                self.watch_revisions(slot, now);
                self.note_summary_change(slot);
            }
        }

        let mut states: Vec<_> = ready.iter().filter_map(|symbol| self.state(symbol)).collect();
        // The log is read in order, and the checkpoint of a quiet symbol can be due at once.
        states.sort_by_cached_key(|state| self.changed_us(state));
        states.into_iter().filter_map(|state| self.checkpoint(state, now)).flatten().collect()
    }

    /// `None` if the symbol has nothing to show.
    fn checkpoint(&self, state: &SymbolState, now: Moment) -> Option<Vec<Tick>> {
        let changed_us = self.changed_us(state)?.min(now.unix_us);
        let mut replica = SymbolReplica { marks: Default::default(), ..state.replica() };
        replica.value.ts = replica.value.ts.map(|ts| tickwire_timing::event_us(ts, replica.accepted.unix_us));

        let fields = QuoteFields { ts: Some(changed_us.max(1)), ..QuoteFields::new(state.symbol.clone()) };
        let record = Quote::new_checkpoint(fields, &encode_stored(&replica, now)).ok()?;
        let trades_seq = self.trades.get(&state.symbol).map_or(0, |ledger| ledger.seq());
        Some(note_ticks(&record, state.stream.stamp(), trades_seq, now.unix_us))
    }

    /// When the newest record was accepted that has left a trace in the state of a symbol.
    fn changed_us(&self, state: &SymbolState) -> Option<i64> {
        let of_value = state.value.is_known.then_some(state.liveness.accepted().unix_us);
        if mutated(CopyMutation::CheckpointOldByItsValue) {
            return of_value;
        }

        let of_trades = self.trades.get(&state.symbol).and_then(|ledger| ledger.newest_accepted_us());
        let of_halt = state.liveness.caveats().trading.as_ref().map(|trading| trading.version);
        of_value.max(of_trades).max(of_halt).max(state.day.summary.changed_us())
    }

    /// Adds the note that precedes a tick of a record, if the record was late or follows a gap.
    #[inline]
    pub(super) fn add_preface(&self, record: &Quote, now: Moment, ticks: &mut Vec<Tick>) {
        if self.copying.is_none() {
            return;
        }

        let mut recency = recency_of(record);
        recency.delay = recency.delay.max(self.measured_delay);
        let follows_gap = record.trade().is_some_and(|terms| terms.follows_gap);
        if (follows_gap || recency != Recency::default()) && self.delay_of(record.symbol()).is_some() {
            ticks.push(preface(record, recency, follows_gap, now.unix_us));
        }
    }

    /// Adds the note for a notice that has had an effect, or for news about the inputs of a computed value.
    #[cold]
    pub(super) fn add_notice(&self, record: &Quote, now: Moment, ticks: &mut Vec<Tick>) {
        let Some(state) = self.delay_of(record.symbol()).and_then(|_| self.state(record.symbol())) else { return };
        let notice = match record.kind() {
            RecordKind::Notice(notice) if self.has_applied_notice => *notice,
            RecordKind::Computed(_) => Notice::Confirmed { bid: state.value.sides.bid, ask: state.value.sides.ask },
            _ => return,
        };

        // Only a refusal marks bars. The times of the others have had their effect here.
        let ts = if matches!(notice, Notice::Refused { .. }) { record.ts() } else { None };
        let mut repeated = Quote::new_notice(record.symbol().clone(), ts, notice);
        repeated.set_recency(recency_of(record));
        ticks.extend(note_ticks(&repeated, Stamp::default(), 0, now.unix_us));
    }

    /// Notes the minutes that a booking changes behind the newest trade. Call it before the summary gets the booking.
    #[inline(never)]
    pub(super) fn note_changed_minutes(&mut self, slot: u32, booking: &Booking, newest_ts: Option<i64>, now: Moment) {
        let Booking { change, auction, .. } = booking;
        if self.symbols[slot as usize].day.summary.revised_us().is_none() {
            self.watch_revisions(slot, now);
        }

        // An auction can count in an earlier bar than its time.
        let day = &mut self.symbols[slot as usize].day;
        let mut place = |trade: Option<TapTrade>, auction| day.session.time_of(trade?.ts, auction);
        let added = place(change.added, auction.added);
        let removed = place(change.removed, auction.removed);

        let second = |ts: i64| ts.div_euclid(Interval::Second.micros());
        let newest_ts = newest_ts.max(day.summary.newest_ts(BarPrice::Trade));
        let is_late = added.is_some_and(|ts| Some(second(ts)) < newest_ts.map(second));
        if !is_late && change.removed.is_none() {
            return;
        }
        let Some(delay) = self.delay_of(&self.symbols[slot as usize].symbol) else {
            return self.forget_unwatched_revisions(slot);
        };

        let day = &mut self.symbols[slot as usize].day;
        let unlisted_us = day.summary.revised_us();
        day.summary.set_revised(Some(now.unix_us));
        let minutes =
            day.changed.get_or_insert_with(|| Box::new(ChangedMinutes { changed_us: BTreeMap::new(), unlisted_us }));
        for ts in added.into_iter().chain(removed) {
            minutes.note(ts - ts.rem_euclid(Interval::Minute.micros()), delay, now.unix_us);
        }
    }

    /// Begins to note the revisions of an original. If it has a past, nobody has noted them there, so the last one can
    /// have come just now.
    fn watch_revisions(&mut self, slot: u32, now: Moment) {
        if self.delay_of(&self.symbols[slot as usize].symbol).is_some() {
            let state = &mut self.symbols[slot as usize];
            let has_past = state.day.summary.has_trades() || state.ownership.may_lack_past;
            state.day.summary.set_revised(Some(if has_past { now.unix_us } else { i64::MIN }));
        }
    }

    /// Without a delay, later revisions are not noted, so the time of the last noted one would mislead.
    #[inline]
    pub(super) fn forget_unwatched_revisions(&mut self, slot: u32) {
        let state = &self.symbols[slot as usize];
        if state.day.summary.revised_us().is_some() && self.delay_of(&state.symbol).is_none() {
            let day = &mut self.symbols[slot as usize].day;
            day.summary.set_revised(None);
            day.changed = None;
        }
    }

    /// `None` if another node owns the symbol, or its state may still arrive. `shown_us` is the time one delay ago.
    pub(crate) fn progress(&self, symbol: &Symbol, shown_us: i64) -> Option<Progress> {
        let Some(state) = self.state(symbol) else {
            let quiet = SeriesProgress { is_quiet: true, ..SeriesProgress::default() };
            let has_replica = self.directory.as_ref().is_some_and(|it| it.replica_of(symbol).is_some());
            let is_unknown = self.owner(symbol) == Owner::This && !self.is_withheld(symbol) && !has_replica;
            return is_unknown.then(|| Progress { mid: quiet, traded: quiet, changed_minutes: Vec::new() });
        };

        let summary = &state.day.summary;
        let is_recent = |time_us: Option<i64>| time_us > Some(shown_us);
        let has_recent_value = is_recent(Some(state.liveness.accepted().unix_us));
        // A day that release 0.6.0 has saved has no times, and a symbol that is withheld may get a later one.
        let is_quiet = |series| match summary.accepted_us_of(series).filter(|time_us| *time_us > i64::MIN) {
            _ if self.is_withheld(symbol) => false,
            Some(time_us) if !summary.awaits_bars() => time_us <= shown_us,
            _ => !has_recent_value,
        };
        let series = |series, has_unlisted_changes| SeriesProgress {
            newest_ts: summary.newest_ts(series),
            is_quiet: is_quiet(series),
            has_unlisted_changes,
            day: summary.range_of(series),
        };

        let changed = state.day.changed.as_deref();
        let minutes = changed.into_iter().flat_map(|changed| &changed.changed_us);
        let unlisted_us = changed.map_or(summary.revised_us(), |it| it.unlisted_us);
        Some(Progress {
            mid: series(BarPrice::Mid, has_recent_value),
            traded: series(BarPrice::Trade, is_recent(unlisted_us) || summary.has_unwatched_trades()),
            changed_minutes: minutes.filter(|(_, time_us)| **time_us > shown_us).map(|(start, _)| *start).collect(),
        })
    }
}

impl ChangedMinutes {
    fn note(&mut self, start: i64, delay: Duration, now_us: i64) {
        if self.changed_us.insert(start, now_us).is_some() {
            return;
        }

        let shown_us = now_us.saturating_sub_unsigned(micros(delay));
        let forgotten = self.changed_us.extract_if(.., |_, changed_us| *changed_us <= shown_us);
        self.unlisted_us = self.unlisted_us.max(forgotten.map(|(_, changed_us)| changed_us).max());
        if self.changed_us.len() > CHANGED_MINUTES_MAX {
            self.changed_us.clear();
            self.unlisted_us = Some(now_us);
        }
    }
}

/// How far a record is behind its market. A computed one is as old as its inputs.
#[inline]
fn recency_of(record: &Quote) -> Recency {
    let RecordKind::Computed(terms) = record.kind() else { return record.recency() };
    let InputAge { age, is_stale } = terms.inputs;
    let delay = age + record.recency().delay;
    Recency { delay: if delay < DELAY_MIN { Duration::ZERO } else { delay }, is_stale }
}
