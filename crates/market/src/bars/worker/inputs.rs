//! Puts quotes and trades into the queues of the workers, and adds them to the bars from there.

use tickwire_faults::{Unit, point};

use super::Bars;
use crate::{
    Moment, Symbol, TapTrades, TapUpdate,
    bars::{
        BarPrice, SeriesBar, TradeBar,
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
        let lane = &self.lanes[self.lane_of(trades.symbol)];
        if !lane.prices.includes(trades.symbol, BarPrice::Trade) {
            return;
        }
        let inputs = TradeWork::all(trades).map(|work| TradeInput { symbol: trades.symbol.clone(), work });
        // Half of a correction would count its trade twice.
        count_refused(lane.queue.offer_whole(inputs));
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
        if let Some(mid) = update.mid {
            counts.apply(builder, &update.symbol, |builder| builder.apply(&update.symbol, update.event_us, mid));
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
            TradeWork::Prices(remembered) => builder.rebuild_prices(symbol, remembered.clone()),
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
