//! Reads the live best bid and ask and the trades from the public combined stream of Binance.
//!
//! One connection carries up to 100 symbols, and longer lists are divided over several. Connections end regularly: the venue closes them
//! once a day, networks fail, and some connections become silent without being closed. In each case the feed reconnects after a pause with
//! exponential back-off and jitter. Before an end that is known, after a day or when the venue announces a shutdown, the feed opens the next
//! connection first, so that no update is lost. Malformed messages are counted and do not end the connection. The log shows only a few of
//! them each minute.

mod address;
mod liveness;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, SinkExt, StreamExt, future::try_join_all};
use parking_lot::Mutex;
use tickwire_quotes::{Quote, QuoteFields, Symbol, internal::excerpt};
use tickwire_timing::{Backoff, unstable::Throttle};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::{self, Message, protocol::WebSocketConfig};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream};
use tokio_util::sync::CancellationToken;

use self::address::{connection_urls, origin};
use self::liveness::{Due, Liveness};
use super::book_ticker;
use super::delivery::{Delivery, RetryLimit};
use super::supervisor::{FEED_BACK_OFF, FeedState, Reporter, RunError};
use super::venue_message::VenueMessage;
use super::venue_trade::TradeStream;
use super::{QuoteSink, SinkError, metrics as names, unix_us};

/// The settings of the stream.
#[derive(Debug, Clone, PartialEq)]
pub struct BinanceConfig {
    /// The URL of the combined stream. If it has no `streams`, `bookTicker` and `aggTrade` are added for `symbols`. The default is the spot market. USDⓈ-M
    /// futures are at `wss://fstream.binance.com/public/stream`, and COIN-M futures at `wss://dstream.binance.com/stream`. With
    /// `?streams=!bookTicker`, a futures market sends all its instruments, and those in `symbols` are read.
    pub url: String,
    /// The symbol for each of the venue's instrument names.
    pub symbols: BTreeMap<String, Symbol>,
    /// The timeout for opening a connection.
    pub connect_timeout: Duration,
    /// A connection without a sign of life for this long is closed. Quotes, pings of the venue and its answers to pings are signs of life.
    pub silence: Duration,
    /// A connection of this age is replaced, before the venue closes it after 24 hours.
    pub renew_after: Duration,
    /// After a connection of at least this length, the back-off starts again with the shortest pause.
    pub settled_after: Duration,
    /// The pauses before reconnecting.
    pub back_off: Backoff,
}

impl BinanceConfig {
    /// The public market data of the spot market. It needs no account.
    pub const URL: &'static str = "wss://data-stream.binance.vision/stream";
    /// The default symbols.
    pub const SYMBOLS: [&'static str; 10] =
        ["BTCUSDT", "ETHUSDT", "SOLUSDT", "BNBUSDT", "XRPUSDT", "DOGEUSDT", "ADAUSDT", "LINKUSDT", "LTCUSDT", "ETHBTC"];

    /// A stream of these instruments, with the venue's names as symbols.
    #[must_use]
    pub fn of(url: &str, symbols: impl IntoIterator<Item = Symbol>) -> Self {
        Self {
            url: url.to_owned(),
            symbols: symbols.into_iter().map(|symbol| (symbol.to_string(), symbol)).collect(),
            connect_timeout: Duration::from_secs(10),
            silence: Duration::from_secs(30),
            renew_after: Duration::from_secs(23 * 3_600),
            settled_after: Duration::from_secs(30),
            back_off: FEED_BACK_OFF,
        }
    }
}

impl Default for BinanceConfig {
    fn default() -> Self {
        Self::of(Self::URL, Self::SYMBOLS.iter().filter_map(|symbol| symbol.parse().ok()))
    }
}

/// A configuration error that prevents the feed from running. Failed connections are not errors; the feed reconnects.
#[derive(Debug, thiserror::Error)]
pub enum BinanceError {
    /// There are no symbols.
    #[error("no symbols are configured; set them, for example symbols = [\"BTCUSDT\"]")]
    NoSymbols,
    /// The URL is invalid.
    #[error("url is {url:?}, expected a WebSocket address such as {expected}: {problem}", expected = BinanceConfig::URL)]
    Url {
        /// The scheme and the host of the configured URL.
        url: String,
        /// The problem.
        problem: String,
    },
}

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
enum Disconnect {
    #[error("cannot connect: {0}")]
    Connect(Box<tungstenite::Error>),
    #[error("connection timeout after {0:?}")]
    ConnectTimeout(Duration),
    #[error("no quote for {0:?}, and no answer to a ping")]
    Silent(Duration),
    #[error("the venue closed the connection")]
    Closed,
    #[error("connection lost: {0}")]
    Lost(Box<tungstenite::Error>),
}

impl Disconnect {
    fn label(&self) -> &'static str {
        match self {
            Self::Connect(_) => "connect",
            Self::ConnectTimeout(_) => "connect_timeout",
            Self::Silent(_) => "silent",
            Self::Closed => "closed",
            Self::Lost(_) => "lost",
        }
    }
}

