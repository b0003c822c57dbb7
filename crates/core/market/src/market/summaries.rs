//! Reads the summaries of this node's symbols, reports their changes, and compares them with the daily bars.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use tickwire_bars::{Bars, DueSymbols, TradeBar, metrics::QUEUE_DEPTH};
use tickwire_quotes::{BatchParts, FieldNames, Indexed};

use super::Market;
use crate::{
    Rejected, Symbol,
    aggregator::SymbolSummary,
    instruments::Splits,
    statistics::day::TradingDays,
    summary::{DayRules, Summary, from_bars::DailyBars},
};

/// The most summaries that are compared under one lock of a shard.
const CHECKS_MAX: usize = 128;

/// The pause between two rounds. It grows with the number of comparisons, so that a long queue is not read all the
/// time.
const ROUND_PAUSE: Duration = Duration::from_millis(5);
const PAUSE_FOR_SYMBOL: Duration = Duration::from_micros(5);

/// The most changed symbols that are reported before other tasks run.
const REPORTED_MAX: usize = 2_000;

/// While one exists, the market notes which symbols change.
#[derive(Debug)]
pub struct ChangeInterest(Market);

impl Drop for ChangeInterest {
    fn drop(&mut self) {
        self.0.count_interest(|count| count - 1);
    }
}

impl Market {
    /// Sets the calendar and the named fields, and has the bars report their revisions. Call it before the first quote.
    pub fn keep_days(&self, rules: DayRules, mid: &Bars, trades: &Bars<TradeBar>) {
        let due = &self.0.budget.due_summaries;
        due.start();
        mid.report_revisions_to(due);
        trades.report_revisions_to(due);
        self.set_day_rules(rules);
    }

    /// The same without bars.
    pub fn set_day_rules(&self, rules: DayRules) {
        let rules = self.0.day_rules.get_or_init(|| Arc::new(rules));
        self.0.shards.iter().for_each(|shard| shard.lock().set_day_rules(Arc::clone(rules)));
    }

    /// The named fields that publishers can send.
    #[must_use]
    pub fn field_names(&self) -> &FieldNames {
        &self.0.day_rules.get_or_init(Arc::default).fields
    }

    /// The value, the day and the named fields of a symbol. `None` unless this node owns it.
    #[must_use]
    pub fn summary(&self, symbol: &Symbol, splits: &Splits) -> Option<SymbolSummary> {
        let now = self.0.publisher.clock.now();
        self.shard(symbol).lock().summary(symbol, splits, now)
    }

    /// The days of a symbol without a summary, such as one that has only imported bars.
    #[must_use]
    pub fn days_from_bars(&self, symbol: &Symbol, splits: &Splits, mid: &Bars, trades: &Bars<TradeBar>) -> TradingDays {
        let mut summary = Summary::default();
        summary.take_bars(&DailyBars { mid: mid.daily_bars(symbol), traded: trades.daily_bars(symbol) });

        let calendar = self.0.day_rules.get().and_then(|rules| rules.calendar.as_ref());
        summary.days(splits, calendar.and_then(|calendar| calendar.hours(symbol)).map(Arc::as_ref))
    }

    /// Whether the mid prices of an own symbol have all come without a bid or without an ask.
    #[must_use]
    pub fn has_only_single_prices(&self, symbol: &Symbol) -> bool {
        self.shard(symbol).lock().has_only_single_prices(symbol)
    }

    /// Marks the day of a symbol as incomplete, if this node owns it.
    pub fn mark_day(&self, symbol: &Symbol) {
        self.shard(symbol).lock().note_lost_records(symbol, self.0.publisher.clock.now());
    }

    /// The symbols that wait for [`check_summaries`](Self::check_summaries).
    #[must_use]
    pub fn due_summaries(&self) -> &DueSymbols {
        &self.0.budget.due_summaries
    }

    /// Has the changes of symbols [reported](Self::report_changes) until the last such interest is dropped.
    #[must_use]
    pub fn watch_changes(&self) -> ChangeInterest {
        self.count_interest(|count| count + 1);
        ChangeInterest(self.clone())
    }

