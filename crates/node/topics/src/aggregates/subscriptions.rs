//! The derived topics that clients of this node have joined, and what these clients know. It decides what to read and
//! what to publish. Pure.

use std::{
    sync::Arc,
    task::Waker,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hashbrown::{HashMap, hash_map::Entry as Place};
use tickwire_bars::{BarPrice, BarsQuery, SeriesAnswer};
use tickwire_history::charts::wire::ReadBars;
use tickwire_market::Symbol;
use tickwire_pubsub::{Broadcast, Epoch, Payload, Role, Stamp, Topic};
use tickwire_runtime::metrics::{self, Counted};
use tokio::sync::oneshot;

use super::{
    DerivedTopic,
    active::{ACTIVE, most_active},
    idle::{IdleBackoff, NewestBar},
    movers::{MOVERS, Movers},
    payload,
    sent_bars::{BarChange, SentBars},
    source::{DerivedAnswer, DerivedQuery, Ranking},
};
use crate::{quotes::SymbolStatistics, rows::Follow};

/// How often bars are read. Statistics and movers are read with every [`SLOW`]th tick.
pub(super) const TICK: Duration = Duration::from_millis(250);
const SLOW: u64 = 4;

/// The most topics of a node. Each takes some microseconds of processor time per second, and up to 4 KiB.
pub(super) const TOPICS_MAX: usize = 20_000;

/// The most bars of a read after a pause. A longer one leaves a gap.
const READ_MAX: usize = 1_000;

/// A derived topic cannot be joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DerivedError {
    #[error(
        "the clients of this node have joined {TOPICS_MAX} different topics of bars and statistics, which is the maximum; try another node"
    )]
    TooManyTopics,
    #[error("the node that owns the symbol did not answer in time")]
    OwnerUnreachable,
}

impl DerivedError {
    /// The stable code of `docs/codes.md`.
    pub(crate) fn code(self) -> &'static str {
        match self {
            Self::TooManyTopics => "too_many_derived_topics",
            Self::OwnerUnreachable => "owner_unreachable",
        }
    }
}

/// The value with which a client begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DerivedSnapshot {
    /// The join reply, an object.
    pub(crate) reply: Bytes,
    /// The reply contains all events up to this stream position.
    pub(crate) position: Stamp,
}

pub(super) type JoinResult = Result<DerivedSnapshot, DerivedError>;

/// A client that waits for its snapshot.
#[derive(Debug)]
pub(super) struct PendingJoin {
    limit: usize,
    until: Instant,
    reply: oneshot::Sender<JoinResult>,
}

/// Something to read from the owner of a symbol. [`Subscriptions::answer`] takes it back with the answer.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) query: DerivedQuery,
    topic: Topic,
    id: u64,
    /// The clients that wait for the answer. `None`: the answer is for all subscribers.
    joins: Option<Vec<PendingJoin>>,
}

#[derive(Debug)]
pub(super) struct Subscriptions {
    epoch: Epoch,
    /// Rises by two with each change. The odd numbers between are the positions of snapshots.
    seq: u64,
    ticks: u64,
    topics: HashMap<Topic, Subscribed>,
    /// Topics with new joins.
    wanted: Vec<Topic>,
    /// The absent nodes, whose data directories have bars that are missing now.
    missing: Vec<String>,
}

#[derive(Debug)]
struct Subscribed {
    source: DerivedTopic,
    /// Differs from that of an earlier entry for the same topic.
    id: u64,
    subscribers: usize,
    /// What subscribers know. `None` until the first answer.
    content: Option<Content>,
    is_being_read: bool,
    /// Whether the last read of its changes has failed.
    is_unanswered: bool,
    /// Whether the absent nodes have changed since its last event.
    is_outdated: bool,
    idle: IdleBackoff,
    joins: Vec<PendingJoin>,
    _counted: Counted,
}

