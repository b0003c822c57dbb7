//! Rooms in a cluster.

use std::time::Duration;

use serde_json::{Value, json};

use crate::tests::cluster::{Guest, TestCluster};

const SILENCE: Duration = Duration::from_millis(200);

fn history(guest: &Guest) -> Vec<Value> {
    guest.joined["history"].as_array().unwrap().iter().map(|entry| entry["payload"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_without_history_spans_all_nodes() {
    let cluster = TestCluster::start(2, &[]).await;
    let mut ann = Guest::join(&cluster.nodes[0], "hall:1").await;
    let mut bob = Guest::join(&cluster.nodes[1], "hall:1").await;
    cluster.settle().await;
    ann.shout(json!("hi")).await;
    assert_eq!(bob.hears(1).await, [json!("hi")]);
    let sent = cluster.nodes[1].post("/v1/topics/hall:1/broadcast", json!({"event": "news", "payload": 7}), &[]);
    assert_eq!(sent.await.status(), 202);
    assert_eq!((ann.hears(1).await, bob.hears(1).await), (vec![json!(7)], vec![json!(7)]));
    cluster.end().await;
}

/// All clients get the messages of the others in the same order, and later clients get the whole history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_with_history_has_one_order_on_all_nodes() {
    let cluster = TestCluster::start(3, &[]).await;
    let room = cluster.room_of(1);
    let mut guests = Vec::new();
    for node in &cluster.nodes {
        guests.push(Guest::join(node, &room).await);
    }
    let mut heard = vec![Vec::new(); 3];
    for number in 0..9 {
        let speaker = number % 3;
        heard[speaker].extend(guests[speaker].shout(json!(number)).await);
    }
    for (index, guest) in guests.iter_mut().enumerate() {
        let missing = 6 - heard[index].len();
        heard[index].extend(guest.hears(missing).await);
        let others: Vec<_> = (0..9).filter(|number| number % 3 != index).map(|number| json!(number)).collect();
        assert_eq!(heard[index], others, "guest of node {index}");
        assert_eq!(guest.next_within(SILENCE).await, None, "nobody hears anything twice");
    }
    for node in &cluster.nodes {
        let late = Guest::join(node, &room).await;
        assert_eq!(history(&late), (0..9).map(|number| json!(number)).collect::<Vec<_>>());
    }
    cluster.end().await;
}

/// Messages during a join are in the reply or follow it, but never both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_during_messages_misses_and_repeats_none() {
    let cluster = TestCluster::start(3, &[]).await;
    let room = cluster.room_of(0);
    let mut speaker = Guest::join(&cluster.nodes[1], &room).await;
    let talking = async {
        for number in 0..100_000 {
            speaker.shout(json!(number)).await;
        }
    };
    let joining = async {
        for node in cluster.nodes.iter().cycle().take(12) {
            let mut guest = Guest::join(node, &room).await;
            let mut heard = history(&guest);
            heard.extend(guest.hears(3).await);
            let first = heard[0].as_i64().unwrap();
            let expected: Vec<_> = (first..).take(heard.len()).map(|number| json!(number)).collect();
            assert_eq!(heard, expected);
        }
    };
    tokio::select! {
        () = joining => {}
        () = talking => panic!("messages must be sent during the joins"),
    }
    cluster.end().await;
}

/// Every node with clients in the room has a copy of the history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_history_survives_the_crash_of_its_owner() {
    let cluster = TestCluster::start(3, &[]).await;
    let room = cluster.room_of(2);
    let mut ann = Guest::join(&cluster.nodes[0], &room).await;
    let mut bob = Guest::join(&cluster.nodes[2], &room).await;
    ann.shout(json!("before")).await;
    assert_eq!(bob.hears(1).await, [json!("before")]);
    cluster.crash(2);
    // This node had no client in the room, so the new owner reads the history from the other node.
    let mut eve = Guest::join(&cluster.nodes[1], &room).await;
    assert_eq!(history(&eve), [json!("before")]);
    ann.shout(json!("after")).await;
    assert_eq!(eve.hears(1).await, [json!("after")]);
    let late = Guest::join(&cluster.nodes[0], &room).await;
    assert_eq!(history(&late), [json!("before"), json!("after")]);
    cluster.end().await;
}

/// A room without a history cannot tell what its members have missed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_a_room_without_history_get_an_error_when_a_node_crashes() {
    let cluster = TestCluster::start(2, &[]).await;
    let mut ann = Guest::join(&cluster.nodes[0], "hall:1").await;
    let mut stream = reqwest::get(cluster.nodes[0].http("/v1/stream?topics=hall:1")).await.unwrap();
    cluster.crash(1);
    assert_eq!(ann.next().await[3], "phx_error");
    let mut events = Vec::new();
    while let Some(chunk) = stream.chunk().await.unwrap() {
        events.extend_from_slice(&chunk);
    }
    let events = String::from_utf8(events).unwrap();
    assert!(events.contains("event: close") && events.contains("messages_missed"), "{events}");
    ann.say("phx_join", json!({})).await;
    assert_eq!(ann.next().await[4]["status"], "ok");
    cluster.end().await;
}

/// Otherwise two nodes would give its messages their order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn message_is_refused_while_the_living_home_cannot_be_reached() {
    let cluster = TestCluster::start(2, &[]).await;
    let room = cluster.room_of(1);
    let mut ann = Guest::join(&cluster.nodes[0], &room).await;
    let mut bob = Guest::join(&cluster.nodes[1], &room).await;
    cluster.network.cut(&cluster.nodes[0].id, &cluster.nodes[1].id);
    ann.say("shout", json!("refused")).await;
    assert_eq!(ann.next().await[4], json!({"status": "error", "response": {"reason": "busy"}}));
    bob.shout(json!("missed")).await;
    cluster.network.link(&cluster.nodes[0].id, &cluster.nodes[1].id);
    assert_eq!(ann.hears(1).await, [json!("missed")]);
    cluster.end().await;
}

/// Servers use internal topics to distribute room messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_cannot_join_internal_topics() {
    let cluster = TestCluster::start(1, &[r#"channel=[{pattern="*",kind="room",broadcast=["shout"]}]"#]).await;
    let node = &cluster.nodes[0];
    let inner = "\u{1}room:1";
    let answer = node.post("/v1/topics/%01room:1/broadcast", json!({"event": "x"}), &[]).await;
    assert_eq!(answer.status(), 404);
    assert!(node.node.settings.load().channel_of(inner).is_none());
    let refused = Guest::try_join(node, inner, "").await.unwrap_err();
    assert_eq!(refused, json!({"status": "error", "response": {"reason": "unmatched topic"}}));
    cluster.end().await;
}
