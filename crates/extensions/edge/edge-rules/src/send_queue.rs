//! The send queue of one link, at the core node.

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

/// If more messages wait, the link is too slow for every update, and updates are conflated.
const UNCONFLATED_MAX: usize = 20_000;

/// Even with conflation, several messages of a topic can wait. This is the most for each topic.
const CONFLATED_MAX: usize = 64;

/// Too many messages wait that cannot be conflated. The link must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the edge node does not read its messages")]
pub struct Overflow;

/// The waiting messages of the topics that an edge node follows.
#[derive(Debug)]
pub struct SendQueue {
    interval: Duration,
    topics: HashMap<Topic, Followed>,
    /// The topics whose messages are due, in turn, each with the time since which they are.
    round: VecDeque<(Topic, Instant)>,
    /// The other topics with waiting messages, which form the next round.
    changed: VecDeque<(Topic, Instant)>,
    /// The topics with a requested snapshot. They come first, because a client waits for each.
    answered: VecDeque<Topic>,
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

impl SendQueue {
    /// Sends at most one update of a symbol in each `interval`. With zero, it sends each one.
    #[must_use]
    pub fn new(interval: Duration) -> Self {
        Self {
            interval,
            topics: HashMap::new(),
            round: VecDeque::new(),
            changed: VecDeque::new(),
            answered: VecDeque::new(),
            waiting: 0,
            not_before: None,
            has_overflowed: false,
        }
    }

    /// Collects the messages of a topic. With `needs_snapshot`, they wait for the [answer](Self::answer). Call this
    /// before the snapshot is taken.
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
        let payload = Payload::Json(snapshot.to_json());
        let stamp = snapshot.floor.unwrap_or_default();
        let message = (Arc::new(Broadcast::latest(topic.clone(), "".into(), payload, Role::Snapshot, stamp, now)), 1);
        match std::mem::replace(&mut followed.is_started, true) {
            true => followed.messages.push_back(message),
            false => followed.messages.push_front(message),
        }
        if followed.messages.len() > 1 && !std::mem::replace(&mut followed.is_changed, true) {
            self.changed.push_back((topic.clone(), now));
        }
        self.waiting += 1;
        // The lists can still name topics that have ended, so their lengths are limited too.
        let waiting = self.waiting.max(self.answered.len()).max(self.changed.len());
        self.has_overflowed |= waiting > UNCONFLATED_MAX + CONFLATED_MAX * self.topics.len();
        self.answered.push_back(topic.clone());
    }

    /// Queues a message. Returns whether nothing else was waiting, so that the sender must be woken.
    pub fn receive(&mut self, message: &Arc<Broadcast>) -> bool {
        let limit = UNCONFLATED_MAX + CONFLATED_MAX * self.topics.len();
        let Some(followed) = self.topics.get_mut(&message.topic).filter(|_| message.class != Class::Lossless) else {
            return false;
        };
        let before = followed.messages.len();
        // Even trades may be replaced when the queue is full, because the edge node fetches those that it has missed.
        let conflates = self.waiting >= UNCONFLATED_MAX
            || (!self.interval.is_zero() && matches!(message.payload, Payload::Json(_)));
        let is_replaced = conflates && followed.replace_last(message, message.covers);
        self.waiting -= before - followed.messages.len();
        if !is_replaced {
            if self.waiting < limit {
                followed.messages.push_back((Arc::clone(message), message.covers));
                self.waiting += 1;
            } else {
                self.has_overflowed = true;
            }
        }
        if std::mem::replace(&mut followed.is_changed, true) {
            return false;
        }
        self.changed.push_back((message.topic.clone(), message.accepted_at));
        self.has_overflowed |= self.changed.len() > limit;
        self.changed.len() == 1
    }

    pub(crate) fn check(&self) -> Result<(), Overflow> {
        if self.has_overflowed { Err(Overflow) } else { Ok(()) }
    }

    /// When the next round begins.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.not_before.filter(|_| !self.changed.is_empty())
    }

    /// For how long the next topic has been due.
    pub(crate) fn behind(&self, now: Instant) -> Duration {
        let next = || self.changed.front().map(|(_, since)| self.not_before.map_or(*since, |due| due.max(*since)));
        let since = self.round.front().map(|(_, since)| *since).or_else(next);
        since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// The next frame that is due. The updates of a topic that has been due for longer than `patience` are conflated.
    pub(crate) fn next_frame(&mut self, now: Instant, patience: Duration) -> Option<Frame> {
        let frame = self.next_answer(now).or_else(|| self.next_in_turn(now, patience))?;
        self.waiting -= 1;
        Some(frame)
    }

    fn next_answer(&mut self, now: Instant) -> Option<Frame> {
        loop {
            let frame = self.topics.get_mut(self.answered.front()?).and_then(|followed| followed.take(now));
            if frame.as_ref().is_none_or(|frame| frame.role == Role::Snapshot) {
                self.answered.pop_front();
            }
            if frame.is_some() {
                return frame;
            }
        }
    }

    fn next_in_turn(&mut self, now: Instant, patience: Duration) -> Option<Frame> {
        loop {
            if self.round.is_empty() && !self.changed.is_empty() && self.not_before <= Some(now) {
                let due = self.not_before.replace(now + self.interval).unwrap_or(now);
                self.round.extend(self.changed.drain(..).map(|(topic, since)| (topic, since.max(due))));
            }
            let (topic, since) = self.round.pop_front()?;
            let Some(followed) = self.topics.get_mut(&topic) else { continue };
            if now.saturating_duration_since(since) > patience && !mutated(EdgeMutation::WaitingNotConflated) {
                self.waiting -= followed.conflate();
            }
            let frame = followed.take(now);
            followed.is_changed = frame.is_some() && !followed.messages.is_empty();
            if followed.is_changed {
                self.round.push_front((topic, since));
            } else {
                followed.messages.shrink_to(CONFLATED_MAX);
            }
            if frame.is_some() {
                return frame;
            }
        }
    }

    /// The number of waiting messages.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting
    }
}