#[derive(Debug)]
enum Content {
    Bars(Symbol, SentBars),
    Statistics(SymbolStatistics),
    /// A `top:` list in JSON.
    List(String),
}

impl Subscriptions {
    pub(super) fn new(epoch: Epoch) -> Self {
        Self { epoch, seq: 0, ticks: 0, topics: HashMap::new(), wanted: Vec::new(), missing: Vec::new() }
    }

    /// Names these nodes in all later snapshots, statistics and lists. Otherwise their missing bars
    /// would look like a time without trades.
    pub(super) fn set_missing(&mut self, nodes: Vec<String>) {
        if self.missing != nodes {
            self.topics.values_mut().for_each(|subscribed| subscribed.is_outdated = true);
            self.missing = nodes;
        }
    }

    /// Adds a subscriber. It gets at most `limit` bars, and the result before `until` if possible. Call
    /// [`leave`](Self::leave) when it leaves.
    pub(super) fn join(
        &mut self,
        topic: &Topic,
        source: &DerivedTopic,
        limit: usize,
        until: Instant,
    ) -> Result<oneshot::Receiver<JoinResult>, DerivedError> {
        let (reply, receiver) = oneshot::channel();
        let known = self.topics.len();
        let subscribed = match self.topics.entry(topic.clone()) {
            Place::Occupied(place) => place.into_mut(),
            Place::Vacant(_) if known >= TOPICS_MAX => return Err(DerivedError::TooManyTopics),
            Place::Vacant(place) => {
                self.seq += 2;
                place.insert(Subscribed::new(source.clone(), self.seq))
            }
        };
        subscribed.subscribers += 1;
        subscribed.joins.push(PendingJoin { limit, until, reply });
        self.wanted.push(topic.clone());
        Ok(receiver)
    }

    /// Removes a subscriber.
    pub(super) fn leave(&mut self, topic: &Topic) {
        if let Place::Occupied(mut place) = self.topics.entry(topic.clone()) {
            place.get_mut().subscribers -= 1;
            if place.get().subscribers == 0 {
                place.remove();
            }
        }
    }

    /// Answers the new subscribers whose value is known, and returns the reads for the others.
    pub(super) fn reads_for_joins(&mut self) -> Vec<Read> {
        let (wanted, position) = (std::mem::take(&mut self.wanted), self.position());
        let read = |topic| self.topics.get_mut(&topic)?.read_for_joins(&topic, &self.missing, position);
        wanted.into_iter().filter_map(read).collect()
    }

    /// The position of a snapshot that is taken now.
    fn position(&self) -> Stamp {
        Stamp { epoch: self.epoch, seq: self.seq + 1 }
    }

    /// Whether no topic has subscribers.
    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Finds the idle topics, which need no reads for a while. Call it before [`reads_for_tick`](Self::reads_for_tick).
    pub(super) fn follow_changes(&mut self, now_us: i64, follow: impl Fn(&Symbol, Waker) -> Follow) {
        for subscribed in self.topics.values_mut() {
            if let DerivedTopic::Statistics { symbol } | DerivedTopic::Bars { symbol, .. } = &subscribed.source {
                subscribed.idle.tick(now_us, |waker| follow(symbol, waker));
            }
        }
    }

    /// What all subscribers need. Call it once per [`TICK`].
    pub(super) fn reads_for_tick(&mut self) -> Vec<Read> {
        self.ticks += 1;
        let (ticks, position) = (self.ticks, self.position());
        let mut reads = Vec::new();
        for (topic, subscribed) in &mut self.topics {
            reads.extend(subscribed.read_for_joins(topic, &self.missing, position));
            reads.extend(subscribed.read_changes(topic, ticks));
        }
        reads
    }

    /// Forgets all reads, because their answers are lost.
    pub(super) fn forget_reads(&mut self) {
        self.topics.values_mut().for_each(|subscribed| subscribed.is_being_read = false);
    }

