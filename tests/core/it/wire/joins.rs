//! Heartbeats, joins, leaves, and the `join_ref` that ties messages to a join.

use serde_json::{Value, json};

use super::{
    client::{Raw, TEXT, frame},
    demo::{Demo, limits},
};
use tickwire_channels::MountLimits;

fn unmatched(msg_ref: &Value, topic: &str) -> Value {
    json!([null, msg_ref, topic, "phx_reply", {"status": "error", "response": {"reason": "unmatched topic"}}])
}

fn refused(join_ref: &str, topic: &str, reason: &str) -> Value {
    json!([join_ref, join_ref, topic, "phx_reply", {"status": "error", "response": {"reason": reason}}])
}

/// Sends several messages in one segment.
fn pipeline(client: &mut Raw, messages: &[Value]) {
    let bytes: Vec<u8> = messages.iter().flat_map(|message| frame(TEXT, message.to_string().as_bytes())).collect();
    client.write(&bytes);
}

#[test]
fn heartbeats_with_any_payload_are_answered() {
    let demo = Demo::start();
    let mut client = demo.v2();
    for (join_ref, payload) in [(json!(null), json!({})), (json!("1"), json!("x")), (json!(5), json!([null]))] {
        client.send_json(&json!([join_ref, "r", "phoenix", "heartbeat", payload]));
        client.expect(&json!([null, "r", "phoenix", "phx_reply", {"status": "ok", "response": {}}]));
    }
    client.send_json(&json!([null, null, "phoenix", "heartbeat", {}]));
    client.expect(&json!([null, null, "phoenix", "phx_reply", {"status": "ok", "response": {}}]));
    for event in ["phx_join", "phx_leave", "other", "Heartbeat"] {
        client.send_json(&json!(["1", "r", "phoenix", event, {}]));
        client.expect(&unmatched(&json!("r"), "phoenix"));
    }
}

#[test]
fn topics_are_matched_byte_for_byte() {
    let demo = Demo::start();
    let mut client = demo.v2();
    for topic in
        ["lobby", "room:", "room:a", "room:a:b:c", "room:*", "room: ", "room:\u{e9}", "room:e\u{301}", "room:\u{0}"]
    {
        client.join("1", topic, &json!({}));
    }
    for topic in ["Lobby", "lobby2", "lobb", "lobby:", "Room:a", "room", "xroom:a", "", " room:a", "nosuch:x"] {
        client.send_json(&json!(["1", "2", topic, "phx_join", {}]));
        client.expect(&unmatched(&json!("2"), topic));
    }
    // Two Unicode forms of the same letter are different topics.
    client.send_json(&json!(["1", "3", "room:\u{e9}", "phx_leave", {}]));
    client.expect_ok("1", "3", "room:\u{e9}", &json!({}));
    client.expect(&json!(["1", "1", "room:\u{e9}", "phx_close", {}]));
    client.send_json(&json!(["1", "4", "room:e\u{301}", "echo", {}]));
    client.expect_ok("1", "4", "room:e\u{301}", &json!({}));
}

#[test]
fn events_on_a_topic_that_is_not_joined_are_unmatched() {
    let demo = Demo::start();
    let mut client = demo.v2();
    for (join_ref, msg_ref) in [(json!("1"), json!("2")), (json!(null), json!(null)), (json!(1), json!(2))] {
        client.send_json(&json!([join_ref, msg_ref, "room:a", "echo", {}]));
        client.expect(&unmatched(&msg_ref, "room:a"));
    }
    // A message that arrives before the join of its topic is not kept.
    pipeline(&mut client, &[json!(["1", "3", "room:a", "echo", {}]), json!(["1", "4", "room:a", "phx_join", {}])]);
    client.expect(&unmatched(&json!("3"), "room:a"));
    client.expect_ok("1", "4", "room:a", &json!({}));
    client.expect_nothing();
}

