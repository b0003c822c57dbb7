//! A simulated market with about forty symbols. With it, users can try the server without any data.
//!
//! The model is a random walk with the properties that make quotes look realistic:
//!
//! - Volatility comes in clusters: it reverts to its mean and has rare shocks.
//! - Symbols of one class move together through a common factor.
//! - Spreads widen with volatility and return to their usual width.
//! - Active symbols quote more often.
//! - All symbols but currencies have trades.
//! - On request, each symbol has an order book that begins with its bid and ask.
//! - A weak force keeps prices near their start for months.
//!
//! Every quote has the source [`Source::Simulated`], so that clients can tell it from real data. The same seed produces the same quotes.
//!
//! A market continues from the prices that its sink still has, and offers it a [`SimulatedPast`] for the bars.

mod books;
mod past;
mod trades;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::time::Duration;

use futures_util::FutureExt as _;
use tickwire_faults::{Unit, point};
use tickwire_quotes::{Decimal, Quote, QuoteFields, Source, Symbol};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::past::SimulatedPast;
use super::books::Numbering;
use super::delivery::{Delivery, RetryLimit};
use super::pace::{Pacer, Speed};
use super::played_books::PlayedBooks;
use super::{QuoteSink, SinkError, Tick, unix_us};

/// The settings of the simulated market.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SimulatedConfig {
    /// The same seed produces the same quotes at the same offsets.
    pub seed: u64,
    /// The average number of quotes per second for all symbols together.
    pub rate: f64,
    /// The number of symbols. The first [`SimulatedConfig::NAMED`] have names of known instruments. The others are `SIM41`, `SIM42` and so
    /// on.
    pub count: usize,
}

impl SimulatedConfig {
    /// The number of symbols with the names and typical prices of known instruments.
    pub const NAMED: usize = LISTINGS.len();
}

impl Default for SimulatedConfig {
    fn default() -> Self {
        Self { seed: 1, rate: 200.0, count: Self::NAMED }
    }
}

/// Symbols of one class move together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Fx,
    Crypto,
    Metal,
    Index,
    Stock,
}

impl Class {
    const COUNT: usize = 5;
}

/// The start values of an instrument.
#[derive(Debug, Clone, Copy)]
struct Listing {
    symbol: &'static str,
    class: Class,
    price: f64,
    /// Digits after the point.
    scale: u8,
    /// The usual spread in units of the last digit.
    spread: f64,
    /// The standard deviation of a daily return.
    daily_volatility: f64,
    /// How often it quotes, relative to the others.
    rate: f64,
    /// The usual size at the best price, and its digits after the point.
    size: (f64, u8),
}

const fn listing(symbol: &'static str, class: Class, price: (f64, u8), spread: f64, rate: f64) -> Listing {
    let (daily_volatility, size) = match class {
        Class::Fx => (0.005, (2e6, 0)),
        Class::Crypto => (0.03, (1.5, 4)),
        Class::Metal => (0.01, (300.0, 0)),
        Class::Index => (0.01, (40.0, 1)),
        Class::Stock => (0.018, (400.0, 0)),
    };
    Listing { symbol, class, price: price.0, scale: price.1, spread, daily_volatility, rate, size }
}

