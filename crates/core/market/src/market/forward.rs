//! Forwards quotes to the owners of their symbols.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{Lane, NodeId, Part, RequestError, View};
use tickwire_quotes::Indexed;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::{Market, count_rejected, partitions::OpenBatches, recency::is_notice, sorted};
use crate::{
    IngestReport, Moment, OwnerMutation, Rejected, Rejection, Symbol,
    aggregator::Aggregator,
    metrics,
    ownership::{BufferedQuote, ForwardBuffer, InFlight, Origin, Owner},
    publication::Publications,
    shard::{Outcome, RemoteQuotes, Shard},
    wire,
    wire::EncodedForward,
};

/// The pause before quotes are sent again to a node that did not know yet that it owns their symbol.
const RETRY_PAUSE: Duration = Duration::from_millis(2);

/// The time of the next attempt. The pause grows with the wait, so that many waiting quotes do not keep the buffer locked.
fn next_attempt(since: Instant, now: Instant) -> Instant {
    now + (now.saturating_duration_since(since) / 8).max(RETRY_PAUSE)
}

/// Requests in flight and buffered quotes. Lock order: first the buffer, then a shard.
#[derive(Debug, Default)]
pub(super) struct Forwarding {
    buffer: Mutex<ForwardBuffer>,
    /// Whether any symbol has buffered quotes. Every batch checks this first, without a lock.
    has_buffered: AtomicBool,
    /// The number of changes of ownership.
    owner_changes: AtomicU64,
    changed: Notify,
    pub(super) open_batches: OpenBatches,
}

impl Forwarding {
    /// The number of changes of ownership so far. Read it before holding back quotes of a batch and looking up their owners.
    pub(super) fn owner_changes(&self) -> u64 {
        self.owner_changes.load(Ordering::Acquire)
    }

    /// Wakes the task that sends buffered quotes. The buffer must be locked.
    fn wake_for_late_quotes(&self) {
        self.has_buffered.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    /// Makes all batches late that are being ingested. The buffer must be locked.
    pub(super) fn count_owner_change(&self) {
        self.owner_changes.fetch_add(1, Ordering::Release);
    }
}

/// A forwarded request. When this is dropped, the request counts as answered or failed.
struct PendingForward {
    market: Market,
    in_flight: InFlight,
    /// The symbols that no node had claimed.
    unclaimed: Vec<Symbol>,
}

impl Drop for PendingForward {
    fn drop(&mut self) {
        let forwarding = &self.market.0.forwarding;
        forwarding.buffer.lock().finish_request(&self.in_flight, &self.unclaimed);
        if forwarding.has_buffered.load(Ordering::Relaxed) {
            forwarding.changed.notify_one();
        }
    }
}

/// Quotes for one owner. If some of them are removed, the others are encoded again.
struct Group {
    quotes: Vec<Indexed>,
    encoded: EncodedForward,
    encoded_quotes: usize,
    origin: Origin,
}

/// The report on a part of a batch.
pub(super) type PartialReport = BoxFuture<'static, IngestReport>;

impl Market {
    /// Buffers the quotes that must wait behind others of the same symbol, or until this node may open it. Returns the remaining quotes.
    pub(super) fn hold_back(&self, quotes: Vec<Indexed>) -> (Vec<Indexed>, Vec<PartialReport>) {
        let may_open = self.may_open();
        if may_open && !self.0.forwarding.has_buffered.load(Ordering::Acquire) {
            return (quotes, Vec::new());
        }
        let mut buffer = self.0.forwarding.buffer.lock();
        let now = self.0.publisher.clock.now().instant;
        let must_wait = |symbol: &Symbol| !may_open && self.would_open(symbol);
        let (free, waiting) = Self::hold_back_from(&mut buffer, quotes, now, must_wait);
        if !may_open && !waiting.is_empty() {
            self.0.forwarding.wake_for_late_quotes();
        }
        (free, waiting)
    }

    /// Buffers quotes during whose ingest an owner has changed. They are sent when no earlier quotes of their symbols can come back.
    pub(super) fn hold_back_late(&self, quotes: Vec<Indexed>) -> Vec<PartialReport> {
        let mut buffer = self.forward_buffer();
        let (_, waiting) = Self::hold_back_from(&mut buffer, quotes, self.0.publisher.clock.now().instant, |_| true);
        self.0.forwarding.wake_for_late_quotes();
        waiting
    }

