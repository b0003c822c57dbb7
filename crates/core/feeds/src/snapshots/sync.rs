//! Joins the deltas of an instrument with snapshots from the REST API, and decides when it needs another snapshot.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tickwire_quotes::{Book, BookFields, BookRecord, Quote, QuoteFields, Symbol};
use tickwire_timing::Backoff;
use tokio::{
    sync::{mpsc, oneshot, oneshot::error::TryRecvError},
    time::Instant,
};

use super::{Request, backlog::Backlog};
use crate::{
    books::{BookFault, FeedBooks},
    unix_us,
    venue_depth::Depth,
};

/// The most levels whose changes wait for a snapshot, which is about a megabyte.
const BACKLOG_LEVELS_MAX: usize = 8_192;
/// The same while hundreds of instruments can queue for their first request, and none is known to get old snapshots.
const QUEUED_LEVELS_MAX: usize = 512;
/// The shortest pause after a snapshot that was too old. A venue's cache lasts for seconds.
const CACHE_PAUSE: Duration = Duration::from_secs(1);
/// The pauses after failed snapshots. An unknown instrument must not use up the requests of the others.
const BACK_OFF: Backoff = Backoff { first: Duration::from_millis(125), cap: Duration::from_secs(60) };

#[derive(Debug)]
enum Snapshot {
    Unneeded,
    WantedAt(Instant),
    Requested { has_begun: Arc<AtomicBool>, receiver: oneshot::Receiver<Result<Depth, String>> },
}

/// The order book of one instrument on one connection.
#[derive(Debug)]
pub(crate) struct DepthSync {
    symbol: Symbol,
    /// A side of a snapshot with this many levels may have been cut off.
    depth: usize,
    snapshot: Snapshot,
    failures: u32,
    /// Whether a snapshot was older than the backlog.
    is_cached: bool,
    backlog: Option<Backlog>,
    /// The venue's time of the last delta, in microseconds.
    ts: Option<i64>,
    /// The known bids and asks below which the next snapshot is needed. Zero for a complete side.
    known_min: [usize; 2],
    /// The number of the last delta on this connection.
    last_id: Option<u64>,
}

impl DepthSync {
    /// The first delta asks for a snapshot.
    pub(crate) fn new(symbol: Symbol, depth: usize) -> Self {
        Self {
            symbol,
            depth,
            snapshot: Snapshot::Unneeded,
            failures: 0,
            is_cached: false,
            backlog: None,
            ts: None,
            known_min: [0; 2],
            last_id: None,
        }
    }

    /// Forgets the deltas and the request so far, and asks for a snapshot.
    pub(crate) fn restart(&mut self) {
        *self = Self::new(self.symbol.clone(), self.depth);
        self.want_snapshot();
    }

    /// The next connection begins with deltas that the last one has delivered.
    pub(crate) fn note_overlap(&mut self) {
        self.last_id = None;
    }

    pub(crate) fn want_snapshot(&mut self) {
        if matches!(self.snapshot, Snapshot::Unneeded) {
            self.snapshot = Snapshot::WantedAt(Instant::now());
        }
    }

    /// Whether the instrument has shown no sign of life, and its first request has no answer yet.
    pub(crate) fn awaits_first_answer(&self) -> bool {
        !matches!(self.snapshot, Snapshot::Unneeded) && self.failures == 0 && self.last_id.is_none()
    }

    pub(crate) fn read_delta(
        &mut self,
        delta: Depth,
        books: &mut FeedBooks,
        out: &mut Vec<Quote>,
    ) -> Result<(), BookFault> {
        if delta.book.seq < self.last_id {
            books.invalidate(&self.symbol, out);
            self.restart();
            return Err(BookFault::Gap);
        }
        self.last_id = delta.book.seq;
        self.ts = delta.ts();
        let result = books.apply(self.fields(delta.ts()), delta.book.clone(), unix_us(), out);
        if books.book(&self.symbol).is_none_or(|book| self.is_shallow(book)) {
            self.want_snapshot();
        }
        if !matches!(self.snapshot, Snapshot::Unneeded) {
            self.keep(&delta.book);
        }
        if matches!(result, Err(BookFault::NoSnapshot)) { Ok(()) } else { result }
    }

    /// Sends the request that is due, or returns its answer, which the caller must [apply](Self::read_snapshot).
    pub(crate) fn poll(&mut self, instrument: &str, requests: &mpsc::Sender<Request>) -> Option<Result<Depth, String>> {
        if matches!(self.snapshot, Snapshot::WantedAt(at) if at <= Instant::now())
            && let Ok(permit) = requests.try_reserve()
        {
            let (answer, receiver) = oneshot::channel();
            let has_begun = Arc::new(AtomicBool::new(false));
            permit.send(Request { instrument: instrument.to_owned(), has_begun: Arc::clone(&has_begun), answer });
            self.snapshot = Snapshot::Requested { has_begun, receiver };
        }
        let Snapshot::Requested { receiver, .. } = &mut self.snapshot else { return None };
        let answer = receiver.try_recv();
        if matches!(answer, Ok(Err(_)) | Err(TryRecvError::Closed)) {
            self.retry_later(Duration::ZERO);
        }
        answer.ok()
    }

