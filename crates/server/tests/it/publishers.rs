//! Connections that only publish, and so need no HTTP server.

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::node::{PUBLISHER, TestNode, rest};

fn post(key: &str, bid: &str) -> String {
    let body = format!(r#"{{"symbol":"A","bid":"{bid}"}}"#);
    let head = "POST /v1/quotes HTTP/1.1\r\nhost: x\r\ncontent-type: application/json";
    format!("{head}\r\ncontent-length: {}\r\nx-api-key: {key}\r\n\r\n{body}", body.len())
}

async fn send(node: &TestNode, requests: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.addresses.http).await.unwrap();
    stream.write_all(requests.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn answers_are_the_same_with_and_without_the_http_server() {
    let node = TestNode::start(&[]).await;
    let posts = [post(PUBLISHER, "1"), post(PUBLISHER, "\""), post(PUBLISHER, "12345.5"), post("wrong", "2")].concat();
    let get = "GET /v1/quotes/A HTTP/1.1\r\nhost: x\r\n";
    let text = rest(&mut send(&node, &format!("{posts}{get}\r\n{posts}{get}connection: close\r\n\r\n")).await).await;
    let answers: Vec<_> = text.split("HTTP/1.1 ").skip(1).collect();
    assert_eq!(Vec::from_iter(answers.iter().map(|it| &it[..3])), ["202", "400", "202", "401", "200"].repeat(2));
    assert!(answers[4].contains("12345.5"), "{text}");
    let lines = |index: usize| {
        let lines = answers[index].lines().map(|line| if line.starts_with("date: ") { "date" } else { line });
        std::collections::BTreeSet::from_iter(lines)
    };
    (0..4).for_each(|index| assert_eq!(lines(index), lines(index + 5)));
    node.end().await;
}

#[tokio::test]
async fn silent_publishers_are_disconnected() {
    let node = TestNode::start(&["limits.header_timeout=1s", "limits.keep_alive_timeout=1s"]).await;
    let mut idle = send(&node, &post(PUBLISHER, "1")).await;
    let mut stuck = send(&node, &post(PUBLISHER, "1")[..40]).await;
    assert!(rest(&mut idle).await.starts_with("HTTP/1.1 202"));
    assert_eq!(rest(&mut stuck).await, "");
    node.end().await;
}

#[tokio::test]
async fn wrong_key_is_refused_although_its_body_does_not_end() {
    let node = TestNode::start(&["limits.header_timeout=1h"]).await;
    let mut stream = send(&node, post("wrong", "1").trim_end_matches('}')).await;
    assert!(rest(&mut stream).await.starts_with("HTTP/1.1 401"));
    node.end().await;
}

#[tokio::test]
async fn drain_closes_the_connection_of_a_publisher() {
    let node = TestNode::start(&[]).await;
    let mut stream = send(&node, &post(PUBLISHER, "1")).await;
    stream.read_u8().await.unwrap();
    let (answer, ()) = tokio::join!(rest(&mut stream), node.end());
    assert!(answer.ends_with(r#""rejected_total":0}"#), "{answer}");
}
