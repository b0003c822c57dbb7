//! The market of this node and its public interface.

mod attraction;
pub(crate) mod books;
mod cluster;
mod commits;
pub(crate) mod copies;
mod derived;
mod first_claims;
mod folding;
mod forgotten;
mod forks;
mod forward;
pub(crate) mod halts;
mod last_release;
pub(crate) mod listing;
mod maintenance;
mod partitions;
mod publisher_clocks;
mod recency;
mod remote;
mod saved;
mod settling;
mod signs;
pub(crate) mod snapshot_window;
pub(crate) mod summaries;
mod takeover;
pub(crate) mod trade_log;
mod trade_readers;
mod trades;
#[cfg(feature = "testing")]
mod unfinished;
mod upstream;

use std::{
    fmt,
    hash::BuildHasher as _,
    sync::{Arc, OnceLock},
};

use futures_util::future::join_all;
use tickwire_bars::BarSeries;
use tickwire_pubsub::{EpochClock, HeldWakeups, Members, Peers, PubSub, ShardBatches};
use tickwire_quotes::{BatchParts, Indexed, RecordOrigin};

use self::{
    attraction::Attraction,
    cluster::PeerState,
    commits::Commits,
    first_claims::ReadyWait,
    forgotten::Removals,
    forward::Forwarding,
    publisher_clocks::PublisherClocks,
    recency::{add_notices, without_notices},
    remote::{Asker, SnapshotOutcome},
    snapshot_window::SnapshotWindows,
    trade_readers::TradeReaders,
};
pub use self::{
    partitions::Receivers,
    saved::{SavedSymbol, UnsavedValues, saved_at, saved_to_json},
    trade_readers::{JoinedTrades, TradeJoin, TradeReader},
    upstream::Upstream,
};
use crate::{
    Answer, Batch, Clock, IngestReport, JoinSnapshot, Latest, MarketConfig, Rejected, Rejection, Since, Symbol,
    TickRecorder, UpdateTap,
    aggregator::{Aggregator, SymbolBudget},
    delays::{Delays, clock::ReleaseClock},
    metrics,
    ownership::{Directory, Origin, Owner},
    shard::{Outcome, Shard, ShardPublisher, open_epoch},
    snapshot::Resumption,
    summary::DayRules,
};

/// Up to this many quotes, which take less than a millisecond, workers are woken at the end of a batch. In a larger one they write in the meantime.
const WOKEN_ONCE_MAX: usize = 512;

/// The interfaces and services that the market depends on.
#[derive(Debug)]
pub struct MarketSeams {
    /// The nodes of the cluster, which decide who owns a symbol.
    pub members: Arc<dyn Members>,
    /// The connections to other nodes.
    pub peers: Arc<dyn Peers>,
    /// Receives the updates to publish.
    pub pubsub: PubSub,
    /// The clock.
    pub clock: Clock,
    /// The bars of the symbols that this node owns. An edge node has none.
    pub bars: Option<BarSeries>,
    /// Receive every update that this node stamps.
    pub taps: Vec<Arc<dyn UpdateTap>>,
    /// Receives each accepted quote and trade, for the tick log.
    pub recorder: Option<Arc<dyn TickRecorder>>,
}

/// The parameters of a join.
#[derive(Debug, Clone)]
pub struct JoinRequest {
    /// The symbol to join.
    pub symbol: Symbol,
    /// The last update that a returning client saw.
    pub since: Option<Since>,
    /// Whether all missed updates are merged into one, because the client limits its rate.
    pub merge_missed: bool,
}

/// The reason why a join is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefusal {
    /// The symbol is not in the configured list.
    #[error("unknown symbol")]
    UnknownSymbol,
}

/// The reason why there is no latest value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LatestError {
    /// The symbol was never quoted or is not in the configured list.
    #[error("unknown symbol")]
    UnknownSymbol,
    /// The owner did not answer in time.
    #[error("the owner of the symbol did not answer in time")]
    OwnerUnreachable,
}

/// Who hands a batch to the market. This decides the origin of its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Submitter {
    /// A protocol or a feed, with records from outside.
    Client,
    /// A caller of [`Market::offer`]. It marks the records of a [partition](crate::partition_publisher) or of custom
    /// code with a reserved name, so it must not pass on the names of others unchecked.
    Program,
    /// The reader of a tick log, with delayed copies.
    TickLog,
}

