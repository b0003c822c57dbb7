//! Room histories in a store, across the ends of real processes.

use std::{
    net::SocketAddr,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tickwire_client::{Client, Options};
use tickwire_tests::{
    PUBLISH_KEY, Process, Signal,
    cluster::{Cluster, Place, Plan, free_port},
    command, eventually,
};
use tokio::{net::TcpStream, process::Child};

const ROOMS: &str = r#"channel=[{"pattern":"room:*","kind":"room","join":"anyone","history":3}]"#;

fn store(folder: &Path) -> [String; 2] {
    ["store.kind=embedded".to_owned(), format!("store.path={}", folder.display())]
}

/// Enough rooms to have homes on all nodes.
fn room_names() -> Vec<String> {
    (0..12).map(|room| format!("room:{room}")).collect()
}

async fn say(client: &reqwest::Client, node: SocketAddr, room: &str, message: &str) {
    let url = format!("http://{node}/v1/topics/{room}/broadcast");
    let request = client.post(url).bearer_auth(PUBLISH_KEY).json(&json!({"event": message}));
    assert_eq!(request.send().await.unwrap().status(), 202);
}

/// The history that a client gets when it joins.
async fn history(node: SocketAddr, room: &str) -> Vec<Value> {
    let client = Client::connect(Options::new(&format!("ws://{node}/socket")).unwrap()).await.unwrap();
    let (reply, _) = client.join(room, json!({})).await.unwrap();
    client.close().await;
    let reply: Value = serde_json::from_slice(reply.bytes()).unwrap();
    reply["history"].as_array().unwrap().clone()
}

fn events(history: &[Value]) -> Vec<&str> {
    history.iter().map(|message| message["event"].as_str().unwrap()).collect()
}

async fn wait_for_saved(server: &Process, messages: f64) {
    eventually("the messages are saved", async || {
        (server.metric("tickwire_store_saved_total", "").await >= messages).then_some(())
    })
    .await;
}

#[tokio::test]
async fn room_history_survives_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let [kind, path] = store(folder.path());
    let mut server = Process::start(&[ROOMS, &kind, &path]).await;
    for message in ["a", "b", "c"] {
        say(&server.client, server.http, "room:1", message).await;
    }
    wait_for_saved(&server, 3.0).await;
    say(&server.client, server.http, "room:1", "d").await;
    wait_for_saved(&server, 4.0).await;
    let before = history(server.http, "room:1").await;
    server.restart(Signal::KILL).await;
    assert_eq!(history(server.http, "room:1").await, before);
    say(&server.client, server.http, "room:1", "e").await;
    // After an orderly end, nothing is missing.
    server.restart(Signal::TERM).await;
    assert_eq!(events(&history(server.http, "room:1").await), ["c", "d", "e"]);
}

#[tokio::test]
async fn only_the_newest_messages_are_missing_after_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let [kind, path] = store(folder.path());
    let mut server = Process::start(&[&ROOMS.replace("\"history\":3", "\"history\":1000"), &kind, &path]).await;
    let mut sent = Vec::new();
    let mut saved = 0.0;
    while saved < 300.0 {
        // While a slow disk saves, further messages would push the first ones out of the history.
        for _ in 0..20.min(1000 - sent.len()) {
            say(&server.client, server.http, "room:1", &sent.len().to_string()).await;
            sent.push(Instant::now());
        }
        saved = server.metric("tickwire_store_saved_total", "").await;
    }
    let killed = Instant::now();
    server.restart(Signal::KILL).await;
    let history = history(server.http, "room:1").await;
    let expected: Vec<_> = (0..history.len()).map(|number| number.to_string()).collect();
    assert_eq!(events(&history), expected, "no message is missing between others");
    assert!(history.len() as f64 >= saved);
    let missing = sent.get(history.len()).map_or(Duration::ZERO, |sent| killed - *sent);
    println!("{} of {} messages are missing, those of the last {missing:.0?}", sent.len() - history.len(), sent.len());
}

/// Nobody is in the rooms, so that only the home of each room has its messages.
#[tokio::test]
async fn room_histories_survive_the_loss_of_all_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let sets_of_each = (0..3).map(|node| store(&folder.path().join(node.to_string())).into()).collect();
    let plan = Plan { balancer: None, sets_of_each, ..Plan::new(3).with(&[ROOMS]) };
    let mut cluster = Cluster::start(plan).await;
    let client = reqwest::Client::new();
    let rooms = room_names();
    for room in &rooms {
        say(&client, cluster.nodes[0].place.http, room, "a").await;
        say(&client, cluster.nodes[1].place.http, room, "b").await;
    }
    eventually("the messages are saved", async || {
        (cluster.sum("tickwire_store_saved_total", "").await >= 24).then_some(())
    })
    .await;
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    // The new node becomes the home of some rooms.
    cluster.add(Place::free(), None);
    cluster.start_all_again().await;
    expect(&cluster, &rooms, &["a", "b"]).await;

    // The others continue without the messages that only this node has. When it returns, they take their old place.
    cluster.nodes[0].kill().await;
    cluster.agree().await;
    for room in &rooms {
        say(&client, cluster.nodes[1].place.http, room, "c").await;
    }
    cluster.start_again(0).await;
    cluster.agree().await;
    expect(&cluster, &rooms, &["a", "b", "c"]).await;
}

/// The home of a room fails when only the shared database has its messages.
#[tokio::test]
#[ignore = "needs Redis"]
async fn next_home_of_a_room_reads_the_shared_database() {
    let (_redis, url) = start_redis().await;
    let plan = Plan { balancer: None, ..Plan::new(3).with(&[ROOMS, "store.kind=redis", &url]) };
    let mut cluster = Cluster::start(plan).await;
    let client = reqwest::Client::new();
    let rooms = room_names();
    for room in &rooms {
        say(&client, cluster.nodes[0].place.http, room, "a").await;
        say(&client, cluster.nodes[0].place.http, room, "b").await;
    }
    eventually("the messages are saved", async || {
        (cluster.sum("tickwire_store_saved_total", "").await >= 24).then_some(())
    })
    .await;
    cluster.nodes[0].kill().await;
    cluster.agree().await;
    expect(&cluster, &rooms, &["a", "b"]).await;
    for room in &rooms {
        say(&client, cluster.nodes[1].place.http, room, "c").await;
        say(&client, cluster.nodes[2].place.http, room, "d").await;
    }
    for node in &mut cluster.nodes[1..] {
        node.drain().await;
    }
    cluster.start_all_again().await;
    expect(&cluster, &rooms, &["b", "c", "d"]).await;
}

/// A Redis in memory, and the setting with its address. It stops when it is dropped.
pub(crate) async fn start_redis() -> (Child, String) {
    let port = free_port();
    let options = ["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""];
    let server = command("redis-server").args(options).stdout(Stdio::null()).spawn().unwrap();
    eventually("Redis accepts connections", async || TcpStream::connect(("127.0.0.1", port)).await.ok()).await;
    (server, format!("store.url=redis://127.0.0.1:{port}"))
}

async fn expect(cluster: &Cluster, rooms: &[String], expected: &[&str]) {
    for node in cluster.running() {
        for room in rooms {
            assert_eq!(events(&history(node.place.http, room).await), expected, "{room} on {}", node.name);
        }
    }
}
