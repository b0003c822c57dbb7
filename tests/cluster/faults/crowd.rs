//! Presence with many clients: how soon a join is visible on another node, and how long presence changes after a rolling restart. Both tests print
//! measurements and need a release build (`TICKWIRE_BIN`).

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream::select_all};
use serde_json::json;
use tickwire_client::{Backoff, Channel, Client, Event, Options};
use tickwire_tests::{cluster::Plan, eventually, soon};
use tokio::task::JoinSet;

use crate::{presence::CHANNELS, scene::Scene};

/// The number of clients that join and leave at the same time, each in its own room, and how often each does.
const MOVERS: usize = 4;
const JOINS: usize = 500;

/// 10,000 presence entries: each connection joins several rooms, and shares each room with a few others.
const CONNECTIONS: usize = 500;
const ROOMS_EACH: usize = 20;
const ROOMS: usize = 1_000;

/// Presence is stable after this time without a change.
const STABLE_AFTER: Duration = Duration::from_secs(3);

async fn connect(url: &str) -> Client {
    let mut options = Options::new(url).unwrap();
    options.reconnect = Some(Backoff { first: Duration::from_millis(50), cap: Duration::from_millis(500) });
    options.timeout = Duration::from_secs(20);
    // For a moment the load balancer may have no ready node.
    eventually("a connection", async || Client::connect(options.clone()).await.ok()).await
}

/// Measures the time from sending a join until a client of another node sees it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn join_is_visible_on_another_node() {
    let mut scene = Scene::start("presence, joins", Plan::new(3).with(&[CHANNELS])).await;
    report(&scene, "idle", join_and_leave(&scene).await);
    scene.publish_at(&[2]);
    scene.watch_at(0).await;
    scene.watch_at(1).await;
    scene.wait_for_updates().await;
    report(&scene, "with quotes", join_and_leave(&scene).await);
    scene.conclude().await;
}

fn report(scene: &Scene, when: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() - 1) * percent / 100];
    println!(
        "{}: {when}: {} joins seen at another node after {:.2?} (median), {:.2?} (p99), {:.2?} (worst)",
        scene.name,
        times.len(),
        at(50),
        at(99),
        at(100)
    );
}

/// Clients of the first node join and leave. Returns how long it took until the clients of the second node saw each join.
async fn join_and_leave(scene: &Scene) -> Vec<Duration> {
    let mut movers = JoinSet::new();
    for index in 0..MOVERS {
        let room = format!("room:{index}");
        let mover = connect(&scene.cluster.nodes[0].url("")).await;
        let watcher = connect(&scene.cluster.nodes[1].url("")).await;
        let (_, mut watched) = watcher.join(&room, json!({})).await.unwrap();
        movers.spawn(async move {
            let mut times = Vec::new();
            for number in 0..JOINS {
                let mark = format!("\"number\":{number},");
                let began = Instant::now();
                let (_, channel) = mover.join(&room, json!({"presence": {"number": number}})).await.unwrap();
                wait_for_diff(&mut watched, "joins", &mark).await;
                times.push(began.elapsed());
                drop(channel);
                wait_for_diff(&mut watched, "leaves", &mark).await;
                // A change right after another one waits for the next batch, so the joins must be spread over time.
                tokio::time::sleep(Duration::from_micros(fastrand::u64(..40_000))).await;
            }
            times
        });
    }
    movers.join_all().await.concat()
}

/// Waits for a `presence_diff` that contains `mark` under `side`.
async fn wait_for_diff(channel: &mut Channel, side: &str, mark: &str) {
    let has_it = async {
        while let Some(event) = channel.next().await {
            let Event::Message { event, payload } = event else { panic!("{event:?}") };
            let text = String::from_utf8_lossy(payload.bytes());
            let (joins, leaves) = text.split_once(",\"leaves\":").unwrap_or_default();
            if event == "presence_diff" && (if side == "joins" { joins } else { leaves }).contains(mark) {
                return;
            }
        }
    };
    soon("a diff", has_it).await;
}

/// All clients reconnect through the load balancer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn presence_becomes_stable_after_rolling_restart() {
    let mut scene = Scene::start("presence, a crowd", Plan::new(3).balanced().with(&[CHANNELS])).await;
    scene.publish_balanced();
    let mut crowd = JoinSet::new();
    for first in (0..CONNECTIONS).map(|connection| connection * ROOMS_EACH) {
        let client = connect(&scene.cluster.url("")).await;
        crowd.spawn(async move {
            let mut rooms = Vec::new();
            for room in first..first + ROOMS_EACH {
                rooms.push(client.join(&format!("room:{}", room % ROOMS), json!({})).await.unwrap().1);
            }
            // Every client must read, because the server closes slow ones.
            select_all(rooms).for_each(async |_| {}).await;
        });
    }
    wait_for_all_entries(&scene).await;
    scene.wait_for_updates().await;
    for index in 0..3 {
        let began = Instant::now();
        scene.cluster.nodes[index].drain().await;
        let ended = began.elapsed();
        scene.cluster.start_again(index).await;
        let ready = began.elapsed();
        wait_for_all_entries(&scene).await;
        let whole = began.elapsed();
        let last = wait_until_stable(&scene).await.duration_since(began);
        let resyncs = scene.cluster.sum("tickwire_presence_resyncs_total", "").await;
        println!(
            "{}: n{} exited after {ended:.1?} and was ready again after {ready:.1?}; all nodes had all {} entries after {whole:.1?}, the last change came \
             after {last:.1?}; {resyncs} resyncs",
            scene.name,
            index + 1,
            CONNECTIONS * ROOMS_EACH
        );
    }
    crowd.shutdown().await;
    scene.conclude().await;
}

/// Waits until every node has exactly one entry for each client.
async fn wait_for_all_entries(scene: &Scene) {
    eventually("every node has all presence entries", async || {
        for node in scene.cluster.running() {
            #[expect(clippy::cast_precision_loss, reason = "it is small")]
            let everybody = (CONNECTIONS * ROOMS_EACH) as f64;
            if node.metric("tickwire_presence_entries", "").await != everybody {
                return None;
            }
        }
        Some(())
    })
    .await;
}

/// Waits until presence is stable, and returns when the last change was seen.
async fn wait_until_stable(scene: &Scene) -> Instant {
    let (mut seen, mut last) = (0, Instant::now());
    while last.elapsed() < STABLE_AFTER {
        let changes = scene.cluster.sum("tickwire_presence_changes_total", "").await;
        if changes != seen {
            (seen, last) = (changes, Instant::now());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    last
}
