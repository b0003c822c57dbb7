//! The log with its thread and a real directory, also behind a market.

use std::fs;

use futures_util::FutureExt as _;
use tickwire_market::{Clock, Market, MarketConfig, MarketSeams, TickKind, decode::decode_json};
use tickwire_pubsub::{LoneNode, NodeId, PubSub};

use super::{fixtures::quote_tick, *};

fn open(directory: &Path) -> TickLog {
    TickLog::open(TickLogConfig::new(directory), Arc::default()).unwrap()
}

fn quotes(seqs: std::ops::Range<u64>) -> Vec<Tick> {
    seqs.map(|seq| quote_tick("A", seq)).collect()
}

fn read_all(mut reader: LogReader) -> (Vec<Tick>, Vec<Gap>) {
    let mut all = (Vec::new(), Vec::new());
    loop {
        match reader.read(usize::MAX, Position::MAX).unwrap() {
            LogRead::Ticks { ticks, .. } => all.0.extend(ticks),
            LogRead::Gap(gap) => all.1.push(gap),
            LogRead::End => return all,
        }
    }
}

fn logged_market(directory: &Path, when_full: WhenFull) -> (Market, TickLog) {
    let node = Arc::new(LoneNode::new(NodeId::new("lone", 1)));
    let pubsub = PubSub::new(node.clone());
    let log = TickLog::open(TickLogConfig { when_full, ..TickLogConfig::new(directory) }, pubsub.pressure()).unwrap();
    let seams = MarketSeams {
        members: node.clone(),
        peers: node,
        pubsub,
        clock: Clock::system(),
        bars: None,
        taps: Vec::new(),
        recorder: Some(Arc::new(log.clone())),
    };
    (Market::new(MarketConfig::default(), seams), log)
}

#[tokio::test]
async fn reader_keeps_its_limits_and_follows_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    log.record(quotes(0..10));
    log.flush().await;
    let mut reader = log.reader(2);
    assert_eq!(reader.read(3, Position::MAX).unwrap(), LogRead::Ticks { first: 2, ticks: quotes(2..5) });
    assert_eq!(reader.read(9, 7).unwrap(), LogRead::Ticks { first: 5, ticks: quotes(5..7) });
    assert_eq!(reader.read(9, 7).unwrap(), LogRead::End);
    log.record(quotes(10..20_000));
    log.wait_synced(20_000).await;
    assert_eq!(read_all(reader), (quotes(7..20_000), Vec::new()));
}

#[test]
fn close_syncs_the_rest_and_frees_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let first = open(directory.path());
    first.record(quotes(0..3));
    first.close();
    first.record(quotes(3..4));
    assert!(first.wait_synced(first.recorded()).now_or_never().is_none());
    let second = open(directory.path());
    assert_eq!((second.id(), second.end(), second.recorded()), (first.id(), 3, 3));
    second.record(quotes(3..5));
    drop(second);
    let closed = LogDirectory::open(directory.path()).unwrap();
    assert_eq!(read_all(closed.reader(0)), (quotes(0..5), Vec::new()));
    assert_eq!(LogDirectory::open(&directory.path().join("00000000000000000000.ticks")).unwrap().positions(), 0..3);
}

