//! Tests that clients cannot exhaust the resources of a node.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::node::{PATIENCE, TestNode, rest};

#[tokio::test]
async fn connection_with_incomplete_headers_is_closed() {
    let node = TestNode::start(&["limits.header_timeout=1s"]).await;
    let beginnings = [
        (node.addresses.http, ""),
        (node.addresses.http, "P"),
        (node.addresses.http, "PRI * HTTP/2.0"),
        (node.addresses.http, "GET / HTTP/1.1\r\nhost: x\r\nx: "),
        (node.addresses.grpc, ""),
        (node.addresses.admin, "GET"),
    ];
    let hung_up = beginnings.map(async |(address, beginning)| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(beginning.as_bytes()).await.unwrap();
        let answer = rest(&mut stream).await;
        assert!(!answer.starts_with("HTTP/1.1 2"), "{beginning:?}: {answer}");
    });
    futures_util::future::join_all(hung_up).await;
    node.end().await;
}

#[tokio::test]
async fn invalid_and_oversized_headers_are_refused() {
    let node = TestNode::start(&[]).await;
    let giant = format!("GET / HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n", "a".repeat(200_000));
    for bytes in ["\u{0}\u{1}\u{2}\r\n\r\n", "GET\r\n\r\n", giant.as_str()] {
        let mut stream = TcpStream::connect(node.addresses.http).await.unwrap();
        // The node can close the connection before everything is written.
        let _ = stream.write_all(bytes.as_bytes()).await;
        let answer = rest(&mut stream).await;
        assert!(!answer.starts_with("HTTP/1.1 2"), "{answer}");
    }
    assert_eq!(node.get("/v1/quotes").await.0, 200);
    node.end().await;
}

