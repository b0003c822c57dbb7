//! A book at the owner of its symbol: whose records apply, and when it is stale.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use smol_str::SmolStr;
use tickwire_faults::mutated;
use tickwire_pubsub::{Epoch, Stamp};
use tickwire_quotes::{
    Book, BookBudget, BookKind, BookRecord, DeltaPlace, Level, Recency, RecordOrigin, Reservation, ViewShape,
};

use super::{
    BookMutation,
    reading::{BookQuery, BookReading, StaleReason},
    refusal,
};
use crate::{
    MarketConfig, Moment, OutOfOrder, PublisherMark, Quote, QuoteFields, Rejection, Source, Symbol,
    recency::RecencyMutation,
};

/// After this time without a record, another publisher may take the book, and that of a feed is stale.
const PUBLISHER_TIMEOUT: Duration = Duration::from_secs(3);

/// A record, and what the rules need to know about its arrival.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival<'a> {
    pub(crate) quote: &'a Quote,
    pub(crate) record: &'a BookRecord,
    pub(crate) now: Moment,
    pub(crate) config: &'a MarketConfig,
    pub(crate) budget: &'a Arc<BookBudget>,
}

/// The result for a record that was not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Applied,
    Duplicate,
}

/// A book on its way to the next owner.
#[derive(Debug, Clone)]
pub(crate) struct HandedBook {
    pub(super) snapshot: Quote,
    pub(super) stale: Option<StaleReason>,
    pub(super) last_record: Moment,
    pub(super) version: u64,
}

#[derive(Debug)]
pub(crate) struct OwnedBook {
    levels: Book,
    memory: Reservation,
    publisher: Option<SmolStr>,
    mark: Option<PublisherMark>,
    source: Option<Source>,
    /// The publisher's time of the last change.
    ts: Option<i64>,
    /// Only a snapshot ends it.
    stale: Option<StaleReason>,
    last_record: Moment,
    /// That of the last record.
    recency: Recency,
    /// Whether a malformed record is missing. The publisher can still send a corrected one.
    lacks_record: bool,
    /// The time of the last change, made unique. A counter would repeat its values if the book is lost within an epoch.
    version: u64,
}

/// Applies a record to the book of its symbol.
pub(crate) fn apply(slot: &mut Option<Box<OwnedBook>>, arrival: Arrival<'_>) -> Result<Effect, Rejection> {
    if let Some(book) = slot {
        return book.apply(arrival);
    }
    match arrival.record.fields().kind {
        BookKind::Snapshot if arrival.budget.is_node_full() => return Err(refusal::full()),
        BookKind::Snapshot => *slot = Some(Box::new(OwnedBook::new(arrival, None)?)),
        BookKind::Delta => return Err(refusal::gap("the symbol has no book")),
        BookKind::Stale => {}
    }
    Ok(Effect::Applied)
}

impl OwnedBook {
    fn new(arrival: Arrival<'_>, replaced: Option<&Self>) -> Result<Self, Rejection> {
        let Arrival { quote, record, now, budget, .. } = arrival;
        let levels = Book::new(record, budget.config().levels_max);
        let mut memory = Reservation::new(Arc::clone(budget));
        if !replaced.map_or(&memory, |book| &book.memory).can_have(bytes_of(&levels)) {
            return Err(refusal::full());
        }
        memory.resize(bytes_of(&levels));
        Ok(Self {
            levels,
            memory,
            publisher: record.fields().publisher.clone(),
            mark: quote.mark().cloned(),
            source: quote.source(),
            ts: quote.ts(),
            stale: None,
            recency: quote.recency(),
            lacks_record: false,
            last_record: record_time(arrival),
            version: next_version(replaced.map_or(0, |book| book.version), now),
        })
    }

    fn apply(&mut self, arrival: Arrival<'_>) -> Result<Effect, Rejection> {
        let Arrival { quote, record, now, config, .. } = arrival;
        let is_followed = self.interruption(now, config.stale_after).is_none();
        let is_own = self.publisher == record.fields().publisher || mutated(BookMutation::PublishersMixed);
        if !is_own && is_followed && self.silence(now) < PUBLISHER_TIMEOUT && !self.yields_to(arrival) {
            return Err(refusal::taken());
        }
        if is_followed && self.is_retry(quote) {
            return Ok(Effect::Duplicate);
        }
        match record.fields().kind {
            BookKind::Snapshot => {
                if is_followed && config.out_of_order == OutOfOrder::Reject {
                    self.check_order(quote)?;
                }
                *self = Self::new(arrival, Some(self)).inspect_err(|_| self.stale = Some(StaleReason::Gap))?;
            }
            BookKind::Delta if is_own => return self.apply_delta(arrival),
            BookKind::Delta => return Err(refusal::gap("the book is from another publisher")),
            BookKind::Stale if is_own => self.stale = Some(StaleReason::Source),
            BookKind::Stale => {}
        }
        Ok(Effect::Applied)
    }