    fn hold_back_from(
        buffer: &mut ForwardBuffer,
        quotes: Vec<Indexed>,
        since: Instant,
        must_wait: impl Fn(&Symbol) -> bool,
    ) -> (Vec<Indexed>, Vec<PartialReport>) {
        let mut waiting = Vec::new();
        let (late, free): (Vec<_>, Vec<_>) =
            quotes.into_iter().partition(|it| must_wait(it.quote.symbol()) || buffer.is_buffering(it.quote.symbol()));
        for Indexed { index, quote } in late {
            let (answer, report) = oneshot::channel();
            buffer.push(BufferedQuote { quote, answer, since });
            waiting.push(with_index(index, report));
        }
        (free, waiting)
    }

    /// Forwards quotes to the owners that were looked up when `owner_changes` had this value. The requests are sent when this returns.
    pub(super) fn forward(
        &self,
        quotes: &[Indexed],
        remote: BTreeMap<NodeId, RemoteQuotes>,
        owner_changes: u64,
        origin: Origin,
    ) -> Vec<PartialReport> {
        let now = self.0.publisher.clock.now();
        let encode = |(owner, RemoteQuotes { positions, unclaimed })| {
            (Self::group(quotes, &positions, origin, now), owner, unclaimed)
        };
        let groups: Vec<_> = remote.into_iter().map(encode).collect();
        let forwarding = &self.0.forwarding;
        let mut buffer = forwarding.buffer.lock();
        // An owner has changed since the lookup. The old owner would refuse these quotes, and later ones would reach the new owner first.
        let is_late = forwarding.owner_changes() != owner_changes;
        let since = now.instant;
        let mut reports = Vec::with_capacity(groups.len());
        for (mut group, owner, unclaimed) in groups {
            if is_late || !buffer.is_empty() {
                let (free, waiting) = Self::hold_back_from(&mut buffer, group.quotes, since, |_| is_late);
                group.quotes = free;
                reports.extend(waiting);
            }
            if !group.quotes.is_empty() {
                reports.push(self.send_forward(&mut buffer, &owner, group, unclaimed, since));
            }
        }
        if is_late {
            forwarding.wake_for_late_quotes();
        }
        reports
    }

    fn group(batch: &[Indexed], positions: &[u32], origin: Origin, now: Moment) -> Group {
        let quotes: Vec<_> = positions.iter().map(|&position| batch[position as usize].clone()).collect();
        let encoded = EncodedForward::new(quotes.iter(), now);
        Group { encoded, encoded_quotes: quotes.len(), quotes, origin }
    }

    /// Sends quotes to an owner. The report has the indexes of the publisher's batch.
    fn send_forward(
        &self,
        buffer: &mut ForwardBuffer,
        owner: &NodeId,
        Group { quotes, encoded, encoded_quotes, origin }: Group,
        unclaimed: Vec<Symbol>,
        since: Instant,
    ) -> PartialReport {
        let in_flight = buffer.start_request(owner);
        let now = self.0.publisher.clock.now();
        let encoded = if quotes.len() == encoded_quotes { encoded } else { EncodedForward::new(quotes.iter(), now) };
        let request = encoded.finish(buffer.order_of(&in_flight), self.room(now.instant), origin.home);
        let answer =
            self.0.publisher.peers.request(owner, Lane::Ingest, Part::Market, request, self.0.config.owner_timeout);
        metrics::forwarded(quotes.iter().filter(|record| !is_notice(record)).count());
        unclaimed.iter().for_each(|symbol| buffer.sent_unclaimed(symbol, &in_flight));
        let pending = PendingForward { market: self.clone(), in_flight, unclaimed };
        Box::pin(async move {
            let answer = answer.await;
            let (mut report, returned) = pending.read_response(quotes, answer, since);
            drop(pending);
            for late in returned {
                report.add(late.await);
            }
            report
        })
    }

