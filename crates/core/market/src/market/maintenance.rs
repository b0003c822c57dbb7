//! The background tasks of a market.

use std::{collections::BTreeMap, ops::Range, sync::atomic::Ordering, time::Duration};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, join},
    stream::{self, FuturesUnordered},
};
use tickwire_bars::HistoryShare;
use tickwire_faults::{Unit, point};
use tickwire_pubsub::{NodeId, ticks_every};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::{
    Market,
    cluster::{HandoverRound, SuspectedGap},
};
use crate::{Symbol, metrics, ownership::SymbolReplica};

/// How often to look for silent symbols. This is short compared with any useful `stale_after`, and rare compared with the quotes.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// How often replicas are sent. A node that takes a symbol over may have lost the updates of this time.
const REPLICA_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for a missing update before it is requested from the owner. Updates on one link can overtake those on another.
const GAP_DELAY: Duration = Duration::from_millis(20);

/// How long a new owner has to send the updates that it has claimed, before they are requested.
const SUSPECTED_GAP_DELAY: Duration = Duration::from_millis(100);

/// The pause before the next request to an owner that did not answer.
const SUSPECTED_GAP_RETRY: Duration = Duration::from_millis(500);

/// The time before a handover in which all followers of a symbol can tell its next owner. Otherwise they would miss its first updates, and get them
/// late.
const HANDOVER_DELAY: Duration = Duration::from_millis(20);

/// The pause before the next handover to a node that refused one. It grows, because the node may be at capacity, and each attempt costs
/// both nodes the transfer of the state and its clients a delay.
const HANDOVER_RETRY: Range<Duration> = Duration::from_millis(200)..Duration::from_secs(2);

/// The most concurrent requests for missing updates.
const CATCH_UPS_MAX: usize = 64;

fn until_cancelled<'a>(cancel: &'a CancellationToken, task: impl Future<Output = ()> + Send + 'a) -> BoxFuture<'a, ()> {
    cancel.run_until_cancelled(task).map(drop).boxed()
}

impl Market {
    /// Marks silent symbols stale, removes expired data and updates the gauges. [`run`](Self::run) calls it regularly.
    #[inline(never)] // `make guard` finds it by its name.
    pub fn sweep(&self) {
        let mut live = 0;
        let mut ring_bytes = 0;
        let mut lag_max = None;
        let mut trade_bytes = self.limit_trade_readers();
        for shard in &self.0.shards {
            shard.sweep(&self.0.publisher);
            let mut state = shard.lock();
            if state.has_forks() {
                // A handover can replace an epoch of this node, and then nothing else wakes the task that sends its trades.
                self.transfer_derived(std::iter::empty());
            }
            let (bytes, evicted) = state.take_trade_usage();
            trade_bytes += bytes;
            metrics::trades_evicted(evicted);
            live += state.live_symbols();
            lag_max = lag_max.max(state.lag_max());
            ring_bytes += state.ring_bytes();
        }
        metrics::symbols(self.symbols(), live, self.unreachable(), ring_bytes);
        metrics::ingest_lag(lag_max.unwrap_or_default());
        metrics::trade_bytes(trade_bytes);
        metrics::snapshots_pending(self.0.snapshot_windows.sweep());
        self.report_books();
        self.0.peer_state.moved_symbols.expire(self.0.publisher.clock.now());
        self.sweep_attracted();
        self.0.peer_state.derived_transfer.sweep_expected();
        self.sweep_trade_readers();
        self.sweep_forgotten();
        self.sweep_joined_without_owner();
        self.0.publisher.pubsub.sweep_streams();
    }

