//! The rows of the trade log, in which a node without peers commits its trades. The caller keeps them in a store.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use bytes::Bytes;

use super::Market;
use crate::{
    Symbol,
    aggregator::commits::SentRun,
    trades::{
        Keeper, TradeRun,
        wire::{decode_logged, write_logged},
    },
};

/// A row takes no further symbol once it has this size.
const ROW_BYTES: usize = 256 << 10;

/// New trades, corrections and cancellations that their publishers wait for. Unless they are
/// [confirmed](Self::confirm), the next call takes them again.
#[derive(Debug)]
pub struct UnloggedTrades {
    market: Market,
    runs: Vec<(SentRun, TradeRun)>,
    removed: Vec<Symbol>,
    /// The size of a log that the node has the memory to restore. A decoded trade takes several times its encoded size.
    pub log_bytes_max: usize,
}

impl UnloggedTrades {
    /// Those that the log lacks. The previous result must be gone.
    #[must_use]
    pub fn take(market: &Market) -> Self {
        let mut taken = Self { market: market.clone(), runs: Vec::new(), removed: Vec::new(), log_bytes_max: 0 };
        for mut shard in market.0.shards.iter().map(|shard| shard.lock()) {
            let (runs, removed) = shard.take_unlogged();
            taken.runs.extend(runs);
            taken.removed.extend(removed);
            taken.log_bytes_max += shard.trade_bytes_max() / 8;
        }
        taken
    }

    /// The next rows of the log. An empty run ends the earlier ones of a removed symbol.
    #[must_use]
    pub fn encode(&self) -> Vec<Bytes> {
        let empty = TradeRun::default();
        let removals = self.removed.iter().map(|symbol| (symbol, &empty));
        let mut rows = Vec::new();
        let mut row = Vec::new();
        for (symbol, run) in removals.chain(self.runs.iter().map(|(sent, run)| (&sent.symbol, run))) {
            write_logged(symbol, run, &mut row);
            if row.len() >= ROW_BYTES {
                rows.push(std::mem::take(&mut row).into());
            }
        }
        rows.extend((!row.is_empty()).then(|| row.into()));
        rows
    }

    /// Says that the store has committed the rows.
    pub fn confirm(mut self) {
        self.removed.clear();
        for (sent, _) in std::mem::take(&mut self.runs) {
            self.market.shard(&sent.symbol).lock().run_answered(&Keeper::Store, &sent, Some(0));
        }
        self.market.0.commits.is_log_stalled.store(false, Ordering::Relaxed);
    }
}

impl Drop for UnloggedTrades {
    fn drop(&mut self) {
        let market = &self.market;
        market.0.commits.is_log_stalled.fetch_or(!self.runs.is_empty(), Ordering::Relaxed);
        for (sent, _) in &self.runs {
            market.shard(&sent.symbol).lock().run_answered(&Keeper::Store, sent, None);
        }
        for symbol in self.removed.drain(..) {
            market.shard(&symbol).lock().log_removal(symbol.clone());
        }
        market.0.commits.advanced.notify_waiters();
    }
}

/// The trades in a log, which complete the [saved values](Market::restore_traded).
#[derive(Debug, Default)]
pub struct LoggedTrades {
    pub(super) runs: parking_lot::Mutex<BTreeMap<Symbol, TradeRun>>,
    /// How many rows are unreadable.
    pub unreadable: usize,
}

impl LoggedTrades {
    /// Reads the rows of a log, oldest first.
    pub fn decode(rows: impl IntoIterator<Item = Bytes>) -> Self {
        let mut logged = Self::default();
        for runs in rows.into_iter().map(decode_logged) {
            logged.unreadable += usize::from(runs.is_err());
            for (symbol, run) in runs.into_iter().flatten() {
                let known = logged.runs.get_mut().entry(symbol).or_default();
                // A gap may hide the cancellation of an earlier trade.
                if let Some(after_gap) = known.append(run) {
                    *known = after_gap;
                }
            }
        }
        logged
    }

    /// Takes the trades of some symbols out.
    #[must_use]
    pub fn take(&mut self, symbols: &[Symbol]) -> Self {
        let runs = symbols.iter().filter_map(|symbol| self.runs.get_mut().remove_entry(symbol));
        Self { runs: BTreeMap::from_iter(runs).into(), unreadable: 0 }
    }
}

impl Market {
    /// Says that the caller commits [`UnloggedTrades`] to a store. Call it before the first trade.
    pub fn log_trades(&self) {
        self.0.shards.iter().for_each(|shard| shard.lock().log_trades());
    }

    /// Resolves when there may be such trades.
    pub async fn trades_unlogged(&self) {
        self.0.budget.log_due.notified().await;
    }
}
