//! Own channels: rights, failures, and the protocols that must not reach their topics.

use std::sync::Arc;

use serde_json::{Value, json};
use tickwire::{App, Channel, Client, Error, Joined, Payload, Reply};
use tickwire_testing::{KEY, start, start_with};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::probe::{self, Ending, Probe, Shared, failures, row_with};

struct Provoked {
    probe: Arc<Probe>,
    _ending: Ending,
}

impl Channel for Provoked {
    fn handle(&mut self, event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error> {
        match event {
            "panic" => panic!("provoked"),
            "panic later" => return Ok(Reply::later(async { panic!("provoked later") })),
            "fail" => return Err("the password is wrong".into()),
            "block" => self.probe.shared.block(),
            "claims" => return Ok(Reply::ok(client.claims())),
            "reserved" => client.broadcast("phx_close", payload)?,
            "huge" => client.broadcast("news", json!("x".repeat(2 << 20)))?,
            "elsewhere" => self.probe.node.broadcast("room:a", "news", payload)?,
            "echo" => return client.push("echo", payload).map(|()| Reply::none()),
            "goodbye" => {
                client.push("bytes", Payload::binary([1, 2]))?;
                client.close();
            }
            _ => return Ok(Reply::error(json!({"unknown": event}))),
        }
        Ok(Reply::ok(json!({})))
    }
}

async fn join(probe: Arc<Probe>, client: Client, params: Payload) -> Result<Joined, Error> {
    let params: Value = params.parse()?;
    if params["wait"] == true {
        tokio::task::yield_now().await;
    }
    assert!(params["panic"] != true, "provoked");
    Ok(Joined::new(Provoked { _ending: probe.begin(client.topic()), probe }))
}

fn app(shared: &Arc<Shared>) -> App<Probe> {
    probe::app(shared).channel("own:*", join).channel("open:*", join)
}

#[tokio::test]
async fn rights_are_checked_before_own_code_runs() {
    let shared = Arc::default();
    let settings = [r#"channel=[{pattern="open:*",kind="app",join="anyone"}]"#, "auth.anonymous.write=true"];
    let cluster = start_with(1, &settings, || app(&shared)).await;
    let unauthorized = json!({"reason": "unauthorized"});
    for claims in [Value::Null, json!({"allow": ["own:b"]})] {
        assert_eq!(cluster.join_as(0, "own:a", claims, json!({})).await.unwrap_err(), unauthorized);
    }
    assert_eq!(shared.log(), [""; 0]);
    for (topic, claims) in [("open:a", Value::Null), ("own:a", json!({"publish": []}))] {
        let reader = cluster.join_as(0, topic, claims, json!({})).await.unwrap();
        assert_eq!(reader.push("panic", json!({})).await, Err(unauthorized.clone()));
    }
    cluster.stop().await;
}

#[tokio::test]
async fn new_token_changes_the_claims_and_closes_topics_that_it_lacks() {
    let shared = Arc::default();
    let cluster = start(1, || app(&shared)).await;
    let mut client = cluster.join_as(0, "own:a", json!({"sub": "ann", "desk": "fx"}), json!({})).await.unwrap();
    assert_eq!(client.push("claims", json!({})).await.unwrap()["desk"], "fx");
    let token = |claims| json!({"access_token": cluster.token(claims)});
    client.push("access_token", token(json!({"sub": "ann", "desk": "metals"}))).await.unwrap();
    assert_eq!(client.push("claims", json!({})).await.unwrap()["desk"], "metals");
    client.push("access_token", token(json!({"sub": "ann", "allow": ["own:b"]}))).await.unwrap();
    client.receive("phx_close").await;
    shared.logged("n0 end own:a").await;
    cluster.stop().await;
}

#[tokio::test]
async fn events_without_replies_keep_their_order() {
    let shared = Arc::default();
    let cluster = start(1, || app(&shared)).await;
    let mut client = cluster.join(0, "own:a").await;
    for number in 0..100 {
        client.send("echo", json!({"number": number})).await;
    }
    for number in 0..100 {
        assert_eq!(client.receive("echo").await["number"], number);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn errors_become_replies_and_only_operators_read_their_text() {
    let shared = Arc::default();
    let cluster = start(1, || app(&shared)).await;
    let mut client = cluster.join(0, "own:a").await;
    for (event, response) in [
        ("reserved", json!({"reason": "invalid_event"})),
        ("huge", json!({"reason": "message_too_big"})),
        ("elsewhere", json!({"reason": "unmatched_topic"})),
        ("other", json!({"unknown": "other"})),
        ("fail", json!({"reason": "failed"})),
    ] {
        assert_eq!(client.push(event, json!({})).await, Err(response));
    }
    assert_eq!(row_with(&cluster, 0, "own:*", "last_error", "the password is wrong").await["running"], 1);
    assert_eq!(failures(&cluster, 0, "channel", "own:*", "error").await, 1.0);
    client.push("goodbye", json!({})).await.unwrap();
    assert_eq!(client.receive("bytes").await, json!([1, 2]));
    client.receive("phx_close").await;
    cluster.stop().await;
}

#[tokio::test]
async fn panic_ends_only_its_own_channel() {
    let shared = Arc::default();
    let cluster = start(1, || app(&shared)).await;
    let bystander = cluster.join(0, "own:a").await;
    for wait in [false, true] {
        let refused = cluster.join_as(0, "own:a", json!({}), json!({"panic": true, "wait": wait})).await;
        assert_eq!(refused.unwrap_err(), json!({"reason": "join crashed"}));
    }
    for event in ["panic", "panic later"] {
        let client = cluster.join_as(0, "own:a", json!({}), json!({"wait": true})).await.unwrap();
        assert_eq!(client.push(event, json!({})).await, Err(json!({"reason": "crashed"})));
    }
    bystander.push("claims", json!({})).await.unwrap();
    assert_eq!(failures(&cluster, 0, "channel", "own:*", "panic").await, 4.0);
    cluster.stop().await;
}

#[tokio::test]
async fn handler_that_blocks_its_worker_is_reported() {
    let shared: Arc<Shared> = Arc::default();
    let cluster = start(1, || app(&shared)).await;
    let client = cluster.join(0, "own:a").await;
    let reported = async {
        row_with(&cluster, 0, "own:*", "state", "blocked").await;
        shared.release();
    };
    let (reply, ()) = tokio::join!(client.push("block", json!({})), reported);
    assert_eq!(reply, Ok(json!({})));
    assert!(failures(&cluster, 0, "channel", "own:*", "blocked").await >= 1.0);
    row_with(&cluster, 0, "own:*", "state", "ready").await;
    cluster.stop().await;
}

/// A packet of MQTT 3.1.1.
fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [vec![first, u8::try_from(body.len()).unwrap()], body].concat()
}

fn text(text: &str) -> Vec<u8> {
    [&[0, u8::try_from(text.len()).unwrap()], text.as_bytes()].concat()
}

#[tokio::test]
async fn catch_all_opens_neither_own_topics_nor_own_states_to_other_protocols() {
    let shared = Arc::default();
    for kind in ["topic", "room", "state"] {
        let catch_all = format!(r#"channel=[{{pattern="*",kind="{kind}"}}]"#);
        let cluster = start_with(1, &[&catch_all, "listen.mqtt=127.0.0.1:0"], || app(&shared)).await;
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let url = |path: &str| format!("http://{}/v1/{path}", cluster.address(0));
        let status = async |request: reqwest::RequestBuilder| request.bearer_auth(KEY).send().await.unwrap().status();
        assert_eq!(status(http.get(url("stream?topics=other:a"))).await, 200, "{kind}");
        for topic in ["own:a", "app-state:a"] {
            let broadcast = http.post(url(&format!("topics/{topic}/broadcast"))).json(&json!({"event": "news"}));
            assert_eq!(status(broadcast).await, 404, "{kind} {topic}");
            assert_eq!(status(http.get(url(&format!("stream?topics={topic}")))).await, 404, "{kind} {topic}");
        }
        let state = cluster.join_as(0, "app-state:a", json!({}), json!({})).await;
        assert_eq!(state.unwrap_err(), json!({"reason": "unmatched topic"}));
        let mut device = TcpStream::connect(cluster.port(0, "mqtt")).await.unwrap();
        let connect = packet(0x10, &[&text("MQTT"), &[4, 0xC2, 0, 60], &text("d"), &text("test"), &text(KEY)]);
        let subscribe = packet(0x82, &[&[0, 1], &text("own/a"), &[0], &text("other/a"), &[0]]);
        device.write_all(&[connect, subscribe].concat()).await.unwrap();
        let mut answers = [0; 10];
        device.read_exact(&mut answers).await.unwrap();
        assert_eq!(answers[8..], [0x80, if kind == "state" { 0x80 } else { 0 }], "{kind}");
        cluster.stop().await;
    }
}
