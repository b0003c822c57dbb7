//! Rooms during faults: each acknowledged message reaches each member, directly or in the history of its next join.

use futures_util::{FutureExt as _, future::join_all};
use serde_json::{Value, json};
use tickwire_client::{Channel, Client, Event, Options};
use tickwire_tests::{
    Signal,
    cluster::{Cluster, Node, Place, Plan},
    eventually, eventually_or,
    versions::newest_release,
};

const CHANNELS: &str = r#"channel=[{pattern="room:*",kind="room",write="anyone",broadcast=["say"],history=100},{pattern="hall",kind="room",write="anyone",broadcast=["say"]}]"#;

/// Enough rooms to have homes on all nodes.
const ROOMS: usize = 12;

/// A client in one room.
struct Member {
    channel: Channel,
    /// The history of the last join, the later messages, and its own acknowledged ones.
    known: Vec<String>,
    interruptions: usize,
}

impl Member {
    async fn join(client: &Client, room: &str) -> Self {
        let (reply, channel) = client.join(room, json!({})).await.unwrap();
        Self { channel, known: history_in(reply.bytes()), interruptions: 0 }
    }

    /// Repeats a message until it is acknowledged.
    async fn say(&mut self, text: &str) {
        eventually("a message is acknowledged", async || self.channel.push("say", json!(text)).await.ok()).await;
        self.read();
        self.known.push(text.to_owned());
    }

    fn read(&mut self) {
        while let Some(event) = self.channel.next().now_or_never() {
            match event.expect("the channel stays open") {
                Event::Message { payload, .. } => self.known.push(serde_json::from_slice(payload.bytes()).unwrap()),
                Event::Rejoined(reply) => self.known = history_in(reply.bytes()),
                Event::Interrupted(_) => self.interruptions += 1,
                Event::Ended => panic!("the server has closed {}", self.channel.topic()),
            }
        }
    }
}

fn history_in(reply: &[u8]) -> Vec<String> {
    let reply: Value = serde_json::from_slice(reply).unwrap();
    let entries = reply["history"].as_array().into_iter().flatten();
    entries.map(|entry| entry["payload"].as_str().unwrap().to_owned()).collect()
}

async fn connect(node: &Node) -> Client {
    Client::connect(Options::new(&node.url("")).unwrap()).await.unwrap()
}

/// A member of each room with a history, all on one node.
struct Members(Vec<Member>);

impl Members {
    async fn at(node: &Node) -> Self {
        let client = connect(node).await;
        Self(join_all((0..ROOMS).map(async |room| Member::join(&client, &format!("room:{room}")).await)).await)
    }

    async fn say(&mut self, text: &str) {
        join_all(self.0.iter_mut().map(|member| member.say(text))).await;
    }

    /// Waits until each member knows these messages.
    async fn expect(&mut self, texts: &[&str]) {
        let knows_all = |member: &Member| texts.iter().all(|text| member.known.iter().any(|known| known == text));
        let arrived = eventually_or(async || {
            self.0.iter_mut().for_each(Member::read);
            self.0.iter().all(knows_all)
        });
        assert!(arrived.await, "expected {texts:?} in each of {:?}", self.known());
    }

    fn known(&self) -> Vec<&[String]> {
        self.0.iter().map(|member| &*member.known).collect()
    }

    fn interruptions(&self) -> usize {
        self.0.iter().map(|member| member.interruptions).sum()
    }
}

/// Freezes a node until the first one has given it up.
pub(crate) async fn freeze(cluster: &Cluster, index: usize) {
    cluster.nodes[index].signal(Signal::STOP);
    eventually("the frozen node is given up", async || {
        let view = cluster.nodes[0].admin("/cluster").await?;
        (view["members"].as_array()?.len() < cluster.nodes.len()).then_some(())
    })
    .await;
}

/// No later message reveals what is missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_to_and_from_a_frozen_node_reach_all_members() {
    let cluster = Cluster::start(Plan::new(3).with(&[CHANNELS])).await;
    let mut members = join_all(cluster.nodes.iter().map(Members::at)).await;
    let mut in_hall = Member::join(&connect(&cluster.nodes[2]).await, "hall").await;
    members[0].say("before").await;
    freeze(&cluster, 2).await;
    members[0].say("frozen").await;
    cluster.nodes[2].signal(Signal::CONT);
    members[2].say("awake").await;
    for members in &mut members {
        members.expect(&["before", "frozen", "awake"]).await;
    }
    eventually("the member of a room without a history gets an error", async || {
        in_hall.read();
        (in_hall.interruptions > 0).then_some(())
    })
    .await;
    assert_eq!(cluster.sum("tickwire_channel_crashes_total", "").await, 0);
    cluster.assert_no_errors();
}

/// The rooms have no members and no store, so only their homes have the histories.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_keeps_histories_and_interrupts_nobody() {
    let mut cluster = Cluster::start(Plan::new(2).with(&[CHANNELS])).await;
    Members::at(&cluster.nodes[0]).await.say("before").await;
    let mut in_hall = Member::join(&connect(&cluster.nodes[0]).await, "hall").await;
    cluster.nodes[1].drain().await;
    cluster.agree().await;
    assert_eq!(Members::at(&cluster.nodes[0]).await.known(), [["before"]; ROOMS]);
    cluster.start_again(1).await;
    cluster.agree().await;
    in_hall.say("after").await;
    assert_eq!(in_hall.interruptions, 0);
    cluster.assert_no_errors();
}

/// Members at the older node keep its faults, so only the others must catch up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release"]
async fn rooms_span_nodes_of_two_versions() {
    let mut cluster = Cluster::start(Plan::new(2).with(&[CHANNELS])).await;
    cluster.program = newest_release().program;
    let old = cluster.add(Place::free(), None);
    cluster.ready(old).await;
    cluster.agree().await;
    let mut members = join_all(cluster.nodes.iter().map(Members::at)).await;
    let texts = ["0", "1", "2", "3", "4", "5"];
    for (said, text) in texts.iter().enumerate() {
        members[said % 3].say(text).await;
        for members in &mut members {
            members.expect(&texts[..=said]).await;
        }
    }
    for (node, members) in cluster.nodes.iter().zip(&members) {
        assert_eq!((members.known(), members.interruptions()), (Members::at(node).await.known(), 0), "{}", node.name);
        assert_eq!(members.known(), [texts; ROOMS], "{}", node.name);
    }
    freeze(&cluster, 1).await;
    members[old].say("frozen").await;
    cluster.nodes[1].signal(Signal::CONT);
    cluster.agree().await;
    for members in &mut members[..old] {
        members.expect(&["0", "5", "frozen"]).await;
    }
    // As in a rollback, the older node gets all histories.
    drop(members);
    for node in &mut cluster.nodes[..old] {
        node.drain().await;
    }
    Members::at(&cluster.nodes[old]).await.expect(&["0", "5", "frozen"]).await;
    cluster.assert_no_errors();
}
