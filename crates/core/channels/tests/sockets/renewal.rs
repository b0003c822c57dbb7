//! Sockets that continue with a new credential, which changes their expiry time and their channels.

use std::time::{Duration, Instant};

use serde_json::Value;
use tickwire_channels::{Common, Context, Endpoint, Flow, Payload, Renewal, SocketInfo, Status, WorkersConfig};

use crate::support::Server;

/// Handles the event `renew` on any topic: `{"end_ms": N, "keeps": [TOPIC…], "later": true}`. All fields are optional. The topic `panic` causes
/// a panic.
pub(crate) struct Renewals;

impl Common for Renewals {
    fn handle(&self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Option<Flow> {
        if event != "renew" {
            return None;
        }
        let params: Value = serde_json::from_slice(payload.bytes()).unwrap();
        let expires_at = params["end_ms"].as_u64().map(|end| Instant::now() + Duration::from_millis(end));
        let keeps = params["keeps"].clone();
        let keeps = Box::new(move |topic: &tickwire_pubsub::Topic| {
            keeps.as_array().is_none_or(|keeps| {
                assert!(!keeps.contains(&Value::from("panic")), "the test requested a panic");
                keeps.contains(&Value::from(topic.as_str()))
            })
        });
        let renewal = Renewal { expires_at, keeps };
        if params["later"] == true {
            let handle = context.handle().clone();
            context.defer(async move {
                handle.renew(renewal).unwrap();
                (Status::Ok, Payload::empty())
            });
        } else {
            context.reply(Status::Ok, Payload::empty());
            context.renew(renewal);
        }
        Some(Flow::Continue)
    }
}

/// A server whose sockets expire after `lifetime`.
fn server(lifetime: Duration) -> Server {
    let endpoint = Endpoint::new("/socket")
        .connect(move |info, _| Some(SocketInfo { expires_at: Some(Instant::now() + lifetime), ..info }));
    Server::with_endpoint(WorkersConfig { workers: 1, ..WorkersConfig::default() }, endpoint)
}

const OK: &str = r#"["j","2","room:a","phx_reply",{"status":"ok","response":{}}]"#;

#[test]
fn renewed_socket_is_closed_at_its_new_expiry() {
    for later in [false, true] {
        let server = server(Duration::from_secs(3600));
        let mut client = server.v2();
        client.join("room:a", "{}");
        client.send(&format!(r#"["j","2","room:a","renew",{{"end_ms":50,"later":{later}}}]"#));
        client.expect(&[OK]);
        client.expect_close(1001, "token_expired");
    }
}

#[test]
fn renewed_socket_outlives_its_first_expiry() {
    let server = server(Duration::from_millis(1000));
    let first_end = Instant::now() + Duration::from_millis(1500);
    let mut client = server.v2();
    client.join("room:a", "{}");
    // Repeated, because each renewal sets the lifetime timer or leaves it unchanged.
    for _ in 0..100 {
        client.send(r#"["j","2","room:a","renew",{"end_ms":3600000}]"#);
        client.expect(&[OK]);
    }
    while Instant::now() < first_end {
        client.send(r#"["j","2","room:a","echo",{}]"#);
        client.expect(&[OK]);
        std::thread::park_timeout(Duration::from_millis(20));
    }
    client.send(r#"["j","2","room:a","renew",{"end_ms":null}]"#);
    client.expect(&[OK]);
    client.send(r#"["j","2","room:a","renew",{"end_ms":0}]"#);
    client.expect(&[OK]);
    client.expect_close(1001, "token_expired");
}

#[test]
fn renewal_ends_channels_that_are_not_allowed_any_more() {
    let server = server(Duration::from_secs(3600));
    let mut client = server.v2();
    for topic in ["room:a", "room:b", "room:c"] {
        client.send(&format!(r#"["{topic}","1","{topic}","phx_join",{{}}]"#));
        client.expect(&[&format!(r#"["{topic}","1","{topic}","phx_reply",{{"status":"ok","response":{{}}}}]"#)]);
    }
    // The pending join is refused. Its later permit has no effect.
    client.send(r#"["s","s","room:slow","phx_join",{}]"#);
    client.send(r#"["room:a","2","room:a","renew",{"keeps":["room:b"],"end_ms":3600000}]"#);
    client.expect(&[
        r#"["room:a","2","room:a","phx_reply",{"status":"ok","response":{}}]"#,
        r#"["room:a","room:a","room:a","phx_close",{}]"#,
        r#"["room:c","room:c","room:c","phx_close",{}]"#,
        r#"["s","s","room:slow","phx_reply",{"status":"error","response":{"reason":"unauthorized"}}]"#,
    ]);
    server.gate.add_permits(1);
    client.send(r#"["room:b","3","room:b","echo",{}]"#);
    client.expect(&[r#"["room:b","3","room:b","phx_reply",{"status":"ok","response":{}}]"#]);
    assert_eq!((server.workers.joins(), server.left.load(std::sync::atomic::Ordering::Relaxed)), (1, 2));
    // If the application's code panics, the channel ends, and the connection stays open.
    client.send(r#"["room:b","4","room:b","renew",{"keeps":["panic"]}]"#);
    client.expect(&[
        r#"["room:b","4","room:b","phx_reply",{"status":"ok","response":{}}]"#,
        r#"["room:b","room:b","room:b","phx_close",{}]"#,
    ]);
    client.join("room:a", "{}");
}

#[test]
fn common_handler_is_called_only_for_joined_topics() {
    let server = Server::start();
    let mut client = server.v2();
    client.send(r#"["j","2","room:a","renew",{"end_ms":0}]"#);
    client.expect(&[r#"[null,"2","room:a","phx_reply",{"status":"error","response":{"reason":"unmatched topic"}}]"#]);
    client.join("room:a", "{}");
}