impl Submitter {
    #[inline]
    fn set_origins(self, records: &mut [Indexed]) {
        for Indexed { quote, .. } in records {
            quote.set_origin(match self {
                Self::Client => RecordOrigin::Client,
                Self::Program => match RecordOrigin::decode(quote.mark()) {
                    origin @ (RecordOrigin::Partition | RecordOrigin::CustomCode) => origin,
                    RecordOrigin::Client | RecordOrigin::Copy => RecordOrigin::Client,
                },
                Self::TickLog => RecordOrigin::Copy,
            });
        }
    }
}

/// The market of this node. Clones are cheap and share the same state.
#[derive(Clone)]
pub struct Market(Arc<Inner>);

struct Inner {
    config: Arc<MarketConfig>,
    members: Arc<dyn Members>,
    shards: Box<[Shard]>,
    budget: Arc<SymbolBudget>,
    publisher: ShardPublisher,
    forwarding: Forwarding,
    commits: Commits,
    attraction: Attraction,
    peer_state: PeerState,
    ready_wait: ReadyWait,
    publisher_clocks: PublisherClocks,
    removals: Removals,
    snapshot_windows: SnapshotWindows,
    trade_readers: Arc<TradeReaders>,
    upstream: OnceLock<Arc<dyn Upstream>>,
    delays: OnceLock<Delays>,
    release_clock: parking_lot::Mutex<ReleaseClock>,
    day_rules: OnceLock<Arc<DayRules>>,
    /// How many parts want to know which symbols change.
    change_interests: parking_lot::Mutex<usize>,
    counters: metrics::Handles,
    hasher: hashbrown::DefaultHashBuilder,
}

impl Market {
    /// Creates an empty market.
    #[must_use]
    pub fn new(config: MarketConfig, seams: MarketSeams) -> Self {
        let MarketSeams { members, peers, pubsub, clock, bars, taps, recorder } = seams;
        let config = Arc::new(config);
        let budget = Arc::new(SymbolBudget::new(config.symbols_max));
        let epochs = Arc::new(EpochClock::new(members.local()));
        let publisher = ShardPublisher::new(pubsub, peers, clock, Arc::clone(&epochs), bars, taps, recorder);
        let now = publisher.clock.now();
        let shard = |_| {
            let epoch = open_epoch(&publisher, now);
            let directory = (!members.is_lone()).then(|| Directory::new(members.view(), Arc::clone(&epochs)));
            Shard::new(Aggregator::new(Arc::clone(&config), Arc::clone(&budget), epoch, directory, now))
        };
        let shards = (0..config.shards.max(1)).map(shard).collect();
        let peer_state = PeerState::new();
        let ready_wait = ReadyWait::new(&members.view());
        let forwarding = Forwarding::default();
        Self(Arc::new(Inner {
            config,
            members,
            shards,
            budget,
            publisher,
            forwarding,
            commits: Commits::default(),
            attraction: Attraction::default(),
            peer_state,
            ready_wait,
            publisher_clocks: PublisherClocks::default(),
            removals: Removals::default(),
            snapshot_windows: SnapshotWindows::default(),
            trade_readers: Arc::default(),
            upstream: OnceLock::new(),
            delays: OnceLock::new(),
            release_clock: parking_lot::Mutex::default(),
            day_rules: OnceLock::new(),
            change_interests: parking_lot::Mutex::default(),
            counters: metrics::Handles::default(),
            hasher: hashbrown::DefaultHashBuilder::default(),
        }))
    }

    /// Accepts quotes. This node applies the quotes of its own symbols and forwards the others to their owners. Returns the result of each
    /// quote. A trade is accepted only when it can survive a crash.
    ///
    /// If the future is dropped, quotes that were already sent to their owners are still applied. Quotes that an owner refuses because the
    /// symbol has moved are then not sent again.
    pub async fn ingest(&self, batch: Batch) -> IngestReport {
        self.offer(batch).wait().await
    }

    /// Like [`ingest`](Self::ingest), but does not wait. When this returns, the quotes of this node are published and the others are sent,
    /// in the order of the calls.
    pub fn offer(&self, batch: Batch) -> Answer<IngestReport> {
        self.offer_as(batch, Submitter::Program)
    }

    /// Like [`Market::offer`], for records from outside. Also waits to learn which late trades reach no bar.
    #[inline]
    pub fn offer_from_client(&self, batch: Batch) -> Answer<IngestReport> {
        self.offer_as(batch, Submitter::Client)
    }

