//! Reorder buffers for the topics that other nodes publish.
//!
//! The updates of an epoch are numbered without gaps, whichever node stamps them. While a symbol moves to another owner, its updates arrive on two
//! links, and a full or broken link loses some. So the sequence number decides: an update that arrives early waits until the missing ones are
//! fetched. If they cannot be fetched, the gap is passed on to the clients, which can detect it.

use std::{
    borrow::Borrow,
    collections::BTreeMap,
    hash::{Hash, Hasher},
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::HashMap;
use smallvec::SmallVec;
use tickwire_faults::{Mutation, mutated};

use crate::{
    BatchMutation, Broadcast, Class, Epoch, PubSub, Role, Stamp, Topic,
    batch::UpdateBatch,
    dense_map::{DenseMap, places_of},
    kept_value::KeptValue,
    recipients::Recipients,
    status::LastStatus,
};

/// Messages of one topic that may wait for an earlier one. If more are missing, the owner's ring no longer has them.
const REORDER_BUFFER_MAX: usize = 1024;

/// The topics that other nodes publish and that have subscribers on this node.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    by_topic: DenseMap<Name, Stream>,
    /// Topics with missing messages, and the time when the gap was found.
    gaps: HashMap<Topic, Instant>,
    sweeps: u64,
}

/// A topic that is found by its bytes, so that the names in a batch need no check for UTF-8.
#[derive(Debug, PartialEq, Eq)]
struct Name(Topic);

impl Borrow<[u8]> for Name {
    fn borrow(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl Hash for Name {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.as_bytes().hash(state);
    }
}

/// The number of sweeps that check every topic once. All links wait during a sweep, and checking 100,000 topics at once would delay updates for too
/// long.
const SWEEPS_PER_ROUND: u64 = 16;

#[derive(Debug, Default)]
struct Stream {
    /// The generation of subscriptions that the stream serves. Its position means nothing to later generations.
    generation: u64,
    recipients: Recipients,
    /// This node publishes the topic itself. Messages from other nodes are buffered until it no longer does: they may have been sent before this node
    /// took the topic over, and may arrive late.
    is_published_here: bool,
    /// The stamp of the newest delivered message.
    last: Option<Stamp>,
    /// The newest delivered status. An earlier one can still arrive from a previous owner.
    last_status: LastStatus,
    /// The lowest snapshot that a join received before the first message arrived.
    floor: Option<Stamp>,
    /// The newest delivered value, and the last one of the previous epoch. The next owner may not have received that one.
    newest: Option<KeptValue>,
    last_of_previous_epoch: Option<Box<KeptValue>>,
    /// A newer value that clients got in the snapshot of a join, or from this node while it published the topic. If the other nodes die, no message
    /// of the stream has it.
    shown: Option<Box<KeptValue>>,
    /// Messages that arrived too early. The flag sorts an update before the status with the same stamp.
    reorder_buffer: BTreeMap<(Stamp, bool), Arc<Broadcast>>,
}

/// How a message relates to the delivered ones.
#[derive(Debug, PartialEq, Eq)]
enum Arrival {
    /// It is the next one.
    InOrder,
    /// Earlier messages are missing.
    Early,
    /// It was already delivered, or a newer one was.
    Stale,
}

impl Streams {
    /// Takes a message of a topic that has subscribers of this generation. Appends the messages that can be delivered now to `out`, in order.
    pub(crate) fn receive(
        &mut self,
        generation: u64,
        message: Arc<Broadcast>,
        now: Instant,
        out: &mut Vec<Arc<Broadcast>>,
    ) {
        let (Class::Latest(role), Some(stamp)) = (message.class, message.stamp) else {
            out.push(message);
            return;
        };
        let stream = match self.by_topic.get_mut(message.topic.as_bytes()) {
            Some(stream) => stream,
            None => self.by_topic.entry(Name(message.topic.clone())).or_default(),
        };
        stream.enter_generation(generation);
        if stream.is_published_here {
            stream.buffer(role, stamp, message);
            return;
        }
        match stream.classify(role, stamp, message.covers) {
            Arrival::Early if mutated(Mutation::EarlyShown) => stream.deliver(role, stamp, message, out),
            Arrival::InOrder => {
                let topic_with_gap = (!stream.reorder_buffer.is_empty()).then(|| message.topic.clone());
                stream.deliver(role, stamp, message, out);
                if let Some(topic) = topic_with_gap {
                    stream.drain_reorder_buffer(out);
                    if stream.reorder_buffer.is_empty() {
                        self.gaps.remove(&topic);
                    }
                }
            }
            Arrival::Early => {
                let topic = message.topic.clone();
                stream.buffer(role, stamp, message);
                self.gaps.entry(topic).or_insert(now);
            }
            Arrival::Stale => {}
        }
    }

