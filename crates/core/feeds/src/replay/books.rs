//! Joins the recorded snapshots and deltas of a track, so that each played delta continues its book. Pure.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use smol_str::SmolStr;
use tickwire_quotes::{Book, BookFields, BookKind, BookRecord, DeltaPlace, Quote, QuoteFields, Symbol};

use crate::books::level_count;

/// The most books of a track. A wrong file can have another symbol in each line.
const BOOKS_MAX: usize = 100_000;
/// The most deltas of a book that wait for its snapshot, and the most levels in those of all books. The oldest deltas are dropped. If the
/// snapshot needs them, that is reported as a gap.
const WAITING_DELTAS_MAX: usize = 2_000;
const WAITING_LEVELS_MAX: usize = 1_000_000;
/// A delta without levels needs as much memory as this many levels.
const DELTA_OVERHEAD_LEVELS: usize = 16;
/// How long a book may stand still while its symbol has old deltas or new best prices. Streams of depth come at least once a second.
const STANDSTILL_MAX: Duration = Duration::from_secs(5);

/// Where a recording has its snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Snapshots {
    /// Before the deltas that continue them.
    InOrder,
    /// Some time later, because they were fetched beside the stream.
    Delayed,
}

/// The books of a track.
#[derive(Debug, Default)]
pub(super) struct BookJoin {
    books: BTreeMap<Symbol, Sequence>,
    waiting_levels: usize,
}

#[derive(Debug, Default)]
struct Sequence {
    /// Only its number is used. `None` while a snapshot is needed.
    book: Option<Book>,
    publisher: Option<SmolStr>,
    /// Whether the played book is live. It can be that of the previous pass.
    is_live: bool,
    had_snapshot: bool,
    /// The first sign since its last change that the book should have changed again.
    behind_since: Option<Duration>,
    waiting: VecDeque<Quote>,
}

impl BookJoin {
    /// Takes the next book record with its offset in the playback, and appends those to play. An error describes a fault of the recording.
    pub(super) fn push(
        &mut self,
        quote: Quote,
        at: Duration,
        snapshots: Snapshots,
        out: &mut Vec<Quote>,
    ) -> Result<(), String> {
        if self.books.len() >= BOOKS_MAX && !self.books.contains_key(quote.symbol()) {
            return Err(format!("a recording has at most {BOOKS_MAX} books"));
        }
        let sequence = self.books.entry(quote.symbol().clone()).or_default();
        let mut result = Ok(());
        let mut records = VecDeque::from([quote]);
        while let Some(quote) = records.pop_front() {
            result = result.and(sequence.apply(&quote, at, snapshots, out));
            if sequence.book.is_some() {
                self.waiting_levels -= sequence.waiting.iter().map(weight).sum::<usize>();
                records.append(&mut sequence.waiting);
            } else if snapshots == Snapshots::Delayed {
                sequence.keep(quote, &mut self.waiting_levels);
            }
        }
        result
    }

    /// Notes that the venue has other best prices, so its depth must follow.
    pub(super) fn note_quote(&mut self, symbol: &Symbol, at: Duration, out: &mut Vec<Quote>) -> Result<(), String> {
        let sequence = self.books.get_mut(symbol).filter(|sequence| sequence.is_live);
        sequence.map_or(Ok(()), |sequence| sequence.note_standstill(symbol, at, "its quotes go on without deltas", out))
    }

    /// The symbols that have had no snapshot.
    pub(super) fn without_snapshot(&self) -> impl Iterator<Item = &Symbol> {
        self.books.iter().filter(|(_, sequence)| !sequence.had_snapshot).map(|(symbol, _)| symbol)
    }

    /// The recording starts again, and so do its numbers.
    pub(super) fn begin_pass(&mut self) {
        for sequence in self.books.values_mut() {
            *sequence = Sequence { is_live: sequence.is_live, ..Sequence::default() };
        }
        self.waiting_levels = 0;
    }

    /// The records that make all books stale at the end of the track.
    pub(super) fn end(&mut self) -> Vec<Quote> {
        let mut out = Vec::new();
        for (symbol, mut sequence) in std::mem::take(self).books {
            sequence.invalidate(&symbol, &mut out);
        }
        out
    }
}

impl Sequence {
    fn apply(&mut self, quote: &Quote, at: Duration, snapshots: Snapshots, out: &mut Vec<Quote>) -> Result<(), String> {
        let Some(record) = quote.book() else { return Ok(()) };
        let BookFields { kind, seq, publisher, .. } = record.fields();
        let symbol = quote.symbol();
        match (kind, &mut self.book) {
            // The deltas are ahead of it.
            (BookKind::Snapshot, Some(book)) if snapshots == Snapshots::Delayed && *seq < book.seq() => {}
            (BookKind::Snapshot, _) => {
                self.book = Some(Book::new(record, 1));
                self.publisher.clone_from(publisher);
                self.is_live = true;
                self.had_snapshot = true;
                self.behind_since = None;
                out.push(quote.clone());
            }
            (_, Some(_)) if *publisher != self.publisher => {
                return Err(format!("the last snapshot of {symbol} is from another publisher"));
            }
            (BookKind::Stale, _) => self.invalidate(symbol, out),
            (BookKind::Delta, None) => {
                self.invalidate(symbol, out);
                if snapshots == Snapshots::InOrder {
                    return Err(format!("the book of {symbol} needs a snapshot before this delta"));
                }
            }
            (BookKind::Delta, Some(book)) => match book.place_of(record) {
                DeltaPlace::Heartbeat => self.behind_since = None,
                DeltaPlace::Repeated => self.note_standstill(symbol, at, "its deltas have only old numbers", out)?,
                DeltaPlace::Next => {
                    book.apply(record);
                    self.behind_since = None;
                    out.push(quote.clone());
                }
                DeltaPlace::AfterGap => {
                    let last =
                        book.seq().map_or("a snapshot without book_seq".to_owned(), |seq| format!("number {seq}"));
                    self.invalidate(symbol, out);
                    return Err(format!(
                        "the book of {symbol} has a gap after {last}, and is stale until its next snapshot"
                    ));
                }
            },
        }
        Ok(())
    }

    /// Without this, heartbeats would keep a frozen book live.
    fn note_standstill(
        &mut self,
        symbol: &Symbol,
        at: Duration,
        cause: &str,
        out: &mut Vec<Quote>,
    ) -> Result<(), String> {
        if at <= *self.behind_since.get_or_insert(at) + STANDSTILL_MAX {
            return Ok(());
        }
        self.invalidate(symbol, out);
        Err(format!("the book of {symbol} is stale until its next snapshot, because {cause}"))
    }

    /// Keeps a delta for the next snapshot. `levels` counts for all books.
    fn keep(&mut self, delta: Quote, levels: &mut usize) {
        *levels += weight(&delta);
        self.waiting.push_back(delta);
        while (self.waiting.len() > WAITING_DELTAS_MAX || *levels > WAITING_LEVELS_MAX)
            && let Some(oldest) = self.waiting.pop_front()
        {
            *levels -= weight(&oldest);
        }
    }

    fn invalidate(&mut self, symbol: &Symbol, out: &mut Vec<Quote>) {
        self.book = None;
        if std::mem::take(&mut self.is_live) {
            let stale = BookRecord::new(BookFields { kind: BookKind::Stale, ..BookFields::default() });
            out.extend(stale.and_then(|stale| Quote::new_book(QuoteFields::new(symbol.clone()), stale)));
        }
    }
}

fn weight(delta: &Quote) -> usize {
    level_count(delta) + DELTA_OVERHEAD_LEVELS
}
