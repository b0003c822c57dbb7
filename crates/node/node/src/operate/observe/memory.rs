//! The memory of a node by part, and how fast it grows.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use ::metrics::gauge;
use parking_lot::Mutex;
use tickwire_runtime::{memory, memory::ResidentMemory, metrics, telemetry, telemetry::Counters};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::AdminState;

/// How often the memory is measured, and how many measurements show its growth.
const INTERVAL: Duration = Duration::from_secs(10);
const KEPT: usize = 7;

/// An estimate of the memory of a symbol without its bars and updates: its value, its name and its entries in all
/// tables. Nodes with 20,000 and 40,000 symbols need 2.4 to 3.4 KiB for each.
const SYMBOL_BYTES: u64 = 2_560;

/// A part of the memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemoryPart {
    pub(crate) name: &'static str,
    pub(crate) bytes: u64,
    /// How much it has grown in the last minute.
    pub(crate) growth: i64,
}

/// The measurements of the last minute, oldest first.
#[derive(Debug, Default)]
pub struct MemoryHistory {
    recent: Mutex<VecDeque<Measurement>>,
    /// The allocated memory that no part explained in the first measurement.
    startup: OnceLock<u64>,
}

#[derive(Debug)]
struct Measurement {
    at: Instant,
    parts: Vec<(&'static str, u64)>,
}

impl MemoryHistory {
    fn add(&self, at: Instant, parts: Vec<(&'static str, u64)>) {
        let mut history = self.recent.lock();
        history.push_back(Measurement { at, parts });
        if history.len() > KEPT {
            history.pop_front();
        }
    }

    /// Divides the memory that the parts do not count themselves, so that all parts add up to the memory in RAM.
    fn uncounted(&self, resident: ResidentMemory, counted: u64, symbols: u64) -> [(&'static str, u64); 4] {
        let rest = resident.allocated.saturating_sub(counted);
        let of_symbols = (symbols * SYMBOL_BYTES).min(rest);
        let rest = rest - of_symbols;
        let startup = (*self.startup.get_or_init(|| rest)).min(rest);
        [("symbols", of_symbols), ("program", resident.files), ("startup", startup), ("other", rest - startup)]
    }

    /// The newest measurement.
    fn parts(&self) -> Vec<MemoryPart> {
        let history = self.recent.lock();
        let (Some(first), Some(last)) = (history.front(), history.back()) else { return Vec::new() };
        let seconds = last.at.saturating_duration_since(first.at).as_secs_f64();
        let part = |(&(name, bytes), &(_, before)): (&(&'static str, u64), &(&'static str, u64))| {
            let growth = bytes.cast_signed().saturating_sub(before.cast_signed());
            let growth = if seconds > 0.0 { (growth as f64 * 60.0 / seconds).round() } else { 0.0 };
            #[expect(clippy::cast_possible_truncation, reason = "memory is not that large")]
            let growth = growth as i64;
            MemoryPart { name, bytes, growth }
        };
        last.parts.iter().zip(&first.parts).map(part).collect()
    }
}

impl AdminState {
    /// Measures the memory regularly until cancelled.
    pub async fn watch_memory(self: Arc<Self>, cancel: CancellationToken) {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            // A worker that hangs does not answer.
            let Ok(parts) = tokio::time::timeout(INTERVAL, self.measure_memory()).await else { continue };
            for &(part, bytes) in &parts {
                gauge!(metrics::MEMORY_PART, "part" => part).set(bytes as f64);
            }
            self.memory.add(Instant::now(), parts);
        }
    }

    /// The parts of the memory, and their growth.
    pub(crate) fn memory_parts(&self) -> Vec<MemoryPart> {
        self.memory.parts()
    }

    async fn measure_memory(&self) -> Vec<(&'static str, u64)> {
        let sockets = self.workers.memory().await;
        let counters = Counters::new(telemetry::recorder().render());
        let counted = |name| Counters::whole(counters.sum(name));
        let mut parts = vec![
            ("sockets", sockets.sockets as u64),
            // The replay buffers.
            ("updates", counted(tickwire_market::metrics::RING_BYTES)),
            ("bars", (self.quotes.bars.memory() + self.quotes.trade_bars.memory()) as u64),
            ("trades", counted(tickwire_market::metrics::TRADES_BYTES)),
            ("books", counted(tickwire_market::metrics::BOOKS_BYTES)),
            ("watchlists", self.watchlists.budget.bytes()),
            ("rooms", self.rooms.rules.memory() as u64),
            ("presence", counted(tickwire_presence::metrics::BYTES)),
        ];
        parts.extend(self.extensions.iter().flat_map(|it| it.memory()).map(|(name, bytes)| (name, bytes as u64)));
        let known: u64 = parts.iter().map(|(_, bytes)| bytes).sum();
        let resident = memory::resident().unwrap_or_default();
        parts.extend(self.memory.uncounted(resident, known, self.market.symbols() as u64));
        // Many sockets can wait for the same data, so this is not a part of the sum.
        parts.push(("outboxes", sockets.outboxes as u64));
        parts.extend(memory::socket_buffers().map(|bytes| ("kernel", bytes)));
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_that_of_a_minute() {
        let history = MemoryHistory::default();
        let start = Instant::now();
        assert!(history.parts().is_empty());
        for tick in 0..10 {
            let at = start + INTERVAL * u32::try_from(tick).unwrap();
            history.add(at, vec![("bars", 1_000 + 50 * tick), ("rooms", 1_000 - 10 * tick)]);
        }
        let part = |name, bytes, growth| MemoryPart { name, bytes, growth };
        assert_eq!(history.parts(), [part("bars", 1_450, 300), part("rooms", 910, -60)]);
    }

    #[test]
    fn other_is_only_what_was_allocated_since_the_start_without_a_known_cause() {
        let history = MemoryHistory::default();
        let sizes = |allocated, counted, symbols| {
            history.uncounted(ResidentMemory { files: 9_000, allocated }, counted, symbols).map(|(_, bytes)| bytes)
        };
        assert_eq!(sizes(5_000, 1_000, 0), [0, 9_000, 4_000, 0]);
        assert_eq!(sizes(5_300 + 2 * SYMBOL_BYTES, 1_000, 2), [2 * SYMBOL_BYTES, 9_000, 4_000, 300]);
        assert_eq!(sizes(2_000, 1_000, 2), [1_000, 9_000, 0, 0], "an estimate never exceeds the memory in RAM");
    }
}
