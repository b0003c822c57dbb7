//! The addresses of the venue, and the division of many streams over several connections.
//!
//! The rules are from the venue's documentation of July 2026.

use std::{collections::BTreeMap, fmt::Write};

use reqwest::Url;
use tickwire_quotes::Symbol;
use tokio_tungstenite::tungstenite::http::Uri;

use super::{BinanceConfig, BinanceError};
use crate::{books::BookOptions, connection::origin, subscriptions::Channel};

/// The most streams of a connection. The spot market allows 1,024, COIN-M futures allow 200.
const STREAMS_MAX: usize = 200;
/// The longest list of streams in a URL. The venue refuses URLs of about 8,000 characters.
const LIST_MAX: usize = 4_000;

const QUOTES: &str = "bookTicker";
/// This stream has the same volume as `trade` in half as many messages.
const TRADES: &str = "aggTrade";
const DEPTH: &str = "depth@100ms";

/// The URLs of all connections that the configuration needs.
pub(super) fn connection_urls(config: &BinanceConfig, has_books: bool) -> Result<Vec<String>, BinanceError> {
    if config.symbols.is_empty() {
        return Err(BinanceError::NoSymbols);
    }
    let refused = |problem: String| BinanceError::Url { url: origin(&config.url), problem };
    let base = stream_address(&config.url);
    let uri: Uri = base.parse().map_err(|error| refused(format!("{error}")))?;
    if !matches!((uri.scheme_str(), uri.host()), (Some("ws" | "wss"), Some(host)) if !host.is_empty()) {
        return Err(refused("it must begin with ws:// or wss:// and name a host".to_owned()));
    }
    if names_streams(&base) {
        return Ok(vec![base]);
    }
    let urls = |base: &str, kinds: &[&str]| -> Vec<String> {
        let joint = if base.contains('?') { '&' } else { '?' };
        stream_lists(&config.symbols, kinds).iter().map(|list| format!("{base}{joint}streams={list}")).collect()
    };
    let public: &[&str] = if has_books { &[QUOTES, DEPTH] } else { &[QUOTES] };
    // USDⓈ-M futures have their quotes and books below `/public`, and their trades below `/market`.
    if uri.host().is_some_and(is_of_venue) && uri.path() == "/public/stream" {
        let market = base.replacen("/public/", "/market/", 1);
        return Ok([urls(&base, public), urls(&market, &[TRADES])].concat());
    }
    Ok(urls(&base, &[public, &[TRADES]].concat()))
}

/// The instruments whose streams a URL names, with their names in upper case and their channels.
pub(super) fn streams_of(url: &str, symbols: &BTreeMap<String, Symbol>) -> Vec<(String, Symbol, Vec<Channel>)> {
    let url = percent_encoding::percent_decode_str(url).decode_utf8_lossy();
    let mut named = BTreeMap::<String, Vec<Channel>>::new();
    for (name, kind) in url.split(['/', '=', '&', '?']).filter_map(|stream| stream.split_once('@')) {
        let channel = match kind.split('@').next() {
            Some(QUOTES) => Channel::Quotes,
            Some(TRADES | "trade") => Channel::Trades,
            Some("depth") => Channel::Book,
            _ => continue,
        };
        named.entry(name.to_uppercase()).or_default().push(channel);
    }
    let of_all = url.contains("!bookTicker").then_some(Channel::Quotes);
    let streams = symbols.iter().map(|(name, symbol)| {
        let name = name.to_uppercase();
        let channels: Vec<_> = named.remove(&name).into_iter().flatten().chain(of_all).collect();
        (name, symbol.clone(), channels)
    });
    streams.filter(|(.., channels)| !channels.is_empty()).collect()
}

/// The instruments whose deltas a connection gets.
pub(super) fn with_depth(url: &str, symbols: &BTreeMap<String, Symbol>) -> BTreeMap<String, Symbol> {
    let streams = streams_of(url, symbols).into_iter().filter(|(.., channels)| channels.contains(&Channel::Book));
    streams.map(|(name, symbol, _)| (name, symbol)).collect()
}

/// The hosts of streams, and the snapshots of the same market.
const SNAPSHOT_URLS: [(&str, &str); 5] = [
    ("data-stream.binance.vision", "https://data-api.binance.vision/api/v3/depth"),
    ("stream.binance.com", "https://api.binance.com/api/v3/depth"),
    ("stream.binance.us", "https://api.binance.us/api/v3/depth"),
    ("fstream.binance.com", "https://fapi.binance.com/fapi/v1/depth"),
    ("dstream.binance.com", "https://dapi.binance.com/dapi/v1/depth"),
];

