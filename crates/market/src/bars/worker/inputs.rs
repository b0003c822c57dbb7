//! Puts quotes and trades into the queues of the workers, and adds them to the bars from there.

use tickwire_faults::{Unit, point};

use super::Bars;
use crate::{
    Moment, Symbol, TapTrades, TapUpdate, TradeChange,
    bars::{
        BarPrice, SeriesBar, TradeBar,
        activity::QuotePrices,
        builder::{Applied, BarBuilder},
        metrics as names,
        queue::BarInput,
        trade_input::{TradeInput, TradeWork},
    },
};

/// The results for some quotes or trades.
#[derive(Debug, Default)]
pub(in crate::bars) struct Counts {
    pub(super) added: u64,
    pub(super) late: u64,
    pub(super) outside: u64,
    pub(super) refused: u64,
}

impl Bars {
    pub(in crate::bars) fn queue_updates(&self, updates: &[TapUpdate]) {
        let mut refused = 0;
        for (index, lane) in self.lanes.iter().enumerate() {
            refused += lane.queue.offer(updates.iter().filter(|update| self.lane_of(&update.symbol) == index));
        }
        count_refused(refused);
    }
}

impl Bars<TradeBar> {
    pub(in crate::bars) fn queue_trades(&self, trades: &TapTrades<'_>) {
        let symbol = trades.symbol;
        self.queue_work(symbol, |queue| {
            TradeWork::for_each(trades, |work| queue.push(TradeInput { symbol: symbol.clone(), work }));
        });
    }

    pub(in crate::bars) fn queue_revision(&self, symbol: &Symbol, accepted_us: i64, changes: &[TradeChange]) {
        self.queue_work(symbol, |queue| {
            let mut take = |work| queue.push(TradeInput { symbol: symbol.clone(), work });
            changes.iter().for_each(|change| TradeWork::for_each_of_change(change, accepted_us, &mut take));
            take(TradeWork::Gap);
        });
    }

    #[inline]
    fn queue_work(&self, symbol: &Symbol, add: impl FnOnce(&mut Vec<TradeInput>)) {
        let lane = &self.lanes[self.lane_of(symbol)];
        if lane.prices.includes(symbol, BarPrice::Trade) {
            // Half of a correction would count its trade twice.
            count_refused(lane.queue.offer_whole(add));
        }
    }
}

#[inline]
fn count_refused(refused: u64) {
    if refused > 0 {
        metrics::counter!(names::LAGGED).increment(refused);
    }
}

pub(super) fn apply_updates(builder: &mut BarBuilder, updates: &[BarInput]) -> Counts {
    let mut counts = Counts::default();
    for update in updates {
        point(Unit::Bars, || &update.symbol);
        if update.resumes {
            builder.resume(&update.symbol);
        }
        if let Some((bid, ask)) = update.bid.zip(update.ask) {
            let prices = QuotePrices::new(bid, ask);
            counts
                .apply(builder, &update.symbol, |builder| builder.apply_quote(&update.symbol, update.event_us, prices));
        }
    }
    counts
}

pub(in crate::bars) fn apply_trades(builder: &mut BarBuilder<TradeBar>, inputs: &[TradeInput]) -> Counts {
    let mut counts = Counts::default();
    for TradeInput { symbol, work } in inputs {
        point(Unit::Bars, || symbol);
        match work {
            TradeWork::Resume => builder.resume(symbol),
            TradeWork::Trade(trade) => counts.apply(builder, symbol, |builder| builder.apply_trade(symbol, trade)),
            TradeWork::Prices(remembered) => builder.rebuild_prices(symbol, (**remembered).clone()),
            TradeWork::Gap => _ = builder.mark_gap_of(symbol),
        }
    }
    counts
}

impl Counts {
    /// Applies a quote or a trade, and counts the result.
    #[inline]
    fn apply<B: SeriesBar>(
        &mut self,
        builder: &mut BarBuilder<B>,
        symbol: &Symbol,
        apply: impl Fn(&mut BarBuilder<B>) -> Applied,
    ) {
        let mut applied = apply(builder);
        let is_late = matches!(applied, Applied::Late | Applied::ToLongBars);
        if is_late && builder.remove_after(symbol, Moment::now().bars_until()) {
            tracing::warn!(%symbol, "bars from the future were removed, because the clock was wrong");
            if applied == Applied::Late {
                applied = apply(builder);
            }
        }
        match applied {
            Applied::Added | Applied::ToLongBars => self.added += 1,
            Applied::Late => self.late += 1,
            Applied::OutsideSessions => self.outside += 1,
            Applied::TooManySymbols => self.refused += 1,
            Applied::NotBuilt => {}
        }
    }
}
