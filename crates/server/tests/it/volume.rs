//! Tests bars and statistics of trades on all transports.

use std::time::SystemTime;

use serde_json::{Value, json};
use tickwire_proto::v1::{self as pb, subscribe_response::Message};

use crate::{
    cluster::nodes,
    derived::event,
    grpc,
    node::{Socket, TestNode, eventually},
};

const MINUTE: i64 = 60_000_000;

/// The start of the last complete hour.
fn last_hour() -> i64 {
    let now = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()).unwrap();
    (now / (60 * MINUTE) - 1) * 60 * MINUTE
}

/// Publishes a trade in each of the first minutes of an hour. Its id is the number of the minute, and its size is 0.5.
async fn publish_trades(node: &TestNode, symbol: &str, hour: i64, prices: &[&str]) {
    let trade = |(minute, price): (i64, &&str)| json!({"symbol": symbol, "trade": minute, "last": price, "last_size": "0.5", "ts": hour + minute * MINUTE});
    assert_eq!(node.publish((0..).zip(prices).map(trade).collect()).await["accepted"], prices.len());
    eventually("the trades are in the bars", async || {
        let (_, answer) = node.get(&format!("/v1/bars/{symbol}?price=trade")).await;
        answer["bars"].as_array().is_some_and(|bars| bars.len() == prices.len())
    })
    .await;
}

#[tokio::test]
async fn clients_get_trades_until_the_symbol_has_quotes_unless_they_choose() {
    let node = TestNode::start(&[]).await;
    let hour = last_hour();
    let mut socket = Socket::open(&node, "").await;
    assert_eq!(socket.join("bars:A:1m", json!({})).await.1["price"], "mid");
    publish_trades(&node, "A", hour, &["2.10"]).await;
    let bar = json!({"start": hour, "open": "2.10", "high": "2.10", "low": "2.10", "close": "2.10", "count": 1,
        "volume": "0.5", "turnover": "1.050", "trades": 1});
    assert_eq!(event(&mut socket, "bar_update", |_| true).await, bar);
    let (_, answer) = node.get("/v1/bars/A").await;
    assert_eq!((&answer["price"], &answer["bars"]), (&json!("trade"), &json!([bar])));
    assert_eq!(node.get("/v1/bars/A?price=mid").await.0, 404);
    assert_eq!(node.get("/v1/bars/A?price=bid").await.1["code"], "invalid_params");
    let (_, info) = node.get("/udf/symbols?symbol=A").await;
    assert_eq!(
        [&info["ticker"], &info["pricescale"], &info["volume_precision"]],
        [&json!("A@trade"), &json!(10), &json!(1)]
    );

    node.publish(json!({"symbol": "A", "bid": "7", "ask": "7"})).await;
    assert_eq!(event(&mut socket, "bar_update", |bar| bar["close"] == "7").await["volume"], Value::Null);
    assert_eq!(node.get("/v1/bars/A").await.1["price"], "mid");
    let (_, reply) = socket.join("bars:A:1m:trade", json!({})).await;
    assert_eq!((&reply["price"], &reply["bars"]), (&json!("trade"), &json!([bar])));
    let request =
        node.client.get(node.http("/v1/bars/A?price=trade")).header("accept", "application/vnd.tickwire.bars");
    let records = request.send().await.unwrap().bytes().await.unwrap();
    assert_eq!((records[12], &records[64..72]), (72, &0.5_f64.to_le_bytes()[..]));
    let (_, info) = node.get("/udf/symbols?symbol=A").await;
    assert_eq!((&info["ticker"], &info["prices"]), (&json!("A"), &json!(["mid", "trade"])));
    let (_, history) = node.get("/udf/history?symbol=A@trade&resolution=1&countback=9").await;
    assert_eq!([&history["v"], &history["turnover"], &history["trades"]], [&json!([0.5]), &json!([1.05]), &json!([1])]);
    let (_, quotes) = node.get("/udf/quotes?symbols=A@trade,A@mid").await;
    assert_eq!([&quotes["d"][0]["v"]["volume"], &quotes["d"][1]["v"]["volume"]], [&json!(0.5), &json!(1)]);
    node.end().await;
}

