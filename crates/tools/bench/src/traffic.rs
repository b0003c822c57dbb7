//! Shuffles the scheduled quotes, mixes them with trades, and spreads them over several nodes.

use std::{
    net::SocketAddr,
    num::NonZeroU64,
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_pubsub::mix;

use crate::{
    BenchError, Target,
    adapter::{DueQuote, PublishOutcome, Publisher, PublisherOptions, ServerAdapter},
    balancer::Balancer,
};

/// How the quotes of a load are published. By default, they go to the first node in the order of their symbols, without trades.
#[derive(Debug, Clone, Default)]
pub struct Traffic {
    /// Whether the symbols have a fixed pseudo-random order.
    pub shuffle: bool,
    /// The addresses for publishers at further nodes.
    pub spread: Vec<SocketAddr>,
    /// The number of quotes for which one trade is added.
    pub quotes_per_trade: Option<NonZeroU64>,
}

impl Traffic {
    /// Lets a target get this traffic.
    ///
    /// # Errors
    /// If there are trades, and the target takes none.
    pub fn apply(self, mut target: Target) -> Result<Target, BenchError> {
        if self.quotes_per_trade.is_some() && !target.adapter.has_trades() {
            let problem = "--trades works only for Tickwire, over gRPC or as JSON; leave out --peer and --via csv";
            return Err(BenchError::Option(problem.to_owned()));
        }
        target.traffic = self;
        Ok(target)
    }

    /// The symbol that is published for each symbol of the schedule.
    pub(crate) fn order(&self, symbols: usize) -> Arc<[usize]> {
        let mut order: Vec<usize> = (0..symbols).collect();
        if self.shuffle {
            order.sort_by_key(|symbol| mix(*symbol as u64));
        }
        order.into()
    }

    /// Connects a publisher. `order` is the result of [`Self::order`].
    pub(crate) fn publisher(
        &self,
        adapter: &dyn ServerAdapter,
        options: &PublisherOptions,
        order: Arc<[usize]>,
    ) -> Result<Box<dyn Publisher>, BenchError> {
        let publisher = if self.spread.is_empty() {
            adapter.publisher(options)?
        } else {
            Box::new(Balancer::connect(adapter, &self.spread, options, order.len())?)
        };
        let quotes_per_trade = self.quotes_per_trade;
        Ok(Box::new(TrafficPublisher { publisher, order, quotes_per_trade, trades: 0, batch: Vec::new() }))
    }
}

struct TrafficPublisher {
    publisher: Box<dyn Publisher>,
    order: Arc<[usize]>,
    quotes_per_trade: Option<NonZeroU64>,
    /// The number of trades that were sent.
    trades: u64,
    batch: Vec<DueQuote>,
}

impl Publisher for TrafficPublisher {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        self.batch.clear();
        for due in batch {
            let quote = DueQuote { symbol: self.order[due.symbol], ..*due };
            // A trade and the next quote of its symbol in the batch make one update. So the schedule still gives the number of updates.
            if self.quotes_per_trade.is_some_and(|quotes| (due.seq + due.symbol as u64) % quotes == 0) {
                self.batch.push(DueQuote { is_trade: true, ..quote });
                self.trades += 1;
            }
            self.batch.push(quote);
        }
        self.publisher.send(&self.batch)
    }

    fn wait_until(&mut self, time: Instant) -> Result<(), BenchError> {
        self.publisher.wait_until(time)
    }

    fn finish(self: Box<Self>, timeout: Duration) -> Result<PublishOutcome, BenchError> {
        let outcome = self.publisher.finish(timeout)?;
        // The report counts quotes. A rejected trade shows as a rejected quote.
        Ok(PublishOutcome { accepted: outcome.accepted.saturating_sub(self.trades), ..outcome })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn shuffled_batch_reaches_all_sockets() {
        for (shuffle, reached) in [(false, 2), (true, 10)] {
            for batch in (Traffic { shuffle, ..Traffic::default() }).order(500).chunks(100) {
                let sockets: BTreeSet<_> = batch.iter().map(|symbol| symbol / 50).collect();
                assert_eq!(sockets.len(), reached);
            }
        }
    }
}
