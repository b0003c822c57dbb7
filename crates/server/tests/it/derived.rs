//! Tests the topics of bars, statistics and movers on all transports.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tickwire_proto::v1::{self as pb, subscribe_response::Message};

use crate::{
    cluster::nodes,
    grpc,
    node::{PATIENCE, Socket, TestNode, eventually},
    stream::Events,
};

const MINUTE: i64 = 60_000_000;

/// The start of a recorded hour, in 2024.
const HOUR: i64 = 1_714_554_000_000_000;

/// Publishes a quote with a time in this minute of the hour.
async fn publish(node: &TestNode, symbol: &str, minute: i64, price: u32) {
    let quote = json!({"symbol": symbol, "bid": price, "ask": price, "ts": HOUR + minute * MINUTE});
    assert_eq!(node.publish(quote).await["accepted"], 1);
}

/// Waits until a symbol has this many bars.
async fn has_bars(node: &TestNode, symbol: &str, count: usize) {
    eventually("the quotes are in the bars", async || {
        let (_, answer) = node.get(&format!("/v1/bars/{symbol}")).await;
        answer["bars"].as_array().is_some_and(|bars| bars.len() == count)
    })
    .await;
}

/// The minute and the closing price of a bar.
fn shown(bar: &Value) -> (i64, String) {
    ((bar["start"].as_i64().unwrap() - HOUR) / MINUTE, bar["close"].as_str().unwrap().to_owned())
}

/// Reads events until one of this name arrives that fulfils a condition.
pub(crate) async fn event(socket: &mut Socket, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    loop {
        let message = socket.next().await;
        if message[3] == name && holds(&message[4]) {
            return message[4].clone();
        }
    }
}

#[tokio::test]
async fn bars_topic_begins_with_newest_bars_and_continues_with_changes() {
    let node = TestNode::start(&[]).await;
    // A symbol can contain colons.
    let symbol = "X:EURUSD";
    for minute in 1..=5 {
        publish(&node, symbol, minute, 1).await;
    }
    has_bars(&node, symbol, 5).await;
    let mut socket = Socket::open(&node, "").await;
    let (status, reply) = socket.join("bars:X:EURUSD:1m", json!({"limit": 3})).await;
    assert_eq!((status.as_str(), &reply["symbol"], &reply["interval"]), ("ok", &json!(symbol), &json!("1m")));
    let bars: Vec<_> = reply["bars"].as_array().unwrap().iter().map(shown).collect();
    assert_eq!(bars, [3, 4, 5].map(|minute| (minute, "1".to_owned())));
    let (_, answer) = node.get("/v1/bars/X:EURUSD?limit=3").await;
    assert_eq!(answer["bars"], reply["bars"]);

    publish(&node, symbol, 5, 2).await;
    assert_eq!(shown(&event(&mut socket, "bar_update", |_| true).await), (5, "2".to_owned()));
    publish(&node, symbol, 6, 3).await;
    assert_eq!(shown(&event(&mut socket, "bar", |_| true).await), (5, "2".to_owned()));
    assert_eq!(shown(&event(&mut socket, "bar_update", |_| true).await), (6, "3".to_owned()));
    node.end().await;
}

#[tokio::test]
async fn wrong_topics_and_parameters_are_refused() {
    let node = TestNode::start(&[]).await;
    for (topic, params, reason) in [
        ("bars:EURUSD:7m", json!({}), "unknown_interval"),
        ("bars:EURUSD", json!({}), "unknown_interval"),
        ("bars:a b:1m", json!({}), "unknown symbol"),
        ("stats:", json!({}), "unknown symbol"),
        ("top:other", json!({}), "unmatched topic"),
        ("bars:EURUSD:1m", json!({"limit": 5_000}), "invalid_params"),
    ] {
        let (status, response) = Socket::open(&node, "").await.join(topic, params).await;
        assert_eq!((status.as_str(), &response["reason"]), ("error", &json!(reason)), "{topic}");
    }
    for (topic, code) in [("bars:EURUSD:7m", "unknown_interval"), ("stats:a%20b", "unknown_symbol")] {
        let (status, problem) = node.get(&format!("/v1/stream?topics={topic}")).await;
        assert_eq!((status, &problem["code"]), (404, &json!(code)), "{topic}");
    }
    node.end().await;
}

