//! The symbols of a shard, and how a record changes them. Start with [`Aggregator::apply_to`].
//!
//! Only this code assigns stamps. It is pure: the caller passes the time and publishes the results.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use slab::Slab;
use smallvec::SmallVec;
use tickwire_pubsub::{DenseMap, Epoch, EpochTag, NodeId, places_of, preload};
use tickwire_quotes::{RecordKind, RecordOrigin};

pub use self::summaries::SymbolSummary;
pub(crate) use self::{budget::SymbolBudget, days::RefusedPrice};
use tickwire_bars::HistoryShare;

use self::{
    liveness::StatusContext,
    sweep::Sweeps,
    symbol::{Changes, SymbolState},
};
use crate::{
    MarketConfig, Moment, OutOfOrder, Quote, Rejection, Symbol, TradesConfig,
    dedupe::{IdOutcome, RecentIds},
    ownership::Directory,
    publication::Publications,
    summary::DayRules,
    trades::Ledgers,
    value::Value,
};

mod attraction;
pub(crate) mod books;
mod budget;
mod checkpoints;
pub(crate) mod commits;
mod computed;
mod days;
pub(crate) mod folding;
mod forgotten;
mod forks;
mod halts;
mod handover;
mod liveness;
mod notices;
mod opening;
mod originals;
mod ownership;
mod partitions;
mod punctuality;
mod reading;
pub(crate) mod recovery;
mod rivals;
mod saved;
mod stream;
mod summaries;
pub(crate) mod surveys;
mod sweep;
mod symbol;
mod ticks;
mod trades;
mod withheld;

/// The result for a quote that was not rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Applied {
    /// The quote got a stamp. The slot belongs to its symbol.
    Stamped(Slot),
    /// The same for a computed quote that does not count in bars.
    StampedWithoutBar(Slot),
    /// A trade was accepted. It gets no stamp of its own.
    Traded(Slot),
    /// A book record was accepted. It does not change the ticker.
    Booked(Slot),
    /// A notice, a halt, a resumption, a record of named fields or a checkpoint was handled. Taps get no update.
    Noted,
    /// The record was accepted before, or is a computed one without a new value.
    Duplicate,
    /// Another node owns the symbol.
    Remote(NodeId),
}

/// The index of a symbol in its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot(u32);

/// The symbols of a shard.
#[derive(Debug)]
pub(crate) struct Aggregator {
    config: Arc<MarketConfig>,
    budget: Arc<SymbolBudget>,
    /// The epoch of new symbols. A join of a symbol that was never quoted gets this epoch, so such a symbol needs no
    /// state.
    epoch: Epoch,
    tag: EpochTag,
    opened: Moment,
    /// Whether the shard had another epoch before. Clients that joined a symbol before its first quote may have been
    /// given that epoch.
    reopened: bool,
    index: DenseMap<Symbol, u32>,
    /// The same index in the order of the names. With it, a page of the list costs as much as the page holds, not as
    /// much as the shard holds. Any client may request pages.
    names: BTreeMap<Symbol, u32>,
    symbols: Slab<SymbolState>,
    serials: u32,
    ids: RecentIds,
    trades: Ledgers,
    /// The symbols with trades in the current batch. Empty while the shard is not locked.
    traded: Vec<trades::BatchTrades>,
    commits: commits::Commits,
    recovery: recovery::Recovery,
    ring_bytes: usize,
    ring_bytes_max: usize,
    /// The symbol that gives up its oldest update next, if the rings together take too much memory.
    eviction_cursor: usize,
    /// The owners and replicas of symbols of other nodes. `None` without a cluster.
    directory: Option<Directory>,
    /// Symbols that this shard came to own since the last call of [`take_new_claims`](Self::take_new_claims).
    new_claims: Vec<Symbol>,
    /// Symbols whose newest values still have to be sent to their replica nodes.
    replicas_due: Vec<Symbol>,
    changes: Changes,
    sweeps: Sweeps,
    rules: Arc<DayRules>,
    /// The price for the bars, if the last quote had no mid price.
    single_price: Option<tickwire_bars::SinglePrice>,
    /// Empty while the shard is not locked.
    refused_prices: Vec<RefusedPrice>,
    /// Symbols that another node should own.
    misplaced: Vec<Symbol>,
    /// The symbols whose epochs are withheld.
    withheld: BTreeSet<Symbol>,
    /// Symbols that were found in two partitions, and are not reported yet.
    interleaved: Vec<Symbol>,
    /// `false` if no symbol is here because its quotes arrive here.
    may_have_attracted: bool,
    /// Whether the last record with a trading status has set it, so that the status belongs in the tick log.
    has_applied_status: bool,
    /// The same for the last notice.
    has_applied_notice: bool,
    /// The delay that this shard has found for the last record, so that a delayed copy gets it too.
    measured_delay: Duration,
    /// `None` without `market.delay`.
    copying: Option<Box<originals::Copying>>,
    /// A quote of this symbol crashes the shard when the symbol is half updated.
    #[cfg(test)]
    pub(crate) crash_on: Option<Symbol>,
}