    /// The place of each stream. It is valid until any stream is removed.
    pub(crate) fn places_of<'t>(&self, topics: impl Iterator<Item = &'t [u8]> + Clone) -> SmallVec<Option<usize>, 4> {
        places_of(&self.by_topic, topics, |Stream { generation, recipients, last, newest, .. }| {
            let sink = recipients.sinks.first().map(|(sink, _)| *sink);
            (*generation, recipients.generation, sink, last.is_some(), newest.as_ref().map(KeptValue::load))
        })
    }

    /// Takes an update of a batch that directly follows the last one of its topic, and returns its recipients. `None`: it must go through
    /// [`receive`](Self::receive).
    pub(crate) fn receive_next(
        &mut self,
        pubsub: &PubSub,
        place: usize,
        batch: &UpdateBatch,
        index: usize,
    ) -> Option<&Recipients> {
        let (Name(topic), stream) = self.by_topic.get_index_mut(place)?;
        stream.recipients.refresh(pubsub, topic);
        let (stamp, last) = (batch.stamp(index), stream.last?);
        let step = stamp.seq.checked_sub(last.seq).filter(|_| stamp.epoch == last.epoch)?;
        let is_next = (step == 1 || (step > 1 && mutated(BatchMutation::GapIgnored)))
            && stream.recipients.generation == Some(stream.generation)
            && !stream.is_published_here
            && stream.reorder_buffer.is_empty()
            && stream.shown.is_none();
        stream.newest.as_mut().filter(|newest| is_next && newest.stamp == last)?.replace_from(batch, index);
        stream.last = Some(stamp);
        Some(&stream.recipients)
    }

    /// Notes the position of a join's snapshot, if no message of the topic has arrived yet.
    pub(crate) fn set_floor(&mut self, generation: u64, topic: &Topic, floor: Stamp) {
        let stream = self.by_topic.entry(Name(topic.clone())).or_default();
        stream.enter_generation(generation);
        let is_lower =
            |known: Stamp| known.epoch > floor.epoch || (known.epoch == floor.epoch && known.seq <= floor.seq);
        if stream.last.is_none() && !stream.floor.is_some_and(is_lower) {
            stream.floor = Some(floor);
        }
    }

    /// Keeps a value that clients of this node have seen, but that did not arrive as a message of the stream.
    pub(crate) fn keep_shown(&mut self, generation: u64, value: &Broadcast) {
        let stream = self.by_topic.entry(Name(value.topic.clone())).or_default();
        stream.enter_generation(generation);
        let mut known = stream.newest.iter().chain(stream.shown.as_deref());
        if !known.any(|known| Some(known.stamp) >= value.stamp) && !mutated(Mutation::SnapshotForgotten) {
            stream.shown = KeptValue::of(value).map(Box::new);
        }
    }

    /// This node has published the topic up to `at`. From there, another node publishes it.
    pub(crate) fn resume_from(
        &mut self,
        generation: u64,
        topic: &Topic,
        at: Stamp,
        now: Instant,
        out: &mut Vec<Arc<Broadcast>>,
    ) {
        let stream = self.by_topic.entry(Name(topic.clone())).or_default();
        stream.enter_generation(generation);
        stream.is_published_here = false;
        stream.last = stream.last.max(Some(at));
        // Earlier messages of other nodes are out of date, a status too.
        stream.reorder_buffer = stream.reorder_buffer.split_off(&(at, false));
        stream.drain_reorder_buffer(out);
        if !stream.reorder_buffer.is_empty() {
            self.gaps.entry(topic.clone()).or_insert(now);
        }
    }

