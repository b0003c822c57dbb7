//! The worker threads that build bars, their supervision, and the handle for the market and for queries.

pub(super) mod inputs;
mod leaving;
pub(super) mod probes;
#[cfg(feature = "testing")]
pub(crate) mod stepped;
pub(super) mod trades;

use std::{
    collections::hash_map::{HashMap, RandomState},
    hash::BuildHasher,
    panic::AssertUnwindSafe,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_calendar::Calendar;
use tickwire_faults::panic_message;
use tickwire_pubsub::CrashBudget;
use tickwire_quotes::{Symbol, TapUpdate, UpdateTap};
use tickwire_timing::{Backoff, Moment, Throttle};

use self::{inputs::Counts, leaving::Leaving, probes::Probe};
use super::{
    Bar, BarPrice, BarPrices, Interval, Revised, SeriesBar, TradeBar,
    builder::{BarBuilder, Bounds},
    metrics as names,
    query::{BarsAnswer, BarsQuery, SeriesAnswer},
    queue::{Queue, Received},
    saved::SavedSymbolBars,
    sessions::Sessions,
    symbol::PerInterval,
    wire::{decode_symbol, encode_symbol},
};
use crate::{Activity, HistoryShare};

/// The number of threads and the limits for bars.
#[derive(Debug, Clone)]
pub struct BarsConfig {
    /// The number of threads, at least 1. The symbols are divided among them.
    pub threads: usize,
    /// The most updates that can wait for each thread.
    pub queue: usize,
    /// The most bars of each interval for each symbol, in the order of [`Interval::ALL`].
    pub bars: [usize; Interval::ALL.len()],
    /// The most symbols with bars on each thread.
    pub symbols: usize,
    /// Whether a store takes all complete bars. Those that the memory has no place for wait until then.
    pub is_saved: bool,
    /// The trading hours of the symbols. `None`: all of them are always traded.
    pub calendar: Option<Arc<Calendar>>,
    /// The pauses after panics.
    pub back_off: Backoff,
}

impl Default for BarsConfig {
    fn default() -> Self {
        Self {
            threads: 1,
            queue: 65_536,
            // 5 and 30 minutes, 12 and 26 hours, 3 and 10 days, and half a year. Statistics of 24 hours need the bars of five minutes.
            bars: [300, 360, 720, 312, 288, 240, 183],
            symbols: 10_000,
            is_saved: false,
            calendar: None,
            back_off: Backoff { first: Duration::from_millis(50), cap: Duration::from_secs(10) },
        }
    }
}

/// The fewest bars of trades in memory, in the order of [`Interval::ALL`]. A trade can change only the bars there, so they cover a day of 25 hours and
/// one more row of the store. The prices of the last minutes are built again from their seconds.
pub(super) const TRADE_BARS_MIN: PerInterval<usize> = [300, 0, 1_560, 372, 0, 0, 0];

/// A worker that ran for this long after a panic counts as recovered.
const HEALTHY_AFTER: Duration = Duration::from_secs(30);
/// After more panics in a row than this, a worker removes its bars, because they may be the cause.
const PANICS_WITH_HISTORY: u32 = 2;
/// The most panics of a worker in ten minutes before the node stops accepting new clients. The worker itself continues.
const CRASHES_MAX: u32 = 10;
/// How often a worker logs that it has no room for the bars of further symbols.
const FULL_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The number of updates that a worker processes before it lets queries read.
const CHUNK: usize = 256;

/// The bars of a node. It receives updates and answers queries. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Bars<B: SeriesBar = Bar> {
    lanes: Arc<[Lane<B>]>,
    /// Divides the symbols among the lanes.
    hasher: RandomState,
    /// The bars that are on their way to new owners. The market sends one message at a time.
    unconfirmed: Arc<Mutex<HashMap<Symbol, Bytes>>>,
}

/// Both series of a node.
#[derive(Debug, Clone)]
pub struct BarSeries {
    /// The bars of the mid price.
    pub mid: Bars,
    /// The bars of trades.
    pub trades: Bars<TradeBar>,
}

/// The state that a worker shares with the handle.
#[derive(Debug)]
struct Lane<B: SeriesBar> {
    queue: Queue<B::Input>,
    apply: Apply<B>,
    prices: BarPrices,
    bounds: Bounds,
    builder: Mutex<BarBuilder<B>>,
    calendar: Option<Arc<Calendar>>,
    sessions: Mutex<Sessions>,
    leaving: Mutex<Leaving>,
    /// Each caller waits for its probe, so there are few.
    probes: Mutex<Vec<Probe>>,
    crashes: CrashBudget,
    full_logged: Throttle,
}

