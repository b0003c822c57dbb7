//! Checks the rule for delayed copies with real markets, bars and queues: a copy shows nothing that its original has
//! accepted within the delay, and one delay after the last record it shows the same, whatever has happened to the logs.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tickwire_bars::{
    AnyBar, Bar, BarPrice, BarSeries, Bars, BarsConfig, BarsQuery, CompactBars, Interval, TradeBar, stepped_bars,
};
use tickwire_delay_rules::{CopyRecords, DelayQueue, LoggedTick, Losses};
use tickwire_faults::mutate;
use tickwire_market::{
    Batch, Clock, ClosedBars, CopyMutation, DayRules, Decimal, Delays, Market, MarketConfig, MarketSeams, Notice,
    Quote, Recency, Splits, State, Symbol, Tick, TickRecorder, TradingDay, decode::decode_json,
};
use tickwire_pubsub::{LoneNode, NodeId, PubSub};
use tickwire_sinks::log::LogId;

use crate::seeds::{mutate_named, try_seeds};

const DELAY: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(100);
const DELAY_STEPS: usize = 100;

/// 2026-03-04 at 10:00 UTC.
const START_US: i64 = 1_772_618_400_000_000;

/// The feed's times are further behind the clock than the delay.
const FEED_LAG_US: i64 = 25_000_000;

/// The feed ends here. Only a correction follows, when all symbols have been quiet for a delay.
const FEED_STEPS: usize = 450;
const CORRECTION_STEP: usize = 570;
const LAST_STEP: usize = 800;

/// Those with an odd index have only trades.
const SYMBOLS: [&str; 4] = ["A", "B", "C", "D"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Symbols move between logs, and logs are handed over.
    Drains,
    /// The delay is turned on in the middle of the day.
    LateStart,
    /// Owners are lost with their logs.
    Losses,
    /// An owner is away at the end of the feed, and returns with its log long after the delay.
    Absence,
}

#[derive(Debug, Default)]
struct Recorder(Mutex<Vec<Tick>>);

impl TickRecorder for Recorder {
    fn record(&self, ticks: Vec<Tick>) {
        self.0.lock().extend(ticks);
    }

    fn recorded(&self) -> u64 {
        0
    }

    fn synced(&self) -> u64 {
        0
    }

    fn wait_synced(&self, _: u64) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    fn is_lossless(&self) -> bool {
        false
    }
}

/// The originals, or the copies.
struct Side {
    market: Market,
    mid: Bars,
    traded: Bars<TradeBar>,
}

impl Side {
    fn new(clock: &Clock, bars: (Bars, Bars<TradeBar>), recorder: Option<Arc<dyn TickRecorder>>) -> Self {
        let (mid, traded) = bars;
        let node = Arc::new(LoneNode::new(NodeId::new("node", 1)));
        let seams = MarketSeams {
            members: node.clone(),
            peers: node.clone(),
            pubsub: PubSub::new(node),
            clock: clock.clone(),
            bars: Some(BarSeries { mid: mid.clone(), trades: traded.clone() }),
            taps: Vec::new(),
            recorder,
        };

        let market = Market::new(MarketConfig { shards: 1, ..MarketConfig::default() }, seams);
        market.set_day_rules(DayRules::default());
        market.set_delays(&delays());
        Self { market, mid, traded }
    }

    fn bars(&self, symbol: &Symbol, price: BarPrice, interval: Interval) -> CompactBars {
        self.mid.step();
        self.traded.step();
        let query = BarsQuery { interval, from: None, to: None, limit: 1_000 };
        let read = if price == BarPrice::Mid { self.mid.read(symbol, query) } else { self.traded.read(symbol, query) };
        read.bars().collect()
    }

    /// The prices of the value, and both days.
    fn state(&self, symbol: &Symbol) -> ([Option<Decimal>; 2], [Option<TradingDay>; 2]) {
        let summary = self.market.summary(symbol, &Splits::default()).unwrap_or_default();
        let value: Value = summary.quote.map_or(Value::Null, |quote| serde_json::from_slice(&quote).unwrap());
        let prices = ["bid", "last"].map(|name| value[name].as_str().map(|price| price.parse().unwrap()));
        (prices, [summary.days.mid, summary.days.traded])
    }

    fn trades(&self, symbol: &Symbol) -> u64 {
        self.state(symbol).1[1].and_then(|day| day.daily.totals).map_or(0, |totals| totals.trades)
    }
}

struct Log {
    ticks: Vec<Tick>,
    read: usize,
    records: CopyRecords,
    queue: DelayQueue,
    is_away: bool,
}

impl Log {
    fn new(ticks: Vec<Tick>) -> Self {
        let records = CopyRecords::new(delays(), DELAY);
        Self { ticks, read: 0, records, queue: DelayQueue::new(DELAY, 0), is_away: false }
    }
}

