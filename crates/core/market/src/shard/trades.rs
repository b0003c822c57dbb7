//! The end of a batch with trades: their updates, their way to readers, and their way to taps.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use tickwire_pubsub::{Payload, Role, Topic};

use super::{Outcome, ShardPublisher};
use crate::{
    Moment, Symbol, TapUpdate, TradeChange,
    aggregator::Aggregator,
    metrics,
    panic_message::panic_message,
    publication::{Publications, message},
    tap::{BarsTap, ChangedAuction},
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

    /// Tells the taps which symbols have a gap in their trades.
    pub(crate) fn mark_trade_gaps(&self, aggregator: &mut Aggregator, now: Moment) {
        for symbol in aggregator.take_trade_gaps() {
            self.revise_trades(&symbol, now, &[], &[]);
        }
    }

    pub(crate) fn revise_trades(
        &self,
        symbol: &Symbol,
        now: Moment,
        changes: &[TradeChange],
        auctions: &[(usize, ChangedAuction)],
    ) {
        self.with_each_tap(|tap| match tap.as_bars() {
            Some(BarsTap::Trade(bars)) => bars.queue_revision(symbol, now.unix_us, changes, auctions),
            _ => tap.revise_trades(symbol, now.unix_us, changes),
        });
    }

    /// Gives the trades of the batch to the taps and to the nodes with readers.
    pub(super) fn finish_traded(&self, aggregator: &mut Aggregator, now: Moment, outcome: &mut Outcome) {
        self.mark_trade_gaps(aggregator, now);
        let mut batches = Vec::new();
        let publish = |topic: &Topic, run: TradeRun| {
            let payload = Payload::Binary(encode_run(&run));
            let mut batch = message(topic.clone(), Role::Update, payload, run.last, now.instant);
            batch.covers = u32::try_from(run.records.len()).unwrap_or(u32::MAX);
            batches.push(Arc::new(batch));
        };
        let wanted = |topic: &Topic| self.pubsub.wants(topic);
        let count = aggregator.finish_traded(now, wanted, publish, |trades, auctions| {
            self.with_each_tap(|tap| match tap.as_bars() {
                Some(BarsTap::Trade(bars)) => {
                    outcome.report.without_bar += bars.queue_trades(trades, auctions, &mut outcome.receipts)
                }
                _ => tap.offer_trades(trades),
            });
        });
        metrics::trades_accepted(count);
        // The nodes of readers fetch the trades that they miss after a panic.
        if !batches.is_empty() && catch_unwind(AssertUnwindSafe(|| self.pubsub.broadcast(&batches))).is_err() {
            self.crashes.crashed(now.instant);
        }
    }
}
