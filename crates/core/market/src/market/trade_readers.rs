//! Brings the trades of symbols to the clients of this node.
//!
//! An owner sends each batch to the nodes with readers. A node that misses one asks the owner. It also asks about symbols that have become quiet,
//! because nothing else shows that the last batch or the owner itself was lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use tickwire_bars::TradeMutation;
use tickwire_faults::mutated;
use tickwire_pubsub::{
    Broadcast, Epoch, MergedUpdates, NodeId, Payload, Role, Sink, SinkId, Stamp, Subscription, Topic,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    Market, Upstream,
    trades::{FOLLOWED_PER_ANSWER, RETRY_PAUSE},
};
use crate::{
    LatestError, Since, Symbol, TRADES_EVENT, TRADES_PER_MESSAGE, TradePage, metrics,
    trades::{
        FULL_MESSAGE_PAUSE, Follower, Outgoing, ReadOrder, TradeQuery, internal_topic, symbol_of_internal_topic, wire,
    },
};

/// How long a symbol may be quiet before its owner is asked. One request covers all symbols of an owner.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The pause before the next request to an owner that has not answered.
const CHECK_RETRY: Duration = Duration::from_millis(20);

/// How long an edge node follows the trades of a symbol after their last reader has left.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// The parameters of a join of trades.
#[derive(Debug, Clone)]
pub struct TradeJoin {
    /// The symbol.
    pub symbol: Symbol,
    /// The topic of this node on which the client gets the messages.
    pub topic: Topic,
    /// The position of a returning client.
    pub since: Option<Since>,
    /// The number of trades for any other client, up to [`TRADES_PER_MESSAGE`].
    pub limit: usize,
}

/// The answer to a join of trades.
#[derive(Debug)]
pub struct JoinedTrades {
    /// The reply, as JSON.
    pub reply: Bytes,
    /// The client gets the messages after this one.
    pub floor: Stamp,
    /// Keep it as long as the client reads.
    pub reader: TradeReader,
}

/// While it exists, the trades of a symbol are published on a topic of this node.
pub struct TradeReader {
    readers: Arc<TradeReaders>,
    symbol: Symbol,
    topic: Topic,
    is_at_edge: bool,
}

/// The symbols whose trades have readers on this node.
#[derive(Debug, Default)]
pub(super) struct TradeReaders {
    /// Lock order: a shard, this, a follower.
    state: Mutex<ReadersState>,
    sink: OnceLock<SinkId>,
    has_unsent: Notify,
    has_behind: Notify,
}

#[derive(Debug, Default)]
struct ReadersState {
    by_symbol: BTreeMap<Symbol, FollowedSymbol>,
    /// The symbols with trades that wait to be sent.
    unsent: BTreeSet<Symbol>,
    /// The symbols whose owner must be asked.
    behind: BTreeSet<Symbol>,
}

#[derive(Debug)]
struct FollowedSymbol {
    shared: Arc<SharedFollower>,
    /// The number of readers of each topic.
    topics: BTreeMap<Topic, usize>,
    /// Whether the owner has sent trades since the last check.
    is_active: bool,
    /// At an edge node, when the last reader has left.
    left_at: Option<Instant>,
    _subscription: Subscription,
}

/// A follower that the threads of slow clients read too.
#[derive(Debug)]
struct SharedFollower {
    /// The epoch of the numbers of this node.
    epoch: Epoch,
    follower: Mutex<Follower>,
}

/// Writes the payload for a client that gets a message together with earlier ones.
struct MergedTrades {
    shared: Arc<SharedFollower>,
    message: Outgoing,
    payload: Payload,
    /// The last merged payload with its `n`, because many clients can need the same.
    merged: Mutex<Option<(u64, Payload)>>,
}

impl MergedUpdates for MergedTrades {
    fn payload(&self, _: u64, n: u64) -> Payload {
        if n == self.message.covers {
            return self.payload.clone();
        }
        let mut merged = self.merged.lock();
        let write = || self.shared.follower.lock().payload(&Outgoing { covers: n, ..self.message });
        merged.take_if(|(known, _)| *known != n);
        merged.get_or_insert_with(|| (n, Payload::Json(write().into()))).1.clone()
    }

    /// The payload ends with its message. A later trade in it could reach a client twice.
    fn newest(&self) -> u64 {
        self.message.number
    }
}

impl Sink for TradeReaders {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        for message in batch {
            let Some(symbol) = symbol_of_internal_topic(&message.topic) else { continue };
            let run = wire::decode_run(message.payload.bytes().clone());
            let mut state = self.state.lock();
            let Some(followed) = state.by_symbol.get_mut(&symbol) else { continue };
            followed.is_active = true;
            if run.is_ok_and(|run| followed.shared.follower.lock().receive(&run)) {
                state.unsent.insert(symbol);
                self.has_unsent.notify_one();
            } else {
                state.behind.insert(symbol);
                self.has_behind.notify_one();
            }
        }
    }
}

