//! Presence on several nodes, over an in-process network in virtual time.
#![expect(clippy::disallowed_methods, reason = "tasks end with the runtime of their test")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tickwire_presence::{Presence, PresenceConfig, PresenceGuard};
use tickwire_pubsub::{
    Broadcast, Inbound, Lane, MemberState, NodeId, Part, ProtocolViolation, PubSub, Sink, Subscription, Topic, View,
    testing::{Conditions, Network},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const LOBBY: &str = "lobby";

fn topic(name: &str) -> Topic {
    Topic::new(name).unwrap()
}

struct Node {
    id: NodeId,
    pubsub: PubSub,
    presence: Presence,
    cancel: CancellationToken,
}

impl Inbound for Node {
    fn linked(&self, peer: &NodeId) {
        self.pubsub.peer_up(peer);
        self.presence.linked(peer);
    }

    fn unlinked(&self, peer: &NodeId) {
        self.pubsub.peer_down(peer);
        self.presence.unlinked(peer);
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        match part {
            Part::Presence => self.presence.receive(from, batch).map_err(|error| ProtocolViolation(error.to_string())),
            _ => {
                self.pubsub.receive_messages(from, lane, batch);
                Ok(())
            }
        }
    }

    fn request(&self, _: &NodeId, _: Lane, _: Part, _: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(std::future::ready(Bytes::new()))
    }

    fn view_changed(&self, _: &Arc<View>) {
        self.presence.view_changed();
    }
}

impl Node {
    fn start(network: &Arc<Network>, name: &str, incarnation: u64, config: PresenceConfig) -> Arc<Self> {
        let id = NodeId::new(name, incarnation);
        let endpoint = network.endpoint(&id);
        let pubsub = PubSub::new(endpoint.clone());
        let presence = Presence::new(endpoint.clone(), endpoint, pubsub.clone(), config);
        let cancel = CancellationToken::new();
        drop(tokio::runtime::Handle::current().spawn(presence.clone().run(cancel.clone())));
        let node = Arc::new(Self { id: id.clone(), pubsub, presence, cancel });
        network.add_node(&id, node.clone(), MemberState::Ready);
        node
    }

    fn track(&self, key: &str) -> PresenceGuard {
        self.presence.track(&topic(LOBBY), key, &json!({"on": self.id.to_string()})).unwrap()
    }

    /// The known keys, with the node of each entry.
    fn keys(&self) -> Vec<String> {
        let roster = self.presence.roster(&topic(LOBBY));
        let shown = roster.iter().map(|entry| {
            let meta: Value = serde_json::from_str(&entry.meta).unwrap();
            format!("{}@{}", entry.key, meta["on"].as_str().unwrap())
        });
        let mut shown: Vec<_> = shown.collect();
        shown.sort();
        shown
    }
}

fn three(network: &Arc<Network>, config: &PresenceConfig) -> [Arc<Node>; 3] {
    ["a", "b", "c"].map(|name| Node::start(network, name, 1, config.clone()))
}

/// The messages that a subscriber receives.
#[derive(Debug, Default)]
struct Client(Mutex<Vec<(String, Value)>>);

impl Sink for Client {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        let read = |message: &Arc<Broadcast>| {
            (message.event.to_string(), serde_json::from_slice(message.payload.bytes()).unwrap())
        };
        self.0.lock().extend(batch.iter().map(read));
    }
}

impl Client {
    fn join(node: &Node, name: &str) -> (Arc<Self>, Subscription) {
        let client = Arc::new(Self::default());
        let sink = node.pubsub.attach(client.clone());
        (client, node.pubsub.subscribe(&topic(name), sink))
    }

    fn received(&self) -> Vec<(String, Value)> {
        std::mem::take(&mut *self.0.lock())
    }
}

