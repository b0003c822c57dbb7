//! The books of a shard's symbols.

use tickwire_quotes::BookRecord;

use super::{Aggregator, Applied, Slot};
use crate::{
    Moment, Quote, Rejection,
    books::{
        owned::{self, Arrival, Effect, HandedBook, OwnedBook},
        reading::{BookAnswer, BookQuery},
    },
    metrics,
    ownership::Owner,
};

/// The numbers of books on a node.
#[derive(Debug, Default)]
pub(crate) struct BookCounts {
    pub(crate) live: u32,
    pub(crate) stale: u32,
}

impl Aggregator {
    #[inline(never)]
    pub(super) fn apply_book(
        &mut self,
        slot: u32,
        quote: &Quote,
        record: &BookRecord,
        now: Moment,
    ) -> Result<Applied, Rejection> {
        let arrival = Arrival { quote, record, now, config: &self.config, budget: &self.budget.books };
        Ok(match owned::apply(&mut self.symbols[slot as usize].book, arrival)? {
            Effect::Applied => Applied::Booked(Slot(slot)),
            Effect::Duplicate => Applied::Duplicate,
        })
    }

    /// The ticker of a symbol moves even if its book does not fit. The publisher then gets `book_gap`.
    pub(super) fn resume_book(&self, handed: &HandedBook) -> Option<Box<OwnedBook>> {
        let book = OwnedBook::resume(handed, &self.config, &self.budget.books);
        if book.is_none() {
            metrics::book_dropped();
        }
        book.map(Box::new)
    }

    pub(crate) fn read_book(&self, query: &BookQuery, now: Moment) -> BookAnswer {
        let Some(state) = self.state(&query.symbol) else {
            return if self.owner(&query.symbol) == Owner::This { BookAnswer::NoBook } else { BookAnswer::Later };
        };
        let read = |book: &OwnedBook| book.read(query, state.stream.stamp().epoch, now, self.config.stale_after);
        state.book.as_deref().map(read).map_or(BookAnswer::NoBook, BookAnswer::Book)
    }

    pub(crate) fn count_books(&self, counts: &mut BookCounts, now: Moment) {
        for book in self.symbols.iter().filter_map(|(_, state)| state.book.as_ref()) {
            match book.stale_reason(now, self.config.stale_after) {
                None => counts.live += 1,
                Some(_) => counts.stale += 1,
            }
        }
    }
}
