//! Plays fixtures and, if available, recorded files. No quote may be lost, changed or reordered.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use parking_lot::Mutex;

mod books;
mod trades;

use super::*;
use crate::fixtures::{TestSink, fixture, recorded_data};

#[derive(Default)]
struct RecordingObserver {
    problems: Mutex<Vec<Problem>>,
    reports: AtomicU64,
}

impl Observer for RecordingObserver {
    fn progress(&self, _: &Progress) {
        self.reports.fetch_add(1, Ordering::Relaxed);
    }

    fn problem(&self, problem: &Problem) {
        self.problems.lock().push(problem.clone());
    }
}

struct Played {
    progress: Progress,
    sink: TestSink,
    problems: Vec<Problem>,
}

impl Played {
    /// The number of quotes, without trades.
    fn count_by_symbol(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for quote in self.sink.taken().iter().filter(|quote| quote.trade().is_none()) {
            *counts.entry(quote.symbol().to_string()).or_default() += 1;
        }
        counts
    }

    fn bids(&self) -> Vec<String> {
        self.sink.taken().iter().filter_map(|quote| Some(quote.sides()?.bid.unwrap().to_string())).collect()
    }
}

async fn play_into(sink: TestSink, config: ReplayConfig) -> Played {
    let observer = RecordingObserver::default();
    let replay = open(config).unwrap();
    let progress = replay
        .play("test", &sink, &observer, &TaskTracker::new(), &CancellationToken::new())
        .await
        .expect("expected a working sink");
    assert!(observer.reports.into_inner() > 0, "progress is reported");
    Played { progress, sink, problems: observer.problems.into_inner() }
}

async fn play(config: ReplayConfig) -> Played {
    play_into(TestSink::default(), config).await
}

fn open(config: ReplayConfig) -> Result<Replay, ReplayError> {
    Replay::open(config, SignedSymbols::default())
}

fn at_once(paths: Vec<PathBuf>) -> ReplayConfig {
    ReplayConfig { speed: Speed::MAX, ..ReplayConfig::new(paths) }
}

/// All ticks of a playback, without waiting for their times.
fn ticks(config: &ReplayConfig, most: usize) -> Vec<Tick> {
    let mut timeline = Timeline::new(open(config.clone()).unwrap().tracks);
    std::iter::from_fn(|| timeline.next_tick()).take(most).collect()
}

fn gzipped(content: &[u8], path: &Path) {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(content).unwrap();
    std::fs::write(path, encoder.finish().unwrap()).unwrap();
}

#[tokio::test]
async fn every_fixture_plays_under_its_symbol() {
    let whole = play(ReplayConfig { csv_start: None, ..at_once(vec![fixture("")]) }).await;
    let lines: BTreeMap<_, _> = whole.count_by_symbol();
    let books = |name: &str| std::fs::read_to_string(fixture(name)).unwrap().matches("@bookTicker").count();
    assert_eq!(lines["BTCUSDT"], books("spot-btcusdt_20240101.jsonl") + books("spot-btcusdt_20240102.jsonl"));
    assert_eq!(lines["BTCUSDT.P"], books("usdm-btcusdt_20240102.jsonl"));
    assert_eq!(lines["BTCUSD.P"], books("cm-btcusd_perp_20240102.jsonl"));
    assert_eq!(lines.len(), 6, "{lines:?}");
    assert!(["EURUSD", "EURUSD.FXCM", "XAUUSD"].iter().all(|symbol| lines[*symbol] == 40), "{lines:?}");
    assert_eq!((whole.progress.problems, whole.progress.passes), (0, 1));
    assert_eq!(whole.progress.bytes_read, whole.progress.bytes_total);
    assert_eq!(whole.progress.accepted, whole.sink.count() as u64);
}

