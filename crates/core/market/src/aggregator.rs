//! The state of a shard's symbols. Only this code assigns stamps. It is pure: the caller passes the time and publishes the results.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use slab::Slab;
use smallvec::SmallVec;
use tickwire_pubsub::{
    Epoch, EpochTag, NodeId, Role, Stamp, Topic,
    unstable::{DenseMap, Recipients, places_of, preload},
};
use tickwire_quotes::unstable::{BookBudget, book_of, notice_of, status_of};

use crate::{
    JoinSnapshot, Latest, MarketConfig, Moment, OutOfOrder, PublisherMark, Quote, Rejection, Resume, Sides, Since,
    State, Status, Symbol, TapUpdate, TradesConfig,
    acquired::{AcquiredSymbols, ReadAt},
    books::owned::OwnedBook,
    computed::ComputedTerms,
    dedupe::{PublisherMarks, RecentIds},
    delays::is_of_copy,
    halt::{FullSnapshot, WithHalt, status_json},
    history_share::HistoryShare,
    ownership::{Arrivals, Directory, Owner, SymbolReplica, Withheld},
    partitions::is_of_partition,
    publication::Publications,
    snapshot::Resumption,
    trades::Ledgers,
    update_ring::Ring,
    value::{Value, with_n},
};

mod attraction;
pub(crate) mod books;
mod computed;
mod forgotten;
mod halts;
mod heirs;
mod ownership;
mod partitions;
mod recency;
mod recovery;
mod saved;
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
    /// A notice, a halt or a resumption was handled. It changes at most the status.
    Noted,
    /// The quote was accepted before and changed nothing.
    Duplicate,
    /// Another node owns the symbol.
    Remote(NodeId),
}

/// The index of a symbol in its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot(u32);

/// The number of symbols that all shards together may still add, and the memory for their books.
#[derive(Debug)]
pub(crate) struct SymbolBudget {
    limit: usize,
    taken: AtomicUsize,
    /// While it is set, the node only takes symbols that the cluster has already.
    pub(crate) is_memory_full: AtomicBool,
    pub(crate) books: Arc<BookBudget>,
    pub(crate) acquired: AcquiredSymbols,
}

impl SymbolBudget {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            taken: AtomicUsize::new(0),
            is_memory_full: AtomicBool::new(false),
            books: Arc::default(),
            acquired: AcquiredSymbols::default(),
        }
    }

    fn take(&self) -> Result<(), Rejection> {
        let more = |taken: usize| (taken < self.limit).then_some(taken + 1);
        match self.taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more) {
            Ok(_) => Ok(()),
            Err(_) => Err(Rejection::TooManySymbols { limit: self.limit }),
        }
    }

    fn give_back(&self) {
        self.taken.fetch_sub(1, Ordering::Relaxed);
    }

    /// The number of symbols that exist.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }
}

fn memory_full() -> Rejection {
    let message = "the memory of the node is nearly full, so it takes no new symbols; give it more, or add nodes";
    Rejection::Remote { code: "memory_full".to_owned(), message: message.to_owned(), retryable: false }
}

/// How much older than the acceptance of a value without `ts` the next quote can be.
const UNTIMED_US: i64 = 60_000_000;

