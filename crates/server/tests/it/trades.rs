//! Tests trades on three nodes with real connections: each one arrives once and in order, on every protocol.

use std::ops::RangeInclusive;

use serde_json::{Value, json};
use tickwire_proto::v1::{self as pb, subscribe_response::Message};

use crate::{
    catch_all::MqttClient,
    cluster::{nodes, nodes_with},
    grpc,
    node::{PATIENCE, Socket, TestNode},
    stream::Events,
};

/// Enough symbols that each node owns one, nearly always.
const SYMBOLS: [&str; 8] = ["A", "B", "C", "D", "E", "F", "G", "H"];

/// Trades whose ids are also their prices.
fn trades(symbols: &[&str], ids: RangeInclusive<u64>) -> Value {
    let trade = |symbol, id: u64| json!({"symbol": symbol, "trade": id, "last": id, "last_size": "0.1", "ts": 1_700_000_000_000 + id});
    ids.flat_map(|id| symbols.iter().map(move |symbol| trade(symbol, id))).collect()
}

async fn publish(node: &TestNode, trades: Value) {
    let count = trades.as_array().unwrap().len();
    let answer = node.publish(trades).await;
    assert_eq!(answer["accepted"], count, "{answer}");
}

fn ids(message: &Value) -> Vec<u64> {
    message["trades"].as_array().unwrap().iter().map(|it| it["trade"].as_str().unwrap().parse().unwrap()).collect()
}

