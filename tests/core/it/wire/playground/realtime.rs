//! The topics `realtime:*` for supabase's `realtime-js`, which uses V1 messages with a `join_ref`.

use serde_json::{Value, json};

use super::{Playground, Raw};

const TOPIC: &str = "realtime:chat";

fn message(event: &str, payload: &Value, msg_ref: &str) -> Value {
    json!({"topic": TOPIC, "event": event, "payload": payload, "ref": msg_ref, "join_ref": "1"})
}

fn reply(status: &str, response: &Value, msg_ref: &str) -> Value {
    json!({"topic": TOPIC, "event": "phx_reply", "payload": {"status": status, "response": response}, "ref": msg_ref})
}

/// Joins like `realtime-js`, with the settings for presence and an access token.
fn subscribe(playground: &Playground, ack: bool, own: bool) -> Raw {
    let mut client = playground.v1();
    let config = json!({
        "broadcast": {"ack": ack, "self": own}, "presence": {"key": "", "enabled": false}, "postgres_changes": [], "private": false
    });
    client.send_json(&message("phx_join", &json!({"config": config, "access_token": "abc"}), "1"));
    client.expect(&reply("ok", &json!({"postgres_changes": []}), "1"));
    client.send_json(&message("access_token", &json!({"access_token": "def"}), "2"));
    client
}

#[test]
fn join_config_enables_own_broadcasts_and_acknowledgements() {
    let playground = Playground::start();
    let mut clients = [(false, false), (true, false), (false, true), (true, true)]
        .map(|(ack, own)| (subscribe(&playground, ack, own), ack, own));
    for sender in 0..clients.len() {
        let payload = json!({"type": "broadcast", "event": "cursor", "payload": {"x": 1.0, "from": sender}});
        let (client, ack, own) = &mut clients[sender];
        client.send_json(&message("broadcast", &payload, "3"));
        let seen = json!({"topic": TOPIC, "event": "broadcast", "payload": payload, "ref": null});
        if *own {
            client.expect(&seen);
        }
        if *ack {
            client.expect(&reply("ok", &json!({}), "3"));
        }
        client.expect_nothing_v1();
        for (other, ..) in clients.iter_mut().enumerate().filter(|(i, _)| *i != sender).map(|(_, other)| other) {
            other.expect(&seen);
        }
    }
}

#[test]
fn unsupported_requests_are_refused_with_a_reason() {
    let playground = Playground::start();
    let mut client = subscribe(&playground, true, true);
    client.send_json(&message("presence", &json!({"type": "presence", "event": "dance"}), "3"));
    assert!(client.text().contains("expected {"));
    client.send_json(&message("unheard_of", &json!({}), "4"));
    client.expect(&reply("error", &json!({"reason": "unknown event"}), "4"));
    let mut other = playground.v2();
    let wish = json!({"config": {"postgres_changes": [{"event": "*", "schema": "public"}]}});
    other.send_json(&json!(["1", "1", TOPIC, "phx_join", wish]));
    assert!(other.text().contains("there is no database"));
    // Invalid parameters are treated like missing ones.
    for params in [json!({}), json!(null), json!({"config": 7}), json!({"config": {"broadcast": {"ack": "yes"}}})] {
        other.send_json(&json!(["2", "2", TOPIC, "phx_join", params]));
        assert!(other.text().contains("postgres_changes"));
        assert!(other.text().contains("presence_state"), "presence must be enabled by default");
        other.send_json(&json!(["2", "3", TOPIC, "phx_leave", {}]));
        other.text();
        other.text();
    }
}
