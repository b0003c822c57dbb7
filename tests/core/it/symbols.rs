//! The names of indices, futures and options on every way in and out of real processes.

use std::net::SocketAddr;

use reqwest::Url;
use rumqttc::{AsyncClient, Event, MqttOptions, Packet, QoS};
use serde_json::{Value, json};
use tickwire_proto::v1::{self as pb, market_service_client::MarketServiceClient, subscribe_response::Message};
use tickwire_tests::{
    PUBLISH_KEY, Process, Signal, TOKEN_SECRET,
    cluster::{Cluster, Node, Plan, free_port},
    eventually,
    socket::Socket,
    soon,
};

const SYMBOLS: [&str; 4] = ["ES=F", "EURUSD=X", "M&M", "^GSPC"];

fn quotes(symbols: &[impl AsRef<str>]) -> Value {
    symbols.iter().map(|symbol| json!({"symbol": symbol.as_ref(), "bid": "1", "ask": "3"})).collect()
}

/// A symbol as a part of a query or a path.
fn encoded(symbol: &str) -> String {
    Url::parse_with_params("http://a", [("", symbol)]).unwrap().query().unwrap()[1..].to_owned()
}

#[tokio::test]
async fn symbols_with_signs_are_read_over_http_and_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let path = format!("store.path={}", folder.path().join("state").display());
    let mut server = Process::start(&["store.kind=embedded", &path]).await;
    assert_eq!(server.publish(quotes(&SYMBOLS)).await["accepted"], SYMBOLS.len());
    server.restart(Signal::TERM).await;
    for symbol in SYMBOLS {
        let name = encoded(symbol);
        // Bars return after the node is ready.
        eventually("the saved bars are loaded", async || {
            let (_, answer) = server.get(&format!("/v1/bars/{name}?interval=1m")).await;
            answer["bars"][0].is_object().then_some(())
        })
        .await;
        for (path, pointer, expected) in [
            (format!("/v1/quotes/{symbol}"), "/symbol", symbol),
            (format!("/v1/quotes/{name}"), "/symbol", symbol),
            (format!("/v1/bars/{name}?interval=1m"), "/bars/0/close", "2"),
            (format!("/udf/symbols?symbol={name}"), "/name", symbol),
            (format!("/udf/search?query={name}"), "/0/symbol", symbol),
            (format!("/udf/quotes?symbols={name}"), "/d/0/n", symbol),
        ] {
            let (status, answer) = server.get(&path).await;
            assert_eq!((status, answer.pointer(pointer)), (200, Some(&json!(expected))), "{path}: {answer}");
        }
    }
    assert_eq!(server.get("/v1/quotes?after=M%26M").await.1["quotes"][0]["symbol"], "^GSPC");
}

