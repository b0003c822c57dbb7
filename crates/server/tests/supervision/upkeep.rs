//! Panics in feeds, housekeeping tasks, and the loop that accepts connections.

use tickwire_faults::{Unit, arm};
use tokio::io::AsyncReadExt as _;

use crate::{
    node::eventually,
    witness::{Watched, Wire, wait_for_panics},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panicked_feed_is_restarted_and_others_continue() {
    let feeds = r#"feed=[{kind="simulated", name="one", rate=500}, {kind="simulated", name="two", rate=500, seed=2}]"#;
    let mut watched = Watched::start(&[feeds]).await;
    let armed = arm(Unit::Feed, "one", 3);
    wait_for_panics(&armed, 3).await;
    eventually("the feed has restarted", async || {
        let metrics = watched.node.metrics().await;
        let up = |feed: &str| metrics.contains(&format!("tickwire_feed_up{{feed=\"{feed}\"}} 1"));
        assert!(up("two"));
        up("one") && metrics.contains("tickwire_feed_restarts_total{feed=\"one\",reason=\"panic\"} 3")
    })
    .await;
    assert!(watched.problems().await.is_empty());
    watched.gets_next_quote().await;
    watched.end().await;
}

/// Each task is restarted after a pause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panicked_housekeeping_tasks_are_restarted() {
    let mut watched = Watched::start(&[]).await;
    let upkeep = [arm(Unit::Upkeep, "market sweep", 3), arm(Unit::Upkeep, "housekeeping", 3)];
    for armed in &upkeep {
        wait_for_panics(armed, 3).await;
        watched.gets_next_quote().await;
    }
    eventually("all tasks run again", async || {
        let tasks = watched
            .node
            .client
            .get(watched.node.admin("/debug/tasks"))
            .bearer_auth(crate::node::ADMIN)
            .send()
            .await
            .unwrap();
        let tasks = tasks.text().await.unwrap();
        assert!(tasks.contains("market sweep") && tasks.contains("housekeeping"), "{tasks}");
        watched.problems().await.is_empty()
    })
    .await;
    watched.end().await;
}

/// Only the connection that was being accepted is lost. Open connections stay, and the next one is accepted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_in_accept_loop_loses_one_connection() {
    let mut watched = Watched::start(&[]).await;
    for _ in 0..3 {
        let armed = arm(Unit::Accept, "http", 1);
        let mut lost = Wire::open(&watched.node).await;
        wait_for_panics(&armed, 1).await;
        assert!(matches!(lost.stream.read(&mut [0; 1]).await, Ok(0) | Err(_)));
        watched.gets_next_quote().await;
        let mut next = Wire::open(&watched.node).await;
        assert_eq!(next.request("GET /v1/quotes/WITNESS", "").await.0, 200);
    }
    assert!(watched.problems().await.is_empty());
    watched.end().await;
}