#[tokio::test]
async fn quote_csv_starts_at_csv_start_in_its_time_zone() {
    for file in ["oanda-eurusd-20240102-quote.csv", "fxcm-eurusd-20240102-quote.csv"] {
        let busy = play(at_once(vec![fixture(file)])).await.sink.count();
        assert!((28..=32).contains(&busy), "{busy} of {file}");
    }
    let late = ReplayConfig {
        csv_start: Some(Duration::from_secs(23 * 3600)),
        ..at_once(vec![fixture("oanda-eurusd-20240102-quote.csv")])
    };
    assert_eq!(play(late).await.sink.count(), 40, "a file that ends before csv_start is played completely");
}

#[tokio::test]
async fn gzipped_and_plain_files_play_the_same_quotes() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["spot-btcusdt_20240102.jsonl", "oanda-xauusd-20240102-quote.csv"] {
        // A gzip file need not have the extension `.gz`.
        let packed = folder.path().join(name);
        gzipped(&std::fs::read(fixture(name)).unwrap(), &packed);
        let (plain, packed) = (play(at_once(vec![fixture(name)])).await, play(at_once(vec![packed])).await);
        assert_eq!(plain.bids(), packed.bids());
        assert!(plain.sink.count() > 20);
    }
}

#[tokio::test(start_paused = true)]
async fn quotes_play_at_the_recorded_pace_with_current_times() {
    let config = ReplayConfig {
        speed: "2".parse().unwrap(),
        ..ReplayConfig::new(vec![fixture("usdm-btcusdt_20240102.jsonl"), fixture("spot-btcusdt_20240102.jsonl")])
    };
    let recorded = ticks(&config, usize::MAX);
    let (began, began_us) = (tokio::time::Instant::now(), unix_us());
    let played = play(config).await.sink.quotes.into_inner();
    assert_eq!(played.len(), recorded.len());
    for ((when, quote), tick) in played.iter().zip(&recorded) {
        let due = began + tick.at / 2;
        assert!(*when >= due && *when < due + Duration::from_millis(5), "{:?} late", *when - due);
        let ts = quote.ts().unwrap() - began_us;
        let event = i64::try_from((tick.event / 2).as_micros()).unwrap();
        // The wall clock is not paused, so it can advance between the two readings.
        assert!((event..event + 5_000_000).contains(&ts), "ts is {ts} µs after the start, recorded {event}");
    }
}

#[test]
fn days_of_one_instrument_play_as_one_track() {
    let days = ["spot-btcusdt_20240102.jsonl", "spot-btcusdt_20240101.jsonl"].map(fixture).to_vec();
    let both = ticks(&ReplayConfig::new(days), usize::MAX);
    let first = ticks(&ReplayConfig::new(vec![fixture("spot-btcusdt_20240101.jsonl")]), usize::MAX);
    assert!(both.len() > first.len());
    assert!(
        both.iter().zip(&first).all(|(a, b)| a.at == b.at),
        "the earlier day plays first, whatever the order of the paths"
    );
    assert!(both.windows(2).all(|pair| pair[0].at <= pair[1].at));
    assert!(both.iter().filter(|tick| tick.quote.trade().is_none()).is_sorted_by_key(|tick| tick.event));
    assert!(both[first.len()].at - first[first.len() - 1].at <= Duration::from_secs(1));
}

#[test]
fn repeated_tracks_loop_separately_and_time_keeps_rising() {
    let config = ReplayConfig { repeat: true, ..ReplayConfig::new(vec![fixture("")]) };
    let looped = ticks(&config, 5_000);
    assert_eq!(looped.len(), 5_000, "a repeated track never ends");
    assert!(looped.windows(2).all(|pair| pair[0].at <= pair[1].at));
    let mut events: BTreeMap<&str, Vec<Duration>> = BTreeMap::new();
    for tick in looped.iter().filter(|tick| tick.quote.trade().is_none()) {
        events.entry(tick.quote.symbol().as_str()).or_default().push(tick.event);
    }
    for (symbol, events) in &events {
        assert!(events.windows(2).all(|pair| pair[0] <= pair[1]), "event time of {symbol} goes back");
    }
    let short = events["BTCUSDT.P"].len() / 29;
    let long = events["EURUSD"].len() / 32;
    assert!(short > long, "the shorter track has looped more often: {short}, {long}");
}

