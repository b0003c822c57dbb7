//! Channels that stop or crash, and sockets that the server closes.
#![expect(clippy::disallowed_methods, reason = "tasks end with the runtime of their test")]

use serde_json::{Value, json};
use tickwire_channels::CloseReason;

use super::{client::Raw, demo::Demo};

fn close(join_ref: &str, topic: &str) -> Value {
    json!([join_ref, join_ref, topic, "phx_close", {}])
}

fn crash(join_ref: &str, topic: &str) -> Value {
    json!([join_ref, join_ref, topic, "phx_error", {"reason": "channel_crash"}])
}

#[track_caller]
fn expect_gone(client: &mut Raw, join_ref: &str, topic: &str) {
    client.send_json(&json!([join_ref, "gone", topic, "echo", {}]));
    client.expect(&json!([
        null, "gone", topic, "phx_reply", {"status": "error", "response": {"reason": "unmatched topic"}}
    ]));
}

#[test]
fn stopping_channel_replies_before_phx_close() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    client.send_json(&json!(["1", "2", "room:a", "stop", {"bye": true}]));
    client.expect_ok("1", "2", "room:a", &json!({"bye": true}));
    client.expect(&close("1", "room:a"));
    expect_gone(&mut client, "1", "room:a");
    for event in ["stop_noreply", "stop_shutdown"] {
        client.join("3", "room:a", &json!({}));
        client.send_json(&json!(["3", "4", "room:a", event, {}]));
        client.expect(&close("3", "room:a"));
        expect_gone(&mut client, "3", "room:a");
    }
    client.expect_nothing();
}

#[test]
fn crashed_channel_sends_phx_error_and_affects_no_other() {
    let demo = Demo::library();
    let (mut client, mut other) = (demo.v2(), demo.v2());
    client.join("b", "room:b", &json!({}));
    other.join("o", "room:a", &json!({}));
    for (round, event) in ["crash", "stop_reason", "crash"].into_iter().enumerate() {
        let join_ref = round.to_string();
        client.join(&join_ref, "room:a", &json!({}));
        client.send_json(&json!([join_ref, "x", "room:a", event, {}]));
        client.expect(&crash(&join_ref, "room:a"));
        expect_gone(&mut client, &join_ref, "room:a");
        client.send_json(&json!(["b", "2", "room:b", "echo", {}]));
        client.expect_ok("b", "2", "room:b", &json!({}));
        other.send_json(&json!(["o", "2", "room:a", "shout", {"round": round}]));
        other.expect(&json!([null, null, "room:a", "shout", {"round": round}]));
    }
    // Messages that were sent after the crash find no channel. The client may join again at once.
    client.join("7", "room:a", &json!({}));
    for message in [
        json!(["7", "1", "room:a", "crash", {}]),
        json!(["7", "2", "room:a", "echo", {}]),
        json!(["8", "8", "room:a", "phx_join", {}]),
        json!(["8", "9", "room:a", "echo", {}]),
    ] {
        client.send_json(&message);
    }
    client.expect(&crash("7", "room:a"));
    client.expect(
        &json!([null, "2", "room:a", "phx_reply", {"status": "error", "response": {"reason": "unmatched topic"}}]),
    );
    client.expect_ok("8", "8", "room:a", &json!({}));
    client.expect_ok("8", "9", "room:a", &json!({}));
    // A crashed member gets no more broadcasts. After a new join it gets each one once.
    other.send_json(&json!(["o", "3", "room:a", "shout", {"last": 1}]));
    client.expect(&json!([null, null, "room:a", "shout", {"last": 1}]));
    client.expect_nothing();
    assert!(demo.workers().is_healthy());
}

/// An undecodable message closes the socket with all its channels. Other members of the topic are not affected.
#[test]
fn undecodable_message_closes_socket_and_its_channels() {
    let demo = Demo::library();
    let (mut client, mut other) = (demo.v2(), demo.v2());
    other.join("1", "room:a", &json!({}));
    for topic in ["room:a", "room:b", "lobby"] {
        client.join("1", topic, &json!({}));
    }
    client.send("nonsense");
    client.expect_close(1011);
    super::client::eventually("its channels are closed", || demo.workers().joins() == 1);
    other.send_json(&json!(["1", "2", "room:a", "shout_reply", {}]));
    other.expect(&json!([null, null, "room:a", "shout", {}]));
    other.expect_ok("1", "2", "room:a", &json!({}));
}

#[test]
fn replies_before_an_undecodable_message_are_still_sent() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    client.send_json(&json!(["1", "2", "room:a", "push_n", {"n": 3}]));
    client.send("nonsense");
    client.send_json(&json!(["1", "3", "room:a", "echo", {}]));
    for i in 0..3 {
        client.expect(&json!(["1", null, "room:a", "seq", {"i": i}]));
    }
    client.expect_ok("1", "2", "room:a", &json!({}));
    client.expect_close(1011);
}

#[test]
fn disconnect_by_id_closes_with_1001_and_no_other_message() {
    let demo = Demo::library();
    let (mut one, mut two, mut three) = (
        Raw::open(demo.address, "vsn=2.0.0&socket_id=7"),
        Raw::open(demo.address, "vsn=1.0.0&socket_id=7"),
        Raw::open(demo.address, "vsn=2.0.0&socket_id=8"),
    );
    one.join("1", "room:a", &json!({}));
    two.expect_nothing_v1();
    three.join("1", "room:a", &json!({}));
    demo.workers().close_where(|info| info.id.as_deref() == Some("users_socket:7"), CloseReason::Disconnected);
    one.expect_close(1001);
    two.expect_close(1001);
    three.expect_nothing();
}

#[test]
fn drain_closes_with_1012_and_no_other_message() {
    let demo = Demo::library();
    let (mut joined, mut idle) = (demo.v2(), demo.v2());
    joined.join("1", "room:a", &json!({}));
    idle.expect_nothing();
    let workers = demo.workers().clone();
    let draining = demo.runtime().spawn(async move { workers.drain(std::time::Duration::ZERO).await });
    joined.expect_close(1012);
    idle.expect_close(1012);
    drop((joined, idle));
    demo.runtime().block_on(draining).unwrap();
    assert_eq!(demo.workers().connections(), 0);
}
