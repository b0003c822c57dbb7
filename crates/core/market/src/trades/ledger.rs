//! The remembered trades of one symbol.

mod restart;

use std::{
    borrow::Cow,
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher as _,
    ops::Range,
};

use hashbrown::{DefaultHashBuilder, HashTable};
use tickwire_faults::mutated;
use tickwire_pubsub::{Epoch, NodeId, Stamp};
use tickwire_quotes::Auction;

use super::{
    Horizon, ReadOrder, TradeMutation, TradePage, TradeQuery, TradeRecord, TradeRun, TradesConfig, page::is_before_all,
    record::ID_REUSE_US, records::Records,
};
use crate::{LastTrade, Quote, Rejection, TapTrade, TradeAction, TradeChange, TradeTerms, tap::ChangedAuction};

/// The most trades with the newest time that a store gets. Any others with this time are refused after a restart.
const TAIL_MAX: u64 = 16;

/// A new owner sends its replica nodes this many trades again. They may not have got the last ones of the former owner.
const RESENT_MAX: u64 = 256;

/// The most earlier trades of a symbol that a new replica node gets. They take about 1 MiB.
const COPIED_MAX: u64 = 20_000;

/// The memory for the place of a record in the index, which can be less than half full.
const INDEX_BYTES: usize = 12;

/// The memory for an entry in one of the trees, with unused capacity.
const TREE_ENTRY_BYTES: usize = 48;

/// The numbers of the records that set prices now, by their [order](TradeRecord::order).
type Priced = BTreeMap<(i64, u64), u64>;

/// The lower half of a record's number. A ledger has far fewer records than that can tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ShortSeq(u32);

impl ShortSeq {
    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "the upper half follows from the first record")]
    fn of(seq: u64) -> Self {
        Self(seq as u32)
    }

    /// The whole number, in a ledger that begins with `first`.
    #[inline]
    fn whole(self, first: u64) -> u64 {
        first + u64::from(self.0.wrapping_sub(Self::of(first).0))
    }
}

/// A period in which this node owns a symbol without interruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tenure {
    pub(crate) epoch: Epoch,
    pub(crate) handovers: u32,
}

/// The trade that gives a symbol its last price.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastPrice {
    pub(crate) trade: LastTrade,
    pub(crate) ts: i64,
    order: (i64, u64),
}

impl LastPrice {
    fn of(record: &TradeRecord) -> Self {
        Self { trade: LastTrade { price: record.price, size: record.size }, ts: record.ts, order: record.order() }
    }
}

/// The effect of a new record.
#[derive(Debug)]
pub(crate) struct Booking {
    pub(crate) change: TradeChange,
    pub(crate) auction: ChangedAuction,
    /// Whether [`Ledger::last_price`] has changed.
    pub(crate) is_last_changed: bool,
}

/// The newest records of a symbol, numbered without gaps. Each trade that was ever accepted is either in the index or behind the horizon, unless it
/// has no id.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// `None` in the copy on a node that does not own the symbol.
    tenure: Option<Tenure>,
    last: Stamp,
    epoch_start: u64,
    /// The position from which this owner has continued.
    inherited: Stamp,
    records: Records,
    /// The number of the last record, if the ledger has begun with the trades that a stopped node has saved.
    restored_seq: Option<u64>,
    /// The number of the newest record of each trade with an id.
    index: HashTable<ShortSeq>,
    hasher: DefaultHashBuilder,
    /// Only corrections and late trades need it, so the first of them builds it.
    priced: OnceCell<Priced>,
    /// The numbers of corrections and cancellations, each after the number of its trade.
    changes: BTreeSet<(u64, u64)>,
    forgotten: Horizon,
    /// Covers all but the last [`TAIL_MAX`] records, so that the end of the ledger can be sent without reading all of it.
    before_tail: Horizon,
    last_price: Option<LastPrice>,
    /// The latest event time.
    newest_ts: Option<i64>,
    /// The number of the last record that the replica nodes were sent.
    replicated: u64,
    /// The position of the last record that was taken for the trade log.
    logged: Stamp,
    /// The replica nodes that were also sent all earlier records.
    pub(crate) copied_to: Vec<NodeId>,
}