impl Followed {
    /// Replaces the last waiting message with this one, if the two can be conflated.
    fn replace_last(&mut self, message: &Arc<Broadcast>, covers: u32) -> bool {
        if message.class == Class::Latest(Role::Update) && self.ends_with_repeated_status() {
            self.messages.pop_back();
        }
        let Some((last, earlier)) = self.messages.back_mut() else { return false };
        let epoch = |message: &Broadcast| message.stamp.map(|stamp| stamp.epoch);
        let is_replaced = last.class == message.class && epoch(last) == epoch(message) && last.stamp <= message.stamp;
        if is_replaced {
            *last = Arc::clone(message);
            *earlier = if mutated(EdgeMutation::ConflatedUncounted) { covers } else { earlier.saturating_add(covers) };
        }
        is_replaced
    }

    /// The status `stale` follows each late update, and must not keep these updates from being conflated.
    fn ends_with_repeated_status(&self) -> bool {
        let mut last = self.messages.iter().rev().map(|(message, _)| &**message);
        last.next().is_some_and(Broadcast::is_stale_status)
            && last.next().is_some_and(|message| message.class == Class::Latest(Role::Update))
            && last.next().is_some_and(Broadcast::is_stale_status)
    }

    /// Returns the number of messages that were replaced.
    fn conflate(&mut self) -> usize {
        let before = self.messages.len();
        for (message, covers) in std::mem::take(&mut self.messages) {
            if !self.replace_last(&message, covers) {
                self.messages.push_back((message, covers));
            }
        }
        before - self.messages.len()
    }

    fn take(&mut self, now: Instant) -> Option<Frame> {
        let (message, covers) = self.messages.pop_front_if(|_| self.is_started)?;
        Some(Frame {
            id: self.id,
            role: if let Class::Latest(role) = message.class { role } else { Role::Update },
            stamp: message.stamp.unwrap_or_default(),
            covers,
            age: now.saturating_duration_since(message.accepted_at),
            payload: message.payload.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::Stamp;

    use super::*;

    /// Takes all frames that are due.
    fn take(queue: &mut SendQueue, now: Instant) -> Vec<Frame> {
        assert_eq!(queue.check(), Ok(()));
        std::iter::from_fn(|| queue.next_frame(now, Duration::MAX)).collect()
    }

    #[test]
    fn late_updates_are_conflated_although_a_status_follows_each_one() {
        let topic = Topic::new("ticker:A").unwrap();
        let now = Instant::now();
        let mut queue = SendQueue::new(Duration::from_secs(1));
        queue.follow(1, &topic, false);
        for (role, seq) in (1..=100).flat_map(|seq| [(Role::Update, seq), (Role::Status, seq)]) {
            let payload = Payload::Json(r#"{"state":"stale"}"#.into());
            let stamp = Stamp { seq, ..Stamp::default() };
            queue.receive(&Arc::new(Broadcast::latest(topic.clone(), "".into(), payload, role, stamp, now)));
        }
        let frames = take(&mut queue, now);
        let sent = Vec::from_iter(frames.iter().map(|frame| (frame.role, frame.covers)));
        assert_eq!(sent, [(Role::Update, 1), (Role::Status, 1), (Role::Update, 99), (Role::Status, 1)]);
        assert_eq!(queue.waiting(), 0);
    }

    #[test]
    fn slow_link_gets_conflated_updates_and_a_dead_one_ends() {
        let topic = Topic::new("ticker:A").unwrap();
        let now = Instant::now();
        let message = |role, seq| {
            let stamp = Stamp { seq, ..Stamp::default() };
            Arc::new(Broadcast::latest(topic.clone(), "".into(), Payload::empty(), role, stamp, now))
        };
        let mut queue = SendQueue::new(Duration::ZERO);
        queue.follow(1, &topic, false);
        (1..=50_000).for_each(|seq| _ = queue.receive(&message(Role::Update, seq)));
        let frames = take(&mut queue, now);
        assert_eq!(queue.due(), None);
        assert_eq!((frames.len(), frames.iter().map(|frame| frame.covers).sum()), (UNCONFLATED_MAX, 50_000));
        for seq in 50_001..70_000 {
            queue.receive(&message(Role::Update, seq));
            queue.receive(&message(Role::Status, seq));
        }
        assert_eq!(queue.check(), Err(Overflow));
    }
}
