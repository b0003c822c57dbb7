//! A node for tests, and clients for it.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tickwire_auth::{Grant, mint, unix_now};
use tickwire_config::{Config, Sources};
use tickwire_server::{Addresses, App, Failed, Stop};
use tokio::{io::AsyncReadExt as _, net::TcpStream, task::JoinHandle};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream,
    tungstenite::{self, Message},
};
use tokio_util::task::TaskTracker;

/// An API key with the scope `publish`.
pub(crate) const PUBLISHER: &str = "publisher-key-0123456789";
/// An API key with the scopes `publish` and `admin`.
pub(crate) const ADMIN: &str = "admin-key-0123456789abcd";
pub(crate) const TOKEN_SECRET: &str = "0123456789abcdef0123456789abcdef";

/// How long a test waits for a condition.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// A running node.
pub(crate) struct TestNode {
    pub(crate) addresses: Addresses,
    pub(crate) stop: Stop,
    pub(crate) ended: JoinHandle<Result<(), Failed>>,
    pub(crate) client: reqwest::Client,
    config: Config,
}

impl TestNode {
    /// Starts a node with these settings, in addition to those of all tests.
    pub(crate) async fn start(sets: &[&str]) -> Self {
        let keys = json!([
            {"name": "publisher", "secret": PUBLISHER, "scopes": ["publish"]},
            {"name": "admin", "secret": ADMIN, "scopes": ["publish", "admin"]},
        ]);
        let channels = json!([
            {"pattern": "room:*", "kind": "room", "broadcast": ["shout", "new_msg"], "echo": ["ping"]},
            {"pattern": "state:*", "kind": "state"},
            {"pattern": "doc:*", "kind": "doc"},
        ]);
        let own = [
            "listen.http=127.0.0.1:0".to_owned(),
            "listen.grpc=127.0.0.1:0".to_owned(),
            "listen.admin=127.0.0.1:0".to_owned(),
            "drain.spread=0s".to_owned(),
            format!("auth.key={keys}"),
            format!("auth.jwt.hs256_secret={TOKEN_SECRET}"),
            "auth.anonymous.read=true".to_owned(),
            "topics.built_in=market,devices".to_owned(),
            format!("channel={channels}"),
        ];
        let sets = own.into_iter().chain(sets.iter().map(|set| (*set).to_owned())).collect();
        let config = Config::load(Sources { sets, ..Sources::default() }, tickwire_server::EXTENSIONS)
            .unwrap_or_else(|errors| panic!("{errors}"));
        tickwire_trust::install_crypto_provider();
        let app = Box::pin(App::build(config.clone())).await.unwrap();
        let (addresses, stop) = (app.addresses(), app.stop_handle());
        let ended = TaskTracker::new().spawn(app.run());
        let node = Self { addresses, stop, ended, client: reqwest::Client::new(), config };
        eventually("the node is ready", async || {
            node.client.get(node.admin("/readyz")).send().await.is_ok_and(|answer| answer.status() == 200)
        })
        .await;
        node
    }

    pub(crate) fn http(&self, path: &str) -> String {
        format!("http://{}{path}", self.addresses.http)
    }

    pub(crate) fn admin(&self, path: &str) -> String {
        format!("http://{}{path}", self.addresses.admin)
    }

    /// A client token for a user who may join these topics.
    pub(crate) fn token(&self, user: &str, allow: &[&str], ttl: Duration) -> String {
        let allow = allow.iter().map(|pattern| pattern.parse().unwrap()).collect();
        let grant = Grant { user: user.to_owned(), allow, publish: None, ttl };
        self.sign(&grant)
    }

    /// A client token with these permissions.
    pub(crate) fn sign(&self, grant: &Grant) -> String {
        mint(&self.config.auth.jwt, grant, unix_now()).unwrap()
    }

