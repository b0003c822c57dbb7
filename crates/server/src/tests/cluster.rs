//! Running nodes and clients for the tests.

use std::{sync::Arc, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tickwire_auth::{Grant, mint, unix_now};
use tickwire_config::{Config, Sources};
use tickwire_pubsub::{MemberState, NodeId, testing::Network};
use tickwire_runtime::cluster::{ClusterMode, SimulatedNode, wire::ReadLoad};
use tokio::{net::TcpStream, task::JoinHandle};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, tungstenite::Message};
use tokio_util::task::TaskTracker;

use crate::{Addresses, App, Failed, app::Server};

pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
pub(crate) const ADMIN: &str = "admin-key-0123456789abcd";
const TOKEN_SECRET: &str = "0123456789abcdef0123456789abcdef";

/// A cluster of running nodes.
pub(crate) struct TestCluster {
    pub(crate) network: Arc<Network>,
    pub(crate) nodes: Vec<TestNode>,
}

/// A running node.
pub(crate) struct TestNode {
    pub(crate) id: NodeId,
    pub(crate) node: Arc<Server>,
    pub(crate) addresses: Addresses,
    pub(crate) ended: JoinHandle<Result<(), Failed>>,
}

impl TestCluster {
    /// Starts nodes named `n0`, `n1` and so on with these additional settings, and waits until all are ready.
    pub(crate) async fn start(count: usize, sets: &[&str]) -> Self {
        let mut cluster = Self { network: Network::new(), nodes: Vec::new() };
        for number in (0..).take(count) {
            cluster.add(number, sets);
        }
        let ready = |node: &TestNode| {
            let view = node.node.mode.members().view();
            let ready = view.members().iter().filter(|member| member.state == MemberState::Ready).count();
            ready == count
        };
        eventually("all nodes are ready", async || cluster.nodes.iter().all(ready)).await;
        cluster
    }

    fn add(&mut self, number: u64, sets: &[&str]) {
        let own = [
            "listen.http=127.0.0.1:0".to_owned(),
            "listen.grpc=127.0.0.1:0".to_owned(),
            "listen.admin=127.0.0.1:0".to_owned(),
            "drain.delay=0s".to_owned(),
            "drain.spread=0s".to_owned(),
            "auth.anonymous={read=true,write=true}".to_owned(),
            "topics.built_in=[]".to_owned(),
            format!("auth.jwt.hs256_secret={TOKEN_SECRET}"),
            format!("auth.key={}", json!([{"name": "admin", "secret": ADMIN, "scopes": ["publish", "admin"]}])),
            r#"channel=[{pattern="ticker:*",kind="ticker"},{pattern="room:*",kind="room",broadcast=["shout"],history=20},{pattern="hall:*",kind="room",broadcast=["shout"]},{pattern="state:*",kind="state",keys=[{pattern="player:*",write="owner",ends_with_client=true},{pattern="score",write="nobody"}]}]"#
                .to_owned(),
        ];
        let sets = own.into_iter().chain(sets.iter().map(|set| (*set).to_owned())).collect();
        let config = Config::load(Sources { sets, ..Sources::default() }, crate::EXTENSIONS)
            .unwrap_or_else(|errors| panic!("{errors}"));
        tickwire_trust::install_crypto_provider();
        let id = NodeId::new(&format!("n{number}"), number + 1);
        let simulated = SimulatedNode::new(&self.network, &id);
        let app = App::build_in(ClusterMode::Simulated(simulated), config, Arc::default(), &[]).unwrap();
        let (node, addresses) = (Arc::clone(app.node()), app.addresses());
        self.nodes.push(TestNode { id, node, addresses, ended: TaskTracker::new().spawn(app.run()) });
    }

    /// A room that this node owns.
    pub(crate) fn room_of(&self, owner: usize) -> String {
        self.name_owned_by(owner, "room:")
    }

    /// A symbol that this node owns after its first quote.
    pub(crate) fn symbol_of(&self, owner: usize) -> String {
        self.name_owned_by(owner, "SYM")
    }

    pub(crate) fn name_owned_by(&self, owner: usize, prefix: &str) -> String {
        let view = self.nodes[0].node.mode.members().view();
        let is_owned = |name: &String| view.preferred_owner(name) == Some(&self.nodes[owner].id);
        (0..).map(|number| format!("{prefix}{number}")).find(is_owned).unwrap()
    }

    /// Waits until all nodes know the subscriptions of the others. Interest and answers use the same lane, so they arrive in order.
    pub(crate) async fn settle(&self) {
        for TestNode { node, .. } in &self.nodes {
            node.peers.ask_others(&ReadLoad, PATIENCE).await;
        }
    }

