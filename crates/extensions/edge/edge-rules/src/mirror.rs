//! The topics that an edge node follows, and its copies of their values.

mod ticker;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::HashMap;
use tickwire_faults::mutated;
use tickwire_market::{Halt, JoinSnapshot, Latest, MarketConfig, Moment, Since, Symbol};
use tickwire_pubsub::{Broadcast, Payload, Topic};

use self::ticker::{Events, Ticker};
use crate::{EdgeMutation, Frame};

/// How long a topic is followed after its last client has left.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// The same for a value that the core cluster has lost, because the edge node could not fetch it again.
const UNCONFIRMED_UNUSED_MAX: Duration = Duration::from_hours(24);

/// The pause before the core cluster is asked again for a topic that it has refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// The usual memory of one kept update.
const UPDATE_BYTES: usize = 256;

/// What an edge node knows about a ticker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// The response to the join.
    Found(JoinSnapshot),
    /// The core cluster must be asked: the node has no value yet, or the client may have seen a newer one.
    Ask,
    /// The core cluster does not send this topic.
    Refused,
}

/// What a [sweep](Mirror::sweep) has changed about the followed topics. Each comes with its number.
#[derive(Debug, Default)]
pub struct Swept {
    /// The topics that have ended.
    pub left: Vec<(u64, Topic)>,
    /// The refused topics to ask for again.
    pub retried: Vec<(u64, Topic)>,
}

/// The followed topics. It keeps the values of tickers, and passes trades on.
#[derive(Debug)]
pub struct Mirror {
    config: MarketConfig,
    ids: HashMap<Topic, u64>,
    topics: HashMap<u64, Followed>,
    last_id: u64,
    is_linked: bool,
    is_late: bool,
    events: Events,
}

#[derive(Debug)]
struct Followed {
    topic: Topic,
    used_at: Instant,
    refused_at: Option<Instant>,
    ticker: Ticker,
}

impl Mirror {
    /// The replay buffers have the same limits as those of the market.
    #[must_use]
    pub fn new(config: MarketConfig) -> Self {
        let ids = HashMap::new();
        let topics = HashMap::new();
        Self { config, ids, topics, last_id: 0, is_linked: false, is_late: false, events: Events::default() }
    }