#[tokio::test]
async fn repeated_file_without_quotes_ends() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("spot-x_20240101.jsonl");
    std::fs::write(&path, "5 {\"stream\":\"x@trade\",\"data\":{}}\n").unwrap();
    let nothing = play(ReplayConfig { repeat: true, ..at_once(vec![path]) }).await;
    assert_eq!((nothing.sink.count(), nothing.progress.passes), (0, 1));
}

#[tokio::test]
async fn bad_lines_are_reported_by_number_and_skipped() {
    let folder = tempfile::tempdir().unwrap();
    let csv = folder.path().join("oanda-eurusd-20240102-quote.csv");
    std::fs::write(&csv, "1,1.1,1.2\nrubbish\n2,1.1,1.2\n3,x,1.2\n4,1.1\n\n5,1.10,1.3\n6,1.10,1.2").unwrap();
    let stream = folder.path().join("spot-btcusdt_20240102.jsonl");
    let whole = std::fs::read_to_string(fixture("spot-btcusdt_20240102.jsonl")).unwrap();
    std::fs::write(&stream, &whole[..whole.len() - 30]).unwrap();
    let played = play(ReplayConfig { csv_start: None, ..at_once(vec![csv, stream]) }).await;
    let outcomes: Vec<_> = played.problems.iter().map(ToString::to_string).collect();
    let problems_of = |file: &str| outcomes.iter().filter(|text| text.contains(file)).cloned().collect::<Vec<_>>();
    let of_csv = problems_of("oanda-eurusd");
    assert_eq!(of_csv.len(), 4, "{outcomes:#?}");
    for (text, word) in
        of_csv.iter().zip([".csv:2: ", ".csv:4: bid ", ".csv:5: has 2 cells, expected 3", ".csv:8: incomplete line"])
    {
        assert!(text.contains(word), "{text} lacks {word}");
    }
    let of_stream = problems_of("spot-btcusdt");
    assert!(of_stream.len() == 1 && of_stream[0].contains(".jsonl:40: "), "{of_stream:?}");
    assert_eq!(played.progress.problems, 5);
    assert_eq!(played.count_by_symbol()["EURUSD"], 3);
    assert_eq!(
        played.count_by_symbol()["BTCUSDT"],
        whole.matches("@bookTicker").count() - usize::from(whole.lines().last().unwrap().contains("bookTicker"))
    );
}

fn written(folder: &tempfile::TempDir, files: &[(&str, &str)]) -> PathBuf {
    for (name, content) in files {
        std::fs::write(folder.path().join(name), content).unwrap();
    }
    folder.path().to_owned()
}

#[tokio::test]
async fn days_of_one_symbol_play_one_after_the_other() {
    let folder = tempfile::tempdir().unwrap();
    let path = written(
        &folder,
        &[
            ("EURUSD-2014-05-08.csv", "1000,1.3,1.4\n2000,1.4,1.5\n"),
            ("EURUSD-2014-05-07.csv", "80000000,1.1,1.2\n80001000,1.2,1.3\n"),
        ],
    );
    let played = play(ReplayConfig { csv_start: None, ..at_once(vec![path]) }).await;
    assert_eq!(played.bids(), ["1.1", "1.2", "1.3", "1.4"]);
    assert_eq!(played.count_by_symbol()["EURUSD"], 4);
}

#[tokio::test]
async fn parts_of_one_instrument_play_in_sequence_unless_they_are_mapped() {
    let folder = tempfile::tempdir().unwrap();
    let first = ("acme_min-1.csv", "ts,bid,ask\n1704153600,1.1,1.2\n1704153609,1.2,1.3\n");
    let second = ("acme_min-2.csv", "ts,bid,ask\n1704153610,1.3,1.4\n");
    let config = at_once(vec![written(&folder, &[first, second])]);

    let played = play(config.clone()).await;
    assert_eq!(played.bids(), ["1.1", "1.2", "1.3"]);
    assert_eq!(played.count_by_symbol()["ACME"], 3);

    let symbols = SymbolMap::new([("acme_min-2".to_owned(), "OTHER".parse().unwrap())]);
    let mapped = play(ReplayConfig { symbols, ..config }).await.count_by_symbol();
    assert_eq!((mapped["ACME"], mapped["OTHER"]), (2, 1));
}

