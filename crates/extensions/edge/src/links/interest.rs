//! The topics that an edge node follows.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use hashbrown::HashMap;
use tickwire_access::{
    permissions::Action,
    topic_names::{CUSTOM_STATE_PREFIX, SCRIPTS_STATE},
};
use tickwire_edge_rules::{Follow, FromCore};
use tickwire_market::{JoinRefusal, JoinRequest, Symbol, TRADES_PREFIX, TradeJoin, symbol_of_internal_topic};
use tickwire_pubsub::{SinkId, Stamp, Subscription, Topic};
use tickwire_runtime::{telemetry, telemetry::truncated};
use tickwire_shared::{replication::encode_update, settings::StateConfig, state::StateGuard};
use tickwire_topics::reading::params::MAX_RATE_LONGEST;
use tokio_util::sync::DropGuard;

use super::{EdgeLinks, Link, LinkEnd, may_read_ticker};

/// The most shared states of one link. This node keeps a copy of each.
const STATES_MAX: usize = 10_000;

/// The snapshots that are fetched from their owners at the same time.
const JOINS_AT_ONCE: usize = 256;

/// The highest number of a topic. Frames carry twice the number, which must not overflow.
const ID_MAX: u64 = 1 << 60;

/// The most topics that an edge node may request in one message.
pub(crate) const FOLLOWS_MAX: usize = 2_000;

/// The pause before the trades of a symbol are asked for again.
const RETRY: Duration = Duration::from_secs(1);

/// Where the messages of a followed topic come from.
enum Source {
    Ticker(Symbol),
    Trades(Symbol),
    State,
}

struct Followed {
    topic: Topic,
    source: Source,
    /// Whether it is in the list of topics that wait for a snapshot.
    is_asked: bool,
    _subscription: Option<Subscription>,
    _task: Option<DropGuard>,
}

/// The topics of one link.
pub(super) struct Interest {
    links: Arc<EdgeLinks>,
    link: Arc<Link>,
    sink: SinkId,
    topics: HashMap<u64, Followed>,
    ids: HashMap<Topic, u64>,
    states: usize,
    asked: VecDeque<u64>,
    /// Each returns the number of its topic if the market does not know the symbol.
    joins: FuturesUnordered<BoxFuture<'static, Option<u64>>>,
    refusals: VecDeque<FromCore>,
}

impl Interest {
    pub(super) fn new(links: Arc<EdgeLinks>, link: Arc<Link>) -> Self {
        let sink = links.node.pubsub.attach(Arc::clone(&link.updates) as _);
        Self {
            links,
            link,
            sink,
            topics: HashMap::new(),
            ids: HashMap::new(),
            states: 0,
            asked: VecDeque::new(),
            joins: FuturesUnordered::new(),
            refusals: VecDeque::new(),
        }
    }

    /// The limit leaves room for the ticker and the trades of each symbol, and for the shared states.
    fn topics_max(&self) -> usize {
        2 * self.links.node.market.config().symbols_max + STATES_MAX
    }

    pub(super) fn change(&mut self, follow: Vec<Follow>, leave: &[u64]) -> Result<(), LinkEnd> {
        if follow.len() > FOLLOWS_MAX {
            return Err(LinkEnd::Limit("a message asks for more than 2,000 topics"));
        }
        leave.iter().for_each(|id| self.leave(*id));
        for Follow { id, topic, have } in follow {
            if id > ID_MAX {
                return Err(LinkEnd::Malformed("the number of a topic is too large"));
            }
            if self.refusals.len().max(self.asked.len()) > self.topics_max() {
                return Err(LinkEnd::Limit("the edge node asks for more topics than it reads answers"));
            }
            match Topic::new(&topic).map_err(|_| "invalid_topic").and_then(|topic| self.follow(id, topic, have)) {
                Ok(()) => {}
                Err(code) => self.refuse(id, &topic, code),
            }
        }
        Ok(())
    }

