//! Tests the feed with a local venue that plays recorded lines and simulates failures.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::{SinkExt, StreamExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_util::task::TaskTracker;

use super::*;
use crate::fixtures::{TestSink, eventually, fixture, recorded_data};
use crate::{FeedConfig, FeedKind, FeedState, FeedStatus, Feeds, RestartPolicy};

/// An action of the venue on a connection.
#[derive(Debug, Clone)]
enum Act {
    /// Sends a text message.
    Send(String),
    /// Sends a binary message.
    Bytes(Vec<u8>),
    /// Closes the connection with a close message.
    Close,
    /// Drops the connection without a close message.
    Drop,
    /// Keeps the connection open without sending anything.
    Silence,
    /// Does not answer the handshake.
    Ignore,
    /// Refuses the handshake.
    Refuse,
}

/// A venue with one script for each connection. Further connections get the last script.
struct Venue {
    address: SocketAddr,
    connections: Arc<AtomicU32>,
    /// The request of the newest connection.
    asked: Arc<parking_lot::Mutex<String>>,
    /// The number of pings of the feed.
    pings: Arc<AtomicU32>,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl Venue {
    async fn open(scripts: Vec<Vec<Act>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let venue = Self {
            address: listener.local_addr().unwrap(),
            connections: Arc::default(),
            asked: Arc::default(),
            pings: Arc::default(),
            tracker: TaskTracker::new(),
            cancel: CancellationToken::new(),
        };
        let (connections, asked, cancel) = (venue.connections.clone(), venue.asked.clone(), venue.cancel.clone());
        let (tracker, pings) = (venue.tracker.clone(), venue.pings.clone());
        venue.tracker.spawn(async move {
            while let Some(Ok((stream, _))) = cancel.run_until_cancelled(listener.accept()).await {
                let turn = connections.fetch_add(1, Ordering::Relaxed) as usize;
                let script = scripts[turn.min(scripts.len() - 1)].clone();
                let (asked, pings, cancel) = (asked.clone(), pings.clone(), cancel.clone());
                tracker.spawn(async move { cancel.run_until_cancelled(perform(stream, script, &asked, &pings)).await });
            }
        });
        venue
    }

    fn url(&self) -> String {
        format!("ws://{}/stream", self.address)
    }

    fn connections(&self) -> u32 {
        self.connections.load(Ordering::Relaxed)
    }
}

async fn perform(stream: TcpStream, script: Vec<Act>, asked: &parking_lot::Mutex<String>, pings: &AtomicU32) {
    if matches!(script.first(), Some(Act::Ignore)) {
        return std::future::pending().await;
    }
    let refuse = matches!(script.first(), Some(Act::Refuse));
    let answer = |request: &Request, response: Response| -> Result<Response, ErrorResponse> {
        *asked.lock() = request.uri().to_string();
        if refuse { Err(ErrorResponse::new(Some("no".to_owned()))) } else { Ok(response) }
    };
    let Ok(mut socket) = tokio_tungstenite::accept_hdr_async(stream, answer).await else { return };
    for act in script {
        let sent = match act {
            Act::Send(text) => socket.send(Message::text(text)).await,
            Act::Bytes(bytes) => socket.send(Message::binary(bytes)).await,
            Act::Close => socket.close(None).await,
            Act::Drop => return,
            Act::Silence | Act::Ignore | Act::Refuse => return std::future::pending().await,
        };
        if sent.is_err() {
            return;
        }
    }
    // Reads further messages, like a venue that waits for the close message.
    while let Some(Ok(message)) = socket.next().await {
        pings.fetch_add(u32::from(message.is_ping()), Ordering::Relaxed);
    }
}

/// The messages of a recording without their receive times.
fn recorded(name: &str) -> Vec<Act> {
    let text = std::fs::read_to_string(fixture(name)).unwrap();
    text.lines().filter_map(|line| line.split_once(' ')).map(|(_, message)| Act::Send(message.to_owned())).collect()
}

fn quote(bid: &str) -> Act {
    Act::Send(format!(
        r#"{{"stream":"btcusdt@bookTicker","data":{{"u":1,"s":"BTCUSDT","b":"{bid}","B":"1.50","a":"99999.00","A":"2"}}}}"#
    ))
}

/// A running feed that is connected to the venue.
struct Run {
    sink: Arc<TestSink>,
    feeds: Feeds,
    cancel: CancellationToken,
    tracker: TaskTracker,
}

impl Run {
    fn start(url: &str, change: impl FnOnce(&mut BinanceConfig)) -> Self {
        let mut binance = BinanceConfig::of(url, [Symbol::new("BTCUSDT").unwrap()]);
        // Long enough for a handshake on a busy machine, so that only the intended timeouts occur.
        binance.silence = Duration::from_secs(1);
        binance.connect_timeout = Duration::from_millis(1_500);
        binance.back_off = Backoff { first: Duration::from_millis(2), cap: Duration::from_millis(20) };
        change(&mut binance);
        let config = FeedConfig {
            name: "live".to_owned(),
            kind: FeedKind::Binance(binance),
            restart: RestartPolicy {
                back_off: Backoff { first: Duration::from_millis(2), ..Default::default() },
                ..Default::default()
            },
        };
        let (sink, tracker, cancel) = (Arc::<TestSink>::default(), TaskTracker::new(), CancellationToken::new());
        let feeds = Feeds::start(vec![config], &sink, &tracker, &cancel);
        Self { sink, feeds, cancel, tracker }
    }

