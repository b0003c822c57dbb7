//! Reads the live best bid and ask, the trades and the order books from the public combined stream of Binance.
//!
//! One connection carries up to 200 streams, and longer lists are divided over several. Connections end regularly: the venue closes them
//! once a day, networks fail, and some connections become silent without being closed. In each case the feed reconnects after a pause with
//! exponential back-off and jitter. Before an end that is known, after a day or when the venue announces a shutdown, the feed opens the next
//! connection first, so that no update is lost. Malformed messages are counted and do not end the connection. The log shows only a few of
//! them each minute.

pub(crate) mod address;
mod books;

use std::{collections::BTreeMap, time::Duration};

use tickwire_quotes::{
    Field, JsonMessage, Quote, QuoteFields, Rejection, Symbol, excerpt, json_text, parse_ts, refusal_notice,
};
use tickwire_timing::{Backoff, Throttle};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use self::{
    address::{connection_urls, streams_of, with_depth},
    books::{DepthApi, StreamBooks},
};
use super::{
    QuoteSink,
    book_ticker::{self, MessageError},
    books::{FeedBooks, Numbering},
    connection::{Burst, Connections, Endpoint, LiveOptions, Policy, Protocol, Resubscribed, Turns, origin},
    metrics::count_bad_input,
    snapshots::SnapshotClient,
    subscriptions::{Channel, Observation, Origin, Retry},
    supervisor::{FEED_BACK_OFF, Reporter, RunError},
    unix_us, venue_depth,
    venue_message::VenueMessage,
    venue_trade::TradeStream,
};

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
    /// The settings that all live feeds have.
    pub options: LiveOptions,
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
            options: LiveOptions::default(),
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

/// The largest accepted message. A quote has about 200 bytes.
const MESSAGE_MAX: usize = 1 << 20;
/// How long after a change of connections updates can be repeated.
const REPEATED_FOR: Duration = Duration::from_secs(10);
/// After this many times the limit of silence without a quote, the connection is replaced.
const QUIET_MAX: u32 = 10;

/// Reads the stream until cancelled, and reconnects if needed.
pub(super) async fn run<S: QuoteSink>(
    config: &BinanceConfig,
    sink: &S,
    reporter: &Reporter,
    rng: fastrand::Rng,
    cancel: &CancellationToken,
) -> Result<(), RunError> {
    let mut endpoints = Vec::new();
    let urls = connection_urls(config, sink.books().is_some())?;
    let publisher = sink.book_publisher(&reporter.name());
    // An instrument has one request at a time.
    let (requests, queue) = mpsc::channel(config.symbols.len());
    for url in urls {
        let mut reader = StreamReader::new(config, &url, reporter);
        reader.books = sink.books().map(|_| {
            let copies = FeedBooks::new(&publisher, Numbering::Venue).with_budget(sink.book_budget());
            StreamBooks::new(reporter.name(), with_depth(&url, &config.symbols), copies, requests.clone())
        });
        endpoints.push((Endpoint { url, ..Endpoint::default() }, reader));
    }
    let turns = Turns::default();
    let connections = Connections::new(policy(config, endpoints.len()), &turns, sink, reporter, &|_| true);
    let streams = connections.run(endpoints, rng, cancel);
    let Some(options) = sink.books() else { return Ok(streams.await?) };
    let refused = |problem| BinanceError::Url { url: origin(&config.url), problem: format!("books {problem}") };
    let api = DepthApi(config.snapshot_url(options).map_err(refused)?);
    Ok(SnapshotClient::new(&api, &config.options, options.snapshots_per_minute, reporter).serve(queue, streams).await?)
}

fn policy(config: &BinanceConfig, connections: usize) -> Policy {
    Policy {
        connect_timeout: config.connect_timeout,
        message_bytes_max: MESSAGE_MAX,
        silence: config.silence,
        mute_after: config.silence * QUIET_MAX,
        options: config.options.clone(),
        has_deltas: true,
        renew_after: config.renew_after,
        overlaps: true,
        ping_every: None,
        // The venue allows 300 attempts in five minutes. The back-off of a single connection stays far below that.
        dial_every: if connections > 1 { Duration::from_secs(1) } else { Duration::ZERO },
        message_every: Duration::ZERO,
        settled_after: config.settled_after,
        back_off: config.back_off,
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
        let Some((last_id, last_connection)) = self.last_trade.replace((id, connection)) else { return true };
        let is_next = id.zip(last_id).is_some_and(|(id, last_id)| id <= last_id.saturating_add(1));
        connection != last_connection && !is_next
    }
}

/// Reads some of the streams, and keeps its state across connections.
struct StreamReader<'a> {
    reporter: &'a Reporter,
    /// The instruments by the venue's names in upper case, as the venue sends them.
    instruments: BTreeMap<String, Instrument>,
    /// The streams that the URL names.
    wanted: Vec<(String, Symbol, Vec<Channel>)>,
    /// Whether the venue also sends instruments that are not configured.
    has_all_instruments: bool,
    /// The number of connections so far. One that replaces an open one does not count.
    connections: u64,
    /// Until this time, the connection can repeat updates that the one before it delivered.
    replaced_until: Option<Instant>,
    /// If the venue changes its format, there can be thousands of malformed messages a second.
    log_limit: Throttle,
    books: Option<StreamBooks>,
}

