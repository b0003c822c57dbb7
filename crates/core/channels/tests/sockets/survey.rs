//! What operators see of sockets and topics.

use std::time::Duration;

use tickwire_channels::{
    CloseReason, MountLimits, WorkersConfig,
    survey::{SocketOrder, SocketQuery, TopicOrder, TopicQuery},
};

use crate::support::{Server, eventually};

#[test]
fn slow_client_comes_first_and_can_be_disconnected() {
    let config = WorkersConfig {
        workers: 2,
        send_buffer: Some(4_096),
        conflate_after: Duration::from_secs(3_600),
        ..WorkersConfig::default()
    };
    let server = Server::with(config, MountLimits::default());
    let (mut slow, mut fast, mut idle) = (server.v2(), server.v2(), server.v1());
    slow.join("ticker:A", "{}");
    fast.join("ticker:A", "{}");
    fast.join("ticker:B", "{}");
    let sockets = |order, limit| {
        let query = SocketQuery { order, limit, topics: 1, ..SocketQuery::default() };
        server.runtime.block_on(server.workers.sockets(query))
    };
    let (mut seq, mut all) = (0, Vec::new());
    eventually("a client is blocked", || {
        for _ in 0..2_000 {
            seq += 1;
            server.update("ticker:A", seq);
            fast.text();
        }
        // The kernel can take more bytes at any time, so a second report may show no blocked socket.
        all = sockets(SocketOrder::Blocked, 10);
        all.iter().any(|socket| socket.blocked.is_some()) && sockets(SocketOrder::Waiting, 1)[0].waiting_bytes > 0
    });
    assert_eq!(all.len(), 3);
    assert!(all[0].waiting_bytes > 0 && all[0].joins == 1 && all[1].blocked.is_none(), "{all:#?}");
    let busiest = &sockets(SocketOrder::Joins, 1)[0];
    assert_eq!((busiest.joins, busiest.topics.len()), (2, 1));
    let query = SocketQuery { filter: all[0].client.peer.to_string(), limit: 10, ..SocketQuery::default() };
    let found = server.runtime.block_on(server.workers.sockets(query));
    assert_eq!(found.iter().map(|socket| socket.socket).collect::<Vec<_>>(), [all[0].socket]);

    let closing = sockets(SocketOrder::Age, 3).into_iter().find(|socket| socket.joins == 0).unwrap();
    assert!(server.workers.disconnect(closing.socket));
    idle.expect_close(1001, "disconnected");
    let closed = &server.workers.closed_sockets()[0];
    assert_eq!((closed.reason, closed.client.peer), (CloseReason::Disconnected, closing.client.peer));
}

#[test]
fn topics_of_all_workers_are_added_up() {
    let server = Server::start();
    let mut clients: Vec<_> = (0..5).map(|_| server.v2()).collect();
    for (index, client) in clients.iter_mut().enumerate() {
        client.join("ticker:ALL", "{}");
        client.join(&format!("ticker:{index}"), "{}");
    }
    let topics = |query| server.runtime.block_on(server.workers.topics(query));
    let most = topics(TopicQuery { order: TopicOrder::Subscribers, limit: 1, ..TopicQuery::default() });
    assert_eq!((most.len(), &*most[0].topic, most[0].subscribers), (1, "ticker:ALL", 5));
    assert_eq!(topics(TopicQuery { filter: "TICKER:".to_owned(), limit: 100, ..TopicQuery::default() }).len(), 6);
    let mut seq = 0;
    eventually("a topic has a rate", || {
        seq += 1;
        server.update("ticker:3", seq);
        let first = topics(TopicQuery { limit: 1, ..TopicQuery::default() }).remove(0);
        &*first.topic == "ticker:3" && first.messages_per_second > 0 && first.bytes_per_second > 0
    });
}
