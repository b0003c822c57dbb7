//! Sends new trades to the nodes that keep them, and lets their publishers wait for that.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use tickwire_pubsub::{Lane, NodeId, Part};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};

use super::{Market, count_rejected, forward::PartialReport, sorted};
use crate::{
    IngestReport, NOT_COMMITTED, Rejected, Rejection,
    aggregator::commits::{Append, SentRun},
    metrics,
    ownership::HandoverState,
    shard::{Pending, Uncommitted},
    trades::{Keeper, Urgency},
    wire,
};

/// The records after which a request gets no further symbol, for each urgency. Trades that arrive in the meantime wait
/// for the whole request.
const RECORDS_MAX: [(Urgency, usize); 4] =
    [(Urgency::Commit, 20_000), (Urgency::Copy, 5_000), (Urgency::Head, 5_000), (Urgency::Backfill, 5_000)];

/// How often keepers get earlier trades, and the heads that no other request has taken along.
const BACKFILL_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a request that has confirmed nothing.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How often a publisher that waits looks at its trades without being woken.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a node that drains waits until others keep the trades that it has kept.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Commits {
    /// Wakes the publishers that wait.
    pub(super) advanced: Notify,
    /// Set while the store fails or does not answer. Waiting for it would then only hold up the quotes behind a trade.
    pub(super) is_log_stalled: AtomicBool,
    requests: AtomicUsize,
}

/// The runs in a request to a keeper. Those without an answer are due again when it is dropped, even by a panic.
struct Request<'m> {
    market: &'m Market,
    keeper: Keeper,
    runs: Vec<SentRun>,
    answers: Vec<Option<u64>>,
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        for (index, run) in self.runs.iter().enumerate() {
            let answer = self.answers.get(index).copied().flatten();
            self.market.shard(&run.symbol).lock().run_answered(&self.keeper, run, answer);
        }
        self.market.0.commits.advanced.notify_waiters();
    }
}

impl Market {
    /// Completes the report on a batch when its trades are committed, and the bars have tried the very late ones.
    pub(super) fn when_settled(
        &self,
        mut report: IngestReport,
        Pending { uncommitted, receipts }: Pending,
    ) -> PartialReport {
        let market = self.clone();
        // The node that has forwarded the batch waits twice as long.
        let began = Instant::now();
        let deadline = began + self.0.config.owner_timeout / 2;

        Box::pin(async move {
            if !uncommitted.is_empty() {
                let late = market.commit_of(uncommitted, deadline).await;
                metrics::committed(began.elapsed());
                refuse(&mut report, late);
            }

            // If the bars are far behind, only the metric counts these trades.
            for receipt in receipts {
                report.without_bar += timeout_at(deadline, receipt).await.map_or(0, Result::unwrap_or_default);
            }
            sorted(report)
        })
    }

    /// Returns the trades that are not committed in time.
    async fn commit_of(&self, mut trades: Vec<Uncommitted>, deadline: Instant) -> Vec<Uncommitted> {
        let commits = &self.0.commits;
        loop {
            let advanced = commits.advanced.notified();
            let is_late = Instant::now() >= deadline;
            let is_stalled = commits.is_log_stalled.load(Ordering::Relaxed);
            let is_committed = |trade: &mut Uncommitted| {
                self.shard(&trade.symbol).lock().has_committed(&trade.symbol, trade.awaited.position)
            };

            // The answers of all keepers wake this task, so it usually stops at the first trade that still waits.
            if is_late || is_stalled {
                trades.retain_mut(|trade| !is_committed(trade));
            } else {
                while trades.pop_if(is_committed).is_some() {}
            }
            if trades.iter().all(|trade| trade.awaited.is_logged && is_stalled) {
                return trades;
            }

            // A change of the keepers commits trades without an answer.
            timeout_at(deadline.min(Instant::now() + RECHECK_INTERVAL), advanced).await.ok();
            if is_late {
                commits.is_log_stalled.fetch_or(trades.iter().any(|trade| trade.awaited.is_logged), Ordering::Relaxed);
                return trades;
            }
        }
    }

    /// Keeps one request on its way to each keeper that lacks something. So appends are grouped under load.
    pub(super) async fn run_appends(&self) {
        let mut requests = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        let mut pause = pin!(sleep(Duration::ZERO));
        loop {
            let now = Instant::now();
            let urgency = if now < pause.deadline() { Urgency::Copy } else { Urgency::Backfill };
            let due = &self.due_nodes(urgency) - &busy;
            if urgency == Urgency::Backfill && !due.is_empty() {
                pause.as_mut().reset(now + BACKFILL_INTERVAL);
            }

            for node in due {
                busy.insert(node.clone());
                requests.push(self.append_to(node, urgency.max(Urgency::Head)));
            }

            let is_paused = now < pause.deadline();
            tokio::select! {
                biased;
                Some(node) = requests.next() => drop(busy.remove(&node)),
                () = self.0.budget.append_due.notified() => {}
                () = &mut pause, if is_paused => {}
            }
        }
    }

