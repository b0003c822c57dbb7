//! Replays recorded quotes through a real server, both generated and real recordings. Every row must be accounted for, and clients must see the same
//! digits as in the file.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
    process::Output,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use flate2::bufread::MultiGzDecoder;
use serde_json::{Value, json};
use tickwire_client::{Snapshot, Update, wire::Body};
use tickwire_tests::{
    PUBLISH_KEY, Process, Signal, data, eventually,
    fixtures::{Pair, book_tickers, quote_csv, write},
    socket::{Socket, json as text},
    soon,
};

/// The best bids and asks of several files in a loop, read on demand.
struct Rows {
    files: Vec<PathBuf>,
    next_file: usize,
    lines: Box<dyn BufRead + Send>,
    passes: usize,
}

impl Rows {
    fn of(files: &[PathBuf]) -> Self {
        Self { files: files.to_vec(), next_file: 0, lines: Box::new(std::io::empty()), passes: 0 }
    }

    /// All rows once.
    fn all(files: &[PathBuf]) -> Vec<Pair> {
        let mut rows = Self::of(files);
        std::iter::from_fn(|| {
            let row = rows.next();
            (rows.passes < 2).then_some(row)
        })
        .collect()
    }

    fn next(&mut self) -> Pair {
        let mut line = String::new();
        loop {
            line.clear();
            if self.lines.read_line(&mut line).unwrap() == 0 {
                self.open_next();
            } else if let Some(pair) = pair(line.trim_end()) {
                return pair;
            }
        }
    }

    fn open_next(&mut self) {
        self.passes += usize::from(self.next_file == 0);
        let path = &self.files[self.next_file];
        let plain = BufReader::new(File::open(path).unwrap());
        let gzipped = path.extension().is_some_and(|extension| extension == "gz");
        self.lines = if gzipped { Box::new(BufReader::new(MultiGzDecoder::new(plain))) } else { Box::new(plain) };
        self.next_file = (self.next_file + 1) % self.files.len();
    }

    /// Skips to the next row with this pair.
    fn advance_to(&mut self, wanted: &Pair) {
        let until = self.passes + 2;
        while self.next() != *wanted {
            assert!(self.passes <= until, "no row in {:?} has {wanted:?}", self.files);
        }
    }
}

