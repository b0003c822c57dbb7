//! Latest values and bars, from a market that the test sets.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tickwire_bars::{
    AcceptedPeriod, AnyBar, Bar, BarPrice, BarsAnswer, BarsQuery, Interval, SeriesAnswer, TradeTotals,
};
use tickwire_market::{Latest, State, Status, Symbol};
use tickwire_pubsub::Stamp;

use super::*;
use crate::sink::{
    MarketValues, What,
    bar_backlog::BarHistory,
    bars::BarSampler,
    batch::RowSource,
    fixtures::{EPOCH, config, number},
    latest::LatestSampler,
    sampled::{SampledRows, Sampler},
};

const MINUTE_US: i64 = 60_000_000;

#[derive(Debug, Default)]
pub(super) struct TestMarket {
    /// The `seq` of each symbol.
    values: Mutex<BTreeMap<&'static str, u64>>,
    /// The bars that each symbol has.
    bars: Mutex<Vec<AnyBar>>,
}

impl MarketValues for TestMarket {
    fn owned_symbols(&self) -> Vec<Symbol> {
        self.values.lock().keys().map(|name| Symbol::new(name).unwrap()).collect()
    }

    fn latest(&self, symbol: &Symbol) -> Option<Latest> {
        Some(Latest {
            symbol: symbol.clone(),
            quote: r#"{"symbol":"A","bid":"1.10","last":"1.11","ts":9,"epoch":"E","seq":1}"#.into(),
            stamp: Stamp { epoch: EPOCH, seq: *self.values.lock().get(symbol.as_str())? },
            status: Status { state: State::Ok, since_us: 0 },
            age: Duration::from_secs(2),
            halt: None,
        })
    }

    fn bars(&self, _: &Symbol, price: BarPrice, query: BarsQuery, revised_since_us: i64) -> SeriesAnswer {
        let is_trade = price == BarPrice::Trade;
        let all: Vec<_> = self.bars.lock().iter().copied().filter(|it| it.totals.is_some() == is_trade).collect();
        let is_revised =
            |it: &AnyBar| it.bar.revision > 0 && it.totals.is_some_and(|it| it.accepted.last >= revised_since_us);
        let found = all.iter().filter(|it| it.bar.start >= query.from.unwrap_or(i64::MIN) || is_revised(it));
        let oldest = all.first().map(|it| it.bar.start);
        SeriesAnswer {
            prices: BarsAnswer { bars: found.clone().map(|it| it.bar).collect(), day: None, oldest },
            totals: is_trade.then(|| found.filter_map(|it| it.totals).collect()),
        }
    }
}

struct Sampled {
    market: Arc<TestMarket>,
    clock: Clock,
    progress: Arc<Progress>,
    source: Box<dyn RowSource>,
    /// The start of the minute of the clock.
    minute_us: i64,
}

impl Sampled {
    fn new(sampler: impl Sampler + 'static, config: SinkConfig) -> Self {
        let market = Arc::<TestMarket>::default();
        market.values.lock().insert("A", 1);
        let clock = Clock::manual();
        let now_us = clock.now().unix_us;
        let to_middle = MINUTE_US + MINUTE_US / 2 - now_us % MINUTE_US;
        clock.advance(Duration::from_micros(to_middle.cast_unsigned()));
        let minute_us = now_us + to_middle - MINUTE_US / 2;
        let progress = progress(&config, None);
        let source = SampledRows::new(sampler, Arc::new(config), Arc::clone(&progress), market.clone(), clock.clone());
        Self { market, clock, progress, source: Box::new(source), minute_us }
    }

    fn of_bars() -> Self {
        Self::new(BarSampler::new(Interval::Minute, BarHistory::default()), config(What::Bars(Interval::Minute)))
    }

    fn send(&mut self) -> Vec<Value> {
        let batch = self.source.read().unwrap();
        self.source.confirm(&batch, batch.rows());
        rows(&batch)
    }

    /// Sets bars of the mid price at these minutes from now.
    fn set_bars(&self, minutes: impl IntoIterator<Item = i64>) {
        let [open, high, low, close] = [number("1"); 4];
        let bar = |start| Bar { start, open, high, low, close, count: 1, revision: 0, gap: false };
        *self.market.bars.lock() = minutes.into_iter().map(|it| bar(self.minute_us + it * MINUTE_US).into()).collect();
    }

    fn send_minutes(&mut self) -> Vec<i64> {
        self.send().iter().map(|row| (row["start"].as_i64().unwrap() - self.minute_us) / MINUTE_US).collect()
    }
}

