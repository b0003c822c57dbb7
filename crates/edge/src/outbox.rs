//! The messages that wait at the core for one link.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::HashMap;
use tickwire_faults::mutated;
use tickwire_market::JoinSnapshot;
use tickwire_pubsub::{Broadcast, Class, Payload, Role, Topic};

use crate::{EdgeMutation, Frame};

/// With more waiting messages, the line is too slow for each update, so newer ones replace older ones.
const UNMERGED_MAX: usize = 20_000;

/// The most messages that can wait for one topic although they are merged.
const MERGED_MAX: usize = 64;

/// Messages wait that cannot be merged. The link must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the edge node does not read its messages")]
pub struct Overflow;

/// The waiting messages of the topics that an edge node follows.
#[derive(Debug)]
pub struct Outbox {
    interval: Duration,
    topics: HashMap<Topic, Followed>,
    /// The topics with waiting messages.
    changed: Vec<Topic>,
    /// Those of them for which a client waits.
    answered: Vec<Topic>,
    waiting: usize,
    not_before: Option<Instant>,
    has_overflowed: bool,
}

#[derive(Debug)]
struct Followed {
    id: u64,
    /// Whether its first message is known. Later ones wait for it.
    is_started: bool,
    is_changed: bool,
    /// Each message with the number of updates that it stands for.
    messages: VecDeque<(Arc<Broadcast>, u32)>,
}

impl Outbox {
    /// Sends at most one update of a symbol in each `interval`. With zero, it sends each one.
    #[must_use]
    pub fn new(interval: Duration) -> Self {
        Self {
            interval,
            topics: HashMap::new(),
            changed: Vec::new(),
            answered: Vec::new(),
            waiting: 0,
            not_before: None,
            has_overflowed: false,
        }
    }

    /// Collects the messages of a topic. With `needs_snapshot`, they wait for the [answer](Self::answer). Call this before the snapshot is taken.
    pub fn follow(&mut self, id: u64, topic: &Topic, needs_snapshot: bool) {
        self.leave(topic);
        let followed = Followed { id, is_started: !needs_snapshot, is_changed: false, messages: VecDeque::new() };
        self.topics.insert(topic.clone(), followed);
    }

    /// Drops a topic with its messages.
    pub fn leave(&mut self, topic: &Topic) {
        self.waiting -= self.topics.remove(topic).map_or(0, |followed| followed.messages.len());
    }

    /// Adds the snapshot that the edge node has asked for. It does not wait for the interval.
    pub fn answer(&mut self, id: u64, topic: &Topic, snapshot: &JoinSnapshot, now: Instant) {
        let Some(followed) = self.topics.get_mut(topic).filter(|followed| followed.id == id) else { return };
        let (payload, stamp) = (Payload::Json(snapshot.to_json()), snapshot.floor.unwrap_or_default());
        let message = (Arc::new(Broadcast::latest(topic.clone(), "".into(), payload, Role::Snapshot, stamp, now)), 1);
        match std::mem::replace(&mut followed.is_started, true) {
            true => followed.messages.push_back(message),
            false => followed.messages.push_front(message),
        }
        self.waiting += 1;
        self.has_overflowed |= self.waiting > UNMERGED_MAX + MERGED_MAX * self.topics.len();
        self.answered.push(topic.clone());
    }

    /// Takes a message. Returns whether it is the first one that waits, so that the reader must be woken.
    pub fn receive(&mut self, message: &Arc<Broadcast>) -> bool {
        let limit = UNMERGED_MAX + MERGED_MAX * self.topics.len();
        let Some(followed) = self.topics.get_mut(&message.topic).filter(|_| message.class != Class::Lossless) else {
            return false;
        };
        // The edge node fetches trades that it has not got.
        let is_merged =
            self.waiting >= UNMERGED_MAX || (!self.interval.is_zero() && matches!(message.payload, Payload::Json(_)));
        let epoch = |message: &Broadcast| message.stamp.map(|stamp| stamp.epoch);
        let is_replaced = |(last, _): &&mut (Arc<Broadcast>, u32)| {
            is_merged && last.class == message.class && epoch(last) == epoch(message) && last.stamp <= message.stamp
        };
        if let Some((last, covers)) = followed.messages.back_mut().filter(is_replaced) {
            let earlier = if mutated(EdgeMutation::MergedUncounted) { 0 } else { *covers };
            (*last, *covers) = (Arc::clone(message), earlier.saturating_add(message.covers));
        } else if self.waiting < limit {
            followed.messages.push_back((Arc::clone(message), message.covers));
            self.waiting += 1;
        } else {
            self.has_overflowed = true;
        }
        if std::mem::replace(&mut followed.is_changed, true) {
            return false;
        }
        self.changed.push(message.topic.clone());
        self.changed.len() == 1
    }

    /// Takes the frames that are due. Returns when the others are.
    ///
    /// # Errors
    /// If messages were dropped.
    pub fn take(&mut self, now: Instant, into: &mut Vec<Frame>) -> Result<Option<Instant>, Overflow> {
        if self.has_overflowed {
            return Err(Overflow);
        }
        let before = into.len();
        for topic in self.answered.drain(..) {
            if let Some(followed) = self.topics.get_mut(&topic) {
                followed.take(now, into);
            }
        }
        let due = self.not_before.filter(|due| *due > now && !self.changed.is_empty());
        if due.is_none() && !self.changed.is_empty() {
            self.not_before = Some(now + self.interval);
            for topic in self.changed.drain(..) {
                if let Some(followed) = self.topics.get_mut(&topic) {
                    followed.is_changed = false;
                    followed.take(now, into);
                }
            }
        }
        self.waiting -= into.len() - before;
        Ok(due)
    }

    /// The number of waiting messages.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting
    }
}

impl Followed {
    fn take(&mut self, now: Instant, into: &mut Vec<Frame>) {
        if !self.is_started {
            return;
        }
        into.extend(self.messages.drain(..).map(|(message, covers)| Frame {
            id: self.id,
            role: if let Class::Latest(role) = message.class { role } else { Role::Update },
            stamp: message.stamp.unwrap_or_default(),
            covers,
            age: now.saturating_duration_since(message.accepted_at),
            payload: message.payload.clone(),
        }));
        self.messages.shrink_to(MERGED_MAX);
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::Stamp;

    use super::*;

    #[test]
    fn slow_line_gets_merged_updates_and_a_dead_one_ends() {
        let (topic, now) = (Topic::new("ticker:A").unwrap(), Instant::now());
        let message = |role, seq| {
            let stamp = Stamp { seq, ..Stamp::default() };
            Arc::new(Broadcast::latest(topic.clone(), "".into(), Payload::empty(), role, stamp, now))
        };
        let mut outbox = Outbox::new(Duration::ZERO);
        outbox.follow(1, &topic, false);
        (1..=50_000).for_each(|seq| _ = outbox.receive(&message(Role::Update, seq)));
        let mut frames = Vec::new();
        assert_eq!(outbox.take(now, &mut frames), Ok(None));
        assert_eq!((frames.len(), frames.iter().map(|frame| frame.covers).sum()), (UNMERGED_MAX, 50_000));
        for seq in 50_001..70_000 {
            outbox.receive(&message(Role::Update, seq));
            outbox.receive(&message(Role::Status, seq));
        }
        assert_eq!(outbox.take(now, &mut frames), Err(Overflow));
    }
}