/// Adds entries of the queue to the bars.
type Apply<B> = fn(&mut BarBuilder<B>, &[<B as SeriesBar>::Input]) -> Counts;

/// The queues of the workers of either series.
trait Queues: std::fmt::Debug + Send + Sync {
    fn close(&self);
}

impl<B: SeriesBar> Queues for Arc<[Lane<B>]> {
    fn close(&self) {
        self.iter().for_each(|lane| lane.queue.close());
    }
}

/// The running threads. Dropping this lets them finish the waiting updates, and joins them.
#[derive(Debug)]
#[must_use = "dropping it stops the computation"]
pub struct BarsWorkers {
    queues: Box<dyn Queues>,
    threads: Vec<JoinHandle<()>>,
}

impl Bars {
    /// Starts the threads.
    ///
    /// # Errors
    /// If the system cannot start a thread.
    pub fn start(config: &BarsConfig) -> std::io::Result<(Self, BarsWorkers)> {
        Self::start_for_quotes(config, &BarPrices::default())
    }

    /// The same for the symbols that get bars of the mid price.
    ///
    /// # Errors
    /// The same.
    pub fn start_for_quotes(config: &BarsConfig, prices: &BarPrices) -> std::io::Result<(Self, BarsWorkers)> {
        Self::start_lanes(config, prices, inputs::apply_updates)
    }

    /// The bars of a symbol. This waits for the worker at most as long as it needs for a few hundred quotes.
    #[must_use]
    pub fn query(&self, symbol: &Symbol, query: BarsQuery) -> BarsAnswer {
        self.read(symbol, query).prices
    }

    /// The rate, the spread and the volatility of a symbol. The volatility covers the minutes since `day_from`.
    pub fn activity(&self, symbol: &Symbol, now_us: i64, day_from: i64) -> Option<Activity> {
        self.lanes[self.lane_of(symbol)].builder.lock().activity(symbol, now_us, day_from)
    }
}

impl Bars<TradeBar> {
    /// Starts the threads for bars of trades. They keep at least the minutes of a day, whatever the configuration says.
    ///
    /// # Errors
    /// If the system cannot start a thread.
    pub fn start_for_trades(config: &BarsConfig, prices: &BarPrices) -> std::io::Result<(Self, BarsWorkers)> {
        let bars = std::array::from_fn(|index| config.bars[index].max(TRADE_BARS_MIN[index]));
        Self::start_lanes(&BarsConfig { bars, ..config.clone() }, prices, trades::apply_trades)
    }

    /// Like [`read`](Self::read). The answer also has the bars before `query.from` that late trades, corrections or cancellations have changed since a
    /// time, which is in microseconds since the Unix epoch.
    #[must_use]
    pub fn read_with_revised(&self, symbol: &Symbol, query: BarsQuery, since_us: i64) -> SeriesAnswer {
        let from = query.from.unwrap_or(i64::MIN);
        self.read_after(symbol, query, |builder| {
            builder.revised_bars(symbol, query.interval, from, since_us, query.limit)
        })
    }
}

impl<B: SeriesBar> Bars<B> {
    fn start_lanes(config: &BarsConfig, prices: &BarPrices, apply: Apply<B>) -> std::io::Result<(Self, BarsWorkers)> {
        let lanes: Arc<[Lane<B>]> = (0..config.threads.max(1)).map(|_| Lane::new(config, prices, apply)).collect();
        let name = B::PRICE.state_name();
        ::metrics::gauge!(names::QUEUE_CAPACITY, "queue" => name).set(config.queue as f64);
        let mut workers =
            BarsWorkers { queues: Box::new(Arc::clone(&lanes)), threads: Vec::with_capacity(lanes.len()) };
        for index in 0..lanes.len() {
            let (lanes, back_off) = (lanes.clone(), config.back_off);
            let thread = std::thread::Builder::new().name(format!("{name}-{index}"));
            workers.threads.push(thread.spawn(move || supervise(&lanes[index], index, back_off))?);
        }
        Ok((Self { lanes, hasher: RandomState::new(), unconfirmed: Arc::default() }, workers))
    }

    /// The bars of a symbol, with their sums if they have any.
    #[must_use]
    pub fn read(&self, symbol: &Symbol, query: BarsQuery) -> SeriesAnswer {
        self.read_after(symbol, query, |_| Vec::new())
    }

