//! Channels whose handlers wait: their order, their end and their failures.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use tickwire::{App, AsyncChannel, Channel, Client, Error, Event, Joined, Node, Payload, Reply, json};
use tickwire_testing::{eventually, start, start_with};
use tokio::sync::Notify;

struct Desk {
    node: Node,
    notes: Mutex<Vec<u64>>,
    released: Notify,
}

struct Waiter(Arc<Desk>);

impl AsyncChannel for Waiter {
    const INTERCEPT: &[&str] = &["secret"];

    async fn handle_in(&mut self, event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error> {
        match event {
            "wait" => self.0.released.notified().await,
            "note" if client.claims().is_object() => self.0.notes.lock().push(payload.parse()?),
            "subscribe" => drop(client.subscribe(payload.parse()?).await?),
            "track" => client.track("desk", payload).await?,
            "close" => {
                client.broadcast("goodbye", json!({}))?;
                client.close();
            }
            _ => panic!("provoked"),
        }
        Ok(Reply::ok(json!({})))
    }

    async fn handle_info(&mut self, _: &Event, _: &Client) -> Result<(), Error> {
        Err("provoked".into())
    }

    async fn handle_out(&mut self, _: &Event, client: &Client) -> Result<(), Error> {
        client.push("secret", json!("hidden"))
    }
}

impl Channel for Waiter {
    fn handle(&mut self, _: &str, _: &Payload, _: &Client) -> Result<Reply, Error> {
        Ok(Reply::none())
    }
}

async fn join(desk: Arc<Desk>, client: Client, _params: Payload) -> Result<Joined, Error> {
    if client.topic() == "own:plain" {
        client.subscribe("ticker:A").await?;
        return Ok(Joined::new(Waiter(desk)));
    }
    client.broadcast("secret", json!("visible"))?;
    client.broadcast_from("news", json!("for others"))?;
    client.broadcast("news", json!("for all"))?;
    tokio::task::yield_now().await;
    Ok(Joined::new_async(Waiter(desk)))
}

const ROOMS: &str = "channel=[{pattern='room:*', kind='room'}]";

fn app() -> App<Desk> {
    App::new(async |node| Ok(Desk { node, notes: Mutex::default(), released: Notify::new() })).channel("own:*", join)
}

#[tokio::test]
async fn waiting_events_are_limited_and_handled_in_order_after_their_client_has_left() {
    let cluster = start_with(1, &[ROOMS], app).await;
    let desk = cluster.value(0);
    let client = cluster.join(0, "own:a").await;
    client.push("subscribe", json!("room:a")).await.unwrap();
    client.send("wait", json!({})).await;
    for number in 1..1_024 {
        client.send("note", json!(number)).await;
    }
    assert_eq!(client.push("note", json!(1_024)).await, Err(json!({"reason": "busy"})));
    cluster.join(0, "own:a").await.push("note", json!(0)).await.unwrap();
    drop(client);
    eventually("the client leaves", async || cluster.metric(0, "tickwire_app_subscriptions").await == Some(0.0)).await;
    desk.released.notify_one();
    eventually("all notes", async || *desk.notes.lock() == Vec::from_iter(0..1_024)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn waiting_events_of_many_clients_share_the_memory_of_the_node() {
    let cluster = start(1, app).await;
    let large = json!("x".repeat(900 << 10));
    let mut clients = Vec::new();
    // Each channel stays below its own 16 MiB, and together they have more than half of the node's 256 MiB.
    for _ in 0..10 {
        let client = cluster.join(0, "own:a").await;
        client.send("wait", json!({})).await;
        for _ in 0..16 {
            client.send("note", large.clone()).await;
        }
        // The node answers this itself, so no later reply has to wait for the events of all clients.
        client.push("access_token", json!({})).await.unwrap_err();
        clients.push(client);
    }
    assert_eq!(clients[9].push("note", json!(0)).await, Err(json!({"reason": "busy"})));
}

#[tokio::test]
async fn close_drops_the_later_events_of_a_client_that_has_left() {
    let cluster = start_with(1, &[ROOMS], app).await;
    let desk = cluster.value(0);
    let without_channel = Arc::strong_count(&desk);
    let client = cluster.join(0, "own:a").await;
    client.push("subscribe", json!("room:a")).await.unwrap();
    for (event, number) in [("wait", 0), ("note", 1), ("close", 0), ("note", 2)] {
        client.send(event, json!(number)).await;
    }
    // The node answers this itself, so the earlier events have arrived.
    client.push("access_token", json!({})).await.unwrap_err();
    drop(client);
    eventually("the client leaves", async || cluster.metric(0, "tickwire_app_subscriptions").await == Some(0.0)).await;
    desk.released.notify_one();
    eventually("the channel ends", async || Arc::strong_count(&desk) == without_channel).await;
    assert_eq!(*desk.notes.lock(), [1]);
    cluster.stop().await;
}

#[tokio::test]
async fn broadcasts_during_the_join_are_intercepted_too() {
    let cluster = start(1, app).await;
    let mut client = cluster.join(0, "own:a").await;
    assert_eq!([client.receive("secret").await, client.receive("news").await], ["hidden", "for all"]);
    assert_eq!(client.push("close", json!({})).await, Ok(json!({})));
    client.receive("goodbye").await;
    client.receive("phx_close").await;
    cluster.stop().await;
}

#[tokio::test]
async fn client_joins_again_after_a_panic_or_an_error_of_handle_info() {
    let cluster = start(1, app).await;
    let mut client = cluster.join(0, "own:a").await;
    assert_eq!(client.push("panic", json!({})).await, Err(json!({"reason": "crashed"})));
    client.receive("phx_join").await;
    client.push("subscribe", json!("own:b")).await.unwrap();
    cluster.value(0).node.broadcast("own:b", "news", json!({})).unwrap();
    client.receive("phx_join").await;
    for cause in ["panic", "error"] {
        let series = format!(r#"tickwire_app_failures_total{{kind="channel",name="own:*",cause="{cause}"}}"#);
        assert_eq!(cluster.metric(0, &series).await, Some(1.0));
    }
    let plain = cluster.join_as(0, "own:plain", json!({}), json!({})).await;
    assert_eq!(plain.unwrap_err(), json!({"reason": "failed"}));
    cluster.stop().await;
}

#[tokio::test]
async fn tracked_entry_is_replaced_and_ends_with_its_channel() {
    let cluster = start(3, app).await;
    let list = || cluster.value(2).node.presence("own:a").parse::<Value>().unwrap();
    let client = cluster.join(0, "own:a").await;
    for status in ["here", "away"] {
        client.push("track", json!({"status": status})).await.unwrap();
        eventually(status, async || list()["desk"]["metas"][0]["status"] == status).await;
    }
    drop(client);
    eventually("the list is empty", async || list() == json!({})).await;
    cluster.stop().await;
}

#[tokio::test]
async fn track_fails_if_it_would_list_twice() {
    let cluster = start_with(1, &[r#"channel=[{pattern="own:*",kind="app",presence=true}]"#], app).await;
    assert_eq!(cluster.join(0, "own:a").await.push("track", json!({})).await, Err(json!({"reason": "failed"})));
    cluster.stop().await;
}

#[tokio::test]
async fn catch_all_does_not_show_the_names_of_tracked_topics() {
    let entries = r#"channel=[{pattern="occupancy:own:*",kind="occupancy"},{pattern="*",kind="room"}]"#;
    let cluster = start_with(1, &[entries], app).await;
    let node = cluster.value(0).node.clone();
    let mut room = node.subscriber();
    room.subscribe("occupancy:*").await.unwrap();
    let mut watcher = cluster.join(0, "occupancy:own:*").await;
    let client = cluster.join(0, "own:a").await;
    client.push("track", json!({})).await.unwrap();
    assert_eq!(watcher.receive("occupied").await, json!({"topic": "own:a"}));
    node.broadcast_to_room("occupancy:*", "news", json!({})).await.unwrap();
    assert_eq!(room.next().await.unwrap().name(), "news");
    cluster.stop().await;
}