    pub(crate) fn read_snapshot(
        &mut self,
        snapshot: Depth,
        books: &mut FeedBooks,
        out: &mut Vec<Quote>,
    ) -> Result<(), BookFault> {
        self.join(snapshot, books, out).inspect_err(|fault| {
            let is_too_old = matches!(fault, BookFault::Gap);
            self.is_cached |= is_too_old;
            self.retry_later(if is_too_old { CACHE_PAUSE } else { Duration::ZERO });
        })
    }

    /// Publishes the snapshot together with the deltas after it, so that a live book never goes back.
    fn join(&mut self, snapshot: Depth, books: &mut FeedBooks, out: &mut Vec<Quote>) -> Result<(), BookFault> {
        let ts = self.ts.max(snapshot.ts());
        let sides = [&snapshot.book.bids, &snapshot.book.asks];
        let known_min = sides.map(|levels| if levels.len() < self.depth { 0 } else { levels.len() / 2 });
        let [bids, asks] =
            sides.map(|levels| levels.iter().filter(|_| levels.len() >= self.depth).map(|level| level.price));
        let known_to = [bids.min(), asks.max()];
        let record = BookRecord::new(BookFields { is_partial: false, known_to, ..snapshot.book })?;
        let mut book = Book::new(&record, Book::LEVELS_MAX);

        if let Some(backlog) = &self.backlog {
            let rest = book.seq().and_then(|seq| backlog.since(seq)).ok_or(BookFault::Gap)?;
            book.apply(&BookRecord::new(rest)?);
        }
        if book.seq() < self.last_id.max(books.book(&self.symbol).and_then(Book::seq)) {
            return Err(BookFault::Gap);
        }

        books.apply(self.fields(ts), book.snapshot(None).fields().clone(), unix_us(), out)?;
        *self = Self { known_min, last_id: self.last_id, ..Self::new(self.symbol.clone(), self.depth) };
        Ok(())
    }

    /// The backlog stays, so that it soon reaches back as far as the venue's cache.
    fn retry_later(&mut self, pause_min: Duration) {
        let pause = BACK_OFF.steady_delay_at(self.failures, 0.0).max(pause_min);
        self.snapshot = Snapshot::WantedAt(Instant::now() + pause);
        self.failures = self.failures.saturating_add(1);
    }

    fn is_shallow(&self, book: &Book) -> bool {
        let [bids_min, asks_min] = self.known_min;
        book.bids().known_count() < bids_min || book.asks().known_count() < asks_min
    }

    fn keep(&mut self, delta: &BookFields) {
        let is_sent =
            matches!(&self.snapshot, Snapshot::Requested { has_begun, .. } if has_begun.load(Ordering::Relaxed));
        let levels_max = if is_sent || self.is_cached { BACKLOG_LEVELS_MAX } else { QUEUED_LEVELS_MAX };
        self.backlog = Backlog::extend(self.backlog.take(), delta, levels_max);
    }

    fn fields(&self, ts: Option<i64>) -> QuoteFields {
        QuoteFields { ts, ..QuoteFields::new(self.symbol.clone()) }
    }
}

#[cfg(test)]
mod tests {
    use tickwire_quotes::{BookKind, Level};

    use super::*;
    use crate::books::Numbering;

    fn record(kind: BookKind, seq: u64) -> Depth {
        let [price, size] = [1 + seq % 1_000, seq].map(|number| number.to_string().parse().unwrap());
        let book = BookFields { kind, seq: Some(seq), bids: vec![Level { price, size }], ..BookFields::default() };
        Depth { instrument: None, venue_ns: None, book }
    }

    #[tokio::test(start_paused = true)]
    async fn busy_book_joins_a_snapshot_that_is_seconds_old() {
        const DELTAS_PER_SECOND: u64 = 2_000;
        const AGE_S: u64 = 5;
        let symbol: Symbol = "A".parse().unwrap();
        let mut books = FeedBooks::new("test", Numbering::Venue);
        let mut sync = DepthSync::new(symbol.clone(), usize::MAX);
        let (requests, mut queue) = mpsc::channel::<Request>(1);

        let mut seq = 1_000_000;
        for _ in 0..2 * AGE_S {
            for _ in 0..DELTAS_PER_SECOND {
                seq += 1;
                sync.read_delta(record(BookKind::Delta, seq), &mut books, &mut Vec::new()).unwrap();
            }
            sync.poll("A", &requests);
            if let Ok(request) = queue.try_recv() {
                request.answer.send(Ok(record(BookKind::Snapshot, seq - AGE_S * DELTAS_PER_SECOND))).ok();
                let snapshot = sync.poll("A", &requests).unwrap().unwrap();
                sync.read_snapshot(snapshot, &mut books, &mut Vec::new()).ok();
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }

        let book = books.book(&symbol).expect("the book is live");
        assert_eq!((book.seq(), book.bids().levels().len()), (Some(seq), 1_000));
    }
}
