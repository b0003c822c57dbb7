//! Keeps the bars of trades in line with the ledgers, and passes their heads on.

use std::{collections::BTreeSet, time::Duration};

use tickwire_bars::{Bars, Head, StoreProgress, TradeBar, UnsavedBars};
use tokio::time::{sleep, timeout};

use super::Market;
use crate::{Symbol, acquired::ReadAt};

/// The pause while symbols wait. It grows with their number, so that a long list is not read all the time.
const ROUND_PAUSE: Duration = Duration::from_millis(5);
const PAUSE_FOR_SYMBOL: Duration = Duration::from_micros(50);

/// The pause while bars only wait for a store that is away.
const ABSENT_PAUSE: Duration = Duration::from_millis(500);

/// The most symbols that are started before other tasks run.
const STARTS_MAX: usize = 64;

/// How often a node without a store looks for new heads.
const HEADS_INTERVAL: Duration = Duration::from_millis(200);

/// What has become of a symbol whose bars were due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attempt {
    Started,
    NotYet,
    /// Stale bars may need older ones.
    LacksStore,
}

impl Market {
    /// Says that [`start_bars`](Self::start_bars) will run. Call it before the first trade.
    pub fn fold_trades_into(&self, bars: &Bars<TradeBar>) {
        self.0.budget.due_bars.start();
        bars.report_starts_to(&self.0.budget.due_bars);
        if bars.is_saved() || !self.0.members.is_lone() {
            self.0.shards.iter().for_each(|shard| shard.lock().expect_heads(bars.prices()));
        }
    }

    /// Notes that the stores have been read for a symbol, or one of them.
    pub fn note_stores_read(&self, symbol: &Symbol) {
        self.0.budget.due_bars.add(symbol);
    }

    /// Continues the bars of the symbols that come to this node, and never returns. `stores` says how far the stores
    /// have been read for a symbol.
    pub async fn start_bars(&self, bars: &Bars<TradeBar>, stores: impl Fn(&Symbol) -> StoreProgress) {
        let due = &self.0.budget.due_bars;
        loop {
            let mut symbols = due.all().await;
            // The order of a hash map is random, and simulations must be reproducible.
            symbols.sort_unstable();

            let mut attempts = Vec::new();
            for some in symbols.chunks(STARTS_MAX) {
                for (symbol, ticket) in some {
                    match self.try_start(bars, symbol, stores(symbol)) {
                        Attempt::Started => due.finish(symbol, *ticket),
                        attempt => attempts.push(attempt),
                    }
                }
                tokio::task::yield_now().await;
            }

            sleep(ROUND_PAUSE + PAUSE_FOR_SYMBOL * u32::try_from(attempts.len()).unwrap_or(u32::MAX)).await;
            if !attempts.is_empty() && !attempts.contains(&Attempt::NotYet) {
                timeout(ABSENT_PAUSE, due.added()).await.ok();
            }
        }
    }

    fn try_start(&self, bars: &Bars<TradeBar>, symbol: &Symbol, stores: StoreProgress) -> Attempt {
        let (is_own, has_trades) = {
            let shard = self.shard(symbol).lock();
            (shard.stamp_of(symbol).is_some(), shard.has_trades(symbol))
        };
        if !is_own || !bars.is_built_for(symbol) {
            bars.abandon_start(symbol);
            return Attempt::Started;
        }

        let candidates = bars.candidates(symbol, has_trades);
        if candidates.is_empty() && !has_trades {
            return Attempt::Started;
        }
        if candidates.needs_rows && stores != StoreProgress::Reading && bars.is_saved() {
            self.0.budget.acquired.note(symbol, ReadAt::Now);
            return Attempt::NotYet;
        }
        if !self.has_derived_state(symbol) {
            return Attempt::NotYet;
        }

        let now = self.0.publisher.clock.now();
        match self.shard(symbol).lock().start_bars(bars, symbol, &candidates, stores, now) {
            false => Attempt::NotYet,
            true if !candidates.stale.is_empty() && stores != StoreProgress::Complete => Attempt::LacksStore,
            true => Attempt::Started,
        }
    }

    /// The symbols whose rows cannot be saved yet. A crash could leave trades in them that the next owner does not
    /// know, and counts again when they are resent.
    #[must_use]
    pub fn uncommitted_in(&self, unsaved: &UnsavedBars) -> BTreeSet<Symbol> {
        let heads = unsaved.heads().iter();
        let uncommitted = heads.filter(|(symbol, head)| !self.shard(symbol).lock().may_save(symbol, head.position));
        uncommitted.map(|(symbol, _)| symbol.clone()).collect()
    }

    /// Passes heads on to the keepers of their symbols. All bars before them must be saved, if there is a store.
    pub fn keep_heads(&self, heads: impl IntoIterator<Item = (Symbol, Head)>) {
        for (symbol, head) in heads {
            self.shard(&symbol).lock().keep_head(&symbol, head);
        }
        self.0.budget.append_due.notify_one();
    }

    /// Does so for a node without a store. It returns only if there is one, or no cluster.
    pub async fn copy_heads(&self, bars: &Bars<TradeBar>) {
        if bars.is_saved() || self.0.members.is_lone() {
            return;
        }
        bars.set_restored();
        loop {
            sleep(HEADS_INTERVAL).await;
            self.keep_heads(bars.take_unsaved(self.0.publisher.clock.now().unix_us, false).take_heads());
        }
    }
}
