//! Joins the deltas of an instrument with snapshots from the REST API, and decides when it needs another snapshot.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tickwire_quotes::unstable::{Book, BookFields, BookRecord, DeltaPlace};
use tickwire_quotes::{Quote, QuoteFields, Symbol};
use tickwire_timing::Backoff;
use tokio::sync::{mpsc, oneshot, oneshot::error::TryRecvError};
use tokio::time::Instant;

use super::Request;
use crate::books::{BookFault, FeedBooks};
use crate::unix_us;
use crate::venue_depth::Depth;

/// The memory for the deltas that wait for a snapshot: about 20 s of the busiest instrument. Beyond it, the oldest are dropped.
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// The same before the request is sent. Hundreds of instruments can wait, and a snapshot is only slightly older than its request.
const QUEUED_BYTES_MAX: usize = 32 << 10;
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
    buffer: VecDeque<BookFields>,
    buffer_bytes: usize,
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
            buffer: VecDeque::new(),
            buffer_bytes: 0,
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
            self.keep(delta.book);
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
            self.retry_later();
        }
        answer.ok()
    }

    pub(crate) fn read_snapshot(
        &mut self,
        snapshot: Depth,
        books: &mut FeedBooks,
        out: &mut Vec<Quote>,
    ) -> Result<(), BookFault> {
        self.join(snapshot, books, out).inspect_err(|_| self.retry_later())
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
        let seq = book.seq();
        for delta in self.buffer.iter().filter(|delta| delta.seq > seq) {
            let delta = BookRecord::new(delta.clone())?;
            match book.place_of(&delta) {
                DeltaPlace::Next => book.apply(&delta),
                DeltaPlace::AfterGap => return Err(BookFault::Gap),
                DeltaPlace::Heartbeat | DeltaPlace::Repeated => {}
            }
        }
        if book.seq() < self.last_id {
            return Err(BookFault::Gap);
        }
        books.apply(self.fields(ts), book.snapshot(None).fields().clone(), unix_us(), out)?;
        *self = Self { known_min, last_id: self.last_id, ..Self::new(self.symbol.clone(), self.depth) };
        Ok(())
    }

    /// The next snapshot is newer than all deltas so far. The last one stays to prove that.
    fn retry_later(&mut self) {
        self.trim(0);
        self.snapshot = Snapshot::WantedAt(Instant::now() + BACK_OFF.steady_delay_at(self.failures, 0.0));
        self.failures = self.failures.saturating_add(1);
    }

    fn is_shallow(&self, book: &Book) -> bool {
        let [bids_min, asks_min] = self.known_min;
        book.bids().known_count() < bids_min || book.asks().known_count() < asks_min
    }

    fn keep(&mut self, delta: BookFields) {
        self.buffer_bytes += bytes_of(&delta);
        self.buffer.push_back(delta);
        let is_sent =
            matches!(&self.snapshot, Snapshot::Requested { has_begun, .. } if has_begun.load(Ordering::Relaxed));
        self.trim(if is_sent { BUFFER_BYTES_MAX } else { QUEUED_BYTES_MAX });
    }

    fn trim(&mut self, bytes_max: usize) {
        while self.buffer_bytes > bytes_max && self.buffer.len() > 1 {
            self.buffer_bytes -= self.buffer.pop_front().as_ref().map_or(0, bytes_of);
        }
    }

    fn fields(&self, ts: Option<i64>) -> QuoteFields {
        QuoteFields { ts, ..QuoteFields::new(self.symbol.clone()) }
    }
}

fn bytes_of(delta: &BookFields) -> usize {
    size_of::<BookFields>() + size_of_val(&*delta.bids) + size_of_val(&*delta.asks)
}
