//! The remembered trades of one symbol.

mod copies;
mod forks;
mod replay;

use std::{
    borrow::Cow,
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher as _,
    ops::Range,
};

use hashbrown::{DefaultHashBuilder, HashTable};
use tickwire_faults::mutated;
use tickwire_pubsub::{Epoch, Stamp};
use tickwire_quotes::Auction;

pub(crate) use self::{forks::Fork, replay::Replayed};
use tickwire_bars::{ChangedAuction, Head, Position, TradeMutation};

use super::{
    Horizon, Lineage, ReadOrder, TradePage, TradeQuery, TradeRecord, TradeRun, TradesConfig, page::is_before_all,
    record::ID_REUSE_US, records::Records,
};
use crate::{LastTrade, Quote, Rejection, TapTrade, TradeAction, TradeChange, TradeEffect, TradeTerms};

/// The most trades with the newest time that a store gets. Any others with this time are refused after a restart.
const TAIL_MAX: u64 = 16;

/// The most records that stay beyond the usual limits, because no second node or no saved bar has them yet.
const NEEDED_MAX: usize = 50_000;

/// The memory for the place of a record in the index, which can be less than half full.
const INDEX_BYTES: usize = 12;

/// The memory for an entry in one of the trees, with unused capacity.
const TREE_ENTRY_BYTES: usize = 48;

/// The number of the newest record of each trade, by its [order](TradeRecord::order).
type ByTime = BTreeMap<(i64, u64), u64>;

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
    pub(crate) follows_gap: bool,
    /// Whether the publisher has sent the time of the trade.
    pub(crate) is_timed: bool,
}

impl Booking {
    /// `old` is the record of the same trade before a correction or a cancellation.
    #[inline]
    fn of(old: Option<&TradeRecord>, new: &TradeRecord) -> Self {
        Self {
            change: TradeChange { removed: old.and_then(TradeRecord::for_taps), added: new.for_taps() },
            auction: ChangedAuction { removed: old.and_then(|old| old.auction), added: new.auction },
            is_last_changed: false,
            follows_gap: new.follows_gap,
            is_timed: new.sent_ts().is_some(),
        }
    }
}

/// The newest records of a symbol, numbered without gaps. Each trade that was ever accepted is either in the index or behind the horizon, unless it
/// has no id.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// `None` in the copy on a node that does not own the symbol.
    tenure: Option<Tenure>,
    last: Stamp,
    epoch_start: u64,
    lineage: Lineage,
    records: Records,
    /// When the record before the first one was accepted. 0 if that is not known.
    before_us: i64,
    /// When the last record was accepted.
    accepted_us: i64,
    /// The number of the newest record of each trade with an id.
    index: HashTable<ShortSeq>,
    hasher: DefaultHashBuilder,
    /// Only corrections and late trades need it, so the first of them builds it.
    by_time: OnceCell<ByTime>,
    /// The numbers of corrections and cancellations, each after the number of its trade.
    changes: BTreeSet<(u64, u64)>,
    forgotten: Horizon,
    /// Covers all but the last [`TAIL_MAX`] records, so that the end of the ledger can be sent without reading all of it.
    before_tail: Horizon,
    last_price: Option<LastPrice>,
    /// The latest event time.
    newest_ts: Option<i64>,
    /// The records up to this number can survive a crash of their owner.
    committed: u64,
    /// Whether it lacks no acknowledged trade, except for losses that are marked.
    pub(crate) is_intact: bool,
    /// Whether it has got trades from a publisher or from a running owner, and not only from stores.
    pub(crate) is_live: bool,
    /// The newest bars that are safe from a crash.
    head: Option<Head>,
    /// A replay from that head reads the records after this number.
    replayed_after: u64,
    /// The end of a long time in which no node took trades, until the next one comes.
    pub(crate) unattended_until: Option<i64>,
}

impl Ledger {
    #[inline]
    pub(crate) fn is_owned_in(&self, tenure: Tenure) -> bool {
        self.tenure == Some(tenure)
    }

    /// Makes it the owner's ledger. Readers may have seen trades that it lacks, so a new epoch begins.
    pub(crate) fn enter(&mut self, tenure: Tenure) {
        self.committed = 0;
        self.lineage = self.next_lineage(tenure.epoch);
        if self.tenure.replace(tenure).is_none() {
            self.note_branch();
        }
        if self.last.seq == 0 || !mutated(TradeMutation::EpochContinuedAfterCrash) {
            // A node can own a symbol twice within one epoch, so the handovers tell the two periods apart.
            self.last.epoch = Epoch { node: tenure.epoch.node.wrapping_add(tenure.handovers.into()), ..tenure.epoch };
            self.epoch_start = self.last.seq;
        }
    }

