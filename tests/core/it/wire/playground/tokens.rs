//! Tokens as a subprotocol or a query parameter, and their absence from logs.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use serde_json::{Value, json};
use tickwire_auth::{Grant, mint, unix_now};
use tickwire_config::{Config, Sources};
use tickwire_tests::TOKEN_SECRET;

use super::{Playground, Raw};
use crate::wire::product::Product;

/// This must not appear in any log.
const SECRET: &str = "sésame~~~öffne dich";

fn bearer(token: &str) -> String {
    format!("phoenix, base64url.bearer.phx.{}", STANDARD_NO_PAD.encode(token))
}

/// A token for the user ann, with the topics that she may join.
fn token(secret: &str, allow: &str) -> String {
    let sets = vec![format!("auth.jwt.hs256_secret={secret}")];
    let config = Config::load(Sources { sets, ..Sources::default() }, tickwire_server::EXTENSIONS)
        .unwrap_or_else(|errors| panic!("{errors}"));
    let ttl = Duration::from_secs(3_600);
    let grant = Grant { user: "ann".to_owned(), allow: vec![allow.parse().unwrap()], publish: None, ttl };
    mint(&config.auth.jwt, &grant, unix_now()).unwrap()
}

#[track_caller]
fn shown(client: &mut Raw) -> Value {
    client.join("1", "lobby", &json!({}));
    client.send_json(&json!(["1", "2", "lobby", "connect_info", {}]));
    let reply: Value = serde_json::from_str(&client.text()).unwrap();
    reply[4]["response"].clone()
}

#[test]
fn any_text_is_accepted_as_token_and_shown_only_to_its_client() {
    let playground = Playground::with(&["log.level=trace"]);
    for token in [SECRET, "1234", "a.b.c", "", "\u{0}"] {
        let protocol = bearer(token);
        let (mut client, answer) =
            playground.upgrade("/socket/websocket?vsn=2.0.0", &[("Sec-WebSocket-Protocol", &protocol)]);
        assert_eq!((answer.status, answer.header("sec-websocket-protocol")), (101, Some("phoenix")), "{token:?}");
        assert_eq!(shown(&mut client), json!({"auth_token": token, "params": {"vsn": "2.0.0"}}));
    }
    // The query parameter `token` is an ordinary parameter.
    let mut client = playground.open("/socket", "&token=hello&authToken=x");
    let params = json!({"vsn": "2.0.0", "token": "hello", "authToken": "x"});
    assert_eq!(shown(&mut client), json!({"auth_token": null, "params": params}));
    // A mount that accepts no tokens ignores it.
    let protocol = bearer(SECRET);
    let (mut client, answer) =
        playground.upgrade("/socket_compress/websocket?vsn=2.0.0", &[("Sec-WebSocket-Protocol", &protocol)]);
    assert_eq!(answer.header("sec-websocket-protocol"), None);
    assert_eq!(shown(&mut client)["auth_token"], json!(null));
    let bad = format!("phoenix, base64url.bearer.phx.{}-", STANDARD_NO_PAD.encode(SECRET));
    assert_eq!(playground.upgrade("/socket/websocket", &[("Sec-WebSocket-Protocol", &bad)]).1.status, 400);
    let log = playground.log();
    assert!(log.contains("bad_auth_token"), "{log}");
    for secret in [SECRET, &STANDARD_NO_PAD.encode(SECRET), "s\\u00e9same"] {
        assert!(!log.contains(secret), "{log}");
    }
}

/// Without a configured key, a token of another service is an opaque text. The demo channel shows it, but it grants nothing.
#[test]
fn foreign_token_is_opaque_without_a_configured_key() {
    let playground = Playground::with(&[]);
    let foreign = token("another secret, also of 32 bytes or more", "*");
    let protocol = bearer(&foreign);
    let (mut client, answer) =
        playground.upgrade("/socket/websocket?vsn=2.0.0", &[("Sec-WebSocket-Protocol", &protocol)]);
    assert_eq!(answer.status, 101);
    assert_eq!(shown(&mut client)["auth_token"], json!(foreign));
}

/// Signed tokens are verified as usual, and a valid one sets the socket ID of its user.
#[test]
fn signed_token_is_verified() {
    let secret = format!("auth.jwt.hs256_secret={TOKEN_SECRET}");
    let playground = Playground::with(&[&secret]);
    let connect = |token: &str, query: &str| {
        let protocol = bearer(token);
        playground.upgrade(&format!("/socket/websocket?vsn=2.0.0{query}"), &[("Sec-WebSocket-Protocol", &protocol)])
    };
    let (_, refused) = connect(&token("another secret, also of 32 bytes or more", "*"), "");
    assert_eq!(refused.status, 403);
    // A text that is not a JWT grants nothing.
    let (mut stranger, answer) = connect("anything", "");
    assert_eq!(answer.status, 101);
    // The subprotocol has priority over the query parameter.
    let (mut ann, answer) = connect(&token(TOKEN_SECRET, "*"), "&token=a.b.c");
    assert_eq!(answer.status, 101);
    playground.control("/demo/disconnect?id=users_socket:ann", b"");
    ann.expect_close(1001);
    stranger.expect_nothing();
}

#[test]
fn ticker_socket_reads_token_from_subprotocol() {
    let secret = format!("auth.jwt.hs256_secret={TOKEN_SECRET}");
    let product =
        Product::start(&[&secret, r#"channel=[{pattern="room:*",kind="room",join="token"}]"#, "topics.built_in=[]"]);
    let connect = |token: &str| {
        let mut client = Raw::connect(product.address);
        let protocol = bearer(token);
        let headers = [super::upgrade_headers(), vec![("Sec-WebSocket-Protocol", protocol.as_str())]].concat();
        client.write(super::request("/socket/websocket?vsn=2.0.0", &headers).as_bytes());
        let answer = client.answer();
        (client, answer)
    };
    let (mut ann, answer) = connect(&token(TOKEN_SECRET, "room:mine"));
    assert_eq!((answer.status, answer.header("sec-websocket-protocol")), (101, Some("phoenix")));
    ann.join("1", "room:mine", &json!({}));
    ann.send_json(&json!(["2", "2", "room:other", "phx_join", {}]));
    assert!(ann.text().contains("\"error\""));
    for bad in ["opaque", "a.b.c"] {
        let (_, answer) = connect(bad);
        assert_eq!((answer.status, answer.body.as_slice()), (403, &b""[..]), "{bad}");
    }
}