#[tokio::test]
async fn market_records_what_each_quote_and_trade_has_changed() {
    let directory = tempfile::tempdir().unwrap();
    let (market, log) = logged_market(directory.path(), WhenFull::Drop);
    let body = r#"[{"symbol":"A","bid":"1.10","ask":"1.2","ts":1700000000000005,"id":"q"},
        {"symbol":"A","bid":"9","id":"q"},
        {"symbol":"A","bid":"9","ts":1700000000000001},
        {"symbol":"A","last":"1.15","publisher":"p","pseq":7},
        {"symbol":"A","last":"1.16","last_size":"2","trade":"t","side":"buy","bid":"1.11"},
        {"symbol":"A","last":"1.16","trade":"t"},
        {"symbol":"A","last":"1.17","trade":"t","action":"correct"},
        {"symbol":"A","trade":"t","action":"cancel"}]"#;
    let report = market.ingest(decode_json(body.as_bytes(), 100).unwrap()).await;
    assert_eq!((report.accepted, report.duplicates, report.rejected.len()), (7, 2, 1));
    log.flush().await;
    let show = |tick: &Tick| {
        let values = match tick.kind {
            TickKind::Quote { sides, last } => {
                let bid = sides.and_then(|sides| sides.bid).map(|bid| bid.to_string());
                format!("bid {bid:?} last {:?}", last.map(|last| last.price.to_string()))
            }
            TickKind::Trade(it) => format!("{} {} x {} {:?}", it.action.as_str(), it.price, it.size.unwrap(), it.side),
        };
        format!("{} {values} {:?} {:?}", tick.stamp.seq, tick.id, tick.mark.as_ref().map(|mark| mark.pseq))
    };
    let expected = [
        r#"1 bid Some("1.10") last None Some("q") None"#,
        r#"2 bid None last Some("1.15") None Some(7)"#,
        r#"1 new 1.16 x 2 Some(Buy) Some("t") None"#,
        r#"3 bid Some("1.11") last None None None"#,
        r#"2 correct 1.17 x 2 Some(Buy) Some("t") None"#,
        r#"3 cancel 1.17 x 2 Some(Buy) Some("t") None"#,
    ];
    assert_eq!(read_all(log.reader(0)).0.iter().map(show).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn failing_disk_gives_a_gap_or_refuses_quotes() {
    for when_full in [WhenFull::Drop, WhenFull::Wait] {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("log");
        let (market, log) = logged_market(&directory, when_full);
        let publish = || market.ingest(decode_json(br#"{"symbol":"A","bid":"1"}"#, 1).unwrap());
        // No segment can be created while the directory is elsewhere.
        fs::rename(&directory, parent.path().join("away")).unwrap();
        publish().await;
        wait_for(log.0.status.clone(), |status| status.error.is_some()).await;
        if when_full == WhenFull::Wait {
            assert!(publish().await.is_busy());
            assert_eq!((log.recorded(), log.synced()), (1, 0));
        }
        fs::rename(parent.path().join("away"), &directory).unwrap();
        log.flush().await;
        assert_eq!(publish().await.accepted, 1);
        log.flush().await;
        let (ticks, gaps) = read_all(log.reader(0));
        let seqs: Vec<_> = ticks.iter().map(|tick| tick.stamp.seq).collect();
        match when_full {
            WhenFull::Drop => {
                assert_eq!((seqs, gaps), (vec![2], vec![Gap { start: 0, end: 1, cause: GapCause::Dropped }]))
            }
            WhenFull::Wait => assert_eq!((seqs, gaps), (vec![1, 2], vec![])),
        }
        assert_eq!(log.status().error, None);
    }
}

#[tokio::test]
async fn halts_keep_their_order_and_reach_only_readers_that_ask() {
    let directory = tempfile::tempdir().unwrap();
    let (market, log) = logged_market(directory.path(), WhenFull::Drop);
    let body = br#"[
        {"symbol":"A","status":"halted","reason":"T1: news","publisher":"p","pseq":1},
        {"symbol":"A","bid":1,"status":"trading"},
        {"symbol":"A","status":"halted","reason":"T1: news","publisher":"p","pseq":1},
        {"symbol":"A","bid":2,"status":"trading"},
        {"symbol":"A","status":"halted"}
    ]"#;
    assert_eq!(market.ingest(decode_json(body, 9).unwrap()).await.accepted, 5);
    log.flush().await;
    let describe = |tick: &Tick| tick.logged_status().map_or(tick.stamp.seq.to_string(), |it| it.texts().join("/"));
    let read = |reader| Vec::from_iter(read_all(reader).0.iter().map(describe));
    assert_eq!(read(log.reader(0).with_all_ticks()), ["halted/T1: news", "1", "trading/", "2", "halted/"]);
    assert_eq!(read(log.reader(0)), ["1", "2"]);
    let mut reader = log.reader(2);
    assert!(matches!(reader.read(9, Position::MAX).unwrap(), LogRead::Ticks { first: 3, .. }));
    assert_eq!(reader.read(9, Position::MAX).unwrap(), LogRead::End);
    assert_eq!(reader.position(), log.end());
}