    /// Takes the answer to a read. `None`: the owner has not answered, or the symbol is moving to another node. Returns
    /// the events to publish.
    pub(super) fn answer(&mut self, read: Read, answer: Option<DerivedAnswer>, now: Instant) -> Vec<Arc<Broadcast>> {
        let Read { topic, id, joins, .. } = read;
        let position = self.position();
        let Some(subscribed) = self.topics.get_mut(&topic).filter(|subscribed| subscribed.id == id) else {
            return Vec::new();
        };
        let Some(joins) = joins else {
            subscribed.is_being_read = false;
            subscribed.is_unanswered = matches!(answer, None | Some(DerivedAnswer::Elsewhere));
            let changes = answer.map(|answer| subscribed.changes(answer, &self.missing)).unwrap_or_default();
            if changes.is_empty() {
                return Vec::new();
            }
            self.seq += 2;
            let stamp = Stamp { epoch: self.epoch, seq: self.seq };
            return changes.into_iter().map(|change| Arc::new(change.into_broadcast(&topic, stamp, now))).collect();
        };
        subscribed.answer_joins(joins, answer, &self.missing, position, now);
        Vec::new()
    }
}

/// An event for all subscribers of a topic.
struct Change {
    event: &'static str,
    /// In JSON.
    payload: String,
    /// Whether a newer event of the topic may replace it.
    is_replaceable: bool,
}

impl Change {
    fn into_broadcast(self, topic: &Topic, stamp: Stamp, now: Instant) -> Broadcast {
        let (topic, event, payload) = (topic.clone(), self.event.into(), Payload::Json(self.payload.into()));
        match self.is_replaceable {
            true => Broadcast::latest(topic, event, payload, Role::Status, stamp, now),
            false => Broadcast::lossless(topic, event, payload, now).stamped(stamp),
        }
    }
}

