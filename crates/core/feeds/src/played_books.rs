//! The books of a feed that sets its own pace: a replay or the simulated market.

use tickwire_quotes::{Book, BookFields, Quote, QuoteFields, Symbol};
use tokio::time::Instant;

use crate::{
    QuoteSink, SinkError,
    books::{BookFault, FeedBooks, Numbering, POLL_EVERY},
    delivery::{Delivered, Delivery},
    metrics::count_bad_input,
    unix_us,
};

/// The feed's copies, and the time of their next heartbeats and repairs.
pub(crate) struct PlayedBooks {
    feed: String,
    copies: FeedBooks,
    /// `None` until the first book record, so that a feed without books never wakes for them.
    poll_at: Option<Instant>,
    has_warned: bool,
}

impl PlayedBooks {
    pub(crate) fn new(feed: &str, sink: &impl QuoteSink, numbering: Numbering) -> Self {
        let copies = FeedBooks::new(&sink.book_publisher(feed), numbering).with_budget(sink.book_budget());
        Self { feed: feed.to_owned(), copies, poll_at: None, has_warned: false }
    }

    pub(crate) fn book(&self, symbol: &Symbol) -> Option<&Book> {
        self.copies.book(symbol)
    }

    /// Applies a record with the symbol, time and source of `quote`. Returns `false` if the copy cannot take it.
    pub(crate) fn apply(&mut self, quote: &Quote, record: BookFields, out: &mut Vec<Quote>) -> bool {
        self.poll_at.get_or_insert_with(|| Instant::now() + POLL_EVERY);
        let fields = QuoteFields { ts: quote.ts(), source: quote.source(), ..QuoteFields::new(quote.symbol().clone()) };
        self.copies.apply(fields, record, unix_us(), out).map_err(|fault| self.report(quote.symbol(), &fault)).is_ok()
    }

    fn report(&mut self, symbol: &Symbol, fault: &BookFault) {
        count_bad_input(&self.feed, fault.label());
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(feed = self.feed, %symbol, %fault, "a book is not played; further ones are only counted");
        }
    }

    /// When the feed must deliver again, if its next tick is due at this time.
    pub(crate) fn wake_at(&self, due: Instant) -> Instant {
        self.poll_at.map_or(due, |poll_at| poll_at.min(due))
    }

    /// Delivers records, followed by the heartbeats and repairs that are due.
    pub(crate) async fn deliver<S: QuoteSink>(
        &mut self,
        delivery: &Delivery<'_, S>,
        mut records: Vec<Quote>,
    ) -> Result<Delivered, SinkError> {
        let Some(poll_at) = &mut self.poll_at else { return delivery.deliver(records).await };
        let now = Instant::now();
        if *poll_at <= now {
            *poll_at = now + POLL_EVERY;
            self.copies.poll(unix_us(), true, &mut records);
        }
        delivery.deliver_with_books(records, &mut self.copies).await
    }

    /// Marks the books as stale, because the feed is stopped.
    pub(crate) async fn close<S: QuoteSink>(&mut self, delivery: &Delivery<'_, S>) {
        if self.poll_at.is_some() {
            delivery.close_books(&mut self.copies).await;
        }
    }
}
