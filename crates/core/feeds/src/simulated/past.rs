//! The year before a simulated market begins, as bars. They give the first chart a past, and none of their prices becomes a quote.

use std::time::Duration;

use tickwire_quotes::{AcceptedPeriod, Amount, Bar, Decimal, Interval, Symbol, TradeBar};

use super::{Class, DAY_S, Instrument, normal, trades::TRADES_PER_QUOTE, whole};

/// How far the bars of each length reach back. The short ones are about as many as the memory keeps.
const REACH: [(Interval, Duration); 3] = [
    (Interval::Minute, Duration::from_hours(48)),
    (Interval::FiveSeconds, Duration::from_mins(30)),
    (Interval::Second, Duration::from_mins(5)),
];

/// The number of daily bars before the shorter ones.
const DAYS: i64 = 365;

/// The past of a simulated market. The same seed and the same end produce the same bars.
#[derive(Debug, Clone)]
pub struct SimulatedPast {
    seed: u64,
    until: i64,
    /// The instruments at the end of the past.
    instruments: Vec<Instrument>,
}

/// The movement of a price in one interval.
struct Movement {
    interval: Interval,
    start: i64,
    open: f64,
    high: f64,
    low: f64,
    close: f64,
    quotes: u64,
}

impl SimulatedPast {
    /// The most symbols of a market that get a past. Each needs up to 100 KB of memory for each series, and a market can have 100,000.
    pub const SYMBOLS_MAX: usize = 1_000;

    pub(super) fn new(seed: u64, instruments: &[Instrument], now_us: i64) -> Self {
        let instruments = instruments.iter().take(Self::SYMBOLS_MAX).cloned().collect();
        Self { seed, until: start_of(Interval::Second, now_us), instruments }
    }

    /// When the past ends, in microseconds since the Unix epoch. No quote of the market is earlier.
    #[must_use]
    pub fn until(&self) -> i64 {
        self.until
    }

    /// The symbols that have a past.
    pub fn symbols(&self) -> impl Iterator<Item = &Symbol> {
        self.instruments.iter().map(|instrument| &instrument.symbol)
    }

    /// The bars of a symbol with their lengths, oldest first. They do not overlap, and they end at the price with which the quotes begin.
    #[must_use]
    pub fn bars(&self, symbol: &Symbol) -> Vec<(Interval, Bar)> {
        let Some(index) = self.symbols().position(|known| known == symbol) else { return Vec::new() };
        let scale = self.instruments[index].listing.scale;
        let (movements, factor) = self.movements(index);
        movements.iter().filter_map(|movement| Some((movement.interval, movement.bar(factor, scale)?))).collect()
    }

    /// The symbols that also have a past of trades.
    pub fn traded_symbols(&self) -> impl Iterator<Item = &Symbol> {
        self.instruments
            .iter()
            .filter(|instrument| instrument.listing.has_trades())
            .map(|instrument| &instrument.symbol)
    }

    /// As [`bars`](Self::bars), for the trades of one of the [`traded_symbols`](Self::traded_symbols). They follow the same prices.
    #[must_use]
    pub fn trade_bars(&self, symbol: &Symbol) -> Vec<(Interval, TradeBar)> {
        let is_traded = |instrument: &Instrument| instrument.symbol == *symbol && instrument.listing.has_trades();
        let Some(index) = self.instruments.iter().position(is_traded) else { return Vec::new() };
        let listing = &self.instruments[index].listing;
        let mut rng = self.rng(Class::COUNT + Self::SYMBOLS_MAX + index);
        let (movements, factor) = self.movements(index);
        let trade_bar = |movement: Movement| {
            let quotes = f64::from(u32::try_from(movement.quotes).unwrap_or(u32::MAX));
            let trades = (quotes * TRADES_PER_QUOTE + rng.f64()).floor();
            let bar = Movement { quotes: u64::try_from(whole(trades)).ok()?, ..movement }.bar(factor, listing.scale)?;
            let volume = listing.traded_size(trades, &mut rng)?;

            let mut traded = TradeBar::new(bar, volume.into(), Amount::product(bar.close, volume));
            // After a restart, new trades are added to a saved bar only if its trades are known to be earlier.
            traded.totals.accepted =
                AcceptedPeriod { first: bar.start, last: bar.start + movement.interval.micros() - 1 };
            Some((movement.interval, traded))
        };
        movements.into_iter().filter_map(trade_bar).collect()
    }