/// The reason to stop reading: the connection ended, or the sink is gone.
enum StopReason {
    Disconnected(Disconnect),
    Sink(SinkError),
}

impl From<SinkError> for StopReason {
    fn from(error: SinkError) -> Self {
        Self::Sink(error)
    }
}

/// The largest accepted message. A quote has about 200 bytes.
const MESSAGE_MAX: usize = 1 << 20;
/// The most quotes in one offer if they arrive in a burst.
const BURST_MAX: usize = 256;
/// How long the old connection is read after the next one has opened.
const OVERLAP: Duration = Duration::from_secs(1);
/// How long after a change of connections updates can be repeated.
const REPEATED_FOR: Duration = Duration::from_secs(10);
/// The pause after a failed attempt to open the next connection.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);
/// How long a quote may wait while the market is busy.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the stream until cancelled, and reconnects if needed.
pub(super) async fn run<S: QuoteSink>(
    config: &BinanceConfig,
    sink: &S,
    reporter: &Reporter,
    rng: &mut fastrand::Rng,
    cancel: &CancellationToken,
) -> Result<(), RunError> {
    let urls = connection_urls(config)?;
    let feed = reporter.name();
    let states = ConnectionStates { reporter, states: Mutex::new(vec![ConnectionState::Starting; urls.len()]) };
    let states = &states;
    let connections = urls.iter().enumerate().map(|(index, url)| {
        let instrument = |(name, symbol): (&String, &Symbol)| {
            (name.to_uppercase(), Instrument { symbol: symbol.clone(), update_id: 0, trades: None, last_trade: None })
        };
        let mut reader = StreamReader {
            config,
            url,
            index,
            states,
            reporter,
            delivery: Delivery::new(&feed, sink, RetryLimit::For(DELIVERY_TIMEOUT)),
            instruments: config.symbols.iter().map(instrument).collect(),
            has_all_instruments: url.contains("!bookTicker"),
            connections: 0,
            replaced_until: None,
            log_limit: Throttle::lines_per(5, Duration::from_secs(60)),
        };
        let mut rng = rng.fork();
        Box::pin(async move { reader.run(&mut rng, cancel).await })
    });
    try_join_all(connections).await?;
    Ok(())
}

/// The states of all connections of a feed. The feed is up if one of them delivers and none has ended.
struct ConnectionStates<'a> {
    reporter: &'a Reporter,
    states: Mutex<Vec<ConnectionState>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    /// There was no quote yet, and no disconnect.
    Starting,
    Delivering,
    Disconnected,
}