const LISTINGS: [Listing; 40] = [
    listing("EURUSD", Class::Fx, (1.08254, 5), 6.0, 8.0),
    listing("GBPUSD", Class::Fx, (1.26417, 5), 9.0, 6.0),
    listing("USDJPY", Class::Fx, (151.382, 3), 8.0, 7.0),
    listing("USDCHF", Class::Fx, (0.88215, 5), 10.0, 4.0),
    listing("AUDUSD", Class::Fx, (0.65824, 5), 8.0, 5.0),
    listing("NZDUSD", Class::Fx, (0.60512, 5), 11.0, 3.0),
    listing("USDCAD", Class::Fx, (1.35761, 5), 10.0, 4.0),
    listing("EURGBP", Class::Fx, (0.85631, 5), 9.0, 4.0),
    listing("EURJPY", Class::Fx, (163.874, 3), 12.0, 5.0),
    listing("GBPJPY", Class::Fx, (191.372, 3), 18.0, 5.0),
    listing("EURCHF", Class::Fx, (0.95492, 5), 12.0, 3.0),
    listing("USDSEK", Class::Fx, (10.48211, 5), 220.0, 2.0),
    listing("USDMXN", Class::Fx, (16.78342, 5), 380.0, 2.0),
    listing("BTCUSDT", Class::Crypto, (64_218.40, 2), 12.0, 20.0),
    listing("ETHUSDT", Class::Crypto, (3_142.75, 2), 4.0, 15.0),
    listing("SOLUSDT", Class::Crypto, (148.62, 2), 2.0, 9.0),
    listing("BNBUSDT", Class::Crypto, (571.30, 2), 8.0, 5.0),
    listing("XRPUSDT", Class::Crypto, (0.5218, 4), 1.0, 6.0),
    listing("ADAUSDT", Class::Crypto, (0.4517, 4), 1.0, 4.0),
    listing("DOGEUSDT", Class::Crypto, (0.12874, 5), 3.0, 6.0),
    listing("LTCUSDT", Class::Crypto, (83.17, 2), 2.0, 3.0),
    listing("LINKUSDT", Class::Crypto, (14.283, 3), 4.0, 3.0),
    listing("XAUUSD", Class::Metal, (2_338.45, 2), 28.0, 8.0),
    listing("XAGUSD", Class::Metal, (27.412, 3), 18.0, 5.0),
    listing("XPTUSD", Class::Metal, (968.40, 2), 160.0, 1.0),
    listing("US500", Class::Index, (5_214.6, 1), 4.0, 8.0),
    listing("NAS100", Class::Index, (18_142.3, 1), 12.0, 9.0),
    listing("US30", Class::Index, (39_512.0, 1), 22.0, 6.0),
    listing("GER40", Class::Index, (18_492.7, 1), 12.0, 6.0),
    listing("UK100", Class::Index, (8_147.2, 1), 11.0, 4.0),
    listing("JP225", Class::Index, (38_920.0, 1), 80.0, 3.0),
    listing("AAPL", Class::Stock, (184.32, 2), 1.0, 6.0),
    listing("MSFT", Class::Stock, (412.18, 2), 3.0, 5.0),
    listing("NVDA", Class::Stock, (903.56, 2), 9.0, 9.0),
    listing("AMZN", Class::Stock, (182.47, 2), 2.0, 5.0),
    listing("GOOGL", Class::Stock, (168.93, 2), 2.0, 4.0),
    listing("META", Class::Stock, (471.05, 2), 6.0, 4.0),
    listing("TSLA", Class::Stock, (176.84, 2), 2.0, 8.0),
    listing("JPM", Class::Stock, (196.21, 2), 2.0, 2.0),
    listing("XOM", Class::Stock, (117.64, 2), 1.0, 2.0),
];

/// The relaxation times of the model in seconds.
const VOLATILITY_RETURNS_S: f64 = 180.0;
const SPREAD_RETURNS_S: f64 = 5.0;
const PRICE_RETURNS_S: f64 = 5.0 * 86_400.0;
/// The average time between two shocks of a symbol, and the factor by which a shock raises its volatility.
const SHOCK_EVERY_S: f64 = 1_800.0;
const SHOCK: f64 = 3.0;
/// The share of a symbol's variance that comes from its class.
const COMMON_SHARE: f64 = 0.5;
/// Shocks make symbols quote more often. This is the average factor, which the configured rate must be divided by.
const ACTIVITY_MEAN: f64 = 1.2;
const DAY_S: f64 = 86_400.0;
/// A price stays within this factor of its listed price.
const PRICE_RANGE: f64 = 10.0;

/// The current state of a symbol.
#[derive(Debug, Clone)]
struct Instrument {
    symbol: Symbol,
    listing: Listing,
    /// The current mid price.
    mid: f64,
    /// Volatility as a multiple of the usual one.
    volatility: f64,
    /// Spread as a multiple of the usual one.
    spread: f64,
    quoted_at: Duration,
    /// The common factor of its class at its last quote.
    common_seen: f64,
}

/// The generator of quotes. It is pure and endless, and the same seed produces the same quotes.
pub struct Simulation {
    rng: fastrand::Rng,
    instruments: Vec<Instrument>,
    order: BinaryHeap<Reverse<(Duration, usize)>>,
    /// For each class, its common factor in standard deviations of a day, and when it last changed.
    common: [(f64, Duration); Class::COUNT],
}