#[test]
fn topic_is_free_after_refused_or_crashed_join() {
    let demo = Demo::library();
    let mut client = demo.v2();
    for (topic, reason) in [
        ("room:forbidden", "unauthorized"),
        ("room:crash_join", "join crashed"),
        ("room:crash_join_later", "join crashed"),
    ] {
        client.send_json(&json!(["1", "1", topic, "phx_join", {}]));
        client.expect(&refused("1", topic, reason));
        client.expect_nothing();
        client.send_json(&json!(["1", "2", topic, "echo", {}]));
        client.expect(&unmatched(&json!("2"), topic));
        client.send_json(&json!(["1", "3", topic, "phx_leave", {}]));
        client.expect_ok("1", "3", topic, &json!({}));
        client.expect_nothing();
    }
    client.join("4", "room:a", &json!({}));
}

#[test]
fn messages_pipelined_after_a_join_are_handled_after_it() {
    let demo = Demo::library();
    for topic in ["room:a", "room:later"] {
        let mut client = demo.v2();
        pipeline(
            &mut client,
            &[
                json!(["1", "1", topic, "phx_join", {}]),
                json!(["1", "2", topic, "echo", {"n": 2}]),
                json!([null, "3", topic, "push_me", {}]),
                json!(["1", "4", topic, "phx_leave", {}]),
                json!(["1", "5", topic, "echo", {}]),
            ],
        );
        client.expect_ok("1", "1", topic, &json!({}));
        client.expect_ok("1", "2", topic, &json!({"n": 2}));
        client.expect(&json!(["1", null, topic, "pushed", {}]));
        client.expect_ok("1", "4", topic, &json!({}));
        client.expect(&json!(["1", "1", topic, "phx_close", {}]));
        client.expect(&unmatched(&json!("5"), topic));
    }
}

#[test]
fn joins_above_the_limit_are_refused() {
    let demo = Demo::with(MountLimits { channels_max: 3, ..limits() });
    let mut client = demo.v2();
    for topic in ["room:1", "room:2", "room:3"] {
        client.join("1", topic, &json!({}));
    }
    client.send_json(&json!(["4", "4", "room:4", "phx_join", {}]));
    client.expect(&refused("4", "room:4", "too many channels joined"));
    // A duplicate join replaces the old one, so it does not count.
    client.send_json(&json!(["5", "5", "room:3", "phx_join", {}]));
    client.expect_ok("5", "5", "room:3", &json!({}));
    client.expect(&json!(["1", "1", "room:3", "phx_close", {}]));
    // A topic without a route is unmatched, even at the limit.
    client.send_json(&json!(["6", "6", "nosuch:x", "phx_join", {}]));
    client.expect(&unmatched(&json!("6"), "nosuch:x"));
    // A leave, a stop and a crash each make room for a new join.
    client.send_json(&json!(["1", "7", "room:1", "phx_leave", {}]));
    client.expect_ok("1", "7", "room:1", &json!({}));
    client.expect(&json!(["1", "1", "room:1", "phx_close", {}]));
    client.join("8", "room:4", &json!({}));
    client.send_json(&json!(["8", "9", "room:4", "stop_noreply", {}]));
    client.expect(&json!(["8", "8", "room:4", "phx_close", {}]));
    client.join("9", "room:5", &json!({}));
    client.send_json(&json!(["9", "10", "room:5", "crash", {}]));
    client.expect(&json!(["9", "9", "room:5", "phx_error", {"reason": "channel_crash"}]));
    client.join("11", "room:6", &json!({}));
    client.send_json(&json!(["12", "12", "room:7", "phx_join", {}]));
    client.expect(&refused("12", "room:7", "too many channels joined"));
}

#[test]
fn leave_is_answered_and_then_closes_a_joined_topic() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    client.send_json(&json!(["1", "2", "room:a", "phx_leave", {"any": "payload"}]));
    client.expect_ok("1", "2", "room:a", &json!({}));
    client.expect(&json!(["1", "1", "room:a", "phx_close", {}]));
    for (join_ref, topic) in [(json!("1"), "room:a"), (json!(null), "room:b"), (json!(7), "nosuch:x")] {
        client.send_json(&json!([join_ref, "3", topic, "phx_leave", {}]));
        client.expect(&json!([join_ref, "3", topic, "phx_reply", {"status": "ok", "response": {}}]));
    }
    client.expect_nothing();
    // The same with a null join_ref.
    client.join("4", "room:a", &json!({}));
    client.send_json(&json!([null, "5", "room:a", "phx_leave", {}]));
    client.expect_ok("4", "5", "room:a", &json!({}));
    client.expect(&json!(["4", "4", "room:a", "phx_close", {}]));
}