#[tokio::test]
async fn setting_chooses_the_series_of_each_symbol() {
    let node = TestNode::start(&[r#"bars.price={"A*"="mid",AB="trade"}"#]).await;
    for symbol in ["A", "AB", "C"] {
        let trade = json!({"symbol": symbol, "trade": 1, "last": "2", "last_size": "1"});
        assert_eq!(node.publish(json!([{"symbol": symbol, "bid": "7", "ask": "7"}, trade])).await["accepted"], 2);
    }
    let series = async |symbol: &str| node.get(&format!("/udf/symbols?symbol={symbol}")).await.1["prices"].clone();
    eventually("the last symbol has both series", async || series("C").await == json!(["mid", "trade"])).await;
    assert_eq!([series("A").await, series("AB").await], [json!(["mid"]), json!(["trade"])]);
    assert_eq!(node.get("/v1/bars/C?price=mid").await.1["bars"][0]["count"], 1, "a trade repeats no mid price");
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancellation_of_an_old_trade_reaches_bars_and_statistics_on_every_node() {
    let nodes = nodes(3).await;
    let hour = last_hour();
    let prices: Vec<_> = ["2", "9"].into_iter().chain(["3"; 30]).collect();
    publish_trades(&nodes[0], "A", hour, &prices).await;
    publish_trades(&nodes[0], "B", hour, &["5", "4"]).await;
    let mut sockets = Vec::new();
    for node in &nodes {
        let mut bars = Socket::open(node, "").await;
        let mut statistics = Socket::open(node, "").await;
        assert_eq!(bars.join("bars:A:1m:trade", json!({"limit": 5})).await.0, "ok");
        assert_eq!(statistics.join("stats:A", json!({})).await.1["traded"]["high"], "9");
        sockets.push((bars, statistics));
    }
    assert_eq!(nodes[1].publish(json!({"symbol": "A", "trade": 1, "action": "cancel"})).await["accepted"], 1);
    let traded = json!({"open": "2", "high": "3", "low": "2", "last": "3", "change": "1", "change_percent": "50.00",
        "trades": 31, "volume": "15.5", "turnover": "46.0", "vwap": "2.9677"});
    for ((bars, statistics), node) in sockets.iter_mut().zip(&nodes) {
        let bar = event(bars, "bar", |bar| bar["close"] == "2").await;
        assert_eq!([&bar["start"], &bar["trades"], &bar["revision"]], [&json!(hour + MINUTE), &json!(0), &json!(1)]);
        event(statistics, "stats", |stats| {
            stats["day"]["high"] == traded["high"]
                && *stats == json!({"updates": 0, "traded": traded, "day": stats["day"]})
        })
        .await;
        assert_eq!(node.get("/v1/quotes").await.1["quotes"][0]["stats"]["traded"], traded);
        let (_, active) = Socket::open(node, "").await.join("top:active", json!({})).await;
        assert_eq!([&active["symbols"][0]["symbol"], &active["symbols"][1]["symbol"]], ["A", "B"]);
        let (_, movers) = Socket::open(node, "").await.join("top:movers", json!({})).await;
        assert_eq!([&movers["up"][0]["symbol"], &movers["down"][0]["change"]], ["A", "-1"]);
    }
    for node in nodes {
        node.end().await;
    }
}

#[tokio::test]
async fn grpc_has_volumes() {
    let channels = r#"channel=[{pattern="ticker:*",kind="ticker"},{pattern="*",kind="topic"}]"#;
    let node = TestNode::start(&[channels]).await;
    publish_trades(&node, "A", last_hour(), &["3"]).await;
    let topics = ["bars:A:1m:trade", "stats:A", "top:active"].map(str::to_owned);
    let subscribe = pb::SubscribeRequest { topics: topics.to_vec(), max_rate_ms: 0, ..Default::default() };
    let mut messages = grpc::client(&node).await.subscribe(subscribe).await.unwrap().into_inner();
    for _ in topics {
        let traded = match messages.message().await.unwrap().unwrap().message.unwrap() {
            Message::Bars(pb::Bars { price, mut bars, .. }) if price == "trade" => {
                let pb::Bar { volume, turnover, trades, .. } = bars.remove(0);
                pb::Traded { volume, turnover, trades, ..Default::default() }
            }
            Message::Statistics(statistics) => statistics.traded.unwrap(),
            Message::Active(mut active) => active.symbols.remove(0).traded.unwrap(),
            other => panic!("{other:?}"),
        };
        assert_eq!((traded.volume.as_str(), traded.turnover.as_str(), traded.trades), ("0.5", "1.5", 1));
    }
    node.end().await;
}