    /// Runs the background tasks until cancelled.
    pub async fn run(self, cancel: CancellationToken) {
        let on_every_node = join(self.run_sweeps(&cancel), cancel.run_until_cancelled(self.run_trade_readers()));
        if self.0.members.is_lone() {
            on_every_node.await;
            return;
        }

        // Unlike `join!`, this polls only the task that was woken.
        let tasks = FuturesUnordered::from_iter([
            on_every_node.map(drop).boxed(),
            self.run_replication(&cancel).boxed(),
            self.run_forwarding(&cancel).boxed(),
            until_cancelled(&cancel, self.run_appends()),
            until_cancelled(&cancel, self.run_surveys()),
            until_cancelled(&cancel, self.run_announcements()),
            until_cancelled(&cancel, self.run_resyncs()),
            until_cancelled(&cancel, self.run_handovers()),
            until_cancelled(&cancel, self.run_gap_repair()),
            until_cancelled(&cancel, self.run_suspected_gap_checks()),
            until_cancelled(&cancel, self.run_derived_transfer()),
            until_cancelled(&cancel, self.run_takeovers()),
        ]);
        tasks.collect::<()>().await;
    }

    async fn run_sweeps(&self, cancel: &CancellationToken) {
        let mut ticks = ticks_every(SWEEP_INTERVAL);
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            point(Unit::Upkeep, || "market sweep");
            self.sweep();
        }
    }

    /// Tells the owners of symbols which ones this node follows.
    async fn run_announcements(&self) {
        self.0.publisher.pubsub.run_announcements(Self::has_owner, |topic| self.publishers_of(topic)).await;
    }

    async fn run_replication(&self, cancel: &CancellationToken) {
        let mut ticks = ticks_every(REPLICA_INTERVAL);
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            self.replicate();
        }
    }

    /// Sends new values to the replica nodes. Also sends the values that waited for room in a queue, and confirms updates that may be lost.
    #[inline(never)] // `make guard` finds it by its name.
    fn replicate(&self) {
        let mut replicas = BTreeMap::<NodeId, Vec<SymbolReplica>>::new();
        for shard in &self.0.shards {
            for (replica_node, replica) in shard.lock().take_due_replicas() {
                replicas.entry(replica_node).or_default().push(replica);
            }
        }
        self.send_replicas(replicas);

        self.0.publisher.pubsub.flush_backlog();
        self.confirm_relayed();
        self.confirm_followers();
    }

    /// This node did not run for a while, and others may own its symbols by now. It stamps nothing until its peers had time to send their
    /// claims.
    pub fn resumed(&self, paused_for: Duration) {
        if self.0.members.view().members().len() < 2 {
            return;
        }
        tracing::warn!(
            ?paused_for,
            "this node was paused and accepts no quotes until its peers have sent their claims"
        );
        self.0.peer_state.set_resyncing(true);
        self.0.peer_state.pauses.send_modify(|pauses| *pauses += 1);
    }

    /// Waits for the claims of all peers after each pause.
    async fn run_resyncs(&self) {
        let mut pauses = self.0.peer_state.pauses.subscribe();
        // The node may have paused before this task began.
        pauses.mark_changed();
        while pauses.changed().await.is_ok() {
            if *pauses.borrow_and_update() > 0 {
                self.resync().await;
            }
            // After another pause, this node has to wait again.
            if !pauses.has_changed().unwrap_or(false) {
                self.0.peer_state.set_resyncing(false);
            }
        }
    }

    async fn resync(&self) {
        const RESYNC_TIMEOUT: Duration = Duration::from_secs(3);
        const POLL_INTERVAL: Duration = Duration::from_millis(100);
        let all_linked = async {
            // Links that broke during the pause must be noticed first.
            tokio::time::sleep(POLL_INTERVAL).await;
            while !self.0.members.view().members().iter().all(|member| member.linked) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.settled().await;
        };
        let _ = tokio::time::timeout(RESYNC_TIMEOUT, all_linked).await;
    }

    /// Hands over symbols that another node should own: at once after a change in the cluster, and again later if they were refused.
    async fn run_handovers(&self) {
        let mut pause = HANDOVER_RETRY.start;
        loop {
            if tokio::time::timeout(pause, self.0.peer_state.handover_due.notified()).await.is_ok() {
                let moves = self.announce_moves();
                tokio::time::sleep(HANDOVER_DELAY).await;
                self.promise(moves);
            }
            pause = loop {
                match self.hand_over_misplaced().await {
                    HandoverRound::Complete => {}
                    HandoverRound::Nothing => break HANDOVER_RETRY.start,
                    HandoverRound::Incomplete => break (pause * 2).min(HANDOVER_RETRY.end),
                }
            };
            self.0.attraction.moves_ended();
        }
    }

    /// Requests updates that are missing before later ones.
    async fn run_gap_repair(&self) {
        loop {
            let topics = self.0.publisher.pubsub.missing(GAP_DELAY).await;
            topics.iter().for_each(|topic| self.repair_trade_gap(topic));
            let symbols = topics.iter().filter_map(Symbol::from_ticker_topic);
            let symbols: Vec<_> = symbols.collect();
            let catch_up = |symbol| async move {
                self.catch_up(&symbol, false).await;
            };
            stream::iter(symbols).for_each_concurrent(CATCH_UPS_MAX, catch_up).await;
            // This pause avoids a busy loop if the updates are not available.
            tokio::time::sleep(GAP_DELAY).await;
        }
    }

    /// Requests updates that an owner has claimed but not sent. These can be the last updates before a link broke, or the value of a new
    /// epoch.
    async fn run_suspected_gap_checks(&self) {
        // After a crash of this task, nothing else would remove these entries.
        self.0.peer_state.unanswered.lock().clear();
        let mut ticks = tokio::time::interval(SUSPECTED_GAP_DELAY / 2);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            while self.0.peer_state.suspected_gaps.lock().is_empty() {
                self.0.peer_state.gap_suspected.notified().await;
            }
            ticks.tick().await;
            let now = self.0.publisher.clock.now().instant;
            let is_due = |gap: &SuspectedGap| now.saturating_duration_since(gap.since) >= SUSPECTED_GAP_DELAY;
            let due: Vec<_> = self.0.peer_state.suspected_gaps.lock().extract_if(.., |_, gap| is_due(gap)).collect();
            if !due.is_empty() {
                let check = |(symbol, gap)| self.check_suspected_gap(symbol, gap);
                stream::iter(due).for_each_concurrent(CATCH_UPS_MAX, check).await;
                ticks.reset();
            }
        }
    }

    async fn check_suspected_gap(&self, symbol: Symbol, gap: SuspectedGap) {
        let at = self.0.publisher.pubsub.position(&symbol.ticker_topic());
        let is_lacking = gap.marked_stale || at.is_none_or(|at| at < gap.claimed);
        if !is_lacking || self.catch_up(&symbol, gap.marked_stale).await {
            self.0.peer_state.unanswered.lock().remove(&symbol);
            return;
        }
        // Nothing else would correct the status that the clients see, so try again later.
        let since = self.0.publisher.clock.now().instant + SUSPECTED_GAP_RETRY;
        let mut suspected_gaps = self.0.peer_state.suspected_gaps.lock();
        // A claim may have arrived in between.
        suspected_gaps.entry(symbol.clone()).or_insert(SuspectedGap { since, ..gap }).marked_stale |= gap.marked_stale;
        drop(suspected_gaps);
        self.0.peer_state.unanswered.lock().insert(symbol);
    }

    /// Sets the share of its updates and trades that the market keeps, and whether it refuses new symbols and books.
    /// The newest trades of all symbols can take `trade_bytes` whatever the share is.
    pub fn limit_memory(&self, share: HistoryShare, trade_bytes: usize, is_full: bool) {
        self.0.budget.is_memory_full.store(is_full, Ordering::Relaxed);
        self.0.budget.books.set_node_full(is_full);
        self.0.shards.iter().for_each(|shard| shard.lock().keep_history(share, trade_bytes));
    }
}