#[tokio::test]
async fn readers_of_a_ticker_may_read_its_bars_and_statistics() {
    let channels = r#"channel=[{pattern="ticker:*",kind="ticker",join="token"}]"#;
    let node = TestNode::start(&[channels]).await;
    let join = async |allow: &[&str], topic: &str| {
        let token = node.token("ann", allow, PATIENCE);
        let (status, response) = Socket::open(&node, &format!("&token={token}")).await.join(topic, json!({})).await;
        if status == "ok" { status } else { response["reason"].as_str().unwrap().to_owned() }
    };
    for (allow, topic, expected) in [
        (&["ticker:A"][..], "bars:A:1m", "ok"),
        (&["ticker:A"], "stats:A", "ok"),
        (&["ticker:A"], "stats:B", "unauthorized"),
        (&["bars:*", "stats:*", "top:*"], "bars:A:1m", "unauthorized"),
        (&["ticker:A", "ticker:B*"], "top:movers", "unauthorized"),
        (&["ticker:*"], "top:movers", "ok"),
    ] {
        assert_eq!(join(allow, topic).await, expected, "{allow:?} {topic}");
    }
    let (status, problem) = node.get("/v1/stream?topics=bars:A:1m").await;
    assert_eq!((status, &problem["code"]), (401, &json!("unauthorized")));
    assert!(problem["detail"].as_str().unwrap().contains("ticker:A"), "{problem}");

    // A new token applies to these topics too.
    let token = node.token("ann", &["ticker:*"], PATIENCE);
    let mut socket = Socket::open(&node, &format!("&token={token}")).await;
    assert_eq!(socket.join("stats:A", json!({})).await.0, "ok");
    let token = node.token("ann", &["ticker:B"], PATIENCE);
    socket.send(json!(["1", "9", "stats:A", "access_token", {"access_token": token}])).await;
    assert_eq!(socket.reply().await.0, "ok");
    assert_eq!(socket.next().await[3], "phx_close");
    node.end().await;
}

#[tokio::test]
async fn configured_channel_keeps_the_name_of_a_derived_topic() {
    let channels = r#"channel=[{pattern="ticker:*",kind="ticker"},{pattern="bars:*",kind="room",write="anyone",broadcast=["bar"]}]"#;
    let node = TestNode::start(&[channels]).await;
    let (mut one, mut other) = (Socket::open(&node, "").await, Socket::open(&node, "").await);
    for socket in [&mut one, &mut other] {
        assert_eq!(socket.join("bars:old town:1m", json!({})).await, ("ok".to_owned(), json!({})));
    }
    one.send(json!(["1", "2", "bars:old town:1m", "bar", {"open": "till 2"}])).await;
    assert_eq!(other.next().await[4], json!({"open": "till 2"}));
    node.end().await;
}

