//! A shard: a part of the symbols behind one lock. Panics are caught here.

mod trades;

use std::{
    collections::BTreeMap,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tickwire_bars::BarSeries;
use tickwire_bars::{BarPrice, Receipt};
use tickwire_faults::{Unit, panic_message, point};
use tickwire_pubsub::{
    Broadcast, Checkpoint, CrashBudget, EpochClock, Lane, NodeId, Part, Payload, Peers, PubSub, Role, SendError, Stamp,
    Topic,
};
use tickwire_quotes::Indexed;
use tickwire_timing::clock_lead;
use tokio::sync::Notify;

use crate::{
    Clock, IngestReport, Moment, Rejection, Symbol, TapUpdate, TickRecorder, UpdateTap,
    aggregator::{Aggregator, Applied, RefusedPrice, commits::Awaited},
    metrics,
    ownership::{ArrivalNotes, ClaimMessage, Hint, Origin, wire::encode_claims},
    publication::{Publications, message},
};

/// The most shard crashes in ten minutes before the node stops accepting new clients. After each crash, the clients of all symbols of the
/// shard have to start again from a snapshot.
const CRASHES_MAX: u32 = 100;

/// Publishes the updates of shards, and sends their claims to other nodes.
pub(crate) struct ShardPublisher {
    pub(crate) pubsub: PubSub,
    pub(crate) clock: Clock,
    pub(crate) epochs: Arc<EpochClock>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) bars: Option<BarSeries>,
    pub(crate) taps: Vec<Arc<dyn UpdateTap>>,
    pub(crate) recorder: Option<Arc<dyn TickRecorder>>,
    pub(crate) crashes: CrashBudget,
    /// Wakes the task that ends withheld epochs. Each of them begins with a claim.
    pub(crate) announced: Notify,
}

impl ShardPublisher {
    pub(crate) fn new(
        pubsub: PubSub,
        peers: Arc<dyn Peers>,
        clock: Clock,
        epochs: Arc<EpochClock>,
        bars: Option<BarSeries>,
        taps: Vec<Arc<dyn UpdateTap>>,
        recorder: Option<Arc<dyn TickRecorder>>,
    ) -> Self {
        let crashes = CrashBudget::new(CRASHES_MAX);
        Self { pubsub, peers, clock, epochs, bars, taps, recorder, crashes, announced: Notify::new() }
    }

    /// Builds a message for the topic of a symbol.
    pub(crate) fn message(
        &self,
        topic: Topic,
        role: Role,
        payload: bytes::Bytes,
        stamp: Stamp,
        now: Moment,
    ) -> Arc<Broadcast> {
        Arc::new(message(topic, role, Payload::Json(payload), stamp, now.instant))
    }

    /// Sends new claims to all other nodes.
    pub(crate) fn announce(&self, claimed: &[ClaimMessage], now: Moment) {
        if claimed.is_empty() {
            return;
        }
        let message = encode_claims(claimed, false, now);
        for peer in self.peers.nodes() {
            self.send_claims(&peer, message.clone());
        }
        self.announced.notify_one();
    }

    /// Sends claims, or the values that answer them, to another node. A node that misses a claim may take the wrong node for the owner. So
    /// if the queue is full, the link is replaced, and the new link starts with all claims.
    pub(crate) fn send_claims(&self, peer: &NodeId, claims: bytes::Bytes) {
        if self.send(peer, Lane::Control, claims) == Err(SendError::Full) {
            self.peers.relink(peer);
        }
    }

    /// Sends a message to the market of another node. Lost messages are counted.
    pub(crate) fn send(&self, peer: &NodeId, lane: Lane, message: bytes::Bytes) -> Result<(), SendError> {
        self.peers.send(peer, lane, Part::Market, message).inspect_err(|error| {
            metrics::message_unsent();
            tracing::debug!(%peer, %error, "message to the market of another node was not sent");
        })
    }

    /// Starts a new epoch after a crash of a shard, and counts and logs the crash.
    fn reopen(&self, aggregator: &mut Aggregator, now: Moment, panic: &str, publications: &mut Publications<'_>) {
        metrics::shard_restarted();
        if self.crashes.crashed(now.instant) {
            tracing::error!(panic, "shard panicked and continues in a new epoch");
        }
        aggregator.reopen(open_epoch(self, now), now, publications);
    }

    /// Gives a gap to the bars that lack these prices.
    #[cold]
    fn mark_refused(&self, refused: &[RefusedPrice]) {
        for &RefusedPrice { ref symbol, series, ts, may_be_first } in refused {
            self.with_bars(|bars| match series {
                BarPrice::Mid => bars.mid.queue_refusal(symbol, ts, may_be_first),
                BarPrice::Trade => bars.trades.queue_refusal(symbol, ts, may_be_first),
            });
        }
    }