impl Ledger {
    /// Makes it the owner's ledger. Returns `true` if it was not, or if the symbol was elsewhere in between. Trades may be missing then, so a new epoch
    /// begins.
    pub(crate) fn enter(&mut self, tenure: Tenure) -> bool {
        if self.tenure.replace(tenure) == Some(tenure) {
            return false;
        }
        self.replicated = self.last.seq;
        self.inherited = self.last;
        self.copied_to.clear();
        if self.last.seq == 0 || !mutated(TradeMutation::EpochContinuedAfterCrash) {
            // A node can own a symbol twice within one epoch, so the handovers tell the two periods apart.
            self.last.epoch = Epoch { node: tenure.epoch.node.wrapping_add(tenure.handovers.into()), ..tenure.epoch };
            self.epoch_start = self.last.seq;
        }
        true
    }

    /// Whether a record may be about a trade that is saved and not loaded yet. `start_us` is the start of the node.
    #[cold]
    pub(crate) fn may_be_saved(&self, quote: &Quote, terms: TradeTerms, start_us: i64) -> bool {
        self.forgotten.until.is_none() && self.may_be_elsewhere(quote, terms, self.first_ts(start_us))
    }

    /// Applies a trade, a correction or a cancellation. `None` for a repetition.
    pub(crate) fn book(&mut self, quote: &Quote, terms: TradeTerms, now_us: i64) -> Result<Option<Booking>, Rejection> {
        let id = quote.id().cloned().unwrap_or_default();
        let known = self.seq_of(&id, quote, terms);
        match (terms.action, known, quote.last()) {
            (TradeAction::New, Some(_), _) => Ok(None),
            (TradeAction::New, None, Some(last)) => {
                if let Some(ts) = quote.ts().filter(|ts| self.forgotten.covers(*ts)) {
                    return Err(Rejection::too_late(ts));
                }
                Ok(Some(self.add(TradeRecord {
                    id,
                    price: last.price,
                    size: last.size,
                    ts: quote.ts().unwrap_or(now_us),
                    accepted_us: now_us,
                    original: self.last.seq + 1,
                    changed_ts: 0,
                    action: TradeAction::New,
                    side: terms.side,
                    effect: terms.effect.unwrap_or_default(),
                    auction: terms.auction,
                })))
            }
            _ => {
                let known = known.and_then(|seq| self.get(seq)).ok_or_else(|| Rejection::unknown_trade(&id))?;
                self.change(known.into_owned(), quote, terms)
            }
        }
    }

    fn add(&mut self, record: TradeRecord) -> Booking {
        let change = TradeChange { removed: None, added: record.for_taps() };
        let auction = ChangedAuction { removed: None, added: record.auction };
        Booking { change, auction, is_last_changed: self.push(record) }
    }

    #[cold]
    fn change(&mut self, old: TradeRecord, quote: &Quote, terms: TradeTerms) -> Result<Option<Booking>, Rejection> {
        let mut new = TradeRecord { action: terms.action, changed_ts: quote.ts().unwrap_or_default(), ..old.clone() };
        if let Some(last) = quote.last() {
            new.price = last.price;
            new.size = last.size.or(old.size);
            new.side = terms.side.or(old.side);
            new.effect = terms.effect.unwrap_or(old.effect);
            new.auction = terms.auction.or(old.auction);
        }
        if self.is_repeated_change(&old, &new, quote) {
            return Ok(None);
        }
        if old.action == TradeAction::Cancel {
            return Err(Rejection::unknown_trade(&old.id));
        }
        let change = TradeChange { removed: old.for_taps(), added: new.for_taps() };
        let auction = ChangedAuction { removed: old.auction, added: new.auction };
        let before = self.last_price;
        self.push(new);
        Ok(Some(Booking { change, auction, is_last_changed: self.last_price != before }))
    }

