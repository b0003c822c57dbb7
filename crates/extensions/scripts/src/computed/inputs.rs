//! Follows the tickers and trades from which symbols are computed. Unlike a client's stream, it never conflates
//! updates.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{AbortHandle, BoxFuture, abortable},
    stream::FuturesUnordered,
};
use hashbrown::HashMap;
use tickwire_logic::{Computation, InputChange, InputFollower};
use tickwire_market::{Moment, Symbol, TICKER_PREFIX, symbol_of_internal_topic, trade_batch_prices, trade_batch_topic};
use tickwire_node::Core;
use tickwire_pubsub::{Broadcast, Class, Role, Sink, SinkId, Subscription};
use tickwire_runtime::{metrics, metrics::Counted};
use tickwire_topics::reading::{Form, Opened, ReadParams};
use tokio::sync::{Semaphore, mpsc};

use super::count_skipped;

/// The most messages that can be queued. Beyond that, messages are dropped, and all inputs are read again.
const MESSAGES_MAX: usize = 131_072;

/// The most snapshots that are requested at the same time.
const READS_MAX: usize = 256;

pub(super) struct Inputs {
    core: Arc<Core>,
    inbox: Arc<Inbox>,
    sink: SinkId,
    messages: mpsc::Receiver<Arc<Broadcast>>,
    followed: HashMap<Symbol, FollowedInput>,
    loading: HashMap<Symbol, Loading>,
    /// The number of messages in `loading`.
    early_messages: usize,
    /// An aborted read returns `None`.
    reads: FuturesUnordered<BoxFuture<'static, Option<(Symbol, Opened)>>>,
    read_slots: Arc<Semaphore>,
    /// Times count from here, so a change of the system's clock delays no call.
    start: Moment,
    _counted: Counted,
}

struct FollowedInput {
    symbol: Symbol,
    follower: InputFollower,
    _subscriptions: [Subscription; 2],
}

/// An input whose snapshot is being read.
struct Loading {
    abort: AbortHandle,
    /// Messages that arrived before the snapshot, and must be applied after it.
    messages: Vec<Arc<Broadcast>>,
}

#[derive(Debug)]
struct Inbox {
    sender: mpsc::Sender<Arc<Broadcast>>,
    has_overflowed: AtomicBool,
}

impl Sink for Inbox {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        if batch.iter().any(|message| self.sender.try_send(Arc::clone(message)).is_err()) {
            self.has_overflowed.store(true, Relaxed);
        }
    }
}

impl Inputs {
    pub(super) fn new(core: &Arc<Core>) -> Self {
        let (sender, messages) = mpsc::channel(MESSAGES_MAX);
        let inbox = Arc::new(Inbox { sender, has_overflowed: AtomicBool::new(false) });
        Self {
            core: Arc::clone(core),
            sink: core.pubsub.attach(Arc::<Inbox>::clone(&inbox)),
            inbox,
            messages,
            followed: HashMap::new(),
            loading: HashMap::new(),
            early_messages: 0,
            reads: FuturesUnordered::new(),
            read_slots: Arc::new(Semaphore::new(READS_MAX)),
            start: Moment::now(),
            _counted: Counted::new(metrics::STREAMS, "transport", "logic"),
        }
    }

    /// The current time on the computation's monotonic clock.
    pub(super) fn now(&self) -> Moment {
        self.at(Instant::now())
    }

    fn at(&self, instant: Instant) -> Moment {
        self.start.after(instant.saturating_duration_since(self.start.instant))
    }

    /// Follows exactly the inputs of a computation.
    pub(super) fn follow(&mut self, computation: &mut Computation) {
        let mut new: BTreeSet<_> = computation.inputs().cloned().collect();
        self.followed.retain(|symbol, _| new.remove(symbol));
        for (_, unused) in self.loading.extract_if(|symbol, _| !self.followed.contains_key(symbol)) {
            unused.abort.abort();
            self.early_messages -= unused.messages.len();
        }

        for symbol in &new {
            let topics = [symbol.ticker_topic(), trade_batch_topic(symbol)];
            let input = FollowedInput {
                symbol: symbol.clone(),
                follower: InputFollower::default(),
                _subscriptions: topics.map(|topic| self.core.pubsub.subscribe(&topic, self.sink)),
            };
            self.followed.insert(symbol.clone(), input);
        }
        self.request_snapshots(new, computation);
    }

    fn request_snapshots(&mut self, symbols: BTreeSet<Symbol>, computation: &mut Computation) {
        for symbol in symbols {
            computation.set_loading(&symbol, true);
            let (read, abort) = abortable(self.read_snapshot(symbol.clone()));
            self.loading.insert(symbol.clone(), Loading { abort, messages: Vec::new() });
            self.reads.push(read.map(|opened| Some((symbol, opened.ok()?))).boxed());
        }
    }

