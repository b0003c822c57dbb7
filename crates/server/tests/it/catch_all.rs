//! Tests that a `[[channel]]` with the pattern `*` neither hides the built-in topics nor opens the internal ones.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tickwire_proto::v1::{self as pb, state_service_client::StateServiceClient};
use tokio::net::TcpStream;
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream,
    tungstenite::{Message, client::IntoClientRequest as _},
};

use crate::{
    node::{PATIENCE, PUBLISHER, Socket, TestNode},
    stream::Events,
};

const MINUTE: Duration = Duration::from_secs(60);
const DERIVED: [&str; 3] = ["bars:A:1m", "stats:A", "top:movers"];
const KINDS: [&str; 5] = ["room", "state", "doc", "topic", "ticker"];

/// A node with tickers, and with an entry for all other topics.
async fn node_with_catch_all(kind: &str, join: &str) -> TestNode {
    let catch_all = json!({"pattern": "*", "kind": kind, "join": join, "presence": true});
    let channels = format!("channel={}", json!([{"pattern": "ticker:*", "kind": "ticker"}, catch_all]));
    TestNode::start(&["mqtt.websocket=true", &channels]).await
}

/// Joins a topic in a new long-polling session, and returns the status of the reply.
async fn join_by_polling(node: &TestNode, topic: &str) -> Value {
    let path = "/socket/longpoll?vsn=2.0.0";
    let path = format!("{path}&token={}", node.get(path).await.1["token"].as_str().unwrap());
    let join = json!(["1", "1", topic, "phx_join", {}]).to_string();
    node.client.post(node.http(&path)).body(join).send().await.unwrap();
    loop {
        if let Some(reply) = node.get(&path).await.1["messages"][0].as_str() {
            return serde_json::from_str::<Value>(reply).unwrap()[4]["status"].clone();
        }
    }
}

async fn subscribe(node: &TestNode, topic: &str) -> Result<Option<pb::subscribe_response::Message>, tonic::Code> {
    let request = pb::SubscribeRequest { topics: vec![topic.to_owned()], max_rate_ms: 0, ..Default::default() };
    let answer = crate::grpc::client(node).await.subscribe(request).await.map_err(|status| status.code())?;
    Ok(answer.into_inner().message().await.map_err(|status| status.code())?.unwrap().message)
}

/// A client of MQTT 3.1.1 over WebSocket.
pub(crate) struct MqttClient(WebSocketStream<MaybeTlsStream<TcpStream>>);

impl MqttClient {
    /// Connects with a token, and checks that the server accepts it.
    pub(crate) async fn connect(node: &TestNode, token: &str) -> Self {
        let mut request = format!("ws://{}/mqtt", node.addresses.http).into_client_request().unwrap();
        request.headers_mut().insert("sec-websocket-protocol", "mqtt".parse().unwrap());
        let mut client = Self(tokio_tungstenite::connect_async(request).await.unwrap().0);
        client
            .send(0x10, &[&string("MQTT"), &[4, 0xc2, 0, 60], &string("client"), &string("user"), &string(token)])
            .await;
        assert_eq!(client.next().await, [0x20, 2, 0, 0]);
        client
    }

    /// Whether the server grants a subscription.
    pub(crate) async fn subscribe(&mut self, filter: &str) -> bool {
        self.send(0x82, &[&[0, 1], &string(filter), &[0]]).await;
        self.next().await == [0x90, 3, 0, 1, 0]
    }

    async fn send(&mut self, kind: u8, parts: &[&[u8]]) {
        let body = parts.concat();
        let mut packet = vec![kind];
        let mut length = body.len();
        while length >= 128 {
            packet.push(u8::try_from(length % 128).unwrap() | 128);
            length /= 128;
        }
        packet.push(u8::try_from(length).unwrap());
        packet.extend(body);
        self.0.send(Message::binary(packet)).await.unwrap();
    }

    pub(crate) async fn next(&mut self) -> Vec<u8> {
        tokio::time::timeout(PATIENCE, self.0.next()).await.unwrap().unwrap().unwrap().into_data().into()
    }
}

