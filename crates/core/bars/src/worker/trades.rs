//! Puts trades into the queues of the workers, and adds them to the bars from there.

use std::sync::Arc;

use tickwire_faults::{Unit, point};
use tickwire_quotes::{Symbol, TapTrades};

use super::{
    Bars,
    inputs::{Counts, count_refused},
};
use crate::{
    BarPlace, BarPrices, Candidates, DueSymbols, Interval, LedgerFacts, Start, TradeBar,
    builder::BarBuilder,
    receipt::{MissedTrades, Receipt},
    trade_input::{BarTrade, RebuiltBar, TradeInput, TradeRole, TradeWork},
};

/// Even with little memory, the minutes of this time before the newest trade can still change.
const CHANGING_US: i64 = Interval::Hour.micros();

impl Bars<TradeBar> {
    /// Whether trades must be refused, because a worker is too far behind.
    pub fn is_queue_full(&self) -> bool {
        self.lanes.iter().any(|lane| lane.queue.is_full())
    }

    /// Gives a gap to the bars at the time of a refused trade.
    pub fn queue_refusal(&self, symbol: &Symbol, ts: i64, may_be_first: bool) {
        if may_be_first {
            self.create(symbol);
        }
        let refusal = TradeInput { symbol: symbol.clone(), work: TradeWork::Refusal(ts) };
        let refused = self.lanes[self.lane_of(symbol)].queue.offer([refusal].into_iter());
        count_refused(refused);
    }

    /// Returns how many trades have no session. For very late ones, it adds a receipt.
    pub fn queue_trades(&self, trades: &TapTrades<'_>, facts: &LedgerFacts<'_>, receipts: &mut Vec<Receipt>) -> u64 {
        let symbol = trades.symbol;
        if !self.is_built_for(symbol) {
            return 0;
        }

        let queue = &self.lanes[self.lane_of(symbol)].queue;
        let mut newest = trades.newest_ts.unwrap_or(i64::MIN);
        let mut missed = None;
        let mut doubts = Vec::new();
        let mut closed = 0;
        queue.extend(|inputs| {
            let batch = TradeWork::Batch { before: facts.before, after: facts.after };
            inputs.push(TradeInput { symbol: symbol.clone(), work: batch });
            closed = self.for_each_work(trades, facts, |mut work| {
                if let TradeWork::Trade(trade) = &work {
                    newest = newest.max(trade.ts);
                    doubts.extend(facts.is_repeated.then_some(TradeWork::Doubt(trade.ts)));
                    if newest.abs_diff(trade.ts) > CHANGING_US.unsigned_abs() && trade.role != TradeRole::Replacement {
                        let missed = missed.get_or_insert_with(|| MissedTrades::new(receipts));
                        work = TradeWork::Old(Box::new(*trade), Arc::clone(missed));
                    }
                }
                inputs.push(TradeInput { symbol: symbol.clone(), work });
            });
            inputs.extend(doubts.into_iter().map(|work| TradeInput { symbol: symbol.clone(), work }));
        });

        if missed.is_some() {
            queue.hurry();
        }
        closed
    }

    /// Returns how many trades have no session.
    #[inline]
    fn for_each_work(&self, trades: &TapTrades<'_>, facts: &LedgerFacts<'_>, take: impl FnMut(TradeWork)) -> u64 {
        let lane = &self.lanes[self.lane_of(trades.symbol)];
        if lane.calendar.is_none() && facts.auctions.is_empty() {
            TradeWork::for_each(trades, facts, take);
            return 0;
        }
        lane.sessions.lock().of(trades.symbol, lane.calendar.as_deref()).for_each_work(trades, facts, take)
    }

    /// The work for records that are replayed.
    pub fn work_for(&self, trades: &TapTrades<'_>, facts: &LedgerFacts<'_>) -> Vec<TradeWork> {
        let mut all = Vec::new();
        if !trades.changes.is_empty() {
            self.for_each_work(trades, facts, |work| all.push(work));
        }
        all
    }

    /// Builds stale bars again.
    pub fn rebuilt(
        &self,
        symbol: &Symbol,
        stale: &[BarPlace],
        facts: &LedgerFacts<'_>,
        is_final: bool,
    ) -> Vec<RebuiltBar> {
        let lane = &self.lanes[self.lane_of(symbol)];
        lane.sessions.lock().of(symbol, lane.calendar.as_deref()).rebuilt(stale, facts, is_final)
    }

