//! Offers the quotes of a feed to a sink, and retries while the sink is busy.

use std::time::Duration;

use metrics::{Counter, Gauge};
use tickwire_quotes::{Quote, Symbol};
use tokio::time::Instant;

use super::books::{FeedBooks, Refusal, level_count};
use super::{QuoteSink, SinkError, metrics as names, unix_us};

/// The shortest and the longest pause between retries, if the sink does not set one.
const RETRY_FIRST: Duration = Duration::from_millis(2);
const RETRY_MAX: Duration = Duration::from_millis(100);
/// The longest pause that a sink can set.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);
/// The most records in one offer.
const OFFER_RECORDS_MAX: usize = 256;
/// An offer ends with the record that reaches this number of levels.
const OFFER_LEVELS_MAX: usize = 20_000;
/// How long a feed that stops tries to mark its books as stale.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to retry if the sink is busy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RetryLimit {
    /// Without a limit. A recording can wait, and none of its quotes may be lost.
    Unlimited,
    /// For this time. Old quotes of a live venue have little value, and newer ones follow.
    For(Duration),
}

/// The result of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Delivered {
    pub(super) accepted: u64,
    pub(super) rejected: u64,
}

/// Delivers the quotes of one feed to a sink, and updates the metrics of the feed.
#[derive(Debug)]
pub(super) struct Delivery<'a, S> {
    sink: &'a S,
    retry_limit: RetryLimit,
    feed: String,
    quotes: Counter,
    rejected: Counter,
    busy: Counter,
    dropped: Counter,
    queue_depth: Gauge,
    queue_capacity: Gauge,
}

impl<'a, S: QuoteSink> Delivery<'a, S> {
    pub(super) fn new(feed: &str, sink: &'a S, retry_limit: RetryLimit) -> Self {
        let feed = feed.to_owned();
        Self {
            sink,
            retry_limit,
            quotes: metrics::counter!(names::QUOTES, "feed" => feed.clone()),
            rejected: metrics::counter!(names::REJECTED, "feed" => feed.clone()),
            busy: metrics::counter!(names::BUSY, "feed" => feed.clone()),
            dropped: metrics::counter!(names::DROPPED, "feed" => feed.clone()),
            queue_depth: metrics::gauge!(names::QUEUE_DEPTH, "queue" => format!("feed:{feed}")),
            queue_capacity: metrics::gauge!(names::QUEUE_CAPACITY, "queue" => format!("feed:{feed}")),
            feed,
        }
    }

    /// Offers quotes in order until all are accepted or the retry limit is reached. If the future is dropped, the remaining quotes are
    /// lost.
    pub(super) async fn deliver(&self, quotes: Vec<Quote>) -> Result<Delivered, SinkError> {
        self.offer(quotes, |_, _| {}).await
    }

    /// Delivers any number of records, and tells `books` which of theirs were refused or dropped.
    pub(super) async fn deliver_with_books(
        &self,
        quotes: Vec<Quote>,
        books: &mut FeedBooks,
    ) -> Result<Delivered, SinkError> {
        let mut total = Delivered::default();
        let mut quotes = quotes.into_iter();
        while let Some(offer) = next_offer(&mut quotes) {
            let delivered = self.offer(offer, |symbol, refusal| books.refused(symbol, refusal, unix_us())).await?;
            total.accepted += delivered.accepted;
            total.rejected += delivered.rejected;
        }
        Ok(total)
    }