#[tokio::test]
async fn symbols_with_signs_reach_subscribers_of_every_protocol() {
    let mqtt = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let server = Process::start(&[&format!("listen.mqtt={mqtt}")]).await;
    let mut grpc = MarketServiceClient::connect(format!("http://{}", server.grpc)).await.unwrap();
    for symbol in SYMBOLS {
        let quote = pb::Quote { symbol: symbol.to_owned(), bid: "1".to_owned(), ..pb::Quote::default() };
        let mut request = tonic::Request::new(futures_util::stream::iter([pb::PublishRequest { quotes: vec![quote] }]));
        request.metadata_mut().insert("authorization", format!("Bearer {PUBLISH_KEY}").parse().unwrap());
        assert_eq!(grpc.publish(request).await.unwrap().into_inner().accepted, 1);

        let topic = format!("ticker:{symbol}");
        let wish = pb::SubscribeRequest { topics: vec![topic.clone()], max_rate_ms: 0, ..Default::default() };
        let first = grpc.subscribe(wish).await.unwrap().into_inner().message().await.unwrap().unwrap();
        let Some(Message::Snapshot(snapshot)) = first.message else { panic!("{first:?}") };
        assert_eq!(snapshot.quote.unwrap().symbol, symbol);

        let expected = format!(r#""symbol":"{symbol}""#);
        let mut socket = Socket::open(&server).await;
        let (_, reply) = socket.join(&topic, &json!({})).await.unwrap();
        assert!(String::from_utf8_lossy(&reply).contains(&expected));
        for derived in [format!("bars:{symbol}:1m"), format!("stats:{symbol}")] {
            socket.join(&derived, &json!({})).await.unwrap();
        }
        soon("the event", read_stream_until(&server, &topic, &expected)).await;
        assert!(soon("the message", first_mqtt_message(mqtt, &format!("ticker/{symbol}"))).await.contains(&expected));
    }
}

async fn read_stream_until(server: &Process, topic: &str, expected: &str) {
    let url = server.url(&format!("/v1/stream?topics={}", encoded(topic)));
    let mut answer = server.client.get(url).send().await.unwrap();
    let mut text = String::new();
    while !text.contains(expected) {
        text.push_str(&String::from_utf8_lossy(&answer.chunk().await.unwrap().expect("the stream stays open")));
    }
}

async fn first_mqtt_message(address: SocketAddr, topic: &str) -> String {
    let (client, mut events) =
        AsyncClient::new(MqttOptions::new("reader", address.ip().to_string(), address.port()), 10);
    client.subscribe(topic, QoS::AtMostOnce).await.unwrap();
    loop {
        if let Event::Incoming(Packet::Publish(message)) = events.poll().await.unwrap() {
            assert_eq!(message.topic, topic);
            return String::from_utf8_lossy(&message.payload).into_owned();
        }
    }
}

#[tokio::test]
async fn signs_in_the_patterns_of_a_token_match_only_themselves() {
    let server = Process::start(&["auth.anonymous={read = false}"]).await;
    server.publish(quotes(&["^GSPC", "GSPC", "M&M", "M"])).await;
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, TOKEN_SECRET).unwrap();
    let mut command = server.cli(&["token", "--sub", "ann", "--allow", "ticker:^*", "--allow", "ticker:M&M"]);
    let output = command.arg("--secret-file").arg(secret.path()).output().await.unwrap();
    let token = String::from_utf8(output.stdout).unwrap();
    for (symbol, status) in [("^GSPC", 200), ("M&M", 200), ("GSPC", 403), ("M", 403)] {
        let request = server.client.get(server.url(&format!("/v1/quotes/{symbol}"))).bearer_auth(token.trim());
        assert_eq!(request.send().await.unwrap().status(), status, "{symbol}");
    }
}

#[tokio::test]
async fn refusal_of_a_name_with_blanks_proposes_the_name_without_them() {
    let server = Process::start(&[]).await;
    let name = "AAPL  240119C00190000";
    let mut socket = Socket::open(&server).await;
    let mut grpc = MarketServiceClient::connect(format!("http://{}", server.grpc)).await.unwrap();
    for refusal in [
        server.publish(quotes(&[name])).await.to_string(),
        server.get(&format!("/v1/quotes/{name}")).await.1.to_string(),
        server.get(&format!("/v1/stream?topics=ticker:{name}")).await.1.to_string(),
        server.get(&format!("/udf/symbols?symbol={name}")).await.1.to_string(),
        socket.join(&format!("ticker:{name}"), &json!({})).await.unwrap_err().to_string(),
        socket.join(&format!("stats:{name}"), &json!({})).await.unwrap_err().to_string(),
        grpc.get_quote(pb::GetQuoteRequest { symbol: name.to_owned(), ..Default::default() })
            .await
            .unwrap_err()
            .to_string(),
    ] {
        assert!(refusal.contains("write it without spaces: AAPL240119C00190000"), "{refusal}");
    }
}

async fn publish_at(node: &Node, symbols: &[impl AsRef<str>]) -> Value {
    let request = reqwest::Client::new().post(node.url("/v1/quotes")).bearer_auth(PUBLISH_KEY).json(&quotes(symbols));
    request.send().await.unwrap().json().await.unwrap()
}

async fn accepted_at(node: &Node, symbols: &[String]) {
    eventually("all quotes are accepted", async || {
        (publish_at(node, symbols).await["accepted"] == symbols.len()).then_some(())
    })
    .await;
}

/// Enough names that each node of a small cluster owns some.
fn names(prefix: &str) -> Vec<String> {
    (0..30).map(|number| format!("{prefix}{number}")).collect()
}

#[tokio::test]
async fn symbols_with_signs_cross_the_nodes_of_a_cluster() {
    let cluster = Cluster::start(Plan { balancer: None, ..Plan::new(2) }).await;
    accepted_at(&cluster.nodes[0], &names("^A&B=")).await;
    assert_eq!(cluster.same_values(&names("^A&B=")).await, [1; 30]);
}
