//! A feed's own copies of order books. They verify what the venue sends, and repair the books in the market without asking the venue.
//!
//! The code is pure. `now` is in microseconds since the Unix epoch, and `out` gets the records to offer.

mod copy;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc, time::Duration};

use smol_str::SmolStr;
use tickwire_quotes::{Book, BookBudget, BookFields, BookRecord, Quote, QuoteFields, Rejection, Reservation, Symbol};

use self::copy::BookCopy;

/// How often a feed calls [`FeedBooks::poll`].
pub(crate) const POLL_EVERY: Duration = Duration::from_millis(100);
/// After this many levels in snapshots, further repairs wait for the next poll. The feed must also read its venue.
const REPAIR_LEVELS_MAX: usize = 200_000;

tickwire_faults::mutations! {
    /// A deliberate bug in how feeds publish books. The simulator must find each of them.
    FeedBookMutation:

    /// A feed applies a delta after a gap in the venue's numbers.
    VenueGapIgnored,
    /// A feed publishes a book whose checksum is wrong.
    ChecksumIgnored,
    /// A feed sends no snapshot after a refusal.
    RefusalIgnored,
    /// Each run of a feed numbers its records from 1.
    NumberingRepeated,
    /// A feed does not say that it has lost a book.
    LossUnreported,
}

/// The settings of a feed with `books = true`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BookOptions {
    /// Where Binance answers requests for snapshots. By default, it follows from the address of the stream.
    pub snapshot_url: Option<String>,
    /// The most requests there in any minute.
    pub snapshots_per_minute: NonZeroU32,
}

impl Default for BookOptions {
    /// Binance allows 120 snapshots a minute, and three nodes may share an address.
    fn default() -> Self {
        Self { snapshot_url: None, snapshots_per_minute: NonZeroU32::new(40).expect("40 is not zero") }
    }
}

/// Where `book_seq` comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Numbering {
    /// A snapshot has its time as its number, and each delta adds one. So no run continues the numbers of another.
    Own,
    /// From a venue whose numbers mean the same book on every connection.
    Venue,
}

/// Why a feed needs a snapshot from its venue.
#[derive(Debug, thiserror::Error)]
pub enum BookFault {
    /// A delta came while the feed had no copy.
    #[error("a delta came before the snapshot")]
    NoSnapshot,
    /// The numbers of a delta do not continue the copy.
    #[error("a delta is missing")]
    Gap,
    /// The copy differs from the venue's book.
    #[error("the checksum is wrong")]
    Checksum,
    /// The record is malformed.
    #[error(transparent)]
    Invalid(#[from] Rejection),
    /// The copies need too much memory.
    #[error("the feed has no memory for more books; raise books.memory")]
    Full,
}

impl BookFault {
    /// Its name in metrics.
    #[must_use]
    pub const fn label(&self) -> &'static str {
        match self {
            Self::NoSnapshot => "book_missing",
            Self::Gap => "book_gap",
            Self::Checksum => "book_checksum",
            Self::Invalid(_) => "invalid_book",
            Self::Full => "books_full",
        }
    }
}

/// Why a book record did not reach its book.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The owner lacks this record or an earlier one.
    Lost,
    /// Another publisher has the book.
    Taken,
    /// The owner has no memory for it.
    Full,
    /// Any other reason, such as its time. The owner's book may still look live.
    Rejected,
}

impl Refusal {
    /// The meaning of a rejection with this code.
    #[must_use]
    pub fn of_code(code: &str) -> Self {
        match code {
            "book_gap" | "busy" => Self::Lost,
            "book_taken" => Self::Taken,
            "books_full" => Self::Full,
            _ => Self::Rejected,
        }
    }
}

/// The books of a feed, or of one of its connections.
#[derive(Debug)]
pub struct FeedBooks {
    publisher: SmolStr,
    numbering: Numbering,
    copies: BTreeMap<Symbol, BookCopy>,
    memory: Reservation,
}

impl FeedBooks {
    /// Feeds that run at the same time need different names. A name that is too long for a record loses its end.
    #[must_use]
    pub fn new(publisher: &str, numbering: Numbering) -> Self {
        let publisher = [BookRecord::FEED_PREFIX, publisher].concat();
        let publisher = publisher[..publisher.floor_char_boundary(Quote::MARK_BYTES_MAX)].into();
        Self { publisher, numbering, copies: BTreeMap::new(), memory: Reservation::new(Arc::default()) }
    }

    /// Takes the memory from the budget of a node. Call it before the first record.
    #[must_use]
    pub fn with_budget(self, budget: Arc<BookBudget>) -> Self {
        Self { memory: Reservation::new(budget), ..self }
    }

    /// Lets the next poll mark a book as stale that an earlier run may have left.
    pub fn announce(&mut self, symbol: Symbol) {
        self.copies.entry(symbol.clone()).or_insert_with(|| BookCopy::new(symbol, &self.publisher, self.numbering));
    }