    /// The movements of an instrument, and the factor with which they end at its present price.
    fn movements(&self, index: usize) -> (Vec<Movement>, f64) {
        let present = &self.instruments[index];
        let recent = self.walk(present.clone(), index);
        let mut movements = recent.first().map(|first| self.days_before(first, index)).unwrap_or_default();
        movements.extend(recent);
        let factor = movements.last().map_or(1.0, |last| present.mid / last.close);
        (movements, factor)
    }

    /// The whole days before a movement, oldest first. The model is made for short steps, so this is a plain random walk back in time.
    fn days_before(&self, first: &Movement, index: usize) -> Vec<Movement> {
        let instrument = &self.instruments[index];
        let volatility = instrument.listing.daily_volatility;
        let quotes = u64::try_from(whole(instrument.rate() * DAY_S)).unwrap_or(u64::MAX);
        let interval = Interval::Day;
        let mut rng = self.rng(Class::COUNT + 2 * Self::SYMBOLS_MAX + index);
        let mut close = first.open;
        let mut days = Vec::new();
        for age in 1..=DAYS {
            let start = start_of(interval, first.start) - age * interval.micros();
            let open = close * (volatility * normal(&mut rng)).exp();
            let high = open.midpoint(close) + excursion(close - open, open * volatility, &mut rng);
            let low = open.midpoint(close) - excursion(close - open, open * volatility, &mut rng);
            days.push(Movement { interval, start, open, high, low, close, quotes });
            close = open;
        }
        days.reverse();
        days
    }

    /// Runs the model with one step for each bar.
    fn walk(&self, mut instrument: Instrument, index: usize) -> Vec<Movement> {
        // All symbols of a class draw the same common factor.
        let mut class_rng = self.rng(instrument.listing.class as usize);
        let mut rng = self.rng(Class::COUNT + index);
        let mut common = 0.0;
        let mut movements = Vec::new();
        for (interval, start) in self.intervals() {
            let length = Duration::from_micros(interval.micros().unsigned_abs());
            let days = length.as_secs_f64() / DAY_S;
            common += normal(&mut class_rng) * days.sqrt();
            let open = instrument.mid;
            instrument.step(instrument.quoted_at + length, common, &mut rng);
            let close = instrument.mid;
            let deviation = open * instrument.listing.daily_volatility * instrument.volatility * days.sqrt();
            let high = open.midpoint(close) + excursion(close - open, deviation, &mut rng);
            let low = open.midpoint(close) - excursion(close - open, deviation, &mut rng);
            let quotes = whole((instrument.rate() * length.as_secs_f64() + rng.f64()).floor());
            let quotes = u64::try_from(quotes).unwrap_or(u64::MAX);
            movements.push(Movement { interval, start, open, high, low, close, quotes });
        }
        movements
    }

    /// The length and the start of each bar. Shorter bars take over at the start of a minute.
    fn intervals(&self) -> impl Iterator<Item = (Interval, i64)> {
        let micros = |reach: Duration| i64::try_from(reach.as_micros()).expect("two days fit into 63 bits");
        let starts = REACH.map(|(_, reach)| start_of(Interval::Minute, self.until - micros(reach)));
        let ends = [starts[1], starts[2], self.until];
        (0..REACH.len()).flat_map(move |part| {
            let (interval, _) = REACH[part];
            let times = std::iter::successors(Some(starts[part]), move |start| Some(start + interval.micros()));
            times.take_while(move |start| *start < ends[part]).map(move |start| (interval, start))
        })
    }

    /// Independent random numbers for each class and each symbol.
    fn rng(&self, stream: usize) -> fastrand::Rng {
        let seed = fastrand::Rng::with_seed(stream as u64).u64(..);
        fastrand::Rng::with_seed(self.seed ^ seed)
    }
}

