//! Shared states in a cluster.

use futures_util::future::join_all;
use serde_json::{Value, json};
use tickwire_access::settings::ActiveSettings;
use tickwire_config::Config;

use crate::tests::cluster::{ADMIN, Guest, TestCluster, TestNode, eventually};

/// A client that keeps its own copy of a state.
struct Player {
    guest: Guest,
    state: Value,
}

impl Player {
    async fn join(node: &TestNode, topic: &str) -> Self {
        let guest = Guest::join(node, topic).await;
        let state = guest.joined["state"].clone();
        Self { guest, state }
    }

    /// Sends a change and returns the reply.
    async fn change(&mut self, change: Value) -> Value {
        self.guest.say("change", change).await;
        loop {
            let message = self.guest.next().await;
            if message[3] == "phx_reply" {
                return message[4].clone();
            }
            self.apply(&message[4]);
        }
    }

    async fn sees(&mut self, expected: &Value) {
        while self.state != *expected {
            let message = self.guest.next().await;
            self.apply(&message[4]);
        }
    }

    fn apply(&mut self, change: &Value) {
        let state = self.state.as_object_mut().unwrap();
        for key in change["drop"].as_array().unwrap() {
            state.remove(key.as_str().unwrap());
        }
        state.extend(change["put"].as_object().unwrap().clone());
        for (key, patch) in change["patch"].as_object().unwrap() {
            state[key].as_object_mut().unwrap().extend(patch.as_object().unwrap().clone());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_all_nodes_see_the_same_state_also_after_the_loss_of_its_home() {
    let cluster = TestCluster::start(3, &[]).await;
    let topic = cluster.name_owned_by(0, "state:");
    let mut players = Vec::new();
    for node in &cluster.nodes {
        players.push(Player::join(node, &topic).await);
    }
    for (number, player) in players.iter_mut().enumerate() {
        let reply = player.change(json!({"put": {number.to_string(): {"x": number}}})).await;
        assert_eq!(reply["status"], "ok", "{reply}");
    }
    let all = json!({"0": {"x": 0}, "1": {"x": 1}, "2": {"x": 2}});
    for player in &mut players {
        player.sees(&all).await;
    }
    cluster.crash(0);
    let reply = players[1].change(json!({"patch": {"0": {"y": 5}}, "drop": ["1"], "if": {"0": 1}})).await;
    assert_eq!(reply["status"], "ok", "{reply}");
    let left = json!({"0": {"x": 0, "y": 5}, "2": {"x": 2}});
    for player in &mut players[1..] {
        player.sees(&left).await;
    }
    let late = Player::join(&cluster.nodes[2], &topic).await;
    assert_eq!((late.state, &late.guest.joined["recovered"]), (left, &json!(false)));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_nodes_confirm_and_deliver_all_changes_of_states_with_a_tick() {
    let channel = r#"channel=[{pattern="state:*",kind="state",write="anyone",tick="20ms"}]"#;
    let cluster = TestCluster::start(3, &[channel]).await;
    let mut players = Vec::new();
    for state in 0..12 {
        for (number, node) in cluster.nodes.iter().enumerate() {
            players.push((number, Player::join(node, &format!("state:{state}")).await));
        }
    }
    let play = |(number, mut player): (usize, Player)| async move {
        for step in 1..=10 {
            let reply = player.change(json!({"put": {number.to_string(): step}})).await;
            assert_eq!(reply["status"], "ok", "{reply}");
        }
        player.sees(&json!({"0": 10, "1": 10, "2": 10})).await;
    };
    join_all(players.into_iter().map(play)).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_changes_have_a_code_and_the_current_record() {
    let cluster = TestCluster::start(2, &[]).await;
    for owner in 0..2 {
        let topic = cluster.name_owned_by(owner, "state:");
        let mut ann = Player::join(&cluster.nodes[0], &topic).await;
        let mut bob = Player::join(&cluster.nodes[1], &topic).await;
        ann.change(json!({"put": {"player:ann": {"x": 1}, "a": 1}})).await;
        let reply = bob.change(json!({"put": {"a": 2}, "if": {"a": 0}})).await;
        let response = &reply["response"];
        assert_eq!((&response["reason"], &response["record"]), (&json!("conflict"), &json!(1)), "{reply}");
        for (change, reason) in [
            (json!({"patch": {"player:ann": {"x": 2}}}), "not_owner"),
            (json!({"put": {"score": 1}}), "unauthorized"),
            (json!({"del": ["a"]}), "invalid_change"),
        ] {
            let reply = bob.change(change).await;
            assert_eq!(reply["response"]["reason"], reason, "{reply}");
        }
        drop(ann);
        bob.sees(&json!({"a": 1})).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_read_and_change_states_on_any_node() {
    let cluster = TestCluster::start(2, &[]).await;
    let mut player = Player::join(&cluster.nodes[0], "state:page").await;
    let client = reqwest::Client::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        let change = json!({"patch": {"score": {number.to_string(): 1}}}).to_string();
        let request = client.patch(node.http("/v1/state/page")).bearer_auth(ADMIN).body(change);
        let answer = request.send().await.unwrap();
        assert_eq!(answer.status(), 200, "{}", answer.text().await.unwrap());
    }
    player.sees(&json!({"score": {"0": 1, "1": 1}})).await;
    for node in &cluster.nodes {
        eventually("the state can be read", async || {
            let answer = client.get(node.http("/v1/state/page")).bearer_auth(ADMIN).send().await.unwrap();
            let state: Value = serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap();
            state["state"] == json!({"score": {"0": 1, "1": 1}})
        })
        .await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_rule_for_a_key_applies_to_clients_that_have_joined() {
    let cluster = TestCluster::start(1, &[]).await;
    let mut player = Player::join(&cluster.nodes[0], "state:a").await;
    assert_eq!(player.change(json!({"put": {"level": 1}})).await["status"], "ok");

    let file = "topics.built_in = []
        channel = [{pattern = 'state:*', kind = 'state', write = 'anyone', keys = [{pattern = 'level', write = 'nobody'}]}]";
    let config = Config::parse("new", file, crate::EXTENSIONS).unwrap();
    let settings = &cluster.nodes[0].node.settings;
    let old = settings.load();
    settings.replace(ActiveSettings::new(config, None, old.auth.clone(), old.fixed.clone()).into());

    assert_eq!(player.change(json!({"put": {"level": 2}})).await["response"]["reason"], "unauthorized");
    assert_eq!(player.change(json!({"put": {"other": 2}})).await["status"], "ok");
    cluster.end().await;
}
