//! Panics in sockets, channels, joins, long-polling sessions, and the workers that own them.

use tickwire_faults::{Unit, arm};

use crate::witness::{CLIENTS, CRASHES, Watched, Wire, clients, many};

const HEARTBEAT: &str = r#"[null,"1","phoenix","heartbeat",{}]"#;
const BEATEN: &str = r#"[null,"1","phoenix","phx_reply",{"status":"ok","response":{}}]"#;
const JOIN: &str = r#"["1","1","room:crash","phx_join",{}]"#;
const JOINED: &str = r#"["1","1","room:crash","phx_reply",{"status":"ok","response":{}}]"#;

/// Panics while reading from a client, and while writing to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_in_connection_closes_only_that_connection() {
    let mut watched = Watched::start(&[]).await;
    let node = &watched.node;
    many(*CRASHES, async |index| {
        let mut wire = Wire::socket(node).await;
        wire.send_text(JOIN).await;
        wire.expect_text(JOINED).await;
        let unit = if index % 4 == 0 { Unit::Write } else { Unit::Connection };
        let armed = arm(unit, wire.stream.local_addr().unwrap(), 1);
        wire.send_text(HEARTBEAT).await;
        wire.expect_internal_error().await;
        assert_eq!(armed.fired(), 1);
    })
    .await;
    watched.gets_next_quote().await;
    assert!(watched.problems().await.is_empty(), "what happens to a connection says nothing about the node");
    watched.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_in_channel_ends_only_that_channel() {
    let watched = Watched::start(&[
        "channel=[{pattern=\"room:*\", kind=\"room\", echo=[\"say\"]}, {pattern=\"ticker:*\", kind=\"ticker\"}]",
    ])
    .await;
    let armed = arm(Unit::Channel, "room:crash", *CRASHES);
    let node = &watched.node;
    let sockets = clients(|| Wire::socket(node)).await;
    many(*CRASHES, async |index| {
        let mut socket = sockets[(index % CLIENTS) as usize].lock().await;
        socket.send_text(JOIN).await;
        socket.expect_text(JOINED).await;
        socket.send_text(r#"["1","2","room:crash","say",{}]"#).await;
        socket.expect_text(r#"["1","1","room:crash","phx_error",{"reason":"channel_crash"}]"#).await;
    })
    .await;
    assert_eq!(armed.fired(), *CRASHES);
    drop(sockets);
    watched.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_in_join_refuses_only_that_join() {
    let watched = Watched::start(&[]).await;
    let armed = arm(Unit::Join, "room:crash", *CRASHES);
    let node = &watched.node;
    let sockets = clients(|| Wire::socket(node)).await;
    many(*CRASHES, async |index| {
        let mut socket = sockets[(index % CLIENTS) as usize].lock().await;
        socket.send_text(JOIN).await;
        socket
            .expect_text(
                r#"["1","1","room:crash","phx_reply",{"status":"error","response":{"reason":"join crashed"}}]"#,
            )
            .await;
    })
    .await;
    assert_eq!(armed.fired(), *CRASHES);
    drop(sockets);
    watched.end().await;
}

/// A worker turn serves all sockets of the worker. The next turn completes the work of one that panicked, so that no message is lost. After many
/// panics, the node becomes unready.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_in_worker_turn_loses_no_message() {
    let mut watched = Watched::start(&[]).await;
    let mut wire = Wire::socket(&watched.node).await;
    for crash in 0..*CRASHES {
        let armed = arm(Unit::Turn, if crash % 2 == 0 { "start" } else { "end" }, 1);
        wire.send_text(HEARTBEAT).await;
        wire.expect_text(BEATEN).await;
        // The turn that has sent the reply can still panic at its end.
        while armed.fired() == 0 {
            tokio::task::yield_now().await;
        }
        if crash % 500 == 0 {
            watched.gets_next_quote().await;
        }
    }
    let problems = watched.problems().await;
    assert!(problems.len() == 1 && problems[0].contains("workers"), "{problems:?}");
    drop(wire);
    watched.end().await;
}

/// After the panic, nobody knows which subscribers of the topic have received the message. Their sockets are closed, and the clients reconnect.
/// Other sockets stay open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_in_delivery_closes_sockets_of_topic() {
    let watched = Watched::start(&["channel=[{pattern=\"room:*\", kind=\"room\", write=\"anyone\", broadcast=[\"say\"]}, {pattern=\"ticker:*\", kind=\"ticker\"}]"]).await;
    let node = &watched.node;
    let armed = arm(Unit::Delivery, "room:crash", u64::MAX);
    let mut sender = Wire::socket(node).await;
    for _ in 0..*CRASHES / 500 {
        let mut sockets = futures_util::future::join_all((0..500).map(|_| Wire::socket(node))).await;
        for socket in &mut sockets {
            socket.send_text(JOIN).await;
            socket.expect_text(JOINED).await;
        }
        let fired = armed.fired();
        sockets[0].send_text(r#"["1","2","room:crash","say",{}]"#).await;
        futures_util::future::join_all(sockets.iter_mut().map(Wire::expect_end)).await;
        assert_eq!(armed.fired(), fired + 1);
        sender.send_text(HEARTBEAT).await;
        sender.expect_text(BEATEN).await;
    }
    drop(sender);
    watched.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_in_long_polling_session_ends_only_that_session() {
    let mut watched = Watched::start(&[]).await;
    let node = &watched.node;
    let wires = clients(|| Wire::open(node)).await;
    many(*CRASHES, async |index| {
        let mut wire = wires[(index % CLIENTS) as usize].lock().await;
        let (status, answer) = wire.request("GET /socket/longpoll?vsn=2.0.0", "").await;
        let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
        assert_eq!((status, &answer["status"]), (200, &serde_json::json!(410)));
        let target = format!("POST /socket/longpoll?vsn=2.0.0&token={}", answer["token"].as_str().unwrap());
        let (_, joined) = wire.request(&target, JOIN).await;
        assert!(joined.contains("200"), "{joined}");
        let armed = arm(Unit::Poll, wire.stream.local_addr().unwrap(), 1);
        let (_, crashed) = wire.request(&target, HEARTBEAT).await;
        assert!(crashed.contains("410"), "{crashed}");
        assert_eq!(armed.fired(), 1);
    })
    .await;
    drop(wires);
    watched.gets_next_quote().await;
    watched.end().await;
}
