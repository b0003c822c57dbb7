//! Supervised tasks, singletons, and their end in a drain.

use std::{future::pending, sync::Arc, time::Duration};

use serde_json::{Value, json};
use tickwire::{App, Error};
use tickwire_testing::{eventually, start, start_with};
use tokio::sync::oneshot;

use crate::probe::{self, Probe, Shared, failures, row_with};

async fn forever(probe: Arc<Probe>) -> Result<(), Error> {
    let _ending = probe.begin("run");
    pending().await
}

#[tokio::test]
async fn task_is_restarted_after_errors_and_panics_until_it_finishes() {
    let shared = Arc::default();
    let flaky = async |probe: Arc<Probe>| {
        let _ending = probe.begin("run");
        match probe.shared.log().len() {
            1 => Err("no database".into()),
            3 => panic!("provoked"),
            _ => Ok(()),
        }
    };
    let cluster = start(1, || probe::app(&shared).task("flaky", flaky)).await;
    let row = row_with(&cluster, 0, "flaky", "state", "finished").await;
    assert_eq!((&row["restarts"], &row["last_error"]), (&json!(2), &json!("panic: provoked")));
    assert_eq!(failures(&cluster, 0, "task", "flaky", "error").await, 1.0);
    assert_eq!(failures(&cluster, 0, "task", "flaky", "panic").await, 1.0);
    let is_meant = |row: &Value| row["event"] == "app_failed" && row["detail"] == "task flaky: no database";
    eventually("the event names the task", async || cluster.observe(0, "events").await.iter().any(is_meant)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn endless_loop_is_named_and_stops_neither_sockets_nor_the_node() {
    let shared: Arc<Shared> = Arc::default();
    let endless = async |probe: Arc<Probe>| {
        probe.shared.block();
        Ok(())
    };
    let cluster = start(3, || probe::app(&shared).task("endless", endless)).await;
    row_with(&cluster, 1, "endless", "state", "blocked").await;
    assert_eq!(cluster.metric(1, r#"tickwire_app_blocked{kind="task",name="endless"}"#).await, Some(1.0));
    let mut client = cluster.join(1, "ticker:EURUSD").await;
    cluster.publish(0, json!({"symbol": "EURUSD", "bid": "1", "ask": "2"})).await;
    assert_eq!(client.receive("update").await["bid"], "1");
    cluster.stop().await;
    shared.release();
}

#[tokio::test]
async fn endless_loops_stop_no_other_task_and_no_timer() {
    let shared: Arc<Shared> = Arc::default();
    // After its timer, the loop runs on the thread that has waited for all timers.
    let endless = async |probe: Arc<Probe>| {
        tokio::time::sleep(Duration::from_millis(20)).await;
        probe.shared.block();
        Ok(())
    };
    let tick = async |probe: Arc<Probe>| loop {
        tokio::time::sleep(Duration::from_millis(5)).await;
        drop(probe.begin("tick"));
    };
    let cluster = start(1, || probe::app(&shared).task("endless", endless).singleton("tick", tick)).await;
    let probe = cluster.value(0);
    let (wake, woken) = oneshot::channel();
    let timer = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        wake.send(()).map_err(|()| "the test has ended".into())
    };
    probe.node.spawn("timer", timer).unwrap();
    probe.node.spawn("spawned loop", endless(Arc::clone(&probe))).unwrap();
    row_with(&cluster, 0, "endless", "state", "blocked").await;
    row_with(&cluster, 0, "spawned loop", "state", "blocked").await;
    let ticks = shared.log().len();
    eventually("the singleton continues", async || shared.log().len() > ticks).await;
    tokio::time::timeout(Duration::from_secs(30), woken).await.unwrap().unwrap();
    shared.release();
    cluster.stop().await;
}

#[tokio::test]
async fn singleton_in_an_endless_loop_moves_when_its_node_drains() {
    let shared: Arc<Shared> = Arc::default();
    let endless = async |probe: Arc<Probe>| {
        let _ending = probe.begin("run");
        probe.shared.block();
        Ok(())
    };
    let mut cluster = start_with(3, &["drain.deadline=10m"], || probe::app(&shared).singleton("only", endless)).await;
    shared.logged("n0 begin run").await;
    cluster.drain(0).await;
    shared.logged("n1 begin run").await;
    shared.release();
    cluster.stop().await;
}

#[tokio::test]
async fn endless_computation_is_named_and_its_callers_get_a_timeout() {
    let shared: Arc<Shared> = Arc::default();
    let cluster = start_with(3, &["runtime.app_threads=1"], || probe::app(&shared)).await;
    let probe = cluster.value(1);
    let node = probe.node.clone();
    let deadline = Duration::from_millis(10);
    assert_eq!(node.compute("endless", deadline, move || probe.shared.block()).await.unwrap_err().code(), "timeout");
    assert_eq!(node.compute("next", deadline, || ()).await.unwrap_err().code(), "timeout");
    row_with(&cluster, 1, "endless", "state", "blocked").await;
    assert_eq!(cluster.metric(1, r#"tickwire_app_blocked{kind="compute",name="endless"}"#).await, Some(1.0));
    row_with(&cluster, 1, "endless", "last_error", "blocks its thread").await;
    assert_eq!(failures(&cluster, 1, "compute", "next", "blocked").await, 0.0, "it only waits");
    shared.release();
    row_with(&cluster, 1, "endless", "state", "ready").await;
    cluster.stop().await;
}

#[tokio::test]
async fn singleton_runs_only_while_the_required_nodes_are_there() {
    let shared: Arc<Shared> = Arc::default();
    let app = || probe::app(&shared).singleton("only", forever);
    let mut cluster = start_with(3, &["cluster.expect=3", "cluster.require=true"], app).await;
    eventually("the singleton runs", async || !shared.log().is_empty()).await;
    // Any node can be the first one that sees the two others.
    let runner: usize = shared.log()[0][1..2].parse().unwrap();
    cluster.kill((runner + 1) % 3).await;
    shared.logged(&format!("n{runner} end run")).await;
    row_with(&cluster, runner, "only", "state", "standby").await;
    assert_eq!(shared.log().len(), 2, "{:?}", shared.log());
    cluster.add(app()).await;
    eventually("the singleton runs again", async || shared.log().len() == 3).await;
    cluster.stop().await;
}

#[tokio::test]
async fn singleton_stays_on_its_node_and_ends_before_the_next_one_starts_it() {
    let shared: Arc<Shared> = Arc::default();
    let app = || probe::app(&shared).singleton("only", forever);
    // The oldest node runs an older program.
    let mut cluster = start(1, || probe::app(&shared)).await;
    for _ in 1..=3 {
        cluster.add(app()).await;
    }
    shared.logged("n1 begin run").await;
    row_with(&cluster, 3, "only", "state", "standby").await;
    cluster.drain(1).await;
    shared.logged("n2 begin run").await;
    cluster.add(app()).await;
    cluster.drain(3).await;
    assert_eq!(shared.log(), ["n1 begin run", "n1 end run", "n2 begin run"]);
    cluster.kill(2).await;
    shared.logged("n4 begin run").await;
    cluster.stop().await;
}

#[tokio::test]
async fn drain_drops_tasks_and_the_value_but_waits_for_spawned_work() {
    let shared: Arc<Shared> = Arc::default();
    let mut cluster = start(1, || probe::app(&shared).task("forever", forever)).await;
    shared.logged("n0 begin run").await;
    let probe = cluster.value(0);
    let value = Arc::downgrade(&probe);
    let (finish, finished) = oneshot::channel();
    let node = probe.node.clone();
    let last = async move {
        finished.await?;
        // The drain would have ended by now if it did not wait.
        tokio::time::sleep(Duration::from_millis(50)).await;
        drop(probe.begin("last"));
        Ok(())
    };
    node.spawn("last", last).unwrap();
    let after_the_task = async {
        shared.logged("n0 end run").await;
        finish.send(()).unwrap();
    };
    tokio::join!(cluster.drain(0), after_the_task);
    assert_eq!(shared.log(), ["n0 begin run", "n0 end run", "n0 begin last", "n0 end last"]);
    assert!(value.upgrade().is_none(), "the value holds the node, so only the drain can free it");
}

#[tokio::test]
#[should_panic(expected = "the program cannot start: no database")]
async fn node_does_not_start_if_its_value_cannot_be_created() {
    start(1, || App::<()>::new(async |_| Err("no database".into()))).await;
}