    /// The same, with earlier bars in front.
    fn read_after(
        &self,
        symbol: &Symbol,
        query: BarsQuery,
        earlier: impl FnOnce(&mut BarBuilder<B>) -> Vec<B>,
    ) -> SeriesAnswer {
        let mut builder = self.lanes[self.lane_of(symbol)].builder.lock();
        let (from, to) = (query.from.unwrap_or(i64::MIN), query.to.unwrap_or(i64::MAX));
        let mut bars = builder.bars(symbol, query.interval, from, to, query.limit);
        bars.splice(..0, earlier(&mut builder));
        let mut answer = SeriesAnswer::of(bars);
        answer.prices.day = builder.day(symbol);
        answer.prices.oldest = builder.oldest(symbol, query.interval);
        answer
    }

    /// Like [`read`](Self::read), but only the day has imported bars, and a store can have further bars up to `oldest`.
    #[must_use]
    pub fn read_live(&self, symbol: &Symbol, query: BarsQuery) -> SeriesAnswer {
        let (from, to) = (query.from.unwrap_or(i64::MIN), query.to.unwrap_or(i64::MAX));
        self.with_builder(symbol, |builder| {
            let mut answer = SeriesAnswer::of(builder.live_bars(symbol, query.interval, from, to, query.limit));
            answer.prices.day = builder.day(symbol);
            answer.prices.oldest = builder.complete_from(symbol, query.interval);
            answer
        })
    }

    pub(super) fn with_builder<T>(&self, symbol: &Symbol, call: impl FnOnce(&mut BarBuilder<B>) -> T) -> T {
        call(&mut self.lanes[self.lane_of(symbol)].builder.lock())
    }

    /// Gives a symbol empty bars, unless it has some.
    fn create(&self, symbol: &Symbol) {
        self.with_builder(symbol, |builder| _ = builder.bars_of(symbol));
    }

    /// The bars from a time on, the start of the oldest bar in memory, and the mark of the last change of older bars.
    pub fn bars_from(&self, symbol: &Symbol, interval: Interval, from: i64) -> (Vec<B>, Option<i64>, Revised) {
        let mut builder = self.lanes[self.lane_of(symbol)].builder.lock();
        let bars = builder.bars(symbol, interval, from, i64::MAX, usize::MAX);
        (bars, builder.oldest(symbol, interval), builder.revised(symbol))
    }

    /// Whether the settings give a symbol this series.
    #[must_use]
    pub fn is_built_for(&self, symbol: &Symbol) -> bool {
        self.lanes[0].prices.includes(symbol, B::PRICE)
    }

    /// Whether the workers panic rarely enough for this node to accept new clients.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        let now = Instant::now();
        self.lanes.iter().all(|lane| !lane.crashes.is_exhausted(now))
    }

    /// Sets the gauge of the queue length to the length of the fullest queue. Call it when metrics are read.
    pub fn sample(&self) {
        let fullest = self.lanes.iter().map(|lane| lane.queue.depth()).max().unwrap_or(0);
        ::metrics::gauge!(names::QUEUE_DEPTH, "queue" => B::PRICE.state_name()).set(fullest as f64);
    }

    /// The memory of all bars in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let mut bytes = 0;
        self.for_each_builder(|builder| bytes += builder.memory());
        bytes
    }

    /// Removes the oldest bars beyond a share from the memory. A store still gets them.
    pub fn shorten(&self, share: HistoryShare) {
        for lane in &*self.lanes {
            let resting = lane.builder.lock().shorten_awake(share);
            // The worker goes on between these.
            resting.chunks(CHUNK).for_each(|symbols| lane.builder.lock().shorten(symbols, share));
        }
    }

    pub(super) fn threads(&self) -> usize {
        self.lanes.len()
    }

    pub(super) fn for_each_builder(&self, mut visit: impl FnMut(&mut BarBuilder<B>)) {
        self.lanes.iter().for_each(|lane| visit(&mut lane.builder.lock()));
    }

    /// Records that the saved bars of all symbols are restored. Only from now on, [`take_unsaved`](Self::take_unsaved) returns bars.
    pub fn set_restored(&self) {
        self.for_each_builder(BarBuilder::set_restored);
    }

    /// Returns all bars once more with the next calls of [`take_unsaved`](Self::take_unsaved), because a store has lost them.
    pub fn save_again(&self) {
        self.for_each_builder(BarBuilder::save_again);
    }

    /// Whether this node has bars of a symbol in memory.
    #[must_use]
    pub fn has(&self, symbol: &Symbol) -> bool {
        self.lanes[self.lane_of(symbol)].builder.lock().has(symbol)
    }

    pub(super) fn is_unconfirmed(&self, symbol: &Symbol) -> bool {
        self.unconfirmed.lock().contains_key(symbol)
    }

    /// Whether a symbol gets no bars because there is no room for them.
    #[must_use]
    pub fn is_full_for(&self, symbol: &Symbol) -> bool {
        self.with_builder(symbol, |builder| builder.is_full_for(symbol) || builder.is_refused(symbol))
    }

    /// Puts bars in front of a symbol's bars, as if their quotes had arrived here. They must be in the order of time and must not overlap, and no
    /// store may have earlier bars of the symbol. Bars outside of its trading hours are left out.
    pub fn add_past(&self, symbol: &Symbol, bars: &[(Interval, B)]) {
        let builder = &self.lanes[self.lane_of(symbol)].builder;
        // The worker does not wait while the longer bars are merged.
        let mut past = builder.lock().empty_past(symbol, bars.len());
        for (interval, bar) in bars {
            past.apply_bar(*interval, *bar);
        }
        if let Some(later) = builder.lock().bars_of(symbol) {
            later.prepend_past(&mut past);
        }
        builder.lock().revisions.add(symbol);
    }

    /// Records that the saved bars of a symbol are restored, or that it has none.
    pub fn set_symbol_restored(&self, symbol: &Symbol) {
        self.lanes[self.lane_of(symbol)].builder.lock().set_symbol_restored(symbol);
    }

    /// The most bars of each interval that a symbol keeps in memory.
    pub(super) fn kept_bars(&self) -> PerInterval<usize> {
        self.lanes[0].bounds.bars
    }

    pub(super) fn restore_symbol(&self, symbol: &Symbol, saved: SavedSymbolBars<B>) {
        self.lanes[self.lane_of(symbol)].builder.lock().restore(symbol, saved);
    }

    pub(super) fn newest_day_at(&self, symbol: &Symbol, time: i64) -> i64 {
        self.lanes[self.lane_of(symbol)].builder.lock().newest_day_at(symbol, time)
    }

    #[inline]
    fn lane_of(&self, symbol: &Symbol) -> usize {
        match self.lanes.len() {
            1 => 0,
            lanes => usize::try_from(self.hasher.hash_one(symbol) % lanes as u64).unwrap_or(0),
        }
    }
}

