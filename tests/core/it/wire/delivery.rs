//! The order of messages, the recipients of broadcasts, and clients that do not read.

use std::net::Shutdown;

use serde_json::json;

use super::{
    client::{Got, Raw},
    demo::Demo,
};

#[test]
fn replies_and_pushes_of_a_channel_stay_in_order() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    client.send_json(&json!(["1", "2", "room:a", "push_n", {"n": 1000}]));
    client.send_json(&json!(["1", "3", "room:a", "echo", {}]));
    for i in 0..1000 {
        client.expect(&json!(["1", null, "room:a", "seq", {"i": i}]));
    }
    client.expect_ok("1", "2", "room:a", &json!({}));
    client.expect_ok("1", "3", "room:a", &json!({}));
}

#[test]
fn late_reply_does_not_delay_other_messages() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    client.send_json(&json!(["1", "2", "room:a", "late_reply", {"late": 1}]));
    client.send_json(&json!(["1", "3", "room:a", "echo", {}]));
    client.expect_ok("1", "3", "room:a", &json!({}));
    client.expect_ok("1", "2", "room:a", &json!({"late": 1}));
    // A late reply of a channel that has ended is dropped.
    client.send_json(&json!(["1", "4", "room:a", "late_reply", {"late": 2}]));
    client.send_json(&json!(["1", "5", "room:a", "phx_leave", {}]));
    client.expect_ok("1", "5", "room:a", &json!({}));
    client.expect(&json!(["1", "1", "room:a", "phx_close", {}]));
    client.join("6", "room:a", &json!({}));
    client.send_json(&json!(["6", "7", "room:a", "late_reply", {"late": 3}]));
    client.expect_ok("6", "7", "room:a", &json!({"late": 3}));
}

#[test]
fn sender_gets_broadcast_before_reply() {
    let demo = Demo::start();
    let mut client = demo.v2();
    client.join("1", "room:a", &json!({}));
    for i in 0..50 {
        client.send_json(&json!(["1", "2", "room:a", "shout_reply", {"i": i}]));
        client.expect(&json!([null, null, "room:a", "shout", {"i": i}]));
        client.expect_ok("1", "2", "room:a", &json!({}));
    }
}

#[test]
fn ten_thousand_broadcasts_arrive_in_order() {
    const COUNT: usize = 10_000;
    let demo = Demo::start();
    let mut members: Vec<Raw> = (0..4).map(|_| demo.v2()).collect();
    for member in &mut members {
        member.join("1", "room:a", &json!({}));
    }
    let mut old = demo.v1();
    old.send_json(&json!({"topic": "room:a", "event": "phx_join", "payload": {}, "ref": "1"}));
    old.text();
    members[0].send_json(&json!(["1", "2", "room:a", "shout_n", {"n": COUNT}]));
    std::thread::scope(|scope| {
        let (sender, others) = members.split_at_mut(1);
        for member in others {
            scope.spawn(|| expect_sequence(member, COUNT));
        }
        scope.spawn(|| {
            for i in 0..COUNT {
                let text = old.text();
                assert!(text.contains(&format!("{{\"i\":{i}}}")), "{i}: {text}");
            }
        });
        expect_sequence(&mut sender[0], COUNT);
        sender[0].expect_ok("1", "2", "room:a", &json!({}));
    });
}

fn expect_sequence(member: &mut Raw, count: usize) {
    for i in 0..count {
        assert_eq!(member.text(), format!(r#"[null,null,"room:a","seq",{{"i":{i}}}]"#));
    }
}

#[test]
fn broadcast_from_skips_only_the_sending_channel() {
    let demo = Demo::start();
    let (mut sender, mut second, mut third) = (demo.v2(), demo.v2(), demo.v2());
    for client in [&mut sender, &mut second, &mut third] {
        client.join("1", "room:a", &json!({}));
    }
    sender.join("b", "room:b", &json!({}));
    sender.send_json(&json!(["1", "2", "room:a", "shout_from", {"from": 1}]));
    sender.send_json(&json!(["1", "3", "room:a", "shout", {"all": 1}]));
    for client in [&mut second, &mut third] {
        client.expect(&json!([null, null, "room:a", "shout_from", {"from": 1}]));
        client.expect(&json!([null, null, "room:a", "shout", {"all": 1}]));
    }
    sender.expect(&json!([null, null, "room:a", "shout", {"all": 1}]));
    sender.expect_nothing();
    // After a new join, the channel is a different one.
    sender.send_json(&json!(["4", "4", "room:a", "phx_join", {}]));
    sender.expect_ok("4", "4", "room:a", &json!({}));
    sender.expect(&json!(["1", "1", "room:a", "phx_close", {}]));
    second.send_json(&json!(["1", "5", "room:a", "shout_from", {"from": 2}]));
    sender.expect(&json!([null, null, "room:a", "shout_from", {"from": 2}]));
}

#[test]
fn members_that_left_get_no_broadcasts() {
    let demo = Demo::library();
    let (mut sender, mut left, mut other_topic, mut gone) = (demo.v2(), demo.v2(), demo.v2(), demo.v2());
    for client in [&mut sender, &mut left, &mut gone] {
        client.join("1", "room:a", &json!({}));
    }
    other_topic.join("1", "room:A", &json!({}));
    left.send_json(&json!(["1", "2", "room:a", "phx_leave", {}]));
    left.expect_ok("1", "2", "room:a", &json!({}));
    left.expect(&json!(["1", "1", "room:a", "phx_close", {}]));
    gone.stream.shutdown(Shutdown::Both).unwrap();
    drop(gone);
    super::client::eventually("the server has removed the connection", || demo.workers().connections() == 3);
    for i in 0..10 {
        sender.send_json(&json!(["1", "3", "room:a", "shout_reply", {"i": i}]));
        sender.expect(&json!([null, null, "room:a", "shout", {"i": i}]));
        sender.expect_ok("1", "3", "room:a", &json!({}));
    }
    left.expect_nothing();
    other_topic.expect_nothing();
}

/// On every worker there is a member that does not read. All others get every message.
#[test]
fn member_that_does_not_read_delays_no_other() {
    const ROUNDS: usize = 200;
    let demo = Demo::library();
    let (mut sender, mut reader) = (demo.v2(), demo.v1());
    let mut not_reading: Vec<Raw> = (0..4).map(|_| demo.v2()).collect();
    for client in not_reading.iter_mut().chain([&mut sender]) {
        client.join("1", "room:a", &json!({}));
    }
    reader.send_json(&json!({"topic": "room:a", "event": "phx_join", "payload": {}, "ref": "1"}));
    reader.text();
    // If the server waited for these members, the test would time out.
    let payload = "x".repeat(100_000);
    for _ in 0..ROUNDS {
        sender.send_json(&json!(["1", "2", "room:a", "shout", payload]));
        assert!(sender.text().contains("shout"));
        assert!(reader.text().contains("shout"));
    }
    // Members that do not read are closed with 1013, so the memory is limited. They first get the messages that were already sent.
    for mut client in not_reading {
        let mut texts = 0;
        loop {
            match client.next_or_cut() {
                Some(Got::Text(_)) => texts += 1,
                Some(Got::Close(code, _)) => {
                    assert_eq!(code, Some(1013));
                    break;
                }
                // The time for the close frame is over, and the connection was cut at any byte.
                None => break,
                other => panic!("{other:?}"),
            }
        }
        assert!(texts < ROUNDS, "{texts}");
    }
    sender.expect_nothing();
}
