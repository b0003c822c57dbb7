//! Joins with an interval, beside other messages and other joins.

use std::{sync::Arc, time::Instant};

use tickwire_channels::{MountLimits, Payload, WorkersConfig};
use tickwire_pubsub::{Broadcast, Epoch, Role, Stamp, Topic};

use crate::{
    delivery::seq_and_n,
    support::{Client, Server, stamp, status, update},
};

const STALE: &str = r#"[null,null,"ticker:A","status",{"state":"stale"}]"#;

/// A client whose interval has just begun with the first update of `ticker:A`.
fn after_first_update(interval_ms: u64) -> (Server, Client) {
    let server = Server::with(WorkersConfig { workers: 1, ..WorkersConfig::default() }, MountLimits::default());
    let mut client = server.v2();
    client.join("ticker:A", &format!(r#"{{"floor":0,"min_interval_ms":{interval_ms}}}"#));
    server.update("ticker:A", 1);
    assert_eq!(seq_and_n(&client.text()), (1, 1));
    (server, client)
}

#[test]
fn stale_precedes_a_late_update_and_ok_follows_a_fresh_one() {
    let (server, mut client) = after_first_update(50);
    server.pubsub.broadcast(&[update("ticker:A", 2), status("ticker:A", 2, "stale"), update("ticker:A", 3)]);
    client.expect(&[STALE, r#"[null,null,"ticker:A","update",{"seq":3,"n":2}]"#, STALE]);
    server.pubsub.broadcast(&[update("ticker:A", 4), status("ticker:A", 4, "ok")]);
    assert_eq!(seq_and_n(&client.text()), (4, 1));
    client.expect(&[&STALE.replace("stale", "ok")]);
}

#[test]
fn snapshot_replaces_the_update_that_waits_for_a_tick() {
    let (server, mut client) = after_first_update(50);
    let start = Stamp { epoch: Epoch { clock: 8, ..stamp(0).epoch }, seq: 0 };
    let topic = Topic::new("ticker:A").unwrap();
    let snapshot = Broadcast::latest(topic, "snapshot".into(), Payload::empty(), Role::Snapshot, start, Instant::now());
    server.pubsub.broadcast(&[update("ticker:A", 2), Arc::new(snapshot)]);
    client.expect(&[r#"[null,null,"ticker:A","snapshot",{}]"#]);
    // The second update of another topic follows the tick at which the replaced one was due.
    client.join("ticker:B", r#"{"floor":10,"min_interval_ms":100}"#);
    for seq in [11, 12] {
        server.update("ticker:B", seq);
        assert_eq!(seq_and_n(&client.text()), (seq, 1));
    }
}

#[test]
fn interval_delays_neither_lossless_messages_nor_other_joins() {
    let (server, mut client) = after_first_update(3_600_000);
    let mut unlimited = server.v2();
    unlimited.join("ticker:A", r#"{"floor":1}"#);
    let news = Broadcast::lossless(Topic::new("ticker:A").unwrap(), "news".into(), Payload::empty(), Instant::now());
    server.pubsub.broadcast(&[update("ticker:A", 2), Arc::new(news)]);
    assert_eq!(seq_and_n(&unlimited.text()), (2, 1));
    client.expect(&[r#"[null,null,"ticker:A","news",{}]"#]);
    client.join("ticker:B", r#"{"floor":0,"min_interval_ms":10}"#);
    server.update("ticker:B", 1);
    assert_eq!(seq_and_n(&client.text()), (1, 1));
    client.expect_nothing();
}