impl Aggregator {
    /// Creates an empty shard. `directory` is `None` if the node does not belong to a cluster.
    pub(crate) fn new(
        config: Arc<MarketConfig>,
        budget: Arc<SymbolBudget>,
        epoch: Epoch,
        directory: Option<Directory>,
        now: Moment,
    ) -> Self {
        let ids = RecentIds::new(config.ids_max.div_ceil(config.shards.max(1)), config.ids_age);
        let mut aggregator = Self {
            config,
            changes: Changes::new(Arc::clone(&budget)),
            budget,
            epoch,
            tag: epoch.tag(),
            opened: now,
            reopened: false,
            index: DenseMap::default(),
            names: BTreeMap::new(),
            symbols: Slab::new(),
            serials: 0,
            ids,
            trades: Ledgers::default(),
            traded: Vec::new(),
            commits: commits::Commits::default(),
            recovery: recovery::Recovery::default(),
            ring_bytes: 0,
            ring_bytes_max: 0,
            eviction_cursor: 0,
            directory,
            new_claims: Vec::new(),
            replicas_due: Vec::new(),
            sweeps: Sweeps::default(),
            rules: Arc::default(),
            single_price: None,
            refused_prices: Vec::new(),
            misplaced: Vec::new(),
            withheld: BTreeSet::new(),
            interleaved: Vec::new(),
            may_have_attracted: false,
            has_applied_status: false,
            has_applied_notice: false,
            measured_delay: Duration::ZERO,
            copying: None,
            #[cfg(test)]
            crash_on: None,
        };
        aggregator.remember_trades(TradesConfig::default());
        aggregator.keep_history(HistoryShare::ALL, usize::MAX);
        aggregator
    }

    /// Sets the share of the updates and trades that this shard keeps.
    pub(crate) fn keep_history(&mut self, share: HistoryShare, trade_bytes: usize) {
        self.trades.set_share(share, trade_bytes / self.config.shards.max(1));
        self.ring_bytes_max = share.of_bytes(self.config.ring_bytes / self.config.shards.max(1));
        self.enforce_ring_limit();
    }