    fn offer_updates_by_trades(&self, updates: &[TapUpdate], quotes: &[Indexed], positions: &[u32]) {
        self.with_each_tap(|tap| {
            if !updates.is_empty() && !tap.skips_updates_by_trades() {
                offer_with_causes(tap, updates, quotes, positions);
            }
        });
    }

    /// The bars and the taps, whose states follow their symbols in the same way.
    pub(crate) fn bars_and_taps(&self) -> impl Iterator<Item = &dyn UpdateTap> {
        let bars = self.bars.iter().flat_map(|bars| [&bars.mid as &dyn UpdateTap, &bars.trades]);
        bars.chain(self.taps.iter().map(|tap| &**tap))
    }

    fn is_tapped(&self) -> bool {
        self.bars.is_some() || !self.taps.is_empty()
    }

    fn with_bars(&self, offer: impl FnOnce(&BarSeries)) {
        if let Some(bars) = &self.bars {
            self.isolate(|| offer(bars));
        }
    }

    pub(crate) fn with_each_tap(&self, mut offer: impl FnMut(&dyn UpdateTap)) {
        self.taps.iter().for_each(|tap| self.isolate(|| offer(&**tap)));
    }

    /// The updates are already published, so a tap that crashes does not stop the quotes.
    pub(crate) fn isolate(&self, offer: impl FnOnce()) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(offer))
            && self.crashes.crashed(std::time::Instant::now())
        {
            tracing::error!(panic = panic_message(&*panic), "a tap panicked while it took updates");
        }
    }
}

/// Publishes messages. If this panics, returns the panic's message, and it is unknown which subscribers got which messages.
fn try_publish(Publications { list, .. }: Publications<'_>) -> Result<(), String> {
    if list.checkpoint() == Checkpoint::default() {
        return Ok(());
    }
    let publish = || {
        point(Unit::Publish, || list.first_topic().unwrap_or_default());
        list.publish();
    };
    catch_unwind(AssertUnwindSafe(publish)).map_err(|panic| panic_message(&*panic))
}

fn offer_with_causes(tap: &dyn UpdateTap, updates: &[TapUpdate], quotes: &[Indexed], positions: &[u32]) {
    let records = positions.iter().map(|&position| &quotes[position as usize].quote);
    tap.offer_with_quotes(updates, &mut records.filter(|record| record.is_quote_or_trade()));
}

/// The result of a batch on this node.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The report on the quotes of this node's symbols.
    pub(crate) report: IngestReport,
    /// The other quotes, by the node that owns their symbols.
    pub(crate) remote: BTreeMap<NodeId, RemoteQuotes>,
    /// The positions of quotes from publishers whose clocks are ahead, and by how much.
    pub(crate) ahead: Vec<(u32, Duration)>,
    pub(crate) arrivals: ArrivalNotes,
    /// The positions of quotes that were not looked at, because an owner has changed since their arrival.
    pub(crate) late: Vec<u32>,
    /// The positions of the duplicates.
    pub(crate) duplicates: Vec<u32>,
    /// The number of notices among the accepted records.
    pub(crate) notices: u64,
    pub(crate) pending: Pending,
}

/// What the publisher of a batch must wait for after its records are applied.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    pub(crate) uncommitted: Vec<Uncommitted>,
    pub(crate) receipts: Vec<Receipt>,
}

impl Pending {
    pub(crate) fn is_empty(&self) -> bool {
        self.uncommitted.is_empty() && self.receipts.is_empty()
    }
}

/// A trade that is applied, and could not survive a crash yet.
#[derive(Debug)]
pub(crate) struct Uncommitted {
    /// Its index in the batch.
    pub(crate) index: u32,
    pub(crate) symbol: Symbol,
    pub(crate) awaited: Awaited,
    pub(crate) is_duplicate: bool,
}

/// How the quotes of a batch have reached this node, if symbols may move to where their quotes arrive.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Way {
    pub(crate) origin: Origin,
    pub(crate) stay_time: Duration,
}

/// Quotes for another node.
#[derive(Debug, Default)]
pub(crate) struct RemoteQuotes {
    /// Their positions in the batch, in order.
    pub(crate) positions: Vec<u32>,
    /// The symbols that no node has claimed yet.
    pub(crate) unclaimed: Vec<Symbol>,
}

/// The thread that brings quotes applies, stamps and publishes them while it holds the lock. So updates are published in the order of their
/// stamps.
pub(crate) struct Shard(Mutex<Aggregator>);

impl Shard {
    pub(crate) fn new(aggregator: Aggregator) -> Self {
        Self(Mutex::new(aggregator))
    }

