//! Tests what browsers, proxies and client libraries send: other paths, headers and bodies than the documentation shows.

use std::{io::Write as _, time::Duration};

use flate2::{Compression, write::GzEncoder};
use reqwest::{Method, Response, header::HeaderMap};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, client::IntoClientRequest as _};

use crate::node::{ADMIN, PUBLISHER, Socket, TestNode, eventually};

const PAGE: &str = "https://app.example";
const ORIGINS: &str = r#"socket=[{path="/socket", origins=["https://app.example"]}, {path="/a/b"}]"#;

async fn send(node: &TestNode, method: Method, path: &str, headers: &[(&str, &str)]) -> Response {
    let mut request = node.client.request(method, node.http(path));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.send().await.unwrap()
}

async fn get(node: &TestNode, path: &str, headers: &[(&str, &str)]) -> Response {
    send(node, Method::GET, path, headers).await
}

fn field<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap())
}

/// Opens a socket with these headers, and returns the status and code of a refusal.
async fn open(node: &TestNode, path: &str, headers: &[(&'static str, &str)]) -> Result<Socket, (u16, String)> {
    let mut request = format!("ws://{}{path}", node.addresses.http).into_client_request().unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    match tokio_tungstenite::connect_async(request).await {
        Ok((stream, _)) => Ok(Socket::on(stream)),
        Err(tungstenite::Error::Http(answer)) => {
            let code = answer.headers().get("x-tickwire-reason").map(|code| code.to_str().unwrap().to_owned());
            Err((answer.status().as_u16(), code.unwrap_or_default()))
        }
        Err(other) => panic!("expected a refusal, seen {other:?}"),
    }
}

#[tokio::test]
async fn empty_path_segments_are_ignored() {
    let node = TestNode::start(&[ORIGINS]).await;
    node.publish(json!([{"symbol": "A", "bid": "1", "ask": "2"}, {"symbol": "X/Y", "bid": "3"}])).await;
    for path in ["/v1/quotes/", "//v1/quotes", "/v1//quotes//?limit=10"] {
        let (status, answer) = node.get(path).await;
        assert_eq!((status, answer["quotes"].as_array().map(Vec::len)), (200, Some(2)), "{path}: {answer}");
    }
    for (path, bid) in [
        ("/v1/quotes/A/", "1"),
        ("/v1/quotes//A", "1"),
        ("//v1//quotes//A//", "1"),
        ("/v1/quotes/X/Y/", "3"),
        ("/v1/quotes/X%2FY/", "3"),
    ] {
        let (status, answer) = node.get(path).await;
        assert_eq!((status, &answer["bid"]), (200, &json!(bid)), "{path}: {answer}");
    }
    for path in ["//", "/v1/openapi.json/", "/v1/stream/?topics=ticker:A", "/v1//stream?topics=ticker:A"] {
        assert_eq!(get(&node, path, &[]).await.status(), 200, "{path}");
    }
    eventually("the first bar is there", async || node.get("/v1/bars/A/").await.0 == 200).await;
    for (path, body, status) in [
        ("/v1/quotes/", json!({"symbol": "B", "bid": "1"}), 202),
        ("/v1//topics/room:a/broadcast/", json!({"event": "news"}), 202),
        ("/v1/topics//room:a/broadcast", json!({"event": "news"}), 202),
        ("/v1/disconnect/", json!({"user": "ann"}), 202),
        ("/v1/cache/A/refresh/", json!({}), 200),
    ] {
        let request = node.client.post(node.http(path)).bearer_auth(ADMIN).json(&body);
        assert_eq!(request.send().await.unwrap().status(), status, "{path}");
        let request = node.client.post(node.http(path)).json(&body);
        assert_eq!(request.send().await.unwrap().status(), 401, "{path} needs a key");
    }
    for path in ["/socket//websocket?vsn=2.0.0", "//socket/websocket/?vsn=2.0.0", "/a//b//websocket?vsn=2.0.0"] {
        assert!(open(&node, path, &[]).await.is_ok(), "{path}");
    }
    assert_eq!(get(&node, "/socket//longpoll/?vsn=2.0.0", &[]).await.json::<Value>().await.unwrap()["status"], 410);
    node.end().await;
}

/// `/ES` is a future and `ES` a share.
#[tokio::test]
async fn slash_at_the_start_of_a_symbol_belongs_to_its_name() {
    let node = TestNode::start(&[]).await;
    node.publish(
        json!([{"symbol": "ES", "bid": "60"}, {"symbol": "/NQ", "bid": "20000"}, {"symbol": "Z/", "bid": "5"}]),
    )
    .await;
    assert_eq!(node.get("/v1/quotes//NQ").await.1["bid"], "20000");
    assert_eq!(node.get("/v1/quotes/Z/").await.1["bid"], "5");
    let (status, answer) = node.get("/v1/quotes//ES").await;
    assert_eq!((status, &answer["code"]), (404, &json!("unknown_symbol")));
    node.end().await;
}

#[tokio::test]
async fn presence_ignores_a_slash_at_the_end_of_the_path() {
    let room = r#"channel=[{"pattern":"room:*","kind":"room","presence":true}]"#;
    let node = TestNode::start(&[room]).await;
    let mut socket = Socket::open(&node, "").await;
    socket.join("room:a", json!({})).await;
    for path in ["/v1/presence/room:a", "/v1/presence/room:a/", "/v1/presence//room:a"] {
        let (status, answer) = node.get(path).await;
        assert_eq!((status, &answer["topic"], &answer["count"]), (200, &json!("room:a"), &json!(1)), "{path}");
    }
    node.end().await;
}

#[tokio::test]
async fn password_for_a_proxy_is_not_a_credential() {
    let node = TestNode::start(&[]).await;
    let basic = ("authorization", "Basic dXNlcjpwYXNzd29yZA==");
    for path in ["/", "/v1/quotes", "/v1/stream?topics=ticker:A"] {
        assert_eq!(get(&node, path, &[basic]).await.status(), 200, "{path}");
        assert_eq!(get(&node, path, &[("x-api-key", PUBLISHER), basic]).await.status(), 200, "{path}");
    }
    assert_eq!(get(&node, "/v1/quotes", &[("authorization", "Bearer wrong")]).await.status(), 401);
    let path = "/socket/websocket?vsn=2.0.0";
    assert!(open(&node, path, &[basic]).await.is_ok());
    assert_eq!(
        open(&node, path, &[("authorization", "Bearer wrong")]).await.err(),
        Some((403, "key_invalid".to_owned()))
    );
    assert_eq!(get(&node, "/socket/longpoll?vsn=2.0.0", &[basic]).await.json::<Value>().await.unwrap()["status"], 410);
    node.end().await;
}

#[tokio::test]
async fn token_of_a_visitor_without_login_is_no_token() {
    let node = TestNode::start(&[r#"channel=[{pattern="ticker:A", kind="ticker", join="token"}]"#]).await;
    for token in ["undefined", "null", ""] {
        let path = format!("/socket/websocket?vsn=2.0.0&token={token}");
        assert!(open(&node, &path, &[]).await.is_ok(), "{token:?}");
        let poll = get(&node, &format!("/socket/longpoll?vsn=2.0.0&token={token}"), &[]).await;
        assert_eq!(poll.json::<Value>().await.unwrap()["status"], 410, "{token:?}");
        let poll = get(&node, "/socket/longpoll?vsn=2.0.0", &[("x-phoenix-authtoken", token)]).await;
        assert_eq!(poll.json::<Value>().await.unwrap()["status"], 410, "{token:?}");
        let bearer = format!("Bearer {token}");
        assert_eq!(get(&node, "/v1/quotes", &[("authorization", &bearer)]).await.status(), 200, "{token:?}");
    }
    // `undefined` in base64, as phoenix.js sends its authToken.
    let protocols = ("sec-websocket-protocol", "phoenix, base64url.bearer.phx.dW5kZWZpbmVk");
    assert!(open(&node, "/socket/websocket?vsn=2.0.0", &[protocols]).await.is_ok());
    let user = node.token("ann", &["ticker:A"], Duration::from_secs(60));
    let mut socket = open(&node, &format!("/socket/websocket?vsn=2.0.0&token={user}"), &[protocols]).await.unwrap();
    assert_eq!(socket.join("ticker:A", json!({})).await.0, "ok", "the other token must count");
    assert_eq!(
        open(&node, "/socket/websocket?vsn=2.0.0&token=undefined1", &[]).await.err(),
        Some((403, "key_invalid".to_owned()))
    );
    node.end().await;
}

#[tokio::test]
async fn page_of_a_socket_origin_may_read_but_not_write() {
    let node = TestNode::start(&[ORIGINS, "auth.publish=open"]).await;
    for path in ["/v1/quotes", "/v1/stream?topics=ticker:A", "/v1/quotes/NOSUCH", "/v1/nosuch"] {
        let answer = get(&node, path, &[("origin", PAGE)]).await;
        assert_eq!(field(answer.headers(), "access-control-allow-origin"), Some(PAGE), "{path}");
        assert_eq!(field(answer.headers(), "vary"), Some("origin"), "{path}");
        assert!(field(answer.headers(), "access-control-expose-headers").unwrap().contains("retry-after"), "{path}");
        for other in [Some("https://evil.example"), Some("http://app.example"), Some("null"), None] {
            let origin: Vec<_> = other.iter().map(|other| ("origin", *other)).collect();
            let answer = get(&node, path, &origin).await;
            assert_eq!(field(answer.headers(), "access-control-allow-origin"), None, "{path} for {other:?}");
            assert_eq!(field(answer.headers(), "vary"), Some("origin"), "{path} for {other:?}");
        }
        assert_eq!(field(answer.headers(), "access-control-allow-credentials"), None);
    }
    let own = format!("http://{}", node.addresses.http);
    let answer = get(&node, "/v1/quotes", &[("origin", &own)]).await;
    assert_eq!(field(answer.headers(), "access-control-allow-origin"), Some(&*own), "the mount /a/b accepts this host");
    let write =
        node.client.post(node.http("/v1/quotes")).header("origin", PAGE).json(&json!({"symbol": "A", "bid": 1}));
    let write = write.send().await.unwrap();
    assert_eq!((write.status().as_u16(), field(write.headers(), "access-control-allow-origin")), (403, None));
    node.end().await;
}

#[tokio::test]
async fn preflight_allows_only_reads() {
    let node = TestNode::start(&[ORIGINS]).await;
    let ask = async |origin: &str, method: &str, headers: &str| {
        let fields = [
            ("origin", origin),
            ("access-control-request-method", method),
            ("access-control-request-headers", headers),
        ];
        send(&node, Method::OPTIONS, "/v1/stream?topics=ticker:A", &fields).await
    };
    let allowed = ask(PAGE, "GET", "authorization,last-event-id").await;
    let headers = allowed.headers();
    assert_eq!((allowed.status().as_u16(), field(headers, "access-control-allow-origin")), (204, Some(PAGE)));
    assert_eq!(field(headers, "access-control-allow-headers"), Some("authorization,last-event-id"));
    assert_eq!(field(headers, "access-control-allow-methods"), Some("GET, HEAD"));
    assert_eq!(field(headers, "access-control-max-age"), Some("3600"));
    assert_eq!((field(headers, "vary"), field(headers, "access-control-allow-credentials")), (Some("origin"), None));
    // Otherwise the browser could remember the permission and send a POST with JSON without asking.
    let json = ask(PAGE, "GET", "Content-Type").await;
    assert_eq!(field(json.headers(), "access-control-max-age"), Some("0"));
    for (origin, method) in [("https://evil.example", "GET"), (PAGE, "POST"), (PAGE, "DELETE")] {
        let refused = ask(origin, method, "authorization").await;
        assert_eq!((refused.status().as_u16(), field(refused.headers(), "vary")), (403, Some("origin")), "{method}");
        assert_eq!(refused.json::<Value>().await.unwrap()["code"], "origin_not_allowed");
    }
    assert_eq!(send(&node, Method::OPTIONS, "/v1/quotes", &[]).await.status(), 405, "without a page nothing changes");
    node.end().await;
}

const EVENTS: (&str, &str) = ("accept", "text/event-stream");

#[tokio::test]
async fn event_source_survives_temporary_refusals() {
    let proxy = r#"limits.trusted_proxies=["127.0.0.0/8"]"#;
    let node = TestNode::start(&[proxy, "limits.connections_per_address=1"]).await;
    let path = "/v1/stream?topics=ticker:A";
    let client = ("x-forwarded-for", "203.0.113.1");
    let open = get(&node, path, &[client, EVENTS]).await;
    assert_eq!(field(open.headers(), "cache-control"), Some("no-store, no-transform"));
    // The limit refuses this request before it reaches a route.
    let refused = get(&node, path, &[client, EVENTS, ("origin", PAGE)]).await;
    assert_eq!((refused.status().as_u16(), field(refused.headers(), "content-type")), (200, Some("text/event-stream")));
    assert_eq!(field(refused.headers(), "access-control-allow-origin"), Some("*"));
    assert_eq!(
        refused.text().await.unwrap(),
        "retry: 1000\nevent: close\ndata: {\"reason\":\"connections_per_address\"}\n\n"
    );
    let other = get(&node, path, &[client]).await;
    assert_eq!((other.status().as_u16(), field(other.headers(), "retry-after")), (429, Some("1")));
    drop(open);
    let missing = get(&node, "/v1/stream?topics=nosuch:a", &[EVENTS]).await;
    assert_eq!(missing.status(), 404, "a permanent refusal stays one");
    node.end().await;
}

#[tokio::test]
async fn event_id_with_odd_characters_starts_with_a_snapshot() {
    let node = TestNode::start(&[]).await;
    node.publish(json!({"symbol": "A", "bid": "1"})).await;
    for id in ["é/1", "/", "a/b/c", "%00/1", "x/18446744073709551616", "\"x\"/-1", ""] {
        let id = reqwest::header::HeaderValue::from_bytes(id.as_bytes()).unwrap();
        let request = node.client.get(node.http("/v1/stream?topics=ticker:A")).header("last-event-id", id.clone());
        let mut answer = request.send().await.unwrap();
        assert_eq!(answer.status(), 200, "{id:?}");
        let first = answer.chunk().await.unwrap().unwrap();
        assert!(String::from_utf8_lossy(&first).contains("\"recovered\":false"), "{id:?}");
    }
    node.end().await;
}

fn gzip(body: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(body.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn bodies_may_have_a_byte_order_mark_and_be_packed() {
    let node = TestNode::start(&["limits.body_bytes=10KiB"]).await;
    let post = async |path: &str, content_type: &str, encoding: &str, body: Vec<u8>| {
        let request = node.client.post(node.http(path)).bearer_auth(ADMIN).header("content-type", content_type);
        let answer = request.header("content-encoding", encoding).body(body).send().await.unwrap();
        let status = answer.status().as_u16();
        (status, answer.json::<Value>().await.unwrap_or_default()["code"].as_str().unwrap_or_default().to_owned())
    };
    let json = "application/json;charset=UTF-8";
    for (path, content_type, body) in [
        ("/v1/quotes", json, r#"{"symbol":"A","bid":"1"}"#),
        ("/v1/quotes", "Text/CSV; charset=utf-8; header=present", "symbol,bid\nA,1\n"),
        ("/v1/quotes", "application/x-ndjson; charset=utf-8", "{\"symbol\":\"A\",\"bid\":\"1\"}\n"),
        ("/v1/quotes", "application/jsonl", "{\"symbol\":\"A\",\"bid\":\"1\"}\n"),
        ("/v1/topics/room:a/broadcast", json, r#"{"event":"news"}"#),
        ("/v1/disconnect", json, r#"{"user":"ann"}"#),
    ] {
        let marked = format!("\u{feff}{body}");
        for (encoding, body) in
            [("Identity", marked.clone().into_bytes()), ("gzip", gzip(&marked)), ("X-Gzip", gzip(body))]
        {
            assert_eq!(
                post(path, content_type, encoding, body).await,
                (202, String::new()),
                "{path} {content_type} {encoding}"
            );
        }
    }
    let room = "/v1/topics/room:a/broadcast";
    let large = format!("{{\"event\":\"news\",\"payload\":\"{}\"}}", "x".repeat(1_000_000));
    for (encoding, body, expected) in [
        ("gzip", gzip(&large), (413, "body_too_large")),
        ("gzip", b"{}".to_vec(), (400, "invalid_gzip")),
        ("gzip", gzip("{}")[..10].to_vec(), (400, "invalid_gzip")),
        ("br", b"{}".to_vec(), (415, "unsupported_encoding")),
        ("gzip, gzip", gzip("{}"), (415, "unsupported_encoding")),
    ] {
        let (status, code) = post(room, json, encoding, body).await;
        assert_eq!((status, code.as_str()), expected, "{encoding}");
    }
    node.end().await;
}

#[tokio::test]
async fn refused_broadcast_says_what_the_topic_is_for() {
    let channels = r#"channel=[{"pattern":"ticker:*","kind":"ticker"},{"pattern":"occupancy:*","kind":"occupancy"}]"#;
    let node = TestNode::start(&[channels]).await;
    for (topic, expected) in [("ticker:A", "/v1/quotes"), ("occupancy:*", "last one leaves")] {
        let request = node.client.post(node.http(&format!("/v1/topics/{topic}/broadcast"))).bearer_auth(PUBLISHER);
        let answer: Value = request.json(&json!({"event": "news"})).send().await.unwrap().json().await.unwrap();
        assert_eq!(answer["code"], "not_a_room");
        assert!(answer["detail"].as_str().unwrap().contains(expected), "{answer}");
    }
    node.end().await;
}
