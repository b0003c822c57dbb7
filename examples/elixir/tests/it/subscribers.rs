//! Tasks that subscribe to the topics of three nodes.

use std::{ops::Range, sync::Arc};

use parking_lot::Mutex;
use serde_json::Value;
use tickwire::{App, Error, Event, Node, Subscriber, Update, json};
use tickwire_testing::{Cluster, eventually, start, start_with};
use tickwire_tests::PATIENCE;

/// No `f64` has all its digits.
const LONG_PRICE: &str = "1234567.123456789012345670";

fn app() -> App<Node> {
    App::new(async |node| Ok(node)).channel("own:*", async |_, _, _| Err(Error::refused("only for the program")))
}

async fn subscribe(cluster: &Cluster<Node>, node: usize, topic: &str) -> Subscriber {
    let mut subscriber = cluster.value(node).subscriber();
    subscriber.subscribe(topic).await.unwrap();
    subscriber
}

async fn next(subscriber: &mut Subscriber) -> Event {
    tokio::time::timeout(PATIENCE, subscriber.next()).await.expect("no event").unwrap()
}

async fn next_named(subscriber: &mut Subscriber, name: &str) -> Event {
    loop {
        let event = next(subscriber).await;
        if event.name() == name {
            return event;
        }
    }
}

fn payload(event: &Event) -> Value {
    event.payload().parse().unwrap()
}

fn trades(ids: Range<u64>) -> Value {
    ids.map(|id| json!({"symbol": "ACME", "trade": id, "last": LONG_PRICE, "last_size": "0.1"})).collect()
}

/// Reads the trades up to this id, and returns how many of them were missed. The ids must follow each other.
async fn read_trades(subscriber: &mut Subscriber, end: u64) -> u64 {
    let mut id = 0;
    let mut missed = 0;
    while id < end {
        let event = next(subscriber).await;
        let ids: Vec<_> =
            event.trades().unwrap().into_iter().map(|trade| trade.id.unwrap().parse::<u64>().unwrap()).collect();
        if event.is_missed() {
            missed += event.n();
        } else {
            assert_eq!(ids, Vec::from_iter(id..id + event.n()));
        }
        id += event.n();
    }
    assert_eq!(id, end);
    missed
}

