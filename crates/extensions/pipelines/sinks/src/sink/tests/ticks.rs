//! Batches and cursors over a real tick log.

use super::*;
use crate::{
    log::LogId,
    sink::{
        SinkStart, What,
        batch::{BATCH_BYTES, RowSource as _},
        cursor::Cursor,
        fixtures::{config, trade},
        ticks::{READ_ATTEMPTS, TickRows},
    },
};

fn open(log: &TickLog, config: &SinkConfig) -> (TickRows, Arc<Progress>) {
    let progress = progress(config, Some(log));
    (TickRows::open(Arc::new(config.clone()), Arc::clone(&progress), log.clone(), log.end()).unwrap(), progress)
}

fn send(source: &mut TickRows) -> Vec<u64> {
    let batch = source.read().unwrap();
    source.confirm(&batch, batch.rows());
    column(&rows(&batch), "seq")
}

#[tokio::test]
async fn batch_on_its_way_has_the_same_rows_and_token_after_a_crash() {
    let log = TestLog::new();
    let config = config(What::Quotes);
    log.append(quotes(0..3)).await;
    let (mut source, _) = open(&log.log, &config);
    assert_eq!(send(&mut source), [0, 1, 2]);
    log.append(quotes(3..5)).await;
    let first = source.read().unwrap();
    log.append(quotes(5..9)).await;
    let (mut source, progress) = open(&log.log, &config);
    assert_eq!(progress.status().lag_ticks, Some(6));
    let again = source.read().unwrap();
    assert_eq!((again.rows(), again.token(0..2), again.body(0..2)), (2, first.token(0..2), first.body(0..2)));
    assert!(again.has_more);
    source.confirm(&again, 2);
    assert_eq!(send(&mut source), [5, 6, 7, 8]);
    assert_eq!(send(&mut open(&log.log, &config).0), [0; 0]);
}

#[tokio::test]
async fn sink_gets_its_kind_and_its_symbols_and_its_cursor_passes_the_rest() {
    let log = TestLog::new();
    log.append(vec![quote("EURUSD", 1), trade("EURUSD", 2), quote("GBPUSD", 3), trade("GBPUSD", 4)]).await;
    for (name, what, expected) in [("q", What::Quotes, 1), ("t", What::Trades, 2)] {
        let config = SinkConfig { name: name.to_owned(), symbols: vec!["EUR*".parse().unwrap()], ..config(what) };
        let (mut source, progress) = open(&log.log, &config);
        assert_eq!(send(&mut source), [expected]);
        assert_eq!(progress.status().cursor, Some(4));
    }
}

#[tokio::test]
async fn unconfirmed_rows_come_again_with_newer_ones() {
    let log = TestLog::new();
    log.append(quotes(0..500)).await;
    // A few rows are kept, so that a batch of one row also reaches the next. Many are read again.
    for (batch_rows, done, expected) in [(1, 0, 0..2), (3, 1, 1..6), (200, 10, 10..210)] {
        let config = SinkConfig { name: batch_rows.to_string(), batch_rows, ..config(What::Quotes) };
        let (mut source, _) = open(&log.log, &config);
        let batch = source.read().unwrap();
        assert_eq!((batch.rows(), batch.has_more), (batch_rows, true));
        source.confirm(&batch, done);
        assert_eq!(send(&mut source), Vec::from_iter(expected.clone()));
        assert_eq!(send(&mut source)[0], expected.end);
    }
}

#[tokio::test]
async fn long_rows_end_a_batch_at_its_size() {
    let log = TestLog::new();
    let long = |seq| Tick { id: Some("\0".repeat(120).into()), ..trade("A", seq) };
    log.append((0..9_000).map(long).collect()).await;
    let config = SinkConfig { batch_rows: 50_000, ..config(What::Trades) };
    let batch = open(&log.log, &config).0.read().unwrap();
    assert!(batch.has_more && (BATCH_BYTES..5 << 20).contains(&batch.body(0..batch.rows()).len()));
    assert_eq!(open(&log.log, &config).0.read().unwrap().rows(), batch.rows());
}

