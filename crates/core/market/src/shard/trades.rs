//! The end of a batch with trades: their updates, their way to readers, and their way to taps.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use tickwire_faults::panic_message;
use tickwire_pubsub::{Payload, Role, Topic};

use super::{Outcome, ShardPublisher};
use crate::{
    Moment, TapUpdate,
    aggregator::Aggregator,
    metrics,
    publication::{Publications, message},
    trades::{TradeRun, wire::encode_run},
};

impl ShardPublisher {
    /// Stamps the values that trades have changed. Returns these updates for the taps.
    pub(super) fn stamp_traded(
        &self,
        aggregator: &mut Aggregator,
        now: Moment,
        publications: &mut Publications<'_>,
    ) -> Vec<TapUpdate> {
        let mut updates = Vec::new();
        let whole = publications.list.checkpoint();
        let tapped = self.taps.iter().any(|tap| !tap.skips_updates_by_trades()).then_some(&mut updates);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| aggregator.stamp_traded(now, publications, tapped))) {
            publications.list.truncate(whole);
            self.reopen(aggregator, now, &panic_message(&*panic), publications);
        }
        updates
    }

    /// Whether the bars are so far behind that they can take no further trades.
    pub(super) fn are_trade_bars_busy(&self) -> bool {
        self.bars.as_ref().is_some_and(|bars| bars.trades.is_queue_full())
    }

    /// Gives the trades of the batch to the taps and to the nodes with readers.
    pub(super) fn finish_traded(&self, aggregator: &mut Aggregator, now: Moment, outcome: &mut Outcome) {
        let mut batches = Vec::new();
        let publish = |topic: &Topic, run: TradeRun| {
            let payload = Payload::Binary(encode_run(&run));
            let mut batch = message(topic.clone(), Role::Update, payload, run.last, now.instant);
            batch.covers = u32::try_from(run.records.len()).unwrap_or(u32::MAX);
            batches.push(Arc::new(batch));
        };
        let wanted = |topic: &Topic| self.pubsub.wants(topic);
        let count = aggregator.finish_traded(now, wanted, publish, |trades, facts| {
            self.with_bars(|bars| {
                outcome.report.without_bar += bars.trades.queue_trades(trades, facts, &mut outcome.pending.receipts)
            });
            if !facts.is_repeated {
                self.with_each_tap(|tap| tap.offer_trades(trades));
            }
        });
        metrics::trades_accepted(count);
        // The nodes of readers fetch the trades that they miss after a panic.
        if !batches.is_empty() && catch_unwind(AssertUnwindSafe(|| self.pubsub.broadcast(&batches))).is_err() {
            self.crashes.crashed(now.instant);
        }
    }
}