impl<B: SeriesBar> UpdateTap for Bars<B> {
    fn offer(&self, updates: &[TapUpdate]) {
        B::offer_updates(self, updates);
    }

    fn caught_up(&self) -> BoxFuture<'static, ()> {
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        let lanes = Arc::clone(&self.lanes);
        let offered: Vec<_> = lanes.iter().map(|lane| lane.queue.offered()).collect();
        Box::pin(async move {
            while lanes.iter().zip(&offered).any(|(lane, offered)| lane.queue.done() < *offered) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }

    fn prepare_states(&self, symbols: &[Symbol]) -> BoxFuture<'static, ()> {
        self.lanes.iter().for_each(|lane| lane.leaving.lock().prepare(symbols, lane.queue.offered()));
        self.caught_up()
    }

    fn is_state_late(&self, symbol: &Symbol) -> bool {
        self.lanes[self.lane_of(symbol)].leaving.lock().is_late(symbol)
    }

    fn forget(&self, symbol: &Symbol) {
        self.lanes[self.lane_of(symbol)].sessions.lock().remove(symbol);
        self.unconfirmed.lock().remove(symbol);
        self.lanes[self.lane_of(symbol)].builder.lock().remove(symbol);
    }

    fn node_lost(&self, at_us: i64) {
        self.for_each_builder(|builder| builder.set_since(at_us));
    }

    fn state_name(&self) -> Option<&'static str> {
        Some(B::PRICE.state_name())
    }

    fn remove_state(&self, symbol: &Symbol) -> Option<Bytes> {
        let lane = &self.lanes[self.lane_of(symbol)];
        if !lane.leaving.lock().release(symbol, lane.queue.done()) {
            return None;
        }
        lane.sessions.lock().remove(symbol);
        let bars = lane.builder.lock().hand_over(symbol, Moment::now().unix_us);
        // Provisional bars are worth less than those which they have waited for.
        let is_whole = bars.as_ref().is_some_and(|bars| !bars.fold.is_provisional);
        let received = if is_whole { None } else { lane.builder.lock().take_received(symbol) };
        let state = received.or_else(|| Some(encode_symbol(&mut bars?)))?;
        self.unconfirmed.lock().insert(symbol.clone(), state.clone());
        Some(state)
    }

    fn state_sent(&self, symbol: &Symbol, is_taken: bool) {
        let lane = &self.lanes[self.lane_of(symbol)];
        let unconfirmed = self.unconfirmed.lock().remove(symbol).filter(|_| !is_taken);
        if B::PRICE == BarPrice::Trade {
            unconfirmed.into_iter().for_each(|state| lane.builder.lock().receive(symbol, state));
        } else if let Some(Ok(bars)) = unconfirmed.map(|state| decode_symbol(state, &lane.bounds)) {
            lane.builder.lock().take_back(symbol, bars);
        }
    }

    fn merge_state(&self, symbol: &Symbol, state: Bytes) {
        let lane = &self.lanes[self.lane_of(symbol)];
        lane.leaving.lock().forget(symbol);
        if B::PRICE == BarPrice::Trade {
            return lane.builder.lock().receive(symbol, state);
        }
        match decode_symbol(state, &lane.bounds) {
            Ok(earlier) => lane.builder.lock().merge_earlier(symbol, earlier),
            // The bars of this node keep their mark for a gap.
            Err(error) => tracing::warn!(%symbol, %error, "malformed bars from the previous owner of a symbol"),
        }
    }
}