#[tokio::test]
async fn contracts_with_one_guessed_symbol_are_refused_until_they_are_mapped() {
    let folder = tempfile::tempdir().unwrap();
    let march = ("ES_202403.csv", "ts,bid,ask\n1709560800,50,51\n1709560900,52,53\n");
    let june = ("ES_202406.csv", "ts,bid,ask\n1709560807,60,61\n");
    let config = at_once(vec![written(&folder, &[march, june])]);

    let error = open(config.clone()).unwrap_err().to_string();
    assert!(error.contains("ES_202406.csv have different prices") && error.contains("= \"ES_202406\""), "{error}");

    let symbols = SymbolMap::new([("es_202406".to_owned(), "ESM24".parse().unwrap())]);
    let mapped = play(ReplayConfig { symbols, ..config }).await.count_by_symbol();
    assert_eq!((mapped["ES"], mapped["ESM24"]), (2, 1));
}

#[test]
fn files_that_agree_or_follow_each_other_share_a_symbol() {
    let first = ("ES_202403.csv", "ts,bid,ask\n1709560800,50,51\n1709560900,52,53\n");
    for rows in ["1709560800,50,51", "1709560807,51,52", "1709560901,60,61"] {
        let folder = tempfile::tempdir().unwrap();
        let path = written(&folder, &[first, ("ES_202406.csv", &format!("ts,bid,ask\n{rows}\n"))]);
        assert_eq!(open(at_once(vec![path])).unwrap().files(), 2, "{rows}");
    }
}

#[tokio::test]
async fn table_with_symbols_and_trades_plays_them() {
    let folder = tempfile::tempdir().unwrap();
    let table = "ts,symbol,last,last_size\n1704153600,EURUSD,1.1,5\n1704153601,GBPUSD,1.2,6\n";
    let played = play(at_once(vec![written(&folder, &[("20240102_TRADES.csv", table)])])).await;
    let trades: Vec<_> = played
        .sink
        .taken()
        .iter()
        .map(|quote| (quote.symbol().to_string(), quote.last().unwrap().price.to_string()))
        .collect();
    assert_eq!(trades, [("EURUSD".to_owned(), "1.1".to_owned()), ("GBPUSD".to_owned(), "1.2".to_owned())]);
}

#[tokio::test]
async fn odd_file_name_does_not_stop_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    let quotes = "1,1.1,1.2\n";
    let path = written(&folder, &[("my prices!.csv", quotes), ("eurusd (1).csv", quotes)]);
    let config = ReplayConfig { csv_start: None, ..at_once(vec![path]) };
    let played = play(config).await;
    assert_eq!(played.count_by_symbol().into_keys().collect::<Vec<_>>(), ["EURUSD"]);
    assert!(played.problems[0].to_string().contains("my prices!.csv: skipped: no symbol"), "{:?}", played.problems);
    std::fs::remove_file(folder.path().join("eurusd (1).csv")).unwrap();
    let error = open(at_once(vec![folder.path().to_owned()])).unwrap_err().to_string();
    assert!(error.contains("\"my prices!\""), "{error}");
}

/// A receive time in another unit than nanoseconds made a stream play a thousand times too fast.
#[test]
fn streams_play_at_their_pace_whatever_the_unit_of_their_times_is() {
    let folder = tempfile::tempdir().unwrap();
    let message = r#"{"stream":"x@bookTicker","data":{"u":1,"s":"X","b":"1","B":"2","a":"3","A":"4"}}"#;
    for (first, second) in [
        ("1626992741062170365", "1626992743062170365"),
        ("1626992741062170", "1626992743062170"),
        ("1626992741062", "1626992743062"),
        ("1626992741", "1626992743"),
        ("1626992741.06217:", "1626992743.06217:"),
        ("2021-07-22T22:25:41.062Z", "2021-07-22T22:25:43.062Z"),
    ] {
        let path = written(&folder, &[("x.jsonl", &format!("{first} {message}\n{second} {message}\n"))]);
        let ticks = ticks(&ReplayConfig::new(vec![path]), usize::MAX);
        assert_eq!(ticks.iter().map(|tick| tick.at.as_secs()).collect::<Vec<_>>(), [0, 2], "{first}");
    }
}