#[tokio::test]
async fn statistics_are_in_the_quotes_and_in_their_topic() {
    let node = TestNode::start(&[]).await;
    let mut socket = Socket::open(&node, "").await;
    assert_eq!(socket.join("stats:A", json!({})).await.1, json!({"updates": 0}));
    for price in ["2", "1.5", "4", "3"] {
        node.publish(json!({"symbol": "A", "bid": price, "ask": price})).await;
    }
    let mut expected =
        json!({"open": "2", "high": "4", "low": "1.5", "change": "1", "change_percent": "50.00", "updates": 4});
    let mut stats = event(&mut socket, "stats", |stats| stats["rate"] == "0.07").await;
    assert_eq!([&stats["day"]["price"], &stats["day"]["last"]], ["mid", "3"]);
    expected["day"] = stats["day"].clone();
    let figures = stats.as_object_mut().unwrap();
    // The quotes can lie in two minutes.
    figures.remove("volatility");
    assert_eq!([figures.remove("rate"), figures.remove("spread_bp")], [Some(json!("0.07")), Some(json!("0.0000"))]);
    assert_eq!(stats, expected);
    let (_, quote) = node.get("/v1/quotes/A").await;
    let (_, list) = node.get("/v1/quotes").await;
    assert_eq!((&quote["stats"], &list["quotes"][0]["stats"]), (&expected, &expected));
    let (_, reply) = Socket::open(&node, "").await.join("stats:A", json!({})).await;
    assert_eq!([&reply["change"], &reply["rate"]], ["1", "0.07"]);
    // A quote without both sides has no mid price.
    node.publish(json!({"symbol": "B", "bid": "1"})).await;
    assert_eq!(node.get("/v1/quotes/B").await.1["stats"], Value::Null);
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rate_spread_and_volatility_are_on_all_protocols_of_every_node() {
    let nodes = nodes(3).await;
    let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let quote = |age: u64, bid: u32, ask: u32| json!({"symbol": "A", "bid": bid, "ask": ask, "ts": now - age});
    nodes[0].publish(json!([quote(600, 99, 101), quote(300, 198, 202)])).await;
    let expected = ["0.00", "200.0000", "69.3147"];
    let figures = |stats: &Value| ["rate", "spread_bp", "volatility"].map(|name| stats[name].clone());
    eventually("the quotes are in the bars", async || nodes[0].get("/v1/quotes/A").await.1["stats"]["updates"] == 2)
        .await;
    for node in &nodes {
        assert_eq!(figures(&Socket::open(node, "").await.join("stats:A", json!({})).await.1), expected);
        assert_eq!(figures(&Events::open(node, "topics=stats:A", None).await.next().await.unwrap().data), expected);
        let subscribe =
            pb::SubscribeRequest { topics: vec!["stats:A".to_owned()], max_rate_ms: 0, ..Default::default() };
        let mut messages = grpc::client(node).await.subscribe(subscribe).await.unwrap().into_inner();
        let Some(Message::Statistics(stats)) = messages.message().await.unwrap().unwrap().message else {
            panic!("expected statistics")
        };
        assert_eq!([stats.rate, stats.spread_bp, stats.volatility], expected);
    }
    for node in nodes {
        node.end().await;
    }
}

#[tokio::test]
async fn event_streams_and_grpc_have_the_same_topics() {
    let node = TestNode::start(&[]).await;
    publish(&node, "A", 1, 1).await;
    has_bars(&node, "A", 1).await;
    let mut events = Events::open(&node, "topics=bars:A:1m,stats:B,top:movers", None).await;
    let topics = ["bars:A:1m", "stats:B", "top:movers"].map(str::to_owned);
    let subscribe = pb::SubscribeRequest { topics: topics.to_vec(), max_rate_ms: 0, ..Default::default() };
    let mut messages = grpc::client(&node).await.subscribe(subscribe).await.unwrap().into_inner();
    let mut snapshots = BTreeMap::new();
    for topic in &topics {
        let snapshot = events.next().await.unwrap();
        assert_eq!((snapshot.name.as_str(), snapshot.data["topic"].as_str()), ("snapshot", Some(topic.as_str())));
        let message = messages.message().await.unwrap().unwrap();
        snapshots.insert(message.topic, message.message.unwrap());
    }
    let Message::Bars(bars) = &snapshots["bars:A:1m"] else { panic!("{snapshots:?}") };
    assert_eq!((bars.interval.as_str(), bars.bars.len(), bars.bars[0].close.as_str()), ("1m", 1, "1"));
    assert_eq!(snapshots["stats:B"], Message::Statistics(pb::Statistics::default()));
    assert_eq!(snapshots["top:movers"], Message::Movers(pb::Movers::default()));

    publish(&node, "A", 2, 5).await;
    node.publish(json!([{"symbol": "B", "bid": "2", "ask": "2"}, {"symbol": "B", "bid": "3", "ask": "3"}])).await;
    let mut seen = Vec::new();
    while seen.len() < 4 {
        let event = events.next().await.unwrap();
        assert_eq!(event.name, "broadcast");
        let name = event.data["event"].as_str().unwrap().to_owned();
        if !seen.contains(&name) {
            seen.push(name);
        }
    }
    seen.sort_unstable();
    assert_eq!(seen, ["bar", "bar_update", "movers", "stats"]);
    let (mut complete, mut percent, mut rising) = (None, None, None);
    while complete.is_none() || percent.is_none() || rising.is_none() {
        match messages.message().await.unwrap().unwrap().message.unwrap() {
            Message::Bar(bar) => complete = Some(bar.close),
            Message::Statistics(statistics) => percent = Some(statistics.change_percent),
            Message::Movers(movers) => rising = Some(movers.up[0].symbol.clone()),
            _ => {}
        }
    }
    assert_eq!((complete.as_deref(), percent.as_deref(), rising.as_deref()), (Some("1"), Some("50.00"), Some("B")));
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn derived_topics_are_the_same_on_every_node() {
    let nodes = nodes(3).await;
    let symbols: Vec<_> = (0..12).map(|number| format!("SYM{number:02}")).collect();
    let mut sockets = Vec::new();
    for node in &nodes {
        let mut socket = Socket::open(node, "").await;
        for topic in ["top:movers", "stats:SYM11", "bars:SYM11:1s"] {
            assert_eq!(socket.join(topic, json!({})).await.0, "ok");
        }
        sockets.push(socket);
    }
    for price in [100, 101] {
        let quotes = symbols.iter().zip(0..).map(|(symbol, number)| {
            let price = if price == 100 { price } else { price + number };
            json!({"symbol": symbol, "bid": price, "ask": price})
        });
        assert_eq!(nodes[0].publish(quotes.collect()).await["accepted"], 12);
    }
    let expected: Vec<_> = symbols.iter().rev().take(10).map(|symbol| json!(symbol)).collect();
    for (socket, node) in sockets.iter_mut().zip(&nodes) {
        // The three topics change independently.
        let mut waiting = vec!["movers", "stats", "bar_update"];
        while !waiting.is_empty() {
            let message = socket.next().await;
            let payload = &message[4];
            let is_complete = match message[3].as_str().unwrap() {
                "movers" => payload["up"].as_array().unwrap().iter().map(|it| &it["symbol"]).eq(&expected),
                "stats" => payload["change"] == "12" && payload["updates"] == 2,
                _ => payload["close"] == "112",
            };
            waiting.retain(|event| !is_complete || message[3] != *event);
        }
        let (_, quote) = node.get("/v1/quotes/SYM11").await;
        assert_eq!(quote["stats"]["change_percent"], "12.00");
        let (_, list) = node.get("/v1/quotes").await;
        assert!(list["quotes"].as_array().unwrap().iter().all(|quote| quote["stats"]["updates"] == 2), "{list}");
    }
    for node in nodes {
        node.end().await;
    }
}