    /// Makes a change that may give a symbol another owner. Quotes in flight to the old owner may come back, and go before all later ones.
    pub(super) fn reroute<T>(
        &self,
        buffer: &mut ForwardBuffer,
        symbol: &Symbol,
        act: impl FnOnce(&mut Aggregator, Moment, &mut Publications<'_>) -> T,
    ) -> Option<T> {
        self.reroute_all(buffer, self.shard(symbol), std::slice::from_ref(symbol), act)
    }

    /// The same for several symbols of one shard.
    pub(super) fn reroute_all<T>(
        &self,
        buffer: &mut ForwardBuffer,
        shard: &Shard,
        symbols: &[Symbol],
        act: impl FnOnce(&mut Aggregator, Moment, &mut Publications<'_>) -> T,
    ) -> Option<T> {
        shard.update(&self.0.publisher, |aggregator, now, out| {
            let before: Vec<_> = symbols.iter().map(|it| (aggregator.owner(it), aggregator.is_claimed(it))).collect();
            let result = act(aggregator, now, out);
            for (symbol, (old, was_claimed)) in symbols.iter().zip(before) {
                let Owner::Other(node) = &old else { continue };
                let new = aggregator.owner(symbol);
                // Without the claim, the next view would not find the quotes in flight.
                let has_changed = new != old || (was_claimed && !aggregator.is_claimed(symbol));
                if !has_changed || (new == Owner::This && mutated(OwnerMutation::NewOwnerOvertakesItsQuotes)) {
                    continue;
                }
                if buffer.owner_changed(symbol, node) {
                    self.0.forwarding.has_buffered.store(true, Ordering::Release);
                }
                // A batch that sees the new number must also see the buffer.
                self.0.forwarding.count_owner_change();
            }
            result
        })
    }

    /// The symbols of a shard that may have quotes in flight, and another owner in a new view: unclaimed ones, and the symbols of nodes that are gone.
    pub(super) fn affected_by(&self, view: &View, buffer: &ForwardBuffer, shard: &Shard) -> Vec<Symbol> {
        let is_gone = |owner: &&NodeId| !view.is_alive(owner) && !mutated(Mutation::QuotesOfGoneOwnersOvertaken);
        let gone: BTreeSet<_> = buffer.busy_owners().filter(is_gone).cloned().collect();
        let mut symbols = shard.lock().owned_by(&gone);
        symbols.extend(buffer.unclaimed().filter(|symbol| std::ptr::eq(self.shard(symbol), shard)).cloned());
        symbols
    }

    /// Locks the buffer. Ownership changes only under this lock.
    pub(super) fn forward_buffer(&self) -> parking_lot::MutexGuard<'_, ForwardBuffer> {
        self.0.forwarding.buffer.lock()
    }

    /// Sends buffered quotes as soon as they are ready, until cancelled.
    pub(super) async fn run_forwarding(&self, cancel: &CancellationToken) {
        let mut in_progress = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return self.forward_buffer().close(),
                Some(()) = in_progress.next() => {}
                () = self.0.forwarding.changed.notified() => {}
                () = tokio::time::sleep(RETRY_PAUSE), if self.0.forwarding.has_buffered.load(Ordering::Acquire) => {}
            }
            in_progress.extend(self.send_ready());
        }
    }

    /// Sends the buffered quotes that need not wait any longer to the current owners, and rejects those that waited too long.
    fn send_ready(&self) -> Vec<BoxFuture<'static, ()>> {
        let now = self.0.publisher.clock.now().instant;
        // The lock is held to the end, so that no newer quotes get between these.
        let mut buffer = self.0.forwarding.buffer.lock();
        let (mut quotes, mut answers) = (Vec::new(), Vec::new());
        let may_open = self.may_open();
        for BufferedQuote { quote, answer, since } in buffer.take_ready(now) {
            if now.saturating_duration_since(since) >= self.0.config.owner_timeout {
                let rejection = Rejection::OwnerUnreachable;
                let _ = answer
                    .send(IngestReport { rejected: vec![Rejected { index: 0, rejection }], ..Default::default() });
                continue;
            }
            if !may_open && self.would_open(quote.symbol()) {
                buffer.postpone(BufferedQuote { quote, answer, since }, next_attempt(since, now));
                continue;
            }
            quotes.push(Indexed { index: u32::try_from(quotes.len()).unwrap_or(u32::MAX), quote });
            answers.push((answer, since));
        }
        let Outcome { report, remote, mut duplicates, pending, .. } = self.ingest_local(&quotes, Origin::HERE);
        let report = sorted(report);
        duplicates.sort_unstable();
        let mut answers: Vec<_> = answers.into_iter().map(Some).collect();
        let mut in_progress: Vec<BoxFuture<'static, ()>> = Vec::new();
        for (owner, RemoteQuotes { positions, unclaimed }) in remote {
            let group = Self::group(&quotes, &positions, Origin::HERE, self.0.publisher.clock.now());
            let waiting: Vec<_> =
                positions.iter().filter_map(|&position| Some((position, answers[position as usize].take()?))).collect();
            let since = waiting.iter().map(|(_, (_, since))| *since).min().unwrap_or(now);
            let report = self.send_forward(&mut buffer, &owner, group, unclaimed, since);
            in_progress.push(Box::pin(async move {
                let mut report = sorted(report.await);
                // An owner counts the duplicates, but does not name them.
                let is_duplicate = report.duplicates == report.accepted;
                for (position, (answer, _)) in waiting {
                    answer_one(answer, position, &mut report, is_duplicate);
                }
            }));
        }
        let answer_own = move |mut report| {
            for (answer, position) in answers.into_iter().zip(0..) {
                if let Some((answer, _)) = answer {
                    answer_one(answer, position, &mut report, duplicates.binary_search(&position).is_ok());
                }
            }
        };
        if pending.is_empty() {
            answer_own(report);
        } else {
            let report = self.when_settled(report, pending);
            in_progress.push(Box::pin(async move { answer_own(report.await) }));
        }
        self.0.forwarding.has_buffered.store(!buffer.is_empty(), Ordering::Release);
        in_progress
    }
}