    /// This node publishes the topic from now on.
    pub(crate) fn publish_locally(&mut self, generation: u64, topic: &Topic) {
        self.gaps.remove(topic);
        let stream = self.by_topic.entry(Name(topic.clone())).or_default();
        stream.enter_generation(generation);
        if !stream.is_published_here {
            // Subscribers may have followed a later epoch already, if this node takes the topic back. They never go back to an earlier one.
            let (last, shown) = (stream.last.or(stream.floor), stream.take_newest());
            *stream = Stream { generation, is_published_here: true, last, shown, ..Stream::default() };
        }
    }

    /// The topic has no subscribers on this node any more.
    pub(crate) fn remove(&mut self, topic: &Topic) {
        self.by_topic.swap_remove(topic.as_bytes());
        self.gaps.remove(topic);
    }

    /// The stamp of the newest delivered message. Before the first one, the lowest snapshot that a join received.
    pub(crate) fn position(&self, generation: u64, topic: &Topic) -> Option<Stamp> {
        let stream = self.by_topic.get(topic.as_bytes()).filter(|stream| stream.generation == generation)?;
        stream.last.or(stream.floor)
    }

    /// The newest delivered status.
    pub(crate) fn last_status(&mut self, topic: &Topic) -> Option<&mut LastStatus> {
        self.by_topic.get_mut(topic.as_bytes()).map(|stream| &mut stream.last_status)
    }

    /// The last delivered value that was stamped before `epoch`.
    pub(crate) fn last_before(&self, topic: &Topic, epoch: Epoch) -> Option<Arc<Broadcast>> {
        let stream = self.by_topic.get(topic.as_bytes())?;
        let values = [stream.newest.as_ref(), stream.shown.as_deref(), stream.last_of_previous_epoch.as_deref()];
        let before = values.into_iter().flatten().filter(|value| value.stamp.epoch < epoch);
        Some(Arc::new(before.max_by_key(|value| value.stamp)?.to_broadcast(topic)))
    }

    /// The topics whose gap is at least as old as `wait`.
    pub(crate) fn overdue(&self, now: Instant, wait: Duration) -> Vec<Topic> {
        let is_due = |since: &Instant| now.saturating_duration_since(*since) >= wait;
        self.gaps.iter().filter(|(_, since)| is_due(since)).map(|(topic, _)| topic.clone()).collect()
    }

    /// Whether any topic has missing messages.
    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Delivers the buffered messages although the missing ones cannot be fetched. Returns the number of lost updates.
    ///
    /// The snapshot that starts an epoch cannot be skipped: without it, clients would take the first update for one of the old epoch. Messages after
    /// such a snapshot stay in the buffer.
    pub(crate) fn skip_gaps(&mut self, topic: &Topic, now: Instant, out: &mut Vec<Arc<Broadcast>>) -> u64 {
        self.gaps.remove(topic);
        let Some(stream) = self.by_topic.get_mut(topic.as_bytes()) else { return 0 };
        let mut lost = 0;
        // The place in `out` of a status that calls a lost update live. The value before the gap must not look live.
        let mut premature = None;
        while let Some((key, message)) = stream.reorder_buffer.pop_first() {
            let (Class::Latest(role), Some(stamp)) = (message.class, message.stamp) else { continue };
            if stream.last.or(stream.floor).is_some_and(|at| at.epoch < stamp.epoch) {
                stream.reorder_buffer.insert(key, message);
                self.gaps.insert(topic.clone(), now);
                break;
            }
            if role == Role::Update && stream.classify(role, stamp, message.covers) == Arrival::Early {
                let before = stream.last.or(stream.floor).filter(|at| at.epoch == stamp.epoch);
                lost += before.map_or(0, |at| stamp.seq.saturating_sub(u64::from(message.covers) + at.seq));
            }
            let arrival = stream.classify(role, stamp, message.covers);
            if arrival == Arrival::Stale {
                continue;
            }
            let is_premature = role == Role::Status && arrival == Arrival::Early && !message.is_stale_status();
            stream.deliver(role, stamp, message, out);
            // That status follows the next update, unless a later status replaces it.
            if let Some(status) = premature.map(|place| out.remove(place)).filter(|_| role != Role::Status) {
                out.push(status);
            }
            premature = is_premature.then(|| out.len() - 1);
        }
        lost
    }

