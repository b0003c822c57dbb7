use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Wake, Waker},
    time::Duration,
};

use bytes::Bytes;
use proptest::prelude::*;
use tokio::{task::JoinSet, time::Instant};

use super::*;
use crate::{Broadcast, Epoch, LoneNode, NodeId, OriginId, Payload, PubSub, Role, Stamp, Topic};

fn lone() -> PubSub {
    PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))))
}

fn topic(number: usize) -> Topic {
    Topic::new(&format!("t{number}")).unwrap()
}

fn stamp(clock: u64, seq: u64) -> Stamp {
    Stamp { epoch: Epoch { clock, incarnation: 1, node: 1 }, seq }
}

fn latest(topic: &Topic, role: Role, stamp: Stamp) -> Arc<Broadcast> {
    let (payload, now) = (Payload::Json(Bytes::from_static(b"{}")), std::time::Instant::now());
    Arc::new(Broadcast::latest(topic.clone(), "update".into(), payload, role, stamp, now))
}

/// Counts wake-ups.
#[derive(Default)]
struct Count(AtomicU64);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Count {
    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The `seq` and `n` of each available message.
fn take(queue: &mut ReaderQueue, waker: &Waker) -> Vec<(u64, u64)> {
    let mut taken = Vec::new();
    queue.take(waker, Instant::now(), &mut taken).unwrap();
    taken.iter().map(|delivery| (delivery.message.stamp.unwrap().seq, delivery.n)).collect()
}

fn follow(queue: &mut ReaderQueue, number: usize, floor: Stamp) {
    queue.subscribe(&topic(number)).unwrap().start(Some(floor));
}

/// Of all costs that a message has for a reader, the wake-up is the highest.
#[test]
fn reader_is_woken_once_until_it_has_read() {
    let pubsub = lone();
    let hub = ReaderHub::new(&pubsub, 2);
    let (count, mut queue) = (Arc::new(Count::default()), hub.queue(8, None));
    let waker = Waker::from(Arc::clone(&count));
    (0..3).for_each(|number| follow(&mut queue, number, stamp(1, 0)));
    assert_eq!(take(&mut queue, &waker), []);
    for seq in 1..=100 {
        let batch: Vec<_> = (0..3).map(|number| latest(&topic(number), Role::Update, stamp(1, seq))).collect();
        pubsub.broadcast(&batch);
    }
    assert_eq!(count.get(), 1);
    assert_eq!(take(&mut queue, &waker), [(100, 100); 3]);
    pubsub.broadcast(&[latest(&topic(1), Role::Update, stamp(1, 101))]);
    assert_eq!(count.get(), 1, "a reader that has not emptied its queue is not woken");
    assert_eq!(take(&mut queue, &waker), [(101, 1)]);
    assert_eq!(take(&mut queue, &waker), []);
    pubsub.broadcast(&[latest(&topic(0), Role::Update, stamp(1, 50))]);
    assert_eq!(count.get(), 1, "an old update wakes no reader");
}

#[test]
fn stamped_lossless_message_does_not_overtake_an_unread_status() {
    let pubsub = lone();
    let mut queue = ReaderHub::new(&pubsub, 1).queue(8, None);
    follow(&mut queue, 0, stamp(1, 1));
    let payload = Payload::Json(Bytes::from_static(b"{}"));
    let complete = Broadcast::lossless(topic(0), "bar".into(), payload, std::time::Instant::now()).stamped(stamp(1, 4));
    pubsub.dispatch(&[latest(&topic(0), Role::Status, stamp(1, 2)), Arc::new(complete)]);
    assert_eq!(take(&mut queue, Waker::noop()), [(2, 1), (4, 1)]);
}

#[test]
fn topics_are_delivered_in_the_order_of_their_first_pending_message() {
    let pubsub = lone();
    let mut queue = ReaderHub::new(&pubsub, 1).queue(8, None);
    (0..4).for_each(|number| follow(&mut queue, number, stamp(1, 0)));
    for (number, seq) in [(2, 1), (0, 10), (3, 20), (2, 2)] {
        pubsub.broadcast(&[latest(&topic(number), Role::Update, stamp(1, seq))]);
    }
    assert_eq!(take(&mut queue, Waker::noop()), [(2, 2), (10, 1), (20, 1)]);
}

/// The memory for thousands of idle readers must not grow with the messages that they miss.
#[test]
fn idle_readers_share_one_copy_of_the_newest_message() {
    let pubsub = lone();
    let hub = ReaderHub::new(&pubsub, 1);
    let mut stuck: Vec<_> = (0..10).map(|_| hub.queue(8, None)).collect();
    stuck.iter_mut().for_each(|queue| follow(queue, 0, stamp(1, 0)));
    let mut sent: Vec<Weak<Broadcast>> = Vec::new();
    for seq in 1..=1_000 {
        let message = latest(&topic(0), Role::Update, stamp(1, seq));
        sent.push(Arc::downgrade(&message));
        pubsub.broadcast(&[message]);
    }
    assert_eq!(sent.iter().filter(|message| message.strong_count() > 0).count(), 1);
    assert_eq!(sent[999].strong_count(), 1, "all readers share one copy");
    for queue in &mut stuck {
        assert_eq!(take(queue, Waker::noop()), [(1_000, 1_000)]);
    }
    drop(stuck);
    assert_eq!(sent[999].strong_count(), 0, "the topic is removed with its last reader");
}

/// The interval of one reader must not delay another one.
#[tokio::test(start_paused = true)]
async fn min_interval_does_not_affect_other_readers() {
    let pubsub = lone();
    let hub = ReaderHub::new(&pubsub, 1);
    let (mut fast, mut slow) = (hub.queue(8, None), hub.queue(8, Some(Duration::from_millis(100))));
    for queue in [&mut fast, &mut slow] {
        follow(queue, 0, stamp(1, 0));
    }
    for seq in 1..=4 {
        pubsub.broadcast(&[latest(&topic(0), Role::Update, stamp(1, seq))]);
        assert_eq!(take(&mut fast, Waker::noop()), [(seq, 1)]);
        let expected = if seq == 1 { vec![(1, 1)] } else { Vec::new() };
        assert_eq!(take(&mut slow, Waker::noop()), expected);
    }
    let next = slow.next().await.unwrap();
    assert_eq!((next[0].message.stamp.unwrap().seq, next[0].n), (4, 3));
    drop(slow);
    pubsub.broadcast(&[latest(&topic(0), Role::Update, stamp(1, 5))]);
    assert_eq!(take(&mut fast, Waker::noop()), [(5, 1)]);
}

#[tokio::test(start_paused = true)]
async fn limited_reader_gets_its_topics_together_and_is_not_woken_for_each() {
    let pubsub = lone();
    let mut queue = ReaderQueue::new(&pubsub, 8, Some(Duration::from_secs(1)));
    let count = Arc::new(Count::default());
    let waker = Waker::from(Arc::clone(&count));
    let publish = |number, seq| pubsub.broadcast(&[latest(&topic(number), Role::Update, stamp(1, seq))]);
    let wait = |ms| tokio::time::advance(Duration::from_millis(ms));
    (0..4).for_each(|number| follow(&mut queue, number, stamp(1, 0)));
    publish(0, 1);
    assert_eq!(take(&mut queue, &waker), [(1, 1)], "an idle reader does not wait");
    publish(0, 2);
    for number in 1..4 {
        wait(10).await;
        assert_eq!(take(&mut queue, &waker), []);
        publish(number, 1);
    }
    assert_eq!(count.get(), 1, "only the first of them needs an earlier tick");
    wait(230).await;
    assert_eq!(take(&mut queue, &waker), [(1, 1); 3]);
    publish(1, 2);
    wait(740).await;
    assert_eq!(take(&mut queue, &waker), [(2, 1)]);
    wait(250).await;
    assert_eq!(take(&mut queue, &waker), [(2, 1)], "the late tick has not stretched the interval");
    assert_eq!(queue.take(&waker, Instant::now(), &mut Vec::new()), Ok(None));
}

/// A join's snapshot may be of an epoch of which this node has received nothing yet.
#[test]
fn snapshot_of_a_later_epoch_ends_the_old_one_for_its_reader_only() {
    let pubsub = lone();
    let hub = ReaderHub::new(&pubsub, 1);
    let (mut old, mut new) = (hub.queue(8, None), hub.queue(8, None));
    follow(&mut old, 0, stamp(1, 0));
    pubsub.broadcast(&[latest(&topic(0), Role::Update, stamp(1, 1))]);
    follow(&mut new, 0, stamp(2, 3));
    assert_eq!(take(&mut new, Waker::noop()), []);
    assert_eq!(take(&mut old, Waker::noop()), [(1, 1)]);
    pubsub.broadcast(&[latest(&topic(0), Role::Snapshot, stamp(2, 0)), latest(&topic(0), Role::Update, stamp(2, 3))]);
    assert_eq!(take(&mut new, Waker::noop()), []);
    assert_eq!(take(&mut old, Waker::noop()), [(0, 1)]);
    pubsub.broadcast(&[latest(&topic(0), Role::Update, stamp(2, 4))]);
    assert_eq!(take(&mut new, Waker::noop()), [(4, 1)]);
    assert_eq!(take(&mut old, Waker::noop()).iter().map(|&(seq, _)| seq).collect::<Vec<_>>(), [4]);
}

#[test]
fn closing_the_hub_ends_current_and_future_readers() {
    let pubsub = lone();
    let hub = ReaderHub::new(&pubsub, 2);
    let (count, mut queue) = (Arc::new(Count::default()), hub.queue(8, None));
    follow(&mut queue, 0, stamp(1, 0));
    take(&mut queue, &Waker::from(Arc::clone(&count)));
    hub.close();
    assert_eq!(count.get(), 1);
    for mut queue in [queue, hub.queue(8, None)] {
        let ended = queue.take(Waker::noop(), Instant::now(), &mut Vec::new());
        assert_eq!(ended, Err(ReaderEnd::Closed));
    }
}

/// An operation on the hub.
#[derive(Debug, Clone)]
enum Event {
    Publish { topic: usize },
    Subscribe { topics: Vec<usize> },
    Take { reader: usize },
    Leave { reader: usize },
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0_usize..4).prop_map(|topic| Event::Publish { topic }),
        1 => proptest::collection::btree_set(0_usize..4, 1..4).prop_map(|topics| Event::Subscribe { topics: topics.into_iter().collect() }),
        3 => (0_usize..6).prop_map(|reader| Event::Take { reader }),
        1 => (0_usize..6).prop_map(|reader| Event::Leave { reader }),
    ]
}