    /// Removes a node without a goodbye, and has the others notice.
    pub(crate) fn crash(&self, index: usize) {
        let gone = &self.nodes[index].id;
        self.network.crash(gone);
        for other in self.nodes.iter().filter(|other| other.id != *gone) {
            self.network.declare_dead(&other.id, gone);
        }
    }

    pub(crate) async fn end(self) {
        for TestNode { node, ended, .. } in self.nodes {
            node.lifecycle.stop.request();
            node.lifecycle.stop.request();
            tokio::time::timeout(PATIENCE, ended).await.expect("the drain ends").unwrap().unwrap();
        }
    }
}

impl TestNode {
    pub(crate) fn http(&self, path: &str) -> String {
        format!("http://{}{path}", self.addresses.http)
    }

    pub(crate) async fn post(&self, path: &str, body: Value, headers: &[(&str, &str)]) -> reqwest::Response {
        let request = reqwest::Client::new().post(self.http(path)).bearer_auth(ADMIN).json(&body);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.send().await.unwrap()
    }

    pub(crate) async fn admin(&self, path: &str) -> (u16, String) {
        let request = reqwest::Client::new().get(format!("http://{}{path}", self.addresses.admin));
        let answer = request.bearer_auth(ADMIN).send().await.unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    }
}

/// Waits until a condition holds.
pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !holds().await {
        assert!(tokio::time::Instant::now() < deadline, "not so in time: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A client with one topic, over a WebSocket with the V2 format.
#[derive(Debug)]
pub(crate) struct Guest {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    topic: String,
    /// The response to the join.
    pub(crate) joined: Value,
}

impl Guest {
    pub(crate) async fn join(node: &TestNode, topic: &str) -> Self {
        Self::join_with(node, topic, "").await
    }

    /// Joins with a token of this user.
    pub(crate) async fn join_as(node: &TestNode, topic: &str, user: &str) -> Self {
        let grant = Grant {
            user: user.to_owned(),
            allow: vec!["*".parse().unwrap()],
            publish: None,
            ttl: Duration::from_secs(60),
        };
        let token = mint(&node.node.settings.load().config.auth.jwt, &grant, unix_now()).unwrap();
        Self::join_with(node, topic, &format!("&token={token}")).await
    }

    async fn join_with(node: &TestNode, topic: &str, query: &str) -> Self {
        Self::try_join(node, topic, query).await.unwrap()
    }

    /// # Errors
    /// If the server refuses the join; the error is its reply.
    pub(crate) async fn try_join(node: &TestNode, topic: &str, query: &str) -> Result<Self, Value> {
        let url = format!("ws://{}/socket/websocket?vsn=2.0.0{query}", node.addresses.http);
        let (socket, _) = tokio_tungstenite::connect_async(url).await.unwrap();
        let mut guest = Self { socket, topic: topic.to_owned(), joined: Value::Null };
        guest.say("phx_join", json!({})).await;
        let reply = guest.next().await;
        if reply[4]["status"] != "ok" {
            return Err(reply[4].clone());
        }
        guest.joined = reply[4]["response"].clone();
        Ok(guest)
    }

    pub(crate) async fn say(&mut self, event: &str, payload: Value) {
        let message = json!(["1", "1", self.topic, event, payload]);
        self.socket.send(Message::text(message.to_string())).await.unwrap();
    }

    /// The next message, if it arrives within this time.
    pub(crate) async fn next_within(&mut self, time: Duration) -> Option<Value> {
        match tokio::time::timeout(time, self.socket.next()).await.ok()? {
            Some(Ok(Message::Text(text))) => Some(serde_json::from_str(&text).unwrap()),
            other => panic!("expected a text, seen {other:?}"),
        }
    }

    pub(crate) async fn next(&mut self) -> Value {
        self.next_within(PATIENCE).await.expect("a message in time")
    }

    /// Sends an event and waits for its reply. Returns the messages that arrived before the reply.
    pub(crate) async fn shout(&mut self, payload: Value) -> Vec<Value> {
        self.say("shout", payload).await;
        let mut heard = Vec::new();
        loop {
            let message = self.next().await;
            if message[3] == "phx_reply" {
                assert_eq!(message[4]["status"], "ok", "{message}");
                return heard;
            }
            heard.push(message[4].clone());
        }
    }

    /// The payloads of the next messages.
    pub(crate) async fn hears(&mut self, count: usize) -> Vec<Value> {
        let mut heard = Vec::new();
        while heard.len() < count {
            heard.push(self.next().await[4].clone());
        }
        heard
    }

    pub(crate) async fn closed(&mut self) -> u16 {
        match tokio::time::timeout(PATIENCE, self.socket.next()).await.expect("a close in time") {
            Some(Ok(Message::Close(Some(frame)))) => frame.code.into(),
            other => panic!("expected a close frame, seen {other:?}"),
        }
    }
}
