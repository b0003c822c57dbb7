//! The one budget for the memory of a node. Near its limit the node keeps less history. It then refuses watchlists,
//! then new symbols, and at last it gives up bars.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use ::metrics::gauge;
use tickwire_bars::{Bars, BarsMemory, HistoryShare, Shortage, TradeBar};
use tickwire_config::Config;
use tickwire_market::Market;
use tickwire_pubsub::ticks_every;
use tokio_util::sync::CancellationToken;

use crate::{freed_memory::FreedMemory, memory, metrics};

const INTERVAL: Duration = Duration::from_secs(1);

/// The history shrinks from all to its minimum while the used memory grows from one of these percentages to the other.
const SHORT_FROM: u64 = 55;
const SHORTEST_FROM: u64 = 80;

/// Watchlists get no memory beyond this percentage, so that readers cannot keep publishers out.
const ROWS_UNTIL: u64 = 70;

/// From this percentage on, new symbols are refused. The rest is kept free to take over the symbols and clients of a
/// node that stops.
const FULL_FROM: u64 = 85;

/// The bars of a symbol keep growing for days after it was accepted. From these percentages on, bars are dropped from
/// memory.
const SHORTAGES_FROM: [(u64, Shortage); 3] =
    [(90, Shortage::Exhausted), (93, Shortage::Severe), (96, Shortage::Critical)];

/// Each kind of bars may use an eighth of the memory before it must shrink, recent trades a 16th, and all watchlists a
/// 32nd.
const BARS_PARTS: u64 = 8;
const TRADES_PARTS: u64 = 16;
const ROWS_PARTS: u64 = 32;

/// The memory of a row in a watchlist, with its share of the first event.
const ROW_BYTES: u64 = 300;

#[derive(Debug, Clone, Copy)]
pub struct MemoryBudget {
    pub limit: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Allowance {
    history: HistoryShare,
    is_full: bool,
    shortage: Shortage,
}

/// The parts that give memory back.
#[derive(Debug, Clone)]
pub struct Histories {
    pub market: Market,
    pub bars: Bars,
    pub trade_bars: Bars<TradeBar>,
}

/// The rows of all watchlists of a node, and how many it has memory for.
///
/// Clients can add rows faster than the memory is measured, so each row is counted as soon as it is asked for.
#[derive(Debug)]
pub struct RowBudget {
    rows: AtomicUsize,
    /// The highest number of rows. The allocator keeps their memory after their lists have ended, so new rows can reuse
    /// it.
    peak: AtomicUsize,
    rows_max: AtomicUsize,
}

impl Default for RowBudget {
    fn default() -> Self {
        Self { rows: AtomicUsize::new(0), peak: AtomicUsize::new(0), rows_max: AtomicUsize::new(usize::MAX) }
    }
}

impl RowBudget {
    /// Returns whether there is memory for so many further rows.
    pub fn take(&self, count: usize) -> bool {
        let rows_max = self.rows_max.load(Ordering::Relaxed);
        let add = |rows: usize| Some(rows + count).filter(|rows| count == 0 || *rows <= rows_max);
        let Ok(before) = self.rows.try_update(Ordering::Relaxed, Ordering::Relaxed, add) else { return false };
        self.peak.fetch_max(before + count, Ordering::Relaxed);
        true
    }

    pub fn give_back(&self, count: usize) {
        self.rows.fetch_sub(count, Ordering::Relaxed);
    }

    /// An estimate of the memory of all rows.
    pub fn bytes(&self) -> u64 {
        self.rows.load(Ordering::Relaxed) as u64 * ROW_BYTES
    }

    /// Adapts the limit of rows to the free memory. `used` lacks the rows that are admitted but not filled yet, so rows
    /// never get more than half of the budget.
    fn follow(&self, used: u64, limit: u64) {
        // Other parts may have taken the memory of the lists that have ended.
        if used >= limit / 100 * SHORTEST_FROM {
            self.peak.store(self.rows.load(Ordering::Relaxed), Ordering::Relaxed);
        }

        let known = self.peak.load(Ordering::Relaxed) as u64 * ROW_BYTES;
        let free = (limit / 100 * ROWS_UNTIL).saturating_sub(used);
        let bytes = (known + free).clamp(limit / ROWS_PARTS, limit / 2);
        self.rows_max.store((bytes / ROW_BYTES).try_into().unwrap_or(usize::MAX), Ordering::Relaxed);
    }
}

impl MemoryBudget {
    /// `None` if neither the settings nor the system name a limit.
    pub fn of(config: &Config) -> Option<Self> {
        let limits = config.memory_limit.into_iter().chain(memory::usage().map(|usage| usage.limit));
        limits.min().map(|limit| Self { limit })
    }

