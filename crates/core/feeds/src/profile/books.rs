//! Applies the book records of one connection to the feed's copies, and notices when a copy is wrong.

use std::collections::HashMap;

use tickwire_quotes::{
    Decimal, Quote, QuoteFields, Rejection, Symbol,
    internal::excerpt,
    parse_ts, parse_whole,
    unstable::{Book, BookFields, BookKind, JsonMessage, Level, invalid_book},
};

use super::{
    event::Event,
    levels::{LevelReader, PricesById},
    record::Record,
    rule::Rule,
};
use crate::books::{BookFault, FeedBooks};

/// The books of one connection.
#[derive(Debug)]
pub(crate) struct Books {
    pub(crate) copies: FeedBooks,
    states: HashMap<Symbol, BookState>,
    /// The number of checksums that matched.
    pub(super) checksums: u64,
}

#[derive(Debug, Default)]
struct BookState {
    /// The venue's number of the last record.
    seq: Option<u64>,
    /// The best levels in the last quote.
    top: [Option<Level>; 2],
    prices: PricesById,
}

impl Books {
    pub(super) fn new(copies: FeedBooks) -> Self {
        Self { copies, states: HashMap::new(), checksums: 0 }
    }

    pub(super) fn restart(&mut self) {
        self.states.clear();
    }

    /// Adds the records to publish to `out`, and returns the venue's time. After a fault, the caller must [invalidate](Self::invalidate) the book.
    pub(super) fn apply<'a>(
        &mut self,
        rule: &'a Rule,
        symbol: &Symbol,
        source: &mut JsonMessage<'a>,
        now_us: i64,
        out: &mut Vec<Quote>,
    ) -> Result<Option<i64>, BookFault> {
        let state = self.states.entry(symbol.clone()).or_default();
        let Header { mut book, ts, checksum } = Header::read(rule, source).map_err(BookFault::Invalid)?;
        if book.kind == BookKind::Snapshot {
            state.prices = PricesById::new();
        } else if self.copies.book(symbol).is_none() {
            return Err(BookFault::NoSnapshot);
        } else if !state.can_precede(&book) {
            return Err(BookFault::Gap);
        }
        LevelReader { rule, prices: &mut state.prices, book: &mut book }.read(source).map_err(BookFault::Invalid)?;
        // The copies would drop a delta with the current number. It can be a further part, and a true repeat is harmless.
        state.seq = book.seq.take();
        book.prev = None;
        let fields = QuoteFields { ts, ..QuoteFields::new(symbol.clone()) };
        let checksum = rule.checksum.zip(checksum);
        let is_right = |book: &Book| checksum.is_none_or(|(method, stated)| method.of(book) == stated);
        self.copies.apply_checked(fields.clone(), book, is_right, now_us, out)?;
        self.copies.set_verified(symbol, state.seq.is_some() || checksum.is_some());
        self.checksums += u64::from(checksum.is_some());
        if rule.top {
            out.extend(self.copies.book(symbol).and_then(|book| state.top_quote(book, fields)));
        }
        Ok(ts)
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

    fn top_quote(&mut self, book: &Book, fields: QuoteFields) -> Option<Quote> {
        let top = [book.bids().best(), book.asks().best()];
        if std::mem::replace(&mut self.top, top) == top {
            return None;
        }
        let [bid, ask] = top.map(|best| Some(best.map_or(Decimal::ZERO, |level| level.price)));
        let [bid_size, ask_size] = top.map(|best| best.map(|level| level.size));
        Quote::new(QuoteFields { bid, ask, bid_size, ask_size, ..fields }).ok()
    }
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
