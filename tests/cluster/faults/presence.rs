//! Presence during faults, as phoenix.js sees it on every node.

use std::{collections::BTreeMap, time::Instant};

use serde_json::Value;
use tickwire_tests::{
    Signal,
    cluster::{Place, Plan},
    eventually_or,
    load::{Attendees, Present},
    network::Network,
};

use crate::{partition::plan, scene::Scene};

pub(crate) const TOPIC: &str = "room:presence";
/// Rooms in which clients choose their own metadata.
pub(crate) const CHANNELS: &str = r#"channel=[{"pattern":"ticker:*","kind":"ticker"},{"pattern":"room:*","kind":"room","write":"anyone","presence":true}]"#;

/// A long-polling client that loses its poll with a node opens a new session at once. The old session only ends after up to three poll windows, and
/// until then the client has two entries. A short window keeps this time short.
const POLLS: &str = r#"socket=[{"path":"/socket","longpoll_window":"2s"}]"#;

/// A test with three nodes under load and three groups of phoenix.js clients on one topic.
struct PresenceTest {
    scene: Scene,
    attendees: Attendees,
}

impl PresenceTest {
    /// Connects each group to a different node.
    async fn at_nodes(name: &'static str, plan: Plan) -> Self {
        Self::open(name, plan, |scene, node| scene.cluster.nodes[node].url("/socket")).await
    }

    /// Connects all groups through the load balancer, so that they reconnect to another node when theirs is gone.
    async fn balanced(name: &'static str, plan: Plan) -> Self {
        Self::open(name, plan.balanced(), |scene, _| scene.cluster.url("/socket")).await
    }

    async fn open(name: &'static str, plan: Plan, url: impl Fn(&Scene, usize) -> String) -> Self {
        let mut scene = Scene::start(name, plan.with(&[CHANNELS, POLLS])).await;
        scene.publish_at(&[0, 1]);
        let sockets = ALL.map(|group| (GROUPS[group], url(&scene, group).replace("http://", "ws://")));
        let attendees = Attendees::start(TOPIC, sockets.into_iter()).await;
        scene.wait_for_updates().await;
        let mut presence = Self { scene, attendees };
        presence.wait_for_groups(&ALL, &ALL, "joined").await;
        presence
    }

    /// Waits until the clients in `groups` and the nodes in `nodes` see exactly these groups, and prints how long it took.
    async fn wait_for_groups(&mut self, nodes: &[usize], groups: &[usize], what: &str) {
        let began = Instant::now();
        let mut expected: BTreeMap<_, _> = groups.iter().map(|group| (GROUPS[*group], 2)).collect();
        expected.insert("everywhere", groups.len());
        let mut seen = Vec::new();
        let agreed = eventually_or(async || {
            seen.clear();
            for node in nodes {
                let node = &self.scene.cluster.nodes[*node];
                let answer = node.get(&format!("/v1/presence/{TOPIC}")).await.unwrap_or_default();
                let count = node.get(&format!("/v1/presence/{TOPIC}?count")).await.unwrap_or_default();
                if (&count["count"], &count["connections"]) != (&answer["count"], &answer["connections"]) {
                    return false;
                }
                seen.push((node.name.clone(), references(&answer["presences"])));
            }
            let views = self.attendees.look().await.into_iter();
            let views = views.filter(|view| groups.iter().any(|group| GROUPS[*group] == view.name));
            seen.extend(views.map(|view| (view.client, view.present)));
            let (_, first) = &seen[0];
            let counted: BTreeMap<_, _> = first.iter().map(|(key, entries)| (key.as_str(), entries.len())).collect();
            counted == expected && seen.iter().all(|(_, present)| present == first)
        });
        assert!(agreed.await, "{what}: expected {expected:?}, got {seen:#?}");
        println!("{}: {what}: {} see the same after {:.2?}", self.scene.name, seen.len(), began.elapsed());
    }
}

const ALL: [usize; 3] = [0, 1, 2];
const GROUPS: [&str; 3] = ["one", "two", "three"];

