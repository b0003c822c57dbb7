//! Reads of symbols that move or whose owner is gone.

use std::time::Duration;

use serde_json::{Value, json};
use tickwire_pubsub::Lane;

use crate::tests::cluster::{Guest, PATIENCE, TestCluster, TestNode, eventually};

const MINUTE: i64 = 60_000_000;

async fn read(node: &TestNode, path: &str) -> (u16, Value) {
    let answer = reqwest::get(node.http(path)).await.unwrap();
    (answer.status().as_u16(), answer.json().await.unwrap())
}

/// Publishes a quote with a timestamp in this minute after 1970.
async fn publish(node: &TestNode, symbol: &str, minute: i64, price: u32) {
    let quote = json!({"symbol": symbol, "bid": price, "ask": price, "ts": minute * MINUTE});
    let answer: Value = node.post("/v1/quotes", quote, &[]).await.json().await.unwrap();
    assert_eq!(answer["accepted"], 1, "{answer}");
}

/// The closing prices of a symbol's bars, and whether each bar has a gap.
async fn closes(node: &TestNode, symbol: &str) -> Vec<(String, bool)> {
    let (_, answer) = read(node, &format!("/v1/bars/{symbol}")).await;
    let close = |bar: &Value| (bar["close"].as_str().unwrap().to_owned(), bar["gap"] == true);
    answer["bars"].as_array().map(|bars| bars.iter().map(close).collect()).unwrap_or_default()
}