/// Reads until each symbol has the last of these trades, and checks that it got exactly these. Returns the last message of the first symbol.
async fn expect(socket: &mut Socket, expected: RangeInclusive<u64>) -> Value {
    let mut got = vec![Vec::new(); SYMBOLS.len()];
    let mut last = Value::Null;
    while got.iter().any(|ids| ids.last() != Some(expected.end())) {
        let message = socket.next().await;
        let place = SYMBOLS.iter().position(|symbol| message[2] == format!("trades:{symbol}")).unwrap();
        assert_eq!((&message[3], &message[4]["n"]), (&json!("trades"), &json!(ids(&message[4]).len())), "{message}");
        got[place].extend(ids(&message[4]));
        assert_eq!(message[4]["seq"], json!(got[place].last()));
        if place == 0 {
            last = message[4].clone();
        }
    }
    assert_eq!(got, vec![Vec::from_iter(expected); SYMBOLS.len()]);
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trades_that_are_sent_twice_during_a_drain_arrive_once_and_in_order() {
    let mut nodes = nodes(3).await;
    let mut sockets = Vec::new();
    for node in &nodes[..2] {
        let mut socket = Socket::open(node, "").await;
        for symbol in SYMBOLS {
            assert_eq!(socket.join(&format!("trades:{symbol}"), json!({})).await.1["trades"], json!([]));
        }
        sockets.push(socket);
    }
    publish(&nodes[2], trades(&SYMBOLS, 1..=50)).await;
    let seen = expect(&mut sockets[0], 1..=50).await;
    let leaving = nodes.pop().unwrap();
    leaving.stop.request();
    for first in (1..=200).step_by(10) {
        for node in &nodes {
            publish(node, trades(&SYMBOLS, first..=first + 9)).await;
        }
    }
    tokio::time::timeout(PATIENCE, leaving.ended).await.unwrap().unwrap().unwrap();
    publish(&nodes[0], trades(&SYMBOLS, 1..=210)).await;
    expect(&mut sockets[0], 51..=210).await;
    assert_eq!(expect(&mut sockets[1], 1..=210).await["epoch"], seen["epoch"]);

    let (_, resumed) = Socket::open(&nodes[1], "").await.join("trades:A", json!({"since": seen})).await;
    assert_eq!((ids(&resumed), &resumed["recovered"]), ((51..=210).collect(), &json!(true)));
    let (_, ticker) = nodes[1].get("/v1/quotes/A").await;
    assert!(ticker.to_string().contains(r#""last_ts":1700000000210000"#), "{ticker}");
    for node in nodes {
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_client_learns_how_many_trades_it_has_missed_and_fetches_them() {
    const COUNT: u64 = 3_000;
    let nodes = nodes(3).await;
    let mut socket = Socket::open(&nodes[0], "").await;
    assert_eq!(socket.join("trades:A", json!({"max_rate": "2s"})).await.0, "ok");
    publish(&nodes[1], trades(&["A"], 1..=COUNT)).await;
    let mut all = Vec::new();
    let mut fetched = 0;
    while all.last() != Some(&COUNT) {
        let message = socket.next().await[4].take();
        let missing = message["n"].as_u64().unwrap() - ids(&message).len() as u64;
        if missing > 0 {
            let path =
                format!("/v1/trades/A?since={}/{}&limit={missing}", message["epoch"].as_str().unwrap(), all.len());
            all.extend(ids(&nodes[2].get(&path).await.1));
            fetched += missing;
        }
        all.extend(ids(&message));
    }
    assert_eq!(all, Vec::from_iter(1..=COUNT));
    assert!(fetched > 0);
    for path in ["/v1/trades/A?since=7", "/v1/trades/A?limit=20001"] {
        assert_eq!(nodes[0].get(path).await.1["code"], "invalid_params", "{path}");
    }
    for node in nodes {
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn socket_that_reads_nothing_of_many_busy_symbols_stays_open_and_counts_every_trade() {
    const ROUNDS: u64 = 4;
    const COUNT: u64 = 1_000;
    let symbols = Vec::from_iter((0..12).map(|number| format!("S{number}")));
    let node = TestNode::start(&[]).await;
    let tcp = tokio::net::TcpSocket::new_v4().unwrap();
    tcp.set_recv_buffer_size(4_096).unwrap();
    let tcp = tokio_tungstenite::MaybeTlsStream::Plain(tcp.connect(node.addresses.http).await.unwrap());
    let url = format!("ws://{}/socket/websocket?vsn=2.0.0", node.addresses.http);
    let mut socket = Socket::on(tokio_tungstenite::client_async(url, tcp).await.unwrap().0);
    for symbol in &symbols {
        assert_eq!(socket.join(&format!("trades:{symbol}"), json!({})).await.0, "ok");
    }
    // Long ids fill the buffers of the kernel with few trades.
    let trade = |symbol: &str, id: u64| json!({"symbol": symbol, "trade": format!("{id:0120}"), "last": "1"});
    for (round, symbol) in (0..ROUNDS).flat_map(|round| symbols.iter().map(move |symbol| (round, symbol))) {
        publish(&node, (1..=COUNT).map(|id| trade(symbol, round * COUNT + id)).collect()).await;
    }
    let mut counted = vec![0; symbols.len()];
    let mut listed = 0;
    while counted.iter().any(|count| *count < ROUNDS * COUNT) {
        let message = socket.next().await;
        let place = symbols.iter().position(|symbol| message[2] == format!("trades:{symbol}")).unwrap();
        counted[place] += message[4]["n"].as_u64().unwrap();
        assert_eq!([json!(ids(&message[4]).last()), message[4]["seq"].clone()], [counted[place]; 2]);
        listed += ids(&message[4]).len() as u64;
    }
    assert!(listed < counted.iter().sum(), "the socket was never blocked");
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_protocols_have_the_same_trades_on_every_node() {
    let sets = "mqtt.websocket=true\nchannel=[{pattern='ticker:B', kind='ticker', join='token'}]";
    let nodes = nodes_with(3, |_| sets.to_owned()).await;
    publish(&nodes[0], trades(&["A"], 1..=1)).await;
    let mqtt_payload = |packet: Vec<u8>| {
        let start = packet.windows(9).position(|topic| topic == b"$trades/A").unwrap() + 9;
        serde_json::from_slice::<Value>(&packet[start..]).unwrap()
    };
    for (node, id) in nodes.iter().zip(2..) {
        let mut events = Events::open(node, "topics=trades:A", None).await;
        let request =
            pb::SubscribeRequest { topics: vec!["trades:A".to_owned()], max_rate_ms: 0, ..Default::default() };
        let mut calls = grpc::client(node).await.subscribe(request).await.unwrap().into_inner();
        let mut mqtt = MqttClient::connect(node, &node.token(&id.to_string(), &["ticker:A"], PATIENCE * 6)).await;
        assert!(mqtt.subscribe("$trades/A").await);
        for (name, expected) in [("snapshot", Vec::from_iter(1..id)), ("trades", vec![id])] {
            let event = events.next().await.unwrap();
            assert_eq!((event.name.as_str(), ids(&event.data)), (name, expected.clone()));
            assert_eq!(ids(&mqtt_payload(mqtt.next().await)), expected);
            let Some(Message::Trades(got)) = calls.message().await.unwrap().unwrap().message else {
                panic!("expected trades")
            };
            assert_eq!(Vec::from_iter(got.trades.iter().map(|it| it.price.parse::<u64>().unwrap())), expected);
            publish(&nodes[0], trades(&["A"], id..=id)).await;
        }
        assert!(!mqtt.subscribe("$trades/B").await);
    }
    let cancellations = json!([4, 9].map(|id| json!({"symbol": "A", "trade": id, "action": "cancel"})));
    for node in &nodes {
        let answer = node.publish(cancellations.clone()).await;
        assert_eq!((&answer["accepted"], &answer["rejected"][0]["code"]), (&json!(1), &json!("unknown_trade")));
    }
    let (_, page) = nodes[1].get("/v1/trades/A?limit=1").await;
    assert_eq!((&page["seq"], &page["trades"][0]["action"]), (&json!(5), &json!("cancel")));
    for node in nodes {
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rights_to_trades_are_those_of_the_ticker() {
    let node = TestNode::start(&[r#"channel=[{pattern="ticker:*",kind="ticker",join="token"}]"#]).await;
    let token = node.token("7", &["ticker:A", "trades:B"], PATIENCE * 6);
    let mut socket = Socket::open(&node, &format!("&token={token}")).await;
    for (symbol, status, http) in [("A", "ok", 200), ("B", "error", 403)] {
        assert_eq!(socket.join(&format!("trades:{symbol}"), json!({})).await.0, status);
        for path in [format!("/v1/trades/{symbol}"), format!("/v1/stream?topics=trades:{symbol}")] {
            let answer = node.client.get(node.http(&path)).bearer_auth(&token).send().await.unwrap();
            assert_eq!(answer.status(), http, "{path}");
        }
    }
    node.end().await;
}