/// The bid and ask in a line of either format, byte for byte.
fn pair(line: &str) -> Option<Pair> {
    if line.contains('{') {
        let field = |name: &str| {
            let from = line.find(name)? + name.len();
            line[from..].split('"').next().map(str::to_owned)
        };
        return line.contains("@bookTicker").then(|| Some((field(r#""b":""#)?, field(r#""a":""#)?)))?;
    }
    let mut columns = line.split(',').skip(1).map(str::to_owned);
    Some((columns.next()?, columns.next()?))
}

fn shown(quote: &tickwire_client::Quote) -> Pair {
    (quote.bid.clone().unwrap(), quote.ask.clone().unwrap())
}

async fn replay(server: &Process, file: &Path, more: &[&str]) -> Output {
    let mut command = server.cli(&["replay"]);
    command.arg(file).env("TICKWIRE_KEY", PUBLISH_KEY);
    let defaults = ["--speed", "max", "--from-start", "--json"];
    let grpc = format!("grpc://{}", server.grpc);
    if !more.contains(&"--to") {
        command.args(["--to", &grpc]);
    }
    if !more.contains(&"--speed") {
        command.args(&defaults[..2]);
    }
    soon("the replay ends", command.args(&defaults[2..]).args(more).output()).await.unwrap()
}

fn report(output: &Output) -> Value {
    let stderr = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}: {stderr}"))
}

/// Replays a whole file while a client watches. The k-th update must be the k-th row.
async fn assert_every_row_is_accounted_for(file: &Path, symbol: &str) {
    let rows = Rows::all(&[file.to_owned()]);
    let server = Process::start(&[]).await;
    let mut socket = Socket::open(&server).await;
    socket.join(&format!("ticker:{symbol}"), &json!({})).await.unwrap();
    let watch = async {
        let (mut seq, mut seen) = (0, 0);
        while seq < rows.len() as u64 {
            let Body::Event { event, payload } = soon("an update", socket.next()).await.unwrap().body else { panic!() };
            if event == "update" {
                let update = Update::parse(&text(&payload)).unwrap();
                assert_eq!(update.mark.seq, seq + update.n);
                seq = update.mark.seq;
                assert_eq!(shown(&update.quote), rows[usize::try_from(seq).unwrap() - 1], "row {seq} of {symbol}");
                seen += 1;
            }
        }
        seen
    };
    let (seen, output) = tokio::join!(watch, replay(&server, file, &[]));
    let report_json = report(&output);
    assert_eq!(
        (report_json["accepted"].as_u64(), report_json["rejected"].as_u64()),
        (Some(rows.len() as u64), Some(0)),
        "{report_json}"
    );
    assert_eq!((report_json["bad_input"].as_u64(), output.status.code()), (Some(0), Some(0)), "{report_json}");
    assert!(
        !output.stderr.contains(&0x1b) && !output.stderr.contains(&b'\r'),
        "expected no progress bar in a pipe: {output:?}"
    );
    let (status, latest) = server.get(&format!("/v1/quotes/{symbol}")).await;
    let last = rows.last().unwrap();
    assert_eq!((status, &latest["bid"], &latest["ask"]), (200, &json!(last.0), &json!(last.1)));
    assert_eq!(latest["seq"], rows.len());
    assert!(seen > 0);
}

/// Some seconds at their own speed. A test of `tickwire-feeds` plays whole days on a faster clock.
#[tokio::test]
async fn replay_with_kept_times_gives_the_same_bars_at_every_speed() {
    let folder = tempfile::tempdir().unwrap();
    let csv = write(folder.path(), "oanda-eurusd-20140508-quote.csv", &quote_csv(1_200).0);
    let server = Process::start(&[]).await;
    let mut all = Vec::new();
    for speed in ["1", "10", "max"] {
        let symbol = format!("SPEED.{speed}");
        let map = format!("oanda-eurusd={symbol}");
        let output = replay(&server, &csv, &["--speed", speed, "--keep-times", "--map", &map]).await;
        assert_eq!(report(&output)["accepted"], 1_200, "{output:?}");
        let seconds = eventually("all quotes are in the bars", async || {
            let (_, answer) = server.get(&format!("/v1/bars/{symbol}?interval=1s")).await;
            let quotes: u64 = answer["bars"].as_array()?.iter().filter_map(|bar| bar["count"].as_u64()).sum();
            (quotes == 1_200).then(|| answer["bars"].clone())
        });
        all.push(seconds.await);
    }
    assert_eq!((&all[0][0]["start"], &all[0][3]["count"]), (&json!(1_399_552_200_000_000_i64), &json!(200)));
    assert!(all[0] == all[1] && all[0] == all[2], "{all:?}");
}

#[tokio::test]
async fn trades_of_a_looping_feed_count_again_after_each_restart() {
    let folder = tempfile::tempdir().unwrap();
    // No run lasts until the second trade.
    let rows = "symbol,time,trade_id,price,size\nA,2026-01-05T13:00:00Z,7,10,1\nA,2026-01-05T14:00:00Z,8,10,1\n";
    let feed = format!("feed=[{{kind='replay', path={:?}}}]", write(folder.path(), "trades.csv", rows));
    let store = format!("store={{kind='embedded', path={:?}}}", folder.path().join("store"));
    let mut server = Process::start(&[&feed, &store]).await;

    for run in 1..=3 {
        if run > 1 {
            server.restart(Signal::TERM).await;
        }
        eventually(&format!("the bars have {run} trades"), async || {
            let (_, answer) = server.get("/v1/bars/A?interval=1d&price=trade").await;
            let trades: u64 = answer["bars"].as_array()?.iter().filter_map(|bar| bar["count"].as_u64()).sum();
            (trades == run).then_some(())
        })
        .await;
    }
}

/// Replays folders as a feed in a loop. Clients must see the rows of the files in order.
async fn assert_feed_keeps_digits(folders: &[PathBuf], speed: &str, recordings: Vec<(&str, Vec<PathBuf>)>) {
    const UPDATES: usize = 8;
    let feed = format!("feed=[{{kind=\"replay\", path={folders:?}, speed={speed}, loop=true}}]");
    let server = Process::start(&[&feed]).await;
    let mut socket = Socket::open(&server).await;
    for (symbol, files) in &recordings {
        let mut rows = Rows::of(files);
        let topic = format!("ticker:{symbol}");
        let (join_ref, reply) = socket.join(&topic, &json!({})).await.unwrap();
        if let Some(quote) = Snapshot::parse(&reply).unwrap().quote.filter(|quote| quote.bid.is_some()) {
            rows.advance_to(&shown(&quote));
        }
        let mut seen = 0;
        let mut before = None;
        while seen < UPDATES {
            let message = soon("an update", socket.next()).await.unwrap();
            let Body::Event { event, payload } = message.body else { panic!("expected an event, got a reply") };
            if event == "update" && message.topic == topic {
                let quote = Update::parse(&text(&payload)).unwrap().quote;
                // A trade leaves bid and ask as they are, and can come before the first quote.
                let pair = quote.bid.zip(quote.ask).filter(|pair| before.as_ref() != Some(pair));
                if let Some(pair) = pair {
                    rows.advance_to(before.insert(pair));
                }
                seen += usize::from(before.is_some());
            }
        }
        let leave = socket.send(Some(join_ref), &topic, "phx_leave", &json!({})).await;
        socket.reply(leave).await;
        let (_, latest) = server.get(&format!("/v1/quotes/{symbol}")).await;
        rows.advance_to(&(latest["bid"].as_str().unwrap().to_owned(), latest["ask"].as_str().unwrap().to_owned()));
    }
    let (_, page) = server.get("/v1/quotes").await;
    let listed: BTreeSet<_> =
        page["quotes"].as_array().unwrap().iter().map(|quote| quote["symbol"].as_str().unwrap()).collect();
    assert_eq!(listed, recordings.iter().map(|(symbol, _)| *symbol).collect());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replay_accounts_for_every_row() {
    let folder = tempfile::tempdir().unwrap();
    let csv = write(folder.path(), "oanda-eurusd-20140508-quote.csv", &quote_csv(3_000).0);
    let stream = write(folder.path(), "usdm-btcusdt_20240808.jsonl.gz", &book_tickers("BTCUSDT", 3_000).0);
    tokio::join!(
        assert_every_row_is_accounted_for(&csv, "EURUSD"),
        assert_every_row_is_accounted_for(&stream, "BTCUSDT.P")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replay_accounts_for_every_row_of_real_recordings() {
    let Some(folder) = data::folder("replay_accounts_for_every_row_of_real_recordings") else { return };
    let csv = folder.join("fx-ticks/oanda-nzdusd-20140508-quote.csv.gz");
    // Trades are updates too, and several of them can be one.
    let recorded = File::open(folder.join("binance-raw/spot-ethusdt_20240808.jsonl.gz")).unwrap();
    let lines = BufReader::new(MultiGzDecoder::new(BufReader::new(recorded))).lines().map(|line| line.unwrap() + "\n");
    let quotes: String = lines.filter(|line| !line.contains("@trade")).collect();
    let scratch = tempfile::tempdir().unwrap();
    let stream = write(scratch.path(), "spot-ethusdt_20240808.jsonl", &quotes);
    tokio::join!(
        assert_every_row_is_accounted_for(&csv, "NZDUSD"),
        assert_every_row_is_accounted_for(&stream, "ETHUSDT")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn feed_keeps_digits_of_recordings() {
    let folder = tempfile::tempdir().unwrap();
    let csv = write(folder.path(), "fxcm-eurusd-20140508-quote.csv.gz", &quote_csv(2_000).0);
    let stream = write(folder.path(), "spot-btcusdt_20240808.jsonl", &book_tickers("BTCUSDT", 2_000).0);
    write(folder.path(), "README.txt", "not a recording\n");
    let recordings = vec![("EURUSD.FXCM", vec![csv]), ("BTCUSDT", vec![stream])];
    assert_feed_keeps_digits(&[folder.path().to_owned()], "2", recordings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn feed_keeps_digits_of_real_recordings() {
    let Some(folder) = data::folder("feed_keeps_digits_of_real_recordings") else { return };
    let fx = |venue: &str| vec![folder.join(format!("fx-ticks/{venue}-20140508-quote.csv.gz"))];
    let stream = |name: &str, days: &[&str]| {
        days.iter().map(|day| folder.join(format!("binance-raw/{name}_{day}.jsonl.gz"))).collect::<Vec<_>>()
    };
    let recordings = vec![
        ("EURUSD", fx("oanda-eurusd")),
        ("EURUSD.FXCM", fx("fxcm-eurusd")),
        ("NZDUSD", fx("oanda-nzdusd")),
        ("NZDUSD.FXCM", fx("fxcm-nzdusd")),
        ("XAUUSD", fx("oanda-xauusd")),
        ("BTCUSDT", stream("spot-btcusdt", &["20240808", "20240809"])),
        ("ETHUSDT", stream("spot-ethusdt", &["20240808"])),
        ("BTCUSDT.P", stream("usdm-btcusdt", &["20240808"])),
        ("ETHUSDT.P", stream("usdm-ethusdt", &["20240808"])),
        ("BTCUSD.P", stream("cm-btcusd_perp", &["20240808", "20240809"])),
    ];
    assert_feed_keeps_digits(&[folder.join("fx-ticks"), folder.join("binance-raw")], "5", recordings).await;
}

/// Two players over both protocols and `publish` send the same files, one with ids and one without.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trades_of_a_file_count_once_however_often_it_is_sent() {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let rows = |row: &dyn Fn(u32) -> String| (0..300).map(row).collect::<String>();
    let with_ids = rows(&|id| format!("{id},45000.10,0.001,45.0001,{now_ms},True,True\n"));
    let without_ids = format!("time,price,size\n{}", rows(&|_| format!("{now_ms},10.25,2\n")));
    let folder = tempfile::tempdir().unwrap();
    let files =
        [write(folder.path(), "BTCUSDT-trades-2024-01.csv", &with_ids), write(folder.path(), "acme.csv", &without_ids)];
    let server = Process::start(&[]).await;
    let over_http = ["--to", &server.url("")];
    let players = tokio::join!(replay(&server, folder.path(), &[]), replay(&server, folder.path(), &over_http));
    assert!(players.0.status.success() && players.1.status.success(), "{players:?}");
    for (file, (symbol, volume)) in files.iter().zip([("BTCUSDT", "0.300"), ("ACME", "600")]) {
        let mut publish = server.cli(&["publish", "--json", "--url", &server.url(""), "--file"]);
        let output = publish.arg(file).env("TICKWIRE_KEY", PUBLISH_KEY).output().await.unwrap();
        assert_eq!(report(&output)["duplicates"], 300, "{output:?}");
        eventually("the volume of one file", async || {
            let (_, listed) = server.get(&format!("/v1/symbols?names={symbol}")).await;
            let traded = &listed["quotes"][0]["stats"]["traded"];
            (traded["trades"] == 300 && traded["volume"] == volume).then_some(())
        })
        .await;
    }
}

/// Timestamps that go back within a recording do not lose quotes, because the replay is one publisher. A publisher whose clock is ahead does not keep
/// out the replay.
#[tokio::test]
async fn late_rows_are_accepted_beside_a_clock_that_is_ahead() {
    let line = |row: u64, symbol: &str, ms: u64| {
        let (ns, event) = (1_723_161_253_000_000_000 + row * 5_000_000, 1_723_161_250_000 + ms);
        let lower = symbol.to_lowercase();
        format!(
            r#"{ns} {{"stream":"{lower}@bookTicker","data":{{"e":"bookTicker","u":{row},"s":"{symbol}","b":"{}.50","B":"1","a":"99.50","A":"1","T":{event},"E":{event}}}}}
"#,
            row + 1
        )
    };
    let times = [1_000, 1_010, 1_005, 1_020, 1_020, 1_015, 1_030];
    let lines: String =
        (0..).zip(times).flat_map(|(row, ms)| ["BTCUSDT", "ETHUSDT"].map(|symbol| line(row, symbol, ms))).collect();
    let folder = tempfile::tempdir().unwrap();
    let file = write(folder.path(), "usdm-both_20240808.jsonl", &lines);
    let in_an_hour = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + Duration::from_secs(3_600);
    for policy in ["reject", "accept"] {
        let server = Process::start(&[&format!("market.out_of_order={policy}")]).await;
        let ts = u64::try_from(in_an_hour.as_micros()).unwrap();
        server.publish(json!({"symbol": "ETHUSDT.P", "bid": "0.25", "ts": ts})).await;
        let output = replay(&server, &file, &["--speed", "1"]).await;
        let report_json = report(&output);
        assert_eq!(
            (report_json["accepted"].as_u64(), report_json["rejected"].as_u64()),
            (Some(14), Some(0)),
            "{report_json}"
        );
        assert_eq!(output.status.code(), Some(0), "{report_json}");
        assert_eq!(server.get("/v1/quotes/BTCUSDT.P").await.1["bid"], "7.50");
        assert_eq!(server.get("/v1/quotes/ETHUSDT.P").await.1["bid"], "7.50");
    }
}

/// One recording ends within a line, and one gzip file is truncated. Both are reported, and the other rows are replayed.
#[tokio::test]
async fn truncated_recording_is_reported_and_its_valid_rows_are_replayed() {
    let folder = tempfile::tempdir().unwrap();
    let (csv, rows) = quote_csv(500);
    let (stream, _) = book_tickers("BTCUSDT", 500);
    let half_csv = &csv[..csv.len() - 4];
    let half_stream = &stream[..stream.len() - 20];
    let server = Process::start(&[]).await;
    let http = server.url("");
    for (name, content, line, played) in [
        ("oanda-eurusd-20140508-quote.csv", half_csv, csv.lines().count(), 499),
        ("oanda-eurusd-20140509-quote.csv.gz", half_csv, csv.lines().count(), 499),
        ("spot-btcusdt_20240808.jsonl", half_stream, stream.lines().count(), 499),
        ("spot-btcusdt_20240809.jsonl.gz", half_stream, stream.lines().count(), 499),
    ] {
        let file = write(folder.path(), name, content);
        let output = replay(&server, &file, &["--to", &http]).await;
        let (report_json, stderr) = (report(&output), String::from_utf8_lossy(&output.stderr).into_owned());
        assert_eq!(
            (report_json["accepted"].as_u64(), report_json["bad_input"].as_u64()),
            (Some(played), Some(1)),
            "{name}: {report_json} {stderr}"
        );
        assert!(stderr.contains(&format!("{name}:{line}: ")), "expected {name}:{line} in the output: {stderr}");
        assert_eq!(output.status.code(), Some(1));
    }
    assert_eq!(server.get("/v1/quotes/EURUSD").await.1["bid"], rows[498].0);

    let whole = write(folder.path(), "oanda-nzdusd-20140508-quote.csv.gz", &quote_csv(20_000).0);
    let mut packed = Vec::new();
    File::open(&whole).unwrap().read_to_end(&mut packed).unwrap();
    std::fs::write(&whole, &packed[..packed.len() / 2]).unwrap();
    let output = replay(&server, &whole, &["--to", &http]).await;
    let (report_json, stderr) = (report(&output), String::from_utf8_lossy(&output.stderr).into_owned());
    assert!(
        report_json["accepted"].as_u64().unwrap() > 1_000 && stderr.contains("truncated"),
        "{report_json} {stderr}"
    );
    assert_eq!(output.status.code(), Some(1));
}

/// For the command, a missing or invalid recording is a wrong argument (exit code 2). A server starts and reports the failed feed.
#[tokio::test]
async fn missing_or_invalid_recording_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let noise = write(folder.path(), "notes.txt", "remember the milk\n");
    let server = Process::start(&[]).await;
    for (path, word) in [(folder.path().join("absent.csv"), "absent.csv"), (noise, "has an unknown format")] {
        let output = replay(&server, &path, &[]).await;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(
            stderr.contains(word) && stderr.contains("expected") || stderr.contains("cannot be opened"),
            "{stderr}"
        );
    }
    // Feeds of a server are supervised: the node serves requests, and its readiness check names the problem.
    let feed = format!("feed=[{{kind=\"replay\", name=\"archive\", path={:?}}}]", folder.path().join("absent.csv"));
    let broken = Process::start(&[&feed]).await;
    let readiness = eventually("the readiness check reports the failed feed", async || {
        let (_, verbose) = broken.admin("/readyz?verbose").await;
        verbose.contains("absent.csv").then_some(verbose)
    })
    .await;
    assert!(readiness.contains("feed archive"), "{readiness}");
    broken.publish(json!({"symbol": "A", "bid": "1"})).await;
    assert_eq!(broken.get("/v1/quotes/A").await.0, 200);
}