/// A reader, with the `seq` that it has reached in each of its topics.
struct Reader {
    queue: ReaderQueue,
    reached: Vec<(Topic, u64)>,
}

impl Reader {
    /// Each message advances `seq` by its `n`, and the last one is the newest.
    fn check(&mut self, newest: &[u64; 4]) {
        let mut taken = Vec::new();
        self.queue.take(Waker::noop(), Instant::now(), &mut taken).unwrap();
        for delivery in taken {
            let (_, reached) = self
                .reached
                .iter_mut()
                .find(|(topic, _)| *topic == delivery.message.topic)
                .expect("a subscribed topic");
            *reached += delivery.n;
            assert_eq!(*reached, delivery.message.stamp.unwrap().seq);
        }
        for (name, reached) in &self.reached {
            let number: usize = name[1..].parse().unwrap();
            assert_eq!(*reached, newest[number]);
        }
    }
}

proptest! {
    /// In any order of operations, no reader misses an update without counting it.
    #[test]
    fn n_sums_to_seq_for_every_reader(events in proptest::collection::vec(event(), 0..200)) {
        let pubsub = lone();
        let hub = ReaderHub::new(&pubsub, 2);
        let mut newest = [0; 4];
        let mut readers: Vec<Reader> = Vec::new();
        for event in events {
            match event {
                Event::Publish { topic: number } => {
                    newest[number] += 1;
                    pubsub.broadcast(&[latest(&topic(number), Role::Update, stamp(1, newest[number]))]);
                }
                Event::Subscribe { topics } if readers.len() < 6 => {
                    let mut queue = hub.queue(8, None);
                    let floors: Vec<_> = topics.iter().map(|&number| (topic(number), newest[number])).collect();
                    topics.iter().for_each(|&number| follow(&mut queue, number, stamp(1, newest[number])));
                    readers.push(Reader { queue, reached: floors });
                }
                Event::Take { reader } => readers.iter_mut().skip(reader).take(1).for_each(|reader| reader.check(&newest)),
                Event::Leave { reader } if reader < readers.len() => drop(readers.swap_remove(reader)),
                Event::Subscribe { .. } | Event::Leave { .. } => {}
            }
        }
        readers.iter_mut().for_each(|reader| reader.check(&newest));
    }
}