impl Protocol for StreamReader<'_> {
    fn wanted(&self) -> Vec<(String, Symbol, Vec<Channel>)> {
        self.wanted.clone()
    }

    /// The streams are part of the URL, so only a reconnect restores one. A book that is merely quiet needs only a snapshot.
    fn resubscribe(&mut self, name: &str, retry: Retry, _: &mut Burst) -> Resubscribed {
        if let Some(books) = self.books.as_mut().filter(|_| retry.channel == Channel::Book) {
            books.want_snapshot(name);
        }
        if retry.justifies_reconnect() { Resubscribed::NeedsReconnect } else { Resubscribed::Skipped }
    }

    fn begin(&mut self) -> Vec<String> {
        self.connections += 1;
        if let Some(books) = &mut self.books {
            books.begin();
        }
        Vec::new()
    }

    fn read_text(&mut self, message: &[u8], burst: &mut Burst) {
        if let Some(books) = self.books.as_mut().filter(|_| venue_depth::is_delta(message)) {
            match books.read_delta(message, burst) {
                Ok(()) => burst.has_sign = true,
                Err(error) => self.report_bad_message(&error.to_string(), message),
            }
            return;
        }
        burst.has_shutdown |= book_ticker::is_shutdown(message);
        if let Some((quote, ts)) = self.quote(message, &mut burst.quotes) {
            burst.observations.push(Observation::Price { index: burst.quotes.len(), ts, origin: Origin::Change });
            burst.quotes.push(quote);
        }
    }

    fn read_binary(&mut self, message: &[u8], _: &mut Burst) {
        self.report_bad_message("a binary message", message);
    }

    fn note_loss(&mut self) {
        // No connection has the number 0, so the next trade of each instrument follows a gap.
        let traded = self.instruments.values_mut().filter_map(|instrument| instrument.last_trade.as_mut());
        traded.for_each(|last_trade| *last_trade = (None, 0));
    }

    fn books(&mut self) -> Option<&mut FeedBooks> {
        self.books.as_mut().map(|books| &mut books.copies)
    }

    fn tick(&mut self, burst: &mut Burst) {
        if let Some(books) = &mut self.books {
            books.tick(burst);
        }
    }

    fn awaits_first_snapshots(&self) -> bool {
        self.books.as_ref().is_some_and(StreamBooks::awaits_first_snapshots)
    }

    fn note_overlap(&mut self) {
        self.replaced_until = Some(Instant::now() + REPEATED_FOR);
        if let Some(books) = &mut self.books {
            books.note_overlap();
        }
    }
}

impl<'a> StreamReader<'a> {
    fn new(config: &BinanceConfig, url: &str, reporter: &'a Reporter) -> Self {
        let instrument = |(name, symbol): (&String, &Symbol)| {
            (name.to_uppercase(), Instrument { symbol: symbol.clone(), update_id: 0, trades: None, last_trade: None })
        };
        Self {
            reporter,
            instruments: config.symbols.iter().map(instrument).collect(),
            wanted: streams_of(url, &config.symbols),
            has_all_instruments: url.contains("!bookTicker"),
            connections: 0,
            books: None,
            replaced_until: None,
            log_limit: Throttle::lines_per(5, Duration::from_secs(60)),
        }
    }

    /// The quote or trade of a message, with the venue's time. Spot quotes have none, so they get the time of arrival.
    fn quote(&mut self, message: &[u8], notices: &mut Vec<Quote>) -> Option<(Quote, Option<i64>)> {
        let parsed = match VenueMessage::parse(message) {
            Ok(parsed) => parsed?,
            Err(error) => {
                self.report_bad_message(&error.to_string(), message);
                if let MessageError::Number { field, source, .. } = error {
                    let field = if matches!(field, "p" | "q") { Field::Last } else { Field::Bid };
                    notices.extend(self.refusal(message, &Rejection::number(field, source, &[])));
                }
                return None;
            }
        };
        let Some(instrument) = self.instruments.get_mut(parsed.instrument()) else {
            if !self.has_all_instruments {
                self.report_bad_message("a quote of an instrument that is not configured", message);
            }
            return None;
        };
        let ts = parsed.venue_ns().map(|time| time.div_euclid(1_000));
        let fields =
            QuoteFields { ts: Some(ts.unwrap_or_else(unix_us)), ..QuoteFields::new(instrument.symbol.clone()) };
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
        if let Err(rejection) = &quote {
            self.report_bad_message(&rejection.to_string(), message);
            notices.extend(self.refusal(message, rejection));
        }
        Some((quote.ok()?, ts))
    }

    /// The notice that the price in a message was refused, so that the previous one is no longer live.
    fn refusal(&self, message: &[u8], rejection: &Rejection) -> Option<Quote> {
        let mut message = JsonMessage::object(std::str::from_utf8(message).ok()?).ok()?;
        let mut find = |paths: &[&'static str]| paths.iter().find_map(|path| message.find(path)).map(json_text);
        let symbol = self.instruments.get(&*find(&["data.s", "s"])?)?.symbol.clone();
        let ts = find(&["data.T", "T", "data.E", "E"]).and_then(|text| parse_ts(text.as_bytes()).ok());
        refusal_notice(symbol, ts, [], rejection)
    }

    fn report_bad_message(&mut self, problem: &str, message: &[u8]) {
        let feed = self.reporter.name();
        count_bad_input(&feed, "message");
        if let Some(suppressed) = self.log_limit.pass(Instant::now().into_std()) {
            tracing::warn!(feed = &*feed, problem, message = excerpt(message), suppressed, "malformed feed message");
        }
    }
}

#[cfg(test)]
mod tests;