#[tokio::test]
async fn stalled_reader_does_not_affect_other_streams() {
    let node = TestNode::start(&[r#"feed=[{"kind":"simulated","rate":2000}]"#]).await;
    let symbols = ["EURUSD", "GBPUSD", "BTCUSDT", "ETHUSDT"].map(|symbol| format!("ticker:{symbol}")).join(",");
    let mut stuck = TcpStream::connect(node.addresses.http).await.unwrap();
    stuck.write_all(format!("GET /v1/stream?topics={symbols} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
    crate::node::eventually("updates are made", async || {
        node.get("/v1/quotes/BTCUSDT").await.1["seq"].as_u64().is_some_and(|seq| seq > 300)
    })
    .await;
    let mut other = TcpStream::connect(node.addresses.http).await.unwrap();
    other.write_all(format!("GET /v1/stream?topics={symbols} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
    let mut head = [0; 512];
    tokio::time::timeout(Duration::from_secs(5), other.read_exact(&mut head)).await.unwrap().unwrap();
    assert!(head.starts_with(b"HTTP/1.1 200"));
    node.end().await;
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Builds an HTTP/2 frame (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Sends bytes until the node closes the connection.
async fn flood(address: std::net::SocketAddr, mut next: impl FnMut() -> Vec<u8>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(PREFACE).await.unwrap();
    let (mut reader, mut writer) = stream.split();
    let sending = async { while writer.write_all(&next()).await.is_ok() {} };
    let reading = async {
        let mut bytes = [0; 4096];
        while reader.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
    };
    let ended = async {
        tokio::select! {
            () = sending => {}
            () = reading => {}
        }
    };
    tokio::time::timeout(PATIENCE, ended).await.expect("the node did not close the connection in time");
}

/// A client that opens and resets requests causes work without limit (CVE-2023-44487).
#[tokio::test]
async fn rapid_reset_attack_closes_connection() {
    let node = TestNode::start(&[]).await;
    // `GET http /` with the authority `x`, from the static table of HPACK.
    let head = [0x82, 0x86, 0x84, 0x41, 0x01, b'x'];
    let mut stream = 1;
    flood(node.addresses.http, || {
        let mut batch = Vec::new();
        for _ in 0..500 {
            batch.extend(frame(1, 0x5, stream, &head));
            batch.extend(frame(3, 0, stream, &8_u32.to_be_bytes()));
            stream += 2;
        }
        batch
    })
    .await;
    assert_eq!(node.get("/v1/quotes").await.0, 200);
    node.end().await;
}

/// Request headers without an end, in any number of frames (CVE-2024-27316).
#[tokio::test]
async fn continuation_flood_closes_connection() {
    let node = TestNode::start(&[]).await;
    let mut begun = false;
    flood(node.addresses.http, || {
        let kind = if std::mem::replace(&mut begun, true) { 9 } else { 1 };
        // A literal header without an index: `x` with a value of 1000 characters, repeated.
        let field = [&[0x00, 0x01, b'x', 0x7f, 0xe9, 0x06][..], &[b'a'; 1000]].concat();
        frame(kind, 0, 1, &field)
    })
    .await;
    assert_eq!(node.get("/v1/quotes").await.0, 200);
    node.end().await;
}

#[tokio::test]
async fn old_connections_are_asked_to_reconnect() {
    let node = TestNode::start(&["limits.max_connection_age=3s"]).await;
    // Used for the upgrade below, when the connection is old.
    let mut old = TcpStream::connect(node.addresses.http).await.unwrap();
    let connected = Instant::now();
    old.write_all(b"GET /v1/quotes HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    assert!(old.read(&mut [0; 4096]).await.unwrap() > 0);
    let polls = node.http("/socket/longpoll?vsn=2.0.0");
    let session: Value = node.client.get(&polls).send().await.unwrap().json().await.unwrap();
    let mut events = crate::stream::Events::open(&node, "topics=ticker:A", None).await;
    assert_eq!(events.next().await.unwrap().name, "snapshot");
    let end = events.next().await.unwrap();
    assert_eq!((end.name.as_str(), end.data["reason"].as_str()), ("close", Some("max_connection_age")));
    // A client that sends requests gets the notice with a response, and loses no request.
    let mut stream = TcpStream::connect(node.addresses.http).await.unwrap();
    let mut answers = 0;
    loop {
        stream.write_all(b"GET /v1/quotes HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut answer = [0; 4096];
        let length = tokio::time::timeout(PATIENCE, stream.read(&mut answer)).await.unwrap().unwrap();
        let answer = String::from_utf8_lossy(&answer[..length]).to_ascii_lowercase();
        assert!(answer.starts_with("http/1.1 200"), "after {answers} answers: {answer:?}");
        answers += 1;
        if answer.contains("connection: close") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(answers > 1, "{answers}");
    // The response to an upgrade does not contain the notice, because an upgrade uses the header `connection` itself.
    tokio::time::sleep_until((connected + Duration::from_millis(3_100)).into()).await;
    let upgrade = "GET /socket/websocket?vsn=2.0.0 HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                   sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    old.write_all(upgrade.as_bytes()).await.unwrap();
    let mut answer = [0; 4096];
    let length = tokio::time::timeout(PATIENCE, old.read(&mut answer)).await.unwrap().unwrap();
    let answer = String::from_utf8_lossy(&answer[..length]).to_ascii_lowercase();
    assert!(answer.starts_with("http/1.1 101") && answer.contains("connection: upgrade"), "{answer:?}");
    // Long-polling sessions are not closed. Many clients would take a new session for the old one, and get no more messages.
    let heartbeat = json!([null, "1", "phoenix", "heartbeat", {}]).to_string();
    let request = node.client.post(format!("{polls}&token={}", session["token"].as_str().unwrap())).body(heartbeat);
    let answer: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(answer["status"], 200, "{answer}");
    node.end().await;
}

#[tokio::test]
async fn stream_of_a_thousand_topics_works_over_both_versions_of_http() {
    let node = TestNode::start(&[]).await;
    let topics: Vec<_> = (0..1_000).map(|number| format!("ticker:{number:050}")).collect();
    let url = node.http(&format!("/v1/stream?topics={}", topics.join(",")));
    for client in [reqwest::Client::builder().http1_only(), reqwest::Client::builder().http2_prior_knowledge()] {
        let answer = client.build().unwrap().get(&url).send().await.unwrap();
        assert_eq!(answer.status(), 200, "{:?}", answer.version());
    }
    node.end().await;
}