struct World {
    random: fastrand::Rng,
    clock: Clock,
    step: usize,
    recorder: Arc<Recorder>,
    originals: Side,
    copies: Side,
    logs: Vec<Log>,
    /// The log that gets the ticks of each symbol.
    owners: [usize; SYMBOLS.len()],
    /// The ids of the trades of each symbol.
    trades: [Vec<usize>; SYMBOLS.len()],
    /// The number of trades in the day of each original after each step.
    counts: Vec<[u64; SYMBOLS.len()]>,
}

fn delays() -> Delays {
    Delays::new([("*".parse().unwrap(), DELAY)])
}

fn names(index: usize) -> [Symbol; 2] {
    [SYMBOLS[index].parse().unwrap(), delays().copy_of(SYMBOLS[index]).unwrap()]
}

impl World {
    fn new(seed: u64) -> Self {
        let clock = Clock::of_runtime(START_US);
        let recorder = Arc::new(Recorder::default());
        Self {
            random: fastrand::Rng::with_seed(seed),
            originals: Side::new(&clock, stepped_bars(&BarsConfig::default()), Some(recorder.clone())),
            copies: Side::new(&clock, stepped_bars(&BarsConfig::default()), None),
            clock,
            step: 0,
            recorder,
            logs: (0..3).map(|_| Log::new(Vec::new())).collect(),
            owners: [0; SYMBOLS.len()],
            trades: Default::default(),
            counts: Vec::new(),
        }
    }

    /// Each price is the step at which it is accepted.
    async fn publish(&self, record: Value) {
        let batch = decode_json(record.to_string().as_bytes(), 1).unwrap();
        self.originals.market.ingest(batch).await;
    }

    async fn feed(&mut self) {
        let index = self.random.usize(..SYMBOLS.len());
        let symbol = SYMBOLS[index];
        let price = self.step;
        let ts = self.clock.now().unix_us - FEED_LAG_US;

        match self.random.u8(..20) {
            0 => self.correct(index).await,
            1..8 if index.is_multiple_of(2) => {
                self.publish(json!({"symbol": symbol, "bid": price, "ask": price, "ts": ts})).await;
            }
            kind => {
                let ts = if kind == 19 { ts - 15_000_000 } else { ts };
                self.trades[index].push(price);
                self.publish(json!({"symbol": symbol, "trade": price, "last": price, "last_size": 1, "ts": ts})).await;
            }
        }
    }

    async fn correct(&mut self, index: usize) {
        if let Some(id) = self.trades[index].iter().rev().nth(self.random.usize(1..10)) {
            self.publish(json!({"symbol": SYMBOLS[index], "trade": id, "action": "correct", "last": self.step})).await;
        }
    }

    fn write_logs(&mut self) {
        self.originals.market.request_checkpoints(&self.copies.market.take_disturbed_copies());
        self.originals.market.log_checkpoints();
        for tick in std::mem::take(&mut *self.recorder.0.lock()) {
            let index = SYMBOLS.iter().position(|symbol| *symbol == tick.symbol.as_str()).unwrap();
            self.logs[self.owners[index]].ticks.push(tick);
        }
    }

    fn move_symbol(&mut self, index: usize, to: usize) {
        self.owners[index] = to;
        self.originals.market.request_checkpoints(&names(index)[1..]);
    }

    fn hand_over(&mut self, from: usize) {
        let cursor = usize::try_from(self.logs[from].queue.cursor()).unwrap();
        let waiting = self.logs[from].ticks[cursor..].to_vec();
        self.logs[from].is_away = true;
        self.logs.extend([Log::new(waiting), Log::new(Vec::new())]);

        for index in 0..SYMBOLS.len() {
            if self.owners[index] == from {
                self.move_symbol(index, self.logs.len() - 1);
            }
        }
    }

    /// A new owner with a new log continues from the saved values.
    fn take_over(&mut self) {
        let saved = self.originals.market.all_values().encode();
        let bars = (self.originals.mid.clone(), self.originals.traded.clone());
        self.originals = Side::new(&self.clock, bars, Some(self.recorder.clone()));
        assert_eq!(self.originals.market.restore(saved.into_iter().filter_map(|saved| saved.value), false), 0);

        self.logs.iter_mut().for_each(|log| log.is_away = true);
        self.logs.push(Log::new(Vec::new()));
        self.owners.fill(self.logs.len() - 1);
    }