    /// The kind of a topic, or the code with which it is refused.
    fn source_of(&self, topic: &Topic) -> Result<Source, &'static str> {
        let settings = self.links.devices.settings();
        let location = &*self.link.location;
        let trades = symbol_of_internal_topic(topic);
        if let Some(symbol) = trades.clone().or_else(|| Symbol::from_ticker_topic(topic)) {
            let may_read = may_read_ticker(&settings, location, &symbol.ticker_topic());
            let source = if trades.is_some() { Source::Trades(symbol) } else { Source::Ticker(symbol) };
            return may_read.then_some(source).ok_or("forbidden");
        }
        let action = match StateConfig::of(&settings, topic) {
            _ if topic.as_str() == SCRIPTS_STATE => return Ok(Source::State),
            Some(_) if self.links.scripts.is_used_at_edge(topic) => Action::ReadForCode,
            Some(_) => Action::Read,
            None if topic.starts_with(CUSTOM_STATE_PREFIX) => Action::ReadForCode,
            None => return Err("unmatched_topic"),
        };
        settings
            .authorize(settings.edge_node(location), action, topic)
            .map(|()| Source::State)
            .map_err(|error| error.code())
    }

    fn follow(&mut self, id: u64, topic: Topic, have: Stamp) -> Result<(), &'static str> {
        let source = self.source_of(&topic)?;
        let is_known = self.ids.get(&topic) == Some(&id);
        if !is_known || matches!(source, Source::State) {
            self.leave(id);
            if let Some(other) = self.ids.get(&topic).copied() {
                self.leave(other);
            }
            self.add(id, topic, source, have)?;
        }
        let followed = self.topics.get_mut(&id).filter(|followed| matches!(followed.source, Source::Ticker(_)));
        if followed.is_some_and(|followed| !std::mem::replace(&mut followed.is_asked, true)) {
            self.asked.push_back(id);
        }
        Ok(())
    }

    fn add(&mut self, id: u64, topic: Topic, source: Source, have: Stamp) -> Result<(), &'static str> {
        let is_state = matches!(source, Source::State);
        if self.topics.len() >= self.topics_max() || (is_state && self.states >= STATES_MAX) {
            return Err("too_many_topics");
        }
        let task: Option<BoxFuture<'static, ()>> = match &source {
            Source::Ticker(_) => None,
            Source::Trades(symbol) => Some(Box::pin(Arc::clone(&self.links).read_trades(symbol.clone()))),
            Source::State => {
                let guard = self.links.states.enter(&topic).ok_or("too_many_states")?;
                Some(Box::pin(Arc::clone(&self.links).send_state(Arc::clone(&self.link), guard, have)))
            }
        };
        let task = task.map(|task| {
            let ended = self.link.ended.child_token();
            let task = ended.clone().run_until_cancelled_owned(task);
            self.links.node.lifecycle.frontend.spawn("site topic", async move { _ = task.await });
            ended.drop_guard()
        });
        let subscription = (!is_state).then(|| {
            self.link.updates.sender.lock().queue.follow(id, &topic, matches!(source, Source::Ticker(_)));
            self.links.node.pubsub.subscribe(&topic, self.sink)
        });
        self.states += usize::from(is_state);
        self.ids.insert(topic.clone(), id);
        self.topics.insert(id, Followed { topic, source, is_asked: false, _subscription: subscription, _task: task });
        self.link.updates.topics.store(self.topics.len(), Relaxed);
        Ok(())
    }

    fn leave(&mut self, id: u64) {
        let Some(followed) = self.topics.remove(&id) else { return };
        self.ids.remove(&followed.topic);
        self.states -= usize::from(matches!(followed.source, Source::State));
        self.link.updates.topics.store(self.topics.len(), Relaxed);
        let mut sender = self.link.updates.sender.lock();
        sender.queue.leave(&followed.topic);
        sender.codec.forget(id);
    }

    fn refuse(&mut self, id: u64, topic: &str, code: &'static str) {
        let cause = format_args!("{:?} asks for {:?}", &*self.link.location, truncated(topic));
        telemetry::refused(code, "topic of an edge location refused", &cause);
        self.leave(id);
        self.refusals.push_back(FromCore::Refusal(id, code.to_owned()));
    }

    /// Ends the topics that the edge node may no longer read.
    pub(super) fn check_permissions(&mut self) {
        let refusal = |(id, it): (&u64, &Followed)| Some((*id, self.source_of(&it.topic).err()?, it.topic.clone()));
        for (id, code, topic) in self.topics.iter().filter_map(refusal).collect::<Vec<_>>() {
            self.refuse(id, &topic, code);
        }
    }

    pub(super) fn has_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Fetches a snapshot, or sends a refusal. Cancel safe.
    pub(super) async fn work(&mut self) {
        while self.joins.len() < JOINS_AT_ONCE
            && let Some(id) = self.asked.pop_front()
        {
            self.begin_join(id);
        }
        let link = Arc::clone(&self.link);
        tokio::select! {
            Some(unknown) = self.joins.next() => {
                if let Some((id, topic)) = unknown.and_then(|id| Some((id, self.topics.get(&id)?.topic.clone()))) {
                    self.refuse(id, &topic, "unknown_symbol");
                }
            }
            Ok(room) = link.messages.reserve(), if !self.refusals.is_empty() => {
                if let Some(refusal) = self.refusals.pop_front() {
                    room.send(refusal);
                }
            }
            else => std::future::pending().await,
        }
    }

    fn begin_join(&mut self, id: u64) {
        let Some(Followed { topic, source: Source::Ticker(symbol), is_asked, .. }) = self.topics.get_mut(&id) else {
            return;
        };
        *is_asked = false;
        let request = JoinRequest { symbol: symbol.clone(), since: None, merge_missed: false };
        let joined = self.links.node.market.join(request);
        let topic = topic.clone();
        let updates = Arc::clone(&self.link.updates);
        self.joins.push(Box::pin(async move {
            match joined.wait().await {
                Ok(snapshot) => updates.sender.lock().queue.answer(id, &topic, &snapshot, Instant::now()),
                Err(JoinRefusal::UnknownSymbol) => return Some(id),
            }
            updates.changed.notify_one();
            None
        }));
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.topics.clear();
        self.links.node.pubsub.detach(self.sink);
    }
}

