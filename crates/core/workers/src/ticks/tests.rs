use std::{sync::Arc, time::Duration};

use proptest::prelude::*;
use tickwire_pubsub::{Broadcast, Epoch, LoneNode, NodeId, OriginId, Payload, PubSub, Role, Stamp, Topic};

use super::*;
use crate::{
    encoding::Encoding,
    inbox::Inbox,
    outbox::{Bursts, Tally},
    wakeup::WakeupFlag,
};

/// Three bytes: the topic, `seq` and `n`.
static TRIPLES: Encoding = Encoding {
    number: 0,
    frame: |_, message| message.frame(0, || (TRIPLES.merged_frame)(0, message, 1)),
    merged_frame: |_, message, n| {
        Some(vec![message.topic.parse().ok()?, message.stamp?.seq.try_into().ok()?, n.try_into().ok()?].into())
    },
};

/// Three sockets that join up to four topics, each in the slot with its number. Socket 0 ticks at multiples of its period.
struct Fixture {
    ticks: Ticks,
    topics: Topics,
    outboxes: [Outbox; 3],
    seqs: [u8; 4],
    now: Instant,
}

/// The millisecond, the socket and the updates of a write.
type Written = (u128, usize, Vec<[u8; 3]>);

fn name(topic: u8) -> Topic {
    Topic::new(&topic.to_string()).unwrap()
}

impl Fixture {
    fn new() -> Self {
        let poll = mio::Poll::new().unwrap();
        let wakeup = WakeupFlag::new(mio::Waker::new(poll.registry(), mio::Token(0)).unwrap());
        let inbox = Arc::new(Inbox::new(Arc::new(wakeup), Arc::default(), 100));
        let pubsub = PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))));
        let sink = pubsub.attach_batch_sink(Arc::clone(&inbox) as _);
        let now = Instant::now();
        let outboxes = [&TRIPLES; 3].map(Outbox::new);
        Self { ticks: Ticks::new(now), topics: Topics::new(pubsub, sink, inbox), outboxes, seqs: [0; 4], now }
    }

    fn stamp(&self, topic: u8) -> Stamp {
        Stamp { epoch: Epoch { clock: 1, incarnation: 1, node: 1 }, seq: self.seqs[usize::from(topic)].into() }
    }

    fn join(&mut self, socket: usize, topic: u8, interval_ms: u64) -> usize {
        let slot = topic.into();
        let floor = Some(self.stamp(topic));
        let pending = self.topics.subscribe(&name(topic), Subscriber { socket, slot });
        let local = self.topics.get_mut(&name(topic)).unwrap();
        let cursor = local.track.join(floor);
        let limited = local.limited_or_new();
        let index = limited.add(Subscriber { socket, slot }, Duration::from_millis(interval_ms), socket as u64);
        self.outboxes[socket].open_join(slot, OriginId(1));
        self.outboxes[socket].start_join(slot, cursor, floor, Some(limited.version()), self.now);
        assert_eq!(self.topics.unsubscribe(&name(topic), pending), None);
        index
    }

    fn update(&mut self, topic: u8) {
        self.seqs[usize::from(topic)] += 1;
        let stamp = self.stamp(topic);
        let Some(local) = self.topics.get_mut(&name(topic)) else { return };
        let message = Broadcast::latest(name(topic), "u".into(), Payload::empty(), Role::Update, stamp, self.now);
        let limited = local.limited.as_mut().unwrap();
        limited.keep(Arc::new(message), local.track.receive(stamp).unwrap());
        while let Some(join) = limited.unpark() {
            self.ticks.add(local.key, join, self.now);
        }
    }

    fn wait(&mut self, ms: u64) -> Vec<Written> {
        self.now += Duration::from_millis(ms);
        let mut writes = Vec::new();
        while let Some(at) = self.ticks.next_at()
            && let Some(key) = self.ticks.pop(self.ticks.time(self.now))
        {
            self.ticks.collect(key, &mut self.outboxes[key], &mut self.topics, at);
            let mut bytes = Vec::new();
            self.outboxes[key].write(&mut bytes, &mut Bursts::default(), &mut Tally::default()).unwrap();
            if !bytes.is_empty() {
                writes.push(((at - self.ticks.origin).as_millis(), key, bytes.as_chunks().0.to_vec()));
            }
        }
        writes
    }
}