impl TradeReaders {
    fn mark_unsent(&self, symbol: &Symbol) {
        self.state.lock().unsent.insert(symbol.clone());
        self.has_unsent.notify_one();
    }

    /// The symbols whose owners have sent no trades since the last call.
    fn take_quiet(&self) -> Vec<Symbol> {
        let mut state = self.state.lock();
        let quiet = state
            .by_symbol
            .iter_mut()
            .filter_map(|(symbol, followed)| (!std::mem::take(&mut followed.is_active)).then(|| symbol.clone()));
        quiet.filter(|_| !mutated(TradeMutation::QuietSymbolUnchecked)).collect()
    }

    fn mark_behind(&self, symbols: impl IntoIterator<Item = Symbol>) {
        self.state.lock().behind.extend(symbols);
        self.has_behind.notify_one();
    }
}

impl Drop for TradeReader {
    fn drop(&mut self) {
        let mut state = self.readers.state.lock();
        let Some(followed) = state.by_symbol.get_mut(&self.symbol) else { return };
        followed.topics.retain(|topic, readers| {
            *readers -= usize::from(*topic == self.topic);
            *readers > 0
        });
        if self.is_at_edge {
            followed.left_at = Some(Instant::now());
        } else if followed.topics.is_empty() {
            state.by_symbol.remove(&self.symbol);
        }
    }
}

