//! The copy of one book, and the records that keep the owner's book equal to it.

use smol_str::SmolStr;
use tickwire_faults::mutated;
use tickwire_quotes::{Book, BookFields, BookKind, BookRecord, DeltaPlace, Quote, QuoteFields, Rejection, Symbol};

use super::{BookFault, FeedBookMutation, Numbering, Refusal};

/// The most levels on a side. This is twice the depth of the largest view.
const LEVELS_MAX: usize = 10_000;
const HEARTBEAT_EVERY_US: i64 = 1_000_000;
/// The pause between repairs doubles from the first value to the second while records get lost.
const REPAIR_PAUSE_FIRST_US: i64 = 100_000;
const REPAIR_PAUSE_MAX_US: i64 = 1_000_000;
/// The pause after `books_full`, and after other refusals that last. No pause is longer.
const FULL_PAUSE_US: i64 = 10_000_000;
/// A changed book is sent whole after this time. The owner may keep fewer levels, and only a snapshot restores those that it has cut off.
const REFRESH_AFTER_US: i64 = 60_000_000;
/// A venue that sends only old numbers for this long has restarted them.
const REPEATS_MAX_US: i64 = 10_000_000;

/// What the feed knows about the owner's book.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OwnerState {
    /// It has got every record.
    Equal,
    /// It has got `stale`.
    Stale,
    /// It needs a snapshot, or `stale` if there is no copy.
    Unknown,
    /// It needs `stale` before the snapshot, because a live book refuses an earlier time.
    Conflicting,
    /// It takes no records of this feed. A heartbeat is the cheapest way to ask again.
    Closed,
}

#[derive(Debug)]
pub(super) struct BookCopy {
    /// The symbol, and the time and the source of the last change.
    fields: QuoteFields,
    publisher: Option<SmolStr>,
    numbering: Numbering,
    book: Option<Book>,
    pub(super) is_verified: bool,
    pub(super) is_suspended: bool,
    repeats_since: Option<i64>,
    /// The last number that was published.
    seq: u64,
    owner: OwnerState,
    /// When the next heartbeat or repair is due.
    due_at: i64,
    /// The earliest time of the next repair.
    repair_at: i64,
    repair_pause_us: i64,
    /// `None` if no delta has followed the last snapshot.
    refresh_at: Option<i64>,
}

impl BookCopy {
    pub(super) fn new(symbol: Symbol, publisher: &SmolStr, numbering: Numbering) -> Self {
        Self {
            fields: QuoteFields::new(symbol),
            publisher: Some(publisher.clone()),
            numbering,
            book: None,
            is_verified: numbering == Numbering::Venue,
            is_suspended: false,
            repeats_since: None,
            seq: 0,
            owner: OwnerState::Unknown,
            due_at: 0,
            repair_at: 0,
            refresh_at: None,
            repair_pause_us: REPAIR_PAUSE_FIRST_US,
        }
    }

    pub(super) fn book(&self) -> Option<&Book> {
        self.book.as_ref()
    }

    pub(super) fn bytes(&self) -> usize {
        self.book().map_or(0, Book::bytes)
    }

    pub(super) fn is_published(&self) -> bool {
        self.owner == OwnerState::Equal
    }

    /// After an error, the caller must invalidate the copy.
    pub(super) fn apply(
        &mut self,
        fields: QuoteFields,
        record: BookFields,
        check: impl FnOnce(&Book) -> Result<(), BookFault>,
        now: i64,
        out: &mut Vec<Quote>,
    ) -> Result<(), BookFault> {
        match record.kind {
            BookKind::Snapshot => {
                check(self.book.insert(Book::new(&BookRecord::new(record)?, LEVELS_MAX)))?;
                self.fields = fields;
                self.repeats_since = None;
                let is_awaited = self.owner == OwnerState::Unknown && self.is_due(now);
                if is_awaited || self.is_published() || (self.owner == OwnerState::Stale && !self.is_suspended) {
                    self.send_snapshot(now, out)?;
                }
            }
            BookKind::Delta => {
                let Some(delta) = self.verify(record, now)? else { return Ok(()) };
                let book = self.book.as_mut().ok_or(BookFault::NoSnapshot)?;
                book.apply(&delta);
                check(book)?;
                self.fields = fields;
                if self.is_published() {
                    self.send_delta(&delta, out)?;
                    self.refresh_at.get_or_insert(now + REFRESH_AFTER_US);
                }
            }
            BookKind::Stale => self.invalidate(out),
        }
        Ok(())
    }

    /// Returns the delta if it is the next one, and `None` if the copy contains it.
    fn verify(&mut self, delta: BookFields, now: i64) -> Result<Option<BookRecord>, BookFault> {
        let book = self.book.as_ref().ok_or(BookFault::NoSnapshot)?;
        if delta.seq.is_none() {
            let seq = book.seq().unwrap_or(self.seq).wrapping_add(1);
            return Ok(Some(BookRecord::new(BookFields { seq: Some(seq), ..delta })?));
        }
        let delta = BookRecord::new(delta)?;
        let repeats_since = self.repeats_since.take().unwrap_or(now);
        match book.place_of(&delta) {
            DeltaPlace::AfterGap if !mutated(FeedBookMutation::VenueGapIgnored) => Err(BookFault::Gap),
            DeltaPlace::Repeated if now - repeats_since > REPEATS_MAX_US => Err(BookFault::Gap),
            DeltaPlace::Repeated => {
                self.repeats_since = Some(repeats_since);
                Ok(None)
            }
            DeltaPlace::Heartbeat => Ok(None),
            DeltaPlace::Next | DeltaPlace::AfterGap => Ok(Some(delta)),
        }
    }