impl From<BarChange> for Change {
    fn from(change: BarChange) -> Self {
        match change {
            BarChange::Open(bar) => Self { event: "bar_update", payload: payload::bar(&bar), is_replaceable: true },
            BarChange::History { from, to } => {
                Self { event: "history", payload: format!(r#"{{"from":{from},"to":{to}}}"#), is_replaceable: false }
            }
            BarChange::Complete(bar) => Self { event: "bar", payload: payload::bar(&bar), is_replaceable: false },
        }
    }
}

impl Subscribed {
    fn new(source: DerivedTopic, id: u64) -> Self {
        let counted = Counted::new(metrics::DERIVED_TOPICS, "kind", source.kind());
        let joins = Vec::new();
        Self {
            source,
            id,
            subscribers: 0,
            content: None,
            is_being_read: false,
            is_unanswered: false,
            is_outdated: false,
            idle: IdleBackoff::default(),
            joins,
            _counted: counted,
        }
    }

    fn read_for_joins(&mut self, topic: &Topic, missing: &[String], position: Stamp) -> Option<Read> {
        let joins = std::mem::take(&mut self.joins);
        let limit = joins.iter().map(|join| join.limit).max()?;
        if let Some(content) = self.content.as_ref().filter(|content| !content.needs_read()) {
            let known = snapshot(content.value(None, limit), missing, position);
            for join in joins {
                let _ = join.reply.send(Ok(known.clone()));
            }
            return None;
        }
        Some(Read { query: self.query(None, limit), topic: topic.clone(), id: self.id, joins: Some(joins) })
    }

    fn read_changes(&mut self, topic: &Topic, ticks: u64) -> Option<Read> {
        let from = match self.content.as_ref()? {
            _ if self.idle.is_paused() && !self.is_outdated => return None,
            Content::Bars(_, sent) => sent.changes_from(),
            Content::Statistics(_) if self.idle.is_new() && !self.is_outdated => return None,
            // After an outage, the ticker is live again at once, and its statistics must not stay behind.
            Content::Statistics(_) if self.is_unanswered => None,
            // Different topics are read in different ticks.
            _ if (ticks + self.id / 2).is_multiple_of(SLOW) => None,
            _ => return None,
        };
        if std::mem::replace(&mut self.is_being_read, true) {
            return None;
        }
        self.idle.begin_read();
        Some(Read { query: self.query(from, READ_MAX), topic: topic.clone(), id: self.id, joins: None })
    }

    fn query(&self, from: Option<i64>, limit: usize) -> DerivedQuery {
        match &self.source {
            DerivedTopic::Bars { symbol, interval, price } => {
                let query = BarsQuery { interval: *interval, from, to: None, limit };
                // Once a topic shows the mid price, it asks for that series by name. Otherwise a new owner that still
                // lacks these bars would switch it to trades. With imported bars, only the owner knows the right
                // series.
                let has_mid_bars = matches!(&self.content, Some(Content::Bars(_, sent)) if sent.price() == BarPrice::Mid && sent.changes_from().is_some() && sent.import == 0);
                let price = price.or(has_mid_bars.then_some(BarPrice::Mid));
                DerivedQuery::Bars(ReadBars { symbol: symbol.clone(), query, price })
            }
            DerivedTopic::Statistics { symbol } => DerivedQuery::Statistics(symbol.clone()),
            &DerivedTopic::Movers { of_copies } => DerivedQuery::Movers(Ranking { limit: MOVERS, of_copies }),
            &DerivedTopic::Active { of_copies } => DerivedQuery::Active(Ranking { limit: ACTIVE, of_copies }),
            &(DerivedTopic::DayMovers { of_copies } | DerivedTopic::DayActive { of_copies }) => {
                DerivedQuery::DayLeaders(Ranking { limit: MOVERS.max(ACTIVE), of_copies })
            }
        }
    }

    fn answer_joins(
        &mut self,
        joins: Vec<PendingJoin>,
        answer: Option<DerivedAnswer>,
        missing: &[String],
        position: Stamp,
        now: Instant,
    ) {
        let first = answer.as_ref().and_then(|answer| Content::new(&self.source, answer));
        let Some(first) = first else {
            let (waiting, late): (Vec<_>, Vec<_>) = joins.into_iter().partition(|join| join.until > now);
            self.joins.extend(waiting);
            for join in late {
                let _ = join.reply.send(Err(DerivedError::OwnerUnreachable));
            }
            return;
        };
        let content = self.content.get_or_insert(first);
        let read = if let Some(DerivedAnswer::Bars { read, .. }) = &answer { Some(read) } else { None };
        // Many clients join at the same time after a restart, and most of them want the same.
        let mut replies: Vec<(usize, DerivedSnapshot)> = Vec::new();
        for PendingJoin { limit, reply, .. } in joins {
            let known = replies.iter().position(|(known, _)| *known == limit);
            let known = known.unwrap_or_else(|| {
                replies.push((limit, snapshot(content.value(read, limit), missing, position)));
                replies.len() - 1
            });
            let _ = reply.send(Ok(replies[known].1.clone()));
        }
    }

    /// Takes over new values, and returns what is different.
    fn changes(&mut self, answer: DerivedAnswer, missing: &[String]) -> Vec<Change> {
        let replaceable = |event, payload| {
            vec![Change { event, payload: payload::with_missing(payload, missing), is_replaceable: true }]
        };
        let is_outdated = std::mem::take(&mut self.is_outdated);
        match (&mut self.content, answer) {
            (Some(Content::Bars(_, sent)), DerivedAnswer::Bars { read, is_over, import }) => {
                if read.price() != sent.price() {
                    // The name has no price, and the symbol has got its first trade or its first quote.
                    if read.prices.oldest.is_none() {
                        return Vec::new();
                    }
                    *sent = SentBars::new(sent.interval(), read.price(), &[]);
                }
                let bars: Vec<_> = read.bars().collect();
                let mut changes = sent.update_with(import.as_ref(), &bars);
                changes.extend(sent.settle(if is_over { bars.last() } else { None }));

                let newest = match bars.last() {
                    Some(_) if sent.is_complete() => NewestBar::Complete,
                    Some(open) if !is_over => {
                        NewestBar::Open { end_us: open.bar.start.saturating_add(sent.interval().micros()) }
                    }
                    _ => NewestBar::Unsettled,
                };
                self.idle.note_bars(newest, !changes.is_empty());
                changes.into_iter().map(Change::from).collect()
            }
            (Some(Content::Statistics(known)), DerivedAnswer::Statistics(read)) => {
                let activity = std::mem::replace(&mut known.activity, read.activity);
                self.idle.note_statistics(&read, *known != read);

                let has_changed = *known != read || activity != read.activity;
                *known = read;
                if has_changed || is_outdated { replaceable("stats", payload::statistics(known)) } else { Vec::new() }
            }
            (Some(Content::List(known)), answer) => {
                let Some(read) = list(&self.source, &answer).filter(|read| read != known || is_outdated) else {
                    return Vec::new();
                };
                known.clone_from(&read);
                replaceable(self.source.kind(), read)
            }
            _ => Vec::new(),
        }
    }
}

impl Content {
    /// What the first subscriber gets. `None` if another node owns the symbol.
    fn new(source: &DerivedTopic, answer: &DerivedAnswer) -> Option<Self> {
        Some(match (source, answer) {
            (DerivedTopic::Bars { symbol, interval, .. }, DerivedAnswer::Bars { read, is_over, import }) => {
                let mut sent = SentBars::new(*interval, read.price(), &read.bars().collect::<Vec<_>>());
                sent.import = import.as_ref().map_or(0, |import| import.version);
                if *is_over {
                    sent.complete();
                }
                Self::Bars(symbol.clone(), sent)
            }
            (DerivedTopic::Statistics { .. }, DerivedAnswer::Statistics(read)) => Self::Statistics(read.clone()),
            _ => Self::List(list(source, answer)?),
        })
    }

    /// Whether the value needs older bars from the owner of the symbol.
    fn needs_read(&self) -> bool {
        matches!(self, Self::Bars(..))
    }

    /// The value for a client that joins, in JSON. `read` has the bars of the owner.
    fn value(&self, read: Option<&SeriesAnswer>, limit: usize) -> String {
        match self {
            Self::Bars(symbol, sent) => {
                let read = read.filter(|read| read.price() == sent.price());
                let read: Vec<_> = read.into_iter().flat_map(SeriesAnswer::bars).collect();
                payload::bars(symbol, sent.interval(), sent.price(), &sent.snapshot(&read, limit), sent.is_complete())
            }
            Self::Statistics(known) => payload::statistics(known),
            Self::List(known) => known.clone(),
        }
    }
}

/// A `top:` list in JSON. `None` if the answer is not for this list.
fn list(source: &DerivedTopic, answer: &DerivedAnswer) -> Option<String> {
    Some(match (source, answer) {
        (DerivedTopic::Movers { .. }, DerivedAnswer::Movers(read, stale)) => {
            payload::movers(&Movers::of(read.clone(), MOVERS), stale)
        }
        (DerivedTopic::Active { .. }, DerivedAnswer::Active(read, stale)) => {
            payload::active(&most_active(read.clone(), ACTIVE), stale)
        }
        (DerivedTopic::DayMovers { .. }, DerivedAnswer::DayLeaders(read, stale)) => {
            payload::movers(&read.movers(MOVERS), stale)
        }
        (DerivedTopic::DayActive { .. }, DerivedAnswer::DayLeaders(read, stale)) => payload::active_of_day(read, stale),
        _ => return None,
    })
}

fn snapshot(value: String, missing: &[String], position: Stamp) -> DerivedSnapshot {
    DerivedSnapshot { reply: payload::with_missing(value, missing).into(), position }
}

#[cfg(test)]
mod tests;
