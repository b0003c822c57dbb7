//! The one budget for the memory of a node. Near its limit the node keeps less history, and at last it refuses new symbols.

use std::time::Duration;

use ::metrics::gauge;
use tickwire_market::{
    Market,
    bars::{BarPrice, Bars, TradeBar},
    unstable::HistoryShare,
};
use tickwire_pubsub::unstable::ticks_every;
use tokio_util::sync::CancellationToken;

use crate::{
    config::Settings,
    runtime::{memory, metrics},
};

const INTERVAL: Duration = Duration::from_secs(1);

/// The history shrinks from all to its minimum while the used memory grows from one of these percentages to the other.
const SHORT_FROM: u64 = 55;
const SHORTEST_FROM: u64 = 80;

/// The rest is for the symbols and clients of a node that stops.
const FULL_FROM: u64 = 85;

#[derive(Debug, Clone, Copy)]
pub(crate) struct MemoryBudget {
    pub(crate) limit: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Allowance {
    history: HistoryShare,
    is_full: bool,
}

/// The parts that give memory back.
#[derive(Debug, Clone)]
pub(crate) struct Histories {
    pub(crate) market: Market,
    pub(crate) bars: Bars,
    pub(crate) trade_bars: Bars<TradeBar>,
}

impl MemoryBudget {
    /// `None` if neither the settings nor the system name a limit.
    pub(crate) fn of(settings: &Settings) -> Option<Self> {
        let limits = settings.memory_limit.into_iter().chain(memory::usage().map(|usage| usage.limit));
        limits.min().map(|limit| Self { limit })
    }

    /// The most symbols with a series of bars. Bars grow for days after their symbol was accepted, so their shortest history has a reserved place.
    pub(crate) fn symbols_with_bars(self, price: BarPrice) -> usize {
        let symbols = match price {
            BarPrice::Mid => self.limit / 2 / (26 << 10),
            BarPrice::Trade => self.limit / 2 / (46 << 10),
        };
        symbols.try_into().unwrap_or(usize::MAX)
    }

    /// It depends only on the present use. The process keeps freed memory, so a rule that waits for the use to fall would remove all history.
    fn allowance(self, used: u64) -> Allowance {
        let percent = used.saturating_mul(100) / self.limit.max(1);
        let history = SHORTEST_FROM.saturating_sub(percent) * 100 / (SHORTEST_FROM - SHORT_FROM);
        Allowance { history: HistoryShare::of_percent(history), is_full: percent >= FULL_FROM }
    }

    /// Keeps the node within the budget until cancelled.
    pub(crate) async fn run(self, histories: Histories, cancel: CancellationToken) {
        gauge!(metrics::MEMORY_BUDGET).set(self.limit as f64);
        let mut ticks = ticks_every(INTERVAL);
        let mut before = Allowance::default();
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            // The use of the control group would include the pages of the store's file, which the kernel can drop.
            let allocated = memory::resident().unwrap_or_default().allocated;
            let used = allocated + memory::socket_buffers().unwrap_or_default();
            let allowance = self.allowance(used);
            gauge!(metrics::MEMORY_HISTORY).set(allowance.history.ratio());
            if allowance.is_full && !before.is_full {
                tracing::error!(used, limit = self.limit, "the memory is nearly full: new symbols are refused");
            } else if allowance != before && before == Allowance::default() {
                tracing::warn!(
                    used,
                    limit = self.limit,
                    "the memory is short: it keeps fewer bars, updates and trades"
                );
            }
            if [before, allowance] != [Allowance::default(); 2] {
                let histories = histories.clone();
                // A panic is logged by its hook, and the next round tries again.
                let _ = tokio::task::spawn_blocking(move || histories.apply(allowance)).await;
            }
            before = allowance;
        }
    }
}

impl Histories {
    fn apply(&self, Allowance { history, is_full }: Allowance) {
        self.market.limit_memory(history, is_full);
        self.bars.shorten(history);
        self.trade_bars.shorten(history);
    }
}

#[test]
fn history_shrinks_before_symbols_are_refused() {
    let allowances = [0, 550, 700, 800, 850, 2_000].map(|used| MemoryBudget { limit: 1_000 }.allowance(used));
    assert_eq!(allowances.map(|it| it.history), [100, 100, 40, 0, 0, 0].map(HistoryShare::of_percent));
    assert_eq!(allowances.map(|it| it.is_full), [false, false, false, false, true, true]);
}
