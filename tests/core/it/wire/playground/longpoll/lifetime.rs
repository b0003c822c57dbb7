//! The end of sessions, and messages that arrive between polls.

use std::time::{Duration, Instant};

use serde_json::json;

use super::{super::super::client::eventually, BATCH, JOIN, JOINED, Playground, Poller, body};

const WINDOW: Duration = Duration::from_millis(800);

#[test]
fn empty_poll_returns_204_after_its_window() {
    let playground = Playground::start();
    let poller = Poller::open(&playground, "/socket_fast", "vsn=2.0.0");
    let started = Instant::now();
    assert_eq!(poller.poll(), json!({"status": 204, "token": poller.token, "messages": []}));
    assert!(started.elapsed() >= WINDOW);
}

#[test]
fn session_without_polls_ends_and_leaves_its_channels() {
    let playground = Playground::with(&[r#"socket=[{path="/socket_fast",longpoll_window="400ms",origins="any"}]"#]);
    let began = Instant::now();
    let poller = Poller::open(&playground, "/socket_fast", "vsn=2.0.0");
    poller.send(&[JOIN]);
    eventually("the session ends although the client posts", || poller.post(BATCH, b"").1 == json!({"status": 410}));
    assert!(began.elapsed() >= Duration::from_millis(600));
    poller.expect_gone();
    assert_eq!(playground.metric("tickwire_joins", ""), 0.0);
}

#[test]
fn polling_keeps_the_session() {
    let playground = Playground::with(&[r#"socket=[{path="/socket_fast",longpoll_window="200ms",origins="any"}]"#]);
    let poller = Poller::open(&playground, "/socket_fast", "vsn=2.0.0");
    poller.send(&[JOIN]);
    poller.expect(&[JOINED]);
    for _ in 0..6 {
        assert_eq!(poller.poll()["status"], json!(204));
    }
    assert_eq!(playground.metric("tickwire_joins", ""), 1.0);
}

#[test]
fn token_expires_while_in_use() {
    let playground = Playground::start();
    let began = Instant::now();
    let poller = Poller::open(&playground, "/socket_fast", "vsn=2.0.0");
    let renewed = loop {
        let answer = poller.poll();
        if answer["status"] == json!(410) {
            break answer["token"].clone();
        }
        assert_eq!(answer["status"], json!(204));
        assert_eq!(answer["token"], json!(poller.token), "the token must not be renewed");
    };
    assert!(began.elapsed() >= Duration::from_millis(2_900));
    assert_ne!(renewed, json!(poller.token));
    assert_eq!(poller.post(BATCH, JOIN.as_bytes()), (200, json!({"status": 410})));
}

#[test]
fn disconnect_ends_session_and_answers_its_poll() {
    let playground = Playground::start();
    let poller = Poller::open(&playground, "/socket", "vsn=2.0.0&socket_id=7");
    let other = Poller::open(&playground, "/socket", "vsn=2.0.0&socket_id=8");
    poller.send(&[JOIN]);
    poller.expect(&[JOINED]);
    let mut waiting = poller.begin_poll();
    eventually("the poll waits", || playground.metric("tickwire_polls_waiting", "") == 1.0);
    playground.control("/demo/disconnect?id=users_socket:7", b"");
    assert_eq!(body(&waiting.answer()), json!({"status": 204, "token": poller.token, "messages": []}));
    poller.expect_gone();
    other.send(&[JOIN]);
    other.expect(&[JOINED]);
}

#[test]
fn messages_survive_an_aborted_poll() {
    let playground = Playground::start();
    let poller = Poller::v2(&playground);
    poller.send(&[JOIN]);
    poller.expect(&[JOINED]);
    for i in 0..20 {
        let lost = poller.begin_poll();
        eventually("the poll waits", || playground.metric("tickwire_polls_waiting", "") == 1.0);
        drop(lost);
        eventually("the poll is cancelled", || playground.metric("tickwire_polls_waiting", "") == 0.0);
        poller.send(&[&format!(r#"["1","2","room:a","shout",{{"i":{i}}}]"#)]);
        poller.expect(&[&format!(r#"[null,null,"room:a","shout",{{"i":{i}}}]"#)]);
    }
}

#[test]
fn later_of_two_polls_gets_the_messages() {
    let socket = r#"socket=[{path="/socket",longpoll_window="4s",origins="any"}]"#;
    let playground = Playground::with(&[socket, "log.level=debug"]);
    let poller = Poller::open(&playground, "/socket", "vsn=2.0.0");
    poller.send(&[JOIN]);
    poller.expect(&[JOINED]);

    let mut earlier = poller.begin_poll();
    eventually("the first poll waits", || playground.metric("tickwire_polls_waiting", "") == 1.0);
    let mut later = poller.begin_poll();
    eventually("the second poll has arrived", || playground.log().contains("a later poll has replaced"));

    let posts = || playground.metric("http_requests_total", r#"status="200",method="POST""#);
    let before = posts();
    poller.send(&[r#"[null,"h","phoenix","heartbeat",{}]"#]);
    assert!(posts() > before);
    assert_eq!(body(&later.answer())["status"], 200);
    assert_eq!(body(&earlier.answer())["status"], 204);
}

/// Long-polling sessions count as connections in the metrics, and a drain ends them.
#[test]
fn drain_answers_waiting_polls() {
    let mut playground = Playground::start();
    let mut waiting = {
        let poller = Poller::v2(&playground);
        let waiting = poller.begin_poll();
        eventually("the poll waits", || playground.metric("tickwire_polls_waiting", "") == 1.0);
        assert_eq!(playground.metric("tickwire_connections", ""), 1.0);
        assert_eq!(playground.metric("tickwire_poll_sessions", ""), 1.0);
        waiting
    };
    let began = Instant::now();
    assert_eq!(playground.drain(), Some(0));
    assert_eq!(body(&waiting.answer())["status"], json!(204));
    assert!(began.elapsed() < Duration::from_secs(8), "expected the answer before the end of the poll window");
}