#[test]
fn messages_with_a_stale_join_ref_are_dropped() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    for join_ref in [json!("0"), json!(1), json!(""), json!(["1"]), json!(true)] {
        client.send_json(&json!([join_ref, "2", "room:a", "echo", {}]));
        client.send_json(&json!([join_ref, "3", "room:a", "phx_leave", {}]));
        client.send_json(&json!([join_ref, "4", "room:a", "crash", {}]));
    }
    client.expect_nothing();
    client.send_json(&json!(["1", "5", "room:a", "echo", {}]));
    client.expect_ok("1", "5", "room:a", &json!({}));
}

#[test]
fn message_with_null_join_ref_is_answered_with_that_of_the_join() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("j", "room:a", &json!({}));
    client.send_json(&json!([null, "2", "room:a", "echo", {}]));
    client.expect_ok("j", "2", "room:a", &json!({}));
    client.send_json(&json!([null, null, "room:a", "echo", {}]));
    client.expect(&json!(["j", null, "room:a", "phx_reply", {"status": "ok", "response": {}}]));
    // Refs need not be unique.
    for _ in 0..3 {
        client.send_json(&json!(["j", "same", "room:a", "echo", {}]));
        client.expect_ok("j", "same", "room:a", &json!({}));
    }
}

#[test]
fn join_without_join_ref_uses_its_ref_instead() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.send_json(&json!([null, "r", "room:a", "phx_join", {"push_on_join": true}]));
    client.expect(&json!([null, "r", "room:a", "phx_reply", {"status": "ok", "response": {}}]));
    client.expect(&json!(["r", null, "room:a", "hello", {}]));
    client.send_json(&json!([null, "2", "room:a", "echo", {}]));
    client.expect_ok("r", "2", "room:a", &json!({}));
    // Any join_ref counts as one of another join, even the one in the server's replies.
    client.send_json(&json!(["r", "3", "room:a", "echo", {}]));
    client.send_json(&json!(["x", "4", "room:a", "phx_leave", {}]));
    client.expect_nothing();
    client.send_json(&json!([null, "5", "room:a", "phx_leave", {}]));
    client.expect_ok("r", "5", "room:a", &json!({}));
    client.expect(&json!([null, null, "room:a", "phx_close", {}]));
    client.send_json(&json!([null, "6", "room:a", "phx_join", {}]));
    client.expect(&json!([null, "6", "room:a", "phx_reply", {"status": "ok", "response": {}}]));
    client.send_json(&json!([null, "7", "room:a", "crash", {}]));
    client.expect(&json!([null, null, "room:a", "phx_error", {"reason": "channel_crash"}]));
}

#[test]
fn topics_of_one_socket_may_share_a_join_ref() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    client.join("1", "room:b", &json!({}));
    client.send_json(&json!(["1", "2", "room:a", "phx_leave", {}]));
    client.expect_ok("1", "2", "room:a", &json!({}));
    client.expect(&json!(["1", "1", "room:a", "phx_close", {}]));
    client.send_json(&json!(["1", "3", "room:b", "echo", {}]));
    client.expect_ok("1", "3", "room:b", &json!({}));
}