fn string(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

async fn check_derived_topics_are_open(node: &TestNode) {
    node.publish(json!({"symbol": "A", "bid": "1", "ask": "2"})).await;
    for topic in DERIVED {
        let (status, reply) = Socket::open(node, "").await.join(topic, json!({})).await;
        assert_eq!(status, "ok", "{topic}: {reply}");
        assert_eq!(join_by_polling(node, topic).await, "ok", "{topic}");
        let first = Events::open(node, &format!("topics={topic}"), None).await.next().await.unwrap();
        assert_eq!(first.name, "snapshot", "{topic}");
        assert!(matches!(subscribe(node, topic).await, Ok(Some(_))), "{topic}");
    }
}

#[tokio::test]
async fn anonymous_clients_read_derived_topics_of_a_node_with_mqtt() {
    let node = TestNode::start(&["listen.mqtt=127.0.0.1:0"]).await;
    check_derived_topics_are_open(&node).await;
    node.end().await;
}

#[tokio::test]
async fn catch_all_of_any_kind_leaves_derived_topics_to_the_readers_of_tickers() {
    for kind in KINDS {
        let node = node_with_catch_all(kind, "token").await;
        check_derived_topics_are_open(&node).await;
        node.end().await;
    }
}

#[tokio::test]
async fn open_catch_all_does_not_open_the_bars_of_closed_tickers() {
    let channels = r#"channel=[{pattern="ticker:*", kind="ticker", join="token"}, {pattern="*", kind="room"}]"#;
    let node = TestNode::start(&[channels]).await;
    for topic in DERIVED {
        assert_eq!(Socket::open(&node, "").await.join(topic, json!({})).await.1["reason"], "unauthorized", "{topic}");
        assert_eq!(node.get(&format!("/v1/stream?topics={topic}")).await.0, 401, "{topic}");
        let broadcast = node.client.post(node.http(&format!("/v1/topics/{topic}/broadcast"))).bearer_auth(PUBLISHER);
        assert_eq!(broadcast.json(&json!({"event": "bar"})).send().await.unwrap().status(), 404, "{topic}");
    }
    node.end().await;
}

#[tokio::test]
async fn new_token_for_tickers_keeps_derived_topics_beside_a_catch_all() {
    let node = node_with_catch_all("topic", "token").await;
    let token = node.token("ann", &["ticker:*"], MINUTE);
    let mut socket = Socket::open(&node, &format!("&token={token}")).await;
    assert_eq!(socket.join("stats:A", json!({})).await.0, "ok");
    let newer = node.token("ann", &["ticker:*"], 2 * MINUTE);
    for event in ["access_token", "anything"] {
        socket.send(json!(["1", "2", "stats:A", event, {"access_token": newer}])).await;
    }
    assert_eq!(socket.reply().await.0, "ok");
    assert_eq!(socket.reply().await.1["reason"], "unhandled event", "the channel is still open");
    node.end().await;
}

#[tokio::test]
async fn catch_all_of_any_kind_opens_no_internal_topic() {
    let topics = [
        "\u{1}room:1",
        "\u{1}mqtt",
        "\u{1}\u{1}demo:disconnect",
        "events:cluster",
        "events:devices",
        "occupancy:room:*",
    ];
    for kind in KINDS {
        let node = node_with_catch_all(kind, "anyone").await;
        let mut mqtt = MqttClient::connect(&node, &node.token("ann", &["*"], MINUTE)).await;
        let mut states = StateServiceClient::connect(format!("http://{}", node.addresses.grpc)).await.unwrap();
        for topic in topics {
            let case = format!("{kind}, {topic:?}");
            assert_eq!(Socket::open(&node, "").await.join(topic, json!({})).await.0, "error", "{case}");
            assert_eq!(join_by_polling(&node, topic).await, "error", "{case}");
            assert!(subscribe(&node, topic).await.is_err(), "{case}");
            let encoded = topic.replace('\u{1}', "%01");
            for path in ["/v1/stream?topics=", "/v1/presence/"] {
                let status = node.get(&format!("{path}{encoded}")).await.0;
                assert!([401, 404].contains(&status), "{case}: {path} answers {status}");
            }
            let change = pb::ChangeStateRequest { topic: topic.to_owned(), ..Default::default() };
            let mut change = tonic::Request::new(change);
            change.metadata_mut().insert("x-api-key", PUBLISHER.parse().unwrap());
            let refusal = states.change_state(change).await.unwrap_err();
            assert_eq!(refusal.code(), tonic::Code::NotFound, "{case}");
        }
        for filter in ["events/cluster", "events/devices"] {
            assert!(!mqtt.subscribe(filter).await, "{kind}, {filter}");
        }
        node.end().await;
    }
}

#[tokio::test]
async fn mqtt_messages_with_a_built_in_name_stay_among_mqtt_clients() {
    let node = TestNode::start(&["mqtt.websocket=true"]).await;
    let token = node.token("ann", &["*"], MINUTE);
    let mut socket = Socket::open(&node, &format!("&token={token}")).await;
    for topic in ["stats:A", "sensor:A"] {
        assert_eq!(socket.join(topic, json!({})).await.0, "ok");
    }
    let mut mqtt = MqttClient::connect(&node, &token).await;
    assert!(mqtt.subscribe("stats/A").await);
    mqtt.send(0x30, &[&string("stats/A"), b"1"]).await;
    assert!(mqtt.next().await.ends_with(b"stats/A1"));
    mqtt.send(0x30, &[&string("sensor/A"), b"2"]).await;
    assert_eq!(socket.next().await[2], "sensor:A", "the earlier message must not arrive");
    node.end().await;
}
