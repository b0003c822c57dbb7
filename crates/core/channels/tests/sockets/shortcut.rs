//! Batches that the runtime delivers while the worker sleeps. The tests poll its future themselves.

use std::{
    pin::Pin,
    task::{Context, Waker},
    time::{Duration, Instant},
};

use tickwire_channels::{MountLimits, WorkersConfig};
use tickwire_pubsub::{PublicationList, Recipients, Topic};

use crate::{
    delivery::seq_and_n,
    support::{Client, Server, eventually, stamp},
};

struct Fixture {
    server: Server,
    /// Blanks in each payload.
    padding: String,
    shortcut: Pin<Box<dyn Future<Output = ()>>>,
}

impl Fixture {
    fn new(write_timeout: Duration) -> Self {
        let config = WorkersConfig {
            workers: 1,
            send_buffer: Some(4_096),
            write_timeout,
            conflate_after: NEVER,
            ..WorkersConfig::default()
        };
        let server = Server::with(config, MountLimits::default());
        let mut fixture = Self {
            shortcut: Box::pin(server.workers.pool().clone().deliver_on_runtime()),
            server,
            padding: String::new(),
        };
        fixture.poll();
        fixture
    }

    fn join(&self, params: &str) -> Client {
        let mut client = self.server.v2();
        client.join("ticker:A", params);
        client
    }

    fn publish(&self, seq: u64) {
        let mut list = PublicationList::new(&self.server.pubsub, Instant::now(), 1);
        let payload = |out: &mut Vec<u8>| out.extend(format!("{{\"seq\":{seq}{}}}", self.padding).bytes());
        list.push_update(&Topic::new("ticker:A").unwrap(), &mut Recipients::default(), stamp(seq), payload);
        list.publish();
    }

    fn poll(&mut self) {
        assert!(self.shortcut.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    fn deliver(&mut self, seq: u64) {
        self.publish(seq);
        self.poll();
    }
}

const NEVER: Duration = Duration::from_secs(3_600);
const FROM_START: &str = r#"{"floor":0}"#;

/// Reads from the first update to this one.
fn expect_until(client: &mut Client, last: u64) {
    let mut at = 0;
    while at < last {
        let (seq, n) = seq_and_n(&client.text());
        at += n;
        assert_eq!(seq, at);
    }
}

#[test]
fn few_and_many_sockets_get_every_update() {
    for count in [1, 100] {
        let mut fixture = Fixture::new(NEVER);
        let mut clients: Vec<_> = (0..count).map(|_| fixture.join(FROM_START)).collect();
        for seq in 1..=50 {
            fixture.deliver(seq);
            clients.iter_mut().for_each(|client| assert_eq!(seq_and_n(&client.text()), (seq, 1)));
        }
    }
}

#[test]
fn slow_and_limited_readers_get_the_last_update() {
    for params in [FROM_START, r#"{"floor":0,"min_interval_ms":50}"#] {
        let mut fixture = Fixture::new(NEVER);
        let mut client = fixture.join(params);
        (1..=20_000).for_each(|seq| fixture.deliver(seq));
        expect_until(&mut client, 20_000);
    }
}

#[test]
fn socket_that_never_reads_is_closed() {
    let mut fixture = Fixture::new(Duration::from_millis(100));
    let _client = fixture.join(FROM_START);
    fixture.padding = " ".repeat(60_000);
    // Updates merge whenever the socket is blocked, so no fixed number of them fills the client's buffer.
    let mut seqs = 1..;
    eventually("the socket is closed", || {
        seqs.by_ref().take(2).for_each(|seq| fixture.deliver(seq));
        fixture.server.workers.pool().connections() == 0
    });
}

#[test]
fn worker_takes_over_if_the_runtime_is_late_or_has_ended() {
    let mut fixture = Fixture::new(NEVER);
    let mut client = fixture.join(FROM_START);
    (1..=2).for_each(|seq| fixture.publish(seq));
    expect_until(&mut client, 2);
    fixture.poll();
    fixture.publish(3);
    drop(fixture.shortcut);
    assert_eq!(seq_and_n(&client.text()), (3, 1));
}
