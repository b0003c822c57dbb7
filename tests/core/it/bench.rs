//! `tickwire bench` against a cluster of real processes.

use serde_json::Value;
use tickwire_tests::{
    PUBLISH_KEY, binary,
    cluster::{Cluster, Plan},
    command, eventually,
};

#[tokio::test]
async fn sockets_are_spread_over_all_nodes_and_get_every_update() {
    let cluster = Cluster::start(Plan { balancer: None, ..Plan::new(3) }).await;
    let load = "bench ticker --sockets 6 --symbols 20 --topics 10 --rate 500 --via json --batch 10 --full-batches --for 1s --warm-up 200ms --json";
    let report = run(&cluster, load).await;
    assert_eq!(report["ingest"]["accepted"], 600, "{report}");
    assert_eq!(report["delivered"]["covered"], report["delivered"]["owed"], "{report}");
    assert!(report["server"]["cpu_seconds"].is_number(), "{report}");
    for node in &cluster.nodes {
        eventually("the node has counted its deliveries", async || {
            (node.metric("tickwire_delivery_lag_seconds_count", "").await > 0.0).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn shuffled_quotes_and_trades_at_all_nodes_give_one_update_for_each_quote() {
    for via in ["grpc", "json"] {
        let cluster = Cluster::start(Plan::new(3)).await;
        let mut load = format!(
            "bench ticker --sockets 6 --symbols 20 --topics 10 --rate 500 --via {via} --batch 10 --full-batches --for 1s --warm-up 200ms \
             --json --shuffle --trades 4"
        );
        for node in &cluster.nodes[1..] {
            let address = if via == "grpc" { node.place.grpc } else { node.place.http };
            load = format!("{load} --spread {address}");
        }
        let report = run(&cluster, &load).await;
        assert_eq!(report["ingest"]["accepted"], 600, "{report}");
        assert_eq!(report["delivered"]["covered"], 3 * 600, "{report}");
        eventually("each node has forwarded quotes, and all trades are counted", async || {
            let mut trades = 0.0;
            for node in &cluster.nodes {
                (node.metric("tickwire_quotes_forwarded_total", "").await > 0.0).then_some(())?;
                trades += node.metric("tickwire_trades_accepted_total", "").await;
            }
            ((trades - 150.0).abs() < 0.5).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn trades_are_refused_for_a_peer() {
    let load = "bench ticker --trades 4 --peer nats=127.0.0.1:1,127.0.0.1:2";
    let output = command(binary()).args(load.split(' ')).output().await.unwrap();
    assert!(!output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("--trades works only for Tickwire"), "{output:?}");
}

/// The report of a load with sockets at all nodes. All its checks must pass.
async fn run(cluster: &Cluster, load: &str) -> Value {
    let first = &cluster.nodes[0].place;
    let mut bench = command(binary());
    bench.args(load.split(' ')).args(["--url", &format!("ws://{}/socket", first.http), "--key", PUBLISH_KEY]);
    bench.args(["--grpc", &format!("grpc://{}", first.grpc), "--admin", &format!("http://{}", first.admin)]);
    for node in &cluster.nodes[1..] {
        bench.args(["--node", &node.place.http.to_string()]);
    }
    let output = bench.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}