    /// Removes topics without subscribers. Each call checks a part of them.
    pub(crate) fn sweep(&mut self, is_wanted: impl Fn(&Topic) -> bool) {
        self.sweeps += 1;
        let part = self.sweeps % SWEEPS_PER_ROUND;
        // `retain` would move all later streams.
        for place in (0..self.by_topic.len()).rev() {
            if let Some((Name(topic), stream)) = self.by_topic.get_index(place)
                && stream.generation % SWEEPS_PER_ROUND == part
                && !is_wanted(topic)
            {
                self.by_topic.swap_remove_index(place);
            }
        }
        if self.by_topic.len() < self.by_topic.capacity() / 4 {
            self.by_topic.shrink_to_fit();
        }
        let Self { by_topic, gaps, .. } = self;
        gaps.retain(|topic, _| by_topic.contains_key(topic.as_bytes()));
    }
}

impl Stream {
    fn enter_generation(&mut self, generation: u64) {
        if self.generation != generation {
            let shown = self.take_newest();
            *self = Self { generation, is_published_here: self.is_published_here, shown, ..Self::default() };
        }
    }

    /// The newest value that subscribers have seen.
    fn take_newest(&mut self) -> Option<Box<KeptValue>> {
        [self.newest.take().map(Box::new), self.shown.take()].into_iter().flatten().max_by_key(|value| value.stamp)
    }

    /// Keeps a message for later if the buffer has room.
    fn buffer(&mut self, role: Role, stamp: Stamp, message: Arc<Broadcast>) {
        if self.reorder_buffer.len() < REORDER_BUFFER_MAX {
            self.reorder_buffer.insert((stamp, role == Role::Status), message);
        }
    }

    fn classify(&self, role: Role, stamp: Stamp, covers: u32) -> Arrival {
        let Some(last) = self.last.or(self.floor) else { return Arrival::InOrder };
        let previous = match role {
            // An epoch starts with its snapshot.
            Role::Snapshot if stamp.epoch > last.epoch => return Arrival::InOrder,
            Role::Snapshot => return Arrival::Stale,
            Role::Update => stamp.seq.saturating_sub(u64::from(covers)),
            Role::Status if stamp < self.last_status.stamp => return Arrival::Stale,
            Role::Status => stamp.seq,
        };
        let has_delivered = self.last.is_some();
        match stamp.epoch.cmp(&last.epoch) {
            std::cmp::Ordering::Less => Arrival::Stale,
            std::cmp::Ordering::Greater => Arrival::Early,
            // Before the first delivery, an update that this join's snapshot contains is still delivered: another join may have an earlier snapshot.
            std::cmp::Ordering::Equal if role == Role::Update && has_delivered && stamp.seq <= last.seq => {
                Arrival::Stale
            }
            std::cmp::Ordering::Equal if previous <= last.seq => Arrival::InOrder,
            std::cmp::Ordering::Equal => Arrival::Early,
        }
    }

    fn deliver(&mut self, role: Role, stamp: Stamp, message: Arc<Broadcast>, out: &mut Vec<Arc<Broadcast>>) {
        if role == Role::Status {
            self.last_status.replace(stamp, &message);
        } else {
            if role == Role::Snapshot {
                self.last_status.note_halt(message.payload.bytes());
            }
            self.last = Some(stamp);
            self.keep_newest(role, stamp, &message);
        }
        out.push(message);
    }

    fn keep_newest(&mut self, role: Role, stamp: Stamp, message: &Broadcast) {
        let shown = self.shown.take_if(|shown| shown.stamp <= stamp);
        if let Some(newest) = self.newest.as_mut().filter(|newest| newest.stamp.epoch == stamp.epoch) {
            return newest.replace(role, stamp, message);
        }
        let newest = std::mem::replace(&mut self.newest, KeptValue::of(message));
        let before = [newest.map(Box::new), shown].into_iter().flatten().max_by_key(|value| value.stamp);
        if before.as_ref().is_some_and(|before| before.stamp.epoch != stamp.epoch) {
            self.last_of_previous_epoch = before;
        }
    }