impl std::fmt::Debug for Simulation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Simulation").field("instruments", &self.instruments.len()).finish_non_exhaustive()
    }
}

impl Simulation {
    /// Creates the market before its first quote.
    #[must_use]
    pub fn new(config: SimulatedConfig) -> Self {
        let mut rng = fastrand::Rng::with_seed(config.seed);
        let mut instruments: Vec<_> = (0..config.count).map(|index| Instrument::new(index, &mut rng)).collect();
        let weights: f64 = instruments.iter().map(|instrument| instrument.listing.rate).sum();
        for instrument in &mut instruments {
            instrument.listing.rate *= config.rate / (weights * ACTIVITY_MEAN);
        }
        // Every symbol quotes within the first second, so that clients see all of them at once.
        let order = (0..instruments.len()).map(|index| Reverse((Duration::from_secs_f64(rng.f64()), index))).collect();
        Self { rng, instruments, order, common: [(0.0, Duration::ZERO); Class::COUNT] }
    }

    /// The symbols of the market.
    pub fn symbols(&self) -> impl Iterator<Item = &Symbol> {
        self.instruments.iter().map(|instrument| &instrument.symbol)
    }

    /// Continues from these mid prices. A price far from the listed one belongs to another instrument of the same name, and is ignored.
    fn continue_from(&mut self, prices: &HashMap<Symbol, Decimal>) {
        for instrument in &mut self.instruments {
            let listed = instrument.listing.price;
            let is_near = |price: &f64| (listed / PRICE_RANGE..=listed * PRICE_RANGE).contains(price);
            if let Some(price) = prices.get(&instrument.symbol).map(|price| price.to_f64()).filter(is_near) {
                instrument.mid = price;
            }
        }
    }

    /// The next quote. `None` only if the market has no symbols.
    pub fn next_tick(&mut self) -> Option<Tick> {
        self.next_quote().map(|(_, tick)| tick)
    }

    /// The next quote, and the index of its instrument.
    fn next_quote(&mut self) -> Option<(usize, Tick)> {
        let Reverse((at, index)) = self.order.pop()?;
        let instrument = &mut self.instruments[index];
        let (common, moved_at) = &mut self.common[instrument.listing.class as usize];
        *common += normal(&mut self.rng) * (seconds_between(*moved_at, at) / DAY_S).sqrt();
        *moved_at = at;
        instrument.step(at, *common, &mut self.rng);
        let quote = instrument.quote(&mut self.rng);
        // The times between quotes have an exponential distribution.
        let wait = -(1.0 - self.rng.f64()).ln() / instrument.rate();
        self.order.push(Reverse((at + Duration::from_secs_f64(wait.clamp(1e-6, 3600.0)), index)));
        Some((index, Tick { at, event: at, quote }))
    }
}

impl Instrument {
    fn new(index: usize, rng: &mut fastrand::Rng) -> Self {
        let mut listing = LISTINGS[index % LISTINGS.len()];
        let mut name = listing.symbol.to_owned();
        if index >= LISTINGS.len() {
            name = format!("SIM{}", index + 1);
            listing.price *= 0.5 + rng.f64();
        }
        Self {
            symbol: Symbol::new(&name).expect("a short name of letters and digits is a valid symbol"),
            listing,
            mid: listing.price,
            volatility: 1.0,
            spread: 1.0,
            quoted_at: Duration::ZERO,
            common_seen: 0.0,
        }
    }

    /// The quotes per second. They come more often if volatility is high.
    fn rate(&self) -> f64 {
        self.listing.rate * self.volatility.clamp(0.4, 4.0)
    }

