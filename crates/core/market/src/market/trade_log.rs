//! The rows of the trade log, from which a single node restores its ledgers after a crash. The caller keeps them in a store.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Market;
use crate::{
    Symbol,
    trades::{
        TradeRun,
        wire::{decode_logged, write_logged},
    },
};

/// The most records of one save. They are copied while their shards are locked.
const RECORDS_MAX: usize = 20_000;

/// A row takes no further symbol once it has this size.
const ROW_BYTES: usize = 256 << 10;

/// New trades, corrections and cancellations that still have to be encoded.
#[derive(Debug)]
pub struct UnloggedTrades {
    runs: Vec<(Symbol, TradeRun)>,
    /// The size of a log that the node has the memory to restore. A decoded trade takes several times its encoded size.
    pub log_bytes_max: usize,
}

impl UnloggedTrades {
    /// Those since the last call.
    #[must_use]
    pub fn take(market: &Market) -> Self {
        let mut taken = Self { runs: Vec::new(), log_bytes_max: 0 };
        let mut budget = RECORDS_MAX;
        for mut shard in market.0.shards.iter().map(|shard| shard.lock()) {
            taken.runs.extend(shard.take_unlogged_trades(&mut budget));
            taken.log_bytes_max += shard.trade_bytes_max() / 8;
        }
        taken
    }

    /// The next rows of the log.
    #[must_use]
    pub fn encode(self) -> Vec<Bytes> {
        let mut rows = Vec::new();
        let mut row = Vec::new();
        for (index, (symbol, run)) in self.runs.iter().enumerate() {
            write_logged(symbol, run, &mut row);
            if row.len() >= ROW_BYTES || index + 1 == self.runs.len() {
                rows.push(std::mem::take(&mut row).into());
            }
        }
        rows
    }
}

impl Market {
    /// Completes the ledgers of restored values from the rows of the log, oldest first. Returns how many rows are
    /// unreadable.
    pub fn restore_trade_log(&self, rows: impl IntoIterator<Item = Bytes>) -> usize {
        let mut logged = BTreeMap::<Symbol, TradeRun>::new();
        let mut unreadable = 0;
        for runs in rows.into_iter().map(decode_logged) {
            unreadable += usize::from(runs.is_err());
            for (symbol, run) in runs.into_iter().flatten() {
                let known = logged.entry(symbol).or_default();
                // A gap may hide the cancellation of an earlier trade.
                if let Some(after_gap) = known.append(run) {
                    *known = after_gap;
                }
            }
        }
        let now = self.0.publisher.clock.now();
        for (symbol, run) in logged {
            self.shard(&symbol).lock().restore_logged_trades(&symbol, run, now);
        }
        unreadable
    }
}