impl ConnectionStates<'_> {
    fn set_delivering(&self, index: usize) {
        let mut states = self.states.lock();
        let before = std::mem::replace(&mut states[index], ConnectionState::Delivering);
        if before != ConnectionState::Delivering && !states.contains(&ConnectionState::Disconnected) {
            self.reporter.set_state(FeedState::Up, None);
        }
    }

    fn set_disconnected(&self, index: usize, reason: &Disconnect) {
        self.states.lock()[index] = ConnectionState::Disconnected;
        self.reporter.set_state(FeedState::Reconnecting, Some(reason.to_string()));
    }
}

/// An instrument of the venue.
struct Instrument {
    symbol: Symbol,
    /// The newest state of the order book that was delivered.
    update_id: u64,
    /// The stream of its first trade. A URL can name both streams, which would double the volume.
    trades: Option<TradeStream>,
    /// The id of its newest trade, and the connection that has delivered it.
    last_trade: Option<(Option<u64>, u64)>,
}

impl Instrument {
    /// Notes a trade. Returns whether earlier ones may have happened while the feed had no connection. The venue numbers its trades without gaps.
    fn note_trade(&mut self, id: Option<u64>, connection: u64) -> bool {
        let Some((last_id, last_connection)) = self.last_trade.replace((id, connection)) else { return connection > 1 };
        let is_next = id.zip(last_id).is_some_and(|(id, last_id)| id <= last_id.saturating_add(1));
        connection != last_connection && !is_next
    }
}

/// Reads some of the streams, and keeps its state across connections.
struct StreamReader<'a, S> {
    config: &'a BinanceConfig,
    url: &'a str,
    /// The place in `states`.
    index: usize,
    states: &'a ConnectionStates<'a>,
    reporter: &'a Reporter,
    delivery: Delivery<'a, S>,
    /// The instruments by the venue's names in upper case, as the venue sends them.
    instruments: BTreeMap<String, Instrument>,
    /// Whether the venue also sends instruments that are not configured.
    has_all_instruments: bool,
    /// The number of connections so far. One that replaces an open one does not count.
    connections: u64,
    /// Until this time, the connection can repeat updates that the one before it delivered.
    replaced_until: Option<Instant>,
    /// If the venue changes its format, there can be thousands of malformed messages a second.
    log_limit: Throttle,
}

type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// The messages that arrived together.
#[derive(Default)]
struct Burst {
    quotes: Vec<Quote>,
    /// Whether there was a ping or a pong.
    has_sign: bool,
    /// Whether the venue announced its shutdown.
    has_shutdown: bool,
    end: Option<Disconnect>,
}