impl PendingForward {
    /// Converts the owner's response to a report for the publisher. Quotes whose symbol has moved are buffered and sent again; their
    /// reports follow later.
    fn read_response(
        &self,
        quotes: Vec<Indexed>,
        answer: Result<Bytes, RequestError>,
        since: Instant,
    ) -> (IngestReport, Vec<PartialReport>) {
        let reason = match answer.map(|bytes| wire::decode_report(bytes, quotes.len())) {
            Ok(Ok(report)) => return self.retry_moved(quotes, report, since),
            Ok(Err(error)) => {
                tracing::warn!(owner = %self.in_flight.owner(), %error, "malformed response to forwarded quotes");
                Rejection::OwnerUnreachable
            }
            Err(RequestError::Full) => Rejection::Busy,
            Err(RequestError::Unreachable | RequestError::Timeout) => Rejection::OwnerUnreachable,
        };
        let reject = |record: &Indexed| Rejected { index: record.index, rejection: reason.clone() };
        let mut rejected: Vec<_> = quotes.iter().filter(|record| !is_notice(record)).map(reject).collect();
        count_rejected(&rejected);
        rejected.extend(quotes.iter().filter(|record| is_notice(record)).map(reject));
        (IngestReport { rejected, ..IngestReport::default() }, Vec::new())
    }

    fn retry_moved(
        &self,
        quotes: Vec<Indexed>,
        mut report: IngestReport,
        since: Instant,
    ) -> (IngestReport, Vec<PartialReport>) {
        let Market(market) = &self.market;
        market.forwarding.open_batches.answered(self.in_flight.owner(), &quotes, &report.rejected);
        let now = market.publisher.clock.now().instant;
        let may_retry = now.saturating_duration_since(since) < market.config.owner_timeout;
        let (moved, rejected): (Vec<_>, Vec<_>) = std::mem::take(&mut report.rejected)
            .into_iter()
            .partition(|rejected| may_retry && rejected.rejection == Rejection::NotOwner);
        let position = |rejected: Rejected| Rejected { index: quotes[rejected.index as usize].index, ..rejected };
        report.rejected = rejected.into_iter().map(position).collect();
        if moved.is_empty() {
            return (report, Vec::new());
        }
        let mut buffer = market.forwarding.buffer.lock();
        let mut returned = Vec::with_capacity(moved.len());
        for Rejected { index: position, .. } in moved {
            let Indexed { index, quote } = quotes[position as usize].clone();
            let (answer, report) = oneshot::channel();
            buffer.push_refused(
                &self.in_flight,
                position,
                BufferedQuote { quote, answer, since },
                next_attempt(since, now),
            );
            returned.push(with_index(index, report));
        }
        market.forwarding.has_buffered.store(true, Ordering::Release);
        (report, returned)
    }
}

/// The report on one quote, with its index in the publisher's batch.
fn with_index(index: u32, report: oneshot::Receiver<IngestReport>) -> PartialReport {
    Box::pin(async move {
        // The node is shutting down, so the quote will not be sent again.
        let gone = || IngestReport {
            rejected: vec![Rejected { index, rejection: Rejection::OwnerUnreachable }],
            ..IngestReport::default()
        };
        let mut report = report.await.unwrap_or_else(|_| gone());
        report.rejected.iter_mut().for_each(|rejected| rejected.index = index);
        report
    })
}

/// Extracts the report on the quote at one position from a sorted report. That does not name the quotes without a bar, so the first ones stand for them.
fn answer_one(answer: oneshot::Sender<IngestReport>, position: u32, report: &mut IngestReport, is_duplicate: bool) {
    let own = match report.rejected.binary_search_by_key(&position, |rejected| rejected.index) {
        Ok(found) => IngestReport { rejected: vec![report.rejected[found].clone()], ..IngestReport::default() },
        Err(_) => IngestReport {
            accepted: 1,
            duplicates: u64::from(is_duplicate),
            without_bar: report.without_bar.min(1),
            rejected: Vec::new(),
        },
    };
    report.without_bar -= own.without_bar;
    // The receiver may be gone.
    let _ = answer.send(own);
}