impl Movement {
    /// The bar with all prices multiplied by a factor. `None` if the interval has no quote.
    fn bar(&self, factor: f64, scale: u8) -> Option<Bar> {
        let unit = 10f64.powi(i32::from(scale));
        let price = |price: f64| Decimal::from_parts(whole((price * factor * unit).max(1.0)), scale);
        // It takes two quotes for an open that is not the close, and more for a high or low beyond both.
        let close = price(self.close)?;
        let open = if self.quotes > 1 { price(self.open)? } else { close };
        let high = if self.quotes > 3 { price(self.high)? } else { open.max(close) };
        let low = if self.quotes > 3 { price(self.low)? } else { open.min(close) };
        let bar = Bar { start: self.start, open, high, low, close, count: self.quotes, revision: 0, gap: false };
        (self.quotes > 0).then_some(bar)
    }
}

/// How far a random walk with this change and standard deviation goes beyond the middle of its ends: the maximum of a Brownian bridge.
fn excursion(change: f64, deviation: f64, rng: &mut fastrand::Rng) -> f64 {
    (change * change - 2.0 * deviation * deviation * (1.0 - rng.f64()).ln()).sqrt() / 2.0
}

fn start_of(interval: Interval, time: i64) -> i64 {
    time - time.rem_euclid(interval.micros())
}

#[cfg(test)]
mod tests {
    use super::{
        super::{SimulatedConfig, Simulation},
        *,
    };

    const NOW: i64 = 1_790_000_012_345_678;

    fn past(config: SimulatedConfig) -> SimulatedPast {
        SimulatedPast::new(config.seed, &Simulation::new(config).instruments, NOW)
    }

    #[test]
    fn past_covers_two_days_and_ends_at_the_first_price() {
        let past = past(SimulatedConfig { count: 1, ..SimulatedConfig::default() });
        let mut bars = past.bars(&Symbol::new("EURUSD").unwrap());
        bars.retain(|(interval, _)| *interval != Interval::Day);
        assert_eq!(bars[0].1.start, start_of(Interval::Minute, NOW - 2 * Interval::Day.micros()));
        for pair in bars.windows(2) {
            let (interval, bar) = pair[0];
            let (_, next) = pair[1];
            assert_eq!((next.start, next.open), (bar.start + interval.micros(), bar.close));
            assert!(bar.low <= bar.open.min(bar.close) && bar.open.max(bar.close) <= bar.high, "{bar:?}");
            assert!((1.0..1.2).contains(&bar.close.to_f64()), "{bar:?}");
        }
        let (interval, last) = bars[bars.len() - 1];
        assert_eq!((last.start + interval.micros(), last.close.to_string()), (past.until(), "1.08254".to_owned()));
    }

    #[test]
    fn year_of_days_leads_up_to_the_first_minute() {
        let bars = past(SimulatedConfig::default()).bars(&Symbol::new("EURUSD").unwrap());
        for pair in bars[..=365].windows(2) {
            let (interval, day) = pair[0];
            let (_, next) = pair[1];
            assert_eq!(interval, Interval::Day);
            assert_eq!((start_of(interval, next.start), next.open), (day.start + interval.micros(), day.close));
            assert!(day.low <= day.open.min(day.close) && day.open.max(day.close) <= day.high, "{day:?}");
        }
    }

    #[test]
    fn past_has_trades_of_shares_and_none_of_currencies() {
        let past = past(SimulatedConfig::default());
        assert!(past.trade_bars(&Symbol::new("EURUSD").unwrap()).is_empty());
        let bars = past.trade_bars(&Symbol::new("AAPL").unwrap());
        assert!(bars.len() > 2_880, "{} bars", bars.len());
        for (_, TradeBar { bar, totals }) in bars {
            assert!(totals.vwap().is_some_and(|vwap| (bar.low..=bar.high).contains(&vwap)), "{bar:?} {totals:?}");
        }
    }

    #[test]
    fn large_market_has_a_past_for_its_first_symbols_and_no_bars_without_quotes() {
        let past = past(SimulatedConfig { count: 20_000, ..SimulatedConfig::default() });
        assert_eq!(past.symbols().count(), SimulatedPast::SYMBOLS_MAX);
        let mut bars = past.bars(&Symbol::new("XOM").unwrap());
        bars.retain(|(interval, _)| *interval != Interval::Day);
        assert!((100..2_000).contains(&bars.len()), "{} bars", bars.len());
        assert!(bars.iter().all(|(_, bar)| bar.count > 1 || (bar.count == 1 && bar.high == bar.low)));
    }
}