#[tokio::test]
async fn start_applies_only_without_a_cursor() {
    let log = TestLog::new();
    let config = SinkConfig { start: SinkStart::Newest, ..config(What::Quotes) };
    log.append(quotes(0..2)).await;
    drop(open(&log.log, &config));
    log.append(quotes(2..3)).await;
    assert_eq!(send(&mut open(&log.log, &config).0), [2]);
}

#[tokio::test]
async fn unusable_cursor_is_reported_and_loses_nothing() {
    let log = TestLog::new();
    let config = SinkConfig { start: SinkStart::Newest, ..config(What::Quotes) };
    let path = log.log.cursors_directory().join("a.cursor");
    log.append(quotes(0..2)).await;
    let cases = [
        (None, "is damaged"),
        (Some(Cursor::at(LogId(!log.log.id().0), 1)), "belongs to another tick log"),
        (Some(Cursor::at(log.log.id(), 3)), "is ahead of the tick log"),
    ];
    for (cursor, problem) in cases {
        cursor.map_or_else(|| std::fs::write(&path, "x"), |cursor| cursor.save(&path)).unwrap();
        let (mut source, progress) = open(&log.log, &config);
        assert_eq!(send(&mut source), [0, 1]);
        let error = progress.status().last_error.unwrap();
        assert!(error.code == "sink_disk" && error.message.contains(problem), "{error:?}");
        assert_eq!(open(&log.log, &config).1.status().last_error, None);
    }
}

#[tokio::test]
async fn sink_continues_if_it_cannot_write_its_cursor_but_does_not_guess_an_unreadable_one() {
    let log = TestLog::new();
    let config = config(What::Quotes);
    let (mut source, progress) = open(&log.log, &config);
    let path = log.log.cursors_directory().join("a.cursor");
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    log.append(quotes(0..2)).await;
    assert_eq!([send(&mut source), send(&mut source)], [vec![0, 1], vec![]]);
    assert!(progress.status().last_error.unwrap().message.starts_with("cannot write"));
    let opened = TickRows::open(Arc::new(config), progress, log.log.clone(), 0);
    assert!(opened.err().unwrap().message.starts_with("cannot read"));
}

#[tokio::test]
async fn batches_of_a_backlog_share_one_buffer() {
    let log = TestLog::new();
    log.append(quotes(0..5)).await;
    let (mut source, _) = open(&log.log, &SinkConfig { batch_rows: 2, ..config(What::Quotes) });
    let first = source.read().unwrap();
    let buffer = first.body(0..1).as_ptr();
    source.confirm(&first, 2);
    source.recycle(first);
    let second = source.read().unwrap();
    assert_eq!((second.body(0..1).as_ptr(), column(&rows(&second), "seq")), (buffer, vec![2, 3]));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn lasting_read_error_of_the_disk_becomes_a_counted_gap() {
    let log = TestLog::new();
    log.append(quotes(0..3)).await;
    let segment = log.log.directory().join(format!("{:020}.ticks", 0));
    std::fs::remove_file(&segment).unwrap();
    // No process has memory at address 0, so reading the start of this file fails with EIO.
    std::os::unix::fs::symlink("/proc/self/mem", &segment).unwrap();
    let (mut source, progress) = open(&log.log, &config(What::Quotes));
    for _ in 0..READ_ATTEMPTS {
        assert!(source.read().unwrap_err().message.contains("os error 5"));
    }
    assert_eq!((send(&mut source), progress.status().lost), (vec![], 3));
    std::fs::remove_file(&segment).unwrap();
    log.append(quotes(3..5)).await;
    assert_eq!(send(&mut source), [3, 4]);
}

#[tokio::test]
async fn quote_of_the_check_is_sent_only_on_request() {
    let log = TestLog::new();
    log.append(vec![quote(crate::CHECK_SYMBOL, 1), quote("A", 2)]).await;
    assert_eq!(send(&mut open(&log.log, &config(What::Quotes)).0), [2]);
    let all = SinkConfig { name: "all".to_owned(), symbols: vec!["*".parse().unwrap()], ..config(What::Quotes) };
    assert_eq!(send(&mut open(&log.log, &all).0), [1, 2]);
}
