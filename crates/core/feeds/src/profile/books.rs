//! Applies the book records of one connection to the feed's copies, and notices when a copy is wrong.

use std::collections::HashMap;

use tickwire_quotes::{
    Book, BookFields, BookKind, JsonMessage, Quote, QuoteFields, Rejection, Symbol, excerpt, invalid_book, parse_ts,
    parse_whole,
};

use super::{
    event::Event,
    levels::{LevelReader, PricesById},
    record::Record,
    rule::Rule,
    scale::Scale,
};
use crate::{
    books::{BookFault, FeedBooks},
    snapshots::DepthSync,
    venue_depth::Depth,
};

/// The books of one connection.
#[derive(Debug)]
pub(crate) struct Books {
    pub(crate) copies: FeedBooks,
    states: HashMap<Symbol, BookState>,
    /// The levels on a side of a snapshot, if the profile fetches them over HTTP.
    fetched_depth: Option<usize>,
    /// The number of checksums that matched.
    pub(super) checksums: u64,
}

#[derive(Debug, Default)]
struct BookState {
    /// The venue's number of the last record.
    seq: Option<u64>,
    /// The number that the last delta got from its time, if none was lost since.
    seq_by_time: Option<u64>,
    /// Whether the subscription was silent until its snapshot was requested, and no delta has come or been lost since.
    was_quiet: bool,
    sync: Option<DepthSync>,
    prices: PricesById,
}

impl Books {
    pub(super) fn new(copies: FeedBooks, fetched_depth: Option<usize>) -> Self {
        Self { copies, states: HashMap::new(), fetched_depth, checksums: 0 }
    }

    pub(super) fn restart(&mut self) {
        self.states.clear();
    }

    /// Adds the records to publish to `out`, and returns the venue's time. After a fault, the caller must [invalidate](Self::invalidate) the book.
    pub(super) fn apply<'a>(
        &mut self,
        rule: &'a Rule,
        symbol: &Symbol,
        scale: Scale,
        source: &mut JsonMessage<'a>,
        now_us: i64,
        out: &mut Vec<Quote>,
    ) -> Result<Option<i64>, BookFault> {
        if self.fetched_depth.is_some() {
            let depth = read_depth(rule, scale, source)?;
            let ts = depth.ts();
            return self.join(rule, symbol, depth, out).map(|()| ts);
        }
        let state = self.states.entry(symbol.clone()).or_default();
        let Header { mut book, ts, checksum } = Header::read(rule, source).map_err(BookFault::Invalid)?;
        if book.kind == BookKind::Snapshot {
            state.prices = PricesById::new();
        } else if self.copies.book(symbol).is_none() {
            return Err(BookFault::NoSnapshot);
        } else if !state.can_precede(&book) {
            return Err(BookFault::Gap);
        }
        LevelReader { rule, scale, prices: &mut state.prices, book: &mut book }
            .read(source)
            .map_err(BookFault::Invalid)?;
        // The copies would drop a delta with the current number. It can be a further part, and a true repeat is harmless.
        state.seq = book.seq.take();
        book.prev = None;
        let fields = QuoteFields { ts, ..QuoteFields::new(symbol.clone()) };
        let checksum = rule.checksum.zip(checksum);
        let is_right = |book: &Book| checksum.is_none_or(|(method, stated)| method.of(book, scale) == stated);
        self.copies.apply_checked(fields, book, is_right, now_us, out)?;
        self.copies.set_verified(symbol, state.seq.is_some() || checksum.is_some());
        self.checksums += u64::from(checksum.is_some());
        Ok(ts)
    }

    /// Applies a record of a profile that fetches its snapshots.
    pub(super) fn join(
        &mut self,
        rule: &Rule,
        symbol: &Symbol,
        mut depth: Depth,
        out: &mut Vec<Quote>,
    ) -> Result<(), BookFault> {
        let state = self.states.entry(symbol.clone()).or_default();
        let sync =
            state.sync.get_or_insert_with(|| DepthSync::new(symbol.clone(), self.fetched_depth.unwrap_or(usize::MAX)));
        state.seq = depth.book.seq.filter(|_| rule.has("book_seq"));
        if depth.book.kind == BookKind::Snapshot {
            sync.read_snapshot(depth, &mut self.copies, out)?;
            self.copies.set_verified(symbol, state.seq.is_some());
            return Ok(());
        }

        // Times cannot show that a first delta follows its snapshot. The book stays live while another one checks it.
        let current = self.copies.book(symbol).and_then(Book::seq);
        let is_unproven = std::mem::take(&mut state.was_quiet) && state.seq.is_none() && current.is_some();
        if let Some(time) = depth.book.seq.filter(|_| state.seq.is_none()) {
            // Several deltas can have the same time.
            depth.book.prev = if is_unproven { current.min(Some(time)) } else { state.seq_by_time };
            depth.book.seq = Some(state.seq_by_time.map_or(time, |last| time.max(last + 1)));
            state.seq_by_time = depth.book.seq;
        }
        sync.read_delta(depth, &mut self.copies, out)?;
        if is_unproven {
            sync.want_snapshot();
        }
        self.copies.book(symbol).map(drop).ok_or(BookFault::NoSnapshot)
    }

    /// `None` unless the profile fetches its snapshots.
    pub(super) fn sync(&mut self, symbol: &Symbol) -> Option<&mut DepthSync> {
        let depth = self.fetched_depth?;
        Some(
            self.states
                .entry(symbol.clone())
                .or_default()
                .sync
                .get_or_insert_with(|| DepthSync::new(symbol.clone(), depth)),
        )
    }

    /// Asks for the snapshot of a book whose subscription has brought no delta.
    pub(super) fn note_quiet(&mut self, symbol: &Symbol) {
        let Some(sync) = self.sync(symbol) else { return };
        sync.want_snapshot();
        self.states.entry(symbol.clone()).or_default().was_quiet = true;
    }

    pub(crate) fn awaits_first_snapshots(&self) -> bool {
        self.states.values().filter_map(|state| state.sync.as_ref()).any(DepthSync::awaits_first_answer)
    }

    /// A delta may be lost. Times do not reveal that, so the next delta must not count as the successor of the last.
    pub(super) fn note_loss(&mut self, symbol: &Symbol) {
        if let Some(state) = self.states.get_mut(symbol) {
            state.seq_by_time = None;
            state.was_quiet = false;
        }
    }

    /// Makes a book stale until its next snapshot. `records` has what the copies have already said about it.
    pub(super) fn invalidate(
        &mut self,
        symbol: &Symbol,
        reason: &'static str,
        mut records: Vec<Quote>,
    ) -> Event<'static> {
        self.copies.invalidate(symbol, &mut records);
        Event::Stale { symbol: symbol.clone(), reason, records }
    }

    /// The books in which a lost delta would stay unnoticed. A checksum is not enough, because it covers only the best levels.
    pub(super) fn unnumbered(&self) -> Vec<Symbol> {
        self.states.iter().filter(|(_, state)| state.seq.is_none()).map(|(symbol, _)| symbol.clone()).collect()
    }
}