#[test]
fn duplicate_join_is_answered_before_the_old_one_closes() {
    let demo = Demo::start();
    let (mut client, mut other) = (demo.v2(), demo.v2());
    other.join("1", "room:a", &json!({}));
    client.join("1", "room:a", &json!({}));
    // A duplicate join with a different join_ref, with the same one, and with none.
    client.send_json(&json!(["2", "9", "room:a", "phx_join", {"push_on_join": true}]));
    client.expect_ok("2", "9", "room:a", &json!({}));
    client.expect(&json!(["1", "1", "room:a", "phx_close", {}]));
    client.expect(&json!(["2", null, "room:a", "hello", {}]));
    client.send_json(&json!(["2", "10", "room:a", "phx_join", {"push_on_join": true}]));
    client.expect_ok("2", "10", "room:a", &json!({}));
    client.expect(&json!(["2", "2", "room:a", "phx_close", {}]));
    client.expect(&json!(["2", null, "room:a", "hello", {}]));
    client.send_json(&json!([null, "11", "room:a", "phx_join", {}]));
    client.expect(&json!([null, "11", "room:a", "phx_reply", {"status": "ok", "response": {}}]));
    client.expect(&json!(["2", "2", "room:a", "phx_close", {}]));
    client.send_json(&json!(["3", "12", "room:a", "phx_join", {}]));
    client.expect_ok("3", "12", "room:a", &json!({}));
    client.expect(&json!([null, null, "room:a", "phx_close", {}]));
    // Messages of the old join are stale, and each broadcast arrives once.
    client.send_json(&json!(["2", "13", "room:a", "echo", {}]));
    for i in 0..2 {
        other.send_json(&json!(["1", "2", "room:a", "shout", {"i": i}]));
        client.expect(&json!([null, null, "room:a", "shout", {"i": i}]));
    }
    client.expect_nothing();
}

#[test]
fn refused_duplicate_join_closes_the_old_one() {
    let demo = Demo::library();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    client.send_json(&json!(["2", "2", "room:a", "phx_join", {"refuse": true}]));
    client.expect(&refused("2", "room:a", "as you wish"));
    client.expect(&json!(["1", "1", "room:a", "phx_close", {}]));
    client.send_json(&json!(["1", "3", "room:a", "echo", {}]));
    client.expect(&unmatched(&json!("3"), "room:a"));
    client.join("4", "room:a", &json!({}));
    client.expect_nothing();
}

#[test]
fn delayed_duplicate_join_replaces_the_old_one() {
    let demo = Demo::library();
    let mut client = demo.v2();
    client.join("1", "room:later", &json!({}));
    pipeline(
        &mut client,
        &[
            json!(["2", "2", "room:later", "phx_join", {}]),
            json!(["1", "3", "room:later", "echo", {"stale": 1}]),
            json!(["2", "4", "room:later", "echo", {}]),
            json!(["5", "5", "room:later", "phx_join", {}]),
        ],
    );
    client.expect_ok("2", "2", "room:later", &json!({}));
    client.expect(&json!(["1", "1", "room:later", "phx_close", {}]));
    client.expect_ok("2", "4", "room:later", &json!({}));
    client.expect_ok("5", "5", "room:later", &json!({}));
    client.expect(&json!(["2", "2", "room:later", "phx_close", {}]));
}

#[test]
fn delayed_join_delays_only_its_topic() {
    let demo = Demo::library();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    pipeline(
        &mut client,
        &[
            json!(["2", "2", "room:later", "phx_join", {}]),
            json!(["2", "3", "room:later", "echo", {}]),
            json!(["1", "4", "room:a", "echo", {}]),
            json!([null, "5", "phoenix", "heartbeat", {}]),
        ],
    );
    client.expect_ok("1", "4", "room:a", &json!({}));
    client.expect(&json!([null, "5", "phoenix", "phx_reply", {"status": "ok", "response": {}}]));
    client.expect_ok("2", "2", "room:later", &json!({}));
    client.expect_ok("2", "3", "room:later", &json!({}));
}

#[test]
fn leave_and_immediate_join_close_the_old_channel_once() {
    let demo = Demo::library();
    for topic in ["room:a", "room:later"] {
        let mut client = demo.v2();
        client.join("1", topic, &json!({}));
        for round in 1..20_u32 {
            let (old, new) = (round.to_string(), (round + 1).to_string());
            pipeline(
                &mut client,
                &[json!([old, "l", topic, "phx_leave", {}]), json!([new, new, topic, "phx_join", {}])],
            );
            // In Phoenix the reply to the leave may be missing, because the two race. In this server they do not.
            client.expect_ok(&old, "l", topic, &json!({}));
            client.expect(&json!([old, old, topic, "phx_close", {}]));
            client.expect_ok(&new, &new, topic, &json!({}));
        }
        client.expect_nothing();
    }
}