fn shown(closes: &[(&str, bool)]) -> Vec<(String, bool)> {
    closes.iter().map(|(close, gap)| ((*close).to_owned(), *gap)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bars_move_with_their_symbol_and_mark_a_gap_after_a_crash() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let symbol = cluster.symbol_of(0);
    publish(&cluster.nodes[1], &symbol, 1, 1).await;
    publish(&cluster.nodes[1], &symbol, 2, 2).await;
    for node in &cluster.nodes {
        let whole = shown(&[("1", false), ("2", false)]);
        eventually("every node tells them", async || closes(node, &symbol).await == whole).await;
    }
    let going = cluster.nodes.remove(0);
    going.node.lifecycle.stop.drain();
    tokio::time::timeout(PATIENCE, going.ended).await.expect("the drain ends").unwrap().unwrap();
    publish(&cluster.nodes[0], &symbol, 2, 3).await;
    publish(&cluster.nodes[1], &symbol, 3, 4).await;
    for node in &cluster.nodes {
        let whole = shown(&[("1", false), ("3", false), ("4", false)]);
        eventually("nothing is missing", async || closes(node, &symbol).await == whole).await;
    }

    let owner = cluster.nodes.iter().position(|it| it.node.market.owner_elsewhere(&symbol.parse().unwrap()).is_none());
    cluster.crash(owner.unwrap());
    let left = &cluster.nodes[1 - owner.unwrap()];
    publish(left, &symbol, 3, 5).await;
    publish(left, &symbol, 4, 6).await;
    let rest = shown(&[("5", true), ("6", false)]);
    eventually("they begin anew, with a gap", async || closes(left, &symbol).await == rest).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_names_nodes_that_do_not_answer() {
    let cluster = TestCluster::start(2, &[]).await;
    let [a, b] = &cluster.nodes[..] else { panic!("two nodes") };
    let (own, others) = (cluster.symbol_of(0), cluster.symbol_of(1));
    for symbol in [&own, &others] {
        publish(a, symbol, 1, 1).await;
    }
    let listed = async || {
        let (_, answer) = read(a, "/v1/quotes").await;
        let names =
            answer["quotes"].as_array().unwrap().iter().map(|quote| quote["symbol"].as_str().unwrap().to_owned());
        (names.collect::<Vec<_>>(), answer["missing"].clone())
    };
    let mut both = vec![own.clone(), others.clone()];
    both.sort_unstable();
    assert_eq!(listed().await, (both, Value::Null));
    cluster.network.cut(&a.id, &b.id);
    assert_eq!(listed().await, (vec![own], json!(["n1"])));
    let (status, problem) = read(a, &format!("/v1/bars/{others}")).await;
    assert_eq!((status, &problem["code"]), (503, &json!("owner_unreachable")));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_is_complete_while_symbols_move() {
    const SYMBOLS: usize = 600;
    let mut cluster = TestCluster::start(2, &[]).await;
    let quotes: Vec<_> = (0..SYMBOLS).map(|it| json!({"symbol": format!("S{it:03}"), "bid": 1, "ask": 2})).collect();
    assert_eq!(cluster.nodes[0].post("/v1/quotes", json!(quotes), &[]).await.status(), 202);
    let going = cluster.nodes.remove(0);
    let staying = &cluster.nodes[0];
    let expect_all = async || {
        let (_, answer) = read(staying, "/v1/quotes?limit=1000").await;
        assert_eq!((answer["quotes"].as_array().unwrap().len(), &answer["missing"]), (SYMBOLS, &Value::Null));
    };
    expect_all().await;
    // The drain begins while a request is on its way, however soon it ends.
    tokio::join!(expect_all(), async { going.node.lifecycle.stop.drain() });
    while !going.ended.is_finished() {
        expect_all().await;
    }
    expect_all().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refresh_reports_the_result_of_each_node() {
    let cluster = TestCluster::start(3, &[]).await;
    let quote = json!({"symbol": "EURUSD", "bid": "1.1", "ask": "1.2"});
    assert_eq!(cluster.nodes[1].post("/v1/quotes", quote, &[]).await.status(), 202);
    let answer = cluster.nodes[0].post("/v1/cache/EURUSD/refresh", json!({}), &[]).await;
    let answer: Value = answer.json().await.unwrap();
    let nodes = answer["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 3);
    for node in nodes {
        assert_eq!((&node["result"], &node["after"]), (&json!("ok"), &nodes[0]["after"]), "{answer}");
        assert_eq!(node["after"]["seq"], 1, "{answer}");
    }
    // A node without a link that still counts as alive is reported as unreachable.
    cluster.network.cut(&cluster.nodes[0].id, &cluster.nodes[2].id);
    let answer = cluster.nodes[0].post("/v1/cache/NONE/refresh", json!({}), &[]).await;
    let answer: Value = answer.json().await.unwrap();
    let results: Vec<_> = answer["nodes"].as_array().unwrap().iter().map(|node| node["result"].clone()).collect();
    assert!(results[0] != "ok" && results[2] == "unreachable", "{answer}");
    cluster.end().await;
}

/// Without a refresh a lost update is only noticed when the next one arrives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refresh_fetches_lost_updates() {
    let cluster = TestCluster::start(2, &[]).await;
    let [a, b] = &cluster.nodes[..] else { panic!("two nodes") };
    let symbol = cluster.symbol_of(0);
    let publish = async |bid: u32| {
        let quote = json!({"symbol": symbol, "bid": bid, "ask": 9});
        assert_eq!(a.post("/v1/quotes", quote, &[]).await.status(), 202);
    };
    publish(1).await;
    // The owner announces its claim after the first quote. Without this wait the join could be earlier, and its node would fetch the updates
    // itself.
    cluster.settle().await;
    let mut guest = Guest::join(b, &format!("ticker:{symbol}")).await;
    publish(2).await;
    // The status of the first quote may still be on its way.
    let mut update = guest.next().await;
    if update[3] == "status" {
        update = guest.next().await;
    }
    assert_eq!(update[4]["bid"], "2", "{update}");
    cluster.network.set_lossy(&a.id, &b.id, Lane::Publish, true);
    publish(3).await;
    publish(4).await;
    assert_eq!(guest.next_within(Duration::from_millis(100)).await, None);
    let answer = a.post(&format!("/v1/cache/{symbol}/refresh"), json!({}), &[]).await;
    let answer: Value = answer.json().await.unwrap();
    let seqs = |node: &Value| (node["before"]["seq"].clone(), node["after"]["seq"].clone());
    let seqs: Vec<_> = answer["nodes"].as_array().unwrap().iter().map(seqs).collect();
    assert_eq!(seqs, [(json!(4), json!(4)), (json!(2), json!(4))], "{answer}");
    assert_eq!(answer["nodes"][0]["after"], answer["nodes"][1]["after"]);

    // A late worker conflates the two updates.
    let first = guest.next().await;
    if first[4]["n"] == 2 {
        assert_eq!(first[4]["seq"], 4);
    } else {
        assert_eq!([&first[4]["seq"], &guest.next().await[4]["seq"]], [3, 4]);
    }
    cluster.end().await;
}
