//! Whole sinks with a message broker in memory: failures, reloads and drains.

use std::time::Duration;

use tickwire_connectors::{Connector, ErrorKind, memory::MemoryBroker};
use tickwire_market::PublisherMark;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{sampled::TestMarket, *};
use crate::sink::{BarOrigin, Connect, SinkParts, SinkState, SinkStatus, Sinks, What, fixtures::config};

const PATIENCE: Duration = Duration::from_mins(1);

/// Ordinary rows are shorter, and [`too_long`] makes longer ones.
const VALUE_BYTES_MAX: usize = 200;

struct Node {
    log: TestLog,
    broker: MemoryBroker,
    sinks: Sinks,
}

impl Node {
    fn new() -> Self {
        let log = TestLog::new();
        let broker = MemoryBroker::default();
        broker.create_topic("rows", 1);
        let connector: Arc<dyn Connector> = Arc::new(broker.clone());
        let parts = SinkParts {
            log: Some(log.log.clone()),
            session_log: None,
            bar_origin: BarOrigin::default(),
            market: Arc::<TestMarket>::default(),
            connect: Connect(Arc::new(move |_| Ok(Arc::clone(&connector)))),
            clock: Clock::system(),
        };
        Self { log, broker, sinks: Sinks::new(parts, TaskTracker::new(), CancellationToken::new()) }
    }

    async fn until(&self, condition: impl Fn(&SinkStatus) -> bool) -> SinkStatus {
        let mut looks = tokio::time::interval(Duration::from_millis(2));
        let began = looks.tick().await;
        loop {
            let status = self.sinks.status().remove(0);
            if condition(&status) {
                return status;
            }
            assert!(looks.tick().await - began < PATIENCE, "{status:?}");
        }
    }

    fn received(&self) -> Vec<u64> {
        let records = self.broker.records("rows", 0);
        column(&records.iter().map(|record| serde_json::from_slice(&record.value).unwrap()).collect::<Vec<_>>(), "seq")
    }
}

fn too_long(seq: u64) -> Tick {
    Tick { mark: Some(PublisherMark { publisher: "p".repeat(128).into(), pseq: 1 }), ..quote("A", seq) }
}

#[tokio::test]
async fn rows_wait_for_a_broker_that_fails_and_then_arrive_in_order() {
    let node = Node::new();
    node.broker.fail(Some(ErrorKind::Denied));
    node.sinks.replace(&[SinkConfig { batch_rows: 3, ..config(What::Quotes) }]).await;
    let idle = node.until(|status| status.state == SinkState::Blocked).await;
    assert_eq!(idle.last_error.unwrap().code, "sink_denied");
    node.log.append(quotes(0..10)).await;
    node.broker.fail(Some(ErrorKind::Unavailable));
    let waiting = node.until(|status| status.state == SinkState::Retrying && status.lag_seconds > 0.0).await;
    assert_eq!(waiting.lag_ticks, Some(10));
    node.broker.fail(None);
    let done = node.until(|status| status.lag_ticks == Some(0) && status.lag_seconds == 0.0).await;
    assert_eq!((done.state, done.rows, node.received()), (SinkState::Ok, 10, (0..10).collect()));
    let record = &node.broker.records("rows", 0)[7];
    assert_eq!((record.key.as_deref(), &record.id), (Some(&b"A"[..]), &Some(format!("{}-a-7", node.log.log.id()))));
}

#[tokio::test]
async fn lone_refused_row_waits_until_a_good_one_shows_that_the_schema_works() {
    let node = Node::new();
    node.broker.limit_values(VALUE_BYTES_MAX);
    node.log.append(vec![too_long(0)]).await;
    node.sinks.replace(&[config(What::Quotes)]).await;
    let blocked = node.until(|status| status.state == SinkState::Blocked).await;
    assert_eq!((blocked.refused, &*blocked.last_error.unwrap().code), (0, "all_rows_refused"));
    node.log.append(vec![quote("A", 1), too_long(2), quote("A", 3)]).await;
    let done = node.until(|status| status.lag_ticks == Some(0)).await;
    assert_eq!((done.state, done.refused, node.received()), (SinkState::Ok, 2, vec![1, 3]));
    let file = std::fs::read_to_string(node.log.log.directory().join("refused/a.ndjson")).unwrap();
    let row_of = |line| serde_json::from_str(serde_json::from_str::<Value>(line).unwrap()["row"].as_str().unwrap());
    assert_eq!(column(&file.lines().map(|line| row_of(line).unwrap()).collect::<Vec<_>>(), "seq"), [0, 2]);
}

#[tokio::test]
async fn changed_or_returning_sink_continues_at_its_cursor() {
    let node = Node::new();
    let first = [config(What::Quotes)];
    node.log.append(quotes(0..2)).await;
    node.sinks.replace(&first).await;
    node.until(|status| status.rows == 2).await;
    node.sinks.replace(&first).await;
    assert_eq!(node.sinks.status()[0].rows, 2, "an unchanged sink keeps running");
    node.sinks.replace(&[SinkConfig { batch_rows: 1, ..config(What::Quotes) }]).await;
    node.log.append(quotes(2..5)).await;
    node.until(|status| status.rows == 3).await;
    node.sinks.replace(&[]).await;
    node.log.append(quotes(5..6)).await;
    assert_eq!((node.sinks.status(), node.received().len()), (vec![], 5));
    node.sinks.replace(&first).await;
    node.until(|status| status.rows == 1).await;
    assert_eq!(node.received(), [0, 1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn drain_sends_unsynced_ticks_without_waiting_for_the_interval() {
    let node = Node::new();
    let config = [SinkConfig { every: Duration::from_hours(1), batch_rows: 2, ..config(What::Quotes) }];
    node.sinks.replace(&config).await;
    node.until(|status| status.state == SinkState::Ok).await;
    node.log.log.record(quotes(0..5));
    node.sinks.drain(PATIENCE).await;
    assert_eq!(node.received(), [0, 1, 2, 3, 4]);
    node.sinks.replace(&[]).await;
    assert_eq!(node.sinks.status()[0].lag_ticks, Some(0), "a reload during the drain changes nothing");
}

#[tokio::test]
async fn drain_waits_for_a_broker_that_returns() {
    let node = Node::new();
    node.broker.fail(Some(ErrorKind::Unavailable));
    node.log.append(quotes(0..5)).await;
    node.sinks.replace(&[config(What::Quotes)]).await;
    tokio::join!(node.sinks.drain(PATIENCE), async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        node.broker.fail(None);
    });
    assert_eq!(node.received(), [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn drain_gives_up_on_a_wrong_password_and_keeps_the_rows() {
    let node = Node::new();
    node.broker.fail(Some(ErrorKind::Denied));
    node.log.append(quotes(0..5)).await;
    node.sinks.replace(&[config(What::Quotes)]).await;
    tokio::time::timeout(PATIENCE, node.sinks.drain(Duration::from_hours(1))).await.unwrap();
    assert_eq!(node.sinks.status()[0].lag_ticks, Some(5));
}