#[tokio::test]
async fn row_without_its_symbol_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let table = "time,symbol,bid,ask\n,,-,-\n2024-01-02T10:00:00Z,,1.1,1.2\n2024-01-02T10:00:01Z,EURUSD,1.1,1.2\n";
    let played = play(at_once(vec![written(&folder, &[("quotes.csv", table)])])).await;
    assert_eq!((played.sink.count(), played.progress.problems), (1, 1));
    assert!(played.problems[0].to_string().contains("quotes.csv:3: the cell of the symbol is empty"));
}

/// The archives of some months mix the rows of two days.
#[tokio::test(start_paused = true)]
async fn date_far_ahead_is_reported_and_does_not_stop_the_playback() {
    let folder = tempfile::tempdir().unwrap();
    let table = "time,bid,ask\n2023-05-01T00:00:00Z,1.1,1.2\n2023-05-30T00:00:00Z,1.2,1.3\n2023-05-01T00:00:01Z,1.3,1.4\n\
                 2023-05-30T00:00:01Z,1.4,1.5\n";
    let began = tokio::time::Instant::now();
    let played = play(ReplayConfig::new(vec![written(&folder, &[("eurusd.csv", table)])])).await;
    assert_eq!(played.bids(), ["1.1", "1.2", "1.3", "1.4"]);
    assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
    let problems: Vec<_> = played.problems.iter().map(ToString::to_string).collect();
    assert!(problems.len() == 1 && problems[0].contains("eurusd.csv:3: the time is 29 days after"), "{problems:?}");
    assert_eq!(played.progress.problems, 0, "every quote was played");
}

#[test]
fn columns_of_the_configuration_name_those_of_a_table() {
    let folder = tempfile::tempdir().unwrap();
    let path = written(&folder, &[("eurusd.txt", "1704153601000;5;1.2;x;1.1\n")]);
    let config = |columns| ReplayConfig { columns, ..ReplayConfig::new(vec![path.clone()]) };
    let error = open(config(None)).unwrap_err().to_string();
    assert!(!error.contains("--columns"), "{error}");
    let ticks = ticks(&config(Some("time,-,ask,-,bid".parse().unwrap())), usize::MAX);
    assert_eq!(ticks[0].quote.sides().unwrap().bid.unwrap().to_string(), "1.1");
}

#[test]
fn nanoseconds_since_the_start_of_a_recording_keep_their_pace() {
    let folder = tempfile::tempdir().unwrap();
    let message = r#"{"stream":"x@bookTicker","data":{"u":1,"s":"X","b":"1","B":"2","a":"3","A":"4"}}"#;
    let content = ["0", "50000000", "250000000", "2000000000"].map(|time| format!("{time} {message}\n")).concat();
    let path = written(&folder, &[("x.jsonl", &content)]);
    let ticks = ticks(&ReplayConfig::new(vec![path]), usize::MAX);
    assert_eq!(ticks.iter().map(|tick| tick.at.as_millis()).collect::<Vec<_>>(), [0, 50, 250, 2_000]);
}

#[tokio::test]
async fn stream_without_quotes_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let path = written(&folder, &[("x.jsonl", "5 {\"stream\":\"x@trade\",\"data\":{}}\n")]);
    let played = play(at_once(vec![path])).await;
    assert_eq!((played.sink.count(), played.progress.problems), (0, 0));
    assert!(played.problems[0].to_string().contains("x.jsonl: has no best bid and ask"), "{:?}", played.problems);
}