    /// Whether a link carries updates.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        self.is_linked
    }

    /// The number of followed topics.
    #[must_use]
    pub fn count(&self) -> usize {
        self.topics.len()
    }

    /// The topic with this number.
    #[must_use]
    pub fn topic(&self, id: u64) -> Option<&Topic> {
        self.topics.get(&id).map(|followed| &followed.topic)
    }

    /// Notes that a topic is needed. Returns its number, and whether it is new. `None` if there are more topics than
    /// `market.symbols_max`.
    pub fn follow(&mut self, topic: &Topic, now: Instant) -> Option<(u64, bool)> {
        if let Some(&id) = self.ids.get(topic) {
            self.topics.get_mut(&id)?.used_at = now;
            return Some((id, false));
        }
        if self.topics.len() >= self.config.symbols_max {
            return None;
        }
        self.last_id += 1;
        self.ids.insert(topic.clone(), self.last_id);
        let ticker = Ticker::new(self.is_late);
        let followed = Followed { topic: topic.clone(), used_at: now, refused_at: None, ticker };
        self.topics.insert(self.last_id, followed);
        Some((self.last_id, true))
    }

    /// Notes that another link carries the updates from now on. Returns all topics, which must be requested again.
    pub fn linked(&mut self) -> Vec<(u64, Topic)> {
        self.is_linked = true;
        self.topics.values_mut().for_each(|followed| followed.ticker.await_snapshot());
        let all = self.topics.iter().map(|(id, followed)| (*id, followed.topic.clone()));
        let mut all: Vec<_> = all.filter(|_| !mutated(EdgeMutation::InterestForgotten)).collect();
        all.sort_unstable();
        all
    }

    /// Notes that the last link is lost. Appends the `stale` statuses for the clients.
    pub fn begin_outage(&mut self, now: Moment, out: &mut Vec<Arc<Broadcast>>) {
        self.is_linked = false;
        for followed in self.topics.values_mut().filter(|_| !mutated(EdgeMutation::OutageUnmarked)) {
            followed.ticker.mark_stale(&followed.topic, &self.events, now, out);
        }
    }

    /// Notes that the core cluster refuses a topic.
    pub fn refuse(&mut self, id: u64, now: Moment, out: &mut Vec<Arc<Broadcast>>) {
        if let Some(followed) = self.topics.get_mut(&id) {
            followed.refused_at = Some(now.instant);
            followed.ticker.mark_stale(&followed.topic, &self.events, now, out);
        }
    }

    /// Notes that the core cluster sends a topic, even if it has refused it before. Returns whether the topic is
    /// followed.
    pub fn accept(&mut self, topic: &Topic) -> bool {
        let followed = self.ids.get(topic).and_then(|id| self.topics.get_mut(id));
        followed.map(|followed| followed.refused_at = None).is_some()
    }

    /// Takes a frame that was in transit for `delay`, and appends the messages for the clients.
    pub fn receive(&mut self, frame: Frame, delay: Duration, now: Moment, out: &mut Vec<Arc<Broadcast>>) {
        let ring = self.config.ring.min(self.config.ring_bytes / UPDATE_BYTES / self.topics.len().max(1));
        let Some(followed) = self.topics.get_mut(&frame.id) else { return };
        followed.refused_at = None;
        let frame = Frame { age: frame.age.saturating_add(delay), ..frame };
        match frame.payload {
            Payload::Binary(_) => out.push(self.events.message(&followed.topic, frame, now)),
            Payload::Json(_) => followed.ticker.receive(&followed.topic, frame, &self.events, now, out),
        }
        followed.ticker.keep(ring);
    }

    /// The response to a join. Clients get later messages as usual.
    #[must_use]
    pub fn look_up(&self, topic: &Topic, since: Option<&Since>, conflates: bool, now: Moment) -> Lookup {
        let Some(followed) = self.ids.get(topic).and_then(|id| self.topics.get(id)) else { return Lookup::Ask };
        if followed.refused_at.is_some() {
            return Lookup::Refused;
        }
        let is_ahead = since.is_some_and(|since| followed.ticker.may_be_behind(since));
        let snapshot = followed.ticker.snapshot(since, conflates, self.config.resume_max, now);
        snapshot.filter(|_| !is_ahead || mutated(EdgeMutation::AheadAnswered)).map_or(Lookup::Ask, Lookup::Found)
    }

    /// The response to a join after the core cluster was asked, or if it cannot be asked.
    pub fn last_known(&mut self, topic: &Topic, since: Option<&Since>, conflates: bool, now: Moment) -> JoinSnapshot {
        let Some(followed) = self.ids.get(topic).and_then(|id| self.topics.get_mut(id)) else {
            return Ticker::default().without_value(now);
        };
        let snapshot = followed.ticker.snapshot(since, conflates, self.config.resume_max, now);
        snapshot.unwrap_or_else(|| followed.ticker.without_value(now))
    }

    /// At most `limit` values of symbols with names after `after`, in order.
    #[must_use]
    pub fn list(&self, after: Option<&str>, limit: usize, now: Moment) -> Vec<Latest> {
        let mut found: Vec<_> = (self.topics.values())
            .filter(|followed| followed.refused_at.is_none() && followed.ticker.has_value())
            .filter_map(|followed| Some((Symbol::from_ticker_topic(&followed.topic)?, &followed.ticker)))
            .filter(|(symbol, _)| Some(symbol.as_str()) > after)
            .collect();
        found.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let latest = |(symbol, ticker): (Symbol, &Ticker)| ticker.snapshot(None, false, 0, now)?.into_latest(symbol);
        found.into_iter().take(limit).filter_map(latest).collect()
    }

    /// Removes old updates and unused topics. Call it every second. During an outage, values stay, because they could
    /// not be fetched again.
    pub fn sweep(&mut self, is_used: impl Fn(&Topic) -> bool, now: Instant) -> Swept {
        let mut swept = Swept::default();
        for (id, followed) in &mut self.topics {
            followed.ticker.expire(now, self.config.ring_age);
            if is_used(&followed.topic) {
                followed.used_at = now;
                if followed.refused_at.take_if(|at| now >= *at + REFUSED_PAUSE).is_some() {
                    followed.refused_at = Some(now);
                    swept.retried.push((*id, followed.topic.clone()));
                }
                continue;
            }
            // Clients can invent names, which must not use up the limit on topics.
            let is_empty = followed.refused_at.is_some()
                || (Symbol::from_ticker_topic(&followed.topic).is_some() && !followed.ticker.has_value());
            let unused_for = now.saturating_duration_since(followed.used_at);
            let unused_max = if followed.ticker.has_unconfirmed_value() { UNCONFIRMED_UNUSED_MAX } else { UNUSED_MAX };
            if (is_empty && unused_for >= self.config.owner_timeout) || (self.is_linked && unused_for >= unused_max) {
                swept.left.push((*id, followed.topic.clone()));
            }
        }
        for (id, topic) in &swept.left {
            self.topics.remove(id);
            self.ids.remove(topic);
        }
        swept
    }

    /// All values are stale while the link is too far behind. Appends the statuses for the clients.
    pub fn set_late(&mut self, is_late: bool, now: Moment, out: &mut Vec<Arc<Broadcast>>) {
        if std::mem::replace(&mut self.is_late, is_late) != is_late {
            for Followed { topic, ticker, .. } in self.topics.values_mut() {
                ticker.set_late(is_late, topic, &self.events, now, out);
            }
        }
    }

    /// The trading halt of a followed ticker.
    #[must_use]
    pub fn halt(&self, topic: &Topic) -> Option<Arc<Halt>> {
        self.topics.get(self.ids.get(topic)?)?.ticker.halt.clone()
    }
}