impl EdgeLinks {
    /// Reads the trades of a symbol without using them, because a node keeps them in order only while it has a reader.
    async fn read_trades(self: Arc<Self>, symbol: Symbol) {
        let Ok(topic) = Topic::new(&format!("{TRADES_PREFIX}{symbol}")) else { return };
        let join = TradeJoin { symbol, topic, since: None, limit: 0 };
        loop {
            match self.node.market.join_trades(join.clone()).await {
                Ok(_reader) => std::future::pending().await,
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// Sends the changes after `has`. While the link is busy, they are conflated.
    async fn send_state(self: Arc<Self>, link: Arc<Link>, guard: StateGuard, mut has: Stamp) {
        self.states.ready(guard.topic()).wait().await;
        let name = guard.topic().name.clone();
        if name.as_str() == SCRIPTS_STATE {
            return self.send_scripts(&link, &name).await;
        }
        let mut positions = guard.positions();
        loop {
            let Ok(room) = link.messages.reserve().await else { return };
            positions.mark_unchanged();
            let update = guard.read(|state| state.log.update_for_mirror(has));
            has = update.last;
            room.send(FromCore::State(name.clone(), encode_update(&update)));
            tokio::time::sleep(link.hello.interval.min(MAX_RATE_LONGEST)).await;
            if positions.changed().await.is_err() {
                return;
            }
        }
    }

    async fn send_scripts(&self, link: &Link, name: &Topic) {
        let mut loads = self.scripts.loads();
        if loads.wait_for(|loads| *loads > 0).await.is_err() {
            return;
        }

        let mut sent = None;
        loop {
            let catalog = self.states.whole(name).and_then(|whole| self.scripts.catalog_for_edge(whole));
            if let Some(catalog) = catalog.filter(|catalog| sent != Some(catalog.last.epoch)) {
                sent = Some(catalog.last.epoch);
                link.send(FromCore::State(name.clone(), encode_update(&catalog))).await;
            }
            if loads.changed().await.is_err() {
                return;
            }
        }
    }
}