#[tokio::test]
async fn reports_of_bad_lines_are_limited() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.csv");
    std::fs::write(&path, format!("1,1.1,1.2\n{}", "rubbish\n".repeat(5_000))).unwrap();
    let played = play(ReplayConfig { repeat: false, csv_start: None, ..at_once(vec![path]) }).await;
    assert_eq!(played.progress.problems, 5_000);
    assert_eq!(played.problems.len(), 20);
    assert!(played.problems[19].what.contains("only counted"));
}

#[tokio::test]
async fn truncated_gzip_is_reported_and_played_up_to_the_break() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("oanda-eurusd-20240102-quote.csv.gz");
    let content: String = (0..50_000).map(|i| format!("{},1.{:05},2.00000\n", i * 10, i * 7919 % 100_000)).collect();
    gzipped(content.as_bytes(), &path);
    let packed = std::fs::read(&path).unwrap();
    std::fs::write(&path, &packed[..packed.len() / 2]).unwrap();
    let played = play(ReplayConfig { csv_start: None, ..at_once(vec![path]) }).await;
    assert!(played.sink.count() > 10_000, "{} quotes", played.sink.count());
    assert_eq!(played.problems.len(), 1);
    assert_eq!(played.problems[0].kind, BadInput::Truncated);
    assert_eq!(played.problems[0].line, played.sink.count() as u64 + 1);
}

#[tokio::test]
async fn busy_sink_loses_and_reorders_nothing() {
    let config = at_once(vec![fixture("usdm-btcusdt_20240102.jsonl")]);
    let easy = play(config.clone()).await;
    let hard = play_into(TestSink { busy: 7.into(), ..TestSink::default() }, config).await;
    assert_eq!(hard.bids(), easy.bids());
}

#[tokio::test]
async fn sink_error_ends_the_replay() {
    let sink = TestSink { errors: 1.into(), ..TestSink::default() };
    let replay = open(at_once(vec![fixture("")])).unwrap();
    let error = replay.play("test", &sink, &(), &TaskTracker::new(), &CancellationToken::new()).await.unwrap_err();
    assert_eq!(error.to_string(), "the server is gone");
}

#[tokio::test]
async fn cancellation_ends_a_repeated_replay() {
    let tracker = TaskTracker::new();
    let cancel = CancellationToken::new();
    let config = ReplayConfig { repeat: true, ..ReplayConfig::new(vec![fixture("")]) };
    let replay = open(config).unwrap();
    cancel.cancel();
    replay.play("test", &TestSink::default(), &(), &tracker, &cancel).await.unwrap();
    tracker.close();
    tokio::time::timeout(Duration::from_secs(20), tracker.wait()).await.expect("the reader ends with the playback");
}

#[tokio::test]
async fn only_setting_selects_symbols() {
    let config = ReplayConfig {
        only: vec!["XAUUSD".parse().unwrap(), "BTCUSDT.P".parse().unwrap()],
        ..at_once(vec![fixture("")])
    };
    let symbols: Vec<_> = play(config).await.count_by_symbol().into_keys().collect();
    assert_eq!(symbols, ["BTCUSDT.P", "XAUUSD"]);
}

/// The number of best bid and ask quotes in each recorded file, counted independently.
const RECORDED: [(&str, usize); 12] = [
    ("binance-raw/usdm-btcusdt_20240808.jsonl.gz", 66_089),
    ("binance-raw/usdm-ethusdt_20240808.jsonl.gz", 53_992),
    ("binance-raw/spot-btcusdt_20240808.jsonl.gz", 28_040),
    ("binance-raw/spot-btcusdt_20240809.jsonl.gz", 45_134),
    ("binance-raw/spot-ethusdt_20240808.jsonl.gz", 24_077),
    ("binance-raw/cm-btcusd_perp_20240808.jsonl.gz", 19_136),
    ("binance-raw/cm-btcusd_perp_20240809.jsonl.gz", 29_219),
    ("fx-ticks/fxcm-eurusd-20140508-quote.csv.gz", 167_466),
    ("fx-ticks/fxcm-nzdusd-20140508-quote.csv.gz", 103_173),
    ("fx-ticks/oanda-eurusd-20140508-quote.csv.gz", 87_833),
    ("fx-ticks/oanda-nzdusd-20140508-quote.csv.gz", 49_874),
    ("fx-ticks/oanda-xauusd-20140508-quote.csv.gz", 199_123),
];

