//! The market as the destination of a feed.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_feeds::{Offered, QuoteSink, Refusal, SinkError};
use tickwire_market::{Batch, BookBudget, Market, Quote, STORE_NOT_OPEN};
use tickwire_runtime::traces::Traces;
use tickwire_timing::Throttle;

use crate::protocols::publish;

/// Creates the sinks of feeds.
#[derive(Debug, Clone)]
pub(crate) struct MarketSink {
    pub(crate) market: Market,
    pub(crate) traces: Option<Arc<Traces>>,
}

impl MarketSink {
    /// The sink of the feed with this name.
    pub(crate) fn of_feed(&self, name: &str) -> FeedSink {
        FeedSink { market: self.market.clone(), feed: name.to_owned(), traces: self.traces.clone(), log_limit: None }
    }
}

/// Publishes the quotes of a feed in the market.
#[derive(Debug)]
pub(crate) struct FeedSink {
    market: Market,
    /// Its name, which is the publisher in the log and the metrics.
    feed: String,
    traces: Option<Arc<Traces>>,
    /// `None` if rejections are only counted.
    log_limit: Option<Throttle>,
}

impl FeedSink {
    /// Also logs some of the records that the market rejects.
    pub(crate) fn with_log(self) -> Self {
        const LOG_EVERY: Duration = Duration::from_secs(10);
        Self { log_limit: Some(Throttle::new(LOG_EVERY)), ..self }
    }

    fn log_rejection(&self, quote: &Quote, code: &str) {
        if let Some(suppressed) = self.log_limit.as_ref().and_then(|limit| limit.pass(Instant::now())) {
            tracing::warn!(feed = self.feed, symbol = %quote.symbol(), code, suppressed, "the market rejects a record of a feed");
        }
    }
}

impl QuoteSink for FeedSink {
    async fn notify(&self, notices: Vec<Quote>) {
        publish::offer(&self.market, notices.into(), None).await;
    }

    fn book_budget(&self) -> Arc<BookBudget> {
        self.market.book_budget()
    }

    async fn offer(&self, quotes: Vec<Quote>) -> Result<Offered, SinkError> {
        // The copy is needed for retryable rejections, which the feed offers again.
        let batch = Batch::from(quotes.clone()).published_by(&self.feed).never_resent();
        let traced = self.traces.as_ref().and_then(|traces| traces.feed());
        let report = publish::offer(&self.market, batch, traced).await.with_uncommitted();
        let mut offered = Offered { accepted: report.accepted, ..Offered::default() };
        let mut quotes: Vec<_> = quotes.into_iter().map(Some).collect();
        for rejected in report.rejected {
            match quotes.get_mut(rejected.index as usize).and_then(Option::take) {
                // A store can stay away for hours, and the quotes of the feed must not wait behind its trades.
                Some(quote) if rejected.rejection.retryable() && rejected.rejection.code() != STORE_NOT_OPEN => {
                    offered.rest.push(quote);
                }
                Some(quote) => {
                    let code = rejected.rejection.code();
                    let refusal = quote.book().map(|_| Refusal::of_code(code));
                    // A gap in a book is not worth a log line, because the feed repairs it by itself.
                    if refusal != Some(Refusal::Lost) {
                        self.log_rejection(&quote, code);
                    }
                    offered.refusals.extend(refusal.map(|refusal| (quote.symbol().clone(), refusal)));
                    offered.rejected += 1;
                }
                None => offered.rejected += 1,
            }
        }
        Ok(offered)
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;
    use tickwire_market::{Clock, MarketConfig, MarketSeams, QuoteFields};
    use tickwire_pubsub::{LoneNode, NodeId, PubSub};

    use super::*;

    #[tokio::test]
    async fn feed_whose_times_are_ahead_is_named_in_the_metric() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _local = metrics::set_default_local_recorder(&recorder);
        let node = Arc::new(LoneNode::new(NodeId::new("test", 1)));
        let pubsub = PubSub::new(node.clone());
        let clock = Clock::system();
        let ahead_us = clock.now().unix_us + 30_000_000;
        let seams = MarketSeams {
            members: node.clone(),
            peers: node,
            pubsub,
            clock,
            bars: None,
            taps: Vec::new(),
            recorder: None,
        };
        let market = MarketSink { market: Market::new(MarketConfig::default(), seams), traces: None };
        let fields = QuoteFields::new("EURUSD".parse().unwrap());
        let quote = QuoteFields { bid: Some("1.1".parse().unwrap()), ts: Some(ahead_us), ..fields };
        let quote = Quote::new(quote).unwrap();
        let offered = market.of_feed("recorded").offer(vec![quote]).await.unwrap();
        assert_eq!(offered.accepted, 1);
        let metrics = recorder.handle().render();
        assert!(metrics.contains("tickwire_quotes_ahead_total{publisher=\"recorded\"} 1"), "{metrics}");
    }
}