    /// A symbol that the market does not accept has no first value.
    fn read_snapshot(&self, symbol: Symbol) -> BoxFuture<'static, Opened> {
        let core = Arc::clone(&self.core);
        let read_slots = Arc::clone(&self.read_slots);
        Box::pin(async move {
            let _slot = read_slots.acquire().await;
            let permit = core.catalog.permit_ticker(&symbol);
            let opening = permit.open(&core.settings.load(), Form::Stream, ReadParams::default(), &|| Box::new(|| ()));
            opening.wait().await.unwrap_or_default()
        })
    }

    /// Reads the value that clients see.
    pub(super) fn read_published(&self, symbol: Symbol) -> BoxFuture<'static, Option<InputChange>> {
        let read = self.read_snapshot(symbol);
        let start = self.start;
        Box::pin(async move {
            let Opened { first, position, .. } = read.await;
            let now_us = start.after(start.instant.elapsed()).unix_us;
            InputFollower::default().ticker(Role::Snapshot, position.unwrap_or_default(), &first?, now_us)
        })
    }

    /// Gives the computation the next message or snapshot. It is safe to cancel.
    pub(super) async fn receive_next(&mut self, computation: &mut Computation) {
        tokio::select! {
            Some(message) = self.messages.recv() => self.receive(&message, computation),
            Some(read) = self.reads.next() => {
                if let Some((symbol, opened)) = read {
                    self.receive_snapshot(&symbol, opened, computation);
                }
            }
        }
    }

    /// Gives the computation all queued messages.
    pub(super) async fn receive_waiting(&mut self, computation: &mut Computation) {
        for _ in 0..self.messages.len() {
            let Some(message) = self.messages.recv().await else { break };
            self.receive(&message, computation);
        }
        if self.loading.is_empty() && self.inbox.has_overflowed.swap(false, Relaxed) {
            self.request_snapshots(self.followed.keys().cloned().collect(), computation);
        }
    }

    fn receive_snapshot(
        &mut self,
        symbol: &Symbol,
        Opened { first, position, .. }: Opened,
        computation: &mut Computation,
    ) {
        let Some(Loading { messages, .. }) = self.loading.remove(symbol) else { return };
        let now_us = self.now().unix_us;
        if let Some((input, json)) = self.followed.get_mut(symbol).zip(first) {
            let change = input.follower.ticker(Role::Snapshot, position.unwrap_or_default(), &json, now_us);
            input.pass_on(change, computation, now_us);
        }

        self.early_messages -= messages.len();
        for message in messages {
            self.receive(&message, computation);
        }
        computation.set_loading(symbol, false);
    }

    fn receive(&mut self, message: &Arc<Broadcast>, computation: &mut Computation) {
        let (Class::Latest(role), Some(stamp)) = (message.class, message.stamp) else { return };
        let now_us = self.now().unix_us;
        let accepted_us = self.at(message.accepted_at).unix_us;
        let payload = message.payload.bytes();

        let ticker = message.topic.strip_prefix(TICKER_PREFIX);
        let input = match ticker {
            Some(name) => self.followed.get_mut(name),
            None => symbol_of_internal_topic(&message.topic).and_then(|it| self.followed.get_mut(&it)),
        };
        let Some(input) = input else { return };

        match self.loading.get_mut(&input.symbol) {
            Some(_) if self.early_messages >= MESSAGES_MAX => self.inbox.has_overflowed.store(true, Relaxed),
            Some(loading) => {
                loading.messages.push(Arc::clone(message));
                self.early_messages += 1;
            }
            None if ticker.is_some() => {
                let change = input.follower.ticker(role, stamp, payload, accepted_us);
                input.pass_on(change, computation, now_us);
            }
            None => {
                let (count, prices) = trade_batch_prices(payload.clone());
                let changes = input.follower.trades(stamp, count, &prices, accepted_us);
                input.pass_on(changes, computation, now_us);
            }
        }
    }

    /// Gives the computation the last prices that changed without a new trade, as after a cancellation.
    pub(super) fn reconcile(&mut self, computation: &mut Computation) {
        let now_us = self.now().unix_us;
        for input in self.followed.values_mut() {
            if let Some(change) = input.follower.reconcile() {
                input.pass_on([change], computation, now_us);
            }
        }
    }
}

impl FollowedInput {
    fn pass_on(&mut self, changes: impl IntoIterator<Item = InputChange>, computation: &mut Computation, now_us: i64) {
        computation.set_stale(&self.symbol, self.follower.is_stale());
        changes.into_iter().for_each(|change| computation.offer(&self.symbol, change, now_us));
        count_skipped(
            self.follower.take_missed(),
            &format_args!("updates of {} have not reached this node", self.symbol),
        );
    }
}

impl Drop for Inputs {
    fn drop(&mut self) {
        self.followed.clear();
        self.core.pubsub.detach(self.sink);
    }
}