    fn offer_as(&self, batch: Batch, submitter: Submitter) -> Answer<IngestReport> {
        let mut parts = BatchParts::from(batch);
        submitter.set_origins(&mut parts.quotes);
        submitter.set_origins(&mut parts.notices);
        if submitter != Submitter::TickLog {
            self.reject_unknown_fields(&mut parts);
            if let Some(delays) = self.0.delays.get() {
                copies::reject_copies(delays, &mut parts);
            }
        }
        // The original of a delayed copy has been checked, and an edge node refuses all records anyway.
        if submitter != Submitter::TickLog && self.upstream().is_none() {
            self.reject_signs(&mut parts);
        }

        self.offer_parts(parts, submitter == Submitter::Client)
    }

    /// With `awaits_bars`, the answer waits until the bars have tried to take very late trades.
    fn offer_parts(&self, parts: BatchParts, awaits_bars: bool) -> Answer<IngestReport> {
        let BatchParts { mut quotes, mut rejected, publisher, notices, is_never_resent } = parts;
        if !self.0.members.is_lone() {
            self.0.attraction.count(quotes.len());
        } else if self.upstream().is_some() {
            let refused = |quote: Indexed| Rejected { index: quote.index, rejection: Rejection::not_at_edge() };
            rejected.extend(quotes.drain(..).map(refused));
        }
        count_rejected(&rejected);
        let mut report = IngestReport { rejected, ..IngestReport::default() };
        if self.0.publisher.pubsub.admit().is_err() || self.0.peer_state.is_resyncing() {
            let busy = quotes.iter().map(|quote| Rejected { index: quote.index, rejection: Rejection::Busy });
            let turned_away: Vec<_> = busy.collect();
            count_rejected(&turned_away);
            report.rejected.extend(turned_away);
            return Answer::Ready(sorted(report));
        }
        let notices = add_notices(&mut quotes, notices);
        let owner_changes = self.0.forwarding.owner_changes();
        let (quotes, mut asked) = self.hold_back(quotes);
        let origin = self.origin_of(publisher.as_deref());
        let is_late = || self.0.forwarding.owner_changes() != owner_changes;
        let Outcome { report: own, remote, ahead, late, mut pending, .. } =
            self.ingest_unless(&quotes, origin, &is_late);
        if !awaits_bars {
            pending.receipts.clear();
        }
        if is_never_resent {
            pending.uncommitted.clear();
        }
        if pending.is_empty() {
            report.add(own);
        } else {
            asked.push(self.when_settled(own, pending));
        }
        if !late.is_empty() {
            asked.extend(self.hold_back_late(late.iter().map(|&position| quotes[position as usize].clone()).collect()));
        }
        if !ahead.is_empty() {
            self.0.publisher_clocks.report(&quotes, &ahead, publisher.as_deref());
        }
        if !remote.is_empty() {
            asked.extend(self.forward(&quotes, remote, owner_changes, origin));
        }
        if asked.is_empty() {
            return Answer::Ready(sorted(without_notices(report, notices)));
        }
        Answer::Waiting(Box::pin(async move {
            join_all(asked).await.into_iter().for_each(|part| report.add(part));
            sorted(without_notices(report, notices))
        }))
    }

    /// Applies the quotes of symbols that this node owns.
    fn ingest_local(&self, quotes: &[Indexed], origin: Origin) -> Outcome {
        self.ingest_unless(quotes, origin, &|| false)
    }

    /// The same, except for the shards that are locked only when `is_late` is true.
    fn ingest_unless(&self, quotes: &[Indexed], origin: Origin, is_late: &dyn Fn() -> bool) -> Outcome {
        let shard_batches =
            ShardBatches::new(self.0.shards.len(), quotes.iter().map(|quote| self.shard_of(quote.quote.symbol())));
        let way = self.0.attraction.way(origin);
        let mut outcome = Outcome::default();
        let wakeups = (quotes.len() <= WOKEN_ONCE_MAX).then(HeldWakeups::begin);
        for (shard, positions) in shard_batches.by_shard() {
            self.0.shards[shard].ingest(quotes, positions, way, is_late, &self.0.publisher, &mut outcome);
        }
        drop(wakeups);
        let IngestReport { accepted, duplicates, without_bar, rejected } = &outcome.report;
        metrics::ingested(&self.0.counters, accepted - duplicates - outcome.notices, *duplicates);
        tickwire_bars::metrics::without_bar(*without_bar);
        count_rejected(rejected);
        outcome
    }