    /// The caller holds the lock of the shard, so that no batch gets between the ledger and this place in the queue.
    pub fn queue_start(&self, symbol: &Symbol, start: Start) {
        let lane = &self.lanes[self.lane_of(symbol)];
        let input = TradeInput { symbol: symbol.clone(), work: TradeWork::Start(Box::new(start)) };
        lane.queue.extend(|inputs| inputs.push(input));
        lane.queue.hurry();
    }

    /// The bars from which a symbol could continue. If it has trades, its readers wait from now on.
    pub fn candidates(&self, symbol: &Symbol, has_trades: bool) -> Candidates {
        self.with_builder(symbol, |builder| builder.candidates(symbol, has_trades))
    }

    /// Says that another node may have earlier trades of a symbol that has begun here. Until its next start, its first
    /// bars have a gap, and none are saved.
    pub fn make_provisional(&self, symbol: &Symbol) {
        self.with_builder(symbol, |builder| builder.make_provisional(symbol));
    }

    /// Drops what has waited for the start of a symbol that is not owned here.
    pub fn abandon_start(&self, symbol: &Symbol) {
        self.with_builder(symbol, |builder| builder.abandon_start(symbol));
    }

    /// Whether readers of a symbol should wait a moment, because its bars are about to be replaced or completed.
    #[must_use]
    pub fn is_starting(&self, symbol: &Symbol) -> bool {
        self.with_builder(symbol, |builder| builder.is_starting(symbol))
    }

    /// Adds each symbol to a queue when its bars need a start.
    pub fn report_starts_to(&self, due: &Arc<DueSymbols>) {
        self.for_each_builder(|builder| builder.due_starts = Arc::clone(due));
    }

    /// Whether a store takes the bars.
    pub fn is_saved(&self) -> bool {
        self.lanes[0].bounds.is_saved
    }

    /// Which symbols get bars.
    pub fn prices(&self) -> &BarPrices {
        &self.lanes[0].prices
    }
}

pub(crate) fn apply_trades(builder: &mut BarBuilder<TradeBar>, inputs: &[TradeInput]) -> Counts {
    let mut counts = Counts::default();
    for TradeInput { symbol, work } in inputs {
        point(Unit::Bars, || symbol);
        counts.apply_work(builder, symbol, work);
    }
    counts
}

impl Counts {
    #[inline]
    fn apply_work(&mut self, builder: &mut BarBuilder<TradeBar>, symbol: &Symbol, work: &TradeWork) {
        match work {
            TradeWork::Batch { before, after } => builder.begin_batch(symbol, *before, *after),
            TradeWork::Start(start) => apply_start(builder, symbol, start),
            TradeWork::Trade(trade) => {
                self.apply(builder, symbol, trade.ts, |builder| builder.apply_trade(symbol, trade))
            }
            TradeWork::Old(trade, missed) => self.apply_old(builder, symbol, trade, missed),
            TradeWork::Closing(trade) => {
                builder.bars_of(symbol).into_iter().for_each(|bars| bars.change_closing(**trade))
            }
            TradeWork::Prices(remembered) => builder.rebuild_prices(symbol, remembered),
            TradeWork::Doubt(ts) => builder.doubt(symbol, *ts),
            TradeWork::Gap => builder.mark_gap_of(symbol),
            TradeWork::Refusal(ts) => builder.mark_refused_trade(symbol, *ts),
        }
    }

    #[cold]
    fn apply_old(
        &mut self,
        builder: &mut BarBuilder<TradeBar>,
        symbol: &Symbol,
        trade: &BarTrade,
        missed: &MissedTrades,
    ) {
        let late = self.late;
        self.apply(builder, symbol, trade.ts, |builder| builder.apply_trade(symbol, trade));
        if self.late > late {
            missed.add();
        }
    }
}

#[cold]
fn apply_start(builder: &mut BarBuilder<TradeBar>, symbol: &Symbol, start: &Start) {
    // The metrics have counted these trades when they were accepted.
    let mut uncounted = Counts::default();
    builder.start(symbol, start, |builder, work| uncounted.apply_work(builder, symbol, work));
}