impl BinanceConfig {
    /// Checks the settings of a feed with books, and returns the address of its snapshots.
    ///
    /// # Errors
    /// What the books need.
    pub fn snapshot_url(&self, options: &BookOptions) -> Result<Url, &'static str> {
        if names_streams(&self.url) && with_depth(&self.url, &self.symbols).is_empty() {
            return Err("needs a stream such as btcusdt@depth@100ms, because url names its streams");
        }
        let stream = Url::parse(&self.url).ok();
        let known = SNAPSHOT_URLS.iter().find(|(host, _)| stream.as_ref().and_then(Url::host_str) == Some(host));
        let url = options.snapshot_url.as_deref().or(known.map(|(_, url)| *url));
        let url = url.and_then(|url| Url::parse(url).ok()).filter(|url| matches!(url.scheme(), "http" | "https"));
        url.ok_or("needs an HTTP address in snapshot_url, such as \"https://api.binance.com/api/v3/depth\"")
    }
}

/// Whether a URL already has the streams, in its query or as the path of a raw stream.
fn names_streams(url: &str) -> bool {
    let path = url.split('?').next().unwrap_or_default();
    url.contains("streams=")
        || ["@bookTicker", "!bookTicker", "@aggTrade", "@trade", "@depth"].iter().any(|stream| path.contains(stream))
}

/// The domains of the venue and of its test networks.
const DOMAINS: [&str; 4] = ["binance.com", "binance.us", "binance.vision", "binancefuture.com"];