impl fmt::Debug for TradeReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TradeReader").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl Market {
    /// The trades for a client that joins. Subscribe to its topic first and then call this. [`run`](Self::run) publishes the later trades.
    ///
    /// # Errors
    /// If the symbol is not accepted, or its owner does not answer in time.
    pub async fn join_trades(&self, join: TradeJoin) -> Result<JoinedTrades, LatestError> {
        let TradeJoin { symbol, topic, since, limit } = join;
        self.check_accepted(&symbol)?;
        let (reader, shared) = self.add_trade_reader(&symbol, topic);
        let limit = limit.min(TRADES_PER_MESSAGE);
        let query = TradeQuery { symbol, since, limit, resume_limit: TRADES_PER_MESSAGE, order: ReadOrder::Newest };
        let joining = async {
            loop {
                let page = match self.upstream() {
                    Some(upstream) => self.read_at_edge(&**upstream, &shared, &query).await,
                    None => self.read_until_answered(query.clone()).await,
                };
                if let Some(joined) = shared.follower.lock().join(&page, limit) {
                    return joined;
                }
                let owner = self.owner_elsewhere(&query.symbol);
                self.catch_up_trades(owner.as_ref(), vec![query.symbol.clone()]).await;
                if let Some(joined) = shared.follower.lock().join(&page, limit) {
                    return joined;
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let joined = timeout(self.trades_timeout(), joining).await;
        // The answers may have had trades for the other clients.
        self.0.trade_readers.mark_unsent(&query.symbol);
        let (page, seq) = joined.map_err(|_| LatestError::OwnerUnreachable)?;
        Ok(JoinedTrades { reply: page.to_json(), floor: Stamp { epoch: shared.epoch, seq }, reader })
    }

    /// An edge node asks the core only for the first client, and for one that may be ahead.
    async fn read_at_edge(&self, upstream: &dyn Upstream, shared: &SharedFollower, query: &TradeQuery) -> TradePage {
        upstream.follow(&internal_topic(&query.symbol));
        if shared.follower.lock().position().is_none() {
            let newest = TradeQuery { since: None, limit: TRADES_PER_MESSAGE, ..query.clone() };
            let page = self.read_until_answered(newest).await;
            shared.follower.lock().begin(&page);
        }
        let own = shared.follower.lock().read(query);
        match own.filter(|page| query.since.is_none() || page.continues() || !upstream.is_linked()) {
            Some(page) => page,
            None => self.read_until_answered(query.clone()).await,
        }
    }

    /// The trades that an edge node has while its line is cut.
    pub(super) fn read_without_core(&self, query: &TradeQuery) -> Option<TradePage> {
        self.upstream().filter(|upstream| !upstream.is_linked())?;
        self.0.trade_readers.state.lock().by_symbol.get(&query.symbol)?.shared.follower.lock().read(query)
    }

    /// Lets an edge node forget trades without readers. During a cut, it could not fetch them again.
    pub(super) fn sweep_trade_readers(&self) {
        let Some(is_linked) = self.upstream().map(|upstream| upstream.is_linked()) else { return };
        self.0.trade_readers.state.lock().by_symbol.retain(|_, followed| {
            let has_trades = followed.shared.follower.lock().position().is_some_and(|at| at.seq > 0);
            let is_kept = !is_linked || followed.left_at.is_some_and(|at| at.elapsed() < UNUSED_MAX);
            !followed.topics.is_empty() || (has_trades && is_kept)
        });
    }

    fn add_trade_reader(&self, symbol: &Symbol, topic: Topic) -> (TradeReader, Arc<SharedFollower>) {
        let readers = &self.0.trade_readers;
        let publisher = &self.0.publisher;
        let sink = *readers.sink.get_or_init(|| publisher.pubsub.attach(Arc::clone(readers) as Arc<dyn Sink>));
        let follow = || {
            // The task that checks quiet symbols rests while there are none.
            readers.has_behind.notify_one();
            let epoch = publisher.epochs.open(0);
            FollowedSymbol {
                shared: Arc::new(SharedFollower { epoch, follower: Mutex::default() }),
                topics: BTreeMap::new(),
                is_active: false,
                left_at: None,
                _subscription: publisher.pubsub.subscribe(&internal_topic(symbol), sink),
            }
        };
        let mut state = readers.state.lock();
        let followed = state.by_symbol.entry(symbol.clone()).or_insert_with(follow);
        *followed.topics.entry(topic.clone()).or_default() += 1;
        let is_at_edge = self.upstream().is_some();
        let reader = TradeReader { readers: Arc::clone(readers), symbol: symbol.clone(), topic, is_at_edge };
        (reader, Arc::clone(&followed.shared))
    }

    /// Gives the trades for readers their part of the memory for all trades, and the shards the rest. Returns the size of that part.
    pub(crate) fn limit_trade_readers(&self) -> usize {
        let shards = &self.0.shards;
        let bytes_max: usize = shards.iter().map(|shard| shard.lock().trade_bytes_max()).sum();
        let followers: Vec<_> =
            self.0.trade_readers.state.lock().by_symbol.values().map(|followed| Arc::clone(&followed.shared)).collect();
        let share = bytes_max / 2 / followers.len().max(1);
        let bytes: usize = followers.iter().map(|shared| shared.follower.lock().limit(share)).sum();
        shards.iter().for_each(|shard| shard.lock().reserve_trade_bytes(bytes / shards.len()));
        bytes
    }

    /// Sends trades to the clients of this node, and fetches the missing ones. Never ends.
    pub(super) async fn run_trade_readers(&self) {
        tokio::join!(self.run_trade_messages(), self.run_trade_checks());
    }

    /// Only this task publishes the messages, which keeps their order. A sink must not publish.
    async fn run_trade_messages(&self) {
        let readers = &self.0.trade_readers;
        let event = Arc::from(TRADES_EVENT);
        loop {
            let unsent = std::mem::take(&mut readers.state.lock().unsent);
            unsent.into_iter().for_each(|symbol| self.send_trades(symbol, &event));
            if readers.state.lock().unsent.is_empty() {
                readers.has_unsent.notified().await;
            } else {
                let _ = timeout(FULL_MESSAGE_PAUSE, readers.has_unsent.notified()).await;
            }
        }
    }

    fn send_trades(&self, symbol: Symbol, event: &Arc<str>) {
        let now = self.0.publisher.clock.now().instant;
        let state = &self.0.trade_readers.state;
        let Some(shared) = state.lock().by_symbol.get(&symbol).map(|it| Arc::clone(&it.shared)) else { return };
        loop {
            let mut follower = shared.follower.lock();
            metrics::trades_skipped(follower.take_lost());
            let Some(message) = follower.take_message(now) else {
                let is_paused = follower.has_unsent();
                drop(follower);
                return state.lock().unsent.extend(is_paused.then_some(symbol));
            };
            let payload = Payload::Json(follower.payload(&message).into());
            drop(follower);
            // A client that has joined on a new topic just now needs this message.
            let is_same = |followed: &&FollowedSymbol| Arc::ptr_eq(&followed.shared, &shared);
            let topics = state.lock().by_symbol.get(&symbol).filter(is_same).map(|followed| followed.topics.clone());
            let stamp = Stamp { epoch: shared.epoch, seq: message.number };
            let covers = u32::try_from(message.covers).unwrap_or(u32::MAX);
            let merges = MergedTrades { shared: Arc::clone(&shared), message, payload, merged: Mutex::default() };
            let merges = Arc::new(merges);
            for topic in topics.into_iter().flat_map(BTreeMap::into_keys) {
                let payload = merges.payload.clone();
                let mut broadcast = Broadcast::latest(topic, Arc::clone(event), payload, Role::Update, stamp, now);
                broadcast.covers = covers;
                let broadcast = broadcast.merged_by(Arc::clone(&merges) as Arc<dyn MergedUpdates>);
                self.0.publisher.pubsub.dispatch(&[Arc::new(broadcast)]);
            }
        }
    }

    /// Has one request in flight to each owner, so that a silent one does not delay the symbols of the others.
    async fn run_trade_checks(&self) {
        let readers = &self.0.trade_readers;
        let mut next_check = Instant::now();
        let mut asked = BTreeSet::new();
        let mut in_progress = FuturesUnordered::new();
        loop {
            let has_readers = !readers.state.lock().by_symbol.is_empty();
            tokio::select! {
                biased;
                Some(owner) = in_progress.next() => {
                    asked.remove(&owner);
                }
                () = readers.has_behind.notified() => {}
                () = sleep_until(next_check), if has_readers => {}
            }
            // `true` for a symbol that is known to be behind.
            let mut due = BTreeMap::new();
            if Instant::now() >= next_check {
                next_check = Instant::now() + CHECK_INTERVAL;
                due.extend(readers.take_quiet().into_iter().map(|symbol| (symbol, false)));
            }
            due.extend(std::mem::take(&mut readers.state.lock().behind).into_iter().map(|symbol| (symbol, true)));
            let mut by_owner = BTreeMap::<_, BTreeMap<Symbol, bool>>::new();
            for (symbol, is_behind) in due {
                let owner = self.owner_elsewhere(&symbol);
                if asked.contains(&owner) {
                    readers.state.lock().behind.insert(symbol);
                } else {
                    by_owner.entry(owner).or_default().insert(symbol, is_behind);
                }
            }
            for (owner, symbols) in by_owner {
                asked.insert(owner.clone());
                in_progress.push(self.check_trades(owner, symbols));
            }
        }
    }

    /// Asks for these symbols, and later again for the unanswered ones that are known to be behind. Returns the owner.
    async fn check_trades(&self, owner: Option<NodeId>, symbols: BTreeMap<Symbol, bool>) -> Option<NodeId> {
        let mut unanswered = self.catch_up_trades(owner.as_ref(), symbols.keys().cloned().collect()).await;
        unanswered.retain(|symbol| symbols[symbol]);
        if !unanswered.is_empty() {
            sleep(CHECK_RETRY).await;
            self.0.trade_readers.mark_behind(unanswered);
        }
        owner
    }

    /// Asks the owner of followed symbols for the trades that this node misses. Returns the symbols without an answer.
    async fn catch_up_trades(&self, owner: Option<&NodeId>, symbols: Vec<Symbol>) -> Vec<Symbol> {
        let readers = &self.0.trade_readers;
        let mut unanswered = Vec::new();
        let mut followers = Vec::new();
        let mut queries = Vec::new();
        for symbol in symbols {
            let Some(shared) = readers.state.lock().by_symbol.get(&symbol).map(|it| Arc::clone(&it.shared)) else {
                continue;
            };
            let Some(at) = shared.follower.lock().position() else {
                // Its first join is on the way.
                unanswered.push(symbol);
                continue;
            };
            let since = Since::new(at.epoch.tag().as_str(), at.seq).ok();
            let order = ReadOrder::Following;
            queries.push(TradeQuery { symbol, since, limit: 0, resume_limit: FOLLOWED_PER_ANSWER, order });
            followers.push(shared);
        }
        let mut pages = if queries.is_empty() { Vec::new() } else { self.read_from(owner, &queries).await };
        pages.resize(queries.len(), None);
        if pages.iter().flatten().map(|page| page.run.records.len()).sum::<usize>() >= FOLLOWED_PER_ANSWER {
            readers.mark_behind(queries.iter().map(|query| query.symbol.clone()));
        }
        for ((TradeQuery { symbol, .. }, shared), page) in queries.into_iter().zip(followers).zip(pages) {
            let Some(page) = page else {
                unanswered.push(symbol);
                continue;
            };
            let mut follower = shared.follower.lock();
            follower.catch_up(&page);
            let has_unsent = follower.has_unsent();
            let position = follower.position().filter(|at| at.epoch != Epoch::default());
            drop(follower);
            if has_unsent {
                readers.mark_unsent(&symbol);
            }
            if let Some(position) = position.filter(|_| !self.0.members.is_lone()) {
                // Later batches must not wait for the trades of this answer.
                self.0.publisher.pubsub.pass_stream(&internal_topic(&symbol), position);
            }
        }
        unanswered
    }

    /// Handles a gap in the messages of a topic, if they are batches of trades.
    pub(super) fn repair_trade_gap(&self, topic: &Topic) {
        let Some(symbol) = symbol_of_internal_topic(topic) else { return };
        // This ends the wait. The follower checks the order itself, and loses nothing.
        self.0.publisher.pubsub.fill(topic, Vec::new(), true);
        self.0.trade_readers.mark_behind([symbol]);
    }
}