impl<S: QuoteSink> StreamReader<'_, S> {
    /// Opens one connection after the other until cancelled.
    async fn run(&mut self, rng: &mut fastrand::Rng, cancel: &CancellationToken) -> Result<(), RunError> {
        let (feed, config) = (self.reporter.name(), self.config);
        let mut failures = 0_u32;
        loop {
            let began = Instant::now();
            let ended = match cancel.run_until_cancelled(self.read_connection()).await {
                None => return Ok(()),
                Some(StopReason::Sink(error)) => return Err(error.into()),
                Some(StopReason::Disconnected(ended)) => ended,
            };
            if began.elapsed() >= config.settled_after {
                failures = 0;
            }
            let pause = config.back_off.steady_delay_at(failures, rng.f64());
            failures = failures.saturating_add(1);
            tracing::warn!(feed = &*feed, reason = %ended, ?pause, "feed disconnected, reconnecting");
            ::metrics::counter!(names::RECONNECTS, "feed" => feed.to_string(), "reason" => ended.label()).increment(1);
            self.states.set_disconnected(self.index, &ended);
            if cancel.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Runs one connection from start to end, with those that replace it. It may be cancelled at any point.
    async fn read_connection(&mut self) -> StopReason {
        let mut socket = match connect(self.config, self.url).await {
            Ok(socket) => socket,
            Err(ended) => return StopReason::Disconnected(ended),
        };
        self.connections += 1;
        tracing::info!(feed = &*self.reporter.name(), url = origin(self.url), "feed connected");
        let Err(reason) = self.read(&mut socket).await;
        close(&mut socket);
        reason
    }

    /// Reads until the connection ends. The feed is up after its first valid quote.
    async fn read(&mut self, socket: &mut Socket) -> Result<Infallible, StopReason> {
        let config = self.config;
        let mut liveness = Liveness::new(config.silence, config.renew_after, Instant::now());
        loop {
            let message = tokio::select! {
                message = socket.next() => Some(message),
                () = tokio::time::sleep_until(liveness.next_check()) => None,
            };
            if let Some(message) = message {
                let burst = self.take_burst(socket, message);
                let now = Instant::now();
                if burst.has_sign {
                    liveness.note_sign(now);
                }
                if burst.has_shutdown {
                    liveness.renew_by(now);
                }
                if !burst.quotes.is_empty() {
                    liveness.note_quote(now);
                }
                self.deliver(burst.quotes).await?;
                if let Some(ended) = burst.end {
                    return Err(StopReason::Disconnected(ended));
                }
            }
            match liveness.due(Instant::now()) {
                Due::Nothing => {}
                Due::Ping => {
                    liveness.note_ping();
                    // If the ping cannot be sent, there is no answer, and the connection is closed.
                    let _ = socket.send(Message::Ping(Bytes::new())).now_or_never();
                }
                Due::Close => return Err(StopReason::Disconnected(Disconnect::Silent(config.silence))),
                Due::Renew => match self.renew(socket).await? {
                    Some(next) => {
                        close(&mut std::mem::replace(socket, next));
                        liveness = Liveness::new(config.silence, config.renew_after, Instant::now());
                    }
                    None => liveness.postpone_renewal(Instant::now() + RENEWAL_PAUSE),
                },
            }
        }
    }

    async fn deliver(&mut self, quotes: Vec<Quote>) -> Result<(), SinkError> {
        if quotes.is_empty() {
            return Ok(());
        }
        self.reporter.note_quote(Instant::now());
        self.states.set_delivering(self.index);
        let offered = quotes.len() as u64;
        let delivered = self.delivery.deliver(quotes).await?;
        if delivered.accepted + delivered.rejected < offered {
            // The dropped ones may be trades. No connection has the number 0, so the next trade of each instrument follows a gap.
            let traded = self.instruments.values_mut().filter_map(|instrument| instrument.last_trade.as_mut());
            traded.for_each(|last_trade| *last_trade = (None, 0));
        }
        Ok(())
    }

    /// Opens the next connection while the old one is read. `None` if this fails; the old one may still work.
    ///
    /// The old connection is read a little longer, so that it delivers what was on its way when the new one opened. The new one has these
    /// updates too, and [`quote`](Self::quote) drops them.
    async fn renew(&mut self, old: &mut Socket) -> Result<Option<Socket>, StopReason> {
        let feed = self.reporter.name();
        let (config, url) = (self.config, self.url);
        let mut dial = Box::pin(async {
            let socket = connect(config, url).await;
            tokio::time::sleep(OVERLAP).await;
            socket
        });
        let mut is_old_open = true;
        let next = loop {
            let message = tokio::select! {
                next = &mut dial => break next,
                message = old.next(), if is_old_open => message,
            };
            let burst = self.take_burst(old, message);
            is_old_open = burst.end.is_none();
            self.deliver(burst.quotes).await?;
        };
        match next {
            Ok(socket) => {
                tracing::info!(feed = &*feed, "feed changed to a new connection");
                self.connections += u64::from(!is_old_open);
                self.replaced_until = Some(Instant::now() + REPEATED_FOR);
                Ok(Some(socket))
            }
            Err(error) => {
                tracing::warn!(feed = &*feed, %error, "feed cannot open its next connection yet");
                Ok(None)
            }
        }
    }

    /// Returns the quotes of this message and of all others that have already arrived. Also returns the reason if the connection ended.
    fn take_burst(&mut self, socket: &mut Socket, first: Option<Result<Message, tungstenite::Error>>) -> Burst {
        let mut burst = Burst::default();
        let mut next = Some(first);
        while let Some(message) = next {
            match message {
                Some(Ok(Message::Text(text))) => {
                    burst.has_shutdown |= book_ticker::is_shutdown(text.as_bytes());
                    burst.quotes.extend(self.quote(text.as_bytes()));
                }
                Some(Ok(Message::Close(_))) | None => {
                    burst.end = Some(Disconnect::Closed);
                    return burst;
                }
                Some(Ok(Message::Binary(bytes))) => self.report_bad_message("a binary message", &bytes),
                // The library answers pings.
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => burst.has_sign = true,
                Some(Ok(Message::Frame(_))) => {}
                Some(Err(error)) => {
                    burst.end = Some(Disconnect::Lost(Box::new(error)));
                    return burst;
                }
            }
            next = (burst.quotes.len() < BURST_MAX).then(|| socket.next().now_or_never()).flatten();
        }
        burst
    }

    /// The quote or trade of a message, if it has one. Spot quotes have no time, so they get the time of arrival.
    fn quote(&mut self, message: &[u8]) -> Option<Quote> {
        let parsed = match VenueMessage::parse(message) {
            Ok(parsed) => parsed?,
            Err(error) => {
                self.report_bad_message(&error.to_string(), message);
                return None;
            }
        };
        let Some(instrument) = self.instruments.get_mut(parsed.instrument()) else {
            if !self.has_all_instruments {
                self.report_bad_message("a quote of an instrument that is not configured", message);
            }
            return None;
        };
        let ts = parsed.venue_ns().map_or_else(unix_us, |time| time.div_euclid(1_000));
        let fields = QuoteFields { ts: Some(ts), ..QuoteFields::new(instrument.symbol.clone()) };
        let quote = match parsed {
            // The market knows a repeated trade by its id.
            VenueMessage::Trade(mut trade) => {
                if *instrument.trades.get_or_insert(trade.stream) != trade.stream {
                    return None;
                }
                let id = trade.id.as_ref().and_then(|id| id.parse().ok());
                trade.terms.follows_gap = instrument.note_trade(id, self.connections);
                trade.record(fields)
            }
            VenueMessage::Quote(ticker) => {
                if let Some(update_id) = ticker.update_id {
                    let is_repeated = update_id <= instrument.update_id;
                    // The numbers can begin again, so they count only for some seconds.
                    if is_repeated && self.replaced_until.is_some_and(|until| Instant::now() < until) {
                        return None;
                    }
                    instrument.update_id = update_id;
                }
                ticker.record(fields)
            }
        };
        quote.inspect_err(|rejection| self.report_bad_message(&rejection.to_string(), message)).ok()
    }

    fn report_bad_message(&mut self, problem: &str, message: &[u8]) {
        self.delivery.bad_input("message");
        if let Some(suppressed) = self.log_limit.pass(Instant::now().into_std()) {
            let feed = self.reporter.name();
            tracing::warn!(feed = &*feed, problem, message = excerpt(message), suppressed, "malformed feed message");
        }
    }
}

async fn connect(config: &BinanceConfig, url: &str) -> Result<Socket, Disconnect> {
    let limits = WebSocketConfig::default().max_message_size(Some(MESSAGE_MAX)).max_frame_size(Some(MESSAGE_MAX));
    let dial = tokio_tungstenite::connect_async_with_config(url, Some(limits), true);
    match tokio::time::timeout(config.connect_timeout, Box::pin(dial)).await {
        Ok(Ok((socket, _))) => Ok(socket),
        Ok(Err(error)) => Err(Disconnect::Connect(Box::new(error))),
        Err(_) => Err(Disconnect::ConnectTimeout(config.connect_timeout)),
    }
}

/// Sends the close message without waiting for an answer, because the venue may be unresponsive.
fn close(socket: &mut Socket) {
    let _ = socket.close(None).now_or_never();
}

#[cfg(test)]
mod tests;