#[derive(Debug)]
struct SymbolState {
    symbol: Symbol,
    topic: Topic,
    recipients: Recipients,
    value: Value,
    /// The JSON of the current value, encoded for the first join and reused for the next ones.
    payload: OnceCell<Bytes>,
    stamp: Stamp,
    tag: EpochTag,
    /// How often the epoch was handed over from one owner to the next.
    handovers: u32,
    /// The stamp of the newest value that was taken over from another epoch.
    inherited: Stamp,
    /// Identifies the symbol among the remembered quote ids. Serials are never reused.
    serial: u32,
    /// Whether the newest value still has to be sent to the replica nodes.
    replica_due: bool,
    /// Whether the newest value still has to be saved.
    is_unsaved: bool,
    /// Whether taps must be told that earlier updates were stamped by another node or in another epoch.
    resumes: bool,
    /// Whether an earlier owner may have accepted trades that no replica and no loaded value shows.
    may_lack_past: bool,
    ring: Ring,
    marks: PublisherMarks,
    /// Whether a trade from a partition has arrived here. Trades leave no marks.
    has_partition_trades: bool,
    /// Whether the symbol was found in two partitions.
    is_interleaved: bool,
    /// Counts down after a handover, until the status is published again.
    sweeps_until_repeat: u8,
    /// Whether the last status ended a halt and repeated the value. A plain status must replace it with the next update, because conflation could
    /// otherwise deliver the repeated value after the newer one.
    has_just_resumed: bool,
    /// When the value was accepted, or confirmed by its source.
    accepted: Moment,
    /// When bid and ask were accepted, if later updates have changed only the last price.
    sides_us: Option<i64>,
    /// The `ts` of the quote that has caused the newest update here. The times of the value can be from earlier records.
    quote_ts: Option<i64>,
    status: Status,
    arrivals: Arrivals,
    /// The node that gets the symbol next, because its quotes arrive there.
    promised_to: Option<Box<NodeId>>,
    /// Set while clients must not see this epoch yet.
    withheld: Option<Box<Withheld>>,
    book: Option<Box<OwnedBook>>,
}

impl SymbolState {
    /// The time of the current value, with which the `ts` of new quotes is compared.
    fn event_us(&self) -> i64 {
        let accepted = self.accepted.unix_us;
        // A publisher whose clock is ahead must not keep out the quotes of the others. Nor must one that sends no `ts` and is a little faster.
        self.value.ts.map_or(accepted.saturating_sub(UNTIMED_US), |ts| ts.min(accepted))
    }

    /// When bid and ask or the inputs of a computed value were accepted, if that was too long ago. Later updates must not keep them live.
    fn old_part_us(&self, now: Moment, stale_after: Duration) -> Option<i64> {
        let sides_us = self.sides_us.filter(|sides_us| {
            let age = Duration::from_micros(now.unix_us.saturating_sub(*sides_us).try_into().unwrap_or(0));
            age >= stale_after && self.value.sides != Sides::default()
        });
        sides_us.or_else(|| self.stale_inputs_us(now, stale_after))
    }

    /// The status that follows from the age of the value.
    fn status_at(&self, now: Moment, stale_after: Duration) -> Status {
        let old_part_us = self.old_part_us(now, stale_after);
        let is_recent = self.value.is_known && now.since(self.accepted) < stale_after;
        if is_recent && old_part_us.is_none() && !self.is_backlog(now, stale_after) {
            Status { state: State::Ok, since_us: now.unix_us }
        } else {
            Status { state: State::Stale, since_us: old_part_us.unwrap_or(self.accepted.unix_us) }
        }
    }

    fn set_state(&mut self, state: State, since_us: i64, out: &mut Publications<'_>) {
        self.status = Status { state, since_us };
        self.publish_status(out);
    }

    fn publish_status(&self, out: &mut Publications<'_>) {
        self.publish_status_with(self.marks.halt().is_some(), out);
    }

    fn publish_status_with(&self, repeats_value: bool, out: &mut Publications<'_>) {
        if self.withheld.is_none() {
            out.push(&self.topic, Role::Status, self.stamp, || {
                let quote = repeats_value.then(|| self.payload()).flatten();
                status_json(self.status, quote.as_deref(), self.marks.halt().map(Arc::as_ref))
            });
        }
    }

    /// Publishes the snapshot with which clients begin the current epoch, unless it is withheld.
    fn publish_snapshot(&self, now: Moment, out: &mut Publications<'_>) {
        if self.withheld.is_none() {
            out.push(&self.topic, Role::Snapshot, self.stamp, || self.snapshot(now).to_json());
        }
    }

    /// Replaces the epoch and keeps the value. The book is dropped, because it may be half updated, or another node may have got its deltas.
    fn enter_epoch(&mut self, epoch: Epoch) {
        if self.stamp.seq > 0 {
            self.inherited = self.stamp;
        }
        self.stamp = Stamp { epoch, seq: 0 };
        self.tag = epoch.tag();
        self.handovers = 0;
        self.book = None;
        self.ring = Ring::default();
        self.payload.take();
    }

