//! Tests server-sent events.

use std::time::Duration;

use serde_json::{Value, json};

use crate::node::{PATIENCE, TestNode};

/// A client that reads the events of a stream.
pub(crate) struct Events {
    answer: reqwest::Response,
    buffer: String,
}

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) name: String,
    id: String,
    pub(crate) data: Value,
}

impl Events {
    pub(crate) async fn open(node: &TestNode, query: &str, last: Option<&str>) -> Self {
        let mut request = node.client.get(node.http(&format!("/v1/stream?{query}")));
        if let Some(last) = last {
            request = request.header("last-event-id", last);
        }
        let answer = request.send().await.unwrap();
        assert_eq!(answer.status(), 200);
        assert_eq!(answer.headers()["content-type"], "text/event-stream");
        Self { answer, buffer: String::new() }
    }

    /// Returns the next event, or `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Option<Event> {
        loop {
            while let Some(end) = self.buffer.find("\n\n") {
                let block: String = self.buffer.drain(..end + 2).collect();
                let field = |name: &str| {
                    let line = block.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
                    line.unwrap_or_default().to_owned()
                };
                if !field("event").is_empty() {
                    let data = serde_json::from_str(&field("data")).unwrap();
                    return Some(Event { name: field("event"), id: field("id"), data });
                }
            }
            let chunk = tokio::time::timeout(PATIENCE, self.answer.chunk()).await.expect("no event in time");
            self.buffer.push_str(std::str::from_utf8(&chunk.ok()??).unwrap());
        }
    }
}

#[tokio::test]
async fn stream_begins_with_snapshot_and_resumes_after_last_event() {
    let node = TestNode::start(&[]).await;
    node.publish(json!({"symbol": "A", "bid": "1"})).await;
    let mut events = Events::open(&node, "topics=ticker:A", None).await;
    let snapshot = events.next().await.unwrap();
    assert_eq!(
        (snapshot.name.as_str(), &snapshot.data["topic"], &snapshot.data["quote"]["bid"]),
        ("snapshot", &json!("ticker:A"), &json!("1"))
    );
    node.publish(json!({"symbol": "A", "bid": "2"})).await;
    let update = events.next().await.unwrap();
    assert_eq!((update.name.as_str(), &update.data["bid"], &update.data["seq"]), ("update", &json!("2"), &json!(2)));
    assert!(update.id.ends_with("/2"));
    node.publish(json!([{"symbol": "A", "bid": "3"}, {"symbol": "A", "bid": "4"}])).await;
    let snapshot = Events::open(&node, "topics=ticker:A", Some(&update.id)).await.next().await.unwrap();
    assert_eq!(snapshot.data["recovered"], true);
    assert_eq!(snapshot.data["missed"].as_array().unwrap().len(), 2);
    node.end().await;
}

#[tokio::test]
async fn rate_limited_stream_merges_updates_and_counts_them() {
    let node = TestNode::start(&[]).await;
    let mut events = Events::open(&node, "topics=ticker:A&max_rate=200ms", None).await;
    assert_eq!(events.next().await.unwrap().data["quote"], Value::Null);
    for bid in 1..=20 {
        node.publish(json!({"symbol": "A", "bid": bid})).await;
    }
    let (mut merged, mut last) = (0, Value::Null);
    while merged < 20 {
        let event = events.next().await.unwrap();
        if event.name != "update" {
            continue;
        }
        merged += event.data["n"].as_u64().unwrap_or(1);
        last = event.data["bid"].clone();
    }
    assert_eq!((merged, last), (20, json!("20")));
    node.end().await;
}

#[tokio::test]
async fn stream_of_several_topics_ends_on_drain() {
    let node = TestNode::start(&[]).await;
    let mut events = Events::open(&node, "topics=ticker:A,room:a,ticker:B", None).await;
    for topic in ["ticker:A", "ticker:B"] {
        assert_eq!(events.next().await.unwrap().data["topic"], topic);
    }
    let send = node.client.post(node.http("/v1/topics/room:a/broadcast")).bearer_auth(crate::node::PUBLISHER);
    send.json(&json!({"event": "news", "payload": {"text": "a\nb"}})).send().await.unwrap();
    let news = events.next().await.unwrap();
    assert_eq!(
        (news.name.as_str(), news.data),
        ("broadcast", json!({"topic": "room:a", "event": "news", "payload": {"text": "a\nb"}}))
    );
    node.stop.request();
    let farewell = events.next().await.unwrap();
    assert_eq!((farewell.name.as_str(), farewell.data), ("close", json!({"reason": "shutdown"})));
    assert!(events.next().await.is_none());
    tokio::time::timeout(Duration::from_secs(10), node.ended).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn wrong_name_in_a_list_is_reported_and_the_other_topics_are_streamed() {
    let node = TestNode::start(&[]).await;
    let mut events = Events::open(&node, "topics=ticker:A%20B,ticker:A,bars:A:7m,nosuch,", None).await;
    for (topic, code) in
        [("ticker:A B", "unknown_symbol"), ("bars:A:7m", "unknown_interval"), ("nosuch", "unmatched_topic")]
    {
        let Event { name, data, .. } = events.next().await.unwrap();
        assert_eq!((&*name, &data["topic"], &data["code"]), ("refused", &json!(topic), &json!(code)));
    }
    assert_eq!(events.next().await.unwrap().name, "snapshot");
    node.publish(json!({"symbol": "A", "bid": "1"})).await;
    while events.next().await.unwrap().name != "update" {}
    assert_eq!(node.get("/v1/stream?topics=ticker:A%20B,nosuch").await.0, 404, "no topic is left");
    node.end().await;
}