    fn inject(&mut self, fault: Fault) {
        let symbol = self.random.usize(..SYMBOLS.len());
        match (fault, self.step) {
            (Fault::Drains, step) if step % 90 == 0 => self.hand_over(self.owners[symbol]),
            (Fault::Drains, step) if step % 7 == 0 => {
                let written = self.owners[self.random.usize(..SYMBOLS.len())];
                self.move_symbol(symbol, if self.logs[step % 3].is_away { written } else { step % 3 });
            }
            (Fault::LateStart, 1) => self.logs.iter_mut().for_each(|log| log.is_away = true),
            (Fault::LateStart, 300) | (Fault::Absence, FEED_STEPS) => self.take_over(),
            (Fault::Losses, step) if [150, 330, CORRECTION_STEP + 5].contains(&step) => self.take_over(),
            (Fault::Absence, 650) => self.logs[0].is_away = false,
            _ => {}
        }
    }

    /// One round of the repeater of a log.
    async fn repeat(&mut self, index: usize) {
        let log = &mut self.logs[index];
        let unread = (0..).zip(&log.ticks).skip(log.read);
        let logged =
            unread.map(|(position, tick)| LoggedTick { run: LogId(index as u64), position, tick: tick.clone() });
        let ticks: Vec<_> = logged.filter_map(|tick| log.records.read(tick, &mut Losses::default())).collect();
        log.read = log.ticks.len();
        log.queue.extend(ticks, log.read as u64, None);
        if self.random.bool() {
            return;
        }

        let now_us = self.clock.now().unix_us;
        let arrivals = log.queue.due_arrivals(now_us);
        let others = self.logs.iter().enumerate().filter(|(other, log)| *other != index && !log.is_away);
        let held_back = others.filter_map(|(_, log)| log.queue.held_back(&arrivals)).min();
        let queue = &mut self.logs[index].queue;
        queue.clear_arrivals(arrivals.len(), held_back, now_us);

        let due = queue.due(now_us);
        let report = self.copies.market.offer_copies(Batch::from_iter(due.iter().map(|it| it.copy.clone())));
        for rejected in report.wait().await.rejected {
            self.copies.market.mark_day(due[rejected.index as usize].copy.symbol());
        }
        due.last().into_iter().for_each(|last| queue.confirm(last.position, &[]));
    }

    /// The bars that a reader of a copy gets.
    fn shown_bars(&self, index: usize, price: BarPrice, interval: Interval) -> CompactBars {
        let [original, copy] = names(index);
        let of_copy = self.copies.market.progress(&copy, DELAY).unwrap();
        let own = self.copies.bars(&copy, price, interval);
        let past = self.originals.bars(&original, price, interval);
        let of_original = self.originals.market.progress(&original, DELAY).unwrap();

        let shown_us = self.originals.market.shown_time(DELAY);
        let closed = ClosedBars { price, interval, hours: None, shown_us, copy: &of_copy, original: &of_original };
        let bars = closed.merge(&own, &past, usize::MAX);
        let Some(open) = closed.incomplete_bar(&own, &past) else { return bars };

        let parts = self.shown_bars(index, price, open.parts);
        open.complete(bars, &parts.iter_any().filter(|any| open.time.contains(&any.bar.start)).collect(), usize::MAX)
    }

    fn check_nothing_is_early(&self, index: usize) -> Result<(), String> {
        let [_, copy] = names(index);
        let shown_step = self.step.saturating_sub(DELAY_STEPS);
        let (value, days) = self.copies.state(&copy);

        let mut prices: Vec<_> = value.into_iter().flatten().map(|price| ("value", price)).collect();
        prices.extend(days.into_iter().flatten().map(|day| ("day", day.daily.bar.high)));
        for (price, interval) in series() {
            prices.extend(self.shown_bars(index, price, interval).iter().map(|bar| ("bars", bar.high)));
        }
        let newest: Decimal = shown_step.to_string().parse().unwrap();
        if let Some((place, price)) = prices.into_iter().find(|(_, price)| *price > newest) {
            return Err(format!("{copy} has {price} in its {place} at step {}", self.step));
        }

        let counted = self.counts[shown_step][index];
        let shown = self.copies.trades(&copy);
        if shown > counted {
            Err(format!("{copy} has {shown} trades of {counted} at step {}", self.step))
        } else {
            Ok(())
        }
    }

    fn check_is_equal(&self, index: usize) -> Result<(), String> {
        let [original, copy] = names(index);
        let figures = |any: AnyBar| (any.bar, any.totals.map(|totals| (totals.volume, totals.turnover, totals.trades)));
        let state = |side: &Side, symbol| {
            let (value, days) = side.state(symbol);
            (value, days.map(|day| day.map(|day| (figures(day.daily), day.volume, day.previous_close))))
        };
        let live = state(&self.originals, &original);
        let shown = state(&self.copies, &copy);
        if shown != live {
            return Err(format!("{copy} ends with {shown:?} instead of {live:?}"));
        }

        for (price, interval) in series() {
            let is_day = interval == Interval::Day;
            // The day is still open, so it keeps its own marks.
            let compared = |bars: CompactBars| {
                let mut bars: Vec<_> = bars.iter_any().map(figures).collect();
                if is_day {
                    bars.iter_mut().for_each(|(bar, _)| *bar = Bar { gap: false, revision: 0, ..*bar });
                }
                bars
            };
            let live = compared(self.originals.bars(&original, price, interval));
            let shown = compared(self.shown_bars(index, price, interval));
            if shown != live {
                return Err(format!("{copy} ends with the bars {shown:?} of {interval:?} instead of {live:?}"));
            }
        }
        Ok(())
    }
}