    /// Applies a record with the venue's numbers, or without any. `fields` has its symbol, time and source.
    ///
    /// # Errors
    /// If the book is stale until the venue's next snapshot.
    pub fn apply(
        &mut self,
        fields: QuoteFields,
        book: BookFields,
        now: i64,
        out: &mut Vec<Quote>,
    ) -> Result<(), BookFault> {
        self.apply_checked(fields, book, |_| true, now, out)
    }

    /// Like [`apply`](Self::apply), but publishes the record only if the book `is_right` after it.
    ///
    /// # Errors
    /// If the book is stale until the venue's next snapshot.
    pub fn apply_checked(
        &mut self,
        fields: QuoteFields,
        book: BookFields,
        is_right: impl FnOnce(&Book) -> bool,
        now: i64,
        out: &mut Vec<Quote>,
    ) -> Result<(), BookFault> {
        let new = |symbol: &Symbol| BookCopy::new(symbol.clone(), &self.publisher, self.numbering);
        let copy = self.copies.entry(fields.symbol.clone()).or_insert_with_key(new);
        let others = self.memory.bytes() - copy.bytes();
        let check = |book: &Book| {
            if !self.memory.can_have(others + book.bytes()) {
                return Err(BookFault::Full);
            }
            (is_right(book) || tickwire_faults::mutated(FeedBookMutation::ChecksumIgnored))
                .then_some(())
                .ok_or(BookFault::Checksum)
        };
        let result = copy.apply(fields, book, check, now, out).inspect_err(|_| copy.invalidate(out));
        self.memory.resize(others + copy.bytes());
        result
    }

    /// The copy of a book, with the venue's number. `None` while it needs a snapshot.
    #[must_use]
    pub fn book(&self, symbol: &Symbol) -> Option<&Book> {
        self.copies.get(symbol)?.book()
    }

    /// Drops a copy that may be wrong, and marks the book as stale.
    pub fn invalidate(&mut self, symbol: &Symbol, out: &mut Vec<Quote>) {
        if let Some(copy) = self.copies.get_mut(symbol) {
            self.memory.resize(self.memory.bytes() - copy.bytes());
            copy.invalidate(out);
        }
    }

    /// Says whether numbers or checksums of the venue would reveal a lost delta of this book.
    pub(crate) fn set_verified(&mut self, symbol: &Symbol, is_verified: bool) {
        if let Some(copy) = self.copies.get_mut(symbol) {
            copy.is_verified = is_verified;
        }
    }

    pub(crate) fn is_verified(&self, symbol: &Symbol) -> bool {
        self.copies.get(symbol).is_some_and(|copy| copy.is_verified)
    }

    pub(crate) fn has_venue_numbers(&self) -> bool {
        self.numbering == Numbering::Venue
    }

    /// A suspended book is stale, but its copy still follows the venue. Returns whether the suspension begins now.
    pub(crate) fn suspend(&mut self, symbol: &Symbol, is_suspended: bool) -> bool {
        let copy = self.copies.get_mut(symbol);
        copy.is_some_and(|copy| !std::mem::replace(&mut copy.is_suspended, is_suspended) && is_suspended)
    }

    /// The source of all books has ended.
    pub fn invalidate_all(&mut self, out: &mut Vec<Quote>) {
        self.copies.values_mut().for_each(|copy| copy.invalidate(out));
        self.memory.resize(0);
    }

    /// The feed stops. This repeats `stale` for lost books, because the stop may have cancelled its delivery.
    pub(crate) fn close(&mut self, out: &mut Vec<Quote>) {
        self.copies.values_mut().for_each(|copy| copy.send_stale(out));
        self.invalidate_all(out);
    }

    /// Sends the heartbeats and repairs that are due. While the venue is not alive, the books are stale, but the copies stay.
    pub fn poll(&mut self, now: i64, is_alive: bool, out: &mut Vec<Quote>) {
        let mut levels = 0;
        for copy in self.copies.values_mut() {
            if levels < REPAIR_LEVELS_MAX || copy.is_published() {
                let start = out.len();
                copy.poll(now, is_alive, out);
                if levels < REPAIR_LEVELS_MAX {
                    copy.refresh(now, out);
                }
                levels += out[start..].iter().map(level_count).sum::<usize>();
            }
        }
    }

    /// Notes that a record was refused or dropped. The deltas of its book pause until a poll has sent a snapshot.
    pub fn refused(&mut self, symbol: &Symbol, refusal: Refusal, now: i64) {
        if let Some(copy) = self.copies.get_mut(symbol) {
            copy.refused(refusal, now);
        }
    }
}

/// The levels of a book record. Quotes and trades have none.
pub(crate) fn level_count(quote: &Quote) -> usize {
    quote.book().map_or(0, BookRecord::level_count)
}