impl Drop for BarsWorkers {
    fn drop(&mut self) {
        self.queues.close();
        for thread in self.threads.drain(..) {
            // The supervisor has already caught and logged all panics of the worker.
            let _ = thread.join();
        }
    }
}

/// Runs one worker until its queue is closed.
fn supervise<B: SeriesBar>(lane: &Lane<B>, index: usize, back_off: Backoff) {
    let mut panics = 0_u32;
    let mut rng = fastrand::Rng::with_seed(index as u64);
    loop {
        let began = Instant::now();
        let Err(panic) = std::panic::catch_unwind(AssertUnwindSafe(|| lane.work())) else { return };
        if began.elapsed() >= HEALTHY_AFTER {
            panics = 0;
        }
        let pause = back_off.steady_delay_at(panics, rng.f64());
        panics = panics.saturating_add(1);
        let keeps_history = panics <= PANICS_WITH_HISTORY;
        if lane.crashes.crashed(Instant::now()) {
            tracing::error!(panic = panic_message(&*panic), ?pause, keeps_history, "bars worker panicked and restarts");
        }
        ::metrics::counter!(names::RESTARTS, "reason" => "panic").increment(1);
        lane.recover(keeps_history);
        if lane.queue.wait_closed(pause) {
            return;
        }
    }
}

impl<B: SeriesBar> Lane<B> {
    fn new(config: &BarsConfig, prices: &BarPrices, apply: Apply<B>) -> Self {
        let bounds = Bounds { bars: config.bars, symbols: config.symbols, is_saved: config.is_saved };
        let builder = BarBuilder::new(bounds).with_calendar(config.calendar.clone(), Moment::now().unix_us);
        Self {
            queue: Queue::new(config.queue),
            apply,
            prices: prices.clone(),
            bounds,
            builder: Mutex::new(builder.with_prices(prices.clone())),
            calendar: config.calendar.clone(),
            sessions: Mutex::default(),
            leaving: Mutex::default(),
            probes: Mutex::default(),
            crashes: CrashBudget::new(CRASHES_MAX),
            full_logged: Throttle::new(FULL_LOG_INTERVAL),
        }
    }

    /// Called after a panic. The updates that were being processed are lost.
    fn recover(&self, keeps_history: bool) {
        let mut builder = self.builder.lock();
        if !keeps_history {
            builder.clear();
        }
        builder.mark_gap();
    }

    /// Processes updates until the queue is closed.
    fn work(&self) {
        let mut buffer = Vec::new();
        while let Received::Updates { refused } = self.queue.take(&mut buffer) {
            self.builder.lock().rest_if_many(Moment::now().unix_us);
            self.add_with_probes(&buffer);
            if refused > 0 {
                tracing::warn!(
                    refused,
                    capacity = self.queue.capacity(),
                    price = B::PRICE.name(),
                    "bars worker is behind: its queue was full, so prices are missing and bars are marked with a gap"
                );
                ::metrics::counter!(names::RESTARTS, "reason" => "lagged").increment(1);
                self.builder.lock().mark_gap();
            }
        }
    }

    fn log_full(&self) {
        if self.full_logged.pass(Instant::now()).is_some() {
            tracing::warn!(
                "the memory for bars is full, so further symbols get none; give the node more memory, or add nodes"
            );
        }
    }

    fn add_to_bars(&self, updates: &[B::Input]) {
        let Counts { added, late, outside, refused } = (self.apply)(&mut self.builder.lock(), updates);
        if refused > 0 {
            self.log_full();
        }
        let counts = [
            (names::UPDATES, added),
            (names::LATE, late),
            (names::OUTSIDE_SESSIONS, outside),
            (names::REFUSED, refused),
        ];
        for (name, count) in counts {
            if count > 0 {
                ::metrics::counter!(name).increment(count);
            }
        }
    }
}
