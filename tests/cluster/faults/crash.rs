//! Crashes and orderly restarts of nodes.

use std::time::Duration;

use tickwire_tests::{
    Signal,
    cluster::Plan,
    eventually,
    load::{Pace, Seen},
};
use tokio::{net::TcpStream, time::sleep};

use crate::scene::Scene;

/// Clients of the other nodes still get updates, also for the symbols of the dead node, which begin new epochs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_owner_is_replaced() {
    let mut scene = Scene::start("kill -9 of an owner", Plan::new(3)).await;
    scene.publish_at(&[0]);
    scene.watch_at(0).await;
    scene.watch_at(1).await;
    scene.wait_for_updates().await;
    scene.cluster.nodes[2].kill().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("the owner of a third of the symbols is killed");
    scene.cluster.agree().await;
    scene.cluster.start_again(2).await;
    scene.wait_for_new_values().await;
    scene.report_gaps("it is ready again");
    scene.conclude().await;
}

/// The last acknowledged value survives, although no newer quote follows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_value_survives_crash_of_owner() {
    let mut scene = Scene::start("kill -9 while nothing comes", Plan::new(3)).await;
    scene.publish_at(&[0]);
    scene.watch_at(0).await;
    scene.wait_for_updates().await;
    scene.stop_publishing().await;
    // The replica gets the value within 100 ms.
    sleep(Duration::from_millis(300)).await;
    scene.cluster.nodes[1].kill().await;
    scene.conclude().await;
}

/// Only one node has a client. The other survivor takes symbols over from replicas that are some quotes behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_sees_no_older_value_after_crash_of_owner() {
    // Otherwise the symbols would move to the node that gets their quotes.
    let plan = Plan::new(3).with(&["market.attract_max=0"]);
    let mut scene = Scene::start("kill -9 between two replicas", plan).await;
    scene.publish_at_pace(&[0], Pace { every: Duration::from_millis(25), batch: 1 });
    scene.watch_at(0).await;
    scene.wait_for_updates().await;
    scene.cluster.nodes[2].kill().await;
    scene.wait_for_new_values().await;
    scene
        .conclude_with(|seen| {
            assert!(seen.epochs > seen.symbols, "expected new epochs: {seen:?}");
            assert_eq!(seen.older, 0, "{seen:?}");
        })
        .await;
}

/// Publishers of the killed node continue through another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn publishers_of_killed_node_continue_through_another() {
    let mut scene = Scene::start("kill -9 of the entry", Plan::new(3)).await;
    scene.publish_at(&[0, 1]);
    scene.watch_at(1).await;
    scene.watch_at(2).await;
    scene.wait_for_updates().await;
    scene.cluster.nodes[0].kill().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("where quotes came in is killed");
    scene.conclude().await;
}

/// Clients reconnect through the load balancer and resume, except for symbols that the killed node owned.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn clients_of_killed_node_resume_through_another() {
    let mut scene = Scene::start("kill -9 of the clients' node", Plan::new(3).balanced()).await;
    scene.publish_at(&[0]);
    for _ in 0..3 {
        scene.watch_balanced().await;
    }
    scene.watch_with_phoenix().await;
    scene.wait_for_updates().await;
    scene.cluster.nodes[2].kill().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("their node is killed");
    let mut resumed = 0;
    scene.conclude_with(|seen| resumed += seen.resumed).await;
    assert!(resumed > 0, "expected clients that resumed");
}

/// This is what happens during an upgrade: clients see no gap and no duplicate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HAProxy and Node.js"]
async fn rolling_restart_loses_no_update() {
    let mut scene = Scene::start("rolling restart", Plan::new(3).balanced()).await;
    scene.publish_balanced();
    for _ in 0..3 {
        scene.watch_balanced().await;
    }
    scene.watch_with_phoenix().await;
    scene.wait_for_updates().await;
    scene.restart_one_by_one().await;
    scene.conclude_with(Seen::assert_whole).await;
}

/// The restarted node runs only for moments, as on an overloaded machine. Each stop is longer than `cluster.join_timeout`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_restarted_node_takes_no_symbol_from_a_living_owner() {
    let mut scene = Scene::start("slow restart", Plan::new(3).with(&["cluster.join_timeout=100ms"])).await;
    scene.publish_at(&[2]);
    scene.watch_at(0).await;
    scene.wait_for_updates().await;
    let node = &mut scene.cluster.nodes[2];
    node.drain().await;
    let logged = node.log().len();
    node.spawn();
    eventually("the node has bound its ports", async || TcpStream::connect(node.place.mesh).await.ok()).await;
    for _ in 0..60 {
        node.signal(Signal::STOP);
        sleep(Duration::from_millis(200)).await;
        node.signal(Signal::CONT);
        if node.log()[logged..].contains(r#""message":"ready""#) {
            break;
        }
        sleep(Duration::from_millis(3)).await;
    }
    scene.cluster.ready(2).await;
    scene.cluster.agree().await;
    scene.wait_for_new_values().await;
    scene.conclude_with(Seen::assert_whole).await;
}