    /// The lineage of an epoch that begins now.
    fn next_lineage(&self, epoch: Epoch) -> Lineage {
        let patched = if self.is_intact { self.lineage.patched } else { epoch.clock };
        Lineage { inherited: self.newest(), patched, ..self.lineage }
    }

    /// Notes that the former owner may have further records after the inherited ones.
    fn note_branch(&mut self) {
        self.lineage.branch = self.lineage.inherited;
        self.lineage.inherited_ts = self.newest_ts;
    }

    /// Makes it a copy, because its symbol has left this node.
    pub(crate) fn leave(&mut self) {
        self.tenure = None;
    }

    /// Whether a record may be about a trade that is saved and not loaded yet. `start_us` is the start of the node.
    #[cold]
    pub(crate) fn may_be_saved(&self, quote: &Quote, terms: TradeTerms, start_us: i64) -> bool {
        self.forgotten.until.is_none() && self.may_be_elsewhere(quote, terms, self.first_ts(start_us))
    }

    /// Applies a trade, a correction or a cancellation. `None` for a repetition.
    pub(crate) fn book(&mut self, quote: &Quote, terms: TradeTerms, now_us: i64) -> Result<Option<Booking>, Rejection> {
        self.is_live = true;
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
                    changed_us: 0,
                    follows_gap: terms.follows_gap,
                    action: TradeAction::New,
                    side: terms.side,
                    effect: terms.effect.unwrap_or_default(),
                    auction: terms.auction,
                })))
            }
            _ => {
                let known = known.and_then(|seq| self.get(seq)).map(Cow::into_owned);
                self.change(&known.ok_or_else(|| Rejection::unknown_trade(&id))?, quote, terms, now_us)
            }
        }
    }

    fn add(&mut self, record: TradeRecord) -> Booking {
        let booking = Booking::of(None, &record);
        Booking { is_last_changed: self.push(record), ..booking }
    }

    /// Appends a correction or a cancellation.
    fn add_change(&mut self, old: &TradeRecord, new: TradeRecord) -> Booking {
        let booking = Booking::of(Some(old), &new);
        let before = self.last_price;
        self.push(new);
        Booking { is_last_changed: self.last_price != before, ..booking }
    }

    #[cold]
    fn change(
        &mut self,
        old: &TradeRecord,
        quote: &Quote,
        terms: TradeTerms,
        now_us: i64,
    ) -> Result<Option<Booking>, Rejection> {
        let changed_ts = quote.ts().unwrap_or_default();
        let mut new =
            TradeRecord { action: terms.action, changed_ts, changed_us: now_us, follows_gap: false, ..old.clone() };
        if let Some(last) = quote.last() {
            new.price = last.price;
            new.size = last.size.or(old.size);
            new.side = terms.side.or(old.side);
            new.effect = terms.effect.unwrap_or(old.effect);
            new.auction = terms.auction.or(old.auction);
        }
        if self.is_repeated_change(old, &new, quote) {
            return Ok(None);
        }
        if old.action == TradeAction::Cancel {
            return Err(Rejection::unknown_trade(&old.id));
        }
        Ok(Some(self.add_change(old, new)))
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
        (is_cancelled || quote.ts().is_some()) && self.changes_of(new).any(is_same)
    }

    /// Appends a record. Returns whether it has become the last price.
    fn push(&mut self, record: TradeRecord) -> bool {
        let recent = self.records.recent();
        if let Some(leaving) = recent.get(recent.len().wrapping_sub(position(TAIL_MAX))) {
            self.before_tail.add(leaving);
        }
        let order = record.order();
        self.newest_ts = self.newest_ts.max(Some(order.0));
        self.accepted_us = record.booked_us();
        if self.last.seq == self.epoch_start {
            self.lineage.inherited_ts.get_or_insert(order.0);
        }
        let was_last = self.last_price.is_some_and(|last| last.order == order);
        let is_last = record.sets_last() && self.last_price.is_none_or(|last| last.order <= order);
        if is_last {
            self.last_price = Some(LastPrice::of(&record));
        }
        self.index_next(&record);
        if let Some(by_time) = self.by_time.get_mut() {
            by_time.insert(order, self.last.seq + 1);
        }
        if record.action != TradeAction::New {
            self.changes.insert((record.original, self.last.seq + 1));
            self.replayed_after = self.replayed_after.min(record.original.saturating_sub(1));
        }
        self.records.push(record);
        self.last.seq += 1;
        if was_last && !is_last {
            let mut earlier = self.by_time().range(..order).rev().filter_map(|(_, seq)| self.get(*seq));
            self.last_price = earlier.find(|record| record.sets_last()).as_deref().map(LastPrice::of);
        }
        is_last
    }

    #[cold]
    fn by_time(&self) -> &ByTime {
        self.by_time.get_or_init(|| {
            let mut by_time = ByTime::new();
            by_time.extend(self.records.iter().map(|record| record.order()).zip(self.before() + 1..));
            by_time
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
        // A change has other values than its trade, so without the times of both, only the id is left.
        let is_changed_by =
            |known: &TradeRecord| other.action != TradeAction::New && known.sent_ts().zip(other.sent_ts()).is_none();
        let known = self.with_id(&other.id).map(|(_, known)| known);
        known
            .filter(|known| is_changed_by(known) || self.is_repeated_by(known, other.sent_ts(), other.last_trade()))
            .max_by_key(|known| (known.ts == other.ts, known.ts))
    }

    /// Whether a trade is a known one, as it is now or as it was before any of its changes.
    fn is_repeated_by(&self, newest: &TradeRecord, ts: Option<i64>, sent: LastTrade) -> bool {
        let mut earlier = self.get(newest.original).into_iter().chain(self.changes_of(newest));
        let lacks_first_values = newest.original <= self.before() && ts.is_none();
        newest.is_repeated_by(ts, sent) || lacks_first_values || earlier.any(|it| it.is_repeated_by(ts, sent))
    }

    /// The remembered corrections and cancellations of a trade.
    fn changes_of(&self, trade: &TradeRecord) -> impl Iterator<Item = Cow<'_, TradeRecord>> {
        let changes = self.changes.range((trade.original, 0)..=(trade.original, u64::MAX));
        changes.filter_map(|(_, seq)| self.get(*seq))
    }

    /// The number of the newest record of the trade that a quote repeats or changes.
    #[inline]
    pub(super) fn seq_of(&self, id: &str, quote: &Quote, terms: TradeTerms) -> Option<u64> {
        let has_id = |seq: &ShortSeq| self.get(seq.whole(self.before() + 1)).is_some_and(|record| record.id == id);
        self.index.find(self.hasher.hash_one(id), has_id).and_then(|_| self.choose_with_id(id, quote, terms))
    }

    /// A change is about the trade that has its time, or has had a change with that time. Otherwise, it is about the
    /// latest one with its id, except for trades long after its own time.
    #[cold]
    fn choose_with_id(&self, id: &str, quote: &Quote, terms: TradeTerms) -> Option<u64> {
        const LOGICAL_TS_MAX: i64 = 86_400_000 * 1_000_000;
        let until = quote.ts().map_or(i64::MAX, |ts| ts.saturating_add(ID_REUSE_US));
        let sent = quote.last().filter(|_| terms.action == TradeAction::New);
        let known =
            self.with_id(id).filter(|(_, it)| sent.is_none_or(|sent| self.is_repeated_by(it, quote.ts(), *sent)));
        // The corrections of a trade can be numbered by a logical clock.
        let known = known.filter(|(_, it)| it.ts < until || quote.ts() < Some(LOGICAL_TS_MAX));

        let has_time = |trade: &TradeRecord| {
            let ts = quote.ts().filter(|ts| *ts >= LOGICAL_TS_MAX);
            quote.ts() == Some(trade.ts) || self.changes_of(trade).any(|change| Some(change.changed_ts) == ts)
        };
        known.max_by_key(|(_, it)| (has_time(it), it.ts < until, it.ts)).map(|(seq, _)| seq)
    }

    pub(super) fn get(&self, seq: u64) -> Option<Cow<'_, TradeRecord>> {
        self.records.get(position(seq.checked_sub(self.before() + 1)?))
    }

    /// The number before the first remembered record.
    pub(crate) fn before(&self) -> u64 {
        self.last.seq - self.records.len() as u64
    }

    /// The trades in a range of event time, as they count now and in the order of time.
    pub(crate) fn trades_in(&self, time: Range<i64>) -> impl Iterator<Item = (TapTrade, Option<Auction>)> {
        let numbers = self.by_time().range((time.start, 0)..(time.end.max(time.start), 0));
        numbers.filter_map(|(_, seq)| self.get(*seq)).filter_map(|it| Some((it.for_taps()?, it.auction)))
    }

    /// Whether it remembers a trade in a range of event time, even a cancelled one.
    pub(crate) fn has_trade_in(&self, time: Range<i64>) -> bool {
        self.by_time().range((time.start, 0)..(time.end.max(time.start), 0)).next().is_some()
    }

    /// The trades in such a range that set prices.
    pub(crate) fn priced_in(&self, time: Range<i64>) -> Vec<(TapTrade, Option<Auction>)> {
        self.trades_in(time).filter(|(trade, _)| trade.effect == TradeEffect::All).collect()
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

    pub(crate) fn epoch(&self) -> Epoch {
        self.last.epoch
    }

    /// Whether trades may be missing just before this epoch.
    pub(crate) fn is_patched(&self) -> bool {
        self.lineage.patched == self.last.epoch.clock
    }

    pub(crate) fn seq(&self) -> u64 {
        self.last.seq
    }

    #[inline]
    pub(crate) fn position(&self) -> Position {
        Position { seq: self.last.seq, accepted_us: self.accepted_us }
    }

    /// The last record, with the epoch that accepted it.
    pub(crate) fn newest(&self) -> Stamp {
        if self.last.seq > self.epoch_start { self.last } else { self.lineage.inherited }
    }

    /// The latest time of a trade that is forgotten.
    pub(crate) fn forgotten_until(&self) -> Option<i64> {
        self.forgotten.until
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed
    }

    /// Notes that the records up to a number can survive a crash.
    pub(crate) fn commit(&mut self, seq: u64) {
        self.committed = self.committed.max(seq.min(self.last.seq));
    }

    /// Notes the same for all records of earlier owners.
    pub(crate) fn commit_inherited(&mut self) {
        self.commit(self.epoch_start);
    }

    /// Whether a position is in this history, and can survive a crash.
    pub(crate) fn has_committed(&self, position: Position) -> bool {
        position.seq <= self.committed && (position.seq < self.before() || self.contains(position))
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        let in_trees = self.by_time.get().map_or(0, ByTime::len) + self.changes.len();
        self.records.len() * INDEX_BYTES + self.records.bytes() + in_trees * TREE_ENTRY_BYTES
    }

    /// Forgets the trades beyond the limits for one symbol. `has_heads` says whether its bars are ever replayed.
    pub(crate) fn trim(&mut self, config: &TradesConfig, has_heads: bool, now_us: i64) {
        // Each trade has room for a correction and a cancellation, which must not push out the trades that are changed next.
        let with_changes = |trades: usize| trades.saturating_add(self.changes.len().min(trades.saturating_mul(2)));
        let kept_min = with_changes(config.remembered_min);
        if self.records.len() <= kept_min {
            return;
        }
        let oldest_us = config.old_before(now_us);
        let too_many = self.records.len().saturating_sub(with_changes(config.remembered_max).max(kept_min));
        let optional = (too_many..self.records.len() - kept_min).map_while(|at| self.records.get(at));
        let outdated = too_many + optional.take_while(|record| record.accepted_us < oldest_us).count();

        let needed = position(self.last.seq.saturating_sub(self.needed_after(has_heads))).min(NEEDED_MAX);
        self.forget(outdated.min(self.records.len().saturating_sub(needed)));
    }

    /// Forgets this many of the oldest records.
    pub(crate) fn forget(&mut self, count: usize) {
        for seq in (self.before() + 1..).take(count) {
            let Some(record) = self.records.pop_oldest() else { break };
            self.before_us = record.booked_us();
            self.forgotten.add(&record);
            if let Some(by_time) = self.by_time.get_mut().filter(|it| it.get(&record.order()) == Some(&seq)) {
                by_time.remove(&record.order());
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
            ..TradeRun::default()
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

        // A range of time is read in such pages, and must know whether trades in it are forgotten.
        let unknown = Horizon { until: self.forgotten.until.max(self.lost().map(|lost| lost.until)), ..self.forgotten };
        let horizon = if query.order == ReadOrder::Oldest { unknown } else { Horizon::default() };
        TradePage { run: TradeRun { horizon, ..run }, after }
    }
}

/// A number of records as an index.
fn position(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