    /// A correction without a time can return to earlier values. So it only repeats an earlier one if it has the same time, or if the trade is gone.
    fn is_repeated_change(&self, old: &TradeRecord, new: &TradeRecord, quote: &Quote) -> bool {
        let is_cancelled = old.action == TradeAction::Cancel;
        let Some(sent) = quote.last() else { return is_cancelled };
        let values = |it: &TradeRecord| (it.price, it.size, it.side, it.effect, it.auction);
        if !is_cancelled && values(old) == values(new) {
            return true;
        }
        match quote.ts() {
            // The earlier correction may be forgotten, or may have changed nothing.
            Some(ts) if ts < old.changed_ts => return true,
            Some(ts) if ts > old.changed_ts && old.changed_ts > 0 && !is_cancelled => return false,
            _ if old.action == TradeAction::New => return false,
            _ => {}
        }
        let terms = quote.trade().unwrap_or_default();
        let is_same = |earlier: Cow<'_, TradeRecord>| {
            (earlier.action, earlier.changed_ts) == (new.action, new.changed_ts)
                && earlier.price == sent.price
                && sent.size.is_none_or(|size| Some(size) == earlier.size)
                && terms.side.is_none_or(|side| Some(side) == earlier.side)
                && terms.effect.is_none_or(|effect| effect == earlier.effect)
                && terms.auction.is_none_or(|auction| Some(auction) == earlier.auction)
        };
        let earlier = self.changes.range((new.original, 0)..=(new.original, u64::MAX));
        (is_cancelled || quote.ts().is_some()) && earlier.filter_map(|(_, seq)| self.get(*seq)).any(is_same)
    }

    /// Appends a record. Returns whether it has become the last price.
    fn push(&mut self, record: TradeRecord) -> bool {
        let recent = self.records.recent();
        if let Some(leaving) = recent.get(recent.len().wrapping_sub(position(TAIL_MAX))) {
            self.before_tail.add(leaving);
        }
        let order = record.order();
        self.newest_ts = self.newest_ts.max(Some(order.0));
        let was_last = self.last_price.is_some_and(|last| last.order == order);
        let is_last = record.sets_last() && self.last_price.is_none_or(|last| last.order <= order);
        if is_last {
            self.last_price = Some(LastPrice::of(&record));
        }
        self.index_next(&record);
        if let Some(priced) = self.priced.get_mut() {
            note_price(priced, &record, self.last.seq + 1);
        }
        if record.action != TradeAction::New {
            self.changes.insert((record.original, self.last.seq + 1));
        }
        self.records.push(record);
        self.last.seq += 1;
        if was_last && !is_last {
            self.last_price =
                self.priced().values().next_back().and_then(|seq| self.get(*seq)).as_deref().map(LastPrice::of);
        }
        is_last
    }

    #[cold]
    fn priced(&self) -> &Priced {
        self.priced.get_or_init(|| {
            let mut priced = Priced::new();
            self.records
                .iter()
                .zip(self.before() + 1..)
                .for_each(|(record, seq)| note_price(&mut priced, &record, seq));
            priced
        })
    }

    /// Lets the index point to the record that is appended next.
    fn index_next(&mut self, record: &TradeRecord) {
        if record.id.is_empty() {
            return;
        }
        let first = self.before() + 1;
        let Self { records, index, hasher, .. } = self;
        let at = |seq: &ShortSeq| records.get(position(seq.whole(first) - first));
        let is_same = |seq: &ShortSeq| at(seq).is_some_and(|known| known.original == record.original);
        let rehash = |seq: &ShortSeq| at(seq).map_or(0, |known| hasher.hash_one(known.id.as_str()));
        index.entry(hasher.hash_one(record.id.as_str()), is_same, rehash).insert(ShortSeq::of(self.last.seq + 1));
    }

    /// The newest record of each trade with an id, and its number.
    fn with_id(&self, id: &str) -> impl Iterator<Item = (u64, Cow<'_, TradeRecord>)> {
        let similar = self.index.iter_hash(self.hasher.hash_one(id)).map(|seq| seq.whole(self.before() + 1));
        let similar = similar.filter_map(|seq| Some((seq, self.get(seq)?)));
        similar.filter(move |(_, record)| record.id == id)
    }

    /// The newest record of a trade that another ledger has.
    fn find(&self, other: &TradeRecord) -> Option<Cow<'_, TradeRecord>> {
        self.with_id(&other.id).map(|(_, known)| known).find(|known| known.is_repeated_by(other.sent_ts(), other.price))
    }

    /// The number of the newest record of the trade that a quote repeats or changes.
    #[inline]
    pub(super) fn seq_of(&self, id: &str, quote: &Quote, terms: TradeTerms) -> Option<u64> {
        let has_id = |seq: &ShortSeq| self.get(seq.whole(self.before() + 1)).is_some_and(|record| record.id == id);
        self.index.find(self.hasher.hash_one(id), has_id).and_then(|_| self.choose_with_id(id, quote, terms))
    }

    /// A change is about the latest trade with its id, except for trades long after its own time.
    #[cold]
    fn choose_with_id(&self, id: &str, quote: &Quote, terms: TradeTerms) -> Option<u64> {
        const LOGICAL_TS_MAX: i64 = 86_400_000 * 1_000_000;
        let until = quote.ts().map_or(i64::MAX, |ts| ts.saturating_add(ID_REUSE_US));
        let sent = quote.last().filter(|_| terms.action == TradeAction::New);
        let known =
            self.with_id(id).filter(|(_, it)| sent.is_none_or(|sent| it.is_repeated_by(quote.ts(), sent.price)));
        // The corrections of a trade can be numbered by a logical clock.
        let known = known.filter(|(_, it)| it.ts < until || quote.ts() < Some(LOGICAL_TS_MAX));
        known.max_by_key(|(_, it)| (it.ts < until, it.ts)).map(|(seq, _)| seq)
    }

    pub(super) fn get(&self, seq: u64) -> Option<Cow<'_, TradeRecord>> {
        self.records.get(position(seq.checked_sub(self.before() + 1)?))
    }

    /// The number before the first remembered record.
    fn before(&self) -> u64 {
        self.last.seq - self.records.len() as u64
    }

    /// The trades that set prices in a range of event time, as they count now and in the order of time.
    pub(crate) fn priced_in(&self, time: Range<i64>) -> Vec<(TapTrade, Option<Auction>)> {
        let numbers = self.priced().range((time.start, 0)..(time.end.max(time.start), 0));
        numbers.filter_map(|(_, seq)| self.get(*seq)).filter_map(|it| Some((it.for_taps()?, it.auction))).collect()
    }

    /// The trades that have arrived since the last one with this event time or an earlier one, as they count now.
    pub(crate) fn arrived_after(&self, ts: i64) -> impl Iterator<Item = (TapTrade, Option<Auction>)> {
        let records = (self.before() + 1..=self.last.seq).rev().filter_map(|seq| Some((seq, self.get(seq)?)));
        let trades = records.filter(|(_, record)| record.action == TradeAction::New);
        trades.take_while(move |(_, trade)| trade.ts > ts).filter_map(|(seq, trade)| {
            let change = self.changes.range((seq, 0)..=(seq, u64::MAX)).next_back();
            let current = change.map_or(Some(trade), |(_, change)| self.get(*change))?;
            Some((current.for_taps()?, current.auction))
        })
    }

    pub(crate) fn last_price(&self) -> Option<LastPrice> {
        self.last_price
    }

    pub(crate) fn newest_ts(&self) -> Option<i64> {
        self.newest_ts
    }

    /// When the newest trade was accepted. For a correction or a cancellation, this is the time of its trade.
    pub(crate) fn newest_accepted_us(&self) -> Option<i64> {
        Some(self.get(self.last.seq)?.accepted_us)
    }

    pub(crate) fn seq(&self) -> u64 {
        self.last.seq
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        let in_trees = self.priced.get().map_or(0, Priced::len) + self.changes.len();
        self.records.len() * INDEX_BYTES + self.records.bytes() + in_trees * TREE_ENTRY_BYTES
    }

    /// Forgets the trades beyond the limits for one symbol.
    pub(crate) fn trim(&mut self, config: &TradesConfig, now_us: i64) {
        // Each trade has room for a correction and a cancellation, which must not push out the trades that are changed next.
        let with_changes = |trades: usize| trades.saturating_add(self.changes.len().min(trades.saturating_mul(2)));
        let kept_min = with_changes(config.remembered_min);
        if self.records.len() <= kept_min {
            return;
        }
        let oldest_us = config.old_before(now_us);
        let too_many = self.records.len().saturating_sub(with_changes(config.remembered_max).max(kept_min));
        let optional = (too_many..self.records.len() - kept_min).map_while(|at| self.records.get(at));
        self.forget(too_many + optional.take_while(|record| record.accepted_us < oldest_us).count());
    }

    /// Forgets this many of the oldest records.
    pub(crate) fn forget(&mut self, count: usize) {
        for seq in (self.before() + 1..).take(count) {
            let Some(record) = self.records.pop_oldest() else { break };
            self.forgotten.add(&record);
            if let Some(priced) = self.priced.get_mut().filter(|priced| priced.get(&record.order()) == Some(&seq)) {
                priced.remove(&record.order());
            }
            if record.action != TradeAction::New {
                self.changes.remove(&(record.original, seq));
            }
            if let Ok(entry) =
                self.index.find_entry(self.hasher.hash_one(record.id.as_str()), |known| *known == ShortSeq::of(seq))
            {
                entry.remove();
            }
        }
        self.records.shrink();
        if self.index.len() + 4 < self.index.capacity() / 3 {
            let first = self.before() + 1;
            let Self { records, index, hasher, .. } = self;
            index.shrink_to_fit(|seq| {
                records.get(position(seq.whole(first) - first)).map_or(0, |it| hasher.hash_one(it.id.as_str()))
            });
        }
    }

    /// Packs the trades that were accepted before a time. The tail stays as it is.
    pub(crate) fn pack(&mut self, before_us: i64) {
        self.records.pack(before_us, position(TAIL_MAX));
    }

    /// Whether a record may repeat or change a trade that another owner has accepted before a time.
    #[cold]
    pub(crate) fn may_be_elsewhere(&self, quote: &Quote, terms: TradeTerms, before_us: i64) -> bool {
        let is_known = quote.id().is_some_and(|id| self.seq_of(id, quote, terms).is_some());
        !is_known && (terms.action != TradeAction::New || quote.ts().is_some_and(|ts| ts < before_us))
    }

    /// Refuses for good what [may be saved](Self::may_be_saved), because the saved trades may have been overwritten.
    pub(crate) fn give_up_saved(&mut self, start_us: i64) {
        self.forgotten.until = self.forgotten.until.or(Some(self.first_ts(start_us).saturating_sub(1)));
    }

    pub(crate) fn refuse_until(&mut self, ts: i64) {
        self.forgotten.until = self.forgotten.until.max(Some(ts));
    }

    /// Whether a trade of this time was corrected or cancelled.
    pub(crate) fn has_changed(&self, ts: i64) -> bool {
        self.changes.iter().filter_map(|(_, seq)| self.get(*seq)).any(|record| record.ts == ts)
    }

    fn first_ts(&self, start_us: i64) -> i64 {
        self.records.get(0).map_or(start_us, |first| first.ts.min(start_us))
    }

    /// The records after one number and up to another one, as far as they are remembered.
    pub(crate) fn run(&self, after: u64, until: u64) -> TradeRun {
        let skipped = |seq: u64| position(seq.saturating_sub(self.before()));
        TradeRun {
            last: Stamp { seq: until, ..self.last },
            epoch_start: self.epoch_start,
            records: self.records.to_vec(skipped(after)..skipped(until)),
            horizon: Horizon::default(),
            is_final: false,
        }
    }

    /// Answers a reader.
    pub(crate) fn read(&self, query: &TradeQuery) -> TradePage {
        let newest = self.last.seq;
        let after = match &query.since {
            Some(since) if since.epoch() == self.last.epoch.tag().as_str() && since.seq() <= newest => {
                Some(since.seq())
            }
            Some(since) if is_before_all(since) && self.epoch_start == 0 => Some(0),
            _ => (query.order == ReadOrder::Following).then_some(self.epoch_start),
        };
        let resume_limit = query.resume_limit as u64;
        let run = match after.map(|after| after.max(self.before())) {
            None => self.run(newest.saturating_sub(query.limit as u64), newest),
            Some(after) if query.order == ReadOrder::Newest => {
                self.run(after.max(newest.saturating_sub(resume_limit)), newest)
            }
            Some(after) => self.run(after, newest.min(after.saturating_add(resume_limit))),
        };
        TradePage { run, after }
    }

    /// All records, for the next owner.
    pub(crate) fn all(&self) -> TradeRun {
        let horizon = if mutated(TradeMutation::HorizonNotSent) { Horizon::default() } else { self.forgotten };
        TradeRun { horizon, ..self.run(0, self.last.seq) }
    }

    /// The records with the newest time, for a store.
    pub(crate) fn tail(&self) -> TradeRun {
        self.end_after(self.last.seq)
    }

    pub(crate) fn has_unreplicated(&self) -> bool {
        self.replicated != self.last.seq
    }

    /// Whether these nodes, and no others, were sent every record.
    pub(crate) fn is_replicated_to<'n>(&self, mut nodes: impl Iterator<Item = &'n NodeId>) -> bool {
        !self.has_unreplicated()
            && nodes.try_fold(0, |count, node| self.copied_to.contains(node).then_some(count + 1))
                == Some(self.copied_to.len())
    }

    /// The records since the last call, for the replica nodes.
    pub(crate) fn take_unreplicated(&mut self) -> TradeRun {
        let after = std::mem::replace(&mut self.replicated, self.last.seq);
        self.end_after(after)
    }

    /// Extends the run for a new replica node by the earlier records, and takes their number from `budget`. Returns `false` if that is used up.
    pub(crate) fn complete_copy(&mut self, node: &NodeId, run: &mut TradeRun, budget: &mut usize) -> bool {
        if self.copied_to.contains(node) || mutated(TradeMutation::EarlierTradesNotReplicated) {
            return true;
        }
        let after = self.last.seq.saturating_sub(COPIED_MAX).max(self.before());
        if run.before() > after {
            if *budget == 0 {
                return false;
            }
            *run = if after == self.before() { self.all() } else { self.end_after(after) };
            *budget = budget.saturating_sub(run.records.len());
        }
        self.copied_to.push(node.clone());
        true
    }

    /// The records after a number, and at least the tail.
    fn end_after(&self, after: u64) -> TradeRun {
        let tail = self.records.recent().iter().rev().take(position(TAIL_MAX));
        let newest_ts = self.records.recent().back().map(|record| record.ts);
        let same_time = tail.clone().take_while(|record| Some(record.ts) == newest_ts).count();
        let run = self.run(after.min(self.last.seq - same_time as u64), self.last.seq);
        let mut horizon = self.forgotten;
        horizon.merge(self.before_tail);
        tail.skip(run.records.len()).for_each(|record| horizon.add(record));
        TradeRun { horizon, ..run }
    }

    /// Continues where the former owner has stopped.
    pub(crate) fn resume(&mut self, all: TradeRun, tenure: Tenure) {
        self.replace(all);
        self.tenure = Some(tenure);
        self.replicated = self.last.seq.saturating_sub(RESENT_MAX);
    }

    /// Takes records from another node or from a store. `tenure` is set if this node owns the symbol. Returns `true` if they come too late, because
    /// this owner may have accepted some of them again.
    pub(crate) fn merge(&mut self, run: TradeRun, tenure: Option<Tenure>) -> bool {
        if run.is_final && self.complete_from(&run, tenure) {
            return false;
        }
        let is_in_use = tenure.is_some() && self.tenure == tenure;
        let is_same_epoch = run.last.epoch == self.last.epoch;
        if !is_in_use && is_same_epoch && run.last >= self.last && run.before() < self.before() {
            self.replace(run);
            return false;
        }
        if is_in_use || run.last <= self.last {
            let before = self.forgotten;
            if !is_same_epoch {
                self.guard_against(&run);
            }
            return is_in_use && !is_same_epoch && self.may_have_repeated(&run, before);
        }
        if is_same_epoch && run.before() <= self.last.seq {
            let known = position(self.last.seq - run.before());
            for record in run.records.into_iter().skip(known) {
                self.push(record);
            }
        } else {
            // Another owner of the same start sends only its newest trades.
            let restored = self.restored_run();
            self.replace(run);
            if let Some(restored) = restored {
                self.complete_from(&restored, None);
            }
        }
        false
    }

    /// Whether a trade of this epoch would have been refused if a run had been known. `before` is the horizon without that run.
    fn may_have_repeated(&self, run: &TradeRun, before: Horizon) -> bool {
        let is_own = |record: &TradeRecord| record.original > self.epoch_start;
        let is_own_too = |other: &TradeRecord| {
            self.find(other).is_some_and(|record| is_own(&record) && record.accepted_us != other.accepted_us)
        };
        let is_newly_covered =
            |record: &TradeRecord| is_own(record) && self.forgotten.covers(record.ts) && !before.covers(record.ts);
        run.records.iter().any(is_own_too)
            || (self.forgotten != before && self.records.iter().any(|record| is_newly_covered(&record)))
    }

    fn replace(&mut self, run: TradeRun) {
        let last = Stamp { seq: run.before(), ..run.last };
        let restored_seq = run.is_final.then_some(run.last.seq);
        let TradeRun { epoch_start, records, horizon: forgotten, .. } = run;
        let next = Self { last, restored_seq, epoch_start, forgotten, newest_ts: forgotten.until, ..Self::default() };
        let replaced = std::mem::replace(self, next);

        self.index = HashTable::with_capacity(records.iter().filter(|record| !record.id.is_empty()).count());
        self.records.reserve(records.len());
        for record in records {
            self.push(record);
        }
        if replaced.last.epoch != last.epoch {
            self.guard_against(&replaced.all());
        }
    }

    /// Refuses the repetitions of trades that another owner has accepted, for example during a split of the cluster. Its bars have them.
    fn guard_against(&mut self, run: &TradeRun) {
        // A ledger that has the start of the run knows the earlier trades, and need not refuse their whole time.
        let has_start = run.last.epoch == self.inherited.epoch && run.before() <= self.inherited.seq;
        let mut horizon = if has_start { Horizon::default() } else { run.horizon };
        run.records.iter().filter(|record| self.find(record).is_none()).for_each(|record| horizon.add(record));
        self.forgotten.merge(horizon);
        self.newest_ts = self.newest_ts.max(horizon.until);
    }
}

/// Lets a record replace the earlier ones of its trade.
fn note_price(priced: &mut Priced, record: &TradeRecord, seq: u64) {
    if record.sets_last() {
        priced.insert(record.order(), seq);
    } else {
        priced.remove(&record.order());
    }
}

/// A number of records as an index.
fn position(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
