//! Takes trades out of the bars of a former owner if the current owner has counted them too.
//!
//! During a split of the cluster, each side can have an owner of a symbol, and both can get the same trade. The bars of both are added up afterwards.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tickwire_faults::mutated;
use tokio::time::{Instant, sleep, timeout_at};

use super::Market;
use crate::{
    TradeMutation, TradePage, metrics,
    ownership::SymbolReplica,
    trades::{Overlap, ReadOrder, TradeQuery, TradeRun},
};

/// The pause before each attempt. After a split, the winner often hands the symbol over at once.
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
        let remove = |(newest, former)| self.remove_trade_overlap(newest, former, deadline);
        stream::iter(given_up).for_each_concurrent(READS_MAX, remove).await;
    }

    /// Reads all trades of the current owner, which refuses the repetitions of this node's trades from then on.
    async fn guard_and_read(&self, newest: &SymbolReplica) -> TradePage {
        let symbol = &newest.symbol;
        let order = ReadOrder::Newest;
        let query = [TradeQuery { symbol: symbol.clone(), since: None, limit: usize::MAX, resume_limit: 0, order }];
        loop {
            // The winner may have handed the symbol over before it got these trades. Both messages take the same lane.
            let owner = self.owner_elsewhere(symbol);
            match &owner {
                Some(owner) => self.send_replicas([(owner.clone(), vec![newest.clone()])].into()),
                None => {
                    self.shard(symbol).lock().merge_trades(symbol, newest.trades.clone(), self.0.publisher.clock.now())
                }
            }
            if let Some(Some(page)) = self.read_from(owner.as_ref(), &query).await.pop() {
                return page;
            }
            sleep(SETTLE_TIME).await;
        }
    }

    async fn remove_trade_overlap(&self, newest: SymbolReplica, former: TradeRun, deadline: Instant) {
        let current = timeout_at(deadline, self.guard_and_read(&newest)).await;
        let symbol = newest.symbol;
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
        self.0.publisher.revise_trades(&symbol, self.0.publisher.clock.now(), &overlap.changes, &overlap.auctions);
    }
}