    /// The slot of each symbol that this shard has. The slots are valid until a symbol is removed.
    pub(crate) fn find_all<'s>(&self, symbols: impl Iterator<Item = &'s Symbol> + Clone) -> SmallVec<Option<Slot>, 8> {
        let places = places_of(&self.index, symbols.clone(), |&slot| {
            let SymbolState { value, stream, liveness, ownership, .. } = &self.symbols[slot as usize];
            (
                value.is_known,
                value.ts.is_some(),
                ownership.withheld.is_some(),
                stream.stamp().seq,
                stream.topic().len(),
                liveness.accepted().unix_us,
                liveness.is_live(),
                stream.ring().bytes(),
            )
        });
        let slots: SmallVec<Option<Slot>, 8> = places.iter().map(|place| Some(Slot(self.index[(*place)?]))).collect();
        slots.iter().flatten().for_each(|slot: &Slot| self.symbols[slot.0 as usize].stream.ring().load_next());
        if let Some(directory) = &self.directory {
            directory.preload_claims(symbols.zip(&slots).filter(|(_, slot)| slot.is_none()).map(|(symbol, _)| symbol));
        }
        slots
    }

    /// Brings what the replicas of own symbols contain into the processor's cache.
    fn preload_values(&self, symbols: &[Symbol]) {
        preload(&self.index, symbols.iter(), |&slot| {
            let SymbolState { symbol, value, stream, liveness, replica_due, .. } = &self.symbols[slot as usize];
            (symbol.as_str().len(), *value, stream.stamp().seq, liveness.accepted().unix_us, replica_due.is_queued())
        });
    }

    #[cfg(test)]
    pub(crate) fn apply(
        &mut self,
        quote: &Quote,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        self.apply_to(None, quote, now, out)
    }

    /// Applies a record, and adds the messages to publish to `out`. `found` is the slot of its symbol, if known.
    pub(crate) fn apply_to(
        &mut self,
        found: Option<Slot>,
        record: &Quote,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        use RecordOrigin::{Client, Copy, CustomCode, Partition};

        self.check_clock(record, now)?;
        let slot = match found.map(|slot| slot.0).or_else(|| self.index.get(record.symbol()).copied()) {
            Some(slot) => slot,
            None => match self.owner_of(record.symbol()) {
                Ok(Some(owner)) => return Ok(Applied::Remote(owner)),
                // A notice opens no symbol, and is never rejected.
                _ if record.notice().is_some() => return Ok(Applied::Noted),
                Ok(None) => self.open(record.symbol(), now, out)?,
                Err(rejection) => return Err(rejection),
            },
        };

        if let Some(delay) = self.measure_delay(slot, record, now) {
            return self.apply_late(slot, record, delay, now, out);
        }

        let applied = match (record.kind(), record.origin()) {
            (RecordKind::Quote, Client | CustomCode)
                if self.is_repeated(slot, record) && !self.is_news(slot, record) =>
            {
                Applied::Duplicate
            }
            (RecordKind::Quote, Copy) if self.is_repeated(slot, record) => Applied::Duplicate,
            (RecordKind::Quote, Client | CustomCode | Copy) => self.apply_new(slot, record, now, out)?,
            (RecordKind::Quote, Partition) if self.has_accepted_id(slot, record) => Applied::Duplicate,
            (RecordKind::Quote, Partition) => self.apply_from_partition(slot, record, now, out)?,
            (RecordKind::Computed(terms), _) => self.apply_computed(slot, record, *terms, now, out),
            (RecordKind::Trade(terms), Client | CustomCode | Copy) => {
                self.apply_trade(slot, record, terms, now, out)?
            }
            (RecordKind::Trade(terms), Partition) => {
                self.admit_partition_trade(slot)?;
                self.apply_trade(slot, record, terms, now, out)?
            }
            (RecordKind::Book(book), _) => self.apply_book(slot, record, book, now)?,
            (RecordKind::Notice(notice), _) => self.apply_notice(slot, record, *notice, now, out),
            (RecordKind::Status(status), _) => self.apply_status(slot, record, status, now, out)?,
            (RecordKind::Fields(fields), _) => return self.apply_fields(slot, record, fields, now),
            (RecordKind::Checkpoint(state), _) => return self.apply_checkpoint(slot, record, state, now, out),
        };

        if let Some(fields) = record.named_fields()
            && applied != Applied::Duplicate
        {
            // The prices of a late trade count, although newer values have replaced its fields.
            let _ = self.take_fields(slot, record, fields, now);
        }
        if let Some(status) = record.trading_status()
            && !record.is_only_status()
        {
            self.has_applied_status =
                applied != Applied::Duplicate && self.apply_attached_status(slot, record, status, now, out);
        }
        Ok(applied)
    }

    /// Refuses a record whose time is too far in the future.
    #[inline(always)]
    fn check_clock(&self, record: &Quote, now: Moment) -> Result<(), Rejection> {
        let ahead_max = || i64::try_from(self.config.ts_ahead_max.as_micros()).unwrap_or(i64::MAX);
        match record.ts() {
            Some(ts) if ts > now.unix_us && ts - now.unix_us > ahead_max() && record.notice().is_none() => {
                let problem = "is too far ahead of the node's clock (market.ts_ahead_max)";
                Err(Rejection::ts(problem, ts.to_string().as_bytes()))
            }
            _ => Ok(()),
        }
    }

    /// Whether the `id` or the `pseq` of a record has been used.
    #[inline(always)]
    fn is_repeated(&self, slot: u32, record: &Quote) -> bool {
        self.has_accepted_id(slot, record) || self.has_accepted_number(slot, record)
    }

    /// Whether a quote is later than all accepted ones, and differs from the value. No retry is, so its publisher has
    /// begun to count again.
    #[cold]
    fn is_news(&self, slot: u32, quote: &Quote) -> bool {
        let value = &self.symbols[slot as usize].value;
        let next = value.with(quote);
        value.ts.is_some() && quote.ts() > value.ts && (next.sides, next.last) != (value.sides, value.last)
    }

    /// Whether a recent record of the symbol had the same `id`.
    #[inline(always)]
    fn has_accepted_id(&self, slot: u32, record: &Quote) -> bool {
        record
            .id()
            .is_some_and(|id| self.ids.contains(self.symbols[slot as usize].publishers.serial, id, IdOutcome::Accepted))
    }

    /// Whether the publisher has sent a quote of the symbol with the same `pseq`, or a higher one.
    #[inline(always)]
    fn has_accepted_number(&self, slot: u32, record: &Quote) -> bool {
        record.mark().is_some_and(|mark| self.symbols[slot as usize].publishers.marks.covers(mark))
    }

    #[inline(always)]
    fn remember_id(&mut self, slot: u32, record: &Quote, outcome: IdOutcome, now: Moment) {
        if let Some(id) = record.id() {
            self.ids.insert(self.symbols[slot as usize].publishers.serial, id, outcome, now.instant);
        }
    }

    /// Applies a quote that is not a duplicate.
    #[inline(always)]
    fn apply_new(
        &mut self,
        slot: u32,
        quote: &Quote,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        let state = &self.symbols[slot as usize];
        self.check_order(state, quote)?;

        out.cause = quote.trace();
        self.stamp_quote(slot, &state.value.with(quote), quote, now, out);
        self.remember_id(slot, quote, IdOutcome::Accepted, now);
        Ok(Applied::Stamped(Slot(slot)))
    }

    pub(crate) fn out_of_order(&self) -> OutOfOrder {
        self.config.out_of_order
    }

    /// Refuses a quote that is older than the value of its symbol, unless the settings permit it.
    #[inline(always)]
    fn check_order(&self, state: &SymbolState, quote: &Quote) -> Result<(), Rejection> {
        let current = state.event_us();
        match quote.ts() {
            Some(seen) if seen < current && self.refuses_older(state, quote) => {
                Err(Rejection::OutOfOrder { seen, current })
            }
            _ => Ok(()),
        }
    }

    #[cold]
    fn refuses_older(&self, state: &SymbolState, quote: &Quote) -> bool {
        if !state.value.is_known || self.has_only_trades(state) {
            return false;
        }

        match quote.origin() {
            RecordOrigin::Client | RecordOrigin::CustomCode | RecordOrigin::Partition => {
                self.config.out_of_order == OutOfOrder::Reject
            }
            // A tick log repeats quotes in the order in which their original accepted them. Only a log that another one
            // has overtaken is out of order.
            RecordOrigin::Copy => {
                state.publishers.marks.latest_of(RecordOrigin::Copy) != quote.mark().map(|mark| &mark.publisher)
            }
        }
    }

    /// Stamps the value that results from a quote, or from the bid and ask of a trade.
    #[inline(always)]
    fn stamp_quote(&mut self, slot: u32, value: &Value, quote: &Quote, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        let last_before = state.value.last.map(|last| last.price);
        state.liveness.accept_quote(quote, &state.value, now);
        self.stamp(slot, value, Some(quote), now, out);
        self.add_quote_to_day(slot, quote, last_before, now);
    }

    /// Stores a value under the next sequence number, and publishes it with its status. The liveness of the symbol must
    /// have accepted it. `cause` is `None` if the value comes from a batch of trades or from another owner.
    fn stamp(&mut self, slot: u32, value: &Value, cause: Option<&Quote>, now: Moment, out: &mut Publications<'_>) {
        let context = self.status_context(now);
        let state = &mut self.symbols[slot as usize];

        let ring_bytes = state.stream.ring().bytes();
        state.stream.advance(value, state.liveness.accepted().instant, &self.config);
        self.ring_bytes = self.ring_bytes - ring_bytes + state.stream.ring().bytes();
        #[cfg(test)]
        assert!(self.crash_on.as_ref() != Some(&state.symbol), "intended crash");
        state.value = *value;

        // The number of a trade must not make a later quote of its publisher a duplicate.
        if let Some(quote) = cause
            && let Some(mark) = quote.mark()
            && quote.trade().is_none()
        {
            state.publishers.marks.note(mark, quote.origin());
        }
        if self.directory.is_some() {
            state.mark_replica_due(&mut self.replicas_due);
        }
        state.mark_changed(&mut self.changes);

        state.publish_update(&context, out);
        if let Some(quote) = cause
            && state.ownership.withheld.is_some()
        {
            self.note_withheld_quote(slot, quote, now, out);
        }
        self.enforce_ring_limit();
    }

    #[inline(always)]
    fn status_context(&self, now: Moment) -> StatusContext {
        StatusContext { now, stale_after: self.config.stale_after, forming_since_us: self.recovery.forming_since_us() }
    }

    /// Removes the oldest updates, one symbol after the other, until all rings together are within their limit.
    fn enforce_ring_limit(&mut self) {
        while self.ring_bytes > self.ring_bytes_max {
            self.eviction_cursor = (self.eviction_cursor + 1) % self.symbols.capacity();
            if let Some(state) = self.symbols.get_mut(self.eviction_cursor) {
                self.ring_bytes -= state.stream.evict_update();
            }
        }
    }

    fn state(&self, symbol: &Symbol) -> Option<&SymbolState> {
        self.index.get(symbol).map(|&slot| &self.symbols[slot as usize])
    }
}

#[cfg(test)]
mod tests;