    /// Advances price, volatility and spread to this time.
    fn step(&mut self, at: Duration, common: f64, rng: &mut fastrand::Rng) {
        let seconds = seconds_between(self.quoted_at, at);
        self.quoted_at = at;
        if rng.f64() < seconds / SHOCK_EVERY_S {
            self.volatility *= SHOCK;
        }
        let wobble = 0.25 * normal(rng) * (seconds / VOLATILITY_RETURNS_S).sqrt();
        self.volatility +=
            (1.0 - self.volatility) * reversion(seconds, VOLATILITY_RETURNS_S) + self.volatility * wobble;
        self.volatility = self.volatility.clamp(0.3, 8.0);

        let own = normal(rng) * (seconds / DAY_S).sqrt();
        let moved = COMMON_SHARE.sqrt() * (common - self.common_seen) + (1.0 - COMMON_SHARE).sqrt() * own;
        self.common_seen = common;
        let pull = (self.listing.price / self.mid - 1.0) * reversion(seconds, PRICE_RETURNS_S);
        self.mid *= 1.0 + self.listing.daily_volatility * self.volatility * moved + pull;
        // Prices never get near these limits. They guarantee a positive price for every seed.
        self.mid = self.mid.clamp(self.listing.price / PRICE_RANGE, self.listing.price * PRICE_RANGE);

        let usual = 0.5 + 0.5 * self.volatility;
        self.spread += (usual - self.spread) * reversion(seconds, SPREAD_RETURNS_S) + 0.15 * normal(rng);
        self.spread = self.spread.clamp(0.4, 10.0);
    }

    fn quote(&self, rng: &mut fastrand::Rng) -> Quote {
        let &Listing { scale, spread, size: (size, size_scale), .. } = &self.listing;
        let unit = 10f64.powi(i32::from(scale));
        let units = whole((spread * self.spread).max(1.0));
        let bid = whole((self.mid * unit - spread * self.spread / 2.0).max(1.0));
        // Sizes vary by an order of magnitude around the usual one, and are never zero.
        let mut size =
            || whole((size * 10f64.powi(i32::from(size_scale)) * (0.3 + 2.2 * rng.f64() * rng.f64())).max(1.0));
        Quote::new(QuoteFields {
            bid: Decimal::from_parts(bid, scale),
            ask: Decimal::from_parts(bid + units, scale),
            bid_size: Decimal::from_parts(size(), size_scale),
            ask_size: Decimal::from_parts(size(), size_scale),
            source: Some(Source::Simulated),
            ..QuoteFields::new(self.symbol.clone())
        })
        .expect("prices are at least one unit, and each size has a price")
    }
}

/// The fraction by which a mean-reverting value returns to its mean in this time.
fn reversion(seconds: f64, relaxation_s: f64) -> f64 {
    (seconds / relaxation_s).min(1.0)
}

/// An approximately normal random number, the sum of twelve uniform ones (Irwin–Hall). Methods with logarithms can differ between machines
/// in the last bit, and this one cannot.
fn normal(rng: &mut fastrand::Rng) -> f64 {
    (0..12).map(|_| rng.f64()).sum::<f64>() - 6.0
}

fn seconds_between(from: Duration, to: Duration) -> f64 {
    to.saturating_sub(from).as_secs_f64()
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "positive and far below 2^53, see the callers"
)]
fn whole(value: f64) -> u128 {
    value.round() as u128
}

/// Quotes are collected for this long and offered together. Users cannot see the difference, and the market gets fewer calls.
const OFFER_INTERVAL: Duration = Duration::from_millis(10);

/// Plays the simulated market until cancelled.
pub(super) async fn run<S: QuoteSink>(
    config: &SimulatedConfig,
    name: &str,
    sink: &S,
    cancel: &CancellationToken,
) -> Result<(), SinkError> {
    let delivery = Delivery::new(name, sink, RetryLimit::Unlimited);
    let mut books = PlayedBooks::new(name, sink, Numbering::Own);
    let played = cancel.run_until_cancelled(async {
        let mut market = Simulation::new(*config);
        let prices = sink.last_prices(market.symbols().cloned().collect()).await;
        market.continue_from(&prices.into_iter().collect());
        if config.count > SimulatedPast::SYMBOLS_MAX {
            let symbols = SimulatedPast::SYMBOLS_MAX;
            tracing::info!(feed = name, symbols, "only the first symbols of a simulated market get bars of the past");
        }
        let past = SimulatedPast::new(config.seed, &market.instruments, unix_us());
        let filled = sink.fill_past(past).map(Ok);
        let extras = Extras::new(config.seed, sink.books().is_some());
        tokio::try_join!(play(market, extras, name, &delivery, &mut books), filled).map(drop)
    });
    let result = played.await.unwrap_or(Ok(()));
    books.close(&delivery).await;
    result
}