    /// The snapshot for a client that joins. Subscribe first and then call this. The stream leaves out all updates up to the snapshot's
    /// [`floor`](JoinSnapshot::floor), because the snapshot contains them.
    ///
    /// If the owner does not answer in time, the result is the last value known to this node, marked stale.
    pub fn join(&self, request: JoinRequest) -> Answer<Result<JoinSnapshot, JoinRefusal>> {
        let JoinRequest { symbol, since, merge_missed } = request;
        if !self.0.config.symbols.take(&symbol) {
            return Answer::Ready(Err(JoinRefusal::UnknownSymbol));
        }
        if let Some(upstream) = self.upstream() {
            return Self::join_upstream(upstream, JoinRequest { symbol, since, merge_missed });
        }
        let resumption = since.map(|since| Resumption { since, merge_missed });
        if let Ok(snapshot) = self.local_snapshot(&symbol, resumption.as_ref()) {
            return Answer::Ready(Ok(snapshot));
        }
        let market = self.clone();
        Answer::Waiting(Box::pin(async move {
            match market.request_snapshot(&symbol, resumption, Asker::Client).await {
                SnapshotOutcome::Snapshot(snapshot) => {
                    market.begin_stream(&symbol, &snapshot);
                    Ok(snapshot)
                }
                SnapshotOutcome::UnknownSymbol => Err(JoinRefusal::UnknownSymbol),
                SnapshotOutcome::Timeout => {
                    // The owner does not know that this client was told that the value is stale.
                    market.mark_stale(&symbol);
                    let snapshot = market.stale_snapshot(&symbol);
                    market.begin_stream(&symbol, &snapshot);
                    Ok(snapshot)
                }
            }
        }))
    }

    /// The newest value of a symbol.
    pub fn latest(&self, symbol: &Symbol) -> Answer<Result<Latest, LatestError>> {
        if let Some(upstream) = self.upstream() {
            return Self::latest_of(upstream, symbol);
        }
        {
            let shard = self.shard(symbol).lock();
            if shard.owner(symbol) == Owner::This && !shard.is_withheld(symbol) {
                let latest = shard.latest(symbol.as_str(), self.0.publisher.clock.now());
                return Answer::Ready(latest.ok_or(LatestError::UnknownSymbol));
            }
        }
        let (market, symbol) = (self.clone(), symbol.clone());
        Answer::Waiting(Box::pin(async move {
            match market.request_snapshot(&symbol, None, Asker::Client).await {
                SnapshotOutcome::Snapshot(snapshot) => snapshot.into_latest(symbol).ok_or(LatestError::UnknownSymbol),
                SnapshotOutcome::UnknownSymbol => Err(LatestError::UnknownSymbol),
                SnapshotOutcome::Timeout => Err(LatestError::OwnerUnreachable),
            }
        }))
    }

    /// Whether the shards crash rarely enough for this node to accept new clients.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        !self.0.publisher.crashes.is_exhausted(std::time::Instant::now())
    }

    /// The number of symbols that this node owns.
    #[must_use]
    pub fn symbols(&self) -> usize {
        self.0.budget.taken()
    }

    /// The tick log of this node, if it has one.
    #[must_use]
    pub fn recorder(&self) -> Option<&Arc<dyn TickRecorder>> {
        self.0.publisher.recorder.as_ref()
    }

    /// The current settings.
    #[must_use]
    pub fn config(&self) -> &MarketConfig {
        &self.0.config
    }

    fn shard(&self, symbol: &Symbol) -> &Shard {
        &self.0.shards[self.shard_of(symbol)]
    }

    fn shard_of(&self, symbol: &Symbol) -> usize {
        let shard = self.0.hasher.hash_one(symbol.as_str()) % self.0.shards.len() as u64;
        usize::try_from(shard).expect("the remainder is less than the number of shards")
    }
}

/// Counts rejected quotes and logs the reasons at debug level.
fn count_rejected(rejected: &[Rejected]) {
    metrics::rejected(rejected);
    for Rejected { index, rejection } in rejected {
        tracing::debug!(index, code = rejection.code(), %rejection, "quote rejected");
    }
}

fn sorted(mut report: IngestReport) -> IngestReport {
    report.rejected.sort_by_key(|rejected| rejected.index);
    report
}

impl fmt::Debug for Market {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Market").field("symbols", &self.symbols()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
