//! Presence messages on the wire (docs/protocol.md): `presence_state` is a push, `presence_diff` is a broadcast.

use serde_json::{Value, json};

use super::{Playground, Raw};
use crate::wire::product::Product;

const TOPIC: &str = "room:presence";

/// The next message on the topic: its join_ref, event and payload.
#[track_caller]
fn next(client: &mut Raw) -> (Value, String, Value) {
    let mut message: Value = serde_json::from_str(&client.text()).unwrap();
    (message[0].take(), message[3].as_str().unwrap().to_owned(), message[4].take())
}

/// The next `presence_diff`: the joined and the left entries by key.
#[track_caller]
fn diff(client: &mut Raw) -> (Value, Value) {
    let (join_ref, event, mut payload) = next(client);
    assert_eq!((&join_ref, event.as_str()), (&Value::Null, "presence_diff"), "{payload}");
    (payload["joins"].take(), payload["leaves"].take())
}

fn say(client: &mut Raw, event: &str, payload: &Value) {
    client.send_json(&json!(["1", "2", TOPIC, event, payload]));
}

#[test]
fn presence_entry_changes_are_linked_by_references() {
    let playground = Playground::start();
    let mut watcher = playground.v2();
    watcher.join("1", TOPIC, &json!({}));
    let mut anna = playground.v2();
    anna.join("1", TOPIC, &json!({"user_id": 7, "meta": {"device": "web"}}));
    let (join_ref, event, state) = next(&mut anna);
    assert_eq!((join_ref, event.as_str()), (json!("1"), "presence_state"));
    let first = state["7"]["metas"][0]["phx_ref"].clone();
    assert_eq!(state, json!({"7": {"metas": [{"device": "web", "phx_ref": first}]}}));
    assert_eq!(diff(&mut watcher), (state.clone(), json!({})));
    assert_eq!(diff(&mut anna), (state.clone(), json!({})), "clients also get the diff of their own join");

    say(&mut anna, "update_meta", &json!({"away": true}));
    let ok = json!(["1", "2", TOPIC, "phx_reply", {"status": "ok", "response": {}}]);
    anna.expect(&ok);
    let (joins, leaves) = diff(&mut watcher);
    let second = joins["7"]["metas"][0]["phx_ref"].clone();
    let meta = json!({"device": "web", "away": true, "phx_ref": second, "phx_ref_prev": first});
    assert_eq!((joins, leaves), (json!({"7": {"metas": [meta]}}), state));
    say(&mut watcher, "presence_list", &json!({}));
    watcher.expect(&json!(["1", "2", TOPIC, "phx_reply", {"status": "ok", "response": {"7": {"metas": [meta]}}}]));

    let mut again = playground.v2();
    again.join("1", TOPIC, &json!({"user_id": "7"}));
    let metas = |state: &Value| state["7"]["metas"].as_array().unwrap().len();
    assert_eq!(metas(&next(&mut again).2), 2);
    assert_eq!(metas(&diff(&mut watcher).0), 1, "a diff must contain only the changed entries");
    say(&mut anna, "untrack", &json!({}));
    assert_eq!(diff(&mut watcher), (json!({}), json!({"7": {"metas": [meta]}})));
    // An entry is removed however its client ends: in one case the channel crashes, in the other the connection is cut.
    say(&mut again, "crash", &json!({}));
    assert_eq!(metas(&diff(&mut watcher).1), 1);
    let mut bob = playground.v2();
    bob.join("1", TOPIC, &json!({"user_id": "8"}));
    diff(&mut watcher);
    drop(bob);
    assert!(diff(&mut watcher).1["8"].is_object());
}

#[test]
fn rooms_and_tickers_have_presence_if_configured() {
    let channels = concat!(
        r#"channel=[{pattern="room:*",kind="room",presence=true,write="token"},{pattern="ticker:*",kind="ticker",presence=true},"#,
        r#"{pattern="quiet:*",kind="room"},{pattern="occupancy:*",kind="occupancy",join="anyone"}]"#
    );
    let product = Product::start(&[channels, "presence.vacated_after=100ms"]);
    let mut client = Raw::v2(product.address);
    client.join("1", "occupancy:*", &json!({}));
    let mut other = Raw::v2(product.address);
    for topic in ["room:a", "ticker:EURUSD"] {
        other.send_json(&json!(["2", "2", topic, "phx_join", {"presence": {"rude": "word"}}]));
        other.text();
        let (_, event, state) = next(&mut other);
        let (key, user) = state.as_object().unwrap().iter().next().unwrap();
        assert!(event == "presence_state" && key.starts_with("guest:"), "{state}");
        assert_eq!(
            user["metas"][0].as_object().unwrap().len(),
            1,
            "clients without write access must have no metadata: {state}"
        );
        diff(&mut other);
        client.expect(&json!([null, null, "occupancy:*", "occupied", {"topic": topic}]));
    }
    other.send_json(&json!(["2", "3", "room:a", "presence_update", {}]));
    assert!(other.text().contains("unauthorized"));
    other.join("3", "quiet:a", &json!({}));
    other.expect_nothing();
    drop(other);
    let mut vacated = [next(&mut client).2["topic"].take(), next(&mut client).2["topic"].take()];
    vacated.sort_by_key(ToString::to_string);
    assert_eq!(vacated, [json!("room:a"), json!("ticker:EURUSD")]);
}

/// The status and the JSON of a GET request.
fn get(playground: &Playground, target: &str) -> (u16, Value) {
    let answer = playground.ask("GET", target, &[], b"");
    (answer.status, serde_json::from_slice(&answer.body).unwrap())
}

#[test]
fn presence_api_counts_and_paginates() {
    let playground = Playground::start();
    let mut clients = Vec::new();
    for user in ["anna", "anna", "bob", "carl & co"] {
        let mut client = playground.v2();
        client.join("1", TOPIC, &json!({"user_id": user}));
        clients.push(client);
    }
    let count = json!({"topic": TOPIC, "count": 3, "connections": 4});
    assert_eq!(get(&playground, "/v1/presence/room:presence?count"), (200, count));
    let page = |query: &str| {
        let (status, answer) = get(&playground, &format!("/v1/presence/room:presence{query}"));
        let keys: Vec<_> = answer["presences"].as_object().unwrap().keys().cloned().collect();
        assert_eq!((status, &answer["count"]), (200, &json!(3)));
        (keys.join(","), answer["next"].clone())
    };
    assert_eq!(page(""), ("anna,bob,carl & co".to_owned(), Value::Null));
    assert_eq!(page("?limit=2"), ("anna,bob".to_owned(), json!("bob")));
    assert_eq!(page("?limit=2&after=bob"), ("carl & co".to_owned(), Value::Null));
    assert_eq!(page("?after=zoe"), (String::new(), Value::Null));
    assert_eq!(get(&playground, "/v1/presence/room:presence?limit=0").1["code"], "invalid_params");
    let (status, problem) = get(&playground, "/v1/presence/ticker:EURUSD");
    assert_eq!((status, &problem["code"]), (404, &json!("no_presence")));
}