fn series() -> impl Iterator<Item = (BarPrice, Interval)> {
    let intervals = [Interval::Second, Interval::Minute, Interval::Day];
    [BarPrice::Mid, BarPrice::Trade].into_iter().flat_map(move |price| intervals.map(|interval| (price, interval)))
}

async fn run(seed: u64, fault: Fault) -> Result<(), String> {
    let mut world = World::new(seed);
    world.counts.push([0; SYMBOLS.len()]);
    for step in 1..=LAST_STEP {
        tokio::time::advance(STEP).await;
        world.step = step;
        world.inject(fault);
        if step < FEED_STEPS {
            world.feed().await;
        } else if step == CORRECTION_STEP && fault != Fault::Absence {
            world.correct(1).await;
        }
        world.write_logs();
        world.counts.push(std::array::from_fn(|index| world.originals.trades(&names(index)[0])));

        for index in 0..world.logs.len() {
            if !world.logs[index].is_away {
                world.repeat(index).await;
            }
        }
        world.check_nothing_is_early(step % SYMBOLS.len())?;
    }
    (0..SYMBOLS.len()).try_for_each(|index| world.check_is_equal(index))
}

fn failure(seed: u64) -> Option<String> {
    [Fault::Drains, Fault::LateStart, Fault::Losses, Fault::Absence].into_iter().find_map(|fault| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        Some(format!("{fault:?}: {}", runtime.block_on(run(seed, fault)).err()?))
    })
}

#[test]
fn any_seed_gives_a_copy_the_state_of_its_original_and_nothing_early() {
    let _active = mutate_named(CopyMutation::ALL);
    try_seeds(failure);
}

#[test]
fn simulator_finds_each_mutation_of_copies() {
    for mutation in CopyMutation::ALL {
        let _active = mutate(*mutation);
        assert!((0..8).any(|seed| failure(seed).is_some()), "{mutation:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn copy_repeats_confirmations_failures_late_records_and_gaps() {
    let mut world = World::new(0);
    let [original, copy] = names(0);
    let record = |json: Value| decode_json(json.to_string().as_bytes(), 1).unwrap().quotes().next().unwrap().clone();
    let notice = |notice| Quote::new_notice(original.clone(), None, notice);
    let quote = record(json!({"symbol": "A", "bid": 1, "ask": 2}));
    let confirmed = notice(Notice::Confirmed { bid: "1".parse().ok(), ask: "2".parse().ok() });
    let mut late = quote.clone();
    late.set_recency(Recency { delay: Duration::from_mins(1), is_stale: false });
    let trade = |id: u8| record(json!({"symbol": "A", "trade": id, "last": 1, "last_size": 1}));
    let mut after_gap = trade(2);
    after_gap.mark_gap();

    let mut story = vec![quote.clone()];
    story.extend(std::iter::repeat_n(confirmed, 10));
    story.extend([notice(Notice::Stale), quote.clone(), late, quote, trade(1), after_gap]);
    let mut states = [Vec::new(), Vec::new()];
    for step in 0..story.len() * 20 + DELAY_STEPS {
        if step % 20 == 0
            && let Some(record) = story.get(step / 20)
        {
            world.originals.market.ingest(Batch::from_iter([record.clone()])).await;
        }
        world.write_logs();
        for index in 0..world.logs.len() {
            world.repeat(index).await;
        }
        tokio::time::advance(STEP).await;

        for ((side, symbol), states) in [(&world.originals, &original), (&world.copies, &copy)].iter().zip(&mut states)
        {
            side.market.sweep();
            let state = side.market.latest(symbol).wait().await.map(|latest| latest.status.state);
            if step % 20 == 19 {
                states.extend(state);
            }
        }
    }

    let [live, delayed] = states;
    assert_eq!(live.iter().take(story.len()).filter(|state| **state == State::Stale).count(), 2);
    assert_eq!(delayed, live[..story.len()]);
    assert!(world.copies.state(&copy).1[1].unwrap().daily.bar.gap);
    assert!(world.copies.bars(&copy, BarPrice::Trade, Interval::Second).iter().any(|bar| bar.gap));
}