#[tokio::test(start_paused = true)]
async fn joins_updates_and_leaves_reach_every_node_within_50_ms() {
    let network = Network::new();
    let [a, b, c] = three(&network, &PresenceConfig::default());
    let (client, _subscription) = Client::join(&b, LOBBY);
    let mut anna = a.track("anna");
    let (bob, again) = (b.track("bob"), c.track("anna"));
    sleep(Duration::from_millis(50)).await;
    for node in [&a, &b, &c] {
        assert_eq!(node.keys(), ["anna@a", "anna@c", "bob@b"]);
        assert_eq!(node.presence.count(&topic(LOBBY)).keys, 2);
    }
    let refs: Vec<_> = [&a, &b, &c].map(|node| node.presence.roster(&topic(LOBBY)).to_state()).into();
    assert!(refs.windows(2).all(|pair| pair[0] == pair[1]), "an entry has the same phx_ref on all nodes");
    client.received();

    let before = anna.entry().reference().to_string();
    anna.update(&json!({"on": "a", "away": true})).unwrap();
    let after = anna.entry().reference().to_string();
    sleep(Duration::from_millis(50)).await;
    let received = client.received();
    let joined = json!({"anna": {"metas": [{"on": "a", "away": true, "phx_ref": after, "phx_ref_prev": before}]}});
    let left = json!({"anna": {"metas": [{"on": "a", "phx_ref": before}]}});
    assert_eq!(received, [("presence_diff".to_owned(), json!({"joins": joined, "leaves": left}))]);

    drop((anna, again));
    sleep(Duration::from_millis(50)).await;
    assert_eq!(c.keys(), ["bob@b"]);
    drop(bob);
    sleep(Duration::from_millis(50)).await;
    assert!([&a, &b, &c].iter().all(|node| node.keys().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn entries_of_dead_nodes_are_removed_and_return_after_a_split() {
    let network = Network::new();
    let [a, b, c] = three(&network, &PresenceConfig::default());
    let guards = [a.track("anna"), b.track("bob"), c.track("carl")];
    sleep(Duration::from_millis(50)).await;
    // A link that breaks for a moment changes nothing.
    network.cut(&a.id, &b.id);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(a.keys().len(), 3);
    network.link(&a.id, &b.id);
    // The other nodes declare c dead.
    for other in [&a, &b] {
        network.cut(&other.id, &c.id);
        network.declare_dead(&other.id, &c.id);
    }
    sleep(Duration::from_millis(50)).await;
    assert_eq!((a.keys(), c.keys().len()), (vec!["anna@a".to_owned(), "bob@b".to_owned()], 3));
    // An entry is added on c while it is separated.
    let dora = c.track("dora");
    for other in [&a, &b] {
        network.link(&other.id, &c.id);
    }
    sleep(Duration::from_millis(100)).await;
    assert_eq!(a.keys(), ["anna@a", "bob@b", "carl@c", "dora@c"]);
    // c crashes and restarts with other clients.
    network.crash(&c.id);
    c.cancel.cancel();
    for other in [&a, &b] {
        network.declare_dead(&other.id, &c.id);
    }
    let c2 = Node::start(&network, "c", 2, PresenceConfig::default());
    let eve = c2.track("eve");
    sleep(Duration::from_millis(100)).await;
    for node in [&a, &b, &c2] {
        assert_eq!(node.keys(), ["anna@a", "bob@b", "eve@c"]);
    }
    drop((guards, dora, eve));
}

/// Without a link, a node would not notice that an entry has ended, even if other nodes report that its owner is alive.
#[tokio::test(start_paused = true)]
async fn entries_of_a_node_without_a_link_expire_after_5_s() {
    let network = Network::new();
    let [a, b, c] = three(&network, &PresenceConfig::default());
    let _guard = b.track("bob");
    sleep(Duration::from_millis(50)).await;
    network.cut(&a.id, &b.id);
    sleep(Duration::from_secs(4)).await;
    assert_eq!(a.keys(), ["bob@b"]);
    sleep(Duration::from_secs(2)).await;
    assert_eq!((a.keys().len(), c.keys().len()), (0, 1));
    network.link(&a.id, &b.id);
    sleep(Duration::from_millis(50)).await;
    assert_eq!(a.keys(), ["bob@b"]);
}

#[tokio::test(start_paused = true)]
async fn goodbye_grace_hides_the_leave_of_clients_that_reconnect() {
    let network = Network::new();
    let config = PresenceConfig { goodbye_grace: Duration::from_secs(5), ..PresenceConfig::default() };
    let [a, b, c] = three(&network, &config);
    let (anna, bob) = (c.track("anna"), c.track("bob"));
    sleep(Duration::from_millis(50)).await;
    let (client, _subscription) = Client::join(&a, LOBBY);
    network.set_state(&c.id, MemberState::Draining);
    c.presence.say_goodbye();
    drop((anna, bob));
    sleep(Duration::from_millis(50)).await;
    network.crash(&c.id);
    c.cancel.cancel();
    for other in [&a, &b] {
        network.declare_dead(&other.id, &c.id);
    }
    sleep(Duration::from_secs(1)).await;
    let _again = b.track("anna");
    sleep(Duration::from_secs(3)).await;
    assert_eq!(a.keys(), ["anna@b", "anna@c", "bob@c"]);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(a.keys(), ["anna@b"]);
    let diffs: Vec<_> = client.received().into_iter().map(|(_, diff)| diff).collect();
    assert_eq!(diffs.len(), 2, "{diffs:?}");
    assert!(diffs[0]["joins"]["anna"].is_object() && diffs[0]["leaves"] == json!({}), "{diffs:?}");
}

#[tokio::test(start_paused = true)]
async fn topic_is_occupied_once_and_vacated_after_the_delay() {
    let network = Network::new();
    let [a, b, _c] = three(&network, &PresenceConfig::default());
    let (client, _subscription) = Client::join(&a, "occupancy:*");
    let anna = b.track("anna");
    sleep(Duration::from_millis(50)).await;
    drop(anna);
    sleep(Duration::from_secs(2)).await;
    let anna = a.track("anna");
    sleep(Duration::from_secs(5)).await;
    assert_eq!(client.received(), [("occupied".to_owned(), json!({"topic": LOBBY}))]);
    drop(anna);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(client.received(), []);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(client.received(), [("vacated".to_owned(), json!({"topic": LOBBY}))]);
}

/// Many changes are sent in parts, because lanes and sockets have limited queues.
#[tokio::test(start_paused = true)]
async fn many_joins_get_through_small_queues() {
    let delay = Duration::from_micros(100)..Duration::from_millis(3);
    let network = Network::with_conditions(Conditions { seed: 1, delay, lane_capacity: 4, duplicated_percent: 20 });
    let [a, b, c] = three(&network, &PresenceConfig::default());
    let (client, _subscription) = Client::join(&b, LOBBY);
    let guards: Vec<_> = (0..20_000).map(|user| a.track(&format!("user:{user}"))).collect();
    sleep(Duration::from_secs(10)).await;
    assert_eq!([&a, &b, &c].map(|node| node.presence.count(&topic(LOBBY)).keys), [20_000; 3]);
    let joins: Vec<_> = client.received().iter().map(|(_, diff)| diff["joins"].as_object().unwrap().len()).collect();
    assert_eq!(joins.iter().sum::<usize>(), 20_000);
    assert!(joins.iter().all(|joins| *joins <= 500), "{joins:?}");
    drop(guards);
    sleep(Duration::from_secs(10)).await;
    assert_eq!([&a, &b, &c].map(|node| node.presence.count(&topic(LOBBY)).entries), [0; 3]);
}

/// A client may join a new node after it has seen the others on another node.
#[tokio::test(start_paused = true)]
async fn new_node_settles_when_it_has_all_entries() {
    let delay = Duration::from_micros(100)..Duration::from_millis(3);
    let network = Network::with_conditions(Conditions { seed: 1, delay, lane_capacity: 4, duplicated_percent: 20 });
    let [a, b] = ["a", "b"].map(|name| Node::start(&network, name, 1, PresenceConfig::default()));
    let _crowd: Vec<_> = (0..5_000).map(|user| [&a, &b][user % 2].track(&format!("user:{user}"))).collect();
    sleep(Duration::from_secs(5)).await;
    let c = Node::start(&network, "c", 1, PresenceConfig::default());
    c.presence.settled().await;
    assert_eq!(c.presence.count(&topic(LOBBY)).keys, 5_000);
}

#[tokio::test(start_paused = true)]
async fn invalid_entries_are_rejected_with_a_reason() {
    let network = Network::new();
    let node = Node::start(&network, "a", 1, PresenceConfig::default());
    let refused = |key: &str, meta: Value| node.presence.track(&topic(LOBBY), key, &meta).unwrap_err().to_string();
    assert!(refused("a", json!([1])).contains("must be a JSON object"));
    assert!(refused(&"k".repeat(2_000), json!({})).contains("2000 bytes"));
    assert!(refused("a", json!({"x": "y".repeat(20_000)})).contains("the maximum is 16384"));
    assert_eq!(node.presence.count(&topic(LOBBY)).entries, 0);
    // A malformed message is an error and changes nothing.
    assert!(node.presence.receive(&NodeId::new("b", 1), &[Bytes::from_static(b"\xff")]).is_err());
}

/// Every node stores all entries of the cluster. This holds for one common topic, and for one topic per user.
#[test]
fn entry_takes_less_than_400_bytes() {
    const USERS: i64 = 100_000;
    for topics in [1, USERS] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let mut node = None;
        runtime.block_on(async { node = Some(Node::start(&Network::new(), "a", 1, PresenceConfig::default())) });
        let (node, mut guards) = (node.unwrap(), Vec::new());
        let meta = json!({"device": "web", "online_at": 1_767_225_600});
        let track =
            |user| node.presence.track(&topic(&format!("room:{}", user % topics)), &format!("user:{user}"), &meta);
        let taken = allocation_counter::measure(|| {
            guards.extend((0..USERS).map(track));
            runtime.block_on(async { sleep(Duration::from_secs(1)).await });
        });
        let each = taken.bytes_current / USERS;
        println!("{each} bytes for each of {USERS} entries on {topics} topics, guards included");
        assert!(each < 400, "{each} bytes on {topics} topics");
    }
}