    /// Whether another publisher may take a book whose records still arrive. It must be clearly faster, so that two late ones do not take turns.
    fn yields_to(&self, Arrival { quote, now, config, .. }: Arrival<'_>) -> bool {
        let is_faster = !quote.recency().is_late(config.stale_after / 2);
        self.lacks_record || (self.is_late(now, config.stale_after) && is_faster)
    }

    /// Makes the book stale if a malformed record is from its publisher, and is not an old one.
    pub(crate) fn note_refusal(&mut self, notice: &Quote) {
        let Some(refused) = notice.book().map(BookRecord::fields) else { return };
        let is_old = match refused.seq.zip(self.levels.seq()) {
            Some((seen, current)) => seen <= current,
            None => self.check_order(notice).is_err(),
        };
        self.lacks_record |= refused.publisher == self.publisher && !is_old && !self.is_retry(notice);
    }

    /// A record with a later time is new whatever its mark says, because a broker can use its offsets again.
    fn is_retry(&self, quote: &Quote) -> bool {
        let Some((seen, last)) = quote.mark().zip(self.mark.as_ref()) else { return false };
        seen.publisher == last.publisher && seen.pseq <= last.pseq && quote.ts() <= self.ts
    }

    fn check_order(&self, snapshot: &Quote) -> Result<(), Rejection> {
        // A clock that was ahead must not keep out later snapshots.
        match snapshot.ts().zip(self.ts.min(Some(self.last_record.unix_us))) {
            Some((seen, current)) if seen < current => Err(Rejection::OutOfOrder { seen, current }),
            _ => Ok(()),
        }
    }

    fn apply_delta(&mut self, arrival: Arrival<'_>) -> Result<Effect, Rejection> {
        if self.stale.is_some() {
            return Err(refusal::gap("the book is stale"));
        }
        match self.levels.place_of(arrival.record) {
            // It may be a heartbeat with the number of a lost delta.
            DeltaPlace::Next if is_bare(arrival.record) && !mutated(BookMutation::HeartbeatHidesGap) => {
                return Err(self.note_gap());
            }
            DeltaPlace::Repeated if self.is_renumbered(arrival) => return Err(self.note_gap()),
            // Its publisher has another numbering, and would send duplicates for ever.
            DeltaPlace::Repeated if is_heartbeat(arrival.record) => {
                return Err(refusal::gap("the book has a later number"));
            }
            DeltaPlace::Repeated if !mutated(BookMutation::RepeatApplied) => return Ok(Effect::Duplicate),
            DeltaPlace::AfterGap if !mutated(BookMutation::AppliedAfterGap) => return Err(self.note_gap()),
            DeltaPlace::Heartbeat => {}
            _ => self.change(arrival)?,
        }
        self.last_record = record_time(arrival);
        self.recency = arrival.quote.recency();
        self.mark = arrival.quote.mark().cloned();
        Ok(Effect::Applied)
    }

    /// Whether a delta with an old number may be from a publisher that has restarted, and whose snapshot was lost.
    fn is_renumbered(&self, Arrival { quote, now, .. }: Arrival<'_>) -> bool {
        let is_old = quote.ts().is_some() && quote.ts() <= self.ts;
        !is_old && self.silence(now) >= PUBLISHER_TIMEOUT && !mutated(BookMutation::RestartUnnoticed)
    }

    fn note_gap(&mut self) -> Rejection {
        self.stale = (!mutated(BookMutation::LiveAfterGap)).then_some(StaleReason::Gap);
        match self.levels.seq() {
            Some(seq) => refusal::gap(&format!("the changes after book_seq {seq} are missing")),
            None => refusal::gap("the last snapshot had no number"),
        }
    }

    fn change(&mut self, Arrival { quote, record, now, budget, .. }: Arrival<'_>) -> Result<(), Rejection> {
        // The exact growth needs a search for each level.
        if !budget.has_room(record.level_count() * size_of::<Level>()) && !budget.has_room(self.levels.growth(record)) {
            self.stale = Some(StaleReason::Gap);
            return Err(refusal::full());
        }
        self.levels.apply(record);
        self.lacks_record = false;
        self.memory.resize(bytes_of(&self.levels));
        self.ts = quote.ts();
        self.version = next_version(self.version, now);
        Ok(())
    }