#[test]
fn latest_has_the_whole_value_once_for_any_number_of_changes() {
    let mut sink = Sampled::new(LatestSampler, config(What::Latest));
    let row = &sink.send()[0];
    assert_eq!([&row["bid"], &row["last"]], ["1.10", "1.11"]);
    assert_eq!(row["accepted_us"], sink.clock.now().unix_us - 2_000_000);
    assert!(sink.send().is_empty());
    sink.market.values.lock().insert("A", 9);
    assert_eq!(column(&sink.send(), "seq"), [9]);
}

#[test]
fn value_is_sent_again_five_seconds_after_its_symbol_has_arrived() {
    let mut sink = Sampled::new(LatestSampler, config(What::Latest));
    for _arrival in 0..2 {
        sink.market.values.lock().insert("A", 1);
        let counts = [0, 4, 1, 60].map(|seconds| {
            sink.clock.advance(Duration::from_secs(seconds));
            sink.send().len()
        });
        assert_eq!(counts, [1, 0, 1, 0]);
        sink.market.values.lock().clear();
        assert!(sink.send().is_empty());
    }
}

#[test]
fn busy_symbols_do_not_starve_others_and_failed_rows_are_read_again() {
    let mut sink = Sampled::new(LatestSampler, SinkConfig { batch_rows: 2, ..config(What::Latest) });
    sink.market.values.lock().extend([("B", 2), ("C", 3)]);
    assert_eq!(column(&sink.send(), "seq"), [1, 2]);
    sink.market.values.lock().extend([("A", 4), ("B", 5)]);
    assert_eq!(column(&sink.send(), "seq"), [3]);
    let batch = sink.source.read().unwrap();
    sink.source.confirm(&batch, 1);
    sink.market.values.lock().insert("B", 6);
    assert_eq!(column(&sink.send(), "seq"), [6]);
}

#[test]
fn bar_is_sent_when_it_is_complete_and_when_it_changes() {
    let mut sink = Sampled::of_bars();
    sink.set_bars(-3..=0);
    assert_eq!([sink.send_minutes(), sink.send_minutes()], [vec![-3, -2, -1], vec![]]);
    sink.market.bars.lock()[2].bar.revision = 1;
    assert_eq!([sink.send_minutes(), sink.send_minutes()], [vec![-1], vec![]]);
    sink.clock.advance(Duration::from_secs(31));
    assert_eq!(sink.send_minutes(), [0], "the symbol is quiet");
    sink.set_bars(-3..=1);
    sink.market.bars.lock()[2].bar.revision = 1;
    assert_eq!(sink.send_minutes(), [0; 0]);
}

#[test]
fn corrected_bar_of_trades_is_sent_once_however_old_it_is() {
    let mut sink = Sampled::of_bars();
    sink.set_bars(-5..=0);
    let totals = |accepted_us| {
        let mut totals = TradeTotals::ZERO;
        totals.accepted = AcceptedPeriod { first: 0, last: accepted_us };
        Some(totals)
    };
    (1..).zip(sink.market.bars.lock().iter_mut()).for_each(|(accepted_us, bar)| bar.totals = totals(accepted_us));
    assert_eq!(sink.send_minutes(), [-5, -4, -3, -2, -1]);
    for revision in 1..3 {
        let mut corrected = sink.market.bars.lock()[1];
        corrected.bar.revision = revision;
        sink.market.bars.lock()[1] = AnyBar { totals: totals(10), ..corrected };
        assert_eq!([sink.send_minutes(), sink.send_minutes()], [vec![-4], vec![]]);
    }
}

#[test]
fn bars_of_the_former_owner_are_sent_when_they_arrive() {
    let mut sink = Sampled::of_bars();
    sink.set_bars(-1..=0);
    assert_eq!(sink.send_minutes(), [-1]);
    sink.set_bars(-3..=0);
    assert_eq!([sink.send_minutes(), sink.send_minutes()], [vec![-3, -2, -1], vec![]]);
}

#[test]
fn bars_that_left_the_memory_during_an_outage_are_counted_once() {
    let mut sink = Sampled::of_bars();
    sink.set_bars(-1..=0);
    sink.send();
    sink.clock.advance(Duration::from_mins(5));
    sink.set_bars(3..=5);
    let failed = sink.source.read().unwrap();
    sink.source.confirm(&failed, 0);
    assert_eq!([sink.send_minutes(), sink.send_minutes()], [vec![3, 4], vec![]]);
    assert_eq!(sink.progress.status().lost, 3);
}