/// The references of all entries in a `presence_state`.
fn references(state: &Value) -> Present {
    let reference = |meta: &Value| meta["phx_ref"].as_str().unwrap_or_default().to_owned();
    let entries = |presence: &Value| presence["metas"].as_array().into_iter().flatten().map(reference).collect();
    state.as_object().into_iter().flatten().map(|(key, presence)| (key.clone(), entries(presence))).collect()
}

/// The clients soon leave on the other nodes, and return once each after the restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Node.js"]
async fn clients_of_killed_node_leave_and_return() {
    let mut presence = PresenceTest::at_nodes("presence, kill -9", Plan::new(3)).await;
    presence.scene.cluster.nodes[2].kill().await;
    presence.wait_for_groups(&[0, 1], &[0, 1], "n3 is killed").await;
    presence.scene.cluster.start_again(2).await;
    presence.wait_for_groups(&ALL, &ALL, "n3 is back").await;
    presence.scene.conclude().await;
}

/// When the node resumes, it still has entries of clients that have reconnected elsewhere, or to itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn clients_of_frozen_node_leave_and_return() {
    let mut presence = PresenceTest::at_nodes("presence, SIGSTOP", Plan::new(3)).await;
    presence.scene.cluster.nodes[2].signal(Signal::STOP);
    presence.wait_for_groups(&[0, 1], &[0, 1], "n3 is frozen").await;
    // Its clients notice the failure and try to reconnect all the time.
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    presence.scene.cluster.nodes[2].signal(Signal::CONT);
    presence.wait_for_groups(&ALL, &ALL, "n3 is awake").await;
    presence.scene.conclude().await;
}

#[test]
#[ignore = "make test-faults: slow"]
fn each_side_of_a_partition_sees_only_its_clients() {
    Network::run("each_side_of_a_partition_sees_only_its_clients", 3, async |network| {
        let mut presence = PresenceTest::at_nodes("presence, partitions", plan(&network, 3)).await;
        network.split(&[2]);
        presence.wait_for_groups(&[0, 1], &[0, 1], "2/1, the two").await;
        presence.wait_for_groups(&[2], &[2], "2/1, the one").await;
        network.heal();
        presence.wait_for_groups(&ALL, &ALL, "2/1 healed").await;
        network.split(&[2]);
        network.split(&[0]);
        for node in ALL {
            presence.wait_for_groups(&[node], &[node], "1/1/1").await;
        }
        network.heal();
        presence.wait_for_groups(&ALL, &ALL, "1/1/1 healed").await;
        presence.scene.conclude().await;
    });
}

/// Nodes that shut down keep their presence entries for a grace period, so no client sees anyone leave. A starting node waits until it has the
/// entries of its peers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn rolling_restart_with_grace_period_shows_no_leaves() {
    let plan = Plan::new(3).with(&["presence.goodbye_grace=8s", "cluster.join_timeout=10s"]);
    let mut presence = PresenceTest::balanced("presence, rolling restart", plan).await;
    for node in ALL {
        presence.scene.cluster.nodes[node].drain().await;
        presence.scene.cluster.start_again(node).await;
        presence.scene.cluster.agree().await;
        presence.wait_for_groups(&ALL, &ALL, &format!("n{} is restarted", node + 1)).await;
    }
    for view in presence.attendees.look().await {
        assert!(view.gone.is_empty(), "{view:?}");
    }
    presence.scene.conclude().await;
}

/// Without a grace period the clients leave with their node, and appear once each after they have reconnected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn node_that_returns_at_another_address_leaves_no_stale_entries() {
    let mut presence = PresenceTest::balanced("presence, same name, new address", Plan::new(3)).await;
    for is_crash in [true, false] {
        if is_crash {
            presence.scene.cluster.nodes[2].kill().await;
        } else {
            presence.scene.cluster.nodes[2].drain().await;
        }
        presence.wait_for_groups(&[0, 1], &ALL, "n3 is gone").await;
        presence.scene.cluster.nodes[2].place = Place::free();
        presence.scene.cluster.start_again(2).await;
        presence.wait_for_groups(&ALL, &ALL, "n3 has moved").await;
    }
    presence.scene.conclude().await;
}