/// Generates the records that come with a quote. Trades and books have their own random numbers, so that they do not change the quotes of a seed.
struct Extras {
    trade_rng: fastrand::Rng,
    book_rng: Option<fastrand::Rng>,
}

impl Extras {
    fn new(seed: u64, has_books: bool) -> Self {
        let book_rng = has_books.then(|| fastrand::Rng::with_seed(seed).fork());
        Self { trade_rng: fastrand::Rng::with_seed(!seed), book_rng }
    }

    /// Appends a quote with the change of its book, and its trade.
    fn append(&mut self, instrument: &Instrument, quote: Quote, books: &mut PlayedBooks, out: &mut Vec<Quote>) {
        if let Some(rng) = &mut self.book_rng
            && let Some(record) = instrument.listing.book_after(&quote, books.book(quote.symbol()), rng)
        {
            books.apply(&quote, record, out);
        }
        let trade = instrument.trade_after(&quote, &mut self.trade_rng);
        out.push(quote);
        out.extend(trade);
    }
}

/// Offers each quote when it is due.
async fn play<S: QuoteSink>(
    mut market: Simulation,
    mut extras: Extras,
    name: &str,
    delivery: &Delivery<'_, S>,
    books: &mut PlayedBooks,
) -> Result<(), SinkError> {
    let mut pacer = Pacer::new(Speed::RECORDED, Instant::now(), unix_us());
    let Some((mut index, mut tick)) = market.next_quote() else { return Ok(()) };
    loop {
        if let Some(due) = pacer.due(tick.at) {
            tokio::time::sleep_until(books.wake_at(due + OFFER_INTERVAL)).await;
            pacer.shift_start(due, Instant::now());
        }
        point(Unit::Feed, || name);
        let now = Instant::now();
        let mut quotes = Vec::new();
        while quotes.len() < OFFER_MAX && pacer.due(tick.at).is_none_or(|due| due <= now) {
            let quote = tick.quote.with_ts(pacer.stamp(tick.event, now));
            extras.append(&market.instruments[index], quote, books, &mut quotes);
            let Some(next) = market.next_quote() else { return Ok(()) };
            (index, tick) = next;
        }
        books.deliver(delivery, quotes).await?;
    }
}

