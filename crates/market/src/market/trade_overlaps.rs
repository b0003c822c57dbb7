//! Takes trades out of the bars of a former owner if the current owner has counted them too.
//!
//! During a split of the cluster, each side can have an owner of a symbol, and both can get the same trade. The bars of both are added up afterwards.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tickwire_faults::mutated;
use tokio::time::{Instant, sleep, timeout_at};

use super::Market;
use crate::{
    Symbol, TradeMutation, metrics,
    trades::{Overlap, ReadOrder, TradeQuery, TradeRun},
};

/// The time that the current owner gets to learn the trades of this node. Until then, it can accept their repetitions.
const SETTLE_TIME: Duration = Duration::from_millis(200);

/// How long the owners may take for all answers. The bars of all symbols that have moved wait in the meantime, also in a drain.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The most answers on their way. Each has up to a megabyte.
const READS_MAX: usize = 4;

impl Market {
    /// Revises the taps for the symbols that this node has given up since the last call.
    pub(super) async fn remove_trade_overlaps(&self) {
        let given_up: Vec<_> = self.0.shards.iter().flat_map(|shard| shard.lock().take_given_up_trades()).collect();
        if given_up.is_empty() || mutated(TradeMutation::OverlapKept) {
            return;
        }
        sleep(SETTLE_TIME).await;
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let remove = |(symbol, former)| self.remove_trade_overlap(symbol, former, deadline);
        stream::iter(given_up).for_each_concurrent(READS_MAX, remove).await;
    }

    async fn remove_trade_overlap(&self, symbol: Symbol, former: TradeRun, deadline: Instant) {
        let limit = usize::MAX;
        let query =
            TradeQuery { symbol: symbol.clone(), since: None, limit, resume_limit: 0, order: ReadOrder::Newest };
        let current = timeout_at(deadline, self.read_until_answered(query)).await;
        let overlap = match current {
            Ok(page) if page.run.last.epoch == former.last.epoch || page.run.last.seq == 0 => return,
            Ok(page) => Overlap::of(&former, &page.run),
            Err(_) => Overlap::default(),
        };
        if overlap.is_exact && overlap.changes.is_empty() {
            return;
        }
        metrics::trades_overlapped(overlap.is_exact);
        if !overlap.is_exact {
            tracing::warn!(%symbol, "two nodes have owned the symbol, and their trades cannot all be compared; some may count twice");
        }
        self.0.publisher.revise_trades(&symbol, self.0.publisher.clock.now(), &overlap.changes);
    }
}