    pub(super) fn invalidate(&mut self, out: &mut Vec<Quote>) {
        if self.book.take().is_some() && !matches!(self.owner, OwnerState::Stale | OwnerState::Closed) {
            self.send_stale(out);
        }
    }

    pub(super) fn poll(&mut self, now: i64, is_alive: bool, out: &mut Vec<Quote>) {
        let is_right = is_alive && self.book.is_some() && !self.is_suspended;
        match self.owner {
            OwnerState::Equal if !is_right => self.send_stale(out),
            OwnerState::Stale | OwnerState::Closed if !is_right => {}
            _ if !self.is_due(now) => {}
            OwnerState::Equal => {
                self.repair_pause_us = REPAIR_PAUSE_FIRST_US;
                self.send_heartbeat(now, out);
            }
            OwnerState::Closed => {
                self.owner = OwnerState::Unknown;
                self.send_heartbeat(now, out);
            }
            OwnerState::Stale | OwnerState::Unknown | OwnerState::Conflicting => self.repair(now, is_right, out),
        }
    }

    pub(super) fn refresh(&mut self, now: i64, out: &mut Vec<Quote>) {
        if self.is_published() && self.refresh_at.is_some_and(|at| now >= at) {
            self.repair(now, true, out);
        }
    }

    pub(super) fn refused(&mut self, refusal: Refusal, now: i64) {
        if mutated(FeedBookMutation::RefusalIgnored) {
            return;
        }
        if refusal == Refusal::Full {
            self.repair_at = now + FULL_PAUSE_US;
        }
        (self.owner, self.due_at) = match refusal {
            Refusal::Taken => (OwnerState::Closed, now + HEARTBEAT_EVERY_US),
            Refusal::Lost | Refusal::Full if self.owner != OwnerState::Conflicting => {
                (OwnerState::Unknown, self.repair_at)
            }
            Refusal::Lost | Refusal::Full | Refusal::Rejected => (OwnerState::Conflicting, self.repair_at),
        };
    }

    /// A time beyond the longest pause means that the clock was set back.
    fn is_due(&self, now: i64) -> bool {
        now >= self.due_at || self.due_at - now > FULL_PAUSE_US
    }

    fn repair(&mut self, now: i64, is_right: bool, out: &mut Vec<Quote>) {
        let pause_max = if self.owner == OwnerState::Conflicting { FULL_PAUSE_US } else { REPAIR_PAUSE_MAX_US };
        self.repair_at = now + self.repair_pause_us.min(pause_max);
        self.repair_pause_us = (self.repair_pause_us * 2).min(pause_max);
        if !is_right || self.owner == OwnerState::Conflicting {
            self.send_stale(out);
        }
        if is_right && self.send_snapshot(now, out).is_err() {
            self.refused(Refusal::Rejected, now);
        }
    }

    fn send_snapshot(&mut self, now: i64, out: &mut Vec<Quote>) -> Result<(), Rejection> {
        let Some(snapshot) = self.book().map(|book| book.snapshot(None)) else { return Ok(()) };
        let first = if mutated(FeedBookMutation::NumberingRepeated) { 1 } else { now.unsigned_abs() };
        self.seq = self.venue_seq().unwrap_or(first.max(self.seq.wrapping_add(1)));
        out.push(self.record(self.fields.ts, BookFields { seq: Some(self.seq), ..snapshot.fields().clone() })?);
        self.owner = OwnerState::Equal;
        self.refresh_at = None;
        self.due_at = now + HEARTBEAT_EVERY_US;
        Ok(())
    }

    fn send_delta(&mut self, delta: &BookRecord, out: &mut Vec<Quote>) -> Result<(), Rejection> {
        let prev = Some(self.seq);
        self.seq = self.venue_seq().unwrap_or(self.seq.wrapping_add(1));
        out.push(self.record(self.fields.ts, BookFields { prev, seq: Some(self.seq), ..delta.fields().clone() })?);
        Ok(())
    }

    fn send_heartbeat(&mut self, now: i64, out: &mut Vec<Quote>) {
        let seq = Some(self.seq);
        out.extend(self.record(None, BookFields { kind: BookKind::Delta, prev: seq, seq, ..BookFields::default() }));
        self.due_at = now + HEARTBEAT_EVERY_US;
    }

    pub(super) fn send_stale(&mut self, out: &mut Vec<Quote>) {
        if !mutated(FeedBookMutation::LossUnreported) {
            out.extend(self.record(None, BookFields { kind: BookKind::Stale, ..BookFields::default() }));
        }
        self.owner = OwnerState::Stale;
        self.due_at = self.repair_at;
    }

    fn venue_seq(&self) -> Option<u64> {
        self.book()?.seq().filter(|_| self.numbering == Numbering::Venue)
    }

    /// Fails only if the time is out of range.
    fn record(&self, ts: Option<i64>, book: BookFields) -> Result<Quote, Rejection> {
        let record = BookRecord::new(BookFields { publisher: self.publisher.clone(), ..book })?;
        Quote::new_book(QuoteFields { ts, mark: None, ..self.fields.clone() }, record)
    }
}