/// The most quotes in one offer.
const OFFER_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::fixtures::TestSink;

    fn ticks(seed: u64, count: usize) -> Vec<Tick> {
        let mut market = Simulation::new(SimulatedConfig { seed, ..SimulatedConfig::default() });
        (0..count).map(|_| market.next_tick().unwrap()).collect()
    }

    #[test]
    fn seed_determines_the_quotes() {
        let shown = |seed| ticks(seed, 2000).iter().map(|tick| format!("{tick:?}")).collect::<Vec<_>>();
        assert_eq!(shown(7), shown(7));
        assert_ne!(shown(7), shown(8));
    }

    #[test]
    fn every_symbol_quotes_within_a_second_with_source_simulated() {
        let symbols: HashSet<_> = LISTINGS.iter().map(|listing| listing.symbol).collect();
        assert_eq!(symbols.len(), LISTINGS.len(), "symbols are unique");
        let mut market = Simulation::new(SimulatedConfig::default());
        let mut seen = HashSet::new();
        while let Some(tick) = market.next_tick().filter(|tick| tick.at < Duration::from_secs(1)) {
            assert_eq!(tick.quote.source(), Some(Source::Simulated));
            seen.insert(tick.quote.symbol().to_string());
        }
        assert_eq!(seen.len(), LISTINGS.len());
    }

    #[test]
    fn one_hour_of_quotes_has_plausible_prices_and_rate() {
        let mut market = Simulation::new(SimulatedConfig { seed: 3, ..SimulatedConfig::default() });
        let mut previous = Duration::ZERO;
        let mut range: HashMap<String, (Decimal, Decimal)> = HashMap::new();
        let mut count = 0_u32;
        while let Some(tick) = market.next_tick().filter(|tick| tick.at < Duration::from_secs(3600)) {
            assert!(tick.at >= previous, "time went back");
            previous = tick.at;
            count += 1;
            let sides = tick.quote.sides().unwrap();
            let (bid, ask) = (sides.bid.unwrap(), sides.ask.unwrap());
            assert!(bid < ask, "{} is crossed", tick.quote.symbol());
            let (low, high) = range.entry(tick.quote.symbol().to_string()).or_insert((bid, ask));
            *low = (*low).min(bid);
            *high = (*high).max(ask);
        }
        let rate = f64::from(count) / 3600.0;
        assert!((170.0..230.0).contains(&rate), "{rate} quotes a second instead of 200");
        for listing in &LISTINGS {
            let (low, high) = range[listing.symbol];
            let (low, high): (f64, f64) = (low.to_string().parse().unwrap(), high.to_string().parse().unwrap());
            let moved = high / low - 1.0;
            assert!(moved > 0.0001 && moved < 0.2, "{} moved by {moved} in an hour", listing.symbol);
        }
    }

    #[test]
    fn market_continues_from_saved_prices_that_are_plausible() {
        let mut market = Simulation::new(SimulatedConfig { count: 2, ..SimulatedConfig::default() });
        let saved = [("EURUSD", "1.5"), ("GBPUSD", "999999999999999999")];
        market.continue_from(&saved.map(|(name, price)| (Symbol::new(name).unwrap(), price.parse().unwrap())).into());
        for tick in std::iter::from_fn(|| market.next_tick()).take(200) {
            let expected = if tick.quote.symbol().as_str() == "EURUSD" { 1.5 } else { 1.264 };
            let bid = tick.quote.sides().unwrap().bid.unwrap().to_f64();
            assert!((bid - expected).abs() < 0.01, "{} is at {bid}", tick.quote.symbol());
        }
    }

    #[test]
    fn books_change_neither_the_quotes_nor_the_trades_of_a_seed() {
        let records = |has_books| {
            let mut market = Simulation::new(SimulatedConfig::default());
            let mut extras = Extras::new(1, has_books);
            let mut books = PlayedBooks::new("test", &TestSink::default(), Numbering::Own);
            let mut records = Vec::new();
            for ts in 0..300 {
                let (index, tick) = market.next_quote().unwrap();
                extras.append(&market.instruments[index], tick.quote.with_ts(ts), &mut books, &mut records);
            }
            records
        };
        let (books, others): (Vec<_>, Vec<_>) = records(true).into_iter().partition(|it| it.book().is_some());
        assert_eq!(books.len(), 300);
        assert_eq!(format!("{others:?}"), format!("{:?}", records(false)));
    }

    #[test]
    fn symbol_count_is_configurable() {
        let symbols = |count| -> Vec<String> {
            let market = Simulation::new(SimulatedConfig { count, ..SimulatedConfig::default() });
            market.symbols().map(ToString::to_string).collect()
        };
        assert_eq!(symbols(2), ["EURUSD", "GBPUSD"]);
        assert_eq!(symbols(500).iter().collect::<HashSet<_>>().len(), 500);
        assert_eq!(symbols(500)[499], "SIM500");
        assert!(Simulation::new(SimulatedConfig { count: 0, ..SimulatedConfig::default() }).next_tick().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn simulated_feed_keeps_its_rate_until_cancelled() {
        let (sink, cancel) = (TestSink::default(), CancellationToken::new());
        let config = SimulatedConfig::default();
        let played = run(&config, "test", &sink, &cancel);
        let stop = async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            cancel.cancel();
        };
        tokio::join!(async { played.await.unwrap() }, stop);
        let records = sink.taken();
        let pairs = records.windows(2).filter(|pair| pair[1].trade().is_some());
        let trades: Vec<_> = pairs.map(|pair| (pair[0].sides().unwrap(), &pair[1])).collect();
        let quotes = records.len() - trades.len();
        assert!((6_000..24_000).contains(&quotes), "{quotes} quotes in a minute");
        assert!((quotes / 10..quotes / 3).contains(&trades.len()), "{} trades", trades.len());
        for (sides, trade) in trades {
            let is_buy = trade.trade().unwrap().side == Some(tickwire_quotes::TradeSide::Buy);
            assert_eq!(trade.last().map(|last| last.price), if is_buy { sides.ask } else { sides.bid });
            assert!(trade.symbol().as_str() != "EURUSD" && trade.source() == Some(Source::Simulated), "{trade:?}");
        }
    }
}
