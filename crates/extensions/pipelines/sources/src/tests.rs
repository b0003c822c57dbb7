//! One node reads a message broker in memory, in virtual time. The simulator has the tests with several nodes.

use std::{
    num::NonZeroU32,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_connectors::{BrokerKind, ConnectionSettings, ErrorKind, Record, Start, memory::MemoryBroker};
use tickwire_market::{
    Clock, Market, MarketConfig, MarketSeams, Symbol, Symbols, Tick, TickKind, TickRecorder, TradeAction,
};
use tickwire_pubsub::{LoneNode, NodeId, PubSub, requests::PeerClient};
use tickwire_store::SizeLimit;
use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::*;

const TOPIC: &str = "quotes";
const START_US: i64 = 1_797_926_180_000_000;
const SECOND: Duration = Duration::from_secs(1);

/// A tick log that is synced when the test says so.
#[derive(Debug, Default)]
struct Log {
    ticks: Mutex<Vec<Tick>>,
    synced: watch::Sender<u64>,
    drops_ticks: bool,
}

impl TickRecorder for Log {
    fn record(&self, ticks: Vec<Tick>) {
        self.ticks.lock().extend(ticks);
    }

    fn recorded(&self) -> u64 {
        self.ticks.lock().len() as u64
    }

    fn synced(&self) -> u64 {
        *self.synced.borrow()
    }

    fn wait_synced(&self, position: u64) -> BoxFuture<'static, ()> {
        let mut synced = self.synced.subscribe();
        Box::pin(async move { drop(synced.wait_for(|synced| *synced >= position).await) })
    }

    fn is_lossless(&self) -> bool {
        !self.drops_ticks
    }
}

struct Bench {
    broker: MemoryBroker,
    log: Arc<Log>,
    pubsub: PubSub,
    clock: Clock,
    sources: Sources,
    config: SourceConfig,
}

impl Bench {
    /// The topic has one partition, and the feed starts at its oldest record.
    fn new() -> Self {
        Self::with(MarketConfig::default(), Log::default())
    }

    fn with(market: MarketConfig, log: Log) -> Self {
        let node = Arc::new(LoneNode::new(NodeId::new("lone", 1)));
        let pubsub = PubSub::new(node.clone());
        let clock = Clock::of_runtime(START_US);
        let log = Arc::new(log);
        let peers = PeerClient::new(node.clone(), node.clone());
        let seams = MarketSeams {
            members: node.clone(),
            peers: node,
            pubsub: pubsub.clone(),
            clock: clock.clone(),
            bars: None,
            taps: vec![],
            recorder: Some(log.clone()),
        };
        let market = Market::new(market, seams);
        let cancel = CancellationToken::new();
        let sources =
            Sources::new(SourceSeams { market, peers, clock: clock.clone(), tasks: TaskTracker::new(), cancel });
        let broker = MemoryBroker::default();
        broker.create_topic(TOPIC, 1);
        let connection = ConnectionSettings::new(BrokerKind::Kafka, Vec::new());
        let config = SourceConfig::new("a/feed".to_owned(), connection, vec![TOPIC.to_owned()]);
        Self { broker, log, pubsub, clock, sources, config: SourceConfig { start: Start::Oldest, ..config } }
    }

    /// Starts the feed, or applies changed settings.
    async fn apply(&self) {
        self.sources.replace(std::slice::from_ref(&self.config), |_| Ok(Arc::new(self.broker.clone()))).await;
    }

    fn push(&self, value: impl Into<Bytes>) {
        let timestamp_us = Some(self.clock.now().unix_us);
        self.broker.push(TOPIC, 0, Record { value: value.into(), timestamp_us, ..Record::default() });
    }

