//! The functions of `Node` within `App::new`, before the node has joined its cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tickwire::{App, Call, Error, Node, json};
use tickwire_testing::{KEY, eventually, start};

#[derive(Serialize, Deserialize)]
struct Ping;

impl Call for Ping {
    const NAME: &'static str = "ping";
    type Answer = ();
}

const HOUR: Duration = Duration::from_hours(1);

async fn use_cluster(node: Node) -> Result<Vec<Option<Error>>, Error> {
    Ok(vec![
        node.read_state("desk").await.err(),
        node.change_state("desk", json!({"put": {}})).await.err(),
        node.subscriber().subscribe("ticker:ACME").await.err(),
        node.broadcast_to_room("room:1", "news", json!({})).await.err(),
        node.call(node.name(), &Ping, HOUR).await.err(),
        node.command("meter", b"", HOUR).await.err(),
        node.login(KEY, "127.0.0.1:1".parse()?).await.err(),
        node.disconnect("ann").await.err(),
    ])
}

#[tokio::test]
async fn functions_that_need_the_cluster_fail_with_advice() {
    let cluster = start(3, || App::new(use_cluster).call(async |_, Ping| Ok(()))).await;
    for error in cluster.value(2).iter() {
        assert!(error.as_ref().is_some_and(|error| error.to_string().ends_with("move this to App::task")), "{error:?}");
    }
    cluster.stop().await;
}

async fn spawn_change(node: Node) -> Result<Node, Error> {
    let writer = node.clone();
    node.spawn("limits", async move { writer.change_state("desk", json!({"put": {"limits": {"max": 5}}})).await })?;
    Ok(node)
}

#[tokio::test]
async fn spawned_work_waits_for_the_cluster() {
    let cluster = start(1, || App::new(spawn_change)).await;
    let state = async || cluster.value(0).read_state("desk").await.unwrap().parse::<serde_json::Value>().unwrap();
    eventually("the change", async || state().await["state"]["limits"]["max"] == 5).await;
    cluster.stop().await;
}