#[test]
fn idle_socket_gets_an_update_at_once_and_a_busy_one_gets_all_at_its_tick() {
    let mut fixture = Fixture::new();
    for topic in 0..3 {
        fixture.join(0, topic, 1_000);
    }
    assert_eq!((fixture.ticks.next_at(), fixture.wait(10)), (None, vec![]));
    fixture.update(0);
    assert_eq!(fixture.wait(10), [(10, 0, vec![[0, 1, 1]])]);
    for topic in [0, 1, 2, 1, 0] {
        fixture.update(topic);
        assert_eq!(fixture.wait(10), []);
    }
    assert_eq!(fixture.wait(3_000), [(250, 0, vec![[1, 2, 2], [2, 1, 1]]), (1_250, 0, vec![[0, 3, 2]])]);
    assert!(fixture.ticks.next_at().is_none() && fixture.ticks.sockets.is_empty());
    assert!(fixture.topics.iter().all(|(_, local)| local.limited.as_ref().unwrap().newest().is_none()));
}

#[test]
fn busy_joins_of_one_socket_keep_their_own_rates_and_share_writes() {
    let mut fixture = Fixture::new();
    fixture.join(0, 0, 1_000);
    fixture.join(0, 1, 250);
    let mut writes = Vec::new();
    for _ in 0..200 {
        fixture.update(0);
        fixture.update(1);
        writes.extend(fixture.wait(10).into_iter().map(|(at, _, updates)| (at, updates.len())));
    }
    assert_eq!(writes, Vec::from_iter((0..=8).map(|tick| (tick * 250, 1 + usize::from(tick % 4 == 0)))));
}

/// What the client of a join knows.
struct Row {
    index: usize,
    interval_ms: u64,
    seq: u8,
    written_at: Option<u128>,
}

proptest! {
    #[test]
    fn joins_keep_their_intervals_count_all_updates_and_end_with_the_newest(
        steps in prop::collection::vec((0_u8..4, prop::option::weighted(0.3, (0_usize..3, 1_u64..1_500)), 0_u64..300), 0..200),
    ) {
        let mut fixture = Fixture::new();
        let mut rows = HashMap::<(usize, u8), Row>::new();
        for (topic, toggled, pause_ms) in steps.into_iter().chain([(0, None, 4_000)]) {
            match toggled {
                None => fixture.update(topic),
                Some((socket, interval_ms)) => if let Some(row) = rows.remove(&(socket, topic)) {
                    fixture.ticks.remove(Subscriber { socket, slot: topic.into() });
                    fixture.topics.unsubscribe_limited(&name(topic), row.index);
                } else {
                    let index = fixture.join(socket, topic, interval_ms);
                    let seq = fixture.seqs[usize::from(topic)];
                    rows.insert((socket, topic), Row { index, interval_ms, seq, written_at: None });
                },
            }
            prop_assert_eq!(fixture.ticks.queue.len(), fixture.ticks.sockets.len());
            for (at, socket, updates) in fixture.wait(pause_ms) {
                for [topic, seq, n] in updates {
                    let row = rows.get_mut(&(socket, topic)).unwrap();
                    row.seq += n;
                    prop_assert_eq!([seq, row.seq], [fixture.seqs[usize::from(topic)]; 2]);
                    prop_assert!(row.written_at.replace(at).is_none_or(|last| at - last >= row.interval_ms.into()));
                }
            }
        }
        prop_assert!(rows.iter().all(|((_, topic), row)| row.seq == fixture.seqs[usize::from(*topic)]));
        prop_assert!(fixture.ticks.sockets.is_empty());
    }
}