    /// Locks the shard to read its state or change it without publishing.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Aggregator> {
        self.0.lock()
    }

    /// Changes the shard and publishes the resulting messages. Returns `None` after a panic; the shard then continues in a new epoch.
    pub(crate) fn update<T>(
        &self,
        publisher: &ShardPublisher,
        act: impl FnOnce(&mut Aggregator, Moment, &mut Publications<'_>) -> T,
    ) -> Option<T> {
        let mut aggregator = self.0.lock();
        let now = publisher.clock.now();
        let mut publications = Publications::new(&publisher.pubsub, now.instant, 0);
        let done = catch_unwind(AssertUnwindSafe(|| act(&mut aggregator, now, &mut publications)));
        if let Err(panic) = &done {
            publications.list.truncate(Checkpoint::default());
            publisher.reopen(&mut aggregator, now, &panic_message(&**panic), &mut publications);
        }

        // The trades of another history are submitted like a batch.
        let by_trades =
            aggregator.has_traded().then(|| publisher.stamp_traded(&mut aggregator, now, &mut publications));
        let claimed = Self::publish(&mut aggregator, publications, publisher, now);
        if let Some(updates) = by_trades {
            publisher.finish_traded(&mut aggregator, now, &mut Outcome::default());
            publisher.offer_updates_by_trades(&updates, &[], &[]);
        }
        drop(aggregator);
        publisher.announce(&claimed, now);
        done.ok()
    }

    /// Publishes while the shard is locked. Returns the claims that must be sent to all other nodes.
    fn publish(
        aggregator: &mut Aggregator,
        publications: Publications<'_>,
        publisher: &ShardPublisher,
        now: Moment,
    ) -> Vec<ClaimMessage> {
        let mut claimed = aggregator.take_new_claims();
        // This must happen before the first update of this node. Late updates of the previous owner must not reach the clients of this node
        // any more.
        for topic in claimed.iter().map(|message| message.symbol.ticker_topic()) {
            publisher.pubsub.end_stream(&topic);
            publisher.pubsub.publisher_changed(&topic);
        }
        if let Err(panic) = try_publish(publications) {
            // The values are stored. The snapshots of the new epoch bring them to all subscribers that missed one.
            let mut snapshots = Publications::new(&publisher.pubsub, now.instant, 0);
            publisher.reopen(aggregator, now, &panic, &mut snapshots);
            if try_publish(snapshots).is_err() {
                publisher.crashes.crashed(now.instant);
            }
        }
        claimed.extend(aggregator.take_new_claims());
        claimed
    }

    /// Applies the quotes at these positions in order and publishes the resulting messages.
    pub(crate) fn ingest(
        &self,
        quotes: &[Indexed],
        positions: &[u32],
        way: Option<Way>,
        is_late: &dyn Fn() -> bool,
        publisher: &ShardPublisher,
        outcome: &mut Outcome,
    ) {
        let report = &mut outcome.report;
        let mut tap_updates = Vec::with_capacity(if publisher.is_tapped() { positions.len() } else { 0 });
        let mut sides_of_trades = Vec::new();
        let mut bar_prices = Vec::new();
        let mut is_busy = None;
        let mut ticks = publisher.recorder.as_ref().map(|_| Vec::with_capacity(positions.len()));
        let mut aggregator = self.0.lock();
        if is_late() {
            // A symbol may have come to this node just now. Its earlier quotes are still on their way back from the old owner.
            return outcome.late.extend_from_slice(positions);
        }
        // The clock is read after the lock was taken, so that acceptance times have the order of the stamps.
        let now = publisher.clock.now();
        let mut publications = Publications::new(&publisher.pubsub, now.instant, positions.len());
        let slots = aggregator.find_all(positions.iter().map(|&position| quotes[position as usize].quote.symbol()));
        for (&position, &slot) in positions.iter().zip(&slots) {
            let Indexed { index, quote } = &quotes[position as usize];
            if let Some(lead) = quote.ts().and_then(|ts| clock_lead(ts, now.unix_us))
                && quote.notice().is_none()
            {
                outcome.ahead.push((position, lead));
            }
            let is_trade = quote.trade().is_some();
            // The answer holds for the whole batch, or a cancellation could overtake its trade.
            if is_trade && slot.is_some() && *is_busy.get_or_insert_with(|| publisher.are_trade_bars_busy()) {
                report.reject(*index, Rejection::Busy);
                continue;
            }

            let whole = publications.list.checkpoint();
            let applied = catch_unwind(AssertUnwindSafe(|| {
                point(Unit::Shard, || quote.symbol());
                aggregator.apply_to(slot, quote, now, &mut publications)
            }));
            if is_trade && let Some(awaited) = aggregator.take_awaited() {
                let is_duplicate = matches!(applied, Ok(Ok(Applied::Duplicate)));
                let uncommitted = Uncommitted { index: *index, symbol: quote.symbol().clone(), awaited, is_duplicate };
                outcome.pending.uncommitted.extend(applied.is_ok().then_some(uncommitted));
            }
            if let (Some(ticks), Ok(applied)) = (&mut ticks, &applied) {
                aggregator.add_ticks(quote, applied.as_ref(), now, ticks);
            }
            match applied {
                Ok(Ok(
                    ref applied @ (Applied::Stamped(slot)
                    | Applied::StampedWithoutBar(slot)
                    | Applied::Traded(slot)
                    | Applied::Booked(slot)),
                )) => {
                    report.accepted += 1;
                    match way.map(|way| aggregator.note_arrival(slot, way.origin, now, way.stay_time)) {
                        Some(Hint::Repeated) => outcome.arrivals.repeated.push(position),
                        Some(Hint::Switched) => outcome.arrivals.switched += 1,
                        Some(Hint::Unchanged) => outcome.arrivals.unchanged += 1,
                        Some(Hint::None) | None => {}
                    }
                    if publisher.is_tapped() && !matches!(applied, Applied::Traded(_) | Applied::Booked(_)) {
                        let single_price = aggregator.take_single_price();
                        if single_price.is_some() || matches!(applied, Applied::StampedWithoutBar(_)) {
                            bar_prices.push((tap_updates.len(), single_price));
                        }
                        if matches!(applied, Applied::StampedWithoutBar(_)) {
                            tickwire_bars::metrics::without_bar(1);
                        }
                        if quote.trade().is_some() {
                            sides_of_trades.push(tap_updates.len());
                        }
                        tap_updates.push(aggregator.tap_update(slot));
                    }
                }
                Ok(Ok(Applied::Noted)) => {
                    report.accepted += 1;
                    outcome.notices += 1;
                }
                Ok(Ok(Applied::Duplicate)) => {
                    report.accepted += 1;
                    report.duplicates += 1;
                    outcome.duplicates.push(position);
                }
                Ok(Ok(Applied::Remote(owner))) => {
                    let to_owner = outcome.remote.entry(owner).or_default();
                    to_owner.positions.push(position);
                    if !aggregator.is_claimed(quote.symbol()) {
                        to_owner.unclaimed.push(quote.symbol().clone());
                    }
                }
                Ok(Err(rejection)) => report.reject(*index, rejection),
                Err(panic) => {
                    // Messages from before the crash are valid. Those of the crashing quote may be incomplete.
                    publications.list.truncate(whole);
                    publisher.reopen(&mut aggregator, now, &panic_message(&*panic), &mut publications);
                    report.reject(*index, Rejection::Internal);
                }
            }
        }
        let by_trades =
            aggregator.has_traded().then(|| publisher.stamp_traded(&mut aggregator, now, &mut publications));
        let claimed = Self::publish(&mut aggregator, publications, publisher, now);
        if let Some(ticks) = ticks
            && let Some(recorder) = publisher.recorder.as_ref().filter(|_| !ticks.is_empty())
        {
            recorder.record(ticks);
        }
        if !tap_updates.is_empty() {
            publisher.with_bars(|bars| {
                report.without_bar +=
                    bars.mid.queue_counted(&tap_updates, &bar_prices, &sides_of_trades, aggregator.out_of_order());
            });
            publisher.with_each_tap(|tap| offer_with_causes(tap, &tap_updates, quotes, positions));
        }
        if let Some(updates) = by_trades {
            publisher.finish_traded(&mut aggregator, now, outcome);
            publisher.offer_updates_by_trades(&updates, quotes, positions);
        } else if !outcome.pending.uncommitted.is_empty() {
            aggregator.wake_keepers();
        }
        if outcome.notices > 0 {
            publisher.mark_refused(&aggregator.take_refused_prices());
        }
        drop(aggregator);
        publisher.announce(&claimed, now);
    }

    /// Marks silent symbols stale and removes expired updates and ids.
    pub(crate) fn sweep(&self, publisher: &ShardPublisher) {
        self.update(publisher, |aggregator, now, out| aggregator.sweep(now, out));
        let interleaved = self.lock().take_interleaved();
        if let Some(symbol) = interleaved.first() {
            metrics::interleaved(interleaved.len());
            let symbols = interleaved.len();
            tracing::warn!(%symbol, symbols, "a symbol is in two partitions, so its quotes have no order; use it as the key");
        }
    }
}

/// Opens a new epoch.
pub(crate) fn open_epoch(publisher: &ShardPublisher, now: Moment) -> tickwire_pubsub::Epoch {
    publisher.epochs.open(now.unix_us.unsigned_abs())
}

impl fmt::Debug for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Shard")
    }
}