fn is_of_venue(host: &str) -> bool {
    let name = host.split(':').next().unwrap_or_default().to_ascii_lowercase();
    DOMAINS.iter().any(|domain| name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
}

/// Completes the address of a market to the one of its combined streams. Only addresses that the venue documents are changed. A relay has
/// paths of its own.
fn stream_address(url: &str) -> String {
    let (address, query) = url.split_once('?').map_or((url, None), |(address, query)| (address, Some(query)));
    let address = address.trim_end_matches('/');
    let Some(host_start) = address.find("://").map(|colon| colon + 3) else { return ascii(url) };
    let host_end = address[host_start..].find('/').map_or(address.len(), |length| host_start + length);
    let (market, path) = address.split_at(host_end);
    let host = &address[host_start..host_end];
    if !is_of_venue(host) {
        // Only a request needs a path.
        let (relay, rest) = url.split_at(host_end);
        let slash = if rest.starts_with('/') { "" } else { "/" };
        return ascii(&format!("{relay}{slash}{rest}"));
    }
    // Since April 2026, USDⓈ-M futures have the best bid and ask only below `/public`.
    let is_usdm = host.split(':').next() == Some("fstream.binance.com");
    let path = match path {
        "" | "/ws" | "/stream" if is_usdm => "/public/stream",
        "" | "/ws" => "/stream",
        "/public" | "/public/ws" => "/public/stream",
        other => other,
    };
    let query = query.map_or_else(String::new, |query| format!("?{query}"));
    ascii(&format!("{market}{path}{query}"))
}

/// The streams of these kinds for all instruments, in as many lists as connections are needed. The streams of an instrument stay together.
fn stream_lists(symbols: &BTreeMap<String, Symbol>, kinds: &[&str]) -> Vec<String> {
    let mut lists: Vec<String> = Vec::new();
    let mut count = STREAMS_MAX;
    for instrument in symbols.keys() {
        let streams: Vec<_> = kinds.iter().map(|kind| format!("{}@{kind}", instrument.to_lowercase())).collect();
        let streams = ascii(&streams.join("/"));
        match lists.last_mut() {
            Some(list) if count + kinds.len() <= STREAMS_MAX && list.len() + streams.len() < LIST_MAX => {
                list.push('/');
                list.push_str(&streams);
                count += kinds.len();
            }
            _ => {
                lists.push(streams);
                count = kinds.len();
            }
        }
    }
    lists
}

/// Encodes the characters that a URL cannot have. Some instruments have Chinese names.
fn ascii(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_graphic() {
            encoded.push(char::from(byte));
        } else {
            write!(encoded, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(base: &str, names: &[&str]) -> Vec<String> {
        let symbols = names.iter().map(|name| ((*name).to_owned(), Symbol::new("A").unwrap())).collect();
        connection_urls(&BinanceConfig { symbols, ..BinanceConfig::of(base, []) }, false).unwrap()
    }

    #[test]
    fn books_of_futures_use_the_public_connection_and_their_own_snapshots() {
        let config = BinanceConfig::of("wss://fstream.binance.com", ["BTCUSDT".parse().unwrap()]);
        let urls = connection_urls(&config, true).unwrap();
        assert!(urls[0].ends_with("/public/stream?streams=btcusdt@bookTicker/btcusdt@depth@100ms"));
        assert_eq!(with_depth(&urls[0], &config.symbols), config.symbols);
        assert!(with_depth(&urls[1], &config.symbols).is_empty());
        assert_eq!(config.snapshot_url(&BookOptions::default()).unwrap().path(), "/fapi/v1/depth");
    }

    #[test]
    fn books_need_deltas_and_the_snapshots_of_the_same_market() {
        for url in ["ws://127.0.0.1:1", "wss://stream.binance.com/ws/btcusdt@depth20"] {
            let config = BinanceConfig::of(url, ["BTCUSDT".parse().unwrap()]);
            assert!(config.snapshot_url(&BookOptions::default()).is_err(), "{url}");
        }
    }

    #[test]
    fn url_gets_all_streams_unless_it_has_streams() {
        let all = "streams=btcusdt@bookTicker/btcusdt@aggTrade/ethusdt@bookTicker/ethusdt@aggTrade";
        for (base, expected) in [
            ("wss://x/stream", format!("wss://x/stream?{all}").as_str()),
            ("wss://x/stream?key=1", &format!("wss://x/stream?key=1&{all}")),
            ("wss://x/public/stream", &format!("wss://x/public/stream?{all}")),
            ("wss://x/ws/a@aggTrade", "wss://x/ws/a@aggTrade"),
            ("wss://x/stream?streams=a@bookTicker", "wss://x/stream?streams=a@bookTicker"),
            ("wss://x/stream?streams=!bookTicker", "wss://x/stream?streams=!bookTicker"),
            ("wss://x/ws/a@bookTicker", "wss://x/ws/a@bookTicker"),
        ] {
            assert_eq!(urls(base, &["BTCUSDT", "ETHUSDT"]), [expected], "{base}");
        }
        assert_eq!(BinanceConfig::default().symbols.len(), BinanceConfig::SYMBOLS.len());
    }

    #[test]
    fn usdm_futures_have_their_trades_on_another_connection() {
        assert_eq!(
            urls("wss://fstream.binance.com", &["BTCUSDT"]),
            [
                "wss://fstream.binance.com/public/stream?streams=btcusdt@bookTicker",
                "wss://fstream.binance.com/market/stream?streams=btcusdt@aggTrade"
            ]
        );
    }

    #[test]
    fn address_of_a_market_is_completed() {
        for (base, expected) in [
            ("wss://stream.binance.com:9443", "wss://stream.binance.com:9443/stream"),
            ("wss://stream.binance.com:9443/ws", "wss://stream.binance.com:9443/stream"),
            ("wss://stream.binance.com/stream/", "wss://stream.binance.com/stream"),
            ("wss://fstream.binance.com/stream", "wss://fstream.binance.com/public/stream"),
            ("wss://fstream.binance.com", "wss://fstream.binance.com/public/stream"),
            ("wss://fstream.binance.com/public", "wss://fstream.binance.com/public/stream"),
            ("wss://dstream.binance.com/stream", "wss://dstream.binance.com/stream"),
            ("wss://stream.binancefuture.com/ws", "wss://stream.binancefuture.com/stream"),
        ] {
            assert_eq!(stream_address(base), expected, "{base}");
        }
    }

    #[test]
    fn address_of_a_relay_stays_as_it_is() {
        for (base, expected) in [
            ("ws://relay:9000/ws", "ws://relay:9000/ws"),
            ("ws://relay:9000/ws?streams=a@bookTicker", "ws://relay:9000/ws?streams=a@bookTicker"),
            ("ws://relay:9000/public/", "ws://relay:9000/public/"),
            ("ws://127.0.0.1:9/proxy/binance?a=b", "ws://127.0.0.1:9/proxy/binance?a=b"),
            ("wss://notbinance.com/ws", "wss://notbinance.com/ws"),
            ("ws://relay:9000", "ws://relay:9000/"),
            ("ws://relay:9000/?a=b", "ws://relay:9000/?a=b"),
            ("ws://relay:9000?a=b", "ws://relay:9000/?a=b"),
        ] {
            assert_eq!(stream_address(base), expected, "{base}");
        }
    }

    #[test]
    fn long_lists_are_divided_over_connections() {
        let names: Vec<String> = (0..450).map(|number| format!("COIN{number}USDT")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let urls = urls("wss://x/stream", &names);
        let counts: Vec<_> = urls.iter().map(|url| url.matches('@').count()).collect();
        assert_eq!(counts.iter().sum::<usize>(), 900);
        assert!(counts.iter().all(|count| *count <= STREAMS_MAX) && urls.len() < 7, "{counts:?}");
        assert!(urls.iter().all(|url| url.len() < 4_100));
    }

    #[test]
    fn instrument_names_outside_ascii_are_encoded() {
        assert_eq!(
            urls("wss://x/stream", &["币A"]),
            ["wss://x/stream?streams=%E5%B8%81a@bookTicker/%E5%B8%81a@aggTrade"]
        );
    }
}