    /// The limit divided by `parts`.
    pub fn part(self, parts: u64) -> usize {
        usize::try_from(self.limit / parts).unwrap_or(usize::MAX)
    }

    /// What the node may keep. This depends only on the memory in use now: the allocator keeps freed memory, so a rule
    /// that kept shrinking until the use falls would remove all history.
    fn allowance(self, used: u64) -> Allowance {
        let percent = used.saturating_mul(100) / self.limit.max(1);
        let history = SHORTEST_FROM.saturating_sub(percent) * 100 / (SHORTEST_FROM - SHORT_FROM);
        let reached = SHORTAGES_FROM.into_iter().rfind(|(from, _)| percent >= *from);
        Allowance {
            history: HistoryShare::of_percent(history),
            is_full: percent >= FULL_FROM,
            shortage: reached.map_or(Shortage::None, |(_, shortage)| shortage),
        }
    }

    /// Keeps the node within the budget until cancelled.
    pub async fn run(self, histories: Histories, rows: Arc<RowBudget>, cancel: CancellationToken) {
        gauge!(metrics::MEMORY_BUDGET).set(self.limit as f64);
        let mut ticks = ticks_every(INTERVAL);
        let mut before = Allowance::default();
        let mut freed = FreedMemory::default();
        histories.limit_bars(BarsMemory { reserved: self.part(BARS_PARTS), shortage: Shortage::None });

        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            // The use of the control group would include the pages of the store's file, which the kernel can drop.
            let allocated = memory::resident().unwrap_or_default().allocated;
            let used = allocated + memory::socket_buffers().unwrap_or_default();
            rows.follow(used, self.limit);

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
                let _ = tokio::task::spawn_blocking(move || histories.apply(allowance, self)).await;
            }
            before = allowance;

            freed.release(allocated).await;
        }
    }
}

impl Histories {
    fn apply(&self, Allowance { history, is_full, shortage }: Allowance, budget: MemoryBudget) {
        self.market.limit_memory(history, budget.part(TRADES_PARTS), is_full);
        self.bars.shorten(history);
        self.trade_bars.shorten(history);
        self.limit_bars(BarsMemory { reserved: budget.part(BARS_PARTS), shortage });
    }

    fn limit_bars(&self, memory: BarsMemory) {
        self.bars.limit_memory(memory);
        self.trade_bars.limit_memory(memory);
    }
}

#[test]
fn history_shrinks_before_symbols_are_refused() {
    let allowances = [0, 550, 700, 800, 850, 2_000].map(|used| MemoryBudget { limit: 1_000 }.allowance(used));
    assert_eq!(allowances.map(|it| it.history), [100, 100, 40, 0, 0, 0].map(HistoryShare::of_percent));
    assert_eq!(allowances.map(|it| it.is_full), [false, false, false, false, true, true]);

    let shortages = [890, 900, 930, 2_000].map(|used| MemoryBudget { limit: 1_000 }.allowance(used).shortage);
    assert_eq!(shortages, [Shortage::None, Shortage::Exhausted, Shortage::Severe, Shortage::Critical]);
}

#[test]
fn watchlists_get_the_free_memory_and_keep_it_until_others_need_it() {
    let limit = 100_000 * ROW_BYTES;
    let budget = RowBudget::default();
    budget.follow(limit / 2, limit);
    assert!(budget.take(20_000) && !budget.take(1) && budget.take(0));

    budget.give_back(20_000);
    budget.follow(limit / 4 * 3, limit);
    assert!(budget.take(20_000) && !budget.take(1));

    budget.give_back(20_000);
    budget.follow(limit, limit);
    assert!(budget.take(3_125) && !budget.take(1));
}
