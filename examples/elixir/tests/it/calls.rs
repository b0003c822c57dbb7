//! Calls between nodes: each wrong one gets its error, and the links stay up.

use std::{future::pending, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tickwire::{App, Call, Error};
use tickwire_testing::{KEY, start, start_with};
use tokio::task::JoinSet;

use crate::probe::{self, Probe, Shared, failures, row_with};

const LONG: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Provoke {
    Name,
    Echo(String),
    Repeat(usize),
    Refuse,
    Fail,
    Panic,
    Hang,
    Block,
}

impl Call for Provoke {
    const NAME: &'static str = "provoke";
    const OPERATORS: bool = true;
    type Answer = String;
}

/// The same call in a program with other types.
#[derive(Serialize, Deserialize)]
struct Changed(Value);

impl Call for Changed {
    const NAME: &'static str = "provoke";
    type Answer = u64;
}

#[derive(Serialize, Deserialize)]
struct Private;

impl Call for Private {
    const NAME: &'static str = "private";
    type Answer = ();
}

async fn provoke(probe: Arc<Probe>, call: Provoke) -> Result<String, Error> {
    match call {
        Provoke::Name => Ok(probe.node.name().to_owned()),
        Provoke::Echo(text) => Ok(text),
        Provoke::Repeat(count) => Ok("x".repeat(count)),
        Provoke::Refuse => Err(Error::refused("closed")),
        Provoke::Fail => probe.node.call("nobody", &Provoke::Name, LONG).await,
        Provoke::Panic => panic!("provoked"),
        Provoke::Hang => {
            let _ending = probe.begin("call");
            pending().await
        }
        Provoke::Block => {
            probe.shared.block();
            Ok(String::new())
        }
    }
}

fn app(shared: &Arc<Shared>) -> App<Probe> {
    probe::app(shared).call(provoke).call(async |_, Private| Ok(()))
}

fn code<T>(result: Result<T, Error>) -> String {
    result.map_or_else(|error| error.code().to_owned(), |_| "ok".to_owned())
}

#[tokio::test]
async fn each_wrong_call_gets_its_error_and_the_links_stay_up() {
    let shared: Arc<Shared> = Arc::default();
    let mut cluster = start(2, || app(&shared)).await;
    cluster.add(probe::app(&shared)).await;
    let node = cluster.value(0).node.clone();
    for target in ["n0", "n1"] {
        for (call, expected) in [
            (Provoke::Echo("x".repeat(1_000_000)), "ok"),
            (Provoke::Echo("x".repeat(1 << 20)), "call_too_large"),
            (Provoke::Repeat(1 << 20), "call_too_large"),
            (Provoke::Refuse, "refused"),
            (Provoke::Fail, "failed"),
            (Provoke::Panic, "crashed"),
        ] {
            assert_eq!(code(node.call(target, &call, LONG).await), expected, "{target}");
        }
        let malformed = node.call(target, &Changed(json!({"repeat": "a secret"})), LONG).await.unwrap_err();
        assert!(malformed.code() == "invalid_arguments" && !malformed.to_string().contains("secret"), "{malformed}");
        assert_eq!(code(node.call(target, &Changed(json!("name")), LONG).await), "failed");
    }
    assert_eq!(code(node.call("n9", &Provoke::Name, LONG).await), "unreachable");
    let answers = node.call_all(&Provoke::Name, Duration::MAX).await;
    let results: Vec<_> = answers.iter().map(|it| (&*it.node, it.result.as_deref().map_err(Error::code))).collect();
    assert_eq!(results, [("n0", Ok("n0")), ("n1", Ok("n1")), ("n2", Err("unknown_call"))]);
    assert_eq!(failures(&cluster, 1, "call", "provoke", "panic").await, 1.0);
    assert_eq!(cluster.metric(1, r#"tickwire_app_calls_total{name="provoke",result="refused"}"#).await, Some(1.0));
    cluster.stop().await;
}

#[tokio::test]
async fn call_is_dropped_at_its_deadline_and_too_many_are_busy() {
    let shared: Arc<Shared> = Arc::default();
    let cluster = start(2, || app(&shared)).await;
    let node = cluster.value(0).node.clone();
    assert_eq!(code(node.call("n1", &Provoke::Hang, Duration::from_millis(20)).await), "timeout");
    row_with(&cluster, 1, "provoke", "running", "0").await;
    let mut hanging = JoinSet::new();
    for _ in 0..1_025 {
        let node = node.clone();
        hanging.spawn(async move { code(node.call("n1", &Provoke::Hang, LONG).await) });
    }
    assert_eq!(hanging.join_next().await.unwrap().unwrap(), "busy");
    assert_eq!(cluster.observe(0, "nodes").await[1]["sockets"], 0, "other requests are still answered");
    cluster.stop().await;
}

#[tokio::test]
async fn endless_loop_in_a_call_is_named_and_other_calls_are_answered() {
    let shared: Arc<Shared> = Arc::default();
    let cluster = start(3, || app(&shared)).await;
    let node = cluster.value(0).node.clone();
    let blocking = node.call("n1", &Provoke::Block, LONG);
    let meanwhile = async {
        row_with(&cluster, 1, "provoke", "state", "blocked").await;
        assert_eq!(code(node.call("n1", &Provoke::Name, LONG).await), "ok");
        shared.release();
    };
    assert_eq!(code(tokio::join!(blocking, meanwhile).0), "ok");
    cluster.stop().await;
}

#[tokio::test]
async fn threads_that_are_all_blocked_are_named_and_the_drain_does_not_wait_for_them() {
    let shared: Arc<Shared> = Arc::default();
    let settings = ["runtime.app_threads=1", "drain.deadline=10m"];
    let mut cluster = start_with(3, &settings, || app(&shared)).await;
    let node = cluster.value(0).node.clone();
    tokio::select! {
        result = node.call("n1", &Provoke::Block, LONG) => panic!("the blocked call has ended: {result:?}"),
        _ = row_with(&cluster, 1, "app", "last_error", "all threads are blocked") => {}
    }
    assert_eq!(code(node.call("n1", &Provoke::Name, Duration::from_millis(20)).await), "timeout");
    assert_eq!(code(node.call("n2", &Provoke::Name, LONG).await), "ok");
    cluster.drain(1).await;
    shared.release();
    cluster.stop().await;
}

#[tokio::test]
async fn operators_need_a_key_and_reach_only_calls_that_are_meant_for_them() {
    let shared = Arc::default();
    let cluster = start(2, || app(&shared)).await;
    let answers = cluster.call(0, "provoke", json!("name")).await;
    assert_eq!(answers[1], json!({"node": "n1", "result": "ok", "answer": "n1"}));
    let private = cluster.call(0, "private", Value::Null).await;
    assert_eq!([&private[0]["result"], &private[1]["result"]], ["unknown_call"; 2]);
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let request = || http.post(format!("http://{}/calls/provoke?node=n1", cluster.port(0, "admin")));
    assert_eq!(request().body("\"name\"").send().await.unwrap().status(), 401);
    assert_eq!(
        request().bearer_auth(cluster.token(json!({}))).send().await.unwrap().status(),
        401,
        "a token is not a key"
    );
    let malformed: Value = request().bearer_auth(KEY).body("{").send().await.unwrap().json().await.unwrap();
    assert_eq!(malformed["nodes"][0]["result"], "invalid_arguments");
    cluster.stop().await;
}