    /// Publishes quotes with the key of the publisher, and returns the response.
    pub(crate) async fn publish(&self, quotes: Value) -> Value {
        let request = self.client.post(self.http("/v1/quotes")).bearer_auth(PUBLISHER).json(&quotes);
        let answer = request.send().await.unwrap();
        assert_eq!(answer.status(), 202);
        answer.json().await.unwrap()
    }

    pub(crate) async fn get(&self, path: &str) -> (u16, Value) {
        let answer = self.client.get(self.http(path)).send().await.unwrap();
        (answer.status().as_u16(), answer.json().await.unwrap())
    }

    pub(crate) async fn metrics(&self) -> String {
        self.client.get(self.admin("/metrics")).send().await.unwrap().text().await.unwrap()
    }

    /// Shuts the node down without waiting for clients that no longer read.
    pub(crate) async fn end(self) {
        self.stop.request();
        self.stop.request();
        tokio::time::timeout(PATIENCE, self.ended).await.expect("the drain did not end in time").unwrap().unwrap();
    }
}

/// Reads until the connection is closed, and returns the text.
pub(crate) async fn rest(stream: &mut TcpStream) -> String {
    let mut answer = Vec::new();
    let read = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
    // A reset also closes the connection.
    let _ = read.expect("the node did not close the connection in time");
    String::from_utf8_lossy(&answer).into_owned()
}

/// Waits until a condition is true.
pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !holds().await {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A WebSocket client for version 2 of the Phoenix protocol.
pub(crate) struct Socket(WebSocketStream<MaybeTlsStream<TcpStream>>);

impl Socket {
    pub(crate) async fn open(node: &TestNode, query: &str) -> Self {
        Self::try_open(node, query).await.unwrap()
    }

    pub(crate) async fn try_open(node: &TestNode, query: &str) -> Result<Self, tungstenite::Error> {
        let url = format!("ws://{}/socket/websocket?vsn=2.0.0{query}", node.addresses.http);
        tokio_tungstenite::connect_async(url).await.map(|(stream, _)| Self(stream))
    }

    /// Uses a connection that is already open.
    pub(crate) fn on(stream: WebSocketStream<MaybeTlsStream<TcpStream>>) -> Self {
        Self(stream)
    }

    /// Sends `[join_ref, ref, topic, event, payload]`.
    pub(crate) async fn send(&mut self, message: Value) {
        self.0.send(Message::text(message.to_string())).await.unwrap();
    }

    /// Returns the next message.
    pub(crate) async fn next(&mut self) -> Value {
        match tokio::time::timeout(PATIENCE, self.0.next()).await.expect("no message in time") {
            Some(Ok(Message::Text(text))) => serde_json::from_str(&text).unwrap(),
            other => panic!("expected a text, seen {other:?}"),
        }
    }

    /// Joins a topic, and returns the status and response of the reply.
    pub(crate) async fn join(&mut self, topic: &str, params: Value) -> (String, Value) {
        self.send(json!(["1", "1", topic, "phx_join", params])).await;
        self.reply().await
    }

    /// Returns the status and response of the next message, which must be a reply.
    pub(crate) async fn reply(&mut self) -> (String, Value) {
        let message = self.next().await;
        assert_eq!(message[3], "phx_reply", "{message}");
        (message[4]["status"].as_str().unwrap().to_owned(), message[4]["response"].clone())
    }

    /// Returns the code and reason of the close frame.
    pub(crate) async fn closed(&mut self) -> (u16, String) {
        loop {
            match tokio::time::timeout(PATIENCE, self.0.next()).await.expect("no close frame in time") {
                Some(Ok(Message::Close(Some(frame)))) => {
                    // Reading further sends the answer to the close frame, for which the server waits.
                    let _ = self.0.next().await;
                    return (frame.code.into(), frame.reason.to_string());
                }
                Some(Ok(_)) => {}
                other => panic!("expected a close frame, seen {other:?}"),
            }
        }
    }
}
