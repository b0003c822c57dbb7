//! Long polling in a cluster.

use std::time::Duration;

use serde_json::{Value, json};

use crate::tests::cluster::{PATIENCE, TestCluster, TestNode, eventually};

/// A client whose long-polling session is on one node and whose requests go to any node.
struct Poller {
    client: reqwest::Client,
    token: String,
}

impl Poller {
    async fn get(&self, node: &TestNode) -> Value {
        let url = node.http(&format!("/socket/longpoll?vsn=2.0.0&token={}", self.token));
        self.client.get(url).send().await.unwrap().json().await.unwrap()
    }

    async fn open(node: &TestNode) -> Self {
        let mut poller = Self { client: reqwest::Client::new(), token: String::new() };
        let opened = poller.get(node).await;
        assert_eq!(opened["status"], 410);
        poller.token = opened["token"].as_str().unwrap().to_owned();
        poller
    }

    async fn post(&self, node: &TestNode, message: Value) -> Value {
        let url = node.http(&format!("/socket/longpoll?vsn=2.0.0&token={}", self.token));
        let request = self.client.post(url).header("content-type", "application/json").body(message.to_string());
        request.send().await.unwrap().json().await.unwrap()
    }
}

fn events(answer: &Value) -> Vec<Value> {
    let message = |text: &Value| serde_json::from_str::<Value>(text.as_str().unwrap()).unwrap()[4].clone();
    answer["messages"].as_array().unwrap().iter().map(message).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn longpoll_session_works_through_every_node() {
    let window = r#"socket=[{path="/socket",longpoll_window="1s"}]"#;
    let cluster = TestCluster::start(3, &[window]).await;
    let [a, b, c] = &cluster.nodes[..] else { panic!("three nodes") };
    let poller = Poller::open(a).await;
    assert_eq!(poller.post(b, json!(["1", "1", "hall:1", "phx_join", {}])).await, json!({"status": 200}));
    let reply = poller.get(c).await;
    assert_eq!((&reply["status"], &reply["token"]), (&json!(200), &json!(poller.token)));
    assert_eq!(events(&reply)[0]["status"], "ok");
    cluster.settle().await;
    assert_eq!(poller.get(b).await["status"], 204, "nothing came within the window");

    // Messages after a client has disconnected from one node are delivered through the next node.
    let hung_up = tokio::time::timeout(Duration::from_millis(200), poller.get(b)).await;
    assert!(hung_up.is_err());
    eventually("the session's node knows", async || a.node.remote_polls.is_empty()).await;
    let sent = b.post("/v1/topics/hall:1/broadcast", json!({"event": "news", "payload": 7}), &[]).await;
    assert_eq!(sent.status(), 202);
    assert_eq!(events(&poller.get(c).await), [json!(7)]);

    // A malformed message ends the session. The client of an ended session gets a new one.
    assert_eq!(poller.post(b, json!("x")).await, json!({"status": 408}));
    assert_eq!(poller.post(b, json!("x")).await, json!({"status": 410}));
    let again = Poller::open(a).await;
    cluster.crash(0);
    assert_eq!(again.post(b, json!(["1", "1", "hall:1", "phx_join", {}])).await, json!({"status": 410}));
    let anew = tokio::time::timeout(PATIENCE, again.get(b)).await.unwrap();
    assert_eq!(anew["status"], 410);
    assert!(anew["token"].as_str().is_some_and(|token| token != again.token));
    cluster.end().await;
}