impl BookState {
    /// A connection keeps the order. So a lower number is no duplicate: the venue has restarted its numbers.
    fn can_precede(&self, delta: &BookFields) -> bool {
        let Some((current, seq)) = self.seq.zip(delta.seq) else { return self.seq == delta.seq };
        let prev = delta.prev.unwrap_or(seq.saturating_sub(1));
        prev == current || (prev..=seq).contains(&current)
    }
}

/// Reads a record of a profile that fetches its snapshots. If the venue has no numbers, the time serves as one.
pub(super) fn read_depth<'a>(rule: &'a Rule, scale: Scale, source: &mut JsonMessage<'a>) -> Result<Depth, Rejection> {
    let Header { mut book, ts, .. } = Header::read(rule, source)?;
    LevelReader { rule, scale, prices: &mut PricesById::new(), book: &mut book }.read(source)?;
    let seq = if rule.has("book_seq") { book.seq } else { ts.map(i64::unsigned_abs) };
    book.seq = Some(seq.ok_or_else(|| invalid_book("the record lacks its book_seq or ts"))?);
    Ok(Depth { instrument: None, venue_ns: ts.map(|ts| ts.saturating_mul(1_000)), book })
}

/// A record without its levels.
struct Header {
    book: BookFields,
    ts: Option<i64>,
    checksum: Option<u32>,
}

impl Header {
    fn read<'a>(rule: &'a Rule, source: &mut JsonMessage<'a>) -> Result<Self, Rejection> {
        let record = Record::read(rule, source)?;
        let number = |name| {
            let parse =
                |text: &str| parse_whole(text.as_bytes()).ok_or_else(|| unexpected(name, text, "a whole number"));
            record.get(name).map(parse).transpose()
        };
        let kind = parse_kind(record.get("book").unwrap_or_default())?;
        let mut book = BookFields { kind, seq: number("book_seq")?, ..BookFields::default() };
        if kind == BookKind::Snapshot {
            book.window = rule.window;
        } else {
            book.prev = number("book_prev")?.or(number("book_first")?.map(|first| first.saturating_sub(1)));
        }
        let ts = record.get("ts").map(|text| parse_ts(text.as_bytes())).transpose()?;
        let checksum = rule.checksum.map(|_| parse_checksum(record.get("checksum").unwrap_or_default())).transpose()?;
        Ok(Self { book, ts, checksum: checksum.filter(|stated| *stated != 0) })
    }
}

fn parse_kind(text: &str) -> Result<BookKind, Rejection> {
    let kind = BookKind::parse(text.as_bytes()).ok().filter(|kind| *kind != BookKind::Stale);
    kind.ok_or_else(|| unexpected("book", text, "snapshot or delta; set values.book"))
}

fn parse_checksum(text: &str) -> Result<u32, Rejection> {
    let number = text.parse::<u32>().or_else(|_| text.parse().map(i32::cast_unsigned));
    number.map_err(|_| unexpected("checksum", text, "a number of 32 bits"))
}

fn unexpected(name: &str, text: &str, expected: &str) -> Rejection {
    invalid_book(format!("{name} is {:?}, expected {expected}", excerpt(text.as_bytes())))
}
