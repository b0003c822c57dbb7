//! Publish/subscribe with readers, on a single node and between nodes.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod announcements;
mod relays;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tickwire_pubsub::{
    Broadcast, Epoch, Inbound, Lane, LoneNode, MemberState, NodeId, Part, Payload, ProtocolViolation, PubSub,
    ReaderQueue, Role, Stamp, Topic, View, testing::Network,
};

fn topic(text: &str) -> Topic {
    Topic::new(text).unwrap()
}

fn lone() -> PubSub {
    PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))))
}

fn stamp(clock: u64, seq: u64) -> Stamp {
    Stamp { epoch: Epoch { clock, incarnation: 1, node: 1 }, seq }
}

fn latest(role: Role, clock: u64, seq: u64) -> Arc<Broadcast> {
    let payload = Payload::Json(Bytes::from(format!("{{\"seq\":{seq}}}")));
    Arc::new(Broadcast::latest(
        topic("t"),
        "update".into(),
        payload,
        role,
        stamp(clock, seq),
        std::time::Instant::now(),
    ))
}

async fn seqs(queue: &ReaderQueue) -> Vec<(u64, u64)> {
    let deliveries = queue.next().await.unwrap();
    deliveries.iter().map(|delivery| (delivery.message.stamp.unwrap().seq, delivery.n)).collect()
}

#[tokio::test(start_paused = true)]
async fn slow_reader_gets_the_newest_update_with_an_exact_n() {
    let pubsub = lone();
    let mut queue = ReaderQueue::new(&pubsub, 8, None);
    let subscription = queue.subscribe(&topic("t")).unwrap();
    pubsub.broadcast(&[latest(Role::Update, 1, 6), latest(Role::Update, 1, 7)]);
    subscription.start(Some(stamp(1, 6)));
    pubsub.broadcast(&[latest(Role::Update, 1, 8)]);
    assert_eq!(seqs(&queue).await, [(8, 2)], "7 and 8; the snapshot had 6");
    pubsub.broadcast(&[latest(Role::Update, 1, 9)]);
    assert_eq!(seqs(&queue).await, [(9, 1)]);
}

#[tokio::test(start_paused = true)]
async fn updates_of_the_old_epoch_are_dropped_after_the_new_snapshot() {
    let pubsub = lone();
    let mut queue = ReaderQueue::new(&pubsub, 8, None);
    queue.subscribe(&topic("t")).unwrap().start(Some(stamp(1, 1)));
    pubsub.broadcast(&[latest(Role::Update, 1, 2), latest(Role::Snapshot, 2, 0), latest(Role::Update, 1, 3)]);
    assert_eq!(seqs(&queue).await, [(0, 1)]);
    pubsub.broadcast(&[latest(Role::Update, 2, 1), latest(Role::Update, 2, 2)]);
    assert_eq!(seqs(&queue).await, [(2, 2)]);
}

/// The snapshot may be ahead of the stream. A status from before the snapshot's update is stale.
#[tokio::test(start_paused = true)]
async fn status_from_before_the_snapshot_is_dropped() {
    for (status, expected) in [(4, vec![(6, 1)]), (5, vec![(6, 1), (5, 1)])] {
        let pubsub = lone();
        let mut queue = ReaderQueue::new(&pubsub, 8, None);
        let subscription = queue.subscribe(&topic("t")).unwrap();
        pubsub.broadcast(&[latest(Role::Status, 1, status)]);
        subscription.start(Some(stamp(1, 5)));
        pubsub.broadcast(&[latest(Role::Update, 1, 6)]);
        assert_eq!(seqs(&queue).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn rate_limited_reader_ends_on_the_latest_update() {
    let pubsub = lone();
    let mut queue = ReaderQueue::new(&pubsub, 8, Some(Duration::from_millis(250)));
    queue.subscribe(&topic("t")).unwrap().start(Some(stamp(1, 0)));
    pubsub.broadcast(&[latest(Role::Update, 1, 1)]);
    assert_eq!(seqs(&queue).await, [(1, 1)]);
    let before = tokio::time::Instant::now();
    for seq in 2..=5 {
        pubsub.broadcast(&[latest(Role::Update, 1, seq)]);
    }
    assert_eq!(seqs(&queue).await, [(5, 4)]);
    assert!(before.elapsed() >= Duration::from_millis(250));
}

#[tokio::test(start_paused = true)]
async fn reader_ends_when_its_lossless_queue_overflows() {
    let pubsub = lone();
    let mut queue = ReaderQueue::new(&pubsub, 2, None);
    queue.subscribe(&topic("t")).unwrap().start(None);
    let message =
        || Arc::new(Broadcast::lossless(topic("t"), "shout".into(), Payload::empty(), std::time::Instant::now()));
    pubsub.broadcast(&[message(), message(), message()]);
    assert!(queue.next().await.is_err());
}

struct Node(PubSub);

impl Inbound for Node {
    fn linked(&self, peer: &NodeId) {
        self.0.peer_up(peer);
    }

    fn unlinked(&self, peer: &NodeId) {
        self.0.peer_down(peer);
    }

    fn messages(&self, from: &NodeId, lane: Lane, _: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        self.0.receive_messages(from, lane, batch);
        Ok(())
    }

    fn request(&self, _: &NodeId, _: Lane, _: Part, bytes: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(std::future::ready(bytes))
    }

    fn view_changed(&self, _: &Arc<View>) {}
}

#[tokio::test]
async fn updates_go_only_to_interested_nodes_and_are_not_echoed() {
    let network = Network::new();
    let [a, b] = ["a", "b"].map(|name| {
        let id = NodeId::new(name, 1);
        let pubsub = PubSub::new(network.endpoint(&id));
        network.add_node(&id, Arc::new(Node(pubsub.clone())), MemberState::Ready);
        pubsub
    });
    let mut here = ReaderQueue::new(&a, 8, None);
    here.subscribe(&topic("t")).unwrap().start(None);
    let mut there = ReaderQueue::new(&b, 8, None);
    there.subscribe(&topic("t")).unwrap().start(None);
    // Interest uses another lane than broadcasts, so publish until it has arrived.
    let mut seq = 0;
    let mut seen = loop {
        seq += 1;
        a.broadcast(&[latest(Role::Update, 1, seq)]);
        match tokio::time::timeout(Duration::from_millis(20), seqs(&there)).await {
            Ok(seen) => break seen,
            Err(_) => assert!(seq < 500, "interest never arrived"),
        }
    };
    // Updates that were published after the received one may still be on their way.
    while seen.last().is_none_or(|&(last, _)| last < seq) {
        seen = tokio::time::timeout(Duration::from_secs(10), seqs(&there)).await.unwrap();
    }
    assert_eq!(seqs(&here).await, [(seq, seq)], "the local reader got each update once");
    network.cut(&NodeId::new("a", 1), &NodeId::new("b", 1));
    a.broadcast(&[latest(Role::Update, 1, seq + 1)]);
    assert_eq!(seqs(&here).await, [(seq + 1, 1)]);
    let silence = tokio::time::timeout(Duration::from_millis(50), there.next()).await;
    assert!(silence.is_err(), "the interest of a peer is removed with its link");
}