#[tokio::test]
async fn rooms_and_states_of_another_node_arrive_after_their_snapshots() {
    let cluster = start_with(3, &[r#"channel=[{pattern="room:*",kind="room",history=10}]"#], app).await;
    let sender = cluster.value(0);
    sender.broadcast_to_room("room:a", "news", json!(1)).await.unwrap();
    sender.change_state("desk", json!({"put": {"limit": 1}})).await.unwrap();
    let mut subscriber = cluster.value(1).subscriber();
    let room: Value = subscriber.subscribe("room:a").await.unwrap().parse().unwrap();
    let state: Value = subscriber.subscribe("app-state:desk").await.unwrap().parse().unwrap();
    assert_eq!((&room["history"][0]["payload"], &state["state"]), (&json!(1), &json!({"limit": 1})));
    sender.broadcast_to_room("room:a", "news", json!(2)).await.unwrap();
    let event = next(&mut subscriber).await;
    assert_eq!((event.topic(), event.name(), payload(&event)), ("room:a", "news", json!(2)));
    subscriber.unsubscribe("room:a");
    sender.broadcast_to_room("room:a", "news", json!(3)).await.unwrap();
    sender.change_state("desk", json!({"put": {"limit": 2}})).await.unwrap();
    assert_eq!(payload(&next(&mut subscriber).await)["put"], json!({"limit": 2}));
    assert_eq!(cluster.metric(1, "tickwire_app_subscriptions").await, Some(1.0));
    for name in ["other:a", "room:*", "room:+/a", "room:a/#", ""] {
        assert_eq!(subscriber.subscribe(name).await.unwrap_err().code(), "unmatched_topic");
    }
    assert_eq!(sender.broadcast_to_room("own:a", "news", json!(4)).await.unwrap_err().code(), "unmatched_topic");
    cluster.stop().await;
}

#[tokio::test]
async fn slow_subscriber_gets_the_newest_quote_with_the_count() {
    let cluster = start(3, app).await;
    for node in 0..3 {
        let symbol = format!("S{node}");
        cluster.publish(0, json!({"symbol": symbol, "bid": "1"})).await;
        let mut subscriber = subscribe(&cluster, node, &format!("ticker:{symbol}")).await;
        cluster.publish(0, (1..500).map(|bid| json!({"symbol": symbol, "bid": bid})).collect()).await;
        cluster.publish(0, json!({"symbol": symbol, "bid": LONG_PRICE})).await;
        let mut updates = 0;
        let mut bid = String::new();
        while bid != LONG_PRICE {
            let event = next_named(&mut subscriber, "update").await;
            assert_eq!(payload(&event)["n"].as_u64().unwrap_or(1), event.n());
            updates += event.n();
            bid = event.quote().unwrap().unwrap().bid.unwrap().to_string();
        }
        assert_eq!(updates, 500);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn slow_subscriber_gets_each_trade_also_under_a_catch_all() {
    let cluster = start_with(3, &[r#"channel=[{pattern="*",kind="room"}]"#], app).await;
    let mut subscribers = Vec::new();
    for node in 0..3 {
        subscribers.push(subscribe(&cluster, node, "trades:ACME").await);
    }
    cluster.publish(0, trades(0..4_500)).await;
    for subscriber in &mut subscribers {
        assert_eq!(read_trades(subscriber, 4_500).await, 0);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn subscriber_continues_at_another_node_with_the_parameters_of_a_join() {
    let cluster = start(3, app).await;
    cluster.publish(0, trades(0..1)).await;
    let before: Value = cluster.value(1).subscriber().subscribe("trades:ACME").await.unwrap().parse().unwrap();
    cluster.publish(0, trades(1..201)).await;
    let mut subscriber = cluster.value(2).subscriber();
    let params = json!({"since": {"epoch": before["epoch"], "seq": before["seq"]}, "max_rate": "200ms"});
    let snapshot: Value = subscriber.subscribe_with("trades:ACME", params).await.unwrap().parse().unwrap();
    assert_eq!(snapshot["recovered"], true);
    assert_eq!(snapshot["trades"].as_array().unwrap().len(), 200);
    // The rate holds the later ones back, and no further message wakes the subscriber.
    for id in 201..204 {
        cluster.publish(0, trades(id..id + 1)).await;
        assert_eq!(next(&mut subscriber).await.trades().unwrap()[0].id, Some(id.to_string()));
    }
    let invalid = subscriber.subscribe_with("ticker:ACME", json!({"max_rate": "fast"})).await;
    assert_eq!(invalid.unwrap_err().code(), "invalid_params");
    cluster.stop().await;
}

#[tokio::test]
async fn forgotten_trades_are_reported_in_their_place() {
    let cluster = start(1, app).await;
    let mut subscriber = subscribe(&cluster, 0, "trades:ACME").await;
    for first in (0..25_000).step_by(5_000) {
        cluster.publish(0, trades(first..first + 5_000)).await;
    }
    assert!(read_trades(&mut subscriber, 25_000).await > 0);
    cluster.stop().await;
}

#[tokio::test]
async fn dropped_messages_are_counted_and_the_subscription_continues() {
    let cluster = start(1, app).await;
    let mut subscriber = subscribe(&cluster, 0, "own:a").await;
    let node = cluster.value(0);
    for number in 0..5_000 {
        node.broadcast("own:a", "missed", json!(number)).unwrap();
    }
    subscriber.subscribe("own:a").await.unwrap();
    for number in 0..4_096 {
        let event = next(&mut subscriber).await;
        assert_eq!((event.is_missed(), payload(&event)), (false, json!(number)));
    }
    let event = next(&mut subscriber).await;
    assert!(event.is_missed());
    assert_eq!(payload(&event), json!({"topic": "own:a", "reason": "slow_consumer", "n": 904}));
    node.broadcast("own:a", "news", json!("again")).unwrap();
    assert_eq!(payload(&next(&mut subscriber).await), "again");
    cluster.stop().await;
}

#[tokio::test]
async fn crash_of_a_sender_is_reported_and_the_subscription_continues() {
    let mut cluster = start(3, app).await;
    let mut subscriber = subscribe(&cluster, 2, "own:a").await;
    // A broadcast can overtake the interest of a new subscriber, which is then told.
    let arrives = async |sender: Arc<Node>, subscriber: &mut Subscriber| {
        eventually("the broadcast arrives", async || {
            sender.broadcast("own:a", "news", json!(sender.name())).unwrap();
            payload(&next(subscriber).await) == sender.name()
        })
        .await;
    };
    arrives(cluster.value(0), &mut subscriber).await;
    cluster.kill(0).await;
    let missed = json!({"topic": "own:a", "reason": "messages_missed", "n": 0, "snapshot": {}});
    assert_eq!(payload(&next_named(&mut subscriber, "missed").await), missed);
    arrives(cluster.value(1), &mut subscriber).await;
    cluster.stop().await;
}

#[tokio::test]
async fn work_on_quotes_gets_all_digits_or_an_error() {
    let seen = Arc::<Mutex<String>>::default();
    let cluster = start(3, || {
        let seen = Arc::clone(&seen);
        app().quotes("exact", "*", move |_: &Node, (): &mut (), update: &Update| {
            *seen.lock() = match update.exact() {
                Ok(quote) => format!("{} {}", quote.last.unwrap(), update.exact_range()?.unwrap().end()),
                Err(error) => error.to_string(),
            };
            Ok(())
        })
    })
    .await;
    cluster.publish(0, json!({"symbol": "A", "last": LONG_PRICE})).await;
    eventually("all digits", async || *seen.lock() == format!("{LONG_PRICE} {LONG_PRICE}")).await;
    cluster.publish(0, json!({"symbol": "A", "last": "123456789012345.123456789012345678"})).await;
    eventually("the error", async || seen.lock().contains("up to 28 digits")).await;
    cluster.stop().await;
}