    fn count_interest(&self, change: impl FnOnce(usize) -> usize) {
        let mut count = self.0.change_interests.lock();
        let was_wanted = *count > 0;
        *count = change(*count);
        if was_wanted != (*count > 0) {
            self.0.shards.iter().for_each(|shard| shard.lock().note_changes(!was_wanted));
        }
    }

    /// Calls `report` with the symbols that have changed on this node, come to it or left it. Never returns.
    pub async fn report_changes(&self, report: impl Fn(&[Symbol])) {
        loop {
            self.0.budget.changed.notified().await;
            for shard in &self.0.shards {
                let changed = shard.lock().take_changed();
                for part in changed.chunks(REPORTED_MAX) {
                    report(part);
                    tokio::task::yield_now().await;
                }
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    /// Compares summaries with the daily bars whenever these may know more, and never returns. `has_bars` says whether
    /// the earlier bars of a symbol have arrived.
    pub async fn check_summaries(&self, mid: &Bars, trades: &Bars<TradeBar>, has_bars: impl Fn(&Symbol) -> bool) {
        loop {
            let mut due = self.due_summaries().all().await;
            let pause = ROUND_PAUSE + PAUSE_FOR_SYMBOL * u32::try_from(due.len()).unwrap_or(u32::MAX);
            due.sort_by_cached_key(|(symbol, _)| self.shard_of(symbol));

            for of_shard in due.chunk_by(|(one, _), (other, _)| self.shard_of(one) == self.shard_of(other)) {
                for part in of_shard.chunks(CHECKS_MAX) {
                    let awaits_bars = |symbol| self.shard(symbol).lock().awaits_bars(symbol);
                    let ready = part.iter().filter(|(symbol, _)| !awaits_bars(symbol) || has_bars(symbol));
                    self.check_part(ready.cloned().collect(), mid, trades).await;
                    tokio::task::yield_now().await;
                }
            }

            let left = u32::try_from(self.due_summaries().count()).unwrap_or(u32::MAX);
            metrics::gauge!(QUEUE_DEPTH, "queue" => "days").set(left);
            tokio::time::sleep(pause).await;
        }
    }

    /// All symbols must be in one shard.
    async fn check_part(&self, due: Vec<(Symbol, u64)>, mid: &Bars, trades: &Bars<TradeBar>) {
        let symbols: Vec<_> = due.iter().map(|(symbol, _)| symbol.clone()).collect();
        let Some(shard) = symbols.first().map(|symbol| self.shard(symbol)) else { return };

        // Under the lock, no record can get between the summaries and the places in the queues of the bars.
        let reads = {
            let mut aggregator = shard.lock();
            let checked: Vec<_> = symbols.iter().map(|it| (it.clone(), aggregator.begin_bar_check(it))).collect();
            join(mid.daily_bars_in_turn(&checked), trades.daily_bars_in_turn(&checked))
        };
        let (Some(mid), Some(traded)) = reads.await else { return };

        let mut aggregator = shard.lock();
        for (((symbol, ticket), mid), traded) in due.iter().zip(mid).zip(traded) {
            if aggregator.finish_bar_check(symbol, &DailyBars { mid, traded }) {
                self.due_summaries().finish(symbol, *ticket);
            }
        }
    }

    /// Rejects the records with fields that this node does not read. Only some formats know the names themselves.
    #[inline]
    pub(super) fn reject_unknown_fields(&self, batch: &mut BatchParts) {
        let BatchParts { quotes, rejected, notices, .. } = batch;
        if quotes.iter().all(|record| record.quote.named_fields().is_none()) {
            return;
        }

        quotes.retain(|Indexed { index, quote }| {
            let checked = quote.named_fields().map_or(Ok(()), |fields| self.field_names().check(fields));
            let Err(rejection) = checked else { return true };

            rejected.push(Rejected { index: *index, rejection });
            notices.extend(quote.refusal().map(|quote| Indexed { index: *index, quote }));
            false
        });
    }
}