    /// Adds the symbol to those whose newest values still have to be saved.
    fn mark_unsaved(&mut self, unsaved: &mut Option<Vec<Symbol>>) {
        if let Some(unsaved) = unsaved
            && !std::mem::replace(&mut self.is_unsaved, true)
        {
            unsaved.push(self.symbol.clone());
        }
    }

    /// Adds the symbol to those whose replicas must be sent, once.
    #[inline(always)]
    fn mark_replica_due(&mut self, due: &mut Vec<Symbol>) {
        if !self.replica_due {
            self.replica_due = true;
            due.push(self.symbol.clone());
        }
    }

    /// The JSON of an update in the current epoch.
    fn update_json(&self, seq: u64, value: &Value) -> Bytes {
        value.to_json(&self.symbol, seq, &self.tag)
    }

    /// The JSON of the current value. `None` until the first quote is accepted.
    fn payload(&self) -> Option<Bytes> {
        let known = self.value.is_known;
        known.then(|| self.payload.get_or_init(|| self.update_json(self.stamp.seq, &self.value)).clone())
    }

    fn snapshot(&self, now: Moment) -> FullSnapshot {
        let inner = JoinSnapshot {
            quote: self.payload(),
            epoch: self.tag,
            seq: self.stamp.seq,
            floor: Some(self.stamp),
            resume: Resume::NotAsked,
            missed: Vec::new(),
            status: self.status,
            age: self.value.is_known.then(|| self.age(now)),
        };
        WithHalt { inner, halt: self.marks.halt().cloned() }
    }

    /// The updates after `since`, if all of them are still in the ring.
    fn missed(&self, Resumption { since, merge_missed }: &Resumption, resume_max: usize) -> Result<Vec<Bytes>, Resume> {
        if since.epoch() != self.tag.as_str() {
            return Err(Resume::OtherEpoch);
        }
        let missed = self.stamp.seq.checked_sub(since.seq()).ok_or(Resume::Ahead)?;
        if missed > resume_max as u64 {
            return Err(Resume::TooMany);
        }
        let kept = self.ring.after(since.seq()).ok_or(Resume::RingExceeded)?;
        if *merge_missed && missed > 0 {
            return Ok(self.payload().iter().map(|newest| with_n(newest, missed)).collect());
        }
        Ok(kept.map(|(seq, value)| self.update_json(seq, value)).collect())
    }
}

