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
    let first = &cluster.nodes[0].place;
    let load = "bench ticker --sockets 6 --symbols 20 --topics 10 --rate 500 --via json --batch 10 --full-batches --for 1s --warm-up 200ms --json";
    let mut bench = command(binary());
    bench.args(load.split(' ')).args(["--url", &format!("ws://{}/socket", first.http), "--key", PUBLISH_KEY]);
    bench.args(["--grpc", &format!("grpc://{}", first.grpc), "--admin", &format!("http://{}", first.admin)]);
    for node in &cluster.nodes[1..] {
        bench.args(["--node", &node.place.http.to_string()]);
    }
    let output = bench.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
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
