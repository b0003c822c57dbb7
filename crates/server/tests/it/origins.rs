//! Tests which web pages a server without the setting `origins` accepts.

use serde_json::Value;

use crate::node::TestNode;

const SOCKET: &str = r#"socket=[{path="/socket", y_websocket="/yjs", hocuspocus="/hocuspocus"}]"#;

/// Checks that all entry points for pages give the same decision.
async fn check(node: &TestNode, host: &str, origin: &str, is_accepted: bool) {
    let get = |path: &str| node.client.get(node.http(path)).header("host", host).header("origin", origin);
    let case = format!("{origin} at {host}");
    for (path, protocol) in
        [("/socket/websocket", "phoenix"), ("/yjs/a", "phoenix"), ("/hocuspocus", "phoenix"), ("/mqtt", "mqtt")]
    {
        let upgrade = get(path)
            .header("connection", "upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-protocol", protocol)
            .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==");
        assert_eq!(upgrade.send().await.unwrap().status(), if is_accepted { 101 } else { 403 }, "{path}, {case}");
    }
    let session: Value = get("/socket/longpoll").send().await.unwrap().json().await.unwrap();
    assert_eq!(session["status"], if is_accepted { 410 } else { 403 }, "{case}");
    for path in ["/v1/stream?topics=ticker:A", "/v1/quotes", "/udf/time"] {
        let answer = get(path).send().await.unwrap();
        assert_eq!(answer.headers().contains_key("access-control-allow-origin"), is_accepted, "{path}, {case}");
    }
}

#[tokio::test]
async fn server_on_loopback_accepts_pages_of_every_loopback_host() {
    let node = TestNode::start(&[SOCKET, "mqtt.websocket=true"]).await;
    for host in ["127.0.0.1:4000", "localhost:4000", "[::1]:4000"] {
        for origin in ["http://localhost:5173", "https://app.localhost", "http://127.0.0.2:3000", "http://[::1]:8080"] {
            check(&node, host, origin, true).await;
        }
    }
    for origin in [
        "https://app.example",
        "http://localhost.app.example",
        "http://127.0.0.1.app.example",
        "http://mylocalhost",
        "http://192.168.1.2:5173",
        "null",
    ] {
        check(&node, "127.0.0.1:4000", origin, false).await;
    }
    node.end().await;
}

#[tokio::test]
async fn request_through_a_proxy_accepts_only_pages_of_its_host() {
    let node = TestNode::start(&[SOCKET, "mqtt.websocket=true"]).await;
    check(&node, "quotes.example", "http://localhost:5173", false).await;
    check(&node, "quotes.example", "https://quotes.example", true).await;
    node.end().await;
}

#[tokio::test]
async fn configured_origins_replace_the_default() {
    let strict = SOCKET.replace("}]", r#", origins="same-host"}]"#);
    let node = TestNode::start(&[&strict, "mqtt.websocket=true"]).await;
    check(&node, "127.0.0.1:4000", "http://localhost:5173", false).await;
    check(&node, "127.0.0.1:4000", "http://127.0.0.1:5173", true).await;
    node.end().await;
}