/// The symbols of a shard.
#[derive(Debug)]
pub(crate) struct Aggregator {
    config: Arc<MarketConfig>,
    budget: Arc<SymbolBudget>,
    /// The epoch of new symbols. A join of a symbol that was never quoted gets this epoch, so such a symbol needs no state.
    epoch: Epoch,
    tag: EpochTag,
    opened: Moment,
    /// Whether the shard had another epoch before. Clients that joined a symbol before its first quote may have been given that epoch.
    reopened: bool,
    index: DenseMap<Symbol, u32>,
    /// The same index in the order of the names. With it, a page of the list costs as much as the page holds, not as much as the shard
    /// holds. Any client may request pages.
    names: BTreeMap<Symbol, u32>,
    symbols: Slab<SymbolState>,
    serials: u32,
    ids: RecentIds,
    trades: Ledgers,
    /// The symbols with trades in the current batch. Empty while the shard is not locked.
    traded: Vec<trades::BatchTrades>,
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
    /// Symbols whose newest values still have to be saved. `None` if nothing is saved.
    unsaved: Option<Vec<Symbol>>,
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
            recovery: recovery::Recovery::default(),
            ring_bytes: 0,
            ring_bytes_max: 0,
            eviction_cursor: 0,
            directory,
            new_claims: Vec::new(),
            replicas_due: Vec::new(),
            unsaved: None,
            misplaced: Vec::new(),
            withheld: BTreeSet::new(),
            interleaved: Vec::new(),
            may_have_attracted: false,
            has_applied_status: false,
            #[cfg(test)]
            crash_on: None,
        };
        aggregator.remember_trades(TradesConfig::default());
        aggregator.keep_history(HistoryShare::ALL);
        aggregator
    }

    /// Sets the share of the updates and trades that this shard keeps.
    pub(crate) fn keep_history(&mut self, share: HistoryShare) {
        self.trades.set_share(share);
        self.ring_bytes_max = share.of_bytes(self.config.ring_bytes / self.config.shards.max(1));
        self.enforce_ring_limit();
    }

    /// The slot of each symbol that this shard has. The slots are valid until a symbol is removed.
    pub(crate) fn find_all<'s>(
        &self,
        symbols: impl Iterator<Item = &'s Symbol> + Clone,
    ) -> SmallVec<[Option<Slot>; 8]> {
        let places = places_of(&self.index, symbols.clone(), |&slot| {
            let SymbolState { value, stamp, topic, accepted, ring, status, withheld, .. } =
                &self.symbols[slot as usize];
            (
                value.is_known,
                value.ts.is_some(),
                withheld.is_some(),
                stamp.seq,
                topic.len(),
                accepted.unix_us,
                status.state,
                ring.bytes(),
            )
        });
        let slots: SmallVec<[Option<Slot>; 8]> = places.iter().map(|place| Some(Slot(self.index[(*place)?]))).collect();
        slots.iter().flatten().for_each(|slot: &Slot| self.symbols[slot.0 as usize].ring.load_next());
        if let Some(directory) = &self.directory {
            directory.preload_claims(symbols.zip(&slots).filter(|(_, slot)| slot.is_none()).map(|(symbol, _)| symbol));
        }
        slots
    }

    /// Brings what the replicas of own symbols contain into the processor's cache.
    fn preload_values(&self, symbols: &[Symbol]) {
        preload(&self.index, symbols.iter(), |&slot| {
            let SymbolState { symbol, value, stamp, accepted, replica_due, .. } = &self.symbols[slot as usize];
            (symbol.as_str().len(), *value, stamp.seq, accepted.unix_us, *replica_due)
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

    /// Applies a quote: validates it against the current value, stamps it, stores it, and adds the messages to publish to `out`.
    ///
    /// The update is published before the status `ok` that ends staleness. So clients never see an old price marked as live.
    pub(crate) fn apply_to(
        &mut self,
        found: Option<Slot>,
        quote: &Quote,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<Applied, Rejection> {
        if notice_of(quote).is_some() {
            return Ok(self.apply_notice(quote, now, out));
        }
        let ahead_max = i64::try_from(self.config.ts_ahead_max.as_micros()).unwrap_or(i64::MAX);
        if let Some(ts) = quote.ts().filter(|ts| *ts > now.unix_us.saturating_add(ahead_max)) {
            let problem = "is too far ahead of the node's clock (market.ts_ahead_max)";
            return Err(Rejection::ts(problem, ts.to_string().as_bytes()));
        }
        let slot = match found.map(|slot| slot.0).or_else(|| self.index.get(quote.symbol()).copied()) {
            Some(slot) => slot,
            None => match self.owner_of(quote.symbol())? {
                Some(owner) => return Ok(Applied::Remote(owner)),
                None => self.open(quote.symbol(), now, out)?,
            },
        };
        if let Some(status) = status_of(quote) {
            return self.apply_with_status(slot, quote, status, now, out);
        }
        if let Some(terms) = quote.trade() {
            if quote.mark().is_some_and(is_of_partition) {
                self.admit_partition_trade(slot)?;
            }
            return self.apply_trade(slot, quote, terms, now, out);
        }
        if let Some(record) = book_of(quote) {
            return self.apply_book(slot, quote, record, now);
        }
        let state = &self.symbols[slot as usize];
        if let Some(id) = quote.id() {
            if let Some(terms) = quote.mark().and_then(|_| ComputedTerms::read(id)) {
                return Ok(self.apply_computed(slot, quote, terms, now, out));
            }
            if self.ids.contains(state.serial, id) {
                return Ok(Applied::Duplicate);
            }
        }
        match quote.mark() {
            Some(mark) if is_of_partition(mark) => self.apply_from_partition(slot, quote, mark, now, out),
            Some(mark) if state.marks.covers(mark) => Ok(Applied::Duplicate),
            _ => self.apply_new(slot, quote, now, out),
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
        let serial = state.serial;
        self.check_order(state, quote)?;
        let value = state.value.with(quote);
        out.cause = quote.trace();
        self.stamp_live(slot, value, Some(quote), now, out);
        if let Some(id) = quote.id() {
            self.ids.insert(serial, id, now.instant);
        }
        Ok(Applied::Stamped(Slot(slot)))
    }

    pub(crate) fn out_of_order(&self) -> OutOfOrder {
        self.config.out_of_order
    }

    /// Refuses a quote that is older than the value of its symbol, unless the settings permit it.
    #[inline(always)]
    fn check_order(&self, state: &SymbolState, quote: &Quote) -> Result<(), Rejection> {
        let current = state.value.is_known.then(|| state.event_us());
        if let (Some(seen), Some(current)) = (quote.ts(), current)
            && seen < current
            && self.refuses_older(state, quote)
            && !self.has_only_trades(state)
        {
            return Err(Rejection::OutOfOrder { seen, current });
        }
        Ok(())
    }

    /// A tick log repeats quotes in the order in which their original accepted them. Only a log that another one has overtaken is out of order.
    #[cold]
    fn refuses_older(&self, state: &SymbolState, quote: &Quote) -> bool {
        match quote.mark().filter(|mark| is_of_copy(mark)) {
            Some(mark) => state.marks.iter().rfind(|it| is_of_copy(it)).is_none_or(|it| it.publisher != mark.publisher),
            None => self.config.out_of_order == OutOfOrder::Reject,
        }
    }

    /// Stamps a new value from a publisher, and ends the staleness of its symbol. `quote` is `None` if only trades have changed the value.
    #[inline]
    fn stamp_live(&mut self, slot: u32, value: Value, quote: Option<&Quote>, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        let is_withheld = state.withheld.is_some();
        if let Some(quote) = quote.filter(|quote| state.needs_recency_of(quote)) {
            let has_last = quote.last().is_some() && quote.trade().is_none();
            let parts = recency::Parts { has_sides: quote.sides().is_some(), has_last };
            state.take_recency(quote, parts, now, self.config.stale_after, out);
        }
        state.sides_us = match quote.and_then(Quote::sides) {
            Some(_) => None,
            None => state.sides_us.or(Some(state.accepted.unix_us)),
        };
        // The number of a trade must not make a later quote of its publisher a duplicate.
        let mark = quote.filter(|quote| quote.trade().is_none()).and_then(Quote::mark);
        self.stamp(slot, value, mark, now, out);
        self.symbols[slot as usize].quote_ts = quote.and_then(Quote::ts);
        self.set_live(slot, now, out);
        if let Some(quote) = quote.filter(|_| is_withheld) {
            self.note_withheld_quote(slot, quote, now, out);
        }
    }

    /// Stores a value under the next sequence number.
    fn stamp(
        &mut self,
        slot: u32,
        value: Value,
        mark: Option<&PublisherMark>,
        now: Moment,
        out: &mut Publications<'_>,
    ) {
        let state = &mut self.symbols[slot as usize];
        let stamp = Stamp { seq: state.stamp.seq + 1, ..state.stamp };
        let ring_bytes = state.ring.bytes();
        state.ring.push(value, now.instant, self.config.ring);
        state.ring.expire(now.instant, self.config.ring_age);
        self.ring_bytes = self.ring_bytes - ring_bytes + state.ring.bytes();
        #[cfg(test)]
        assert!(self.crash_on.as_ref() != Some(&state.symbol), "intended crash");
        (state.value, state.stamp, state.accepted) = (value, stamp, now);
        state.quote_ts = None;
        state.payload.take();
        if let Some(mark) = mark {
            state.marks.note(mark);
        }
        if self.directory.is_some() {
            state.mark_replica_due(&mut self.replicas_due);
        }
        state.mark_unsaved(&mut self.unsaved);
        if state.withheld.is_none() {
            out.push_update(&state.topic, &mut state.recipients, stamp, |out| {
                value.write_json(out, &state.symbol, stamp.seq, &state.tag);
            });
        }
        self.enforce_ring_limit();
    }

    /// Ends the staleness of a symbol, unless its value is from the backlog of a partition, is late, or has an old bid and ask.
    fn set_live(&mut self, slot: u32, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        if let Some(since_us) = self.recovery.unconfirmed_sides_us(state) {
            state.set_state(State::Stale, since_us, out);
        } else if state.status.state != State::Ok && !state.is_backlog(now, self.config.stale_after) {
            match state.old_part_us(now, self.config.stale_after) {
                // Some readers take each update for live, so the status follows it again.
                Some(since_us) => state.set_state(State::Stale, since_us, out),
                None => state.set_state(State::Ok, now.unix_us, out),
            }
        } else if state.has_just_resumed {
            state.has_just_resumed = false;
            state.publish_status(out);
        }
    }

    /// The other node that owns a symbol. `None`: this shard may open the symbol.
    fn owner_of(&self, symbol: &Symbol) -> Result<Option<NodeId>, Rejection> {
        match self.directory.as_ref().map(|directory| directory.owner_of(symbol)) {
            None | Some(Owner::This) => Ok(None),
            Some(Owner::Other(owner)) => Ok(Some(owner)),
            Some(Owner::Nobody) => Err(Rejection::OwnerUnreachable),
        }
    }

    /// Takes ownership of a symbol without an owner. The new epoch starts from the replica of the last one, if this node has a replica.
    fn open(&mut self, symbol: &Symbol, now: Moment, out: &mut Publications<'_>) -> Result<u32, Rejection> {
        self.open_from(symbol, None, now, out)
    }

    fn open_from(
        &mut self,
        symbol: &Symbol,
        saved: Option<SymbolReplica>,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<u32, Rejection> {
        if !self.config.symbols.take(symbol) {
            return Err(Rejection::UnknownSymbol(symbol.clone()));
        }
        self.budget.take()?;
        let replica = saved.or_else(|| self.directory.as_mut()?.take_replica(symbol));
        let had_owner = self.directory.as_ref().is_some_and(|directory| directory.last_claim(symbol).is_some());
        let is_taken_over = had_owner || replica.is_some();
        if !is_taken_over && self.budget.is_memory_full.load(Ordering::Relaxed) {
            self.budget.give_back();
            return Err(memory_full());
        }
        self.note_lost_owner(symbol, now);
        if had_owner {
            self.budget.acquired.note(symbol, ReadAt::AfterNextSaves);
        }
        let may_lack_past = is_taken_over || self.recovery.is_unloaded() || self.recovery.awaits_folders();
        let epoch = self.directory.as_ref().map_or(self.epoch, |directory| directory.open_epoch(now));
        let mut state = SymbolState {
            symbol: symbol.clone(),
            topic: symbol.ticker_topic(),
            recipients: Recipients::default(),
            value: Value::default(),
            payload: OnceCell::new(),
            stamp: Stamp { epoch, seq: 0 },
            tag: epoch.tag(),
            handovers: 0,
            inherited: Stamp::default(),
            serial: 0,
            replica_due: false,
            is_unsaved: false,
            resumes: may_lack_past,
            may_lack_past,
            ring: Ring::default(),
            marks: PublisherMarks::default(),
            has_partition_trades: false,
            is_interleaved: false,
            sweeps_until_repeat: 0,
            has_just_resumed: false,
            accepted: now,
            sides_us: Some(0),
            quote_ts: None,
            status: Status { state: State::Stale, since_us: self.opened.unix_us },
            arrivals: Arrivals::default(),
            promised_to: None,
            withheld: None,
            book: None,
        };
        if let Some(replica) = replica {
            state.inherit(replica, now, self.config.stale_after);
        }
        let slot = self.insert(state);
        if is_taken_over {
            self.withhold(slot, now);
        }
        // Clients that joined before the first quote were given another epoch.
        if self.reopened || self.directory.is_some() {
            self.symbols[slot as usize].publish_snapshot(now, out);
        }
        Ok(slot)
    }

    /// Adds a symbol to the shard.
    fn insert(&mut self, mut state: SymbolState) -> u32 {
        self.serials = self.serials.wrapping_add(1);
        state.serial = self.serials;
        let symbol = state.symbol.clone();
        let is_new = !state.may_lack_past && !state.value.is_known && state.handovers == 0;
        self.budget.acquired.note(&symbol, if is_new { ReadAt::FirstQuote } else { ReadAt::Now });
        if let Some(directory) = &self.directory {
            self.new_claims.push(symbol.clone());
            self.replicas_due.push(symbol.clone());
            state.replica_due = true;
            if directory.better_owner(&symbol).is_some() {
                self.misplaced.push(symbol.clone());
            }
        }
        state.mark_unsaved(&mut self.unsaved);
        let slot = u32::try_from(self.symbols.insert(state)).expect("the symbol budget fits into 32 bits");
        self.index.insert(symbol.clone(), slot);
        self.names.insert(symbol, slot);
        slot
    }

    /// Removes the oldest updates, one symbol after the other, until all rings together are within their limit.
    fn enforce_ring_limit(&mut self) {
        while self.ring_bytes > self.ring_bytes_max {
            self.eviction_cursor = (self.eviction_cursor + 1) % self.symbols.capacity();
            let Some(SymbolState { ring, .. }) = self.symbols.get_mut(self.eviction_cursor) else { continue };
            let before = ring.bytes();
            ring.pop();
            self.ring_bytes -= before - ring.bytes();
        }
    }

    /// Marks silent symbols stale and removes expired updates and ids.
    pub(crate) fn sweep(&mut self, now: Moment, out: &mut Publications<'_>) {
        let mut ring_bytes = 0;
        for (_, state) in &mut self.symbols {
            state.ring.expire(now.instant, self.config.ring_age);
            ring_bytes += state.ring.bytes();
            let stale_after = self.config.stale_after;
            let is_old = || now.since(state.accepted) >= stale_after || state.is_backlog(now, stale_after);
            if state.status.state == State::Ok
                && let Some(since_us) =
                    state.old_part_us(now, stale_after).or(is_old().then_some(state.accepted.unix_us))
            {
                state.set_state(State::Stale, since_us, out);
            }
            state.repeat_status_after_handover(out);
        }
        self.ring_bytes = ring_bytes;
        self.ids.expire(now.instant);
        if let Some(directory) = &mut self.directory {
            directory.remove_unneeded_replicas(now.instant);
        }
        self.recovery.expire(now);
        self.sweep_trades(now);
    }

    /// Starts a new epoch for all symbols, with their current values. A crash may have left a symbol half updated, so the old epoch gets no
    /// further stamps.
    pub(crate) fn reopen(&mut self, epoch: Epoch, now: Moment, out: &mut Publications<'_>) {
        (self.epoch, self.tag, self.opened, self.reopened) = (epoch, epoch.tag(), now, true);
        self.ring_bytes = 0;
        for (_, state) in &mut self.symbols {
            state.enter_epoch(epoch);
            if self.directory.is_some() {
                self.new_claims.push(state.symbol.clone());
            }
            state.publish_snapshot(now, out);
        }
    }

    /// The snapshot for a joining client: the newest value and, if possible, all updates that the client missed.
    pub(crate) fn snapshot(&self, symbol: &Symbol, resumption: Option<&Resumption>, now: Moment) -> FullSnapshot {
        let Some(state) = self.state(symbol) else { return self.empty_snapshot(resumption.map(|it| &it.since)).into() };
        let mut snapshot = state.snapshot(now);
        if let Some(resumption) = resumption {
            match state.missed(resumption, self.config.resume_max) {
                Ok(missed) => (snapshot.resume, snapshot.missed) = (Resume::Recovered, missed),
                Err(reason) => snapshot.resume = reason,
            }
        }
        snapshot
    }

    /// The snapshot of a symbol that was never quoted. Without a cluster, its first update will start the shard's epoch. In a cluster the
    /// epoch is not known yet, so clients get the lowest possible one.
    fn empty_snapshot(&self, since: Option<&Since>) -> JoinSnapshot {
        let epoch = if self.directory.is_some() { Epoch::default() } else { self.epoch };
        let resume = match since {
            None => Resume::NotAsked,
            Some(since) if since.epoch() != epoch.tag().as_str() => Resume::OtherEpoch,
            Some(since) if since.seq() > 0 => Resume::Ahead,
            Some(_) => Resume::Recovered,
        };
        JoinSnapshot {
            quote: None,
            epoch: epoch.tag(),
            seq: 0,
            floor: Some(Stamp { epoch, seq: 0 }),
            resume,
            missed: Vec::new(),
            status: Status { state: State::Stale, since_us: self.opened.unix_us },
            age: None,
        }
    }

    /// The newest value of a symbol. `None` if it was never quoted.
    pub(crate) fn latest(&self, symbol: &str, now: Moment) -> Option<Latest> {
        let state = &self.symbols[*self.index.get(symbol)? as usize];
        Some(Latest {
            symbol: state.symbol.clone(),
            quote: state.payload()?,
            stamp: state.stamp,
            status: if self.awaits_folders(state) {
                Status { state: State::Stale, ..state.status }
            } else {
                state.status
            },
            age: state.age(now),
        })
    }

    /// The quoted symbols with names after the given one, in order.
    pub(crate) fn quoted_after(&self, after: Option<&str>) -> impl Iterator<Item = &Symbol> {
        let names = self.names.range::<str, _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        names.filter(|(_, slot)| self.symbols[**slot as usize].value.is_known).map(|(symbol, _)| symbol)
    }

    /// The event time of the value of a symbol that this shard owns.
    pub(crate) fn event_us(&self, symbol: &Symbol) -> Option<i64> {
        let SymbolState { value, accepted, .. } = self.state(symbol)?;
        Some(value.ts.max(value.last_ts()).map_or(accepted.unix_us, |ts| ts.min(accepted.unix_us)))
    }

    /// The newest update of a symbol, for taps.
    pub(crate) fn tap_update(&mut self, slot: Slot) -> TapUpdate {
        let state = &mut self.symbols[slot.0 as usize];
        TapUpdate {
            symbol: state.symbol.clone(),
            stamp: state.stamp,
            bid: state.value.sides.bid,
            ask: state.value.sides.ask,
            bid_size: state.value.sides.bid_size,
            ask_size: state.value.sides.ask_size,
            last: state.value.last,
            ts: state.value.ts,
            source: state.value.source,
            accepted_us: state.accepted.unix_us,
            resumes: std::mem::take(&mut state.resumes),
        }
    }

    /// The size of all rings in bytes.
    pub(crate) fn ring_bytes(&self) -> usize {
        self.ring_bytes
    }

    /// One item for each symbol that is not stale: how old its quote was at the acceptance, if it has a time and is from the last second.
    pub(crate) fn live_lags(&self, now: Moment) -> impl Iterator<Item = Option<Duration>> {
        self.symbols.iter().filter(|(_, state)| state.status.state == State::Ok).map(move |(_, state)| {
            let ts = state.quote_ts.filter(|_| !state.marks.iter().any(is_of_copy))?;
            let lag = Duration::from_micros(state.accepted.unix_us.saturating_sub(ts).try_into().unwrap_or(0));
            (now.since(state.accepted) <= Duration::from_secs(1)).then_some(lag)
        })
    }

    fn state(&self, symbol: &Symbol) -> Option<&SymbolState> {
        self.index.get(symbol).map(|&slot| &self.symbols[slot as usize])
    }
}

#[cfg(test)]
mod tests;
