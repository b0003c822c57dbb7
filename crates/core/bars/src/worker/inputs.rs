//! Puts quotes into the queues of the workers, and adds them to the bars from there.

use tickwire_faults::{Unit, point};
use tickwire_quotes::{OutOfOrder, Symbol, TapUpdate};
use tickwire_timing::Moment;

use super::Bars;
use crate::{
    SeriesBar,
    activity::QuotePrices,
    builder::{Applied, BarBuilder},
    metrics as names,
    queue::{BarInput, InputKind, SinglePrice},
};

/// The results for some quotes or trades.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(super) added: u64,
    pub(super) late: u64,
    pub(super) outside: u64,
    pub(super) refused: u64,
}

impl Bars {
    /// Returns how many updates reach no bar. `prices` has the indexes of those that count with a single price, or not
    /// at all, and `of_trades` the indexes of those that are counted with their trades.
    #[inline]
    pub fn queue_counted(
        &self,
        updates: &[TapUpdate],
        prices: &[(usize, Option<SinglePrice>)],
        of_trades: &[usize],
        out_of_order: OutOfOrder,
    ) -> u64 {
        let refused =
            if prices.is_empty() { self.queue_updates(updates) } else { self.queue_inputs(inputs(updates, prices)) };
        if self.lanes[0].calendar.is_none() && out_of_order == OutOfOrder::Reject {
            return refused;
        }
        (refused + self.count_closed_or_late(&inputs(updates, prices), of_trades)).min(updates.len() as u64)
    }

    fn count_closed_or_late(&self, inputs: &(impl Iterator<Item = BarInput> + Clone), of_trades: &[usize]) -> u64 {
        let mut missed = 0;
        for (index, lane) in self.lanes.iter().enumerate() {
            let mut sessions = lane.sessions.lock();
            for (place, input) in inputs.clone().enumerate().filter(|(_, it)| self.lane_of(&it.symbol) == index) {
                let BarInput { symbol, bid: Some(_), ask: Some(_), event_us, .. } = input else { continue };
                let is_taken = sessions.of(&symbol, lane.calendar.as_deref()).takes_quote(event_us);
                missed +=
                    u64::from(!is_taken && self.is_built_for(&symbol) && of_trades.binary_search(&place).is_err());
            }
        }
        missed
    }

    /// Gives a gap to the bars at the time of a refused price.
    pub fn queue_refusal(&self, symbol: &Symbol, event_us: i64, may_be_first: bool) {
        if may_be_first {
            self.create(symbol);
        }
        let kind = InputKind::Refusal;
        let refusal = || BarInput { symbol: symbol.clone(), bid: None, ask: None, event_us, resumes: false, kind };
        self.queue_inputs(std::iter::once_with(refusal));
    }

    /// Returns how many inputs have found the queue full.
    fn queue_inputs(&self, inputs: impl Iterator<Item = BarInput> + Clone) -> u64 {
        let mut refused = 0;
        for (index, lane) in self.lanes.iter().enumerate() {
            refused += lane.queue.offer(inputs.clone().filter(|input| self.lane_of(&input.symbol) == index));
        }
        count_refused(refused);
        refused
    }

    /// Returns how many updates have found the queue full.
    pub(crate) fn queue_updates(&self, updates: &[TapUpdate]) -> u64 {
        let mut refused = 0;
        for (index, lane) in self.lanes.iter().enumerate() {
            refused += lane.queue.offer(updates.iter().filter(|update| self.lane_of(&update.symbol) == index));
        }
        count_refused(refused);
        refused
    }
}

/// Bars skip an update without a price, but still learn from it that its symbol has moved here.
fn inputs(updates: &[TapUpdate], prices: &[(usize, Option<SinglePrice>)]) -> impl Iterator<Item = BarInput> + Clone {
    updates.iter().enumerate().map(|(index, update)| match prices.binary_search_by_key(&index, |(place, _)| *place) {
        Ok(found) => {
            let input = BarInput::from(update);
            let single = prices[found].1;
            let price = single.map(|single| single.price);
            let event_us = single.and_then(|single| single.counts_at_us).unwrap_or(input.event_us);
            BarInput { bid: price, ask: price, event_us, kind: InputKind::SinglePrice, ..input }
        }
        Err(_) => update.into(),
    })
}

#[inline]
pub(super) fn count_refused(refused: u64) {
    if refused > 0 {
        metrics::counter!(names::LAGGED).increment(refused);
    }
}

#[inline(never)] // `make guard` finds it by its name.
pub(super) fn apply_updates(builder: &mut BarBuilder, updates: &[BarInput]) -> Counts {
    let mut counts = Counts::default();
    for update in updates {
        point(Unit::Bars, || &update.symbol);
        if update.resumes {
            builder.resume(&update.symbol);
        }
        if let Some((bid, ask)) = update.bid.zip(update.ask) {
            let prices = match update.kind {
                InputKind::SinglePrice => QuotePrices { mid: bid, spread_bp: None },
                InputKind::Quote | InputKind::Refusal => QuotePrices::new(bid, ask),
            };
            counts.apply(builder, &update.symbol, update.event_us, |builder| {
                builder.apply_quote(&update.symbol, update.event_us, prices)
            });
        } else if update.kind == InputKind::Refusal {
            builder.mark_refused(&update.symbol, update.event_us);
        }
    }
    counts
}

impl Counts {
    /// Applies a quote or a trade, and counts the result.
    #[inline]
    pub(super) fn apply<B: SeriesBar>(
        &mut self,
        builder: &mut BarBuilder<B>,
        symbol: &Symbol,
        ts: i64,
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
            Applied::ToStaleBars => {
                self.added += 1;
                builder.due_starts.add(symbol);
            }
            Applied::Late => {
                self.late += 1;
                builder.bars_of(symbol).into_iter().for_each(|bars| bars.mark_missed(ts));
            }
            Applied::OutsideSessions => self.outside += 1,
            Applied::TooManySymbols => self.refused += 1,
            Applied::NotBuilt => {}
        }
    }
}