    fn due_nodes(&self, urgency: Urgency) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        self.0.shards.iter().for_each(|shard| nodes.extend(shard.lock().due_nodes(urgency).cloned()));
        nodes
    }

    /// Sends one request with all that is at least so urgent. Returns the node when it can get the next one.
    async fn append_to(&self, node: NodeId, least: Urgency) -> NodeId {
        let keeper = Keeper::Node(node.clone());
        let (runs, appends): (Vec<_>, Vec<_>) = self.take_appends(&keeper, least).into_iter().unzip();
        if runs.is_empty() {
            return node;
        }

        let mut request = Request { market: self, keeper, runs, answers: Vec::new() };
        request.answers = self.send_appends(&node, appends, &request.runs).await;
        let has_failed = request.answers.iter().all(Option::is_none);
        drop(request);

        if has_failed {
            sleep(RETRY_PAUSE).await;
        }
        node
    }

    fn take_appends(&self, keeper: &Keeper, least: Urgency) -> Vec<(SentRun, Append)> {
        let mut budgets = RECORDS_MAX;
        let mut taken = Vec::new();

        // Each shard comes first in turn, so that none can use up the budget for ever.
        let shards = &self.0.shards;
        let first = self.0.commits.requests.fetch_add(1, Ordering::Relaxed) % shards.len();
        for mut shard in shards.iter().cycle().skip(first).take(shards.len()).map(|shard| shard.lock()) {
            for (urgency, budget) in &mut budgets[..=least as usize] {
                taken.extend(shard.take_appends(keeper, *urgency, budget));
            }
        }
        taken
    }

    /// For each append, the number after which the node has all records. The list is empty without an answer.
    async fn send_appends(&self, node: &NodeId, appends: Vec<Append>, sent: &[SentRun]) -> Vec<Option<u64>> {
        let publisher = &self.0.publisher;
        if publisher.peers.is_last_release(node) {
            return self.append_to_last_release(node, &appends, sent).await;
        }

        // This lane keeps the order with the handovers of the same symbols.
        let request = wire::encode_appends(&appends, publisher.clock.now());
        let answer = publisher.peers.request(node, Lane::Ingest, Part::Market, request, self.0.config.owner_timeout);
        answer.await.ok().and_then(wire::decode_append_response).unwrap_or_default()
    }

    pub(super) fn keep_appends(&self, from: &NodeId, appends: Vec<Append>) -> Vec<Option<u64>> {
        let now = self.0.publisher.clock.now();
        let keep = |append: Append| {
            if self.0.removals.covers(&append.replica) {
                return None;
            }
            self.shard(&append.replica.symbol).lock().keep_append(from, append, now)
        };
        appends.into_iter().map(keep).collect()
    }

    /// Acknowledges the trades that a handover has brought to a second node.
    pub(super) fn commit_handed<'a>(&self, states: impl Iterator<Item = &'a HandoverState>) {
        for (symbol, run) in states.filter_map(|state| Some((&state.newest.symbol, state.trades.as_ref()?))) {
            self.shard(symbol).lock().commit_handed(symbol, run);
        }
        self.0.commits.advanced.notify_waiters();
    }

    /// Waits until the other nodes have found new keepers for the trades that this node keeps.
    pub(super) async fn flush_keepers(&self) {
        let peers = &self.0.publisher.peers;
        let nodes = peers.nodes().into_iter().filter(|node| !peers.is_last_release(node));
        let flush = |node| peers.request(&node, Lane::Control, Part::Market, wire::encode_flush(), FLUSH_TIMEOUT);
        join_all(nodes.map(flush)).await;
    }

    /// Answers that request.
    pub(super) fn flush_for(&self, from: &NodeId) -> BoxFuture<'static, Bytes> {
        let market = self.clone();
        let from = from.clone();
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        Box::pin(async move {
            let flushed = async {
                let has_seen_it = || market.0.shards.iter().all(|shard| shard.lock().knows_departure_of(&from));
                while !has_seen_it() || market.0.shards.iter().any(|shard| shard.lock().has_unconfirmed_keepers()) {
                    sleep(RETRY_PAUSE).await;
                }
            };
            timeout_at(deadline, flushed).await.ok();
            Bytes::new()
        })
    }
}

/// Turns accepted trades into refused ones.
fn refuse(report: &mut IngestReport, trades: Vec<Uncommitted>) {
    let first = report.rejected.len();
    for Uncommitted { index, awaited, is_duplicate, .. } in trades {
        let keeper = if awaited.is_logged { "the store" } else { "a second node" };
        let message = format!("the trade was delivered, but {keeper} has not confirmed it in time; send it again");
        let rejection = Rejection::Remote { code: NOT_COMMITTED.to_owned(), message, retryable: true };
        report.accepted -= 1;
        report.duplicates -= u64::from(is_duplicate);
        report.rejected.push(Rejected { index, rejection });
    }
    count_rejected(&report.rejected[first..]);
}