    /// The time since the last record.
    pub(crate) fn silence(&self, now: Moment) -> Duration {
        now.since(self.last_record)
    }

    pub(crate) fn stale_reason(&self, now: Moment, stale_after: Duration) -> Option<StaleReason> {
        let late = self.is_late(now, stale_after).then_some(StaleReason::Late);
        self.interruption(now, stale_after).or(self.lacks_record.then_some(StaleReason::Gap)).or(late)
    }

    fn is_late(&self, now: Moment, stale_after: Duration) -> bool {
        self.recency != Recency::default() && self.recency.is_late(stale_after.saturating_sub(self.silence(now)))
    }

    /// Why the book no longer follows its publisher.
    fn interruption(&self, now: Moment, stale_after: Duration) -> Option<StaleReason> {
        let is_of_feed = self.publisher.as_ref().is_some_and(|name| name.starts_with(BookRecord::FEED_PREFIX));
        let timeout = if is_of_feed { stale_after.min(PUBLISHER_TIMEOUT) } else { stale_after };
        let is_silent = self.silence(now) >= timeout && !mutated(BookMutation::LiveInSilence);
        self.stale.or(is_silent.then_some(StaleReason::Silent))
    }

    pub(crate) fn level_count(&self) -> usize {
        self.levels.level_count()
    }

    /// `epoch` is that of the symbol.
    pub(crate) fn read(&self, query: &BookQuery, epoch: Epoch, now: Moment, stale_after: Duration) -> BookReading {
        let version = Stamp { epoch, seq: self.version };
        let view = if query.known == Some(version) { Bytes::new() } else { self.view(query.shape) };
        BookReading {
            version,
            view,
            stale: self.stale_reason(now, stale_after),
            age: self.silence(now) + self.recency.delay,
        }
    }

    fn view(&self, shape: ViewShape) -> Bytes {
        let mut json = Vec::new();
        self.levels.write_view(shape, &mut json);
        let ts = self.ts.map_or(self.version, i64::unsigned_abs);
        json.extend(format!(r#","ts":{ts}"#).bytes());
        if let Some(source) = self.source {
            json.extend(format!(r#","source":"{}""#, source.as_str()).bytes());
        }
        json.into()
    }

    pub(crate) fn hand_over(self, symbol: Symbol) -> Option<HandedBook> {
        let fields = QuoteFields { ts: self.ts, mark: self.mark, source: self.source, ..QuoteFields::new(symbol) };
        let mut snapshot = Quote::new_book(fields, self.levels.snapshot(self.publisher)).ok()?;
        if !mutated(RecencyMutation::DelayOfBookNotHandedOver) {
            snapshot.set_recency(self.recency);
        }
        let stale = self.stale.or(self.lacks_record.then_some(StaleReason::Gap));
        let stale = stale.filter(|_| !mutated(BookMutation::StalenessNotHandedOver));
        let handed = HandedBook { snapshot, stale, last_record: self.last_record, version: self.version };
        (!mutated(BookMutation::BookNotHandedOver)).then_some(handed)
    }

    /// Continues the book of the previous owner. `None` if there is no memory for it.
    pub(crate) fn resume(handed: &HandedBook, config: &MarketConfig, budget: &Arc<BookBudget>) -> Option<Self> {
        let HandedBook { snapshot: ref quote, stale, last_record, version } = *handed;
        let arrival = Arrival { quote, record: quote.book()?, now: last_record, config, budget };
        Some(Self { stale, last_record, version, ..Self::new(arrival, None).ok()? })
    }
}

/// The time from which silence counts. A record that has waited in a broker does not make a book live.
fn record_time(Arrival { quote, now, config, .. }: Arrival<'_>) -> Moment {
    let too_old = now.before(config.stale_after);
    let is_backlog = quote.origin() == RecordOrigin::Partition && quote.ts().is_some_and(|ts| ts <= too_old.unix_us);
    if is_backlog { too_old } else { now }
}

fn is_heartbeat(delta: &BookRecord) -> bool {
    delta.level_count() == 0 && delta.fields().prev == delta.fields().seq
}

fn is_bare(delta: &BookRecord) -> bool {
    delta.level_count() == 0 && delta.fields().prev.is_none()
}

fn bytes_of(levels: &Book) -> usize {
    size_of::<OwnedBook>() + levels.bytes()
}

fn next_version(version: u64, now: Moment) -> u64 {
    version.saturating_add(1).max(now.unix_us.unsigned_abs())
}