#[test]
fn recorded_files_play_every_quote_in_order() {
    let Some(data) = recorded_data() else { return };
    for (file, count) in RECORDED {
        let config = ReplayConfig { csv_start: None, ..ReplayConfig::new(vec![data.join(file)]) };
        let mut timeline = Timeline::new(open(config).unwrap().tracks);
        let (mut seen, mut previous) = (0, Duration::ZERO);
        while let Some(tick) = timeline.next_tick() {
            assert!(tick.at >= previous, "{file} goes back");
            previous = tick.at;
            seen += usize::from(tick.quote.trade().is_none());
        }
        assert_eq!(seen, count, "{file}");
        assert_eq!(timeline.take_problems().total, 0, "{file}");
    }
}

/// The prices and sizes of a recording, extracted without the code under test.
fn recorded_texts(path: &Path) -> Vec<Vec<String>> {
    let mut text = String::new();
    std::io::Read::read_to_string(
        &mut flate2::read::MultiGzDecoder::new(std::fs::File::open(path).unwrap()),
        &mut text,
    )
    .unwrap();
    let field = |line: &str, key: &str| {
        let start = line.find(&format!("\"{key}\":\"")).unwrap() + key.len() + 4;
        line[start..].split('"').next().unwrap().to_owned()
    };
    text.lines()
        .filter(|line| !line.contains('{') || line.contains("@bookTicker\""))
        .map(|line| match line.contains('{') {
            true => ["b", "a", "B", "A"].map(|key| field(line, key)).to_vec(),
            false => line.split(',').skip(1).map(str::to_owned).collect(),
        })
        .collect()
}

#[test]
fn recorded_digits_are_kept() {
    let Some(data) = recorded_data() else { return };
    for file in [
        "binance-raw/spot-ethusdt_20240808.jsonl.gz",
        "binance-raw/cm-btcusd_perp_20240808.jsonl.gz",
        "fx-ticks/oanda-xauusd-20140508-quote.csv.gz",
    ] {
        let config = ReplayConfig { csv_start: None, ..ReplayConfig::new(vec![data.join(file)]) };
        let texts = recorded_texts(&data.join(file));
        let mut ticks = ticks(&config, usize::MAX);
        ticks.retain(|tick| tick.quote.trade().is_none());
        assert_eq!(ticks.len(), texts.len(), "{file}");
        for (line, (tick, expected)) in ticks.iter().zip(&texts).enumerate() {
            let sides = tick.quote.sides().unwrap();
            let seen: Vec<_> = [sides.bid, sides.ask, sides.bid_size, sides.ask_size]
                .iter()
                .flatten()
                .map(ToString::to_string)
                .collect();
            assert_eq!(&seen, expected, "quote {line} of {file}");
        }
    }
}

#[test]
fn folder_plays_all_its_symbols_together() {
    let Some(data) = recorded_data() else { return };
    let config = ReplayConfig { repeat: true, ..ReplayConfig::new(vec![data]) };
    let ticks = ticks(&config, 100_000);
    let symbols: std::collections::BTreeSet<_> = ticks.iter().map(|tick| tick.quote.symbol().as_str()).collect();
    for symbol in [
        "BTCUSD.P",
        "BTCUSDT",
        "BTCUSDT.P",
        "ETHUSDT",
        "ETHUSDT.P",
        "EURUSD",
        "EURUSD.FXCM",
        "NZDUSD",
        "NZDUSD.FXCM",
        "XAUUSD",
    ] {
        assert!(symbols.contains(symbol), "{symbol} is missing from {symbols:?}");
    }
    let first_minute = ticks.iter().take_while(|tick| tick.at < Duration::from_secs(60)).count();
    assert!(first_minute > 20_000, "{first_minute} quotes in the first minute");
}