    fn push_bids(&self, bids: std::ops::RangeInclusive<u64>) {
        bids.for_each(|bid| self.push(format!(r#"{{"symbol":"A","bid":{bid}}}"#)));
    }

    /// The bids of the quotes that got a stamp.
    fn stamped(&self) -> Vec<u64> {
        let bid = |tick: &Tick| match tick.kind {
            TickKind::Quote { sides, .. } if tick.stamp.seq > 0 => sides?.bid?.to_string().parse().ok(),
            _ => None,
        };
        self.log.ticks.lock().iter().filter_map(bid).collect()
    }

    fn committed(&self) -> Option<u64> {
        self.broker.committed_offset(TOPIC, 0, SourceConfig::GROUP)
    }

    fn status(&self) -> SourceStatus {
        self.sources.status().remove(0)
    }

    async fn until(&self, condition: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !condition(self) {
            assert!(began.elapsed() < 60 * SECOND, "{:?} {:?}", self.status(), self.stamped());
            pass(Duration::from_millis(10)).await;
        }
    }

    async fn until_committed(&self, offset: u64) {
        self.until(|bench| bench.committed() == Some(offset)).await;
    }
}

/// Lets virtual time pass.
async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}

fn header(record: &Record, name: &str) -> String {
    let (_, value) = record.headers.iter().find(|(known, _)| known == name).unwrap();
    String::from_utf8(value.to_vec()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn records_are_stamped_in_order_and_committed() {
    let bench = Bench::new();
    bench.push_bids(1..=2_500);
    bench.apply().await;
    bench.until_committed(2_500).await;
    assert_eq!(bench.stamped(), (1..=2_500).collect::<Vec<_>>());
    let status = bench.status();
    assert_eq!((status.state, status.last_error), (SourceState::Reading, None));
    assert_eq!((status.partitions[0].position, status.partitions[0].committed), (Some(2_500), Some(2_500)));
}

#[tokio::test(start_paused = true)]
async fn logged_records_flow_at_once_and_are_committed_after_the_sync() {
    let mut bench = Bench::new();
    bench.config.ack = Ack::Logged;
    bench.push_bids(1..=2);
    bench.apply().await;
    pass(SECOND).await;
    bench.push_bids(3..=3);
    pass(10 * SECOND).await;
    assert_eq!((bench.stamped(), bench.committed()), (vec![1, 2, 3], Some(0)));
    bench.log.synced.send_replace(2);
    pass(10 * SECOND).await;
    assert_eq!(bench.committed(), Some(2));
    bench.log.synced.send_replace(3);
    bench.until_committed(3).await;
}

#[tokio::test(start_paused = true)]
async fn logged_feed_does_not_read_with_a_log_that_drops_ticks() {
    let mut bench = Bench::with(MarketConfig::default(), Log { drops_ticks: true, ..Log::default() });
    bench.config.ack = Ack::Logged;
    bench.push_bids(1..=1);
    bench.apply().await;
    pass(10 * SECOND).await;
    assert!(bench.status().last_error.unwrap().contains("when_full"));
    assert_eq!((bench.stamped(), bench.committed()), (vec![], None));
}

#[tokio::test(start_paused = true)]
async fn repeated_and_late_records_are_logged_without_a_stamp() {
    let mut bench = Bench::new();
    bench.push(r#"{"symbol":"A","bid":1}"#);
    bench.push(format!(r#"{{"symbol":"A","bid":2,"ts":{}}}"#, START_US - 1));
    bench.push(r#"[{"symbol":"A","last":3,"trade":7,"bid":3},{"symbol":"A","trade":7,"action":"cancel"}]"#);
    bench.apply().await;
    bench.until_committed(3).await;
    let first = std::mem::take(&mut *bench.log.ticks.lock());
    assert_eq!(first.iter().map(|tick| tick.stamp.seq > 0).collect::<Vec<_>>(), [true, false, true, true, true]);
    bench.config.group = "another".to_owned();
    bench.apply().await;
    bench.until(|bench| bench.log.recorded() == 5).await;
    let again = bench.log.ticks.lock().clone();
    assert!(again.iter().zip(&first).all(|(again, first)| again.stamp.seq == 0 && again.mark == first.mark));
    assert_eq!((again[2].kind, again[3].kind), (first[2].kind, first[3].kind));
    assert!(matches!(again[4].kind, TickKind::Trade(trade) if trade.action == TradeAction::Cancel));
}

#[tokio::test(start_paused = true)]
async fn full_market_stops_the_reader_and_the_lag_grows() {
    let bench = Bench::new();
    bench.pubsub.pressure().raise();
    bench.push_bids(1..=1_500);
    bench.apply().await;
    pass(30 * SECOND).await;
    let partition = bench.status().partitions.remove(0);
    assert_eq!((partition.position, partition.lag_records, bench.stamped()), (Some(0), Some(1_500), vec![]));
    assert!(partition.lag >= 29 * SECOND, "{partition:?}");
    bench.pubsub.pressure().release();
    bench.until_committed(1_500).await;
    assert_eq!(bench.stamped(), (1..=1_500).collect::<Vec<_>>());
    bench.until(|bench| bench.status().lag().is_zero()).await;
}

#[tokio::test(start_paused = true)]
async fn bad_record_stops_its_partition_only_while_it_cannot_be_stored() {
    let mut bench = Bench::new();
    bench.config.dead_letters = DeadLetterPlace::Topic("dead".to_owned());
    bench.push_bids(1..=1);
    bench.push("{broken");
    bench.push(r#"[{"symbol":"A","bid":2},{"symbol":"A","bid":3,"ts":"2999-01-01T00:00:00Z"},{"bid":4}]"#);
    bench.push("x".repeat(2_000));
    bench.apply().await;
    bench.until(|bench| bench.status().state == SourceState::Blocked).await;
    bench.push_bids(5..=5);
    pass(30 * SECOND).await;
    assert_eq!((bench.stamped(), bench.committed()), (vec![1, 2], Some(0)));
    assert!(bench.status().last_error.unwrap().contains("dead letters"));
    bench.broker.create_topic("dead", 1);
    bench.broker.limit_values(1_000);
    bench.until_committed(5).await;
    assert_eq!((bench.stamped(), bench.status().state), (vec![1, 2, 5], SourceState::Reading));
    let letters = bench.broker.records("dead", 0);
    let facts = |letter| ["offset", "code", "places"].map(|name| header(letter, &format!("tickwire-{name}")));
    let expected = [["1", "malformed", "[]"], ["2", "missing_field", "[2,1]"], ["3", "malformed", "[]"]];
    assert_eq!(letters.iter().map(facts).collect::<Vec<_>>(), expected);
    assert_eq!(letters[0].value, "{broken");
    assert_eq!((letters[2].value.len(), &*header(&letters[2], "tickwire-original-bytes")), (256, "2000"));
}

fn with_full_file_of_dead_letters(directory: &Path) -> (Bench, PathBuf) {
    let file = directory.join("a_feed.ndjson");
    std::fs::write(&file, [b'\n'; 1_000]).unwrap();

    let mut bench = Bench::new();
    bench.config.dead_letters =
        DeadLetterPlace::Directory { path: directory.to_owned(), limit: SizeLimit::Fixed(1_000) };
    (bench, file)
}

#[tokio::test(start_paused = true)]
async fn full_file_of_dead_letters_does_not_stop_quotes() {
    let directory = tempfile::tempdir().unwrap();
    let (bench, path) = with_full_file_of_dead_letters(directory.path());
    bench.push(r#"{"symbol":"A","bid":"x"}"#);
    bench.push_bids(1..=1);
    bench.apply().await;

    bench.until_committed(2).await;
    assert_eq!((bench.stamped(), bench.status().bad_records), (vec![1], 1));
    assert_eq!(std::fs::metadata(&path).unwrap().len(), 1_000);
}

#[tokio::test(start_paused = true)]
async fn full_file_of_dead_letters_stops_a_logged_feed_until_it_is_moved_away() {
    let directory = tempfile::tempdir().unwrap();
    let (mut bench, path) = with_full_file_of_dead_letters(directory.path());
    bench.config.ack = Ack::Logged;
    bench.push(r#"{"symbol":"A","bid":"x"}"#);
    bench.push(&b"\x80\x01"[..]);
    bench.apply().await;
    bench.until(|bench| bench.status().state == SourceState::Blocked).await;
    assert!(bench.status().last_error.unwrap().contains("move it away"));
    std::fs::remove_file(&path).unwrap();
    bench.until_committed(2).await;
    let text = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!([&lines[0]["code"], &lines[0]["value"]], ["invalid_price", r#"{"symbol":"A","bid":"x"}"#]);
    assert_eq!((lines[1]["offset"].as_u64(), lines[1]["value_hex"].as_str()), (Some(1), Some("8001")));
}

#[tokio::test(start_paused = true)]
async fn dead_letter_that_returns_to_its_feed_is_skipped() {
    let mut bench = Bench::new();
    bench.config.dead_letters = DeadLetterPlace::Topic(TOPIC.to_owned());
    bench.push(r#"[{"symbol":"A","bid":1},7]"#);
    bench.apply().await;
    bench.until_committed(2).await;
    assert_eq!((bench.broker.records(TOPIC, 0).len(), bench.log.recorded()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn late_bid_of_an_accepted_trade_is_logged() {
    let bench = Bench::new();
    bench.push_bids(1..=1);
    bench.push(format!(r#"{{"symbol":"A","last":3,"trade":7,"bid":2,"ts":{}}}"#, START_US - 1));
    bench.apply().await;
    bench.until_committed(2).await;
    let is_quote = |tick: &Tick| matches!(tick.kind, TickKind::Quote { .. });
    let ticks: Vec<_> = bench.log.ticks.lock().iter().map(|tick| (is_quote(tick), tick.stamp.seq)).collect();
    assert_eq!(ticks, [(true, 1), (false, 1), (true, 0)]);
}

#[tokio::test(start_paused = true)]
async fn unlisted_symbols_and_tombstones_are_not_dead_letters() {
    let symbols = Symbols::Listed([Symbol::new("A").unwrap()].into_iter().collect());
    let mut bench = Bench::with(MarketConfig { symbols, ..MarketConfig::default() }, Log::default());
    bench.config.dead_letters = DeadLetterPlace::Topic("absent".to_owned());
    bench.push(r#"{"symbol":"B","bid":9}"#);
    bench.push("");
    bench.push_bids(1..=1);
    bench.apply().await;
    bench.until_committed(3).await;
    assert_eq!(bench.stamped(), [1]);
}

#[tokio::test(start_paused = true)]
async fn broker_is_awaited_at_the_start_and_for_an_hour() {
    let bench = Bench::new();
    bench.broker.fail(Some(ErrorKind::Denied));
    bench.apply().await;
    for bid in 1..=2 {
        bench.push_bids(bid..=bid);
        pass(3_600 * SECOND).await;
        let status = bench.status();
        assert_eq!((status.state, status.reconnects), (SourceState::Connecting, bid - 1));
        assert!(status.last_error.unwrap().contains("fails on purpose") && status.partitions.is_empty());
        bench.broker.fail(None);
        bench.until_committed(bid).await;
        bench.broker.fail(Some(ErrorKind::Unavailable));
    }
    assert_eq!(bench.stamped(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn feed_starts_at_the_newest_record_but_reads_all_of_a_later_topic() {
    let mut bench = Bench::new();
    bench.config.start = Start::Newest;
    bench.config.topics.push("later".to_owned());
    bench.push_bids(1..=2);
    bench.apply().await;
    bench.until_committed(2).await;
    assert_eq!(bench.status().state, SourceState::Failing);
    bench.broker.create_topic("later", 1);
    bench.broker.push("later", 0, Record { value: r#"{"symbol":"B","bid":7}"#.into(), ..Record::default() });
    bench.until(|bench| bench.stamped() == [7] && bench.status().state == SourceState::Reading).await;
}

#[tokio::test(start_paused = true)]
async fn offsets_of_a_topic_that_is_created_again_are_not_duplicates() {
    let bench = Bench::new();
    bench.push_bids(1..=2);
    bench.apply().await;
    bench.until_committed(2).await;
    pass(SECOND).await;
    bench.broker.create_topic(TOPIC, 1);
    bench.push_bids(3..=3);
    bench.until_committed(1).await;
    assert_eq!(bench.stamped(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn partition_that_cannot_be_opened_is_given_up_and_taken_again() {
    let bench = Bench::new();
    bench.broker.cut_off(Some(0));
    bench.push_bids(1..=2);
    bench.apply().await;
    pass(60 * SECOND).await;
    let status = bench.status();
    assert_eq!((status.state, status.partitions.len()), (SourceState::Failing, 0));
    assert!(status.last_error.unwrap().starts_with("quotes, partition 0"));
    bench.broker.cut_off(None);
    bench.until_committed(2).await;
    assert_eq!((bench.stamped(), bench.status().state), (vec![1, 2], SourceState::Reading));
}

#[tokio::test(start_paused = true)]
async fn status_counts_bad_records_and_those_that_expire_during_reading() {
    let bench = Bench::new();
    bench.apply().await;
    bench.broker.push(TOPIC, 0, Record { value: "{}".into(), removed_before: 7, ..Record::default() });
    bench.until_committed(1).await;
    let status = bench.status();
    assert_eq!((status.bad_records, status.expired), (1, 7));
    assert!(status.last_error.unwrap().starts_with("missing_field"));
}

#[tokio::test(start_paused = true)]
async fn rate_changes_without_a_new_connection() {
    let mut bench = Bench::new();
    bench.config.rate = NonZeroU32::new(100);
    bench.push_bids(1..=900);
    bench.apply().await;
    pass(Duration::from_millis(2_050)).await;
    assert_eq!(bench.stamped().len(), 300, "the first second is a burst");
    bench.config.rate = None;
    bench.apply().await;
    pass(SECOND / 5).await;
    assert_eq!((bench.stamped().len(), bench.log.recorded()), (900, 900), "nothing is read twice");
}

#[tokio::test(start_paused = true)]
async fn stop_commits_the_last_batch_and_no_reload_undoes_it() {
    let mut bench = Bench::new();
    bench.apply().await;
    for bid in 1..=2 {
        bench.push_bids(bid..=bid);
        bench.until(|bench| bench.stamped().last() == Some(&bid)).await;
    }
    assert_eq!(bench.committed(), Some(1));
    bench.sources.stop().await;
    assert_eq!(bench.committed(), Some(2));
    bench.config.group = "another".to_owned();
    bench.apply().await;
    pass(10 * SECOND).await;
    assert_eq!(bench.log.recorded(), 2);
}

#[tokio::test(start_paused = true)]
async fn stop_does_not_commit_what_a_full_market_has_refused() {
    let bench = Bench::new();
    bench.pubsub.pressure().raise();
    bench.push_bids(1..=1);
    bench.apply().await;
    pass(SECOND).await;
    bench.sources.stop().await;
    assert_eq!(bench.committed(), Some(0));
}

#[tokio::test(start_paused = true)]
async fn offset_of_a_quiet_partition_is_committed_again() {
    use tickwire_connectors::Connection as _;
    let bench = Bench::new();
    bench.push_bids(1..=2);
    bench.apply().await;
    bench.until_committed(2).await;
    let partition = bench.broker.partitions(TOPIC).await.unwrap().remove(0);
    let other = bench.broker.open(&partition, SourceConfig::GROUP, Start::Oldest).await.unwrap();
    // The first lower offset counts as a reset, and one soon after it as the commit of a second reader.
    for _ in 0..2 {
        other.progress.commit(0).await.unwrap();
        pass(12 * SECOND).await;
        assert_eq!(bench.committed(), Some(2));
        assert_eq!((bench.log.recorded(), bench.stamped()), (4, vec![1, 2]));
    }
}

#[tokio::test(start_paused = true)]
async fn queue_is_acknowledged_at_once_and_its_message_ids_drop_duplicates() {
    let bench = Bench::new();
    bench.broker.create_queue(TOPIC);
    bench.apply().await;
    for (id, bid) in [("a", 1), ("b", 2), ("a", 1)] {
        let value = format!(r#"{{"symbol":"A","bid":{bid}}}"#).into();
        bench.broker.push(TOPIC, 0, Record { value, id: Some(id.to_owned()), ..Record::default() });
        pass(SECOND / 10).await;
    }
    assert_eq!((bench.stamped(), bench.committed()), (vec![1, 2], Some(3)));
}

#[tokio::test(start_paused = true)]
async fn partition_is_read_from_its_start_if_it_was_added_while_the_feed_was_down() {
    use tickwire_connectors::Connection as _;
    for has_run in [false, true] {
        let mut bench = Bench::new();
        bench.config.start = Start::Newest;
        bench.broker.create_topic(TOPIC, 2);
        if has_run {
            let first = &bench.broker.partitions(TOPIC).await.unwrap()[0];
            let open = bench.broker.open(first, SourceConfig::GROUP, Start::Newest).await.unwrap();
            open.progress.commit(0).await.unwrap();
        }
        bench.broker.push(TOPIC, 1, Record { value: r#"{"symbol":"B","bid":7}"#.into(), ..Record::default() });
        bench.apply().await;
        pass(10 * SECOND).await;
        assert_eq!(bench.stamped(), Vec::from_iter(has_run.then_some(7)));
    }
}

#[tokio::test(start_paused = true)]
async fn queue_is_not_read_until_the_place_for_its_dead_letters_exists() {
    let mut bench = Bench::new();
    bench.broker.create_queue(TOPIC);
    bench.config.dead_letters = DeadLetterPlace::Topic("dead".to_owned());
    bench.push_bids(1..=2);
    bench.apply().await;
    pass(3 * SECOND).await;
    assert_eq!((bench.stamped(), bench.status().state), (vec![], SourceState::Failing));
    assert!(bench.status().last_error.unwrap().contains("dead letters"));
    bench.broker.create_topic("dead", 1);
    bench.until(|bench| bench.stamped() == [1, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn repeats_of_a_trade_and_its_correction_are_logged_with_the_time_of_the_trade() {
    let bench = Bench::new();
    bench.apply().await;
    let trade = r#"{"symbol":"A","last":3,"trade":7}"#;
    let correction = r#"{"symbol":"A","last":4,"trade":7,"action":"correct"}"#;
    for (record, offset) in [trade, trade, correction, correction].into_iter().zip(1..) {
        bench.push(record);
        bench.until_committed(offset).await;
    }
    let times: Vec<_> = bench.log.ticks.lock().iter().map(|tick| tick.ts).collect();
    assert_eq!(times, [times[0]; 4]);
}

#[tokio::test(start_paused = true)]
async fn records_after_a_lost_end_are_read_once_and_get_new_identities() {
    for (kept, last) in [(5, 12), (5, 30), (0, 20), (9, 10)] {
        let bench = Bench::new();
        bench.push_bids(1..=10);
        bench.apply().await;
        bench.until_committed(10).await;
        bench.broker.fail(Some(ErrorKind::Unavailable));
        pass(SECOND).await;
        bench.broker.truncate(TOPIC, 0, kept);
        bench.push_bids(11..=last);
        bench.broker.fail(None);
        pass(20 * SECOND).await;
        bench.push_bids(last + 1..=40);
        bench.until_committed(kept as u64 + 30).await;
        assert_eq!(bench.stamped(), Vec::from_iter(1..=40));
        let marks: std::collections::BTreeSet<_> =
            bench.log.ticks.lock().iter().map(|tick| format!("{:?}", tick.mark)).collect();
        assert_eq!((marks.len(), bench.log.recorded()), (40, 40));
        assert!(bench.status().last_error.unwrap().contains("has lost its end"));
    }
}