/// The number of updates per topic.
const UPDATES: u64 = 3_000;

/// Readers subscribe and leave while others publish. Every reader that stays must be woken for the last update of each topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_wakeup_is_lost_while_readers_subscribe_and_leave() {
    let pubsub = lone();
    let hub = ReaderHub::new(&pubsub, 2);
    let done = Arc::new(AtomicBool::new(false));
    let (mut finite, mut passing) = (JoinSet::new(), JoinSet::new());
    for index in 0..16 {
        let mut queue = hub.queue(8, None);
        let topics = [index % 4, (index + 1) % 4];
        topics.iter().for_each(|&number| follow(&mut queue, number, stamp(1, 0)));
        finite.spawn(read_all(queue, topics));
    }
    for index in 0..4 {
        let (hub, done) = (hub.clone(), Arc::clone(&done));
        passing.spawn_blocking(move || {
            while !done.load(Ordering::Relaxed) {
                let mut queue = hub.queue(8, None);
                for number in [index, (index + 2) % 4, 4] {
                    queue.subscribe(&topic(number)).unwrap().start(None);
                }
                take(&mut queue, Waker::noop());
            }
        });
    }
    for number in 0..4 {
        let pubsub = pubsub.clone();
        finite.spawn_blocking(move || {
            for seq in 1..=UPDATES {
                pubsub.broadcast(&[latest(&topic(number), Role::Update, stamp(1, seq))]);
            }
        });
    }
    finite.join_all().await;
    done.store(true, Ordering::Relaxed);
    passing.join_all().await;
}

