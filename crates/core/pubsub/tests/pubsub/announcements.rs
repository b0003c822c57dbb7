//! What nodes know about the topics that others follow.

use std::{sync::Arc, time::Duration};

use tickwire_pubsub::{MemberState, NodeId, PubSub, ReaderQueue, Topic, testing::Network};
use tokio::task::JoinSet;

use super::{Node, topic};

/// Whether a topic has an owner.
fn has_owner(topic: &Topic) -> bool {
    topic.starts_with("ticker:")
}

/// Time for changes to be gathered and sent.
async fn pause() {
    tokio::time::sleep(Duration::from_millis(50)).await;
}

/// Node `a` follows topics; `b` owns those with an owner, and `c` does not.
struct Cluster {
    follower: PubSub,
    others: [PubSub; 2],
    _network: Arc<Network>,
    _tasks: JoinSet<()>,
}

impl Cluster {
    async fn start() -> Self {
        let network = Network::new();
        let mut tasks = JoinSet::new();
        let [follower, others @ ..] = ["a", "b", "c"].map(|name| {
            let id = NodeId::new(name, 1);
            let pubsub = PubSub::new(network.endpoint(&id));
            network.add_node(&id, Arc::new(Node(pubsub.clone())), MemberState::Ready);
            let runs = pubsub.clone();
            tasks.spawn(async move {
                runs.run_announcements(has_owner, |_| vec![NodeId::new("b", 1)]).await;
            });
            pubsub
        });
        pause().await;
        Self { follower, others, _network: network, _tasks: tasks }
    }

    /// Which of the other nodes know that the follower follows a topic.
    fn know(&self, topic: &Topic) -> [bool; 2] {
        self.others.each_ref().map(|other| other.wants(topic))
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_learns_who_follows_a_symbol() {
    let cluster = Cluster::start().await;
    let symbol = topic("ticker:A");
    let mut queue = ReaderQueue::new(&cluster.follower, 8, None);
    queue.subscribe(&symbol).unwrap().start(None);
    pause().await;
    assert_eq!(cluster.know(&symbol), [true, false]);
    let followers = cluster.others[0].take_new_followers();
    assert_eq!(followers, [(NodeId::new("a", 1), [symbol.clone()].into())].into());
    cluster.follower.tell_publisher(&NodeId::new("c", 1), &symbol);
    pause().await;
    assert_eq!(cluster.know(&symbol), [true; 2], "the follower was told that this node is the owner");
    cluster.follower.publisher_changed(&symbol);
    pause().await;
    assert_eq!(cluster.know(&symbol), [true, false]);
    drop(queue);
    pause().await;
    assert_eq!(cluster.know(&symbol), [false; 2]);
}

/// A client that has joined a room must get the messages that are published after the reply.
#[tokio::test(start_paused = true)]
async fn all_nodes_learn_at_once_who_follows_a_room() {
    let cluster = Cluster::start().await;
    let room = topic("room:1");
    let mut queue = ReaderQueue::new(&cluster.follower, 8, None);
    queue.subscribe(&room).unwrap().start(None);
    tokio::time::sleep(Duration::from_micros(1)).await;
    assert_eq!(cluster.know(&room), [true; 2]);
    // A client that leaves and returns changes nothing for other nodes.
    drop(queue);
    let mut queue = ReaderQueue::new(&cluster.follower, 8, None);
    queue.subscribe(&room).unwrap().start(None);
    pause().await;
    assert_eq!(cluster.know(&room), [true; 2]);
    assert_eq!(cluster.others[0].take_new_followers(), [].into(), "a room has no owner that could confirm anything");
    drop(queue);
    pause().await;
    assert_eq!(cluster.know(&room), [false; 2]);
}