    /// Delivers the buffered messages that no longer wait for an earlier one.
    fn drain_reorder_buffer(&mut self, out: &mut Vec<Arc<Broadcast>>) {
        while let Some((_, message)) = self.reorder_buffer.pop_first() {
            let (Class::Latest(role), Some(stamp)) = (message.class, message.stamp) else { continue };
            match self.classify(role, stamp, message.covers) {
                Arrival::Early => {
                    self.reorder_buffer.insert((stamp, role == Role::Status), message);
                    return;
                }
                Arrival::Stale => {}
                Arrival::InOrder => self.deliver(role, stamp, message, out),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::Payload;

    fn message(role: Role, clock: u64, seq: u64) -> Arc<Broadcast> {
        let stamp = Stamp { epoch: Epoch { clock, incarnation: 1, node: 1 }, seq };
        let payload = Payload::Json(Bytes::from_static(b"{}"));
        Arc::new(Broadcast::latest(Topic::new("t").unwrap(), "e".into(), payload, role, stamp, Instant::now()))
    }

    fn receive(streams: &mut Streams, role: Role, clock: u64, seq: u64) -> Vec<(u64, u64)> {
        let mut out = Vec::new();
        streams.receive(1, message(role, clock, seq), Instant::now(), &mut out);
        stamps(&out)
    }

    fn stamps(out: &[Arc<Broadcast>]) -> Vec<(u64, u64)> {
        out.iter().map(|message| message.stamp.map(|stamp| (stamp.epoch.clock, stamp.seq)).unwrap()).collect()
    }

    #[test]
    fn early_updates_are_reordered_and_old_ones_dropped() {
        use Role::{Snapshot, Status, Update};
        let mut streams = Streams::default();
        assert_eq!(receive(&mut streams, Update, 1, 5), [(1, 5)]);
        assert_eq!(receive(&mut streams, Update, 1, 8), []);
        assert_eq!(receive(&mut streams, Status, 1, 7), []);
        assert_eq!(receive(&mut streams, Update, 1, 7), []);
        assert!(streams.has_gaps());
        assert_eq!(receive(&mut streams, Update, 1, 6), [(1, 6), (1, 7), (1, 7), (1, 8)]);
        assert_eq!(receive(&mut streams, Update, 1, 6), []);
        assert!(!streams.has_gaps());
        assert_eq!(receive(&mut streams, Update, 3, 1), [], "an epoch begins with its snapshot");
        assert_eq!(receive(&mut streams, Snapshot, 3, 0), [(3, 0), (3, 1)]);
        assert_eq!(receive(&mut streams, Snapshot, 2, 0), []);
        let last = streams.last_before(&Topic::new("t").unwrap(), Epoch { clock: 3, incarnation: 1, node: 1 });
        assert_eq!(last.unwrap().stamp.unwrap().seq, 8);
    }

    #[test]
    fn status_is_dropped_only_if_a_later_one_has_overtaken_it() {
        use Role::{Status, Update};
        let mut streams = Streams::default();
        assert_eq!(receive(&mut streams, Update, 1, 6), [(1, 6)]);
        assert_eq!(receive(&mut streams, Status, 1, 4), [(1, 4)]);
        assert_eq!(receive(&mut streams, Status, 1, 6), [(1, 6)]);
        assert_eq!(receive(&mut streams, Status, 1, 5), []);
        assert_eq!(receive(&mut streams, Status, 1, 6), [(1, 6)], "a value becomes stale without a new stamp");
    }

    #[test]
    fn gap_that_cannot_be_filled_is_counted_as_lost() {
        let mut streams = Streams::default();
        let topic = Topic::new("t").unwrap();
        let _ = receive(&mut streams, Role::Update, 1, 5);
        let _ = receive(&mut streams, Role::Update, 1, 8);
        let _ = receive(&mut streams, Role::Update, 1, 10);
        assert_eq!(streams.overdue(Instant::now(), Duration::ZERO), std::slice::from_ref(&topic));
        let mut out = Vec::new();
        assert_eq!(streams.skip_gaps(&topic, Instant::now(), &mut out), 3, "6, 7 and 9");
        assert_eq!(stamps(&out), [(1, 8), (1, 10)]);
        assert!(!streams.has_gaps());
        assert_eq!(receive(&mut streams, Role::Update, 1, 11), [(1, 11)]);
    }

    /// A node that was suspended takes over symbols that it considers orphaned. Only then does it read the messages that its peers had sent before.
    #[test]
    fn late_updates_from_before_the_own_epoch_are_dropped() {
        let mut streams = Streams::default();
        let topic = Topic::new("t").unwrap();
        let _ = receive(&mut streams, Role::Update, 1, 5);
        streams.publish_locally(1, &topic);
        assert_eq!(receive(&mut streams, Role::Update, 1, 206), []);
        assert_eq!(receive(&mut streams, Role::Snapshot, 4, 0), []);
        assert_eq!(receive(&mut streams, Role::Update, 4, 1), []);
        assert!(!streams.has_gaps());
        let last = Stamp { epoch: Epoch { clock: 3, incarnation: 1, node: 1 }, seq: 2 };
        let mut out = Vec::new();
        streams.resume_from(1, &topic, last, Instant::now(), &mut out);
        assert_eq!(stamps(&out), [(4, 0), (4, 1)]);
        assert_eq!(receive(&mut streams, Role::Update, 4, 2), [(4, 2)]);
    }

    /// The owner of the new epoch may not answer yet, or this node may not know the owner yet.
    #[test]
    fn update_waits_for_the_snapshot_of_its_epoch() {
        let mut streams = Streams::default();
        let topic = Topic::new("t").unwrap();
        let _ = receive(&mut streams, Role::Update, 1, 5);
        let _ = receive(&mut streams, Role::Update, 1, 7);
        let _ = receive(&mut streams, Role::Update, 3, 206);
        let mut out = Vec::new();
        assert_eq!(streams.skip_gaps(&topic, Instant::now(), &mut out), 1);
        assert_eq!(stamps(&out), [(1, 7)]);
        assert!(streams.has_gaps(), "the snapshot is still missing");
        assert_eq!(receive(&mut streams, Role::Snapshot, 3, 205), [(3, 205), (3, 206)]);
        assert!(!streams.has_gaps());
    }

    /// The first update after a join's snapshot may be the lost one.
    #[test]
    fn stream_starts_at_the_lowest_join_snapshot() {
        let mut streams = Streams::default();
        let topic = Topic::new("t").unwrap();
        let at = |seq| Stamp { epoch: Epoch { clock: 1, incarnation: 1, node: 1 }, seq };
        streams.set_floor(1, &topic, at(7));
        streams.set_floor(1, &topic, at(5));
        streams.set_floor(1, &topic, at(9));
        assert_eq!(streams.position(1, &topic), Some(at(5)));
        assert_eq!(receive(&mut streams, Role::Update, 1, 7), []);
        assert_eq!(receive(&mut streams, Role::Update, 1, 6), [(1, 6), (1, 7)]);
        assert_eq!(streams.position(2, &topic), None, "a later generation starts without a position");
    }

    #[test]
    fn unwanted_streams_are_removed_by_sweeps() {
        let mut streams = Streams::default();
        for generation in 0..100 {
            streams.set_floor(generation, &Topic::new(&format!("t{generation}")).unwrap(), Stamp::default());
        }
        (0..SWEEPS_PER_ROUND).for_each(|_| streams.sweep(|topic| topic.as_str() == "t7"));
        assert_eq!(streams.by_topic.keys().map(|name| name.0.as_str()).collect::<Vec<_>>(), ["t7"]);
    }

    proptest! {
        /// However two links interleave their messages, each one is delivered once and in order.
        #[test]
        fn any_arrival_order_is_delivered_in_sequence(mut order in Just((1_u64..=40).collect::<Vec<_>>()).prop_shuffle(), twice in 0..40_usize) {
            let mut streams = Streams::default();
            streams.set_floor(1, &Topic::new("t").unwrap(), Stamp { epoch: Epoch { clock: 1, incarnation: 1, node: 1 }, seq: 0 });
            order.push(order[twice]);
            let seen: Vec<_> = order.into_iter().flat_map(|seq| receive(&mut streams, Role::Update, 1, seq)).collect();
            prop_assert_eq!(seen, (1..=40).map(|seq| (1, seq)).collect::<Vec<_>>());
        }
    }

    #[test]
    fn status_of_a_lost_update_waits_for_the_next_update() {
        let mut streams = Streams::default();
        for (role, seq) in [(Role::Update, 1), (Role::Status, 7), (Role::Status, 8), (Role::Update, 9)] {
            receive(&mut streams, role, 1, seq);
        }
        let mut out = Vec::new();
        streams.skip_gaps(&Topic::new("t").unwrap(), Instant::now(), &mut out);
        assert_eq!(stamps(&out), [(1, 9), (1, 8)]);
    }
}