/// Reads until the last update of each topic has arrived.
async fn read_all(queue: ReaderQueue, topics: [usize; 2]) {
    let mut reached = [0; 4];
    while topics.iter().any(|&number| reached[number] < UPDATES) {
        let taken = tokio::time::timeout(Duration::from_secs(60), queue.next()).await.expect("a wake-up");
        for delivery in taken.unwrap() {
            let number: usize = delivery.message.topic[1..].parse().unwrap();
            reached[number] += delivery.n;
            assert_eq!(reached[number], delivery.message.stamp.unwrap().seq);
        }
    }
}

#[test]
fn reader_does_not_get_its_own_messages() {
    let pubsub = lone();
    let hub = ReaderHub::new(&pubsub, 1);
    let [mut own, mut other] = [(); 2].map(|()| hub.queue(8, None));
    own.set_origin(OriginId(7));
    for queue in [&mut own, &mut other] {
        queue.subscribe(&topic(0)).unwrap().start(None);
    }
    for origin in [7, 8] {
        let message =
            Broadcast::lossless(topic(0), "edit".into(), Payload::Json(Bytes::new()), std::time::Instant::now());
        pubsub.dispatch(&[Arc::new(message.except(OriginId(origin)))]);
    }
    let count = |queue: &mut ReaderQueue| {
        let mut taken = Vec::new();
        queue.take(Waker::noop(), Instant::now(), &mut taken).unwrap();
        taken.len()
    };
    assert_eq!((count(&mut own), count(&mut other)), (1, 2));
}

#[tokio::test]
async fn status_of_an_earlier_epoch_does_not_follow_a_join() {
    for (joined_epoch, expected) in [(1, vec![(0, 1)]), (2, vec![])] {
        let pubsub = lone();
        let mut queue = ReaderQueue::new(&pubsub, 4, None);
        let subscription = queue.subscribe(&topic(0)).unwrap();
        pubsub.dispatch(&[latest(&topic(0), Role::Status, stamp(1, 0))]);
        subscription.start(Some(stamp(joined_epoch, 0)));
        assert_eq!(take(&mut queue, Waker::noop()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn stale_does_not_wait_behind_a_throttled_update() {
    let pubsub = lone();
    let mut queue = ReaderQueue::new(&pubsub, 8, Some(Duration::from_secs(30)));
    queue.subscribe(&topic(0)).unwrap().start(Some(stamp(1, 0)));
    let start = Instant::now();
    let mut reader = JoinSet::new();
    reader.spawn(async move {
        let mut seen = Vec::new();
        while seen.len() < 4 {
            let deliveries = queue.next().await.unwrap();
            seen.extend(deliveries.iter().map(|it| format!("{} at {}", it.message.event, start.elapsed().as_secs())));
        }
        seen
    });
    let payload = Payload::Json(Bytes::from_static(br#"{"state":"stale"}"#));
    let stale = Broadcast::latest(topic(0), "stale".into(), payload, Role::Status, stamp(1, 2), start.into_std());
    let update = |seq| latest(&topic(0), Role::Update, stamp(1, seq));
    for message in [update(1), update(2), Arc::new(stale)] {
        pubsub.broadcast(&[message]);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let seen = tokio::time::timeout(Duration::from_secs(60), reader.join_next()).await;
    assert_eq!(seen.unwrap().unwrap().unwrap(), ["update at 0", "stale at 2", "update at 30", "stale at 30"]);
}
