//! Tests the limits per client address and per user, with and without a proxy, and the timeouts of connections.

use std::{net::SocketAddr, time::Duration};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_tungstenite::tungstenite::{self, client::IntoClientRequest as _};

use crate::{
    mqtt,
    node::{Socket, TestNode, eventually, rest},
};

const PROXY: &str = r#"limits.trusted_proxies=["127.0.0.0/8"]"#;

/// Opens a socket through a proxy for a client.
async fn open_for(node: &TestNode, client: &str, query: &str) -> Result<Socket, (u16, String)> {
    let url = format!("ws://{}/socket/websocket?vsn=2.0.0{query}", node.addresses.http);
    let mut request = url.into_client_request().unwrap();
    request.headers_mut().insert("x-forwarded-for", client.parse().unwrap());
    match tokio_tungstenite::connect_async(request).await {
        Ok((stream, _)) => Ok(Socket::on(stream)),
        Err(tungstenite::Error::Http(answer)) => {
            let reason = answer.headers().get("x-tickwire-reason").map(|reason| reason.to_str().unwrap().to_owned());
            Err((answer.status().as_u16(), reason.unwrap_or_default()))
        }
        Err(other) => panic!("expected a refusal, seen {other:?}"),
    }
}

#[tokio::test]
async fn connections_per_address_are_limited() {
    let node = TestNode::start(&["limits.connections_per_address=2"]).await;
    let mut held = Vec::new();
    for _ in 0..2 {
        held.push(Socket::open(&node, "").await);
    }
    let mut third = TcpStream::connect(node.addresses.http).await.unwrap();
    third.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let answer = rest(&mut third).await;
    assert!(answer.starts_with("HTTP/1.1 429") && answer.contains("retry-after: 1"), "{answer}");
    let body: Value = serde_json::from_str(answer.split("\r\n\r\n").nth(1).unwrap()).unwrap();
    assert_eq!((&body["code"], &body["status"]), (&json!("connections_per_address"), &json!(429)));
    held.pop();
    eventually("the permit is released", async || Socket::try_open(&node, "").await.is_ok()).await;
    assert!(node.metrics().await.contains(r#"tickwire_refused_total{reason="connections_per_address"}"#));
    node.end().await;
}

/// A browser's `EventSource` gives up for good after a status other than 200.
#[tokio::test]
async fn event_source_refused_with_its_connection_comes_back() {
    let node = TestNode::start(&["limits.connections_per_address=1"]).await;
    let _held = Socket::open(&node, "").await;
    let mut second = TcpStream::connect(node.addresses.http).await.unwrap();
    second.write_all(b"GET /v1/stream HTTP/1.1\r\nhost: x\r\nAccept: text/event-stream\r\n\r\n").await.unwrap();
    let answer = rest(&mut second).await;
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("text/event-stream"), "{answer}");
    assert!(
        answer.ends_with("retry: 1000\nevent: close\ndata: {\"reason\":\"connections_per_address\"}\n\n"),
        "{answer}"
    );
    node.end().await;
}

#[tokio::test]
async fn connection_rate_per_address_is_limited() {
    let node = TestNode::start(&["limits.accepts_per_second_per_address=5"]).await;
    let mut refused = 0;
    for _ in 0..20 {
        let mut stream = TcpStream::connect(node.addresses.http).await.unwrap();
        // The node can close the connection before the request is written.
        let _ = stream.write_all(b"GET /v1/quotes HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await;
        refused += u32::from(rest(&mut stream).await.contains("accepts_per_address"));
    }
    assert!(refused > 0, "the rate was not limited");
    eventually("a new connection is accepted", async || {
        let mut stream = TcpStream::connect(node.addresses.http).await.unwrap();
        let _ = stream.write_all(b"GET /v1/quotes HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await;
        rest(&mut stream).await.starts_with("HTTP/1.1 200")
    })
    .await;
    node.end().await;
}

#[tokio::test]
async fn clients_behind_trusted_proxy_are_limited_separately() {
    let node = TestNode::start(&[PROXY, "limits.connections_per_address=1"]).await;
    let first = open_for(&node, "6.6.6.6, 203.0.113.1", "").await.unwrap();
    let refused = open_for(&node, "203.0.113.1, 127.0.0.9", "").await.err();
    assert_eq!(refused, Some((429, "connections_per_address".to_owned())));
    let second = open_for(&node, "203.0.113.2", "").await.unwrap();
    let request = node.client.get(node.http("/v1/quotes")).header("x-forwarded-for", "203.0.113.1");
    let answer = request.send().await.unwrap();
    assert_eq!((answer.status().as_u16(), answer.headers()["retry-after"].to_str().unwrap()), (429, "1"));
    assert_eq!(answer.json::<Value>().await.unwrap()["code"], "connections_per_address");
    assert_eq!(node.get("/v1/quotes").await.0, 200, "the proxy's own probes are not its clients'");
    drop(first);
    eventually("the permit is released", async || open_for(&node, "203.0.113.1", "").await.is_ok()).await;
    // An IPv6 client can use all addresses of its /64 network, so they count as one address.
    let third = open_for(&node, "2001:db8::1", "").await.unwrap();
    assert!(open_for(&node, "2001:db8::ffff:2", "").await.is_err());
    assert!(open_for(&node, "garbage", "").await.is_ok());
    assert!(node.metrics().await.contains(r#"tickwire_refused_total{reason="client_address"}"#));
    drop((second, third));
    node.end().await;
}

#[tokio::test]
async fn address_header_of_untrusted_client_is_ignored() {
    let node = TestNode::start(&[r#"limits.trusted_proxies=["10.0.0.0/8"]"#, "limits.connections_per_address=1"]).await;
    let first = open_for(&node, "203.0.113.1", "").await.unwrap();
    let mut second = TcpStream::connect(node.addresses.http).await.unwrap();
    second.write_all(b"GET / HTTP/1.1\r\nhost: x\r\nx-forwarded-for: 203.0.113.2\r\n\r\n").await.unwrap();
    assert!(rest(&mut second).await.starts_with("HTTP/1.1 429"));
    drop(first);
    node.end().await;
}

#[tokio::test]
async fn sockets_per_user_are_limited() {
    let node = TestNode::start(&["limits.connections_per_user=1"]).await;
    let query = |user: &str| format!("&token={}", node.token(user, &["ticker:*"], Duration::from_secs(60)));
    let first = Socket::open(&node, &query("alice")).await;
    let refused = open_for(&node, "203.0.113.1", &query("alice")).await.err();
    assert_eq!(refused, Some((429, "connections_per_user".to_owned())));
    let second = Socket::open(&node, &query("bob")).await;
    // Long-polling sessions count too. They are refused with an answer that makes Phoenix clients try again later.
    let poll = node.client.get(node.http(&format!("/socket/longpoll?vsn=2.0.0{}", query("bob")))).send().await.unwrap();
    assert_eq!(poll.headers()["x-tickwire-reason"], "connections_per_user");
    assert_eq!(poll.json::<Value>().await.unwrap()["status"], 500);
    drop(first);
    eventually("the permit is released", async || Socket::try_open(&node, &query("alice")).await.is_ok()).await;
    drop(second);
    node.end().await;
}

#[tokio::test]
async fn join_rate_is_limited_per_address_and_user() {
    let node = TestNode::start(&["limits.joins_per_second_per_user=2", "limits.joins_per_second_per_address=4"]).await;
    let query = format!("&token={}", node.token("alice", &["ticker:*"], Duration::from_secs(60)));
    let mut busy = Vec::new();
    for query in [query.as_str(), "", ""] {
        let mut socket = Socket::open(&node, query).await;
        for number in 0..4 {
            let (status, reply) = socket.join(&format!("ticker:S{number}"), json!({})).await;
            if status == "error" {
                assert_eq!(reply, json!({"reason": "busy"}));
                busy.push(number);
            }
        }
    }
    assert!(busy.len() >= 4, "{busy:?}");
    let metrics = node.metrics().await;
    for label in ["user_rate", "address_rate"] {
        assert!(metrics.contains(&format!("reason=\"{label}\"")), "{label}");
    }
    node.end().await;
}

#[tokio::test]
async fn idle_connection_is_closed_after_keep_alive_timeout() {
    let node = TestNode::start(&["limits.header_timeout=1s", "limits.keep_alive_timeout=2s"]).await;
    let mut idle = TcpStream::connect(node.addresses.http).await.unwrap();
    let mut slow = TcpStream::connect(node.addresses.http).await.unwrap();
    for stream in [&mut idle, &mut slow] {
        stream.write_all(b"GET /v1/quotes HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut head = [0; 12];
        stream.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"HTTP/1.1 200");
    }
    slow.write_all(b"GET /v1/quotes HTTP/1.1\r\nhost: ").await.unwrap();
    tokio::join!(rest(&mut idle), rest(&mut slow));
    let metrics = node.metrics().await;
    for reason in ["header_timeout", "keep_alive_timeout"] {
        assert!(metrics.contains(&format!("tickwire_refused_total{{reason=\"{reason}\"}}")), "{reason}");
    }
    node.end().await;
}

/// A stream keeps its connection even if there are no events for a long time.
#[tokio::test]
async fn event_stream_without_events_is_not_closed() {
    let node = TestNode::start(&["limits.header_timeout=1s", "limits.keep_alive_timeout=1s"]).await;
    let mut stream = TcpStream::connect(node.addresses.http).await.unwrap();
    stream.write_all(b"GET /v1/stream?topics=ticker:EURUSD HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut head = [0; 12];
    stream.read_exact(&mut head).await.unwrap();
    assert_eq!(&head, b"HTTP/1.1 200");
    let ended = async {
        let mut bytes = [0; 1024];
        while stream.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
    };
    assert!(tokio::time::timeout(Duration::from_secs(3), ended).await.is_err(), "the stream was closed");
    node.end().await;
}

fn proxy_header(client: &str) -> String {
    format!("PROXY TCP4 {client} 10.0.0.1 5555 4000\r\n")
}

/// Opens a socket behind a PROXY header. The client claims another address in its request.
async fn open_behind_header(node: &TestNode, client: &str) -> Result<Socket, u16> {
    let mut stream = TcpStream::connect(node.addresses.http).await.unwrap();
    stream.write_all(proxy_header(client).as_bytes()).await.unwrap();
    let mut request = format!("ws://{}/socket/websocket?vsn=2.0.0", node.addresses.http).into_client_request().unwrap();
    request.headers_mut().insert("x-forwarded-for", "198.51.100.1".parse().unwrap());
    match tokio_tungstenite::client_async(request, tokio_tungstenite::MaybeTlsStream::Plain(stream)).await {
        Ok((stream, _)) => Ok(Socket::on(stream)),
        Err(tungstenite::Error::Http(answer)) => Err(answer.status().as_u16()),
        Err(other) => panic!("expected a refusal, seen {other:?}"),
    }
}

#[tokio::test]
async fn proxy_header_of_a_trusted_proxy_names_the_http_client() {
    let node = TestNode::start(&[PROXY, "limits.connections_per_address=1"]).await;
    let mut first = open_behind_header(&node, "203.0.113.1").await.unwrap();
    assert_eq!(first.join("ticker:A", json!({})).await.0, "ok");
    let _second = open_behind_header(&node, "203.0.113.2").await.unwrap();
    assert_eq!(open_behind_header(&node, "203.0.113.1").await.err(), Some(429));
    assert_eq!(node.get("/v1/quotes").await.0, 200, "clients in the same network need no header");
    drop(first);
    eventually("the permit is released", async || open_behind_header(&node, "203.0.113.1").await.is_ok()).await;
    node.end().await;
}

/// A load balancer that preserves the addresses of its clients sends the header from these addresses.
#[tokio::test]
async fn proxy_header_of_another_peer_is_skipped_and_not_believed() {
    let node =
        TestNode::start(&["limits.connections_per_address=2", "listen.mqtt=127.0.0.1:0", "mqtt.proxy_protocol=true"])
            .await;
    let device = async |client| {
        let bytes = [proxy_header(client).into_bytes(), mqtt::connect(mqtt::V3_1_1, client, None)].concat();
        mqtt::Client::begin(node.addresses.mqtt.unwrap(), mqtt::V3_1_1, &bytes).await
    };
    let _socket = open_behind_header(&node, "203.0.113.1").await.unwrap();
    let (_device, accepted) = device("203.0.113.2").await;
    assert_eq!(accepted, [0, 0]);
    assert_eq!(open_behind_header(&node, "203.0.113.3").await.err(), Some(429));
    assert_eq!(device("203.0.113.4").await.1, [0, 3]);
    node.end().await;
}

async fn answer_to(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    rest(&mut stream).await
}

#[tokio::test]
async fn health_check_may_begin_with_a_proxy_header() {
    let node = TestNode::start(&[]).await;
    let request = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0GET /readyz HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let answer = answer_to(node.addresses.admin, request).await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    node.end().await;
}

/// Otherwise clients behind a trusted proxy that only passes on TCP could choose their address.
#[tokio::test]
async fn proxy_header_on_an_mqtt_port_needs_the_setting() {
    let node = TestNode::start(&[PROXY, "listen.mqtt=127.0.0.1:0"]).await;
    let bytes = [proxy_header("203.0.113.1").into_bytes(), mqtt::connect(mqtt::V3_1_1, "device", None)].concat();
    assert_eq!(answer_to(node.addresses.mqtt.unwrap(), &bytes).await, "");
    assert!(node.metrics().await.contains(r#"tickwire_refused_total{reason="proxy_header"}"#));
    node.end().await;
}
