//! The admin port.

use serde_json::{Value, json};

use crate::node::{ADMIN, PATIENCE, PUBLISHER, Socket, TestNode};

#[tokio::test]
async fn verbose_readiness_lists_all_checks() {
    let node = TestNode::start(&[r#"feed=[{"kind":"simulated"}]"#]).await;
    for path in ["/startupz", "/livez", "/readyz"] {
        let answer = node.client.get(node.admin(path)).send().await.unwrap();
        assert_eq!((answer.status().as_u16(), answer.text().await.unwrap().as_str()), (200, "ok\n"), "{path}");
    }
    let verbose = node.client.get(node.admin("/readyz?verbose")).send().await.unwrap().text().await.unwrap();
    for line in ["[+] startup ok", "[+] drain ok", "[+] workers ok", "[+] feed simulated ok", "ok"] {
        assert!(verbose.lines().any(|seen| seen == line), "{line} in\n{verbose}");
    }
    node.end().await;
}

/// If an exchange cannot be reached, it cannot be reached from any node. The node reports that, but stays ready.
/// Probes are often configured with a slash at the end. The path of a request does not change who may send it.
#[tokio::test]
async fn empty_path_segments_are_ignored_on_the_admin_port() {
    let node = TestNode::start(&[]).await;
    for path in ["/readyz/", "//livez", "/metrics/", "/debug//memory/", "/cluster//"] {
        assert_eq!(node.client.get(node.admin(path)).bearer_auth(ADMIN).send().await.unwrap().status(), 200, "{path}");
    }
    assert_eq!(node.client.post(node.admin("//drain/")).send().await.unwrap().status(), 401);
    assert_eq!(node.client.get(node.admin("/nosuch/")).send().await.unwrap().status(), 404);
    node.end().await;
}

#[tokio::test]
async fn unreachable_exchange_is_reported_but_node_stays_ready() {
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let feed = format!(r#"feed=[{{"kind":"binance","url":"ws://{nobody}/stream","symbols":["BTCUSDT"]}}]"#);
    let node = TestNode::start(&[&feed]).await;
    let told = async {
        loop {
            let answer = node.client.get(node.admin("/readyz?verbose")).send().await.unwrap();
            assert_eq!(answer.status(), 200);
            let text = answer.text().await.unwrap();
            if text.contains("[+] feed binance ok, but reconnecting: ") {
                break;
            }
        }
    };
    tokio::time::timeout(PATIENCE, told).await.unwrap();
    node.end().await;
}

#[tokio::test]
async fn metrics_of_dashboards_exist() {
    let node = TestNode::start(&[]).await;
    node.publish(json!({"symbol": "A", "bid": "1"})).await;
    let mut socket = Socket::open(&node, "").await;
    socket.join("ticker:A", json!({})).await;
    let metrics = node.metrics().await;
    for name in [
        "tickwire_connections",
        "tickwire_joins",
        "tickwire_quotes_ingested_total",
        "tickwire_deliveries_total",
        "tickwire_delivery_lag_seconds_bucket",
        "tickwire_queue_depth",
        "tickwire_queue_capacity",
        "tickwire_cluster_members",
        "tickwire_build_info",
        "process_resident_memory_bytes",
        "http_requests_total",
        "http_request_duration_seconds_bucket",
    ] {
        let starts = |line: &str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{']));
        assert!(metrics.lines().any(starts), "{name} in\n{metrics}");
    }
    node.end().await;
}

/// `rate()` does not see the first event of a new series. Series that alerts use must therefore exist from the start.
#[tokio::test]
async fn metrics_of_alerts_exist_from_start() {
    let node = TestNode::start(&[]).await;
    let metrics = node.metrics().await;
    for name in [
        "tickwire_quotes_ingested_total",
        "tickwire_conflated_total",
        "tickwire_dropped_total{reason=\"room_history\"}",
        "tickwire_dropped_total{reason=\"slow_consumer\"}",
        "tickwire_disconnects_total{reason=\"slow_consumer\"}",
        "tickwire_panics_total",
        "http_requests_total{status=\"200\",method=\"GET\"}",
    ] {
        assert!(metrics.lines().any(|line| line.starts_with(&format!("{name} "))), "{name} in\n{metrics}");
    }
    node.end().await;
}

/// The number of missing nodes is a metric. The node becomes unready only if `cluster.require` is set.
#[tokio::test]
async fn missing_nodes_are_counted_without_making_node_unready() {
    let node = TestNode::start(&["cluster.expect=3"]).await;
    let metrics = node.metrics().await;
    // Other nodes of this process use the same metrics, but none of them has `cluster.expect`.
    assert!(metrics.lines().any(|line| line == "tickwire_cluster_members{state=\"missing\"} 2"), "{metrics}");
    node.end().await;
}

#[tokio::test]
async fn only_probes_and_metrics_need_no_admin_key_even_on_loopback() {
    let node = TestNode::start(&[]).await;
    let status = async |path: &str, key: &str| {
        let request = node.client.get(node.admin(path)).header("host", "prometheus.example").bearer_auth(key);
        request.send().await.unwrap().status().as_u16()
    };

    for path in ["/startupz", "/livez", "/readyz", "/metrics"] {
        assert_eq!(status(path, "").await, 200, "{path}");
    }
    for path in ["/cluster", "/debug/tasks", "/observe/sockets", "/observe/messages?topic=ticker:A", "//cluster/"] {
        let found = [status(path, "").await, status(path, PUBLISHER).await, status(path, ADMIN).await];
        assert_eq!(found, [401, 403, 200], "{path}");
    }
    assert_eq!(status("/store/export", "").await, 401);
    node.end().await;
}

#[tokio::test]
async fn debug_endpoints_describe_node() {
    let node = TestNode::start(&[r#"feed=[{"kind":"simulated"}]"#, "node.id=n1"]).await;
    let get = async |path: &str| -> Value {
        node.client.get(node.admin(path)).bearer_auth(ADMIN).send().await.unwrap().json().await.unwrap()
    };
    let cluster = get("/cluster").await;
    assert_eq!(
        (&cluster["node"], &cluster["members"][0]["state"], &cluster["feeds"][0]["kind"]),
        (&json!("n1"), &json!("ready"), &json!("simulated"))
    );
    assert!(get("/debug/tasks").await["tasks"]["accept loop"]["running"].as_u64().unwrap() >= 1);
    assert!(get("/debug/memory").await["resident_bytes"].as_u64().unwrap() > 1_000_000);
    let index = node.client.get(node.admin("/")).send().await.unwrap().text().await.unwrap();
    assert!(index.contains("/readyz") && index.contains("Tickwire admin"));
    node.end().await;
}

#[tokio::test]
async fn drain_request_makes_node_unready_first() {
    let node = TestNode::start(&["drain.delay=60s"]).await;
    assert_eq!(node.client.post(node.admin("/drain")).bearer_auth(ADMIN).send().await.unwrap().status(), 202);
    crate::node::eventually("the node is unready", async || {
        node.client.get(node.admin("/readyz")).send().await.unwrap().status() == 503
    })
    .await;
    assert_eq!(node.client.get(node.admin("/livez")).send().await.unwrap().status(), 200);
    // A second request ends the node without waiting for the delay.
    node.stop.request();
    tokio::time::timeout(PATIENCE, node.ended).await.unwrap().unwrap().unwrap();
}
