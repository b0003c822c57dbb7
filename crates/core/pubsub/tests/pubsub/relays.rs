//! Messages that other nodes pass on for their publisher.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tickwire_pubsub::{
    Broadcast, Class, MemberState, NodeId, Payload, PubSub, ReaderQueue, Role,
    testing::{Conditions, Network},
};

use super::{Node, latest, stamp, topic};

/// A publisher and seven nodes with one reader each. The publisher uses relays.
struct Cluster {
    network: Arc<Network>,
    publisher: PubSub,
    nodes: Vec<NodeId>,
    pubsubs: Vec<PubSub>,
    queues: Vec<ReaderQueue>,
}

impl Cluster {
    async fn start(conditions: Conditions, can_relay: fn(&NodeId) -> bool) -> Self {
        let network = Network::with_conditions(conditions);
        network.set_relays(can_relay);
        let add = |name: &str| {
            let node = NodeId::new(name, 1);
            let pubsub = PubSub::new(network.endpoint(&node));
            network.add_node(&node, Arc::new(Node(pubsub.clone())), MemberState::Ready);
            (node, pubsub)
        };
        let (_, publisher) = add("publisher");
        publisher.set_relayed_from(2);
        let (mut nodes, mut pubsubs, mut queues) = (Vec::new(), Vec::new(), Vec::new());
        for name in ["a", "b", "c", "d", "e", "f", "g"] {
            let (node, pubsub) = add(name);
            let mut queue = ReaderQueue::new(&pubsub, 1_000, None);
            queue.subscribe(&topic("t")).unwrap().start(Some(stamp(1, 0)));
            pubsub.begin_stream(&topic("t"), stamp(1, 0));
            nodes.push(node);
            pubsubs.push(pubsub);
            queues.push(queue);
        }
        // Until all interest has arrived.
        tokio::time::sleep(Duration::from_millis(100)).await;
        Self { network, publisher, nodes, pubsubs, queues }
    }

    fn shout(&self, number: usize) {
        let payload = Payload::Json(number.to_string().into());
        let message = Broadcast::lossless(topic("t"), "shout".into(), payload, std::time::Instant::now());
        self.publisher.broadcast(&[Arc::new(message)]);
    }

    /// The numbers that the reader of a node has received since the last call.
    async fn heard(&self, node: usize) -> Vec<usize> {
        let mut numbers = Vec::new();
        while let Ok(deliveries) = tokio::time::timeout(Duration::from_millis(100), self.queues[node].next()).await {
            let shouts = deliveries.unwrap().into_iter().map(|delivery| delivery.message);
            let shouts = shouts.filter(|message| message.class == Class::Lossless);
            numbers.extend(
                shouts.map(|message| String::from_utf8_lossy(message.payload.bytes()).parse::<usize>().unwrap()),
            );
        }
        numbers
    }

    /// Publishes an update, and returns the nodes that other nodes pass it on to, and those that do so.
    async fn followers_and_relays(&self) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        self.publisher.broadcast(&[latest(Role::Update, 1, 1)]);
        assert_eq!(self.publisher.take_unconfirmed(), []);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut unconfirmed = self.publisher.take_unconfirmed();
        assert_eq!(self.publisher.take_unconfirmed(), [], "each message is reported once");
        let (reported, followers) = unconfirmed.pop().unwrap();
        assert_eq!((reported, unconfirmed.len()), (topic("t"), 0));
        let followers: BTreeSet<_> = followers.into_iter().collect();
        let relays = self.nodes.iter().filter(|node| !followers.contains(*node)).cloned().collect();
        (followers, relays)
    }
}

#[tokio::test(start_paused = true)]
async fn every_node_gets_each_message_once_and_in_order() {
    let slow = Conditions { delay: Duration::ZERO..Duration::from_millis(5), ..Conditions::INSTANT };
    let cluster = Cluster::start(slow, |_| true).await;
    for number in 0..100 {
        cluster.shout(number);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for node in 0..cluster.nodes.len() {
        assert_eq!(cluster.heard(node).await, (0..100).collect::<Vec<_>>(), "{}", cluster.nodes[node]);
    }
    let (followers, relays) = cluster.followers_and_relays().await;
    assert!(!followers.is_empty() && relays.len() < 5, "{relays:?} pass messages on to {followers:?}");
}

/// A node that starts or drains passes nothing on.
#[tokio::test(start_paused = true)]
async fn nodes_that_cannot_relay_get_messages_from_the_publisher() {
    let cluster = Cluster::start(Conditions::INSTANT, |node| !["a", "b"].contains(&&*node.name)).await;
    for unready in &cluster.nodes[..2] {
        cluster.nodes.iter().filter(|node| *node != unready).for_each(|node| cluster.network.cut(unready, node));
    }
    (0..10).for_each(|number| cluster.shout(number));
    for node in 0..cluster.nodes.len() {
        assert_eq!(cluster.heard(node).await, (0..10).collect::<Vec<_>>(), "{}", cluster.nodes[node]);
    }
}

#[tokio::test(start_paused = true)]
async fn followers_of_a_lost_relay_are_reported_at_once() {
    let cluster = Cluster::start(Conditions::INSTANT, |_| true).await;
    let (followers, relays) = cluster.followers_and_relays().await;
    let is_relay = |node: &NodeId| {
        cluster.publisher.broadcast(&[latest(Role::Update, 1, 2)]);
        cluster.network.crash(node);
        !cluster.publisher.take_unconfirmed().is_empty()
    };
    assert!(!is_relay(followers.first().unwrap()), "only relays can lose messages for others");
    assert!(relays.iter().any(is_relay));
}

/// Otherwise a follower would miss every message for as long as this one link is broken.
#[tokio::test(start_paused = true)]
async fn follower_without_link_to_its_relay_gets_messages_on_another_way() {
    let cluster = Cluster::start(Conditions::INSTANT, |_| true).await;
    let (followers, relays) = cluster.followers_and_relays().await;
    let lonely = followers.first().unwrap();
    relays.iter().for_each(|relay| cluster.network.cut(lonely, relay));
    let node = cluster.nodes.iter().position(|node| node == lonely).unwrap();
    let _ = cluster.heard(node).await;
    cluster.publisher.broadcast(&[latest(Role::Status, 1, 1)]);
    assert_eq!(super::seqs(&cluster.queues[node]).await, [(1, 1)], "a status never needs a relay");
    // Each relay reports its broken link once.
    for number in 0..10 {
        cluster.shout(number);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let heard = cluster.heard(node).await;
    assert!(heard.len() >= 10 - relays.len() && heard.ends_with(&[7, 8, 9]), "{heard:?}");
}

#[tokio::test(start_paused = true)]
async fn full_lanes_merge_updates_and_lose_none() {
    let cluster = Cluster::start(Conditions { lane_capacity: 4, ..Conditions::INSTANT }, |_| true).await;
    for seq in 1..=30 {
        cluster.publisher.broadcast(&[latest(Role::Update, 1, seq)]);
    }
    for queue in &cluster.queues {
        let mut received = (0, 0);
        while received.0 < 30 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            cluster.pubsubs.iter().chain([&cluster.publisher]).for_each(PubSub::flush_backlog);
            for (seq, n) in super::seqs(queue).await {
                received = (seq, received.1 + n);
            }
        }
        assert_eq!(received, (30, 30));
    }
}