    fn status(&self) -> FeedStatus {
        self.feeds.status().remove(0)
    }

    fn bids(&self) -> Vec<String> {
        self.sink.taken().iter().filter_map(|quote| Some(quote.sides()?.bid.unwrap().to_string())).collect()
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.tracker.close();
        tokio::time::timeout(Duration::from_secs(20), self.tracker.wait()).await.expect("a cancelled feed ends");
        assert_eq!(self.feeds.status()[0].state, FeedState::Ended);
    }
}

#[tokio::test]
async fn live_quotes_keep_the_venues_digits_and_times() {
    let mut script = recorded("usdm-btcusdt_20240102.jsonl");
    script.push(Act::Silence);
    let venue = Venue::open(vec![script]).await;
    let run = Run::start(&venue.url(), |config| config.silence = Duration::from_secs(60));
    let text = std::fs::read_to_string(fixture("usdm-btcusdt_20240102.jsonl")).unwrap();
    let expected = text.matches("@bookTicker").count() + text.matches("@trade").count();
    eventually("all quotes", || run.sink.count() == expected).await;
    assert_eq!(run.status().state, FeedState::Up);
    assert_eq!(venue.asked.lock().as_str(), "/stream?streams=btcusdt@bookTicker/btcusdt@aggTrade");
    for quote in run.sink.taken() {
        let ms = quote.ts().unwrap() / 1000;
        assert!(text.contains(&format!("\"T\":{ms},")), "{ms} is not one of the venue's times");
        let price = match quote.last() {
            Some(last) => format!(r#""t":{},"p":"{}""#, quote.id().unwrap(), last.price),
            None => format!(r#""b":"{}""#, quote.sides().unwrap().bid.unwrap()),
        };
        assert!(text.contains(&price), "{price} is not one of the venue's prices");
    }
    run.stop().await;
}

#[tokio::test]
async fn only_one_stream_of_trades_is_read() {
    let trade = |kind: &str, id: u32| {
        Act::Send(format!(r#"{{"e":"{kind}","T":1723161257465,"s":"BTCUSDT","a":{id},"t":{id},"p":"1","q":"2"}}"#))
    };
    let script = vec![trade("aggTrade", 1), trade("trade", 70), trade("aggTrade", 2), quote("1"), Act::Silence];
    let venue = Venue::open(vec![script]).await;
    let run = Run::start(&venue.url(), |config| config.silence = Duration::from_secs(60));
    eventually("the quote after the trades", || run.bids() == ["1"]).await;
    let ids: Vec<_> = run.sink.taken().iter().filter_map(|trade| trade.id().cloned()).collect();
    assert_eq!(ids, ["1", "2"]);
    run.stop().await;
}

#[tokio::test]
async fn trade_after_a_reconnect_marks_a_gap_if_ids_are_missing() {
    let trade = |id: u32| Act::Send(format!(r#"{{"e":"aggTrade","s":"BTCUSDT","a":{id},"p":"1","q":"2"}}"#));
    let scripts =
        vec![vec![trade(7), Act::Close], vec![trade(8), Act::Close], vec![trade(12), trade(13), Act::Silence]];
    let venue = Venue::open(scripts).await;
    let run = Run::start(&venue.url(), |config| config.silence = Duration::from_secs(60));
    eventually("all trades", || run.sink.count() == 4).await;
    let gaps: Vec<_> = run.sink.taken().iter().map(|trade| trade.trade().unwrap().follows_gap).collect();
    assert_eq!(gaps, [true, false, true, false]);
    run.stop().await;
}

#[tokio::test]
async fn spot_quotes_get_their_arrival_time() {
    let venue = Venue::open(vec![vec![quote("1.10"), Act::Silence]]).await;
    let run = Run::start(&venue.url(), |_| {});
    let before = unix_us();
    eventually("a quote", || run.sink.count() == 1).await;
    let ts = run.sink.taken()[0].ts().unwrap();
    assert!((before - 1_000_000..=unix_us()).contains(&ts));
    run.stop().await;
}

#[tokio::test]
async fn feed_reconnects_after_every_kind_of_disconnect() {
    let scripts = vec![
        vec![quote("1"), Act::Drop],
        vec![quote("2"), Act::Close],
        vec![Act::Refuse],
        vec![Act::Ignore],
        vec![quote("3"), Act::Silence],
        vec![Act::Silence],
        vec![quote("4"), Act::Silence],
    ];
    let venue = Venue::open(scripts).await;
    let run = Run::start(&venue.url(), |_| {});
    eventually("quotes of every connection that has any", || run.bids().contains(&"4".to_owned())).await;
    assert_eq!(run.bids()[..3], ["1", "2", "3"]);
    let status = run.status();
    assert!(status.reconnects >= 6 && status.restarts == 0, "{status:?}");
    assert!(venue.connections() >= 7);
    run.stop().await;
}

#[tokio::test]
async fn malformed_messages_do_not_end_the_connection() {
    let garbage = [
        Act::Send("rubbish".to_owned()),
        Act::Send("{\"stream\":\"btcusdt@bookTicker\",\"data\":{\"s\":\"BTCUSDT\",\"b\":\"1e5\"".to_owned()),
        Act::Send(r#"{"stream":"x@bookTicker","data":{"s":"NOBODY","b":"1","B":"1","a":"1","A":"1"}}"#.to_owned()),
        Act::Send(r#"{"result":null,"id":1}"#.to_owned()),
        Act::Bytes(vec![0xff; 100]),
        Act::Send(String::new()),
        quote("0.00"),
    ];
    let mut script = vec![quote("1")];
    script.extend(garbage.iter().cycle().take(700).cloned());
    script.extend([quote("2"), Act::Silence]);
    let venue = Venue::open(vec![script]).await;
    let run = Run::start(&venue.url(), |config| config.silence = Duration::from_secs(60));
    eventually("the quote behind the garbage", || run.bids() == ["1", "2"]).await;
    assert_eq!((venue.connections(), run.status().reconnects), (1, 0));
    run.stop().await;
}

#[tokio::test]
async fn malformed_messages_do_not_reset_the_silence_timeout() {
    let talk: Vec<_> = (0..5).map(|_| Act::Send("rubbish".to_owned())).chain([Act::Silence]).collect();
    let venue = Venue::open(vec![talk]).await;
    let run = Run::start(&venue.url(), |_| {});
    eventually("reconnects", || venue.connections() >= 2).await;
    assert!(run.status().last_error.unwrap().contains("no quote for"), "{:?}", run.status());
    run.stop().await;
}

#[tokio::test]
async fn feed_retries_while_the_venue_refuses_connections() {
    let address = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let run = Run::start(&format!("ws://{address}/stream"), |_| {});
    eventually("several reconnects", || run.status().reconnects >= 3).await;
    assert_eq!(run.status().state, FeedState::Reconnecting);
    assert!(run.status().last_error.unwrap().contains("cannot connect"));
    run.stop().await;
}

/// TLS needs a crypto provider that is selected at build time. Without one, the first `wss` connection would panic.
#[tokio::test]
async fn feed_reconnects_after_a_failed_tls_handshake() {
    let venue = Venue::open(vec![vec![Act::Drop]]).await;
    let run = Run::start(&format!("wss://{}/stream", venue.address), |_| {});
    eventually("several reconnects", || run.status().reconnects >= 2).await;
    let status = run.status();
    assert_eq!((status.restarts, status.state == FeedState::Failed), (0, false), "{status:?}");
    run.stop().await;
}

#[tokio::test]
async fn invalid_settings_fail_at_once_with_a_reason() {
    let cases = [
        ("http://example.org/stream", "ws://"),
        ("not a url", "expected a WebSocket address"),
        ("wss:///stream", "wss://"),
    ];
    for (url, word) in cases {
        let run = Run::start(url, |_| {});
        eventually("the feed failed", || run.status().state == FeedState::Failed).await;
        let error = run.status().last_error.unwrap();
        let origin = url.trim_end_matches("/stream");
        assert!(error.contains(&format!("{origin:?}")) && error.contains(word), "{error}");
    }
    let run = Run::start(BinanceConfig::URL, |config| config.symbols.clear());
    eventually("the feed failed", || run.status().state == FeedState::Failed).await;
    assert!(run.status().last_error.unwrap().contains("no symbols"));
}

#[tokio::test]
async fn busy_market_does_not_lose_quotes_or_the_connection() {
    let venue = Venue::open(vec![vec![quote("1"), quote("2"), quote("3"), Act::Silence]]).await;
    let run = Run::start(&venue.url(), |config| config.silence = Duration::from_secs(60));
    run.sink.busy.store(3, Ordering::Relaxed);
    eventually("the quotes when there is room again", || run.bids().last().is_some_and(|bid| bid == "3")).await;
    assert_eq!(venue.connections(), 1);
    run.stop().await;
}

fn update(id: u64, bid: &str) -> Act {
    Act::Send(format!(r#"{{"u":{id},"s":"BTCUSDT","b":"{bid}","B":"1.50","a":"99999.00","A":"2"}}"#))
}

#[tokio::test]
async fn announced_shutdown_opens_the_next_connection_first() {
    let shutdown = r#"{"stream":"!serverShutdown","data":{"e":"serverShutdown","E":1770123456789}}"#;
    let venue = Venue::open(vec![
        vec![update(7, "1"), Act::Send(shutdown.to_owned()), update(8, "2"), Act::Silence],
        vec![update(8, "2"), update(9, "3"), Act::Silence],
    ])
    .await;
    let run = Run::start(&venue.url(), |config| config.silence = Duration::from_secs(60));
    eventually("the quote of the second connection", || run.bids().last().is_some_and(|bid| bid == "3")).await;
    assert_eq!(run.bids(), ["1", "2", "3"], "no update is lost or repeated");
    assert_eq!((venue.connections(), run.status().reconnects, run.status().state), (2, 0, FeedState::Up));
    run.stop().await;
}

#[tokio::test]
async fn answers_to_pings_keep_a_quiet_connection_open() {
    // At the end of its script, the venue reads on, and so answers pings.
    let venue = Venue::open(vec![vec![update(1, "1")]]).await;
    let run = Run::start(&venue.url(), |_| {});
    eventually("pings", || venue.pings.load(Ordering::Relaxed) >= 4).await;
    assert_eq!((venue.connections(), run.status().state), (1, FeedState::Up));
    run.stop().await;
}

#[tokio::test]
async fn long_list_of_symbols_uses_several_connections() {
    let venue = Venue::open(vec![vec![update(1, "1"), Act::Silence]]).await;
    let run = Run::start(&venue.url(), |config| {
        config.silence = Duration::from_secs(60);
        let names = (0..150).map(|number| format!("COIN{number}"));
        config.symbols.extend(names.map(|name| (name.clone(), name.parse().unwrap())));
    });
    eventually("a quote of each connection", || run.sink.count() == 2).await;
    assert_eq!((venue.connections(), run.status().state), (2, FeedState::Up));
    run.stop().await;
}

#[tokio::test]
async fn instrument_with_a_chinese_name_does_not_disturb_the_others() {
    let chinese =
        r#"{"stream":"币安人生usdt@bookTicker","data":{"u":1,"s":"币安人生USDT","b":"5","B":"1","a":"6","A":"1"}}"#;
    let venue = Venue::open(vec![vec![Act::Send(chinese.to_owned()), quote("1"), Act::Silence]]).await;
    let run = Run::start(&venue.url(), |config| {
        config.silence = Duration::from_secs(60);
        config.symbols.insert("币安人生USDT".to_owned(), "BIANRENSHENG-USDT".parse().unwrap());
    });
    eventually("both quotes", || run.bids() == ["5", "1"]).await;
    assert_eq!(run.sink.taken()[0].symbol().as_str(), "BIANRENSHENG-USDT");
    assert!(venue.asked.lock().contains("%E5%B8%81"), "{}", venue.asked.lock());
    run.stop().await;
}

#[tokio::test]
async fn recorded_session_is_delivered_completely() {
    let Some(data) = recorded_data() else { return };
    let mut text = String::new();
    let file = std::fs::File::open(data.join("binance-raw/spot-btcusdt_20240808.jsonl.gz")).unwrap();
    std::io::Read::read_to_string(&mut flate2::read::MultiGzDecoder::new(file), &mut text).unwrap();
    let script: Vec<_> = text.lines().filter_map(|line| Some(Act::Send(line.split_once(' ')?.1.to_owned()))).collect();
    let venue = Venue::open(vec![script]).await;
    let run = Run::start(&venue.url(), |config| config.silence = Duration::from_secs(60));
    eventually("every quote and trade", || run.sink.count() == 28_040 + 9_757).await;
    run.stop().await;
}
