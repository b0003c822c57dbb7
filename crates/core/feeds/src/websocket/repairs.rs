//! Decides when a book needs a new snapshot, and whether the venue's limits allow the requests for it.

use std::collections::VecDeque;
use std::time::Duration;

use tickwire_quotes::unstable::Book;
use tickwire_timing::Backoff;
use tokio::time::Instant;

use crate::profile::BookCounts;

/// A book that is crossed for longer has probably lost a removal.
const CROSSED_MAX: Duration = Duration::from_secs(5);
/// A book without a record has lost its subscription if bid and ask move for this time.
const FROZEN_AFTER: Duration = Duration::from_secs(5);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// After this many repairs that did not last, the pauses begin. A book that is always wrong must not flood the venue.
const QUICK_REPAIRS: u32 = 10;
const REPAIR_PAUSES: Backoff = Backoff { first: Duration::from_secs(10), cap: HOUR };
/// A repair has lasted if the book is right for this time.
const SETTLED_AFTER: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3_600);

/// Watches one book.
pub(super) struct BookWatch {
    seen: BookCounts,
    last_record: Instant,
    seen_moves: u64,
    /// The first and the last move of bid or ask since the last record.
    moved: Option<(Instant, Instant)>,
    crossed_since: Option<Instant>,
    repair_at: Option<Instant>,
    last_stale: Instant,
    /// The number of repairs since one has lasted.
    repairs: u32,
    paused_until: Instant,
}

impl BookWatch {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            seen: BookCounts::default(),
            last_record: now,
            seen_moves: 0,
            moved: None,
            crossed_since: None,
            repair_at: None,
            last_stale: now,
            repairs: 0,
            paused_until: now,
        }
    }

    /// Only the pauses outlast a connection, because a repair can be a reconnect.
    pub(super) fn restart(&mut self, now: Instant) {
        *self = Self { repairs: self.repairs, paused_until: self.paused_until, ..Self::new(now) };
    }

    /// `book` is `None` while it is stale. A symbol without any record needs no repair: the venue may not know it.
    pub(super) fn observe(&mut self, book: Option<&Book>, counts: BookCounts, now: Instant) {
        let before = std::mem::replace(&mut self.seen, counts);
        if counts.records > before.records {
            self.last_record = now;
            self.moved = None;
        }
        self.crossed_since = book.is_some_and(Book::is_crossed).then(|| self.crossed_since.unwrap_or(now));
        if book.is_none() {
            self.last_stale = now;
        } else if now >= self.last_stale + SETTLED_AFTER {
            self.repairs = 0;
            self.paused_until = now;
        }
        if book.is_some() {
            self.repair_at = None;
        } else if counts.faults > before.faults {
            self.repair_at = Some(now);
        } else if counts.records > 0 {
            self.repair_at.get_or_insert(now + SNAPSHOT_TIMEOUT);
        }
    }

    /// Takes the number of changes of the symbol's bid or ask. Call it before [`observe`](Self::observe).
    pub(super) fn observe_moves(&mut self, moves: u64, now: Instant) {
        if std::mem::replace(&mut self.seen_moves, moves) != moves {
            self.moved = Some((self.moved.map_or(now, |(first, _)| first), now));
        }
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.moved.is_some_and(|(first, last)| last >= first + FROZEN_AFTER)
    }

    pub(super) fn is_crossed_too_long(&self, now: Instant) -> bool {
        self.crossed_since.is_some_and(|since| now >= since + CROSSED_MAX)
    }

    pub(super) fn silence(&self, now: Instant) -> Duration {
        now - self.last_record
    }

    /// When a repair became due, unless it must pause.
    pub(super) fn due_since(&self, now: Instant) -> Option<Instant> {
        self.repair_at.filter(|at| *at <= now && self.paused_until <= now)
    }

    /// A reconnect interrupts the other symbols, so the pauses begin at once.
    pub(super) fn note_reconnect(&mut self, now: Instant) {
        self.repairs = self.repairs.max(QUICK_REPAIRS - 1);
        self.note_repair(now);
    }

    pub(super) fn note_repair(&mut self, now: Instant) {
        self.repairs += 1;
        if let Some(failures) = self.repairs.checked_sub(QUICK_REPAIRS) {
            self.paused_until = now + REPAIR_PAUSES.delay_at(failures, 1.0);
        }
        self.repair_at = Some(now + SNAPSHOT_TIMEOUT);
    }
}

/// Whether most levels of a side are beyond the price at which the copy was once cut.
pub(super) fn is_shallow(book: &Book) -> bool {
    [book.bids(), book.asks()].iter().any(|side| 2 * side.known_count() < side.levels().len())
}

/// The requests of one connection.
#[derive(Default)]
pub(super) struct RequestLog {
    /// The number of all requests so far, also of those that wait for their turn.
    pub(super) queued: usize,
    sent: usize,
    /// When those of the last hour were sent. The pace of messages bounds their number.
    recent: VecDeque<Instant>,
}

impl RequestLog {
    pub(super) fn note_sent(&mut self, now: Instant) {
        self.sent += 1;
        self.recent.drain(..self.expired(now));
        self.recent.push_back(now);
    }

    pub(super) fn has_waiting(&self) -> bool {
        self.sent < self.queued
    }

    pub(super) fn in_last_hour(&self, now: Instant) -> usize {
        self.recent.len() - self.expired(now)
    }

    fn expired(&self, now: Instant) -> usize {
        self.recent.partition_point(|at| *at + HOUR < now)
    }
}

#[test]
fn book_without_records_is_frozen_if_its_quotes_keep_moving() {
    let start = Instant::now();
    let mut watch = BookWatch::new(start);
    // The second, the number of moves, the number of book records, and the result.
    for (second, moves, records, is_frozen) in
        [(1, 1, 0, false), (9, 1, 0, false), (10, 2, 1, false), (11, 3, 1, false), (16, 4, 1, true)]
    {
        let now = start + Duration::from_secs(second);
        watch.observe_moves(moves, now);
        watch.observe(None, BookCounts { records, faults: 0 }, now);
        assert_eq!(watch.is_frozen(), is_frozen, "after {second} s");
    }
}