    /// Marks the books of a feed that stops as stale. If that fails, their silence does it later.
    pub(super) async fn close_books(&self, books: &mut FeedBooks) {
        let mut records = Vec::new();
        books.close(&mut records);
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.deliver_with_books(records, books)).await;
    }

    async fn offer(
        &self,
        mut quotes: Vec<Quote>,
        mut refused: impl FnMut(&Symbol, Refusal),
    ) -> Result<Delivered, SinkError> {
        if quotes.first().and_then(Quote::notice).is_some() {
            let accepted = quotes.len() as u64;
            self.sink.notify(quotes).await;
            return Ok(Delivered { accepted, rejected: 0 });
        }
        let began = Instant::now();
        let mut pause = RETRY_FIRST;
        let mut delivered = Delivered::default();
        while !quotes.is_empty() {
            let offered = self.sink.offer(quotes).await?;
            offered.refusals.iter().for_each(|(symbol, refusal)| refused(symbol, *refusal));
            // It is no fault that the same feed on another node has a book.
            let taken = offered.refusals.iter().filter(|(_, refusal)| *refusal == Refusal::Taken).count();
            delivered.accepted += offered.accepted;
            delivered.rejected += offered.rejected;
            self.quotes.increment(offered.accepted);
            self.rejected.increment(offered.rejected.saturating_sub(taken as u64));
            quotes = offered.rest;
            if quotes.is_empty() {
                break;
            }
            self.busy.increment(1);
            if matches!(self.retry_limit, RetryLimit::For(limit) if began.elapsed() + pause > limit) {
                self.dropped.increment(quotes.len() as u64);
                let records = quotes.iter().filter(|quote| quote.book().is_some());
                records.for_each(|record| refused(record.symbol(), Refusal::Lost));
                break;
            }
            tokio::time::sleep(offered.retry_after.unwrap_or(pause).min(RETRY_AFTER_MAX)).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
        Ok(delivered)
    }

    /// Counts malformed input of the feed.
    pub(super) fn bad_input(&self, reason: &'static str) {
        names::count_bad_input(&self.feed, reason);
    }

    /// Updates the gauges for the queue between the reader and the playback.
    pub(super) fn queued(&self, depth: usize, capacity: usize) {
        self.queue_depth.set(u32::try_from(depth).unwrap_or(u32::MAX));
        self.queue_capacity.set(u32::try_from(capacity).unwrap_or(u32::MAX));
    }
}

/// Takes as many records as fit into one offer. `None` if there are none.
pub(super) fn next_offer(quotes: &mut std::vec::IntoIter<Quote>) -> Option<Vec<Quote>> {
    let count = offer_size(quotes.as_slice());
    (count > 0).then(|| quotes.take(count).collect())
}

/// How many of the first records fit into one offer. Notices are not mixed with other records.
pub(super) fn offer_size(quotes: &[Quote]) -> usize {
    let mut levels = 0;
    let fits = |quote: &&Quote| {
        let has_room = levels < OFFER_LEVELS_MAX;
        levels += level_count(quote);
        has_room && quote.notice().is_some() == quotes[0].notice().is_some()
    };
    quotes.iter().take(OFFER_RECORDS_MAX).take_while(fits).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::TestSink;
    use crate::simulated::{SimulatedConfig, Simulation};

    fn quotes(count: usize) -> Vec<Quote> {
        let mut market = Simulation::new(SimulatedConfig::default());
        (0..count).filter_map(|_| market.next_tick()).map(|tick| tick.quote).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn unlimited_retries_deliver_every_quote() {
        let sink = TestSink { busy: 50.into(), ..TestSink::default() };
        let delivered = Delivery::new("test", &sink, RetryLimit::Unlimited).deliver(quotes(64)).await.unwrap();
        assert_eq!((delivered.accepted, sink.count()), (64, 64));
    }

    #[tokio::test(start_paused = true)]
    async fn limited_retries_drop_quotes_after_the_timeout() {
        let sink = TestSink { busy: u32::MAX.into(), ..TestSink::default() };
        let began = Instant::now();
        let retry_limit = RetryLimit::For(Duration::from_secs(1));
        // A busy sink accepts half of the offered quotes. With a single quote this is zero, so the sink never accepts it.
        let delivered = Delivery::new("test", &sink, retry_limit).deliver(quotes(1)).await.unwrap();
        assert_eq!(sink.count() as u64, delivered.accepted);
        assert!(began.elapsed() <= Duration::from_secs(1), "gave up after {:?}", began.elapsed());
        assert_eq!(delivered.accepted, 0);
    }
}
